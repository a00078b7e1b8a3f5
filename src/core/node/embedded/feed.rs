//! Keeps the changes of a node's state until all its readers have taken them.
//!
//! The readers share one queue, so a change costs the node the same for any number of them. The node never waits for a
//! reader. If the queue is too long, its oldest changes go, and only the readers that lack them are told so.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use crate::raft::LogIndex;
use crate::replica::Journaled;

/// The bytes that a reader takes beyond its next change. A stalled reader holds no more outside the queue.
const PORTION: usize = 8 << 10;

/// The queue between [`Action::Changed`](super::Action::Changed) and any number of readers.
#[derive(Debug)]
pub struct Feed {
    chunks: VecDeque<Chunk>,
    /// The number of the first chunk.
    first: u64,
    bytes: usize,
    max_bytes: usize,
    readers: usize,
}

/// The changes of one step.
#[derive(Debug)]
struct Chunk {
    changes: Vec<Journaled>,
    bytes: usize,
    /// The number of readers that have yet to finish this chunk.
    unread: usize,
}

/// The position of one reader.
#[derive(Debug)]
pub struct Cursor {
    /// The index of the state that the reader has begun with. Set this before the first [`pop`](Self::pop).
    pub start: LogIndex,
    next_chunk: u64,
    /// The position within that chunk.
    at: usize,
    taken: VecDeque<Journaled>,
}

impl Cursor {
    /// Returns the next of the changes that this reader has taken.
    pub fn pop(&mut self) -> Option<Journaled> {
        core::iter::from_fn(|| self.taken.pop_front())
            .find(|it| it.index() > self.start || planted!("watcher-repeats-changes-of-its-state"))
    }
}

impl Feed {
    /// Creates a feed that keeps `max_bytes` of changes, or those of the last step if that is more.
    pub const fn new(max_bytes: usize) -> Self {
        Self { chunks: VecDeque::new(), first: 0, bytes: 0, max_bytes, readers: 0 }
    }

    /// Adds a reader. Do this before it [takes its state](super::Embedded::watch).
    pub fn open(&mut self) -> Cursor {
        self.readers += 1;
        Cursor { start: 0, next_chunk: self.first + self.chunks.len() as u64, taken: VecDeque::new(), at: 0 }
    }

    /// Removes a reader.
    pub fn close(&mut self, cursor: Cursor) {
        self.readers -= 1;
        self.chunks
            .iter_mut()
            .skip(cursor.next_chunk.saturating_sub(self.first) as usize)
            .for_each(|it| it.unread -= 1);
        self.trim();
    }

    /// Appends the changes of one step. Returns `false` if no reader is left.
    pub fn push(&mut self, mut changes: Vec<Journaled>) -> bool {
        changes.shrink_to_fit();
        let bytes = changes.iter().map(Journaled::memory).sum::<usize>() + 4 * size_of::<Chunk>();
        self.bytes += bytes;
        self.chunks.push_back(Chunk { changes, bytes, unread: self.readers });
        self.trim();
        self.readers > 0
    }

    /// Gives the next changes to a reader that has used up its last. Returns `false` if there are none yet.
    pub fn refill(&mut self, cursor: &mut Cursor) -> bool {
        planted!("overflow-is-skipped-in-silence" => cursor.next_chunk = cursor.next_chunk.max(self.first));
        let Some(at) = cursor.next_chunk.checked_sub(self.first) else {
            cursor.taken.push_back(Journaled::Gap(LogIndex::MAX));
            return true;
        };
        let Some(chunk) = self.chunks.get_mut(at as usize) else { return false };
        let (mut rest, mut bytes) = (chunk.changes.iter().skip(cursor.at), 0);
        cursor.taken.extend(rest.next().cloned());
        cursor.taken.extend(
            rest.take_while(|it| {
                bytes += it.memory();
                bytes <= PORTION
            })
            .cloned(),
        );
        cursor.at += cursor.taken.len();
        if cursor.at >= chunk.changes.len() {
            (cursor.at, cursor.next_chunk, chunk.unread) = (0, cursor.next_chunk + 1, chunk.unread - 1);
            self.trim();
        }
        true
    }

