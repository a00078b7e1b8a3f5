//! Reports which data of the cluster an import would delete or replace, before anything is written.
//!
//! A real import prints only the number of keys in the cluster, because the source's writers may be stopped and
//! waiting. `--dry-run` compares the names of all keys, so it can count those that would be deleted or
//! replaced.

use std::fmt;

use bytes::Bytes;
use quorate::redis::resp::Value;

use super::census::Census;
use super::groups::Groups;
use super::server::{Batch, Done, Scan, Server, info_of};
use super::{functions, scan};
use crate::cli::store::dump::{self, DATABASES, Dump};
use crate::cli::{Failure, say};

/// The number of keys of a dump that are looked up in one batch.
const LOOKUPS: usize = 1000;

/// A key count for each shard group with the group's id, in the order of [`Groups::links`]. The id is `None` if
/// the cluster is not sharded.
#[derive(Clone)]
pub(super) struct Keys(Vec<(Option<u64>, u64)>);

impl Keys {
    /// Counts all keys of the cluster. The count is 0 if the user may not run INFO.
    pub(super) fn of(cluster: &mut Groups) -> Done<Self> {
        let mut all = Vec::new();
        for link in &mut cluster.links {
            let group = info_of(&link.try_ask(0, &[b"INFO", b"quorate"])?).number("shard_group");
            all.push((group, link.databases().map_or(0, |sizes| sizes.values().sum())));
        }
        Ok(Self(all))
    }

    pub(super) fn total(&self) -> u64 {
        self.0.iter().map(|(_, keys)| keys).sum()
    }

    fn none(&self) -> Self {
        Self(self.0.iter().map(|&(group, _)| (group, 0)).collect())
    }

    fn count(&mut self, cluster: &Groups, key: &[u8]) {
        self.0[cluster.group_of(key)].1 += 1;
    }
}

impl fmt::Display for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} keys", self.total())?;
        let shares: Vec<_> =
            self.0.iter().filter_map(|&(group, keys)| Some(format!("{keys} in group {}", group?))).collect();
        if shares.is_empty() { Ok(()) } else { write!(f, " ({})", shares.join(", ")) }
    }
}

/// Implements `--dry-run` for a running source: prints how many of the cluster's keys and function libraries
/// the import would delete.
pub(super) fn show_for_source(masters: &mut [impl Server], cluster: &mut Groups) -> Done {
    let all = Keys::of(cluster)?;
    let mut lost = all.none();
    for db in 0..DATABASES {
        let mut scan = Scan::of(db);
        while let Some(keys) = scan.next(cluster)? {
            scan::lacking(masters, db, &keys)?.iter().for_each(|key| lost.count(cluster, key));
        }
    }
    say(format_args!(
        "the cluster has {all}. The source lacks {lost}, which the import would delete. The others would get \
         the source's values"
    ));
    let theirs = functions::of_all(masters)?;
    let ours = functions::of(cluster)?.into_keys();
    let libraries = ours.filter(|name| !functions::is_mark(name) && !theirs.contains_key(name)).count();
    if libraries > 0 {
        say(format_args!("it would also delete {libraries} libraries of functions that the source lacks"));
    }
    Ok(())
}

/// Counts the keys of the cluster that importing `dump` would replace.
pub(super) fn replaced_by(dump: &mut Dump, census: &Census, cluster: &mut Groups) -> Done<Keys> {
    let mut replaced = Keys::of(cluster)?.none();
    let mut look_up = |db: u64, keys: &mut Vec<Bytes>| {
        let mut batch = Batch::default();
        keys.iter().for_each(|key| batch.add(&[b"EXISTS", key]));
        for (key, reply) in keys.drain(..).zip(cluster.exchange(db, &batch)?) {
            cluster.accept(&reply)?;
            if reply == Value::Integer(1) {
                replaced.count(cluster, &key);
            }
        }
        Ok(())
    };
    let (mut db, mut keys, mut done): (_, _, Done) = (0, Vec::new(), Ok(()));
    let read = dump.each(&mut |entry| {
        let Ok(Some(entry)) = census.judge(entry) else { return };
        if done.is_ok() && !matches!(entry.value, dump::Value::Library(_)) {
            if entry.db != db || keys.len() == LOOKUPS {
                done = look_up(db, &mut keys);
            }
            db = entry.db;
            keys.push(Bytes::copy_from_slice(entry.key));
        }
    });
    done.and(read.map_err(Failure::not_done)).and_then(|()| look_up(db, &mut keys))?;
    Ok(replaced)
}

#[test]
fn key_counts_are_listed_per_group_only_in_a_sharded_cluster() {
    assert_eq!(Keys(vec![(None, 7)]).to_string(), "7 keys");
    assert_eq!(Keys(vec![(Some(0), 7), (Some(2), 3)]).to_string(), "10 keys (7 in group 0, 3 in group 2)");
}
