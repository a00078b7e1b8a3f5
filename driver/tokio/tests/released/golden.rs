//! Opens the data directories and restores the backups that a release wrote through `quorate-tokio`. Each must
//! give the state and the replies that the release had. `tests/golden/README.md` describes the files.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use quorate_core::replica::{SessionError, SessionId};
use quorate_core::typed::TypedMachine;
use quorate_tokio::{
    CallError, Config, Context, Files, Handle, Model, OnDisk, Typed, memory, restore, spawn, spawn_on_disk,
};
use serde::{Deserialize, Serialize};

use crate::file_database::FileDatabase;
use crate::ledger::{Command, Ledger, Reply};

/// The releases whose folder in `tests/golden` has the files of this module.
const RELEASES: [&str; 4] = ["0.1.7", "0.1.8", "0.1.9", "0.2.0"];

/// One of the two ways to replicate a `Ledger`.
pub trait Machine: TypedMachine<Command = Command, Query = (), Reply = Reply> {
    /// The name of the folder with this machine's files.
    const FOLDER: &str;

    /// Starts a node whose data directory is `home/data`. A database is the file `home/database`.
    fn start(config: Config, home: &Path) -> Handle<Self>;

    fn ledger(&self) -> &Ledger;
}

impl Machine for Typed<Ledger> {
    const FOLDER: &str = "model";

    fn start(config: Config, home: &Path) -> Handle<Self> {
        spawn(config, files(home), memory::Network::default().bind("a")).unwrap()
    }

    fn ledger(&self) -> &Ledger {
        self
    }
}

impl Machine for OnDisk<FileDatabase> {
    const FOLDER: &str = "database";

    fn start(config: Config, home: &Path) -> Handle<Self> {
        let database = FileDatabase::open(&home.join("database"));
        spawn_on_disk(config, database.into(), files(home), memory::Network::default().bind("a")).unwrap()
    }

    fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}

pub fn files(home: &Path) -> Files {
    Files::open(&home.join("data")).unwrap()
}

/// Returns the settings of a node that is alone in its cluster. Its wall clock is fixed, so that the date on
/// which a test runs has no effect.
pub fn config() -> Config {
    let mut config = Config::cluster("shop", 1, [(1, "a")]);
    (config.node.segment_bytes, config.node.snapshot_log_bytes) = (16 << 10, None);
    (config.call_timeout, config.seed) = (Duration::from_secs(600), Some(1));
    config.wall_clock = || SystemTime::UNIX_EPOCH + Duration::from_secs(1_800_000_000);
    config
}

/// Copies a folder and all that is in it, except lock files. A file named `NAME.LENGTH` was stored without its
/// trailing zeros, and is copied to `NAME` with that length.
pub fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy(&entry.path(), &target);
        } else if let Some(length) = target.extension().and_then(|it| it.to_str()?.parse().ok()) {
            let mut file = File::create(target.with_extension("")).unwrap();
            file.write_all(&fs::read(entry.path()).unwrap()).unwrap();
            file.set_len(length).unwrap();
        } else if entry.file_name() != "lock" {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}

pub async fn state<S: Machine>(node: &Handle<S>) -> String {
    match node.read(()).await.unwrap() {
        Reply::State(text) => text,
        other => panic!("{other:?}"),
    }
}

pub fn folder_of(release: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/golden").join(release).join("tokio")
}

fn golden<S: Machine>(release: &str) -> PathBuf {
    folder_of(release).join(S::FOLDER)
}

/// Retries the last write of each session in `replies.txt`, which must get its recorded reply. Returns the open
/// sessions, each with the number of that write.
async fn retry_writes<S: Machine>(node: &Handle<S>, golden: &Path) -> Vec<(SessionId, u64)> {
    let mut open = Vec::new();
    for line in fs::read_to_string(golden.join("replies.txt")).unwrap().lines() {
        let [session, seq, expected] = line.splitn(3, ' ').collect::<Vec<_>>()[..] else { panic!("{line}") };
        let (session, seq) = (session.parse().unwrap(), seq.parse().unwrap());
        let retried = node.write_once(session, seq, Command::Count).await;
        if expected == "closed" {
            assert_eq!(retried.unwrap_err(), CallError::Session(SessionError::Expired));
            continue;
        }
        assert_eq!(format!("{:?}", retried.unwrap()), expected);
        if seq > 1 {
            let earlier = node.write_once(session, seq - 1, Command::Count).await;
            assert_eq!(earlier.unwrap_err(), CallError::Session(SessionError::Stale));
        }
        open.push((session, seq));
    }
    assert_eq!(open.len(), 3);
    open
}

