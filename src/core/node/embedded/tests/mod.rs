//! Scripted tests of embedded nodes. This crate's `tests/simulation` runs them under random faults.
//!
//! | file | contents |
//! | --- | --- |
//! | `builds.rs` | the guards against another build of a program, and readers on other threads |
//! | `diagnosis.rs` | the reports that nodes exchange, and what follows from them |
//! | `divergence.rs` | the comparisons of states, replies and digests |
//! | `files.rs` | damaged and lost files |
//! | `founding.rs` | the call that founds a cluster, the inquiry of a restored node, and plain connections |
//! | `health.rs` | readiness, warnings, and whether a node can stop |
//! | `hosts.rs` | no tests: a driver in memory, which leaves every method of its nodes to the test |
//! | `keys.rs` | the limit on idempotency keys, and what identifies a keyed request |
//! | `life.rs` | settings, the clock, visits, snapshots on request, and the end of a node |
//! | `links.rs` | the bounds on links, and the attempts to open them |
//! | `members.rs` | orders, leaving, and the alignment of states |
//! | `orders.rs` | single attempts of an order |
//! | `probes.rs` | the probes for new learners, and applications to join or to leave |
//! | `promises.rs` | the guards against rolled-back and copied directories |
//! | `readers.rs` | the questions whether the voters can read a command |
//! | `reads.rs` | local reads, the age of the state, and shared barriers |
//! | `steps.rs` | what a driver learns between two steps, and the timers of calls |

mod builds;
mod diagnosis;
mod divergence;
mod files;
mod founding;
mod health;
mod hosts;
mod keys;
mod life;
mod links;
mod members;
mod orders;
mod probes;
mod promises;
mod readers;
mod reads;
mod steps;

use self::hosts::{Hosts, address, founder, random, repairing};
use super::*;
use crate::codec::frame::FRAME_HEADER;
use crate::codec::peer::PeerMessage;
use crate::node::{Event, LinkId};
use crate::raft::NodeId;
use crate::replica::{Journaled, Outcome, testing::Tape};
use crate::storage::testing::MemoryDisk;

/// The default timeout of a call.
const TIMEOUT: Micros = 10_000_000;

type Ending = Result<Outcome, CallError>;

fn reply(text: &'static str) -> Ending {
    Ok(Outcome::Reply(text.into()))
}

fn refused(why: Refused) -> Ending {
    Err(CallError::Refused(why))
}

/// Returns the tag and the result of each call that `actions` end.
fn endings(actions: Vec<Action<Tape>>) -> Vec<(u64, Ending)> {
    let ending = |it| if let Action::Done { tag, result } = it { Some((tag, result)) } else { None };
    actions.into_iter().filter_map(ending).collect()
}

/// Returns the link and the address of each connection that `actions` open.
fn connects(actions: &[Action<Tape>]) -> Vec<(LinkId, String)> {
    let connect = |it: &Action<Tape>| match it {
        Action::Connect { link, address, .. } => Some((*link, address.clone())),
        _ => None,
    };
    actions.iter().filter_map(connect).collect()
}

/// Returns the messages that a node's `actions` send.
fn messages<S: StateMachine>(actions: node::Actions<S>) -> Vec<PeerMessage> {
    let message = |it| {
        let node::Action::Send { frame, .. } = it else { return None };
        Some(PeerMessage::open(&bytes::Bytes::from(frame.0.concat()).slice(FRAME_HEADER..)).unwrap().0)
    };
    actions.into_iter().filter_map(message).collect()
}

/// Returns the number of jobs that a node's `actions` start, and the number of their warnings.
fn jobs_and_warnings<S: StateMachine>(actions: &node::Actions<S>) -> (usize, usize) {
    let jobs = actions.iter().filter(|it| matches!(it, node::Action::Job(_)));
    (jobs.count(), actions.iter().filter(|it| matches!(it, node::Action::Warn(_))).count())
}

/// Lets `time` pass for the orders, the probes and the leaving of `machine`, without a step of its node.
fn tend_members(machine: &mut Embedded<Tape>, time: Micros) -> Vec<Action<Tape>> {
    let mut out = Vec::new();
    machine.now.mono += time;
    machine.members.wake_at = Some(0);
    machine.tend_members(&mut out);
    out
}
