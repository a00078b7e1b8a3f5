//! Tests data directories that were rolled back to an earlier state, or copied. A node that has lost
//! acknowledged state must be refused with a message that gives the fix, while the other nodes keep serving and
//! lose nothing.
//!
//! `QUORATE_RUNS=20` repeats each test 20 times.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use quorate::redis::resp::Value;
use quorate_driver::blocking_client::{BlockingConnection, Client};
use quorate_driver::fleet::{Fleet, Logs, Place};
use rustix::process::Signal;

use crate::support::{Cluster, PATIENCE, QUICK_ELECTIONS, QUORATE, SLOW_ELECTIONS, ask, get, lead, places};

/// The exit code of a node that the cluster refuses.
const REFUSED: Option<i32> = Some(4);

/// How far the tests roll a data directory back. A shorter rollback could go undetected: nodes tell each other
/// what their disks hold only once a second, and a power cut may lose the reports of the last two seconds (see
/// `storage_rows`).
const SET_BACK_BY: Duration = Duration::from_secs(4);

/// Runs `test` as many times as `QUORATE_RUNS` says (once by default), and passes it the number of the run.
fn runs(test: impl Fn(u64)) {
    let count =
        std::env::var("QUORATE_RUNS").map_or(1, |count| count.parse().expect("QUORATE_RUNS is a number"));
    for run in 0..count {
        test(run);
        if count > 1 {
            eprintln!("run {} of {count} passed", run + 1);
        }
    }
}

/// A client that appends consecutive numbers to the key `diary`, and counts the acknowledged writes.
struct Diary {
    client: Client,
    written: u64,
}

impl Diary {
    fn new(cluster: &Cluster) -> Self {
        Self { client: cluster.client(), written: 0 }
    }

    /// Appends at least `pages` numbers, and keeps appending slowly until the duration `least` has passed.
    fn write(&mut self, pages: u64, least: Duration) {
        let (last, begun) = (self.written + pages, Instant::now());
        while self.written < last || begun.elapsed() < least {
            self.client.write(&["APPEND", "diary", &format!("{},", self.written)]).unwrap();
            self.written += 1;
            if self.written > last {
                thread::sleep(Duration::from_millis(20));
            }
        }
    }

    /// Asserts that the key holds every acknowledged number exactly once and in order.
    fn check(&mut self) {
        let expected: String = (0..self.written).map(|n| format!("{n},")).collect();
        let found = get(&mut self.client, "diary").unwrap().unwrap_or_default();
        let pages = found.split_terminator(',').count();
        assert!(found == expected, "{} pages were acknowledged, and {pages} are there", self.written);
    }
}

fn copy(from: &Path, to: &Path) {
    let status = std::process::Command::new("cp").arg("-a").args([from, to]).status().unwrap();
    assert!(status.success(), "cp -a {} {}", from.display(), to.display());
}

/// Kills node `id`, copies its data directory, and restarts the node. Returns the path of the copy.
fn back_up(cluster: &mut Cluster, id: u64) -> PathBuf {
    let backup = cluster.directory.path().join("backup");
    cluster.fleet.kill(id);
    copy(&cluster.data(id), &backup);
    cluster.restart(id);
    cluster.leader();
    backup
}

/// Replaces the data directory of the stopped node `id` with `backup`.
fn restore(cluster: &Cluster, id: u64, backup: &Path) {
    fs::remove_dir_all(cluster.data(id)).unwrap();
    fs::rename(backup, cluster.data(id)).unwrap();
}

/// Imitates a power cut by killing all nodes at the same time.
fn cut_power(cluster: &mut Cluster) {
    for id in cluster.ids() {
        cluster.fleet.signal(id, Signal::KILL);
    }
    cluster.ids().into_iter().for_each(|id| cluster.fleet.kill(id));
}

/// Returns whether `log` says that the data directory was rolled back, and that the node must be removed and
/// added again.
fn names_the_cure(log: &str) -> bool {
    log.contains("restored to an earlier state") && log.contains("remove") && log.contains("add")
}

#[test]
#[ignore = "slow; see .ci/release set-back"]
fn node_restored_from_an_old_backup_is_refused_after_a_power_cut() {
    runs(|_| {
        let mut cluster = Cluster::start(3, &[QUICK_ELECTIONS, "--self-repair=no"]);
        let mut diary = Diary::new(&cluster);
        diary.write(100, Duration::ZERO);
        let backup = back_up(&mut cluster, 3);
        lead(&cluster, 2);
        diary.write(300, SET_BACK_BY);
        // Suspend node 1, so that the last writes are stored only on nodes 2 and 3.
        cluster.fleet.signal(1, Signal::STOP);
        diary.write(50, Duration::ZERO);
        cut_power(&mut cluster);
        restore(&cluster, 3, &backup);

        cluster.fleet.start(1).unwrap();
        cluster.fleet.start(3).unwrap();
        // Start node 2 after two seconds, or earlier if node 3 has already been refused.
        let early = cluster.fleet.wait(3, Duration::from_secs(2));
        cluster.restart(2);
        let status = early.or_else(|| cluster.fleet.wait(3, PATIENCE));
        let log = cluster.log(3);
        assert_eq!(status.map(|status| status.code()), Some(REFUSED), "node 3 was rolled back: {log}");
        assert!(names_the_cure(&log), "{log}");
        cluster.leader();
        diary.write(10, Duration::ZERO);
        diary.check();
    });
}

