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
//! | `gossip`, `gossip_message`, `callers` | what groups tell each other, and what a node notes of that |
//! | `moves`, `mover`, `balance`, `capacity` | moves of slots, and plans for them |
//! | `survey` | adds and removes groups |
//! | `search`, `selection`, `repair`, `refusal` | the three steps of a repair after a disaster, and its advice |
//! | `kept` | keys that a repair has taken away from a group |

mod balance;
mod gossip;
mod gossip_message;
mod mover;
mod refusal;
mod repair;
mod search;
mod selection;
mod survey;
#[cfg(test)]
pub(crate) mod tests;

use bytes::Bytes;

/// The earlier name of [`Gossip`].
pub use self::gossip::Gossip as Courier;
pub use self::gossip::Gossip;
/// The earlier name of [`GossipMessage`].
pub use self::gossip_message::GossipMessage as Letter;
pub use self::gossip_message::GossipMessage;
/// The earlier name of [`MigrationStep`].
pub use self::mover::MigrationStep as Errand;
pub use self::mover::{MigrationStep, Mover};
pub use self::refusal::{Advice, Refusal};
pub use self::repair::{Consent, Repair};
pub use self::search::{Findings, Leads, Question, Search, Sighting};
pub use self::survey::Survey;
/// The earlier name of [`AdminCommand`].
pub use crate::shard_table::AdminCommand as Order;
pub use crate::shard_table::{
    AdminCommand, Caller, Callers, Capacity, Epoch, Group, GroupId, MAX_GROUPS, Member, Move, Moves, Plan,
    Sizes, Slots, Table,
};
pub use crate::slot::of_key as slot_of;

/// The keys among the words of a command of the store.
pub fn keys_of(argv: &[Bytes]) -> impl Iterator<Item = &Bytes> {
    crate::gateway::Commands::KEY_VALUE
        .info_of(argv)
        .into_iter()
        .flat_map(|it| it.keys_in(argv))
        .map(|(key, _)| key)
}
