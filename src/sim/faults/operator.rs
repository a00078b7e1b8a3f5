//! A simulated human operator, who changes the membership of a running cluster, transfers its leadership and
//! stops its nodes. The actions come one after another, whether or not the cluster is healthy.
//!
//! New nodes are machines that were never members or were removed earlier, with either an empty disk or their
//! old disk. They may be promoted to voter and removed again later. A removed node that is still running is
//! ignored.

use std::collections::{BTreeMap, BTreeSet};

use super::{Disks, Errand, Nemesis, duration};
use crate::node::{Event, Fault};
use crate::raft::{Change, ChangeRefused, Configuration, MemberChange, NodeId, TransferFailed};
use crate::replica::{Outcome, Refused, Request, StateMachine};
use crate::rng::Rng;
use crate::sim::census::met;
use crate::sim::cluster::{Answer, Checked, Cluster, Crash};
use crate::sim::queue::Queue;
use crate::time::Micros;

const MS: Micros = 1_000;
const SECOND: Micros = 1_000_000;

/// The nodes that a pending operator request removes or adds.
#[derive(Debug, Default)]
struct Asked {
    removed: Vec<NodeId>,
    /// The node being added. Its machine is left alone until the reply arrives, because giving it a second disk
    /// under the same node id would be an operator error.
    added: Option<NodeId>,
}

/// The simulated operator, which performs a plan's administrative actions (`Errand`).
#[derive(Debug)]
pub struct Operator {
    rng: Rng,
    agenda: Queue<Errand>,
    /// The requests that await a reply, each with the nodes that it removes or adds.
    asked: BTreeMap<crate::node::RequestId, Asked>,
    /// The nodes that are being removed. Their machines must stay until neither the committed configuration nor
    /// a later configuration contains them.
    leaving: BTreeSet<NodeId>,
    /// The time of the next check for a joint configuration that must be ended explicitly. `None` until `end`
    /// is called.
    tidies_at: Option<Micros>,
}

impl Operator {
    /// Creates the operator for a run with the given seed and scheduled actions.
    pub fn new(seed: u64, errands: &[(Micros, Errand)]) -> Self {
        let mut agenda = Queue::default();
        for (at, errand) in errands {
            agenda.push(*at, *errand);
        }
        let (asked, leaving) = (BTreeMap::new(), BTreeSet::new());
        Self { rng: Rng::stream(seed, 304), agenda, asked, leaving, tidies_at: None }
    }

    /// Returns the time of the operator's next scheduled action.
    pub fn next_at(&self) -> Option<Micros> {
        self.agenda.next_at().into_iter().chain(self.tidies_at).min()
    }

    /// Returns whether all of the operator's requests have been answered.
    pub(in crate::sim) fn is_idle(&self) -> bool {
        self.asked.is_empty()
    }

    /// Processes the replies that have arrived, and performs the actions that are due.
    pub fn act<S: StateMachine>(&mut self, cluster: &mut Cluster<S>, nemesis: &mut Nemesis) -> Checked<()> {
        self.listen(cluster);
        let now = cluster.now();
        self.retire(cluster);
        if self.tidies_at.is_some_and(|at| at <= now) {
            self.tidies_at = Some(now + SECOND);
            if cluster.committed_configuration().is_some_and(|c| c.is_joint() && !c.auto_leave) {
                self.go(Errand::Leave, cluster, nemesis)?;
            }
        }
        while self.agenda.next_at().is_some_and(|at| at <= cluster.now()) {
            let Some((_, errand)) = self.agenda.pop() else { break };
            self.go(errand, cluster, nemesis)?;
        }
        Ok(())
    }

    /// Cancels the remaining scheduled actions. From here on, the operator only ends joint configurations that
    /// do not end automatically.
    pub fn end<S: StateMachine>(&mut self, cluster: &mut Cluster<S>) {
        let now = cluster.now();
        while self.agenda.pop().is_some() {}
        self.tidies_at = Some(now);
    }

    /// Collects the replies to the operator's requests and counts their outcomes.
    fn listen<S: StateMachine>(&mut self, cluster: &mut Cluster<S>) {
        let ids: Vec<_> = self.asked.keys().copied().collect();
        for id in ids {
            let Some(answer) = cluster.take_answer(id) else { continue };
            let Asked { removed, .. } = self.asked.remove(&id).unwrap_or_default();
            match answer {
                Answer::Outcome(Outcome::Reconfigured(_)) => {
                    cluster.count(met::CHANGED);
                    self.leaving.extend(removed);
                }
                Answer::Outcome(Outcome::Transferred) => cluster.count(met::HANDED_OVER),
                Answer::Outcome(Outcome::Refused(Refused::Transfer(TransferFailed::TimedOut(_)))) => {
                    cluster.count(met::NOT_HANDED_OVER);
                }
                Answer::Outcome(Outcome::Refused(Refused::Transfer(_))) => cluster.count(met::NO_HANDOVER),
                Answer::Outcome(Outcome::Refused(Refused::Change(reason))) => cluster.count(match reason {
                    ChangeRefused::UnderWay { .. } => met::CHANGE_UNDER_WAY,
                    ChangeRefused::NotCaughtUp { .. } => met::NOT_CAUGHT_UP,
                    ChangeRefused::Unreachable(_) => met::UNREACHABLE,
                    ChangeRefused::CouldNotCommit { .. } => met::COULD_NOT_COMMIT,
                    _ => met::NO_CHANGE,
                }),
                Answer::Outcome(_) | Answer::ConnectionLost => {}
            }
        }
    }

