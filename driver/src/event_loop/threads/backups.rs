//! Streams a backup to a client, for `SNAPSHOT` or `SYNC`. Only one backup is open at a time.
//!
//! A thread serializes the backup from a point-in-time view of the state, one chunk at a time as the client
//! asks for it. The backup therefore needs no disk space, and unread data does not accumulate in memory. But
//! the view keeps all data that clients overwrite meanwhile, so a node that runs out of memory gives the backup up.
//!
//! A node cannot see whether a backup that it has sent was stored: an upload may fail after its last byte. So a
//! client *defers* its backup, and *confirms* it after reading it back from its destination. Only then does the
//! backup count for the metric that alerts watch. The backup of a client that does not defer counts at its last byte.
//!
//! A node remembers its last 64 backups until it restarts, and a confirmed backup counts with the time at which
//! it was served.
//!
//! # The protocol
//!
//! | command | reply |
//! | --- | --- |
//! | `SNAPSHOT OPEN [STALE]` | a map with `id`, `index`, `term` and `digest` |
//! | `SNAPSHOT DEFER id` | `OK`; the backup then counts only when it is confirmed, and not at its last chunk |
//! | `SNAPSHOT READ id offset count` | the next chunk of at most 256 KiB, which is empty at the end |
//! | `SNAPSHOT CLOSE id` | `OK` |
//! | `SNAPSHOT CONFIRM digest` | 1 if this node has served such a deferred backup, and otherwise 0 |
//!
//! If the connection breaks, a new one can read the last chunk again and go on from there. The node releases a
//! backup after 60 s without a read. It releases it earlier if the backup's connection is gone and another
//! backup is opened.

use std::cell::Cell;
use std::collections::VecDeque;
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{io, thread};

use quorate::budget::MemoryBudget;
use quorate::internal::methods::*;
use quorate::kv::KvStore;
use quorate::kv::dump::rdb::{Dialect, Writer};
use quorate::kv::dump::{Entry, show};
use quorate::node::RequestId;
use quorate::redis::resp::write;
use quorate::replica::View;
use quorate::time::{Micros, Millis};

use super::mailbox::{Answer, Mailbox, Message};
use crate::os::clock::unix_ms;
use crate::os::process::random_u128;

/// The maximum size of one chunk of a backup, in bytes.
pub(crate) const CHUNK: usize = 256 << 10;

/// A backup that is not read for this many microseconds is closed, because its view of the state keeps old
/// values in memory.
const IDLE_TIMEOUT: Micros = 60_000_000;

/// The most deferred backups that a node remembers. An older backup can no longer be confirmed.
const MAX_DEFERRED: usize = 64;

const GONE: &str = "ERR there is no such backup: it was closed, replaced or not read for 60 s; open another";

pub(crate) const OUT_OF_MEMORY: &str = "the backup was given up, because the node has no memory left for the data that \
    clients changed meanwhile; save it to a faster destination or while they write less, or give the nodes more memory";

#[derive(Debug, Default)]
pub(crate) struct Backups {
    open: Option<Open>,
    /// The memory budget as it was last measured without a backup.
    budget_before: MemoryBudget,
    /// The id of the last backup that was given up for lack of memory.
    given_up: Option<u64>,
    ledger: Arc<Mutex<Ledger>>,
}

/// Decides which of the backups that this process has served count as made. Times are Unix times in milliseconds.
#[derive(Debug, Default)]
struct Ledger {
    /// The id of the last backup that a client has deferred.
    deferred_id: Option<u64>,
    /// The digest of each deferred backup that was read to its end, with the time of that read. The newest is last.
    deferred: VecDeque<(u128, Millis)>,
    /// The time at which the newest backup that counts was read to its end.
    counted: Millis,
}

impl Ledger {
    /// Records that the backup `id` was read to its end at the time `now`.
    fn finish(&mut self, id: u64, digest: u128, now: Millis) {
        if self.deferred_id != Some(id) {
            self.counted = now;
            return;
        }
        self.deferred.retain(|(other, _)| *other != digest);
        if self.deferred.len() == MAX_DEFERRED {
            self.deferred.pop_front();
        }
        self.deferred.push_back((digest, now));
    }

    /// Counts the deferred backup with this digest, as of the time when it was served. Confirming an old backup
    /// therefore does not hide that newer backups have failed. Returns `false` if there is no such backup.
    fn confirm(&mut self, digest: u128) -> bool {
        let found = self.deferred.iter().find(|(other, _)| *other == digest);
        found.inspect(|(_, served)| self.counted = self.counted.max(*served)).is_some()
    }
}

fn lock(ledger: &Mutex<Ledger>) -> MutexGuard<'_, Ledger> {
    ledger.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The backup that is currently open. Dropping this value ends the backup's thread.
#[derive(Debug)]
struct Open {
    id: u64,
    /// The id of the connection that last read the backup. `used` is the time of that read.
    reader: u64,
    used: Micros,
    /// Sends read requests to the backup's thread, as `(request, offset, count)`.
    reads: Sender<(RequestId, u64, u64)>,
}

