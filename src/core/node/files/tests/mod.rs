//! Tests of single transitions of a node's disk work, on a node whose disk is played by the test.
//!
//! | file | what it tests |
//! | --- | --- |
//! | `checkups` | what follows from the condition of a database |
//! | `databases` | the jobs of a state on disk, and their failures |
//! | `jobs` | what a driver learns about a job, and the node's answer to a job that fails |
//! | `reserve` | the free space that copies of a database need |
//! | `scrubs` | the pace of scrubs, and the replacement of damaged files |
//! | `space` | writes that wait or fail for lack of space, and the log that is kept for followers |
//! | `transfers` | sending and receiving snapshots |

mod checkups;
mod databases;
mod jobs;
mod reserve;
mod scrubs;
mod setup;
mod space;
mod transfers;

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};

use crate::internal::ReadClosure;
use crate::node::tests::lone::*;
use crate::node::{Event, Node};
use crate::raft::{LogId, NodeId, SnapshotId, SnapshotMeta};
use crate::replica::{self, Condition, Context, Refused, SharedDatabase, StateError, View};
use crate::storage::{DiskError, FileName};

/// The shared side of a database, whose condition the test sets. Its scrub never ends.
#[derive(Default)]
struct Database {
    condition: Mutex<Condition>,
    is_interrupted: AtomicBool,
}

impl SharedDatabase for Database {
    fn check(&self) -> Condition {
        self.condition.lock().unwrap().clone()
    }

    fn scrub(&self, from: u64) -> Option<u64> {
        Some(from + 1)
    }

    fn freeze(&self) -> Option<Box<dyn View>> {
        None
    }

    fn interrupt(&self) {
        self.is_interrupted.store(true, Relaxed);
    }

    fn keep(&self, _: ReadClosure) -> Box<dyn AsRef<[u8]> + Send + Sync> {
        Box::new([])
    }

    fn run(&self, _: Context, _: &[u8]) -> Result<(), StateError> {
        Ok(())
    }
}

fn add_database(lone: &mut Lone) -> Arc<Database> {
    let database = Arc::new(Database::default());
    lone.node.pretend_database(Some(database.clone()));
    database
}

/// Describes a snapshot of `len` bytes that ends at `index`, and that no disk has.
fn snapshot(index: u64, len: u64) -> SnapshotMeta {
    let id = SnapshotId { last: LogId::new(1, index), checksum: 1 };
    SnapshotMeta { id, len, stamp: Default::default(), configuration: Default::default() }
}

/// Saves a snapshot, and returns its id once the log has switched to it.
fn save(lone: &mut Lone) -> SnapshotId {
    lone.step(Event::TakeSnapshot);
    lone.settle();
    lone.node.status().raft.unwrap().snapshot.unwrap()
}

fn commit(only: &mut Lone, request: replica::Request) {
    only.ask(1, request);
    assert_eq!(only.settle().replies.len(), 1);
}

fn newest_segment(lone: &Lone) -> FileName {
    lone.disk.names().filter(|it| matches!(it, FileName::Segment(_))).last().unwrap()
}

/// Takes the log's spare segments away. The node asks for a new one at the end of its next step.
fn drop_spares(lone: &mut Lone) {
    for file in lone.disk.names() {
        if let FileName::Spare(number) = file {
            lone.node.member.as_mut().unwrap().log.drop_spare(number);
        }
    }
}

/// Returns whether the node has just told its replica to save a snapshot, and takes that back.
fn asks_for_snapshot(lone: &mut Lone) -> bool {
    lone.node.out.inbox.drain(..).any(|it| matches!(it, replica::Event::TakeSnapshot))
}
