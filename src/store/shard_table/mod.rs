//! The shard table, which records the group that holds each hash slot, and the log entries that change the
//! table.
//!
//! The store keeps the table in its replicated state, and the gateway uses it to redirect clients, so both
//! depend on this module. The state machines that migrate slots and repair groups depend on the store and the
//! gateway in turn. They are in [`shard`](crate::shard), which also re-exports the public types of this module.
//!
//! | file | job |
//! | --- | --- |
//! | `table` | the table itself, and the description of each group |
//! | `slots` | slot ranges, and the holder and epoch of each slot |
//! | `moves` | planned and running migrations, and the source's state transitions |
//! | `order` | the admin commands that change a table |
//! | `news` | the formats of the log entries and of the messages between groups |
//! | `capacity` | whether migrating slots fit into the target's memory |
//! | `kept` | the keys that a group keeps after a repair has taken their slots |
//! | `callers` | a node's in-memory record of the groups that have sent it gossip |

pub(crate) mod callers;
mod capacity;
mod kept;
pub(crate) mod moves;
pub(crate) mod news;
pub(crate) mod order;
pub(crate) mod slots;
pub(crate) mod table;

pub use self::callers::{Caller, Callers};
pub use self::capacity::{Capacity, Sizes};
pub(crate) use self::moves::Cursor;
pub use self::moves::{Move, Moves, Plan};
pub use self::order::AdminCommand;
pub(crate) use self::order::Change;
pub(crate) use self::slots::{Claim, contains, slot_at};
pub use self::slots::{Epoch, Slots};
pub use self::table::{Group, GroupId, MAX_GROUPS, Member, Table};

pub(crate) const MALFORMED: &str =
    "ERR the argument of SHARD is malformed: use the 'quorate shard' of this build";
