//! The idempotency key of a call, and the form in which it travels.
//!
//! A keyed call is a [`Request::Once`] whose session is in a range that no session has. That number holds the key's lifetime,
//! and `seq` and `ack` hold the key's hash. So all layers between the caller and the state treat the call as they treat any
//! other write that is safe to repeat: batches, forwarding, fragments, doors and voids. `session/keys.rs` keeps the replies.

use core::time::Duration;

use bytes::Bytes;

use super::{Program, Request, SessionId};

/// The first of the reserved ids. The 16 bits above them are for the [owner](super::Owner::claim).
const RESERVED: SessionId = 0xfffe << 32;

/// The usual lifetime of a key, in seconds.
const HOUR: u32 = 3_600;

/// The longest lifetime of a key, in seconds. Without a limit, one mistake could use up the budget for keys for ever.
const WEEK: u32 = 7 * 24 * HOUR;

/// The hash of an idempotency key, with the time for which the cluster remembers it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Key {
    pub(super) hash: u128,
    pub(super) seconds: u32,
}

impl Key {
    /// Returns the key with this `name`, which is kept for an hour.
    pub fn new(name: &[u8]) -> Self {
        Self { hash: xxhash_rust::xxh3::xxh3_128(name), seconds: HOUR }
    }

    /// Sets the lifetime, which is rounded up to whole seconds and limited to a week.
    #[must_use]
    pub fn kept_for(self, time: Duration) -> Self {
        Self { seconds: time.as_millis().div_ceil(1_000).clamp(1, WEEK.into()) as u32, ..self }
    }

    /// Returns the request that runs `command` under this key.
    pub fn request(self, command: Bytes) -> Request {
        let session = RESERVED | SessionId::from(self.seconds);
        Request::Once { session, seq: self.hash as u64, ack: (self.hash >> 64) as u64, command }
    }

    /// Returns whether `session` marks a keyed call. Whoever takes ids of sessions from strangers must refuse such an id.
    #[inline]
    pub const fn is_marked(session: SessionId) -> bool {
        session & (0xffff << 32) == RESERVED
    }

    /// Returns the key in the numbers of a `Request::Once`, if they have one.
    #[inline]
    pub(crate) fn in_numbers(session: SessionId, seq: u64, ack: u64) -> Option<Self> {
        let hash = u128::from(ack) << 64 | u128::from(seq);
        Self::is_marked(session).then(|| Self { hash, seconds: (session as u32).min(WEEK) })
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
            let Request::Once { session, seq, ack, .. } = key.request(Bytes::new()) else { unreachable!() };
            for owner in [Owner::default(), Owner::identified(b"ann", 0)] {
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
