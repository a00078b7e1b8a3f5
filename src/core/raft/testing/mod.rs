//! A kit for tests of the core. It needs no feature, thread or clock.
//!
//! * [`One`] is a single core, and the test plays its peers.
//! * [`Cluster`] is several, and the test plays the network and the disks.
//! * [`fuzz_messages`] makes events for one core from arbitrary bytes.
//!
//! ```
//! use quorate_core::raft::{Message, Role, testing::One};
//!
//! let mut one = One::leader_of(3);
//! one.receive(2, Message::Heartbeat { term: 2, round: 1, commit: 0 });
//! assert_eq!(one.role(), Role::Follower);
//! ```

pub(super) mod cluster;
mod disk;
mod fuzz;
mod one;

pub use cluster::{Cluster, Flight};
pub use disk::Disk;
pub use fuzz::{Source, fuzz_messages};
pub use one::One;

use alloc::vec::Vec;

use super::{
    Action, Configuration, DiskId, Entries, Entry, EntryKind, LogId, LogIndex, Member, Message, NodeId,
    Stamp, Term,
};

/// The wall clock when the monotonic clock reads 0, in milliseconds.
pub(super) const WALL: u64 = 1_000_000;

/// A member without addresses, whose disk is named by its id.
pub fn member(id: u64) -> Member {
    Member { disk: DiskId(id.into()), peer_address: "".into(), client_address: "".into() }
}

/// A configuration of such [members](member).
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

/// Commands of these terms, from the index `first` on.
pub fn entries(first: LogIndex, terms: &[Term]) -> Entries {
    terms.iter().zip(first..).map(|(&term, index)| entry(index, term)).collect()
}

/// An append from the leader of `term`, with a command for each of `terms`.
pub fn append(term: Term, previous: LogId, terms: &[Term], commit: LogIndex) -> Message {
    Message::Append { term, previous, entries: entries(previous.index + 1, terms), commit }
}

/// The messages among `actions`, each with its receiver.
pub fn sent(actions: &[Action]) -> Vec<(NodeId, Message)> {
    let message = |action: &Action| match action {
        Action::Send { to, message } => Some((*to, message.clone())),
        _ => None,
    };
    actions.iter().filter_map(message).collect()
}
