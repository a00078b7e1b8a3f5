//! Implements SUBSCRIBE, UNSUBSCRIBE and their pattern and shard variants, and delivers messages to a
//! connection.
//!
//! Each published message has a log index. This node may lag behind the leader, so it could deliver messages
//! that were published before a SUBSCRIBE, or miss messages published before an UNSUBSCRIBE. Each change
//! therefore asks the leader for an index before it is confirmed:
//!
//! ```text
//! SUBSCRIBE     listen ─► read index ─► confirm            receives the messages after that index
//! UNSUBSCRIBE   barrier ─► stop ─► read index ─► confirm   has received exactly the messages up to the barrier
//! ```
//!
//! Messages that arrive while a change is pending are buffered, and filtered by their index afterwards. The
//! read index also ensures that the leader's count of subscribers includes the change.
//!
//! A transaction that contains such commands passes a barrier first, so that EXEC can make its changes without
//! waiting.

use alloc::boxed::Box;
use alloc::collections::btree_map::{BTreeMap, Entry};
use alloc::vec::Vec;
use core::cell::OnceCell;

use bytes::Bytes;

use crate::gateway::connection::action::Action;
use crate::gateway::connection::replies::queue::Stamp;
use crate::gateway::connection::step::{Held, Phase};
use crate::gateway::connection::{Connection, Continuation, Kind, NodeRequest, Step};
use crate::gateway::reply::{Protocol, Reply, number};
use crate::raft::LogIndex;
use crate::redis::pubsub::{Delivery, Interest, Scope, Topic};
use crate::redis::resp::write;
use crate::replica::{Outcome, Request};
use crate::time::{Micros, Now};

/// The approximate memory of one subscription, in the connection and the node together, in bytes and not
/// counting its name.
const PER_SUBSCRIPTION: usize = 384;

/// The maximum number of subscriptions that are selected at a time when a connection unsubscribes from everything.
const BATCH: usize = 4096;

/// The maximum number of subscriptions that change in one step, outside of a transaction. A command with more takes
/// several rounds, between which other clients run.
const ROUND: usize = 512;

/// A pub/sub message to be delivered to many connections. It is encoded at most once per protocol version.
#[derive(Debug)]
pub struct Push {
    delivery: Delivery,
    encoded: [OnceCell<Bytes>; 2],
}

impl Push {
    /// Wraps the message of a node's [`Action::Deliver`](crate::node::Action::Deliver).
    pub fn new(delivery: Delivery) -> Self {
        Self { delivery, encoded: Default::default() }
    }

    fn encoded(&self, protocol: Protocol) -> &Bytes {
        self.encoded[protocol as usize].get_or_init(|| {
            let (Delivery { topic, message, .. }, mut out) = (&self.delivery, Vec::new());
            let pattern = (topic.scope == Scope::Pattern).then_some(&topic.name);
            begin(&mut out, protocol, 3 + usize::from(pattern.is_some()), topic.scope, "message");
            pattern
                .into_iter()
                .chain([&message.channel.name, &message.payload])
                .for_each(|text| write::bulk(&mut out, text));
            out.into()
        })
    }
}

/// Appends the header of a push message with `len` elements, followed by its first element: `kind` with the
/// scope's prefix, such as `pmessage`.
fn begin(out: &mut Vec<u8>, protocol: Protocol, len: usize, scope: Scope, kind: &str) {
    match protocol {
        Protocol::Resp2 => write::array(out, len),
        Protocol::Resp3 => write::push(out, len),
    }
    write::bulk(out, [["", "p", "s"][scope as usize], kind].concat().as_bytes());
}

/// The pub/sub state of a connection that has subscriptions or is changing them.
#[derive(Debug, Default)]
pub(in crate::gateway) struct Subscriber {
    /// The subscribed channels, patterns and shard channels, indexed by `Scope`. Each maps to the log index
    /// after which its messages are delivered.
    topics: [BTreeMap<Bytes, LogIndex>; 3],
    /// The approximate memory of all subscriptions, in bytes.
    topic_bytes: usize,
    /// The messages that have arrived while a SUBSCRIBE or UNSUBSCRIBE is pending. `held_bytes` is their total
    /// size.
    held: Option<Vec<(Topic, LogIndex, Bytes)>>,
    held_bytes: usize,
    /// The time since which the buffered output has exceeded the soft limit for subscribers.
    slow_since: Option<Micros>,
}

/// A pending SUBSCRIBE or UNSUBSCRIBE.
#[derive(Debug)]
pub(crate) struct Change {
    scope: Scope,
    /// The names for this round, and those for later rounds.
    names: Vec<Bytes>,
    later: Vec<Bytes>,
    listens: bool,
    is_node_notified: bool,
    /// For UNSUBSCRIBE, the log index of the last message that is still delivered.
    last: LogIndex,
    /// Whether more subscriptions remain to be removed after this batch of `names`.
    goes_on: bool,
}

