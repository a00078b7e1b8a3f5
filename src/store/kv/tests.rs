//! Tests of the state machine as a whole: each test sends commands, and checks the exact replies.
//!
//! The tests use the `Client` of `test_client.rs`. They are in `tests/`, with one file for each
//! subject: `additions`, `commands` (with its cases in `commands.txt`), `databases`, `dates`,
//! `events`, `expiry`, `headroom`, `keyspace`, `listings`, `memory`, `pipelines`, `scripts`, `snapshots`,
//! `state`, `transactions` and `work`.

mod additions;
mod commands;
mod databases;
mod dates;
mod events;
mod expiry;
mod headroom;
mod keyspace;
mod listings;
mod memory;
mod pipelines;
mod scripts;
mod snapshots;
mod state;
mod transactions;
mod work;

use bytes::{Bytes, BytesMut};

use super::store::{Db, DbIndex, Value};
pub(super) use super::test_client::{Client, packed};
use super::test_client::{SEED, assert_one_value, read_all, words};
use super::{Call, KvStore, parse};
use crate::replica::{Context, StateMachine, View};

impl Client {
    fn db(&self) -> Db<'_> {
        self.store.db(DbIndex::DEFAULT)
    }

    /// Writes a string directly into database 0, without running a command.
    fn put(&mut self, key: &[u8], value: &[u8], deadline: u64) {
        self.store.db_mut(DbIndex::DEFAULT, 0).put(key, Value::String(value), deadline);
    }
}
