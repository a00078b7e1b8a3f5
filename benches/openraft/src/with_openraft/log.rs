//! openraft's log store. All reads are served from memory. With a file, every change is also written there.

use std::collections::VecDeque;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::{Arc, RwLock};

use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogState, RaftLogReader};
use serde::Serialize;
use tokio::sync::oneshot;

use super::log_file::LogFile;
use super::{Entry, LogId, Types, Vote, frames};

/// A change of the log, as it is written to the file.
#[derive(Serialize)]
enum Record<'a> {
    Entry(&'a Entry),
    Vote(&'a Vote),
    TruncateAfter(Option<LogId>),
    Purge(LogId),
}

#[derive(Default)]
struct Contents {
    vote: Option<Vote>,
    purged: Option<LogId>,
    /// The entries that have not been purged, in index order and without gaps.
    entries: VecDeque<Entry>,
}

impl Contents {
    /// Returns the number of stored entries whose index is below `index`.
    fn count_before(&self, index: u64) -> usize {
        let first = self.entries.front().map_or(0, |entry| entry.log_id.index);
        index.saturating_sub(first).min(self.entries.len() as u64) as usize
    }
}

/// A shared handle through which openraft reads the log, to replicate and to apply entries.
#[derive(Clone, Default)]
pub struct Reader(Arc<RwLock<Contents>>);

impl RaftLogReader<Types> for Reader {
    async fn try_get_log_entries<R: RangeBounds<u64> + Send>(&mut self, range: R) -> io::Result<Vec<Entry>> {
        let contents = self.0.read().unwrap();
        let start = contents.count_before(match range.start_bound() {
            Bound::Included(&index) => index,
            Bound::Excluded(&index) => index.saturating_add(1),
            Bound::Unbounded => 0,
        });
        let end = contents.count_before(match range.end_bound() {
            Bound::Included(&index) => index.saturating_add(1),
            Bound::Excluded(&index) => index,
            Bound::Unbounded => u64::MAX,
        });
        Ok(contents.entries.range(start..end.max(start)).cloned().collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.0.read().unwrap().vote)
    }
}

/// The log of one node.
pub struct Log {
    memory: Reader,
    file: Option<LogFile>,
}

impl Log {
    /// Creates an empty log. If `file` is `None`, an entry counts as flushed as soon as it is in memory.
    pub fn new(file: Option<LogFile>) -> Self {
        Self { memory: Reader::default(), file }
    }

    /// Writes `record` to the log file and waits for the fsync. Does nothing if the log has no file.
    async fn persist(&self, record: Record<'_>) -> io::Result<()> {
        let Some(file) = &self.file else { return Ok(()) };
        let (mut bytes, (sender, synced)) = (Vec::new(), oneshot::channel());
        frames::encode(&record, &mut bytes)?;
        file.append(bytes, move |result| drop(sender.send(result)))?;
        synced.await.map_err(io::Error::other)?
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Reader;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let contents = self.memory.0.read().unwrap();
        let last_log_id = contents.entries.back().map(|entry| entry.log_id).or(contents.purged);
        Ok(LogState { last_purged_log_id: contents.purged, last_log_id })
    }

    async fn get_log_reader(&mut self) -> Reader {
        self.memory.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.persist(Record::Vote(vote)).await?;
        self.memory.0.write().unwrap().vote = Some(*vote);
        Ok(())
    }

    // Returns before the fsync, so that a leader can replicate entries while its own disk is still writing
    // them.
    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + Send,
    {
        let Some(file) = &self.file else {
            self.memory.0.write().unwrap().entries.extend(entries);
            flushed.io_completed(Ok(()));
            return Ok(());
        };
        let entries: Vec<Entry> = entries.into_iter().collect();
        // An entry of this workload encodes to about 130 bytes, so 160 bytes per entry avoid a reallocation.
        let mut bytes = Vec::with_capacity(entries.len() * 160);
        entries.iter().try_for_each(|entry| frames::encode(&Record::Entry(entry), &mut bytes))?;
        self.memory.0.write().unwrap().entries.extend(entries);
        file.append(bytes, move |result| flushed.io_completed(result))
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.persist(Record::TruncateAfter(last)).await?;
        let mut contents = self.memory.0.write().unwrap();
        let kept = last.map_or(0, |last| contents.count_before(last.index + 1));
        contents.entries.truncate(kept);
        Ok(())
    }

    async fn purge(&mut self, last: LogId) -> io::Result<()> {
        self.persist(Record::Purge(last)).await?;
        let mut contents = self.memory.0.write().unwrap();
        let count = contents.count_before(last.index + 1);
        let kept = contents.entries.split_off(count);
        let purged = std::mem::replace(&mut contents.entries, kept);
        contents.purged = Some(last);
        // Free the purged entries on another thread. Freeing half a million entries here would stall the node.
        tokio::task::spawn_blocking(move || drop(purged));
        Ok(())
    }
}
