//! The catalog: replicated cluster metadata, such as users and `maxmemory`. It is a small map of names to
//! values that is stored beside the state machine, from cluster version 4 on.
//!
//! The catalog is changed by an *amendment*, an atomic compare-and-swap on any number of records. The replica
//! only compares and replaces bytes. It never interprets a user's ACL rules, so builds that know different
//! commands still agree on the result.
//!
//! In the formats below, numbers are little-endian. Each name and value is encoded as its length (`u32`)
//! followed by its bytes.
//!
//! ```text
//! catalog    term u64 | index u64 | (name, value)*       sorted by name; no bytes before the first change
//! amendment  (name, expected value, new value)*          an empty value means that there is no record
//! reply      verdict u8 | catalog
//! ```
//!
//! From cluster version 6 on, creating the record `user/NAME` also creates `identity/NAME`, which holds the
//! index of the creating entry as a `u64`. The two records are removed together. This distinguishes a deleted
//! user from a later user with the same name.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use bytes::{BufMut, Bytes};
use xxhash_rust::xxh3::xxh3_128;

use super::envelope::take_u64;
use super::{MemoryLimit, Request};
use crate::gather::gather;
use crate::raft::{LogId, LogIndex, NodeId, Priority, Version};

/// The length in bytes of the catalog's header: the term and index of the last change.
const HEADER: usize = 16;
/// The name prefix of the records that hold user identities.
const IDENTITY: &[u8] = b"identity/";

/// The cluster's metadata records, such as users and `maxmemory`, as of one log index. Cloning is cheap,
/// because clones share their bytes.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Catalog {
    bytes: Bytes,
    changed: LogId,
    digest: u128,
}

/// An atomic set of changes to a [`Catalog`]. If every affected record still has its expected value, all
/// changes are made. Otherwise none is made.
#[derive(Debug, Default)]
pub struct Amendment(Vec<u8>);

/// The result of an [`Amendment`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Amended {
    /// All changes were made.
    Done = 0,
    /// Nothing was changed, because a record did not have the expected value.
    Conflict = 1,
    /// Nothing was changed, because the amendment was malformed or the result would exceed
    /// [`Catalog::MAX_BYTES`].
    Refused = 2,
}

impl Catalog {
    /// The maximum size of the encoded catalog, in bytes.
    pub const MAX_BYTES: usize = 1 << 20;

    /// The name of the record that holds [`MemoryLimit::bytes`] as a decimal number.
    pub const MAXMEMORY: &[u8] = b"config/maxmemory";

    /// The name of the record that holds [`MemoryLimit::policy`]. The record is absent for `noeviction`.
    pub const MAXMEMORY_POLICY: &[u8] = b"config/maxmemory-policy";

    /// The names of the records that hold [`MemoryLimit::command_limits`] as decimal numbers, from cluster
    /// version 7 on.
    pub const COMMAND_LIMITS: [&str; 4] = [
        "config/proto-max-bulk-len",
        "config/command-max-growth",
        "config/command-max-work-ms",
        "config/stream-node-max-entries",
    ];
    /// The name of the record that holds the flags of `notify-keyspace-events`.
    pub const KEYSPACE_EVENTS: &[u8] = b"config/notify-keyspace-events";

    /// The name prefix of the records that hold each node's [`Priority`]. The node id follows the prefix, and
    /// both the id and the value are decimal: `priority/3`.
    pub const PRIORITY: &str = "priority/";

    /// The name of the record that exists while a node's database is short of space, from cluster version 11 on.
    pub(crate) const LACKS_SPACE: &[u8] = b"lacks-space";

    /// The name of the record that holds the limit on idempotency keys as a `u64`, from cluster version 12 on.
    pub(crate) const MAX_KEY_BYTES: &[u8] = b"max-key-bytes";

    /// The name prefix of the records that define users.
    pub const USER: &[u8] = b"user/";

    /// Returns the index of the entry that created `user`. Returns 0 if the user does not exist, or was created
    /// before cluster version 6.
    pub fn identity(&self, user: &[u8]) -> LogIndex {
        take_u64(self.get(&[IDENTITY, user].concat())).map_or(0, |(index, _)| index)
    }

    /// Returns the names of all users in the catalog.
    pub(super) fn users(&self) -> BTreeSet<&[u8]> {
        self.iter().filter_map(|(name, _)| name.strip_prefix(Self::USER)).collect()
    }

    /// Returns the id of the entry that last changed the catalog, or [`LogId::ZERO`] if it has never changed.
    pub fn changed(&self) -> LogId {
        self.changed
    }

