//! Repairs a node that was refused because its disk lost data, as the refusal explains: remove the
//! node, give it an empty directory, add it again, and give it a vote.

use crate::node::{Fault, RequestId};
use crate::raft::{Change, Member, MemberChange, NodeId};
use crate::replica::{Request, StateMachine};
use crate::sim::cluster::{Checked, Cluster};
use crate::time::Micros;

/// How long a person waits before the next command.
const PAUSE: Micros = 300_000;

/// One node that is being replaced.
#[derive(Debug, Default)]
pub(super) struct Replacement {
    asked: Option<RequestId>,
    next_at: Micros,
    /// What it is to be added as, once it has its empty disk.
    member: Option<Member>,
}

impl Replacement {
    /// Does the next thing, if it is time; `true` when the node votes again.
    pub(super) fn go_on<S: StateMachine>(&mut self, node: NodeId, cluster: &mut Cluster<S>) -> Checked<bool> {
        // Nobody else starts this node, and from its promotion on there may be no leader without it.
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
        // Somebody else has removed it, and taken its machine away.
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

    /// Seed 310 of ten minutes: its start waited for a leader, who could not be elected without it.
    #[test]
    fn a_new_voter_that_loses_power_is_started_without_a_leader() {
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
