//! The specs and handlers of MULTI, EXEC, DISCARD, WATCH and UNWATCH. The state of the transaction is stored in
//! the `Connection`.

use bytes::Bytes;

use crate::command::{Categories, CommandInfo, Group, KeyAccess, KeyPositions, Pause, describe};
use crate::gateway::connection::{Connection, Response, Step};
use crate::gateway::reply::Reply;
use crate::gateway::server::{Answer, Handler, InMulti, Requires, ServerCommand, ok, rest};

const FAST: &[&str] = &["noscript", "loading", "stale", "fast", "allow_busy"];
const SLOW: &[&str] = &["noscript", "loading", "stale", "skip_slowlog"];

pub(in crate::gateway::server) const MULTI: ServerCommand =
    spec(describe("multi", 1, FAST, "", "Starts a transaction."), "1.2.0", multi).in_multi(InMulti::Runs);

pub(in crate::gateway::server) const EXEC: ServerCommand = spec(
    describe("exec", 1, SLOW, "", "Executes all commands in a transaction.").paused(Pause::AsTransaction),
    "1.2.0",
    exec,
)
.in_multi(InMulti::Executes);

pub(in crate::gateway::server) const DISCARD: ServerCommand =
    spec(describe("discard", 1, FAST, "", "Discards a transaction."), "2.0.0", discard)
        .in_multi(InMulti::Runs);

pub(in crate::gateway::server) const WATCH: ServerCommand = spec(
    describe("watch", -2, FAST, "key...", "Lets the next EXEC run only if these keys do not change.")
        .with_keys(KeyPositions::ALL)
        .using(KeyAccess::RO),
    "2.2.0",
    watch,
)
.in_multi(InMulti::Runs);

pub(in crate::gateway::server) const UNWATCH: ServerCommand =
    spec(describe("unwatch", 1, FAST, "", "Forgets the watched keys."), "2.2.0", unwatch);

const fn spec(info: CommandInfo, since: &'static str, handler: Handler) -> ServerCommand {
    let info = info.since(Group::Transactions, since).also_in(Categories::TRANSACTION);
    info.runs(handler).requiring(Requires::Transactions)
}

fn multi(connection: &mut Connection, _: &[Bytes], _: &mut Step<'_>) -> Answer {
    if connection.is_in_transaction() {
        return Err(Reply::error("ERR MULTI calls can not be nested"));
    }
    connection.begin_transaction();
    ok()
}

fn exec(connection: &mut Connection, _: &[Bytes], step: &mut Step<'_>) -> Answer {
    connection.exec(None, step)
}

fn discard(connection: &mut Connection, _: &[Bytes], _: &mut Step<'_>) -> Answer {
    if !connection.is_in_transaction() {
        return Err(Reply::error("ERR DISCARD without MULTI"));
    }
    connection.discard_transaction();
    if !planted!("discard-keeps-watching") {
        connection.unwatch();
    }
    ok()
}

fn watch(connection: &mut Connection, arguments: &[Bytes], step: &mut Step<'_>) -> Answer {
    if connection.is_in_transaction() {
        return Err(Reply::error("ERR WATCH inside MULTI is not allowed"));
    }
    connection.watch(rest(arguments, 1), step).map(Response::Request)
}

fn unwatch(connection: &mut Connection, _: &[Bytes], _: &mut Step<'_>) -> Answer {
    connection.unwatch();
    ok()
}
