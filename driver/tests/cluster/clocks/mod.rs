//! Tests that keys expire after the requested TTL even if wall clocks are wrong or jump, and across leader
//! changes.
//!
//! Each node is a real process with its own wall clock: `shim.c` is preloaded into the process and adds an
//! offset that the test controls. `quorate sim --lifetimes` checks the same in the simulator, with many more
//! faults.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use quorate::redis::resp::Value;
use quorate_driver::blocking_client::BlockingConnection;

use crate::support::{Cluster, PATIENCE, QUORATE, ask, small_disk, works, write_script};

const HOUR: i64 = 3600;

/// The adjustable wall clock of one node: a wrapper script that starts the node, and the file that holds the
/// clock's offset.
struct WallClock {
    command: PathBuf,
    ahead: File,
}

impl WallClock {
    /// Creates a clock with an offset of zero, whose files lie beside the compiled `shim`. The shell commands
    /// in `prelude` run just before the node starts.
    fn new(shim: &Path, id: u64, prelude: &str) -> Self {
        let [command, file] = ["quorate", "ahead"].map(|what| shim.with_file_name(format!("{what}-{id}")));
        let ahead = File::create(&file).unwrap();
        let (shim, file) = (shim.display(), file.display());
        let launch = format!("CLOCK_AHEAD='{file}' LD_PRELOAD='{shim}' exec '{QUORATE}' \"$@\"");
        write_script(&command, &format!("{prelude}\n{launch}"));
        let clock = Self { command, ahead };
        clock.put(0);
        clock
    }

    /// Sets the clock to `ahead` seconds after the real time.
    fn put(&self, ahead: i64) {
        self.ahead.write_all_at(&ahead.to_ne_bytes(), 0).unwrap();
    }
}

/// A cluster of three nodes, each with its own adjustable wall clock.
struct Clocks {
    cluster: Cluster,
    clocks: Vec<WallClock>,
}

impl Clocks {
    /// Starts the nodes with their clocks `ahead` by so many seconds. Without a C compiler, reports the test as
    /// skipped and returns `None`.
    fn start(ahead: [i64; 3], prelude: &str) -> Option<Self> {
        if !works("cc", &["--version"], "there is no C compiler (cc)") {
            return None;
        }
        let mut cluster = Cluster::calm(3, &["--snapshot-log-bytes=none"]);
        let shim = cluster.directory.path().join("shim");
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cluster/clocks/shim.c");
        let status =
            Command::new("cc").args(["-shared", "-fPIC", "-o"]).arg(&shim).arg(source).status().unwrap();
        assert!(status.success(), "cc: {status}");
        let clocks = cluster.ids().into_iter().zip(ahead).map(|(id, ahead)| {
            let clock = WallClock::new(&shim, id, prelude);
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
        Some(clocks)
    }

    /// Sets the offset of each node's clock, in seconds, and asserts that `TIME` on each node shows that
    /// offset.
    fn put(&self, ahead: [i64; 3]) {
        self.clocks.iter().zip(ahead).for_each(|(clock, ahead)| clock.put(ahead));
        self.have_moved(ahead);
    }

    fn have_moved(&self, expected: [i64; 3]) {
        for (id, expected) in self.cluster.ids().into_iter().zip(expected) {
            let before = unix_seconds();
            let told = wall_clock(&mut self.cluster.connection(id));
            let possible = before - 2..=unix_seconds() + 2;
            assert!(
                possible.contains(&(told - expected)),
                "TIME of node {id} is {} s ahead, not {expected} s",
                told - before
            );
        }
    }
}

/// Returns the `PTTL` of `key` in milliseconds, with the instants at which the request was sent and the reply
/// arrived.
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

/// Returns the real time as Unix time in seconds.
fn unix_seconds() -> i64 {
    i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()).unwrap()
}

/// Returns a node's wall clock as Unix time in seconds, read with `TIME`.
fn wall_clock(node: &mut BlockingConnection) -> i64 {
    let Value::Array(time) = ask(node, &["TIME"]) else { panic!("TIME tells seconds and microseconds") };
    String::from_utf8_lossy(time[0].text().unwrap()).parse().unwrap()
}

/// All clocks jump by an hour, backward or forward. After each jump, a key with a TTL of two seconds must live
/// for two seconds.
#[test]
fn ttl_stays_accurate_after_all_wall_clocks_jump() {
    let Some(clocks) = Clocks::start([HOUR; 3], "") else { return };
    let mut node = clocks.cluster.connection(clocks.cluster.leader());
    for (ahead, what) in [(0, "corrected"), (-HOUR, "put back by an hour"), (0, "put forward by an hour")] {
        clocks.put([ahead; 3]);
        let begun = Instant::now();
        ask(&mut node, &["SET", "lock", "me", "PX", "2000"]);
        let (first, asked, told) = left(&mut node, "lock");
        // `PTTL` answers -2 if the machine was so slow that the key has already expired.
        let first = first.max(0);
        assert!(
            (2_000 - millis(told - begun) - 3..=2_000).contains(&first),
            "{first} ms are left, with clocks {what}"
        );
        thread::sleep(Duration::from_millis(500));
        let (second, asked_again, told_again) = left(&mut node, "lock");
        // The TTL must fall by the real time between the two `PTTL` calls. The bounds come from measured
        // instants, so they also hold on a slow machine.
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

/// The wall clocks of the nodes are 8 s apart. A key's remaining TTL must not jump when the leader is killed
/// and a node with a different clock takes over.
#[test]
fn ttl_stays_accurate_after_failover_to_a_leader_with_a_skewed_clock() {
    let Some(mut clocks) = Clocks::start([8, 0, -8], "") else { return };
    // The TTL of 20 s is long enough to outlast an election. Two rounds kill two leaders with different clocks.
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
        // The key may expire late by the delay of the last heartbeat, which can be long on a busy machine.
        let most = 20_000 - millis(asked_again - written) + 2_000;
        assert!(left <= most, "{left} ms are left, not {most}: it ends late");
        clocks.cluster.restart(leader);
    }
}

/// A key must expire on time even when the disks are full and nothing can be appended to the log.
#[test]
fn key_expires_even_when_all_disks_are_full() {
    let Some(prelude) = small_disk(12) else { return };
    let Some(clocks) = Clocks::start([0; 3], &prelude) else { return };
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

/// The clock of one node is wrong by 8 s. Whichever node leads, an absolute expiry time (`PXAT`) must be
/// interpreted by the clocks of the other two nodes.
#[test]
fn absolute_expiry_time_follows_the_clocks_of_the_majority() {
    for wrong in [[8, 0, 0], [0, -8, 0]] {
        let Some(clocks) = Clocks::start(wrong, "") else { return };
        for id in clocks.cluster.ids() {
            let mut node = clocks.cluster.connection(clocks.cluster.leader());
            clocks.cluster.wait_for("a date by the right clock", || {
                let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
                let begun = Instant::now();
                let date = millis(now) + 20_000;
                ask(&mut node, &["SET", "k", "v", "PXAT", &date.to_string()]);
                let (left, asked, told) = left(&mut node, "k");
                // The tolerance of 80 ms below allows for a clock error of 50 ms plus half a round trip.
                let [least, most] = [told, asked].map(|at| 20_000 - millis(at - begun));
                (least - 80..=most + 80).contains(&left).then_some(())
            });
            // Transfer leadership, so that the next round runs under a different leader.
            clocks.cluster.run(&["transfer", &id.to_string()]);
        }
    }
}
