//! Disaster recovery after a majority of the nodes has been lost permanently. Reads a node's data directory
//! without starting the node, and creates a new single-node cluster from that state.

use std::fmt;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use quorate::node::Addresses;
use quorate::raft::{Config, Configuration, DiskId, LogId, LogIndex, NodeId, Raft, Term, Version};
use quorate::replica::{Replay, ReplicaRestorer, StateMachine};
use quorate::storage::{
    ClusterId, DiskError, DiskOp, FileName, Identity, LoadError, LoadSnapshot, OpenError, Opened,
    RaiseIdentity, Recovery, Refounding, Remains, Settings,
};
use quorate::time::Now;

use crate::disk::directory_lock::{self, LockError, UNFINISHED};
use crate::disk::job_lane::run_job;
use crate::disk::{Disk, SEGMENT_BYTES};
use crate::os::process;

/// The directory entries that file systems create at the root of an empty volume. A directory with only these
/// counts as empty.
const OF_VOLUME: [&str; 3] = ["lost+found", ".snapshot", ".zfs"];

/// The advice that is appended to errors about an unusable data directory.
const TRY_ANOTHER: &str = "if the cluster has lost its majority, recover it from another node's directory";

/// The reason why a data directory could not be read or created.
#[derive(Debug)]
pub(crate) enum RecoveryError {
    /// The directory cannot be used.
    Directory(String),
    /// The directory has lost synced data, but [salvage](super::salvage) may still read parts of it.
    Damaged(String),
    /// A disk operation has failed.
    Disk(String),
}

impl fmt::Display for RecoveryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(text) | Self::Damaged(text) | Self::Disk(text) => f.write_str(text),
        }
    }
}

impl RecoveryError {
    fn disk(path: &Path, error: impl fmt::Display) -> Self {
        Self::Disk(format!("data directory {}: {error}", path.display()))
    }

    pub(super) fn directory(path: &Path, error: impl fmt::Display) -> Self {
        Self::Directory(format!("data directory {}: {error}", path.display()))
    }

    fn damaged(path: &Path, error: impl fmt::Display) -> Self {
        Self::Damaged(format!("data directory {}: {error}; {TRY_ANOTHER}", path.display()))
    }

    fn open(path: &Path, error: &OpenError) -> Self {
        match error {
            OpenError::Disk(error) => Self::disk(path, error),
            OpenError::IdentityLost
            | OpenError::VoteLost
            | OpenError::SyncedRecordLost { .. }
            | OpenError::SegmentShortened { .. }
            | OpenError::Gap { .. }
            | OpenError::SnapshotLost { .. } => Self::damaged(path, error),
            error => Self::directory(path, format_args!("{error}; {TRY_ANOTHER}")),
        }
    }

    fn load(path: &Path, error: &LoadError) -> Self {
        match error {
            LoadError::Disk(
                error @ (DiskError::Io(..) | DiskError::NoSpace(_) | DiskError::NotSynced(_)),
            ) => Self::disk(path, error),
            LoadError::Corrupt { .. } => Self::damaged(path, error),
            error => Self::directory(path, format_args!("{error}; {TRY_ANOTHER}")),
        }
    }
}

impl From<LockError> for RecoveryError {
    fn from(error: LockError) -> Self {
        Self::Directory(error.to_string())
    }
}

/// The contents of a stopped node's data directory, with every entry of its log applied, whether committed or
/// not.
#[derive(Debug)]
pub(crate) struct SourceDisk<S: StateMachine> {
    pub(crate) identity: Identity,
    /// The highest term that the node has seen.
    pub(crate) term: Term,
    /// The last entry that the node's snapshot covers, if it has a snapshot.
    pub(crate) snapshot: Option<LogId>,
    /// The highest log index that the node knew to be committed.
    pub(crate) commit: LogIndex,
    /// The membership configuration at the end of the log, whether committed or not.
    pub(crate) configuration: Configuration,
    pub(crate) replay: Replay<S>,
    /// Warnings for the operator.
    pub(crate) notes: Vec<String>,
    /// Whether the state was [salvaged](super::salvage) from several directories, or from a damaged directory.
    pub(crate) is_salvaged: bool,
    /// Holds the locks of the directories that were read, so that no node can start in them.
    pub(super) _locks: Vec<Disk>,
}

/// Returns a warning if the directory of `disk` has no lock file.
pub(super) fn unlocked_note(disk: &Disk) -> Option<String> {
    let name = directory_lock::NAME;
    (!disk.is_locked()).then(|| {
        format!(
            "the directory has no file '{name}', so nothing prevents a node from starting in it; \
             do not start one"
        )
    })
}

