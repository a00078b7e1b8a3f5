//! The replies to [keyed calls](crate::replica::Key), which outlive the processes that have made them. They exist from cluster
//! version 11 on.
//!
//! A key is stored in the form of a session with one reply, so snapshots, backups and databases need no other record for it.
//! Its id is above those of all sessions. Its nonce has the owner, the key and the command, each as a hash of 16 bytes.
//!
//! A release may add a field to a command, so from cluster version 12 on, the lower half of the command's hash leaves the unused
//! fields out. The upper half has all fields. A repetition must match either half, in any of its forms.
//!
//! No key is dropped before its time, because its command could then run twice. At the budget, new keys are refused instead.

use alloc::sync::Arc;

use xxhash_rust::xxh3::xxh3_128;

use super::{Admission, EXPIRED_PER_ENTRY, KeptReply, Limits, Session, Sessions};
use crate::budget::KEY_BYTES;
use crate::cow_map::CowMap;
use crate::raft::LogIndex;
use crate::replica::program::EachForm;
use crate::replica::{Key, SessionError, SessionId};
use crate::time::Millis;

/// The id of a key is this number plus the index of the entry that has first used it.
const FIRST_ID: SessionId = 1 << 62;

/// The bytes that a key counts against the budget, beside its reply.
const OVERHEAD: u64 = 384;

/// The owner and the hash of a key.
type Name = (u128, u128);

/// The lower half of a command's hash.
const LOWER: u128 = u64::MAX as u128;

/// A keyed command, with the function that gives its forms.
#[derive(Clone, Copy)]
pub(in crate::replica) struct KeyedCommand<'a>(
    pub(in crate::replica) &'a [u8],
    pub(in crate::replica) Option<EachForm>,
);

