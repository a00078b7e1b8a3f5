//! Tests `recover` on the real directories of stopped nodes.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use quorate_core::storage::FileName;
use quorate_tokio::{Files, Loss, OnDisk, Recovery, Typed, memory, recover, spawn};
use tempfile::{TempDir, tempdir};

use crate::database::Text;
use crate::store::{Node, Reply, Store, append, config, value};

type State = Typed<Store>;

const WRITES: [&str; 4] = ["<first>", "<second>", "<third>", "<last>"];

/// Returns the directories of a stopped cluster, in which each node has all `WRITES`, each in a record of its own.
async fn stopped<const N: usize>() -> (TempDir, [PathBuf; N]) {
    let (root, network) = (tempdir().unwrap(), memory::Network::default());
    let paths = std::array::from_fn(|n| root.path().join(n.to_string()));
    let start = |(id, path): (u64, &PathBuf)| {
        let mut config = config(id, (1..=N as u64).map(|it| (it, it)));
        // A snapshot at the stop would make up for any damage to the log.
        config.node.snapshot_log_bytes = None;
        spawn(config, Files::open(path).unwrap(), network.bind(id)).unwrap()
    };
    let nodes: Vec<Node> = (1..).zip(&paths).map(start).collect();
    for text in WRITES {
        nodes[0].write(append(text)).await.unwrap();
        for path in &paths {
            wait_until(|| find(path, text).is_some()).await;
        }
    }
    for node in nodes {
        node.shutdown().await.unwrap();
    }
    (root, paths)
}

