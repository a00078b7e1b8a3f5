//! Checks that `check_database` accepts a correct database and names the rule that a flawed one breaks. Also runs
//! the correct database in the test cluster.

use std::collections::BTreeMap;
use std::panic::catch_unwind;
use std::sync::{Arc, Mutex};

use super::super::Cluster;
use super::*;
use crate::raft::NodeId;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node::testing) enum Flaw {
    None,
    NoneWithReader,
    /// The export ends with 3 MiB of padding, and cannot be imported.
    NoneWithLongExport,
    WritesOutsideTheTransaction,
    KeepsDeletedRecords,
    NeverSyncs,
    CountsCommandsOfTheBatch,
    ExportsLaterCommits,
    AddsAnImportToItsData,
    ImportForgetsASetting,
    ImportForgetsTheLevel,
    ReaderSeesTheTransaction,
}

#[derive(Clone, Default, PartialEq)]
pub(in crate::node::testing) struct Content {
    pub(in crate::node::testing) sum: u64,
    pub(in crate::node::testing) level: u64,
    records: Records,
}

/// A database that adds numbers. Only `synced` outlives it.
pub(in crate::node::testing) struct Adder {
    flaw: Flaw,
    content: Arc<Mutex<Content>>,
    synced: Arc<Mutex<Content>>,
    in_batch: u64,
    /// Stands for a setting of the connection.
    factor: u64,
}

impl Adder {
    pub(in crate::node::testing) fn open(flaw: Flaw, synced: &Arc<Mutex<Content>>) -> Self {
        let content = Arc::new(Mutex::new(synced.lock().unwrap().clone()));
        Self { flaw, content, synced: Arc::clone(synced), in_batch: 0, factor: 1 }
    }
}

/// Returns the function that opens the database with a number.
fn adders(flaw: Flaw) -> impl FnMut(u64) -> Adder {
    let mut files = BTreeMap::<u64, Arc<Mutex<Content>>>::new();
    move |number| Adder::open(flaw, files.entry(number).or_default())
}

impl Database for Adder {
    type Command = u64;
    type Query = ();
    type Reply = u64;

    const LEVEL: u64 = 2;

    fn raised(&mut self, level: u64) -> Result<(), StateError> {
        self.content.lock().unwrap().level = level;
        Ok(())
    }

    fn digest(&self) -> u128 {
        let content = self.content.lock().unwrap();
        u128::from(content.level) << 64 | u128::from(content.sum)
    }

    fn reader(&self) -> Result<Option<Reader<(), u64>>, StateError> {
        let (content, sum) = (Arc::clone(&self.content), self.content.lock().unwrap().sum);
        Ok(match self.flaw {
            Flaw::ReaderSeesTheTransaction => Some(Box::new(move |_, ()| Ok(content.lock().unwrap().sum))),
            Flaw::NoneWithReader => Some(Box::new(move |_, ()| Ok(sum))),
            _ => None,
        })
    }

    fn apply(&mut self, context: Context, number: u64) -> Result<u64, StateError> {
        self.content.lock().unwrap().sum += number * self.factor;
        self.in_batch += 1;
        match self.flaw {
            Flaw::WritesOutsideTheTransaction => self.synced.lock().unwrap().sum += number,
            Flaw::CountsCommandsOfTheBatch => return Ok(self.in_batch),
            _ => {}
        }
        Database::query(self, context, ())
    }

    fn query(&self, _: Context, (): ()) -> Result<u64, StateError> {
        Ok(self.content.lock().unwrap().sum)
    }
}

impl Durable for Adder {
    fn records(&self) -> Result<Vec<(u64, Vec<u8>)>, StateError> {
        Ok(self.content.lock().unwrap().records.clone().into_iter().collect())
    }

    fn begin(&mut self) -> Result<(), StateError> {
        self.in_batch = 0;
        Ok(())
    }

    fn commit(&mut self, changes: &[(u64, Option<Vec<u8>>)]) -> Result<(), StateError> {
        let records = &mut self.content.lock().unwrap().records;
        for (key, value) in changes {
            if self.flaw != Flaw::KeepsDeletedRecords {
                records.remove(key);
            }
            records.extend(value.clone().map(|value| (*key, value)));
        }
        Ok(())
    }

    fn sync(&mut self) -> Result<(), StateError> {
        if self.flaw != Flaw::NeverSyncs {
            *self.synced.lock().unwrap() = self.content.lock().unwrap().clone();
        }
        Ok(())
    }

