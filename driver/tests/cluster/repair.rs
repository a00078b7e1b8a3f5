//! Tests scrubbing and self-repair with real files. The simulator's module `comeback` tests the rules, and
//! `operations/test_comeback.py` has the long series.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::support::{Cluster, get};

/// Flips a bit at `offset` of the oldest file in `directory` whose name begins with `prefix`.
fn flip(directory: &Path, prefix: &str, offset: u64) {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let is_wanted = |path: &PathBuf| path.file_name().unwrap().to_str().unwrap().starts_with(prefix);
    let file = File::options().read(true).write(true).open(paths.filter(is_wanted).min().unwrap()).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).unwrap();
    file.write_all_at(&[byte[0] ^ 1], offset).unwrap();
    file.sync_all().unwrap();
}

/// Starts three nodes, and writes enough that the first page of each log is complete. A node writes its last
/// page again with each record, which would undo damage there.
fn with_diary(flags: &[&str]) -> (Cluster, String) {
    let (cluster, diary) = (Cluster::start(3, flags), "line,".repeat(60));
    let mut client = cluster.client();
    for _ in 0..60 {
        client.write(&["APPEND", "diary", "line,"]).unwrap();
    }
    // A slow node stores many entries in one record, so the diary alone may not fill a page.
    client.write(&["SET", "padding", &"x".repeat(8192)]).unwrap();
    cluster.converged();
    client.write(&["DEL", "padding"]).unwrap();
    cluster.converged();
    (cluster, diary)
}

#[test]
fn scrub_replaces_the_same_damaged_segment_at_all_nodes_before_they_restart() {
    let (mut cluster, diary) = with_diary(&[]);
    cluster.ids().into_iter().for_each(|id| flip(&cluster.data(id), "segment-", 300));
    let output = cluster.run(&["scrub"]);
    let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(
        (output.status.code(), said.matches("1 damaged file was replaced").count()),
        (Some(0), 3),
        "{said}"
    );

    cluster.fleet.kill(3);
    let output = cluster.run(&["scrub"]);
    let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(3), "{said}");
    assert!(
        said.contains("node 1: all files are sound") && said.contains("node 3 does not answer"),
        "{said}"
    );

    [1, 2].into_iter().for_each(|id| cluster.fleet.kill(id));
    cluster.ids().into_iter().for_each(|id| cluster.restart(id));
    assert_eq!(get(&mut cluster.client(), "diary").unwrap(), Some(diary));
}

#[test]
fn damaged_wiped_and_rolled_back_nodes_become_voters_again_without_a_command() {
    let (mut cluster, diary) = with_diary(&[]);
    let (node, copy) = (cluster.follower(), tempfile::tempdir().unwrap());
    let data = cluster.data(node);
    let copy_files = |from: &Path, to: &Path| {
        fs::create_dir_all(to).unwrap();
        for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
            fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
        }
    };
    for fault in ["damaged", "wiped", "rolled back"] {
        cluster.fleet.kill(node);
        if fault == "damaged" {
            copy_files(&data, copy.path());
            flip(&data, "segment-", 300);
        } else {
            fs::remove_dir_all(&data).unwrap();
        }
        if fault == "rolled back" {
            copy_files(copy.path(), &data);
        }
        cluster.restart(node);
        cluster.wait_for(&format!("the repair of a {fault} node"), || {
            let info = cluster.info(node)?;
            let is_back = info.number("repairs") == Some(1) && info.text("membership") == Some("voter");
            (is_back && info.text("repairing_node").is_none()).then_some(())
        });
        // Even a damaged directory may be a copy that an operator has restored.
        assert_eq!(data.join("damaged").exists(), fault != "wiped");
        cluster.client().write(&["SET", "last", fault]).unwrap();
        cluster.converged();
    }
    cluster.wait_for("the warning", || {
        cluster.log(node).contains("may have been restored from a copy").then_some(())
    });
    let kept =
        fs::read_dir(data.join("damaged")).unwrap().next().expect("the restored files").unwrap().path();
    assert!(kept.join("vote").exists());
    // The node has written its new log within the process that gave up the old log, under the same names.
    cluster.fleet.kill(node);
    cluster.restart(node);
    cluster.converged();
    assert_eq!(cluster.info(node).unwrap().number("repairs"), Some(0));
    assert_eq!(get(&mut cluster.client(), "diary").unwrap(), Some(diary));
}
