//! The episodes of a run: faults and operator actions that hit the cluster while its clients keep sending
//! commands. After each episode, every member must serve clients again.

use super::collections::AMPLE;
use super::{MS, Run, SECOND};
use crate::kv::{self, Call, KvStore};
use crate::node::{Fault as Halt, Phase};
use crate::raft::{Change, MemberChange, NodeId};
use crate::redis::resp::Value;
use crate::replica::Request;
use crate::sim::cluster::Remnant;
use crate::sim::faults::{Fault, Nemesis, Operator, Who};
use crate::sim::{Checked, Crash, Plan, Profile, Weather};

/// The factor by which a storm compresses its fault plan. A plan for 72 seconds is played in 9 seconds.
const HURRY: u64 = 8;
/// The time within which idle nodes have written a marker to their logs and stored each other's acknowledged
/// state.
const HOUSEKEEPING: u64 = 3_500 * MS;

impl Run {
    pub(super) fn episode(&mut self) -> Checked<()> {
        match self.rng.below(8) {
            0..2 => self.storm(),
            2..4 => self.pause_follower(),
            4 => self.fill_disks(),
            5 => self.restore(),
            6 => self.restore_from_survivor(),
            _ => self.recover(),
        }
    }

    /// Runs a *storm*: several seconds of random faults and membership changes, often on links with limited
    /// bandwidth.
    pub(super) fn storm(&mut self) -> Checked<()> {
        let (seed, begin) = (self.rng.next_u64(), self.cluster.now());
        let mut plan = Plan::draw(seed, Some(Profile::Churn), None, 9 * HURRY);
        let is_of_clocks =
            |fault| matches!(fault, Fault::WallJump { .. } | Fault::Drift { .. } | Fault::WildClock { .. });
        plan.faults.retain(|(_, fault)| !fault.costs_a_disk() && !is_of_clocks(*fault));
        let times = plan.faults.iter_mut().map(|(at, _)| at).chain(plan.errands.iter_mut().map(|(at, _)| at));
        times.chain([&mut plan.faults_end]).for_each(|at| *at = begin + *at / HURRY);
        for at in (begin..plan.faults_end).step_by(700 * MS as usize) {
            let (lasts, who) = (self.rng.below(SECOND), Who::Node(self.rng.below(64)));
            let fault = match self.rng.below(6) {
                0..2 => Fault::Pause { who: Who::Leader, lasts },
                2 => Fault::Pause { who, lasts },
                3 => Fault::Kill { who, crash: Crash::Process, down: lasts },
                _ => Fault::Partition { shape: self.rng.next_u64(), lasts },
            };
            plan.faults.push((at, fault));
        }
        let bandwidth = self.rng.chance(1, 3).then(|| 100_000 << self.rng.below(4));
        self.tally.add(if bandwidth.is_some() { "storms on slow links" } else { "storms" });
        self.cluster.network.limit_bandwidth(bandwidth);
        let mut nemesis = Nemesis::new(seed, &plan.faults, Weather::FAIR);
        let mut operator = Operator::new(seed, &plan.errands);
        while self.cluster.now() < plan.faults_end {
            nemesis.act(&mut self.cluster)?;
            operator.act(&mut self.cluster, &mut nemesis)?;
            self.tick()?;
        }
        self.cluster.network.limit_bandwidth(None);
        nemesis.end(&mut self.cluster)?;
        operator.end(&mut self.cluster);
        self.pass(100 * MS)?;
        self.until("the end of the operator's actions", |run| {
            nemesis.act(&mut run.cluster)?;
            operator.act(&mut run.cluster, &mut nemesis)?;
            Ok((operator.is_idle() && run.is_settled()).then_some(()))
        })?;
        self.check_service()
    }