impl<S: StateMachine> SourceDisk<S> {
    /// Reads a member's data directory without modifying it, and locks it so that no node can start there. If
    /// the directory has no lock file, adds a warning to `notes`.
    pub(crate) fn read(path: &Path) -> Result<Self, RecoveryError> {
        let disk = Disk::open_to_read(path)?;
        let mut source = Self::read_from(&disk, path)?;
        source.notes.extend(unlocked_note(&disk));
        Ok(source)
    }

    fn read_from(disk: &Disk, path: &Path) -> Result<Self, RecoveryError> {
        let mut recovery = Recovery::inspecting();
        run_job(disk, &mut recovery);
        let opened = recovery.take().map_err(|error| RecoveryError::open(path, &error))?;
        let Opened::Formed { identity, recovered, notes, .. } = opened else {
            return Err(RecoveryError::open(path, &OpenError::Unformed));
        };
        // Build a `Raft` instance, which validates the data as at a normal start and determines the
        // configuration.
        let refused =
            |why: &dyn fmt::Display| RecoveryError::directory(path, format_args!("{why}; {TRY_ANOTHER}"));
        let raft = Raft::new(Config::new(identity.node, 0), recovered.clone(), Now::new(0, 0))
            .map_err(|error| refused(&error))?;
        let (configuration, status) = (raft.configuration().clone(), raft.status());
        if configuration.members.is_empty() {
            // The node has joined a cluster, but had not received any entries from the leader yet.
            return Err(RecoveryError::directory(path, "it contains nothing of its cluster's log"));
        }
        let restored = recovered.snapshot.as_ref().map(|meta| {
            let file = FileName::snapshot(meta.id.last);
            let mut load = LoadSnapshot::new(&identity, meta.clone(), file, ReplicaRestorer::new());
            run_job(disk, &mut load);
            load.take().map_err(|error| RecoveryError::load(path, &error))
        });
        let mut replay = Replay::new(recovered.snapshot.as_ref(), restored.transpose()?)
            .map_err(|error| refused(&error))?;
        replay.apply(&recovered.entries).map_err(|fault| refused(&fault))?;
        let (term, commit) = (status.term, status.commit);
        let (snapshot, _locks) = (status.snapshot.map(|id| id.last), vec![disk.clone()]);
        Ok(Self {
            identity,
            term,
            snapshot,
            commit,
            configuration,
            replay,
            notes,
            is_salvaged: false,
            _locks,
        })
    }

    /// Returns the id of the last log entry on this disk.
    pub(crate) fn last(&self) -> LogId {
        self.replay.applied()
    }

    /// Returns the number of log entries that are not known to be committed.
    pub(crate) fn uncommitted(&self) -> u64 {
        self.last().index.saturating_sub(self.commit)
    }

    /// Creates a new single-node cluster in `destination` from this disk's state. The node gets `addresses`.
    /// Returns the new cluster's id.
    pub(crate) fn refound(
        &self,
        destination: &Destination,
        addresses: &Addresses,
    ) -> Result<ClusterId, RecoveryError> {
        Founder { node: self.identity.node, term: self.term, replay: &self.replay }
            .found(destination, addresses)
    }
}

/// The only node of a new cluster, with the state from a data directory or a backup.
pub(crate) struct Founder<'a, S: StateMachine> {
    pub(crate) node: NodeId,
    /// The highest term known from the source of the state.
    pub(crate) term: Term,
    pub(crate) replay: &'a Replay<S>,
}

