//! Notices a state that has stalled, so that its node warns and does not stay the leader.
//!
//! While a task or a job has the state, heartbeats go on. So no election would replace a leader whose closure waits for a
//! lock, or whose database hangs.
//!
//! A leader cannot tell such a stall from a command that is slow on every node. Its successor can: a node declines the
//! leadership while its own state is slow, and for a while afterwards. A state counts as slow in half of the time in
//! which it counts as stalled, so nodes of similar speed do not pass the leadership around.
//!
//! A leader whose state is in memory stays while it tries a command (`raft/trial.rs`), because no follower has begun that
//! command, and each would take as long. A database might wait for a hung disk instead. But one that counts its steps has not
//! stalled for as long as it makes any, so a long migration keeps its leader.

use super::{Migrations, Replica, StateMachine};
use crate::raft::{DiskTrouble, PATIENCE, StateHealth};
use crate::time::Micros;

/// The size in bytes of the committed entries that may wait for a database or a stalled state, unless
/// `max_uncommitted_bytes` is less. A follower drops further entries, and gets them again after a timeout. This much
/// keeps its state busy meanwhile.
const BACKLOG_BYTES: usize = 16 << 20;

/// A rehearsal gets this many times the usual patience. The user's function may take its time without any step of the
/// database, and each successor would only begin it again. A stop or an ordered transfer waits as long for a trial.
const REHEARSAL_PATIENCE: u64 = 10;

/// The work for which the state is away, as far as it decides whether another leader would help.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Work that every node has to do.
    Entries,
    /// Commands that only the leader runs.
    Rehearsal,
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
    /// The database's count of its steps, and the time at which it was last seen to change.
    progress: (u64, Micros),
    slow_until: Micros,
    is_damaged: bool,
    /// Whether the next step must judge the state.
    is_in_doubt: bool,
}

/// What [`Stalls::judge`] needs to know of its replica.
struct Circumstances {
    now: Micros,
    /// The time after which a state that is away counts as stalled.
    patience: Micros,
    /// Whether writes wait for the running task or job.
    holds_up_writes: bool,
    is_database: bool,
    /// Whether the running task tries a command.
    is_trial: bool,
    /// What makes the state unfit, however quick it is.
    trouble: Option<DiskTrouble>,
}

impl Stalls {
    pub(super) const fn begin(&mut self, purpose: Purpose, now: Micros) {
        self.running = Some((purpose, now));
        self.is_in_doubt = true;
    }

    pub(super) const fn end(&mut self) {
        self.running = None;
    }

    /// Makes the next step judge the state.
    pub(super) const fn review(&mut self) {
        self.is_in_doubt = true;
    }

    #[inline]
    pub(super) const fn is_in_doubt(&self) -> bool {
        self.is_in_doubt
    }

    /// Returns for how long the running work has shown no progress.
    fn idle_time(&self, now: Micros) -> Micros {
        self.running.map_or(0, |(_, since)| now - since.max(self.progress.1))
    }

    /// Returns the health of the state, and whether it is unlikely to apply further entries soon.
    fn judge(&mut self, it: &Circumstances) -> (StateHealth, bool) {
        let (purpose, since) = self.running.unwrap_or((Purpose::Entries, it.now));
        let (time, idle) = (it.now - since, self.idle_time(it.now));
        let has_stalled = idle
            / if purpose == Purpose::Rehearsal || it.is_trial { REHEARSAL_PATIENCE } else { 1 }
            >= it.patience;
        let is_slow = time >= it.patience / 2;
        if is_slow && purpose == Purpose::Entries {
            // A node that needs 20 s for a command does not relieve a leader that needs 25 s.
            self.slow_until = it.now.saturating_add(it.patience.max(time / 2));
        }
        let health = if let Some(trouble) = it.trouble {
            StateHealth::Unfit(trouble)
        } else if self.is_damaged && !planted!("damaged-database-leads") {
            StateHealth::Unfit(DiskTrouble::DatabaseDamaged)
        } else if has_stalled && it.holds_up_writes && !it.is_trial && !planted!("stalled-database-leads") {
            StateHealth::Unfit(if it.is_database {
                DiskTrouble::DatabaseStalls
            } else {
                DiskTrouble::StateStalls
            })
        } else if (is_slow || it.now < self.slow_until) && !planted!("slow-database-takes-over") {
            StateHealth::Slow
        } else {
            StateHealth::Fit
        };
        self.is_in_doubt = health != StateHealth::Fit || self.running.is_some();
        let is_unfit = matches!(health, StateHealth::Unfit(_));
        (health, has_stalled || is_unfit)
    }
}

