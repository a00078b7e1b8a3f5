//! Publish and subscribe: messages, topics, and how many clients listen.
//!
//! A message is part of a log entry. Each node delivers it to its own subscribers when it applies that
//! entry, so all subscribers see one order. Subscriptions are not in the log: they end with their
//! connection, and nodes only report their numbers to each other.

mod patterns;

use alloc::vec::Vec;

use bytes::Bytes;

#[doc(hidden)]
pub use self::patterns::{matches, next_candidate};
use crate::cow_map::CowMap;
use crate::raft::LogIndex;

/// The longest name of a channel or a pattern, in bytes: enough for the events of the longest key.
pub const MAX_NAME: usize = 65 << 10;

/// The most bytes of the topics that have subscribers on one node, each with 16 besides its name. A node sends all
/// of them on each new connection to a peer.
pub const MAX_TOPIC_BYTES: usize = 16 << 20;

/// The nanoseconds after which PUBLISH counts no further patterns. They get the message all the same.
const MOST_COUNTING: u64 = 10_000_000;

#[doc(hidden)]
pub fn counted(name: &[u8]) -> usize {
    name.len() + 16
}

/// What the name of a [`Topic`] means.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Scope {
    /// A channel of PUBLISH.
    Channel,
    /// A glob pattern of such channels.
    Pattern,
    /// A channel of SPUBLISH, which has names of its own.
    Shard,
}

impl Scope {
    /// In the order of their numbers, which logs and peers use.
    #[doc(hidden)]
    pub const ALL: [Self; 3] = [Self::Channel, Self::Pattern, Self::Shard];
}

/// What a client can subscribe to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Topic {
    /// What the name means.
    pub scope: Scope,
    /// At most [`MAX_NAME`] bytes.
    pub name: Bytes,
}

impl Topic {
    /// A topic with a copy of `name`, which keeps no larger buffer alive.
    pub fn new(scope: Scope, name: &[u8]) -> Self {
        Self { scope, name: Bytes::copy_from_slice(name) }
    }
}

/// A published message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    /// Where it was published. Never a pattern.
    pub channel: Topic,
    /// Its bytes.
    pub payload: Bytes,
}

/// A message for the subscribers of one topic.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Delivery {
    /// The entry that published it.
    pub index: LogIndex,
    /// Its channel, or a pattern that matches it.
    pub topic: Topic,
    /// The message.
    pub message: Message,
}

impl Delivery {
    /// A delivery for a test of a subscriber without a node.
    pub const fn new(index: LogIndex, topic: Topic, message: Message) -> Self {
        Self { index, topic, message }
    }
}

/// What a connection tells its node besides requests and subscriptions. A driver only passes it on.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Interest {
    /// It is about to unsubscribe. It still gets earlier messages, but is not counted for later ones.
    Leaving(Topic),
    /// Its client caches values, and must hear when keys change.
    Track {
        /// It hears of all keys that begin with one of these.
        prefixes: Vec<Bytes>,
        /// Whether it need not hear of its own writes.
        skips_own: bool,
    },
    /// It is about to read these keys, and hears of the next change of each.
    Read(Vec<Bytes>),
    /// Its client caches nothing any more.
    Untrack,
    /// It has not read these keys after all, and takes the last `Read` of each back.
    Unread(Vec<Bytes>),
}

/// The number of subscribers of each topic. Cloning takes constant time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Audience([CowMap<Bytes, u64>; 3]);

impl Audience {
    /// Whether nobody listens.
    pub fn is_empty(&self) -> bool {
        self.0.iter().all(CowMap::is_empty)
    }

    /// The subscribers of exactly this topic.
    pub fn subscribers(&self, scope: Scope, name: &[u8]) -> u64 {
        self.0[scope as usize].get(name).copied().unwrap_or(0)
    }

    /// The number of topics with subscribers.
    pub fn topics(&self, scope: Scope) -> usize {
        self.0[scope as usize].len()
    }

    /// Their names, in order.
    pub fn names(&self, scope: Scope) -> impl Iterator<Item = &Bytes> {
        self.0[scope as usize].iter().map(|(name, _)| name)
    }

    /// The topics that receive the messages of `channel`, with their subscribers.
    pub fn reached_by(&self, channel: &Topic) -> impl Iterator<Item = (Topic, u64)> {
        let direct = self.0[channel.scope as usize].get(&channel.name).map(|count| (channel.clone(), *count));
        let next = move |after| self.next_pattern(channel, after, &mut 0);
        let patterns = core::iter::successors(next(None), move |&(last, _)| next(Some(last)));
        let patterns = patterns.filter(|(pattern, _)| matches(pattern, &channel.name, &mut 0));
        direct.into_iter().chain(
            patterns.map(|(name, count)| (Topic { scope: Scope::Pattern, name: name.clone() }, *count)),
        )
    }

    /// The sum of those subscribers.
    #[doc(hidden)]
    pub fn receivers(&self, channel: &Topic, work: &mut u64) -> u64 {
        let (mut sum, mut last) = (self.subscribers(channel.scope, &channel.name), None);
        while *work < MOST_COUNTING
            && let Some((pattern, count)) = self.next_pattern(channel, last, work)
        {
            sum += if matches(pattern, &channel.name, work) { *count } else { 0 };
            last = Some(pattern);
        }
        sum
    }

    fn next_pattern(&self, channel: &Topic, after: Option<&Bytes>, work: &mut u64) -> Option<&(Bytes, u64)> {
        let patterns = (channel.scope == Scope::Channel).then_some(&self.0[Scope::Pattern as usize])?;
        next_candidate(patterns, &channel.name, after, work)
    }

    /// One node has `after` subscribers of `topic` instead of `before`.
    pub(crate) fn recount(&mut self, topic: &Topic, before: u64, after: u64) {
        match self.subscribers(topic.scope, &topic.name).saturating_sub(before).saturating_add(after) {
            0 => _ = self.0[topic.scope as usize].remove(&topic.name),
            count => self.0[topic.scope as usize].insert(topic.name.clone(), count),
        }
    }
}
