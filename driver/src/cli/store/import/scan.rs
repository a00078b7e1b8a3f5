//! `quorate import redis://…`: makes the cluster equal to a source that allows only ordinary reads.

use bytes::Bytes;
use quorate::codec::resp::Value;

use super::census::can_exist;
use super::fingerprint::{Type, difference};
use super::pages;
use super::sender::Sender;
use super::server::{Done, Scan, Server};
use crate::cli::store::dump::{DATABASES, Entry};

/// Numbers of keys, besides those that were sent.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) equal: u64,
    pub(super) deleted: u64,
    /// They were deleted or replaced while they were read.
    pub(super) torn: u64,
}

/// Deletes the keys that their masters lack. That comes first, to make room.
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

/// The keys among `all` that their masters lack.
pub(super) fn lacking(masters: &mut [impl Server], db: u64, all: &[Bytes]) -> Done<Vec<Bytes>> {
    let mut lacking = Vec::new();
    for master in masters {
        let keys: Vec<_> = all.iter().filter(|key| master.owns(key)).cloned().collect();
        // A server may refuse to select a database that it does not list.
        let is_listed = db == 0 || (!keys.is_empty() && master.databases()?.contains_key(&db));
        let types = if is_listed { pages::types(master, db, &keys)? } else { vec![None; keys.len()] };
        lacking.extend(keys.into_iter().zip(types).filter(|(_, kind)| kind.is_none()).map(|(key, _)| key));
    }
    Ok(lacking)
}

/// Writes the keys of a master that the cluster lacks, or has otherwise. `advance` gets the numbers of keys.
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
