//! The blocking forms of the reads that run on the caller's thread.

use std::fmt;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use pollster::block_on;
use quorate_core::clerk::CallError;
use quorate_core::internal::Lender;
use quorate_core::typed::OnDisk;
use quorate_core::{Model, Typed};

use super::handle::{check_thread, wait, without_blocking_calls};
use super::{Freshness, Handle, Threads};

/// A [`ModelReader`] whose reads are futures. Any executor can await them.
pub type AsyncModelReader<M> = crate::ModelReader<M, Threads>;

impl<M: Model + Sync> Handle<Typed<M>> {
    /// Returns a handle whose reads run on the caller's thread, without encoding. Keep it, and clone it as needed.
    pub fn reader(&self) -> ModelReader<M> {
        ModelReader(self.as_async().reader())
    }
}

/// Reads a node's model on the caller's thread, by a closure or a query. The node applies no write while a read runs, so
/// keep reads short. The [async reader](crate::ModelReader) documents the errors of each call.
///
/// ```
/// # use quorate_handle::runtime::{CallError, Context, Freshness, Handle, Model, Typed};
/// # #[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
/// # struct Shop { prices: std::collections::BTreeMap<String, u32> }
/// # impl Model for Shop {
/// #     type Command = ();
/// #     type Query = ();
/// #     type Reply = ();
/// #     fn apply(&mut self, _: Context, (): ()) {}
/// #     fn query(&self, _: Context, (): ()) {}
/// # }
/// # fn example(node: Handle<Typed<Shop>>, item: &str) -> Result<(), CallError> {
/// let reader = node.reader();
/// let exact = reader.read_with(|shop| shop.prices.get(item).copied())?;
///
/// let recent = Freshness::MaxAge(std::time::Duration::from_secs(1));
/// let quick = reader.read_local_with(recent, |shop| shop.prices.get(item).copied())?;
/// # Ok(())
/// # }
/// ```
///
/// # Panics
///
/// A call panics if it is made from within a node's `apply`, `query` or `inspect`, or within another read.
#[must_use = "the node stops when its last handle is dropped"]
pub struct ModelReader<M: Model>(AsyncModelReader<M>);

impl<M: Model> Clone for ModelReader<M> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<M: Model> fmt::Debug for ModelReader<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<M: Model + Sync> ModelReader<M> {
    /// Returns the same reader with reads that are futures.
    pub const fn as_async(&self) -> &AsyncModelReader<M> {
        &self.0
    }

    /// Calls `look` with a model that has every acknowledged write.
    pub fn read_with<T>(&self, look: impl FnOnce(&M) -> T) -> Result<T, CallError> {
        at_model(|| block_on(self.0.read_with(look)))
    }

    /// Calls `look` with this node's model, once that is fresh enough.
    pub fn read_local_with<T>(
        &self,
        freshness: Freshness,
        look: impl FnOnce(&M) -> T,
    ) -> Result<T, CallError> {
        at_model(|| run_local(self.0.read_local_with(freshness, look)))
    }

    /// Runs a linearizable query.
    pub fn read(&self, query: M::Query) -> Result<M::Reply, CallError> {
        at_model(|| block_on(self.0.read(query)))
    }

    /// Runs a query on this node's model, once that is fresh enough.
    pub fn read_local(&self, query: M::Query, freshness: Freshness) -> Result<M::Reply, CallError> {
        at_model(|| run_local(self.0.read_local(query, freshness)))
    }
}

/// A [`DatabaseReader`] whose reads are futures. Any executor can await them.
pub type AsyncDatabaseReader<B> = crate::DatabaseReader<B, Threads>;

/// Methods for `quorate-sqlite`, whose connection is a `rusqlite::Connection`.
impl<B: Lender> Handle<OnDisk<B>> {
    /// Returns a handle whose reads run on the caller's thread, without encoding. Keep it, and clone it as needed.
    pub fn reader(&self) -> DatabaseReader<B> {
        DatabaseReader(self.as_async().reader())
    }

    /// Does the same as [`DatabaseReader::read_with`].
    pub fn read_with<T>(&self, read: impl FnOnce(&B::Connection) -> T) -> Result<T, CallError> {
        self.reader().read_with(read)
    }

    /// Does the same as [`DatabaseReader::read_local_with`].
    pub fn read_local_with<T>(
        &self,
        freshness: Freshness,
        read: impl FnOnce(&B::Connection) -> T,
    ) -> Result<T, CallError> {
        self.reader().read_local_with(freshness, read)
    }
}

/// Reads a node's SQLite database on the caller's thread, while writes go on. The [async
/// reader](crate::DatabaseReader) documents the errors of each call.
#[must_use = "the node stops when its last handle is dropped"]
pub struct DatabaseReader<B: Lender>(AsyncDatabaseReader<B>);

impl<B: Lender> Clone for DatabaseReader<B> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<B: Lender> fmt::Debug for DatabaseReader<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<B: Lender> DatabaseReader<B> {
    /// Returns the same reader with reads that are futures.
    pub const fn as_async(&self) -> &AsyncDatabaseReader<B> {
        &self.0
    }

    /// Calls `read` with a read-only connection that shows every acknowledged write.
    pub fn read_with<T>(&self, read: impl FnOnce(&B::Connection) -> T) -> Result<T, CallError> {
        wait(self.0.read_with(read))
    }

    /// Calls `read` with a read-only connection to this node's data, once that is fresh enough.
    pub fn read_local_with<T>(
        &self,
        freshness: Freshness,
        read: impl FnOnce(&B::Connection) -> T,
    ) -> Result<T, CallError> {
        check_thread();
        run_local(self.0.read_local_with(freshness, read))
    }

    /// Runs a linearizable query.
    pub fn read(&self, query: B::Query) -> Result<B::Reply, CallError> {
        wait(self.0.read(query))
    }

    /// Runs a query on this node's data, once that is fresh enough.
    pub fn read_local(&self, query: B::Query, freshness: Freshness) -> Result<B::Reply, CallError> {
        check_thread();
        run_local(self.0.read_local(query, freshness))
    }
}

/// Runs a `read` of a model, for which the node's writes may be waiting.
#[inline]
fn at_model<T>(read: impl FnOnce() -> T) -> T {
    check_thread();
    without_blocking_calls(read)
}

/// Most local reads are ready at once, and are spared the making of a waker.
#[inline]
fn run_local<T>(read: impl Future<Output = T>) -> T {
    let mut read = pin!(read);
    match read.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result,
        Poll::Pending => block_on(read),
    }
}
