//! Subscriptions: this node's subscribers, which get the messages that it applies, and the
//! subscriber counts of its peers.
//!
//! A node reports each change to its peers, and all counts on a new connection. The counts are
//! valid while that connection lasts. A node that may miss messages closes its subscribers'
//! connections, because they could not notice the gap otherwise. So does a node that has stopped applying the
//! log, for example because its disk hangs: its subscribers cannot tell that from a quiet channel.
//!
//! A client or a peer may have hundreds of thousands of topics. So to forget them, or to report all to a new peer,
//! are *chores*, which are done in pieces.

pub(super) mod delivery;

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;

use self::delivery::Undelivered;
use super::{Action, Actions, LinkId, Node};
use crate::codec::peer::PeerMessage;
use crate::cow_map::CowMap;
use crate::pubsub::{Audience, MAX_TOPIC_BYTES, Scope, Topic, counted};
use crate::raft::{LogIndex, NodeId};
use crate::replica::{self, Request, StateMachine, Tag};
use crate::time::Micros;

/// Subscribers stay for this many election timeouts without a leader, and for at least a second.
const LEADERLESS_TIMEOUTS: u64 = 6;

/// Subscribers also stay for this many seconds at a node that applies nothing although the cluster has committed more.
/// A shorter stall of a disk only delays messages, while a closed subscriber misses some.
const STALLED_SECONDS: u64 = 5;

/// The most topics that are cleaned up in one interval after a disconnect, so that peers keep up with the reports.
const CLEANUP_BATCH: usize = 1024;

/// The time between two batches of that cleanup.
const CLEANUP_INTERVAL: Micros = 8_000;

#[derive(Debug, Default)]
pub(super) struct Subscriptions {
    /// By scope and name.
    connections: [CowMap<Bytes, Arc<BTreeSet<u64>>>; 3],
    /// The bytes of the topics in `connections`.
    bytes: usize,
    topics: BTreeMap<u64, BTreeSet<Topic>>,
    /// Those of `connections` that are about to unsubscribe.
    uncounted: BTreeMap<Topic, BTreeSet<u64>>,
    /// The counts that have not been reported to the peers.
    changed: BTreeMap<Topic, u64>,
    reported: BTreeMap<LinkId, BTreeMap<Topic, u64>>,
    pub(super) audience: Audience,
    pub(super) undelivered: Undelivered,
    /// The chores: the topics of connections and links that are gone, and the last topic that each new peer has.
    leaving: VecDeque<(u64, BTreeSet<Topic>)>,
    lost: Vec<BTreeMap<Topic, u64>>,
    introduced: BTreeMap<NodeId, Option<Topic>>,
    /// For how many topics chores have time, and until when.
    memory_budget: (usize, Micros),
    /// Whether the replica has an older audience, or chores or messages are left.
    has_work: bool,
    /// The replica's count of switches to a snapshot, as of its last step.
    switches: u64,
    pub(super) cut_off_since: Option<Micros>,
    /// The applied index at the last check of the subscribers.
    applied: LogIndex,
    /// The barriers with which the checks have asked since then whether the log has more. One passes if it has not.
    probes: Vec<Tag>,
}

impl Subscriptions {
    fn set(&mut self, connection: u64, topic: Topic, listens: bool) {
        let topics = self.topics.entry(connection).or_default();
        if listens {
            topics.insert(topic.clone());
            // So subscriptions cannot come faster than they go.
            self.forget_one();
        } else {
            topics.remove(&topic);
            if topics.is_empty() {
                self.topics.remove(&connection);
            }
        }
        self.recount(connection, topic, listens);
    }

    /// The subscribers of a topic that PUBLISH counts at this node.
    fn count(&self, topic: &Topic) -> u64 {
        let all = self.connections[topic.scope as usize].get(&topic.name).map_or(0, |all| all.len());
        self.count_among(all, topic)
    }

    fn count_among(&self, subscribers: usize, topic: &Topic) -> u64 {
        (subscribers - self.uncounted.get(topic).map_or(0, BTreeSet::len)) as u64
    }

    pub(super) fn uncount(&mut self, connection: u64, topic: Topic) {
        if self.topics.get(&connection).is_some_and(|all| all.contains(&topic)) {
            let before = self.count(&topic);
            self.uncounted.entry(topic.clone()).or_default().insert(connection);
            let after = self.count(&topic);
            self.note_change(topic, before, after);
        }
    }

