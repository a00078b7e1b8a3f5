//! The idempotency key of a call, and the form in which it travels.
//!
//! A keyed call is a [`Request::Once`] whose session is in a range that no session has. That number holds the key's lifetime,
//! and `seq` and `ack` hold the key's hash. So all layers between the caller and the state treat the call as they treat any
//! other write that is safe to repeat: runs, forwarding, fragments, doors and voids. `session/keys.rs` keeps the replies.
//!
//! ```text
//! session  owner, 16 bits | 0xfffe       | seconds, 32 bits
//!          owner, 16 bits | 0xd | request, 24 bits | seconds, 20 bits      from cluster version 12 on
//! ```
//!
//! The second form has a hash of what identifies the request. That hash only reveals a key that is used for two requests, so it
//! can be short. An older cluster takes the second form for an unknown session, and the clerk then sends the first.

use core::time::Duration;

use bytes::Bytes;

use super::{Program, Request, SessionId};
use crate::time::Micros;

/// The first of the reserved ids. The 16 bits above them are for the [owner](super::Owner::claim).
const RESERVED: SessionId = 0xfffe << 32;

/// The first of the ids that are reserved for keys with the hash of a request.
const MATCHING: SessionId = 0xd << 44;
const REQUEST_BITS: u32 = 24;
const SECONDS_BITS: u32 = 20;

/// The bits of an id that belong to its owner.
const OWNER: SessionId = 0xffff << 48;

/// The usual lifetime of a key, in seconds.
const HOUR: u32 = 3_600;

/// The longest lifetime of a key, in seconds. Without a limit, one mistake could use up the budget for keys for ever.
const WEEK: u32 = 7 * 24 * HOUR;

/// The hash of an idempotency key, with the time for which the cluster remembers it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Key {
    pub(super) hash: u128,
    pub(super) seconds: u32,
    /// The hash of what identifies the request, or `None` if the command does.
    pub(super) request: Option<u32>,
}

impl Key {
    /// Returns the key with this `name`, which is kept for an hour.
    pub fn new(name: &[u8]) -> Self {
        Self { hash: xxhash_rust::xxh3::xxh3_128(name), seconds: HOUR, request: None }
    }

    /// Sets the lifetime, which is rounded up to whole seconds and limited to a week.
    #[must_use]
    pub fn kept_for(self, time: Duration) -> Self {
        Self { seconds: time.as_millis().div_ceil(1_000).clamp(1, WEEK.into()) as u32, ..self }
    }

    /// Lets `request` identify the call in place of its command.
    #[must_use]
    pub fn matching(self, request: &[u8]) -> Self {
        // With the seed, two requests that have one hash under this key have different hashes under the next.
        let hash = xxhash_rust::xxh3::xxh3_64_with_seed(request, self.hash as u64);
        Self { request: Some(hash as u32 % (1 << REQUEST_BITS)), ..self }
    }

    /// Returns the request that runs `command` under this key.
    pub fn request(self, command: Bytes) -> Request {
        let [session, seq, ack] = self.numbers();
        Request::Once { session, seq, ack, command }
    }

    /// Returns the `session`, the `seq` and the `ack` of that request.
    #[inline]
    pub fn numbers(self) -> [u64; 3] {
        [self.session(), self.hash as u64, (self.hash >> 64) as u64]
    }

    fn session(self) -> SessionId {
        let mark = self.request.map_or(RESERVED, |hash| MATCHING | SessionId::from(hash) << SECONDS_BITS);
        mark | SessionId::from(self.seconds)
    }

    /// Returns whether `session` marks a keyed call. Whoever takes ids of sessions from strangers must refuse such an id.
    #[inline]
    pub const fn is_marked(session: SessionId) -> bool {
        session & (0xffff << 32) == RESERVED || session & (0xf << 44) == MATCHING
    }

    /// Returns the key in the numbers of a `Request::Once`, if they have one.
    #[inline]
    pub(crate) fn in_numbers(session: SessionId, seq: u64, ack: u64) -> Option<Self> {
        if !Self::is_marked(session) {
            return None;
        }
        let (seconds, request) = if session & (0xf << 44) == MATCHING {
            (
                session as u32 % (1 << SECONDS_BITS),
                Some((session >> SECONDS_BITS) as u32 % (1 << REQUEST_BITS)),
            )
        } else {
            (session as u32, None)
        };
        Some(Self { hash: u128::from(ack) << 64 | u128::from(seq), seconds: seconds.min(WEEK), request })
    }

    /// Replaces the key of `request` by what `change` makes of it. Returns the old key, or `None` if the request has no key.
    fn change_in(request: &mut Request, change: impl FnOnce(Self) -> Self) -> Option<Self> {
        let Request::Once { session, seq, ack, .. } = request.bare_mut() else { return None };
        let key = Self::in_numbers(*session, *seq, *ack)?;
        *session = *session & OWNER | change(key).session();
        Some(key)
    }

    /// Makes the key of `request`, if it has one, outlast the retries of a call with this `timeout`. Returns for how long the
    /// call may be retried.
    ///
    /// The timeout is added to the lifetime. So a repetition that begins at the end of the lifetime is safe too, and so is the
    /// last attempt of a remote client, which a door's node retries for its own timeout.
    pub(crate) fn outlast_retries(request: &mut Request, timeout: Micros) -> Micros {
        // A caller that never gives up must not keep each key for a week.
        let limited = timeout.min(Micros::from(HOUR) * 1_000_000);
        let added = limited.div_ceil(1_000_000) as u32;
        let old = Self::change_in(request, |key| Self { seconds: (key.seconds + added).min(WEEK), ..key });
        if old.is_some() { limited } else { timeout }
    }

    /// Lets the command of `request` identify it, as a cluster below version 12 needs. Returns whether that is a change.
    pub(crate) fn stop_matching(request: &mut Request) -> bool {
        Self::change_in(request, |key| Self { request: None, ..key }).is_some_and(|old| old.request.is_some())
    }
}

/// Gives a keyed command the bytes that release 0.2.0 would have written, which has no marks of unused fields. A caller of that
/// release may have used the key first.
#[cold]
pub(crate) fn without_marks_if_keyed(mut request: Request, program: Option<Program>) -> Request {
    if let (Request::Once { session, command, .. }, Some(program)) = (request.bare_mut(), program)
        && Key::is_marked(*session)
    {
        (program.each_form)(&command.clone(), &mut |with_all_fields| {
            *command = Bytes::copy_from_slice(with_all_fields);
            true
        });
    }
    request
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::Owner;

    #[test]
    fn key_comes_back_from_its_request_whoever_owns_it() {
        for (time, seconds) in [(Duration::ZERO, 1), (Duration::from_millis(1_001), 2), (Duration::MAX, WEEK)]
        {
            let key = Key::new(b"order 17").kept_for(time);
            let highest = Key { request: Some((1 << REQUEST_BITS) - 1), ..key };
            let ann = Owner::identified(b"ann", 0);
            for (key, owner) in
                [(key, Owner::default()), (key, ann), (key.matching(b"a"), ann), (highest, ann)]
            {
                let Request::Once { session, seq, ack, .. } = key.request(Bytes::new()) else {
                    unreachable!()
                };
                assert_eq!(Key::in_numbers(owner.claim(session), seq, ack), Some(Key { seconds, ..key }));
            }
        }
    }

    /// Release 0.1.9 has given out ids up to a little above 2^47.
    #[test]
    fn no_id_of_a_session_is_marked() {
        assert!(![0, 1, 1 << 45, (1 << 47) + (1 << 40), Owner::EVERY].into_iter().any(Key::is_marked));
    }
}
