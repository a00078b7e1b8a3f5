//! Tests an embedded node whose state keeps itself on disk.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use quorate::app::{pack_read, pack_write};
use quorate::codec::resp::{Value, write};
use quorate::gateway::{Commands, Service};
use quorate::kv::CommandInfo;
use quorate::replica::{Context, Durable, Export, Import, NoRestorer, StateError, StateMachine};
use quorate_driver::{Server, ServerError};

use crate::server::members;
use crate::support::{Alone, PATIENCE, places};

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
        Ok(Box::new([Ok(self.content.count.to_le_bytes().into())].into_iter()))
    }

    fn import(&mut self, step: Import<'_>) -> Result<(), StateError> {
        if let Import::Chunk(bytes) = step {
            self.content.count = i64::from_le_bytes(bytes.try_into()?);
        }
        Ok(())
    }
}

#[test]
fn embedded_node_goes_on_from_the_position_of_its_database() {
    let Some(directory) = Alone::enter() else { return };
    let (places, synced) = (places(directory.path(), 1), Arc::<Mutex<Content>>::default());
    let server = || {
        let state =
            Counter { content: synced.lock().unwrap().clone(), synced: Arc::clone(&synced), applied: 0 };
        let server = Server::<Counter>::new(places[0].id, &places[0].directory, &members(&places));
        server
            .log(|_| ())
            .with_state(state)
            .set(|it| (it.segment_bytes, it.request_timeout) = (1 << 20, PATIENCE))
    };
    let repairing = server().set(|it| it.self_repair = true).start();
    assert!(matches!(repairing, Err(ServerError::Setting(text)) if text.contains("self-repair")));
    for before in [0, 100] {
        let node = server().start().unwrap();
        let counts: Vec<_> = (0..100).map(|_| node.handle().call(&["COUNT"])).collect();
        for (call, count) in counts.into_iter().zip(before + 1..) {
            assert_eq!(call.wait(), Ok(Value::Integer(count)));
        }
        assert_eq!(node.handle().call(&["APPLIED"]).wait(), Ok(Value::Integer(100)));
        node.stop(PATIENCE).unwrap();
    }
}
