//! Periodic reporting for operators. Once a second, the event loop measures the node's health report
//! (`Vitals`), and logs when the disk is full or writes are refused. This file also writes an audit line for
//! each applied `FLUSHALL` or `FLUSHDB`.

use std::any::Any;
use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;

use quorate::gateway::Health;
use quorate::internal::methods::*;
use quorate::kv::KvStore;
use quorate::node::{Event, Reports, Vitals};
use quorate::raft::LogIndex;
use quorate::replica::StateMachine;
use quorate::time::Micros;

use super::disk_health::Resumption;
use crate::event_loop::EventLoop;
use crate::os::clock::micros;
use crate::timed::Timed;
use quorate_files::internal::history::Retention;

const PERIOD: Micros = 1_000_000;

/// The number of past health reports that are kept for the charts of the status page.
const KEPT: usize = 120;

/// How long an idle disk keeps reporting its last measured fsync latency, in microseconds.
const SYNC_AGE: Micros = 10 * PERIOD;

#[derive(Debug, Default)]
pub(in crate::event_loop) struct Pulse {
    at: Micros,
    /// The values of the counters at the time of the last health report, `at`.
    counters: Counters,
    /// The average fsync latency in the last period that had any fsyncs, and the time at which that period
    /// ended.
    sync: Option<(Micros, Micros)>,
    refusal: Option<&'static str>,
    was_disk_full: bool,
    pub(in crate::event_loop) resumption: Resumption,
    /// `None` before the first report.
    lacked_memory: Option<[bool; 2]>,
    /// The log index up to which `FLUSHALL` and `FLUSHDB` commands need no audit line, because they were
    /// already logged or were committed before this process started.
    flushed: Option<LogIndex>,
    pub(in crate::event_loop) past: VecDeque<Arc<Reports>>,
}

#[derive(Debug, Default)]
struct Counters {
    commands: u64,
    /// The number of non-blocking commands. `waited_us` is their total latency.
    prompt: u64,
    waited_us: u64,
    syncs: u64,
    sync_us: u64,
    cpu_us: u64,
}

impl<S: StateMachine> EventLoop<Timed<S>> {
    #[inline]
    pub(in crate::event_loop) fn is_pulse_due(&self) -> bool {
        // Report sooner when memory becomes critically low or recovers, because the other nodes must quickly
        // stop accepting writes from their clients.
        // The first report is due at once, because only a node that reports can judge the leader's snapshot.
        let Some(lacked_memory) = self.pulse.lacked_memory else { return true };
        let has_news = lacked_memory != self.lacks_memory();
        self.now.mono.saturating_sub(self.pulse.at) >= if has_news { PERIOD / 50 } else { PERIOD }
    }

    /// Returns whether the pressure on memory is critical, and whether the memory is exhausted.
    fn lacks_memory(&self) -> [bool; 2] {
        let budget = &self.memory.memory_budget;
        [budget.pressure == quorate::budget::Pressure::Critical, budget.is_exhausted()]
    }

