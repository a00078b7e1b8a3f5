//! The commands SESSION and ONCE, which run a write exactly once, no matter how often the client retries it.
//!
//! ```text
//! SESSION OPEN [name]                        :id    the same name (at most 64 bytes) returns the same session
//! SESSION CLOSE id                           +OK
//! SESSION KILL ID id | USER name | ALL       +OK    only administrators may kill the sessions of other users
//! ONCE session seq ack COMMAND [argument …]  runs the command, or returns the stored reply if `seq` is a retry
//! ONCE session seq ack EXEC                  does the same for the transaction that was queued since MULTI
//! ```
//!
//! `seq` is the command's sequence number within the session, starting at 1. `ack` confirms that the client has
//! received the replies to all sequence numbers below `ack`.

use bytes::Bytes;

use crate::command::{self, Call, Categories, CommandError, CommandInfo, Group, Needs, describe};
use crate::gateway::acl::User;
use crate::gateway::connection::{Connection, Kind, Login, NodeRequest, OnceNumbers, Response, Step};
use crate::gateway::reply::Reply;
use crate::gateway::server::{
    Answer, InMulti, ServerCommand, argument, help, only_subcommands, rest, unsigned,
};
use crate::internal::Owner;
use crate::internal::SESSION_ID_BITS;
use crate::replica::{MAX_NONCE, Request, SessionId};

/// The number of low bits of a session id that identify the session within its Raft group. In the ids that
/// clients of a sharded cluster see, the higher bits hold the group's number.
pub(in crate::gateway) const GROUP_SHIFT: u32 = SESSION_ID_BITS;

#[rustfmt::skip]
pub(in crate::gateway::server) const SESSION: ServerCommand = spec("session", -2, "", "Opens or closes a session for ONCE.")
    .since(Group::Server, "0.1.0").runs(only_subcommands).containing(&[
        spec("session|open", -2, "[name]", "Open a session and return its id. The same name returns the same session.")
            .runs(open).not_in_multi(),
        spec("session|close", 3, "id:int", "Close a session and forget its replies.").runs(close).not_in_multi(),
        KILL.runs(kill).not_in_multi(),
        command::help("session|help").with_flags(&["fast"]).also_in(Categories::CONNECTION).runs(help),
    ]);

const KILL: CommandInfo = describe(
    "session|kill",
    -3,
    &["write", "admin", "noscript"],
    "(ID id:int|USER name|ALL)",
    "End one session, all sessions of a user, or all sessions.",
);

/// The spec of ONCE. The keys of a ONCE are those of the command that it wraps, so clients have to find them
/// with COMMAND GETKEYS.
pub(in crate::gateway::server) const ONCE: ServerCommand = ServerCommand {
    carries_at: Some(4),
    ..describe("once", -5, &["write", "denyoom", "noscript", "fast", "movablekeys"], "", "")
        .with_arguments("session:int seq:int ack:int command [arg...]")
        .docs(Group::Server, "0.1.0", "Runs a command of a session exactly once, however often it is sent.")
        .also_in(Categories::CONNECTION)
        .runs(once)
        .not_in_multi()
};

const fn spec(name: &'static str, arity: i32, syntax: &'static str, summary: &'static str) -> CommandInfo {
    describe(name, arity, &["write", "noscript", "fast"], syntax, summary).also_in(Categories::CONNECTION)
}

fn open(connection: &mut Connection, arguments: &[Bytes], step: &mut Step<'_>) -> Answer {
    let nonce = argument(arguments, 2);
    if arguments.len() > 3 {
        return Err(CommandError::Arity("session|open").into());
    }
    if nonce.len() > MAX_NONCE {
        return Err(Reply::error("ERR a session's name has at most 64 bytes"));
    }
    let unique = || u128::from(step.context.node.id.0) << 64 | u128::from(connection.draw(step.now));
    let nonce = connection.login.owner().nonce(&Bytes::copy_from_slice(nonce), unique);
    Ok(Response::Request(NodeRequest::new(Kind::Write, Request::OpenSession { nonce }, MAX_NONCE)))
}

fn close(connection: &mut Connection, arguments: &[Bytes], step: &mut Step<'_>) -> Answer {
    let owner = connection.login.owner();
    closing(owner, own(id_in(argument(arguments, 2))?, step)?)
}

/// Returns whether the command is a SESSION KILL that targets the sessions of users other than `user`.
///
/// Such a call needs an additional permission check. Ordinary applications may run SESSION KILL through
/// `+@write` or `+session`, and that must not let them end other users' sessions.
pub(in crate::gateway) fn kills_sessions_of_others(
    command: &CommandInfo,
    arguments: &[Bytes],
    user: &User,
) -> bool {
    let is = |arg: &[u8]| argument(arguments, 2).eq_ignore_ascii_case(arg);
    command.name == KILL.name && (is(b"all") || (is(b"user") && argument(arguments, 3)[..] != user.name[..]))
}