impl<S: StateMachine> Founder<'_, S> {
    /// Writes the new cluster's data directory, and returns the cluster's id. No node can open the directory
    /// until it is complete and has been verified by reading it back.
    pub(crate) fn found(
        &self,
        destination: &Destination,
        addresses: &Addresses,
    ) -> Result<ClusterId, RecoveryError> {
        let disk = destination.begin()?;
        // Ignore a failed cleanup: the directory stays marked as unfinished, and the next attempt clears it.
        let cluster =
            self.make(&disk, destination, addresses).inspect_err(|_| drop(destination.abandon(&disk)))?;
        destination.unmark(&disk)?;
        Ok(cluster)
    }

    fn make(
        &self,
        disk: &Disk,
        destination: &Destination,
        addresses: &Addresses,
    ) -> Result<ClusterId, RecoveryError> {
        let path = &destination.path;
        let random = || process::random_u128().map_err(|error| RecoveryError::disk(path, error));
        let (cluster, fresh_disk) = (random()?, DiskId(random()?));
        let node = self.node;
        // The two sizes do not have to match the node's settings. Only the first record is written to the log,
        // and a node discards a spare segment whose length differs from its own segment size.
        let settings = Settings { node, fresh_disk, segment_bytes: SEGMENT_BYTES, max_record_bytes: 0 };
        let remains = Remains {
            term: self.term,
            last: self.replay.applied(),
            stamp: self.replay.stamp(),
            view: self.replay.view(),
            peer_address: addresses.peer.clone(),
            client_address: addresses.client.clone(),
        };
        let mut refounding = Refounding::new(settings, cluster, remains);
        run_job(disk, &mut refounding);
        refounding.take().map_err(|error| RecoveryError::open(path, &error))?;
        if self.replay.version() != Version::FIRST {
            // Upgrade the identity file too, so that older builds reject the directory up front instead of
            // failing on a snapshot that they cannot read.
            let mut raise = RaiseIdentity::new();
            run_job(disk, &mut raise);
            raise.take().map_err(|error| RecoveryError::disk(path, error))?;
        }
        let made = SourceDisk::<S>::read_from(disk, path)?;
        if made.last() != self.replay.applied() || made.replay.digest() != self.replay.digest() {
            return Err(RecoveryError::disk(path, "the written data could not be read back"));
        }
        Ok(cluster)
    }
}

/// The path of a new data directory. The directory may be a mount point, which cannot be renamed, so it is
/// filled in place. The marker file [`UNFINISHED`] exists from before the first write until after the last, and
/// keeps nodes from opening an incomplete directory.
#[derive(Debug)]
pub(crate) struct Destination {
    path: PathBuf,
    is_new: bool,
}

