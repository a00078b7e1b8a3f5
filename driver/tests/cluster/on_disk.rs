//! Tests an embedded node whose state keeps itself on disk.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use quorate::app::{pack_read, pack_write};
use quorate::gateway::{Commands, Service};
use quorate::kv::CommandInfo;
use quorate::redis::resp::{Value, write};
use quorate::replica::{Context, Durable, Export, Import, NoRestorer, StateError, StateMachine};
use quorate_driver::Server;
use quorate_driver::blocking_client::BlockingConnection;
use quorate_driver::fleet::Place;

use crate::server::members;
use crate::support::{Alone, ELECTION_TIMEOUT, PATIENCE, ask, places, poll};

#[derive(Clone, Default)]
struct Content {
    count: i64,
    records: BTreeMap<u64, Vec<u8>>,
}

/// A counter of which only `synced` outlives a node.
#[derive(Default)]
struct Counter {
    content: Content,
    synced: Arc<Mutex<Content>>,
    /// The number of commands since the counter was opened.
    applied: i64,
}

impl Service for Counter {
    type Machine = Self;

    fn commands() -> &'static Commands {
        const ROWS: &[CommandInfo] =
            &[CommandInfo::write("COUNT", 1, pack_write), CommandInfo::read("APPLIED", 1, pack_read)];
        const COMMANDS: Commands = Commands::new(ROWS);
        &COMMANDS
    }
}

impl StateMachine for Counter {
    type View = Vec<u8>;
    type Restorer = NoRestorer<Self>;

    fn empty(_: u128) -> Self {
        Self::default()
    }

    fn apply(&mut self, _: Context, _: &[u8], out: &mut Vec<u8>) {
        (self.content.count, self.applied) = (self.content.count + 1, self.applied + 1);
        write::integer(out, self.content.count);
    }

    fn query(&self, _: Context, _: &[u8], out: &mut Vec<u8>) {
        write::integer(out, self.applied);
    }

    fn view(&self) -> Vec<u8> {
        Vec::new()
    }

    fn restorer() -> NoRestorer<Self> {
        NoRestorer::default()
    }

    fn digest(&self) -> u128 {
        self.content.count as u128
    }
}

impl Durable for Counter {
    fn records(&self) -> Result<Vec<(u64, Vec<u8>)>, StateError> {
        Ok(self.content.records.clone().into_iter().collect())
    }

    fn begin(&mut self) -> Result<(), StateError> {
        Ok(())
    }

    fn commit(&mut self, records: &[(u64, Option<Vec<u8>>)]) -> Result<(), StateError> {
        for (key, value) in records {
            self.content.records.remove(key);
            self.content.records.extend(value.clone().map(|value| (*key, value)));
        }
        Ok(())
    }

    fn sync(&mut self) -> Result<(), StateError> {
        *self.synced.lock().unwrap() = self.content.clone();
        Ok(())
    }

    fn export(&self) -> Result<Export, StateError> {
        assert_eq!(std::thread::current().name(), Some("state"), "a slow export would stall the node");
        Ok(Box::new([Ok(self.content.count.to_le_bytes().into())].into_iter()))
    }

    fn import(&mut self, step: Import<'_>) -> Result<(), StateError> {
        if let Import::Chunk(bytes) = step {
            self.content.count = i64::from_le_bytes(bytes.try_into()?);
        }
        Ok(())
    }
}

fn server(places: &[Place], at: usize, synced: &Arc<Mutex<Content>>) -> Server<Counter> {
    let state = Counter { content: synced.lock().unwrap().clone(), synced: Arc::clone(synced), applied: 0 };
    let server = Server::<Counter>::new(places[at].id, &places[at].directory, &members(places))
        .set(crate::server::named);
    server
        .log(|_| ())
        .with_state(state)
        .set(|it| (it.segment_bytes, it.request_timeout) = (1 << 20, PATIENCE))
}

#[test]
fn embedded_node_goes_on_from_the_position_of_its_database() {
    let Some(directory) = Alone::enter() else { return };
    let (places, synced) = (places(directory.path(), 1), Arc::<Mutex<Content>>::default());
    for before in [0, 100] {
        let node = server(&places, 0, &synced).start().unwrap();
        let counts: Vec<_> = (0..100).map(|_| node.handle().call(&["COUNT"])).collect();
        for (call, count) in counts.into_iter().zip(before + 1..) {
            assert_eq!(call.wait(), Ok(Value::Integer(count)));
        }
        assert_eq!(node.handle().call(&["APPLIED"]).wait(), Ok(Value::Integer(100)));
        node.stop(PATIENCE).unwrap();
    }
}

#[test]
fn database_is_exported_for_a_backup_on_its_own_thread() {
    let Some(directory) = Alone::enter() else { return };
    let places = places(directory.path(), 1);
    let node = server(&places, 0, &Arc::default()).start().unwrap();
    node.handle().call(&["COUNT"]).wait().unwrap();
    let mut connection = BlockingConnection::connect(&places[0].client, Instant::now() + PATIENCE).unwrap();
    for count in 2..20 {
        assert_eq!(ask(&mut connection, &["COUNT"]), Value::Integer(count));
        let opened = format!("{:?}", ask(&mut connection, &["SNAPSHOT", "OPEN"]));
        assert!(opened.contains(&format!("{:?}", Value::from(format!("{count:032x}").as_str()))), "{opened}");
    }
    node.stop(PATIENCE).unwrap();
}

#[test]
fn node_whose_database_has_lost_its_log_repairs_itself() {
    let Some(directory) = Alone::enter() else { return };
    let (places, synced) = (places(directory.path(), 3), <[Arc<Mutex<Content>>; 3]>::default());
    let start = |at| {
        let server = server(&places, at, &synced[at]);
        server.set(|it| (it.self_repair, it.election_timeout) = (true, ELECTION_TIMEOUT)).start().unwrap()
    };
    let [first, second, lost] = [0, 1, 2].map(start);
    assert_eq!(lost.handle().call(&["COUNT"]).wait(), Ok(Value::Integer(1)));
    lost.handle().call(&["APPLIED"]).wait().unwrap();
    lost.stop(PATIENCE).unwrap();
    assert_eq!(first.handle().call(&["COUNT"]).wait(), Ok(Value::Integer(2)));
    std::fs::remove_dir_all(&places[2].directory).unwrap();
    synced[2].lock().unwrap().count = -100;
    let repaired = start(2);
    poll(|| (synced[2].lock().unwrap().count == 2).then_some(())).expect("it imports the leader's database");
    for node in [repaired, second, first] {
        node.stop(PATIENCE).unwrap();
    }
}
