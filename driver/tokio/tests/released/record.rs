//! Writes the files that `golden.rs` reads. Run this with the build of a release, as `tests/golden/README.md`
//! describes, and never record the files of a release again.

use std::fs::{self, File};
use std::path::Path;
use std::time::Duration;

use quorate_tokio::{Handle, OnDisk, Typed, restore};

use crate::file_database::FileDatabase;
use crate::golden::{LATE_COMMANDS, Machine, config, copy, files, state};
use crate::ledger::{Command, Ledger, Value};

fn put(key: &str) -> Command {
    Command::Put(key.into(), Value::samples())
}

/// Writes one row that expires at once and one row that expires in a year, with four commands. Returns after
/// the first row has expired.
async fn lease<S: Machine>(node: &Handle<S>, prefix: &str) {
    for (name, ms) in [("brief", 0), ("lasting", 365 * 24 * 3_600_000)] {
        let key = format!("{prefix}-{name}");
        node.write(Command::Put(key.clone(), Vec::new())).await.unwrap();
        node.write(Command::Lease { key, ms }).await.unwrap();
    }
    while state(node).await.contains(&format!("{prefix}-brief: ")) {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Runs a write in a session, and returns its line for `replies.txt`.
async fn once<S: Machine>(node: &Handle<S>, session: u64, seq: u64, command: Command) -> String {
    format!("{session} {seq} {:?}\n", node.write_once(session, seq, command).await.unwrap())
}

async fn record<S: Machine>(target: &Path) {
    let (target, home) = (target.join(S::FOLDER), tempfile::tempdir().unwrap());
    assert!(!target.exists(), "{} is already recorded", target.display());

    // The commands of the first start end up in the snapshot, or in the synced database.
    let node = S::start(config(), home.path());
    let mut sessions = [0; 3];
    for session in &mut sessions {
        *session = node.open_session().await.unwrap();
    }
    let [early, both, closed] = sessions;
    let mut replies = once(&node, early, 1, put("early")).await;
    once(&node, both, 1, Command::Count).await;
    once(&node, closed, 1, Command::Count).await;
    lease(&node, "early").await;
    for _ in 0..8 {
        node.write(Command::Pad("x".repeat(3_000))).await.unwrap();
    }
    node.shutdown().await.unwrap();

    // The second start only cuts the log. The pause leaves time for that, and `golden.rs` checks the result.
    let mut cutting = config();
    (cutting.node.snapshot_log_bytes, cutting.node.raft.trailing_bytes) = (Some(1), 0);
    cutting.node.snapshot_growth_percent = 0;
    let node = S::start(cutting, home.path());
    node.open_session().await.unwrap();
    tokio::time::sleep(Duration::from_secs(3)).await;
    node.shutdown().await.unwrap();

    // The commands of the third start are only in the log, until a shutdown syncs the database.
    let node = S::start(config(), home.path());
    let late = node.open_session().await.unwrap();
    once(&node, both, 2, Command::Count).await;
    replies += &once(&node, both, 3, Command::Count).await;
    replies += &once(&node, late, 1, put("late")).await;
    node.close_session(closed).await.unwrap();
    replies += &format!("{closed} 1 closed\n");
    lease(&node, "late").await;
    assert_eq!(node.inspect(|it| it.ledger().applied).await.unwrap(), LATE_COMMANDS);

    // The node stores the hashes of its results about once a second.
    tokio::time::sleep(Duration::from_secs(3)).await;
    copy(home.path(), &target.join("crashed"));
    fs::write(target.join("state.txt"), state(&node).await).unwrap();
    fs::write(target.join("replies.txt"), replies).unwrap();
    node.backup(File::create(target.join("backup")).unwrap()).await.unwrap();
    node.shutdown().await.unwrap();
    if home.path().join("database").exists() {
        copy(home.path(), &target.join("stopped"));
    }

    let home = tempfile::tempdir().unwrap();
    restore(File::open(target.join("backup")).unwrap(), &files(home.path()), 1, "a").unwrap();
    copy(home.path(), &target.join("restored"));
    trim_long_files(&target.join("restored/data"));
}

/// Removes the trailing zeros of the long segments that `restore` creates. `copy` adds them again.
fn trim_long_files(directory: &Path) {
    let paths: Vec<_> = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    for path in paths {
        let bytes = fs::read(&path).unwrap();
        if bytes.len() > 1 << 20 {
            let end = bytes.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1);
            fs::write(path.with_extension(bytes.len().to_string()), &bytes[..end]).unwrap();
            fs::remove_file(path).unwrap();
        }
    }
}

#[tokio::test]
#[ignore = "writes golden files into the folder that QUORATE_RECORD names"]
async fn record_golden_files() {
    let Some(target) = std::env::var_os("QUORATE_RECORD") else {
        return eprintln!("nothing is recorded, because QUORATE_RECORD is not set");
    };
    record::<Typed<Ledger>>(target.as_ref()).await;
    record::<OnDisk<FileDatabase>>(target.as_ref()).await;
    crate::coordination::record(target.as_ref()).await;
}
