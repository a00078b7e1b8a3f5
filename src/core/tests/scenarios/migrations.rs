//! A database whose next build renames a column, with or without a feature level.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use quorate_core::Context;
use quorate_core::internal::{Condition, Fingerprint, ReadClosure, Setup, SharedDatabase};
use quorate_core::node::testing::Scenario;
use quorate_core::raft::Version;
use quorate_core::replica::{Durable, Export, Import, Outcome, StateError, View};
use quorate_core::typed::{Database, OnDisk, encode_checked};
use serde::{Deserialize, Serialize};

use crate::{finds, passes};

#[derive(Default, Clone)]
struct Content {
    is_renamed: bool,
    rows: u8,
    records: BTreeMap<u64, Vec<u8>>,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Add,
    Rename,
}

/// The last commit, and the level from which the build renames the column.
struct Shared(Arc<Mutex<Content>>, Option<u64>);

struct Notes<const LEVEL: u64>(Arc<Shared>, Content);

impl<const LEVEL: u64> Database for Notes<LEVEL> {
    type Command = Command;
    type Query = ();
    type Reply = Option<u8>;

    const LEVEL: u64 = LEVEL;

    fn apply(&mut self, _: Context, command: Command) -> Result<Option<u8>, StateError> {
        let Self(shared, content) = self;
        match command {
            Command::Add if content.is_renamed && shared.1.is_none() => return Ok(None),
            Command::Add => content.rows = content.rows.wrapping_add(1),
            Command::Rename => content.is_renamed = true,
        }
        Ok(Some(content.rows))
    }

    fn query(&self, _: Context, (): ()) -> Result<Option<u8>, StateError> {
        assert!(self.1.is_renamed || self.0.1 != Some(0), "the query needs the new column");
        Ok(Some(self.1.rows))
    }
}

impl<const LEVEL: u64> Durable for Notes<LEVEL> {
    fn records(&self) -> Result<Vec<(u64, Vec<u8>)>, StateError> {
        Ok(self.1.records.clone().into_iter().collect())
    }

    fn begin(&mut self) -> Result<(), StateError> {
        Ok(())
    }

    fn commit(&mut self, changes: &[(u64, Option<Vec<u8>>)]) -> Result<(), StateError> {
        for (key, value) in changes {
            self.1.records.remove(key);
            self.1.records.extend(value.clone().map(|it| (*key, it)));
        }
        self.sync()
    }

    fn sync(&mut self) -> Result<(), StateError> {
        *self.0.0.lock().unwrap() = self.1.clone();
        Ok(())
    }

    fn export(&self) -> Result<Export, StateError> {
        Ok(Box::new([Ok(vec![self.1.is_renamed.into(), self.1.rows])].into_iter()))
    }

    fn import(&mut self, step: Import<'_>) -> Result<(), StateError> {
        if let Import::Chunk(bytes) = step {
            (self.1.is_renamed, self.1.rows) = (bytes[0] == 1, bytes[1]);
        }
        Ok(())
    }

    fn shared_database(&self) -> Option<Arc<dyn SharedDatabase>> {
        Some(self.0.clone())
    }
}

impl SharedDatabase for Shared {
    fn freeze(&self) -> Option<Box<dyn View>> {
        Some(Box::new(Fingerprint::of_content(self.0.lock().unwrap().rows.into(), 0)))
    }

    fn setup(&self) -> Option<&dyn Setup> {
        Some(self)
    }

    fn check(&self) -> Condition {
        Condition::default()
    }

    fn scrub(&self, _: u64) -> Option<u64> {
        None
    }

    fn interrupt(&self) {}

    fn keep(&self, _: ReadClosure) -> Box<dyn AsRef<[u8]> + Send + Sync> {
        unreachable!("a scenario reads with queries")
    }

    fn run(&self, _: Context, _: &[u8]) -> Result<(), StateError> {
        unreachable!("a scenario reads with queries")
    }
}

impl Setup for Shared {
    fn due(&self, version: Version) -> Result<Vec<usize>, String> {
        let is_due = self.1.is_some_and(|it| it <= version.machine) && !self.0.lock().unwrap().is_renamed;
        Ok(Vec::from_iter(is_due.then_some(0)))
    }

    fn command(&self, _: usize, _: Version) -> Option<Bytes> {
        encode_checked(&Command::Rename).ok()
    }

    fn failure(&self, _: usize, _: Outcome) -> Option<String> {
        None
    }
}

thread_local! {
    /// The `LEVEL` of each database that was opened, in order.
    static OPENED: RefCell<String> = const { RefCell::new(String::new()) };
}

fn scenario<const LEVEL: u64>(renames: bool) -> Scenario<OnDisk<Notes<LEVEL>>> {
    let open = move |file: &Arc<Mutex<Content>>| {
        OPENED.with_borrow_mut(|it| it.push_str(&LEVEL.to_string()));
        Notes(Arc::new(Shared(Arc::clone(file), renames.then_some(LEVEL))), file.lock().unwrap().clone())
    };
    Scenario::on_disk(Arc::default, open).commands([Command::Add]).queries([()])
}

#[test]
fn migration_that_breaks_the_old_build() {
    let upgrade = || scenario::<0>(true).upgrading_from(scenario::<0>(false));
    finds(upgrade(), "upgrade", "the old and the new build differ after the command \"Add\"");
    assert!(upgrade().seeds(0..6).find().is_some());
}

#[test]
fn migration_with_a_level_passes_and_runs() {
    let upgrade = || scenario::<1>(true).upgrading_from(scenario::<0>(false));
    passes(upgrade().at_end(|notes, _| assert!(notes.1.is_renamed)));
}

#[test]
fn nodes_go_out_back_and_out_again() {
    let script = "upgrade node 2\nroll back node 2\nfinish the upgrade\nroll back node 2\nrestart node 2";
    scenario::<1>(false).upgrading_from(scenario::<0>(false)).replay(script);
    let opened = OPENED.take();
    assert!(opened.starts_with(&["000", "1", "0", "111", "000", "111", "1", "000"].concat()), "{opened}");
}
