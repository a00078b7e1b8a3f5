//! Binds a session to the user who opened it. Session ids are log indexes, and so are easy to guess. Without an
//! owner, one user could read the stored replies of another user, or use up that user's sequence numbers.
//!
//! An owner is a hash of the user's name and [identity](super::Catalog::identity). The gateway puts the hash
//! into the nonce when it opens a session, and into every request that uses the session. The hash has a short
//! form and a long form:
//!
//! | from cluster version | hash | position in the nonce | position in a request |
//! | --- | --- | --- | --- |
//! | 4 | 16 bits | after `MARK`, and before a hash of the client's nonce | the highest bits of the session id |
//! | 6 | 128 more bits | at the end | [`Signed`] |
//!
//! The long hashes are compared only if both the session and the request have one, so sessions survive the
//! upgrade to version 6.

use alloc::boxed::Box;

use bytes::Bytes;
use xxhash_rust::xxh3::{xxh3_64_with_seed, xxh3_128, xxh3_128_with_seed};

use super::{Request, SessionId, Signed};
use crate::raft::LogIndex;

/// The prefix that marks the nonce of a session that has an owner.
const MARK: &[u8] = b"\xffowned by\xff";
/// The length of an owned session's nonce without the 128-bit owner hash: the prefix, the 16-bit owner hash,
/// and a hash of the client's nonce.
const SHORT_NONCE: usize = MARK.len() + 2 + 16;
/// The number of low bits of a session id that hold the log index. The remaining 16 bits hold the short owner
/// hash.
const INDEX_BITS: u32 = 48;

/// The user who owns a session, as a 16-bit hash and, from cluster version 6 on, a 128-bit hash.
/// `Owner::default()` stands for the default user.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Owner {
    short: u16,
    long: Option<u128>,
}

impl Owner {
    /// The special owner used for an administrator, who may close the sessions of any user.
    pub const ANYBODY: Self = Self { short: 0, long: Some(0) };

    /// A wildcard session id. A request to close it closes all sessions of the request's owner.
    pub const EVERY: SessionId = (1 << INDEX_BITS) - 1;

    /// Returns the 16-bit owner hash, by which sessions are counted per user. Every owner has this hash in all
    /// cluster versions, but different users may collide on it.
    pub(super) fn group(self) -> u16 {
        self.short
    }

    /// Returns the owner for the user `name` before cluster version 6, with only the 16-bit hash.
    pub fn named(name: &[u8]) -> Self {
        Self { long: None, ..Self::identified(name, 0) }
    }

    /// Returns the owner for the user `name` from cluster version 6 on, with both hashes. `identity`
    /// distinguishes the user from a deleted user of the same name.
    pub fn identified(name: &[u8], identity: LogIndex) -> Self {
        let long = Some(xxh3_128_with_seed(name, identity));
        Self { short: (xxh3_64_with_seed(name, identity) as u16).max(1), long }
    }

    /// Builds the nonce that opens a session for this owner, from the nonce `chosen` by the client. The default
    /// user's nonce is passed through unchanged.
    ///
    /// An empty `chosen` asks for a new session each time, so it is replaced by a value from `unique`.
    pub fn nonce(self, chosen: &[u8], unique: impl FnOnce() -> u128) -> Bytes {
        if self == Self::default() {
            return Bytes::copy_from_slice(chosen);
        }
        let name = if chosen.is_empty() { unique() } else { xxh3_128(chosen) };
        let mut nonce = [MARK, &self.short.to_le_bytes(), &name.to_le_bytes()].concat();
        nonce.extend(self.long.into_iter().flat_map(u128::to_le_bytes));
        nonce.into()
    }

    /// Returns the session id `id` with this owner's 16-bit hash in its highest bits, for use in a request.
    ///
    /// If those bits are already set, returns 0, which matches no session. A client therefore cannot forge the
    /// hash of another user.
    pub fn claim(self, id: SessionId) -> SessionId {
        if id >> INDEX_BITS == 0 { id | u64::from(self.short) << INDEX_BITS } else { 0 }
    }

    /// Attaches the 128-bit owner hash, if there is one, to a request whose session id came from
    /// [`claim`](Self::claim).
    pub fn sign(self, request: Request) -> Request {
        match self.long {
            Some(owner) => Request::Signed(Box::new(Signed { owner: Some(owner), origin: None, request })),
            None => request,
        }
    }

    /// Splits the session id of a request into the owner and the plain session id. `long` is the request's
    /// 128-bit owner hash, if it has one.
    #[inline]
    pub(super) fn of_claim(claim: SessionId, long: Option<u128>) -> (Self, SessionId) {
        (Self { short: (claim >> INDEX_BITS) as u16, long }, claim & ((1 << INDEX_BITS) - 1))
    }

    /// Extracts the owner from a session's nonce. A nonce without the `MARK` prefix belongs to the default
    /// user.
    #[inline]
    pub(super) fn of_nonce(nonce: &[u8]) -> Self {
        let Some(short) = nonce.strip_prefix(MARK).and_then(<[u8]>::first_chunk) else {
            return Self::default();
        };
        let long = nonce.get(SHORT_NONCE..).and_then(|rest| rest.try_into().ok()).map(u128::from_le_bytes);
        Self { short: u16::from_le_bytes(*short), long }
    }

    /// Strips the 128-bit owner hash from `nonce`, which yields the nonce that the same client would have had
    /// before cluster version 6. Returns `None` if `nonce` has no such hash.
    pub(super) fn short_nonce(nonce: &[u8]) -> Option<&[u8]> {
        Self::of_nonce(nonce).long.and(nonce.get(..SHORT_NONCE))
    }

    /// Returns whether a request from `other` may use a session of this owner. The 128-bit hashes are compared
    /// only if both sides have one.
    #[inline]
    pub(super) fn admits(self, other: Self) -> bool {
        self.short == other.short && self.long.zip(other.long).is_none_or(|(ours, theirs)| ours == theirs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_user_keeps_its_nonce_and_each_other_user_gets_its_own() {
        assert_eq!(Owner::default().nonce(b"n", || 7), "n");
        for owner in [Owner::named(b"ann"), Owner::identified(b"ann", 3)] {
            assert_eq!(Owner::of_nonce(&owner.nonce(b"n", || 7)), owner);
            assert_eq!(owner.nonce(b"n", || 7), owner.nonce(b"n", || 8));
            assert_ne!(owner.nonce(b"", || 7), owner.nonce(b"", || 8));
        }
    }

    #[test]
    fn no_user_gets_the_short_hash_of_the_default_user() {
        let identity = (0..u64::MAX).find(|it| xxh3_64_with_seed(b"ann", *it) as u16 == 0).unwrap();
        assert!(!Owner::identified(b"ann", identity).admits(Owner::default()));
    }
}
