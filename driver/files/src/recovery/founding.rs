//! Writes the data directory of a new single-node cluster, so that no node can start in a half-written directory.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use quorate_core::internal::RaiseIdentity;
use quorate_core::internal::Replay;
use quorate_core::internal::{Refounding, Remains, Settings, successor_id};
use quorate_core::node::Addresses;
use quorate_core::raft::{DiskId, LogId, NodeId, Term, Version};
use quorate_core::replica::{StateMachine, View};
use quorate_core::storage::{ClusterId, DiskOp, FileName};

use super::{RecoveryError, SourceDisk};
use crate::directory::{Files, SEGMENT_BYTES};
use crate::directory_lock::{self, UNFINISHED};

/// The directory entries that file systems create at the root of an empty volume. A directory with only these
/// counts as empty.
const OF_VOLUME: [&str; 3] = ["lost+found", ".snapshot", ".zfs"];

/// The only node of a new cluster, with the state from a data directory or a backup.
pub struct Founder<'a, S: StateMachine> {
    pub node: NodeId,
    /// The highest term known from the source of the state.
    pub term: Term,
    pub replay: &'a Replay<S>,
    /// Draws the ids of the new cluster and its disk.
    pub random: fn() -> io::Result<u128>,
}

impl<'a, S: StateMachine> Founder<'a, S> {
    /// Returns the node of `source` as a founder.
    pub fn of(source: &'a SourceDisk<S>, random: fn() -> io::Result<u128>) -> Self {
        Self { node: source.identity.node, term: source.term, replay: &source.replay, random }
    }

    /// Writes the new cluster's data directory, and returns the cluster's id. No node can open the directory
    /// until it is complete and has been verified by reading it back.
    pub fn found(
        &self,
        destination: &Destination,
        addresses: &Addresses,
    ) -> Result<ClusterId, RecoveryError> {
        destination.fill(|disk| self.make(disk, destination, addresses))
    }

    pub(super) fn make(
        &self,
        disk: &Files,
        destination: &Destination,
        addresses: &Addresses,
    ) -> Result<ClusterId, RecoveryError> {
        let path = &destination.path;
        let remains = Remains {
            term: self.term,
            last: self.replay.applied(),
            stamp: self.replay.stamp(),
            view: self.replay.view(),
            peer_address: addresses.peer.clone(),
            client_address: addresses.client.clone(),
        };
        let is_upgraded = self.replay.version() != Version::FIRST;
        let (cluster, last) = refound(disk, destination, self.node, remains, is_upgraded, self.random)?;
        let made = SourceDisk::<S>::read_from(disk, path)?;
        if made.last() != last || made.replay.digest() != self.replay.digest() {
            return Err(RecoveryError::disk(path, "the written data could not be read back"));
        }
        Ok(cluster)
    }
}

/// Writes the files of a cluster whose only member is `node`, and returns the cluster's id and its position.
pub(super) fn refound(
    disk: &Files,
    Destination { path, .. }: &Destination,
    node: NodeId,
    remains: Remains<impl View>,
    is_upgraded: bool,
    random: fn() -> io::Result<u128>,
) -> Result<(ClusterId, LogId), RecoveryError> {
    let remains = remains.skip_ahead(crate::clock::unix_ms());
    let last = remains.last;
    let random = || random().map_err(|error| RecoveryError::disk(path, error));
    let (cluster, fresh_disk) = (successor_id(random()?), DiskId(random()?));
    // The two sizes do not have to match the node's settings. Only the first record is written to the log,
    // and a node discards a spare segment whose length differs from its own segment size.
    let settings = Settings {
        node,
        fresh_disk,
        segment_bytes: SEGMENT_BYTES,
        grows_slowly: false,
        max_record_bytes: 0,
        name: None,
        former_name: None,
    };
    let mut refounding = Refounding::new(settings, cluster, remains);
    disk.run(&mut refounding);
    refounding.take().map_err(|error| RecoveryError::open(path, &error))?;
    if is_upgraded {
        // Upgrade the identity file too, so that older builds reject the directory up front instead of
        // failing on a snapshot that they cannot read.
        let mut raise = RaiseIdentity::new();
        disk.run(&mut raise);
        raise.take().map_err(|error| RecoveryError::disk(path, error))?;
    }
    Ok((cluster, last))
}

/// The path of a new data directory. The directory may be a mount point, which cannot be renamed, so it is
/// filled in place. The marker file [`UNFINISHED`] exists from before the first write until after the last, and
/// keeps nodes from opening an incomplete directory.
#[derive(Debug)]
pub struct Destination {
    path: PathBuf,
    is_new: bool,
}

