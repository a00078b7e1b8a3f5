//! The names of groups, and the sets of groups that share keys by their hash.

use alloc::format;
use alloc::string::String;

use xxhash_rust::xxh3::xxh3_64;

/// The longest name of a group or a set, and that of a cluster of hosts, in bytes. A client's greeting has room for both.
const MAX_NAME: usize = 128;
pub(super) const MAX_CLUSTER_NAME: usize = 100;

/// The most groups in a set.
pub(super) const MAX_SET: u32 = 4096;

/// Fails unless a program may give this name to a group or a set.
pub(super) fn check_name(name: &str) -> Result<(), String> {
    if (1..=MAX_NAME).contains(&name.len()) && !name.contains(|it: char| it == '/' || it.is_control()) {
        return Ok(());
    }
    Err(format!("the name of a group has 1 to {MAX_NAME} bytes, without `/` and without control characters"))
}

/// Returns the name of the set to which `group` belongs, or the group's own name.
pub(super) fn family_of(group: &str) -> &str {
    group.split_once('/').map_or(group, |it| it.0)
}

/// Returns the name under which a client greets the door of `group`.
pub fn door_name(cluster: &str, group: &str) -> String {
    format!("{cluster}/{group}")
}

/// A fixed number of groups that share keys by their hash. This value only computes names, so hosts and remote clients
/// use it alike.
///
/// The number is part of each group's name. A program with a wrong number therefore finds no group, and cannot put a key into
/// the wrong one.
///
/// ```
/// use quorate_core::groups::GroupSet;
///
/// let users = GroupSet::new("users", 64);
/// assert_eq!(users.group_of("ann@example.com"), "users/10-of-64");
/// assert_eq!(GroupSet::containing("users/7-of-64"), Some(users));
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupSet {
    name: String,
    len: u32,
}

impl GroupSet {
    /// Names a set of `len` groups. A host creates sets of 1 to 4,096 groups.
    pub fn new(name: impl Into<String>, len: u32) -> Self {
        Self { name: name.into(), len }
    }

    /// Returns the set that has a group with the name `group`, if that is such a name.
    pub fn containing(group: &str) -> Option<Self> {
        let (name, place) = group.split_once('/')?;
        let (index, len) = place.split_once("-of-")?;
        let (index, set) = (index.parse::<u32>().ok()?, Self::new(name, len.parse().ok()?));
        (index < set.len && set.group_at(index as usize) == group).then_some(set)
    }

    /// Returns the name of the set, by which it is deleted.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the position of the group for `key` among [`groups`](Self::groups). That is the XXH3 hash of the key, with
    /// 64 bits and without a seed, modulo the number of groups. No release changes it.
    pub fn index_of(&self, key: impl AsRef<[u8]>) -> usize {
        (xxh3_64(key.as_ref()) % u64::from(self.len.max(1))) as usize
    }

    /// Returns the name of the group for `key`.
    pub fn group_of(&self, key: impl AsRef<[u8]>) -> String {
        self.group_at(self.index_of(key))
    }

    /// Returns the names of all groups.
    pub fn groups(&self) -> impl ExactSizeIterator<Item = String> {
        (0..self.len as usize).map(|index| self.group_at(index))
    }

    fn group_at(&self, index: usize) -> String {
        format!("{}/{index}-of-{}", self.name, self.len)
    }
}
