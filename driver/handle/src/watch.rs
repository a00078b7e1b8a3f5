//! The stream of a node's applied commands. The core's `Feed` decides what each watcher gets. This file adds the lock
//! and the wakers, and decodes the changes on the watcher's own thread.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::task::{self, Poll, Waker};
use std::{fmt, mem};

use quorate_core::Context;
use quorate_core::internal::{Cursor, Feed};
use quorate_core::raft::LogIndex;
use quorate_core::replica::Journaled;
use quorate_core::typed::{self, TypedMachine};

use crate::lock;

/// The most watchers that one turn of the node wakes. A runtime would run thousands of them before the node's next turn.
const WOKEN: usize = 32;

/// The number of changes after which a watcher lets other tasks run.
const RUN: usize = 64;

/// A change of the replicated state, with the command type `C` and the reply type `R`. Nothing else changes a state, so a
/// copy that repeats these calls stays equal to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Applied<C, R> {
    /// `apply` has run. A write that was retried appears once.
    Command {
        /// The command's index and time. Indexes increase, and skip the entries that have no command.
        context: Context,
        /// The command that has run.
        command: C,
        /// What the command has returned.
        reply: R,
    },
    /// `expire` has run, because the state's `next_deadline` had come. A command with the same index may follow.
    Expiry {
        /// The index and the time that `expire` has got.
        context: Context,
    },
}

/// The reason why a [`Watch`] has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum WatchError {
    /// The next changes are unknown. The watcher has lagged by more than
    /// [`watch_bytes`](crate::Config::watch_bytes), the node has caught up by a snapshot, or the state has [learnt of an
    /// outage](quorate_core::Model::AFTER_OUTAGE). Watch again.
    Missed,
    /// The next change cannot be decoded, for the given reason. Watch again.
    Unreadable(String),
    /// The node has stopped.
    Stopped,
}

impl fmt::Display for WatchError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const AGAIN: &str = "call watch again, and read the state with it";
        match self {
            Self::Missed => {
                write!(
                    f,
                    "the watch has missed changes, because it or its node has lagged, or after an outage; {AGAIN}"
                )
            }
            Self::Unreadable(why) => write!(f, "the watch cannot decode a change: {why}; {AGAIN}"),
            Self::Stopped => f.write_str("the watch has ended, because its node has stopped"),
        }
    }
}

impl std::error::Error for WatchError {}

type Next<S> = Result<Applied<<S as TypedMachine>::Command, <S as TypedMachine>::Reply>, WatchError>;

/// The changes that a node applies, in order and without a gap. [`Handle::watch`](crate::Handle::watch) makes it.
///
/// The node never waits for a watch, and no watch keeps it running. Each watch decodes each change, so thousands of
/// them can fall behind a busy node.
///
/// A watch is silent while the node is cut off, which
/// [`Handle::health`](crate::Handle::health) shows. As a [`Stream`](futures_core::Stream), it ends after its first error.
///
/// ```
/// # use quorate_core::{Model, Typed, clerk::CallError};
/// # use quorate_handle::{Applied, Handle, driver::Driver};
/// # async fn mirror<M: Model>(node: Handle<Typed<M>, impl Driver>) -> Result<(), CallError> {
/// loop {
///     let (mut copy, mut changes) = node.watch(|state| M::clone(state)).await?;
///     while let Ok(change) = changes.recv().await {
///         match change {
///             Applied::Command { context, command, .. } => _ = copy.apply(context, command),
///             Applied::Expiry { context } => copy.expire(context),
///         }
///     }
/// }
/// # }
/// ```
pub struct Watch<S> {
    watchers: Arc<Watchers>,
    id: u64,
    cursor: Result<Cursor, WatchError>,
    index: LogIndex,
    /// The number of changes since this watch has last yielded.
    run: usize,
    state: PhantomData<fn() -> S>,
}

impl<S> Watch<S> {
    /// Returns the index of the last change that was received, or else that of the state with which the watch began.
    pub const fn index(&self) -> LogIndex {
        self.index
    }

    pub(crate) fn start_at(&mut self, index: LogIndex) {
        self.index = index;
        self.cursor.iter_mut().for_each(|it| it.start = index);
    }

    fn close(&mut self, why: WatchError) {
        if let Ok(cursor) = mem::replace(&mut self.cursor, Err(why)) {
            let mut shared = lock(&self.watchers.shared);
            shared.feed.close(cursor);
            let waker = (shared.waiting.remove(&self.id), shared.due.remove(&self.id));
            drop((shared, waker));
        }
    }
}

impl<S: TypedMachine> Watch<S> {
    /// Waits for the next change. No change is lost if the future is dropped, as in a `select!`.
    ///
    /// # Errors
    ///
    /// The watch has ended. Every later call returns the same error.
    pub async fn recv(&mut self) -> Result<Applied<S::Command, S::Reply>, WatchError> {
        poll_fn(|cx| self.poll_recv(cx)).await
    }

    fn poll_recv(&mut self, cx: &mut task::Context<'_>) -> Poll<Next<S>> {
        let cursor = self.cursor.as_mut().map_err(|it| it.clone())?;
        self.run += 1;
        if self.run > RUN {
            self.run = 0;
            self.watchers.queue(self.id, cx.waker());
            return Poll::Pending;
        }
        let next = loop {
            if let Some(change) = cursor.pop() {
                break decode::<S>(&change).inspect(|_| self.index = change.index());
            }
            let mut shared = lock(&self.watchers.shared);
            match shared.feed.refill(cursor) {
                true => {}
                false if shared.has_ended => break Err(WatchError::Stopped),
                false => {
                    self.run = 0;
                    let earlier = shared.waiting.insert(self.id, cx.waker().clone());
                    drop((shared, earlier));
                    return Poll::Pending;
                }
            }
        };
        Poll::Ready(next.inspect_err(|why| self.close(why.clone())))
    }
}

