//! What the options of a node refuse: commands beside a busy script or without replicas, and too much output.

use alloc::format;
use alloc::string::String;

use bytes::Bytes;

use crate::command::{Flag, Group, Pause};
use crate::command::{NO_MEMORY, NO_REPLICAS};
use crate::gateway::connection::{Connection, Step};
use crate::gateway::process::{Options, OutputLimit};
use crate::gateway::table::CommandSpec;
use crate::kv::script_flags;
use crate::time::Micros;

/// A connection's copy of the options that limit it.
#[derive(Debug)]
pub(in crate::gateway::connection) struct Limits {
    pub(in crate::gateway::connection) request: usize,
    /// With more waiting output than this, the limits have to be checked.
    pub(in crate::gateway::connection) unchecked_output: usize,
    normal: OutputLimit,
    pub(in crate::gateway::connection) pubsub: OutputLimit,
    /// Since when more than the soft limit waits.
    slow_since: Option<Micros>,
    /// Whether the connection was counted as a slow reader. It stays until it owes no reply.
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
    /// When the soft limit ends the connection.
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

    /// Evicts the connection if more output waits than its limits allow.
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

    /// Whether a command may change data or publish, for CLIENT PAUSE.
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

    /// Applies `busy-reply-threshold`, the limit of memory and `min-replicas-to-write`. A script learns the last two
    /// with its terms.
    pub(in crate::gateway::connection) fn check_guards(
        &self,
        spec: CommandSpec,
        step: &Step<'_>,
    ) -> Result<(), String> {
        let (process, now) = (step.context.process, step.now.mono);
        // The client of the script itself has a pending request, and its later commands just wait.
        if let Some(running) =
            process.scripts.running().filter(|_| self.queue.pending().is_empty() && !self.modes.is_sentinel)
            && (1..=now.saturating_sub(running.since) / 1000).contains(&process.guards.options.busy_after)
        {
            let (kind, other) = if running.function.is_some() {
                ("FUNCTION", "script|kill")
            } else {
                ("SCRIPT", "function|kill")
            };
            // Our commands for operators need INFO.
            if spec.name == other || !(spec.flags.contains(&"allow_busy") || spec.name == "info") {
                return Err(format!(
                    "BUSY Redis is busy running a script. You can only call {kind} KILL or SHUTDOWN NOSAVE."
                ));
            }
        }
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
