//! The MEMORY subcommands that report on the server process, and the MODULE command.

use bytes::Bytes;

use crate::command::{self, Group, describe};
use crate::gateway::Health;
use crate::gateway::connection::{Connection, Step};
use crate::gateway::reply::{Reply, number};
use crate::gateway::server::{Answer, ServerCommand, answer, container, help, ok};
use crate::redis::resp::write;

/// The MEMORY subcommands that the gateway answers. The key-value store defines the MEMORY command itself, and
/// MEMORY USAGE.
#[rustfmt::skip]
pub(in crate::gateway) const OF_MEMORY: &[ServerCommand] = &[
    describe("memory|doctor", 2, &[], "", "Return what 'quorate status' would warn of.").runs(doctor),
    describe("memory|purge", 2, &[], "", "Has no effect: the allocator returns memory by itself.").runs(|_, _, _| ok()),
    describe("memory|stats", 2, &[], "", "Return how this node uses its memory.").runs(stats),
];

#[rustfmt::skip]
pub(in crate::gateway::server) const MODULE: ServerCommand = container("module", Group::Server, "4.0.0", "Modules.", &[
    describe("module|list", 2, &["admin", "noscript"], "", "Return an empty list.")
        .runs(|_, _, _| answer(Reply::of(|out| write::array(out, 0)))).routine(),
    command::help("module|help").runs(help),
]).unreserved();

pub(in crate::gateway::server) fn doctor(_: &mut Connection, _: &[Bytes], step: &mut Step<'_>) -> Answer {
    let Health { refusal, mut warnings, .. } = Health::of(step.context.node, step.context.process);
    warnings.extend(refusal.map(|(_, why)| why));
    let text = if warnings.is_empty() { "This node has no warnings.".into() } else { warnings.join("\n") };
    answer(Reply::of(|out| write::verbatim(out, text.as_bytes())))
}

fn stats(_: &mut Connection, _: &[Bytes], step: &mut Step<'_>) -> Answer {
    let (process, node) = (step.context.process, step.context.node);
    let (total, data, keys) = (process.memory, process.usage.bytes.unwrap_or(0), node.size.keys);
    let counts = [
        ("peak.allocated", process.memory_peak),
        ("total.allocated", total),
        ("replication.backlog", node.raft.as_ref().map_or(0, super::info::log_memory)),
        ("clients.slaves", 0),
        ("clients.normal", process.client_bytes as u64),
        ("aof.buffer", 0),
        ("overhead.total", total.saturating_sub(data)),
        ("keys.count", keys),
        ("keys.bytes-per-key", data.checked_div(keys).unwrap_or(0)),
        ("dataset.bytes", data),
    ];
    let shares = [("dataset.percentage", data, total), ("peak.percentage", total, process.memory_peak)];
    answer(Reply::of(|out| {
        write::map(out, counts.len() + shares.len());
        for (name, count) in counts {
            write::bulk(out, name.as_bytes());
            number(out, count);
        }
        for (name, part, whole) in shares {
            write::bulk(out, name.as_bytes());
            write::double(out, 100.0 * part as f64 / whole.max(1) as f64);
        }
    }))
}
