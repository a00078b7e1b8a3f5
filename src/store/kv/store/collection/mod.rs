//! The storage of lists, sets, sorted sets, hashes and streams.
//!
//! All five types share one representation, so that snapshots, the digest and copy-on-write are implemented
//! once. A *small* collection is packed into its key's record, after the number of its elements. A *large*
//! collection is a *rope*: a copy-on-write B+tree whose leaves contain packed elements. A large collection may
//! have a second rope as its index:
//!
//! | type | order of the elements | index |
//! | --- | --- | --- |
//! | list | position | |
//! | set | hash of the member | |
//! | sorted set | score and member | the scores, by the hash of the member |
//! | hash | hash of the field | the fields that expire, by expiry time |
//! | stream | id | the last id, consumer groups, consumers and pending entries |
//!
//! The *rank* of an element is its zero-based position in that order.
//!
//! A leaf contains no log index and no log time, and the hashes depend only on the cluster's secret. Leaves can
//! therefore move unchanged to another key or cluster.
//!
//! ```text
//! access                        the collection accessors of Db and DbMut
//! list, set, sorted_set, hash   the reads and writes of each type
//! stream, groups                the entries of a stream; its consumer groups
//! editor                        the edit operations that all types are built on
//! stored                        the encoding of a large collection in snapshots
//! incoming                      builds a long leaf from the chunks of a snapshot
//! order                         the order of elements, and when leaves split and merge
//! leaves                        searching and iterating, for small and large collections alike
//! rope                          the B+tree of leaves
//! element                       the packed encoding of one element
//! tests                         randomized tests against simple models
//! ```

mod access;
mod editor;
mod element;
mod groups;
mod hash;
mod incoming;
mod leaves;
mod list;
mod order;
mod rope;
mod set;
mod sorted_set;
mod stored;
mod stream;
#[cfg(test)]
mod tests;

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::ops::Range;

pub(crate) use element::Element;
use element::Elements;
pub(crate) use groups::{ConsumerGroup, Pending, PendingList};
use hash::Expired;
pub(crate) use hash::{HashMut, HashRef};
pub(super) use incoming::IncomingLeaf;
use leaves::Leaves;
pub(crate) use leaves::PAGE_BYTES;
pub(crate) use list::{ListMut, ListRef};
use order::{Layout, Order};
pub(super) use rope::{IntoLeaves, Node};
use rope::{Leaf, Rope};
pub(crate) use set::{SetMut, SetRef};
pub(crate) use sorted_set::{SortedSetMut, SortedSetRef};
pub(super) use stored::{Assembly, MAX_LEAF};
pub(crate) use stream::{Head, StreamMut, StreamRef};
pub use stream::{StreamEntry, StreamId};

use super::expiry::deadlines::Time;
use super::hasher::KeyHasher;
use crate::internal::defrag::{Pass, Walk};
use crate::time::Millis;

/// The type of a collection. The discriminant is the type byte that is stored in the key's record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    List = 1,
    Set = 2,
    SortedSet = 3,
    Hash = 4,
    Stream = 5,
}

impl Kind {
    /// Returns the name that the TYPE command reports.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::List => "list",
            Self::Set => "set",
            Self::SortedSet => "zset",
            Self::Hash => "hash",
            Self::Stream => "stream",
        }
    }

    pub(super) const fn of_tag(tag: u8) -> Option<Self> {
        match tag {
            1 => Some(Self::List),
            2 => Some(Self::Set),
            3 => Some(Self::SortedSet),
            4 => Some(Self::Hash),
            5 => Some(Self::Stream),
            _ => None,
        }
    }

    const fn order(self) -> Order {
        match self {
            Self::List => Order::Position,
            Self::SortedSet => Order::Score,
            Self::Set | Self::Hash => Order::Name,
            Self::Stream => Order::Key,
        }
    }
}

/// A collection that is too large to be packed into its record, and is stored in trees instead. Cloning it
/// shares all leaves.
#[derive(Clone, Default)]
pub(crate) struct Large {
    elements: Rope,
    index: Rope,
    /// The log time to which the expiry times of hash fields with a TTL are relative.
    base: Millis,
}

