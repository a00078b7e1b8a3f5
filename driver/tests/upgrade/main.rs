//! Rolling upgrade tests: a cluster switches between a released build and the current build, node by node,
//! while it serves clients. `.ci/upgrade` builds the release and runs these tests.
//!
//! `test_releases.py` has the joins and repairs between the two builds, and the clusters of earlier releases.

#[path = "../support/mod.rs"]
mod support;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Instant;

use quorate::kv::KvStore;
use quorate::raft::{CLUSTER_VERSION, Version};
use quorate::redis::resp::Value;
use quorate::replica::StateMachine;
use quorate_driver::blocking_client::{BlockingConnection, Client};
use support::{Cluster, PATIENCE, QUORATE, ask, get, lead, places};

/// All orders in which three nodes can be replaced. `QUORATE_ORDERS` says how many of them are tested (one by
/// default).
const ORDERS: [[u64; 3]; 6] = [[1, 2, 3], [3, 1, 2], [2, 3, 1], [1, 3, 2], [2, 1, 3], [3, 2, 1]];

fn released() -> PathBuf {
    std::env::var_os("QUORATE_RELEASED")
        .expect("QUORATE_RELEASED names the released build: run .ci/upgrade")
        .into()
}

/// Returns the newest cluster version that the released build supports.
fn released_version() -> u16 {
    let version = std::env::var("QUORATE_RELEASED_VERSION").ok().and_then(|text| text.parse().ok());
    version.expect("QUORATE_RELEASED_VERSION is a number: run .ci/upgrade")
}

/// Returns the store's feature level in the released build.
fn released_level() -> u64 {
    let level = std::env::var("QUORATE_RELEASED_LEVEL").ok().and_then(|text| text.parse().ok());
    level.expect("QUORATE_RELEASED_LEVEL is a number: run .ci/upgrade")
}

/// Returns whether this build has a cluster version or a feature level that the released build lacks.
fn is_newer() -> bool {
    Version::new(CLUSTER_VERSION, KvStore::LEVEL) != Version::new(released_version(), released_level())
}

/// Starts three nodes with the released build, and waits until the cluster has reached that build's newest
/// cluster version.
fn released_cluster(flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::planned(3, flags);
    cluster.ids().into_iter().for_each(|id| cluster.fleet.set_executable(id, &released()));
    cluster.fleet.start_all(Instant::now() + PATIENCE).unwrap();
    cluster.leader();
    for id in cluster.ids() {
        let version = || Some(cluster.info(id)?.number("cluster_version").unwrap_or(1));
        cluster.wait_for("the released version", || version().filter(|it| *it == released_version().into()));
    }
    cluster
}

fn orders() -> &'static [[u64; 3]] {
    let count =
        std::env::var("QUORATE_ORDERS").map_or(1, |count| count.parse().expect("QUORATE_ORDERS is a number"));
    &ORDERS[..count]
}

/// Sends the lines of `commands` as one pipeline. Returns the number of successful replies before the first
/// error or the end of the connection.
fn pipeline(connection: &mut BlockingConnection, commands: &str) -> u64 {
    let until = Instant::now() + PATIENCE;
    if connection.send(commands.as_bytes(), until).is_err() {
        return 0;
    }
    let is_done = |reply: &Value| !matches!(reply, Value::Error(_));
    commands.lines().map_while(|_| connection.reply(until).ok().filter(is_done)).count() as u64
}

/// Background client threads that keep writing while nodes are replaced.
struct Load {
    over: Arc<AtomicBool>,
    diary: JoinHandle<u64>,
    counters: Vec<JoinHandle<(u64, u64)>>,
}

