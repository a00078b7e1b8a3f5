//! What a replica reports about itself and its state. None of these methods changes anything.

use super::apply::Machine;
use super::session::{KeyBudget, KeyUsage};
use super::{Catalog, Config, Context, Replica, ReplicaView, StateMachine, StateSize, Usage};
use crate::raft::{self, LogId, Raft, Version};

impl<S: StateMachine> Replica<S> {
    /// Returns the replica's settings.
    pub(crate) fn config(&self) -> &Config {
        &self.config
    }

    /// Returns the Raft core, for reading its status and membership configuration.
    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    /// Returns the status of the Raft core. The field `applied` is the index that the state machine has really
    /// applied, which may be lower than the index that the core has handed out.
    pub fn status(&self) -> raft::Status {
        raft::Status { applied: self.machine.applied.index, ..self.raft.status() }
    }

    /// Returns the state machine, for reading its digest or querying this node's local state.
    ///
    /// The state is an empty placeholder until the cluster's first entry or a snapshot is applied, and while
    /// the real state [is lent](Self::is_state_lent) to a background task or to a job.
    pub fn state(&self) -> &S {
        &self.machine.state
    }

    /// Returns the catalog (cluster metadata such as users and `maxmemory`) as of the last applied entry.
    pub(crate) fn catalog(&self) -> &Catalog {
        &self.machine.catalog
    }

    /// Returns a hash of the state machine and the catalog, by which nodes check that their states are equal.
    /// While the catalog has never been changed, this is the state machine's own digest.
    pub fn digest(&self) -> u128 {
        self.heavy.loan.as_ref().map_or_else(|| self.machine.digest(), |loan| loan.digest)
    }

    /// Returns the number of keys in the state. While a background task holds the state, returns the size from
    /// before the task began.
    pub(crate) fn size(&self) -> StateSize {
        self.heavy.loan.as_ref().map_or_else(|| self.machine.state.hooks().size(), |loan| loan.size)
    }

    /// Returns the state machine's memory usage and counters. The counters keep counting when a snapshot
    /// replaces the state.
    pub(crate) fn usage(&self) -> Usage {
        self.heavy
            .loan
            .as_ref()
            .map_or_else(|| self.machine.state.hooks().usage().after(&self.retired), |loan| loan.usage)
    }

    /// Returns the term and index of the last applied entry.
    pub fn applied(&self) -> LogId {
        self.machine.applied
    }

    /// Returns an immutable view of the applied state, together with its log position. Returns `None` before
    /// the first entry is applied, and while the state is lent to a background task.
    pub(crate) fn view(&self) -> Option<(raft::SnapshotPoint, ReplicaView<S>)> {
        Some((self.applied_point().filter(|_| !self.is_state_lent())?, self.machine.view()))
    }

    /// Returns the log position of the applied state, or `None` before the first entry is applied.
    pub(super) fn applied_point(&self) -> Option<raft::SnapshotPoint> {
        let Machine { applied: last, stamp, .. } = self.machine;
        let configuration = self.raft.configurations(last.index).next()?.clone();
        (last.index > 0).then_some(raft::SnapshotPoint { last, stamp, configuration })
    }

    /// Returns the index and time of the last applied entry, for querying [`state`](Self::state) directly.
    pub fn context(&self) -> Context {
        self.machine.context()
    }

    /// Returns the cluster version as of the last applied entry.
    pub fn version(&self) -> Version {
        self.machine.version
    }

    /// Returns the total length, in bytes, of the replies that sessions store for retries.
    pub(crate) fn session_bytes(&self) -> u64 {
        self.machine.sessions.bytes()
    }

    /// Returns whether some user would be refused a new session at the Unix time `wall`.
    pub(crate) fn lacks_sessions(&self, max_sessions: usize, wall: crate::time::Millis) -> bool {
        self.machine.sessions.are_short(max_sessions, self.session_time(wall))
    }

    /// Returns the limit on idempotency keys as of the last applied entry.
    pub(crate) fn key_budget(&self) -> KeyBudget {
        KeyBudget::of(self.machine.version, &self.machine.catalog)
    }

    /// Returns how much of their budget the idempotency keys take at the Unix time `wall`.
    pub(crate) fn key_usage(&self, wall: crate::time::Millis) -> KeyUsage {
        self.machine.sessions.key_usage(self.key_budget(), self.session_time(wall))
    }

    /// Estimates the clock of the sessions at the Unix time `wall`. That clock moves only with entries, of which a quiet
    /// cluster has none.
    fn session_time(&self, wall: crate::time::Millis) -> crate::time::Millis {
        let machine = &self.machine;
        let quiet = wall.saturating_sub(machine.unix.at(machine.stamp.unix_ms));
        machine.stamp.cluster_ms.saturating_add(quiet)
    }

    /// Returns the milliseconds by which the state's time is ahead of the voters' clocks, if that needs an operator. `wall` is
    /// this node's Unix time.
    pub(crate) fn time_error(&self, wall: crate::time::Millis) -> Option<crate::time::Millis> {
        let Machine { unix, stamp, .. } = self.machine;
        // The error also shrinks in a quiet cluster, which has no entries that show it.
        let log_ms = wall.saturating_sub_signed(unix.offset).max(stamp.unix_ms);
        unix.lasting_error(log_ms).filter(|_| !self.kind().log_time)
    }

    /// Returns the number of open sessions and the number of requests in progress, in that order.
    pub fn load(&self) -> (usize, usize) {
        let queued = self.queue.requests.len() + self.rehearsals.taken();
        (self.machine.sessions.len(), self.pending.len() + queued + self.held_reads())
    }
}
