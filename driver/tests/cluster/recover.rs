//! Tests `quorate recover`, which builds a new cluster from one surviving data directory after the majority has
//! been lost permanently, or from several directories that are all damaged.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use quorate::redis::resp::Value;
use quorate_driver::fleet::{Fleet, Logs, Place};

use crate::support::{Cluster, PATIENCE, QUORATE, ask, at, calm_flags, command, get};

fn recover(old: &Path, new: &Path, flags: &[&str]) -> Output {
    let mut command = command();
    command.arg("recover").arg("--data-dir").arg(old).arg("--into").arg(new).args(flags);
    command.stdin(Stdio::null()).output().unwrap()
}

fn refused(old: &Path, new: &Path, flags: &[&str], expected: &str) {
    let output = recover(old, new, flags);
    let said = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(2), "{said}");
    assert!(said.contains(expected), "'{expected}' is not in: {said}");
    let parent = fs::read_dir(new.parent().unwrap()).unwrap().map(|file| file.unwrap().file_name());
    let made: Vec<_> = parent.filter(|name| name.to_str().unwrap().starts_with("new")).collect();
    assert!(made.is_empty(), "something was made: {made:?}");
}

pub(crate) fn contents(directory: &Path) -> BTreeMap<OsString, Vec<u8>> {
    let files = fs::read_dir(directory).unwrap().map(Result::unwrap);
    files.map(|file| (file.file_name(), fs::read(file.path()).unwrap())).collect()
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    for (name, bytes) in contents(from) {
        fs::write(to.join(name), bytes).unwrap();
    }
}

fn fleet(places: Vec<Place>) -> Fleet {
    Fleet::new(Path::new(QUORATE), places, calm_flags(), Logs::Files)
}

#[test]
fn recover_builds_a_new_cluster_from_one_surviving_disk() {
    // Take snapshots very often, so that the recovered state comes partly from a snapshot and partly from the
    // log after it.
    let mut cluster = Cluster::start(3, &["--snapshot-log-bytes=4k", "--trailing-log-bytes=0"]);
    let mut client = cluster.client();
    let mut diary = String::new();
    for n in 0..200 {
        client.write(&["APPEND", "diary", &format!("{n},")]).unwrap();
        diary.push_str(&format!("{n},"));
    }
    for n in 1..=5 {
        let node = cluster.leader();
        assert_eq!(ask(&mut cluster.connection(node), &["INCR", "count"]), Value::Integer(n));
    }
    cluster.converged();
    let root = cluster.directory.path().to_owned();
    let (old, new, kept) = (cluster.data(3), root.join("new"), root.join("kept"));
    refused(&old, &new, &["--yes"], "in use by process");
    for id in cluster.ids() {
        cluster.fleet.kill(id);
    }
    copy(&cluster.data(1), &kept);
    fs::remove_dir_all(cluster.data(1)).unwrap();
    fs::remove_dir_all(cluster.data(2)).unwrap();

    let before = contents(&old);
    assert!(before.keys().any(|name| name.to_str().unwrap().starts_with("snapshot-")));
    refused(&old, &new, &[], "add --yes");
    let rotten = root.join("rotten");
    copy(&old, &rotten);
    fs::write(rotten.join("identity"), [0; 5000]).unwrap();
    refused(&rotten, &new, &["--yes"], "identity is missing or unreadable");
    let look = recover(&old, &new, &["--dry-run"]);
    let said = String::from_utf8(look.stdout).unwrap();
    assert_eq!(look.status.code(), Some(0));
    assert!(said.contains("keys        2\n") && !new.exists(), "{said}");

    let recovered = recover(&old, &new, &["--yes"]);
    let said = String::from_utf8(recovered.stdout).unwrap();
    assert_eq!(recovered.status.code(), Some(0), "{}", String::from_utf8_lossy(&recovered.stderr));
    assert_eq!(contents(&old), before, "not one byte of the old directory is written");
    let places = cluster.fleet.places().to_vec();
    let start = format!("quorate serve --id 3 --data-dir {} --cluster {}", new.display(), at(&places[2]));
    assert!(said.contains(&start), "{said}");
    let all = [2, 0, 1].map(|it| at(&places[it])).join(",");
    assert_eq!(said.matches(&format!("--cluster {all}\n")).count(), 3, "{said}");

    // The recovered node serves at its old addresses, and clients of the old cluster continue with their
    // existing sessions. All nodes keep their original flags.
    let recovered = Place { directory: new, ..places[2].clone() };
    cluster.fleet = fleet(vec![places[0].clone(), places[1].clone(), recovered]);
    cluster.restart(3);
    cluster.leader();
    assert_eq!(get(&mut client, "diary").unwrap(), Some(diary.clone()));
    client.write(&["APPEND", "diary", "and on"]).unwrap();
    diary.push_str("and on");
    assert_eq!(ask(&mut cluster.connection(3), &["INCR", "count"]), Value::Integer(6));

    // A wiped node can join the recovered cluster. Regression test: such a node waited forever to found the old
    // cluster.
    cluster.restart(2);
    cluster.wait_for("the join", || {
        let listed = String::from_utf8(cluster.run(&["member", "list"]).stdout).unwrap();
        (listed.matches("voter").count() == 2).then_some(())
    });
    agree(&cluster);

    // A node that still has its data from the old cluster must be refused.
    let stray = Place { directory: kept, ..places[0].clone() };
    let mut strays = fleet([&[stray], &places[1..]].concat());
    strays.start(1).unwrap();
    let status = strays.wait(1, PATIENCE).expect("it is refused, and ends");
    let log = fs::read_to_string(strays.log_file(1).unwrap()).unwrap();
    assert_eq!(status.code(), Some(4), "{log}");
    assert!(log.contains("another cluster's"), "{log}");
    assert_eq!(get(&mut cluster.client(), "diary").unwrap(), Some(diary));
    cluster.client().write(&["SET", "k", "v"]).unwrap();
    agree(&cluster);
}

