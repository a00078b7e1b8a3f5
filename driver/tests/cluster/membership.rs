//! Tests adding, removing and moving members, and transferring leadership, through the command line and partly
//! under write load.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use quorate_driver::blocking_client::Client;
use quorate_driver::fleet::Place;

use crate::support::{Cluster, PATIENCE, QUICK_ELECTIONS, SLOW_ELECTIONS, at, done, get, lead, places};

/// Background clients that each append consecutive numbers to their own key (`diary-N`), each number exactly
/// once.
struct Writers {
    stop: Arc<AtomicBool>,
    pulse: Arc<Mutex<Pulse>>,
    /// The writer threads. Each returns its number of writes and the longest time that it waited for one write.
    threads: Vec<JoinHandle<(u64, Duration)>>,
}

/// Tracks when any writer last had a write acknowledged, and the longest gap between two acknowledgements.
struct Pulse {
    last: Instant,
    longest: Duration,
}

/// The statistics that the writers collected during a test.
#[derive(Debug)]
struct Account {
    writes: u64,
    /// The longest interval in which no writer had a write acknowledged.
    pause: Duration,
    /// The highest latency of any single write.
    wait: Duration,
}

impl Writers {
    /// Starts `count` writers. Each has its own client, which knows all the addresses in `nodes`.
    /// Returns when every writer has had a write acknowledged.
    fn start(nodes: &[String], count: u64) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let pulse = Arc::new(Mutex::new(Pulse { last: Instant::now(), longest: Duration::ZERO }));
        // Together the writers send at most 500 writes a second. Without a pause they would take all the
        // processor time that they can get, for as long as the test runs.
        let pause = Duration::from_millis(2 * count);
        let (has_written, first_writes) = channel();
        let writer = |number| {
            let mut client = Client::new(nodes.to_vec(), PATIENCE).unwrap();
            let (stop, pulse) = (Arc::clone(&stop), Arc::clone(&pulse));
            let mut has_written = Some(has_written.clone());
            thread::spawn(move || {
                let (mut n, mut longest) = (0, Duration::ZERO);
                while !stop.load(Ordering::Relaxed) {
                    let asked = Instant::now();
                    client.write(&["APPEND", &format!("diary-{number}"), &format!("{n},")]).unwrap();
                    longest = longest.max(asked.elapsed());
                    pulse.lock().unwrap().beat();
                    n += 1;
                    if let Some(first) = has_written.take() {
                        first.send(()).unwrap();
                    }
                    thread::sleep(pause);
                }
                (n, longest)
            })
        };
        let threads = (0..count).map(writer).collect();
        drop(has_written);
        assert_eq!(first_writes.iter().count() as u64, count, "a writer has failed");
        Self { stop, pulse, threads }
    }

    /// Stops the writers, asserts that every acknowledged write is stored exactly once and in order, and
    /// returns the statistics.
    fn finish(self, cluster: &Cluster) -> Account {
        self.stop.store(true, Ordering::Relaxed);
        let mut client = cluster.client();
        let mut account = Account { writes: 0, pause: Duration::ZERO, wait: Duration::ZERO };
        for (number, thread) in self.threads.into_iter().enumerate() {
            let (written, waited) = thread.join().unwrap();
            assert!(written > 0);
            account.writes += written;
            account.wait = account.wait.max(waited);
            let expected: String = (0..written).map(|n| format!("{n},")).collect();
            assert_eq!(get(&mut client, &format!("diary-{number}")).unwrap(), Some(expected));
        }
        account.pause = self.pulse.lock().unwrap().longest;
        account
    }
}

impl Pulse {
    fn beat(&mut self) {
        let now = Instant::now();
        self.longest = self.longest.max(now - self.last);
        self.last = now;
    }
}

/// Returns the id and role of each member, as printed by `quorate member list`.
fn members(cluster: &Cluster) -> Vec<(u64, String)> {
    let output = cluster.run(&["member", "list"]);
    let text = String::from_utf8(output.stdout).unwrap();
    let member = |line: &str| {
        let mut words = line.split_whitespace();
        Some((words.next()?.parse().ok()?, words.next()?.to_owned()))
    };
    text.lines().filter_map(member).collect()
}

/// Returns ids, addresses and data directories for `count` nodes in addition to the cluster's initial members.
fn more_places(cluster: &Cluster, count: u64) -> Vec<Place> {
    let founders = cluster.ids().len();
    places(cluster.directory.path(), founders as u64 + count).split_off(founders)
}

