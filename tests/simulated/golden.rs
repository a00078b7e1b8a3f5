//! Checks that data directories written by earlier releases still replay with exactly the same results.
//!
//! `tests/golden` has data directories for each cluster version, in a folder named after the release that
//! introduced the version. Each `expected.txt` records, for every log entry, the digest of the state after the
//! entry and a hash of the reply, and finally a hash of the snapshot that would be saved. If any of these
//! changes, the behaviour of `apply` has changed, and that change needs a new cluster version.
//!
//! Each `expected.txt` was written by the code of its own release, by running this test with the release's name
//! in `QUORATE_UPDATE`.

use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::{env, fs};

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use quorate::internal::Replay;
use quorate::internal::Settings;
use quorate::internal::methods::*;
use quorate::internal::{LoadSnapshot, Opened, Recovery};
use quorate::kv::KvStore;
use quorate::raft::{DiskId, NodeId};
use quorate::replica::{ReplicaRestorer, Restorer, View};
use quorate::storage::{DiskJob, DiskOp, DiskReply, DiskResult, FileName};

/// The releases, each with the cluster version that it introduced.
const RELEASES: [(&str, u16); 11] = [
    ("0.1.0", 1),
    ("0.1.1", 2),
    ("0.1.2", 3),
    ("0.1.3", 4),
    ("0.1.4", 5),
    ("0.1.5", 6),
    ("0.1.6", 7),
    ("0.1.7", 8),
    ("0.1.8", 9),
    ("0.1.9", 10),
    ("0.2.0", 11),
];

/// The directories of a release, each with the id of its node and the first cluster version that has it.
const DIRECTORIES: [(&str, u64, u16); 6] = [
    ("log", 1, 1),
    ("snapshot", 1, 1),
    ("member", 2, 1),
    ("group", 1, 7),
    ("repaired", 2, 8),
    ("dropped", 2, 8),
];

fn golden(release: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../golden").join(release)
}

/// Runs a storage job against the real files in `directory`. Panics if the job tries to write.
fn run(directory: &Path, job: &mut impl DiskJob) {
    let bytes = |file: FileName| fs::read(directory.join(format!("{file}"))).expect("it is there");
    let perform = |op: DiskOp| -> DiskResult {
        match op {
            DiskOp::List => {
                let names =
                    fs::read_dir(directory).expect("it is there").map(|entry| entry.expect("it is there"));
                let file = |entry: fs::DirEntry| {
                    Some((FileName::parse(entry.file_name().to_str()?)?, entry.metadata().ok()?.len()))
                };
                let mut files: Vec<_> = names.filter_map(file).collect();
                files.sort_unstable();
                Ok(DiskReply::Files(files))
            }
            DiskOp::ReadAt { file, offset, len } => {
                let bytes = Bytes::from(bytes(file));
                let start = bytes.len().min(offset as usize);
                let end = bytes.len().min(start.saturating_add(len as usize));
                Ok(DiskReply::Bytes(bytes.slice(start..end)))
            }
            other => panic!("a golden file is not written: {other:?}"),
        }
    };
    let mut last = None;
    while let Some(op) = job.next(last.take()) {
        last = Some(perform(op));
    }
}

/// Replays the log in `directory` and returns the text to compare with `expected.txt`: one line per entry, with
/// the state digest and a hash of the reply.
fn account(directory: &Path, node: u64, cluster_version: u16) -> String {
    let name = directory.display();
    let settings = Settings {
        node: NodeId(node),
        fresh_disk: DiskId(1),
        segment_bytes: 64 << 10,
        grows_slowly: false,
        max_record_bytes: 64 << 20,
        name: None,
        former_name: None,
    };
    let mut recovery = Recovery::new(settings);
    run(directory, &mut recovery);
    let Ok(Opened::Formed { identity, recovered, notes, .. }) = recovery.take() else {
        panic!("{name} is refused")
    };
    assert!(notes.is_empty(), "{notes:?}");
    let restored = recovered.snapshot.clone().map(|meta| {
        let file = FileName::snapshot(meta.id.last);
        let mut load = LoadSnapshot::new(&identity, meta, file, ReplicaRestorer::<KvStore>::new());
        run(directory, &mut load);
        load.take().expect("it is whole")
    });
    let mut machine = Replay::new(recovered.snapshot.as_ref(), restored).expect("it fits");
    let mut text = format!("{} entries from {}\n", recovered.entries.len(), machine.applied().index + 1);
    for entry in recovered.entries.iter() {
        let said = xxh3_64(machine.apply_and_describe(entry).expect("there is no gap").as_bytes());
        writeln!(text, "{} {:032x} {said:016x}", entry.id.index, machine.digest()).expect("there is memory");
    }
    assert_eq!(machine.version().cluster, cluster_version);
    assert_eq!(
        machine.unix_ms(machine.stamp()) != machine.stamp().unix_ms,
        cluster_version >= 3,
        "a clock was set"
    );
    let (mut view, mut snapshot) = (machine.view(), Vec::new());
    while view.read(1 << 10, &mut snapshot) {}
    let mut restorer = ReplicaRestorer::<KvStore>::new();
    restorer.push(&snapshot).unwrap();
    let limit = restorer.finish().unwrap().summary().catalog.memory_limit();
    assert_eq!(limit.bytes > 0, cluster_version >= 4, "a limit was set");
    writeln!(text, "a snapshot of {} bytes, {:016x}", snapshot.len(), xxh3_64(&snapshot))
        .expect("there is memory");
    text
}

#[test]
fn data_directories_of_every_release_replay_with_the_same_results() {
    let updated = env::var("QUORATE_UPDATE").unwrap_or_default();
    for (release, cluster_version) in RELEASES {
        for (name, node, _) in DIRECTORIES.into_iter().filter(|(.., since)| cluster_version >= *since) {
            let directory = golden(release).join(name);
            let file = directory.join("expected.txt");
            let found = account(&directory, node, cluster_version);
            if updated == release {
                fs::write(&file, &found).expect("it can be written");
            }
            let expected = fs::read_to_string(&file).expect("it is there");
            let differs = found.lines().zip(expected.lines()).find(|(found, expected)| found != expected);
            assert_eq!(differs, None, "{release}, {name}: the first line that differs");
            assert_eq!(found, expected, "{release}, {name}");
        }
    }
}
