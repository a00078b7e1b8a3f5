//! BGSAVE saves a snapshot on this node's disk, and SNAPSHOT reads a backup.

use bytes::Bytes;

use super::{ADMIN, Answer, ServerCommand, answer, argument, container, help, rest, unsigned};
use crate::codec::resp::write;
use crate::command::{self, CommandError, Group, describe};
use crate::gateway::connection::{
    Action, Connection, Continuation, Kind, NodeRequest, Order, Response, Step,
};
use crate::gateway::reply::Reply;
use crate::replica::Request;

pub(super) const BGSAVE: ServerCommand =
    describe("bgsave", -1, &["admin", "noscript", "no_async_loading"], "[SCHEDULE]", "")
        .docs(Group::Server, "1.0.0", "Asynchronously saves a snapshot of this node's applied state.")
        .runs(bgsave)
        .not_in_multi();

#[rustfmt::skip]
pub(super) const SNAPSHOT: ServerCommand = container("snapshot", Group::Server, "0.1.3", "Reads a backup.", &[
    describe("snapshot|open", -2, ADMIN, "[STALE]",
        "Begin a backup with all acknowledged writes; with STALE, with what this node has.")
        .runs(open).not_in_multi(),
    describe("snapshot|read", 5, ADMIN, "id:int offset:int count:int",
        "Return the next bytes of a backup, or none at its end.")
        .runs(read).not_in_multi().routine(),
    describe("snapshot|close", 3, ADMIN, "id:int", "Release a backup.").runs(close).not_in_multi().routine(),
    command::help("snapshot|help").with_flags(ADMIN).runs(help).routine(),
]).unreserved();

/// While a snapshot is being saved, no second one is started, which is what SCHEDULE asks for.
fn bgsave(_: &mut Connection, arguments: &[Bytes], step: &mut Step<'_>) -> Answer {
    match rest(arguments, 1) {
        [] => {}
        [option] if option.eq_ignore_ascii_case(b"schedule") => {}
        _ => return Err(CommandError::Syntax.into()),
    }
    step.out.push(Action::TakeSnapshot);
    answer(Reply::of(|out| write::simple(out, "Background saving started")))
}

fn open(_: &mut Connection, arguments: &[Bytes], step: &mut Step<'_>) -> Answer {
    match rest(arguments, 2) {
        [] if step.context.process.takes_orders => Ok(Response::Request(
            NodeRequest::new(Kind::Read, Request::Barrier, 0).then(Continuation::OpenBackup),
        )),
        options if options.iter().all(|option| option.eq_ignore_ascii_case(b"stale")) => {
            Ok(Response::Order(Order::OpenBackup))
        }
        _ => Err(CommandError::Syntax.into()),
    }
}

fn read(_: &mut Connection, arguments: &[Bytes], _: &mut Step<'_>) -> Answer {
    let number = |at| unsigned(argument(arguments, at));
    Ok(Response::Order(Order::ReadBackup { id: number(2)?, offset: number(3)?, count: number(4)?.max(1) }))
}

fn close(_: &mut Connection, arguments: &[Bytes], _: &mut Step<'_>) -> Answer {
    Ok(Response::Order(Order::CloseBackup(unsigned(argument(arguments, 2))?)))
}
