//! Test clients (the MIT lab calls them clerks), and the history of their calls for the linearizability check.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use bytes::Bytes;
use quorate::redis::resp::Value;
use quorate::sim::check::{HistoryOf, KvModel, KvOp, Verdict, linearizable};
use quorate_driver::blocking_client::Client;

/// The maximum number of search steps that the linearizability checker may take for one key. A correct history
/// needs far fewer. As in the MIT lab, a history that exceeds the limit passes.
const BUDGET: u64 = 1_000_000;

/// The recorded history of all clients' calls, with their start and end times.
pub(crate) struct Book {
    began: Instant,
    history: Mutex<HistoryOf<KvModel>>,
}

impl Book {
    pub(crate) fn new() -> Self {
        Self { began: Instant::now(), history: Mutex::default() }
    }

    fn history(&self) -> MutexGuard<'_, HistoryOf<KvModel>> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn micros(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    /// Returns the number of calls that have received a reply.
    pub(crate) fn operations(&self) -> usize {
        self.history().operations().iter().filter(|call| call.reply().is_some()).count()
    }

    /// Panics if the history is not linearizable.
    pub(crate) fn check(&self) {
        if let Verdict::Illegal(illegal) = linearizable(&KvModel::default(), &self.history(), BUDGET) {
            panic!("{illegal}");
        }
    }
}

/// A client that records its calls in the history. Like the MIT lab's clerk, it retries each call until it
/// succeeds, and each write is executed exactly once.
pub(crate) struct Clerk {
    client: Client,
    number: u64,
    book: Arc<Book>,
}

impl Clerk {
    pub(crate) fn new(client: Client, number: u64, book: Arc<Book>) -> Self {
        Self { client, number, book }
    }

    /// Returns the value of `key`, or an empty string if the key does not exist.
    pub(crate) fn get(&mut self, key: &str) -> String {
        let value = self.call(&["GET", key]);
        value.text().map_or_else(String::new, |text| String::from_utf8_lossy(text).into_owned())
    }

    pub(crate) fn put(&mut self, key: &str, value: &str) {
        self.call(&["SET", key, value]);
    }

    pub(crate) fn append(&mut self, key: &str, value: &str) {
        self.call(&["APPEND", key, value]);
    }

    /// Closes the clerk's session.
    pub(crate) fn finish(self) {
        self.client.finish();
    }

    fn call(&mut self, words: &[&str]) -> Value {
        let op = KvOp::Command(words.iter().map(|word| Bytes::copy_from_slice(word.as_bytes())).collect());
        let id = self.book.history().ask(self.number, self.book.micros(), op);
        let result = match words {
            ["GET", _] => self.client.read(words),
            _ => self.client.write(words),
        };
        let reply = result.unwrap_or_else(|error| panic!("clerk {}: {words:?}: {error}", self.number));
        self.book.history().replied(id, self.book.micros(), reply.clone());
        reply
    }
}
