//! Messages and keyspace events. They are no part of the state, and are made only while somebody listens.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use crate::pubsub::{Message, Scope, Topic};

/// The letters of `notify-keyspace-events`, in the order in which Redis shows them.
const LETTERS: &[u8] = b"g$lshzxetdnKEm";

/// A set of those letters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Classes(u16);

impl Classes {
    pub(in crate::kv) const GENERIC: Self = Self::of(b'g');
    pub(in crate::kv) const STRING: Self = Self::of(b'$');
    pub(in crate::kv) const EXPIRED: Self = Self::of(b'x');
    pub(in crate::kv) const EVICTED: Self = Self::of(b'e');
    pub(in crate::kv) const NEW: Self = Self::of(b'n');
    const KEYSPACE: Self = Self::of(b'K');
    const KEYEVENT: Self = Self::of(b'E');
    /// What `A` stands for.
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

    fn contain(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }
}

/// What a store has published since it was asked.
#[derive(Debug, Default)]
pub(in crate::kv) struct Events {
    pub(in crate::kv) is_heard: bool,
    /// Empty while nobody listens.
    pub(in crate::kv) classes: Classes,
    pub(in crate::kv) messages: Vec<Message>,
}

impl Events {
    pub(in crate::kv) fn are_on(&self) -> bool {
        self.classes.0 != 0
    }

    #[inline]
    pub(in crate::kv) fn notify(&mut self, class: Classes, event: &str, key: &[u8]) {
        if self.classes.contain(class) {
            self.announce(event.as_bytes(), key);
        }
    }

    #[cold]
    fn announce(&mut self, event: &[u8], key: &[u8]) {
        if self.classes.contain(Classes::KEYSPACE) {
            self.publish(Scope::Channel, &[b"__keyspace@0__:", key].concat(), event);
        }
        if self.classes.contain(Classes::KEYEVENT) {
            self.publish(Scope::Channel, &[b"__keyevent@0__:", event].concat(), key);
        }
    }

    pub(in crate::kv) fn publish(&mut self, scope: Scope, channel: &[u8], payload: &[u8]) {
        if self.is_heard {
            self.messages.push(Message {
                channel: Topic::new(scope, channel),
                payload: Bytes::copy_from_slice(payload),
            });
        }
    }
}