    /// One command calls this for thousands of topics in one step, so it searches as little as it can.
    fn recount(&mut self, connection: u64, topic: Topic, listens: bool) {
        let removed = self.connections[topic.scope as usize].remove(&topic.name);
        let mut shared = removed.inspect(|_| self.bytes -= counted(&topic.name)).unwrap_or_default();
        let before = self.count_among(shared.len(), &topic);
        if self.uncounted.get_mut(&topic).is_some_and(|all| all.remove(&connection) && all.is_empty()) {
            self.uncounted.remove(&topic);
        }
        let connections = Arc::make_mut(&mut shared);
        _ = if listens { connections.insert(connection) } else { connections.remove(&connection) };
        let after = self.count_among(shared.len(), &topic);
        if !shared.is_empty() {
            self.bytes += counted(&topic.name);
            self.connections[topic.scope as usize].insert(topic.name.clone(), shared);
        }
        self.note_change(topic, before, after);
    }

    fn note_change(&mut self, topic: Topic, before: u64, after: u64) {
        self.audience.recount(&topic, before, after);
        self.changed.insert(topic, after);
        self.has_work = true;
    }

    /// Returns whether a barrier that has passed was a probe. This node then has all committed messages.
    pub(super) fn confirm(&mut self, tag: Tag) -> bool {
        self.probes.contains(&tag).then(|| self.probes.clear()).is_some()
    }

    pub(super) fn forget(&mut self, connection: u64) {
        self.leaving.extend(self.topics.remove_entry(&connection).inspect(|_| self.has_work = true));
    }

    pub(super) fn report(&mut self, link: LinkId, counts: Vec<(Topic, u32)>) {
        let known = self.reported.entry(link).or_default();
        for (topic, count) in counts {
            let before =
                if count == 0 { known.remove(&topic) } else { known.insert(topic.clone(), count.into()) };
            self.audience.recount(&topic, before.unwrap_or(0), count.into());
        }
        self.has_work = true;
    }

    pub(super) fn forget_link(&mut self, link: LinkId) {
        self.lost.extend(self.reported.remove(&link).inspect(|_| self.has_work = true));
    }

    /// Begins to report all counts to a peer that has just connected.
    pub(super) fn introduce_to(&mut self, peer: NodeId) {
        if self.bytes > 0 {
            self.introduced.insert(peer, None);
            self.has_work = true;
        }
    }

    /// Forgets a topic of a connection or a link that is gone. Returns `false` if none is left.
    fn forget_one(&mut self) -> bool {
        if let Some(&mut (connection, ref mut topics)) = self.leaving.front_mut() {
            match topics.pop_first() {
                // A driver may have given the id to a new connection.
                Some(topic) if self.topics.get(&connection).is_some_and(|new| new.contains(&topic)) => {}
                Some(topic) => self.recount(connection, topic, false),
                None => drop(self.leaving.pop_front()),
            }
            return true;
        }
        let counted = self.lost.last_mut().and_then(BTreeMap::pop_first);
        counted.map(|(topic, count)| self.audience.recount(&topic, count, 0)).is_some()
            || self.lost.pop().is_some()
    }

    fn topic_behind(&self, last: Option<&Topic>) -> Option<Topic> {
        Scope::ALL.into_iter().find_map(|scope| {
            let is_before = |name: &Bytes| last.is_some_and(|last| (scope, name) <= (last.scope, &last.name));
            self.connections[scope as usize]
                .seek(is_before)
                .map(|(name, _)| Topic { scope, name: name.clone() })
        })
    }

    /// The next reports for a new peer.
    fn next_introduction(&mut self) -> Option<(NodeId, Vec<PeerMessage>)> {
        let (peer, last) = (self.memory_budget.0 > 0).then(|| self.introduced.pop_first())??;
        let all = core::iter::successors(self.topic_behind(last.as_ref()), |it| self.topic_behind(Some(it)));
        let topics: Vec<_> = all.take(self.memory_budget.0).collect();
        self.memory_budget.0 -= topics.len();
        self.introduced.extend(topics.last().map(|last| (peer, Some(last.clone()))));
        Some((peer, reports(topics.iter().map(|it| (it.clone(), self.count(it))))))
    }
}

fn reports(counts: impl IntoIterator<Item = (Topic, u64)>) -> Vec<PeerMessage> {
    let counts = counts.into_iter().map(|(topic, count)| (topic, count as u32)).collect();
    let batches = super::requests::batches(counts, crate::codec::subscribers::packed_len);
    batches.into_iter().map(PeerMessage::Subscribers).collect()
}

impl<S: StateMachine> Node<S> {
    /// The number of connections that have subscriptions.
    #[doc(hidden)]
    pub fn subscribed_connections(&self) -> usize {
        self.subscriptions.topics.len()
    }

