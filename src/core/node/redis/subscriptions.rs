//! Pub/sub subscriptions: the subscribers of this node, and the subscriber counts of its peers.
//!
//! Published messages are log entries, and each node delivers the messages that it applies to its own
//! subscribers (`subscriptions/delivery.rs`). Subscriptions are not in the log. Instead, a node reports each
//! change of a subscriber count to its peers, and sends all counts on a new connection. Reported counts are
//! valid for as long as that connection lasts.
//!
//! A node that may miss messages closes its subscribers' connections, because they could not notice the gap
//! otherwise. A node that has stopped applying the log, for example because its disk hangs, closes them too,
//! because its subscribers cannot tell that from a quiet channel.
//!
//! A client or a peer may have hundreds of thousands of topics. Removing them after a disconnect, and reporting
//! all of them to a new peer, is therefore done as background cleanup in rate-limited batches.

pub(in crate::node) mod delivery;

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;

use self::delivery::Undelivered;
use super::Listeners;
use crate::codec::peer::PeerMessage;
use crate::cow_map::CowMap;
use crate::node::context::Context;
use crate::node::outbox::Outbox;
use crate::node::{Action, LinkId};
use crate::raft::{LogIndex, NodeId};
use crate::redis::pubsub::{Audience, Interest, MAX_TOPIC_BYTES, Scope, Topic, counted};
use crate::replica::{self, Request, StateMachine, Tag};
use crate::time::Micros;

/// The number of election timeouts without a leader after which a node disconnects its subscribers. The check
/// runs once a second, so they stay for at least a second.
const LEADERLESS_TIMEOUTS: u64 = 6;

/// The minimum number of seconds for which a node must fail to apply committed entries before it disconnects
/// its subscribers. A shorter disk stall only delays messages, whereas a disconnected subscriber loses
/// messages.
const STALLED_SECONDS: u64 = 5;

/// The maximum number of topics that the background cleanup handles in one `CLEANUP_INTERVAL`. The limit lets
/// peers keep up with the resulting reports of subscriber counts.
const CLEANUP_BATCH: usize = 1024;

/// The time between two batches of the background cleanup of topics, in microseconds.
const CLEANUP_INTERVAL: Micros = 8_000;

#[derive(Debug, Default)]
pub(in crate::node) struct Subscriptions {
    /// The ids of the connections that subscribe to each topic. There is one map for each `Scope`, keyed by
    /// topic name.
    connections: [CowMap<Bytes, Arc<BTreeSet<u64>>>; 3],
    /// The memory that the topics in `connections` count against `MAX_TOPIC_BYTES`, in bytes.
    bytes: usize,
    topics: BTreeMap<u64, BTreeSet<Topic>>,
    /// For each topic, the connections that are about to unsubscribe. They still receive earlier messages, but
    /// `PUBLISH` does not count them.
    uncounted: BTreeMap<Topic, BTreeSet<u64>>,
    /// The new subscriber count of each topic whose change has not been reported to the peers yet.
    changed: BTreeMap<Topic, u64>,
    reported: BTreeMap<LinkId, BTreeMap<Topic, u64>>,
    audience: Audience,
    undelivered: Undelivered,
    /// The pending background work. `leaving` holds the topics of closed client connections, and `lost` holds
    /// the counts reported on closed peer links. `introduced` holds, for each newly connected peer, the last
    /// topic whose count it has been sent.
    leaving: VecDeque<(u64, BTreeSet<Topic>)>,
    lost: Vec<BTreeMap<Topic, u64>>,
    introduced: BTreeMap<NodeId, Option<Topic>>,
    /// The rate limit of the background cleanup: the number of topics that it may still handle, and the time at
    /// which that number is refilled.
    cleanup_budget: (usize, Micros),
    /// Whether the next step has anything to do: the replica's copy of the subscriber counts is
    /// outdated, or cleanup or undelivered messages remain.
    has_work: bool,
    /// The number of times that a snapshot had replaced the replica's state, as of the replica's last step. An
    /// increase means that entries, and so messages, were skipped.
    switches: u64,
    cut_off_since: Option<Micros>,
    /// The applied index at the last once-a-second check for a stalled node.
    applied: LogIndex,
    /// The tags of the barriers that the stall check has submitted since this node last made progress. A
    /// barrier that completes shows that the node is merely idle, because it has applied everything that is
    /// committed.
    probes: Vec<Tag>,
}

