//! Delivers the pub/sub messages that this node has applied to its own subscribers.
//!
//! One entry can publish many messages, and each message can match many patterns and subscribers. Delivery
//! therefore has a work budget for each step, and the rest waits in a queue for the following steps. If the
//! queue outgrows its memory budget, the node drops the messages and disconnects all subscribers.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec;
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;

use super::Subscriptions;
use crate::budget::{self, Work};
use crate::node::Action;
use crate::node::context::Context;
use crate::node::outbox::Outbox;
use crate::node::redis::Listeners;
use crate::raft::LogIndex;
use crate::redis::pubsub::{Delivery, Message, Published, Scope, Topic, matches, next_candidate};
use crate::replica::{Garbage, StateMachine, Tag};

/// The work budget for delivering messages in one step, as a multiple of `Config::step_work`. The budget is
/// larger than that of commands, because each step costs one socket write per subscriber, however few messages
/// it delivers.
pub(in crate::node) const SHARE: u64 = 4;

/// The estimated cost in nanoseconds of looking up and encoding one message. `WORK_OF_RECEIVER` is the cost of
/// handing the message to one connection.
const WORK_OF_MESSAGE: u64 = 300;
const WORK_OF_RECEIVER: u64 = 50;

/// The size in bytes up to which each connection copies a message. Larger messages are shared by reference, so
/// their cost per subscriber does not grow further.
const COPIED: usize = 4 << 10;

/// The queue of applied messages that have not reached all subscribers yet, and of the barriers that wait
/// behind them, in log order.
#[derive(Debug, Default)]
pub(in crate::node) struct Undelivered {
    items: VecDeque<(LogIndex, Item)>,
    bytes: usize,
    /// The size in bytes of the messages of the largest log entry since the queue was last empty. That entry is
    /// exempt from the memory budget.
    largest: usize,
    /// The delivery progress of the first message. `None` until it has been delivered to the subscribers of its
    /// channel. After that, holds the last pattern that it was matched against, if any.
    tried: Option<Option<Bytes>>,
    pub(in crate::node) work: Work,
}

#[derive(Debug)]
enum Item {
    /// The undelivered messages of one log entry. Never empty.
    Messages(vec::IntoIter<Message>),
    /// A barrier whose reply is held back, because the reply guarantees that all earlier messages have been
    /// delivered.
    Barrier(Tag),
}

/// The reasons for which a node disconnects all its subscribers, with advice for the operator.
const TOO_FAST: &str = "messages come faster than this node can deliver them; use fewer patterns that begin with a \
                        wildcard, or fewer keyspace events";
const TOO_MANY: &str = "one command has caused more messages than this node can hold; use smaller commands, fewer \
                        keyspace events, or more memory";

impl Undelivered {
    #[inline]
    pub(in crate::node) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the queued bytes that count against the memory budget. The largest entry is excluded, so that a
    /// single large entry does not disconnect the subscribers.
    pub(in crate::node) fn counted(&self) -> usize {
        self.bytes.saturating_sub(self.largest)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }
}

impl Subscriptions {
    /// Does one unit of delivery work on the first queued message.
    ///
    /// The first call delivers the message to the subscribers of its channel. Each further call tries one
    /// pattern, and delivers the message if the pattern matches. When no pattern is left, the message is
    /// removed from the queue.
    fn deliver_next<S: StateMachine>(&mut self, out: &mut Outbox<S>) {
        let Undelivered { items, bytes, tried, work, .. } = &mut self.undelivered;
        let Some(&mut (index, Item::Messages(ref mut rest))) = items.front_mut() else { return };
        let Some(message) = rest.as_slice().first() else { return };
        let (Topic { scope, name }, mut spent) = (&message.channel, 0);
        let reached = if let Some(last) = tried {
            let patterns = (*scope == Scope::Channel).then_some(&self.connections[Scope::Pattern as usize]);
            let next = patterns.and_then(|all| next_candidate(all, name, last.as_ref(), &mut spent));
            *tried = next.map(|(pattern, _)| Some(pattern.clone()));
            next.filter(|(it, _)| matches(it, name, &mut spent)).map(|(it, to)| (Scope::Pattern, it, to))
        } else {
            (*tried, spent) = (Some(None), WORK_OF_MESSAGE);
            self.connections[*scope as usize].get(name).map(|to| (*scope, name, to))
        };
        if let Some((scope, name, to)) = reached {
            let len = name.len() + message.payload.len();
            spent += WORK_OF_MESSAGE
                + len as u64
                + to.len() as u64 * (WORK_OF_RECEIVER + len.min(COPIED) as u64 / 2);
            let delivery =
                Delivery { index, topic: Topic { scope, name: name.clone() }, message: message.clone() };
            out.push(Action::Deliver { to: to.clone(), delivery: Box::new(delivery) });
        }
        work.begin_task();
        work.add(spent);
        if tried.is_none() {
            *bytes -= message.memory();
            rest.next();
            if rest.len() == 0 {
                items.pop_front();
            }
        }
    }
}

