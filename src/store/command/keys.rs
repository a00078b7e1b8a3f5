//! Redis's key specifications, which describe which arguments of a command are keys and how the command
//! accesses each key. ACL checks, hash slot checks and COMMAND GETKEYS use them.

use bytes::Bytes;

use crate::redis::resp::parse_integer;

/// The positions of the keys among a command's arguments. Position 0 is the command's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyPositions {
    /// The position of the first key, or 0 if there is none.
    pub first: i32,
    /// The position of the last argument that can be a key. -1 means the last argument of the command.
    pub last: i32,
    /// The distance between consecutive keys: for example, 2 for the key-value pairs of MSET.
    pub step: i32,
    /// Whether the argument before the first key is the number of keys. Other arguments can then
    /// follow the keys.
    pub are_counted: bool,
}

impl KeyPositions {
    /// The key positions of a command that has no keys.
    pub const NONE: Self = Self { first: 0, last: 0, step: 0, are_counted: false };
    /// The key positions of a command whose arguments are all keys.
    pub const ALL: Self = Self { first: 1, last: -1, step: 1, are_counted: false };

    pub(crate) const ONE: Self = Self { last: 1, ..Self::ALL };
    pub(crate) const TWO: Self = Self { last: 2, ..Self::ALL };
    pub(crate) const PAIRS: Self = Self { step: 2, ..Self::ALL };
    pub(crate) const COUNTED_PAIRS: Self = Self { first: 2, are_counted: true, ..Self::PAIRS };

    /// Returns the keys in `args`, whose first element is the command's name.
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

/// The read and write permissions that a command needs for a key, or that an ACL key pattern grants.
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

/// How a command accesses a key, expressed as the flags of a Redis key specification. The flag `access`
/// requires the user's read permission (`%R~`). The flags `update`, `insert` and `delete` require the write
/// permission (`%W~`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyAccess {
    /// The flags as Redis names them, separated by spaces: for example, `RW access update`.
    flags: &'static str,
    pub(crate) permissions: Permissions,
}

impl KeyAccess {
    /// The command reads only metadata of the value, such as its length.
    pub const RO: Self = Self::of("RO", false, false);
    /// The command returns the value, or a result that is computed from it.
    pub const RO_ACCESS: Self = Self::of("RO access", true, false);
    /// The command modifies the value without returning any of it.
    pub const RW_UPDATE: Self = Self::of("RW update", false, true);
    /// The command adds to the value without returning any of it.
    pub const RW_INSERT: Self = Self::of("RW insert", false, true);
    /// The command removes a part of the value without returning any of it.
    pub const RW_DELETE: Self = Self::of("RW delete", false, true);
    /// The command modifies the value and returns data from it.
    pub const RW_ACCESS_UPDATE: Self = Self::of("RW access update", true, true);
    /// The command removes the value or a part of it, and returns the removed data.
    pub const RW_ACCESS_DELETE: Self = Self::of("RW access delete", true, true);
    /// The command overwrites the value.
    pub const OW_UPDATE: Self = Self::of("OW update", false, true);
    /// The command creates the key if it does not exist.
    pub const OW_INSERT: Self = Self::of("OW insert", false, true);
    /// The command deletes the key.
    pub const RM_DELETE: Self = Self::of("RM delete", false, true);
    /// The command adds to the value, and the result depends on the existing value, as for the destination of
    /// PFMERGE.
    pub(crate) const RW_ACCESS_INSERT: Self = Self::of("RW access insert", true, true);
    /// The command returns data from the value, and in Redis may change its internal representation, as PFCOUNT
    /// does.
    pub(crate) const RW_ACCESS: Self = Self::of("RW access", true, false);
    /// The argument is not a key, but cluster clients route by it as if it were. Shard channels are such
    /// arguments.
    pub(crate) const NOT_KEY: Self = Self::of("not_key", false, false);

    const fn of(flags: &'static str, read: bool, write: bool) -> Self {
        Self { flags, permissions: Permissions { read, write } }
    }

