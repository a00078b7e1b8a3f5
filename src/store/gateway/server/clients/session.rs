//! SESSION and ONCE: run each command exactly once, however often it is sent.
//!
//! ```text
//! SESSION OPEN [nonce]                         :id    the same nonce (at most 64 bytes) returns the same session
//! SESSION CLOSE id                             +OK
//! SESSION KILL ID id | USER name | ALL         +OK    those of other users only for administrators
//! ONCE session seq ack COMMAND [argument …]    runs the command, or returns its earlier reply if `seq` was used before
//! ONCE session seq ack EXEC                    the same for the transaction since MULTI
//! ```
//!
//! `seq` numbers the commands of a session from 1. `ack` means that the client has received the
//! replies to all lower numbers.

use bytes::Bytes;

use crate::command::{self, Call, Categories, CommandError, CommandInfo, Group, Needs, describe};
use crate::gateway::acl::User;
use crate::gateway::connection::{Connection, Kind, Login, NodeRequest, OnceNumbers, Response, Step};
use crate::gateway::reply::Reply;
use crate::gateway::server::{
    Answer, InMulti, ServerCommand, argument, help, only_subcommands, rest, unsigned,
};
use crate::replica::{MAX_NONCE, Owner, Request, SessionId};

/// Clients see the number of its group above these bits of a session's id.
pub(in crate::gateway) const GROUP_SHIFT: u32 = 45;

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

/// Its keys are those of the command within it, so clients have to ask COMMAND GETKEYS.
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
    let nonce = connection.login.owner(step.context.process).nonce(&Bytes::copy_from_slice(nonce), unique);
    Ok(Response::Request(NodeRequest::new(Kind::Write, Request::OpenSession { nonce }, MAX_NONCE)))
}

fn close(connection: &mut Connection, arguments: &[Bytes], step: &mut Step<'_>) -> Answer {
    let owner = connection.login.owner(step.context.process);
    closing(owner, own(id_in(argument(arguments, 2))?, step)?)
}

/// Whether this is a SESSION KILL that names sessions of other users than `user`. The command is also in `@write` and
/// under `+session`, which applications have, so the right to run it is not enough for that.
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
    if !process.version.has_session_budget() {
        return Err(CommandError::TooNew("session|kill").into());
    }
    match (&argument(arguments, 2).to_ascii_lowercase()[..], rest(arguments, 3)) {
        (b"all", []) => closing(Owner::ANYBODY, Owner::EVERY),
        (b"id", [id]) => {
            // Only the replicated state knows whose session this is. It ignores a request of the wrong owner.
            let is_admin = connection.login.user().is_some_and(|user| user.administers(&KILL));
            let owner = if is_admin { Owner::ANYBODY } else { connection.login.owner(process) };
            closing(owner, own(id_in(id)?, step)?)
        }
        (b"user", [name]) => match process.access.user(name) {
            Some(user) => closing(Login::owner_for(Some(&user), process), Owner::EVERY),
            // It may be in the file of another node, or have left that of this one.
            None => closing(Owner::identified(name, 0), Owner::EVERY),
        },
        _ => Err(CommandError::Syntax.into()),
    }
}

/// The id of a single session. None has the id 0.
fn id_in(arg: &[u8]) -> Result<SessionId, CommandError> {
    unsigned(arg).map(|id| if id == Owner::EVERY { 0 } else { id })
}

/// The id within this group. A client of another group's session is sent there: only that knows what has run.
fn own(id: SessionId, step: &Step<'_>) -> Result<SessionId, Reply> {
    let Some(table) = step.context.process.sharding.table.as_ref().filter(|_| id > 0) else { return Ok(id) };
    match table.groups.keys().copied().find(|it| u64::from(*it) == id >> GROUP_SHIFT) {
        Some(group) if group == table.own => Ok(id % (1 << GROUP_SHIFT)),
        Some(group) => {
            let slot = table.ranges().find(|it| it.1 == group).map_or(0, |it| it.0.0);
            Err(Reply::error(&table.moved(slot, group)))
        }
        // This node may not have heard of a group that has just joined.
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

/// The numbers of a ONCE. The client of another group's session is sent there.
pub(in crate::gateway) fn once_numbers(
    connection: &mut Connection,
    arguments: &[Bytes],
    step: &Step<'_>,
) -> Result<OnceNumbers, Reply> {
    let mut number = |at| unsigned(argument(arguments, at)).inspect_err(|_| connection.mark_invalid());
    let (session, seq, ack) = (number(1)?, number(2)?, number(3)?);
    Ok(OnceNumbers { session: own(session, step)?, seq, ack })
}

/// An error of this handler goes to the session, unless the command is marked as invalid.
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
            return Ok(Response::Request(connection.once(numbers, command, slot, step)));
        }
        Ok((Call::Read(_), _)) => CommandError::Text(
            "ERR a command that changes nothing may be sent again as it is: send it without ONCE",
        ),
        Err(error) => error,
    };
    // An operator may have lowered a limit since the first attempt. Where refusals cannot be recorded, the limits
    // are fixed.
    if error.limit().is_none() || !connection.can_record_refusals(step) {
        connection.mark_invalid();
    }
    Err(error.into())
}