impl Large {
    /// Builds a large collection from `elements`. They must already be sorted, except for the types that are
    /// ordered by hash (sets and hashes).
    fn of<'e>(kind: Kind, elements: impl Iterator<Item = Element<'e>>, hasher: &KeyHasher) -> Box<Self> {
        let elements = Layout(kind.order(), hasher).rope(elements);
        let index =
            if kind == Kind::SortedSet { sorted_set::index_of(&elements, hasher) } else { Rope::default() };
        Box::new(Self { elements, index, base: 0 })
    }

    /// Returns the size that `maxmemory` counts: the bytes of all leaves, plus one eighth for the inner nodes.
    const fn size(&self) -> usize {
        let bytes = self.elements.sum.bytes + self.index.sum.bytes;
        bytes + bytes / 8
    }

    /// Continues `pass` over both ropes. `start` is the position of the first element, as `pass.within` counts it, and
    /// advances past the last.
    pub(super) fn defragment(&mut self, start: &mut usize, pass: &mut Pass) -> Walk {
        match self.elements.defragment(start, pass) {
            Walk::Finished => self.index.defragment(start, pass),
            unfinished => unfinished,
        }
    }
}

/// The payload of an empty small collection, which consists only of the element count 0 as a `u16`.
const EMPTY: [u8; 2] = [0; 2];

/// The storage of a collection's elements: packed into the record, or in separate trees.
#[derive(Clone, Copy)]
pub(super) enum Stored<'a> {
    /// The elements are packed into this payload of the key's record.
    Small(&'a [u8]),
    Large(&'a Large),
}

/// A collection of any type, borrowed from the store or from a command.
#[derive(Clone, Copy)]
pub(crate) struct Collection<'a> {
    kind: Kind,
    pub(super) stored: Stored<'a>,
    /// The time that decides which hash fields have expired. With the default value, no field has expired.
    time: Time,
}

impl<'a> Collection<'a> {
    pub(super) const fn new(kind: Kind, stored: Stored<'a>) -> Self {
        Self { kind, stored, time: Time { log_ms: 0, offset: 0 } }
    }

    /// Returns a view of the collection that hides the hash fields that have expired at `time`.
    pub(super) const fn at(self, time: Time) -> Self {
        Self { time, ..self }
    }

    pub(crate) const fn kind(self) -> Kind {
        self.kind
    }

    pub(crate) const fn is_small(self) -> bool {
        matches!(self.stored, Stored::Small(_))
    }

    /// Returns the size of the collection in bytes, as `maxmemory` counts it.
    pub(crate) const fn size(self) -> usize {
        match self.stored {
            Stored::Small(payload) => payload.len(),
            Stored::Large(large) => large.size(),
        }
    }

    /// Returns the approximate size of the longest element in bytes, or 0 if every element is short enough to
    /// copy on the event loop.
    pub(crate) fn long_element(self) -> usize {
        match self.stored {
            Stored::Small(_) => 0,
            Stored::Large(large) => large.elements.longest_leaf(2 * crate::kv::MAX_VALUE),
        }
    }

    /// Returns the number of elements, not counting expired hash fields.
    #[inline]
    pub(crate) fn len(self) -> usize {
        let expired = self.expired().map_or(0, |expired| expired.ranks(self.index()).len());
        self.slots().saturating_sub(expired)
    }

    /// Returns whether the collection's key exists. Most types need at least one element. A stream exists even
    /// without entries: an existing stream always has the large form, and the small form stands for a missing
    /// key.
    #[inline]
    pub(super) fn is_alive(self) -> bool {
        if self.kind == Kind::Stream { !self.is_small() } else { self.len() > 0 }
    }

    /// Returns the number of stored elements, including expired hash fields that have not been removed yet.
    /// This is the upper bound for ranks.
    #[inline]
    pub(crate) fn slots(self) -> usize {
        self.leaves().len()
    }

