//! Admits the commands that a script calls.
//!
//! The rules of a restricted user travel with the script: the leader may not know the users of this node's file.

use alloc::vec::Vec;

use bytes::Bytes;

use super::acl::{User, is_of_redis};
use super::reply::{Protocol, Reply};
use super::settings::Settings;
use super::table::{Commands, Row};
use super::trace::{Report, Terms};
use crate::command::{CommandError, CommandInfo, Flag, Needs};
use crate::kv::Draft;

const NOT_ALLOWED: &str = "ERR This Redis command is not allowed from script";

/// The user of a script.
#[derive(Debug)]
pub(crate) struct Caller {
    commands: &'static Commands,
    settings: Settings,
    /// `None` for a user who may do everything.
    user: Option<(Vec<u8>, User)>,
    pub(crate) terms: Terms,
    pub(crate) is_standalone: bool,
}

impl Caller {
    pub(crate) fn new(commands: &'static Commands, settings: Settings) -> Self {
        Self { commands, settings, user: None, terms: Terms::default(), is_standalone: false }
    }

    /// Becomes the user with these rules.
    pub(crate) fn assume(&mut self, rules: Option<&[u8]>) {
        if self.user.as_ref().map(|(known, _)| &known[..]) != rules {
            let (terms, name, grants) = Terms::decode(rules.unwrap_or_default());
            self.user = rules.map(|rules| (rules.into(), User::stored(name, grants).unwrap_or_default()));
            self.terms = terms;
        }
    }

    /// Whether the user has the rights for a command. `None` if there is no such command.
    pub(crate) fn may(&self, words: &[Bytes]) -> Option<bool> {
        let row = self.commands.resolve(words)?;
        Some(self.user.as_ref().is_none_or(|(_, user)| user.authorize(row.info(), words).is_ok()))
    }

    /// Returns the row of SELECT, or of a command that the script may encode and run. For an error or another
    /// server command, appends the reply instead.
    pub(crate) fn admit(
        &self,
        words: &[Bytes],
        (draft, database): (&Draft<'_>, u8),
        report: &mut Report,
        out: &mut Vec<u8>,
    ) -> Option<&'static CommandInfo> {
        let row = self.check(words, report);
        if self.terms.reports_calls && row.is_ok() {
            report.add(Some(database), words);
        }
        let reply = match row {
            Ok(Row::Data(info)) => return Some(info),
            Ok(row) if row.needs == Needs::Selection => return Some(row.info()),
            Ok(Row::Server(command)) => command.in_script?(words, self, draft),
            Err(error) => error,
        };
        reply.render(Protocol::Resp3, out);
        None
    }

    /// Checks a command in Redis's order: name, arity, kind, rights.
    fn check(&self, words: &[Bytes], report: &mut Report) -> Result<Row, Reply> {
        let missing = |name: &[Bytes]| {
            let is_known = is_of_redis(&name.join(&b'|').to_ascii_lowercase());
            Reply::error(if is_known { NOT_ALLOWED } else { "ERR Unknown Redis command called from script" })
        };
        let row = self.commands.resolve(words).ok_or_else(|| missing(words.get(..1).unwrap_or_default()))?;
        if row.is_container() && words.len() > 1 {
            return Err(missing(&words[..2]));
        }
        if !row.takes(words.len()) {
            return Err(Reply::error("ERR Wrong number of args calling Redis command from script"));
        }
        let is_callable = match row {
            Row::Data(info) => !info.has(Flag::NoScript) && info.needs != Needs::Help,
            Row::Server(command) => command.in_script.is_some() || row.needs == Needs::Selection,
        };
        if !is_callable {
            return Err(Reply::error(NOT_ALLOWED));
        }
        if let Some((_, user)) = &self.user
            && let Err(denial) = user.authorize(row.info(), words)
        {
            if let Some(error) = denial.error_of_pattern(words) {
                return Err(Reply::error(error));
            }
            if self.terms.reports_denials {
                report.add(None, words);
            }
            return Err(Reply::error(&alloc::format!(
                "ERR ACL failure in script: {}",
                denial.text(&user.name)
            )));
        }
        Ok(row)
    }

    /// Checks the limits that the settings have for keys and values.
    pub(crate) fn check_lengths(
        &self,
        info: &CommandInfo,
        words: &[Bytes],
        ceilings: crate::kv::Ceilings,
    ) -> Result<(), CommandError> {
        let longest = if self.settings.follows_cluster() { ceilings.value } else { self.settings.max_value };
        self.settings.check(info, words, longest).map(drop)
    }
}
