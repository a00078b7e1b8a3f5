//! SUBSCRIBE, UNSUBSCRIBE and their relatives, and the messages of a connection.
//!
//! A node may lag behind the log, so each change asks the leader before it is confirmed:
//!
//! ```text
//! SUBSCRIBE     listen ─► read index ─► confirm             gets the messages behind that index
//! UNSUBSCRIBE   barrier ─► stop ─► read index ─► confirm    has got the messages before the barrier, and no others
//! ```
//!
//! After the read index, the leader counts the subscribers right. A transaction with such commands passes a barrier
//! first, so that EXEC can make its changes at once.

use alloc::boxed::Box;
use alloc::collections::btree_map::{BTreeMap, Entry};
use alloc::vec::Vec;
use core::cell::OnceCell;

use bytes::Bytes;

use crate::codec::resp::write;
use crate::gateway::connection::action::Action;
use crate::gateway::connection::replies::queue::Stamp;
use crate::gateway::connection::step::Phase;
use crate::gateway::connection::{Connection, Continuation, Kind, NodeRequest, Step};
use crate::gateway::reply::{Protocol, Reply, number};
use crate::pubsub::{Delivery, Interest, Scope, Topic};
use crate::raft::LogIndex;
use crate::replica::{Outcome, Request};
use crate::time::{Micros, Now};

/// About what a subscription takes besides its name, here and in the node.
const PER_SUBSCRIPTION: usize = 384;

/// A connection that leaves all its topics does so in rounds of so many.
const ROUND: usize = 4096;

/// A message on its way to many connections. It is encoded once for each version of the protocol.
#[derive(Debug)]
pub struct Push {
    delivery: Delivery,
    encoded: [OnceCell<Bytes>; 2],
}

impl Push {
    /// For the [`Action::Deliver`](crate::node::Action::Deliver) of a node.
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

/// Appends the head and the first element of a push of `len` elements.
fn begin(out: &mut Vec<u8>, protocol: Protocol, len: usize, scope: Scope, kind: &str) {
    match protocol {
        Protocol::Resp2 => write::array(out, len),
        Protocol::Resp3 => write::push(out, len),
    }
    write::bulk(out, [["", "p", "s"][scope as usize], kind].concat().as_bytes());
}

/// The state of a connection that has subscriptions, or changes them.
#[derive(Debug, Default)]
pub(in crate::gateway) struct Subscriber {
    /// By scope, each with the index behind which its messages begin.
    topics: [BTreeMap<Bytes, LogIndex>; 3],
    /// The memory of all of them.
    topic_bytes: usize,
    /// While a change is pending: the messages that have arrived, and their bytes.
    held: Option<Vec<(Topic, LogIndex, Bytes)>>,
    held_bytes: usize,
    /// Since when more than the soft limit waits.
    slow_since: Option<Micros>,
}

/// A pending SUBSCRIBE or UNSUBSCRIBE.
#[derive(Debug)]
pub(crate) struct Change {
    scope: Scope,
    names: Vec<Bytes>,
    listens: bool,
    is_node_notified: bool,
    /// The last index whose messages an UNSUBSCRIBE lets through.
    last: LogIndex,
    /// Whether further rounds follow.
    goes_on: bool,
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

    /// Ends a round of subscriptions without confirmations. Returns whether more are left.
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

    /// Makes a change at `index`, and returns its confirmations with the messages that were held.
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
        self.release(&mut out);
        out
    }
}

impl Connection {
    /// Adds a message to the [output](Self::output), if the connection has subscribed to it. Returns `false` if
    /// the client reads too slowly: then drop the connection without writing the rest. A slow subscriber that
    /// is [owed a reply](Self::owes_reply) gets no further message, and closes by itself after that reply.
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

    /// The numbers of its channels, patterns and shard channels.
    pub(in crate::gateway) fn subscriptions(&self) -> [usize; 3] {
        self.subscriber.as_ref().map_or([0; 3], |it| it.topics.each_ref().map(BTreeMap::len))
    }

    /// The first request of a change. Without names, it ends all subscriptions of the scope.
    pub(in crate::gateway) fn change_subscriptions(
        &self,
        scope: Scope,
        listens: bool,
        names: &[Bytes],
    ) -> NodeRequest {
        let goes_on = names.is_empty() && self.subscriptions()[scope as usize] > ROUND;
        let names = match (names, &self.subscriber) {
            ([], Some(subscriber)) => subscriber.topics[scope as usize].keys().take(ROUND).cloned().collect(),
            _ => names.iter().map(|name| Bytes::copy_from_slice(name)).collect(),
        };
        let change =
            Box::new(Change { scope, names, listens, is_node_notified: false, last: LogIndex::MAX, goes_on });
        let request = if listens { Request::ReadIndex } else { Request::Barrier };
        NodeRequest::new(Kind::Read, request, 0).then(Continuation::Subscribe(change))
    }

