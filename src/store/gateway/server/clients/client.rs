//! The CLIENT command, which names, lists, pauses and closes connections, and the MONITOR command, which
//! streams the commands of this node's clients.

use alloc::vec::Vec;

use bytes::Bytes;

use crate::command::{self, Categories, CommandError, CommandInfo, Group, Pause, describe};
use crate::gateway::connection::{
    Connection, Content, DriverRequest, Filter, Replies, Response, Step, Victims,
};
use crate::gateway::reply::{NO_DRIVER, Reply};
use crate::gateway::server::{
    ADMIN, Answer, NO_SCRIPT, Requires, ServerCommand, answer, argument, clients::tracking, container, help,
    ok, rest, timeout, too_many_arguments,
};
use crate::redis::resp::{parse_integer, write};

macro_rules! filters {
    () => {
        "ID id:int...|TYPE (NORMAL|MASTER|SLAVE|REPLICA|PUBSUB)|USER user|ADDR ip:port|\
         LADDR ip:port|SKIPME (YES|NO)|MAXAGE seconds:int|IDLE seconds:int|NAME name|FLAGS flags|DB db:int|\
         LIB-NAME name|LIB-VER version|CAPA capa|IP ip"
    };
}

#[rustfmt::skip]
pub(in crate::gateway::server) const CLIENT: ServerCommand = container("client", Group::Connection, "2.4.0", "Connections.", &[
    spec("client|caching", 3, NO_SCRIPT, "(YES|NO)", "Track the keys of the next command, or do not.")
        .runs(tracking::caching),
    spec("client|capa", -3, NO_SCRIPT, "capability...", "Name what the client can do.").runs(capa),
    spec("client|getname", 2, NO_SCRIPT, "", "Return the name of the current connection.").runs(getname),
    spec("client|getredir", 2, NO_SCRIPT, "", "Return the ID of the connection that gets the invalidations.")
        .runs(|connection, _, _| answer(Reply::of(|out| write::integer(out, connection.redirect())))),
    spec("client|id", 2, NO_SCRIPT, "", "Return the ID of the current connection.")
        .runs(|connection, _, _| answer(Reply::number(connection.id))),
    spec("client|info", 2, NO_SCRIPT, "", "Return information about the current client connection.").runs(info),
    spec("client|kill", -3, ADMIN, concat!("(address|", filters!(), ")..."), "Close the connections that match.").runs(kill).not_in_multi(),
    spec("client|list", -2, ADMIN, concat!("[", filters!(), "]..."), "Return information about client connections.")
        .runs(list).routine(),
    spec("client|no-evict", 3, ADMIN, "(ON|OFF)", "Exempt this connection from maxmemory-clients.")
        .runs(no_evict).routine(),
    spec("client|no-touch", 3, NO_SCRIPT, "(ON|OFF)", "Has no effect: all reads count for evictions.").runs(switch),
    spec("client|pause", -3, ADMIN, "timeout:int [WRITE|ALL]", "Hold the commands of this node's clients.")
        .runs(pause),
    spec("client|reply", 3, NO_SCRIPT, "(ON|OFF|SKIP)", "Switch replies on or off.").runs(reply),
    spec("client|setinfo", 4, NO_SCRIPT, "(LIB-NAME name|LIB-VER version)", "Name the client's library.")
        .runs(setinfo),
    spec("client|setname", 3, NO_SCRIPT, "name", "Name the current connection.").runs(setname),
    spec("client|tracking", -3, NO_SCRIPT, TRACKING, "Send invalidations for the keys that the client caches.")
        .runs(tracking::tracking).requiring(Requires::Scripts),
    spec("client|trackinginfo", 2, NO_SCRIPT, "", "Return the options of tracking.").runs(tracking::info),
    spec("client|unblock", -3, ADMIN, "client-id:int [(TIMEOUT|ERROR)]", "End the wait of a blocked connection.")
        .runs(unblock).not_in_multi(),
    spec("client|unpause", 2, ADMIN, "", "End a pause.").paused(Pause::Never).runs(unpause),
    command::help("client|help").also_in(Categories::CONNECTION).runs(help),
]);

pub(in crate::gateway::server) const MONITOR: ServerCommand =
    describe("monitor", 1, ADMIN, "", "Shows the commands of this node's clients.")
        .since(Group::Server, "1.0.0")
        .runs(monitor)
        .not_in_multi()
        .unreserved();

const TRACKING: &str =
    "(ON|OFF) [REDIRECT client-id:int] [PREFIX prefix]... [BCAST] [OPTIN] [OPTOUT] [NOLOOP]";
const fn spec(
    name: &'static str,
    arity: i32,
    flags: &'static [&'static str],
    syntax: &'static str,
    summary: &'static str,
) -> CommandInfo {
    describe(name, arity, flags, syntax, summary).also_in(Categories::CONNECTION)
}

/// The maximum length of a client name, in bytes. Redis has no such limit.
const MAX_NAME: usize = 1024;

/// Validates a client or library name. The name must be printable ASCII without spaces, so that CLIENT LIST can
/// show it unambiguously. `what` describes the name in the error message.
pub(in crate::gateway::server) fn checked_name(name: &[u8], what: &str) -> Result<Vec<u8>, Reply> {
    if name.len() <= MAX_NAME && name.iter().all(u8::is_ascii_graphic) {
        return Ok(name.into());
    }
    Err(Reply::error(&alloc::format!("ERR {what} cannot contain spaces, newlines or special characters.")))
}