impl Destination {
    /// Checks that the directory `name` is missing or empty, and is not inside the directory `old`. Does not
    /// create anything.
    pub(crate) fn choose(name: &Path, old: &Path) -> Result<Self, RecoveryError> {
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

    /// Locks the directory, removes the files of an interrupted attempt, and creates the `UNFINISHED` marker.
    fn begin(&self) -> Result<Disk, RecoveryError> {
        let disk = Disk::open_to_fill(&self.path)?;
        // `clear` checks the directory again, this time under the lock, because a node may have run here while
        // the backup was being read.
        self.clear(&disk)?;
        let mark = File::create(self.path.join(UNFINISHED)).and_then(|file| file.sync_all());
        mark.map_err(|error| RecoveryError::disk(&self.path, error))?;
        self.sync(&disk)?;
        Ok(disk)
    }

    fn clear(&self, disk: &Disk) -> Result<(), RecoveryError> {
        for file in self.leftovers()? {
            disk.perform(&DiskOp::Remove { file }).map_err(|error| RecoveryError::disk(&self.path, error))?;
        }
        Ok(())
    }

    fn unmark(&self, disk: &Disk) -> Result<(), RecoveryError> {
        // Fsync the directory first. Otherwise a crash could persist the removal of the marker but lose an
        // earlier change.
        self.sync(disk)?;
        fs::remove_file(self.path.join(UNFINISHED))
            .map_err(|error| RecoveryError::disk(&self.path, error))?;
        self.sync(disk)
    }

    /// Removes the files that a failed attempt has created.
    fn abandon(&self, disk: &Disk) -> Result<(), RecoveryError> {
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

    fn sync(&self, disk: &Disk) -> Result<(), RecoveryError> {
        disk.perform(&DiskOp::SyncDirectory).map(drop).map_err(|error| RecoveryError::disk(&self.path, error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate::kv::KvStore;
    use quorate::raft::{Entries, Entry, EntryKind, Member, Recovered, Stamp};
    use quorate::storage::Formation;
    use std::collections::BTreeMap;
    use std::ffi::OsString;
    use std::os::unix::fs::MetadataExt;
    use tempfile::TempDir;

    /// Creates a temporary directory with a data directory `old` in it. `old` belongs to node 1 of a two-node
    /// cluster, and its log holds only the founding entry.
    fn old() -> (TempDir, PathBuf) {
        old_with(|_| {})
    }

    /// Like `old`, but lets `change` modify the state before it is written to disk.
    fn old_with(change: impl FnOnce(&mut Recovered)) -> (TempDir, PathBuf) {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("old");
        let disk = Disk::open(&path).unwrap();
        let settings =
            Settings { node: NodeId(1), fresh_disk: DiskId(7), segment_bytes: 1 << 16, max_record_bytes: 0 };
        let mut recovery = Recovery::new(settings);
        run_job(&disk, &mut recovery);
        let Ok(Opened::Unformed(identity)) = recovery.take() else { panic!("it is empty") };
        let member = |n: u64| Member {
            disk: DiskId(u128::from(n) + 6),
            peer_address: format!("p:{n}"),
            client_address: format!("c:{n}"),
        };
        let configuration = Configuration::of_voters([1, 2].map(|n| (NodeId(n), member(n))).into());
        let mut founding = Recovered::formed(identity.disk, &configuration);
        change(&mut founding);
        let mut formation = Formation::new(settings, identity, 0xc1, &founding);
        run_job(&disk, &mut formation);
        formation.take().unwrap();
        (root, path)
    }

    fn addresses() -> Addresses {
        Addresses { peer: "n:1".into(), client: "n:2".into() }
    }

    fn contents(path: &Path) -> BTreeMap<OsString, Vec<u8>> {
        let files = fs::read_dir(path).unwrap().map(Result::unwrap);
        files.map(|file| (file.file_name(), fs::read(file.path()).unwrap())).collect()
    }

    fn refusal(name: &Path, old: &Path) -> String {
        match Destination::choose(name, old) {
            Err(RecoveryError::Directory(text)) => text,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn recovery_creates_a_new_cluster_and_leaves_the_old_directory_unchanged() {
        let (root, path) = old();
        let before = contents(&path);
        let source = SourceDisk::<KvStore>::read(&path).unwrap();
        assert_eq!((source.last(), source.uncommitted()), (LogId::new(0, 1), 0));
        assert_eq!(source.configuration.members.len(), 2);
        assert!(matches!(Disk::open(&path), Err(LockError::Held { .. })), "no node starts meanwhile");
        let new = root.path().join("new");
        let destination = Destination::choose(&new, &path).unwrap();
        let cluster = source.refound(&destination, &addresses()).unwrap();
        drop(source);
        assert_eq!(contents(&path), before);
        let made = SourceDisk::<KvStore>::read(&new).unwrap();
        assert_eq!((made.identity.cluster, made.identity.node), (Some(cluster), NodeId(1)));
        assert_ne!(made.identity.disk, DiskId(7));
        assert_ne!(cluster, 0xc1);
        let members: Vec<_> = made.configuration.members.into_values().map(|m| m.peer_address).collect();
        assert_eq!(members, ["n:1"]);
        let mut names: Vec<_> = contents(root.path().join("new").as_path()).into_keys().collect();
        names.retain(|name| name.to_str().and_then(FileName::parse).is_none());
        assert_eq!(names, [directory_lock::NAME]);
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), 2, "nothing unfinished is left");
    }

    #[test]
    fn recovery_can_write_into_a_volume_that_has_a_lost_found_directory() {
        let (root, path) = old();
        let (volume, link) = (root.path().join("volume"), root.path().join("link"));
        fs::create_dir_all(volume.join("lost+found")).unwrap();
        std::os::unix::fs::symlink(&volume, &link).unwrap();
        let inode = volume.metadata().unwrap().ino();
        let destination = Destination::choose(&link, &path).unwrap();
        SourceDisk::<KvStore>::read(&path).unwrap().refound(&destination, &addresses()).unwrap();
        SourceDisk::<KvStore>::read(&volume).unwrap();
        assert!(volume.metadata().unwrap().ino() == inode && volume.join("lost+found").is_dir());
    }

    #[test]
    fn directory_of_an_interrupted_recovery_is_unusable_until_a_retry() {
        let (root, path) = old();
        let source = SourceDisk::<KvStore>::read(&path).unwrap();
        let founder = Founder { node: NodeId(1), term: 0, replay: &source.replay };
        let new = root.path().join("new");
        // Interrupt one attempt before its first write, and another after its last write.
        for has_written in [false, true] {
            let destination = Destination::choose(&new, &path).unwrap();
            let disk = destination.begin().unwrap();
            if has_written {
                founder.make(&disk, &destination, &addresses()).unwrap();
            }
            drop(disk);
            assert!(matches!(Disk::open(&new), Err(LockError::Unfinished { .. })));
            assert!(
                SourceDisk::<KvStore>::read(&new).unwrap_err().to_string().contains("run that command again")
            );
        }
        let destination = Destination::choose(&new, &path).unwrap();
        fs::write(new.join("segment-0000000000000009"), "half").unwrap();
        fs::write(new.join("thesis"), "mine").unwrap();
        let refused = source.refound(&destination, &addresses()).unwrap_err().to_string();
        assert!(refused.contains("it has \"thesis\""), "{refused}");
        assert!(new.join("identity").exists(), "nothing was removed");
        fs::remove_file(new.join("thesis")).unwrap();
        let cluster = source.refound(&destination, &addresses()).unwrap();
        assert!(!new.join("segment-0000000000000009").exists());
        source.refound(&destination, &addresses()).expect_err("a finished directory is not replaced");
        assert_eq!(SourceDisk::<KvStore>::read(&new).unwrap().identity.cluster, Some(cluster));
    }

    #[test]
    fn failed_recovery_leaves_no_directory_that_a_node_would_open() {
        let (root, path) = old();
        let source = SourceDisk::<KvStore>::read(&path).unwrap();
        let destination = Destination::choose(&root.path().join("new"), &path).unwrap();
        // The address is too long for a configuration entry, so the attempt fails when it reads back what it
        // has written.
        let addresses = Addresses { peer: "p".repeat(1 << 25), client: "c:1".into() };
        source.refound(&destination, &addresses).unwrap_err();
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), 1);
        let volume = tempfile::tempdir().unwrap();
        source.refound(&Destination::choose(volume.path(), &path).unwrap(), &addresses).unwrap_err();
        assert_eq!(
            contents(volume.path()).into_keys().collect::<Vec<_>>(),
            [directory_lock::NAME, UNFINISHED]
        );
    }

    #[test]
    fn recovery_rejects_a_non_empty_nested_or_uncreatable_destination() {
        let (root, path) = old();
        let used = root.path().join("used");
        fs::create_dir(&used).unwrap();
        fs::write(used.join("thesis"), "mine").unwrap();
        assert!(refusal(&used, &path).contains("exists already"));
        assert!(refusal(&path, &path).contains("exists already"));
        assert!(refusal(&path.join("new"), &path).contains("inside the old directory"));
        assert!(refusal(&root.path().join("a/b"), &path).contains("create that directory first"));
    }

    #[test]
    fn directory_without_a_lock_file_is_read_with_a_warning() {
        let (_root, path) = old();
        assert!(SourceDisk::<KvStore>::read(&path).unwrap().notes.is_empty());
        fs::remove_file(path.join(directory_lock::NAME)).unwrap();
        let source = SourceDisk::<KvStore>::read(&path).unwrap();
        assert!(source.notes.iter().any(|note| note.contains("no file 'lock'")), "{:?}", source.notes);
        assert!(!path.join(directory_lock::NAME).exists(), "nothing is written");
    }

    #[test]
    fn recovery_rejects_a_log_that_fails_raft_validation() {
        let entry = |term, kind, data: &[u8]| Entry {
            id: LogId::new(term, 2),
            kind,
            stamp: Stamp::default(),
            data: data.to_vec().into(),
        };
        for (entry, expected) in [
            (entry(3, EntryKind::NoOp, b""), "of a later term than the recovered vote"),
            (entry(0, EntryKind::Configuration, b"?"), "a configuration that cannot be read"),
        ] {
            let (_root, path) = old_with(|founding| {
                founding.entries = founding.entries.iter().cloned().chain([entry]).collect();
            });
            let text = match SourceDisk::<KvStore>::read(&path) {
                Err(RecoveryError::Directory(text)) => text,
                other => panic!("{other:?}"),
            };
            assert!(text.contains(expected) && text.ends_with(TRY_ANOTHER), "{text}");
        }
    }

    #[test]
    fn recovery_rejects_a_member_with_an_empty_log() {
        let (_root, path) = old_with(|founding| {
            (founding.entries, founding.commit) = (Entries::empty(), 0);
        });
        let text = SourceDisk::<KvStore>::read(&path).unwrap_err().to_string();
        assert!(text.ends_with("it contains nothing of its cluster's log"), "{text}");
    }

    #[test]
    fn recovery_rejects_an_empty_or_missing_source_directory() {
        let root = tempfile::tempdir().unwrap();
        let error = SourceDisk::<KvStore>::read(root.path()).unwrap_err();
        assert!(matches!(&error, RecoveryError::Directory(text) if text.contains("belongs to no cluster")));
        assert!(SourceDisk::<KvStore>::read(&root.path().join("missing")).is_err());
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), 0, "nothing was created");
    }
}
