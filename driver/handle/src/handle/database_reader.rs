//! `DatabaseReader`, whose reads borrow a connection on the caller's thread.

use std::fmt;

use quorate_core::Context;
use quorate_core::clerk::CallError;
use quorate_core::internal::{Lender, SharedDatabase};
use quorate_core::node::embedded::Freshness;
use quorate_core::raft::LogIndex;
use quorate_core::replica::{Refused, StateError};
use quorate_core::typed::OnDisk;

use super::Handle;
use super::entering::at_present;
use crate::driver::Driver;

impl<B: Lender, D: Driver> Handle<OnDisk<B>, D> {
    /// Returns a handle whose reads run on the caller's thread, without encoding. Keep it, and clone it as needed.
    pub fn reader(&self) -> DatabaseReader<B, D> {
        DatabaseReader(self.clone())
    }
}

/// Reads a node's SQLite database on the caller's thread, by a closure or a query. Any number of threads read at once, each
/// in a transaction of its own, and writes go on meanwhile. Like a [`Handle`], a reader keeps its node running, and clones
/// are cheap.
///
/// **A read blocks its thread** for as long as its SQL takes. It may also wait a moment while the write-ahead log starts
/// over. So within an async task, give a long read to [`Handle::read_with`], which has threads for that.
#[must_use = "the node stops when its last handle is dropped"]
pub struct DatabaseReader<B: Lender, D>(Handle<OnDisk<B>, D>);

impl<B: Lender, D> Clone for DatabaseReader<B, D> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<B: Lender, D> fmt::Debug for DatabaseReader<B, D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("DatabaseReader").field(&self.0).finish()
    }
}

impl<B: Lender, D: Driver> DatabaseReader<B, D> {
    /// Calls `read` with a read-only connection that shows every write that any node acknowledged before this call.
    /// Concurrent reads share one round trip to a majority. If `read` panics, the panic is propagated to the caller.
    ///
    /// # Errors
    ///
    /// No majority was reached within the call timeout, or as for [`read_local_with`](Self::read_local_with).
    pub async fn read_with<T>(&self, read: impl FnOnce(&B::Connection) -> T) -> Result<T, CallError> {
        self.read_local_with(Freshness::MinIndex(self.0.pass_barrier().await?), read).await
    }

    /// Calls `read` with a read-only connection to this node's data, as soon as that has the given `freshness`. While it
    /// has, the read needs neither another node nor this node's thread.
    ///
    /// # Errors
    ///
    /// [`Refused::TimedOut`] if the data stays too stale for the call timeout, or if a statement was interrupted.
    /// [`Refused::Stopping`] if the node has stopped, or a statement has met a damaged page. The call fails even if `read`
    /// has ignored the statement's error.
    pub async fn read_local_with<T>(
        &self,
        freshness: Freshness,
        read: impl FnOnce(&B::Connection) -> T,
    ) -> Result<T, CallError> {
        self.run(freshness, |shared, context| B::lend(shared, context, read)).await
    }

    /// Like [`read_with`](Self::read_with), but runs a query.
    ///
    /// # Errors
    ///
    /// As for `read_with`.
    pub async fn read(&self, query: B::Query) -> Result<B::Reply, CallError> {
        self.read_local(query, Freshness::MinIndex(self.0.pass_barrier().await?)).await
    }

    /// Like [`read_local_with`](Self::read_local_with), but runs a query.
    ///
    /// # Errors
    ///
    /// As for `read_local_with`.
    pub async fn read_local(&self, query: B::Query, freshness: Freshness) -> Result<B::Reply, CallError> {
        self.run(freshness, |shared, context| B::answer(shared, context, query).map(Some)).await
    }

    #[inline]
    async fn run<T, F>(&self, freshness: Freshness, read: F) -> Result<T, CallError>
    where
        F: FnOnce(&dyn SharedDatabase, Context) -> Result<Option<T>, StateError>,
    {
        let node = &*self.0.0.node;
        let gate = |least: LogIndex, read: F| match node.database.as_deref().zip(node.readable.get()) {
            Some((shared, last)) if last.index >= least => {
                Ok(read(shared, at_present(last, node.wall_clock)))
            }
            _ => Err(read),
        };
        match self.0.enter_in_turn(freshness, read, gate).await? {
            Ok(result) => result.ok_or(CallError::Refused(Refused::TimedOut)),
            Err(error) => {
                // The node's next checkup finds the same damage.
                tracing::warn!("a read has failed: {error}");
                Err(CallError::Refused(Refused::Stopping))
            }
        }
    }
}
