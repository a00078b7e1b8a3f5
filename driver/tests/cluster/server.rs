//! Tests nodes that are embedded in the test process through [`Server`], [`Running`] and [`Handle`].

use std::pin::Pin;
use std::sync::mpsc::channel;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use quorate::kv::KvStore;
use quorate::redis::resp::Value;
use quorate_driver::fleet::Place;
use quorate_driver::{CallError, Handle, Running, Server, ServerError};

use crate::support::{Alone, ELECTION_TIMEOUT, PATIENCE, places};

pub fn named(settings: &mut quorate_driver::Settings) {
    settings.cluster_name = Some("test".into());
}

fn server(place: &Place, members: &str) -> Server<KvStore> {
    let server = Server::new(place.id, &place.directory, members).set(crate::server::named);
    server.log(|_| ()).set(|settings| {
        settings.segment_bytes = 1 << 20;
        settings.election_timeout = ELECTION_TIMEOUT;
        settings.request_timeout = PATIENCE;
    })
}

pub(crate) fn members(places: &[Place]) -> String {
    let member = |place: &Place| format!("{}={}/{}", place.id, place.peer, place.client);
    places.iter().map(member).collect::<Vec<_>>().join(",")
}

fn call(handle: &Handle, command: &str) -> Result<Value, CallError> {
    handle.call(&command.split(' ').collect::<Vec<_>>()).wait()
}

#[test]
fn embedded_cluster_keeps_serving_after_its_leader_stops() {
    let Some(directory) = Alone::enter() else { return };
    let places = places(directory.path(), 3);
    let members = members(&places);
    let mut nodes: Vec<Running> =
        places.iter().map(|place| server(place, &members).start().unwrap()).collect();
    for (node, visits) in nodes.iter().zip(1..) {
        assert_eq!(call(&node.handle(), "INCR visits"), Ok(Value::Integer(visits)));
    }
    let leads = |node: &Running| {
        let facts = node.handle().status().wait().unwrap();
        facts.node.raft.is_some_and(|raft| raft.role == quorate::raft::Role::Leader)
    };
    let leader = nodes.iter().position(leads).expect("somebody leads");
    let leader = nodes.remove(leader);
    let handle = leader.handle();
    // Start many calls without waiting, so that they are at different stages of processing when the leader
    // stops.
    let calls = |_| nodes[0].handle().call(&["INCR", "during"]);
    let during: Vec<_> = (0..500).map(calls).collect();
    leader.stop(PATIENCE).unwrap();
    let replies: Result<Vec<_>, _> = during.into_iter().map(|call| call.wait()).collect();
    assert_eq!(replies.map(|replies| replies.len()), Ok(500));
    assert_eq!(call(&nodes[1].handle(), "GET during"), Ok(Value::from("500")));
    assert_eq!(call(&handle, "INCR visits"), Err(CallError::NotDone("the node has ended".into())));
    assert_eq!(call(&nodes[0].handle(), "INCR visits"), Ok(Value::Integer(4)));
    assert_eq!(call(&nodes[1].handle(), "GET visits"), Ok(Value::from("4")));
    nodes.into_iter().for_each(|node| node.stop(PATIENCE).unwrap());
}

#[test]
fn embedded_node_locks_its_directory_and_can_restart_from_it() {
    let Some(directory) = Alone::enter() else { return };
    let places = places(directory.path(), 1);
    let members = members(&places);
    let node = server(&places[0], &members).start().unwrap();
    assert_eq!(call(&node.handle(), "SET greeting hello"), Ok(Value::from(())));

    // Try to start a second node on other ports but with the same data directory.
    let free = crate::support::places(directory.path(), 1).remove(0);
    let second = server(&places[0], &members).set(|settings| {
        settings.listen_client = Some(free.client);
        settings.listen_peer = Some(free.peer);
    });
    match second.start() {
        Err(ServerError::Setting(text)) => assert!(text.contains("data-dir"), "{text}"),
        other => panic!("{other:?}"),
    }
    node.stop(PATIENCE).unwrap();

    let node = server(&places[0], &members).start().unwrap();
    assert_eq!(call(&node.handle(), "GET greeting"), Ok(Value::from("hello")));
    node.stop(PATIENCE).unwrap();
}

#[test]
fn call_errors_distinguish_unexecuted_commands_from_failed_commands() {
    let Some(directory) = Alone::enter() else { return };
    let places = places(directory.path(), 1);
    let (line, lines) = channel();
    let server = server(&places[0], &members(&places)).log(move |note| drop(line.send(note.0.to_string())));
    let node = server.start().unwrap();
    let handle = node.handle();
    assert!(
        matches!(call(&handle, "NONSENSE"), Err(CallError::NotDone(text)) if text.contains("unknown command"))
    );
    assert!(matches!(call(&handle, "GET"), Err(CallError::NotDone(text)) if text.contains("arguments")));
    assert_eq!(call(&handle, "SET word hello"), Ok(Value::from(())));
    assert!(
        matches!(call(&handle, "INCR word"), Err(CallError::Refused(text)) if text.contains("not an integer"))
    );
    node.stop(PATIENCE).unwrap();
    assert!(lines.into_iter().any(|line| line.contains("leader is node 1")));
}

#[test]
fn server_start_names_an_invalid_setting_before_creating_any_file() {
    let Some(directory) = Alone::enter() else { return };
    let data = directory.path().join("data");
    let said = |server: Server<KvStore>| match server.start() {
        Err(error @ ServerError::Setting(_)) => error.to_string(),
        other => panic!("{other:?}"),
    };
    let members = "1=127.0.0.1:7299/127.0.0.1:7199";
    let server = |id, members: &str| Server::<KvStore>::new(id, &data, members).set(crate::server::named);
    assert!(said(server(1, "one")).starts_with("members:"));
    assert!(said(server(0, members)).starts_with("id:"));
    assert!(
        said(server(1, members).set(|settings| settings.heartbeat = Duration::ZERO)).starts_with("heartbeat")
    );
    assert!(said(server(2, members)).starts_with("listen-"));
    assert!(!data.exists());
}

#[test]
fn each_server_start_in_one_process_gets_a_new_run_id() {
    let Some(directory) = Alone::enter() else { return };
    let places = places(directory.path(), 1);
    let run_id = |_| {
        let node = server(&places[0], &members(&places)).start().unwrap();
        let client = redis::Client::open(format!("redis://{}", places[0].client)).unwrap();
        let info: redis::InfoDict = redis::cmd("INFO").query(&mut client.get_connection().unwrap()).unwrap();
        node.stop(PATIENCE).unwrap();
        info.get::<String>("run_id").unwrap()
    };
    assert_eq!((0..8).map(run_id).collect::<std::collections::BTreeSet<_>>().len(), 8);
}

#[test]
fn next_role_reports_role_changes_and_fails_when_the_node_stops() {
    let Some(directory) = Alone::enter() else { return };
    let places = places(directory.path(), 1);
    let node = server(&places[0], &members(&places)).start().unwrap();
    let handle = node.handle();
    let mut known = handle.next_role(None).wait().unwrap();
    while known.role != quorate::raft::Role::Leader {
        known = handle.next_role(Some(known)).wait().unwrap();
    }
    let mut next = handle.next_role(Some(known));
    let mut poll = || Pin::new(&mut next).poll(&mut Context::from_waker(Waker::noop()));
    call(&handle, "SET k v").unwrap();
    assert_eq!(poll(), Poll::Pending);
    node.stop(PATIENCE).unwrap();
    assert_eq!(poll(), Poll::Ready(Err(CallError::NotDone("the node has ended".into()))));
}