    fn export(&self) -> Result<Export, StateError> {
        let content = match self.flaw {
            Flaw::ExportsLaterCommits => Arc::clone(&self.content),
            _ => Arc::new(Mutex::new(self.content.lock().unwrap().clone())),
        };
        let padding = (0..self.export_len().unwrap_or(0) >> 20).map(|_| Ok(vec![0; 1 << 20]));
        let data = std::iter::once_with(move || {
            let content = content.lock().unwrap();
            Ok([content.sum, content.level].map(u64::to_le_bytes).concat())
        });
        Ok(Box::new(data.chain(padding)))
    }

    fn export_len(&self) -> Option<u64> {
        (self.flaw == Flaw::NoneWithLongExport).then_some(3 << 20)
    }

    fn import(&mut self, step: Import<'_>) -> Result<(), StateError> {
        let Content { sum, level, .. } = &mut *self.content.lock().unwrap();
        match step {
            Import::Begin if self.flaw != Flaw::AddsAnImportToItsData => *sum = 0,
            Import::Chunk(bytes) => {
                *sum += u64::from_le_bytes(bytes[..8].try_into()?);
                if self.flaw != Flaw::ImportForgetsTheLevel {
                    *level = u64::from_le_bytes(bytes[8..].try_into()?);
                }
            }
            Import::End if self.flaw == Flaw::ImportForgetsASetting => self.factor = 0,
            Import::Begin | Import::End => {}
        }
        Ok(())
    }
}

fn check(flaw: Flaw) {
    check_database(adders(flaw), |rng| 1 + rng.below(100), &[()]);
}

#[test]
fn check_accepts_a_correct_database() {
    check(Flaw::None);
    check(Flaw::NoneWithReader);
}

#[test]
fn check_names_the_rule_that_a_flawed_database_breaks() {
    for (flaw, rule) in [
        (Flaw::WritesOutsideTheTransaction, "the data does not belong to the records"),
        (Flaw::KeepsDeletedRecords, "None deletes it"),
        (Flaw::NeverSyncs, "a sync must make it durable"),
        (Flaw::CountsCommandsOfTheBatch, "two databases reply differently"),
        (Flaw::ExportsLaterCommits, "an import does not give the exported data"),
        (Flaw::AddsAnImportToItsData, "an import does not give the exported data"),
        (Flaw::ImportForgetsASetting, "the target of an import"),
        (Flaw::ImportForgetsTheLevel, "digest() differs"),
        (Flaw::ReaderSeesTheTransaction, "nothing of an open transaction"),
        (Flaw::ReaderSeesTheTransaction, "the query null gives"),
    ] {
        let alarm = catch_unwind(|| check(flaw)).expect_err("an alarm");
        let alarm = alarm
            .downcast_ref::<String>()
            .map(String::as_str)
            .or(alarm.downcast_ref().copied())
            .expect("a text");
        assert!(alarm.contains(rule), "{flaw:?}: {alarm}");
    }
}

fn cluster() -> Cluster<OnDisk<Adder>> {
    let mut open = adders(Flaw::None);
    let shorten_log = |config: &mut crate::node::Config| {
        (config.snapshot_log_bytes, config.raft.trailing_bytes) = (Some(1 << 10), 0);
    };
    Cluster::on_disk(3, shorten_log, move |id| open(id.0).into())
}

#[test]
fn write_to_a_database_runs_once_despite_a_lost_reply_and_a_crash_of_all_nodes() {
    let mut cluster = cluster();
    (1..=50).for_each(|sum| assert_eq!(cluster.write(1), Ok(sum)));
    let ticket = cluster.begin_write(7);
    cluster.lose_next_reply();
    // These writes make the databases sync, so that the log is not applied again.
    (0..20).for_each(|_| drop(cluster.via(NodeId(2)).write(0)));
    cluster.ids().for_each(|id| cluster.crash(id));
    cluster.ids().for_each(|id| cluster.start(id));
    assert_eq!((cluster.finish(ticket), cluster.read(())), (Ok(57), Ok(57)));
}

#[test]
fn random_faults_raise_no_false_alarms_for_a_database() {
    for seed in 0..crate::effort::seed_count(1, 4) {
        let mut rng = Rng::new(seed);
        let moves: Vec<u8> = (0..1_000).map(|_| rng.next_u64() as u8).collect();
        cluster().play(&moves, &[1, 20, 300], &[()]);
    }
}
