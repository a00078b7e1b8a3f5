//! Scripted tests of embedded nodes. This crate's `tests/simulation` runs them under random faults.
//!
//! | file | contents |
//! | --- | --- |
//! | `builds.rs` | the guards against another build of a program, and readers on other threads |
//! | `files.rs` | damaged and lost files |
//! | `health.rs` | readiness, warnings, and whether a node can stop |
//! | `hosts.rs` | no tests: a driver in memory, which leaves every method of its nodes to the test |
//! | `life.rs` | settings, the clock, visits, snapshots on request, and the end of a node |
//! | `links.rs` | the bounds on links, and the attempts to open them |
//! | `members.rs` | orders, leaving, and the alignment of states |
//! | `reads.rs` | local reads, the age of the state, and shared barriers |

mod builds;
mod files;
mod health;
mod hosts;
mod life;
mod links;
mod members;
mod reads;

use self::hosts::{Hosts, address, founder, random};
use super::*;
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
