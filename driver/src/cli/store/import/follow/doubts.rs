//! Finds the keys that may differ from the source's, although all commands were repeated.
//!
//! A replica of Redis lets nothing expire by itself, but the cluster does. So a command that the source ran before a
//! deadline may come too late here, such as one that prolongs a session. Its keys are then in doubt, and so is all that
//! later commands make of them.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use bytes::Bytes;
use quorate::kv::CommandInfo;
use quorate::time::Millis;

use crate::cli::store::dump::{DATABASES, Entry, Value};

/// By how much the cluster's clock may be ahead of this machine's.
const SKEW: Millis = 2_000;

const NEVER: Millis = Millis::MAX;

#[derive(Default)]
pub(super) struct Doubts([Database; DATABASES as usize]);

#[derive(Default)]
struct Database {
    /// Nothing expires before these times: the key, and any of its fields.
    deadlines: BTreeMap<Box<[u8]>, [Millis; 2]>,
    doubtful: BTreeSet<Bytes>,
}

pub(super) fn number(word: Option<&Bytes>) -> Option<u64> {
    str::from_utf8(word?).ok()?.parse().ok()
}

impl Doubts {
    pub(super) fn keys(&self) -> impl Iterator<Item = (u64, Bytes)> {
        (0..).zip(&self.0).flat_map(|(db, it)| it.doubtful.iter().map(move |key| (db, key.clone())))
    }

    pub(super) fn add(&mut self, db: u64, key: &Bytes) {
        self.0.get_mut(db as usize).into_iter().for_each(|it| _ = it.doubtful.insert(key.clone()));
    }

    /// The key is about to be copied anew.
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
        let deadlines = [entry.expires_at, of_fields].map(|it| it.unwrap_or(NEVER));
        if let Some(it) = self.0.get_mut(entry.db as usize).filter(|_| deadlines != [NEVER; 2]) {
            it.deadlines.insert(entry.key.into(), deadlines);
        }
    }

    /// The cluster has run this command of one of its databases, not after `now`.
    pub(super) fn repeated(&mut self, db: u64, words: &[Bytes], has_failed: bool, now: Millis) {
        let Some(info) = CommandInfo::find(&words[0]) else { return };
        let (it, keys) = (&mut self.0[db as usize], || info.keys.among(words));
        let options =
            words.get(if matches!(info.name, "set" | "copy") { 3.. } else { 2.. }).unwrap_or_default();
        let find = |name: &str| options.iter().position(|it| it.eq_ignore_ascii_case(name.as_bytes()));
        let option = |name| number(options.get(find(name)? + 1));

        let is_plain_set =
            info.name == "set" && (options.is_empty() || (options.len() == 2 && find("pxat") == Some(0)));
        if is_plain_set || matches!(info.name, "del" | "unlink" | "mset") {
            keys().for_each(|key| _ = it.deadlines.remove(&key[..]));
        }
        let first = keys().filter_map(|key| it.deadlines.get(&key[..])).flatten().min();
        let mut is_doubtful = has_failed
            || first.is_some_and(|at| *at <= now + SKEW)
            || keys().any(|key| it.doubtful.contains(key));
        let (mut target, mut deadlines) = (None, [None; 2]);
        match info.name {
            "flushall" => return *self = Self::default(),
            "flushdb" => return drop(mem::take(it)),
            "swapdb" => {
                return self.0.swap(
                    number(words.get(1)).unwrap_or(0) as usize,
                    number(words.get(2)).unwrap_or(0) as usize,
                );
            }
            // These carry deadlines to another key.
            "rename" | "renamenx" | "copy" | "move" => {
                target = if info.name == "move" { number(words.get(2)) } else { option("db") };
                is_doubtful |= first.is_some() || target.is_some();
            }
            "pexpireat" => deadlines[0] = number(words.get(2)),
            "hpexpireat" => deadlines[1] = number(words.get(2)),
            "set" | "hsetex" | "hgetex" => {
                deadlines[usize::from(info.name != "set")] = option("pxat");
                is_doubtful |= ["ex", "px", "exat"].into_iter().any(|name| find(name).is_some());
            }
            // Older servers send lifetimes, which would begin too late here.
            name => is_doubtful |= name.contains("expire") || name.ends_with("etex") || name == "restore",
        }
        if deadlines != [None; 2] {
            let [of_key, of_fields] = it.deadlines.entry(words[1][..].into()).or_insert([NEVER; 2]);
            (*of_key, *of_fields) =
                (deadlines[0].unwrap_or(*of_key), deadlines[1].unwrap_or(NEVER).min(*of_fields));
        }
        for db in target.into_iter().chain([db]).filter(|_| is_doubtful) {
            keys().for_each(|key| self.add(db, key));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The keys in doubt after commands that run at the time 100.
    fn after(commands: &str) -> String {
        let mut doubts = Doubts::default();
        for line in commands.split("; ") {
            doubts.repeated(
                0,
                &line.split(' ').map(|it| it.to_owned().into()).collect::<Vec<_>>(),
                false,
                100,
            );
        }
        doubts.keys().map(|(db, key)| format!("{db}{} ", key.escape_ascii())).collect()
    }

    #[test]
    fn a_key_is_in_doubt_once_a_command_may_have_missed_it() {
        assert_eq!(
            after("SET a 1 PXAT 9000; INCR a; SET b 1 PXAT 50; DEL b; INCR b; SET c 1 PXAT 50; SET c 2"),
            ""
        );
        assert_eq!(after("SET a 1 PXAT 50; PEXPIREAT a 9000"), "0a ");
        assert_eq!(after("HPEXPIREAT a 50 FIELDS 1 f; HINCRBY a f 1; SWAPDB 0 3"), "3a ");
        assert_eq!(after("PEXPIREAT a 50; SUNIONSTORE b a; SMOVE b c x"), "0a 0b 0c ");
        assert_eq!(after("SET a 1 PXAT 9000; RENAME a b; SET c 1 EX 9; MOVE d 1"), "0a 0b 0c 0d 1d ");
    }
}
