//! Sharding: several Raft clusters, called *groups*, divide the 16,384 hash slots among them and appear as one
//! Redis Cluster.
//!
//! ```text
//!  Survey ─ ORDER ─► log ─► Table ─► the store checks each key; the gateway shows the slot map
//!                     ▲       │
//!              REPORT ├─ Gossip ── LEARN ────────► the logs of all other groups
//!               ORDER └─ Mover ─── OFFER, PIECE ─► the log of the target
//! ```
//!
//! There is no central controller. A group's own log decides which slots the group holds, and only the holder
//! can give a slot away. What a group knows about other groups is only a hint: a wrong hint costs a client one
//! more redirect, and never a write.
//!
//! This module has the sans-IO state machines that run at each group's leader, and the logic of the
//! `quorate shard` commands. The shard table and its log entries are in `shard_table/`, whose public types are
//! re-exported here. `kv/shard/` applies those entries to the store. `mover.rs` explains the migration
//! protocol.
//!
//! | file | job |
//! | --- | --- |
//! | `gossip` | tells the other groups about this group's leader, slots and published messages |
//! | `gossip_message` | a request to another group, with its timeout and retry state |
//! | `mover` | carries out this group's planned slot migrations |
//! | `survey` | collects the tables of all groups, and derives the commands that add, remove and repair groups |
//! | `balance` | plans migrations that even out the data or empty a group |
//! | `search` | step 1 of a repair after a disaster: finds the clusters |
//! | `selection` | step 2 of a repair: chooses one cluster for each group |
//! | `repair` | step 3 of a repair: shows the losses, checks consent, and builds the admin commands |
//! | `refusal` | the reason why a repair stops, with advice for the operator |
//! | `tests` | tests with one bare store for each group |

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

pub use self::gossip::Gossip;
pub use self::gossip_message::GossipMessage;
pub use self::mover::{MigrationStep, Mover};
pub use self::refusal::{Advice, Refusal};
pub use self::repair::{Consent, Repair};
pub use self::search::{Findings, Leads, Question, Search, Sighting};
pub use self::survey::Survey;
pub use crate::shard_table::{
    AdminCommand, Caller, Callers, Capacity, Epoch, Group, GroupId, MAX_GROUPS, Member, Move, Moves, Plan,
    Sizes, Slots, Table,
};
pub use crate::slot::of_key as slot_of;

/// Returns the arguments of a store command that are keys. `argv` holds the command's name and arguments.
pub fn keys_of(argv: &[Bytes]) -> impl Iterator<Item = &Bytes> {
    crate::gateway::Commands::KEY_VALUE
        .info_of(argv)
        .into_iter()
        .flat_map(|it| it.keys_in(argv))
        .map(|(key, _)| key)
}
