//! Keys live as long as was asked, whatever wall clocks do and whoever leads: real processes with wall
//! clocks of their own. The simulator does the same with many more faults: `quorate sim --lifetimes`.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use quorate::codec::resp::Value;
use quorate_driver::blocking_client::BlockingConnection;

use crate::support::{Cluster, PATIENCE, QUORATE, ask, small_disk};

const HOUR: i64 = 3600;

/// The wall clock of one node.
struct WallClock {
    command: PathBuf,
    ahead: File,
}

impl WallClock {
    /// A clock that is right. `prelude` runs in the node's shell, before the node.
    fn new(directory: &Path, id: u64, prelude: &str) -> Self {
        let path = |what: &str| directory.join(format!("{what}-{id}"));
        let (shim, command, file) = (path("shim"), path("quorate"), path("ahead"));
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cluster/clocks/shim.c");
        let status =
            Command::new("cc").args(["-shared", "-fPIC", "-o"]).arg(&shim).arg(source).status().unwrap();
        assert!(status.success(), "cc: {status}");
        let ahead = File::create(&file).unwrap();
        let (shim, file) = (shim.display(), file.display());
        let script = format!(
            "#!/bin/sh\n{prelude}\nCLOCK_AHEAD='{file}' LD_PRELOAD='{shim}' exec '{QUORATE}' \"$@\"\n"
        );
        fs::write(&command, script).unwrap();
        fs::set_permissions(&command, fs::Permissions::from_mode(0o755)).unwrap();
        let clock = Self { command, ahead };
        clock.put(0);
        clock
    }

    /// Puts it so many seconds ahead of the right time.
    fn put(&self, ahead: i64) {
        self.ahead.write_all_at(&ahead.to_ne_bytes(), 0).unwrap();
    }
}

/// A cluster whose nodes have such clocks, ahead by so many seconds.
struct Clocks {
    cluster: Cluster,
    clocks: Vec<WallClock>,
}

impl Clocks {
    fn start(ahead: [i64; 3], prelude: &str) -> Self {
        let mut cluster = Cluster::planned(3, &["--snapshot-log-bytes=none"]);
        let clocks = cluster.ids().into_iter().zip(ahead).map(|(id, ahead)| {
            let clock = WallClock::new(cluster.directory.path(), id, prelude);
            clock.put(ahead);
            cluster.fleet.set_executable(id, &clock.command);
            clock
        });
        let clocks = clocks.collect();
        cluster.fleet.start_all(Instant::now() + PATIENCE).unwrap();
        let clocks = Self { cluster, clocks };
        clocks.have_moved(ahead);
        clocks.cluster.wait_for("the newest version", || {
            let versions = clocks.cluster.ids().into_iter().map(|id| {
                let info = clocks.cluster.info(id)?;
                Some(info.number("cluster_version")? == info.number("newest_cluster_version")?)
            });
            versions.collect::<Option<Vec<_>>>()?.into_iter().all(|is_newest| is_newest).then_some(())
        });
        clocks
    }

    /// Sets all clocks, and checks that the nodes see it.
    fn put(&self, ahead: [i64; 3]) {
        self.clocks.iter().zip(ahead).for_each(|(clock, ahead)| clock.put(ahead));
        self.have_moved(ahead);
    }

    fn have_moved(&self, expected: [i64; 3]) {
        for (id, expected) in self.cluster.ids().into_iter().zip(expected) {
            let told = ahead(wall_clock(&mut self.cluster.connection(id)));
            assert!((told - expected).abs() <= 2, "TIME of node {id} is {told} s ahead, not {expected} s");
        }
    }
}

/// Milliseconds that a key still lives, and between which times that was told.
fn left(node: &mut BlockingConnection, key: &str) -> (i64, Instant, Instant) {
    let asked = Instant::now();
    match ask(node, &["PTTL", key]) {
        Value::Integer(left) => (left, asked, Instant::now()),
        other => panic!("PTTL {key}: {other:?}"),
    }
}

fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap()
}

/// By how many seconds a Unix time that a node told is ahead of the right one.
fn ahead(told: i64) -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    told - i64::try_from(now.as_secs()).unwrap()
}

/// The wall clock of a node.
fn wall_clock(node: &mut BlockingConnection) -> i64 {
    let Value::Array(time) = ask(node, &["TIME"]) else { panic!("TIME tells seconds and microseconds") };
    String::from_utf8_lossy(time[0].text().unwrap()).parse().unwrap()
}

