//! The `Origin` trait, which gives `quorate verify` one interface to the data that a cluster is compared with:
//! a dump file, or the masters of a running source.

use std::collections::BTreeMap;
use std::mem;

use bytes::Bytes;
use quorate::time::Millis;

use crate::cli::Failure;
use crate::cli::store::dump::{Dump, Value};
use crate::cli::store::import::census::{Census, can_exist};
use crate::cli::store::import::fingerprint::{Fingerprint, Type};
use crate::cli::store::import::functions::{self, Libraries};
use crate::cli::store::import::pages;
use crate::cli::store::import::server::{Done, Scan, Server};
use crate::os::clock::unix_ms;

/// The maximum number of keys in one batch.
const KEYS: usize = 1000;

/// The full name of a key: its database number and the key itself.
pub(super) type Name = (u64, Bytes);
pub(super) type Found = BTreeMap<Name, Fingerprint>;

/// A callback that receives a database number and a batch of its keys with their fingerprints.
type Visit<'a> = &'a mut dyn FnMut(u64, Vec<(Bytes, Fingerprint)>) -> Done;

pub(super) trait Origin: Send {
    fn each(&mut self, visit: Visit<'_>) -> Done;

    /// Returns the current fingerprints of those keys in `names` that exist. `names` must be sorted.
    fn look(&mut self, names: &[Name]) -> Done<Found>;

    /// Returns the function libraries. Call this after `each`, because a dump collects them during that pass.
    fn libraries(&mut self) -> Done<Libraries>;

    /// Returns the tolerance, in milliseconds, for comparing this origin's expiry times.
    fn slack(&self) -> Millis;
}

pub(super) fn look_at(server: &mut dyn Server, names: &[Name], found: &mut Found) -> Done {
    for some in names.chunk_by(|a, b| a.0 == b.0).flat_map(|it| it.chunks(KEYS)) {
        let keys: Vec<_> = some.iter().map(|(_, key)| key.clone()).collect();
        let prints = pages::fingerprints(server, some[0].0, &keys)?;
        found.extend(some.iter().zip(prints).filter_map(|(name, print)| Some((name.clone(), print?))));
    }
    Ok(())
}

pub(super) struct Running<'a, S> {
    pub(super) masters: &'a mut [S],
    pub(super) is_partial: bool,
}

impl<S: Server + Send> Origin for Running<'_, S> {
    fn each(&mut self, visit: Visit<'_>) -> Done {
        for master in &mut *self.masters {
            for db in master.databases()?.into_keys() {
                let mut scan = Scan::of(db);
                while let Some(keys) = scan.next(master)? {
                    let prints = pages::fingerprints(master, db, &keys)?;
                    let all = keys.into_iter().zip(prints).filter_map(|(key, print)| Some((key, print?)));
                    visit(
                        db,
                        all.filter(|(key, it)| {
                            !self.is_partial || can_exist(db, key) && it.kind != Type::Other
                        })
                        .collect(),
                    )?;
                }
            }
        }
        Ok(())
    }

    fn look(&mut self, names: &[Name]) -> Done<Found> {
        let mut found = Found::new();
        for master in &mut *self.masters {
            let databases = master.databases()?;
            let own: Vec<_> = names
                .iter()
                .filter(|(db, key)| databases.contains_key(db) && master.owns(key))
                .cloned()
                .collect();
            look_at(master, &own, &mut found)?;
        }
        Ok(found)
    }

    fn libraries(&mut self) -> Done<Libraries> {
        functions::of_all(self.masters)
    }

    fn slack(&self) -> Millis {
        self.masters.iter().map(|it| it.abilities().slack()).max().unwrap_or(0)
    }
}

pub(super) struct File {
    pub(super) dump: Dump,
    pub(super) census: Census,
    pub(super) is_partial: bool,
    pub(super) libraries: Libraries,
}

impl Origin for File {
    fn each(&mut self, visit: Visit<'_>) -> Done {
        let (mut db, mut keys, mut done) = (0, Vec::new(), Ok(()));
        self.census.now = unix_ms();
        let read = self.dump.each(&mut |entry| {
            let entry = match self.census.judge(entry) {
                Ok(Some(entry)) if done.is_ok() => entry,
                Err(_) if done.is_ok() && !self.is_partial => entry,
                _ => return,
            };
            if let Value::Library(text) = entry.value {
                return self.libraries.extend(
                    quorate::script::library_name(text).map(|name| (name, Bytes::copy_from_slice(text))),
                );
            }
            if entry.db != db || keys.len() == KEYS {
                done = visit(mem::replace(&mut db, entry.db), mem::take(&mut keys));
            }
            keys.push((Bytes::copy_from_slice(entry.key), Fingerprint::of(entry, self.census.now)));
        });
        done.and(read.map_err(Failure::not_done)).and_then(|()| visit(db, keys))
    }

    fn look(&mut self, names: &[Name]) -> Done<Found> {
        let mut found = Found::new();
        self.each(&mut |db, keys| {
            found.extend(
                keys.into_iter()
                    .map(|(key, it)| ((db, key), it))
                    .filter(|(name, _)| names.binary_search(name).is_ok()),
            );
            Ok(())
        })?;
        Ok(found)
    }

    fn libraries(&mut self) -> Done<Libraries> {
        Ok(self.libraries.clone())
    }

    /// Allows 100 ms for a backup. A cluster preserves remaining TTLs when it corrects its clock, so its
    /// absolute expiry times drift from those in its backup.
    fn slack(&self) -> Millis {
        if matches!(self.dump, Dump::Backup(_)) { 100 } else { 0 }
    }
}