    /// Returns an iterator over the names and values of all records, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let mut rest = self.bytes.get(HEADER..).unwrap_or_default();
        core::iter::from_fn(move || Some((take_field(&mut rest)?, take_field(&mut rest)?)))
    }

    /// Returns the value of the record `name`, or an empty slice if there is no such record. The lookup is a
    /// linear scan.
    pub fn get(&self, name: &[u8]) -> &[u8] {
        self.iter().find(|(other, _)| *other == name).map_or(&[], |(_, value)| value)
    }

    /// Returns the configured `maxmemory`, eviction policy and command limits.
    pub fn memory_limit(&self) -> MemoryLimit {
        let number = |name: &[u8]| {
            core::str::from_utf8(self.get(name)).ok().and_then(|it| it.parse().ok()).unwrap_or(0)
        };
        let limit = MemoryLimit::named(number(Self::MAXMEMORY), self.get(Self::MAXMEMORY_POLICY));
        MemoryLimit { command_limits: Self::COMMAND_LIMITS.map(|name| number(name.as_bytes())), ..limit }
    }

    /// Returns the leader priorities that were set for members, in the form that
    /// [`Raft::set_priorities`](crate::raft::Raft::set_priorities) takes.
    pub fn priorities(&self) -> BTreeMap<NodeId, Priority> {
        let parse = |(name, value)| {
            let id = core::str::from_utf8(name).ok()?.strip_prefix(Self::PRIORITY)?.parse().ok()?;
            Some((NodeId(id), core::str::from_utf8(value).ok()?.parse().ok()?))
        };
        gather(self.iter().filter_map(parse))
    }

    /// Returns the catalog's contribution to the replica's state digest. It is 0 until the catalog is first
    /// changed.
    pub(super) fn digest(&self) -> u128 {
        self.digest
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Decodes a catalog. Accepts only the canonical encoding that [`bytes`](Self::bytes) returns, so truncated
    /// or unsorted input yields `None`.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        if bytes.is_empty() {
            return Some(Self::default());
        }
        let (term, rest) = take_u64(bytes)?;
        let (index, _) = take_u64(rest)?;
        let unchecked = Self { bytes: Bytes::copy_from_slice(bytes), ..Self::default() };
        Self::of(LogId::new(term, index), unchecked.iter().collect()).filter(|again| again.bytes == bytes)
    }

    /// Encodes a catalog from `records`, leaving out those with an empty value. Returns `None` if the result
    /// exceeds `MAX_BYTES`.
    fn of(changed: LogId, records: BTreeMap<&[u8], &[u8]>) -> Option<Self> {
        let mut bytes = Vec::new();
        bytes.put_u64_le(changed.term);
        bytes.put_u64_le(changed.index);
        for (name, value) in records.into_iter().filter(|(_, value)| !value.is_empty()) {
            put_fields(&mut bytes, &[name, value]);
        }
        (bytes.len() <= Self::MAX_BYTES).then(|| Self {
            digest: xxh3_128(&bytes),
            bytes: bytes.into(),
            changed,
        })
    }

    /// Applies `amendment`, which is in the log entry `id`. Appends the reply to `out`: a verdict byte,
    /// followed by the resulting catalog.
    pub fn amend(&mut self, id: LogId, version: Version, amendment: &[u8], out: &mut Vec<u8>) {
        let verdict =
            self.amended(id, version, amendment).map(|new| *self = new).err().unwrap_or(Amended::Done);
        out.push(verdict as u8);
        out.extend_from_slice(&self.bytes);
    }

    /// Returns the catalog that results from `amendment`, or the reason for rejecting it. An amendment that
    /// changes no value leaves `changed` and the digest as they are.
    fn amended(&self, id: LogId, version: Version, mut amendment: &[u8]) -> Result<Self, Amended> {
        let mut records: BTreeMap<_, _> = self.iter().collect();
        let (mut changes, mut identities, index) = (false, Vec::new(), id.index.to_le_bytes());
        while !amendment.is_empty() {
            let mut field = || take_field(&mut amendment).ok_or(Amended::Refused);
            let (name, expected, new) = (field()?, field()?, field()?);
            if records.insert(name, new).unwrap_or_default() != expected {
                return Err(Amended::Conflict);
            }
            changes |= new != expected;
            if let Some(user) = name.strip_prefix(Self::USER)
                && version.has_identities()
                && new.is_empty() != expected.is_empty()
            {
                identities.push(([IDENTITY, user].concat(), if new.is_empty() { new } else { &index[..] }));
            }
        }
        records.extend(identities.iter().map(|(name, value)| (&name[..], *value)));
        if changes { Self::of(id, records).ok_or(Amended::Refused) } else { Ok(self.clone()) }
    }
}

/// Omits the records, because they contain password hashes.
impl core::fmt::Debug for Catalog {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Catalog").field("changed", &self.changed).finish_non_exhaustive()
    }
}

