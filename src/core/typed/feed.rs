//! The recent changes of a state, which other processes follow without a gap.
//!
//! The feed is a part of the state. So all nodes have the same changes under the same cursors, also after a restart or a
//! snapshot, and a follower can go on at any node.

use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::raft::LogIndex;
use crate::replica::Context;

/// The most changes in a page, and the bytes of their encodings from which a page takes no further change.
const PAGE_CHANGES: usize = 1 << 10;
const PAGE_BYTES: usize = 256 << 10;

/// A position in a [`Feed`], just after one of its changes. The default is the position before the first change.
///
/// A follower can store its cursor with serde, or as text such as `17@4711`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Cursor(u64, LogIndex);

impl Cursor {
    /// Returns the position after the change with the number `count`, which the entry at `index` has pushed.
    #[doc(hidden)]
    pub const fn after(count: u64, index: LogIndex) -> Self {
        Self(count, index)
    }

    /// Returns the number of changes up to this position.
    pub const fn count(self) -> u64 {
        self.0
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.0, self.1)
    }
}

impl FromStr for Cursor {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = |(count, index): (&str, &str)| Some(Self(count.parse().ok()?, index.parse().ok()?));
        text.trim().split_once('@').and_then(parse).ok_or("a cursor has two numbers, as in 17@4711")
    }
}

/// What a [`Feed`] has after a cursor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Page<T> {
    /// The next changes, which may be none.
    Changes {
        /// The changes in their order, each with the position after it.
        changes: Vec<(Cursor, T)>,
        /// The cursor for the next page. It also passes the changes that were filtered out.
        next: Cursor,
    },
    /// The feed has dropped changes after the cursor, or the cursor is from a history that a restore has undone. Read the state
    /// again, together with [`Feed::cursor`].
    Missed,
}

/// Returns whether a page with this number of `changes`, whose encodings have this many `bytes`, takes no further change.
pub const fn is_page_full(changes: usize, bytes: usize) -> bool {
    changes >= PAGE_CHANGES || bytes >= PAGE_BYTES
}

/// The reply of a query that a `Follower` follows: a page, or for a database the `Result` of a page.
#[diagnostic::on_unimplemented(
    message = "a `Follower` needs a query that returns a `Page`, and not `{Self}`"
)]
pub trait PageReply: 'static {
    /// The type of the changes.
    type Change;

    /// Returns the page, or the text of the query's error.
    fn into_page(self) -> Result<Page<Self::Change>, String>;
}

impl<T: 'static> PageReply for Page<T> {
    type Change = T;

    fn into_page(self) -> Result<Self, String> {
        Ok(self)
    }
}

impl<T: 'static, E: fmt::Debug + 'static> PageReply for Result<Page<T>, E> {
    type Change = T;

    fn into_page(self) -> Result<Page<T>, String> {
        self.map_err(|error| alloc::format!("{error:?}"))
    }
}

/// The latest changes of a state, as a field of that state. Commands and `expire` push whatever they count as a change, and a
/// query returns a [`Page`]. A driver's `Follower` calls that query.
///
/// ```
/// use quorate_core::Context;
/// use quorate_core::typed::{Feed, Page};
///
/// let mut feed = Feed::default();
/// let start = feed.cursor();
/// let after_jobs = feed.push(Context::at(5, 0), "jobs/1");
/// let after_logs = feed.push(Context::at(6, 0), "logs/1");
///
/// let page = feed.page(start, |key| key.starts_with("jobs/"));
/// assert_eq!(page, Page::Changes { changes: vec![(after_jobs, "jobs/1")], next: after_logs });
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Feed<T> {
    /// This is stored, because a build with another number would come to another state.
    capacity: usize,
    /// The position before the oldest change that is kept.
    start: Cursor,
    /// The changes, each with the index of its entry. A restored cluster counts its changes on from the backup, but its
    /// indexes jump ahead. So the index tells a cursor of the lost history from a new cursor with the same count.
    changes: VecDeque<(LogIndex, T)>,
}

/// Keeps 10,000 changes.
impl<T> Default for Feed<T> {
    fn default() -> Self {
        Self::with_capacity(10_000)
    }
}

impl<T> Feed<T> {
    /// Returns an empty feed that keeps the last `capacity` changes. They are in memory, and in each snapshot.
    pub const fn with_capacity(capacity: usize) -> Self {
        Self { capacity, start: Cursor(0, 0), changes: VecDeque::new() }
    }

    /// Sets the number of changes to keep. Call this in a command, so that all nodes do so at the same entry.
    pub fn set_capacity(&mut self, capacity: usize) {
        self.capacity = capacity;
        self.trim();
    }

