//! The tests that run on both drivers, with real files, sockets and threads. `on_mio` and `on_tokio` include this file.
//!
//! No test here depends on who leads or on how long anything takes. The simulator covers the decisions of a node.

use std::io::{Cursor, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, mpsc};

use quorate_core::node::Fault;
use quorate_tokio::{
    Applied, CallError, Config, Failure, Files, Freshness, Refused, Role, RoleChange, StartError, Typed,
    WatchError, restore,
};
use tempfile::TempDir;
use tokio::task::JoinSet;

use super::{Handle, spawn, spawn_on_disk, tcp};
use crate::database::Text;
use crate::store::{Command, Reply, Store, append, config};

type Node = Handle<Typed<Store>>;

/// The directories and the ports of nodes 1 to 4. A port stays bound while its node is down, so no other test takes it.
struct Site {
    founders: u64,
    root: TempDir,
    ports: [TcpListener; 4],
}

impl Site {
    fn of(founders: u64) -> Self {
        let ports = [(); 4].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        Self { founders, root: tempfile::tempdir().unwrap(), ports }
    }

    fn port(&self, id: u64) -> TcpListener {
        self.ports[id as usize - 1].try_clone().unwrap()
    }

    fn address(&self, id: u64) -> SocketAddr {
        self.port(id).local_addr().unwrap()
    }

    fn files(&self, id: u64) -> Files {
        Files::open(&self.root.path().join(id.to_string())).unwrap()
    }

    fn config(&self, id: u64) -> Config {
        crate::store::founder_or_waiting(id, self.founders, |id| self.address(id))
    }

    fn start(&self, id: u64) -> Node {
        spawn(self.config(id), self.files(id), tcp(self.port(id))).unwrap()
    }
}

async fn value(node: &Node) -> String {
    node.inspect(|store| store.values["k"].clone()).await.unwrap()
}

#[tokio::test]
async fn concurrent_writes_run_exactly_once_while_nodes_restart() {
    let (site, mut calls) = (Site::of(3), JoinSet::new());
    let mut nodes = [1, 2, 3].map(|id| site.start(id));
    nodes[2].read("k".into()).await.unwrap();
    for id in [1, 2] {
        for node in std::iter::repeat_n(nodes[2].clone(), 200) {
            calls.spawn(async move { node.write_until_known(append("x")).await.unwrap() });
        }
        nodes[id - 1].shutdown().await.unwrap();
        nodes[id - 1] = site.start(id as u64);
    }
    let replies = calls.join_all().await;
    assert!((1..=400).all(|length| replies.contains(&Reply::Length(length))));
    for node in &nodes {
        assert_eq!(value(node).await.len(), 400);
    }
}

#[tokio::test]
async fn new_member_catches_up_on_more_than_its_socket_takes_at_once() {
    let site = Site::of(1);
    let first = site.start(1);
    first.write(append(&"a".repeat(8 << 20))).await.unwrap();
    let second = site.start(2);
    first.add_learner(2, site.address(2)).await.unwrap();
    assert_eq!(value(&second).await.len(), 8 << 20);
    first.remove(2).await.unwrap();
    assert!(matches!(second.ended().await, Err(Failure::Halted(Fault::Fenced(_)))));
}