    /// Returns whether all members are running, and no membership change is in progress or could still commit.
    fn is_settled(&self) -> bool {
        let runs = |node| self.cluster.status(node).is_some_and(|status| status.phase == Phase::Running);
        let Some(leader) = self.cluster.leader().and_then(|leader| self.cluster.replica(leader)) else {
            return false;
        };
        let (configuration, applied) = (leader.raft().configuration(), leader.applied());
        self.members().into_iter().all(runs)
            && applied.term == leader.status().term
            && self.cluster.committed_configuration().is_some_and(|it| it == configuration && !it.is_joint())
    }

    /// Stalls a follower and crashes the leader, so that the follower reads the leader's last heartbeats
    /// seconds late. The judge later checks that log time kept pace with true time.
    fn pause_follower(&mut self) -> Checked<()> {
        self.pass(SECOND)?;
        let (leader, mut voters) = (self.cluster.leader(), self.voters());
        voters.retain(|voter| Some(*voter) != leader);
        let Some(leader) = leader.filter(|_| voters.len() >= 2) else { return Ok(()) };
        self.tally.add("followers paused");
        let (follower, begin) = (self.any(&voters), self.cluster.now());
        self.pass(500 * MS)?;
        let (before, lasts) = (self.rng.below(300 * MS), SECOND + self.rng.below(4 * SECOND));
        self.cluster.machine(follower).paused_until = self.cluster.now() + before + lasts;
        if self.rng.chance(1, 2) {
            // Cut off the other voters. Only the stalled follower then gets the last entries, so it must become
            // the next leader.
            voters
                .iter()
                .filter(|other| **other != follower)
                .for_each(|other| self.cluster.network.cut(leader, *other));
        }
        self.pass(before)?;
        self.cluster.crash(leader, Crash::Process);
        self.cluster.network.heal();
        self.pass(lasts + SECOND)?;
        self.check_service()?;
        self.steady.push((begin, self.cluster.now()));
        Ok(())
    }

    /// Fills the disks of all members for three seconds. Meanwhile clients run scripts whose log entries are
    /// much larger than their requests.
    fn fill_disks(&mut self) -> Checked<()> {
        self.tally.add("disks filled");
        for node in self.members() {
            let machine = self.cluster.machine(node);
            // A halt for a full disk is allowed here. A long record needs more than the preallocated space, so
            // its write may be the first to find the disk full.
            machine.provoked.insert(Halt::DISK);
            machine.disk.fill_up(0);
        }
        self.pass(3 * SECOND)?;
        self.members().into_iter().for_each(|node| self.cluster.relieve_disk(node));
        self.check_service()
    }

    /// Takes a backup, runs a storm of faults, and then restores the cluster from the backup.
    pub(super) fn restore(&mut self) -> Checked<()> {
        self.tally.add("backups restored");
        let (node, acknowledged) = (self.any(&self.members()), self.cluster.committed().len() as u64);
        let reply = self.insist(node, "SNAPSHOT OPEN")?;
        let remnant = self.read_backup(&reply, acknowledged)?;
        self.storm()?;
        self.judge()?;
        let founder = self.any(&self.members());
        self.refound(founder, remnant)
    }

    /// Changes a setting, cuts the power of all nodes, restarts one node, and restores the cluster from a
    /// backup of that node.
    fn restore_from_survivor(&mut self) -> Checked<()> {
        self.tally.add("backups of a lone survivor restored");
        self.judge()?;
        let (survivor, bytes) = (self.any(&self.members()), 1_000 + self.rng.below(1_000));
        let bytes = bytes + if self.clients.has_collections { AMPLE } else { 0 };
        self.insist(survivor, &format!("CONFIG SET maxmemory {bytes}"))?;
        let acknowledged = self.cluster.committed().len() as u64;
        self.pass(HOUSEKEEPING)?;
        self.cluster.nodes().into_iter().for_each(|node| self.cluster.crash(node, Crash::Power));
        self.cluster.start(survivor)?;
        self.pass(SECOND)?;
        let has_replayed = |it: crate::raft::Status| it.applied == it.commit;
        self.cluster.run_until(super::PATIENCE, |it| {
            it.tasks.is_none() || it.replica(survivor).is_some_and(|it| has_replayed(it.status()))
        })?;
        let reply = self.ask(survivor, "SNAPSHOT OPEN STALE")?.unwrap_or(Value::Null);
        let remnant = self.read_backup(&reply, acknowledged)?;
        self.refound(survivor, remnant)
    }

