//! `QueryWatch`, by which a remote client follows the reply to a query.

use std::fmt;
use std::sync::Arc;

use quorate_core::bytes::Bytes;
use quorate_core::clerk::{Call, CallError};

use super::client::{Owner, Pending};
use super::client_host::Request;

type Decode<T> = Box<dyn Fn(&[u8]) -> Result<T, CallError> + Send + Sync>;

/// Follows the reply to a query, through any change of the node. It keeps its [client](crate::Client) running.
///
/// A watch may skip values, but never goes back, and always reaches the last value. A change shows at once, or within
/// about 20 ms while the cluster is busy. A reply that depends only on the time is read again at least every quarter of the call timeout. Replies are compared by
/// their encoding, so keep a `HashMap` out of them.
#[must_use = "a watch does nothing until `changed` is called"]
pub struct QueryWatch<T> {
    client: Arc<Owner>,
    query: Result<Bytes, CallError>,
    last: Option<Bytes>,
    /// The request in progress, which outlives a dropped future. Otherwise a busy `select!` would never see an answer.
    pending: Option<Pending>,
    decode: Decode<T>,
}

impl<T> fmt::Debug for QueryWatch<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("QueryWatch").finish_non_exhaustive()
    }
}

impl<T> QueryWatch<T> {
    pub(super) fn new(
        client: Arc<Owner>,
        query: Result<Bytes, CallError>,
        decode: impl Fn(&[u8]) -> Result<T, CallError> + Send + Sync + 'static,
    ) -> Self {
        Self { client, query, last: None, pending: None, decode: Box::new(decode) }
    }

    /// Returns the current reply at the first call, and later waits, without a timeout, until the reply differs from the
    /// last. Dropping the future loses no change.
    ///
    /// # Errors
    ///
    /// As for a [read](crate::Client::read), for example if no majority was reached within the call timeout. The watch stays
    /// usable, and the next call goes on from the same reply.
    pub async fn changed(&mut self) -> Result<T, CallError> {
        loop {
            let pending = match (&mut self.pending, self.query.clone()?, self.last.clone()) {
                (Some(pending), ..) => pending,
                (none, query, None) => {
                    none.insert(self.client.begin(Request::Call(Call::Read(query))).await?)
                }
                (none, query, Some(last)) => {
                    none.insert(self.client.begin(Request::Watch(query, last)).await?)
                }
            };
            let result = pending.finish().await;
            self.pending = None;
            let reply = result?;
            if !reply.is_empty() || self.last.is_none() {
                // The reply is a slice of the connection's buffer, which must not stay alive for it.
                return (self.decode)(self.last.insert(Bytes::copy_from_slice(&reply)));
            }
        }
    }
}
