//! `WATCH`: optimistic locking for the next transaction.
//!
//! WATCH asks the node for the current versions of its keys, and EXEC sends those versions along with the
//! transaction. The node therefore does not need to know which client watches which keys. No command of the
//! connection runs between WATCH and its reply. While keys are watched, reads are linearizable even after
//! READONLY, so that the client never reads a state older than the watched versions.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use crate::command::CommandError;
use crate::gateway::connection::{Connection, Continuation, NodeRequest, Step};
use crate::gateway::reply::Reply;
use crate::kv;
use crate::redis::resp::parse_integer;

/// The maximum number of keys that a connection can watch. The keys are sorted within a single step, which must
/// stay short.
const MAX_WATCHED: usize = 100_000;

impl Connection {
    pub(in crate::gateway) fn unwatch(&mut self) {
        (self.watched, self.watched_bytes, self.watching) = (BTreeMap::new(), 0, None);
    }

    /// Builds the request that fetches the versions of `keys` for WATCH. If building it fails, the rest of the
    /// pipeline is refused, so that a transaction that follows does not run unprotected.
    pub(in crate::gateway) fn watch(
        &mut self,
        keys: &[Bytes],
        step: &Step<'_>,
    ) -> Result<NodeRequest, Reply> {
        let query = match self.watched.len() + keys.len() {
            ..=MAX_WATCHED => (self.transactions()?.versions)(keys),
            _ => Err(CommandError::Limit("ERR too many keys are watched: at most 100000 by one connection")),
        };
        let query = query.inspect_err(|_| self.begin_refusal())?;
        let query = kv::watch(&self.database().wrap(query, &mut BytesMut::new()));
        self.watching = Some(step.context.process.counters.watching.clone());
        let slot = keys.first().map_or(0, |key| crate::slot::of_key(key));
        let keys = keys.iter().map(|key| Bytes::copy_from_slice(key)).collect();
        Ok(NodeRequest::of(query, slot, false).then(Continuation::Watch(keys)))
    }

    /// Stores the key versions that the node has returned for WATCH, and returns the reply for the client.
    pub(in crate::gateway::connection) fn begin_watching(&mut self, keys: Vec<Bytes>, reply: Bytes) -> Reply {
        if reply.first() != Some(&b'*') {
            return Reply::Canonical(reply);
        }
        let versions = reply.split(|byte| *byte == b'\n').filter_map(|line| {
            let digits = line.strip_prefix(b":")?.strip_suffix(b"\r")?;
            parse_integer(digits).and_then(|version| u64::try_from(version).ok())
        });
        for (key, version) in keys.into_iter().zip(versions) {
            // A key that is watched twice keeps its first version.
            self.watched.entry((self.client.database, key)).or_insert_with_key(|(_, key)| {
                self.watched_bytes += key.len() + 2 * size_of::<Bytes>();
                version
            });
        }
        Reply::ok()
    }
}