impl Subscriptions {
    /// Subscribes `connection` to `topic` if `listens` is true, and unsubscribes it otherwise.
    fn set(&mut self, connection: u64, topic: Topic, listens: bool) {
        let topics = self.topics.entry(connection).or_default();
        if listens {
            topics.insert(topic.clone());
            // Clean up one leftover topic for each new subscription, so that clients cannot create
            // subscriptions faster than the cleanup removes them.
            self.forget_one();
        } else {
            topics.remove(&topic);
            if topics.is_empty() {
                self.topics.remove(&connection);
            }
        }
        self.recount(connection, topic, listens);
    }

    /// Returns the number of this node's subscribers of `topic` that `PUBLISH` counts, which excludes
    /// connections that are about to unsubscribe.
    fn count(&self, topic: &Topic) -> u64 {
        let all = self.connections[topic.scope as usize].get(&topic.name).map_or(0, |all| all.len());
        self.count_among(all, topic)
    }

    fn count_among(&self, subscribers: usize, topic: &Topic) -> u64 {
        (subscribers - self.uncounted.get(topic).map_or(0, BTreeSet::len)) as u64
    }

    /// Stops counting `connection` as a subscriber of `topic`, because it is about to unsubscribe. It keeps
    /// receiving messages until it does.
    pub(in crate::node) fn uncount(&mut self, connection: u64, topic: Topic) {
        if self.topics.get(&connection).is_some_and(|all| all.contains(&topic)) {
            let before = self.count(&topic);
            self.uncounted.entry(topic.clone()).or_default().insert(connection);
            let after = self.count(&topic);
            self.note_change(topic, before, after);
        }
    }

    /// Adds `connection` to the subscribers of `topic`, or removes it, and records the new count. A single
    /// command can call this for thousands of topics in one step, so it does as few map lookups as possible.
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

    /// Returns whether the completed barrier `tag` was submitted by the stall check. If so, this node has
    /// applied all committed messages, and the stall count is reset.
    pub(in crate::node) fn confirm(&mut self, tag: Tag) -> bool {
        self.probes.contains(&tag).then(|| self.probes.clear()).is_some()
    }

    /// Schedules all subscriptions of a closed client connection for background cleanup.
    pub(in crate::node) fn forget(&mut self, connection: u64) {
        self.leaving.extend(self.topics.remove_entry(&connection).inspect(|_| self.has_work = true));
    }

    /// Records the subscriber counts that the peer on `link` has reported, and updates the cluster-wide totals.
    pub(in crate::node) fn report(&mut self, link: LinkId, counts: Vec<(Topic, u32)>) {
        let known = self.reported.entry(link).or_default();
        for (topic, count) in counts {
            let before =
                if count == 0 { known.remove(&topic) } else { known.insert(topic.clone(), count.into()) };
            self.audience.recount(&topic, before.unwrap_or(0), count.into());
        }
        self.has_work = true;
    }

    pub(in crate::node) fn forget_link(&mut self, link: LinkId) {
        self.lost.extend(self.reported.remove(&link).inspect(|_| self.has_work = true));
    }

    /// Schedules a report of all subscriber counts to a peer that has just connected.
    pub(in crate::node) fn introduce_to(&mut self, peer: NodeId) {
        if self.bytes > 0 {
            self.introduced.insert(peer, None);
            self.has_work = true;
        }
    }

