//! What the server and the simulator read of a node's rooms.

use alloc::string::String;
use alloc::sync::Arc;

use super::files::reserve::BackupGuard;
use super::{Node, Phase, Tracked};
use crate::redis::pubsub::Audience;
use crate::replica::{SharedDatabase, StateMachine};
use crate::storage::FileName;
use crate::time::Micros;

/// A read-only view of a node, for the drivers of this project.
#[derive(Debug)]
pub struct Gauges<'a, S: StateMachine>(pub(super) &'a Node<S>);

impl<'a, S: StateMachine> Gauges<'a, S> {
    /// Returns the name, the counter and the per-step budget of each kind of work that a step counts. The
    /// simulator uses this to check that only the last task of a step overshoots the budget.
    #[cfg(feature = "sim")]
    pub fn work(&self) -> [(&'static str, crate::budget::Work, u64); 3] {
        let ([applying, reading], most) = (
            self.0.replica().map(crate::replica::Replica::work).unwrap_or_default(),
            self.0.situation.config.step_work,
        );
        let of_messages = most.saturating_mul(super::redis::subscriptions::delivery::SHARE);
        [
            ("commands", applying, most),
            ("queries", reading, most),
            ("messages", self.0.listeners.undelivered().work, of_messages),
        ]
    }

    /// Returns the name, the bytes in use and the budget in bytes of each kind of memory that the node counts.
    /// The simulator uses this to check that no budget is exceeded.
    #[cfg(feature = "sim")]
    pub fn budgets(&self) -> [(&'static str, usize, usize); 6] {
        use crate::budget;
        use crate::redis::pubsub;
        let sessions = self
            .0
            .replica()
            .filter(|_| !self.0.floor.is_below())
            .map_or(0, crate::replica::Replica::session_bytes);
        [
            ("sessions", sessions as usize, budget::SESSION_BYTES as usize),
            ("queued commands", self.0.requests.queued_bytes(), 2 * budget::QUEUED),
            (
                "blocked commands",
                self.0.replica().map_or(0, crate::replica::Replica::blocked_bytes),
                budget::BLOCKED,
            ),
            ("messages", self.0.listeners.undelivered().counted(), budget::MESSAGES),
            ("tracked keys", self.0.listeners.tracked_bytes(), budget::TRACKED),
            (
                "topics",
                self.0.listeners.topic_bytes(),
                pubsub::MAX_TOPIC_BYTES + pubsub::MAX_NAME + pubsub::counted(b""),
            ),
        ]
    }

    /// Returns whether the node is in [`Phase::Stopping`].
    pub fn is_stopping(&self) -> bool {
        matches!(self.0.situation.phase, Phase::Stopping)
    }

    /// Returns whether any request is still in progress, including blocked requests.
    pub fn has_requests(&self) -> bool {
        !self.0.requests.is_idle()
    }

    /// Returns whether the disk has no space for the log. In that state a leader refuses writes, and a follower
    /// accepts no entries.
    pub fn is_disk_full(&self) -> bool {
        self.0.files.is_full()
    }

    /// Returns whether this node is joining a cluster and has not applied any entry yet. The cluster may then
    /// have users and passwords that this node does not know.
    #[inline]
    pub fn lacks_catalog(&self) -> bool {
        match self.0.replica() {
            Some(replica) => self.0.belonging.founding().is_joining() && replica.applied().index == 0,
            // An empty founder that repairs itself or waits for a call may turn out to be a member, and then keeps running.
            None => {
                self.0.belonging.founding().is_joining()
                    || self.0.situation.options.repairs_itself
                    || !self.0.situation.options.founds_unasked(&self.0.situation.config)
            }
        }
    }

    /// Returns whether this node has dropped its state, and is loading a snapshot from the leader in its place.
    /// A node does that if its memory limit is too low for both. Its reads wait meanwhile.
    #[inline]
    pub fn is_reloading(&self) -> bool {
        self.0.replica().is_some_and(|replica| replica.is_state_dropped())
    }

    /// Returns the total time that this node's leaders have reported spending on slow commands, in
    /// microseconds. The value never decreases.
    #[inline]
    pub fn leader_work(&self) -> Micros {
        self.0.watch.leader_work()
    }

    /// Returns whether other nodes have a leader that this node cannot reach. Such a node refuses requests at once.
    #[inline]
    pub fn is_stranded(&self) -> bool {
        self.0.network.is_stranded(&self.0.situation)
    }

    /// Returns whether this member has long been unable to reach a leader, so that its clients should look for another node.
    #[inline]
    pub fn is_cut_off(&self) -> bool {
        self.0.network.is_cut_off(&self.0.situation)
    }

    /// Returns whether this node is running and has a leader or can expect a leader soon, so that its clients will get replies.
    pub fn can_serve(&self) -> bool {
        let node = &self.0.situation;
        let since = self.0.network.hopeless_since(node, self.0.scene().raft());
        node.is_running()
            && since.is_none_or(|it| node.now.mono - it < node.patience())
            && !self.is_stranded()
    }

    /// Returns why this node should get no requests. The caller adds whether a barrier has shown that it has caught up.
    pub fn why_not_ready(&self) -> Option<String> {
        self.0.why_not_ready()
    }

    /// Returns whether the node runs slow commands on other threads.
    pub fn defers_heavy_work(&self) -> bool {
        self.0.situation.defers_heavy_work()
    }

    /// Returns the number of topics, such as keys, for which blocking commands wait at this leader.
    pub fn awaited_topics(&self) -> usize {
        self.0.replica().map_or(0, |it| it.awaited_topics())
    }

    /// Returns whether this node knows of a change to the users or settings that it has not applied yet.
    #[inline]
    pub fn awaits_catalog(&self) -> bool {
        self.0.amendments.awaits_catalog(self.0.scene())
    }

    /// Returns the number of this node's clients that are waiting in a blocking command.
    #[inline]
    pub fn blocked_clients(&self) -> usize {
        self.0.requests.blocked_clients()
    }

    /// Returns whether the streamed replies to writes keep more replaced data alive than their budget allows.
    #[inline]
    pub fn keeps_old_data(&self) -> bool {
        self.0.requests.keeps_old_data()
    }

    /// Returns the number of client connections that have subscriptions.
    #[inline]
    pub fn subscribed_connections(&self) -> usize {
        self.0.listeners.subscribed_connections()
    }

    /// Returns the subscriber count of each topic, summed over this node and all connected peers.
    #[inline]
    pub fn audience(&self) -> &'a Audience {
        self.0.listeners.audience()
    }

    /// Returns the memory that the topics of this node's subscribers count against their limit.
    #[inline]
    pub fn topic_bytes(&self) -> usize {
        self.0.listeners.topic_bytes()
    }

    /// Returns the statistics of `CLIENT TRACKING`.
    #[inline]
    pub fn tracked(&self) -> Tracked {
        self.0.listeners.tracked()
    }

    /// Returns whether to report the disk as full to operators, even if a small write still fits.
    #[inline]
    pub fn looks_full(&self) -> bool {
        self.0.files.looks_full(self.0.scene())
    }

    /// Returns whether the disk only looks full, because the node cannot open its files.
    #[inline]
    pub fn lacks_files(&self) -> bool {
        self.0.files.lacks_files()
    }

    /// Returns whether the last attempt to create a log segment found the disk full.
    #[inline]
    pub fn lacks_segment(&self) -> bool {
        self.0.files.lacks_segment(self.0.scene())
    }

    /// Returns the files that were found damaged, and that have not been replaced yet.
    #[inline]
    pub fn damaged_files(&self) -> impl Iterator<Item = FileName> + use<'a, S> {
        self.0.files.damaged_files()
    }

    /// Returns the side of the node's database that any thread may use, if it has such a side.
    #[inline]
    pub fn shared_database(&self) -> Option<&'a Arc<dyn SharedDatabase>> {
        self.0.files.shared_database()
    }

    /// Returns the guard for a backup of a database that begins now.
    #[inline]
    pub fn backup_guard(&self) -> Option<BackupGuard> {
        self.0.files.backup_guard(&self.0.situation)
    }
}
