//! A kit for testing code against the Raft core, entirely in memory. The kit needs no Cargo feature, threads or
//! real clock.
//!
//! * [`One`] (`one.rs`) is a single node, and the test plays its peers.
//! * [`Cluster`] (`cluster.rs`) has several nodes, and the test controls the network and the disks.
//! * `Disk` (`disk.rs`) is the in-memory disk of such a node.
//! * [`fuzz_messages`] (`fuzz.rs`) turns arbitrary bytes into events for one node.
//!
//! ```
//! use quorate_core::raft::{Message, Role, testing::One};
//!
//! let mut one = One::leader_of(3);
//! one.receive(2, Message::Heartbeat { term: 2, round: 1, commit: 0 });
//! assert_eq!(one.role(), Role::Follower);
//! ```
//!
//! [`One::of`] takes the voters, the learners, the current term, and the terms of the entries that follow the founding
//! entry. So this follower has entries 2 and 3, both from term 1. The leader of term 2 then replaces entry 3:
//!
//! ```
//! use quorate_core::raft::testing::{One, append, sent};
//! use quorate_core::raft::{LogId, Message, NodeId};
//!
//! let mut one = One::of(&[1, 2, 3], &[], 1, &[1, 1]);
//! one.receive(2, append(2, LogId::new(1, 2), &[2], 1));
//! assert_eq!(one.raft.status().last, LogId::new(2, 3));
//! assert_eq!(sent(&one.sync()), [(NodeId(2), Message::AppendAccepted { term: 2, matched: 3 })]);
//! ```
//!
//! In this cluster, node 3 starts after the leader has dropped its log, so it must get a snapshot:
//!
//! ```
//! use quorate_core::raft::testing::{Cluster, configuration};
//! use quorate_core::raft::{Config, NodeId};
//!
//! let keeps_no_log = |id| Config { trailing_bytes: 0, ..Config::new(id, 1) };
//! let mut cluster = Cluster::new(&configuration(&[1, 2, 3], &[]), keeps_no_log);
//! cluster.start(NodeId(1));
//! cluster.start(NodeId(2));
//! cluster.run_for(2_000_000);
//!
//! let leader = cluster.leader().unwrap();
//! cluster.propose(leader, "hello");
//! cluster.settle();
//! cluster.take_snapshot(leader);
//! cluster.settle();
//!
//! cluster.start(NodeId(3));
//! cluster.run_for(2_000_000);
//! assert_eq!(cluster.raft(NodeId(3)).status().snapshot.unwrap().last.index, 3);
//! ```

pub(super) mod cluster;
mod disk;
pub(crate) mod fuzz;
mod one;

pub use cluster::{Cluster, Flight};
pub use disk::Disk;
pub use fuzz::fuzz_messages;
pub use one::One;

use alloc::vec::Vec;

use super::{
    Action, Configuration, DiskId, Entries, Entry, EntryKind, LogId, LogIndex, Member, Message, NodeId,
    Stamp, Term,
};

/// The simulated wall clock at monotonic time 0, in milliseconds.
pub(super) const WALL: u64 = 1_000_000;

/// Returns a test member with empty addresses, whose disk id equals `id`.
pub fn member(id: u64) -> Member {
    Member { disk: DiskId(id.into()), peer_address: "".into(), client_address: "".into() }
}

/// Returns a configuration of test [members](member) with the given voters and learners.
pub fn configuration(voters: &[u64], learners: &[u64]) -> Configuration {
    let members = voters.iter().chain(learners).map(|&id| (NodeId(id), member(id)));
    let mut configuration = Configuration::of_voters(members.collect());
    configuration.voters = voters.iter().map(|&id| NodeId(id)).collect();
    configuration
}

pub(super) fn entry(index: LogIndex, term: Term) -> Entry {
    Entry {
        id: LogId::new(term, index),
        kind: EntryKind::Command,
        stamp: Stamp::default(),
        data: "12345678".into(),
    }
}

/// Returns one command entry for each of `terms`, with consecutive indexes starting at `first`.
pub fn entries(first: LogIndex, terms: &[Term]) -> Entries {
    terms.iter().zip(first..).map(|(&term, index)| entry(index, term)).collect()
}

/// Returns an append message from the leader of `term`, with one command entry for each of `terms`.
pub fn append(term: Term, previous: LogId, terms: &[Term], commit: LogIndex) -> Message {
    Message::Append { term, previous, entries: entries(previous.index + 1, terms), commit }
}

/// Returns the messages that `actions` send, each with its receiver.
pub fn sent(actions: &[Action]) -> Vec<(NodeId, Message)> {
    let message = |action: &Action| match action {
        Action::Send { to, message } => Some((*to, message.clone())),
        _ => None,
    };
    actions.iter().filter_map(message).collect()
}
