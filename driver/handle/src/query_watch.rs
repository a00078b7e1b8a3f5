//! `QueryWatch`, by which a caller follows the reply to a query, at a node or through a remote client.

use std::fmt;

use quorate_core::bytes::Bytes;
use quorate_core::clerk::CallError;
use sync_wrapper::SyncFuture;

use crate::reply::CallFuture;

type Decode<T> = Box<dyn Fn(&[u8]) -> Result<T, CallError> + Send + Sync>;

/// Takes a query and its last reply, and waits for another reply. It may also end with the empty reply, and is then asked again.
type Source = Box<dyn Fn(Bytes, Option<Bytes>) -> CallFuture<'static, Bytes> + Send + Sync>;

/// Follows the reply to a query, through any change of the leader. It keeps its node or its [client](crate::Client) running.
///
/// A watch may skip values, but never goes back, and always reaches the last value. To see every change, use a
/// [`Follower`](crate::Follower). A change shows at once, or within about 20 ms while the cluster is busy. A reply that depends
/// only on the time is read again at least once in each call timeout. Replies are compared by their encoding, so keep a
/// `HashMap` out of them.
#[must_use = "a watch does nothing until `changed` is called"]
pub struct QueryWatch<T> {
    source: Source,
    query: Result<Bytes, CallError>,
    last: Option<Bytes>,
    /// The request in progress, which outlives a dropped future. Otherwise a busy `select!` would never see an answer.
    pending: Option<SyncFuture<CallFuture<'static, Bytes>>>,
    decode: Decode<T>,
}

impl<T> fmt::Debug for QueryWatch<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("QueryWatch").finish_non_exhaustive()
    }
}

impl<T> QueryWatch<T> {
    pub(crate) fn new(
        source: impl Fn(Bytes, Option<Bytes>) -> CallFuture<'static, Bytes> + Send + Sync + 'static,
        query: Result<Bytes, CallError>,
        decode: impl Fn(&[u8]) -> Result<T, CallError> + Send + Sync + 'static,
    ) -> Self {
        Self { source: Box::new(source), query, last: None, pending: None, decode: Box::new(decode) }
    }

    /// Passes each reply through `convert`. With a hand-written `Model`, this takes a `Page` out of the enum of all replies.
    pub fn map<U>(self, convert: impl Fn(T) -> U + Send + Sync + 'static) -> QueryWatch<U>
    where
        T: 'static,
    {
        self.try_map(move |it| Ok(convert(it)))
    }

    pub(crate) fn try_map<U>(
        self,
        convert: impl Fn(T) -> Result<U, CallError> + Send + Sync + 'static,
    ) -> QueryWatch<U>
    where
        T: 'static,
    {
        let Self { source, query, last, pending, decode } = self;
        QueryWatch { source, query, last, pending, decode: Box::new(move |it| decode(it).and_then(&convert)) }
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
            let query = self.query.clone()?;
            let begin = || SyncFuture::new((self.source)(query, self.last.clone()));
            let result = self.pending.get_or_insert_with(begin).await;
            self.pending = None;
            let reply = result?;
            if !reply.is_empty() || self.last.is_none() {
                // The reply is a slice of a larger buffer, which must not stay alive for it.
                return (self.decode)(self.last.insert(Bytes::copy_from_slice(&reply)));
            }
        }
    }
}