    /// Called when the first request of a change is sent.
    pub(in crate::gateway) fn begin_change(&mut self, change: &mut Change, step: &mut Step<'_>) {
        self.subscriber.get_or_insert_default().held = Some(Vec::new());
        if change.listens {
            self.notify_node(change, step);
        } else if step.context.process.relays {
            let topics = change.names.iter().cloned().map(|name| Topic { scope: change.scope, name });
            topics.for_each(|topic| step.out.push(Action::Observe(Interest::Leaving(topic))));
        }
    }

    /// Makes a change within EXEC, and returns its confirmations.
    pub(in crate::gateway) fn change_at_once(&mut self, mut change: Change, step: &mut Step<'_>) -> Reply {
        if change.goes_on {
            return Reply::error(
                "ERR too many subscriptions to end within a transaction: send this outside of one",
            );
        }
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
            // PUBLISH does not count the client of a Sentinel.
            if self.modes.is_sentinel && change.listens && step.context.process.relays {
                step.out.push(Action::Observe(Interest::Leaving(topic)));
            }
        }
    }

    /// A request of the change `number` has ended. Without a read index, old messages cannot be distinguished from
    /// new ones, so the connection is closed: clients repeat a SUBSCRIBE after that, and not after an error.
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
        let next = (change.goes_on && self.phase == Phase::Open).then_some(change.scope);
        let reply = self.subscriber.get_or_insert_default().change(*change, index, self.protocol);
        self.queue.answer(number, Reply::Encoded(reply.into()));
        self.is_blocked = false;
        self.subscriber.take_if(|it| it.topics.iter().all(BTreeMap::is_empty));
        match next {
            Some(scope) => self.next_round(self.change_subscriptions(scope, false, &[]), step),
            None => {
                self.review_subscriptions();
                self.leave_moved_channels(step);
            }
        }
    }

    /// Ends the subscriptions of shard channels whose slots have left. Libraries then subscribe at the new holder.
    pub(in crate::gateway) fn leave_moved_channels(&mut self, step: &mut Step<'_>) {
        let subscriber = self.subscriber.as_ref().filter(|it| it.held.is_none() && !self.modes.crosses_slots);
        let Some((subscriber, table)) = subscriber.zip(step.context.process.shard_table()) else { return };
        let all = subscriber.topics[Scope::Shard as usize].keys();
        let names: Vec<_> =
            all.filter(|it| table.holder(crate::slot::of_key(it)) != table.own).cloned().collect();
        if !names.is_empty() {
            let change = Change {
                scope: Scope::Shard,
                names,
                listens: false,
                is_node_notified: false,
                last: LogIndex::MAX,
                goes_on: false,
            };
            let confirmations = self.change_at_once(change, step);
            self.queue.answered(self.protocol, Stamp::default(), confirmations);
        }
    }

    /// Sends a further request of the current command.
    fn next_round(&mut self, request: NodeRequest, step: &mut Step<'_>) {
        let counted = core::mem::take(&mut self.current);
        self.send_batch(step);
        self.start(request, false, step);
        self.current = counted;
    }

    /// Ends all subscriptions without confirmations, for RESET.
    pub(in crate::gateway) fn forget_subscriptions(&mut self, step: &mut Step<'_>) {
        if let Some(mut subscriber) = self.subscriber.take()
            && subscriber.leave_some(step)
        {
            let request = NodeRequest::new(Kind::Read, Request::ReadIndex, 0);
            self.next_round(request.then(Continuation::Leave(subscriber)), step);
        }
    }

    /// Closes a connection whose user has lost the right to one of its topics, if users have changed.
    pub(in crate::gateway) fn review_subscriptions(&mut self) {
        if !self.login.has_changed || self.login.is_unrestricted {
            return;
        }
        // A pending change was admitted by the old rules, and is reviewed when it is made.
        self.login.has_changed = self.is_blocked || self.held.is_some();
        let is_allowed = |topic| self.login.user().is_some_and(|user| user.may_subscribe(&topic));
        if !self.subscriber.iter().flat_map(|it| it.all()).all(is_allowed) {
            self.close_after_replies();
        }
    }
}