impl KeyedCommand<'_> {
    fn each_hash(self, mut is_last: impl FnMut(u128) -> bool) {
        match self {
            Self(bytes, Some(each_form)) => each_form(bytes, &mut |form| is_last(xxh3_128(form))),
            Self(bytes, None) => _ = is_last(xxh3_128(bytes)),
        }
    }

    fn hash(self) -> u128 {
        let (mut with_all, mut without_unused) = (None, 0);
        self.each_hash(|hash| {
            without_unused = hash;
            let is_second = with_all.is_some();
            with_all.get_or_insert(hash);
            is_second
        });
        with_all.unwrap_or(0) & !LOWER | without_unused & LOWER
    }

    fn matches(self, stored: u128) -> bool {
        // A void leaves a long command out, so nobody knows which command has panicked under that key.
        let mut is_same = stored == xxh3_128(&[]);
        self.each_hash(|hash| {
            is_same |= (hash ^ stored) & LOWER == 0 || (hash ^ stored) & !LOWER == 0;
            is_same
        });
        is_same
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Keys {
    pub(super) records: CowMap<SessionId, Arc<Session>>,
    by_name: CowMap<Name, SessionId>,
    by_due: CowMap<(Millis, SessionId), ()>,
    /// The bytes that the keys of each owner count, and those of all keys.
    shares: CowMap<u128, u64>,
    bytes: u64,
}

/// Returns whether the stored session with this `id` is a key.
pub(in crate::replica) const fn is_key(id: SessionId) -> bool {
    id >= FIRST_ID
}

/// Returns the name of the key in `record`, and the hash of its command.
fn parse(record: &Session) -> Option<(Name, u128)> {
    let ([owner, key, command], []) = record.nonce.as_chunks() else { return None };
    let [owner, key, command] = [*owner, *key, *command].map(u128::from_le_bytes);
    (record.replies.len() == 1).then_some(((owner, key), command))
}

impl Keys {
    /// Returns whether `owner` may use another key. The last quarter of the budget is for owners who have less than a
    /// hundredth of it, so that one user cannot keep the others out.
    fn has_room(&self, owner: u128) -> bool {
        let is_modest = self.shares.get(&owner).is_none_or(|share| *share < KEY_BYTES / 100);
        self.bytes < if is_modest { KEY_BYTES } else { KEY_BYTES / 4 * 3 }
    }

    /// Adds `record`. Returns `false` if it is malformed, or if its id or its name is taken.
    pub(super) fn insert(&mut self, id: SessionId, record: Session) -> bool {
        let Some((name, _)) = parse(&record) else { return false };
        if self.records.contains_key(&id) || self.by_name.contains_key(&name) {
            return false;
        }
        let bytes = OVERHEAD + record.kept_bytes;
        self.bytes += bytes;
        self.shares.insert(name.0, self.shares.get(&name.0).map_or(bytes, |share| share + bytes));
        self.by_name.insert(name, id);
        self.by_due.insert((record.due(), id), ());
        self.records.insert(id, Arc::new(record));
        true
    }

    /// Removes the oldest key if it has expired by `now`, and returns its id.
    fn pop_expired(&mut self, now: Millis) -> Option<SessionId> {
        let &(place @ (_, id), ()) = self.by_due.first().filter(|((due, _), ())| *due < now)?;
        self.by_due.remove(&place);
        let record = self.records.remove(&id)?;
        let (name, bytes) = (parse(&record)?.0, OVERHEAD + record.kept_bytes);
        self.by_name.remove(&name);
        self.bytes -= bytes;
        if let Some(share) = self.shares.remove(&name.0).filter(|share| *share > bytes) {
            self.shares.insert(name.0, share - bytes);
        }
        Some(id)
    }

    /// Returns the answer to `command` if its key has been used before.
    fn recall(&self, name: Name, command: KeyedCommand<'_>) -> Option<Admission> {
        let record = self.records.get(self.by_name.get(&name)?)?;
        Some(if command.matches(parse(record)?.1) {
            Admission::Ran(record.replies.first()?.1.to_bytes())
        } else {
            Admission::Refused(SessionError::KeyReused)
        })
    }
}

impl Sessions {
    /// Calls `run` for the `command` at `index` unless `owner` has used its `key` before, and keeps the reply.
    #[cold]
    pub(in crate::replica) fn submit_keyed<'a>(
        &mut self,
        (owner, key): (u128, Key),
        command: KeyedCommand<'_>,
        (index, now): (LogIndex, Millis),
        run: impl FnOnce() -> &'a [u8],
    ) -> Admission {
        if let Some(answer) = self.keys.recall((owner, key.hash), command) {
            return answer;
        } else if !self.keys.has_room(owner) {
            return Admission::Refused(SessionError::KeysFull);
        }
        let reply = run();
        let record = Session {
            limits: Limits { window: 1, reply_bytes: 0, ttl_ms: 1_000 * Millis::from(key.seconds) },
            nonce: [owner, key.hash, command.hash()].map(u128::to_le_bytes).as_flattened().into(),
            floor: 0,
            used_ms: now,
            replies: [(0, KeptReply::new(reply))].into(),
            kept_bytes: reply.len() as u64,
        };
        let id = FIRST_ID + index % FIRST_ID;
        self.keys.insert(id, record);
        self.note_change(id);
        Admission::Run
    }

    /// Removes some of the keys that have expired by `now`. A key counts until it is removed.
    #[inline]
    pub(super) fn expire_keys(&mut self, now: Millis) {
        for _ in 0..EXPIRED_PER_ENTRY {
            let Some(id) = self.keys.pop_expired(now) else { return };
            self.note_change(id);
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;
    use core::time::Duration;

    use super::*;

    const ANN: u128 = 1;
    const BOB: u128 = 2;

    /// Makes a call at the index and the time `at`, under a key that is kept for a second.
    fn call(sessions: &mut Sessions, owner: u128, name: u64, command: &[u8], at: u64) -> Admission {
        sessions.expire(at);
        let key = Key::new(&name.to_le_bytes()).kept_for(Duration::from_secs(1));
        sessions.submit_keyed((owner, key), KeyedCommand(command, None), (at, at), || b"reply")
    }

    #[test]
    fn key_gives_its_reply_to_the_same_user_and_command_until_it_expires() {
        let mut sessions = Sessions::default();
        assert_eq!(call(&mut sessions, ANN, 7, b"a", 1), Admission::Run);
        assert_eq!(call(&mut sessions, BOB, 7, b"b", 2), Admission::Run);
        assert_eq!(call(&mut sessions, ANN, 7, b"b", 3), Admission::Refused(SessionError::KeyReused));
        assert_eq!(call(&mut sessions, ANN, 7, b"a", 1_001), Admission::Ran("reply".into()));
        assert_eq!(call(&mut sessions, ANN, 7, b"b", 1_002), Admission::Run);
        assert_eq!((sessions.len(), sessions.records()), (0, 2));
        sessions.expire(2_003);
        assert_eq!(sessions, Sessions::default());
    }

    #[test]
    fn one_user_leaves_a_quarter_of_the_budget_to_the_others() {
        let (mut sessions, mut indexes) = (Sessions::default(), 1..);
        let reply = vec![0; (1 << 20) - OVERHEAD as usize];
        let mut fill = |owner| {
            let mut call = |index: u64| {
                let key = Key::new(&index.to_le_bytes());
                sessions.submit_keyed((owner, key), KeyedCommand(b"a", None), (index, 0), || &reply)
            };
            indexes.by_ref().take_while(|index| call(*index) == Admission::Run).count()
        };
        assert_eq!([fill(ANN), fill(BOB), fill(ANN)], [192, 3, 0]);
        assert_eq!((3..40).map(fill).sum::<usize>(), 256 - 192 - 3);
        let refusal = sessions
            .submit_keyed((99, Key::new(b"")), KeyedCommand(b"a", None), (999, 0), || panic!("it runs"));
        assert_eq!(refusal, Admission::Refused(SessionError::KeysFull));
    }

    #[test]
    fn database_learns_of_each_new_and_each_expired_key() {
        let mut sessions = Sessions::default();
        sessions.track_changes();
        let changes =
            |it: &mut Sessions| Vec::from_iter(it.take_changes().map(|(id, it)| (id, it.is_some())));
        call(&mut sessions, ANN, 7, b"a", 5);
        assert_eq!(changes(&mut sessions), [(FIRST_ID + 5, true)]);
        sessions.expire(1_006);
        assert_eq!(changes(&mut sessions), [(FIRST_ID + 5, false)]);
    }
}
