//! What a command does with each of its keys, for the ACL rules `%R~` and `%W~`.

use bytes::Bytes;

use super::info::CommandInfo;

/// The rights that a command needs for a key, or that a pattern grants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Rights {
    pub(crate) read: bool,
    pub(crate) write: bool,
}

impl Rights {
    pub(crate) const ALL: Self = Self { read: true, write: true };

    pub(crate) fn cover(self, needed: Self) -> bool {
        self.read >= needed.read && self.write >= needed.write
    }
}

/// How a command uses its keys, by the key specifications of Redis.
#[derive(Debug, Clone, Copy)]
pub(crate) enum KeyUse {
    /// It reveals their values, and changes them if it is a write.
    Value,
    /// It reveals no value, and changes them if it is a write.
    Blind,
    /// Like `Blind`, unless an option from this position on returns or compares the value.
    BlindWithoutOptions(usize),
    /// It reads the first key and writes the second.
    Copy,
    /// Like `Copy`, and it removes the first key.
    Move,
}

impl CommandInfo {
    /// The keys among `args`, with the rights that the command needs for each.
    pub(crate) fn keys_with_rights<'a>(
        &self,
        args: &'a [Bytes],
    ) -> impl Iterator<Item = (&'a Bytes, Rights)> {
        let reveals = |option: &Bytes| {
            ["get", "ifeq", "ifne"].iter().any(|name| option.eq_ignore_ascii_case(name.as_bytes()))
        };
        let write = self.flags.contains(&"write");
        self.keys.among(args).enumerate().map(move |(nth, key)| {
            let (read, write) = match self.key_use {
                KeyUse::Value => (true, write),
                KeyUse::Blind => (false, write),
                KeyUse::BlindWithoutOptions(from) => (args.iter().skip(from).any(reveals), write),
                KeyUse::Copy => (nth == 0, nth > 0),
                KeyUse::Move => (nth == 0, true),
            };
            (key, Rights { read, write })
        })
    }
}
