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
//! pipeline        short commands joined into one entry; pipeline/reads has the reads among writes
//! maxmemory       the refusal of writes while the data exceeds the limit
//! returns         how much stored data the reply to a write can contain
//! selection       encoding for a given database, for programs without a gateway
//! transaction     MULTI, EXEC and WATCH: commands that run as one entry
//! effects         the writes and the reply of a script, as a log entry
//! scripted        the encoding of commands for the script runner
//! script_flags    the flags in the first line of a script
//! table           the lookup of all commands by name, and of all operations by opcode
//! prefix          the database and the RESP version of an encoded command
//! keys/           commands for keys of any type, with one file for each family of commands
//! generic/        commands that look into values of several types, such as SORT and OBJECT
//! hyperloglog/    HyperLogLogs, which are stored as strings
//! geo/            geo points, which are stored in sorted sets
//! strings/, hashes/, lists/, sets/, sorted_sets/, streams/     the commands of each type
//! collections/    what the five collection types share: listings, scans, scores, random sampling
//! dump/           keys outside a store, and Redis's format for them
//! encoding/       opcodes, arguments and cost estimates
//! store/          the data: databases, values, expiry, eviction, events, the digest and snapshots
//! reply, number   the writing of RESP replies; the parsing and formatting of numbers
//! limits, level   the limits of one command; the feature level that each feature needs
//! test_client     runs commands for tests
//! tests, tests/   tests of the state machine as a whole
//! ```
//!
//! # Adding a command
//!
//! A command is defined in the file of its family. `strings/counters.rs` is a short example.
//!
//! 1. Write an `Operation` with an unused opcode, the store's current feature level, a cost, and a tuple of
//!    `Arguments`. The tuple encodes and decodes itself, and provides the arguments that the slow log shows.
//! 2. Implement `Read` or `Write`. The implementation gets a handle on one database, and reaches a key through
//!    a typed accessor such as `db.string(key)?`, which answers `WRONGTYPE` for another type.
//! 3. Add a command spec to `COMMANDS`, with the same feature level. Its parser is `positional` if clients send
//!    the tuple as it is. Otherwise the parser reads the options with a `Parser`, and calls `encode`.
//! 4. Add the operation and an example line to `FAMILY`. A new family needs one more line in `table.rs`.
//!
//! `COMMAND`, ACL rules, transactions, pipelines, scripts and `maxmemory` all work from these specs. Test the
//! replies in the same file, and against Redis in `driver/tests/compare`. After a release, an opcode's layout,
//! cost and meaning never change.
//!
//! # Adding a type
//!
//! A type with many elements is a `Kind` of collection: see `store/collection/mod.rs`. That module provides the
//! tree, the digest, snapshots, copying and dropping, so the type only adds a file with its own reads and
//! writes. Any other type is a variant of `Value` in `store/value.rs`. The commands of a new type get a folder
//! beside `strings/`, and one line in `table.rs`. The commands in `keys/` need no change.

mod blocking;
mod collections;
#[doc(hidden)]
pub mod dump;
mod effects;
mod encoding;
mod generic;
mod geo;
mod hashes;
mod hyperloglog;
mod keys;
pub(crate) mod level;
mod limits;
mod lists;
mod machine;
mod maxmemory;
mod number;
mod pipeline;
mod prefix;
mod reply;
mod returns;
pub(crate) mod script_flags;
#[doc(hidden)]
pub mod scripted;
mod selection;
mod sets;
mod shard;
mod sorted_sets;
mod store;
mod streams;
mod strings;
mod table;
mod transaction;

#[cfg(any(test, feature = "test-client"))]
#[doc(hidden)]
pub mod test_client;
#[cfg(test)]
mod tests;

pub use crate::command::{Call, CommandError, CommandInfo, Group, KeyPositions, Pack};
pub(crate) use blocking::{anchor, anchored, probe, timeout};
pub(crate) use effects::{Draft, Effects};
pub(crate) use keys::keyspace::TOO_MANY_TO_LIST;
pub use limits::{
    CommandLimits, MAX_BULK_LEN, MAX_ELEMENT_BYTES, MAX_ELEMENTS, MAX_KEY, MAX_KEYS, MAX_LISTED_KEYS,
    MAX_PIPELINE, MAX_REPLY, MAX_SCAN_KEYS, MAX_VALUE,
};
pub use machine::words;
pub(crate) use streams::claim_ms;

#[doc(hidden)]
pub use pipeline::pipelined;
pub(crate) use pipeline::{hides_entries, is_pop, join, may_join_at, removes_items};
pub use pipeline::{may_join, pipeline, unanswered};
pub(crate) use prefix::Prefix;
pub(crate) use returns::{Returns, returns};
pub use selection::parse_in;
pub(crate) use shard::serving::{ONE_DATABASE, awaited_move};
pub(crate) use store::KeyBatch;
pub(crate) use store::{Classes, Libraries, Library, Sha, Shelf, Sources, sha_of};
pub use store::{
    Item, KeyScanner, KeyType, KvRestorer, KvStore, KvView, Scanner, StoredConsumer, StoredElement,
    StoredGroup, StoredKey, StoredStream, StreamEntry, StreamId,
};
pub(crate) use table::for_old_cluster;
pub use table::{COMMANDS, parse};
pub(crate) use transaction::discarded;
pub use transaction::{transaction, versions, watch};
#[doc(hidden)]
pub use {crate::slot::of_key as slot_of, number::write_double, reply::OOM};
#[cfg(feature = "sim")]
#[doc(hidden)]
pub use {keys::presence::Versions, transaction::unwatched};