    pub(crate) fn iter(self) -> impl Iterator<Item = Element<'a>> + Clone {
        self.walk(0..usize::MAX, false)
    }

    /// Iterates over the elements at the positions `ranks`, backwards if `is_reversed` is set. Skips expired
    /// hash fields.
    #[inline]
    pub(crate) fn walk(
        self,
        ranks: Range<usize>,
        is_reversed: bool,
    ) -> impl Iterator<Item = Element<'a>> + Clone {
        let (mut walk, expired) = (self.leaves().walk(ranks, is_reversed), self.expired());
        // This loop is faster than `Iterator::filter`, which would cost a function call for each element.
        core::iter::from_fn(
            #[inline(always)]
            move || loop {
                let element = walk.next()?;
                if !expired.is_some_and(|all| all.has(element)) {
                    return Some(element);
                }
            },
        )
    }

    /// Returns an immutable clone of a large collection, in constant time. Returns `None` for a small
    /// collection.
    pub(crate) fn to_owned(self) -> Option<Shared> {
        let Stored::Large(large) = self.stored else { return None };
        Some(Shared { kind: self.kind, large: large.clone(), time: self.time })
    }

    #[inline]
    fn leaves(self) -> Leaves<'a> {
        match self.stored {
            Stored::Small(payload) => small_leaves(payload),
            Stored::Large(large) => Leaves::Many(&large.elements),
        }
    }

    fn index(self) -> Leaves<'a> {
        match self.stored {
            Stored::Small(_) => Leaves::One(&[], 0),
            Stored::Large(large) => Leaves::Many(&large.index),
        }
    }

    /// Returns a filter that recognizes the expired fields of a hash. Returns `None` unless this is a hash in
    /// which some field has an expiry time.
    #[inline]
    fn expired(self) -> Option<Expired> {
        match self.stored {
            Stored::Large(large) if self.kind == Kind::Hash && large.index.sum.len > 0 => {
                Some(Expired::at(self.time, large.base))
            }
            Stored::Large(_) | Stored::Small(_) => None,
        }
    }
}

#[inline]
fn small_leaves(payload: &[u8]) -> Leaves<'_> {
    let (len, bytes) = payload.split_first_chunk().unwrap_or((&EMPTY, &[]));
    Leaves::One(bytes, u16::from_le_bytes(*len).into())
}

/// Returns whether the untrusted bytes `payload` are a valid small collection of the type `kind`.
pub(super) fn is_small_payload(kind: Kind, payload: &[u8]) -> bool {
    let Leaf { bytes, len, .. } = small_leaves(payload).at(0);
    let may_be_small = kind != Kind::Stream && len > 0 && kind.order().is_one_leaf(len, bytes.len());
    may_be_small && Elements::verify(bytes) == Some(len)
}

/// An immutable clone of a large collection, which later writes do not affect. Dropping it can take long,
/// because it may be the last owner of the data.
pub(crate) struct Shared {
    kind: Kind,
    large: Large,
    time: Time,
}

impl Shared {
    /// Returns this clone's share of the collection's memory, in bytes. Memory that the store or other replies
    /// also hold is divided among its owners.
    pub(crate) fn share(&self) -> usize {
        self.large.elements.share() + self.large.index.share()
    }

    pub(crate) const fn collection(&self) -> Collection<'_> {
        Collection::new(self.kind, Stored::Large(&self.large)).at(self.time)
    }
}

/// An owned collection that is not stored under a key, because it is being built or edited.
pub(crate) struct Built {
    kind: Kind,
    body: Body,
}

enum Body {
    Small(Vec<u8>),
    Large(Box<Large>),
}

impl Built {
    pub(crate) fn len(&self) -> usize {
        self.collection().slots()
    }

    #[inline]
    fn collection(&self) -> Collection<'_> {
        let stored = match &self.body {
            Body::Small(payload) => Stored::Small(payload),
            Body::Large(large) => Stored::Large(large),
        };
        Collection::new(self.kind, stored)
    }
}
