//! Shards: several clusters, called *groups*, divide the 16,384 hash slots and look like one Redis Cluster.
//!
//! ```text
//!  Survey ─ ORDER ─► log ─► Table ─► the store checks each key; the gateway shows the maps
//!                     ▲       │
//!              REPORT ├─ Courier ─ LEARN ────────► the logs of all other groups
//!               ORDER └─ Mover ─── OFFER, PIECE ─► the log of the target
//! ```
//!
//! There is no controller. A group's own log says which slots it holds, and only the holder gives a slot away.
//! What it knows of other groups is a hint: a wrong one costs a redirect, and never a write.
//! `kv/shard/` has the store's part.
//!
//! | files | job |
//! | --- | --- |
//! | `slots`, `table`, `order`, `news` | the table, its changes, and their form in the log |
//! | `courier`, `letter`, `callers` | what groups tell each other, and what a node notes of that |
//! | `moves`, `mover`, `balance`, `room` | moves of slots, and plans for them |
//! | `survey` | adds and removes groups |
//! | `search`, `selection`, `repair`, `refusal` | the three steps of a repair after a disaster, and its advice |
//! | `kept` | keys that a repair has taken away from a group |

mod balance;
mod callers;
mod courier;
mod kept;
mod letter;
mod mover;
mod moves;
pub(crate) mod news;
mod order;
mod refusal;
mod repair;
mod room;
mod search;
mod selection;
mod slots;
mod survey;
mod table;
#[cfg(test)]
pub(crate) mod tests;

use bytes::Bytes;

pub use self::balance::Sizes;
pub use self::callers::{Caller, Callers};
pub use self::courier::Courier;
pub use self::letter::Letter;
pub use self::mover::{Errand, Mover};
pub(crate) use self::moves::Cursor;
pub use self::moves::{Move, Moves, Plan};
pub(crate) use self::order::Change;
pub use self::order::Order;
pub use self::refusal::{Advice, Refusal};
pub use self::repair::{Consent, Repair};
pub use self::room::Room;
pub use self::search::{Findings, Leads, Question, Search, Sighting};
pub(crate) use self::slots::{Claim, contains, slot_at};
pub use self::slots::{Epoch, Slots};
pub use self::survey::Survey;
pub use self::table::{Group, GroupId, MAX_GROUPS, Member, Table};
pub use crate::slot::of_key as slot_of;

pub(crate) const MALFORMED: &str =
    "ERR the argument of SHARD is malformed: use the 'quorate shard' of this build";

/// The keys among the words of a command of the store.
pub fn keys_of(words: &[Bytes]) -> impl Iterator<Item = &Bytes> {
    crate::gateway::Commands::KEY_VALUE
        .info_of(words)
        .into_iter()
        .flat_map(|it| it.keys_in(words))
        .map(|(key, _)| key)
}