impl Change {
    fn new(scope: Scope, names: Vec<Bytes>, listens: bool, goes_on: bool) -> Self {
        Self {
            scope,
            names,
            later: Vec::new(),
            listens,
            is_node_notified: false,
            last: LogIndex::MAX,
            goes_on,
        }
    }

    /// Returns the first request of a round.
    fn into_request(self) -> NodeRequest {
        let request = if self.listens { Request::ReadIndex } else { Request::Barrier };
        NodeRequest::new(Kind::Read, request, 0).then(Continuation::Subscribe(Box::new(self)))
    }
}

impl Subscriber {
    pub(in crate::gateway) fn memory(&self) -> usize {
        self.topic_bytes + self.held_bytes
    }

    fn wants(&self, topic: &Topic, index: LogIndex) -> bool {
        self.topics[topic.scope as usize].get(&topic.name).is_some_and(|since| index > *since)
    }

    fn all(&self) -> impl Iterator<Item = Topic> {
        Scope::ALL.into_iter().flat_map(|scope| {
            self.topics[scope as usize].keys().cloned().map(move |name| Topic { scope, name })
        })
    }

    /// Removes one batch of subscriptions without sending confirmations. Returns whether any subscriptions
    /// remain.
    pub(super) fn leave_some(&mut self, step: &mut Step<'_>) -> bool {
        for (scope, topics) in Scope::ALL.into_iter().zip(&mut self.topics) {
            for (name, _) in core::iter::from_fn(|| topics.pop_first()).take(ROUND) {
                step.out.push(Action::Listen { topic: Topic { scope, name }, listens: false });
            }
        }
        !self.topics.iter().all(BTreeMap::is_empty)
    }

    fn release(&mut self, out: &mut Vec<u8>) {
        self.held_bytes = 0;
        let held = self.held.take().into_iter().flatten();
        held.filter(|(topic, index, _)| self.wants(topic, *index))
            .for_each(|(_, _, bytes)| out.extend_from_slice(&bytes));
    }

    /// Applies a SUBSCRIBE or UNSUBSCRIBE, and returns the bytes for the client: the confirmations and the
    /// buffered messages. New subscriptions receive the messages after `index`.
    ///
    /// For UNSUBSCRIBE, buffered messages up to the index `last` are written before the confirmations. The
    /// caller releases all other buffered messages after the command's last confirmation.
    fn change(
        &mut self,
        Change { scope, names, listens, last, .. }: Change,
        index: LogIndex,
        protocol: Protocol,
    ) -> Vec<u8> {
        let (mut out, nothing) = (Vec::new(), names.is_empty().then_some(None));
        if !listens {
            let later =
                self.held.as_mut().map(|all| all.extract_if(.., |(_, index, _)| *index > last).collect());
            self.release(&mut out);
            self.held = later;
        }
        for name in names.into_iter().map(Some).chain(nothing) {
            begin(&mut out, protocol, 3, scope, if listens { "subscribe" } else { "unsubscribe" });
            Reply::of(|out| match &name {
                Some(name) => write::bulk(out, name),
                None => write::null(out),
            })
            .render(protocol, &mut out);
            if let Some(name) = name {
                let bytes = name.len() + PER_SUBSCRIPTION;
                match (self.topics[scope as usize].entry(name), listens) {
                    (Entry::Vacant(new), true) => {
                        new.insert(index);
                        self.topic_bytes += bytes;
                    }
                    (Entry::Occupied(old), false) => {
                        old.remove();
                        self.topic_bytes -= bytes;
                    }
                    (Entry::Vacant(_), false) | (Entry::Occupied(_), true) => {}
                }
            }
            let [channels, patterns, shards] = self.topics.each_ref().map(BTreeMap::len);
            number(&mut out, if scope == Scope::Shard { shards } else { channels + patterns } as u64);
        }
        out
    }
}

