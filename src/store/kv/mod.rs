//! The key-value state machine: Redis commands on an ordered copy-on-write tree.
//!
//! Every node must run the same command with the same result, and an invalid command should not cost a log
//! entry. A command is therefore handled in three stages, which may run on different machines:
//!
//! 1. [`parse()`] runs on the node that the client is connected to. It checks a RESP command as Redis does, and
//!    encodes it in a few bytes. It rejects everything that can be rejected without reading the data.
//! 2. [`KvStore::apply`](crate::replica::StateMachine::apply) runs the encoded command of a log entry, on every
//!    node. It validates the bytes again, and replies in RESP3.
//! 3. [`KvStore::query`](crate::replica::StateMachine::query) answers an encoded read from the current state.
//!
//! # The files
//!
//! The list goes from the highest layer to the lowest, and imports mostly point downwards. There are
//! exceptions: for example, the command families take their timeouts from `blocking`, and `store` holds the
//! state that `shard` defines.
//!
//! ```text
//! machine         the implementation of the StateMachine trait
//! blocking        which keys a blocking command waits for, and whether it is ready
//! shard/          the shard table, the SHARD commands, and redirects for keys of other groups
//! batches/        pipelines and transactions: several commands in one entry
//! maxmemory       the refusal of writes while the data exceeds the limit
//! headroom        whether a write fits into the memory that the nodes have left
//! scripts/        the commands and the effects of scripts
//! table           the lookup of all commands by name, and of all operations by opcode
//! commands/       the commands, with a folder for each type of value
//! dump/           keys outside a store, and Redis's format for them
//! encoding/       opcodes, arguments and cost estimates; the database and the RESP version of a command
//! store/          the data: databases, values, expiry, eviction, events, the digest and snapshots
//! reply, number   the writing of RESP replies; the parsing and formatting of numbers
//! limits, level   the limits of one command; the feature level that each feature needs
//! test_client     runs commands for tests
//! tests, tests/   tests of the state machine as a whole
//! ```
//!
//! # Adding a command
//!
//! A command is defined in the file of its family. `commands/strings/counters.rs` is a short example.
//!
//! 1. Write an `Operation` with an unused opcode, a feature level that is not released, a cost, and a tuple of
//!    `Arguments`. The tuple encodes and decodes itself, and provides the arguments that the slow log shows.
//! 2. Implement `Read` or `Write`. The implementation gets a handle on one database, and reaches a key through
//!    a typed accessor such as `db.string(key)?`, which answers `WRONGTYPE` for another type. A write that
//!    builds or returns much data also estimates its `footprint`.
//! 3. Add a command spec to `COMMANDS`, with the same feature level. Its parser is `positional` if clients send
//!    the tuple as it is. Otherwise the parser reads the options with a `Parser`, and calls `encode`.
//! 4. Add the operation and an example line to `FAMILY`. A new family needs one more line in `table.rs`.
//!
//! `COMMAND`, ACL rules, transactions, pipelines, scripts and `maxmemory` all work from these specs. Test the
//! replies in the same file, and against Redis in `driver/tests/compare`. After a release, an opcode's layout,
//! cost and meaning never change.
//!
//! The feature level must be new so that no older node can be a member once the command is allowed. The highest level
//! is `LEVEL` in `machine.rs`, and `level.rs` names what each level adds. A level is frozen once `tests/golden` has files
//! of it. If the highest level is frozen, add one to `LEVEL`, and describe the new level in
//! `src/docs/running/upgrading.md`. Then regenerate the reference with `QUORATE_UPDATE=1 cargo test-rest reference::`.
//!
//! # Adding a type
//!
//! A type with many elements is a `Kind` of collection: see `store/collection/mod.rs`. That module provides the
//! tree, the digest, snapshots, copying and dropping, so the type only adds a file with its own reads and
//! writes. Any other type is a variant of `Value` in `store/value.rs`. The commands of a new type get a folder
//! in `commands/`, and one line in `table.rs`. The commands in `commands/keys/` need no change.

mod batches;
mod blocking;
mod commands;
#[doc(hidden)]
pub mod dump;
mod encoding;
mod headroom;
pub(crate) mod level;
mod limits;
mod machine;
mod maxmemory;
mod message_limit;
mod number;
mod reply;
mod scripts;
mod shard;
mod store;
mod table;

#[cfg(any(test, feature = "test-client"))]
#[doc(hidden)]
pub mod test_client;
#[cfg(test)]
mod tests;

pub use crate::command::{Call, CommandError, CommandInfo, Group, KeyPositions, Pack};
pub(crate) use blocking::{anchor, anchored, probe, timeout};
pub(crate) use commands::keys::keyspace::TOO_MANY_TO_LIST;
pub(crate) use commands::streams::claim_ms;
pub(crate) use headroom::{DOES_NOT_FIT, may_add_unchecked};
pub use limits::{
    CommandLimits, MAX_BULK_LEN, MAX_ELEMENT_BYTES, MAX_ELEMENTS, MAX_KEY, MAX_KEYS, MAX_LISTED_KEYS,
    MAX_PIPELINE, MAX_REPLY, MAX_SCAN_KEYS, MAX_VALUE,
};
pub use machine::words;
pub(crate) use message_limit::{MessageLimit, TOO_MANY_MESSAGES};
pub(crate) use scripts::effects::{Draft, Effects};
pub(crate) use scripts::script_flags;
#[doc(hidden)]
pub use scripts::scripted;

#[doc(hidden)]
pub use batches::pipeline::pipelined;
pub(crate) use batches::pipeline::{hides_entries, is_pop, join, may_join_at, removes_items};
pub use batches::pipeline::{may_join, pipeline, unanswered};
pub(crate) use batches::returns::{Returns, returns};
pub(crate) use batches::transaction::discarded;
pub use batches::transaction::{transaction, versions, watch};
pub(crate) use encoding::prefix::Prefix;
pub use encoding::selection::parse_in;
pub(crate) use shard::serving::{ONE_DATABASE, awaited_move};
pub(crate) use store::KeyBatch;
pub(crate) use store::{Classes, Libraries, Library, Sha, Shelf, Sources, sha_of};
pub use store::{
    Item, KeyScanner, KeyType, KvRestorer, KvStore, KvView, Scanner, StoredConsumer, StoredElement,
    StoredGroup, StoredKey, StoredStream, StreamEntry, StreamId,
};
pub use table::{COMMANDS, parse};
#[doc(hidden)]
pub use {crate::slot::of_key as slot_of, number::write_double, reply::OOM};
#[cfg(feature = "sim")]
#[doc(hidden)]
pub use {batches::transaction::unwatched, commands::keys::presence::Versions};