#[tokio::test]
async fn node_joins_through_a_follower_is_watched_and_leaves() {
    let site = Site::of(1);
    let start = |id: u64| {
        let mut config = Config::cluster("shop", id, [(id - 1).max(1), id].map(|it| (it, site.address(it))));
        (config.call_timeout, config.node.segment_bytes) = (site.config(1).call_timeout, 64 << 10);
        spawn::<Typed<Store>>(config, site.files(id), tcp(site.port(id))).unwrap()
    };
    let [first, _second, third] = [1, 2, 3].map(start);
    first.write(append("a")).await.unwrap();
    let (copy, mut changes) = third.watch(|store| store.values["k"].clone()).await.unwrap();
    first.write(append("b")).await.unwrap();
    assert!(
        copy == "a" && matches!(changes.recv().await, Ok(Applied::Command { reply: Reply::Length(2), .. }))
    );
    assert_eq!(
        first.read_local("k".into(), Freshness::MinIndex(changes.index())).await,
        Ok(Reply::Value(Some("ab".into())))
    );
    third.snapshot().await.unwrap();
    let metrics = third.metrics().await.unwrap();
    assert!(
        metrics.contains("\nquorate_snapshots_saved_total 1\n")
            && metrics.contains("quorate_log_sync_duration"),
        "{metrics}"
    );

    assert_eq!([third.leave().await, third.leave().await, start(3).leave().await], [Ok(()), Ok(()), Ok(())]);
    assert_eq!((third.ended().await, changes.recv().await.err()), (Ok(()), Some(WatchError::Stopped)));
}

#[tokio::test]
async fn directory_serves_one_node_at_a_time() {
    let site = Site::of(1);
    let files = site.files(1);
    let start =
        |id| spawn::<Typed<Store>>(config(id, [(id, site.address(id))]), files.clone(), tcp(site.port(id)));
    let first = start(1).unwrap();
    first.write(append("a")).await.unwrap();
    assert!(matches!(start(1), Err(StartError::InUse(_))));
    first.shutdown().await.unwrap();
    assert_eq!(first.write(append("b")).await, Err(CallError::Refused(Refused::Stopping)));

    let other = start(2).unwrap();
    assert!(!other.write(append("b")).await.unwrap_err().may_have_run());
    assert!(matches!(other.shutdown().await, Err(Failure::Halted(Fault::Directory(_)))));
    assert_eq!(value(&start(1).unwrap()).await, "a");
}

/// The first call of each kind runs on the worker thread, and later calls usually run in the node's step.
#[tokio::test]
async fn panic_of_a_query_or_an_inspection_fails_only_that_call() {
    let site = Site::of(1);
    let node = site.start(1);
    for length in 1..=3 {
        assert_eq!(node.read("panic".into()).await, Err(CallError::Panicked("the query has a bug".into())));
        let copy = node.clone();
        assert!(
            tokio::spawn(async move { copy.inspect(|it| it.values["no"].len()).await })
                .await
                .unwrap_err()
                .is_panic()
        );
        assert_eq!(node.write(append("a")).await, Ok(Reply::Length(length)));
    }
}

