//! SLOWLOG: shows the commands that took this node's state machine long.

use bytes::Bytes;

use super::{Answer, ServerCommand, answer, container, help, ok, rest, too_many_arguments};
use crate::codec::resp::parse_integer;
use crate::command::{self, Group, describe};
use crate::gateway::connection::{Connection, Step};
use crate::gateway::reply::Reply;

const ADMIN: &[&str] = &["admin", "loading", "stale"];

#[rustfmt::skip]
pub(super) const SLOWLOG: ServerCommand = container("slowlog", Group::Server, "2.2.12", "Slow commands.", &[
    describe("slowlog|get", -2, ADMIN, "[count:int]", "Return the newest entries: 10 by default, all for -1.")
        .runs(get).routine(),
    describe("slowlog|len", 2, ADMIN, "", "Return the length of the slowlog.")
        .runs(|_, _, step| answer(Reply::number(step.context.process.slow_log.len() as u64))).routine(),
    describe("slowlog|reset", 2, ADMIN, "", "Reset the slowlog.").runs(reset),
    command::help("slowlog|help").runs(help),
]);

fn get(_: &mut Connection, arguments: &[Bytes], step: &mut Step<'_>) -> Answer {
    let count = match rest(arguments, 2) {
        [] => Some(10),
        [count] if count == "-1" => Some(usize::MAX),
        [count] => parse_integer(count).and_then(|count| usize::try_from(count).ok()),
        _ => return Err(too_many_arguments(arguments)),
    };
    let count = count.ok_or_else(|| Reply::error("ERR count should be greater than or equal to -1"))?;
    answer(Reply::of(|out| step.context.process.slow_log.get(count, out)))
}

fn reset(_: &mut Connection, _: &[Bytes], step: &mut Step<'_>) -> Answer {
    step.context.process.slow_log.reset();
    ok()
}
