//! The key-value state machine: Redis's string commands on an ordered copy-on-write tree.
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
//! Imports run upwards only:
//!
//! ```text
//!  machine      what a replica asks of the store           snapshot    the state as a stream of bytes
//!  memory       maxmemory                                  scanner     its keys, one by one
//!  transaction  commands that run as one entry             pipeline    short commands that travel together
//!  effects      what a script did, as an entry             scripted    commands for the runner of scripts
//!  table        all commands and operations, found by name or opcode
//!  ───────────  one file a family of commands  ─────────────────────────────────────────────────
//!  set  values  many  counters  bits  expiry  keyspace  scan  lcs
//!  ───────────  what they are made of  ─────────────────────────────────────────────────────────
//!  command      a row of the table of commands             arguments   checks and packs what a client sends
//!  operation    an encoded command: what it does and costs packing     its bytes
//!  meter        what commands cost                         words       an encoded command as text
//!  store        records with a digest                      lifetime    when a key dies
//!  sources      the texts of scripts
//!  record, tree, deadlines, float, number, events, rights, reply, error, limits
//! ```
//!
//! # A new command
//!
//! It is written in the file of its family: a row in `COMMANDS` says what clients may send, and a
//! row in `OPERATIONS` names the type that runs its encoded form. Everything else is found from
//! there: `COMMAND`, `SLOWLOG`, the cost of a transaction, and what may be joined.

mod effects;
mod encoding;
mod keys;
mod limits;
mod machine;
mod memory;
mod number;
mod pipeline;
mod reply;
pub(crate) mod scripted;
mod store;
mod strings;
mod table;
mod transaction;

#[cfg(test)]
mod tests;

pub use crate::command::{Call, CommandError, CommandInfo, Group, KeyPositions, Pack};
pub(crate) use effects::{Draft, Effects};
pub(crate) use keys::keyspace::TOO_MANY_TO_LIST;
pub use limits::{MAX_KEY, MAX_KEYS, MAX_LISTED_KEYS, MAX_PIPELINE, MAX_REPLY, MAX_SCAN_KEYS, MAX_VALUE};
pub use machine::words;
pub(crate) use memory::OOM;
#[cfg(feature = "sim")]
pub(crate) use pipeline::pipelined;
pub use pipeline::{may_join, pipeline, unanswered};
pub use store::KvStore;
pub(crate) use store::events::Classes;
pub use store::snapshot::scanner::{Item, Scanner};
pub use store::snapshot::{KvRestorer, KvView};
pub(crate) use store::sources::{Sha, sha_of};
pub use table::{COMMANDS, parse};
pub(crate) use transaction::limit_reply;
#[cfg(feature = "sim")]
pub(crate) use transaction::unwatched;
pub use transaction::{transaction, versions};
