//! `quorate import redis://…` without `--follow`: copies a running source using only SCAN and ordinary reads,
//! so it works where replication is not allowed. Keys that the source lacks are deleted, and keys that differ
//! are rewritten.

use bytes::Bytes;
use quorate::redis::resp::Value;

use super::census::can_exist;
use super::fingerprint::{Type, difference};
use super::pages;
use super::sender::Sender;
use super::server::{Done, Scan, Server};
use crate::cli::store::dump::{DATABASES, Entry};

/// Counts of the keys that a SCAN import did not write.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) equal: u64,
    pub(super) deleted: u64,
    /// The number of keys that were skipped because they were deleted or replaced while being read.
    pub(super) torn: u64,
}

/// Deletes the keys that exist in the cluster but not in the source. This runs before the copy, to free memory
/// for it.
pub(super) fn delete_surplus(
    masters: &mut [impl Server],
    sender: &mut Sender<'_>,
    tally: &mut Tally,
) -> Done {
    for db in 0..DATABASES {
        let mut scan = Scan::of(db);
        while let Some(keys) = scan.next(sender.cluster())? {
            for key in lacking(masters, db, &keys)? {
                sender.delete(db, &key)?;
                tally.deleted += 1;
            }
        }
    }
    sender.flush()
}

/// Returns the keys in `all` that do not exist in database `db` of the source master that owns them.
pub(super) fn lacking(masters: &mut [impl Server], db: u64, all: &[Bytes]) -> Done<Vec<Bytes>> {
    let mut lacking = Vec::new();
    for master in masters {
        let keys: Vec<_> = all.iter().filter(|key| master.owns(key)).cloned().collect();
        // Query only databases that the master lists in INFO, because a server may refuse to SELECT any other.
        let is_listed = db == 0 || (!keys.is_empty() && master.databases()?.contains_key(&db));
        let types = if is_listed { pages::types(master, db, &keys)? } else { vec![None; keys.len()] };
        lacking.extend(keys.into_iter().zip(types).filter(|(_, kind)| kind.is_none()).map(|(key, _)| key));
    }
    Ok(lacking)
}

/// Copies the keys of `master` that are missing or different in the cluster. `advance` is called with the
/// number of keys in each SCAN batch, to show progress.
pub(super) fn copy(
    master: &mut dyn Server,
    sender: &mut Sender<'_>,
    tally: &mut Tally,
    advance: &dyn Fn(u64),
) -> Done {
    let slack = master.abilities().slack();
    for db in master.databases()?.into_keys().filter(|db| *db < DATABASES) {
        let (mut scan, is_new) = (Scan::of(db), sender.cluster().ask(db, &[b"DBSIZE"])? == Value::Integer(0));
        while let Some(mut keys) = scan.next(master)? {
            advance(keys.len() as u64);
            if keys.extract_if(.., |key| !can_exist(db, key)).count() > 0 {
                sender.leave_out("keys longer than 64 KiB")?;
            }
            let types = pages::types(master, db, &keys)?;
            let ours = if is_new {
                vec![None; keys.len()]
            } else {
                pages::read(sender.cluster(), db, &keys, &types, None)?
            };
            let take: pages::Take<'_> = &mut |at, theirs, value| {
                match difference(Some(theirs), ours[at], slack) {
                    None => tally.equal += 1,
                    Some(_) if theirs.kind == Type::Torn => tally.torn += 1,
                    Some(_) => {
                        sender.admit(Entry { db, key: &keys[at], expires_at: theirs.expires_at, value })?
                    }
                }
                Ok(())
            };
            let theirs = pages::read(master, db, &keys, &types, Some(take))?;
            keys.iter()
                .zip(theirs)
                .filter(|(_, it)| it.is_none())
                .try_for_each(|(key, _)| sender.delete(db, key))?;
        }
    }
    sender.flush()
}
