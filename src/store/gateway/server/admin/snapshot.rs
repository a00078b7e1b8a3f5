//! The commands for snapshots, backups and shutdown.
//!
//! BGSAVE and BGREWRITEAOF save a snapshot on this node's disk. SAVE and LASTSAVE have nothing to save, because
//! acknowledged writes are already durable. SNAPSHOT downloads a backup, REPLCONF and SYNC download an RDB
//! file, SCRUB verifies the files on disk, FOUND founds a cluster, and SHUTDOWN stops the node.

use bytes::Bytes;

use crate::command::{self, Categories, CommandError, CommandInfo, Group, describe};
use crate::gateway::connection::{
    Action, Connection, Continuation, DriverRequest, Kind, NodeRequest, Response, Step,
};
use crate::gateway::reply::{Protocol, Reply};
use crate::gateway::server::{
    ADMIN, ANY_TIME_FAST, Answer, Handler, Requires, ServerCommand, answer, argument, container, help, ok,
    rest, unsigned,
};
use crate::redis::resp::write;
use crate::replica::Request;

pub(in crate::gateway::server) const BGSAVE: ServerCommand =
    describe("bgsave", -1, &["admin", "noscript", "no_async_loading"], "[SCHEDULE]", "")
        .docs(Group::Server, "1.0.0", "Asynchronously saves a snapshot of this node's applied state.")
        .runs(bgsave);

const ALONE: &[&str] = &["admin", "noscript", "no_async_loading", "no_multi"];

pub(in crate::gateway::server) const BGREWRITEAOF: ServerCommand = spec(
    describe("bgrewriteaof", 1, BGSAVE.info.flags, "", "As BGSAVE: a snapshot shortens the log."),
    |_, _, step| begin_snapshot("Background append only file rewriting started", step),
);

pub(in crate::gateway::server) const SAVE: ServerCommand = spec(
    describe(
        "save",
        1,
        ALONE,
        "",
        "Waits for the earlier writes of this connection, which are durable then.",
    ),
    |_, _, _| Ok(Response::Wait(|_| Reply::ok())),
)
.not_in_multi();

pub(in crate::gateway::server) const LASTSAVE: ServerCommand = spec(
    describe(
        "lastsave",
        1,
        ANY_TIME_FAST,
        "",
        "Returns the current time: all acknowledged writes are saved.",
    )
    .also_in(Categories::ADMIN.and(Categories::DANGEROUS)),
    |_, _, step| answer(Reply::number(step.now.wall / 1000)),
);

pub(in crate::gateway::server) const SHUTDOWN: ServerCommand = spec(
    describe(
        "shutdown",
        -1,
        &["admin", "noscript", "loading", "stale", "no_multi", "allow_busy"],
        "[NOSAVE|SAVE] [NOW] [FORCE] [ABORT]",
        "Stops this node, as SIGTERM does.",
    ),
    shutdown,
)
.not_in_multi();

pub(in crate::gateway::server) const REPLCONF: ServerCommand = spec(
    describe(
        "replconf",
        -1,
        &["admin", "noscript", "loading", "stale", "allow_busy"],
        "[(option value)...]",
        "Prepares a SYNC.",
    ),
    replconf,
)
.routine();

pub(in crate::gateway::server) const SYNC: ServerCommand =
    spec(describe("sync", 1, ALONE, "", "Sends an RDB file, for redis-cli --rdb."), sync).not_in_multi();

const fn spec(info: CommandInfo, handler: Handler) -> ServerCommand {
    info.since(Group::Server, "1.0.0").runs(handler).requiring(Requires::Scripts).unreserved()
}

#[rustfmt::skip]
pub(in crate::gateway::server) const SNAPSHOT: ServerCommand = container("snapshot", Group::Server, "0.1.3", "Reads a backup.", &[
    describe("snapshot|open", -2, ADMIN, "[STALE]",
        "Begin a backup that has all acknowledged writes or, with STALE, this node's current state.")
        .runs(open).not_in_multi(),
    describe("snapshot|read", 5, ADMIN, "id:int offset:int count:int",
        "Return the next bytes of a backup, or none at its end.")
        .runs(read).not_in_multi().routine(),
    describe("snapshot|close", 3, ADMIN, "id:int", "Release a backup.").runs(close).not_in_multi().routine(),
    describe("snapshot|defer", 3, ADMIN, "id:int", "Do not count a backup as made until it is confirmed.")
        .runs(defer).not_in_multi().routine(),
    describe("snapshot|confirm", 3, ADMIN, "digest",
        "Count a deferred backup as made, because it was read back from its destination.")
        .runs(confirm).not_in_multi().routine(),
    command::help("snapshot|help").with_flags(ADMIN).runs(help).routine(),
]).unreserved();

pub(in crate::gateway::server) const SCRUB: ServerCommand = describe("scrub", 1, ADMIN, "", "")
    .docs(Group::Server, "0.1.7", "Begins to verify this node's files, and returns the number of that scrub.")
    .runs(|_, _, _| Ok(Response::Order(DriverRequest::Scrub)))
    .not_in_multi()
    .unreserved();

