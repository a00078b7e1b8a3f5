//! Collects published messages and keyspace events while log entries are applied.
//!
//! Neither is replicated state, and a node creates them only while it has listeners. The same events tell
//! blocked commands and client-side caches which keys have changed.

use alloc::string::String;
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;

use crate::kv::number::Decimal;
use crate::kv::store::access::database::DbIndex;
use crate::redis::pubsub::{Message, Scope, Topic};

/// The letters of `notify-keyspace-events`, in the order in which Redis shows them.
const LETTERS: &[u8] = b"g$lshzxetdnKEm";

/// The maximum total size of the recorded changed keys, in bytes. Beyond it, the store stops recording and
/// reports that all keys have changed.
const MAX_CHANGED_BYTES: usize = 1 << 20;

/// The maximum number of keys that are recorded for invalidating client-side caches. Beyond it, the store
/// invalidates all keys.
const MAX_INVALIDATED: usize = 32 << 10;

/// A set of keyspace event classes, with one bit for each letter of `notify-keyspace-events`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Classes(u16);

impl Classes {
    pub(crate) const GENERIC: Self = Self::of(b'g');
    pub(crate) const STRING: Self = Self::of(b'$');
    pub(crate) const LIST: Self = Self::of(b'l');
    pub(crate) const SET: Self = Self::of(b's');
    pub(crate) const HASH: Self = Self::of(b'h');
    pub(crate) const SORTED_SET: Self = Self::of(b'z');
    pub(crate) const STREAM: Self = Self::of(b't');
    pub(crate) const EXPIRED: Self = Self::of(b'x');
    pub(crate) const EVICTED: Self = Self::of(b'e');
    pub(crate) const NEW: Self = Self::of(b'n');
    const KEYSPACE: Self = Self::of(b'K');
    const KEYEVENT: Self = Self::of(b'E');
    /// The classes that the letter `A` stands for in `notify-keyspace-events`.
    const ALL: Self = Self(Self::NEW.0 - 1);

    const fn of(letter: u8) -> Self {
        let mut at = 0;
        while LETTERS[at] != letter {
            at += 1;
        }
        Self(1 << at)
    }

    pub(crate) fn parse(letters: &[u8]) -> Option<Self> {
        letters.iter().try_fold(Self(0), |all, &letter| match letter {
            b'A' => Some(Self(all.0 | Self::ALL.0)),
            _ => LETTERS.contains(&letter).then(|| Self(all.0 | Self::of(letter).0)),
        })
    }

    pub(crate) fn text(self) -> String {
        let (all, rest) =
            if self.contain(Self::ALL) { ("A", Self(self.0 & !Self::ALL.0)) } else { ("", self) };
        all.chars()
            .chain(LETTERS.iter().filter(|it| rest.contain(Self::of(**it))).map(|it| char::from(*it)))
            .collect()
    }

    /// Returns the most messages that the write `command` causes for one of its keys. For example, `SET k v EX 9` can
    /// cause `new`, `set` and `expire`, each on two channels.
    pub(in crate::kv) fn messages_for_key(self, command: &str) -> usize {
        let has = |any: Self| usize::from(self.0 & any.0 != 0);
        let types = Self(Self::ALL.0 & !(Self::GENERIC.0 | Self::EXPIRED.0 | Self::EVICTED.0));
        let events = match command {
            "DEL" | "UNLINK" => has(Self::GENERIC),
            "MSET" | "MSETNX" => has(Self::NEW) + has(Self::STRING),
            _ => has(Self::NEW) + has(types) + has(Self::GENERIC),
        };
        events * (has(Self::KEYSPACE) + has(Self::KEYEVENT))
    }

    fn contain(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }
}

/// The messages and key changes that the store has produced since the replica last took them.
#[derive(Debug, Default)]
pub(crate) struct Events {
    pub(crate) has_listeners: bool,
    /// The classes of keyspace events to publish. The set is empty while there are no listeners.
    classes: Classes,
    /// The classes of events that must be processed: `classes`, plus all classes of writes while changed keys
    /// are recorded for blocked commands or client-side caches.
    wanted: Classes,
    pub(crate) messages: Vec<Message>,
    pub(crate) tally: Tally,
    /// The limit for the memory of `messages`, in bytes. The message that crosses it is still kept, so that a single
    /// long message is never dropped.
    pub(crate) most_bytes: Option<usize>,
    changes: Option<Changes>,
    /// The keys to invalidate in client-side caches, in the form that
    /// [`take_invalidated`](crate::replica::StateMachine::take_invalidated) reports. `None` while invalidations
    /// are not recorded.
    pub(crate) invalidated: Option<Vec<(Option<Bytes>, bool)>>,
}

