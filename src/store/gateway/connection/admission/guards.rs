//! Enforces the node's options on a connection.
//!
//! Commands are refused while a script has been running for too long, while a node is out of memory, or while
//! too few replicas are connected. A connection is closed if its buffered output exceeds the limits.

use alloc::format;
use alloc::string::String;

use bytes::Bytes;

use crate::command::{Flag, Group, NO_MEMORY, NO_REPLICAS, Pause};
use crate::gateway::connection::{Connection, NodeRequest, Step};
use crate::gateway::process::{Options, OutputLimit};
use crate::gateway::reply::Reply;
use crate::gateway::table::CommandSpec;
use crate::internal::Catalog;
use crate::internal::methods::*;
use crate::kv::{self, MessageLimit, TOO_MANY_MESSAGES, script_flags};
use crate::replica::Request;
use crate::time::Micros;

pub(in crate::gateway::connection) const NO_ROOM_FOR_REQUEST: &str = "OOM the request is too long for the \
    memory that this node has left, and nothing was done: send it in smaller steps";

/// A connection's copy of the node's input and output buffer limits, with the state for enforcing them.
#[derive(Debug)]
pub(in crate::gateway::connection) struct Limits {
    pub(in crate::gateway::connection) request: usize,
    /// The amount of buffered output, in bytes, below which no limit can be exceeded, so that `check_output`
    /// can be skipped.
    pub(in crate::gateway::connection) unchecked_output: usize,
    normal: OutputLimit,
    pub(in crate::gateway::connection) pubsub: OutputLimit,
    /// The time since which the buffered output has exceeded the soft limit.
    slow_since: Option<Micros>,
    /// Whether the connection has exceeded a limit and was counted as a slow reader. It stays open until the
    /// replies to its writes are delivered, and must not be counted again.
    is_exceeded: bool,
}

impl Default for Limits {
    fn default() -> Self {
        let none = OutputLimit::default();
        Self {
            request: usize::MAX,
            unchecked_output: 0,
            normal: none,
            pubsub: none,
            slow_since: None,
            is_exceeded: false,
        }
    }
}

impl Limits {
    /// Returns the time at which the connection is closed if its output stays above the soft limit.
    pub(in crate::gateway::connection) fn due(&self) -> Option<Micros> {
        self.slow_since.filter(|_| !self.is_exceeded).map(|since| self.normal.due(since))
    }
}

impl Connection {
    pub(in crate::gateway::connection) fn follow_options(&mut self, options: &Options) {
        let [normal, _, pubsub] = options.output_limits;
        self.limits =
            Limits { request: options.max_request, unchecked_output: 0, normal, pubsub, ..self.limits };
    }

    /// Evicts the connection if its buffered output (`waiting` bytes) exceeds the output limits.
    #[cold]
    pub(in crate::gateway::connection) fn check_output(&mut self, waiting: usize, step: &mut Step<'_>) {
        let (it, most) = (&mut self.limits, self.settings.output_hard_limit);
        let counted = if self.subscriber.is_some() { 0 } else { waiting };
        let stays = waiting <= most && it.normal.allows(counted, 0, &mut it.slow_since, step.now.mono);
        it.unchecked_output = if it.slow_since.is_some() { 0 } else { it.normal.least().min(most) };
        if !stays {
            if !core::mem::replace(&mut it.is_exceeded, true) {
                step.context.process.counters.slow_readers.update(|count| count + 1);
            }
            self.evict_now(step);
        }
    }

    /// Returns whether a command may change data or publish a message, so that CLIENT PAUSE WRITE must delay
    /// it.
    pub(in crate::gateway::connection) fn may_write(
        &self,
        spec: CommandSpec,
        arguments: &[Bytes],
        step: &Step<'_>,
    ) -> bool {
        let sources = step.context.process.scripts.sources.as_ref();
        match spec.pause {
            Pause::AsTransaction => self.transaction.as_ref().is_some_and(|it| it.is_paused),
            Pause::AsWrite => {
                spec.group != Group::Scripting || !script_flags::only_reads(sources, spec.name, arguments)
            }
            Pause::ByFlags | Pause::Never => spec.has(Flag::Write),
        }
    }