    #[cold]
    pub(in crate::event_loop) fn take_pulse(&mut self) {
        self.pulse.lacked_memory = Some(self.lacks_memory());
        let resumption = self.resumption();
        let (now, pulse, syncs) = (self.now.mono, &mut self.pulse, self.log.times());
        self.measured = None;
        crate::event_loop::count(now, &mut self.process, &mut self.measured, &self.clients, syncs);
        let [all, prompt, waited] = self.process.command_stats.sums();
        let (old, growth) =
            (&mut pulse.counters, |old: &mut u64, new: u64| new.saturating_sub(mem::replace(old, new)));
        let (all, prompt) = (growth(&mut old.commands, all), growth(&mut old.prompt, prompt));
        let (waited, synced) = (growth(&mut old.waited_us, waited), growth(&mut old.syncs, syncs.count()));
        let sync_us = growth(&mut old.sync_us, syncs.total_us());
        let cpu_us = growth(&mut old.cpu_us, self.process.cpu_user_us + self.process.cpu_system_us);
        pulse.sync = sync_us
            .checked_div(synced)
            .filter(|_| !resumption.explains(now, 0))
            .map(|it| (it, now))
            .or(pulse.sync)
            .filter(|(_, at)| now - at < SYNC_AGE);

        let mut own = Box::<Vitals>::default();
        own.build =
            concat!(env!("CARGO_PKG_VERSION"), "+", env!("QUORATE_COMMIT")).trim_end_matches('+').into();
        own.requests = all.saturating_mul(PERIOD) / (now - mem::replace(&mut pulse.at, now)).max(1);
        (own.latency_us, own.cpu_us) = (waited.checked_div(prompt).unwrap_or(0), cpu_us);
        let pending = syncs.pending().map_or(0, |time| micros(resumption.limit(now, time)));
        own.sync_us = pulse.sync.map_or(0, |(it, _)| it).max(pending);
        (own.memory_bytes, own.free_disk_bytes) = (self.process.memory, self.history.free_bytes());
        own.master_names = self.process.asked_master_names();
        own.second_port =
            self.clients.sentinel.map(|at| self.settings.announce_sentinel.unwrap_or(at.port()));
        self.events.push(Event::Vitals(own));
        pulse.past.push_back(Arc::clone(self.node.reports()));
        pulse.past.drain(..pulse.past.len().saturating_sub(KEPT));

        self.retain_history();
        self.log_disk_space();
        self.log_refusal();
    }

    pub(in crate::event_loop) fn retain_history(&mut self) {
        let (time, maxmemory) = (self.settings.history, self.process.access.catalog().memory_limit().bytes);
        self.history.set(Retention { time, bytes: self.settings.history_bytes, maxmemory });
        self.node.keep_segments(time.is_some());
    }

    fn log_disk_space(&mut self) {
        let is_full = self.seen.full_log
            || (self.process.disk_full && !self.node.gauges().lacks_files())
            || self.node.gauges().lacks_segment();
        match (mem::replace(&mut self.pulse.was_disk_full, is_full), is_full) {
            (false, true) => self.stderr.warn("the disk is full: free some space"),
            (true, false) => self.stderr.note("the disk has free space again"),
            (false, false) | (true, true) => {}
        }
    }

    /// Logs when the node starts or stops refusing writes. Skips the reason `no-leader`, which is logged
    /// elsewhere.
    fn log_refusal(&mut self) {
        match Health::of(&self.node.status(), &self.process).refusal {
            Some((reason, _)) if reason == Health::REASONS[0] || self.pulse.refusal == Some(reason) => {}
            Some((reason, why)) => {
                self.pulse.refusal = Some(reason);
                self.stderr.warn(format_args!("writes are refused: {why}"));
            }
            None if self.pulse.refusal.take().is_some() => self.stderr.note("writes are accepted again"),
            None => {}
        }
    }

    /// Copies the key-value store's current statistics and shard table into `Process`, where connections can
    /// read them. Returns whether the connections must be woken because the shards have changed.
    ///
    /// Also writes an audit line with the log index of each `FLUSHALL` or `FLUSHDB`. An operator needs that
    /// index for `recover --until`.
    pub(in crate::event_loop) fn follow_store(&mut self) -> bool {
        let Some(replica) = self.node.replica() else { return false };
        let Some(store) = (&replica.state().state as &dyn Any).downcast_ref::<KvStore>() else {
            return false;
        };
        let mut have_shards_changed = false;
        if !replica.is_state_lent() {
            self.process.follow_store(store);
            have_shards_changed = self.process.follow_shards(&self.node, store);
            self.process.discards = self.jobs.discards();
        }
        let logged = *self.pulse.flushed.get_or_insert_with(|| replica.status().commit);
        for (index, command) in
            &store.flushes()[store.flushes().partition_point(|(index, _)| *index <= logged)..]
        {
            self.stderr.audit(format_args!("audit: applied command=\"{command}\" index={index}"));
            self.pulse.flushed = Some(*index);
        }
        have_shards_changed
    }
}