impl Connection {
    /// Adds a message to the [output](Self::output) if the connection is subscribed to its topic.
    ///
    /// Returns `false` if the client reads too slowly. The driver must then drop the connection without writing
    /// its remaining output. A slow subscriber that is [owed the reply to a write](Self::owes_reply) gets no
    /// further messages instead, and closes by itself after that reply.
    #[must_use]
    pub fn deliver(&mut self, now: Now, push: &Push) -> bool {
        let Some(subscriber) = self.subscriber.as_mut().filter(|_| self.phase == Phase::Open) else {
            return true;
        };
        let (Delivery { topic, index, message, .. }, bytes) = (&push.delivery, push.encoded(self.protocol));
        let is_hidden = || self.login.user().is_none_or(|user| !user.may_overhear(&message.channel.name));
        let is_foreign =
            self.modes.is_sentinel && !crate::gateway::is_sentinel_channel(&message.channel.name);
        if is_foreign || (topic.scope == Scope::Pattern && topic.name == "*" && is_hidden()) {
            return true;
        }
        if let Some(held) = &mut subscriber.held {
            held.push((topic.clone(), *index, bytes.clone()));
            subscriber.held_bytes += bytes.len();
        } else if subscriber.wants(topic, *index) {
            match self.queue.is_empty() {
                true => self.output.share(bytes),
                false => self.queue.answered(self.protocol, Stamp::default(), Reply::Encoded(bytes.clone())),
            }
        }
        let waiting = self.output.len() + self.queue.reply_bytes() + subscriber.held_bytes;
        self.limits.pubsub.allows(waiting, bytes.len(), &mut subscriber.slow_since, now.mono) || !self.evict()
    }

    /// Returns the numbers of channels, patterns and shard channels to which the connection is subscribed.
    pub(in crate::gateway) fn subscriptions(&self) -> [usize; 3] {
        self.subscriber.as_ref().map_or([0; 3], |it| it.topics.each_ref().map(BTreeMap::len))
    }

    /// Returns the first request of a SUBSCRIBE (if `listens`) or an UNSUBSCRIBE. An UNSUBSCRIBE without
    /// `names` removes all subscriptions of the scope, in batches.
    pub(in crate::gateway) fn change_subscriptions(
        &self,
        scope: Scope,
        listens: bool,
        names: &[Bytes],
    ) -> NodeRequest {
        let goes_on = names.is_empty() && self.subscriptions()[scope as usize] > BATCH;
        let names = match (names, &self.subscriber) {
            ([], Some(subscriber)) => subscriber.topics[scope as usize].keys().take(BATCH).cloned().collect(),
            _ => names.iter().map(|name| Bytes::copy_from_slice(name)).collect(),
        };
        Change::new(scope, names, listens, goes_on).into_request()
    }

    /// Starts a SUBSCRIBE or UNSUBSCRIBE when its first request is sent. Begins buffering messages, and tells
    /// the node about the new or departing subscriptions.
    pub(in crate::gateway) fn begin_change(&mut self, change: &mut Change, step: &mut Step<'_>) {
        self.subscriber.get_or_insert_default().held.get_or_insert_default();
        change.later = change.names.split_off(change.names.len().min(ROUND));
        self.slice.add_subscriptions(change.names.len());
        if change.listens {
            self.notify_node(change, step);
        } else if step.context.process.relays {
            let topics = change.names.iter().cloned().map(|name| Topic { scope: change.scope, name });
            topics.for_each(|topic| step.out.push(Action::Observe(Interest::Leaving(topic))));
        }
    }

    /// Applies a SUBSCRIBE or UNSUBSCRIBE immediately, without asking the leader, as EXEC requires. Returns the
    /// confirmations.
    pub(in crate::gateway) fn change_at_once(&mut self, mut change: Change, step: &mut Step<'_>) -> Reply {
        if change.goes_on {
            return Reply::error(
                "ERR too many subscriptions to end within a transaction: send this outside of one",
            );
        }
        self.slice.add_subscriptions(change.names.len());
        self.notify_node(&mut change, step);
        let reply = self.subscriber.get_or_insert_default().change(change, 0, self.protocol);
        self.subscriber.take_if(|it| it.topics.iter().all(BTreeMap::is_empty));
        Reply::Encoded(reply.into())
    }

    fn notify_node(&self, change: &mut Change, step: &mut Step<'_>) {
        change.is_node_notified = true;
        for name in change.names.iter().cloned() {
            let topic = Topic { scope: change.scope, name };
            step.out.push(Action::Listen { topic: topic.clone(), listens: change.listens });
            // Mark a Sentinel client as leaving, so that it receives messages but PUBLISH does not count it as
            // a subscriber.
            if self.modes.is_sentinel && change.listens && step.context.process.relays {
                step.out.push(Action::Observe(Interest::Leaving(topic)));
            }
        }
    }