    /// Handles the nodes whose removal is complete. Three times out of four the machine is shut down and taken
    /// away; otherwise it keeps running.
    fn retire<S: StateMachine>(&mut self, cluster: &mut Cluster<S>) {
        for node in self.leaving.clone() {
            if cluster.configurations().any(|configuration| configuration.members.contains_key(&node)) {
                continue;
            }
            self.leaving.remove(&node);
            if self.rng.chance(3, 4) {
                cluster.crash(node, Crash::Process);
                cluster.dismiss(node);
            }
        }
    }

    fn go<S: StateMachine>(
        &mut self,
        errand: Errand,
        cluster: &mut Cluster<S>,
        nemesis: &mut Nemesis,
    ) -> Checked<()> {
        let (Some(leader), Some(configuration)) =
            (cluster.leader(), cluster.committed_configuration().cloned())
        else {
            return Ok(());
        };
        if nemesis.is_copied() {
            return Ok(());
        }
        let auto_leave = !self.rng.chance(1, 5);
        let steps = match errand {
            Errand::Admit => return self.admit(leader, &configuration, cluster, nemesis.disks()),
            Errand::Transfer => {
                let to = self.rng.chance(1, 2).then(|| self.any(&configuration.voters)).flatten();
                self.ask(leader, Request::Transfer(to), Asked::default(), cluster);
                return Ok(());
            }
            Errand::Stop => {
                let node = if self.rng.chance(1, 2) { Some(leader) } else { self.any(&cluster.nodes()) };
                let Some(node) = node.filter(|node| cluster.is_up(*node) && nemesis.disks().is_own(*node))
                else {
                    return Ok(());
                };
                cluster.tell(node, Event::Stop);
                cluster.count(met::STOPPED);
                nemesis.down_for(node, duration(&mut self.rng, 50 * MS, 10 * SECOND));
                return Ok(());
            }
            Errand::Leave => Vec::new(),
            Errand::Promote => self.promote(&configuration).into_iter().collect(),
            Errand::Demote => self.any(&configuration.voters).map(MemberChange::Demote).into_iter().collect(),
            Errand::Remove => self.remove(&configuration, nemesis.disks()).into_iter().collect(),
            Errand::Several => {
                let mut steps: Vec<_> = self.promote(&configuration).into_iter().collect();
                steps.extend(self.remove(&configuration, nemesis.disks()));
                if self.rng.chance(1, 2) {
                    steps.extend(self.promote(&configuration));
                    steps.extend(self.any(&configuration.voters).map(MemberChange::Demote));
                }
                steps
            }
        };
        if steps.is_empty() && errand != Errand::Leave {
            return Ok(());
        }
        let change = Change { steps, auto_leave, force: false };
        let removed: Vec<NodeId> = change.steps.iter().filter_map(removed).collect();
        for node in &removed {
            cluster.machine(*node).provoked.insert(Fault::FENCED);
        }
        self.ask(leader, Request::Reconfigure(change), Asked { removed, added: None }, cluster);
        Ok(())
    }

    /// Starts a machine that is not a member, and asks the leader to add it as a learner. If a joint
    /// configuration blocks the change, a separate `Errand::Leave` has to end it.
    fn admit<S: StateMachine>(
        &mut self,
        leader: NodeId,
        configuration: &Configuration,
        cluster: &mut Cluster<S>,
        disks: &Disks,
    ) -> Checked<()> {
        // A node counts as a member even if the change that added it is not committed yet.
        let mut members: BTreeSet<NodeId> = configuration.members.keys().copied().collect();
        for other in cluster.configurations() {
            members.extend(other.members.keys().copied());
        }
        members.extend(self.asked.values().filter_map(|asked| asked.added));
        let free = |node: &NodeId| !members.contains(node) && disks.is_own(*node);
        let machines: Vec<NodeId> = cluster.machines().into_iter().filter(free).collect();
        let most = cluster.founders() + 2;
        if configuration.members.len() as u64 >= most {
            return Ok(());
        }
        let Some(node) = self.any(&machines) else { return Ok(()) };
        let keeps_its_disk = self.rng.chance(1, 3);
        let member = cluster.enrol(node, configuration, keeps_its_disk)?;
        let change = Change::one(MemberChange::AddLearner { id: node, member });
        let asked = Asked { removed: Vec::new(), added: Some(node) };
        self.ask(leader, Request::Reconfigure(change), asked, cluster);
        Ok(())
    }

    fn ask<S: StateMachine>(
        &mut self,
        leader: NodeId,
        request: Request,
        asked: Asked,
        cluster: &mut Cluster<S>,
    ) {
        let id = cluster.request(leader, request);
        self.asked.insert(id, asked);
    }

    fn promote(&mut self, configuration: &Configuration) -> Option<MemberChange> {
        let learners: Vec<NodeId> =
            configuration.members.keys().copied().filter(|&id| !configuration.is_voter(id)).collect();
        self.any(&learners).map(MemberChange::Promote)
    }

    /// Picks a member to remove, preferring members without a valid disk.
    fn remove(&mut self, configuration: &Configuration, disks: &Disks) -> Option<MemberChange> {
        let members: Vec<NodeId> = configuration.members.keys().copied().collect();
        let lost: Vec<NodeId> = members.iter().copied().filter(|id| !disks.is_own(*id)).collect();
        let from = if lost.is_empty() || self.rng.chance(1, 3) { members } else { lost };
        self.any(&from).map(MemberChange::Remove)
    }

    fn any(&mut self, nodes: &[NodeId]) -> Option<NodeId> {
        let at = self.rng.below(nodes.len().max(1) as u64) as usize;
        nodes.get(at).copied()
    }
}

fn removed(step: &MemberChange) -> Option<NodeId> {
    match step {
        MemberChange::Remove(id) => Some(*id),
        _ => None,
    }
}
