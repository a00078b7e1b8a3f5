//! Where the keys of a command are, and what it does with each: Redis's key specifications.

use bytes::Bytes;

use crate::codec::resp::parse_integer;

/// Which arguments of a command are keys. Its name is argument 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyPositions {
    /// The position of the first key, or 0 if there is none.
    pub first: i32,
    /// The position of the last possible key. -1 is the last argument.
    pub last: i32,
    /// The distance between two keys.
    pub step: i32,
    /// Whether the argument before the first key is the number of keys. Other arguments can then
    /// follow the keys.
    pub are_counted: bool,
}

impl KeyPositions {
    /// For a command without keys.
    pub const NONE: Self = Self { first: 0, last: 0, step: 0, are_counted: false };
    /// For a command whose arguments are all keys.
    pub const ALL: Self = Self { first: 1, last: -1, step: 1, are_counted: false };

    pub(crate) const ONE: Self = Self { last: 1, ..Self::ALL };
    pub(crate) const TWO: Self = Self { last: 2, ..Self::ALL };
    pub(crate) const PAIRS: Self = Self { step: 2, ..Self::ALL };
    pub(crate) const COUNTED_PAIRS: Self = Self { first: 2, are_counted: true, ..Self::PAIRS };

    /// The keys in `args`, whose first element is the name of the command.
    pub fn among(self, args: &[Bytes]) -> impl Iterator<Item = &Bytes> + use<'_> {
        let position = |at: i32| match usize::try_from(at) {
            Ok(at) => at,
            Err(_) => args.len().saturating_sub(at.unsigned_abs() as usize),
        };
        let (first, last) = (position(self.first), position(self.last));
        let count = args.get(first.saturating_sub(1)).filter(|_| self.are_counted);
        let most = count.map_or(usize::MAX, |count| {
            parse_integer(count).and_then(|count| usize::try_from(count).ok()).unwrap_or_default()
        });
        let keys = if first == 0 { None } else { args.get(first..) };
        let keys = keys.unwrap_or_default().iter().take((last + 1).saturating_sub(first));
        keys.step_by(position(self.step).max(1)).take(most)
    }
}

/// The rights that a command needs for a key, or that a pattern grants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Permissions {
    pub(crate) read: bool,
    pub(crate) write: bool,
}

impl Permissions {
    pub(crate) const ALL: Self = Self { read: true, write: true };

    pub(crate) fn cover(self, needed: Self) -> bool {
        self.read >= needed.read && self.write >= needed.write
    }
}

/// What a command does with a key. A user needs the right to read (`%R~`) for `access`, and the right to
/// write (`%W~`) for `update`, `insert` and `delete`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyAccess {
    /// Redis's flags, separated by spaces.
    flags: &'static str,
    pub(crate) permissions: Permissions,
}

impl KeyAccess {
    /// Reads only facts about the value, such as its length.
    pub const RO: Self = Self::of("RO", false, false);
    /// Returns the value, or something that is computed from it.
    pub const RO_ACCESS: Self = Self::of("RO access", true, false);
    /// Changes the value, and reveals nothing of it.
    pub const RW_UPDATE: Self = Self::of("RW update", false, true);
    /// Adds to the value, and reveals nothing of it.
    pub const RW_INSERT: Self = Self::of("RW insert", false, true);
    /// Removes a part of the value, and reveals nothing of it.
    pub const RW_DELETE: Self = Self::of("RW delete", false, true);
    /// Changes the value, and reveals it.
    pub const RW_ACCESS_UPDATE: Self = Self::of("RW access update", true, true);
    /// Removes the value or a part of it, and reveals it.
    pub const RW_ACCESS_DELETE: Self = Self::of("RW access delete", true, true);
    /// Replaces the value.
    pub const OW_UPDATE: Self = Self::of("OW update", false, true);
    /// Creates the key if it is missing.
    pub const OW_INSERT: Self = Self::of("OW insert", false, true);
    /// Removes the key.
    pub const RM_DELETE: Self = Self::of("RM delete", false, true);
    /// Adds to the value, and the result depends on it.
    pub(crate) const RW_ACCESS_INSERT: Self = Self::of("RW access insert", true, true);
    /// Reveals the value. Redis may change how it is stored.
    pub(crate) const RW_ACCESS: Self = Self::of("RW access", true, false);
    /// The argument is no key, but cluster clients route by it.
    pub(crate) const NOT_KEY: Self = Self::of("not_key", false, false);

    const fn of(flags: &'static str, read: bool, write: bool) -> Self {
        Self { flags, permissions: Permissions { read, write } }
    }

    pub(crate) fn flags(self) -> impl Iterator<Item = &'static str> {
        self.flags.split(' ')
    }
}

