//! `Follower`, which turns the pages of a state's `Feed` into a stream of changes.

use std::collections::VecDeque;
use std::fmt;

use quorate_core::clerk::CallError;
use quorate_core::internal::PageReply;
#[cfg(doc)]
use quorate_core::typed::Feed;
use quorate_core::typed::{Cursor, Page};

use crate::QueryWatch;

/// The reason why a [`Follower`] has returned no change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FollowError {
    /// The feed has dropped the next changes, or a restore has undone the cursor. Every later call fails likewise.
    Missed,
    /// The query has failed, for example because no majority was reached. The next call goes on from the same cursor.
    Call(CallError),
}

impl fmt::Display for FollowError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missed => f.write_str(
                "the feed lacks the changes after this cursor; read the state again, and follow from its cursor",
            ),
            Self::Call(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for FollowError {}

/// Returns each change of a state's [`Feed`] once and in order, through any failover.
///
/// ```
/// # use quorate_core::typed::{Cursor, Feed, Page, calls::Watching};
/// # use quorate_handle::{Client, FollowError, Follower};
/// #[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
/// struct Jobs(Feed<String>);
///
/// #[quorate_core::calls]
/// impl Jobs {
///     fn changes(&self, after: Cursor) -> Page<String> {
///         self.0.page(after, |_| true)
///     }
/// }
///
/// async fn print_jobs(client: &Client<Jobs>, start: Cursor) -> Result<(), FollowError> {
///     let mut jobs = Follower::new(start, |after| Watching(client).changes(after));
///     loop {
///         println!("{}", jobs.recv().await?);
///     }
/// }
/// ```
#[must_use = "a follower does nothing until `recv` is called"]
pub struct Follower<'a, T> {
    begin_watch: Box<dyn FnMut(Cursor) -> QueryWatch<Page<T>> + Send + 'a>,
    /// The watch of the page after `next`, once that is needed.
    watch: Option<QueryWatch<Page<T>>>,
    /// The changes of the last page that have not been returned, and the position after that page.
    changes: VecDeque<(Cursor, T)>,
    next: Cursor,
    /// The position after the last change that was returned.
    returned: Cursor,
}

impl<T> fmt::Debug for Follower<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Follower").field("cursor", &self.cursor()).finish_non_exhaustive()
    }
}

impl<'a, T> Follower<'a, T> {
    /// Follows from `start` on. `watch` must return a watch of the page after the cursor that it gets, or for a database of
    /// the `Result` of that page. Such an error becomes [`CallError::QueryFailed`].
    pub fn new<P: PageReply<Change = T>>(
        start: Cursor,
        mut watch: impl FnMut(Cursor) -> QueryWatch<P> + Send + 'a,
    ) -> Self {
        Self {
            begin_watch: Box::new(move |after| {
                watch(after).try_map(|it| it.into_page().map_err(CallError::QueryFailed))
            }),
            watch: None,
            changes: VecDeque::new(),
            next: start,
            returned: start,
        }
    }

    /// Returns the cursor from which another follower would get exactly the changes that this follower has not returned.
    pub fn cursor(&self) -> Cursor {
        if self.changes.is_empty() { self.next } else { self.returned }
    }

    /// Waits for the next change, without a timeout. Dropping the future loses no change.
    ///
    /// # Errors
    ///
    /// This follower has fallen too far behind, or a query has failed.
    pub async fn recv(&mut self) -> Result<T, FollowError> {
        loop {
            if let Some((cursor, change)) = self.changes.pop_front() {
                self.returned = cursor;
                return Ok(change);
            }
            let page = self.watch.get_or_insert_with(|| (self.begin_watch)(self.next)).changed().await;
            if matches!(page, Ok(Page::Changes { next, .. }) if next == self.next) {
                continue;
            }
            // A watch shows each reply only once, so even an error needs a new watch, which meets the same page again.
            self.watch = None;
            let Page::Changes { changes, next } = page.map_err(FollowError::Call)? else {
                return Err(FollowError::Missed);
            };
            self.changes = changes.into();
            self.next = next;
        }
    }
}
