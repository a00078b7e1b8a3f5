//! The commands that the gateway adds to those of a state machine. Each has a row in the file of its family,
//! and the row names its handler. A handler is called after the command was admitted, so the number of its
//! arguments is right.

mod admin;
mod clients;
mod diagnostics;
mod discovery;
mod messages;
mod scripts;

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

pub(super) use clients::session::{GROUP_SHIFT, kills_sessions_of_others, once_numbers};
pub(super) use diagnostics::command::help;
pub(super) use diagnostics::memory::OF_MEMORY;
pub(crate) use discovery::cluster::serves;
pub(super) use discovery::sentinel::is_of_sentinel;
pub(crate) use messages::counting::pubsub_reply;
pub(super) use messages::counting::{Signs, without_subscribers};
pub(crate) use scripts::function_stats;
pub(super) use scripts::running_function;

use super::connection::{Connection, Response, Step};
use super::reply::Reply;
use crate::command::{Categories, CommandError, CommandInfo, Group, describe};
use crate::glob;
use crate::time::Millis;

/// All server commands, sorted by name.
pub(super) const SERVER_COMMANDS: &[ServerCommand] = &[
    admin::acl::ACL,
    discovery::cluster::ASKING,
    clients::connection::AUTH,
    admin::snapshot::BGREWRITEAOF,
    admin::snapshot::BGSAVE,
    clients::client::CLIENT,
    discovery::cluster::CLUSTER,
    diagnostics::command::COMMAND,
    admin::config::CONFIG,
    clients::transaction::DISCARD,
    clients::connection::ECHO,
    clients::transaction::EXEC,
    clients::connection::HELLO,
    diagnostics::info::INFO,
    admin::snapshot::LASTSAVE,
    diagnostics::slowlog::LATENCY,
    diagnostics::info::LOLWUT,
    admin::member::MEMBER,
    diagnostics::memory::MODULE,
    clients::client::MONITOR,
    clients::transaction::MULTI,
    clients::session::ONCE,
    clients::connection::PING,
    messages::pubsub::PSUBSCRIBE,
    messages::pubsub::PUNSUBSCRIBE,
    clients::connection::QUIT,
    discovery::cluster::READONLY,
    discovery::cluster::READWRITE,
    admin::snapshot::REPLCONF,
    clients::connection::RESET,
    discovery::sentinel::ROLE,
    admin::snapshot::SAVE,
    clients::connection::SELECT,
    discovery::sentinel::SENTINEL,
    clients::session::SESSION,
    admin::shard::SHARD,
    admin::snapshot::SHUTDOWN,
    diagnostics::slowlog::SLOWLOG,
    admin::snapshot::SNAPSHOT,
    messages::pubsub::SSUBSCRIBE,
    messages::pubsub::SUBSCRIBE,
    messages::pubsub::SUNSUBSCRIBE,
    admin::snapshot::SYNC,
    clients::connection::TIME,
    admin::member::TRANSFER,
    messages::pubsub::UNSUBSCRIBE,
    clients::transaction::UNWATCH,
    admin::member::UPGRADE,
    discovery::cluster::WAIT,
    discovery::cluster::WAITAOF,
    clients::transaction::WATCH,
];

/// The commands that are encoded for the runner of scripts, sorted by name.
pub(super) const RUNNER_COMMANDS: &[CommandInfo] = &[
    scripts::EVAL,
    scripts::EVAL_RO,
    scripts::EVALSHA,
    scripts::EVALSHA_RO,
    scripts::FCALL,
    scripts::FCALL_RO,
    scripts::FUNCTION,
    messages::pubsub::PUBLISH,
    messages::pubsub::PUBSUB,
    scripts::SCRIPT,
    messages::pubsub::SPUBLISH,
];

/// The row of a server command, or of a subcommand.
#[derive(Debug, Clone, Copy)]
pub(super) struct ServerCommand {
    pub(super) info: CommandInfo,
    pub(super) handler: Handler,
    pub(super) subcommands: &'static [ServerCommand],
    pub(super) in_multi: InMulti,
    /// The reply to a script. Without one, scripts cannot call the command.
    pub(super) in_script: Option<InScript>,
    /// Whether a subscriber may send it in RESP2.
    pub(super) is_for_subscribers: bool,
    pub(super) requires: Requires,
    /// Whether no service may have a command of this name. Only names of release 0.1.0 are reserved: a later
    /// one would stop programs from compiling. Otherwise the service's own command counts.
    pub(super) is_reserved: bool,
    /// The position of another command among its arguments.
    pub(super) carries_at: Option<usize>,
    /// Whether a call with these arguments changes nothing, so that its audit line is routine.
    pub(super) is_routine: fn(&[Bytes]) -> bool,
    /// Its arguments for the audit line, if any of them may be a password.
    pub(super) redact: Option<Redact>,
}

