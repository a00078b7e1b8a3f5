//! Collects what applied entries have to tell this node's clients: Pub/Sub messages, and the keys that clients must
//! drop from their caches.
//!
//! Neither is replicated state. A node collects them only while one of its own clients is interested, and takes them
//! from the replica after each step.

use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;

use crate::raft::LogIndex;
use crate::redis::pubsub::{Audience, Published};
use crate::replica::{Catalog, Replica, StateMachine, Tag};

/// Which messages a node with subscribers collects.
#[derive(Debug, Clone, Copy)]
pub(in crate::replica) struct Listening {
    /// The memory for the messages of one entry.
    pub(in crate::replica) bytes: usize,
    /// Whether keyspace events are among them.
    pub(in crate::replica) wants_events: bool,
}

/// The notifications that wait until the node takes them.
#[derive(Debug, Default)]
pub(in crate::replica) struct Notifications {
    /// The Pub/Sub messages that applied entries have published, in log order.
    messages: Vec<Published>,
    /// The changed keys that clients may have cached. Each has the tag of the local request that wrote it, if
    /// any, and a key of `None` means all keys. The whole field is `None` while no client uses client-side
    /// caching.
    pub(in crate::replica) invalidated: Option<Vec<(Option<Bytes>, Option<Tag>)>>,
}

impl<S: StateMachine> Replica<S> {
    /// Sets the Pub/Sub subscriptions of the whole cluster. `has_own` says whether this node has subscribers
    /// itself. While it does, the caller must collect the messages with `take_messages`.
    pub(crate) fn set_audience(&mut self, audience: Audience, has_own: bool) {
        // A follower can deliver a message only after it learns that the entry is committed. So while there are
        // subscribers, send the commit index without delay.
        self.raft.set_commit_delay(if audience.is_empty() { self.config.raft.commit_delay } else { 0 });
        self.scripts.audience = audience;
        self.keep_messages(has_own);
    }

    /// Switches the collection of messages on or off. The messages of one entry get the memory that the current
    /// budget leaves for them.
    pub(in crate::replica) fn keep_messages(&mut self, keeps: bool) {
        let (budget, audience) = (&self.policy.memory_budget, &mut self.scripts.audience);
        let wants_events = audience.hears_keyspace();
        let events = if wants_events { self.machine.catalog.get(Catalog::KEYSPACE_EVENTS) } else { &[] };
        audience.message_limit =
            (!audience.is_empty()).then(|| (Bytes::copy_from_slice(events), budget.room_for_messages()));
        self.machine.listen(keeps.then(|| Listening { bytes: budget.most_for_messages(), wants_events }));
    }

    /// Moves the messages of the entry at `index`, which has just been applied, out of the state machine.
    pub(in crate::replica) fn collect_messages(&mut self, index: LogIndex) {
        let has_gap = self.machine.state.hooks().has_dropped_published();
        let messages = self.machine.state.hooks_mut().take_published();
        if has_gap || !messages.is_empty() {
            self.notifications.messages.push(Published { index, messages, has_gap });
        }
    }

    pub(crate) fn take_messages(&mut self) -> Vec<Published> {
        mem::take(&mut self.notifications.messages)
    }

    /// Switches on or off the recording of changed keys for client-side caching. While clients cache values,
    /// call this before every step, because a snapshot may have replaced the state and reset the setting.
    pub(crate) fn keep_invalidated(&mut self, keeps: bool) {
        self.machine.state.hooks_mut().keep_invalidated(keeps);
        self.notifications.invalidated = keeps.then(Vec::new);
    }

    pub(crate) fn take_invalidated(&mut self) -> Vec<(Option<Bytes>, Option<Tag>)> {
        self.notifications.invalidated.as_mut().map(mem::take).unwrap_or_default()
    }
}