async fn wait_until(is_done: impl Fn() -> bool) {
    for _ in 0..12_000 {
        if is_done() {
            return;
        }
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    panic!("the files have not changed as expected");
}

/// Returns all files below `path`. A file that a running node has just removed counts as empty.
fn contents(path: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    match fs::read_dir(path) {
        Ok(entries) => entries.flat_map(|it| contents(&it.unwrap().path())).collect(),
        Err(_) => [(path.into(), fs::read(path).unwrap_or_default())].into(),
    }
}

/// Returns the segment that has `text`, its bytes, and the offset.
fn find(directory: &Path, text: &str) -> Option<(PathBuf, Vec<u8>, usize)> {
    let mut segments =
        contents(directory).into_iter().filter(|it| it.0.to_string_lossy().contains("segment-"));
    segments.find_map(|(path, bytes)| {
        bytes.windows(text.len()).position(|it| it == text.as_bytes()).map(|at| (path, bytes, at))
    })
}

fn damage(directory: &Path, text: &str) {
    while let Some((path, mut bytes, at)) = find(directory, text) {
        bytes[at] ^= 1;
        fs::write(path, bytes).unwrap();
    }
}

/// Moves a node's files as self-repair does.
fn set_aside(directory: &Path) {
    let folder = directory.join(FileName::Damaged { cluster: 1, disk: 2 }.to_string());
    fs::create_dir_all(&folder).unwrap();
    for path in contents(directory).into_keys().filter(|it| !it.ends_with("lock")) {
        fs::rename(&path, folder.join(path.file_name().unwrap())).unwrap();
    }
}

fn alone(directory: &Path, id: u64, may_found: bool) -> Node {
    let mut config = config(id, [(id, "a")]);
    config.may_found = may_found;
    spawn(config, Files::open(directory).unwrap(), memory::Network::default().bind("a")).unwrap()
}

async fn value_in(directory: &Path) -> String {
    let node = alone(directory, 7, false);
    let value = value(&node).await;
    node.shutdown().await.unwrap();
    value
}

#[tokio::test]
async fn nodes_that_are_damaged_in_different_places_lose_nothing() {
    let ((root, old), new) = (stopped::<3>().await, tempdir().unwrap());
    let loss = |count| Recovery::<State>::read(&old[..count]).unwrap().report().loss;
    assert_eq!([1, 2, 3].map(loss), [Loss::Possible, Loss::Unlikely, Loss::None]);
    // Each of three writes stays intact at one node only.
    for (n, path) in old.iter().enumerate() {
        (0..3).filter(|it| *it != n).for_each(|it| damage(path, WRITES[it]));
    }
    set_aside(&old[1]);
    let before = contents(root.path());
    let recovery = Recovery::<State>::read(&old).unwrap();
    assert!(old.iter().all(|it| Files::open(it).is_err()), "no node starts meanwhile");
    let report = recover::<State>(&old, &new, 7, "a").unwrap();
    assert_eq!((report.loss, &report), (Loss::None, recovery.report()));
    assert!(report.to_string().contains("damage      segment-"), "{report}");
    assert!(contents(root.path()) == before);
    assert_eq!(value_in(new.path()).await, WRITES.concat());
}

#[tokio::test]
async fn known_loss_must_be_accepted_and_keeps_what_precedes_it() {
    let (root, old) = stopped::<1>().await;
    let new = root.path().join("new");
    damage(&old[0], WRITES[1]);
    let error = recover::<State>(&old, &new, 7, "a").unwrap_err();
    assert!(error.to_string().contains("no directory has a usable copy of log index"), "{error}");
    assert_eq!((error.kind(), new.exists()), (ErrorKind::InvalidData, false));
    assert_eq!(Recovery::<State>::read(&old).unwrap().found(&new, 7, "a").unwrap().loss, Loss::Known);
    assert_eq!(value_in(&new).await, WRITES[0]);
}

#[tokio::test]
async fn recovery_continues_past_a_snapshot_and_keeps_the_sessions() {
    let [old, new] = [(); 2].map(|()| tempdir().unwrap());
    let (node, long) = (alone(old.path(), 1, true), "x".repeat(20_000));
    let session = node.open_session().await.unwrap();
    node.write_once(session, 1, append(WRITES[0])).await.unwrap();
    node.write(append(&long)).await.unwrap();
    let snapshots =
        || contents(old.path()).into_keys().filter(|it| it.to_string_lossy().contains("snapshot-0"));
    wait_until(|| snapshots().next().is_some()).await;
    node.write(append("y")).await.unwrap();
    node.shutdown().await.unwrap();
    damage(old.path(), WRITES[0]);

    recover::<State>([&old], &new, 7, "a").unwrap();
    let node = alone(new.path(), 7, false);
    assert_eq!(node.write_once(session, 1, append("again")).await, Ok(Reply::Length(WRITES[0].len())));
    node.write(append("z")).await.unwrap();
    assert!(value(&node).await == [WRITES[0], &long, "yz"].concat());
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn mistakes_are_explained_and_write_nothing() {
    let ((root, [old]), (_root, [other])) = tokio::join!(stopped(), stopped());
    let (new, empty) = (root.path().join("new"), tempdir().unwrap());
    let refuses = |from: &[&Path], into: &Path, id: u64, expected: &str| {
        let before = contents(root.path());
        let error = recover::<State>(from, into, id, "a").unwrap_err().to_string();
        assert!(error.contains(expected) && contents(root.path()) == before, "{error}");
    };
    refuses(&[], &new, 1, "at least one");
    refuses(&[&old, &other], &new, 1, "belong to different clusters");
    refuses(&[&old, &old], &new, 1, "the same directory");
    refuses(&[&old, empty.path()], &new, 1, "leave this directory out");
    refuses(&[&old, &new], &new, 1, "cannot use the data directory");
    refuses(&[&old], &new, 0, "count from 1");
    refuses(&[&old], &old, 1, "is not empty");
    refuses(&[&old], &old.join("new"), 1, "inside the old directory");
    assert_eq!(recover::<OnDisk<Text>>([&old], &new, 1, "a").unwrap_err().kind(), ErrorKind::Unsupported);

    let running = alone(&other, 1, false);
    refuses(&[&other], &new, 1, "is in use");
    let error = quorate_tokio::History::<State>::open([&other]).map(drop).unwrap_err();
    assert!(error.to_string().contains("open the copy"), "{error}");
    running.shutdown().await.unwrap();

    set_aside(&other);
    refuses(&[&old, &other], &new, 1, "belong to different clusters");
    fs::rename(other.join("damaged"), old.join("damaged")).unwrap();
    assert!(
        Recovery::<State>::read([&old]).unwrap().report().to_string().contains("belongs to another cluster")
    );
    fs::remove_dir_all(old.join("damaged")).unwrap();

    fs::write(old.join(FileName::Diverged { index: 3 }.to_string()), "").unwrap();
    refuses(&[&old], &new, 1, "has differed from the majority's");
    set_aside(&old);
    refuses(&[&old], &new, 1, "has diverged");
}