    fn read_backup(&self, reply: &Value, acknowledged: u64) -> Checked<Remnant<KvStore>> {
        let Value::Bulk(bytes) = reply else { return Err(self.violation(format!("backup: {reply:?}"))) };
        match Remnant::of_backup(bytes) {
            Ok(remnant) if remnant.last().index >= acknowledged => Ok(remnant),
            Ok(remnant) => {
                Err(self.violation(format!("backup: ends at {:?}, before {acknowledged}", remnant.last())))
            }
            Err(error) => Err(self.violation(format!("backup: {error}"))),
        }
    }

    /// Crashes one node while the others keep running. Later discards the other nodes, and recovers the cluster
    /// from the crashed node's data directory.
    fn recover(&mut self) -> Checked<()> {
        self.tally.add("directories recovered");
        let survivor = self.any(&self.members());
        self.cluster.crash(survivor, Crash::Power);
        self.pass(2 * SECOND)?;
        let remnant = self.cluster.remnant_of(survivor)?;
        self.check_service()?;
        self.judge()?;
        self.refound(survivor, remnant)
    }

    /// Replaces the cluster with a new cluster that starts from the data in `remnant`.
    ///
    /// The other members lose their disks one at a time, and restart empty while old nodes are still running.
    /// Those that the old cluster has repaired are wiped again. Then `founder` founds the new cluster, and they join it.
    fn refound(&mut self, founder: NodeId, remnant: Remnant<KvStore>) -> Checked<()> {
        let members = self.members();
        let others: Vec<NodeId> = members.iter().copied().filter(|node| *node != founder).collect();
        for node in self.cluster.machines().into_iter().filter(|node| !members.contains(node)) {
            self.cluster.wipe(node);
            self.cluster.dismiss(node);
        }
        for &node in &others {
            self.cluster.reinstall(node, &members);
            self.cluster.machine(node).provoked.insert(Halt::FENCED);
            self.cluster.start(node)?;
            let lasts = self.rng.below(2 * SECOND);
            self.pass(lasts)?;
        }
        for &node in &others {
            if self.cluster.status(node).is_none_or(|it| it.cluster.is_some()) {
                self.cluster.reinstall(node, &members);
            }
        }
        // Nodes that run join at once, so the founder is the only member for a while only if they are down.
        let is_alone = self.rng.chance(1, 2);
        if is_alone {
            others.iter().for_each(|node| self.cluster.crash(*node, Crash::Process));
        }
        self.cluster.reinstall(founder, &members);
        self.cluster.refound(founder, remnant)?;
        self.cluster.start(founder)?;
        self.insist(founder, "GET count")?;
        let committed = self.cluster.committed().len() as u64;
        self.alone = is_alone.then(|| (founder, self.cluster.machine(founder).disk.clone(), committed));
        self.is_busy = true;
        others.into_iter().try_for_each(|node| self.add(founder, node))?;
        self.check_service()
    }

    /// Starts the empty node `id`, waits until it has contacted `member`, adds it as a learner, and promotes it
    /// to a voter. The node races with that, because it also joins by itself.
    fn add(&mut self, member: NodeId, id: NodeId) -> Checked<()> {
        self.cluster.start(id)?;
        self.until(&format!("the greeting of {id:?}"), |run| {
            let has_called =
                run.cluster.status(member).is_some_and(|it| it.roster.applicants.contains_key(&id));
            Ok((has_called || run.members().contains(&id)).then_some(()))
        })?;
        self.until(&format!("the addition of {id:?}"), |run| {
            let step = match run.members().contains(&id) {
                true => MemberChange::Promote(id),
                false => MemberChange::AddLearner { id, member: run.cluster.member(id) },
            };
            run.cluster
                .request(run.cluster.leader().unwrap_or(member), Request::Reconfigure(Change::one(step)));
            run.pass(100 * MS)?;
            Ok(run.voters().contains(&id).then_some(()))
        })
    }

