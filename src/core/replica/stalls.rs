//! Notices a state that has stalled, so that its node warns and does not stay the leader.
//!
//! While a task or a job has the state, heartbeats go on. So no election would replace a leader whose closure waits for a
//! lock, or whose database hangs.
//!
//! A leader cannot tell such a stall from a command that is slow on every node. Its successor can: a node declines the
//! leadership while its own state is slow, and for a while afterwards. A state counts as slow in half of the time in
//! which it counts as stalled, so nodes of similar speed do not pass the leadership around. The exception is an entry on
//! trial (`raft/trial.rs`), which no follower has begun: it moves the leadership once.

use super::{Replica, StateMachine};
use crate::raft::{DiskTrouble, PATIENCE, StateHealth};
use crate::time::Micros;

/// The size in bytes of the committed entries that may wait for a database or a stalled state, unless
/// `max_uncommitted_bytes` is less. A follower drops further entries, and gets them again after a timeout. This much
/// keeps its state busy meanwhile.
const BACKLOG_BYTES: usize = 16 << 20;

/// The work for which the state is away, as far as it decides whether another leader would help.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Work that every node has to do.
    Entries,
    /// Work of this node alone. The leader stays until a write waits for it.
    Reading,
    /// A backup or an inspection of a database. The leader stays until the writes of other nodes stop, as they do when
    /// an entry waits for its trial.
    Visit,
    /// The next leader would have to export too, and the follower would never get its copy.
    Export,
    Import,
}

#[derive(Debug, Default)]
pub(super) struct Stalls {
    /// The running task or job, and its start.
    running: Option<(Purpose, Micros)>,
    slow_until: Micros,
    is_damaged: bool,
    /// Whether the next step must judge the state.
    pub(super) is_in_doubt: bool,
}

impl Stalls {
    pub(super) const fn begin(&mut self, purpose: Purpose, now: Micros) {
        self.running = Some((purpose, now));
        self.is_in_doubt = true;
    }

    pub(super) const fn end(&mut self) {
        self.running = None;
    }
}

impl<S: StateMachine> Replica<S> {
    pub(super) fn patience(&self) -> Micros {
        PATIENCE.saturating_mul(self.config.raft.election_timeout)
    }

    /// Returns how long the state has been away, if it counts as stalled.
    #[inline]
    pub(crate) fn stall(&self) -> Option<Micros> {
        let (_, since) = self.stalls.running.filter(|it| it.0 != Purpose::Import)?;
        Some(self.mono - since).filter(|time| *time >= self.patience())
    }

    /// Returns whether the node must take no further entries, because too many wait for the state. They would
    /// otherwise fill the memory of a node whose state has stalled, or whose database is slower than the leader's.
    #[inline]
    pub(crate) fn is_state_behind(&self) -> bool {
        (self.on_disk.is_some() || self.stall().is_some())
            && self.raft.committed_bytes_after(self.machine.applied.index)
                > BACKLOG_BYTES.min(self.config.raft.max_uncommitted_bytes)
            && !planted!("slow-database-takes-any-backlog")
    }

    /// Says whether the database is damaged, in which case the node should not lead.
    pub(crate) fn set_damaged(&mut self, is_damaged: bool) {
        self.stalls.is_in_doubt |= is_damaged;
        self.stalls.is_damaged = is_damaged;
    }

    /// Tells the Raft core whether the state is fit for a leader.
    #[cold]
    pub(super) fn judge_state(&mut self) {
        let (purpose, since) = self.stalls.running.unwrap_or((Purpose::Entries, self.mono));
        let (time, patience) = (self.mono - since, self.patience());
        let holds_up_writes = match purpose {
            Purpose::Entries => true,
            Purpose::Reading | Purpose::Import => self.backlog.len() > 0 || !self.queue.requests.is_empty(),
            Purpose::Visit => self.is_state_behind() || self.raft.is_on_trial(self.raft.agreed()),
            Purpose::Export => false,
        };
        let is_slow = time >= patience / 2;
        if is_slow && purpose == Purpose::Entries {
            // A node that needs 20 s for a command does not relieve a leader that needs 25 s.
            self.stalls.slow_until = self.mono.saturating_add(patience.max(time / 2));
        }
        let health = if self.is_doubted() {
            StateHealth::Unfit(DiskTrouble::StateDoubted)
        } else if self.is_state_lost() {
            StateHealth::Unfit(DiskTrouble::StateLost)
        } else if self.stalls.is_damaged && !planted!("damaged-database-leads") {
            StateHealth::Unfit(DiskTrouble::DatabaseDamaged)
        } else if time >= patience && holds_up_writes && !planted!("stalled-database-leads") {
            let is_database = self.on_disk.is_some();
            StateHealth::Unfit(if is_database {
                DiskTrouble::DatabaseStalls
            } else {
                DiskTrouble::StateStalls
            })
        } else if (is_slow || self.mono < self.stalls.slow_until) && !planted!("slow-database-takes-over") {
            StateHealth::Slow
        } else {
            StateHealth::Fit
        };
        self.stalls.is_in_doubt = health != StateHealth::Fit || self.stalls.running.is_some();
        self.raft.set_state_health(health);
        let is_unfit = matches!(health, StateHealth::Unfit(_));
        self.raft.set_state_working(self.stalls.running.is_some() && time < patience && !is_unfit);
    }
}
