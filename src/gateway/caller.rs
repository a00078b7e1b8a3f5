//! Commands for the runner of scripts, and what the user who sent them may do there.
//!
//! The rules of a restricted user travel with the script: the leader may not know the users of this node's file.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::acl::{Subject, User};
use super::command::{Terms, check_limits};
use super::command_stats::Row;
use super::control::{Control, Verb};
use super::reply::{Reply, of_error};
use super::{Commands, Connection, Protocol, Settings};
use crate::codec::resp::write;
use crate::command::{Call, CommandError, CommandInfo};
use crate::kv::scripted;
use crate::replica::Request;

impl Control {
    /// If the command is for the runner: whether it needs an entry of the log.
    pub(super) fn script_writes(&'static self, arguments: &[Bytes]) -> Option<bool> {
        let is = |names: &[&str]| {
            arguments
                .get(1)
                .is_some_and(|it| names.iter().any(|name| it.eq_ignore_ascii_case(name.as_bytes())))
        };
        match self.verb {
            Verb::Eval | Verb::Publish(_) => Some(true),
            Verb::EvalRo => Some(false),
            Verb::Script | Verb::Pubsub
                if is(&["help"]) || Subject::of(Row::Control(self), arguments)?.is_container() =>
            {
                None
            }
            Verb::Script | Verb::Pubsub => Some(is(&["load", "flush"])),
            _ => None,
        }
    }
}

/// Encodes a command for the runner, with the hash slot of its first key if redirects need it. `None` for any
/// other command.
pub(super) fn pack(
    control: &'static Control,
    arguments: &[Bytes],
    terms: &Terms<'_>,
    space: &mut BytesMut,
) -> Option<Result<(Call, u16), Reply>> {
    let writes = control.script_writes(arguments).filter(|_| terms.commands.has_scripts())?;
    if !control.takes(arguments.len()) {
        return Some(Err(of_error(&CommandError::Arity(control.name))));
    }
    Some(
        check_limits(arguments, control.keys(), terms.settings)
            .map(|slot| (scripted::pack(arguments, writes, space), slot)),
    )
}

impl Connection {
    /// Adds the rules of this connection's user to a script.
    #[cold]
    pub(super) fn restrict(&self, request: &mut Request) {
        if let Request::Write(command)
        | Request::Once { command, .. }
        | Request::Read(command)
        | Request::ReadLocal(command) = request.unowned_mut()
            && self.commands.has_scripts()
            && scripted::is_script(command)
        {
            *command =
                scripted::restrict(command, &self.login.user().map(|user| user.grants()).unwrap_or_default());
        }
    }
}

/// Judges the commands that a script calls.
#[derive(Debug)]
pub(crate) struct Caller {
    commands: &'static Commands,
    settings: Settings,
    /// `None` for a user who may do everything.
    user: Option<(Vec<u8>, User)>,
}

/// A command that a script may call.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Callee {
    Data(&'static CommandInfo),
    /// One of the gateway's, by its name in lower case.
    Control(&'static str),
}

impl Caller {
    pub(crate) fn new(commands: &'static Commands, settings: Settings) -> Self {
        Self { commands, settings, user: None }
    }

    /// Becomes the user with these rules.
    pub(crate) fn assume(&mut self, rules: Option<&[u8]>) {
        if self.user.as_ref().map(|(known, _)| &known[..]) != rules {
            self.user = rules.map(|rules| (rules.into(), User::stored(b"", rules).unwrap_or_default()));
        }
    }

    /// Whether the user has the rights for a command. `None` if there is no such command.
    pub(crate) fn may(&self, words: &[Bytes]) -> Option<bool> {
        let subject = Subject::find(self.commands, words)?;
        Some(self.user.as_ref().is_none_or(|(_, user)| user.judge(subject, words).is_ok()))
    }

    /// Checks a command in Redis's order: name, arity, kind, rights. Appends the error if it fails.
    pub(crate) fn admit(&self, words: &[Bytes], out: &mut Vec<u8>) -> Option<Callee> {
        let row = words.first().map_or(Row::None, |name| Row::find(name, self.commands));
        let error = match row {
            Row::Data(info) if info.takes(words.len()) => {
                return self.judge(row, info.keys, words, out).then_some(Callee::Data(info));
            }
            Row::Control(control) if control.takes(words.len()) => match control.verb {
                Verb::Echo | Verb::Ping | Verb::Publish(_) | Verb::Pubsub | Verb::Select | Verb::Time => {
                    return self
                        .judge(row, control.keys(), words, out)
                        .then_some(Callee::Control(control.name));
                }
                _ => "ERR This Redis command is not allowed from script",
            },
            Row::Data(_) | Row::Control(_) => "ERR Wrong number of args calling Redis command from script",
            Row::None => "ERR Unknown Redis command called from script",
        };
        write::error(out, error);
        None
    }

    fn judge(&self, row: Row, keys: crate::kv::KeyPositions, words: &[Bytes], out: &mut Vec<u8>) -> bool {
        let Some(denial) =
            self.user.as_ref().and_then(|(_, user)| user.judge(Subject::of(row, words)?, words).err())
        else {
            return check_limits(words, keys, &self.settings)
                .map_err(|error| error.render(Protocol::Resp3, out))
                .is_ok();
        };
        let what = match denial.key {
            None => "run this command or subcommand",
            Some(_) if denial.subject.has_channels() => "publish to the channel mentioned in the command",
            Some(_) => "access at least one of the keys mentioned in the command arguments",
        };
        write::error_bytes(out, &[b"ERR The user executing the script can't ", what.as_bytes()]);
        false
    }
}
