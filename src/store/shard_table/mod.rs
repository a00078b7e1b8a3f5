//! The shard table: which group holds each hash slot, and the log entries that change it.
//!
//! The store keeps the table in its state, and the gateway redirects clients by it, so this module is below both.
//! The workers that move slots and repair groups are above both, in [`shard`](crate::shard), which also has the
//! public names of the types here.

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