    /// The number of topics for which blocked commands wait at this leader.
    #[doc(hidden)]
    pub fn awaited_topics(&self) -> usize {
        self.replica().map_or(0, |it| it.awaited_topics())
    }

    /// The subscribers of this node, and of all that it is connected to.
    pub fn audience(&self) -> &Audience {
        &self.subscriptions.audience
    }

    /// How much of [`MAX_TOPIC_BYTES`] is used.
    #[doc(hidden)]
    pub fn topic_bytes(&self) -> usize {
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

    /// Goes on with messages and chores, and reports changes. These leave before the barrier of the same batch, so
    /// the leader counts a subscription before it is confirmed.
    #[inline]
    pub(super) fn tend_subscriptions(&mut self, out: &mut Actions<S>) {
        if self.subscriptions.has_work {
            self.deliver(out);
            self.clean_up_subscriptions(out);
            self.report_changes(out);
        }
    }

    #[inline(never)]
    fn clean_up_subscriptions(&mut self, out: &mut Actions<S>) {
        let (now, it) = (self.now.mono, &mut self.subscriptions);
        if now >= it.memory_budget.1 {
            it.memory_budget = (CLEANUP_BATCH, now.saturating_add(CLEANUP_INTERVAL));
        }
        while it.memory_budget.0 > 0 && it.forget_one() {
            it.memory_budget.0 -= 1;
        }
        while let Some((peer, reports)) = self.subscriptions.next_introduction() {
            reports.iter().for_each(|report| self.send(peer, report, out));
        }
        let it = &mut self.subscriptions;
        let next_cleanup = (it.memory_budget.0 == 0).then_some(it.memory_budget.1);
        self.timers.cleanup_at = if it.undelivered.is_empty() { next_cleanup } else { Some(now) };
        it.has_work = self.timers.cleanup_at.is_some() || self.member.is_none();
    }

    #[inline(never)]
    fn report_changes(&mut self, out: &mut Actions<S>) {
        let it = &mut self.subscriptions;
        if let Some(member) = &mut self.member {
            member.replica.set_audience(it.audience.clone(), !it.topics.is_empty());
        }
        for report in reports(mem::take(&mut it.changed)) {
            for peer in self.links.open().map(|(peer, _)| peer).collect::<Vec<_>>() {
                self.send(peer, &report, out);
            }
        }
    }

    /// Dismisses subscribers if this node gets no entries. Called once a second.
    pub(super) fn check_subscribers(&mut self, out: &mut Actions<S>) {
        let is_cut_off = self.leader.is_none() || (self.is_disk_full() && !self.leads());
        let since = self.subscriptions.cut_off_since.unwrap_or(self.now.mono);
        self.subscriptions.cut_off_since = is_cut_off.then_some(since);
        let patience = self.config.raft.election_timeout.saturating_mul(LEADERLESS_TIMEOUTS);
        if is_cut_off && self.now.mono - since > patience {
            self.dismiss_subscribers(out);
        } else if self.is_stalled(STALLED_SECONDS.max(patience.div_ceil(1_000_000))) {
            out.warn(
                "closed all subscribers: this node has not applied the log for some seconds, so they would hear \
                 nothing; check its disk, and see 'quorate status'"
                    .into(),
            );
            self.dismiss_subscribers(out);
        }
    }

    /// Whether this node has subscribers, and has neither applied an entry nor passed a barrier in so many checks.
    /// Checks are counted instead of time, so that a process that was paused gets its chance to catch up.
    fn is_stalled(&mut self, checks: u64) -> bool {
        let Some(replica) = self.member.as_ref().map(|it| &it.replica) else { return false };
        let (applied, it) = (replica.applied().index, &mut self.subscriptions);
        let has_applied = mem::replace(&mut it.applied, applied) != applied;
        let is_working = has_applied || replica.is_state_lent() || !it.undelivered.is_empty();
        if is_working || it.topics.is_empty() || planted!("stalled-node-keeps-its-subscribers") {
            it.probes.clear();
            return false;
        }
        if it.probes.len() as u64 >= checks {
            it.probes.clear();
            return true;
        }
        let (tag, deadline) =
            (self.requests.tag(), self.now.mono.saturating_add(self.config.request_timeout));
        it.probes.push(tag);
        self.inbox.push(replica::Event::Request {
            tag,
            client: u64::MAX,
            deadline,
            request: Request::Barrier,
        });
        false
    }

    #[cold]
    fn dismiss_subscribers(&mut self, out: &mut Actions<S>) {
        while let Some(&connection) = self.subscriptions.topics.keys().next() {
            self.subscriptions.forget(connection);
            out.push(Action::Dismiss { connection });
        }
    }
}