impl Listeners {
    /// Takes the messages that the replica's last step has published, and returns whether there are any. If a snapshot
    /// has replaced the state, messages may have been skipped, so all subscribers are disconnected first.
    #[inline]
    pub(in crate::node) fn take_messages<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) -> bool {
        let Some(member) = &mut cx.member else { return false };
        let (switches, messages) = (member.replica.switches(), member.replica.take_messages());
        if mem::replace(&mut self.subscriptions.switches, switches) != switches
            && !planted!("subscriber-outlives-a-gap")
        {
            self.dismiss_subscribers(cx.out);
        }
        let are_any = !messages.is_empty();
        if are_any {
            self.queue_messages(messages, cx.out);
        }
        are_any
    }

    /// Queues a message that belongs to no log entry, behind the messages that are already queued.
    pub(in crate::node) fn announce_message<S: StateMachine>(
        &mut self,
        message: Message,
        out: &mut Outbox<S>,
    ) {
        let published = Published { index: LogIndex::MAX, messages: alloc::vec![message], has_gap: false };
        self.queue_messages(alloc::vec![published], out);
    }

    /// Queues `messages`, which are grouped by log entry. An
    /// entry whose messages have a gap, or number more than `MESSAGES_OF_ENTRY`, disconnects all subscribers instead.
    fn queue_messages<S: StateMachine>(&mut self, messages: Vec<Published>, out: &mut Outbox<S>) {
        let undelivered = &mut self.subscriptions.undelivered;
        let mut are_too_many = false;
        for Published { index, messages: mut all, has_gap } in messages {
            let bytes = all.iter().map(Message::memory).sum();
            undelivered.largest = undelivered.largest.max(bytes);
            undelivered.bytes += bytes;
            are_too_many |= has_gap || all.len() > budget::MESSAGES_OF_ENTRY;
            if all.len() == 1 {
                all.shrink_to_fit();
            }
            undelivered.items.push_back((index, Item::Messages(all.into_iter())));
        }
        if are_too_many {
            self.drop_messages(TOO_MANY, out);
        }
    }

    /// Drops all queued messages and disconnects all subscribers, and logs `why`. Queued
    /// barriers are kept, since their requests still need a reply.
    #[cold]
    fn drop_messages<S: StateMachine>(&mut self, why: &str, out: &mut Outbox<S>) {
        let it = &mut self.subscriptions.undelivered;
        let (barriers, messages) = it.items.drain(..).partition(|(_, item)| matches!(item, Item::Barrier(_)));
        (it.items, it.bytes, it.tried) = (barriers, 0, None);
        out.push(Action::Discard(Garbage::Leftovers(Box::new(messages))));
        out.warn(alloc::format!("closed all subscribers: {why}"));
        self.dismiss_subscribers(out);
    }

    /// Handles a barrier that the replica has completed at `index`. A client's barrier is answered once all
    /// earlier messages have been delivered. The node's own barriers, which check that it is up to date, need
    /// no reply. Returns whether the caller must answer the barrier now.
    #[cold]
    pub(in crate::node) fn pass_barrier(&mut self, tag: Tag, index: LogIndex) -> bool {
        if self.tracking.as_mut().is_some_and(|it| it.confirm(tag)) || self.subscriptions.confirm(tag) {
            return false;
        }
        let undelivered = &mut self.subscriptions.undelivered;
        if !undelivered.is_empty() {
            undelivered.items.push_back((index, Item::Barrier(tag)));
        }
        undelivered.is_empty()
    }

    /// Renews the work budget at the start of a step.
    #[inline]
    pub(in crate::node) fn begin_step(&mut self) {
        self.subscriptions.undelivered.work.begin_step(0);
    }

    #[inline]
    pub(in crate::node) const fn undelivered(&self) -> &Undelivered {
        &self.subscriptions.undelivered
    }

    /// Delivers queued messages in order, until the queue is empty or the step's
    /// work budget is spent. If the remaining messages exceed the memory budget, they are dropped.
    ///
    /// Stops at a queued barrier, and returns its tag and its index. The caller answers it, and calls this method again.
    #[inline(never)]
    pub(in crate::node) fn deliver<S: StateMachine>(
        &mut self,
        cx: &mut Context<'_, S>,
    ) -> Option<(Tag, LogIndex)> {
        let mut most = cx.node.config.step_work.saturating_mul(SHARE);
        planted!("messages-are-delivered-at-once" => most = u64::MAX);
        loop {
            let undelivered = &mut self.subscriptions.undelivered;
            match undelivered.items.front() {
                None => {
                    undelivered.largest = 0;
                    undelivered.items.shrink_to(1024);
                    return None;
                }
                Some(&(index, Item::Barrier(tag))) => {
                    undelivered.items.pop_front();
                    return Some((tag, index));
                }
                Some(_) if undelivered.work.spent() < most => self.subscriptions.deliver_next(cx.out),
                Some(_) if undelivered.counted() > cx.node.memory_budget.hard(budget::MESSAGES) => {
                    self.drop_messages(TOO_FAST, cx.out)
                }
                Some(_) => {
                    self.subscriptions.has_work = true;
                    return None;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::tests::lone::Lone;

    #[test]
    fn messages_of_an_entry_arrive_in_order_unless_some_are_missing() {
        let channel = Topic::new(Scope::Channel, b"news");
        let messages = ["a", "b"].map(|it| Message { channel: channel.clone(), payload: it.into() });
        for (has_gap, delivered, dismissed) in [(false, messages.to_vec(), vec![]), (true, vec![], vec![7])] {
            let output = Lone::only().call(|node| {
                node.listeners.listen(7, channel.clone(), true, &mut node.out);
                node.listeners.queue_messages(
                    vec![Published { index: 9, messages: messages.to_vec(), has_gap }],
                    &mut node.out,
                );
                node.deliver();
            });
            let arrived = Vec::from_iter(output.deliveries.into_iter().map(|(_, it)| it.message));
            assert_eq!((arrived, output.dismissed), (delivered, dismissed));
        }
    }
}