impl Amendment {
    /// Adds a change that sets the record `name` to `value`, on condition that the record still has the value
    /// that it has in `seen`. An empty `value` removes the record.
    pub fn set(&mut self, seen: &Catalog, name: &[u8], value: &[u8]) {
        put_fields(&mut self.0, &[name, seen.get(name), value]);
    }

    /// Converts the amendment into a request for a node. An amendment without changes only reads the catalog.
    pub fn into_request(self) -> Request {
        Request::Amend(self.0.into())
    }
}

impl Amended {
    /// Decodes the reply to an amendment into the verdict and the committed catalog after that amendment.
    /// Returns `None` if the reply is malformed.
    pub fn decode(reply: &[u8]) -> Option<(Self, Catalog)> {
        let (&code, catalog) = reply.split_first()?;
        let verdict = [Self::Done, Self::Conflict, Self::Refused].into_iter().find(|it| *it as u8 == code)?;
        Some((verdict, Catalog::decode(catalog)?))
    }
}

fn put_fields(out: &mut Vec<u8>, fields: &[&[u8]]) {
    for field in fields {
        // The cast cannot truncate, because log entries are far shorter than 4 GiB.
        out.put_u32_le(field.len() as u32);
        out.put_slice(field);
    }
}

fn take_field<'a>(from: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (len, rest) = from.split_first_chunk()?;
    let (field, rest) = rest.split_at_checked(u32::from_le_bytes(*len) as usize)?;
    *from = rest;
    Some(field)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn amend(catalog: &mut Catalog, seen: &Catalog, changes: &[(&str, &str)]) -> Amended {
        let (mut amendment, mut reply) = (Amendment::default(), Vec::new());
        changes.iter().for_each(|(name, value)| amendment.set(seen, name.as_bytes(), value.as_bytes()));
        catalog.amend(LogId::new(1, catalog.changed.index + 1), Version::new(6, 0), &amendment.0, &mut reply);
        let (verdict, after) = Amended::decode(&reply).unwrap();
        assert_eq!(&after, catalog);
        verdict
    }

    #[test]
    fn catalog_amendment_applies_all_changes_or_none() {
        let (mut catalog, empty) = (Catalog::default(), Catalog::default());
        assert_eq!(amend(&mut catalog, &empty, &[("a", "")]), Amended::Done);
        assert_eq!(catalog.digest(), 0, "nothing has changed");
        assert_eq!(amend(&mut catalog, &empty, &[("b", "1")]), Amended::Done);
        assert_eq!(amend(&mut catalog, &empty, &[("a", "2")]), Amended::Done, "another record");
        let seen = catalog.clone();
        assert_eq!(amend(&mut catalog, &empty, &[("c", "3"), ("b", "4")]), Amended::Conflict);
        let long = "x".repeat(Catalog::MAX_BYTES);
        assert_eq!(amend(&mut catalog, &seen, &[("a", ""), ("c", &long)]), Amended::Refused);
        assert_eq!(catalog, seen);
        assert_eq!(amend(&mut catalog, &seen, &[("a", "")]), Amended::Done);
        assert_eq!(catalog.iter().collect::<Vec<_>>(), [(&b"b"[..], &b"1"[..])]);
        assert_ne!(catalog.digest(), seen.digest());
    }

    #[test]
    fn catalog_decode_rejects_truncated_or_unsorted_records() {
        let mut bytes = vec![1; HEADER];
        put_fields(&mut bytes, &[b"b", b"1"]);
        assert!(Catalog::decode(&bytes).is_some());
        assert!((1..bytes.len()).all(|cut| cut == HEADER || Catalog::decode(&bytes[..cut]).is_none()));
        assert_eq!(
            Catalog::default().amended(LogId::ZERO, Version::FIRST, &bytes[HEADER..]),
            Err(Amended::Refused)
        );
        put_fields(&mut bytes, &[b"a", b"1"]);
        assert!(Catalog::decode(&bytes).is_none());
    }

    #[test]
    fn user_keeps_its_identity_until_it_is_deleted() {
        let mut catalog = Catalog::default();
        for (rules, identity) in [("on", 1), ("off", 1), ("", 0), ("on", 4)] {
            let seen = catalog.clone();
            assert_eq!(amend(&mut catalog, &seen, &[("user/ann", rules)]), Amended::Done);
            assert_eq!(
                (catalog.identity(b"ann"), catalog.iter().count()),
                (identity, 2 * usize::from(identity > 0))
            );
        }
    }

    #[test]
    fn catalog_may_have_exactly_its_maximum_size() {
        let (empty, fitting) = (Catalog::default(), Catalog::MAX_BYTES - HEADER - 4 - "a".len() - 4);
        for (len, verdict) in [(fitting, Amended::Done), (fitting + 1, Amended::Refused)] {
            assert_eq!(amend(&mut empty.clone(), &empty, &[("a", &"x".repeat(len))]), verdict);
        }
    }
}
