//! Tracks the keys that may differ from the source although all of the source's commands were replayed. Such
//! keys are *in doubt*.
//!
//! A Redis replica never expires keys by itself, but the cluster does. So a command that ran on the source
//! before a key expired, such as one that extends a login session, may arrive here after the key has expired.
//! The keys of that command are then in doubt, and so is every key that later commands derive from them. If
//! only hash fields may have expired, only the fields that the command names are in doubt.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use bytes::Bytes;
use quorate::kv::CommandInfo;
use quorate::time::Millis;

use crate::cli::store::dump::aof::target;
use crate::cli::store::dump::{DATABASES, Entry, Value};
use crate::cli::store::import::server::number;

/// The maximum time, in milliseconds, by which the cluster's clock may be ahead of a single node's clock.
const SKEW: Millis = 2_000;

const NEVER: Millis = Millis::MAX;

#[derive(Default)]
pub(super) struct Doubts([Database; DATABASES as usize]);

#[derive(Default)]
struct Database {
    /// For each key with a TTL, lower bounds on two expiry times: that of the key, and the earliest of its hash
    /// fields.
    deadlines: BTreeMap<Box<[u8]>, [Millis; 2]>,
    doubtful: BTreeMap<Bytes, Doubt>,
}

/// Which part of a key may differ from the source. `Whole` means that the entire key must be copied again.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Doubt {
    Whole,
    /// Only the key's expiry time and these hash fields may differ.
    Parts(BTreeSet<Bytes>),
}

/// The interval, in the cluster's time, within which a replayed command ran.
#[derive(Clone, Copy)]
pub(super) struct Span {
    pub(super) from: Millis,
    pub(super) to: Millis,
}

impl Database {
    /// Records new expiry times for `key`. The first element of `deadlines` is for the key itself, and the
    /// second for some of its hash fields.
    fn note(&mut self, key: &[u8], deadlines: [Option<Millis>; 2]) {
        if deadlines != [None; 2] {
            let [of_key, of_fields] = self.deadlines.entry(key.into()).or_insert([NEVER; 2]);
            (*of_key, *of_fields) =
                (deadlines[0].unwrap_or(*of_key), deadlines[1].unwrap_or(NEVER).min(*of_fields));
        }
    }
}

impl Doubts {
    pub(super) fn of(&self, db: u64) -> &BTreeMap<Bytes, Doubt> {
        &self.0[db as usize].doubtful
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.iter().all(|it| it.doubtful.is_empty())
    }

    pub(super) fn add(&mut self, db: u64, key: &Bytes) {
        self.0[db as usize].doubtful.insert(key.clone(), Doubt::Whole);
    }

    /// Records that the expiry time of `key` and its hash `fields` are about to be rewritten from the source,
    /// which resolves the doubt about them.
    pub(super) fn repaired(
        &mut self,
        db: u64,
        key: &Bytes,
        fields: &BTreeSet<Bytes>,
        [of_key, of_fields]: [Option<Millis>; 2],
    ) {
        let it = &mut self.0[db as usize];
        it.note(key, [of_key.or(Some(NEVER)), of_fields]);
        if let Some(Doubt::Parts(open)) = it.doubtful.get_mut(key) {
            fields.iter().for_each(|name| _ = open.remove(name));
            if open.is_empty() {
                it.doubtful.remove(key);
            }
        }
    }

    /// Drops all state about `key`, which is about to be copied from the source again.
    pub(super) fn forget(&mut self, db: u64, key: &[u8]) {
        if let Some(it) = self.0.get_mut(db as usize) {
            it.deadlines.remove(key);
            it.doubtful.remove(key);
        }
    }

    pub(super) fn copied(&mut self, entry: Entry<'_>) {
        let of_fields = match entry.value {
            Value::Collection(all) => all.alive(0).filter_map(|it| it.expires_at).min(),
            _ => None,
        };
        self.0
            .get_mut(entry.db as usize)
            .into_iter()
            .for_each(|it| it.note(entry.key, [entry.expires_at, of_fields]));
    }

