//! A liveness check: while a majority of nodes is healthy and connected, it must elect a leader, and the leader
//! must commit its entries.

use crate::raft::{LogIndex, NodeId};
use crate::replica::StateMachine;
use crate::sim::cluster::{Cluster, short_half};
use crate::sim::network::Weather;
use crate::time::Micros;

/// The number of elections, each lasting at most two election timeouts, for which a healthy majority may make
/// no progress.
const ELECTIONS: u64 = 10;

/// The time allowed for establishing peer connections, in addition to the time for `ELECTIONS` elections.
const HANDSHAKES: Micros = 3_000_000;

/// Tracks how long a healthy majority has gone without making progress.
#[derive(Debug, Default)]
pub(super) struct Silence {
    since: Option<Micros>,
    committed: LogIndex,
    /// The number of committed entries in each node's log, summed over all nodes. An increase means that a
    /// follower is catching up.
    caught_up: LogIndex,
}

impl Silence {
    /// Samples the cluster's progress. Call this several times per simulated second.
    ///
    /// # Errors
    ///
    /// Returns a node and a description if a healthy majority has made no progress for too long.
    pub(super) fn look<S: StateMachine>(&mut self, cluster: &mut Cluster<S>) -> Result<(), (NodeId, String)> {
        let (now, committed) = (cluster.now(), cluster.committed().len() as LogIndex);
        let leader = cluster.leader();
        let waits = leader.and_then(|leader| cluster.replica(leader)).is_none_or(|replica| {
            let status = replica.raft().status();
            status.commit < status.last.index
        });
        // Catching up counts as progress: a lagging voter may receive entries one at a time, and nothing can
        // commit until it has them all.
        let last = |node| cluster.replica(node).map_or(0, |replica| replica.raft().status().last.index);
        let caught_up = cluster.nodes().into_iter().map(|node| last(node).min(committed)).sum();
        let catches_up = caught_up > core::mem::replace(&mut self.caught_up, caught_up);
        let is_free = leader.is_none_or(|leader| cluster.is_undisturbed(leader));
        if committed != self.committed || catches_up || !waits || !is_free || !can_talk(cluster) {
            *self = Self { since: None, committed, caught_up };
            return Ok(());
        }
        let lasts = now - *self.since.get_or_insert(now);
        let node = leader.or_else(|| cluster.nodes().first().copied()).unwrap_or(NodeId(0));
        let timeout = cluster.machine(node).config.raft.election_timeout;
        if lasts <= ELECTIONS * 2 * timeout + HANDSHAKES {
            return Ok(());
        }
        let led = leader.map_or_else(|| "nobody leads".into(), |leader| format!("node {leader} leads"));
        let ms = lasts / 1_000;
        Err((node, format!("silence: {led}, and nothing is committed after {committed} for {ms} ms")))
    }
}

/// Returns whether the network is in good condition and every configuration in use has a majority of healthy
/// voters that can all reach each other.
fn can_talk<S: StateMachine>(cluster: &Cluster<S>) -> bool {
    let is_fair = |weather: Weather| weather.max_delay <= Weather::FAIR.max_delay && weather.lost == 0;
    if !cluster.network.weathers().all(|(_, weather)| is_fair(weather)) || cluster.committed().len() < 2 {
        return false;
    }
    let is_well = |node: NodeId| {
        let nodes = cluster.nodes();
        let reaches = |other: &NodeId| {
            !cluster.is_undisturbed(*other)
                || (cluster.network.is_flowing(node, *other, cluster.now())
                    && cluster.network.is_flowing(*other, node, cluster.now()))
        };
        cluster.is_undisturbed(node) && nodes.iter().all(reaches)
    };
    cluster.configurations().all(|configuration| {
        // A node with a replaced disk does not count as the voter that the configuration lists under its id.
        let is_voter = |node| cluster.disk_of(node) == Some(configuration.members[&node].disk);
        short_half(configuration, |node| is_voter(node) && is_well(node)).is_none()
    })
}

#[cfg(test)]
mod tests {
    use super::super::nemesis::tests::formed;
    use super::*;
    use crate::kv::KvStore;
    use crate::sim::cluster::Crash;

    const SECOND: Micros = 1_000_000;

    /// Runs the cluster for up to `lasts`, and returns the time until the first liveness violation along with
    /// its message.
    fn complaint(cluster: &mut Cluster<KvStore>, lasts: Micros) -> Option<(Micros, String)> {
        let (mut silence, begin) = (Silence::default(), cluster.now());
        while cluster.now() < begin + lasts {
            cluster.run_for(SECOND / 10).expect("keeps its promises");
            if let Err((_, what)) = silence.look(cluster) {
                return Some((cluster.now() - begin, what));
            }
        }
        None
    }

    #[test]
    fn liveness_check_fails_if_a_healthy_majority_elects_no_leader() {
        let mut cluster = formed(3);
        let usual = cluster.machine(NodeId(1)).config.raft.election_timeout;
        assert_eq!(complaint(&mut cluster, 60 * SECOND), None, "nobody asks anything");
        // Restart the followers with an election timeout of one hour, so that they never campaign. Then restore
        // the setting, which the check reads for its time limit.
        let leader = cluster.leader().expect("is there");
        for node in cluster.nodes().into_iter().filter(|node| *node != leader) {
            cluster.machine(node).config.raft.election_timeout = 3600 * SECOND;
            cluster.crash(node, Crash::Process);
            cluster.start(node).expect("starts");
            cluster.machine(node).config.raft.election_timeout = usual;
            cluster.run_for(2 * SECOND).expect("keeps its promises");
        }
        assert_eq!(complaint(&mut cluster, 60 * SECOND), None, "they follow");
        cluster.crash(leader, Crash::Process);
        let (after, what) = complaint(&mut cluster, 60 * SECOND).expect("a complaint");
        assert!(what.starts_with("silence: nobody leads, and nothing is committed after "), "{what}");
        let bound = ELECTIONS * 2 * usual + HANDSHAKES;
        assert!((bound..bound + SECOND).contains(&after), "{after} is not soon after {bound}");
    }

    #[test]
    fn wiped_node_does_not_count_towards_a_healthy_majority() {
        let mut cluster = formed(3);
        cluster.run_for(SECOND).expect("keeps its promises");
        cluster.crash(NodeId(1), Crash::Process);
        assert!(can_talk(&cluster));
        cluster.wipe(NodeId(2));
        cluster.start(NodeId(2)).expect("starts");
        assert!(!can_talk(&cluster));
    }
}