#[deny(clippy::wildcard_enum_match_arm)]
pub(crate) fn decode<S: TypedMachine>(change: &Journaled) -> Next<S> {
    match *change {
        Journaled::Command(context, ref command, ref reply) => Ok(Applied::Command {
            context,
            command: typed::decode(command).map_err(|it| WatchError::Unreadable(it.to_string()))?,
            reply: quorate_core::internal::read_reply(reply)
                .map_err(|it| WatchError::Unreadable(it.to_string()))?,
        }),
        Journaled::Expiry(context) => Ok(Applied::Expiry { context }),
        Journaled::Gap(_) | Journaled::Outage(..) => Err(WatchError::Missed),
        _ => unreachable!("this crate pins the version of the core"),
    }
}

impl<S: TypedMachine> futures_core::Stream for Watch<S> {
    type Item = Result<Applied<S::Command, S::Reply>, WatchError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut task::Context<'_>) -> Poll<Option<Self::Item>> {
        if self.cursor.is_ok() { self.poll_recv(cx).map(Some) } else { Poll::Ready(None) }
    }
}

impl<S> Drop for Watch<S> {
    fn drop(&mut self) {
        self.close(WatchError::Stopped);
    }
}

impl<S> fmt::Debug for Watch<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").field("index", &self.index).finish_non_exhaustive()
    }
}

/// What a node shares with its watches. Wakers are woken and dropped outside the lock, because they may own a watch.
pub(crate) struct Watchers {
    shared: Mutex<Shared>,
    /// Whether `due` may have a watcher, so that a turn without any needs no lock.
    is_any_due: AtomicBool,
    node: Waker,
}

struct Shared {
    feed: Feed,
    /// The watchers that wait for a change, and those that have changes to read, by their ids.
    waiting: BTreeMap<u64, Waker>,
    due: BTreeMap<u64, Waker>,
    last_woken: u64,
    last_id: u64,
    has_ended: bool,
}

impl Shared {
    /// Takes the next due watcher. Each gets its turn, in the order of the ids.
    fn next_due(&mut self) -> Option<Waker> {
        self.last_woken = *self.due.range(self.last_woken + 1..).chain(&self.due).next()?.0;
        self.due.remove(&self.last_woken)
    }
}

impl Watchers {
    pub(crate) fn new(max_bytes: usize, node: Waker) -> Self {
        let (waiting, due, last_woken, last_id, has_ended, is_any_due) = Default::default();
        Self {
            shared: Mutex::new(Shared {
                feed: Feed::new(max_bytes),
                waiting,
                due,
                last_woken,
                last_id,
                has_ended,
            }),
            is_any_due,
            node,
        }
    }

    pub(crate) fn open<S>(self: &Arc<Self>) -> Watch<S> {
        let mut shared = lock(&self.shared);
        shared.last_id += 1;
        let (id, cursor) = (shared.last_id, Ok(shared.feed.open()));
        Watch { watchers: Arc::clone(self), id, cursor, index: 0, run: 0, state: PhantomData }
    }

    /// Returns `false` if no watch is left.
    pub(crate) fn publish(&self, changes: Vec<Journaled>) -> bool {
        let mut shared = lock(&self.shared);
        let waiting = mem::take(&mut shared.waiting).into_iter();
        let replaced: Vec<_> = waiting.filter_map(|(id, waker)| shared.due.insert(id, waker)).collect();
        let is_read = shared.feed.push(changes);
        self.is_any_due.store(true, SeqCst);
        drop((shared, replaced));
        is_read
    }

    /// Lets a watcher go on after the others have had their turn.
    fn queue(&self, id: u64, waker: &Waker) {
        let mut shared = lock(&self.shared);
        if shared.has_ended || shared.feed.readers() <= WOKEN {
            drop(shared);
            return waker.wake_by_ref();
        }
        let (earlier, is_known) = (shared.due.insert(id, waker.clone()), self.is_any_due.swap(true, SeqCst));
        drop((shared, earlier));
        if !is_known {
            self.node.wake_by_ref();
        }
    }

    /// Wakes the next due watchers, and asks for another turn of the node if more are due.
    pub(crate) fn wake_some(&self) {
        if self.is_any_due.load(SeqCst) {
            let mut shared = lock(&self.shared);
            let mut wakers: Vec<_> = std::iter::from_fn(|| shared.next_due()).take(WOKEN).collect();
            wakers.extend((!shared.due.is_empty()).then(|| self.node.clone()));
            self.is_any_due.store(!shared.due.is_empty(), SeqCst);
            drop(shared);
            wakers.into_iter().for_each(Waker::wake);
        }
    }

    pub(crate) fn end(&self) {
        let mut shared = lock(&self.shared);
        shared.has_ended = true;
        let all = [mem::take(&mut shared.waiting), mem::take(&mut shared.due)];
        drop(shared);
        all.into_iter().flat_map(BTreeMap::into_values).for_each(Waker::wake);
    }
}
