//! Presents the target cluster as a single server, even if it is sharded. Each read is routed to the group that
//! holds its key, and SCAN and DBSIZE cover all groups.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use quorate::redis::resp::Value;
use quorate::shard::{keys_of, slot_of};
use quorate::time::Millis;

use super::link::Link;
use super::server::{Batch, Done, Server, info_of, items, number, unlike_redis};
use crate::cli::Failure;
use crate::cli::connect_flags::ConnectFlags;

pub(super) const ONE_DATABASE: &str =
    "a sharded cluster has only database 0, and the source has keys in others: import a dump with --db N";

pub(super) struct Groups {
    /// The connection to each shard group. An unsharded cluster has exactly one connection.
    pub(super) links: Vec<Link>,
    /// For each slot, the index in `links` of the group that holds it. Empty if the cluster is not sharded.
    holders: Vec<usize>,
}

impl Groups {
    pub(super) fn new(target: &ConnectFlags) -> Done<Self> {
        let mut first = Link::new(target, false)?;
        let groups = info_of(&first.try_ask(0, &[b"INFO", b"quorate"])?).groups();
        if groups.is_empty() {
            return Ok(Self { links: vec![first], holders: Vec::new() });
        }
        let mut holders = vec![0; 16_384];
        for (at, group) in groups.iter().enumerate() {
            group.ranges().for_each(|range| holders.get_mut(range).unwrap_or_default().fill(at));
        }
        let mut links: Vec<_> =
            groups.into_iter().map(|it| Link::new(&target.at(it.nodes), true)).collect::<Done<_>>()?;
        for link in &mut links {
            if info_of(&link.try_ask(0, &[b"INFO", b"quorate"])?).number("shard_moving") == Some(1) {
                return Err(Failure::not_done(
                    "slots of the cluster are moving: repeat the command when the plan has ended",
                ));
            }
        }
        Ok(Self { links, holders })
    }

    /// Runs one step of a SCAN over all groups, one group after another. The combined cursor has the form
    /// `GROUP-CURSOR`.
    fn scan(&mut self, argv: &[Bytes]) -> Done<Value> {
        let text = String::from_utf8_lossy(&argv[1]);
        let (group, cursor) =
            text.split_once('-').map_or((0, "0"), |(group, cursor)| (group.parse().unwrap_or(0), cursor));
        let mut reply = items(self.links[group].ask(0, &[b"SCAN", cursor.as_bytes(), &argv[2], &argv[3]])?);
        let cursor = number(reply.first().and_then(Value::text)).ok_or_else(|| unlike_redis(self))?;
        let next = group + usize::from(cursor == 0);
        if next < self.links.len() {
            reply[0] = Value::Bulk(format!("{next}-{cursor}").into());
        }
        Ok(Value::Array(reply))
    }

    fn count(&mut self) -> Done<Value> {
        let each = self
            .links
            .iter_mut()
            .map(|it| Ok(if let Value::Integer(keys) = it.ask(0, &[b"DBSIZE"])? { keys } else { 0 }));
        each.sum::<Done<_>>().map(Value::Integer)
    }
}

impl Server for Groups {
    fn exchange(&mut self, db: u64, batch: &Batch) -> Done<Vec<Value>> {
        if !self.is_sharded() {
            return self.links[0].exchange(db, batch);
        }
        let mut replies = vec![Value::Null; batch.commands];
        let mut parts = BTreeMap::<_, (Batch, Vec<_>)>::new();
        for (at, argv) in batch.words().enumerate() {
            match (&argv[0][..], db) {
                (b"SCAN", 0) => replies[at] = self.scan(&argv)?,
                (b"DBSIZE", 0) => replies[at] = self.count()?,
                (b"SCAN", _) => {
                    replies[at] = Value::Array(vec![Value::Bulk("0".into()), Value::Array(Vec::new())])
                }
                (b"DBSIZE", _) => replies[at] = Value::Integer(0),
                (_, 0) => {
                    let (part, places) =
                        parts.entry(keys_of(&argv).next().map_or(0, |key| self.group_of(key))).or_default();
                    part.add(&argv.iter().map(|it| &it[..]).collect::<Vec<_>>());
                    places.push(at);
                }
                _ => return Err(Failure::not_done(ONE_DATABASE)),
            }
        }
        for (group, (part, places)) in parts {
            self.links[group]
                .exchange(0, &part)?
                .into_iter()
                .zip(places)
                .for_each(|(reply, at)| replies[at] = reply);
        }
        Ok(replies)
    }

    fn exchange_with(&mut self, group: usize, batch: &Batch) -> Done<Vec<Value>> {
        self.links[group].exchange(0, batch)
    }

    fn is_sharded(&self) -> bool {
        !self.holders.is_empty()
    }

    fn groups(&self) -> usize {
        self.links.len()
    }

    fn group_of(&self, key: &[u8]) -> usize {
        if self.is_sharded() { self.holders[usize::from(slot_of(key))] } else { 0 }
    }

    /// Returns the latest of the groups' clocks, because keys expire first in that group.
    fn now(&self) -> Millis {
        self.links.iter().map(Link::now).max().unwrap_or(0)
    }

    fn check(&mut self) -> Done {
        self.links.iter_mut().try_for_each(Link::check)
    }

    fn databases(&mut self) -> Done<BTreeMap<u64, u64>> {
        super::sizes(&mut self.links)
    }
}

impl fmt::Display for Groups {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.links[0].fmt(f)
    }
}
