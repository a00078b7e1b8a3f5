//! Constants and helper functions for the tests that drive a single Raft core by hand. `ME` is the core under
//! test, and `ET` is its election timeout in microseconds.

use bytes::Bytes;

use super::super::*;
use super::cluster::configuration;
pub(super) use crate::raft::testing::{One, append, entries, entry, sent};

pub(super) const ET: Micros = 300_000;
pub(super) const ME: NodeId = NodeId(1);
pub(super) const N2: NodeId = NodeId(2);
pub(super) const N3: NodeId = NodeId(3);

pub(super) fn at(term: Term, index: LogIndex) -> LogId {
    LogId::new(term, index)
}

pub(super) fn meta(last: LogId, members: &[u64]) -> SnapshotMeta {
    let id = SnapshotId { last, checksum: 7 };
    SnapshotMeta { id, len: 4, stamp: Stamp::default(), configuration: configuration(members, &[]) }
}

pub(super) fn chunk(term: Term, meta: &SnapshotMeta, offset: u64, data: &'static [u8]) -> Message {
    Message::SnapshotChunk { term, snapshot: Box::new(meta.clone()), offset, data: Bytes::from_static(data) }
}

/// Delivers the whole snapshot `meta` from node 2, and asserts that the core asks to install it. The
/// installation is left pending.
pub(super) fn installing(one: &mut One, term: Term, meta: &SnapshotMeta) {
    one.receive(2, chunk(term, meta, 0, b"abcd"));
    let out = one.step(Event::SnapshotChunkWritten { snapshot: meta.id, written: 4 });
    assert!(out.contains(&Action::InstallSnapshot { snapshot: Box::new(meta.clone()) }));
}