/// Flips a bit of `value` in the file of `directory` whose name starts with `kind`. Returns the file's name.
fn flip(directory: &Path, kind: &str, value: &str) -> String {
    let files = contents(directory).into_iter().map(|(name, bytes)| (name.into_string().unwrap(), bytes));
    for (name, mut bytes) in files.filter(|(name, _)| name.starts_with(kind)) {
        if let Some(at) = bytes.windows(value.len()).position(|it| it == value.as_bytes()) {
            bytes[at] ^= 1;
            fs::write(directory.join(&name), bytes).unwrap();
            return name;
        }
    }
    panic!("no {kind} has {value}");
}

#[test]
fn recover_combines_three_damaged_directories_or_names_what_is_missing() {
    let mut cluster = Cluster::start(3, &[]);
    let (mut client, value) = (cluster.client(), |n: u32| format!("<value {n}>"));
    let mut write = |n: u32| drop(client.write(&["SET", &format!("key:{n}"), &value(n)]).unwrap());
    (0..20).for_each(&mut write);
    cluster.converged();
    ask(&mut cluster.connection(2), &["BGSAVE"]);
    cluster.wait_for("a snapshot", || {
        let mut files = fs::read_dir(cluster.data(2)).ok()?.flatten();
        files.find(|it| it.file_name().to_string_lossy().starts_with("snapshot-"))
    });
    // Wait for all nodes after each write, so that no record holds two of the values.
    for n in 20..40 {
        write(n);
        cluster.converged();
    }
    let (old, new) = ([1, 2, 3].map(|id| cluster.data(id)), cluster.directory.path().join("new"));
    let flags = old.clone().map(|it| format!("--data-dir={}", it.display()));
    let all = [&*flags[1], &*flags[2], "--yes"];
    refused(&old[0], &new, &all, "in use by process");
    for id in cluster.ids() {
        cluster.fleet.kill(id);
    }
    refused(&old[0], &new, &[&flags[0], "--yes"], "are the same directory");

    flip(&old[0], "segment-", &value(25));
    flip(&old[1], "snapshot-", &value(5));
    flip(&old[2], "segment-", &value(30));
    fs::write(old[2].join("identity"), []).unwrap();
    let before = old.each_ref().map(|it| contents(it));
    refused(&old[0], &new, &["--yes"], "no directory has a usable copy of log index");
    let recovered = recover(&old[0], &new, &all);
    let said = String::from_utf8(recovered.stdout).unwrap();
    assert_eq!(recovered.status.code(), Some(0), "{}", String::from_utf8_lossy(&recovered.stderr));
    assert!(said.contains("No acknowledged write is lost"), "{said}");
    assert!(old.each_ref().map(|it| contents(it)) == before, "no input is changed");

    // With the same write damaged everywhere, the command names the places, and the advised --until works.
    let files = [0, 1].map(|at| flip(&old[at], "segment-", &value(30)));
    let lost = recover(&old[0], &new.with_file_name("other"), &all);
    let said = String::from_utf8(lost.stderr).unwrap();
    assert_eq!(lost.status.code(), Some(2), "{said}");
    assert!(files.iter().all(|file| said.contains(&format!("{file} at offset"))), "{said}");
    let until = said.split("--until ").nth(1).unwrap().split(' ').next().unwrap();
    let partial = recover(&old[0], &new, &[all[0], all[1], "--dry-run", "--until", until]);
    assert!(String::from_utf8(partial.stdout).unwrap().contains("has 30 keys"));

    // A node that repairs itself leaves its old files in a folder, which is read in place of the directory.
    let (emptied, moved) = (new.with_file_name("emptied"), new.with_file_name("emptied/damaged/07"));
    fs::create_dir_all(emptied.join("damaged")).unwrap();
    fs::rename(&old[0], &moved).unwrap();
    let partial = recover(&emptied, &new, &[all[0], all[1], "--dry-run", "--until", until]);
    let said = String::from_utf8(partial.stdout).unwrap();
    assert!(said.contains(moved.to_str().unwrap()) && said.contains("has 30 keys"), "{said}");

    let mut places = cluster.fleet.places().to_vec();
    places[0].directory = new;
    cluster.fleet = fleet(places);
    cluster.restart(1);
    cluster.leader();
    for n in 0..40 {
        assert_eq!(get(&mut client, &format!("key:{n}")).unwrap(), Some(value(n)));
    }
}

