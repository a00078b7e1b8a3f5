//! Tests of a replica whose state is on disk. The tests play the node, which runs the jobs.
//!
//! | file | content |
//! | --- | --- |
//! | `database.rs` | makes `Tape` a database that records its calls, and fails on demand |
//! | `batches.rs` | when a batch is due, what it does, and how it fails |
//! | `readers.rs` | queries beside the batches |
//! | `copies.rs` | exports and imports |
//! | `start.rs` | whether a database fits the log, and the database of a stopped node |

mod batches;
mod copies;
pub(crate) mod database;
mod readers;
mod start;

use self::database::{Disk, Readers, calls, disk};
use super::cluster::{config, reply, write};
use super::solo::{File, START, Solo, file, founded, local, refused};
use crate::raft::{DiskId, NodeId, Recovered};
use crate::replica::testing::Tape;
use crate::replica::{Batch, Config, Event, Handed, Home, Outcome, Refused, Replica, Request};

const HOME: Home = Home { cluster: 9, node: NodeId(1), disk: DiskId(1) };

/// Hands over the database as of its last commit.
fn handed() -> Handed<Tape> {
    let mut handed = Handed::new(database::open());
    handed.read_records().unwrap();
    handed
}

/// Starts a replica with a new database.
fn started(config: Config, log: Recovered, readers: Readers) -> Solo {
    disk(|it| *it = Disk::new(readers));
    Solo::of(Replica::with_database(config, log, None, (handed(), HOME), START).unwrap())
}

/// Returns the only voter of a cluster, which has applied its log.
fn leader_with(config: Config, readers: Readers) -> Solo {
    let mut node = started(config, founded(&[1], &[]), readers);
    node.pass(2 * node.config.raft.election_timeout);
    node.sync();
    node.sync();
    node.run_batch();
    node
}

fn leader() -> Solo {
    leader_with(config(1), Readers::None)
}

/// Returns a follower that has applied the two founding entries.
fn follower() -> Solo {
    let mut node = started(config(1), founded(&[1, 2, 3], &[]), Readers::None);
    node.follow(&[]);
    node.run_batch();
    node
}

impl Solo {
    /// Runs a step, and then takes the next batch as a node does.
    fn begin(&mut self) -> Option<Box<Batch<Tape>>> {
        self.tell([]);
        self.next_batch(Some(1_000))
    }

    /// Runs `batch`, hands it back, and returns the calls that the database has had.
    fn finish(&mut self, mut batch: Box<Batch<Tape>>) -> String {
        batch.run();
        assert!(batch.take_failure().is_none());
        self.batch_done(batch);
        self.tell([]);
        calls()
    }

    /// Runs the next batch, if one is due.
    fn run_batch(&mut self) -> Option<String> {
        self.begin().map(|batch| self.finish(batch))
    }

    /// Commits and applies a write at the leader, and returns its outcome.
    fn commit(&mut self, request: Request) -> Outcome {
        self.send(request);
        self.sync();
        self.run_batch();
        self.ends().pop().expect("the write has ended").1
    }
}
