//! Reads and changes the options of a node that exists already.

use core::mem;

use super::Options;
use crate::node::Node;
use crate::replica::{Replica, StateMachine};
use crate::time::Micros;

impl Options {
    /// Passes on the options that the replica has too.
    pub(in crate::node) fn configure<S: StateMachine>(&self, replica: &mut Replica<S>) {
        replica.set_thrifty(self.is_thrifty);
        if self.replies_in_chunks {
            replica.reply_in_pieces();
        }
        if let Some(threshold) = self.heavy_work {
            replica.defer_heavy_work(threshold);
        }
        if let Some(cost) = self.entry_cost {
            replica.measure_log_by_restart(cost);
        }
    }
}

impl<S: StateMachine> Node<S> {
    /// Replaces all options. Call this before the first step. Once the node has read its directory, the call does
    /// nothing and returns `false`, because only some options can change then. Those have methods of their own.
    ///
    /// A node whose state is [on disk](Self::open) defers no heavy work, whatever `options` say.
    pub fn set_options(&mut self, options: Options) -> bool {
        if self.identity.is_none() {
            self.options = if self.has_database() { options.heavy_work(None) } else { options };
        }
        self.identity.is_none()
    }

    /// Returns the options that are in effect.
    pub const fn options(&self) -> &Options {
        &self.options
    }

    /// Enables or disables thrifty replication, in which the leader sends sequential writes to a majority at
    /// once and to the other peers in batches. See [`Replica::set_thrifty`](crate::replica::Replica::set_thrifty).
    pub fn set_thrifty(&mut self, is_thrifty: bool) {
        self.options.is_thrifty = is_thrifty;
        if let Some(member) = &mut self.member {
            member.replica.set_thrifty(is_thrifty);
        }
    }

    /// Lets a leader hold back new writes for up to `time` microseconds while its disk is still fsyncing
    /// earlier uncommitted writes. The default of 0 disables this.
    ///
    /// The disk could not take the new writes any sooner, and as a batch they share their messages to the
    /// followers.
    pub fn gather_writes(&mut self, time: Micros) {
        self.options.gathering = time;
    }

    /// Allows a read to return its reply in chunks ([`Outcome::Piece`](crate::replica::Outcome::Piece)), so that even
    /// a very large reply does not stall a step. See `StateMachine::query_in_pieces`.
    ///
    /// Call this before the first step, either on all members or on none.
    ///
    /// The gateway's `Connection` requests the remaining chunks automatically. The node keeps a frozen view of
    /// the data until the last chunk is read or [`ConnectionClosed`](crate::node::Event::ConnectionClosed) arrives. If a chunk arrives for a
    /// connection that is already closed, step that event again so that the view is freed.
    ///
    /// Any other caller sends [`Request::NextPiece`](crate::replica::Request::NextPiece) under the id of the read, until
    /// the outcome is a `Reply`. A `Connection` can get chunks even without this switch, for reads that it has put into
    /// one log entry with writes.
    pub fn reply_in_pieces(&mut self) {
        self.options.replies_in_chunks = true;
    }

    /// Moves commands whose estimated work reaches `threshold` off the event loop, as [`RunTask`](crate::node::Action::RunTask). Also
    /// allows commands that are larger than a log entry, which are replicated in fragments. See
    /// [`Replica::defer_heavy_work`](crate::replica::Replica::defer_heavy_work).
    ///
    /// Call this before the first step, on all members. Later calls change the threshold.
    pub fn defer_heavy_work(&mut self, threshold: u64) {
        if self.has_database() {
            return;
        }
        self.options.heavy_work = Some(threshold);
        if let Some(member) = &mut self.member {
            member.replica.defer_heavy_work(threshold);
        }
    }

    /// Returns whether the driver has called `defer_heavy_work`.
    #[doc(hidden)]
    pub const fn defers_heavy_work(&self) -> bool {
        self.options.heavy_work.is_some()
    }

    /// Allows the log on disk to grow beyond [its size](crate::node::Config::snapshot_log_bytes), as long as replaying it at a
    /// restart takes no longer. The
    /// [replica](crate::replica::Replica::measure_log_by_restart) explains `entry_cost`.
    ///
    /// Call this before the first step.
    pub fn measure_log_by_restart(&mut self, entry_cost: u64) {
        self.options.entry_cost = Some(entry_cost);
    }

    /// Enables keep-alives: the node pings its peers once a second, and closes a connection on which nothing
    /// has arrived for 5 s or ten election timeouts, whichever is longer. Call this if the transport may not
    /// notice a dead connection.
    pub fn close_silent_links(&mut self) {
        self.options.closes_silent_links = true;
    }

    /// Makes the node read its files once within each `interval`, in microseconds, and replace any damaged file
    /// from its memory. `None`, the default, turns regular scrubs off. The interval may be changed at any time.
    ///
    /// A scrub runs as a series of jobs, for which the driver should [bypass the page
    /// cache](crate::node::Job::reads_past_cache).
    pub fn scrub_every(&mut self, interval: Option<Micros>) {
        if mem::replace(&mut self.options.scrub_interval, interval) != interval {
            self.scrubs.reschedule();
        }
    }

    /// Makes this node ask to be replaced, instead of halting, if its data directory is damaged, rolled back or
    /// empty. Call this before the first step.
    ///
    /// The node moves its files into a [folder](crate::storage::FileName::Damaged), and starts again with a new disk id. The
    /// leader then removes the member, adds it again, and promotes it if it was a voter. The folder stays
    /// until an operator deletes it. This needs cluster version 8, and a majority without the node.
    ///
    /// The driver must support [`DiskOp::SetAside`](crate::storage::DiskOp::SetAside), as `quorate-files` does.
    /// The ids of log batches start at 1 again after a repair.
    ///
    /// A node whose state is [on disk](Self::open) ignores this call, because a repair would overwrite its database.
    /// [`Options::self_repair`](super::Options::self_repair) allows that.
    pub fn repair_itself(&mut self) {
        self.options.repairs_itself |= !self.has_database();
    }

    /// Makes this node wait to be added or repaired if its directory is empty, even if it is one of
    /// [the founders](crate::node::Config::founders). Call this before the first step, at every start after the first.
    ///
    /// A founder that has lost its directory otherwise founds a second cluster, if it reaches the other founders
    /// with empty directories, or is the only founder, and no old member reaches it in time.
    pub fn never_found(&mut self) {
        self.options.may_found = false;
    }

    /// Sets whether old log segments are always unlinked instead of being recycled. Their contents are then
    /// never overwritten, so a driver can archive them as hard links.
    pub fn keep_segments(&mut self, keeps: bool) {
        self.options.keeps_segments = keeps;
    }

    /// Sets the maximum number of distinct keys that this node tracks for its clients' caches. Beyond the
    /// limit, keys are invalidated even though they have not changed.
    pub fn limit_tracked_keys(&mut self, most: usize) {
        self.options.max_tracked_keys = most;
    }

    /// Makes this node send its snapshot even if the entries that the snapshot covers are shorter. For tests,
    /// whose tiny logs would otherwise leave the installation of snapshots untested.
    #[doc(hidden)]
    pub fn prefer_snapshots(&mut self) {
        self.options.prefers_snapshots = true;
    }
}