/// All clocks were an hour ahead, or behind, and are corrected: a key of two seconds lives two seconds.
#[test]
fn a_lifetime_is_as_long_as_was_asked_when_the_clocks_are_corrected() {
    let clocks = Clocks::start([HOUR; 3], "");
    let mut node = clocks.cluster.connection(clocks.cluster.leader());
    for (ahead, what) in [(0, "corrected"), (-HOUR, "put back by an hour"), (0, "put forward by an hour")] {
        clocks.put([ahead; 3]);
        let begun = Instant::now();
        ask(&mut node, &["SET", "lock", "me", "PX", "2000"]);
        let (first, asked, told) = left(&mut node, "lock");
        assert!(first > 0 && first <= 2_000, "{first} ms are left, with clocks {what}");
        thread::sleep(Duration::from_millis(500));
        let (second, asked_again, told_again) = left(&mut node, "lock");
        // However long the machine takes for this: a lifetime passes like time.
        let passed = first - second.max(0);
        let least = millis(asked_again - told).min(first) - 3;
        assert!(passed >= least, "{passed} ms passed in {least} ms or more, with clocks {what}");
        assert!(passed <= millis(told_again - asked) + 3, "{passed} ms passed, with clocks {what}");
        clocks.cluster.wait_for("the end of the key", || {
            (ask(&mut node, &["GET", "lock"]) == Value::Null).then_some(())
        });
        assert!(begun.elapsed() >= Duration::from_millis(1_998), "{:?}, with clocks {what}", begun.elapsed());
    }
}

/// Clocks are 8 s apart, and the leader fails: the next one has another clock.
#[test]
fn a_lifetime_is_as_long_as_was_asked_when_the_next_leader_has_another_clock() {
    let mut clocks = Clocks::start([8, 0, -8], "");
    // The keys are to outlive the election. Each leader that fails has another clock.
    for _ in 0..2 {
        let leader = clocks.cluster.leader();
        let mut node = clocks.cluster.connection(leader);
        let asked = Instant::now();
        ask(&mut node, &["SET", "lock", "me", "PX", "20000"]);
        let written = Instant::now();
        clocks.cluster.fleet.kill(leader);
        let mut next = clocks.cluster.connection(clocks.cluster.leader());
        let (left, asked_again, told) = left(&mut next, "lock");
        let least = 20_000 - millis(told - asked) - 12;
        assert!(left >= least, "{left} ms are left, not {least}: it ends early");
        // Late by what the last heartbeat took, which on a busy machine may be a while.
        let most = 20_000 - millis(asked_again - written) + 2_000;
        assert!(left <= most, "{left} ms are left, not {most}: it ends late");
        clocks.cluster.restart(leader);
    }
}

/// Nothing can be written any more: what is over is over all the same.
#[test]
fn a_key_dies_when_all_disks_are_full() {
    let Some(prelude) = small_disk(12) else { return };
    let clocks = Clocks::start([0; 3], &prelude);
    let leader = clocks.cluster.leader();
    let mut node = clocks.cluster.connection(leader);
    let is_full = |node: &mut BlockingConnection, key: &str| {
        let value = "x".repeat(60_000);
        matches!(ask(node, &["SET", key, &value]), Value::Error(text) if text.starts_with(b"MISCONF"))
    };
    ask(&mut node, &["SET", "session", "v", "PX", "6000"]);
    let written = Instant::now();
    let mut refused = 0;
    for n in 0.. {
        refused = if is_full(&mut node, &format!("k{n}")) { refused + 1 } else { 0 };
        if refused == 20 {
            break;
        }
    }
    thread::sleep(Duration::from_millis(7_000).saturating_sub(written.elapsed()));
    assert_eq!(ask(&mut node, &["GET", "session"]), Value::Null, "a second after its end");
    assert_eq!(ask(&mut node, &["PTTL", "session"]), Value::Integer(-2));
    let mut other =
        clocks.cluster.connection(clocks.cluster.ids().into_iter().find(|id| *id != leader).unwrap());
    assert_eq!(ask(&mut other, &["EXISTS", "session"]), Value::Integer(0), "at another node");
    assert!(is_full(&mut node, "more"), "the disks are still full");
}

/// One clock is wrong, and whoever leads: dates are those of the others.
#[test]
fn a_date_comes_by_the_clocks_of_the_majority() {
    for wrong in [[8, 0, 0], [0, -8, 0]] {
        let clocks = Clocks::start(wrong, "");
        for id in clocks.cluster.ids() {
            let mut node = clocks.cluster.connection(clocks.cluster.leader());
            clocks.cluster.wait_for("a date by the right clock", || {
                let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
                let begun = Instant::now();
                let date = millis(now) + 20_000;
                ask(&mut node, &["SET", "k", "v", "PXAT", &date.to_string()]);
                let (left, _, told) = left(&mut node, "k");
                // 50 ms, and half a round trip.
                let wrong = (left - (20_000 - millis(told - begun))).abs();
                (wrong <= 80).then_some(())
            });
            // Another one leads.
            Command::new(QUORATE)
                .args(["transfer", &id.to_string()])
                .arg(format!("--connect={}", clocks.cluster.fleet.clients().join(",")))
                .output()
                .unwrap();
        }
    }
}