impl Backups {
    /// Returns the id of the connection that is reading the open backup, if any.
    pub(crate) fn reader(&self) -> Option<u64> {
        self.open.as_ref().map(|open| open.reader)
    }

    /// Returns the Unix time in milliseconds at which the newest backup that counts was served, or 0.
    pub(crate) fn last_counted(&self) -> Millis {
        lock(&self.ledger).counted
    }

    /// Keeps the backup `id` from counting until it is confirmed. Fails if that backup is not open.
    pub(crate) fn defer(&mut self, id: u64) -> Result<(), String> {
        self.open.as_ref().filter(|open| open.id == id).ok_or(GONE)?;
        lock(&self.ledger).deferred_id = Some(id);
        Ok(())
    }

    /// Counts the deferred backup with this digest. Returns `false` if this process has not served such a backup.
    pub(crate) fn confirm(&mut self, digest: u128) -> bool {
        lock(&self.ledger).confirm(digest)
    }

    /// Opens a backup of `view`, whose state has this `digest`, and replaces any open backup. Returns the id of the
    /// new backup.
    pub(crate) fn open(
        &mut self,
        now: Micros,
        reader: u64,
        view: impl View,
        digest: u128,
        mailbox: Mailbox,
    ) -> io::Result<u64> {
        // The id is random, so that a client cannot accidentally resume its download from a different backup
        // after the node has restarted.
        let id = random_u128()? as u64 >> 12;
        let ((reads, requests), ledger) = (channel(), Arc::clone(&self.ledger));
        let mut stream = Stream::of(view);
        thread::Builder::new().name("backup".into()).spawn(move || {
            for (request, offset, count) in requests {
                let answer = stream.read(offset, count);
                if answer.is_ok() && stream.window.is_empty() {
                    lock(&ledger).finish(id, digest, unix_ms());
                }
                mailbox.post(Message::Reply(request, answer));
                // Read ahead while the client verifies this chunk.
                stream.fill(2 * CHUNK);
            }
        })?;
        self.open = Some(Open { id, reader, used: now, reads });
        Ok(id)
    }

    /// Starts streaming `store` as an RDB file, replacing any open backup. The file is framed with
    /// `$EOF:<mark>`, which Redis uses for an RDB file of unknown length.
    pub(crate) fn open_dump(
        &mut self,
        now: Micros,
        request: RequestId,
        store: KvStore,
        has_keys: bool,
        mailbox: Mailbox,
    ) -> io::Result<()> {
        let ((reads, requests), mark) = (channel(), format!("{:040x}", random_u128()?));
        thread::Builder::new().name("backup".into()).spawn(move || {
            mailbox.post(Message::Piece(request, Vec::new()));
            let (mut chunk, is_read) = (format!("$EOF:{mark}\r\n").into_bytes(), Cell::new(true));
            let post = |message| is_read.set(requests.recv().map(|_| mailbox.post(message)).is_ok());
            let out = &mut |bytes: &[u8]| {
                chunk.extend_from_slice(bytes);
                if chunk.len() >= CHUNK {
                    post(Message::Piece(request, std::mem::take(&mut chunk)));
                }
            };
            let keys = || store.stored_keys().take_while(|_| has_keys && is_read.get());
            let needs_dialect =
                keys().flat_map(|key| key.elements()).any(|field| field.expires_at().is_some());
            let mut writer = Writer::begin(needs_dialect.then_some(Dialect::Redis), out);
            store.libraries().for_each(|text| writer.add(Entry::library(text)));
            keys().for_each(|key| show(key, &mut |entry| writer.add(entry)));
            writer.end();
            post(Message::Reply(request, Ok([chunk, mark.into()].concat())));
        })?;
        self.open = Some(Open { id: random_u128()? as u64, reader: request.connection, used: now, reads });
        Ok(())
    }

    /// Requests the next chunk of the RDB file. Returns `false` if this connection has no open file.
    pub(crate) fn read_dump(&mut self, now: Micros, request: RequestId) -> bool {
        let id = self.open.as_ref().filter(|open| open.reader == request.connection).map(|open| open.id);
        id.is_some_and(|id| self.read(now, request, id, 0, 0).is_ok())
    }

    /// Passes a read request to the backup's thread, which posts the reply to the mailbox. Fails if backup `id`
    /// is not open.
    pub(crate) fn read(
        &mut self,
        now: Micros,
        request: RequestId,
        id: u64,
        offset: u64,
        count: u64,
    ) -> Result<(), String> {
        if self.given_up == Some(id) {
            return Err(format!("ERR {OUT_OF_MEMORY}"));
        }
        let open = self.open.as_mut().filter(|open| open.id == id).ok_or(GONE)?;
        (open.reader, open.used) = (request.connection, now);
        open.reads.send((request, offset, count)).map_err(|_| GONE.into())
    }

