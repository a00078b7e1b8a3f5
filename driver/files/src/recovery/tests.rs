//! Tests the recovery from one intact directory, and the directory that a recovery writes.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_core::internal::Settings;
use quorate_core::internal::{Formation, Opened, Recovery};
use quorate_core::node::Addresses;
use quorate_core::raft::{
    Configuration, DiskId, Entries, Entry, EntryKind, LogId, Member, NodeId, Recovered, Stamp,
};
use quorate_core::replica::testing::Tape;
use quorate_core::storage::FileName;
use tempfile::TempDir;

use super::error::TRY_ANOTHER;
use super::*;
use crate::Files;
use crate::directory_lock::{self, LockError, UNFINISHED};

/// Creates a temporary directory with a data directory `old` in it. `old` belongs to node 1 of a two-node
/// cluster, and its log holds only the founding entry.
fn old() -> (TempDir, PathBuf) {
    old_with(|_| {})
}

/// Like `old`, but lets `change` modify the state before it is written to disk.
fn old_with(change: impl FnOnce(&mut Recovered)) -> (TempDir, PathBuf) {
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join("old");
    let disk = Files::open(&path).unwrap();
    let settings = Settings {
        node: NodeId(1),
        fresh_disk: DiskId(7),
        segment_bytes: 1 << 16,
        grows_slowly: false,
        max_record_bytes: 0,
        name: None,
        former_name: None,
    };
    let mut recovery = Recovery::new(settings);
    disk.run(&mut recovery);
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
    disk.run(&mut formation);
    formation.take().unwrap();
    (root, path)
}

fn founder(source: &SourceDisk<Tape>) -> Founder<'_, Tape> {
    static NEXT: AtomicU64 = AtomicU64::new(1000);
    Founder::of(source, || Ok(NEXT.fetch_add(1, Ordering::Relaxed).into()))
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
    let source = SourceDisk::<Tape>::read(&path).unwrap();
    assert_eq!((source.last(), source.uncommitted()), (LogId::new(0, 1), 0));
    assert_eq!(source.configuration.members.len(), 2);
    assert!(matches!(Files::open(&path), Err(LockError::Held { .. })), "no node starts meanwhile");
    let new = root.path().join("new");
    let destination = Destination::choose(&new, &path).unwrap();
    let cluster = founder(&source).found(&destination, &addresses()).unwrap();
    drop(source);
    assert_eq!(contents(&path), before);
    let made = SourceDisk::<Tape>::read(&new).unwrap();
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
    founder(&SourceDisk::read(&path).unwrap()).found(&destination, &addresses()).unwrap();
    SourceDisk::<Tape>::read(&volume).unwrap();
    assert!(volume.metadata().unwrap().ino() == inode && volume.join("lost+found").is_dir());
}

#[test]
fn directory_of_an_interrupted_recovery_is_unusable_until_a_retry() {
    let (root, path) = old();
    let source = SourceDisk::<Tape>::read(&path).unwrap();
    let new = root.path().join("new");
    // Interrupt one attempt before its first write, and another after its last write.
    for has_written in [false, true] {
        let destination = Destination::choose(&new, &path).unwrap();
        let disk = destination.begin().unwrap();
        if has_written {
            founder(&source).make(&disk, &destination, &addresses()).unwrap();
        }
        drop(disk);
        assert!(matches!(Files::open(&new), Err(LockError::Unfinished { .. })));
        assert!(SourceDisk::<Tape>::read(&new).unwrap_err().to_string().contains("run that command again"));
    }
    let destination = Destination::choose(&new, &path).unwrap();
    fs::write(new.join("segment-0000000000000009"), "half").unwrap();
    fs::write(new.join("thesis"), "mine").unwrap();
    let refused = founder(&source).found(&destination, &addresses()).unwrap_err().to_string();
    assert!(refused.contains("it has \"thesis\""), "{refused}");
    assert!(new.join("identity").exists(), "nothing was removed");
    fs::remove_file(new.join("thesis")).unwrap();
    let cluster = founder(&source).found(&destination, &addresses()).unwrap();
    assert!(!new.join("segment-0000000000000009").exists());
    founder(&source).found(&destination, &addresses()).expect_err("a finished directory is not replaced");
    assert_eq!(SourceDisk::<Tape>::read(&new).unwrap().identity.cluster, Some(cluster));
}

#[test]
fn failed_recovery_leaves_no_directory_that_a_node_would_open() {
    let (root, path) = old();
    let source = SourceDisk::<Tape>::read(&path).unwrap();
    let destination = Destination::choose(&root.path().join("new"), &path).unwrap();
    // The address is too long for a configuration entry, so the attempt fails when it reads back what it
    // has written.
    let addresses = Addresses { peer: "p".repeat(1 << 25), client: "c:1".into() };
    founder(&source).found(&destination, &addresses).unwrap_err();
    assert_eq!(fs::read_dir(root.path()).unwrap().count(), 1);
    let volume = tempfile::tempdir().unwrap();
    founder(&source).found(&Destination::choose(volume.path(), &path).unwrap(), &addresses).unwrap_err();
    assert_eq!(contents(volume.path()).into_keys().collect::<Vec<_>>(), [directory_lock::NAME, UNFINISHED]);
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
    assert!(SourceDisk::<Tape>::read(&path).unwrap().notes.is_empty());
    fs::remove_file(path.join(directory_lock::NAME)).unwrap();
    let source = SourceDisk::<Tape>::read(&path).unwrap();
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
        let text = match SourceDisk::<Tape>::read(&path) {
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
    let text = SourceDisk::<Tape>::read(&path).unwrap_err().to_string();
    assert!(text.ends_with("it contains nothing of its cluster's log"), "{text}");
}

#[test]
fn recovery_rejects_an_empty_or_missing_source_directory() {
    let root = tempfile::tempdir().unwrap();
    let error = SourceDisk::<Tape>::read(root.path()).unwrap_err();
    assert!(matches!(&error, RecoveryError::Directory(text) if text.contains("belongs to no cluster")));
    assert!(SourceDisk::<Tape>::read(&root.path().join("missing")).is_err());
    assert_eq!(fs::read_dir(root.path()).unwrap().count(), 0, "nothing was created");
}