impl<S: StateMachine> Replica<S> {
    pub(super) fn patience(&self) -> Micros {
        PATIENCE.saturating_mul(self.config.raft.election_timeout)
    }

    /// Returns how long the state has been away, if it counts as stalled.
    #[inline]
    pub(crate) fn stall(&self) -> Option<Micros> {
        self.stalls.running.filter(|it| it.0 != Purpose::Import)?;
        Some(self.stalls.idle_time(self.mono)).filter(|time| *time >= self.patience())
    }

    /// Returns the start of the running batch of entries, if the database has been seen to make steps in it.
    pub(crate) fn applying_since(&self) -> Option<Micros> {
        let (purpose, since) = self.stalls.running?;
        (purpose == Purpose::Entries && self.stalls.progress.1 > since).then_some(since)
    }

    /// Returns whether the node must take no further entries, because too many wait for the state. They would
    /// otherwise fill the memory of a node whose state has stalled, or whose database is slower than the leader's.
    #[inline]
    pub(crate) fn is_state_behind(&self) -> bool {
        (self.on_disk.is_some() || self.stall().is_some() || self.is_blocked())
            && self.raft.committed_bytes_after(self.machine.applied.index)
                > BACKLOG_BYTES.min(self.config.raft.max_uncommitted_bytes)
            && !self.awaits_join()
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
        self.poll_blocker();
        let steps = self.shared_database().map_or(0, |it| it.steps());
        if steps != self.stalls.progress.0 && !planted!("working-database-has-stalled") {
            self.stalls.progress = (steps, self.mono);
        }
        let purpose = self.stalls.running.map_or(Purpose::Entries, |it| it.0);
        let has_trial = self.raft.is_on_trial(self.raft.agreed());
        let holds_up_writes = match purpose {
            Purpose::Entries | Purpose::Rehearsal => true,
            Purpose::Reading | Purpose::Import => self.backlog.len() > 0 || !self.queue.requests.is_empty(),
            Purpose::Visit => self.is_state_behind() || has_trial,
            Purpose::Export => false,
        };
        let trouble = if self.is_too_doubted_to_lead() {
            Some(DiskTrouble::StateDoubted)
        } else if self.lacks_entry() {
            Some(DiskTrouble::DatabaseWaits)
        } else if self.rehearsals.migrations == Migrations::Failed && self.rehearses() {
            Some(DiskTrouble::NotMigrated)
        } else if self.is_state_lost() {
            Some(DiskTrouble::StateLost)
        } else {
            self.is_blocked().then_some(DiskTrouble::EntryPanics)
        };
        let (health, is_stuck) = self.stalls.judge(&Circumstances {
            now: self.mono,
            patience: self.patience(),
            holds_up_writes,
            is_database: self.on_disk.is_some(),
            is_trial: has_trial
                && purpose == Purpose::Entries
                && self.on_disk.is_none()
                && !planted!("slow-trial-moves-the-leadership"),
            trouble,
        });
        if self.is_doubted() {
            // An operator's leave to lead ends by the time alone.
            self.stalls.review();
        }
        self.raft.set_state_health(health);
        self.raft.set_state_stuck(is_stuck && !self.expects_verdict());
    }
}
