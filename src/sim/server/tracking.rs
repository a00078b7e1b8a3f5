//! A run that checks client-side caching. Clients of all nodes cache counters by the rules of CLIENT TRACKING,
//! while leaders fail and nodes are cut off. No client may hold a stale value for longer than 1.5 election
//! timeouts.

use std::collections::BTreeMap;

use super::clients::Ask;
use super::{MS, Run, SECOND};
use crate::node::Event;
use crate::redis::resp::{Value, parse_integer};
use crate::rng::Rng;
use crate::sim::Checked;
use crate::time::Micros;

const COUNTERS: u64 = 48;
/// The extra time allowed for an invalidation message to travel from a node to its client.
const SLACK: Micros = 20 * MS;

/// The client-side cache of one client: the value of each counter, and the time at which that value arrived.
#[derive(Debug, Default)]
pub(super) struct Cached {
    values: BTreeMap<i64, (i64, Micros)>,
    /// Whether the server accepted `CLIENT TRACKING ON`. A node refuses it until the node has learned the
    /// cluster version.
    is_tracked: bool,
}

impl Cached {
    /// Returns the client's next commands. A new connection enables tracking. Later calls increment counters,
    /// and read counters that are not cached.
    pub(super) fn draw(&self, rng: &mut Rng, is_new: bool) -> Vec<(Ask, String)> {
        if is_new {
            let mode = ["", "NOLOOP", "BCAST", "OPTOUT"][rng.below(4) as usize];
            return vec![(Ask::Other, "HELLO 3".into()), (Ask::Other, format!("CLIENT TRACKING ON {mode}"))];
        }
        let range = 1 + rng.below(COUNTERS);
        let written = rng
            .chance(1, 2)
            .then(|| rng.below(range) as i64)
            .map(|key| (Ask::Count(key), format!("INCR {key}")));
        let read = (0..8).map(|_| rng.below(range) as i64).filter(|key| !self.values.contains_key(key));
        written.into_iter().chain(read.map(|key| (Ask::Cache(key), format!("GET {key}")))).collect()
    }

    pub(super) fn take_reply(&mut self, ask: &Ask, reply: &Value, at: Micros) {
        match (ask, reply.text().and_then(|it| parse_integer(it))) {
            (Ask::Other, _) => self.is_tracked = !matches!(reply, Value::Error(_)),
            (Ask::Cache(key), Some(value)) if self.is_tracked => _ = self.values.insert(*key, (value, at)),
            // Drop the client's own cached value after its INCR, because with NOLOOP the server sends no
            // invalidation for it.
            (Ask::Count(key), _) => _ = self.values.remove(key),
            _ => {}
        }
    }

    pub(super) fn invalidate(&mut self, push: &[Value]) {
        match push {
            [_, Value::Array(keys)] => keys
                .iter()
                .filter_map(|it| parse_integer(it.text()?))
                .for_each(|key| _ = self.values.remove(&key)),
            _ => self.values.clear(),
        }
    }
}

impl Run {
    pub(super) fn tracking(&mut self) -> Checked<()> {
        self.fail_over()?;
        for lasts in [2 * SECOND, 200 * MS, 200 * MS] {
            let (members, node) = (self.members(), self.any(&self.members()));
            self.cluster.network.partition(&[node], self.cluster.machines());
            self.pass(lasts)?;
            members.iter().for_each(|member| self.cluster.tell(*member, Event::TakeSnapshot));
            self.pass(30 * MS)?;
            self.cluster.network.heal();
            members.iter().for_each(|member| self.cluster.break_links(*member, node));
            self.pass(2 * SECOND)?;
        }
        Ok(())
    }

    /// Checks that no client has kept a cached value for too long after a later increment was acknowledged.
    pub(super) fn check_caches(&mut self) -> Checked<()> {
        for (node, cached) in self.clients.caches() {
            let (now, machine) = (self.cluster.now(), self.cluster.machine(node));
            // A stalled node cannot send invalidations, so the time bound starts only when the stall ends.
            let (bound, awake) = (machine.config.raft.election_timeout * 3 / 2 + SLACK, machine.paused_until);
            for (&key, &(value, came)) in &cached.values {
                let outdated =
                    self.clients.counted.range((key, value + 1)..(key + 1, 0)).map(|(_, at)| *at).min();
                if outdated.is_some_and(|at| at.max(came).max(awake) + bound < now) {
                    return Err(self.violation(format!(
                        "stale cache: a client of {node:?} still has {value} for {key}, cached at {came} and outdated at {outdated:?}"
                    )));
                }
            }
            self.tally.add_many("cached values checked", cached.values.len() as u64);
        }
        Ok(())
    }
}