    /// Returns the number of readers.
    pub const fn readers(&self) -> usize {
        self.readers
    }

    fn trim(&mut self) {
        while let Some(chunk) = self.chunks.front()
            && (chunk.unread == 0 || (self.bytes > self.max_bytes && self.chunks.len() > 1))
        {
            (self.bytes, self.first) = (self.bytes - chunk.bytes, self.first + 1);
            self.chunks.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::Context;

    #[test]
    fn stalled_reader_keeps_no_long_change_alive() {
        let (mut feed, long) = (Feed::new(0), bytes::Bytes::from(alloc::vec![0; 1 << 20]));
        let mut stalled = feed.open();
        feed.push([1, 2].map(|at| Journaled::Command(Context::at(at, 0), long.clone(), "".into())).into());
        assert!(feed.refill(&mut stalled) && stalled.pop().is_some() && !long.is_unique());
        feed.push([Journaled::Expiry(Context::at(3, 0))].into());
        assert!(long.is_unique());
    }

    #[test]
    fn slow_reader_alone_misses_changes_and_nothing_is_kept_without_it() {
        let mut feed = Feed::new(1_000);
        let [mut quick, mut slow] = [feed.open(), feed.open()];
        for index in 1..100 {
            assert!(feed.push([Journaled::Expiry(Context::at(index, 0))].into()) && feed.refill(&mut quick));
            assert_eq!(quick.pop().map(|it| it.index()), Some(index));
            assert!((1..=1_000).contains(&feed.bytes) && quick.pop().is_none() && !feed.refill(&mut quick));
        }
        assert!(feed.refill(&mut slow) && matches!(slow.pop(), Some(Journaled::Gap(_))));
        feed.close(slow);
        assert_eq!(feed.bytes, 0);
        feed.close(quick);
        assert!(!feed.push(Vec::new()) && feed.chunks.is_empty());
    }

    fn expiry(index: LogIndex) -> Journaled {
        Journaled::Expiry(Context::at(index, 0))
    }

    /// Refills `cursor` once, and returns the indexes of its changes.
    fn take(feed: &mut Feed, cursor: &mut Cursor) -> Vec<LogIndex> {
        feed.refill(cursor);
        core::iter::from_fn(|| cursor.pop()).map(|it| it.index()).collect()
    }

    #[test]
    fn new_reader_gets_only_the_changes_after_its_state() {
        let mut feed = Feed::new(10_000);
        feed.open();
        feed.push([expiry(1)].into());
        let mut late = Cursor { start: 2, ..feed.open() };
        feed.push([2, 3].map(expiry).into());
        assert_eq!(take(&mut feed, &mut late), [3]);
    }

    #[test]
    fn feed_keeps_changes_that_just_fill_it() {
        let mut feed = Feed::new(0);
        let mut cursor = feed.open();
        feed.push([expiry(1)].into());
        feed.max_bytes = 2 * feed.bytes;
        feed.push([expiry(2)].into());
        assert_eq!(take(&mut feed, &mut cursor), [1]);
    }

    #[test]
    fn reader_takes_at_most_a_portion_beyond_its_next_change() {
        let command = |len| Journaled::Command(Context::at(2, 0), alloc::vec![0; len].into(), "".into());
        let mut feed = Feed::new(0);
        let mut cursor = feed.open();
        feed.push([expiry(1), command(PORTION - command(0).memory()), expiry(3)].into());
        assert_eq!(take(&mut feed, &mut cursor), [1, 2]);
        assert_eq!(take(&mut feed, &mut cursor), [3]);
        assert_eq!(feed.bytes, 0);
    }
}
