//! `quorate import redis://…`: makes the cluster equal to a source that allows only ordinary reads.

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
    let databases = masters.iter_mut().map(Server::databases).collect::<Done<Vec<_>>>()?;
    for db in 0..DATABASES {
        let mut scan = Scan::of(db);
        while let Some(all) = scan.next(sender.cluster())? {
            for (master, databases) in masters.iter_mut().zip(&databases) {
                let keys: Vec<_> = all.iter().filter(|key| master.owns(key)).cloned().collect();
                let types = if databases.contains_key(&db) {
                    pages::types(master, db, &keys)?
                } else {
                    vec![None; keys.len()]
                };
                for (key, _) in keys.iter().zip(types).filter(|(_, kind)| kind.is_none()) {
                    sender.delete(db, key)?;
                    tally.deleted += 1;
                }
            }
        }
    }
    sender.flush()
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