impl Destination {
    /// Checks that the directory `name` is missing or empty, and is not inside the directory `old`. Does not
    /// create anything.
    pub fn choose(name: &Path, old: &Path) -> Result<Self, RecoveryError> {
        let refused = |what: &str| RecoveryError::Directory(format!("{} {what}", name.display()));
        let destination = Self { path: name.to_owned(), is_new: !name.exists() };
        // `Path::parent` returns "" for a bare file name, which means the current directory.
        let parent = name.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new("."));
        let found = fs::canonicalize(if destination.is_new { parent } else { name }).map_err(|error| {
            refused(&format!("cannot be created: {}: {error}; create that directory first", parent.display()))
        })?;
        if !destination.is_new {
            destination.leftovers()?;
        }
        // Ignore a missing `old` directory here. That error is reported when the directory is read.
        if fs::canonicalize(old).is_ok_and(|old| found.starts_with(old)) {
            return Err(refused("is inside the old directory, which must not change"));
        }
        Ok(destination)
    }

    /// Returns the files that an interrupted recovery has left in the directory. Fails if the directory
    /// contains unrelated files, or contains a node's files without the `UNFINISHED` marker.
    fn leftovers(&self) -> Result<Vec<FileName>, RecoveryError> {
        let failed = |error: io::Error| RecoveryError::directory(&self.path, error);
        let is_marked = fs::exists(self.path.join(UNFINISHED)).map_err(failed)?;
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.path).map_err(failed)? {
            let name = entry.map_err(failed)?.file_name();
            let name = name.to_string_lossy();
            match FileName::parse(&name) {
                Some(file) if is_marked => files.push(file),
                _ if [directory_lock::NAME, UNFINISHED].contains(&&*name) || OF_VOLUME.contains(&&*name) => {}
                _ => {
                    return Err(RecoveryError::Directory(format!(
                        "{} exists already and is not empty: it has {name:?}; choose another directory",
                        self.path.display()
                    )));
                }
            }
        }
        Ok(files)
    }

    /// Lets `make` write the files while the directory is marked as unfinished.
    pub(super) fn fill<T>(
        &self,
        make: impl FnOnce(&Files) -> Result<T, RecoveryError>,
    ) -> Result<T, RecoveryError> {
        let disk = self.begin()?;
        // Ignore a failed cleanup: the directory stays marked as unfinished, and the next attempt clears it.
        let made = make(&disk).inspect_err(|_| drop(self.abandon(&disk)))?;
        self.unmark(&disk)?;
        Ok(made)
    }

    /// Locks the directory, removes the files of an interrupted attempt, and creates the `UNFINISHED` marker.
    pub(super) fn begin(&self) -> Result<Files, RecoveryError> {
        let disk = Files::open_to_fill(&self.path)?;
        // `clear` checks the directory again, this time under the lock, because a node may have run here while
        // the backup was being read.
        self.clear(&disk)?;
        let mark = File::create(self.path.join(UNFINISHED)).and_then(|file| file.sync_all());
        mark.map_err(|error| RecoveryError::disk(&self.path, error))?;
        self.sync(&disk)?;
        Ok(disk)
    }

    fn clear(&self, disk: &Files) -> Result<(), RecoveryError> {
        for file in self.leftovers()? {
            disk.perform(&DiskOp::Remove { file }).map_err(|error| RecoveryError::disk(&self.path, error))?;
        }
        Ok(())
    }

    fn unmark(&self, disk: &Files) -> Result<(), RecoveryError> {
        // Fsync the directory first. Otherwise a crash could persist the removal of the marker but lose an
        // earlier change.
        self.sync(disk)?;
        fs::remove_file(self.path.join(UNFINISHED))
            .map_err(|error| RecoveryError::disk(&self.path, error))?;
        self.sync(disk)
    }

    /// Removes the files that a failed attempt has created.
    fn abandon(&self, disk: &Files) -> Result<(), RecoveryError> {
        self.clear(disk)?;
        // If the directory existed before, leave the marker in it. Otherwise a node that is waiting for this
        // directory would start with no data.
        if self.is_new {
            self.unmark(disk)?;
            fs::remove_file(self.path.join(directory_lock::NAME))
                .and_then(|()| fs::remove_dir(&self.path))
                .map_err(|error| RecoveryError::disk(&self.path, error))?;
        }
        Ok(())
    }

    fn sync(&self, disk: &Files) -> Result<(), RecoveryError> {
        disk.perform(&DiskOp::SyncDirectory).map(drop).map_err(|error| RecoveryError::disk(&self.path, error))
    }
}
