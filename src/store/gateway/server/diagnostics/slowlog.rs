//! The SLOWLOG command, which lists the commands with a high latency, and the LATENCY command, which summarizes
//! latency spikes by their cause.

use alloc::vec::Vec;

use bytes::Bytes;

use crate::command::{self, Group, describe};
use crate::gateway::connection::{Connection, Step};
use crate::gateway::process::Cause;
use crate::gateway::reply::{Reply, number};
use crate::gateway::server::{Answer, ServerCommand, answer, container, help, ok, rest, too_many_arguments};
use crate::redis::resp::{parse_integer, write};

const ADMIN: &[&str] = &["admin", "loading", "stale"];

#[rustfmt::skip]
pub(in crate::gateway::server) const SLOWLOG: ServerCommand = container("slowlog", Group::Server, "2.2.12", "Slow commands.", &[
    describe("slowlog|get", -2, ADMIN, "[count:int]", "Return the newest entries: 10 by default, all for -1.")
        .runs(get).routine(),
    describe("slowlog|len", 2, ADMIN, "", "Return the length of the slowlog.")
        .runs(|_, _, step| answer(Reply::number(step.context.process.slow_log.len() as u64))).routine(),
    describe("slowlog|reset", 2, ADMIN, "", "Reset the slowlog.").runs(reset),
    command::help("slowlog|help").runs(help),
]);

#[rustfmt::skip]
pub(in crate::gateway::server) const LATENCY: ServerCommand = container("latency", Group::Server, "2.8.13", "Latency spikes.", &[
    describe("latency|doctor", 2, crate::gateway::server::ADMIN, "", "Return what 'quorate status' would warn of.")
        .runs(super::memory::doctor).routine(),
    describe("latency|histogram", -2, crate::gateway::server::ADMIN, "[command...]", "Return the latencies of commands.")
        .runs(histogram).routine(),
    describe("latency|history", 3, crate::gateway::server::ADMIN, "event", "Return the latest latency spikes of one event.")
        .runs(history).routine(),
    describe("latency|latest", 2, crate::gateway::server::ADMIN, "", "Return the latest and the longest spike of each event.")
        .runs(latest).routine(),
    describe("latency|reset", -2, crate::gateway::server::ADMIN, "[event...]", "Clear the spikes of these events, or of all.")
        .runs(forget),
    command::help("latency|help").runs(help),
]).unreserved();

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

/// Returns whether a LATENCY subcommand selects the event or command `name`: either `name` is among the
/// arguments, or there are no arguments, which selects everything.
fn asks_for(arguments: &[Bytes], name: &str) -> bool {
    arguments.len() <= 2
        || rest(arguments, 2).iter().take(1024).any(|it| it.eq_ignore_ascii_case(name.as_bytes()))
}

fn histogram(_: &mut Connection, arguments: &[Bytes], step: &mut Step<'_>) -> Answer {
    let all: Vec<_> = step
        .context
        .process
        .command_stats
        .histograms()
        .filter(|(name, _)| {
            asks_for(arguments, name) || name.split_once('|').is_some_and(|(it, _)| asks_for(arguments, it))
        })
        .filter(|_| step.context.process.guards.options.tracks_latency)
        .collect();
    answer(Reply::of(|out| {
        write::map(out, all.len());
        for (name, sums) in all {
            write::bulk(out, name.as_bytes());
            write::map(out, 2);
            write::bulk(out, b"calls");
            number(out, sums.values().copied().max().unwrap_or(0));
            write::bulk(out, b"histogram_usec");
            write::map(out, sums.len());
            sums.into_iter().flat_map(<[_; 2]>::from).for_each(|it| number(out, it));
        }
    }))
}

fn history(_: &mut Connection, arguments: &[Bytes], step: &mut Step<'_>) -> Answer {
    let all = step.context.process.slow_log.histories.borrow();
    let samples = all
        .iter()
        .zip(Cause::NAMES)
        .filter(|(_, name)| asks_for(arguments, name))
        .flat_map(|(it, _)| &it.samples);
    answer(Reply::of(|out| {
        write::array(out, samples.clone().count());
        samples
            .for_each(|[second, millis]| write::text(out, format_args!("*2\r\n:{second}\r\n:{millis}\r\n")));
    }))
}

fn latest(_: &mut Connection, _: &[Bytes], step: &mut Step<'_>) -> Answer {
    let all = step.context.process.slow_log.histories.borrow();
    let specs =
        all.iter().zip(Cause::NAMES).filter_map(|(it, name)| Some((name, *it.samples.back()?, it.longest)));
    answer(Reply::of(|out| {
        write::array(out, specs.clone().count());
        for (name, [second, millis], longest) in specs {
            write::array(out, 4);
            write::bulk(out, name.as_bytes());
            [second, millis, longest].into_iter().for_each(|it| number(out, it));
        }
    }))
}

fn forget(_: &mut Connection, arguments: &[Bytes], step: &mut Step<'_>) -> Answer {
    let mut all = step.context.process.slow_log.histories.borrow_mut();
    let named = all.iter_mut().zip(Cause::NAMES).filter(|(_, name)| asks_for(arguments, name));
    answer(Reply::number(named.map(|(it, _)| u64::from(!core::mem::take(it).samples.is_empty())).sum()))
}