    /// Continues the SUBSCRIBE or UNSUBSCRIBE with queue number `number` after one of its requests has
    /// completed.
    ///
    /// After the barrier of an UNSUBSCRIBE, notifies the node and requests the read index. After the read
    /// index, applies and confirms the change.
    ///
    /// If a SUBSCRIBE gets no read index, old messages cannot be told from new messages. The connection is then
    /// closed, because clients subscribe again after a disconnect, but not after an error.
    pub(in crate::gateway) fn continue_change(
        &mut self,
        number: u64,
        outcome: &Outcome,
        step: &mut Step<'_>,
    ) {
        let Some(Continuation::Subscribe(mut change)) = self.continuations.remove(&number) else { return };
        if !change.is_node_notified {
            change.last = if let Outcome::Applied(index) = outcome { *index } else { change.last };
            self.notify_node(&mut change, step);
            self.continuations.insert(number, Continuation::Subscribe(change));
            return self.send_request(number, Request::ReadIndex, step);
        }
        let index = match outcome {
            Outcome::ReadIndex(index) => *index,
            _ if planted!("subscription-begins-at-own-commit") => {
                step.context.node.raft.map_or(0, |raft| raft.commit)
            }
            _ if !change.listens => 0,
            _ => {
                self.queue.answer(number, Reply::Encoded(Bytes::new()));
                return self.close_after_replies();
            }
        };
        let rest =
            Change::new(change.scope, core::mem::take(&mut change.later), change.listens, change.goes_on);
        let subscriber = self.subscriber.get_or_insert_default();
        let mut reply = subscriber.change(*change, index, self.protocol);
        if rest.names.is_empty() {
            subscriber.release(&mut reply);
        }
        self.queue.answer(number, Reply::Encoded(reply.into()));
        self.is_blocked = false;
        self.subscriber.take_if(|it| it.topics.iter().all(BTreeMap::is_empty));
        let next = match rest.names.is_empty() {
            true => rest.goes_on.then(|| self.change_subscriptions(rest.scope, false, &[])),
            false => Some(rest.into_request()),
        };
        match next.filter(|_| self.phase == Phase::Open) {
            Some(request) => self.held = Some(Held::Round(request)),
            None => {
                self.review_subscriptions();
                self.leave_moved_channels(step);
            }
        }
    }

    /// Unsubscribes from shard channels whose hash slots have moved to another group. Client libraries then
    /// subscribe again at the slot's new owner.
    pub(in crate::gateway) fn leave_moved_channels(&mut self, step: &mut Step<'_>) {
        let subscriber = self.subscriber.as_ref().filter(|it| it.held.is_none() && !self.modes.crosses_slots);
        let Some((subscriber, table)) = subscriber.zip(step.context.process.shard_table()) else { return };
        let all = subscriber.topics[Scope::Shard as usize].keys();
        let names: Vec<_> =
            all.filter(|it| table.holder(crate::slot::of_key(it)) != table.own).cloned().collect();
        if !names.is_empty() {
            let confirmations = self.change_at_once(Change::new(Scope::Shard, names, false, false), step);
            self.queue.answered(self.protocol, Stamp::default(), confirmations);
        }
    }

    /// Closes a subscriber that may have missed a message of another group. Shard channels never cross groups.
    pub(in crate::gateway) fn close_after_gap(&mut self, step: &mut Step<'_>) {
        let (Some(subscriber), gap) = (&self.subscriber, step.context.process.sharding.last_gap) else {
            return;
        };
        let mut since = [Scope::Channel, Scope::Pattern]
            .into_iter()
            .flat_map(|it| subscriber.topics[it as usize].values());
        if gap > 0 && since.any(|index| *index < gap) {
            self.close_after_replies();
        }
    }

    /// Sends an additional request for the current command, without counting the command again in the
    /// statistics.
    pub(in crate::gateway::connection) fn next_round(&mut self, request: NodeRequest, step: &mut Step<'_>) {
        let counted = core::mem::take(&mut self.current);
        self.send_batch(step);
        self.start(request, false, step);
        self.current = counted;
    }

    /// Removes all subscriptions without sending confirmations, for RESET.
    pub(in crate::gateway) fn forget_subscriptions(&mut self, step: &mut Step<'_>) {
        if let Some(mut subscriber) = self.subscriber.take()
            && subscriber.leave_some(step)
        {
            let request = NodeRequest::new(Kind::Read, Request::ReadIndex, 0);
            self.next_round(request.then(Continuation::Leave(subscriber)), step);
        }
    }

    /// After a change of users, closes the connection if its user has lost the permission for one of its
    /// subscriptions.
    pub(in crate::gateway) fn review_subscriptions(&mut self) {
        if !self.login.has_changed || self.login.is_unrestricted {
            return;
        }
        // A pending SUBSCRIBE was admitted under the old permissions. Keep the flag set, so that the check is
        // repeated once that command completes.
        self.login.has_changed = self.is_blocked || self.held.is_some();
        let is_allowed = |topic| self.login.user().is_some_and(|user| user.may_subscribe(&topic));
        if !self.subscriber.iter().flat_map(|it| it.all()).all(is_allowed) {
            self.close_after_replies();
        }
    }
}
