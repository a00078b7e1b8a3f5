//! Tests of the methods of `Handle`, with in-memory disks and network, and tokio's simulated clock.

use std::time::Duration;

use quorate_core::node::Fault;
use quorate_core::raft::ChangeRefused;
use quorate_core::replica::{RaiseRefused, Refused, SessionError};
use quorate_tokio::{Applied, CallError, Config, Failure, NodeId, Role, StartError, memory, spawn};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::store::{Command, Node, Reply, Store, append, config, leader, value};

const STOPPING: CallError = CallError::Refused(Refused::Stopping);

/// The in-memory network and disks for nodes 1 to 4. Each node's address is its id.
struct Site {
    founders: u64,
    network: memory::Network,
    disks: [memory::Disk; 4],
}

impl Site {
    fn of(founders: u64) -> (Self, Vec<Node>) {
        let site = Self { founders, network: memory::Network::default(), disks: Default::default() };
        let nodes = (1..=founders).map(|id| site.start(id)).collect();
        (site, nodes)
    }

    fn start<const LEVEL: u64>(&self, id: u64) -> Node<LEVEL> {
        let config = crate::store::founder_or_waiting(id, self.founders, |id| id);
        spawn(config, self.disks[id as usize - 1].clone(), self.network.bind(id)).unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn concurrent_writes_run_exactly_once_across_a_leader_change() {
    let (_site, nodes) = Site::of(3);
    let old = leader(&nodes).await;
    let (node, mut calls) = (&nodes[(old + 1) % 3], JoinSet::new());
    for node in std::iter::repeat_n(node.clone(), 1000) {
        calls.spawn(async move { node.write(append("x")).await.unwrap() });
    }
    let mut replies = vec![calls.join_next().await.unwrap().unwrap()];
    nodes[old].shutdown().await.unwrap();
    replies.extend(calls.join_all().await);
    assert!((1..=1000).all(|length| replies.contains(&Reply::Length(length))));
    assert_eq!(value(node).await.len(), 1000);
}

#[tokio::test(start_paused = true)]
async fn shutdown_transfers_leadership_and_closes_the_session() {
    let (_site, mut nodes) = Site::of(3);
    let old = nodes.remove(leader(&nodes).await);
    old.write(append("a")).await.unwrap();
    let (mut role, began) = (old.role(), Instant::now());
    assert_eq!(old.shutdown().await, Ok(()));
    let new = &nodes[leader(&nodes).await];
    assert!(began.elapsed() < Duration::from_millis(100), "{:?}", began.elapsed());
    assert_eq!((value(new).await, new.status().await.unwrap().sessions), ("a".into(), 0));

    assert_eq!(role.borrow_and_update().role, Role::Follower);
    assert!(role.changed().await.is_err());
    assert_eq!(old.write(append("b")).await, Err(STOPPING));
    assert_eq!(old.shutdown().await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_node_stops_when_its_last_handle_is_dropped() {
    let (_site, mut nodes) = Site::of(1);
    let mut role = nodes[0].role();
    role.wait_for(|it| it.role == Role::Leader).await.unwrap();
    nodes.clear();
    while role.changed().await.is_ok() {}
    assert_eq!(role.borrow().leader, None);
}

#[tokio::test(start_paused = true)]
async fn write_fails_without_a_majority_but_local_state_stays_readable() {
    let (site, nodes) = Site::of(3);
    nodes[0].write(append("a")).await.unwrap();
    assert_eq!(nodes[0].inspect(|store| store.values.len()).await, Ok(1));
    for node in &nodes[1..] {
        node.shutdown().await.unwrap();
    }
    sleep(Duration::from_secs(2)).await;
    assert_eq!(nodes[0].write(append("b")).await, Err(CallError::Refused(Refused::NoLeader)));
    assert!(nodes[0].inspect(|_| ()).await.is_err());
    assert_eq!(nodes[0].inspect_local(|store| store.values["k"].clone()).await.unwrap(), "a");
    assert_eq!(value(&site.start::<0>(2)).await, "a");
}

#[tokio::test(start_paused = true)]
async fn write_once_deduplicates_a_retry_sent_to_another_node() {
    let (_site, nodes) = Site::of(3);
    let session = nodes[0].open_session().await.unwrap();
    for node in &nodes {
        assert_eq!(node.write_once(session, 1, append("a")).await, Ok(Reply::Length(1)));
    }
    assert_eq!(nodes[1].write_once(session, 2, append("b")).await, Ok(Reply::Length(2)));
    assert_eq!(
        nodes[1].write_once(session, 1, append("a")).await,
        Err(CallError::Session(SessionError::Stale))
    );
    nodes[2].close_session(session).await.unwrap();
    assert_eq!(
        nodes[2].write_once(session, 3, append("c")).await,
        Err(CallError::Session(SessionError::Expired))
    );
    assert_eq!(value(&nodes[0]).await, "ab");
}

#[tokio::test(start_paused = true)]
async fn membership_changes_replace_the_leader_with_a_new_node() {
    let (site, nodes) = Site::of(3);
    nodes[0].write(append(&"a".repeat(20_000))).await.unwrap();
    let position = leader(&nodes).await;
    let (old, follower) = (&nodes[position], &nodes[(position + 1) % 3]);
    let change = |why| Err(CallError::Refused(Refused::Change(why)));
    assert_eq!(old.add_learner(4, 4).await, change(ChangeRefused::Unreachable(NodeId(4))));

    let new = site.start::<0>(4);
    assert_eq!(old.add_learner(4, "nowhere").await, change(ChangeRefused::Unreachable(NodeId(4))));
    follower.add_learner(4, 4).await.unwrap();
    assert_eq!(old.add_learner(4, 4).await, change(ChangeRefused::AlreadyMember(NodeId(4))));
    sleep(Duration::from_secs(1)).await;
    assert_eq!(follower.promote(4).await, change(ChangeRefused::AlreadyVoter(NodeId(4))));
    old.transfer_leadership(Some(new.id())).await.unwrap();
    new.remove(old.id()).await.unwrap();

    assert!(matches!(old.ended().await, Err(Failure::Halted(Fault::Fenced(_)))));
    assert_eq!(new.write(append("b")).await, Ok(Reply::Length(20_001)));
    assert_eq!(new.status().await.unwrap().roster.configuration.voters.len(), 3);
}

#[tokio::test(start_paused = true)]
async fn each_of_many_watchers_gets_every_change() {
    let ((_site, nodes), mut tasks) = (Site::of(1), JoinSet::new());
    for _ in 0..100 {
        let ((), mut changes) = nodes[0].watch(|_| ()).await.unwrap();
        tasks.spawn(async move {
            for length in 1..=300 {
                assert!(matches!(changes.recv().await, Ok(Applied::Command { reply, .. }) if reply == Reply::Length(length)));
            }
        });
    }
    for node in std::iter::repeat_n(nodes[0].clone(), 300) {
        tasks.spawn(async move { drop(node.write(append("x")).await.unwrap()) });
    }
    tokio::time::timeout(Duration::from_millis(100), tasks.join_all())
        .await
        .expect("no watcher waits for a timer");
}

#[tokio::test(start_paused = true)]
async fn wiped_node_without_self_repair_halts_and_can_be_removed_and_added_again() {
    let (mut site, nodes) = Site::of(3);
    nodes[2].write(append("a")).await.unwrap();
    nodes[2].shutdown().await.unwrap();
    site.disks[2] = memory::Disk::default();
    let start = |site: &Site| -> Node {
        let mut config = config(3, (1..=3).map(|id| (id, id)));
        config.self_repair = false;
        spawn(config, site.disks[2].clone(), site.network.bind(3)).unwrap()
    };
    let advice = start(&site).ended().await.unwrap_err().to_string();
    assert!(advice.contains("self-repair off, turn that on") && !advice.contains("quorate "), "{advice}");

    let leader = &nodes[leader(&nodes[..2]).await];
    leader.remove(3).await.unwrap();
    site.disks[2] = memory::Disk::default();
    let new = start(&site);
    leader.add_learner(3, 3).await.unwrap();
    leader.promote(3).await.unwrap();
    assert_eq!(value(&new).await, "a");
}

#[tokio::test(start_paused = true)]
async fn new_command_is_refused_until_the_whole_cluster_is_upgraded() {
    let (site, old) = Site::of(3);
    old[0].write(append("a")).await.unwrap();
    let mut new = Vec::new();
    for node in &old[..2] {
        node.shutdown().await.unwrap();
        new.push(site.start::<1>(node.id().0));
        value(&new[new.len() - 1]).await;
    }
    for leader in [3, 1] {
        new[0].transfer_leadership(Some(NodeId(leader))).await.unwrap();
        let Err(CallError::Refused(Refused::Raise(why))) = new[0].upgrade().await else {
            panic!("under {leader}")
        };
        assert!(matches!(why, RaiseRefused::Outdated(NodeId(3), _)), "{why}");
    }
    assert_eq!(new[0].write(Command::Clear).await, Err(CallError::NotUpgraded { needed: 1, cluster: 0 }));

    old[2].shutdown().await.unwrap();
    new.push(site.start(3));
    assert_eq!(value(&new[2]).await, "a");
    for _ in 0..2 {
        new[leader(&new).await].upgrade().await.unwrap();
    }
    new[2].write(Command::Clear).await.unwrap();
    assert_eq!(value(&new[0]).await, "");
}

#[tokio::test(start_paused = true)]
async fn command_that_panics_fails_alone_at_each_node() {
    let (_site, nodes) = Site::of(3);
    for (node, length) in nodes.iter().zip(1..) {
        let results =
            tokio::join!(node.write(Command::Panic), node.write(append("a")), node.write(Command::Panic));
        let panicked = || Err(CallError::Panicked("the model has a bug".into()));
        assert_eq!(results, (panicked(), Ok(Reply::Length(length)), panicked()));
    }
    let mut count = 0;
    for node in &nodes {
        count += node.status().await.unwrap().counters.panics;
        assert_eq!(value(node).await, "aaa");
    }
    assert_eq!(count, 6);
}

#[tokio::test(start_paused = true)]
async fn panic_in_an_inspect_closure_reaches_the_caller_and_spares_the_node() {
    let (_site, nodes) = Site::of(1);
    let node = nodes[0].clone();
    let caller = tokio::spawn(async move { node.inspect(|store| store.values["missing"].len()).await });
    assert!(caller.await.unwrap_err().is_panic());
    assert_eq!(nodes[0].write(append("a")).await, Ok(Reply::Length(1)));
}

#[tokio::test(start_paused = true)]
async fn a_command_that_is_too_long_is_refused_and_later_ones_run() {
    let (network, mut config) = (memory::Network::default(), config(1, [(1, "a")]));
    config.node.raft.max_entry_bytes = 1 << 20;
    let node: Node = spawn(config, memory::Disk::default(), network.bind("a")).unwrap();
    assert_eq!(node.write(append(&"x".repeat(2 << 20))).await, Err(CallError::Refused(Refused::TooLarge)));
    assert_eq!(node.write(append("a")).await, Ok(Reply::Length(1)));
}

#[tokio::test(start_paused = true)]
async fn unknown_peer_that_is_silent_or_sends_garbage_is_disconnected() {
    use quorate_tokio::Transport;
    let (site, nodes) = Site::of(1);
    nodes[0].write(append("a")).await.unwrap();
    for bytes in [&b""[..], b"GET / HTTP/1.1\r\n\r\n"] {
        let mut stream = site.network.bind("stranger").dial(NodeId(1), "1").await.unwrap();
        stream.write_all(bytes).await.unwrap();
        tokio::time::timeout(Duration::from_secs(6), stream.read_to_end(&mut Vec::new()))
            .await
            .unwrap()
            .unwrap();
    }
    assert_eq!(value(&nodes[0]).await, "a");
}

#[tokio::test]
async fn spawn_rejects_invalid_settings() {
    let mut slow = Config::cluster("shop", 1, [(1, "a")]);
    slow.node.raft.heartbeat_interval = 1_000_000;
    for config in [slow, Config::cluster("shop", 0, [(0, "a")]), Config::cluster("shop", 1, [(1, "a"); 0])] {
        let transport = memory::Network::default().bind("a");
        let started = spawn::<quorate_tokio::Typed<Store>>(config, memory::Disk::default(), transport);
        assert!(matches!(started, Err(StartError::Config(_))));
    }
}

#[test]
fn node_whose_runtime_has_ended_does_not_claim_to_lead() {
    let runtime =
        || tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
    let node = runtime().block_on(async {
        let (_, nodes) = Site::of(1);
        nodes[leader(&nodes).await].clone()
    });
    assert_eq!(node.role().borrow().role, Role::Follower);
    assert_eq!(runtime().block_on(node.shutdown()), Err(Failure::Cancelled));
}

#[tokio::test(start_paused = true)]
async fn read_waits_for_a_write_whose_future_was_dropped() {
    let (_site, nodes) = Site::of(3);
    value(&nodes[0]).await;
    tokio::select! {
        biased;
        _ = nodes[0].write(append("a")) => panic!("the write needs the node's task"),
        () = async {} => {}
    }
    assert_eq!(value(&nodes[0]).await, "a");
}

#[tokio::test(start_paused = true)]
async fn reader_measures_the_age_of_its_state_by_the_clock_of_the_runtime() {
    let (_site, nodes) = Site::of(3);
    let (reader, recent) = (nodes[0].reader(), quorate_tokio::Freshness::MaxAge(Duration::from_secs(600)));
    assert_eq!(reader.read_local_with(recent, |_| ()).await, Ok(()));
    for node in &nodes[1..] {
        node.shutdown().await.unwrap();
    }
    assert_eq!(reader.read_local_with(recent, |_| ()).await, Ok(()));
    sleep(Duration::from_secs(600)).await;
    assert_eq!(reader.read_local_with(recent, |_| ()).await, Err(CallError::Refused(Refused::TimedOut)));
}
