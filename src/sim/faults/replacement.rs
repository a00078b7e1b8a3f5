//! Replaces a node that the cluster rejected because its disk lost data. The steps are those that the error
//! message tells an operator to take: remove the node, give it an empty directory, add it again as a learner,
//! and promote it.

use crate::node::{Fault, RequestId};
use crate::raft::{Change, Member, MemberChange, NodeId};
use crate::replica::{Request, StateMachine};
use crate::sim::cluster::{Checked, Cluster};
use crate::time::Micros;

/// The delay between a reply and the simulated operator's next command.
const PAUSE: Micros = 300_000;

/// The progress of replacing one node.
#[derive(Debug, Default)]
pub(super) struct Replacement {
    asked: Option<RequestId>,
    next_at: Micros,
    /// The member record (disk id and addresses) with which to add the node again. `None` until the node has
    /// its empty disk.
    member: Option<Member>,
}

impl Replacement {
    /// Takes the next step of the replacement, if it is due. Returns `true` when the replacement is finished:
    /// the node is a voter again, or has left the cluster for good.
    pub(super) fn go_on<S: StateMachine>(&mut self, node: NodeId, cluster: &mut Cluster<S>) -> Checked<bool> {
        // Restart the node here if it is down, because the nemesis does not. Do so before waiting for a leader:
        // once the node is promoted, an election may need its vote.
        if self.member.is_some() {
            cluster.start(node)?;
        }
        if self.asked.is_some_and(|asked| cluster.take_answer(asked).is_none()) {
            return Ok(false);
        }
        if self.asked.take().is_some() {
            self.next_at = cluster.now() + PAUSE;
        }
        let (Some(leader), Some(configuration)) =
            (cluster.leader(), cluster.committed_configuration().cloned())
        else {
            return Ok(false);
        };
        // The operator has removed the node in the meantime and taken its machine away.
        if !cluster.nodes().contains(&node) {
            cluster.wipe(node);
            return Ok(true);
        }
        if cluster.now() < self.next_at {
            return Ok(false);
        }
        let is_in_any =
            cluster.configurations().any(|configuration| configuration.members.contains_key(&node));
        let step = match &self.member {
            None if is_in_any => {
                cluster.machine(node).provoked.insert(Fault::FENCED);
                MemberChange::Remove(node)
            }
            None => {
                let member = cluster.enrol(node, &configuration, false)?;
                self.member = Some(member.clone());
                MemberChange::AddLearner { id: node, member }
            }
            Some(member) => match configuration.members.get(&node) {
                Some(known) if known.disk == member.disk && configuration.is_voter(node) => {
                    cluster.machine(node).provoked.remove(&Fault::FENCED);
                    return Ok(true);
                }
                Some(known) if known.disk == member.disk => MemberChange::Promote(node),
                _ => MemberChange::AddLearner { id: node, member: member.clone() },
            },
        };
        self.asked = Some(cluster.request(leader, Request::Reconfigure(Change::one(step))));
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use super::super::nemesis::tests::formed;
    use super::*;
    use crate::sim::cluster::Crash;

    /// Regression test for seed 310 (a ten-minute run): the new voter's restart waited for a leader, but no
    /// leader could be elected without that voter.
    #[test]
    fn simulator_restarts_a_crashed_replacement_node_without_a_leader() {
        let (mut cluster, mut replacement) = (formed(2), Replacement::default());
        let node = cluster.nodes().into_iter().find(|node| Some(*node) != cluster.leader()).unwrap();
        let mut has_crashed = false;
        let is_replaced = (0..20_000).any(|_| {
            cluster.run_for(1_000).expect("keeps its promises");
            let votes = replacement.member.is_some() && cluster.configurations().any(|it| it.is_voter(node));
            if votes && !std::mem::replace(&mut has_crashed, true) {
                cluster.crash(node, Crash::Power);
                cluster.run_for(10 * PAUSE).expect("keeps its promises");
                assert_eq!(cluster.leader(), None);
            }
            replacement.go_on(node, &mut cluster).expect("keeps its promises")
        });
        assert!(has_crashed);
        assert!(is_replaced);
    }
}