/// Starts a new node, adds it to the cluster, and promotes it to a voter once it has caught up.
fn admit(cluster: &mut Cluster, place: &Place) {
    cluster.fleet.join(place.clone());
    cluster.restart(place.id);
    done(cluster, &["member", "add", &at(place)]);
    done(cluster, &["member", "promote", &place.id.to_string()]);
}

/// Removes node `id` from the cluster, and asserts that its process then exits by itself.
fn dismiss(cluster: &mut Cluster, id: u64) {
    done(cluster, &["member", "remove", &id.to_string()]);
    let status = cluster.fleet.wait(id, PATIENCE).expect("who is removed ends by itself");
    assert_eq!(status.code(), Some(4));
    assert!(cluster.log(id).contains("was removed from the cluster"));
}

#[test]
fn replacing_all_three_members_under_load_loses_no_write() {
    let mut cluster = Cluster::start(3, &[]);
    let places = more_places(&cluster, 3);
    let mut nodes = cluster.fleet.clients();
    nodes.extend(places.iter().map(|place| place.client.clone()));
    let writers = Writers::start(&nodes, 64);
    admit(&mut cluster, &places[0]);
    admit(&mut cluster, &places[1]);
    assert_eq!(members(&cluster).len(), 5);
    admit(&mut cluster, &places[2]);
    // Remove the three original members in order of id. One of them is the leader.
    (1..=3).for_each(|id| dismiss(&mut cluster, id));
    let voters = [4, 5, 6].map(|id| (id, "voter".to_owned()));
    assert_eq!(members(&cluster), voters);
    println!("{:?}", writers.finish(&cluster));
}

/// Regression test, found by running the commands in the README: the leader never heard of a joining node that
/// had been given only a follower's address.
#[test]
fn new_node_can_join_knowing_only_a_followers_address() {
    let mut cluster = Cluster::start(3, &[]);
    let follower = cluster.fleet.place(cluster.follower()).unwrap().clone();
    let [place] = more_places(&cluster, 1).try_into().unwrap();
    cluster.fleet.join_by(place.clone(), &[follower.id]);
    cluster.restart(place.id);
    done(&cluster, &["member", "add", &at(&place)]);
    done(&cluster, &["member", "promote", &place.id.to_string()]);
    cluster.converged();
}

#[test]
fn node_rejoins_at_a_new_address_after_member_move() {
    let mut cluster = Cluster::start(3, &[]);
    let [spare] = more_places(&cluster, 1).try_into().unwrap();
    cluster.fleet.kill(2);
    let moved = Place { id: 2, directory: cluster.data(2), ..spare };
    done(&cluster, &["member", "move", &at(&moved)]);
    cluster.fleet.relocate(moved.clone());
    cluster.restart(2);
    cluster.converged();
    let listed = cluster.run(&["member", "list"]);
    let listed = String::from_utf8_lossy(&listed.stdout).into_owned();
    assert!(listed.contains(&format!("{}/{}", moved.peer, moved.client)), "{listed}");
    // Make the moved node the leader, to check that the other nodes reach it and send clients to its new
    // address.
    lead(&cluster, 2);
    cluster.client().write(&["SET", "k", "v"]).unwrap();
}

#[test]
fn cluster_restarted_at_new_addresses_reconnects_and_updates_its_member_list() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.client().write(&["SET", "k", "v"]).unwrap();
    let spares = more_places(&cluster, 3);
    (1..=3).for_each(|id| cluster.fleet.kill(id));
    for (id, spare) in (1..).zip(spares) {
        let directory = cluster.data(id);
        cluster.fleet.relocate(Place { id, directory, ..spare });
    }
    (1..=3).for_each(|id| cluster.restart(id));
    cluster.leader();
    let mut client = Client::new(vec![cluster.address(1).to_owned()], PATIENCE).unwrap();
    assert_eq!(get(&mut client, "k").unwrap().as_deref(), Some("v"));
    let places: Vec<_> = (1..=3).map(|id| at(cluster.fleet.place(id).unwrap())).collect();
    cluster.wait_for("the cluster to know where its nodes are", || {
        let listed = cluster.run(&["member", "list"]);
        let listed = String::from_utf8_lossy(&listed.stdout).into_owned();
        let is_listed = |place: &String| place.split_once('=').is_some_and(|(_, at)| listed.contains(at));
        places.iter().all(is_listed).then_some(())
    });
}

