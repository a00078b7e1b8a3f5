//! Admits the commands that a script calls.
//!
//! The rules of a restricted user travel with the script: the leader may not know the users of this node's file.

use alloc::vec::Vec;

use bytes::Bytes;

use super::acl::{User, is_of_redis};
use super::reply::{Protocol, Reply};
use super::settings::Settings;
use super::table::{CommandSpec, Commands};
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
    pub(crate) fn may(&self, argv: &[Bytes]) -> Option<bool> {
        let spec = self.commands.resolve(argv)?;
        Some(self.user.as_ref().is_none_or(|(_, user)| user.authorize(spec.info(), argv).is_ok()))
    }

    /// Returns the row of SELECT, or of a command that the script may encode and run. For an error or another
    /// server command, appends the reply instead.
    pub(crate) fn admit(
        &self,
        argv: &[Bytes],
        (draft, database): (&Draft<'_>, u8),
        report: &mut Report,
        out: &mut Vec<u8>,
    ) -> Option<&'static CommandInfo> {
        let spec = self.check(argv, report);
        if self.terms.reports_calls && spec.is_ok() {
            report.add(Some(database), argv);
        }
        let reply = match spec {
            Ok(CommandSpec::Data(info)) => return Some(info),
            Ok(spec) if spec.needs == Needs::Selection => return Some(spec.info()),
            Ok(CommandSpec::Server(command)) => command.in_script?(argv, self, draft),
            Err(error) => error,
        };
        reply.render(Protocol::Resp3, out);
        None
    }

    /// Checks a command in Redis's order: name, arity, kind, rights.
    fn check(&self, argv: &[Bytes], report: &mut Report) -> Result<CommandSpec, Reply> {
        let missing = |name: &[Bytes]| {
            let is_known = is_of_redis(&name.join(&b'|').to_ascii_lowercase());
            Reply::error(if is_known { NOT_ALLOWED } else { "ERR Unknown Redis command called from script" })
        };
        let spec = self.commands.resolve(argv).ok_or_else(|| missing(argv.get(..1).unwrap_or_default()))?;
        if spec.is_container() && argv.len() > 1 {
            return Err(missing(&argv[..2]));
        }
        if !spec.takes(argv.len()) {
            return Err(Reply::error("ERR Wrong number of args calling Redis command from script"));
        }
        let is_callable = match spec {
            CommandSpec::Data(info) => !info.has(Flag::NoScript) && info.needs != Needs::Help,
            CommandSpec::Server(command) => command.in_script.is_some() || spec.needs == Needs::Selection,
        };
        if !is_callable {
            return Err(Reply::error(NOT_ALLOWED));
        }
        if let Some((_, user)) = &self.user
            && let Err(denial) = user.authorize(spec.info(), argv)
        {
            if let Some(error) = denial.error_of_pattern(argv) {
                return Err(Reply::error(error));
            }
            if self.terms.reports_denials {
                report.add(None, argv);
            }
            return Err(Reply::error(&alloc::format!(
                "ERR ACL failure in script: {}",
                denial.text(&user.name)
            )));
        }
        Ok(spec)
    }

    /// Checks the limits that the settings have for keys and values.
    pub(crate) fn check_lengths(
        &self,
        info: &CommandInfo,
        argv: &[Bytes],
        command_limits: crate::kv::CommandLimits,
    ) -> Result<(), CommandError> {
        let longest =
            if self.settings.follows_cluster() { command_limits.value } else { self.settings.max_value };
        self.settings.check(info, argv, longest).map(drop)
    }
}