/// Some keys of a command, and how it uses them. A command needs several if it treats its keys differently.
#[derive(Debug, Clone, Copy)]
pub struct KeySpec {
    pub(crate) positions: KeyPositions,
    /// The word that counts as argument 0, and the position from which it is searched.
    pub(crate) keyword: Option<(&'static str, u16)>,
    /// Finds that word where a name before it may be spelled alike.
    find_keyword: Option<FindKeyword>,
    /// The keys are only the first of so many equal parts of the arguments. 0 for all.
    pub(crate) limit: u16,
    pub(crate) access: KeyAccess,
    pub(crate) variable: Option<fn(&[Bytes]) -> KeyAccess>,
    /// It replaces the positions. Redis calls such a specification `unknown`.
    pub(crate) search: Option<Search>,
}

/// Finds an argument whose position only the command's own parser knows.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Search {
    Key(fn(&[Bytes]) -> Option<&Bytes>),
    /// A pattern from which the command makes keys as it runs. So a user needs the rights for all keys.
    Pattern(fn(&[Bytes]) -> Option<KeyPattern<'_>>),
}

type FindKeyword = fn(&[Bytes]) -> Option<usize>;

/// An argument that stands for any keys, and the error for a user who lacks some.
pub(crate) type KeyPattern<'a> = (&'a Bytes, &'static str);

impl KeySpec {
    /// The keys at these positions.
    pub const fn new(positions: KeyPositions, access: KeyAccess) -> Self {
        Self { positions, keyword: None, find_keyword: None, limit: 0, access, variable: None, search: None }
    }

    /// The one key at this position.
    pub const fn at(position: i32, access: KeyAccess) -> Self {
        Self::new(KeyPositions { first: position, last: position, ..KeyPositions::ALL }, access)
    }

    /// Counts the positions from the first `keyword` that stands at position `from` or later. The keys are
    /// the first of `parts` equal parts of the arguments after it: 2 for the `STREAMS` of Redis's XREAD.
    pub const fn after(self, keyword: &'static str, from: u16, parts: u16) -> Self {
        Self { keyword: Some((keyword, from)), limit: if parts > 1 { parts } else { 0 }, ..self }
    }

    /// Lets the command's own parser find the keyword. It returns `None` only for a command that cannot run.
    pub(crate) const fn parsed_by(self, find: FindKeyword) -> Self {
        Self { find_keyword: Some(find), ..self }
    }

    /// Lets the options of a call decide how it uses the keys.
    pub(crate) const fn varying(self, access: fn(&[Bytes]) -> KeyAccess) -> Self {
        Self { variable: Some(access), ..self }
    }

    /// A key or a pattern that `search` finds.
    pub(crate) const fn searched(search: Search, access: KeyAccess) -> Self {
        Self { search: Some(search), ..Self::new(KeyPositions::NONE, access) }
    }

    /// The pattern among `args`, if it describes one.
    pub(crate) fn pattern_among(self, args: &[Bytes]) -> Option<KeyPattern<'_>> {
        if let Some(Search::Pattern(find)) = self.search { find(args) } else { None }
    }

    /// The keys among `args`, each with its use.
    pub(crate) fn among(self, args: &[Bytes]) -> impl Iterator<Item = (&Bytes, KeyAccess)> {
        let access = self.variable.map_or(self.access, |access| access(args));
        let searched = if let Some(Search::Key(find)) = self.search { find(args) } else { None };
        let start = self.keyword.map_or(Some(0), |(keyword, from)| {
            let first =
                || (from.into()..args.len()).find(|&at| args[at].eq_ignore_ascii_case(keyword.as_bytes()));
            self.find_keyword.and_then(|find| find(args)).or_else(first)
        });
        let args = start.and_then(|start| args.get(start..)).unwrap_or_default();
        let most = args.len().saturating_sub(1).checked_div(self.limit.into()).unwrap_or(usize::MAX);
        self.positions.among(args).take(most).chain(searched).map(move |key| (key, access))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_found_after_a_keyword() {
        let keys = |spec: KeySpec, line: &'static str| {
            let args: Vec<_> = line.split(' ').map(Bytes::from).collect();
            spec.among(&args).flat_map(|(key, _)| key.to_vec()).collect::<Vec<_>>()
        };
        let streams = KeySpec::new(KeyPositions::ALL, KeyAccess::RO_ACCESS).after("STREAMS", 1, 2);
        assert_eq!(keys(streams, "xread count 2 streams a b 0 0"), b"ab");
        assert_eq!(keys(streams, "xread count 2 a 0"), b"");
        assert_eq!(keys(streams, "xread streams"), b"");
        let store = KeySpec::at(1, KeyAccess::OW_UPDATE).after("STORE", 2, 1);
        assert_eq!(keys(store, "sort store alpha store b desc"), b"b");
    }
}