#[test]
fn wiped_node_can_rejoin_after_it_is_removed_and_added_again() {
    let mut cluster = Cluster::start(3, &["--self-repair=no"]);
    let mut client = cluster.client();
    client.write(&["SET", "k", "v"]).unwrap();
    cluster.fleet.kill(3);
    fs::remove_dir_all(cluster.data(3)).unwrap();
    let (code, log) = cluster.refused(3);
    assert_eq!(code, Some(4));
    let place = cluster.fleet.place(3).unwrap().clone();
    for command in ["restore its directory", "quorate member replace 3=PEER/CLIENT"] {
        assert!(log.contains(command), "{command} is not in {log}");
    }
    done(&cluster, &["member", "remove", "3"]);
    // Restart the node with its original flags, which still list it as a founding member.
    cluster.restart(3);
    done(&cluster, &["member", "add", &at(&place)]);
    done(&cluster, &["member", "promote", "3"]);
    cluster.converged();
    assert_eq!(members(&cluster).len(), 3);
    cluster.fleet.kill(3);
    cluster.restart(3);
    cluster.converged();
}

/// Parses a log line that announces a role change into the new role and term. Returns `None` for other lines.
fn role(line: &str) -> Option<(&str, u64)> {
    let (before, after) = line.split_once(" in term ")?;
    Some((before.rsplit(' ').next()?, after.split(',').next()?.parse().ok()?))
}

#[test]
fn leader_transfers_leadership_before_a_graceful_shutdown() {
    // The election timeout is longer than a leadership transfer takes, so no node starts an election of its own
    // against the old leader or its successor.
    let mut cluster = Cluster::start(3, &[SLOW_ELECTIONS]);
    for _ in 0..3 {
        let leader = cluster.leader();
        let writers = Writers::start(&cluster.fleet.clients(), 4);
        let status = cluster.fleet.stop(leader, PATIENCE);
        assert_eq!(status.and_then(|status| status.code()), Some(0));
        let log = cluster.log(leader);
        let roles = || log.lines().filter_map(role).rev();
        let (_, led) = roles().find(|(role, _)| *role == "Leader").expect("it led");
        let last = roles().next();
        let handed_over = last.is_some_and(|(role, term)| role == "Follower" && term > led);
        assert!(handed_over, "it was gone before the next term began: {log}");
        assert_ne!(cluster.leader(), leader);
        writers.finish(&cluster);
        cluster.restart(leader);
        cluster.wait_for("everybody", || (cluster.converged() > 0).then_some(()));
        let mut client = cluster.client();
        for number in 0..4 {
            client.write(&["DEL", &format!("diary-{number}")]).unwrap();
        }
    }
}

#[test]
fn transfer_command_moves_leadership_to_the_given_voter() {
    let cluster = Cluster::start(3, &[]);
    let to = cluster.follower();
    // A follower can know the leader before the leader has heard from that follower. The transfer is refused
    // until then, so retry.
    let output = cluster.wait_for("contact with the follower", || {
        let output = cluster.run(&["transfer", &to.to_string()]);
        (!String::from_utf8_lossy(&output.stderr).contains("cannot be reached")).then_some(output)
    });
    assert!(output.status.success(), "{output:?}");
    assert_eq!(cluster.leader(), to);
    let output = cluster.run(&["transfer", "9"]);
    assert_eq!(output.status.code(), Some(3));
    assert!(String::from_utf8_lossy(&output.stderr).contains("node 9 has no vote"));
}

/// Measures how long a client's writes stall when the leader shuts down gracefully, and when it is killed. The
/// test only prints the times and sets no limit on them. Run it with `cargo test --release --features slow-tests -p quorate-driver
/// --test cluster membership:: -- --ignored --nocapture`.
#[test]
#[ignore = "measures"]
fn benchmark_measures_how_long_writes_stall_during_a_failover() {
    const TRIALS: usize = 10;
    let mut cluster = Cluster::start(3, &[QUICK_ELECTIONS]);
    for (how, stops) in [("SIGTERM", true), ("kill -9", false)] {
        let mut pauses = Vec::new();
        for _ in 0..TRIALS {
            let leader = cluster.leader();
            let writers = Writers::start(&cluster.fleet.clients(), 1);
            thread::sleep(Duration::from_secs(1));
            if stops {
                cluster.fleet.stop(leader, PATIENCE).expect("it stops");
            } else {
                cluster.fleet.kill(leader);
            }
            thread::sleep(Duration::from_secs(2));
            pauses.push(writers.finish(&cluster).wait);
            cluster.restart(leader);
            cluster.wait_for("everybody", || (cluster.converged() > 0).then_some(()));
            cluster.client().write(&["DEL", "diary-0"]).unwrap();
        }
        pauses.sort_unstable();
        let median = (pauses[TRIALS / 2 - 1] + pauses[TRIALS / 2]) / 2;
        println!("{how}: median {median:?}, from {:?} to {:?}", pauses[0], pauses[TRIALS - 1]);
    }
}
