//! Lists, sets, sorted sets, hashes and streams.
//!
//! A *small* collection is packed into its record, behind the number of its elements. A *large* one is a
//! rope of packed leaves, and may have a second rope as its index:
//!
//! | type | order of the elements | index |
//! | --- | --- | --- |
//! | list | position | |
//! | set | hash of the member | |
//! | sorted set | score and member | the scores, by the hash of the member |
//! | hash | hash of the field | the fields that expire, by deadline |
//! | stream | id | its last id, groups, consumers and pending entries |
//!
//! A leaf contains no log index and no log time, and hashes depend only on the cluster's secret. So
//! leaves can move to another key or cluster as they are.
//!
//! ```text
//! access                        the accessors of Db and DbMut
//! list, set, sorted_set, hash   what each type reads and changes
//! stream, groups                the same for streams
//! editor, stored                a collection that is being changed; its form in snapshots
//! order                         when leaves split and merge
//! leaves, rope, element         searches and walks; the tree; the packed form
//! ```

mod access;
mod editor;
mod element;
mod groups;
mod hash;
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
use leaves::Leaves;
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
use crate::time::Millis;

/// The type of a collection. The numbers are its tag in a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    List = 1,
    Set = 2,
    SortedSet = 3,
    Hash = 4,
    Stream = 5,
}

impl Kind {
    /// The name for TYPE.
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

/// A collection that does not fit into its record. A clone shares all leaves.
#[derive(Clone, Default)]
pub(crate) struct Large {
    elements: Rope,
    index: Rope,
    /// The log time from which the lifetimes of fields count.
    base: Millis,
}

impl Large {
    /// The elements must be in order, unless that is by hash.
    fn of<'e>(kind: Kind, elements: impl Iterator<Item = Element<'e>>, hasher: &KeyHasher) -> Box<Self> {
        let elements = Layout(kind.order(), hasher).rope(elements);
        let index =
            if kind == Kind::SortedSet { sorted_set::index_of(&elements, hasher) } else { Rope::default() };
        Box::new(Self { elements, index, base: 0 })
    }

    /// The bytes of its leaves, and an eighth for the nodes above them.
    const fn size(&self) -> usize {
        let bytes = self.elements.sum.bytes + self.index.sum.bytes;
        bytes + bytes / 8
    }
}

/// The payload of an empty small collection: the number of its elements, as a u16.
const EMPTY: [u8; 2] = [0; 2];

/// Where the elements of a collection are.
#[derive(Clone, Copy)]
pub(super) enum Stored<'a> {
    /// The payload of a record.
    Small(&'a [u8]),
    Large(&'a Large),
}

/// A collection of any type, borrowed from the store or from a command.
#[derive(Clone, Copy)]
pub(crate) struct Collection<'a> {
    kind: Kind,
    pub(super) stored: Stored<'a>,
    /// Decides which fields have expired. By default none has.
    time: Time,
}

impl<'a> Collection<'a> {
    pub(super) const fn new(kind: Kind, stored: Stored<'a>) -> Self {
        Self { kind, stored, time: Time { log_ms: 0, offset: 0 } }
    }

    /// Hides the fields that have expired at `time`.
    pub(super) const fn at(self, time: Time) -> Self {
        Self { time, ..self }
    }

    pub(crate) const fn kind(self) -> Kind {
        self.kind
    }

    pub(crate) const fn is_small(self) -> bool {
        matches!(self.stored, Stored::Small(_))
    }

    /// Its size in bytes, as `maxmemory` counts it.
    pub(crate) const fn size(self) -> usize {
        match self.stored {
            Stored::Small(payload) => payload.len(),
            Stored::Large(large) => large.size(),
        }
    }

    /// About the bytes of its longest element, or 0 if a step can copy each.
    pub(crate) fn long_element(self) -> usize {
        match self.stored {
            Stored::Small(_) => 0,
            Stored::Large(large) => large.elements.longest_leaf(2 * crate::kv::MAX_VALUE),
        }
    }

    /// The number of its elements, without expired fields.
    #[inline]
    pub(crate) fn len(self) -> usize {
        let expired = self.expired().map_or(0, |expired| expired.ranks(self.index()).len());
        self.slots().saturating_sub(expired)
    }

    /// Whether its key lives. A stream does without entries, and is small only if its key is missing.
    #[inline]
    pub(super) fn is_alive(self) -> bool {
        if self.kind == Kind::Stream { !self.is_small() } else { self.len() > 0 }
    }

    /// The number of its ranks. Expired fields keep theirs until they are removed.
    #[inline]
    pub(crate) fn slots(self) -> usize {
        self.leaves().len()
    }

    pub(crate) fn iter(self) -> impl Iterator<Item = Element<'a>> + Clone {
        self.walk(0..usize::MAX, false)
    }

    /// The elements of these ranks, without expired fields.
    #[inline]
    pub(crate) fn walk(
        self,
        ranks: Range<usize>,
        is_reversed: bool,
    ) -> impl Iterator<Item = Element<'a>> + Clone {
        let (mut walk, expired) = (self.leaves().walk(ranks, is_reversed), self.expired());
        // `filter` would make a call for each element.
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

    /// An immutable clone, made in constant time, if the collection is large.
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

    /// `None` unless it has fields with a deadline.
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

/// Whether untrusted bytes are the payload of a small collection.
pub(super) fn is_small_payload(kind: Kind, payload: &[u8]) -> bool {
    let Leaf { bytes, len, .. } = small_leaves(payload).at(0);
    let may_be_small = kind != Kind::Stream && len > 0 && kind.order().is_one_leaf(len, bytes.len());
    may_be_small && Elements::verify(bytes) == Some(len)
}

/// A large collection as it was at some time. Dropping it can take long.
pub(crate) struct Shared {
    kind: Kind,
    large: Large,
    time: Time,
}

impl Shared {
    /// Its part of the collection's bytes, which the store and other replies may hold too.
    pub(crate) fn share(&self) -> usize {
        self.large.elements.share() + self.large.index.share()
    }

    pub(crate) const fn collection(&self) -> Collection<'_> {
        Collection::new(self.kind, Stored::Large(&self.large)).at(self.time)
    }
}

/// A collection outside the store.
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