impl Load {
    fn start(cluster: &Cluster, step: usize) -> Self {
        let over = Arc::new(AtomicBool::new(false));
        let nodes = cluster.fleet.clients();
        // This client uses a session, so each number must be appended exactly once, however often it is
        // retried.
        let diary = {
            let (over, mut client) = (Arc::clone(&over), cluster.client());
            thread::spawn(move || {
                let mut pages = 0;
                // On a busy machine, a short step can end before this thread has run.
                while pages == 0 || !over.load(Ordering::Relaxed) {
                    client.write(&["APPEND", &format!("diary-{step}"), &format!("{pages},")]).unwrap();
                    pages += 1;
                }
                pages
            })
        };
        // The counter clients send pipelines and transactions, whose commands share one log entry. Some of the
        // commands set TTLs.
        let counters = (0..nodes.len())
            .map(|node| {
                let (over, nodes) = (Arc::clone(&over), nodes.clone());
                thread::spawn(move || {
                    let (mut acknowledged, mut sent) = (0, 0);
                    let incr = format!("INCR count-{step}-{node}\r\n");
                    let plain =
                        format!("{}SET brief-{node} x PX 5\r\nSET long-{node} x EX 900\r\n", incr.repeat(8));
                    let transaction = format!("MULTI\r\n{incr}GET long-{node}\r\nEXEC\r\n");
                    for turn in node.. {
                        if over.load(Ordering::Relaxed) {
                            break;
                        }
                        let address = &nodes[turn % nodes.len()];
                        let Ok(mut connection) =
                            BlockingConnection::connect(address, Instant::now() + PATIENCE)
                        else {
                            continue;
                        };
                        for _ in 0..20 {
                            sent += 9;
                            let done = pipeline(&mut connection, &plain);
                            acknowledged += done.min(8);
                            if done < 10 {
                                break;
                            }
                            if pipeline(&mut connection, &transaction) < 4 {
                                break;
                            }
                            acknowledged += 1;
                        }
                    }
                    (acknowledged, sent)
                })
            })
            .collect();
        Self { over, diary, counters }
    }

    /// Stops the clients. Asserts that no acknowledged write was lost, that no counter exceeds the number of
    /// increments sent, and that all nodes have the same state.
    fn finish(self, cluster: &Cluster, step: usize) {
        self.over.store(true, Ordering::Relaxed);
        let pages = self.diary.join().unwrap();
        let mut client: Client = cluster.client();
        let expected: String = (0..pages).map(|page| format!("{page},")).collect();
        assert!(pages > 0);
        assert_eq!(get(&mut client, &format!("diary-{step}")).unwrap(), Some(expected));
        for (node, counter) in self.counters.into_iter().enumerate() {
            let (acknowledged, sent) = counter.join().unwrap();
            let count: u64 =
                get(&mut client, &format!("count-{step}-{node}")).unwrap().map_or(0, |n| n.parse().unwrap());
            assert!(acknowledged > 0, "{}", cluster.log(1));
            assert!(
                (acknowledged..=sent).contains(&count),
                "{count}, {acknowledged} acknowledged, {sent} sent"
            );
        }
        cluster.converged();
    }
}

/// State other than plain values that must survive an upgrade: an ACL user, a session of that user, a cached
/// script, and a TTL.
struct Kept {
    session: String,
    script: String,
    /// The instants just before and just after the TTL was set.
    began: [Instant; 2],
}

impl Kept {
    const TTL_MS: i64 = 900_000;

    fn store(cluster: &Cluster) -> Self {
        let mut connection = cluster.connection(1);
        let mut ask = |command: &[&str]| settled(cluster, &mut connection, command);
        ask(&["ACL", "SETUSER", "app", "on", ">password", "~kept:*", "+@all"]);
        ask(&["AUTH", "app", "password"]);
        let Value::Integer(session) = ask(&["SESSION", "OPEN", "worker"]) else { panic!("no session") };
        assert_eq!(ask(&["ONCE", &session.to_string(), "1", "0", "INCR", "kept:count"]), Value::Integer(1));
        let script = ask(&["SCRIPT", "LOAD", "return redis.call('incrby', KEYS[1], 0)"]);
        let before = Instant::now();
        ask(&["SET", "kept:brief", "x", "PX", &Self::TTL_MS.to_string()]);
        let script = String::from_utf8(script.text().unwrap().to_vec()).unwrap();
        Self { session: session.to_string(), script, began: [before, Instant::now()] }
    }

