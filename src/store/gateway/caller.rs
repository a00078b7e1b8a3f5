//! Checks the commands that a script calls with `redis.call`: their arity, whether scripts may use them, and
//! the user's permissions.
//!
//! The ACL rules of a restricted user are sent along with the script. The leader that runs the script may not
//! know the user, who can be defined in the `aclfile` of another node.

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

/// The user on whose behalf a script runs, and what is needed to check the script's commands.
#[derive(Debug)]
pub(crate) struct Caller {
    commands: &'static Commands,
    settings: Settings,
    /// The encoded ACL rules and the user parsed from them, or `None` for an unrestricted user.
    user: Option<(Vec<u8>, User)>,
    pub(crate) terms: Terms,
    pub(crate) is_standalone: bool,
}

impl Caller {
    pub(crate) fn new(commands: &'static Commands, settings: Settings) -> Self {
        Self { commands, settings, user: None, terms: Terms::default(), is_standalone: false }
    }

    /// Switches to the user described by `rules`, or to an unrestricted user for `None`. The rules are parsed
    /// only if they differ from those of the previous script.
    pub(crate) fn assume(&mut self, rules: Option<&[u8]>) {
        if self.user.as_ref().map(|(known, _)| &known[..]) != rules {
            let (terms, name, grants) = Terms::decode(rules.unwrap_or_default());
            self.user = rules.map(|rules| (rules.into(), User::stored(name, grants).unwrap_or_default()));
            self.terms = terms;
        }
    }

    /// Returns whether the user has permission to run the command `argv`, or `None` if the command is unknown.
    pub(crate) fn may(&self, argv: &[Bytes]) -> Option<bool> {
        let spec = self.commands.resolve(argv)?;
        Some(self.user.as_ref().is_none_or(|(_, user)| user.authorize(spec.info(), argv).is_ok()))
    }

    /// Checks a command that a script calls, and returns its spec if it is a data command or SELECT, which the
    /// caller then runs.
    ///
    /// Returns `None` if the command was refused or was another server command. Its reply has then been
    /// appended to `out`.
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

    /// Checks a command in the same order as Redis: its name, its arity, whether scripts may call it, and the
    /// user's permissions.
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

    /// Checks that the keys and values of a command do not exceed the configured maximum lengths.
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
