//! Reads that are closures on a database's connection.
//!
//! The database keeps the closure, and names it by a short query. That query takes the way of any local read, so a closure
//! has the same freshness, limits and threads.

use std::any::Any;
use std::panic::{self, AssertUnwindSafe};

use quorate_core::bytes::Bytes;
use quorate_core::clerk::{Call, CallError};
use quorate_core::internal::Lender;
use quorate_core::internal::ReadClosure;
use quorate_core::node::embedded::Freshness;
use quorate_core::replica::{Outcome, Refused, Request};
use quorate_core::typed::OnDisk;

use super::Handle;
use crate::driver::Driver;

/// Methods for `quorate-sqlite`, whose connection is a `rusqlite::Connection`.
impl<B: Lender, D: Driver> Handle<OnDisk<B>, D> {
    /// Calls `read` with a read-only connection that shows every write that any node acknowledged before this call. Code
    /// that was written for a plain connection needs no query type.
    ///
    /// `read` runs within one transaction on one of the node's four threads for queries, so it may block, and writes go on
    /// meanwhile. If it panics, the panic is propagated to the caller, and the node keeps running.
    ///
    /// # Errors
    ///
    /// No majority was reached within the timeout, or as for [`read_local`](Self::read_local). If a statement was
    /// interrupted or has met a damaged page, the call fails too, even if `read` has ignored that error.
    pub async fn read_with<T: Send + 'static>(
        &self,
        read: impl FnOnce(&B::Connection) -> T + Send + 'static,
    ) -> Result<T, CallError> {
        match self.call(Call::Other(Request::Barrier)).await? {
            Outcome::Applied(index) => self.read_local_with(Freshness::MinIndex(index), read).await,
            _ => Err(CallError::TimedOut),
        }
    }

    /// Like [`read_with`](Self::read_with), on this node's own data, as soon as that has the given `freshness`.
    ///
    /// # Errors
    ///
    /// As for `read_with`, but a majority is needed only to reach the freshness.
    pub async fn read_local_with<T: Send + 'static>(
        &self,
        freshness: Freshness,
        read: impl FnOnce(&B::Connection) -> T + Send + 'static,
    ) -> Result<T, CallError> {
        let (sender, result) = crate::channel();
        let closure: ReadClosure = Box::new(|connection: &dyn Any| {
            let connection = connection.downcast_ref().expect("a lender names its type of connection");
            let result = panic::catch_unwind(AssertUnwindSafe(|| read(connection)));
            Box::new(|| drop(sender.send(result)))
        });
        let kept = self.0.node.database.as_ref().expect("a lender has a shared side").keep(closure);
        let query = Bytes::copy_from_slice((*kept).as_ref());
        self.order(move |machine, caller| machine.read_local(caller, query, freshness))
            .await?
            .into_result()?;
        drop(kept);
        let result = result.await.or(Err(CallError::Refused(Refused::TimedOut)))?;
        Ok(result.unwrap_or_else(|cause| panic::resume_unwind(cause)))
    }
}