fn getname(connection: &mut Connection, _: &[Bytes], _: &mut Step<'_>) -> Answer {
    answer(match &connection.client.name[..] {
        b"" => Reply::of(write::null),
        name => Reply::bulk(name),
    })
}

fn setname(connection: &mut Connection, arguments: &[Bytes], _: &mut Step<'_>) -> Answer {
    connection.client.name = checked_name(argument(arguments, 2), "Client names")?;
    ok()
}

fn setinfo(connection: &mut Connection, arguments: &[Bytes], _: &mut Step<'_>) -> Answer {
    let (attribute, value) = (argument(arguments, 2), argument(arguments, 3));
    let checked = || checked_name(value, str::from_utf8(attribute).unwrap_or_default());
    match &attribute.to_ascii_lowercase()[..] {
        b"lib-name" => connection.client.library = checked()?,
        b"lib-ver" => connection.client.library_version = checked()?,
        _ => return Err(Reply::quoting_all("ERR Unrecognized option '", attribute, "'")),
    }
    ok()
}

fn info(connection: &mut Connection, _: &[Bytes], step: &mut Step<'_>) -> Answer {
    let mut line = Vec::new();
    connection.describe(step.now, &mut line);
    answer(Reply::of(|out| write::verbatim(out, &line)))
}

fn switch(_: &mut Connection, arguments: &[Bytes], _: &mut Step<'_>) -> Answer {
    match &argument(arguments, 2).to_ascii_lowercase()[..] {
        b"on" | b"off" => ok(),
        _ => Err(CommandError::Syntax.into()),
    }
}

fn reply(connection: &mut Connection, arguments: &[Bytes], _: &mut Step<'_>) -> Answer {
    connection.set_replies(match &argument(arguments, 2).to_ascii_lowercase()[..] {
        b"on" => Replies::On,
        b"off" => Replies::Off,
        b"skip" => Replies::SkipNext,
        _ => return Err(CommandError::Syntax.into()),
    });
    ok()
}

fn pause(_: &mut Connection, arguments: &[Bytes], step: &mut Step<'_>) -> Answer {
    let holds_all = match rest(arguments, 3) {
        [] => true,
        [mode] if mode.eq_ignore_ascii_case(b"all") => true,
        [mode] if mode.eq_ignore_ascii_case(b"write") => false,
        [_] => return Err(Reply::error("ERR CLIENT PAUSE mode must be WRITE or ALL")),
        _ => return Err(too_many_arguments(arguments)),
    };
    let (now, millis) = (step.now.mono, timeout(argument(arguments, 2))?);
    if !step.context.process.relays {
        return Err(Reply::error(NO_DRIVER));
    }
    step.context.process.watchers.pause(now, now.saturating_add(millis.saturating_mul(1000)), holds_all);
    ok()
}

fn unpause(_: &mut Connection, _: &[Bytes], step: &mut Step<'_>) -> Answer {
    step.context.process.watchers.unpause().into_iter().for_each(|to| Content::Wake.tell(to, step));
    ok()
}

fn monitor(connection: &mut Connection, _: &[Bytes], step: &mut Step<'_>) -> Answer {
    let process = step.context.process;
    if !process.relays {
        return Err(Reply::error(NO_DRIVER));
    }
    // Send an empty message to every registered monitor. A message that cannot be delivered reveals a closed
    // monitor, which is then removed and stops counting toward the limit.
    process.watchers.monitors().into_iter().for_each(|to| Content::Wake.tell(to, step));
    connection.modes.is_monitor |= process.watchers.add_monitor(connection.id);
    if connection.modes.is_monitor {
        ok()
    } else {
        Err(Reply::error("ERR a node has at most 32 monitors: close one"))
    }
}

fn list(connection: &mut Connection, arguments: &[Bytes], step: &mut Step<'_>) -> Answer {
    Filter::parse(rest(arguments, 2), connection.id, false, &step.context.process.access)
        .map(Response::ListClients)
}

fn kill(connection: &mut Connection, arguments: &[Bytes], step: &mut Step<'_>) -> Answer {
    let filter = match rest(arguments, 2) {
        [address] => Filter::of_address(address),
        argv => Filter::parse(argv, connection.id, true, &step.context.process.access)?,
    };
    Ok(Response::Order(DriverRequest::Kill(Victims {
        filter,
        now: step.now.mono,
        is_old_form: arguments.len() == 3,
    })))
}

fn capa(connection: &mut Connection, arguments: &[Bytes], _: &mut Step<'_>) -> Answer {
    connection.modes.takes_redirects |=
        rest(arguments, 2).iter().any(|it| it.eq_ignore_ascii_case(b"redirect"));
    ok()
}

fn unblock(_: &mut Connection, arguments: &[Bytes], _: &mut Step<'_>) -> Answer {
    let is_error = match rest(arguments, 3) {
        [] => false,
        [reason] if reason.eq_ignore_ascii_case(b"timeout") => false,
        [reason] if reason.eq_ignore_ascii_case(b"error") => true,
        [_] => return Err(Reply::error("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR")),
        _ => return Err(too_many_arguments(arguments)),
    };
    let connection = parse_integer(argument(arguments, 2)).ok_or(CommandError::NotInteger)?.cast_unsigned();
    Ok(Response::Order(DriverRequest::Unblock { connection, is_error }))
}

fn no_evict(connection: &mut Connection, arguments: &[Bytes], step: &mut Step<'_>) -> Answer {
    let is_on = argument(arguments, 2).eq_ignore_ascii_case(b"on");
    switch(connection, arguments, step).inspect(|_| connection.modes.is_exempt = is_on)
}
