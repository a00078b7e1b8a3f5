//! A *site*: one simulated Raft cluster that is a group of the sharded cluster, or can become a group.

use std::sync::Arc;

use super::SECOND;
use crate::internal::methods::*;
use crate::kv::KvStore;
use crate::raft::{LogIndex, NodeId};
use crate::replica::{Replica, StateMachine, View};
use crate::rng::Rng;
use crate::shard::{Group, Table};
use crate::sim::cluster::Remnant;
use crate::sim::faults::{Fault, Nemesis, Operator, Profile, Who, usual_weather};
use crate::sim::network::Weather;
use crate::sim::{Checked, Cluster, Plan};
use crate::time::Micros;

pub(super) struct Site {
    pub(super) cluster: Cluster<KvStore>,
    number: usize,
    nemesis: Nemesis,
    operator: Operator,
    /// `applied` is the highest log index that any node has applied, and `table` is the shard table at that
    /// index. `id` is the cluster id.
    pub(super) applied: LogIndex,
    id: u128,
    pub(super) table: Option<Arc<Table>>,
    pub(super) is_lost: bool,
    /// The last time at which the site's shard table showed a stuck migration.
    pub(super) stuck_at: Option<Micros>,
}

impl Site {
    pub(super) fn new(number: usize, has_true_clocks: bool, is_busy: bool, rng: &mut Rng) -> Checked<Self> {
        let mut plan =
            Plan::draw(rng.next_u64(), is_busy.then_some(Profile::Calm), Some(3), 2 * super::STORM / SECOND);
        let is_of_clocks =
            |it: &Fault| matches!(it, Fault::WallJump { .. } | Fault::WildClock { .. } | Fault::Drift { .. });
        plan.faults.retain(|(_, it)| !(is_busy || has_true_clocks && is_of_clocks(it)));
        // Slow down the nodes of some sites, so that time passes between an entry's timestamp and the moment at
        // which the entry is applied.
        if rng.chance(1, 4) {
            let slow = |node| (0, Fault::Slow { who: Who::Node(node), percent: 2_000, lasts: super::STORM });
            plan.faults.splice(..0, (0..3).map(slow));
        }
        let (mut cluster, ahead_ms) =
            (Cluster::<KvStore>::new(plan.settings()), rng.below(6_000).cast_signed());
        cluster.machines().into_iter().for_each(|node| cluster.machine(node).clock.wall_ahead_ms = ahead_ms);
        if plan.loses_data() {
            cluster.without_self_repair();
        }
        cluster.serve_all(|_| {});
        cluster.start_all()?;
        cluster.run_until(30 * SECOND, |it| {
            it.leader().and_then(|id| it.replica(id)).is_some_and(|it| it.version().machine == KvStore::LEVEL)
        })?;
        let nemesis = Nemesis::new(plan.seed, &plan.faults, usual_weather(&plan, rng));
        let operator = Operator::new(plan.seed, &plan.errands);
        Ok(Self {
            cluster,
            number,
            nemesis,
            operator,
            applied: 0,
            id: 0,
            table: None,
            is_lost: false,
            stuck_at: None,
        })
    }

    /// Returns the group description that `node` would report as leader. The addresses in it have the form
    /// `SITE:NODE`.
    pub(super) fn row(&self, node: NodeId) -> Option<Group> {
        let replica = self.cluster.replica(node)?;
        let mut row = Group::led_by(&self.cluster.status(node)?, replica.catalog(), replica.state());
        row.members.iter_mut().for_each(|(id, it)| it.address = format!("{}:{}", self.number, id.0));
        Some(row)
    }

    /// Returns the running node with the highest applied index, ignoring nodes whose state is lent to a
    /// background task.
    pub(super) fn newest(&self) -> Option<(NodeId, &Replica<KvStore>)> {
        let all = self.cluster.nodes().into_iter().filter_map(|id| Some((id, self.cluster.replica(id)?)));
        all.filter(|(_, it)| !it.is_state_lent()).max_by_key(|(_, it)| it.status().applied)
    }

    /// Returns the site's shard table if the site is an active group. Returns `None` if it was lost, replaced
    /// or removed, or was restored and not yet repaired.
    pub(super) fn serving(&self) -> Option<&Table> {
        self.table.as_deref().filter(|it| it.is_of(self.id) && !it.is_removed && !self.is_lost)
    }

    pub(super) fn pass_to(&mut self, end: Micros) -> Checked<()> {
        while self.cluster.now() < end {
            let next = [self.nemesis.next_at(), self.operator.next_at()]
                .into_iter()
                .flatten()
                .fold(end, Micros::min);
            if self.cluster.next_at().is_some_and(|at| at <= next) {
                self.cluster.step()?;
                if self.cluster.committed().len() as u64 > self.applied {
                    self.look();
                }
            } else {
                self.cluster.pass_to(next);
                self.nemesis.act(&mut self.cluster)?;
                self.operator.act(&mut self.cluster, &mut self.nemesis)?;
            }
        }
        self.look();
        Ok(())
    }

    fn look(&mut self) {
        if self.table.as_ref().is_some_and(|it| it.moves.is_stalled()) {
            self.stuck_at = Some(self.cluster.now());
        }
        if let Some((node, it)) = self.newest().filter(|(_, it)| it.status().applied > self.applied) {
            (self.applied, self.table) = (it.status().applied, it.state().shard_table().cloned());
            if self.id == 0 {
                self.id = self.cluster.status(node).and_then(|it| it.cluster).unwrap_or(0);
            }
        }
    }

    pub(super) fn mend(&mut self) -> Checked<()> {
        self.nemesis.end(&mut self.cluster)?;
        self.operator.end(&mut self.cluster);
        Ok(())
    }

    pub(super) fn has_excuse(&mut self) -> bool {
        self.nemesis.excuse(&self.cluster).is_some()
    }

    /// Returns whether injected faults have destroyed the disks of a majority of the site's voters.
    pub(super) fn is_beyond_help(&self) -> bool {
        !self.cluster.configurations().all(|voters| self.nemesis.disks().leave_a_majority(voters))
    }

    /// Takes a backup that contains every entry that any node has applied. Returns `None` if no running node
    /// has applied all of them.
    pub(super) fn backup(&mut self) -> Option<Remnant<KvStore>> {
        let (node, _) = self.newest().filter(|(_, it)| it.status().applied == self.applied)?;
        let (mut view, mut bytes) = (self.cluster.machine(node).node()?.backup()?, Vec::new());
        while view.read(64 << 10, &mut bytes) {}
        Remnant::of_backup(&bytes).ok()
    }

    /// Destroys the disks of all machines of the site. If `backup` is given, one machine founds a new cluster
    /// from it.
    pub(super) fn destroy(&mut self, backup: Option<Remnant<KvStore>>) -> Checked<()> {
        self.mend()?;
        (self.nemesis, self.operator) = (Nemesis::new(0, &[], Weather::FAIR), Operator::new(0, &[]));
        let founder = self.cluster.nodes().first().copied().zip(backup);
        for node in self.cluster.machines() {
            self.cluster.reinstall(node, &[node]);
            if founder.as_ref().is_none_or(|it| it.0 != node) {
                self.cluster.dismiss(node);
            }
        }
        (self.applied, self.id, self.is_lost) = (0, 0, founder.is_none());
        founder.map_or(Ok(()), |(node, backup)| {
            self.cluster.refound(node, backup).and_then(|()| self.cluster.start(node))
        })
    }
}
