//! Gives messages to this node's subscribers, as far as the work of a step goes.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::{self, Vec};
use core::mem;

use bytes::Bytes;

use super::Subscriptions;
use crate::budget::{self, Work};
use crate::node::{Action, Actions, Node};
use crate::pubsub::{Delivery, Message, Scope, Topic, matches, next_candidate};
use crate::raft::LogIndex;
use crate::replica::{Garbage, Outcome, StateMachine, Tag};

/// Messages get so many times the work of commands. Each step costs a write for each subscriber, however few
/// messages it brings.
pub(in crate::node) const SHARE: u64 = 4;

/// The nanoseconds for finding and encoding a message, and for giving it to one connection.
const WORK_OF_MESSAGE: u64 = 300;
const WORK_OF_RECEIVER: u64 = 50;

/// Connections copy a message up to this length, and share longer ones.
const COPIED: usize = 4 << 10;

/// What was applied and has not reached all subscribers, in the order of the log.
#[derive(Debug, Default)]
pub(in crate::node) struct Undelivered {
    items: VecDeque<(LogIndex, Item)>,
    bytes: usize,
    /// The bytes of the largest entry since nothing was undelivered.
    largest: usize,
    /// `Some` once the first message has reached its channel, with the last pattern that was tried.
    tried: Option<Option<Bytes>>,
    pub(in crate::node) work: Work,
}

#[derive(Debug)]
enum Item {
    /// What is left of one entry. Never empty.
    Messages(vec::IntoIter<Message>),
    /// The reply to a barrier, which says that all earlier messages are delivered.
    Barrier(Tag),
}

fn memory(message: &Message) -> usize {
    message.channel.name.len() + message.payload.len() + 128
}

impl Undelivered {
    #[inline]
    pub(in crate::node) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The bytes that count for the budget.
    pub(in crate::node) fn counted(&self) -> usize {
        self.bytes.saturating_sub(self.largest)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }
}

impl Subscriptions {
    /// Tries the next topic for the first message, or removes that.
    fn deliver_next<S: StateMachine>(&mut self, out: &mut Actions<S>) {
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
            *bytes -= memory(message);
            rest.next();
            if rest.len() == 0 {
                items.pop_front();
            }
        }
    }
}

impl<S: StateMachine> Node<S> {
    /// Begins to deliver the messages of the replica's last step.
    #[inline]
    pub(in crate::node) fn take_messages(&mut self, out: &mut Actions<S>) {
        let Some(member) = &mut self.member else { return };
        let (switches, messages) = (member.replica.switches(), member.replica.take_messages());
        if mem::replace(&mut self.subscriptions.switches, switches) != switches
            && !planted!("subscriber-outlives-a-gap")
        {
            self.dismiss_subscribers(out);
        }
        if !messages.is_empty() {
            self.deliver_all(messages, out);
        }
    }

    pub(in crate::node) fn deliver_all(
        &mut self,
        messages: Vec<(LogIndex, Vec<Message>)>,
        out: &mut Actions<S>,
    ) {
        let undelivered = &mut self.subscriptions.undelivered;
        let mut are_too_many = false;
        for (index, mut all) in messages {
            let bytes = all.iter().map(memory).sum();
            undelivered.largest = undelivered.largest.max(bytes);
            undelivered.bytes += bytes;
            are_too_many |= all.len() > budget::MESSAGES_OF_ENTRY;
            if all.len() == 1 {
                all.shrink_to_fit();
            }
            undelivered.items.push_back((index, Item::Messages(all.into_iter())));
        }
        if are_too_many {
            self.drop_messages(out);
        }
        self.deliver(out);
    }

    #[cold]
    fn drop_messages(&mut self, out: &mut Actions<S>) {
        let it = &mut self.subscriptions.undelivered;
        let (barriers, messages) = it.items.drain(..).partition(|(_, item)| matches!(item, Item::Barrier(_)));
        (it.items, it.bytes, it.tried) = (barriers, 0, None);
        out.push(Action::Discard(Garbage::Leftovers(Box::new(messages))));
        out.warn(
            "closed all subscribers: messages come faster than this node can deliver them; use fewer \
             patterns that begin with a wildcard, or fewer keyspace events"
                .into(),
        );
        self.dismiss_subscribers(out);
    }

    /// Answers a barrier once the messages before it are delivered.
    #[cold]
    pub(in crate::node) fn pass_barrier(&mut self, tag: Tag, index: LogIndex, out: &mut Actions<S>) {
        if self.tracking.as_mut().is_some_and(|it| it.confirm(tag)) || self.subscriptions.confirm(tag) {
            return;
        }
        match self.subscriptions.undelivered.is_empty() {
            true => self.finish(tag, Outcome::Applied(index), out),
            false => self.subscriptions.undelivered.items.push_back((index, Item::Barrier(tag))),
        }
    }

    #[inline(never)]
    pub(super) fn deliver(&mut self, out: &mut Actions<S>) {
        let mut most = self.config.step_work.saturating_mul(SHARE);
        planted!("messages-are-delivered-at-once" => most = u64::MAX);
        loop {
            let undelivered = &mut self.subscriptions.undelivered;
            match undelivered.items.front() {
                None => {
                    undelivered.largest = 0;
                    return undelivered.items.shrink_to(1024);
                }
                Some(&(index, Item::Barrier(tag))) => {
                    undelivered.items.pop_front();
                    self.finish(tag, Outcome::Applied(index), out);
                }
                Some(_) if undelivered.work.spent() < most => self.subscriptions.deliver_next(out),
                Some(_) if undelivered.counted() > self.memory_budget.hard(budget::MESSAGES) => {
                    self.drop_messages(out)
                }
                Some(_) => {
                    self.subscriptions.has_work = true;
                    return;
                }
            }
        }
    }
}
