//! The types for Redis publish/subscribe: messages, topics and subscriber counts.
//!
//! A published message is part of a log entry. Each node delivers the message to its own subscribers when it
//! applies that entry, so all subscribers see messages in the same order. Subscriptions are not stored in the
//! log: they end with their connection, and nodes only report their subscriber counts to each other.
//!
//! `pubsub/patterns.rs` finds the subscribed patterns that match a channel.

mod patterns;

use alloc::vec::Vec;

use bytes::Bytes;

pub use self::patterns::matches;
pub(crate) use self::patterns::next_candidate;
use crate::cow_map::CowMap;
use crate::raft::LogIndex;

/// The maximum length of a channel name or pattern, in bytes. The limit is large enough for the keyspace
/// notification channel of the longest key.
pub const MAX_NAME: usize = 65 << 10;

/// The maximum total size, in bytes, of the topics that have subscribers on one node. Each topic counts as the
/// length of its name plus 16. A node sends all of its topics on each new connection to a peer.
pub const MAX_TOPIC_BYTES: usize = 16 << 20;

/// The work, in estimated nanoseconds, after which PUBLISH stops counting pattern subscribers for its reply.
/// Subscribers that were not counted still receive the message.
const MOST_COUNTING: u64 = 10_000_000;

/// Returns the bytes that a topic of this `name` counts against [`MAX_TOPIC_BYTES`].
pub fn counted(name: &[u8]) -> usize {
    name.len() + 16
}

/// The kind of a [`Topic`]: a channel, a pattern or a shard channel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Scope {
    /// A regular channel, as used by PUBLISH and SUBSCRIBE.
    Channel,
    /// A glob pattern over regular channels, as used by PSUBSCRIBE.
    Pattern,
    /// A shard channel, as used by SPUBLISH. Shard channels have a separate namespace.
    Shard,
}

impl Scope {
    /// All scopes, ordered by the numbers that encode them in the log and in peer messages.
    pub const ALL: [Self; 3] = [Self::Channel, Self::Pattern, Self::Shard];
}

/// A channel or pattern that a client can subscribe to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Topic {
    /// Whether `name` is a channel, a pattern or a shard channel.
    pub scope: Scope,
    /// The channel name or pattern, at most [`MAX_NAME`] bytes long.
    pub name: Bytes,
}

impl Topic {
    /// Creates a topic. `name` is copied, so that the topic does not keep a larger buffer alive.
    pub fn new(scope: Scope, name: &[u8]) -> Self {
        Self { scope, name: Bytes::copy_from_slice(name) }
    }

    /// Returns whether this topic may match the channel of a keyspace event, judging by the start of its name.
    fn is_of_keyspace(&self) -> bool {
        const PREFIX: &[u8] = b"__key";
        let same = self.name.iter().zip(PREFIX).take_while(|(one, other)| one == other).count();
        let is_open =
            self.scope == Scope::Pattern && matches!(self.name.get(same), Some(b'*' | b'?' | b'[' | b'\\'));
        same == PREFIX.len() || is_open
    }
}

/// A published message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    /// The channel on which the message was published. Never a pattern.
    pub channel: Topic,
    /// The contents of the message.
    pub payload: Bytes,
}

impl Message {
    /// Returns the number of bytes that this message counts against memory budgets, including a fixed overhead.
    pub fn memory(&self) -> usize {
        self.channel.name.len() + self.payload.len() + 128
    }
}

/// The messages that one log entry has published.
#[derive(Debug)]
pub(crate) struct Published {
    pub(crate) index: LogIndex,
    pub(crate) messages: Vec<Message>,
    /// Whether the entry has published further messages, for which there was no memory.
    pub(crate) has_gap: bool,
}

/// A message for the subscribers of one topic.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Delivery {
    /// The index of the log entry that published the message.
    pub index: LogIndex,
    /// The subscribed topic: either the message's channel, or a pattern that matches the channel.
    pub topic: Topic,
    /// The published message.
    pub message: Message,
}

impl Delivery {
    /// Creates a delivery. Useful for testing a subscriber without running a node.
    pub const fn new(index: LogIndex, topic: Topic, message: Message) -> Self {
        Self { index, topic, message }
    }
}

/// A notification from a client connection to its node, about client-side caching or a pending unsubscribe. A
/// driver passes these on without interpreting them.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Interest {
    /// The connection is about to unsubscribe from this topic. It still receives earlier messages, but is not
    /// counted as a receiver of later messages.
    Leaving(Topic),
    /// The client caches values, and wants an invalidation when keys change (`CLIENT TRACKING`).
    Track {
        /// The client is notified of changes to every key that begins with one of these prefixes.
        prefixes: Vec<Bytes>,
        /// Whether to omit notifications for the client's own writes (`NOLOOP`).
        skips_own: bool,
    },
    /// The client is about to read these keys, and wants an invalidation at the next change of each key.
    Read(Vec<Bytes>),
    /// The client has turned off caching, and needs no more invalidations.
    Untrack,
    /// Cancels the most recent `Read` of each of these keys, because the client did not read them after all.
    Unread(Vec<Bytes>),
    /// The connection's user has lost permissions, and the connection closes. None of its writes may be sent from now on.
    Revoked,
}