    pub(crate) fn flags(self) -> impl Iterator<Item = &'static str> {
        self.flags.split(' ')
    }
}

/// A key specification: locates some keys of a command, and says how the command accesses them. A command that
/// accesses its keys in different ways has several specifications.
#[derive(Debug, Clone, Copy)]
pub struct KeySpec {
    pub(crate) positions: KeyPositions,
    /// The keyword after which the keys follow, and the position at which the search for it starts. `positions`
    /// then counts the keyword as argument 0.
    pub(crate) keyword: Option<(&'static str, u16)>,
    /// A custom search for `keyword`, for commands in which an earlier argument, such as a consumer name, may
    /// be spelled like the keyword.
    find_keyword: Option<FindKeyword>,
    /// If not 0, the arguments after the keyword are split into `limit` equal parts, and only the first part
    /// contains keys. XREAD uses 2, because its keys are followed by as many ids.
    pub(crate) limit: u16,
    pub(crate) access: KeyAccess,
    pub(crate) variable: Option<fn(&[Bytes]) -> KeyAccess>,
    /// A custom search that is used instead of `positions`. Redis reports such a key specification as
    /// `unknown`.
    pub(crate) search: Option<Search>,
}

/// A function that finds a key or key pattern whose position only the command's own parser can determine.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Search {
    Key(fn(&[Bytes]) -> Option<&Bytes>),
    /// Finds a pattern from which the command builds key names while it runs, as in `SORT … BY`. Such a pattern
    /// can name any key, so the user needs permission for all keys.
    Pattern(fn(&[Bytes]) -> Option<KeyPattern<'_>>),
}

type FindKeyword = fn(&[Bytes]) -> Option<usize>;

/// A pattern argument that can name any key, and the error message for a user who does not have permission for
/// all keys.
pub(crate) type KeyPattern<'a> = (&'a Bytes, &'static str);

impl KeySpec {
    /// Creates a key specification for the keys at `positions`.
    pub const fn new(positions: KeyPositions, access: KeyAccess) -> Self {
        Self { positions, keyword: None, find_keyword: None, limit: 0, access, variable: None, search: None }
    }

    /// Creates a key specification for the single key at `position`.
    pub const fn at(position: i32, access: KeyAccess) -> Self {
        Self::new(KeyPositions { first: position, last: position, ..KeyPositions::ALL }, access)
    }

    /// Makes the key positions relative to the first occurrence of `keyword` at position `from` or later.
    ///
    /// The arguments after the keyword are split into `parts` equal parts, and only the first part contains
    /// keys. For example, `parts` is 2 for `XREAD STREAMS a b 0 0`, whose keys are `a` and `b`.
    pub const fn after(self, keyword: &'static str, from: u16, parts: u16) -> Self {
        Self { keyword: Some((keyword, from)), limit: if parts > 1 { parts } else { 0 }, ..self }
    }

    /// Locates the keyword with `find`, which uses the command's own parser. `find` may return `None` only if
    /// the command is invalid and cannot run.
    pub(crate) const fn parsed_by(self, find: FindKeyword) -> Self {
        Self { find_keyword: Some(find), ..self }
    }

    /// Sets a function that determines from the arguments of each call how the keys are accessed.
    pub(crate) const fn varying(self, access: fn(&[Bytes]) -> KeyAccess) -> Self {
        Self { variable: Some(access), ..self }
    }

    /// Creates a key specification for a key or key pattern that `search` locates.
    pub(crate) const fn searched(search: Search, access: KeyAccess) -> Self {
        Self { search: Some(search), ..Self::new(KeyPositions::NONE, access) }
    }

    /// Returns the key pattern in `args`, if this specification describes a pattern and the call contains one.
    pub(crate) fn pattern_among(self, args: &[Bytes]) -> Option<KeyPattern<'_>> {
        if let Some(Search::Pattern(find)) = self.search { find(args) } else { None }
    }

    /// Returns the keys in `args` that this specification describes, each with the way in which the command
    /// accesses it.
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
    fn key_spec_finds_the_keys_that_follow_a_keyword() {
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