fn kill(connection: &mut Connection, arguments: &[Bytes], step: &mut Step<'_>) -> Answer {
    let process = step.context.process;
    match (&argument(arguments, 2).to_ascii_lowercase()[..], rest(arguments, 3)) {
        (b"all", []) => closing(Owner::ANYBODY, Owner::EVERY),
        (b"id", [id]) => {
            // Only the replicated state knows who owns the session. The request therefore names the caller as
            // the owner, and is ignored if the session belongs to another user.
            let is_admin = connection.login.user().is_some_and(|user| user.administers(&KILL));
            let owner = if is_admin { Owner::ANYBODY } else { connection.login.owner() };
            closing(owner, own(id_in(id)?, step)?)
        }
        (b"user", [name]) => match process.access.user(name) {
            Some(user) => closing(Login::owner_for(Some(&user)), Owner::EVERY),
            // An unknown user may still have sessions: the user may be defined in another node's `aclfile`, or
            // may have been removed from this node's file.
            None => closing(Owner::identified(name, 0), Owner::EVERY),
        },
        _ => Err(CommandError::Syntax.into()),
    }
}

/// Parses the id of a single session. The wildcard id that means "all sessions" is replaced by 0, which no
/// session has.
fn id_in(arg: &[u8]) -> Result<SessionId, CommandError> {
    unsigned(arg).map(|id| if id == Owner::EVERY { 0 } else { id })
}

/// Converts a session id as the client sees it into the id within this Raft group.
///
/// If the session belongs to another group of a sharded cluster, returns a `MOVED` error, because only that
/// group knows which of the session's commands have run.
fn own(id: SessionId, step: &Step<'_>) -> Result<SessionId, Reply> {
    let Some(table) = step.context.process.sharding.table.as_ref().filter(|_| id > 0) else { return Ok(id) };
    match table.groups.keys().copied().find(|it| u64::from(*it) == id >> GROUP_SHIFT) {
        Some(group) if group == table.own => Ok(id % (1 << GROUP_SHIFT)),
        Some(group) => {
            let slot = table.ranges().find(|it| it.1 == group).map_or(0, |it| it.0.0);
            Err(Reply::error(&table.moved(slot, group)))
        }
        // The session may belong to a group that has just joined, and that this node does not know about yet.
        None if id >> GROUP_SHIFT == u64::from(table.next) => Err(Reply::error(
            "TRYAGAIN this node does not know the group of that session: use another node; nothing was done",
        )),
        None => Ok(0),
    }
}

fn closing(owner: Owner, id: SessionId) -> Answer {
    let request = owner.sign(Request::CloseSession { session: owner.claim(id) });
    Ok(Response::Request(NodeRequest::new(Kind::Write, request, MAX_NONCE)))
}

/// Parses the session id, the sequence number and the `ack` of a ONCE command. Returns a `MOVED` error if the
/// session belongs to another group of a sharded cluster.
pub(in crate::gateway) fn once_numbers(
    connection: &mut Connection,
    arguments: &[Bytes],
    step: &Step<'_>,
) -> Result<OnceNumbers, Reply> {
    let mut number = |at| unsigned(argument(arguments, at)).inspect_err(|_| connection.mark_invalid());
    let (session, seq, ack) = (number(1)?, number(2)?, number(3)?);
    Ok(OnceNumbers { session: own(session, step)?, seq, ack })
}

/// Handles ONCE: encodes the wrapped write, and returns a request that runs it within its session.
///
/// The command may be the retry of a write that has already run. An error from this handler is therefore passed
/// to the session, which decides the reply, unless the command is marked as invalid and so can never have run.
fn once(connection: &mut Connection, arguments: &[Bytes], step: &mut Step<'_>) -> Answer {
    let numbers = once_numbers(connection, arguments, step)?;
    let inner = rest(arguments, 4);
    let spec = connection.commands.resolve(inner);
    if spec.and_then(|spec| spec.server()).is_some_and(|it| it.in_multi == InMulti::Executes)
        && inner.len() == 1
    {
        return connection.exec(Some(numbers), step);
    }
    let encoded = spec.ok_or_else(|| CommandError::unknown(inner)).and_then(|spec| {
        let (call, slot) = connection.encode(&spec, inner, step)?;
        let draws = spec.needs == Needs::RandomNumber;
        Ok((if draws { call.drawing(|| connection.draw(step.now)) } else { call }, slot))
    });
    let error = match encoded {
        Ok((Call::Write(command), slot)) => {
            return Ok(Response::Request(connection.once(numbers, command, slot)));
        }
        Ok((Call::Read(_), _)) => CommandError::Text(
            "ERR a command that changes nothing may be sent again as it is: send it without ONCE",
        ),
        Err(error) => error,
    };
    // An exceeded limit does not prove that the command has never run, because an operator may have lowered the
    // limit since the first attempt. The exception is a cluster that cannot store errors in sessions, whose
    // limits are fixed.
    if error.limit().is_none() || !connection.can_record_refusals() {
        connection.mark_invalid();
    }
    Err(error.into())
}
