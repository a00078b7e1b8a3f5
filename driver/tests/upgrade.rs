//! A cluster changes its build node by node while it serves. `.ci/upgrade` builds the released one and runs this.

mod support;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Instant;

use quorate::codec::resp::Value;
use quorate::raft::CLUSTER_VERSION;
use quorate_driver::blocking_client::{BlockingConnection, Client};
use support::{Cluster, PATIENCE, QUORATE, ask, get, lead, places};

/// All orders in which three nodes can be replaced; how many of them are tried.
const ORDERS: [[u64; 3]; 6] = [[1, 2, 3], [3, 1, 2], [2, 3, 1], [1, 3, 2], [2, 1, 3], [3, 2, 1]];

fn released() -> PathBuf {
    std::env::var_os("QUORATE_RELEASED")
        .expect("QUORATE_RELEASED names the released build: run .ci/upgrade")
        .into()
}

fn orders() -> &'static [[u64; 3]] {
    let count =
        std::env::var("QUORATE_ORDERS").map_or(1, |count| count.parse().expect("QUORATE_ORDERS is a number"));
    &ORDERS[..count]
}

/// Sends `commands` at once and counts the replies until the first error or the end of the connection.
fn pipeline(connection: &mut BlockingConnection, commands: &str) -> u64 {
    let until = Instant::now() + PATIENCE;
    if connection.send(commands.as_bytes(), until).is_err() {
        return 0;
    }
    let is_done = |reply: &Value| !matches!(reply, Value::Error(_));
    commands.lines().map_while(|_| connection.reply(until).ok().filter(is_done)).count() as u64
}

/// What goes on while nodes are replaced.
struct Load {
    over: Arc<AtomicBool>,
    diary: JoinHandle<u64>,
    counters: Vec<JoinHandle<(u64, u64)>>,
}

impl Load {
    fn start(cluster: &Cluster, step: usize) -> Self {
        let over = Arc::new(AtomicBool::new(false));
        let nodes = cluster.fleet.clients();
        // A session: each page exactly once, however often it is sent.
        let diary = {
            let (over, mut client) = (Arc::clone(&over), cluster.client());
            thread::spawn(move || {
                let mut pages = 0;
                while !over.load(Ordering::Relaxed) {
                    client.write(&["APPEND", &format!("diary-{step}"), &format!("{pages},")]).unwrap();
                    pages += 1;
                }
                pages
            })
        };
        // Pipelines and transactions, which are joined to one entry, with deadlines among them.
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

    /// Ends it: nothing that was acknowledged is gone, nothing was done that was never asked for, and all states are equal.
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

#[test]
fn a_cluster_changes_its_build_node_by_node_and_back_and_is_raised_while_it_serves() {
    let released = released();
    for order in orders() {
        let mut cluster = Cluster::planned(3, &["--snapshot-log-bytes=256KiB"]);
        for id in cluster.ids() {
            cluster.fleet.set_executable(id, &released);
        }
        cluster.fleet.start_all(Instant::now() + PATIENCE).unwrap();
        cluster.leader();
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
        }
        let load = Load::start(&cluster, steps.len());
        cluster.wait_for("a cluster that is raised", || {
            let output = cluster.run(&["upgrade", "--yes"]);
            (output.stdout == format!("done, the cluster is at version {CLUSTER_VERSION}\n").as_bytes())
                .then_some(())
        });
        load.finish(&cluster, steps.len());
    }
}

/// The names and bytes of a directory's files, but for the lock's.
fn bytes(directory: &Path) -> BTreeMap<String, Vec<u8>> {
    let file = |entry: std::io::Result<fs::DirEntry>| {
        let entry = entry.unwrap();
        (entry.file_name().into_string().unwrap(), fs::read(entry.path()).unwrap())
    };
    fs::read_dir(directory).unwrap().map(file).filter(|(name, _)| name != "lock").collect()
}

#[test]
fn the_released_build_refuses_a_raised_cluster_and_its_directories_and_changes_nothing() {
    let released = released();
    let mut cluster = Cluster::planned(3, &["--snapshot-log-bytes=none"]);
    cluster.ids().into_iter().for_each(|id| cluster.fleet.set_executable(id, &released));
    cluster.fleet.start_all(Instant::now() + PATIENCE).unwrap();
    cluster.leader();
    cluster.client().write(&["SET", "k", "v"]).unwrap();
    let said = |cluster: &Cluster, words: &[&str]| {
        let output = cluster.run(words);
        let text = [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap()).concat();
        (output.status.code(), text)
    };
    let (code, text) = said(&cluster, &["upgrade", "--yes"]);
    assert_eq!(code, Some(3), "a leader of the released build knows no such command: {text}");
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
    assert!(text.contains("node 3 supports only version 1; start it with a newer build"), "{text}");
    assert!(said(&cluster, &["status"]).1.ends_with("node 3 supports only version 1\n"));
    cluster.fleet.stop(3, PATIENCE);
    cluster.fleet.set_executable(3, Path::new(QUORATE));
    cluster.restart(3);
    cluster.leader();
    cluster.wait_for("a cluster that can be raised", || {
        let output = cluster.run(&["status"]);
        let text = String::from_utf8(output.stdout).unwrap();
        text.ends_with(&format!(
            "every node supports version {CLUSTER_VERSION}; to enable it: quorate upgrade\n"
        ))
        .then_some(())
    });
    let mut early = cluster.connection(3);
    let mut eval = || ask(&mut early, &["EVAL", "return redis.call('incr', 'scripted')", "0"]);
    assert!(matches!(eval(), Value::Error(text) if text.ends_with(b"run 'quorate upgrade'")));
    let output = cluster.run(&["upgrade", "--yes"]);
    assert_eq!(eval(), Value::Integer(1));
    let done = format!("done, the cluster is at version {CLUSTER_VERSION}\n");
    assert_eq!(String::from_utf8(output.stdout).unwrap(), done);
    cluster.converged();

    // Its directory, with the raise in the log and with a snapshot in its place.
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
        assert_eq!(code, Some(2), "{log}");
        assert!(log[mark..].contains("newer") && !log[mark..].contains("remove"), "{}", &log[mark..]);
        assert!(bytes(&cluster.data(3)) == before, "nothing is changed");
        cluster.fleet.set_executable(3, Path::new(QUORATE));
        cluster.restart(3);
        cluster.leader();
    }

    // A new node of the released build.
    let place = places(cluster.directory.path(), 4).pop().unwrap();
    cluster.fleet.set_executable(4, &released);
    cluster.fleet.join(place);
    let (code, log) = cluster.refused(4);
    assert_eq!(code, Some(4), "{log}");
    assert!(
        log.contains(&format!(
            "this cluster is at version {CLUSTER_VERSION}, but node 4 supports only 1; start it with a newer build"
        )),
        "{log}"
    );
    assert_eq!(get(&mut cluster.client(), "k").unwrap().as_deref(), Some("v"));
}
