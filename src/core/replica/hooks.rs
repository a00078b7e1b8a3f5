//! What Quorate's own states can do beyond the public part of [`StateMachine`](super::StateMachine). Most of it serves
//! Redis clients.

use alloc::boxed::Box;
use alloc::vec::Vec;

use bytes::Bytes;

#[cfg(doc)]
use super::StateKind;
use super::usage::{StateSize, Usage};
use super::{Evictor, MemoryLimit, View};

/// The optional abilities of a state. A state that wraps another passes them on all at once, by returning the hooks of
/// that state.
pub trait Hooks {
    /// Returns whether a command that this build does not [understand](super::StateMachine::understands) is applied nevertheless,
    /// because the builds of the cluster `version` applied it.
    fn tolerates(&self, command: &[u8], version: crate::raft::Version) -> bool {
        let _ = (command, version);
        false
    }

    /// Announces that the [cluster version](crate::raft::Version::cluster) is `cluster` from the next command
    /// on. From version 5 on, `secret` is a random value that clients do not know.
    ///
    /// Like [`raised`](super::StateMachine::raised), this is called on every node at the same entry, and not after a restore
    /// from a snapshot.
    fn cluster_raised(&mut self, cluster: u16, secret: u128) {
        let _ = (cluster, secret);
    }

    /// Reports that `gap_ms` have passed in which no command could run. Called only as [`StateKind::outage_level`] asks.
    fn after_outage(&mut self, context: super::Context, gap_ms: crate::time::Millis) {
        let _ = (context, gap_ms);
    }

    /// Returns a view that serves only for its [fingerprint](View::fingerprint). `None` means the view of a snapshot.
    fn view_to_compare(&self) -> Option<Box<dyn View>> {
        None
    }

    /// Returns whether [`view_to_compare`](Self::view_to_compare) takes long.
    fn is_slow_to_compare(&self) -> bool {
        false
    }

    /// Shows the state's allocations to `pass`, which moves some of them. Must not change anything else.
    fn defragment(&mut self, pass: &mut crate::defrag::Pass) -> crate::defrag::Walk {
        let _ = pass;
        crate::defrag::Walk::Finished
    }

    /// Returns the number of keys, for status reports. A state machine that has no notion of keys returns zero.
    fn size(&self) -> StateSize {
        StateSize::default()
    }

    /// Returns the size of the data and the usage counters. This method must be cheap. Operators can set
    /// `maxmemory` only if it reports [`Usage::bytes`].
    fn usage(&self) -> Usage {
        Usage::default()
    }

    /// Sets the memory limit. From the next command on, the state machine should refuse commands that add data
    /// while [`Usage::bytes`] exceeds `limit`. Called on every node at the same entry, and after a restore from
    /// a snapshot.
    fn limit_memory(&mut self, limit: MemoryLimit) {
        let _ = limit;
    }

    /// Returns the most memory in bytes that applying `command` takes. The leader calls this before it proposes
    /// a command, if a member has a memory limit. `is_reply_kept` says that a session stores the reply.
    ///
    /// # Errors
    ///
    /// If the command does not fit into `headroom` bytes, fails with the command that enters the log in its
    /// place. That command must change nothing, and reply with an error.
    fn weigh_against_headroom(
        &self,
        command: &[u8],
        is_reply_kept: bool,
        headroom: u64,
    ) -> Result<u64, Bytes> {
        let _ = (command, is_reply_kept, headroom);
        Ok(0)
    }

    /// Returns the error reply for a heavy `query` that might not fit into `headroom` bytes, or `None` if it may run.
    /// This runs on the query's thread, so it may look at everything that the query names.
    fn refusal_of_query(&self, query: &[u8], headroom: u64) -> Option<Bytes> {
        let _ = (query, headroom);
        None
    }

    /// Tells a [fork](StateKind::fork) how much memory in bytes the next script may take. `None` means no
    /// limit.
    fn limit_scripts(&mut self, headroom: Option<u64>) {
        let _ = headroom;
    }

    /// Returns the object with which the leader chooses keys to evict, if the state machine supports eviction.
    /// Used while the memory limit has an eviction policy.
    fn evictor(&mut self) -> Option<&mut dyn Evictor> {
        None
    }

    /// Switches the collection of Pub/Sub messages for [`take_published`](Self::take_published) on or off.
    /// `events` is `Some` while this node has subscribers, and then holds the cluster's
    /// `notify-keyspace-events` flags.
    ///
    /// Nodes get this call at different times, so it must affect neither the replicated state nor any reply.
    fn keep_published(&mut self, events: Option<&[u8]>) {
        let _ = events;
    }

    /// Takes the Pub/Sub messages that the last applied entry has published. Called after each entry while this
    /// node has subscribers.
    fn take_published(&mut self) -> Vec<crate::redis::pubsub::Message> {
        Vec::new()
    }

    /// Limits the memory for the Pub/Sub messages of one entry to about `bytes`. A state machine that reaches the
    /// limit drops the entry's further messages, and reports that in
    /// [`has_dropped_published`](Self::has_dropped_published).
    ///
    /// The limit follows the node's free memory, so it must affect neither the replicated state nor any reply.
    fn limit_published(&mut self, bytes: usize) {
        let _ = bytes;
    }

    /// Returns whether messages were dropped since the last [`take_published`](Self::take_published). The node then
    /// disconnects its subscribers, so that none of them misses a message without noticing.
    fn has_dropped_published(&self) -> bool {
        false
    }

    /// Switches the recording of changed keys on or off. `keeps` is `true` while clients of this node use
    /// client-side caching. The setting must affect neither the replicated state nor any reply.
    fn keep_invalidated(&mut self, keeps: bool) {
        let _ = keeps;
    }

    /// Calls `visit` for each key that the last entry has changed, so that client caches can be invalidated. A
    /// key of `None` means all keys. The flag is `true` if the entry's command wrote the key, and `false` if
    /// the key expired or was evicted.
    fn take_invalidated(&mut self, visit: &mut dyn FnMut(Option<Bytes>, bool)) {
        let _ = visit;
    }

    /// Returns whether a [blocked](super::Request::Block) command or query should stop waiting, because it
    /// would either do something or fail with an error. `is_new` is `true` for the first check after the
    /// command has arrived.
    ///
    /// A state machine with blocking commands also needs [`StateKind::fork`], [`StateKind::awaits`],
    /// `keep_changes` and `take_changes`.
    fn is_ready(&self, command: &[u8], is_new: bool) -> bool {
        let _ = (command, is_new);
        true
    }

    /// Switches the recording of changed topics (keys) for `take_changes` on or off. `keeps` is `true` while
    /// any command is blocked. Only a leader gets this call, so it must affect neither the replicated state nor
    /// any reply.
    fn keep_changes(&mut self, keeps: bool) {
        let _ = keeps;
    }

    /// Calls `visit` for each topic (key) that has changed since the last call, so that the commands blocked on
    /// it are checked again. `None` means all topics.
    fn take_changes(&mut self, visit: &mut dyn FnMut(Option<&[u8]>)) {
        let _ = visit;
    }
}

/// The hooks of a state that has none.
impl Hooks for () {}

/// Returns a view of `state` that serves only for its [fingerprint](View::fingerprint).
pub(crate) fn view_to_compare<S: super::StateMachine>(state: &S) -> Box<dyn View> {
    state.hooks().view_to_compare().unwrap_or_else(|| Box::new(state.view()))
}
