//! The format of a replica's snapshot, with the view that writes it. `restore.rs` reads it. Both work in
//! chunks, so a snapshot never has to fit into one buffer.
//!
//! Besides the application's state, a snapshot holds the sessions with their stored replies, the log position
//! and the clocks (row 15 of `storage_rows`), the cluster version and the catalog. The membership is not here:
//! it is in the header of the snapshot file, see [`SnapshotMeta`](crate::raft::SnapshotMeta).
//!
//! Each format extends the header of the previous format. The writer uses the oldest format that can hold the
//! state, so that older builds in the cluster can still read it. All numbers are little-endian.
//!
//! ```text
//! header     version u32 = 1 | term u64 | index u64 | unix_ms u64 | cluster_ms u64 | sessions u64
//!            version u32 = 2 | the same | cluster version u32 | state machine's level u64, once the log was raised
//!            version u32 = 3 | the same | offset i64 | since u64 | from u64 (see `unix_time`), from cluster version 3 on
//!            version u32 = 4 | the same | length u32 | catalog (see `catalog`), from cluster version 4 on
//!            version u32 = 5 | the same | length u32 | the parts of a request, if there are any (see `parts`)
//! a session  length u32 of the rest | id u64 | floor u64 | used_ms u64 | window u64 | reply_bytes u64 | ttl_ms u64
//!            | nonce length u8 | nonce | replies u32 | for each: seq u64, length u32, bytes
//! a key      counts as a session, from cluster version 11 on (see `session/keys/record.rs`)
//! state      the rest: what the state machine's view writes, or an exported database (see `durable/export.rs`)
//! ```

use alloc::vec::{self, Vec};
use core::fmt;

use bytes::{BufMut, Bytes};

use super::parts::Parts;
use super::session::{KeysView, Session, Stored};
use super::unix_time::UnixTime;
use super::{Catalog, SessionId, StateError, StateMachine, View};
use crate::raft::{LogId, Stamp, Version};
use crate::time::Millis;

mod restore;

pub use restore::{ReplicaRestorer, Restored, Summary};

/// The snapshot format of a cluster whose version has never been upgraded.
const FIRST: u32 = 1;
/// The snapshot format that adds the cluster version to the header.
const RAISED: u32 = 2;
/// The snapshot format that adds the offset between log time and Unix time.
const TIMED: u32 = 3;
/// The snapshot format that adds the catalog.
pub(super) const WITH_CATALOG: u32 = 4;
/// The snapshot format that adds the fragments of an unfinished long request.
const WITH_PARTS: u32 = 5;

const HEADER: usize = 44;
const RAISED_HEADER: usize = HEADER + 12;
const TIMED_HEADER: usize = RAISED_HEADER + 24;

/// The timestamps of a log entry, and the mapping from log time to Unix time that holds at that entry.
#[derive(Debug, Clone, Copy)]
pub(super) struct Clocks {
    pub(super) stamp: Stamp,
    pub(super) unix: UnixTime,
}

/// An immutable view of a replica's state, from which a snapshot is written. It yields the header, then the
/// sessions, and then the bytes of the state machine's own view.
pub struct ReplicaView<S: StateMachine> {
    pub(super) head: Head,
    pub(super) state: S::View,
}

/// The part of a snapshot before the application's state: the header, the request fragments, the sessions and the keys.
pub(super) struct Head {
    header: Option<Vec<u8>>,
    parts: vec::IntoIter<Bytes>,
    version: Version,
    sessions: vec::IntoIter<(SessionId, super::session::Shared)>,
    keys: KeysView,
}

impl Head {
    pub(super) fn new(
        applied: LogId,
        clocks: Clocks,
        version: Version,
        catalog: &Catalog,
        sessions: Vec<(SessionId, super::session::Shared)>,
        keys: KeysView,
    ) -> Self {
        let form = match version {
            Version::FIRST => FIRST,
            version if !version.has_steady_time() => RAISED,
            version if !version.has_catalog() => TIMED,
            _ => WITH_CATALOG,
        };
        let mut header = Vec::with_capacity(TIMED_HEADER);
        write_header(form, applied, clocks, version, sessions.len() + keys.len(), &mut header);
        if form >= WITH_CATALOG {
            write_catalog(catalog, &mut header);
        }
        Self {
            header: Some(header),
            parts: Vec::new().into_iter(),
            version,
            sessions: sessions.into_iter(),
            keys,
        }
    }

    /// Adds the fragments of an unfinished long request. The header switches to the format `WITH_PARTS` only if
    /// there are any fragments.
    pub(super) fn with_parts(mut self, parts: Parts) -> Self {
        if let Some(header) = self.header.as_mut().filter(|_| parts.len > 0) {
            header[..4].copy_from_slice(&WITH_PARTS.to_le_bytes());
            header.put_u32_le(parts.len as u32);
        }
        Self { parts: parts.list.into_iter(), ..self }
    }

    /// Appends the next chunk, of about `target` bytes, to `out`. Returns `false` if nothing was left.
    pub(super) fn read(&mut self, target: usize, out: &mut Vec<u8>) -> bool {
        let start = out.len();
        if let Some(header) = self.header.take() {
            out.extend_from_slice(&header);
        }
        // Without progress at a target of 0, the caller would take the head for complete.
        while out.len() - start < target.max(1) {
            if let Some(part) = self.parts.next() {
                out.extend_from_slice(&part);
            } else if let Some((id, session)) = self.sessions.next() {
                write_session(id, &session, out);
            } else if let Some(keys) = self.keys.next_page() {
                keys.for_each(|key| write_stored(Stored::Key(key), self.version, out));
            } else {
                break;
            }
        }
        out.len() > start
    }
}