#[test]
fn former_leader_restarted_from_an_old_backup_is_refused() {
    runs(|run| {
        let mut cluster = Cluster::start(3, &[QUICK_ELECTIONS, "--self-repair=no"]);
        let mut diary = Diary::new(&cluster);
        let leader = run % 3 + 1;
        let backup = back_up(&mut cluster, leader);
        lead(&cluster, leader);
        diary.write(300, SET_BACK_BY);
        cluster.fleet.kill(leader);
        restore(&cluster, leader, &backup);
        let (code, log) = cluster.refused(leader);
        assert_eq!(code, REFUSED, "{log}");
        assert!(names_the_cure(&log), "{log}");
        cluster.leader();
        diary.write(10, Duration::ZERO);
        diary.check();
    });
}

#[test]
fn clone_of_a_running_leader_is_refused_without_disturbing_the_original() {
    runs(|run| {
        let cluster = Cluster::start(3, &[SLOW_ELECTIONS]);
        let mut diary = Diary::new(&cluster);
        let leader = run % 3 + 1;
        lead(&cluster, leader);
        diary.write(300, Duration::ZERO);
        let term = cluster.info(leader).unwrap().number("term");

        // Copy the leader's data directory, and start a second process on the copy at a different address.
        let spare = tempfile::tempdir().unwrap();
        let directory = spare.path().join("copy");
        copy(&cluster.data(leader), &directory);
        let [place] = places(spare.path(), 1).try_into().unwrap();
        let mut members = cluster.fleet.places().to_vec();
        members.retain(|place| place.id != leader);
        members.push(Place { id: leader, directory, ..place });
        let flags = vec!["--segment-bytes=1MiB".to_owned(), SLOW_ELECTIONS.to_owned()];
        let mut copies = Fleet::new(Path::new(QUORATE), members, flags, Logs::Files);

        let over = AtomicBool::new(false);
        let mut connection = cluster.connection(leader);
        let (status, failed) = thread::scope(|scope| {
            let writes = scope.spawn(|| {
                let set = |connection: &mut BlockingConnection| ask(connection, &["SET", "k", "v"]);
                let done = Value::Simple("OK".into());
                while !over.load(Ordering::Relaxed) {
                    let reply = set(&mut connection);
                    if reply != done {
                        return Some(reply);
                    }
                    thread::sleep(Duration::from_millis(2));
                }
                None
            });
            copies.start(leader).unwrap();
            let status = copies.wait(leader, PATIENCE);
            over.store(true, Ordering::Relaxed);
            (status, writes.join().unwrap())
        });
        let log = fs::read_to_string(copies.log_file(leader).unwrap()).unwrap();
        assert_eq!(failed, None, "a write failed beside the copy: {log}");
        assert_eq!(status.map(|status| status.code()), Some(REFUSED), "{log}");
        assert!(log.contains("copy"), "the living node must not be the one to remove: {log}");
        assert_eq!(cluster.leader(), leader);
        assert_eq!(cluster.info(leader).unwrap().number("term"), term);
        let members = cluster.run(&["member", "list"]).stdout;
        let client = cluster.address(leader);
        assert!(
            String::from_utf8_lossy(&members).contains(client),
            "the copy moved the node to itself: {log}"
        );
        diary.write(10, Duration::ZERO);
        diary.check();
    });
}

/// A rolled-back node forgets its vote, so two leaders are elected in the same term, and no running node can
/// detect it. When their conflicting logs meet, the cluster must either serve writes or report the problem.
///
/// Regression test: the cluster had a leader but made no progress, and logged nothing.
#[test]
#[ignore = "slow; see .ci/release set-back"]
fn cluster_with_a_rolled_back_node_serves_writes_or_logs_the_problem() {
    runs(|_| {
        let mut cluster =
            Cluster::start(3, &[QUICK_ELECTIONS, "--self-repair=no", "--request-timeout-ms=1000"]);
        let mut diary = Diary::new(&cluster);
        let first = cluster.leader();
        let [kept, back] =
            cluster.ids().into_iter().filter(|id| *id != first).collect::<Vec<_>>().try_into().unwrap();
        cluster.fleet.kill(back);
        let backup = cluster.directory.path().join("backup");
        copy(&cluster.data(back), &backup);
        // Write data that the backup lacks, so that a node with this data wins an election against the restored
        // node.
        diary.write(10, Duration::ZERO);
        cluster.fleet.kill(first);
        cluster.restart(back);
        cluster.leader();
        diary.write(300, SET_BACK_BY);
        cut_power(&mut cluster);

        restore(&cluster, back, &backup);
        cluster.restart(first);
        cluster.restart(back);
        cluster.leader();
        cluster.client().write(&["SET", "k", "v"]).unwrap();
        cluster.fleet.kill(first);

        let marks = [kept, back].map(|id| cluster.log(id).len());
        cluster.restart(kept);
        let clients = [kept, back].map(|id| cluster.address(id).to_owned());
        cluster.wait_for("a write that is done, or a word of what is wrong", || {
            let mut client = Client::new(clients.to_vec(), Duration::from_secs(2)).unwrap();
            let serves = client.write(&["SET", "k", "v"]).is_ok();
            let logs = [kept, back].map(|id| cluster.log(id));
            let says = logs.iter().zip(marks).any(|(log, mark)| log[mark..].contains("remove"));
            let status = cluster.run(&["status"]);
            (serves || (says && status.status.code() != Some(0))).then_some(())
        });
    });
}