/// Waits until nodes 2 and 3 hold the same state.
fn agree(cluster: &Cluster) {
    cluster.wait_for("equal states", || {
        let (one, other) = (cluster.info(2)?, cluster.info(3)?);
        (one.state()? == other.state()?).then_some(())
    });
}

#[test]
fn restore_and_recover_can_write_into_a_mount_point() {
    if crate::support::small_disk(1).is_none() {
        return;
    }
    let script = r#"
mkdir a b; mount -t tmpfs volume a; mount -t tmpfs volume b; mkdir b/lost+found
"$0" snapshot restore "$1" --into a --id 1 --peer 127.0.0.1:1 --client 127.0.0.1:2
"$0" recover --data-dir a --into b --yes
"$0" recover --data-dir b --dry-run
touch file; mount --bind file file
"$0" export "$1" --format json file"#;
    let cluster = Cluster::calm(1, &[]);
    let backup = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/golden/0.1.4/backup.qs");
    let mut shell = Command::new("unshare");
    shell.args(["--user", "--map-root-user", "--mount", "sh", "-ec", script, QUORATE, backup]);
    let said = String::from_utf8(shell.current_dir(&cluster.directory).output().unwrap().stderr).unwrap();
    // Only the last command, the export, fails: a file that is itself a mount point cannot be replaced
    // atomically.
    assert!(said.contains("file: is a mount point, and was not replaced; mount its directory"), "{said}");
}