#[tokio::test]
async fn panic_of_an_expiry_ends_no_node() {
    let site = Site::of(1);
    let node = site.start(1);
    assert_eq!(node.write(Command::Panic).await, Err(CallError::Panicked("the model has a bug".into())));
    node.write(Command::Doom).await.unwrap();
    while !node.health().await.unwrap().to_string().contains("because `expire`") {
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn panic_while_a_snapshot_is_written_is_reported_with_its_message() {
    let site = Site::of(1);
    let (node, mut role) = (site.start(1), RoleChange { role: Role::Follower, term: 0, leader: None });
    while role.role != Role::Leader {
        role = node.next_role(role).await.unwrap();
    }
    node.write(Command::Spoil).await.unwrap();
    // This write causes the snapshot, so the node may end before it replies.
    let _ = node.write(append(&"a".repeat(20_000))).await;
    assert!(
        matches!(node.ended().await, Err(Failure::Panicked(message)) if message.contains("it is spoiled"))
    );
    let last = node.next_role(role).await.unwrap();
    assert_eq!((last.role, last.leader, node.next_role(last).await), (Role::Follower, None, None));
}

#[tokio::test]
async fn node_goes_on_while_an_inspection_blocks() {
    let site = Site::of(1);
    block_in_an_inspection(site.start(1)).await;
    let (site, state) = (Site::of(1), Text::open(&Arc::default()));
    block_in_an_inspection(spawn_on_disk(site.config(1), state, site.files(1), tcp(site.port(1))).unwrap())
        .await;
}

async fn block_in_an_inspection(node: Handle<impl quorate_core::replica::StateMachine>) {
    let (release, released) = mpsc::channel();
    let (begin, begun) = tokio::sync::oneshot::channel();
    let inspection = node
        .inspect(move |_| begin.send(()).map(|()| released.recv_timeout(std::time::Duration::from_secs(60))));
    let meanwhile = async {
        begun.await.unwrap();
        release.send(node.status().await.is_ok()).unwrap();
    };
    assert_eq!(tokio::join!(inspection, meanwhile).0, Ok(Ok(Ok(true))));
}

#[tokio::test]
async fn calls_beyond_the_limit_on_bytes_are_refused_at_once() {
    let (site, mut calls) = (Site::of(3), JoinSet::new());
    let (node, call) = (site.start(1), quorate_core::clerk::Call::Write(vec![0; 8 << 20].into()));
    for (node, call) in std::iter::repeat_n((node.clone(), call), 33) {
        calls.spawn(async move { node.call(call).await });
    }
    assert_eq!(calls.join_next().await.unwrap().unwrap(), Err(CallError::Refused(Refused::Busy)));
    node.shutdown().await.unwrap();
    assert_eq!(calls.join_all().await, vec![Err(CallError::Refused(Refused::Stopping)); 32]);
}

#[tokio::test]
async fn stranger_is_disconnected() {
    let site = Site::of(1);
    let (node, mut stranger) = (site.start(1), TcpStream::connect(site.address(1)).unwrap());
    stranger.write_all(b"GET / HTTP/1.1\r\n\r\n").unwrap();
    let _ = tokio::task::spawn_blocking(move || stranger.read_to_end(&mut Vec::new())).await.unwrap();
    assert_eq!(node.write(append("a")).await, Ok(Reply::Length(1)));
}

#[tokio::test]
async fn backup_founds_a_cluster() {
    let (old, new) = (Site::of(1), Site::of(1));
    let node = old.start(1);
    node.write(append("a")).await.unwrap();
    restore(Cursor::new(node.backup(Vec::new()).await.unwrap()), &new.files(1), 1, new.address(1)).unwrap();
    assert_eq!(value(&new.start(1)).await, "a");
}

#[tokio::test]
async fn database_is_synced_and_dropped_at_a_shutdown() {
    let (site, synced) = (Site::of(1), Arc::default());
    for text in ["a", "aa"] {
        let node =
            spawn_on_disk(site.config(1), Text::open(&synced), site.files(1), tcp(site.port(1))).unwrap();
        assert_eq!(node.write("a".into()).await.unwrap(), text);
        node.shutdown().await.unwrap();
        assert_eq!(Arc::strong_count(&synced), 1);
    }
}

#[tokio::test]
async fn reader_sees_each_acknowledged_write_until_its_node_stops() {
    let site = Site::of(3);
    let nodes = [1, 2, 3].map(|id| site.start(id));
    let (readers, key) = (nodes.each_ref().map(Node::reader), String::from("k"));
    let length = |store: &Store| store.values[&key].len();
    for written in 1..=30 {
        nodes[written % 3].write(append("a")).await.unwrap();
        let reader = &readers[written / 3 % 3];
        if written % 2 == 0 {
            assert_eq!(reader.read_with(length).await, Ok(written));
        } else {
            let reply = reader.read_local(key.clone(), Freshness::MaxAge(std::time::Duration::ZERO)).await;
            assert_eq!(reply, Ok(Reply::Value(Some("a".repeat(written)))));
        }
        assert_eq!(reader.read_local_with(Freshness::Any, length).await, Ok(written));
    }
    nodes[0].shutdown().await.unwrap();
    for reader in [readers[0].clone(), nodes[0].reader()] {
        let results = [reader.read_with(length).await, reader.read_local_with(Freshness::Any, length).await];
        assert_eq!(results, [const { Err(CallError::Refused(Refused::Stopping)) }; 2]);
    }
}

/// No runtime polls the read again unless its latest waker is woken.
#[tokio::test]
async fn read_ends_after_it_has_moved_to_another_task() {
    let site = Site::of(3);
    let reader = site.start(1).reader();
    let mut read = Box::pin(async move { reader.read_with(|store| store.values.len()).await });
    let mut nobody = std::task::Context::from_waker(std::task::Waker::noop());
    assert!(read.as_mut().poll(&mut nobody).is_pending(), "the node has no majority yet");
    let read = tokio::spawn(read);
    tokio::task::yield_now().await;
    let _others = [site.start(2), site.start(3)];
    assert_eq!(read.await.unwrap(), Ok(0));
}

#[tokio::test]
async fn crowd_of_readers_sees_the_write_before_it() {
    let site = Site::of(3);
    let nodes = [1, 2, 3].map(|id| site.start(id));
    for written in 1..=3 {
        nodes[0].write(append("a")).await.unwrap();
        let mut reads = JoinSet::new();
        for reader in std::iter::repeat_n(nodes[written - 1].reader(), 3_000) {
            reads.spawn(async move { reader.read_with(|store| store.values["k"].len()).await });
        }
        assert_eq!(reads.join_all().await, vec![Ok(written); 3_000]);
    }
}

#[tokio::test]
async fn panic_of_a_reader_fails_only_that_read() {
    let site = Site::of(1);
    let node = site.start(1);
    for length in 1..=2 {
        let reader = node.reader();
        assert_eq!(reader.read("panic".into()).await, Err(CallError::Panicked("the query has a bug".into())));
        let read = tokio::spawn(async move { reader.read_with(|it| it.values["no"].len()).await });
        assert!(read.await.unwrap_err().is_panic());
        assert_eq!(node.write(append("a")).await, Ok(Reply::Length(length)));
    }
}

#[tokio::test]
async fn write_waits_for_a_reader_that_blocks_while_the_node_goes_on() {
    let site = Site::of(1);
    let node = site.start(1);
    node.write(append("a")).await.unwrap();
    let ((release, released), (begin, begun)) = (mpsc::channel(), tokio::sync::oneshot::channel());
    let (reader, runtime) = (node.reader(), tokio::runtime::Handle::current());
    let read = tokio::task::spawn_blocking(move || {
        runtime.block_on(reader.read_with(|store| {
            begin.send(()).unwrap();
            released.recv().unwrap();
            store.values["k"].clone()
        }))
    });
    begun.await.unwrap();
    let meanwhile = async {
        while node.status().await.unwrap().raft.is_some_and(|it| it.persisted == it.applied) {}
        release.send(()).unwrap();
    };
    assert_eq!(tokio::join!(node.write(append("b")), meanwhile).0, Ok(Reply::Length(2)));
    assert_eq!(read.await.unwrap(), Ok("a".into()));
}

/// This runtime has one thread, which the loop would keep for ever.
#[tokio::test]
async fn loop_of_local_reads_lets_other_tasks_run() {
    let site = Site::of(1);
    let node = site.start(1);
    let reader = node.reader();
    reader.read_with(|_| ()).await.unwrap();
    tokio::spawn(async move { node.write(append("a")).await });
    while reader.read_local_with(Freshness::Any, |store| store.values.is_empty()).await.unwrap() {}
}

#[tokio::test]
async fn state_that_is_saved_in_parts_reaches_a_restart_a_backup_and_a_new_member() {
    let (site, other) = (Site::of(1), Site::of(1));
    let first = site.start(1);
    for number in 0..40 {
        first.write(Command::Append(number.to_string(), number.to_string().repeat(40_000))).await.unwrap();
    }
    let expected = first.inspect(|store| store.values.clone()).await.unwrap();
    restore(Cursor::new(first.backup(Vec::new()).await.unwrap()), &other.files(1), 1, other.address(1))
        .unwrap();
    first.shutdown().await.unwrap();
    let nodes = [site.start(1), site.start(2), other.start(1)];
    nodes[0].add_learner(2, site.address(2)).await.unwrap();
    for node in nodes.each_ref() {
        assert_eq!(node.reader().read_with(|store| store.values == expected).await, Ok(true));
    }
}
