//! A run that uses the store as a full cache, with one of the eviction policies, through failovers and
//! restores.
//!
//! The simulated cluster compares the state digests of its nodes after every entry, so all nodes must evict the
//! same keys.

use super::{MS, Run};
use crate::internal::methods::*;
use crate::raft::NodeId;
use crate::redis::resp::Value;
use crate::rng::Rng;
use crate::sim::Checked;

const POLICIES: [&str; 7] = [
    "allkeys-lru",
    "volatile-lfu",
    "allkeys-random",
    "volatile-ttl",
    "allkeys-lfu",
    "volatile-lru",
    "volatile-random",
];

/// The value of `maxmemory` in bytes, which is enough for about 200 keys.
const LIMIT: u64 = 30_000;

/// Returns a random command for a client that uses the store as a cache.
pub(super) fn draw(rng: &mut Rng) -> String {
    let range = 1 << rng.below(16);
    let key = rng.below(range);
    match rng.below(20) {
        0..6 => format!("GET {key}"),
        6 => format!("DEL {key}"),
        7 => format!("SET {key} brief PX 50"),
        // COPY adds more data than the leader can predict from the command.
        8 => format!("COPY {key} copy:{key}"),
        _ => format!("SET {key} *{} EX 3600", 1 << rng.below(10)),
    }
}

impl Run {
    pub(super) fn cache(&mut self, seed: u64) -> Checked<()> {
        let policy = POLICIES[seed as usize % POLICIES.len()];
        self.insist(NodeId(1), &format!("CONFIG SET maxmemory {LIMIT} maxmemory-policy {policy}"))?;
        self.storm()?;
        self.fail_over()?;
        self.restore()?;
        self.judge()?;
        for _ in 0..5 {
            if self.fill_beside_hot_keys(policy)? {
                return Ok(());
            }
        }
        Err(self.violation("liveness: no leader of a calm cluster outlasts the filling of a cache".into()))
    }

    /// Fills the cache while a few hot keys are read at a follower. Checks that no write is refused, that the
    /// size stays at the limit, and that LRU and LFU policies keep the hot keys.
    ///
    /// Returns `false` if the leader changed meanwhile. The check must then be repeated, because a new leader
    /// does not know about earlier reads.
    fn fill_beside_hot_keys(&mut self, policy: &str) -> Checked<bool> {
        let (leader, mut others) = (self.until("a leader", |run| Ok(run.cluster.leader()))?, self.members());
        others.retain(|node| *node != leader);
        let follower = others.pop().unwrap_or(leader);
        let mut found = Value::Null;
        // With `Quirk::LittleUncommitted`, the leader can nominate only four keys for eviction at a time, so
        // send fewer writes at once.
        let most = self.cluster.replica(leader).map_or(0, |it| it.config().raft.max_uncommitted_bytes);
        let at_once = if most < 64 << 10 { 2 } else { 20 };
        for round in 0..40 {
            let lines: Vec<_> = (0..20).map(|n| format!("SET {round}:{n} *50 EX 3600")).collect();
            lines.chunks(at_once).try_for_each(|lines| self.expect_no_error("cache", leader, lines))?;
            for _ in 0..3 {
                found = self.insist(follower, "EXISTS 0:0 0:1 0:2 0:3 0:4 0:5 0:6 0:7")?;
            }
            self.pass(60 * MS)?;
        }
        let usage = self.cluster.replica(leader).map(|it| it.usage()).unwrap_or_default();
        let is_ranked = policy.ends_with("lru") || policy.ends_with("lfu");
        let has_stayed = self.cluster.leader() == Some(leader);
        if usage.bytes.is_none_or(|bytes| bytes.abs_diff(LIMIT) > 1_000)
            || (is_ranked && has_stayed && found != Value::Integer(8))
        {
            return Err(self.violation(format!(
                "cache: {policy} keeps {:?} bytes, and {found:?} of 8 hot keys",
                usage.bytes
            )));
        }
        self.tally.add_many("keys evicted", usage.evicted);
        Ok(has_stayed)
    }
}
