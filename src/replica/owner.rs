//! Binds a session to the user who opened it, from cluster version 4 on. Session ids are log indexes and
//! easy to guess. Without an owner, one user could read the kept replies of another, or use up its numbers.
//!
//! The gateway names the owner within the released requests: at the start of the nonce when a session is
//! opened, and in the highest 16 bits of the id when it is used.

use bytes::Bytes;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use super::SessionId;

/// Begins the nonce of a session that has an owner.
const MARK: &[u8] = b"\xffowned by\xff";

/// The bits of a log index in a session id.
const INDEX_BITS: u32 = 48;

/// A hash of a user's name, or 0 for the default user.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Owner(u16);

impl Owner {
    pub(crate) fn named(name: &[u8]) -> Self {
        Self((xxh3_64(name) as u16).max(1))
    }

    /// The nonce that opens a session of this owner. `unique` stands in for an empty one.
    pub(crate) fn nonce(self, chosen: &[u8], unique: impl FnOnce() -> u128) -> Bytes {
        if self == Self::default() {
            return Bytes::copy_from_slice(chosen);
        }
        let name = if chosen.is_empty() { unique() } else { xxh3_128(chosen) };
        [MARK, &self.0.to_le_bytes(), &name.to_le_bytes()].concat().into()
    }

    /// The id by which this owner uses a session. An id that names an owner already names no session.
    pub(crate) fn claim(self, id: SessionId) -> SessionId {
        if id >> INDEX_BITS == 0 { id | u64::from(self.0) << INDEX_BITS } else { 0 }
    }

    /// The owner and the session of a [`claim`](Self::claim).
    pub(super) fn of_claim(claim: SessionId) -> (Self, SessionId) {
        (Self((claim >> INDEX_BITS) as u16), claim & ((1 << INDEX_BITS) - 1))
    }

    pub(super) fn of_nonce(nonce: &[u8]) -> Self {
        Self(nonce.strip_prefix(MARK).and_then(<[u8]>::first_chunk).map_or(0, |it| u16::from_le_bytes(*it)))
    }
}