    /// Does one unit of background cleanup: removes one topic of a closed client connection or peer link.
    /// Returns `false` if nothing is left to clean up.
    fn forget_one(&mut self) -> bool {
        if let Some(&mut (connection, ref mut topics)) = self.leaving.front_mut() {
            match topics.pop_first() {
                // The driver may have reused the id for a new connection that subscribes to the same topic.
                // Keep that subscription.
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

    /// Returns the first subscribed topic after `last`, in the order of scope and name. With `None`, returns
    /// the very first topic.
    fn topic_behind(&self, last: Option<&Topic>) -> Option<Topic> {
        Scope::ALL.into_iter().find_map(|scope| {
            let is_before = |name: &Bytes| last.is_some_and(|last| (scope, name) <= (last.scope, &last.name));
            self.connections[scope as usize]
                .seek(is_before)
                .map(|(name, _)| Topic { scope, name: name.clone() })
        })
    }

    /// Returns a newly connected peer and the next batch of subscriber counts to send to it. Returns `None` if
    /// no peer needs any, or if the cleanup's rate limit is used up.
    fn next_introduction(&mut self) -> Option<(NodeId, Vec<PeerMessage>)> {
        let (peer, last) = (self.cleanup_budget.0 > 0).then(|| self.introduced.pop_first())??;
        let all = core::iter::successors(self.topic_behind(last.as_ref()), |it| self.topic_behind(Some(it)));
        let topics: Vec<_> = all.take(self.cleanup_budget.0).collect();
        self.cleanup_budget.0 -= topics.len();
        self.introduced.extend(topics.last().map(|last| (peer, Some(last.clone()))));
        Some((peer, reports(topics.iter().map(|it| (it.clone(), self.count(it))))))
    }
}

fn reports(counts: impl IntoIterator<Item = (Topic, u64)>) -> Vec<PeerMessage> {
    let counts = counts.into_iter().map(|(topic, count)| (topic, count as u32)).collect();
    let batches = crate::node::requests::batches(counts, crate::redis::subscribers::packed_len);
    batches.into_iter().map(PeerMessage::Subscribers).collect()
}

impl Listeners {
    /// Returns the number of client connections that have subscriptions.
    pub(in crate::node) fn subscribed_connections(&self) -> usize {
        self.subscriptions.topics.len()
    }

    /// Returns the subscriber count of each topic, summed over this node and all connected peers.
    pub(in crate::node) fn audience(&self) -> &Audience {
        &self.subscriptions.audience
    }

    /// Returns how many bytes of the limit [`MAX_TOPIC_BYTES`] the topics of this node's subscribers use.
    pub(in crate::node) fn topic_bytes(&self) -> usize {
        self.subscriptions.bytes
    }

    /// Subscribes or unsubscribes a connection. A connection that subscribes while `MAX_TOPIC_BYTES` is
    /// exceeded is closed. The gateway enforces that limit too, but cannot see what other connections subscribe
    /// to in the same batch.
    pub(in crate::node) fn listen<S: StateMachine>(
        &mut self,
        connection: u64,
        topic: Topic,
        listens: bool,
        out: &mut Outbox<S>,
    ) {
        if listens && self.topic_bytes() > MAX_TOPIC_BYTES {
            return out.push(Action::Dismiss { connection });
        }
        self.subscriptions.set(connection, topic, listens);
    }

    /// Records the subscriber counts that the peer on `link` has reported.
    pub(in crate::node) fn report(&mut self, link: LinkId, counts: Vec<(Topic, u32)>) {
        self.subscriptions.report(link, counts);
    }

    /// Forgets the subscribers of the peer whose connection `link` is lost.
    pub(in crate::node) fn forget_link(&mut self, link: LinkId) {
        self.subscriptions.forget_link(link);
    }

    /// Schedules a report of all subscriber counts to a peer that has just connected.
    pub(in crate::node) fn introduce_to(&mut self, peer: NodeId) {
        self.subscriptions.introduce_to(peer);
    }

    pub(in crate::node) const fn leader_found(&mut self) {
        self.subscriptions.cut_off_since = None;
    }

    #[cfg(test)]
    pub(in crate::node) const fn cut_off_since(&mut self) -> &mut Option<Micros> {
        &mut self.subscriptions.cut_off_since
    }

    /// Forgets a client's `connection` that has closed.
    pub(in crate::node) fn forget_client<S: StateMachine>(
        &mut self,
        connection: u64,
        cx: &mut Context<'_, S>,
    ) {
        self.subscriptions.forget(connection);
        self.observe(connection, Interest::Untrack, cx);
    }

    /// Returns whether messages wait, or subscriber counts have changed.
    #[inline]
    pub(in crate::node) const fn has_work(&self) -> bool {
        self.subscriptions.has_work
    }

    /// Continues the background cleanup, and reports changed subscriber counts to the peers.
    ///
    /// This runs before requests are dispatched. The report of a new subscription thus reaches the leader
    /// before the barrier of the same batch, so the leader counts the subscriber before the client gets its
    /// confirmation.
    pub(in crate::node) fn tend_subscriptions<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        self.clean_up_subscriptions(cx);
        self.report_changes(cx);
    }

    /// Runs as much background work as the rate limit allows: removes the topics of closed connections, and
    /// sends subscriber counts to newly connected peers. Schedules a wake-up if work or undelivered messages
    /// may remain.
    #[inline(never)]
    fn clean_up_subscriptions<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        let (now, it) = (cx.node.now.mono, &mut self.subscriptions);
        if now >= it.cleanup_budget.1 {
            it.cleanup_budget = (CLEANUP_BATCH, now.saturating_add(CLEANUP_INTERVAL));
        }
        while it.cleanup_budget.0 > 0 && it.forget_one() {
            it.cleanup_budget.0 -= 1;
        }
        while let Some((peer, reports)) = self.subscriptions.next_introduction() {
            reports.iter().for_each(|report| cx.out.send(cx.links, peer, report));
        }
        let it = &mut self.subscriptions;
        let next_cleanup = (it.cleanup_budget.0 == 0).then_some(it.cleanup_budget.1);
        self.cleanup_at = if it.undelivered.is_empty() { next_cleanup } else { Some(now) };
        it.has_work = self.cleanup_at.is_some() || cx.member.is_none();
    }

    #[inline(never)]
    fn report_changes<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        let it = &mut self.subscriptions;
        if let Some(member) = &mut cx.member {
            member.replica.set_audience(it.audience.clone(), !it.topics.is_empty());
        }
        for report in reports(mem::take(&mut it.changed)) {
            for peer in cx.links.open().map(|(peer, _)| peer).collect::<Vec<_>>() {
                cx.out.send(cx.links, peer, &report);
            }
        }
    }