    /// Updates the tracked expiry times and doubts after the cluster has replayed the command `argv`. The
    /// command must have passed the cluster's argument validation.
    ///
    /// The command's keys come into doubt if the command failed, if one of them was already wholly in doubt, or
    /// if one of them may have expired by the time the command ran.
    pub(super) fn repeated(&mut self, db: u64, argv: &[Bytes], has_failed: bool, ran: Span) {
        let Some(info) = CommandInfo::find(&argv[0]) else { return };
        // The key of XGROUP follows its subcommand, so add it explicitly.
        let keys = || info.keys.among(argv).chain(argv.get(2).filter(|_| info.name == "xgroup"));
        let it = &mut self.0[db as usize];
        let options = argv.get(if info.name == "set" { 3.. } else { 2.. }).unwrap_or_default();
        let find = |name: &str| options.iter().position(|it| it.eq_ignore_ascii_case(name.as_bytes()));
        let option = |name| number(options.get(find(name)? + 1));

        let is_plain_set =
            info.name == "set" && (options.is_empty() || (options.len() == 2 && find("pxat") == Some(0)));
        if is_plain_set || matches!(info.name, "del" | "unlink" | "mset") {
            keys().for_each(|key| _ = it.deadlines.remove(&key[..]));
        }
        let first =
            [0, 1].map(|at| keys().filter_map(|key| it.deadlines.get(&key[..])).map(|it| it[at]).min());
        let [mut is_whole, mut is_part] = first.map(|it| it.is_some_and(|at| at <= ran.to + SKEW));
        is_whole |= has_failed || keys().any(|key| it.doubtful.get(key) == Some(&Doubt::Whole));
        let (mut other, mut deadlines) = (None, [None; 2]);
        match info.name {
            "flushall" => return *self = Self::default(),
            "flushdb" => return drop(mem::take(it)),
            "swapdb" => {
                return self.0.swap(
                    number(argv.get(1)).unwrap_or(0) as usize,
                    number(argv.get(2)).unwrap_or(0) as usize,
                );
            }
            // RENAME, COPY and MOVE carry a TTL over to another key, which is not tracked here. So the keys
            // must be copied from the source again if they have a TTL or change their database.
            "rename" | "renamenx" | "copy" | "move" => {
                other = target(info.name, argv);
                is_whole |= first[0].is_some() || other.is_some();
            }
            "pexpireat" => deadlines[0] = number(argv.get(2)),
            "expireat" => deadlines[0] = number(argv.get(2)).map(|at| at.saturating_mul(1000)),
            "hpexpireat" => deadlines[1] = number(argv.get(2)),
            "set" | "hsetex" | "hgetex" => {
                deadlines[usize::from(info.name != "set")] = option("pxat");
                is_whole |= ["ex", "px", "exat"].into_iter().any(|name| find(name).is_some());
            }
            // Older servers replicate a relative TTL, which starts later here than on the source. So the expiry
            // time must be repaired.
            "expire" | "pexpire" => {
                let life = number(argv.get(2)).unwrap_or(0).saturating_mul(if info.name == "expire" {
                    1000
                } else {
                    1
                });
                (deadlines[0], is_part) = (Some(ran.from.saturating_add(life)), true);
            }
            name => is_whole |= name.contains("expire") || name.ends_with("etex") || name == "restore",
        }
        let Some(key) = keys().next() else { return };
        it.note(key, deadlines);
        if is_whole || (is_part && keys().count() > 1) {
            for db in other.into_iter().chain([db]) {
                keys().for_each(|key| self.add(db, key));
            }
        } else if is_part
            && let Doubt::Parts(fields) =
                it.doubtful.entry(key.clone()).or_insert(Doubt::Parts(BTreeSet::new()))
        {
            let named = match info.name {
                "hset" | "hmset" | "hsetnx" | "hincrby" | "hincrbyfloat" => options.iter().step_by(2),
                name => {
                    let listed =
                        find("fields").filter(|_| name.starts_with('h')).and_then(|at| options.get(at + 2..));
                    listed.unwrap_or_default().iter().step_by(if name == "hsetex" { 2 } else { 1 })
                }
            };
            fields.extend(named.cloned());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Replays `commands` at time 100, and returns the keys that are then in doubt, each prefixed with its
    /// database.
    fn after(commands: &str) -> String {
        let mut doubts = Doubts::default();
        for line in commands.split("; ") {
            doubts.repeated(
                0,
                &line.split(' ').map(|it| it.to_owned().into()).collect::<Vec<_>>(),
                false,
                Span { from: 100, to: 100 },
            );
        }
        let all = (0..DATABASES).flat_map(|db| doubts.of(db).iter().map(move |it| (db, it)));
        all.map(|(db, (key, doubt))| match doubt {
            Doubt::Whole => format!("{db}{} ", key.escape_ascii()),
            Doubt::Parts(fields) => format!("{db}{}{fields:?} ", key.escape_ascii()),
        })
        .collect()
    }

    #[test]
    fn live_import_flags_keys_that_may_have_expired_too_early() {
        assert_eq!(
            after("SET a 1 PXAT 9000; INCR a; SET b 1 PXAT 50; DEL b; INCR b; SET c 1 PXAT 50; SET c 2"),
            ""
        );
        assert_eq!(after("SET a 1 PXAT 50; PEXPIREAT a 9000"), "0a ");
        assert_eq!(after("HPEXPIREAT a 50 FIELDS 1 f; HINCRBY a f 1; SWAPDB 0 3"), r#"3a{b"f"} "#);
        assert_eq!(after("EXPIRE a 9; RPUSH a 1; PEXPIREAT b 50; XGROUP CREATE b g 0"), "0a{} 0b ");
        assert_eq!(after("PEXPIREAT a 50; SUNIONSTORE b a; SMOVE b c x"), "0a 0b 0c ");
        assert_eq!(after("SET a 1 PXAT 9000; RENAME a b; SET c 1 EX 9; MOVE d 1"), "0a 0b 0c 0d 1d ");
    }
}
