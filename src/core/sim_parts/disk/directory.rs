//! Models the file names of a directory in two versions: what a reader sees, and what is durable on the storage
//! medium.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use crate::rng::Rng;
use crate::storage::FileName;

/// Identifies a file independently of its name, like a Unix inode number.
pub(super) type Inode = u64;

/// A directory without subdirectories. A change becomes durable when the directory is synced, or by chance in a
/// power failure.
#[derive(Debug, Clone, Default)]
pub(super) struct Directory {
    seen: BTreeMap<FileName, Inode>,
    durable: BTreeMap<FileName, Inode>,
    unsynced: Vec<Change>,
}

#[derive(Debug, Clone, Copy)]
enum Change {
    Link { name: FileName, inode: Inode },
    Rename { from: FileName, to: FileName, inode: Inode },
    Unlink { name: FileName },
}

impl Change {
    fn apply(self, names: &mut BTreeMap<FileName, Inode>) {
        match self {
            Self::Link { name, inode } => {
                names.insert(name, inode);
            }
            Self::Rename { from, to, inode } => {
                names.remove(&from);
                names.insert(to, inode);
            }
            Self::Unlink { name } => {
                names.remove(&name);
            }
        }
    }

    fn names(self) -> [FileName; 2] {
        match self {
            Self::Link { name, .. } | Self::Unlink { name } => [name, name],
            Self::Rename { from, to, .. } => [from, to],
        }
    }
}

impl Directory {
    /// Returns the inode that `name` currently refers to.
    pub(super) fn find(&self, name: FileName) -> Option<Inode> {
        self.seen.get(&name).copied()
    }

    /// Returns all current names with their inodes, sorted by name.
    pub(super) fn names(&self) -> impl Iterator<Item = (FileName, Inode)> + '_ {
        self.seen.iter().map(|(&name, &inode)| (name, inode))
    }

    /// Returns whether a current name, a durable name or an unsynced change still refers to `inode`.
    pub(super) fn keeps(&self, inode: Inode) -> bool {
        self.seen.values().chain(self.durable.values()).any(|&kept| kept == inode)
            || self.unsynced.iter().any(
                |c| matches!(c, Change::Link { inode: i, .. } | Change::Rename { inode: i, .. } if *i == inode),
            )
    }

    /// Adds a directory entry that maps `name` to `inode`.
    pub(super) fn link(&mut self, name: FileName, inode: Inode) {
        self.change(Change::Link { name, inode });
    }

    /// Renames `from` to `to`. Returns `false` if `from` does not exist.
    pub(super) fn rename(&mut self, from: FileName, to: FileName) -> bool {
        let Some(inode) = self.find(from) else { return false };
        if from != to {
            self.change(Change::Rename { from, to, inode });
        }
        true
    }

    /// Removes `name` from the directory, if it exists.
    pub(super) fn unlink(&mut self, name: FileName) {
        if self.seen.contains_key(&name) {
            self.change(Change::Unlink { name });
        }
    }

    /// Makes all changes to the directory durable, like an fsync of the directory.
    pub(super) fn sync(&mut self) {
        self.unsynced.clear();
        self.durable.clone_from(&self.seen);
    }

    /// Returns a copy of the directory with all unsynced changes lost.
    pub(super) fn without_unsynced(&self) -> Self {
        Self { seen: self.durable.clone(), durable: self.durable.clone(), unsynced: Vec::new() }
    }

    /// Returns the durable names with their inodes, sorted by name.
    pub(super) fn durable_names(&self) -> impl Iterator<Item = (FileName, Inode)> + '_ {
        self.durable.iter().map(|(&name, &inode)| (name, inode))
    }

    /// Simulates a power failure, and returns the number of unsynced changes that were lost.
    ///
    /// Each unsynced change survives or is lost independently, except that changes to the same name stay in
    /// order: if an earlier change is lost, the later changes to that name are lost too. File systems guarantee
    /// no more than this without an fsync of the directory (*All File Systems Are Not Created Equal*, OSDI'14).
    pub(super) fn crash(&mut self, rng: &mut Rng) -> u64 {
        let survive_of_4 = [0, 2, 2, 4][rng.below(4) as usize];
        let (mut lost, mut count) = (BTreeSet::new(), 0);
        for change in self.unsynced.drain(..) {
            let after_a_lost_one = change.names().iter().any(|name| lost.contains(name));
            if after_a_lost_one || !rng.chance(survive_of_4, 4) {
                lost.extend(change.names());
                count += 1;
            } else {
                change.apply(&mut self.durable);
            }
        }
        self.seen.clone_from(&self.durable);
        count
    }

    fn change(&mut self, change: Change) {
        change.apply(&mut self.seen);
        self.unsynced.push(change);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: FileName = FileName::Temporary(1);
    const NEW: FileName = FileName::Vote;

    fn outcomes(directory: &Directory) -> BTreeSet<Vec<(FileName, Inode)>> {
        let crash = |seed| {
            let mut directory = directory.clone();
            directory.crash(&mut Rng::new(seed));
            directory.names().collect()
        };
        (0..200).map(crash).collect()
    }

    #[test]
    fn synced_directory_entries_survive_a_crash() {
        let mut directory = Directory::default();
        directory.link(OLD, 1);
        assert!(directory.rename(OLD, NEW));
        directory.sync();
        assert_eq!(outcomes(&directory), BTreeSet::from([vec![(NEW, 1)]]));
    }

    #[test]
    fn rename_is_atomic_across_a_crash() {
        let mut directory = Directory::default();
        directory.link(NEW, 1);
        directory.link(OLD, 2);
        directory.sync();
        assert!(directory.rename(OLD, NEW));
        let old = vec![(NEW, 1), (OLD, 2)];
        let new = vec![(NEW, 2)];
        assert_eq!(outcomes(&directory), BTreeSet::from([old, new]));
    }

    #[test]
    fn crash_may_keep_a_removal_and_lose_an_earlier_file_creation() {
        let mut directory = Directory::default();
        directory.link(OLD, 1);
        directory.sync();
        directory.link(NEW, 2);
        directory.unlink(OLD);
        let outcomes = outcomes(&directory);
        assert!(outcomes.contains(&Vec::new()), "the removal alone");
        assert_eq!(outcomes.len(), 4, "{outcomes:?}");
    }

    #[test]
    fn crash_after_two_renames_leaves_the_file_with_exactly_one_name() {
        let mut directory = Directory::default();
        directory.link(OLD, 1);
        directory.sync();
        directory.rename(OLD, NEW);
        directory.rename(NEW, FileName::Identity);
        for names in outcomes(&directory) {
            assert_eq!(names.len(), 1, "{names:?}");
        }
    }

    #[test]
    fn renaming_or_removing_a_missing_file_changes_nothing() {
        let mut directory = Directory::default();
        assert!(!directory.rename(OLD, NEW));
        directory.unlink(OLD);
        assert_eq!(directory.names().count(), 0);
    }
}
