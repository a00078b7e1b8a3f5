//! A database of two counters, which loses what it has not synced when its node crashes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use quorate_core::Context;
use quorate_core::node::testing::Scenario;
use quorate_core::replica::{Durable, Export, Import, StateError};
use quorate_core::typed::{Database, OnDisk};

use crate::{finds, passes};

#[derive(Clone, Copy, PartialEq)]
enum Mistake {
    None,
    ExportLacksACounter,
    CounterOnlyInMemory,
    ImportAddsToOldData,
}

#[derive(Default, Clone)]
struct Content {
    counters: [u8; 2],
    records: BTreeMap<u64, Vec<u8>>,
}

struct Counters {
    mistake: Mistake,
    content: Content,
    file: Arc<Mutex<Content>>,
}

impl Database for Counters {
    type Command = usize;
    type Query = ();
    type Reply = Option<[u8; 2]>;

    fn apply(&mut self, _: Context, which: usize) -> Result<Self::Reply, StateError> {
        self.content.counters[which] = self.content.counters[which].wrapping_add(1);
        Ok(None)
    }

    fn query(&self, _: Context, (): ()) -> Result<Self::Reply, StateError> {
        Ok(Some(self.content.counters))
    }
}

impl Durable for Counters {
    fn records(&self) -> Result<Vec<(u64, Vec<u8>)>, StateError> {
        Ok(self.content.records.clone().into_iter().collect())
    }

    fn begin(&mut self) -> Result<(), StateError> {
        Ok(())
    }

    fn commit(&mut self, changes: &[(u64, Option<Vec<u8>>)]) -> Result<(), StateError> {
        for (key, value) in changes {
            self.content.records.remove(key);
            self.content.records.extend(value.clone().map(|it| (*key, it)));
        }
        Ok(())
    }

    fn sync(&mut self) -> Result<(), StateError> {
        let mut file = self.file.lock().unwrap();
        *file = self.content.clone();
        file.counters[1] *= u8::from(self.mistake != Mistake::CounterOnlyInMemory);
        Ok(())
    }

    fn export(&self) -> Result<Export, StateError> {
        let [first, second] = self.content.counters;
        let chunk = vec![first, second * u8::from(self.mistake != Mistake::ExportLacksACounter)];
        Ok(Box::new([Ok(chunk)].into_iter()))
    }

    fn import(&mut self, step: Import<'_>) -> Result<(), StateError> {
        if let Import::Chunk(bytes) = step {
            let old = self.content.counters[1] * u8::from(self.mistake == Mistake::ImportAddsToOldData);
            self.content.counters = [bytes[0], bytes[1].wrapping_add(old)];
        }
        Ok(())
    }
}

fn scenario(mistake: Mistake) -> Scenario<OnDisk<Counters>> {
    let open = move |file: &Arc<Mutex<Content>>| Counters {
        mistake,
        content: file.lock().unwrap().clone(),
        file: Arc::clone(file),
    };
    Scenario::on_disk(Arc::default, open).commands([0, 1]).queries([()])
}

#[test]
fn correct_database_passes_through_an_upgrade() {
    passes(scenario(Mistake::None).upgrading_from(scenario(Mistake::None)));
}

#[test]
fn invariant_sees_the_database() {
    finds(
        scenario(Mistake::None).invariant(|it, _| assert_ne!(it.content.counters, [2, 1])),
        "invariant",
        "[2, 1]",
    );
}

#[test]
fn export_that_lacks_a_table() {
    finds(scenario(Mistake::ExportLacksACounter), "determinism", "`reply[1]` is 1 and 0");
}

#[test]
fn counter_that_is_only_in_memory() {
    finds(scenario(Mistake::CounterOnlyInMemory), "determinism", "`reply[1]` is 1 and 0");
}

#[test]
fn import_that_keeps_old_data() {
    finds(scenario(Mistake::ImportAddsToOldData), "determinism", "an import must remove the old data");
}