/// Returns whether the node warns that its replay has differed from its file `results`.
pub async fn has_changed_replay<S: TypedMachine>(node: &Handle<S>) -> bool {
    node.warnings().await.unwrap().iter().any(|it| it.contains("has got other results"))
}

/// Starts a node in `home`, and compares it with the recording in `golden`. The start must apply `replayed`
/// commands from the log. Then checks that the node accepts new writes, and keeps them through a restart.
async fn check<S: Machine>(golden: &Path, home: &Path, replayed: u64) {
    let expected = fs::read_to_string(golden.join("state.txt")).unwrap();
    let node = S::start(config(), home);
    assert_eq!(state(&node).await, expected);
    let sessions = retry_writes(&node, golden).await;
    assert_eq!(state(&node).await, expected, "a retried write has run again");
    let (applied, mut count) = node.inspect(|it| (it.ledger().applied, it.ledger().count())).await.unwrap();
    assert_eq!(applied, replayed);

    for &(session, seq) in &sessions {
        // The command needs feature level 1, so it shows that the cluster has kept its level.
        let lease = Command::Lease { key: "missing".into(), ms: 1 };
        let reply = node.write_once(session, seq + 1, lease).await.unwrap();
        count += 1;
        assert!(matches!(reply, Reply::Count(it) if it == count), "{reply:?}");
    }
    let expected = state(&node).await;
    assert!(!has_changed_replay(&node).await);
    node.shutdown().await.unwrap();

    let node = S::start(config(), home);
    for (session, seq) in sessions {
        node.write_once(session, seq + 1, Command::Count).await.unwrap();
    }
    assert_eq!(state(&node).await, expected);
    node.shutdown().await.unwrap();
}

async fn check_directory<S: Machine>(name: &str, replayed: u64) {
    for golden in RELEASES.map(golden::<S>) {
        let home = tempfile::tempdir().unwrap();
        copy(&golden.join(name), home.path());
        check::<S>(&golden, home.path(), replayed).await;
    }
}

async fn check_backup<S: Machine>() {
    for golden in RELEASES.map(golden::<S>) {
        let home = tempfile::tempdir().unwrap();
        restore(File::open(golden.join("backup")).unwrap(), &files(home.path()), 1, "a").unwrap();
        check::<S>(&golden, home.path(), 0).await;
    }
}

/// The number of commands that the recording has after its last snapshot, or after the last sync of its database.
pub const LATE_COMMANDS: u64 = 7;

#[tokio::test]
async fn model_opens_its_released_snapshot_and_replays_the_log() {
    check_directory::<Typed<Ledger>>("crashed", LATE_COMMANDS).await;
}

/// A later build of the `Ledger`, whose rows never expire.
#[derive(Default, Clone, Serialize, Deserialize)]
struct Changed(Ledger);

impl Model for Changed {
    type Command = Command;
    type Query = ();
    type Reply = Reply;

    const LEVEL: u64 = Ledger::LEVEL;
    const AFTER_LOAD: Option<fn(&mut Self)> = Some(|_| {});

    fn apply(&mut self, context: Context, command: Command) -> Reply {
        self.0.apply(context, command)
    }

    fn query(&self, context: Context, (): ()) -> Reply {
        self.0.query(context, ())
    }
}

/// A node ignores results that it cannot read. Only a warning shows that it has read them.
#[tokio::test]
async fn changed_model_is_noticed_by_the_results_that_a_release_has_stored() {
    let home = tempfile::tempdir().unwrap();
    copy(&golden::<Typed<Ledger>>("0.1.9").join("crashed"), home.path());
    let node: Handle<Typed<Changed>> =
        spawn(config(), files(home.path()), memory::Network::default().bind("a")).unwrap();
    let warned = async {
        while !has_changed_replay(&node).await {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), warned).await.unwrap();
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn model_opens_a_directory_that_a_release_has_restored() {
    check_directory::<Typed<Ledger>>("restored", 0).await;
}

#[tokio::test]
async fn model_is_restored_from_a_released_backup() {
    check_backup::<Typed<Ledger>>().await;
}

#[tokio::test]
async fn database_that_a_release_has_stopped_applies_nothing_again() {
    check_directory::<OnDisk<FileDatabase>>("stopped", 0).await;
}

#[tokio::test]
async fn database_that_lost_commits_replays_the_released_log() {
    check_directory::<OnDisk<FileDatabase>>("crashed", LATE_COMMANDS).await;
}

#[tokio::test]
async fn database_imports_a_snapshot_that_a_release_has_restored() {
    check_directory::<OnDisk<FileDatabase>>("restored", 0).await;
}

#[tokio::test]
async fn database_is_restored_from_a_released_backup() {
    check_backup::<OnDisk<FileDatabase>>().await;
}