    /// Asserts that every node, whichever build it runs, still has the user, the session, the script and the
    /// TTL.
    fn check(&self, cluster: &Cluster) {
        for id in cluster.ids() {
            let mut connection = cluster.connection(id);
            let mut ask = |command: &[&str]| settled(cluster, &mut connection, command);
            let is_error = |reply, code: &[u8]| matches!(reply, Value::Error(text) if text.starts_with(code));
            assert!(is_error(ask(&["AUTH", "app", "wrong"]), b"WRONGPASS"), "node {id}");
            assert!(matches!(ask(&["AUTH", "app", "password"]), Value::Simple(_)), "node {id}");
            assert!(is_error(ask(&["GET", "other"]), b"NOPERM"), "node {id}");
            // Retrying the session's write must return its original reply. The script then reads the counter,
            // to confirm that the write did not run again.
            assert_eq!(ask(&["ONCE", &self.session, "1", "0", "INCR", "kept:count"]), Value::Integer(1));
            assert_eq!(ask(&["EVALSHA", &self.script, "1", "kept:count"]), Value::Integer(1), "node {id}");
            let Value::Integer(left) = ask(&["PTTL", "kept:brief"]) else { panic!("no lifetime") };
            // A leader change may extend a TTL slightly, but must never shorten it.
            let [least, exact] = self.began.map(|at| Self::TTL_MS - at.elapsed().as_millis() as i64);
            assert!((least - 100..Self::TTL_MS.min(exact + 10_000) + 1).contains(&left), "node {id}: {left}");
        }
    }
}

fn asks_for_retry(reply: &Value) -> bool {
    let codes = ["LOADING", "TRYAGAIN", "CLUSTERDOWN", "UNDETERMINED"];
    matches!(reply, Value::Error(text) if codes.iter().any(|code| text.starts_with(code.as_bytes())))
}

/// Sends `command`, and retries until the reply is not a transient error such as `TRYAGAIN`. Returns that
/// reply.
fn settled(cluster: &Cluster, connection: &mut BlockingConnection, command: &[&str]) -> Value {
    cluster.wait_for(command[0], || Some(ask(connection, command)).filter(|reply| !asks_for_retry(reply)))
}

/// Asserts that a backup which no node has served is not confirmed.
fn check_unknown_backup(cluster: &Cluster) {
    let output = cluster.run(&["snapshot", "confirm", &"0".repeat(32)]);
    assert_eq!(output.status.code(), Some(3), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("is not confirmed"), "{output:?}");
}

#[test]
fn rolling_upgrades_and_downgrades_under_load_lose_no_data() {
    let released = released();
    for order in orders() {
        let mut cluster = released_cluster(&["--snapshot-log-bytes=256KiB"]);
        let kept = Kept::store(&cluster);
        cluster.client().write(&["SET", "old:kept", "0"]).unwrap();
        let [first, second, third] = *order;
        let new = Path::new(QUORATE);
        let steps = [(first, new), (second, new), (first, &released), (third, new), (first, new)];
        for (step, (id, build)) in steps.into_iter().enumerate() {
            let load = Load::start(&cluster, step);
            let status = cluster.fleet.stop(id, PATIENCE);
            assert_eq!(
                status.and_then(|status| status.code()),
                Some(0),
                "{order:?}, step {step}: {}",
                cluster.log(id)
            );
            cluster.fleet.set_executable(id, build);
            cluster.restart(id);
            cluster.leader();
            load.finish(&cluster, step);
            kept.check(&cluster);
            check_unknown_backup(&cluster);
        }
        let load = Load::start(&cluster, steps.len());
        let done = if is_newer() {
            format!("done, the cluster is at version {CLUSTER_VERSION}\n")
        } else {
            format!("done already: the cluster is at version {CLUSTER_VERSION}")
        };
        cluster.wait_for("a cluster that is raised", || {
            cluster.run(&["upgrade", "--yes"]).stdout.starts_with(done.as_bytes()).then_some(())
        });
        load.finish(&cluster, steps.len());
        // Upgrading the cluster version may change how data is stored, so restart every node and check the data
        // again as read from disk. If there was nothing to upgrade, the released build must still read all of it.
        kept.check(&cluster);
        for id in cluster.ids() {
            cluster.fleet.stop(id, PATIENCE);
            cluster.fleet.set_executable(id, if is_newer() { new } else { &released });
            cluster.restart(id);
        }
        kept.check(&cluster);
    }
}

/// Returns the name and contents of every file in `directory`, except the lock file.
fn bytes(directory: &Path) -> BTreeMap<String, Vec<u8>> {
    let file = |entry: std::io::Result<fs::DirEntry>| {
        let entry = entry.unwrap();
        (entry.file_name().into_string().unwrap(), fs::read(entry.path()).unwrap())
    };
    fs::read_dir(directory).unwrap().map(file).filter(|(name, _)| name != "lock").collect()
}