pub(in crate::gateway::server) const FOUND: ServerCommand = describe("found", 1, ADMIN, "", "")
    .docs(
        Group::Server,
        "0.2.0",
        "Founds a cluster of empty nodes. Returns 0 once that has begun, and 1 once a cluster exists.",
    )
    .runs(|_, _, _| Ok(Response::Order(DriverRequest::Found)))
    .not_in_multi()
    .unreserved();

/// Handles BGSAVE. The option SCHEDULE is accepted and ignored, because the node never starts a second snapshot
/// while it is saving one.
fn bgsave(_: &mut Connection, arguments: &[Bytes], step: &mut Step<'_>) -> Answer {
    match rest(arguments, 1) {
        [] => {}
        [option] if option.eq_ignore_ascii_case(b"schedule") => {}
        _ => return Err(CommandError::Syntax.into()),
    }
    begin_snapshot("Background saving started", step)
}

fn begin_snapshot(reply: &str, step: &mut Step<'_>) -> Answer {
    step.out.push(Action::TakeSnapshot);
    answer(Reply::of(|out| write::simple(out, reply)))
}

fn shutdown(connection: &mut Connection, arguments: &[Bytes], _: &mut Step<'_>) -> Answer {
    for option in rest(arguments, 1) {
        match &option.to_ascii_lowercase()[..] {
            b"nosave" | b"save" | b"now" | b"force" => {}
            b"abort" => return Err(Reply::error("ERR No shutdown in progress.")),
            _ => return Err(CommandError::Syntax.into()),
        }
    }
    end_with_raw_bytes(connection);
    Ok(Response::Order(DriverRequest::Stop))
}

fn replconf(connection: &mut Connection, arguments: &[Bytes], _: &mut Step<'_>) -> Answer {
    let (pairs, []) = rest(arguments, 1).as_chunks() else { return Err(CommandError::Syntax.into()) };
    for [option, value] in pairs {
        match &option.to_ascii_lowercase()[..] {
            b"capa" => {}
            b"rdb-only" => connection.modes.rdb_only = value == "1",
            b"rdb-filter-only" => connection.modes.functions_only = true,
            _ => return Err(Reply::quoting("ERR Unrecognized REPLCONF option: ", option, "")),
        }
    }
    ok()
}

fn sync(connection: &mut Connection, _: &[Bytes], step: &mut Step<'_>) -> Answer {
    let only_functions = connection.modes.functions_only;
    if !connection.modes.rdb_only || !step.context.process.takes_orders {
        return Err(Reply::error("ERR no Redis can follow this server; redis-cli --rdb works from 6.2 on"));
    }
    end_with_raw_bytes(connection);
    // Submit the barrier as a write, so that it waits for earlier reads. Their replies may still be arriving
    // from the node in chunks.
    let order = DriverRequest::OpenDump { has_keys: !only_functions };
    Ok(Response::Request(
        NodeRequest::new(Kind::Write, Request::Barrier, 0).then(Continuation::Open(order.into())),
    ))
}

/// Prepares the connection to send a final reply that is not RESP, such as an RDB file, and then to close.
/// Switches to RESP3 because only RESP3 replies are written without conversion.
fn end_with_raw_bytes(connection: &mut Connection) {
    connection.protocol = Protocol::Resp3;
    connection.close_after_replies();
}

fn open(_: &mut Connection, arguments: &[Bytes], step: &mut Step<'_>) -> Answer {
    match rest(arguments, 2) {
        [] if step.context.process.takes_orders => Ok(Response::Request(
            NodeRequest::new(Kind::Read, Request::Barrier, 0)
                .then(Continuation::Open(DriverRequest::OpenBackup.into())),
        )),
        options if options.iter().all(|option| option.eq_ignore_ascii_case(b"stale")) => {
            Ok(Response::Order(DriverRequest::OpenBackup))
        }
        _ => Err(CommandError::Syntax.into()),
    }
}

fn read(_: &mut Connection, arguments: &[Bytes], _: &mut Step<'_>) -> Answer {
    let number = |at| unsigned(argument(arguments, at));
    Ok(Response::Order(DriverRequest::ReadBackup {
        id: number(2)?,
        offset: number(3)?,
        count: number(4)?.max(1),
    }))
}

fn close(_: &mut Connection, arguments: &[Bytes], _: &mut Step<'_>) -> Answer {
    Ok(Response::Order(DriverRequest::CloseBackup(unsigned(argument(arguments, 2))?)))
}

fn defer(_: &mut Connection, arguments: &[Bytes], _: &mut Step<'_>) -> Answer {
    Ok(Response::Order(DriverRequest::DeferBackup(unsigned(argument(arguments, 2))?)))
}

fn confirm(_: &mut Connection, arguments: &[Bytes], _: &mut Step<'_>) -> Answer {
    let digits = core::str::from_utf8(argument(arguments, 2)).ok();
    match digits.and_then(|it| u128::from_str_radix(it, 16).ok()) {
        Some(digest) => Ok(Response::Order(DriverRequest::ConfirmBackup(digest))),
        None => Err(Reply::error("ERR a digest has 32 hexadecimal digits")),
    }
}