    /// Replaces a write whose keyspace events this node could not hold by an entry that only returns an error. That
    /// entry passes the write's session, so the retry of a write that has run still gets its first reply.
    #[cold]
    pub(in crate::gateway::connection) fn check_messages(&self, data: &mut NodeRequest, step: &Step<'_>) {
        let process = step.context.process;
        let has_audience = process.node.has_keyspace_audience && self.commands.has_scripts();
        let Some(command) = data.request.command_mut().filter(|_| has_audience) else { return };
        let catalog = process.access.catalog();
        let events = catalog.get(Catalog::KEYSPACE_EVENTS);
        if !MessageLimit::new(events, process.guards.memory_budget.room_for_messages()).admits(command)
            && let Some(refusal) = self
                .recorded_refusal(&Reply::error(&format!("{TOO_MANY_MESSAGES}: change fewer keys at a time")))
        {
            *command = refusal;
        }
    }

    /// Returns whether the open transaction, with the command that is arriving, holds more memory than this
    /// node can spare. A full node would otherwise be killed by one `DEL` of a million keys, before it has
    /// deleted any.
    #[inline]
    pub(in crate::gateway::connection) fn lacks_room_for_request(&self, step: &Step<'_>) -> bool {
        let budget = &step.context.process.guards.memory_budget;
        budget.limit.is_some() && {
            let parser = &self.inbound.parser;
            let command = parser.taken() + parser.needed() + size_of_val(&self.inbound.arguments[..]);
            command > budget.room_for_requests()
        }
    }

    /// Returns whether a request must reach the leader on its own, because the leader may have to refuse it for
    /// lack of memory.
    #[inline]
    pub(in crate::gateway::connection) fn must_be_weighed(data: &NodeRequest, step: &Step<'_>) -> bool {
        step.context.process.guards.lacks_memory.is_some()
            && matches!(&data.request, Request::Write(command) if kv::may_add_unchecked(command))
    }

    /// Refuses a command because of `busy-reply-threshold`, the memory limit or `min-replicas-to-write`. A
    /// script is told about the last two conditions through its `Terms` instead.
    pub(in crate::gateway::connection) fn check_guards(
        &self,
        spec: CommandSpec,
        step: &Step<'_>,
    ) -> Result<(), String> {
        let (process, now) = (step.context.process, step.now.mono);
        // Reply `BUSY` only if this connection has no pending request. A pending request may be the long script
        // itself, and its client's later commands should simply wait.
        if let Some(running) =
            process.scripts.running().filter(|_| self.queue.pending().is_empty() && !self.modes.is_sentinel)
            && (1..=now.saturating_sub(running.since) / 1000).contains(&process.guards.options.busy_after)
        {
            let (kind, other) = if running.function.is_some() {
                ("FUNCTION", "script|kill")
            } else {
                ("SCRIPT", "function|kill")
            };
            // INFO is allowed while a script is busy, because the `quorate` admin commands depend on it.
            if spec.name == other || !(spec.flags.contains(&"allow_busy") || spec.name == "info") {
                return Err(format!(
                    "BUSY Redis is busy running a script. You can only call {kind} KILL or SHUTDOWN NOSAVE."
                ));
            }
        }
        // Redis allows other writes on a full server, and the leader allows each that fits (`kv/headroom.rs`).
        if process.guards.lacks_memory.is_some() && spec.has(Flag::DenyOom) {
            return Err(NO_MEMORY.into());
        }
        let writes = spec.has(Flag::Write)
            || (spec.pause == Pause::AsTransaction
                && self.transaction.as_ref().is_some_and(|it| it.is_paused));
        if writes && process.lacks_replicas(step.context.node, now) {
            Err(NO_REPLICAS.into())
        } else {
            Ok(())
        }
    }
}