#[test]
fn older_release_cannot_join_an_upgraded_cluster_or_open_its_data() {
    let (released, old) = (released(), released_version());
    if old == CLUSTER_VERSION {
        return eprintln!("not tested: this build adds no cluster version");
    }
    let mut cluster = released_cluster(&["--snapshot-log-bytes=none"]);
    cluster.client().write(&["SET", "k", "v"]).unwrap();
    let said = |cluster: &Cluster, words: &[&str]| {
        let output = cluster.run(words);
        let text = [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap()).concat();
        (output.status.code(), text)
    };
    let (code, text) = said(&cluster, &["upgrade", "--yes"]);
    assert_eq!(code, Some(3), "a leader of the released build has nothing to raise: {text}");
    for id in [1, 2] {
        cluster.fleet.stop(id, PATIENCE);
        cluster.fleet.set_executable(id, Path::new(QUORATE));
        cluster.restart(id);
        cluster.leader();
    }
    if cluster.leader() == 3 {
        lead(&cluster, 1);
    }
    let (code, text) = said(&cluster, &["upgrade", "--yes"]);
    assert_eq!(code, Some(3), "{text}");
    let supported = format!("{old} and feature level {}", released_level());
    assert!(
        text.contains(&format!("node 3 supports only version {supported}; start it with a newer build")),
        "{text}"
    );
    assert!(said(&cluster, &["status"]).1.contains(&format!("node 3 supports only version {old}\n")));
    cluster.fleet.stop(3, PATIENCE);
    cluster.fleet.set_executable(3, Path::new(QUORATE));
    cluster.restart(3);
    cluster.leader();
    cluster.wait_for("a cluster that can be raised", || {
        let output = cluster.run(&["status"]);
        let text = String::from_utf8(output.stdout).unwrap();
        text.contains(&format!(
            "every node supports version {CLUSTER_VERSION}; to enable it: quorate upgrade\n"
        ))
        .then_some(())
    });
    let output = cluster.run(&["upgrade", "--yes"]);
    let done = format!("done, the cluster is at version {CLUSTER_VERSION}\n");
    assert_eq!(String::from_utf8(output.stdout).unwrap(), done);
    cluster.converged();

    // The released build must refuse node 3's data directory, both while the upgrade entry is in the log and
    // after a snapshot has replaced that entry.
    for has_snapshot in [false, true] {
        if has_snapshot {
            let mut connection = cluster.connection(3);
            assert!(matches!(ask(&mut connection, &["BGSAVE"]), Value::Simple(_)));
            cluster.wait_for("a snapshot", || {
                cluster.info(3)?.number("snapshot_index").filter(|index| *index > 0)
            });
        }
        cluster.fleet.stop(3, PATIENCE);
        let before = bytes(&cluster.data(3));
        cluster.fleet.set_executable(3, &released);
        let mark = cluster.log(3).len();
        let (code, log) = cluster.refused(3);
        assert_eq!(code, Some(6), "{log}");
        assert!(log[mark..].contains("newer") && !log[mark..].contains("remove"), "{}", &log[mark..]);
        let mut after = bytes(&cluster.data(3));
        if !has_snapshot {
            // The release records its start in these two files before it applies the log and finds the
            // upgrade entry, so ignore changes to these files.
            after.extend(["identity", "vote"].map(|name| (name.to_owned(), before[name].clone())));
        }
        assert!(after == before, "nothing is changed");
        cluster.fleet.set_executable(3, Path::new(QUORATE));
        cluster.restart(3);
        cluster.leader();
    }

    // A new node that runs the released build must be refused when it tries to join.
    let (newest, supported) =
        (Version::new(CLUSTER_VERSION, KvStore::LEVEL), Version::new(old, released_level()));
    let place = places(cluster.directory.path(), 4).pop().unwrap();
    cluster.fleet.set_executable(4, &released);
    cluster.fleet.join(place);
    let (code, log) = cluster.refused(4);
    assert_eq!(code, Some(4), "{log}");
    assert!(
        log.contains(&format!(
            "this cluster is at version {newest}, but node 4 supports only {supported}; \
             start it with a newer build"
        )),
        "{log}"
    );
    assert_eq!(get(&mut cluster.client(), "k").unwrap().as_deref(), Some("v"));
}
