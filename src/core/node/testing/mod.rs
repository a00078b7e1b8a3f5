//! An in-memory cluster of complete nodes, for testing any state machine. Using it requires no Cargo feature,
//! no threads and no real clock.
//!
//! A [`Cluster`] runs the same [embedded nodes](super::embedded) as the drivers do, with in-memory disks, an in-memory
//! network and a simulated clock. Nothing happens until the test calls a method, and every run of a test is
//! identical. A test can work at three levels of detail, and mix them:
//!
//! * **Calls.** [`write`](Cluster::write) and [`read`](Cluster::read) go through a [clerk](crate::clerk) (the
//!   client that retries requests), and run the cluster until the reply arrives. [`call`](Cluster::call) does
//!   the same with raw bytes.
//! * **Faults.** Begin a call, then [`lose`](Cluster::lose) or [`delay`](Cluster::delay) a message,
//!   [`crash`](Cluster::crash) or [`isolate`](Cluster::isolate) a node, and [`finish`](Cluster::finish) the
//!   call. [`play`](Cluster::play) lets a fuzzer choose the faults.
//! * **Single steps.** [`step`](Cluster::step), [`deliver`](Cluster::deliver), [`receive`](Cluster::receive) and
//!   [`sync`](Cluster::sync) step one node once, and return its actions as a `Vec` of [`Effect`]s that `assert_eq!` can compare.
//!
//! Nodes can also [join by themselves](Cluster::join_through) and [`leave`](Cluster::leave). So that single steps stay
//! easy to follow, nodes run tasks and check their [`health`](Cluster::health) only after
//! [`like_drivers`](Cluster::like_drivers).
//!
//! With the feature `testing`, a `Scenario` chooses the calls and faults itself, checks your invariant after every
//! command, and shrinks a failure to a few moves.
//!
//! This example follows one write, step by step:
//!
//! ```
//! use quorate_core::node::testing::{Cluster, Effect, Message};
//! use quorate_core::node::{Event, RequestId};
//! use quorate_core::raft::{self, NodeId};
//! use quorate_core::replica::{Outcome, Request, testing::Tape};
//!
//! let mut cluster = Cluster::<Tape>::of(3);
//! let [leader, follower, other] = [1, 2, 3].map(NodeId);
//!
//! // The leader sends the entry while it writes its own log.
//! let append = Message::Append { term: 1, previous: 3, entries: 1, commit: 3 };
//! assert_eq!(
//!     cluster.step(leader, Event::request(1, Request::Write("hello".into()))),
//!     [Effect::WriteLog, Effect::Send(follower, append.clone()), Effect::Send(other, append)],
//! );
//!
//! // A follower acknowledges the entry only after its fsync.
//! assert_eq!(cluster.deliver(0), [Effect::WriteLog]);
//! let accepted = Message::Raft(raft::Message::AppendAccepted { term: 1, matched: 4 });
//! assert_eq!(cluster.sync(follower), [Effect::Send(leader, accepted)]);
//!
//! // One disk is no majority, so the reply waits for the leader's own fsync.
//! assert_eq!(cluster.deliver(1), []);
//! let request = RequestId { connection: 1, number: 1 };
//! assert_eq!(cluster.sync(leader), [Effect::Reply(request, Outcome::Reply("1".into()))]);
//! ```
//!
//! # The files
//!
//! | file | job |
//! | --- | --- |
//! | `cluster` | the nodes with their disks, and the clock |
//! | `network` | the connections between nodes, and the messages in flight |
//! | `effect` | actions and messages in a form that can be compared |
//! | `calls` | the clerks, and the methods that make calls through them |
//! | `recorded` | records the commands and queries that each state machine runs |
//! | `history` | decodes calls and replies for the test |
//! | `checker` | checks the records against the replies that the callers received |
//! | `observation`, `difference` | compare two states, and name the field that differs |
//! | `notation` | writes values as text |
//! | `moves`, `fuzz` | the faults of a run; turns a fuzzer's bytes into calls and faults |
//! | `scenario/` | searches for a run that breaks the user's state, and shrinks it |
//! | `conformance` | checks a state on disk against its contract, without a cluster |
//! | `tests`, `transition_tests` | tests of the test cluster itself |

mod calls;
mod checker;
mod cluster;
mod conformance;
mod difference;
mod effect;
mod fuzz;
mod history;
mod moves;
mod network;
pub(crate) mod notation;
pub(crate) mod observation;
mod recorded;
#[cfg(feature = "testing")]
mod scenario;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod transition_tests;

pub use calls::Ticket;
pub use cluster::Cluster;
pub use conformance::{check_database, check_durable};
pub use effect::{Effect, Message};
pub use history::{Applied, Called, History};
pub use network::{Flight, Party};
pub use recorded::{Recorded, RecordedRestorer};
#[cfg(feature = "testing")]
pub use scenario::{Failure, Scenario};
