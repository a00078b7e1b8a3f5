//! What a cluster has stored means for ever what it meant to the build that wrote it. `tests/golden` has directories of each
//! cluster version, named by the release that brought it. For each entry there are the digest of the state behind it and a
//! hash of the reply, and at the end a hash of the snapshot that would be saved. A change of any of them is a change of what
//! `apply` does: it needs a cluster version of its own.
//!
//! `expected.txt` was written by the code of that release, with this test and its name in `QUORATE_UPDATE`.

use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::{env, fs};

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use quorate::kv::KvStore;
use quorate::raft::{DiskId, NodeId};
use quorate::replica::{Replay, ReplicaRestorer, Restorer, View};
use quorate::storage::{
    DiskJob, DiskOp, DiskReply, DiskResult, FileName, LoadSnapshot, Opened, Recovery, Settings,
};

/// The releases, each with the cluster version that it brought.
const RELEASES: [(&str, u16); 7] =
    [("0.1.0", 1), ("0.1.1", 2), ("0.1.2", 3), ("0.1.3", 4), ("0.1.4", 5), ("0.1.5", 6), ("0.1.6", 7)];

fn golden(release: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(release)
}

/// Performs what a job asks of a directory that is only read.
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

/// What the entries of a directory do, a line for each.
fn account(directory: &Path, node: u64, cluster_version: u16) -> String {
    let name = directory.display();
    let settings = Settings {
        node: NodeId(node),
        fresh_disk: DiskId(1),
        segment_bytes: 64 << 10,
        max_record_bytes: 64 << 20,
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
fn directories_of_each_release_mean_what_they_meant() {
    let updated = env::var("QUORATE_UPDATE").unwrap_or_default();
    for (release, cluster_version) in RELEASES {
        for (name, node) in [("log", 1), ("snapshot", 1), ("member", 2)]
            .into_iter()
            .chain((cluster_version >= 7).then_some(("group", 1)))
        {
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
