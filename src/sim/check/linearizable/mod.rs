//! Linearizability of each independent part of the state: does *any* order explain the replies?
//!
//! A history is linearizable if its operations can be put into an order in which each one gets its
//! actual reply, and which puts an operation that returned before another was requested before it
//! (Herlihy and Wing, 1990). A history is linearizable exactly if its part for each object is. This
//! makes the check feasible: the search is exponential only in the number of operations that are in
//! flight at the same time on one object.
//!
//! The search is that of Wing and Gong (1993), with Lowe's memory of visited states and his
//! just-in-time linearization (2017), as in Porcupine and Knossos. It proceeds from return to
//! return. Before an operation may return, it must be placed. The search tries to place it alone,
//! then after one other operation in flight, then after two, and so on. If none of these leads on,
//! it goes back to the previous return. It remembers where it was as fingerprints of 128 bits of
//! the placed operations and the resulting state. A collision, which could hide an order, is less
//! likely than a hardware fault. Three rules prune the search without losing an order:
//!
//! * A **read** is placed as soon as its reply fits. In any order in which it comes later, it can
//!   be moved here, since it changes nothing for other operations.
//! * An operation of **unknown outcome** may come anywhere after its request, or nowhere. The
//!   search ends when all answered operations are placed, so "nowhere" costs nothing. Such an
//!   operation is placed only if the operation after it would otherwise have another reply or lead
//!   to another state: an order with as few of them as possible contains no unnecessary one. Reads
//!   of unknown outcome are ignored.
//! * Among **equal** operations of unknown outcome the one requested first comes first, since it
//!   can take the place of any later one.
//!
//! **If there is no order**, the report contains the return that no order reaches, the end of the
//! longest order up to there, and the other operations in flight. No order explains the operations
//! requested up to that return, whatever came later.
//!
//! There is no log here. If replies of a model depend on log time or log indexes ([`Context`]), the
//! model is asked with time 0 and index 0. Keys whose fate only the log tells
//! ([`Part::needs_log`](super::Part::needs_log)) are left out, with all keys connected to them.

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

/// What a search has come to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// Each object has an order that explains its replies.
    Ok {
        /// How many objects there are.
        objects: usize,
        /// How many placings were tried.
        steps: u64,
    },
    /// There is none.
    Illegal(Box<Illegal>),
    /// No object without an order was found, but the budget did not suffice for at least one
    /// object. These are the keys of the first such object.
    Undecided {
        /// Its keys.
        keys: Vec<Bytes>,
    },
}

/// A history without an order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Illegal {
    /// The keys of the object.
    pub keys: Vec<Bytes>,
    /// The operation whose return no order reaches.
    pub unexplained: OpId,
    /// The end of the longest order up to there.
    pub order: Vec<OpId>,
    /// The other operations in flight.
    pub concurrent: Vec<OpId>,
    /// All of it, in words.
    pub text: String,
}

impl fmt::Display for Illegal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "linearizable: {}", self.text)
    }
}

impl core::error::Error for Illegal {}

/// Where the model is asked: there is no log.
const NOWHERE: Context = Context::at(0, 0);

/// Looks for an order for each object of a history. `initial` is the state before the history.
/// `budget` is the maximum number of placements tried for one object. A correct history needs about
/// one for each operation.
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