    /// Gives up the open backup if it has cost all the memory that it may, and returns whether that has happened. Call
    /// this after each measurement.
    pub(crate) fn keep_within(&mut self, budget: &MemoryBudget) -> bool {
        if self.open.is_none() {
            self.budget_before = *budget;
        }
        let outgrown = self.open.take_if(|_| budget.has_outgrown(&self.budget_before));
        outgrown.map(|open| self.given_up = Some(open.id)).is_some()
    }

    pub(crate) fn close(&mut self, id: u64) {
        self.open.take_if(|open| open.id == id);
    }

    pub(crate) fn expire(&mut self, now: Micros) {
        self.open.take_if(|open| now.saturating_sub(open.used) >= IDLE_TIMEOUT);
    }
}

/// Reads a view of the state sequentially. `window` keeps the bytes from the start of the last chunk, at offset
/// `start`, so that a client can request that chunk again after its connection broke.
struct Stream<V> {
    view: V,
    start: u64,
    window: Vec<u8>,
    /// The error with which the view has ended early. It is kept, so that a repeated read does not look like the end.
    error: Option<String>,
}

impl<V: View> Stream<V> {
    fn of(view: V) -> Self {
        Self { view, start: 0, window: Vec::new(), error: None }
    }

    fn fill(&mut self, len: usize) {
        while self.window.len() < len && self.view.read(len - self.window.len(), &mut self.window) {}
        self.error = self.error.take().or_else(|| Some(self.view.take_error()?.to_string()));
    }

    fn read(&mut self, offset: u64, count: u64) -> Answer {
        let passed = offset.checked_sub(self.start).filter(|passed| *passed <= self.window.len() as u64);
        let passed = passed.ok_or_else(|| {
            format!("ERR a backup is read in order, and the last chunk began at {}", self.start)
        })?;
        self.window.drain(..passed as usize);
        self.start = offset;
        let (count, mut reply) = (count.min(CHUNK as u64) as usize, Vec::new());
        self.fill(count);
        if let Some(error) = &self.error {
            return Err(format!(
                "ERR the backup is incomplete, because the state could not be read: {error}"
            ));
        }
        write::bulk(&mut reply, self.window.get(..count).unwrap_or(&self.window));
        Ok(reply)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backup_allows_rereading_the_last_chunk_but_not_earlier_chunks() {
        let mut stream = Stream::of(b"abcde".to_vec());
        for (offset, expected) in [
            (0, Some("ab")),
            (2, Some("cd")),
            (2, Some("cd")),
            (0, None),
            (9, None),
            (4, Some("e")),
            (5, Some("")),
        ] {
            let expected = expected.map(|text| format!("${}\r\n{text}\r\n", text.len()).into_bytes());
            assert_eq!(stream.read(offset, 2).ok(), expected, "{offset}");
        }
    }

    #[test]
    fn deferred_backup_counts_only_when_confirmed_and_with_the_time_it_was_served() {
        let mut ledger = Ledger::default();
        ledger.finish(1, 0xa, 10);
        assert_eq!(ledger.counted, 10, "a client of an earlier release does not defer");
        for (id, digest, now) in [(2, 0xb, 20), (3, 0xc, 30), (4, 0xd, 40)] {
            ledger.deferred_id = Some(id);
            ledger.finish(id, digest, now);
        }
        let trace = [0xe, 0xc, 0xb, 0xc].map(|digest| (ledger.confirm(digest), ledger.counted));
        assert_eq!(trace, [(false, 10), (true, 30), (true, 30), (true, 30)]);

        (100..200).for_each(|digest| ledger.finish(4, digest, 50));
        assert_eq!((ledger.deferred.len(), ledger.confirm(0xd)), (MAX_DEFERRED, false));
    }

    #[test]
    fn backup_is_given_up_when_memory_runs_out_and_its_reader_learns_why() {
        let (mut backups, mut budget) = (Backups::default(), MemoryBudget::default());
        budget.limit = Some(256 << 20);
        let trace = [177, 220, 225].map(|used| {
            budget.measure(used << 20, 0);
            let is_given_up = backups.keep_within(&budget);
            backups.open = (!is_given_up).then(|| Open { id: 1, reader: 7, used: 5, reads: channel().0 });
            is_given_up
        });
        assert_eq!(trace, [false, false, true]);
        let read = backups.read(6, RequestId { connection: 7, number: 0 }, 1, 0, 9);
        assert_eq!(read, Err(format!("ERR {OUT_OF_MEMORY}")));
    }

    #[test]
    fn backup_is_closed_after_the_idle_timeout() {
        let open = Open { id: 1, reader: 7, used: 5, reads: channel().0 };
        let mut backups = Backups { open: Some(open), ..Backups::default() };
        for (now, reader) in [(IDLE_TIMEOUT, Some(7)), (IDLE_TIMEOUT + 5, None)] {
            backups.expire(now);
            assert_eq!(backups.reader(), reader);
        }
    }
}
