//! The key-value state machine: the commands of Redis on an ordered copy-on-write tree.
//!
//! A command takes three steps, on different machines:
//!
//! 1. [`parse()`], on the node that the client is connected to, checks a RESP command as Redis
//!    does, and encodes it in a few bytes. It refuses everything that can be refused without
//!    reading the data, before that costs a log entry.
//! 2. [`KvStore::apply`](crate::replica::StateMachine::apply), on every node, runs the encoded
//!    command of a log entry. It validates the bytes again, and replies in RESP3.
//! 3. [`KvStore::query`](crate::replica::StateMachine::query) answers an encoded read from the
//!    current state.
//!
//! # The files
//!
//! Each line imports only from the lines below it.
//!
//! ```text
//! machine              the StateMachine trait
//! blocking             what blocking commands wait for; their families take the timeout from here
//! pipeline, maxmemory  short commands that travel together; the refusal of writes above the limit
//! selection            a command for a database, for programs without a gateway
//! transaction          commands that run as one entry
//! effects, scripted    what a script did, as an entry; commands for the runner of scripts
//! table                all commands and operations, by name and by opcode
//! prefix               the database and the protocol of a command
//! keys/, generic/      commands for any key, and those that look into any value: one file a family
//! hyperloglog/, geo/   counters within strings; places within sorted sets
//! strings/, hashes/, lists/, sets/, sorted_sets/, streams/      the commands of each type
//! collections/         what the last five share: listings, scans, scores, random ranks
//! dump/                keys outside a store, and Redis's format for them
//! encoding/            opcodes, arguments and costs
//! store/               databases, values, collections, deadlines, events, the digest and snapshots
//! reply, number, limits
//! ```
//!
//! # A new command
//!
//! It lives in the file of its family. `strings/counters.rs` is a short example.
//!
//! 1. Write an `Operation` with an unused opcode, the store's current level, a cost, and a tuple of
//!    `Arguments`. The tuple packs and unpacks itself, and gives the words for the slow log.
//! 2. Implement `Read` or `Write`. It gets a handle on one database, and reaches a key through a
//!    typed accessor such as `db.string(key)?`, which answers `WRONGTYPE` for another type.
//! 3. Add a row to `COMMANDS`, with the same level. Its parser is `positional` if clients send the
//!    tuple as it is. Otherwise it reads the options with a `Parser`, and calls `encode`.
//! 4. Add the operation and an example line to `FAMILY`. A new family is one more line in `table.rs`.
//!
//! `COMMAND`, ACL rules, transactions, pipelines, scripts and `maxmemory` follow from these rows. Test
//! the replies in the same file, and against Redis in `driver/tests/compare`. After a release, an
//! opcode's layout, cost and meaning never change.
//!
//! # A new type
//!
//! A type with many elements is a `Kind` of collection: see `store/collection/mod.rs`. It gets the tree, the
//! digest, snapshots, copies and drops from there, and adds a file with what it reads and changes. Any other
//! type is a variant of `Value` in `store/value.rs`. Its commands get a folder beside `strings/`, and one line
//! in `table.rs`. The commands in `keys/` stay as they are.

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
pub(crate) use pipeline::{hides_entries, is_pop, join, removes_items};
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