    /// Rolls a node's data directory back to the time when the node was the only member.
    ///
    /// The node accepts writes alone for a while, and must halt as soon as another member reaches it. No other
    /// node may halt, even if the rolled-back node was restarted in between and so cannot detect the rollback
    /// itself.
    pub(super) fn set_back(&mut self) -> Checked<()> {
        let Some((node, image, from)) = self.alone.take() else { return Ok(()) };
        let mut others = self.voters();
        others.retain(|other| *other != node);
        if others.len() < 2 || !self.cluster.has_same_disk(node, &image) || !self.members().contains(&node) {
            return Ok(());
        }
        self.tally.add("directories rolled back to a cluster of one");
        self.pass(HOUSEKEEPING)?;
        others.iter().for_each(|other| self.cluster.machine(*other).provoked.clear());
        self.cluster.network.partition(&[node], self.cluster.machines());
        self.cluster.roll_back(node, image);
        self.cluster.leave_unwatched(node);
        self.cluster.machine(node).provoked.insert(Halt::FENCED);
        self.cluster.start(node)?;
        let (restarts, real) = (self.rng.chance(1, 3), self.cluster.committed().len() as u64 + 50);
        let target =
            if restarts || self.rng.chance(1, 2) { real } else { from + self.rng.below(real - from) };
        self.write_alone(node, target)?;
        if restarts {
            self.cluster.crash(node, Crash::Process);
            self.cluster.start(node)?;
        }
        self.cluster.network.heal();
        let rebooted = self.any(&others);
        self.cluster.crash(rebooted, Crash::Process);
        self.pass(5 * SECOND)?;
        self.cluster.start(rebooted)?;
        if !restarts {
            self.expect_halt(node, "after members have reached it")?;
            self.cluster.network.partition(&[node], self.cluster.machines());
            self.cluster.start(node)?;
            self.pass(SECOND)?;
            self.expect_halt(node, "at its next start")?;
        }
        others.into_iter().try_for_each(|other| self.insist(other, "GET count").map(drop))
    }

    fn write_alone(&mut self, node: NodeId, target: u64) -> Checked<()> {
        let Ok(Call::Write(command)) = kv::parse(&["DEL".into(), "count".into()]) else { return Ok(()) };
        self.until("writing alone", |run| {
            (0..20).for_each(|_| _ = run.cluster.request(node, Request::Write(command.clone())));
            Ok(run.cluster.replica(node).filter(|replica| replica.applied().index >= target).map(drop))
        })
    }

    fn expect_halt(&self, node: NodeId, when: &str) -> Checked<()> {
        match self.cluster.is_up(node) {
            true => Err(self.violation(format!("rolled back: {node:?} runs as a cluster of one {when}"))),
            false => Ok(()),
        }
    }

    /// Starts the members that are down, and checks that every member answers a linearizable read.
    pub(super) fn check_service(&mut self) -> Checked<()> {
        self.members().into_iter().try_for_each(|node| self.cluster.start(node))?;
        self.members().into_iter().try_for_each(|node| self.insist(node, "GET count").map(drop))
    }

    pub(super) fn members(&self) -> Vec<NodeId> {
        self.cluster.committed_configuration().iter().flat_map(|it| it.members.keys().copied()).collect()
    }

    pub(super) fn voters(&self) -> Vec<NodeId> {
        self.cluster.committed_configuration().map(|it| it.voters.clone()).unwrap_or_default()
    }

    pub(super) fn any<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.rng.below(all.len() as u64) as usize]
    }
}
