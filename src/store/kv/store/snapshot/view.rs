//! Writes a snapshot in chunks, from a copy-on-write clone of the store, so that commands can continue
//! meanwhile.

use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;

use super::{HEAD, PLAIN, SHARDED, WITH_LEVEL, WITH_SCRIPTS};
use crate::kv::store::collection::IntoLeaves;
use crate::kv::store::record::ALL;
use crate::kv::store::scripts::sources::Sources;
use crate::kv::store::tree::Remaining;
use crate::kv::store::{Eviction, KvStore, Sharding, Tombstones};
use crate::replica::{StateMachine, View};

/// A frozen view of a [`KvStore`], from which a snapshot is read in chunks.
///
/// The view releases each part of the data as soon as that part has been read. Writes to the store then need
/// not copy those parts, and memory that only the view uses is freed gradually. Freeing all of it at the end
/// would delay other allocations.
pub struct KvView {
    /// The records that remain to be written, for each database. The databases are in reverse order, so that
    /// the next database is the last element.
    left: Vec<Remaining>,
    /// For each database, its number of records and the log index of its last SWAPDB.
    databases: Vec<[u64; 2]>,
    seed: u128,
    digest: u128,
    /// Whether keys are ordered by hash slot, and the cached scripts. `None` before cluster version 5.
    scripts: Option<(bool, Sources)>,
    level: u64,
    sharding: Option<Sharding>,
    eviction: Eviction,
    tombstones: Option<Tombstones>,
    /// The bytes of a header or a leaf that did not fit into the previous chunk. `None` until the first chunk
    /// is read.
    rest: Option<Bytes>,
    /// The number of bytes of the current record that have been written, if the record is split across chunks.
    /// `None` if its length prefix has not been written yet.
    written: Option<usize>,
    /// The leaves of the current large collection that remain to be written.
    leaves: IntoLeaves,
    ended: bool,
}

impl KvView {
    pub(in crate::kv) fn new(store: &KvStore) -> Self {
        let last = store.databases.iter().rposition(|it| it.tree.len() > 0 || it.swapped_at > 0);
        let used = &store.databases[..=last.unwrap_or(0)];
        Self {
            left: used.iter().rev().map(|it| it.tree.clone().into_remaining()).collect(),
            databases: used.iter().map(|it| [it.tree.len() as u64, it.swapped_at]).collect(),
            seed: store.hasher.seed,
            digest: store.digest(),
            scripts: store.has_scripts.then(|| (store.hasher.by_slot, store.sources.clone())),
            level: store.level,
            sharding: store.sharding.clone(),
            eviction: if planted!("snapshot-without-victims") {
                Eviction::default()
            } else {
                store.eviction.clone()
            },
            tombstones: store.has_tombstones().then(|| store.tombstones.clone()),
            rest: None,
            written: None,
            leaves: IntoLeaves::default(),
            ended: false,
        }
    }

    fn records(&self) -> u64 {
        self.databases.iter().map(|[records, _]| records).sum()
    }

    fn head(&self) -> Bytes {
        let (mut version, mut extras) = (PLAIN, Vec::new());
        if self.level > 0 {
            version = WITH_LEVEL;
            extras.extend([self.level as u8, self.databases.len() as u8]);
            extras.extend(self.databases.iter().flatten().flat_map(|number| number.to_le_bytes()));
            self.eviction.encode(&mut extras);
            self.tombstones.iter().for_each(|it| it.encode(&mut extras));
        }
        if let Some(sharding) = &self.sharding {
            version = SHARDED;
            sharding.encode(&mut extras);
        }
        if let Some((by_slot, sources)) = &self.scripts {
            version = version.max(WITH_SCRIPTS);
            extras.push(u8::from(*by_slot));
            extras.extend_from_slice(&sources.encode());
        }
        let mut head =
            [&version.to_le_bytes()[..], &self.seed.to_le_bytes(), &self.records().to_le_bytes()].concat();
        if version != PLAIN {
            head.extend((extras.len() as u32).to_le_bytes());
            head.extend(extras);
        }
        head.into()
    }

    /// Appends the next leaf or record to `out`, or as much of it as fits before `out` has `end` bytes. Returns
    /// false if nothing remains to be written.
    fn append(&mut self, end: usize, out: &mut Vec<u8>) -> bool {
        if let Some((bound, leaf)) = self.leaves.next() {
            out.extend_from_slice(&(8 + leaf.len() as u32).to_le_bytes());
            out.extend_from_slice(&bound.to_le_bytes());
            if out.len() + leaf.len() <= end {
                out.extend_from_slice(&leaf);
            } else {
                self.rest = Some(Bytes::from_owner(leaf));
            }
            return true;
        }
        let Some(left) = self.left.last_mut() else { return false };
        let Some(record) = left.first() else { return self.left.pop().is_some() };
        if let Some(large) = record.large() {
            let payload = large.payload();
            let len = (record.len() + payload.len()) as u32;
            let mut rest = len.to_le_bytes().to_vec();
            record.encode(ALL, &mut rest);
            rest.extend_from_slice(&payload);
            self.rest = Some(rest.into());
            self.leaves = left.take_large().map(|large| large.into_leaves()).unwrap_or_default();
            left.pass();
            return true;
        }
        let from = self.written.take().unwrap_or_else(|| {
            out.extend_from_slice(&(record.len() as u32).to_le_bytes());
            0
        });
        let to = from + record.encode(from..from.saturating_add(end.saturating_sub(out.len())), out);
        if to < record.len() {
            self.written = Some(to);
        } else {
            left.pass();
        }
        true
    }
}

impl View for KvView {
    fn read(&mut self, target: usize, out: &mut Vec<u8>) -> bool {
        if self.ended {
            return false;
        }
        let end = out.len().saturating_add(target.max(if self.rest.is_none() { HEAD } else { 1 }));
        if self.rest.is_none() {
            self.rest = Some(self.head());
        }
        while out.len() < end {
            if let Some(rest) = self.rest.as_mut().filter(|rest| !rest.is_empty()) {
                out.extend_from_slice(&rest.split_to(rest.len().min(end - out.len())));
            } else if !self.append(end, out) {
                out.extend_from_slice(&self.digest.to_le_bytes());
                self.ended = true;
                break;
            }
        }
        true
    }
}

impl fmt::Debug for KvView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KvView").field("keys", &self.records()).finish_non_exhaustive()
    }
}