/// The number of subscribers of each topic. Cloning takes constant time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Audience {
    counts: [CowMap<Bytes, u64>; 3],
    /// The number of topics that may receive keyspace events.
    of_keyspace: usize,
    pub(crate) message_limit: Option<(Bytes, usize)>,
}

impl Audience {
    /// Returns whether any subscriber may receive keyspace events. If not, a node need not create them.
    pub fn hears_keyspace(&self) -> bool {
        self.of_keyspace > 0
    }

    /// Returns the value of `notify-keyspace-events`, and the bytes that the messages of one entry may take. Only the
    /// audience that a script gets has these, and only while there are subscribers.
    pub fn message_limit(&self) -> Option<(&[u8], usize)> {
        self.message_limit.as_ref().map(|(events, bytes)| (&events[..], *bytes))
    }

    /// Returns whether no topic has any subscriber.
    pub fn is_empty(&self) -> bool {
        self.counts.iter().all(CowMap::is_empty)
    }

    /// Returns the number of subscribers of exactly this topic, without matching any patterns.
    pub fn subscribers(&self, scope: Scope, name: &[u8]) -> u64 {
        self.counts[scope as usize].get(name).copied().unwrap_or(0)
    }

    /// Returns the number of topics in `scope` that have subscribers.
    pub fn topics(&self, scope: Scope) -> usize {
        self.counts[scope as usize].len()
    }

    /// Returns the names of the topics in `scope` that have subscribers, in sorted order.
    pub fn names(&self, scope: Scope) -> impl Iterator<Item = &Bytes> {
        self.counts[scope as usize].iter().map(|(name, _)| name)
    }

    /// Returns each topic that receives messages published on `channel`, with its subscriber count. These are
    /// the channel itself and all matching patterns.
    pub fn reached_by(&self, channel: &Topic) -> impl Iterator<Item = (Topic, u64)> {
        let direct =
            self.counts[channel.scope as usize].get(&channel.name).map(|count| (channel.clone(), *count));
        let next = move |after| self.next_pattern(channel, after, &mut 0);
        let patterns = core::iter::successors(next(None), move |&(last, _)| next(Some(last)));
        let patterns = patterns.filter(|(pattern, _)| matches(pattern, &channel.name, &mut 0));
        direct.into_iter().chain(
            patterns.map(|(name, count)| (Topic { scope: Scope::Pattern, name: name.clone() }, *count)),
        )
    }

    /// Returns the number of subscribers that a message on `channel` reaches, directly or through a pattern.
    /// Adds the cost of matching to `work`, and stops counting patterns at `MOST_COUNTING`.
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
        let patterns = (channel.scope == Scope::Channel).then_some(&self.counts[Scope::Pattern as usize])?;
        next_candidate(patterns, &channel.name, after, work)
    }

    /// Updates the total for `topic` after one node's subscriber count has changed from `before` to `after`.
    pub(crate) fn recount(&mut self, topic: &Topic, before: u64, after: u64) {
        let topics = self.topics(topic.scope);
        match self.subscribers(topic.scope, &topic.name).saturating_sub(before).saturating_add(after) {
            0 => _ = self.counts[topic.scope as usize].remove(&topic.name),
            count => self.counts[topic.scope as usize].insert(topic.name.clone(), count),
        }
        if topic.is_of_keyspace() {
            self.of_keyspace = self.of_keyspace + self.topics(topic.scope) - topics;
        }
    }
}

#[test]
fn only_topics_that_may_match_a_keyspace_channel_ask_for_events() {
    let hears = |scope, name: &str| {
        let (mut audience, topic) = (Audience::default(), Topic::new(scope, name.as_bytes()));
        let trace = [(0, 1), (1, 2), (2, 0)].map(|(before, after)| {
            audience.recount(&topic, before, after);
            audience.hears_keyspace()
        });
        assert_eq!(trace[1..], [trace[0], false]);
        trace[0]
    };
    assert_eq!(["__keyevent@0__:del", "*", "chat"].map(|it| hears(Scope::Channel, it)), [true, false, false]);
    assert_eq!(
        ["__key*", "*:del", "_[_]k*", "chat*"].map(|it| hears(Scope::Pattern, it)),
        [true, true, true, false]
    );
}
