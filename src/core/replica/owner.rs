//! Binds a session to the user who opened it. Session ids are log indexes and easy to guess. Without an
//! owner, one user could read the kept replies of another, or use up its numbers.
//!
//! An owner is a hash of the user's name and [identity](super::Catalog::identity). The gateway names it when
//! a session is opened, and whenever it is used:
//!
//! | from cluster version | bits | in the nonce | in a request |
//! | --- | --- | --- | --- |
//! | 4 | 16 | `MARK`, the owner, a hash of the client's nonce | the highest bits of the id |
//! | 6 | 128 more | behind all that | [`Signed`] |
//!
//! The long form is compared where both session and request have it, so sessions outlast the upgrade.

use alloc::boxed::Box;

use bytes::Bytes;
use xxhash_rust::xxh3::{xxh3_64_with_seed, xxh3_128, xxh3_128_with_seed};

use super::{Request, SessionId, Signed};
use crate::raft::LogIndex;

/// Begins the nonce of a session that has an owner.
const MARK: &[u8] = b"\xffowned by\xff";
/// The length of such a nonce without the long form.
const SHORT_NONCE: usize = MARK.len() + 2 + 16;
/// The bits of a log index in a session id.
const INDEX_BITS: u32 = 48;

/// The owner of a session. The default one stands for the default user.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[doc(hidden)]
pub struct Owner {
    short: u16,
    long: Option<u128>,
}

impl Owner {
    /// An administrator, who may close the sessions of all owners.
    pub const ANYBODY: Self = Self { short: 0, long: Some(0) };

    /// In a request to close a session, this id stands for all of its owner.
    pub const EVERY: SessionId = (1 << INDEX_BITS) - 1;

    /// What both forms of an owner have in common. Few other owners share it.
    pub(super) fn group(self) -> u16 {
        self.short
    }

    /// A user before cluster version 6.
    pub fn named(name: &[u8]) -> Self {
        Self { long: None, ..Self::identified(name, 0) }
    }

    /// A user from then on.
    pub fn identified(name: &[u8], identity: LogIndex) -> Self {
        let long = Some(xxh3_128_with_seed(name, identity));
        Self { short: (xxh3_64_with_seed(name, identity) as u16).max(1), long }
    }

    /// The nonce that opens a session of this owner. `unique` stands in for an empty one.
    pub fn nonce(self, chosen: &[u8], unique: impl FnOnce() -> u128) -> Bytes {
        if self == Self::default() {
            return Bytes::copy_from_slice(chosen);
        }
        let name = if chosen.is_empty() { unique() } else { xxh3_128(chosen) };
        let mut nonce = [MARK, &self.short.to_le_bytes(), &name.to_le_bytes()].concat();
        nonce.extend(self.long.into_iter().flat_map(u128::to_le_bytes));
        nonce.into()
    }

    /// The id by which this owner uses a session. An id that names an owner already names no session.
    pub fn claim(self, id: SessionId) -> SessionId {
        if id >> INDEX_BITS == 0 { id | u64::from(self.short) << INDEX_BITS } else { 0 }
    }

    /// Adds the long form to a request that has a [`claim`](Self::claim).
    pub fn sign(self, request: Request) -> Request {
        match self.long {
            Some(owner) => Request::Signed(Box::new(Signed { owner: Some(owner), origin: None, request })),
            None => request,
        }
    }

    /// The owner and the session of a request.
    pub(super) fn of_claim(claim: SessionId, long: Option<u128>) -> (Self, SessionId) {
        (Self { short: (claim >> INDEX_BITS) as u16, long }, claim & ((1 << INDEX_BITS) - 1))
    }

    pub(super) fn of_nonce(nonce: &[u8]) -> Self {
        let Some(short) = nonce.strip_prefix(MARK).and_then(<[u8]>::first_chunk) else {
            return Self::default();
        };
        let long = nonce.get(SHORT_NONCE..).and_then(|rest| rest.try_into().ok()).map(u128::from_le_bytes);
        Self { short: u16::from_le_bytes(*short), long }
    }

    /// The nonce that the same user and name had before cluster version 6.
    pub(super) fn short_nonce(nonce: &[u8]) -> Option<&[u8]> {
        Self::of_nonce(nonce).long.and(nonce.get(..SHORT_NONCE))
    }

    /// Whether a request of `other` may use a session of this owner.
    pub(super) fn admits(self, other: Self) -> bool {
        self.short == other.short && self.long.zip(other.long).is_none_or(|(ours, theirs)| ours == theirs)
    }
}
