//! Subscriptions: this node's subscribers, which get the messages that it applies, and the
//! subscriber counts of its peers.
//!
//! A node reports each change to its peers, and all counts on a new connection. The counts are
//! valid while that connection lasts. A node that may miss messages closes its subscribers'
//! connections, because they could not notice the gap otherwise.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem;

use super::{Action, Actions, LinkId, Node};
use crate::codec::peer::PeerMessage;
use crate::pubsub::{Audience, Delivery, MAX_TOPIC_BYTES, Topic, counted};
use crate::raft::NodeId;
use crate::replica::StateMachine;
use crate::time::Micros;

/// Subscribers stay for this many election timeouts without a leader, and for at least a second.
const LEADERLESS_TIMEOUTS: u64 = 6;

#[derive(Debug, Default)]
pub(super) struct Subscriptions {
    connections: BTreeMap<Topic, Arc<BTreeSet<u64>>>,
    /// The bytes of the topics in `connections`.
    bytes: usize,
    topics: BTreeMap<u64, BTreeSet<Topic>>,
    /// Topics whose counts have not been reported to the peers.
    changed: BTreeSet<Topic>,
    reported: BTreeMap<LinkId, BTreeMap<Topic, u64>>,
    pub(super) audience: Audience,
    /// Whether the replica has an older audience.
    is_changed: bool,
    /// The replica's count of switches to a snapshot, as of its last step.
    switches: u64,
    pub(super) cut_off_since: Option<Micros>,
}

impl Subscriptions {
    fn set(&mut self, connection: u64, topic: Topic, listens: bool) {
        let topics = self.topics.entry(connection).or_default();
        let connections = Arc::make_mut(self.connections.entry(topic.clone()).or_default());
        let before = connections.len() as u64;
        if before == 0 {
            self.bytes += counted(&topic.name);
        }
        if listens {
            topics.insert(topic.clone());
            connections.insert(connection);
        } else {
            topics.remove(&topic);
            connections.remove(&connection);
        }
        self.audience.recount(&topic, before, connections.len() as u64);
        if topics.is_empty() {
            self.topics.remove(&connection);
        }
        if connections.is_empty() {
            self.connections.remove(&topic);
            self.bytes -= counted(&topic.name);
        }
        self.changed.insert(topic);
        self.is_changed = true;
    }

    pub(super) fn forget(&mut self, connection: u64) {
        for topic in self.topics.remove(&connection).unwrap_or_default() {
            self.set(connection, topic, false);
        }
    }

    pub(super) fn report(&mut self, link: LinkId, counts: Vec<(Topic, u32)>) {
        let known = self.reported.entry(link).or_default();
        for (topic, count) in counts {
            let before =
                if count == 0 { known.remove(&topic) } else { known.insert(topic.clone(), count.into()) };
            self.audience.recount(&topic, before.unwrap_or(0), count.into());
        }
        self.is_changed = true;
    }

    pub(super) fn forget_link(&mut self, link: LinkId) {
        for (topic, count) in self.reported.remove(&link).unwrap_or_default() {
            self.audience.recount(&topic, count, 0);
            self.is_changed = true;
        }
    }

    fn reports<'a>(&self, topics: impl Iterator<Item = &'a Topic>) -> Vec<PeerMessage> {
        let count =
            |topic: &Topic| (topic.clone(), self.connections.get(topic).map_or(0, |all| all.len() as u32));
        let batches =
            super::requests::batches(topics.map(count).collect(), crate::codec::subscribers::packed_len);
        batches.into_iter().map(PeerMessage::Subscribers).collect()
    }
}

impl<S: StateMachine> Node<S> {
    /// The subscribers of this node, and of all that it is connected to.
    pub fn audience(&self) -> &Audience {
        &self.subscriptions.audience
    }

    /// How much of [`MAX_TOPIC_BYTES`] is used.
    pub(crate) fn topic_bytes(&self) -> usize {
        self.subscriptions.bytes
    }

    /// Subscribes or unsubscribes a connection. The gateway enforces the limit too, but it cannot
    /// see the other connections of the same batch.
    pub(super) fn listen(&mut self, connection: u64, topic: Topic, listens: bool, out: &mut Actions<S>) {
        if listens && self.topic_bytes() > MAX_TOPIC_BYTES {
            return out.push(Action::Dismiss { connection });
        }
        self.subscriptions.set(connection, topic, listens);
    }

    pub(super) fn report_subscribers(&mut self, peer: NodeId, out: &mut Actions<S>) {
        for report in self.subscriptions.reports(self.subscriptions.connections.keys()) {
            self.send(peer, &report, out);
        }
    }

    /// Reports changes. They leave before the barrier of the same batch, so the leader counts a subscription
    /// before it is confirmed.
    #[inline]
    pub(super) fn report_subscription_changes(&mut self, out: &mut Actions<S>) {
        if !self.subscriptions.is_changed {
            return;
        }
        if let Some(member) = &mut self.member {
            member.replica.set_audience(self.subscriptions.audience.clone());
            self.subscriptions.is_changed = false;
        }
        let changed = mem::take(&mut self.subscriptions.changed);
        for report in self.subscriptions.reports(changed.iter()) {
            for peer in self.links.open().map(|(peer, _)| peer).collect::<Vec<_>>() {
                self.send(peer, &report, out);
            }
        }
    }

    /// Delivers the messages of the replica's last step.
    #[inline]
    pub(super) fn deliver(&mut self, out: &mut Actions<S>) {
        let Some(member) = &mut self.member else { return };
        let (switches, messages) = (member.replica.switches(), member.replica.take_messages());
        if mem::replace(&mut self.subscriptions.switches, switches) != switches
            && !planted!("subscriber-outlives-a-gap")
        {
            self.dismiss_subscribers(out);
        }
        for (index, message) in messages {
            for (topic, _) in self.subscriptions.audience.reached_by(&message.channel) {
                if let Some(to) = self.subscriptions.connections.get(&topic).cloned() {
                    out.push(Action::Deliver {
                        to,
                        delivery: Box::new(Delivery { index, topic, message: message.clone() }),
                    });
                }
            }
        }
    }

    /// Dismisses subscribers if this node gets no entries. Called once a second.
    pub(super) fn check_subscribers(&mut self, out: &mut Actions<S>) {
        let is_cut_off = self.leader.is_none() || (self.is_disk_full() && !self.leads());
        let since = self.subscriptions.cut_off_since.unwrap_or(self.now.mono);
        self.subscriptions.cut_off_since = is_cut_off.then_some(since);
        if is_cut_off
            && self.now.mono - since > self.config.raft.election_timeout.saturating_mul(LEADERLESS_TIMEOUTS)
        {
            self.dismiss_subscribers(out);
        }
    }

    #[cold]
    fn dismiss_subscribers(&mut self, out: &mut Actions<S>) {
        while let Some(&connection) = self.subscriptions.topics.keys().next() {
            self.subscriptions.forget(connection);
            out.push(Action::Dismiss { connection });
        }
    }
}
