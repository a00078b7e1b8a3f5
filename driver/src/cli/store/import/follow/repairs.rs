//! Repairs the keys that may differ after replaying (see `doubts.rs`), by reading them from the source master
//! and writing them to the cluster.

use bytes::Bytes;
use quorate::redis::resp::Value;
use quorate::time::Millis;

use super::doubts::{Doubt, Doubts};
use crate::cli::Failure;
use crate::cli::store::dump::{Entry, rdb};
use crate::cli::store::import::sender::Sender;
use crate::cli::store::import::server::{Batch, Done, Server, items, quoted};

/// The maximum number of keys to read in one batch, and the maximum number of hash fields to read for each key.
const MOST: usize = 1000;

/// The approximate maximum size of the DUMP payloads in one batch. The master blocks all other clients while it
/// serializes them.
const MOST_BYTES: u64 = 16 << 20;

/// The current values of doubtful keys in one database, as read from the master.
pub(super) struct Repairs {
    db: u64,
    /// Each key, with the part of it that was requested and the master's replies.
    keys: Vec<(Bytes, Doubt, Vec<Value>)>,
    /// The master's `INFO replication` from just before and just after the keys were read.
    pub(super) infos: [Value; 2],
    /// Whether this batch covers everything that is in doubt in the database.
    pub(super) is_all: bool,
}

impl Repairs {
    /// Reads a batch of the doubtful keys of database `db` from `master`. Returns `None` if no key there is in
    /// doubt.
    pub(super) fn read(master: &mut dyn Server, db: u64, doubts: &Doubts) -> Done<Option<Self>> {
        let all = doubts.of(db);
        if all.is_empty() {
            return Ok(None);
        }
        let mut sizes = Batch::default();
        all.keys().take(MOST).for_each(|key| sizes.add(&[b"MEMORY", b"USAGE", key]));
        let (mut batch, mut asked, mut room) =
            (Batch::of(&[b"INFO", b"replication"]), Vec::new(), MOST_BYTES);
        for ((key, doubt), size) in all.iter().zip(master.exchange(db, &sizes)?) {
            let before = batch.commands;
            master.abilities().ask_deadline(key, &mut batch);
            let doubt = match doubt {
                Doubt::Whole => {
                    batch.add(&[b"DUMP", key]);
                    // If MEMORY USAGE fails, assume that the key has 1 MiB.
                    room = room.saturating_sub(match size {
                        Value::Integer(bytes) => bytes.unsigned_abs(),
                        Value::Error(_) => 1 << 20,
                        _ => 0,
                    });
                    Doubt::Whole
                }
                Doubt::Parts(fields) => {
                    let names: Vec<_> = fields.iter().take(MOST).map(|it| &it[..]).collect();
                    if !names.is_empty() {
                        batch.add(&[&[b"HMGET", &key[..]], &names[..]].concat());
                        batch.add(
                            &[
                                &[b"HPEXPIRETIME", &key[..], b"FIELDS", names.len().to_string().as_bytes()],
                                &names[..],
                            ]
                            .concat(),
                        );
                    }
                    Doubt::Parts(fields.iter().take(MOST).cloned().collect())
                }
            };
            asked.push((key.clone(), doubt, batch.commands - before));
            if room == 0 {
                break;
            }
        }
        batch.add(&[b"INFO", b"replication"]);
        let is_all = all.values().eq(asked.iter().map(|(_, doubt, _)| doubt));
        let mut replies = master.exchange(db, &batch)?.into_iter();
        let infos = [replies.next(), replies.next_back()].map(|it| it.unwrap_or(Value::Null));
        let keys =
            asked.into_iter().map(|(key, doubt, count)| (key, doubt, replies.by_ref().take(count).collect()));
        Ok(Some(Self { db, keys: keys.collect(), infos, is_all }))
    }

    pub(super) fn retain(&mut self, is_fresh: impl Fn(&Bytes) -> bool) {
        self.keys.retain(|(key, ..)| is_fresh(key));
    }

    pub(super) fn write(self, master: &dyn Server, doubts: &mut Doubts, sender: &mut Sender<'_>) -> Done {
        let db = self.db;
        for (key, doubt, replies) in self.keys {
            let answered = replies.iter().try_for_each(|it| master.accept(it));
            // Fall back to copying the whole key in a later round. The key may have changed its type, or the
            // user may lack permission for the hash commands.
            if doubt != Doubt::Whole
                && (answered.is_err() || !matches!(doubts.of(db).get(&key), Some(Doubt::Parts(_))))
            {
                doubts.add(db, &key);
                continue;
            }
            answered?;
            let mut replies = replies.into_iter();
            match (master.abilities().deadline(&mut replies), doubt, replies.next()) {
                (Some(expires_at), Doubt::Parts(fields), values) => {
                    let [values, dates] =
                        [values, replies.next()].map(|it| it.map(items).unwrap_or_default());
                    let (batch, first) =
                        parts(&key, expires_at, fields.iter().zip(values.iter().zip(&dates)));
                    doubts.repaired(db, &key, &fields, [expires_at, first]);
                    sender.write(db, batch)?;
                }
                (Some(expires_at), Doubt::Whole, Some(Value::Bulk(dump))) => {
                    doubts.forget(db, &key);
                    let mut done = sender.delete(db, &key);
                    let payload = rdb::Payload::open(&dump).ok_or_else(|| "has a wrong checksum".into());
                    let read = payload.and_then(|it| {
                        it.value(&mut { rdb::SizeBudget::UNLIMITED }, &mut |value| {
                            let entry = Entry { db, key: &key, expires_at, value };
                            doubts.copied(entry);
                            if done.is_ok() {
                                done = sender.admit(entry);
                            }
                        })
                    });
                    read.map_err(|why| {
                        Failure::not_done(format!("the source's value of {} {why}", quoted(&key)))
                    })
                    .and(done)?;
                }
                _ => {
                    doubts.forget(db, &key);
                    sender.delete(db, &key)?;
                }
            }
        }
        sender.flush()
    }
}

/// Builds the commands that rewrite the given hash fields with their expiry times, and the key's own expiry
/// time. Also returns the earliest expiry time among the fields.
fn parts<'a>(
    key: &[u8],
    expires_at: Option<Millis>,
    fields: impl Iterator<Item = (&'a Bytes, (&'a Value, &'a Value))>,
) -> (Batch, Option<Millis>) {
    let (mut batch, mut dates) = (Batch::default(), Vec::new());
    for (name, found) in fields {
        match found {
            (Value::Bulk(value), Value::Integer(-1)) => batch.add(&[b"HSET", key, name, value]),
            (Value::Bulk(value), Value::Integer(at @ 0..)) => {
                batch.add(&[b"HSET", key, name, value]);
                batch.add(&[b"HPEXPIREAT", key, at.to_string().as_bytes(), b"FIELDS", b"1", name]);
                dates.push(at.unsigned_abs());
            }
            _ => batch.add(&[b"HDEL", key, name]),
        }
    }
    match expires_at {
        Some(at) => batch.add(&[b"PEXPIREAT", key, at.to_string().as_bytes()]),
        None => batch.add(&[b"PERSIST", key]),
    }
    (batch, dates.into_iter().min())
}
