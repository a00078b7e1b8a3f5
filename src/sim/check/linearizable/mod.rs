//! The linearizability checker: searches for *any* order of the operations that explains their replies.
//!
//! A history is linearizable if its operations can be put into a sequence in which each operation gets its
//! actual reply, and which respects real time: an operation that returned before another was requested comes
//! first (Herlihy and Wing, 1990). The state is divided into independent *objects*, usually single keys. A
//! history is linearizable if and only if the history of each object is. This makes the check feasible: the
//! search is exponential only in the number of operations that are in flight at the same time on one object.
//!
//! The search is that of Wing and Gong (1993), with Lowe's memoization of visited states and his just-in-time
//! linearization (2017), as in Porcupine and Knossos. It visits the returns of the operations in real-time
//! order. Before an operation may return, it must be *placed*, that is, appended to the order. The search first
//! tries to place it alone, then after one other operation in flight, then after two, and so on. If all of
//! these fail, it backtracks to the previous return. Visited states are stored as 128-bit fingerprints of the
//! placed operations and the resulting state. A collision could hide an order, but is less likely than a
//! hardware fault. Three rules prune the search without losing an order:
//!
//! * A **read** is placed as soon as its reply matches the state. Placing it later cannot help, because a read
//!   does not affect other operations.
//! * An operation of **unknown outcome** may come anywhere after its request, or nowhere. The search ends when
//!   all answered operations are placed, so "nowhere" needs no extra work. Such an operation is placed only if
//!   the operation after it would otherwise get another reply or lead to another state. That is safe, because
//!   removing an operation without such an effect from a valid order leaves a valid order. Reads of unknown
//!   outcome are ignored.
//! * Among **identical** operations of unknown outcome, the earliest is placed first, since it can substitute
//!   for any later duplicate.
//!
//! **If there is no order**, the report contains the first return that no order reaches, the end of the longest
//! order up to that point, and the other operations in flight. The operations requested before that return
//! already have no valid order, whatever came later.
//!
//! This check does not use the log. A model whose replies depend on log time or log indexes ([`Context`]) is
//! called with time 0 and index 0. Keys whose state can be known only from the log
//! ([`Part::needs_log`](super::Part::needs_log)) are skipped, together with all keys of the same object.
//!
//! | file | contents |
//! | --- | --- |
//! | `objects.rs` | splits a history into objects |
//! | `search.rs` | the backtracking search over the returns of one object |
//! | `window.rs` | enumerates the operations to place before one return |
//! | `timeline.rs` | the calls and returns that are not placed yet |
//! | `rules.rs` | runs operations on the model, and tracks the budget |
//! | `tests.rs` | compares the search with brute force, and tests known anomalies |

mod objects;
mod rules;
mod search;
#[cfg(test)]
mod tests;
mod timeline;
mod window;

use std::fmt::{self, Debug};
use std::hash::Hash;

use bytes::Bytes;

use super::contradiction::{brief, describe};
use super::history::{HistoryOf, OpId};
use super::model::Model;
use crate::replica::Context;
use objects::{Object, objects};
use search::{Found, search};

/// The result of a linearizability check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// The history is linearizable: each object (an independent group of keys) has an order that explains its
    /// replies.
    Ok {
        /// The number of independent objects that were checked.
        objects: usize,
        /// The total number of placements that the search tried.
        steps: u64,
    },
    /// The history is not linearizable.
    Illegal(Box<Illegal>),
    /// No violation was found, but the search ran out of budget for at least one object.
    Undecided {
        /// The keys of the first object for which the budget ran out.
        keys: Vec<Bytes>,
    },
}

/// The evidence that a history is not linearizable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Illegal {
    /// The keys of the object whose operations have no valid order.
    pub keys: Vec<Bytes>,
    /// The first operation whose reply cannot be explained by any order.
    pub unexplained: OpId,
    /// The last operations of the longest valid order that the search found before `unexplained`.
    pub order: Vec<OpId>,
    /// The other answered operations that were in flight when `unexplained` returned, and are not in that
    /// order.
    pub concurrent: Vec<OpId>,
    /// A human-readable description of the violation.
    pub text: String,
}

impl fmt::Display for Illegal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "linearizable: {}", self.text)
    }
}

impl core::error::Error for Illegal {}

/// The context in which the model is called. This check has no log, so the index and the time are 0.
const NOWHERE: Context = Context::at(0, 0);

/// Checks whether `history` is linearizable, by searching for a valid order for each independent object (group
/// of keys).
///
/// `initial` is the state before the history. `budget` is the maximum number of placements that are tried for
/// one object. A correct history needs about one placement per operation.
pub fn linearizable<M: Model + Clone + Hash + Debug>(
    initial: &M,
    history: &HistoryOf<M>,
    budget: u64,
) -> Verdict {
    let (mut steps, mut undecided) = (0, None);
    let objects = objects::<M>(history);
    let count = objects.len();
    for Object { keys, calls } in objects {
        match search(initial, &calls, budget) {
            Found::Order { steps: used } => steps += used,
            Found::None(dead_end) => {
                let text = explain(&keys, &dead_end, history);
                let search::DeadEnd { unexplained, order, concurrent, .. } = dead_end;
                return Verdict::Illegal(Illegal { keys, unexplained, order, concurrent, text }.into());
            }
            Found::Nothing => undecided = undecided.or(Some(keys)),
        }
    }
    match undecided {
        Some(keys) => Verdict::Undecided { keys },
        None => Verdict::Ok { objects: count, steps },
    }
}

fn explain<M: Model + Debug>(
    keys: &[Bytes],
    dead_end: &search::DeadEnd<M>,
    history: &HistoryOf<M>,
) -> String {
    let mut text = format!("no order of the operations on {keys:?} explains {}", {
        describe(history, dead_end.unexplained)
    });
    for id in &dead_end.order {
        text += &format!("\n    done          {}", describe(history, *id));
    }
    for id in &dead_end.concurrent {
        text += &format!("\n    under way     {}", describe(history, *id));
    }
    text + &format!("\n    the state     {}", brief(&dead_end.state))
}
