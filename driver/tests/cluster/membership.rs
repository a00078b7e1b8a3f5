//! Members that come and go under load, by the command line.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use quorate_driver::blocking_client::Client;
use quorate_driver::fleet::{Place, local_places};

use crate::support::{Cluster, PATIENCE, at, done, get, lead};

/// Writers that append numbers to diaries of their own, exactly once each.
struct Writers {
    stop: Arc<AtomicBool>,
    pulse: Arc<Mutex<Pulse>>,
    /// How many each has written, and its longest wait.
    threads: Vec<JoinHandle<(u64, Duration)>>,
}

/// When a write was last acknowledged to any of them, and the longest time without one.
struct Pulse {
    last: Instant,
    longest: Duration,
}

/// What the writers went through.
#[derive(Debug)]
struct Account {
    writes: u64,
    /// The longest time in which nobody's write was acknowledged.
    pause: Duration,
    /// The longest time that anybody waited for one write.
    wait: Duration,
}

impl Writers {
    /// Writers that know all of these nodes.
    fn start(nodes: &[String], count: u64) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let pulse = Arc::new(Mutex::new(Pulse { last: Instant::now(), longest: Duration::ZERO }));
        let writer = |number| {
            let mut client = Client::new(nodes.to_vec(), PATIENCE).unwrap();
            let (stop, pulse) = (Arc::clone(&stop), Arc::clone(&pulse));
            thread::spawn(move || {
                let (mut n, mut longest) = (0, Duration::ZERO);
                while !stop.load(Ordering::Relaxed) {
                    let asked = Instant::now();
                    client.write(&["APPEND", &format!("diary-{number}"), &format!("{n},")]).unwrap();
                    longest = longest.max(asked.elapsed());
                    pulse.lock().unwrap().beat();
                    n += 1;
                }
                (n, longest)
            })
        };
        let threads = (0..count).map(writer).collect();
        Self { stop, pulse, threads }
    }

    /// Stops them; each acknowledged write is there once, in order.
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

/// The members, each with its role.
fn members(cluster: &Cluster) -> Vec<(u64, String)> {
    let output = cluster.run(&["member", "list"]);
    let text = String::from_utf8(output.stdout).unwrap();
    let member = |line: &str| {
        let mut words = line.split_whitespace();
        Some((words.next()?.parse().ok()?, words.next()?.to_owned()))
    };
    text.lines().filter_map(member).collect()
}

/// Places for nodes beyond those that found the cluster.
fn more_places(cluster: &Cluster, count: u64) -> Vec<Place> {
    let first = cluster.fleet.place(1).unwrap();
    let base: u16 = first.client.rsplit(':').next().unwrap().parse().unwrap();
    let founders = cluster.ids().len() as u64;
    let all = local_places(cluster.directory.path(), founders + count, base);
    all.into_iter().skip(usize::try_from(founders).unwrap()).collect()
}

/// A node comes: started, added, and given a vote when it has caught up.
fn admit(cluster: &mut Cluster, place: &Place) {
    cluster.fleet.join(place.clone());
    cluster.restart(place.id);
    done(cluster, &["member", "add", &at(place)]);
    done(cluster, &["member", "promote", &place.id.to_string()]);
}

/// A node goes, and its process ends by itself.
fn dismiss(cluster: &mut Cluster, id: u64) {
    done(cluster, &["member", "remove", &id.to_string()]);
    let status = cluster.fleet.wait(id, PATIENCE).expect("who is removed ends by itself");
    assert_eq!(status.code(), Some(4));
    assert!(cluster.log(id).contains("was removed from the cluster"));
}

#[test]
fn three_nodes_become_five_and_then_three_others_under_load_and_no_write_is_lost() {
    let mut cluster = Cluster::start(3, &[]);
    let places = more_places(&cluster, 3);
    let mut nodes = cluster.fleet.clients();
    nodes.extend(places.iter().map(|place| place.client.clone()));
    let writers = Writers::start(&nodes, 64);
    admit(&mut cluster, &places[0]);
    admit(&mut cluster, &places[1]);
    assert_eq!(members(&cluster).len(), 5);
    admit(&mut cluster, &places[2]);
    // The old ones go in their order, the leader among them.
    (1..=3).for_each(|id| dismiss(&mut cluster, id));
    let voters = [4, 5, 6].map(|id| (id, "voter".to_owned()));
    assert_eq!(members(&cluster), voters);
    println!("{:?}", writers.finish(&cluster));
}

/// Found by README's own commands: the leader had never heard of a node that was told of a follower alone.
#[test]
fn a_node_that_knows_only_a_follower_is_added_all_the_same() {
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
fn a_node_comes_back_under_another_address() {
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
    // Others find it, and send clients there.
    lead(&cluster, 2);
    cluster.client().write(&["SET", "k", "v"]).unwrap();
}

#[test]
fn a_cluster_that_moved_as_a_whole_finds_itself_by_its_settings_and_tells_clients() {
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
    assert!(cluster.log(1).contains("if it has moved there: quorate member move 2="));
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
fn a_wiped_node_comes_back_by_the_commands_that_its_refusal_names() {
    let mut cluster = Cluster::start(3, &[]);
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
    // With the settings of its first start, by which it is a founder.
    cluster.restart(3);
    done(&cluster, &["member", "add", &at(&place)]);
    done(&cluster, &["member", "promote", "3"]);
    cluster.converged();
    assert_eq!(members(&cluster).len(), 3);
    cluster.fleet.kill(3);
    cluster.restart(3);
    cluster.converged();
}

/// The role and the term that a node took, if that is what a line of its log says.
fn role(line: &str) -> Option<(&str, u64)> {
    let (before, after) = line.split_once(" in term ")?;
    Some((before.rsplit(' ').next()?, after.split(',').next()?.parse().ok()?))
}

#[test]
fn a_leader_that_is_told_to_stop_hands_over_first() {
    // Nobody loses patience with a leader, or with a successor, within the time that a handover takes.
    let mut cluster = Cluster::start(3, &["--election-timeout-ms=2000"]);
    for _ in 0..3 {
        let leader = cluster.leader();
        let writers = Writers::start(&cluster.fleet.clients(), 4);
        thread::sleep(Duration::from_millis(100));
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
fn leadership_goes_where_it_is_told_to() {
    let cluster = Cluster::start(3, &[]);
    let to = cluster.follower();
    // A follower knows its leader before the leader has heard from it.
    let output = cluster.wait_for("contact with the follower", || {
        let output = cluster.run(&["transfer", &to.to_string()]);
        (!String::from_utf8_lossy(&output.stderr).contains("cannot be reached")).then_some(output)
    });
    assert!(output.status.success(), "{output:?}");
    assert_eq!(cluster.leader(), to);
    let output = cluster.run(&["transfer", "9", "--timeout-ms", "1000"]);
    assert_eq!(output.status.code(), Some(3));
    assert!(String::from_utf8_lossy(&output.stderr).contains("node 9 has no vote"));
}

/// How long the writes of a client pause when the leader stops in good order, and when it is killed: a measurement, which
/// decides nothing (`cargo test --release -p quorate-driver --test cluster membership:: -- --ignored --nocapture`).
#[test]
#[ignore = "measures"]
fn pauses_of_writes_when_the_leader_stops_and_when_it_is_killed() {
    const TRIALS: usize = 10;
    let mut cluster = Cluster::start(3, &[]);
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