/// The memory that the collected messages take, and whether a message was dropped because of it.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Tally {
    bytes: usize,
    pub(crate) has_gap: bool,
}

/// The keys that have changed, recorded so that the leader can wake the commands that block on them.
#[derive(Debug, Default)]
struct Changes {
    /// The changed keys, concatenated. Each is a database byte followed by the key, and `lengths` has the
    /// length of each.
    topics: Vec<u8>,
    lengths: Vec<usize>,
    /// Whether all keys must be treated as changed, for example after a flush.
    are_all: bool,
}

impl Events {
    pub(crate) fn are_on(&self) -> bool {
        self.classes.0 != 0
    }

    pub(crate) fn publish_only(&mut self, classes: Classes) {
        self.classes = classes;
        self.keep_changes(self.changes.is_some());
    }

    pub(crate) fn keep_changes(&mut self, keeps: bool) {
        self.changes = keeps.then(|| self.changes.take().unwrap_or_default());
        self.wanted =
            Classes(self.classes.0 | if keeps || self.invalidated.is_some() { Classes::ALL.0 } else { 0 });
    }

    pub(crate) fn keep_invalidated(&mut self, keeps: bool) {
        self.invalidated = keeps.then(|| self.invalidated.take().unwrap_or_default());
        self.keep_changes(self.changes.is_some());
    }

    pub(crate) fn take_changes(&mut self, visit: &mut dyn FnMut(Option<&[u8]>)) {
        let Some(changes) = &mut self.changes else { return };
        if mem::take(&mut changes.are_all) {
            visit(None);
        }
        let mut topics = &changes.topics[..];
        changes.lengths.drain(..).for_each(|len| visit(topics.split_off(..len)));
        changes.topics.clear();
    }

    /// Reports all keys as changed, to blocked commands and to client-side caches. This is needed for changes
    /// that have no per-key events, such as FLUSHDB and SWAPDB.
    pub(in crate::kv) fn change_all(&mut self) {
        self.invalidated.iter_mut().for_each(|all| all.push((None, false)));
        self.changes.iter_mut().for_each(|changes| changes.are_all = true);
    }

    #[inline]
    pub(in crate::kv::store) fn notify(&mut self, db: DbIndex, class: Classes, event: &str, key: &[u8]) {
        if self.wanted.contain(class) {
            self.announce(db, class, event.as_bytes(), key);
        }
    }

    #[cold]
    fn announce(&mut self, db: DbIndex, class: Classes, event: &[u8], key: &[u8]) {
        if let Some(changes) = self.changes.as_mut().filter(|changes| !changes.are_all) {
            changes.topics.push(db.get() as u8);
            changes.topics.extend_from_slice(key);
            changes.lengths.push(1 + key.len());
            changes.are_all = changes.topics.len() > MAX_CHANGED_BYTES;
        }
        if let Some(all) = self.invalidated.as_mut().filter(|all| all.len() <= MAX_INVALIDATED) {
            all.push((
                (all.len() < MAX_INVALIDATED).then(|| Bytes::copy_from_slice(key)),
                !matches!(event, b"expired" | b"hexpired" | b"evicted"),
            ));
        }
        if !self.classes.contain(class) {
            return;
        }
        let db = Decimal::unsigned(db.get() as u64);
        if self.classes.contain(Classes::KEYSPACE) {
            self.publish(Scope::Channel, &[b"__keyspace@", db.as_bytes(), b"__:", key].concat(), event);
        }
        if self.classes.contain(Classes::KEYEVENT) {
            self.publish(Scope::Channel, &[b"__keyevent@", db.as_bytes(), b"__:", event].concat(), key);
        }
    }

    pub(crate) fn publish(&mut self, scope: Scope, channel: &[u8], payload: &[u8]) {
        if !self.has_listeners {
            return;
        }
        self.tally.has_gap |= self.messages.len() > crate::budget::MESSAGES_OF_ENTRY
            || self.most_bytes.is_some_and(|most| self.tally.bytes > most);
        if !self.tally.has_gap {
            let message =
                Message { channel: Topic::new(scope, channel), payload: Bytes::copy_from_slice(payload) };
            self.tally.bytes += message.memory();
            self.messages.push(message);
        }
    }
}