    /// Disconnects all subscribers if this node has stopped receiving or applying entries, so that they can
    /// subscribe at another node. Called once a second.
    pub(in crate::node) fn check_subscribers<S: StateMachine>(
        &mut self,
        is_disk_full: bool,
        cx: &mut Context<'_, S>,
    ) {
        let is_cut_off = cx.node.leader.is_none() || (is_disk_full && !cx.node.leads());
        let since = self.subscriptions.cut_off_since.unwrap_or(cx.node.now.mono);
        self.subscriptions.cut_off_since = is_cut_off.then_some(since);
        let patience = cx.node.config.raft.election_timeout.saturating_mul(LEADERLESS_TIMEOUTS);
        if is_cut_off && cx.node.now.mono - since > patience {
            self.dismiss_subscribers(cx.out);
        } else if self.is_stalled(STALLED_SECONDS.max(patience.div_ceil(1_000_000)), cx) {
            cx.out.warn(
                "closed all subscribers: this node has not applied the log for some seconds, so they would hear \
                 nothing; check its disk, and see 'quorate status'".into(),
            );
            self.dismiss_subscribers(cx.out);
        }
    }

    /// Returns whether this node has subscribers and has made no progress during the last `checks` calls.
    ///
    /// An unchanged applied index alone may just mean that the cluster is idle. Each call without progress
    /// therefore submits a barrier, and a barrier that completes resets the count. Calls are counted instead of
    /// time, so that a process that was suspended gets a chance to catch up.
    fn is_stalled<S: StateMachine>(&mut self, checks: u64, cx: &mut Context<'_, S>) -> bool {
        let Some(replica) = cx.member.as_ref().map(|it| &it.replica) else { return false };
        let (applied, it) = (replica.applied().index, &mut self.subscriptions);
        let has_applied = mem::replace(&mut it.applied, applied) != applied;
        let is_working = has_applied || replica.is_state_stalled() || !it.undelivered.is_empty();
        if is_working || it.topics.is_empty() || planted!("stalled-node-keeps-its-subscribers") {
            it.probes.clear();
            return false;
        }
        if it.probes.len() as u64 >= checks {
            it.probes.clear();
            return true;
        }
        let (tag, deadline) = (cx.out.tag(), cx.node.now.mono.saturating_add(cx.node.config.request_timeout));
        it.probes.push(tag);
        cx.out.inbox.push(replica::Event::Request {
            tag,
            client: u64::MAX,
            deadline,
            request: Request::Barrier,
        });
        false
    }

    #[cold]
    pub(in crate::node) fn dismiss_subscribers<S: StateMachine>(&mut self, out: &mut Outbox<S>) {
        while let Some(&connection) = self.subscriptions.topics.keys().next() {
            self.subscriptions.forget(connection);
            out.push(Action::Dismiss { connection });
        }
    }
}
