//! Finds the keys that differ between the source and the cluster, in bounded memory.
//!
//! Each key of the source is read from the cluster too. A key that differs becomes a *suspect* and is rechecked
//! later.
//!
//! To find keys that only the cluster has, key names are hashed into buckets, and the hashes in each bucket are
//! summed. Only the cluster's keys in buckets whose sums differ are looked up in the source.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate::time::Millis;

use super::origin::{Found, Name, Origin, look_at};
use crate::cli::store::import::census::can_exist;
use crate::cli::store::import::fingerprint::{Fingerprint, add_hash, difference};
use crate::cli::store::import::pages;
use crate::cli::store::import::server::{Done, Scan, Server};

/// The memory budget, in bytes, for the differing keys, and also for the key names that are waiting to be
/// looked up in the source.
const ROOM: usize = 64 << 20;
const PER_NAME: usize = 320;

const BUCKETS: usize = 1 << 18;

#[derive(Default)]
pub(super) struct Suspect {
    /// The source's fingerprint of the key at the last check. `changes` counts how often it has changed between
    /// checks.
    theirs: Option<Fingerprint>,
    changes: u32,
    pub(super) difference: String,
}

impl Suspect {
    /// Returns whether the key keeps changing in the source, in which case the cluster may merely be lagging.
    pub(super) fn is_changing(&self) -> bool {
        self.changes > 1
    }
}

pub(super) struct Comparison<'a> {
    pub(super) cluster: &'a mut dyn Server,
    slack: Millis,
    /// For each hash bucket, the sum of the hashes of the key names that exist on both sides.
    shared: Vec<u64>,
    room: usize,
    pub(super) keys: u64,
    pub(super) suspects: BTreeMap<Name, Suspect>,
    /// The number of differing keys that were not recorded because the memory budget was used up.
    pub(super) more: u64,
}

fn bucket_and_hash(db: u64, key: &[u8]) -> (usize, u64) {
    let mut hash = 0;
    add_hash(&mut hash, (db, key));
    (hash as usize % BUCKETS, hash)
}

fn add_name(sums: &mut [u64], db: u64, key: &[u8]) {
    let (bucket, hash) = bucket_and_hash(db, key);
    sums[bucket] = sums[bucket].wrapping_add(hash);
}

impl<'a> Comparison<'a> {
    pub(super) fn new(cluster: &'a mut dyn Server, slack: Millis) -> Self {
        Self {
            cluster,
            slack,
            shared: vec![0; BUCKETS],
            room: ROOM,
            keys: 0,
            suspects: BTreeMap::new(),
            more: 0,
        }
    }

    /// Compares a batch of the source's keys in database `db` with the cluster, and records those that differ
    /// as suspects.
    pub(super) fn take(&mut self, db: u64, theirs: &[(Bytes, Fingerprint)]) -> Done {
        let (keys, types): (Vec<_>, Vec<_>) =
            theirs.iter().map(|(key, it)| (key.clone(), can_exist(db, key).then_some(it.kind))).unzip();
        let (ours, now) = (pages::read(self.cluster, db, &keys, &types, None)?, self.cluster.now());
        for ((key, theirs), ours) in theirs.iter().zip(ours) {
            ours.inspect(|_| add_name(&mut self.shared, db, key));
            if difference(alive(Some(theirs), now), ours, self.slack).is_some() {
                self.suspect(db, key, Some(*theirs));
            }
        }
        self.keys += keys.len() as u64;
        Ok(())
    }

    fn suspect(&mut self, db: u64, key: &[u8], theirs: Option<Fingerprint>) {
        let Some(room) = self.room.checked_sub(key.len() + PER_NAME) else { return self.more += 1 };
        self.room = room;
        self.suspects.insert((db, Bytes::copy_from_slice(key)), Suspect { theirs, ..Suspect::default() });
    }

    /// Records the keys that exist only in the cluster as suspects. Call this after all keys of the source have
    /// been passed to `take`.
    pub(super) fn find_surplus(&mut self, origin: &mut dyn Origin) -> Done {
        let mut ours = vec![0; BUCKETS];
        self.each_own(|_, db, key| {
            add_name(&mut ours, db, key);
            Ok(())
        })?;
        if ours == self.shared {
            return Ok(());
        }
        let (mut names, mut bytes) = (Vec::new(), 0);
        self.each_own(|it, db, key| {
            let (bucket, _) = bucket_and_hash(db, key);
            if ours[bucket] != it.shared[bucket] {
                names.push((db, Bytes::copy_from_slice(key)));
                bytes += key.len() + PER_NAME;
            }
            if bytes < ROOM {
                return Ok(());
            }
            bytes = 0;
            it.suspect_lacking(std::mem::take(&mut names), origin)
        })?;
        self.suspect_lacking(names, origin)
    }

    fn each_own(&mut self, mut visit: impl FnMut(&mut Self, u64, &[u8]) -> Done) -> Done {
        for db in self.cluster.databases()?.into_keys() {
            let mut scan = Scan::of(db);
            while let Some(keys) = scan.next(self.cluster)? {
                keys.iter().try_for_each(|key| visit(self, db, key))?;
            }
        }
        Ok(())
    }

    fn suspect_lacking(&mut self, mut names: Vec<Name>, origin: &mut dyn Origin) -> Done {
        names.sort_unstable();
        let found = origin.look(&names)?;
        names
            .iter()
            .filter(|name| !found.contains_key(name))
            .for_each(|(db, key)| self.suspect(*db, key, None));
        Ok(())
    }

    /// Rechecks all suspects, and drops those that now match the source's current value or its value at the
    /// previous check. Returns whether any suspect changed in the source or was dropped.
    pub(super) fn look_again(&mut self, origin: &mut dyn Origin) -> Done<bool> {
        let (mut names, mut ours): (Vec<_>, _) = (self.suspects.keys().cloned().collect(), Found::new());
        let theirs = origin.look(&names)?;
        names.retain(|(db, key)| can_exist(*db, key));
        look_at(self.cluster, &names, &mut ours)?;
        let (now, before, mut has_changed) = (self.cluster.now(), self.suspects.len(), false);
        self.suspects.retain(|name, it| {
            let (theirs, ours) = (alive(theirs.get(name), now), alive(ours.get(name), now));
            let earlier = std::mem::replace(&mut it.theirs, theirs);
            if difference(earlier, theirs, self.slack).is_some() {
                (it.changes, has_changed) = (it.changes + 1, true);
            }
            let verdict = difference(earlier, ours, self.slack).and(difference(theirs, ours, self.slack));
            verdict.map(|text| it.difference = text).is_some()
        });
        Ok(has_changed || self.suspects.len() < before)
    }
}

fn alive(print: Option<&Fingerprint>, now: Millis) -> Option<Fingerprint> {
    print.filter(|it| it.expires_at.is_none_or(|at| at > now)).copied()
}
