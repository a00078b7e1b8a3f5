//! The *server commands*: the commands that the gateway offers in addition to those of the state machine, such
//! as HELLO, CLIENT and CLUSTER.
//!
//! Each command has a spec (`ServerCommand`) that names its handler function, and this file lists all specs. A
//! handler is called only after the admission checks have passed, so it can rely on the number of arguments.
//!
//! | file | purpose |
//! | --- | --- |
//! | `admin/` | commands for operators: users, settings, members, shards and snapshots |
//! | `clients/` | commands about connections: logins, CLIENT, sessions and transactions |
//! | `diagnostics/` | commands that describe the server: COMMAND, INFO, MEMORY and SLOWLOG |
//! | `discovery/` | commands with which clients find the leader: CLUSTER, SENTINEL and ROLE |
//! | `messages/` | publish and subscribe |
//! | `scripts.rs` | EVAL, SCRIPT, FCALL and FUNCTION |
//!
//! To add a command, write its spec and its handler in a file of this folder, and add it to the list in this file. Mark it
//! `unreserved`, because a user's own service may already have a command of that name.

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
use crate::internal::glob;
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
    admin::snapshot::FOUND,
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
    admin::snapshot::SCRUB,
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

/// The commands that the gateway only encodes and the script runner executes, sorted by name.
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

/// The spec of a server command or subcommand: its metadata, its handler, and the contexts in which it may be
/// used.
#[derive(Debug, Clone, Copy)]
pub(super) struct ServerCommand {
    pub(super) info: CommandInfo,
    pub(super) handler: Handler,
    pub(super) subcommands: &'static [ServerCommand],
    pub(super) in_multi: InMulti,
    /// The function that produces the reply when a script calls the command. If it is `None`, scripts cannot
    /// call the command, except for SELECT, which the script runner handles itself.
    pub(super) in_script: Option<InScript>,
    /// Whether a RESP2 client may send the command while it is subscribed to channels.
    pub(super) is_for_subscribers: bool,
    pub(super) requires: Requires,
    /// Whether a custom service is forbidden to define a command with this name.
    ///
    /// Only the names of release 0.1.0 are reserved, because reserving a later name would stop existing
    /// services from compiling. If the name is not reserved, a service's command takes precedence over the
    /// server command.
    pub(super) is_reserved: bool,
    /// For a command that wraps another command, as ONCE does, the argument position at which the inner command
    /// starts.
    pub(super) carries_at: Option<usize>,
    /// Returns whether a call with the given arguments changes nothing. The audit log marks such calls as
    /// routine.
    pub(super) is_routine: fn(&[Bytes]) -> bool,
    /// The function that formats the arguments for the audit log, for a command whose arguments may contain a
    /// password.
    pub(super) redact: Option<Redact>,
}

type Handler = fn(&mut Connection, &[Bytes], &mut Step<'_>) -> Answer;
type InScript = fn(&[Bytes], &super::Caller, &crate::kv::Draft<'_>) -> Reply;

type Redact = fn(&Connection, &[Bytes], &Step<'_>) -> Vec<String>;

/// The result of a command handler. The `Err` variant holds an error reply for the client.
type Answer = Result<Response, Reply>;

/// How a server command is handled between MULTI and EXEC.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum InMulti {
    Queued,
    /// The command is refused, and the transaction fails. This applies to commands that would wait for the
    /// driver or the node, or would change how later input is parsed.
    Refused,
    /// The command runs immediately instead of being queued, as DISCARD does.
    Runs,
    /// The command is EXEC: it runs immediately, and ends the transaction even if it is refused.
    Executes,
}

/// The feature that the state machine must support for a server command to be available.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Requires {
    Nothing,
    Transactions,
    Scripts,
}

/// Common combinations of Redis command flags.
const ANY_TIME: &[&str] = &["loading", "stale"];
const ANY_TIME_FAST: &[&str] = &["loading", "stale", "fast"];
const NO_SCRIPT: &[&str] = &["noscript", "loading", "stale"];
const ADMIN: &[&str] = &["admin", "noscript", "loading", "stale"];

impl CommandInfo {
    /// Turns this command spec into a server command that is executed by `handler`.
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

    /// Assigns the command to the documentation group `connection` and the ACL category `@connection`.
    const fn of_connection(self, since: &'static str) -> Self {
        self.since(Group::Connection, since).also_in(Categories::CONNECTION)
    }
}

/// Creates the spec of a container command such as CONFIG, which can only be called with a subcommand.
const fn container(
    name: &'static str,
    group: Group,
    since: &'static str,
    summary: &'static str,
    subcommands: &'static [ServerCommand],
) -> ServerCommand {
    describe(name, -2, &[], "", summary).since(group, since).runs(only_subcommands).containing(subcommands)
}

/// The placeholder handler of a container command. It is never called, because the container's arity requires a
/// subcommand, and each subcommand has its own handler.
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

/// Returns the argument at position `at`, or an empty slice if there is none. Callers rely on the arity check
/// for its presence.
fn argument(arguments: &[Bytes], at: usize) -> &[u8] {
    arguments.get(at).map_or(&[], |argument| argument)
}

/// Returns the arguments from position `from` to the end.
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
    match crate::redis::resp::parse_integer(argument) {
        None => Err(Reply::error("ERR timeout is not an integer or out of range")),
        Some(millis) => millis.try_into().map_err(|_| Reply::error("ERR timeout is negative")),
    }
}

/// Keeps only the items whose lower-case name matches at least one of the glob `patterns`, ignoring case. A
/// pattern longer than 1,024 bytes matches nothing, because no name needs so long a pattern.
fn retain_matching<T>(
    items: &mut Vec<T>,
    patterns: &[Bytes],
    name: impl Fn(&T) -> String,
) -> Result<(), Reply> {
    let patterns: Vec<_> =
        patterns.iter().filter(|it| it.len() <= 1024).map(|it| it.to_ascii_lowercase()).collect();
    // Limit the total work of glob matching to a few milliseconds.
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

/// Returns Redis's error for a subcommand with variable arity that was given too many arguments.
fn too_many_arguments(arguments: &[Bytes]) -> Reply {
    let end = alloc::format!("'. Try {} HELP.", argument(arguments, 0).to_ascii_uppercase().escape_ascii());
    Reply::quoting("ERR unknown subcommand or wrong number of arguments for '", argument(arguments, 1), &end)
}
