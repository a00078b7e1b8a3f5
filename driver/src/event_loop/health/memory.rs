//! Keeps the process within its memory limit: measures the memory usage, and passes the limits that
//! [`MemoryBudget`] derives from it to the node and the clients. Also defragments the state in the background.

use std::mem;

use quorate::budget::{CLIENTS, MemoryBudget, Pressure};
use quorate::internal::defrag::{Defragmenter, LoadMeter};
use quorate::internal::methods::*;
use quorate::node::Event;
use quorate::replica::StateMachine;
use quorate::time::Micros;

use crate::event_loop::EventLoop;
use crate::event_loop::threads::backups::OUT_OF_MEMORY;
use crate::os::memory::{self, CgroupLimit};
use crate::timed::Timed;

/// How often a busy event loop measures its memory usage, in microseconds. The loop allocates at most a few MiB
/// in this time. Under pressure it measures five times as often.
const PERIOD: Micros = 5_000;

#[derive(Debug)]
pub(in crate::event_loop) struct Memory {
    pub(in crate::event_loop) memory_budget: MemoryBudget,
    pub(in crate::event_loop) due: Micros,
    /// The bytes that the state had copied by sharing them, at the last measurement.
    copied: u64,
    /// The limit of the cgroup. `None` while the setting `memory-limit` overrides it.
    cgroup: Option<CgroupLimit>,
    /// The values of `maxmemory` and of the process's memory limit that were last logged.
    logged: Option<(u64, Option<u64>)>,
    pub(in crate::event_loop) defragmenter: Defragmenter,
    load_meter: LoadMeter,
}

impl Memory {
    pub(in crate::event_loop) fn new() -> Self {
        let mut memory_budget = MemoryBudget::default();
        memory_budget.gauge = Some(memory::resident);
        Self {
            memory_budget,
            due: 0,
            copied: 0,
            cgroup: None,
            logged: None,
            defragmenter: Defragmenter::default(),
            load_meter: LoadMeter::default(),
        }
    }
}

impl<S: StateMachine> EventLoop<Timed<S>> {
    /// Determines the process's memory limit, from the settings or else from the cgroup or the machine, and applies
    /// the settings that depend on it.
    pub(in crate::event_loop) fn configure_memory(&mut self) {
        let limit = match self.settings.memory_limit {
            Some(bytes) => {
                self.memory.cgroup = None;
                Some(bytes).filter(|it| *it > 0)
            }
            None => {
                self.memory.cgroup.get_or_insert_with(CgroupLimit::follow);
                self.system_limit()
            }
        };
        self.set_memory_limit(limit);
        self.measure_memory();
    }

    /// Returns the cgroup's limit or the machine's memory, whichever is less, or `None` if neither is known.
    fn system_limit(&self) -> Option<u64> {
        let machine = Some(self.process.system_memory).filter(|bytes| *bytes > 0);
        self.memory.cgroup.as_ref()?.bytes().into_iter().chain(machine).min()
    }

    /// Sets the limit, and the largest request that follows from it. [`measure_memory`](Self::measure_memory)
    /// derives all other budgets again each time.
    fn set_memory_limit(&mut self, limit: Option<u64>) {
        self.memory.memory_budget.limit = limit;
        self.process.set_options(self.settings.options.clone().within(self.memory.memory_budget.request()));
    }

    /// Logs and applies a change of the cgroup's limit, such as the resize of a container.
    fn follow_cgroup(&mut self) {
        let old = self.memory.memory_budget.limit;
        let new = self.system_limit();
        if self.memory.cgroup.is_none() || new == old {
            return;
        }
        let [from, to] =
            [old, new].map(|it| it.map_or("none".into(), |bytes| format!("{} MiB", bytes >> 20)));
        self.stderr.note(format_args!("memory: the limit of the cgroup has changed from {from} to {to}"));
        self.set_memory_limit(new);
    }

    /// Returns whether the memory must be measured. A `COPY` of a large value takes no time, so it cannot wait
    /// for the end of the period.
    #[inline]
    pub(in crate::event_loop) fn is_measurement_due(&self) -> bool {
        self.now.mono >= self.memory.due || self.process.usage.copied != self.memory.copied
    }