type Handler = fn(&mut Connection, &[Bytes], &mut Step<'_>) -> Answer;
type InScript = fn(&[Bytes], &super::Caller, &crate::kv::Draft<'_>) -> Reply;

type Redact = fn(&Connection, &[Bytes], &Step<'_>) -> Vec<String>;

/// The result of a handler. An error is a reply too.
type Answer = Result<Response, Reply>;

/// What becomes of a command after MULTI.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum InMulti {
    Queued,
    /// It fails the transaction: it would wait for the driver or the node, or change how later bytes are read.
    Refused,
    /// It runs at once.
    Runs,
    /// It runs at once, and ends the transaction even if it is refused.
    Executes,
}

/// What a command needs of the state machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Requires {
    Nothing,
    Transactions,
    Scripts,
}

/// Redis's usual combinations of flags.
const ANY_TIME: &[&str] = &["loading", "stale"];
const ANY_TIME_FAST: &[&str] = &["loading", "stale", "fast"];
const NO_SCRIPT: &[&str] = &["noscript", "loading", "stale"];
const ADMIN: &[&str] = &["admin", "noscript", "loading", "stale"];

impl CommandInfo {
    /// Makes a server command of a description.
    const fn runs(self, handler: Handler) -> ServerCommand {
        ServerCommand {
            info: self,
            handler,
            subcommands: &[],
            in_multi: InMulti::Queued,
            in_script: None,
            is_for_subscribers: false,
            requires: Requires::Nothing,
            is_reserved: true,
            carries_at: None,
            is_routine: |_| false,
            redact: None,
        }
    }

    /// Puts a command into the group and the category of connections.
    const fn of_connection(self, since: &'static str) -> Self {
        self.since(Group::Connection, since).also_in(Categories::CONNECTION)
    }
}

/// The row of a command that has only subcommands.
const fn container(
    name: &'static str,
    group: Group,
    since: &'static str,
    summary: &'static str,
    subcommands: &'static [ServerCommand],
) -> ServerCommand {
    describe(name, -2, &[], "", summary).since(group, since).runs(only_subcommands).containing(subcommands)
}

/// The handler of a container whose arity demands a subcommand. No call reaches it.
fn only_subcommands(_: &mut Connection, _: &[Bytes], _: &mut Step<'_>) -> Answer {
    Err(CommandError::Syntax.into())
}

impl ServerCommand {
    const fn containing(self, subcommands: &'static [Self]) -> Self {
        Self { subcommands, ..self }
    }

    const fn in_multi(self, in_multi: InMulti) -> Self {
        Self { in_multi, ..self }
    }

    const fn not_in_multi(self) -> Self {
        self.in_multi(InMulti::Refused)
    }

    const fn in_script(self, reply: InScript) -> Self {
        Self { in_script: Some(reply), ..self }
    }

    const fn for_subscribers(self) -> Self {
        Self { is_for_subscribers: true, ..self }
    }

    const fn requiring(self, requires: Requires) -> Self {
        Self { requires, ..self }
    }

    const fn unreserved(self) -> Self {
        Self { is_reserved: false, ..self }
    }

    const fn routine(self) -> Self {
        self.routine_if(|_| true)
    }

    const fn routine_if(self, is_routine: fn(&[Bytes]) -> bool) -> Self {
        Self { is_routine, ..self }
    }

    const fn redacted_by(self, redact: Redact) -> Self {
        Self { redact: Some(redact), ..self }
    }
}

fn answer(reply: Reply) -> Answer {
    Ok(Response::Reply(reply))
}

fn ok() -> Answer {
    answer(Reply::ok())
}

/// The argument at a position that the arity guarantees.
fn argument(arguments: &[Bytes], at: usize) -> &[u8] {
    arguments.get(at).map_or(&[], |argument| argument)
}

/// The arguments from a position on.
fn rest(arguments: &[Bytes], from: usize) -> &[Bytes] {
    arguments.get(from..).unwrap_or_default()
}

/// Parses an unsigned 64-bit integer.
fn unsigned(argument: &[u8]) -> Result<u64, CommandError> {
    let digits = core::str::from_utf8(argument).ok().filter(|text| text.bytes().all(|b| b.is_ascii_digit()));
    digits.and_then(|text| text.parse().ok()).ok_or(CommandError::NotInteger)
}

/// Parses a timeout in milliseconds.
fn timeout(argument: &[u8]) -> Result<Millis, Reply> {
    match crate::codec::resp::parse_integer(argument) {
        None => Err(Reply::error("ERR timeout is not an integer or out of range")),
        Some(millis) => millis.try_into().map_err(|_| Reply::error("ERR timeout is negative")),
    }
}

/// Keeps the items whose name, in lower case, matches one of the patterns in any case. A pattern of more than
/// 1,024 bytes matches nothing: no name needs one.
fn retain_matching<T>(
    items: &mut Vec<T>,
    patterns: &[Bytes],
    name: impl Fn(&T) -> String,
) -> Result<(), Reply> {
    let patterns: Vec<_> =
        patterns.iter().filter(|it| it.len() <= 1024).map(|it| it.to_ascii_lowercase()).collect();
    // Some milliseconds.
    let mut steps = 4_000_000;
    for item in core::mem::take(items) {
        let name = name(&item);
        let mut verdicts = patterns.iter().map(|pattern| glob::matches(pattern, name.as_bytes(), &mut steps));
        match verdicts.find(|verdict| *verdict != Some(false)) {
            Some(Some(_)) => items.push(item),
            Some(None) => return Err(Reply::error("ERR the patterns take too many steps: use simpler ones")),
            None => {}
        }
    }
    Ok(())
}

/// Redis's error for more arguments than a subcommand of variable arity takes.
fn too_many_arguments(arguments: &[Bytes]) -> Reply {
    let end = alloc::format!("'. Try {} HELP.", argument(arguments, 0).to_ascii_uppercase().escape_ascii());
    Reply::quoting("ERR unknown subcommand or wrong number of arguments for '", argument(arguments, 1), &end)
}