    /// Appends a `change`, and returns the position after it. `context` is that of the command or the expiry.
    pub fn push(&mut self, context: Context, change: T) -> Cursor {
        self.changes.push_back((context.index, change));
        self.trim();
        self.cursor()
    }

    /// Returns the position after the latest change. A query that lists the state should return it too, so that its caller can
    /// follow from exactly that state.
    pub fn cursor(&self) -> Cursor {
        self.cursor_after(self.changes.len())
    }

    /// Returns the changes after the cursor `after` for which `is_wanted` returns `true`. A page has at most 1,024 changes, and
    /// ends with the change that takes it to 256 KiB.
    pub fn page(&self, after: Cursor, mut is_wanted: impl FnMut(&T) -> bool) -> Page<T>
    where
        T: Clone + Serialize,
    {
        let mut seen = after.0.checked_sub(self.start.0).and_then(|it| usize::try_from(it).ok());
        seen = seen.filter(|it| *it <= self.changes.len() && self.cursor_after(*it) == after);
        planted!("feed-skips-what-it-has-dropped" => seen = seen.or(Some(0)));
        let Some(mut seen) = seen else { return Page::Missed };
        let (mut changes, mut bytes) = (Vec::new(), Vec::new());
        for (_, change) in self.changes.range(seen..) {
            if is_page_full(changes.len(), bytes.len()) {
                break;
            }
            seen += 1;
            if is_wanted(change) {
                // A change that cannot be encoded makes the query fail, with the reason.
                let _ = ciborium::into_writer(change, &mut bytes);
                changes.push((self.cursor_after(seen), change.clone()));
            }
        }
        Page::Changes { changes, next: self.cursor_after(seen) }
    }

    /// Returns the position after the first `kept` of the changes that are kept.
    fn cursor_after(&self, kept: usize) -> Cursor {
        let last = kept.checked_sub(1).and_then(|at| self.changes.get(at));
        last.map_or(self.start, |(index, _)| Cursor(self.start.0.saturating_add(kept as u64), *index))
    }

    fn trim(&mut self) {
        let excess = self.changes.len().saturating_sub(self.capacity);
        self.start = self.cursor_after(excess);
        self.changes.drain(..excess);
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    fn push(feed: &mut Feed<u64>, indexes: impl IntoIterator<Item = u64>) -> Vec<Cursor> {
        indexes.into_iter().map(|index| feed.push(Context::at(index, 0), index)).collect()
    }

    #[test]
    fn cursor_is_served_until_the_change_after_it_is_dropped() {
        let mut feed = Feed::with_capacity(2);
        let cursors = push(&mut feed, [5, 5, 6]);
        assert_eq!(feed.page(Cursor::default(), |_| true), Page::Missed);
        let changes = [(cursors[1], 5), (cursors[2], 6)].into();
        assert_eq!(feed.page(cursors[0], |_| true), Page::Changes { changes, next: cursors[2] });
        feed.set_capacity(0);
        assert_eq!(feed.page(cursors[1], |_| true), Page::Missed);
        assert_eq!(feed.page(cursors[2], |_| true), Page::Changes { changes: Vec::new(), next: cursors[2] });
    }

    #[test]
    fn cursor_from_after_a_backup_is_missed_in_the_restored_feed() {
        let mut feed = Feed::default();
        let saved = push(&mut feed, [5])[0];
        let mut restored = feed.clone();
        let lost = push(&mut feed, [6])[0];
        assert_eq!(restored.page(lost, |_| true), Page::Missed);
        push(&mut restored, [1_000, 1_001]);
        assert_eq!(restored.page(lost, |_| true), Page::Missed);
        assert!(
            matches!(restored.page(saved, |_| true), Page::Changes { changes, .. } if changes.len() == 2)
        );
    }

    #[test]
    fn page_ends_at_its_number_of_changes_or_at_its_bytes() {
        for (len, expected) in [(1, PAGE_CHANGES), (PAGE_BYTES / 2, 2)] {
            let mut feed = Feed::default();
            for _ in 0..=expected {
                feed.push(Context::at(1, 0), "a".repeat(len));
            }
            let Page::Changes { changes, next } = feed.page(Cursor::default(), |_| true) else { panic!() };
            assert_eq!((changes.len(), next.count()), (expected, expected as u64));
        }
    }

    #[test]
    fn cursor_comes_back_from_its_text() {
        assert_eq!((Cursor(17, 4711).to_string() + "\r\n").parse(), Ok(Cursor(17, 4711)));
        assert!(["", "17", "17@", "a@1"].iter().all(|it| it.parse::<Cursor>().is_err()));
    }
}