    #[inline(never)]
    pub(in crate::event_loop) fn measure_memory(&mut self) {
        self.follow_cgroup();
        let Memory { memory_budget, due, copied, cgroup, defragmenter, .. } = &mut self.memory;
        memory_budget.maxmemory = self.process.access.catalog().memory_limit().bytes;
        let used = memory::resident() + cgroup.as_ref().map_or(0, CgroupLimit::charged);
        // The pressure follows the process's real memory, and not the counted size of the data. That size
        // includes the gaps of sparse strings, which take no memory here or on a node that loads a snapshot.
        let usage = &self.process.usage;
        memory_budget.measure(usage.memory_after_restart(used), usage.bytes.unwrap_or(0));
        defragmenter.watch(self.now.mono, memory_budget);
        if mem::replace(&mut memory_budget.is_paused, defragmenter.pauses_node()) != memory_budget.is_paused {
            self.events.push(Event::Wake);
        }
        *copied = usage.copied;
        *due = self.now.mono + if memory_budget.pressure == Pressure::Low { PERIOD } else { PERIOD / 5 };
        if self.backups.keep_within(memory_budget) {
            self.stderr.warn(OUT_OF_MEMORY);
        }
        // Without a limit, the process counts on half of its machine.
        let all = memory_budget.limit.unwrap_or(self.process.system_memory / 2);
        self.clients.set_free_memory(memory_budget.free().unwrap_or(all.saturating_sub(used)), all / 4);
        if memory_budget.pressure > Pressure::Low {
            memory::release_freed();
        }
        self.node.set_allowance(*memory_budget);
        self.process.set_allowance(self.id, *memory_budget);
        self.clients.limit_memory(self.memory_of_clients(), self.most_unread_replies());
    }

    /// Returns the time of the next measurement, if the loop must wake for it. That is so while another thread can fill
    /// the memory, because it loads the state or runs a heavy command.
    pub(in crate::event_loop) fn measure_at(&self) -> Option<Micros> {
        let is_away =
            || self.node.is_recovering() || self.node.replica().is_some_and(|it| it.is_state_lent());
        (self.memory.memory_budget.limit.is_some() && is_away()).then_some(self.memory.due)
    }

    /// Runs a slice of defragmentation. Called at the end of a turn, when the replies have been sent.
    #[inline(never)]
    pub(in crate::event_loop) fn defragment(&mut self) {
        let now = self.clock.mono();
        let busy = self.process.busy_us + now.saturating_sub(self.busy_since);
        let load = self.memory.load_meter.load(now, busy, self.memory.memory_budget.pressure > Pressure::Low);
        let applied = self.node.replica().map_or(0, |replica| replica.applied().index);
        if self.memory.defragmenter.work(now, applied, load, |pass| self.node.defragment(pass)) {
            memory::release_freed();
        }
        self.memory.load_meter.discount(self.clock.mono().saturating_sub(now));
        if self.memory.memory_budget.is_paused {
            self.measure_memory();
        }
    }

    /// Returns the hard limit in bytes for unread replies to writes, which keeps the process from being killed
    /// for lack of memory. Returns 0 (unlimited) if the process has a memory limit and is not critically close
    /// to it.
    fn most_unread_replies(&self) -> u64 {
        match self.memory.memory_budget {
            MemoryBudget { limit: Some(limit), pressure: Pressure::Critical, .. } => limit / 4,
            MemoryBudget { limit: Some(_), .. } => 0,
            MemoryBudget { limit: None, .. } => self.process.system_memory / 2,
        }
    }

    fn memory_of_clients(&self) -> u64 {
        match (self.settings.maxmemory_clients, &self.memory.memory_budget) {
            (set, _) if self.settings.is_maxmemory_clients_set || set != CLIENTS as u64 => set,
            (_, it) if it.pressure == Pressure::Critical => it.clients() / 4,
            (_, it) => it.clients(),
        }
    }

    /// Logs the derived memory limits, and warns if `maxmemory` does not fit. Logs once when the cluster's
    /// settings are known, and again after each change.
    pub(in crate::event_loop) fn log_memory(&mut self) {
        let it = self.memory.memory_budget;
        let (inputs, is_first) = (Some((it.maxmemory, it.limit)), self.memory.logged.is_none());
        if self.memory.logged == inputs || self.process.loading || self.node.leader().is_none() {
            return;
        }
        self.memory.logged = inputs;
        if is_first && it.maxmemory == 0 && self.process.usage.bytes.is_some() {
            self.stderr.warn(crate::settings::NO_MAXMEMORY);
        }
        let (needed, clients) = (it.needed() >> 20, self.memory_of_clients() >> 20);
        let Some((limit, fitting)) = it.limit.zip(it.fitting_maxmemory()) else {
            if it.maxmemory > 0 {
                self.stderr.note(format_args!(
                    "memory: maxmemory needs {needed} MiB, and clients may hold {clients} MiB more"
                ));
            }
            let machine = self.process.system_memory >> 20;
            if it.maxmemory > 0 && (1..needed).contains(&machine) {
                self.stderr.warn(format_args!(
                    "this node may need {needed} MiB and its machine has {machine}, so it may be killed: lower \
                     maxmemory, or add memory"
                ));
            }
            return;
        };
        let [limit, most, request] = [limit, fitting, it.request() as u64].map(|bytes| bytes >> 20);
        self.stderr.note(format_args!(
            "memory: the limit of {limit} MiB fits a maxmemory of {most} MiB; clients may hold {clients} MiB, and a \
             request {request} MiB"
        ));
        if needed + clients > limit {
            self.stderr.warn(format_args!(
                "this node may need {} MiB and has {limit}, so writes may get OOM: give it more, or lower maxmemory \
                 or maxmemory-clients",
                needed + clients
            ));
        }
    }
}