impl<S: StateMachine> ReplicaView<S> {
    /// Returns the cluster version at the time when the view was taken.
    pub fn version(&self) -> Version {
        self.head.version
    }
}

impl<S: StateMachine> fmt::Debug for ReplicaView<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReplicaView").field("sessions", &self.head.sessions.len()).finish_non_exhaustive()
    }
}

impl<S: StateMachine> View for ReplicaView<S> {
    fn read(&mut self, target: usize, out: &mut Vec<u8>) -> bool {
        self.head.read(target, out) || self.state.read(target, out)
    }

    fn take_error(&mut self) -> Option<StateError> {
        self.state.take_error()
    }
}

/// A view of a snapshot in any format, with the header of a new cluster.
pub(crate) struct Relabelled<V> {
    view: V,
    /// The new position, and the Unix time if the snapshot's time shall be aligned. `None` after the header.
    label: Option<(LogId, Option<Millis>)>,
}

impl<V> Relabelled<V> {
    pub(crate) const fn new(view: V, last: LogId, now: Option<Millis>) -> Self {
        Self { view, label: Some((last, now)) }
    }
}

/// Changes the header at the beginning of `snapshot`, as far as that is complete.
fn relabel(snapshot: &mut [u8], last: LogId, now: Option<Millis>) {
    let Some((form, rest)) = snapshot.split_first_chunk_mut() else { return };
    if let [term, index, ..] = rest.as_chunks_mut().0 {
        (*term, *index) = (last.term.to_le_bytes(), last.index.to_le_bytes());
    }
    if u32::from_le_bytes(*form) >= TIMED
        && let (Some(now), Some((head, tail))) = (now, rest.split_at_mut_checked(RAISED_HEADER - 4))
        && let ([_, _, log_ms, ..], [offset, since, from, ..]) = (head.as_chunks().0, tail.as_chunks_mut().0)
        && let Some(cluster) = head[HEADER - 4..].first_chunk()
    {
        let mut unix = UnixTime {
            offset: i64::from_le_bytes(*offset),
            since: u64::from_le_bytes(*since),
            from: u64::from_le_bytes(*from),
            is_gentle: Version::new(u16::from_le_bytes(*cluster), 0).can_align_time(),
        };
        unix.refound(u64::from_le_bytes(*log_ms), now);
        (*offset, *since, *from) =
            (unix.offset.to_le_bytes(), unix.since.to_le_bytes(), unix.from.to_le_bytes());
    }
}

impl<V: View> View for Relabelled<V> {
    fn read(&mut self, target: usize, out: &mut Vec<u8>) -> bool {
        let start = out.len();
        let mut has_more = self.view.read(target, out);
        if let Some((last, now)) = self.label.take() {
            while has_more && out.len() - start < TIMED_HEADER {
                let mut more = Vec::new();
                has_more = self.view.read(TIMED_HEADER, &mut more);
                out.append(&mut more);
            }
            relabel(&mut out[start..], last, now);
        }
        has_more
    }

    fn take_error(&mut self) -> Option<StateError> {
        self.view.take_error()
    }
}

/// Appends the fields of fixed length that a header of the format `form` has.
pub(super) fn write_header(
    form: u32,
    applied: LogId,
    Clocks { stamp, unix }: Clocks,
    version: Version,
    sessions: usize,
    out: &mut Vec<u8>,
) {
    out.put_u32_le(form);
    out.put_u64_le(applied.term);
    out.put_u64_le(applied.index);
    out.put_u64_le(stamp.unix_ms);
    out.put_u64_le(stamp.cluster_ms);
    out.put_u64_le(sessions as u64);
    if form >= RAISED {
        out.put_u32_le(version.cluster.into());
        out.put_u64_le(version.machine);
    }
    if form >= TIMED {
        out.put_i64_le(unix.offset);
        out.put_u64_le(unix.since);
        out.put_u64_le(unix.from);
    }
}

pub(super) fn write_catalog(catalog: &Catalog, out: &mut Vec<u8>) {
    out.put_u32_le(catalog.bytes().len() as u32);
    out.put_slice(catalog.bytes());
}

/// Appends a session or a key in the form that all members of a cluster with this `version` can read.
pub(super) fn write_stored(stored: Stored<'_>, version: Version, out: &mut Vec<u8>) {
    match stored {
        Stored::Session(id, session) => write_session(id, session, out),
        Stored::Key(key) if version.has_compact_keys() => key.write(out),
        Stored::Key(key) => write_session(key.id, &key.to_session(), out),
    }
}

fn write_session(id: SessionId, session: &Session, out: &mut Vec<u8>) {
    let start = out.len();
    out.put_u32_le(0);
    out.put_u64_le(id);
    out.put_u64_le(session.floor);
    out.put_u64_le(session.used_ms);
    out.put_u64_le(session.limits.window);
    out.put_u64_le(session.limits.reply_bytes);
    out.put_u64_le(session.limits.ttl_ms);
    // The length fits into a byte: it was checked against `MAX_NONCE` when the session was opened.
    out.put_u8(session.nonce.len() as u8);
    out.put_slice(&session.nonce);
    out.put_u32_le(session.replies.len() as u32);
    for (seq, reply) in &session.replies {
        out.put_u64_le(*seq);
        out.put_u32_le(reply.len() as u32);
        out.put_slice(reply);
    }
    let len = (out.len() - start - 4) as u32;
    if let Some(field) = out.get_mut(start..start + 4) {
        field.copy_from_slice(&len.to_le_bytes());
    }
}

#[cfg(test)]
mod tests;
