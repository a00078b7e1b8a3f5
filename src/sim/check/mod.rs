//! Checks whether the replies that clients received are correct. This module has histories, specifications, and
//! two checks that compare them.
//!
//! The checks take data and return a verdict. They do not depend on the cluster, the network or the faults. A
//! [`History`] contains what clients requested and which replies they got. A [`Model`] says what a correct
//! system would reply. There are two checks, because each finds bugs that the other misses.
//!
//! | | [`linearizable()`] | [`replay()`] |
//! | --- | --- | --- |
//! | question | does *any* order explain the replies? | does *the log's* order explain them? |
//! | input | only the history, so it can check a cluster of real processes from outside | the committed log, and the history of all clients |
//! | cost | exponential in the operations in flight on one key; gives up when its budget is spent | sorts the operations, then one pass |
//! | commands on one key | exact | exact |
//! | commands on several keys | key by key, unless one key affects another: it misses a torn MSET, but not a torn RENAME or EXEC | exact, including SCAN and DBSIZE |
//! | expiry and WATCH | skips keys that ever had an expiry time, and trusts EXEC's decision whether to abort | exact, by log time and log indexes |
//! | an order that no client could notice | passes | is compared with the log |
//! | exactly-once execution | as far as replies show it | each log entry belongs to one operation, and each operation has at most one entry |
//! | sessions | ignored | reimplements the session rules to know which entries took effect |
//! | a wrong log | has no influence | is trusted |
//!
//! The last row is why both checks are needed. The replay gets the log that some node applied. If all nodes are
//! wrong in the same way, or the test reads the wrong entries, the replay may accept replies that no client
//! would call correct. The linearizability search trusts only the clients. On the other hand, the search
//! accepts everything that a correct system *might* have replied, while the log shows what this system did.
//! Only the replay finds a command that ran twice and was overwritten before any client read its result.
//!
//! Neither check finds:
//!
//! * **Wrong state that no client reads.** Comparing digests of the nodes' states finds it.
//! * **Missing replies.** A cluster that answers nothing passes. The simulator has separate bounds for
//!   liveness.
//! * **Bugs that the workload does not expose.** Operations whose replies carry little information, such as
//!   repeated SETs of the same value, can hide many bugs. Each reply to APPEND and INCR depends on all earlier
//!   writes, so these commands hide almost nothing.
//! * **Errors in replies that the model leaves unspecified**, such as the order and number of the keys of one
//!   SCAN. A full iteration must still return each key that existed throughout. [`check_scans`] checks that,
//!   using the states that the replay found.
//! * **Stale local reads** ([`ReadLocal`](crate::replica::Request::ReadLocal)), which may be arbitrarily old.
//!
//! The component that drives the clients records the history. The component that drives the nodes records the
//! log: after each step, it copies the entries that a node was the first to apply from
//! [`Raft::entries`](crate::raft::Raft::entries), before a snapshot removes them.
//!
//! ```
//! use bytes::Bytes;
//! use quorate::redis::resp::Value;
//! use quorate::sim::check::{HistoryOf, KvModel, KvOp, Verdict, linearizable};
//!
//! let words = |line: &'static str| {
//!     KvOp::Command(line.split(' ').map(|word| Bytes::from_static(word.as_bytes())).collect())
//! };
//! let mut history = HistoryOf::<KvModel>::new();
//! let set = history.ask(1, 100, words("SET x 1")); // client 1, at 100 us
//! history.replied(set, 200, Value::Simple("OK".into()));
//! let _lost = history.ask(1, 300, words("SET x 2")); // never answered
//! let get = history.ask(2, 400, words("GET x"));
//! history.replied(get, 500, Value::Bulk("3".into()));
//!
//! let Verdict::Illegal(illegal) = linearizable(&KvModel::default(), &history, 1000) else { panic!() };
//! assert_eq!(illegal.unexplained, get);
//! ```
//!
//! Both checks are strict about real time, which is the order in which the history was recorded. They are also
//! strict about outcomes: an operation that is *not done* must never take effect, and an *unknown* operation
//! may take effect at most once, at any time after its request.
//!
//! | file | contents |
//! | --- | --- |
//! | `history.rs` | the record of requests and replies |
//! | `model.rs` | the trait for sequential specifications |
//! | `kv_model/` | the specification of the key-value store |
//! | `linearizable/` | the search for a linearization |
//! | `replay/` | the comparison of a history with the committed log |
//! | `contradiction.rs` | the error that the replay reports |
//! | `testing.rs` | text notations for histories and logs, for tests |

pub mod contradiction;
pub mod history;
pub mod kv_model;
pub mod linearizable;
pub mod model;
pub mod replay;
#[cfg(test)]
mod testing;

pub use contradiction::{Contradiction, Rule};
pub use history::{End, History, HistoryOf, Moment, OpId, Operation};
pub use kv_model::{KvModel, KvOp, UNSEEN, check_scans};
pub use linearizable::{Illegal, Verdict, linearizable};
pub use model::{Itself, Model, Part};
pub use replay::{Committed, Replayed, SessionLimits, Times, replay, replay_timed};
