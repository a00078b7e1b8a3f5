//! Calls the checkers after each step of a node and for each frame that leaves it.

use bytes::Bytes;
use std::collections::BTreeMap;

use super::majority::{short_half, short_of_all};
use super::observe::written_bytes;
use super::promises::PROMISING;
use super::safety::{Breach, Step};
use super::{Checked, Cluster, Committed};
use crate::codec::peer::PeerMessage;
use crate::node::Fault;
use crate::raft::{Configuration, DiskId, LogIndex, NodeId, Recovered};
use crate::replica::{StateMachine, request_of};
use crate::rng::Rng;
use crate::sim::check::Times;
use crate::sim::disk::Disk;
use crate::sim::network::{Care, Packet};
use crate::sim::own_alarms_count;
use crate::storage::{DiskBatch, DiskOp, FileName, Opened, Recovery};

/// Whether a halt for this reason is a violation where it is not expected.
pub(super) fn counts(fault: &Fault) -> bool {
    own_alarms_count() || !matches!(fault, Fault::Raft(_) | Fault::Diverged { .. })
}

/// The core goes through its whole log to check itself. Where that is longer than this ...
const LONG_LOG: u64 = 256;

/// ... it does so after about one in so many steps: a run may not cost the square of what it writes.
const LONG_LOG_STEPS: u64 = 64;

/// More bytes than the core's own entries and a snapshot switch take in one record.
const OWN_BYTES: usize = 4 << 10;

impl<S: StateMachine> Cluster<S> {
    /// All committed entries, in order from index 1.
    pub fn committed(&self) -> &[Committed] {
        self.safety.committed()
    }

    /// What is known of time, for the check of a history.
    pub fn times(&self) -> Times {
        let mut times = self.times.clone();
        self.safety.ledger.offsets.iter().for_each(|&(index, offset)| times.correct(index, offset));
        let is_tick =
            |entry: &Committed| entry.command.as_ref().is_some_and(|data| request_of(data).is_none());
        let ticks = self.committed().iter().filter(|entry| is_tick(entry));
        ticks.for_each(|entry| times.tick(entry.id.index));
        times
    }

    /// How often the states of two nodes were compared at the same index (`storage_rows` 21).
    pub fn states_compared(&self) -> u64 {
        self.safety.compared
    }

    /// How safety was first broken, if it was.
    pub(crate) fn breach(&self) -> Option<Breach> {
        self.safety.breach
    }

    /// The disk that a node has, or gets at its next start.
    pub(crate) fn disk_of(&self, node: NodeId) -> Option<DiskId> {
        self.machines.get(&node).map(|machine| machine.config.fresh_disk)
    }

    /// Whether a node's disk was set back, or a copy has taken part in its place.
    pub(crate) fn may_have_forgotten(&self, node: NodeId) -> bool {
        self.safety.disk(node).is_some_and(|disk| self.safety.was_set_back(disk))
    }

    /// Which process of its machine a node is: they are counted.
    pub(crate) fn life(&self, node: NodeId) -> u64 {
        self.machines.get(&node).map_or(0, |machine| machine.lives)
    }

    /// Whether a node is up, and nothing but the network can keep it from what it does once a second.
    pub(crate) fn is_undisturbed(&self, node: NodeId) -> bool {
        self.machines.get(&node).is_some_and(|machine| {
            machine.is_up()
                && machine.resumes_at(self.now).is_none()
                && machine.slowness == 100
                && machine.clock.drift_ppm.abs() <= 200_000
                && !machine.disk.is_bounded()
                && *machine.disk.weather() == self.settings.usual_disk()
        })
    }

    /// What a node would find on this disk; `None` unless it is a member's.
    pub(crate) fn found_on(&self, node: NodeId, disk: &Disk) -> Option<Recovered> {
        let mut recovery = Recovery::new(self.machines.get(&node)?.config.storage());
        disk.clone().run(&mut recovery, &mut Rng::new(0));
        match recovery.take() {
            Ok(Opened::Formed { recovered, .. }) => Some(recovered),
            Ok(Opened::Unformed(_)) | Err(_) => None,
        }
    }

    /// Everything that is promised about the old disk of this machine is void.
    pub(super) fn disk_changed(&mut self, node: NodeId) {
        self.safety.disk_changed(node);
        self.promises.disk_changed(node, self.safety.disk(node));
    }

    /// A node has taken a batch.
    pub(super) fn watch_step(&mut self, node: NodeId) -> Checked<()> {
        if !self.settings.watched || !self.machines[&node].is_watched {
            return Ok(());
        }
        let now = self.now;
        let Some(replica) = self.machines.get(&node).and_then(|machine| machine.node()?.replica()) else {
            return Ok(());
        };
        let (raft, digest) = (replica.raft(), replica.digest());
        if let Some((_, stamp)) = raft.reading(self.machines[&node].clock.read(now)) {
            self.times.read(now, stamp.unix_ms);
        }
        let status = replica.status();
        if self.is_copy(node) {
            // As long as nobody leads it, it takes no part. From then on it stands for its original.
            if status.leader.is_none() {
                return Ok(());
            }
            self.safety.is_copied(raft.disk());
        }
        let (is_new, committed) = (self.safety.is_new(node), self.safety.last_committed());
        let step = Step { node, raft, status: &status, digest, now };
        let mut checked = self.safety.check(&step);
        if let (Ok(()), Some(log)) = (&checked, self.safety.log(node)) {
            let ledger = &self.safety.ledger;
            if is_new {
                checked = self.promises.started(node, &status, log, ledger);
            } else if let Some(from) = log.cut {
                self.promises.cut(node, from, log, ledger);
            }
        }
        let is_long = status.last.index - status.first_index.min(status.last.index) > LONG_LOG;
        let is_due = !is_long || self.trace.events().is_multiple_of(LONG_LOG_STEPS);
        if checked.is_ok() && is_due && own_alarms_count() {
            checked = raft.check_invariants().map_err(|fault| format!("core: {fault}"));
        }
        for what in self.safety.seldom.drain(..) {
            self.tally.add(what);
        }
        if checked.is_ok() {
            checked = self.check_bounds(node, &status);
        }
        let index = self.safety.last_committed();
        if checked.is_ok() && index > committed && self.rng.chance(self.settings.probed, 1000) {
            let deciding: Vec<_> = raft.configurations(index).cloned().collect();
            checked = self.watch_disks(index, &deciding);
        }
        let is_cut = self.safety.log(node).is_some_and(|log| log.cut.is_some());
        let moment = self.count_step(node, &status, is_cut);
        if let Some((moment, machine)) = moment.zip(self.machines.get_mut(&node))
            && machine.meets(moment)
        {
            self.tally.add(moment.name());
        }
        checked.map_err(|what| self.violation(node, what))
    }

    /// What was just committed is on a majority of disks, whatever nodes say of theirs. Disks that recovery
    /// refuses were struck since, and those that are gone or were set back tell nothing; for these their nodes' word must do.
    fn watch_disks(&mut self, index: LogIndex, deciding: &[Configuration]) -> Result<(), String> {
        let voters = deciding.iter().flat_map(|c| c.voters.iter().chain(&c.outgoing));
        let found: BTreeMap<NodeId, _> = voters.map(|&id| (id, self.worst_case(id))).collect();
        let has_it = |id: NodeId, disk: DiskId| match found.get(&id) {
            Some(Ok(found)) if found.disk == disk && !self.safety.was_set_back(disk) => {
                self.safety.ledger.keeps_committed(found, index)
            }
            _ => self.safety.says_it_has(disk, index),
        };
        let short = |configuration: &Configuration| {
            short_half(configuration, |id| has_it(id, configuration.members[&id].disk))
        };
        match short_of_all(deciding.iter(), short) {
            None => Ok(()),
            Some((on_disk, all)) => Err(format!(
                "durability: {index} is committed, and a power failure now would leave it on {on_disk} of {all} disks"
            )),
        }
    }

    /// A leader admits no write for which its log has no allocated space (`storage_rows` 7). Only its own
    /// short entries may begin a segment that was not made ahead.
    pub(super) fn watch_batch(&self, node: NodeId, batch: &DiskBatch) -> Checked<()> {
        let is_unallocated =
            batch.ops.iter().any(|op| matches!(op, DiskOp::Create { file: FileName::Segment(_) }));
        let bytes = written_bytes(batch);
        if is_unallocated && bytes > OWN_BYTES && self.machines[&node].node().is_some_and(|it| it.leads()) {
            return Err(self.violation(node, format!("space: {bytes} bytes are admitted, and not allocated")));
        }
        Ok(())
    }

    /// A frame leaves a node.
    pub(super) fn watch_frame(
        &mut self,
        node: NodeId,
        to: Option<NodeId>,
        packet: Packet,
        payload: &Bytes,
    ) -> Checked<()> {
        // Most frames promise nothing, and need not be read for it.
        let is_watched = self.settings.watched && self.machines[&node].is_watched && !self.is_copy(node);
        if !is_watched || packet.care == Care::Ordered || !PROMISING.contains(packet.kind) {
            return Ok(());
        }
        let (Ok((message, _)), Some(to)) = (PeerMessage::open(payload), to) else { return Ok(()) };
        let to = self.id_of(to);
        let Some(log) = self.safety.log(node) else { return Ok(()) };
        let from = (node, self.safety.disk(node));
        let claim = self.promises.leaves(from, to, &message, log, &self.safety.ledger);
        let claim = claim.map_err(|what| self.violation(node, what))?;
        let Some(claim) = claim.filter(|_| self.rng.chance(self.settings.probed, 1000)) else {
            return Ok(());
        };
        let held = match self.worst_case(node) {
            Ok(found) => claim.is_held_by(&found, &self.safety.ledger),
            Err(text) => Err(format!("persistence: after a power failure now, {text}")),
        };
        held.map_err(|what| self.violation(node, what))
    }

    /// What recovery would find on the disk of `node` if the power failed now and everything unsynced were lost.
    fn worst_case(&mut self, node: NodeId) -> Result<Recovered, String> {
        let machine = self.machine(node);
        let mut recovery = Recovery::new(machine.config.storage());
        machine.disk.run_on_durable(&mut recovery);
        match recovery.take() {
            Ok(Opened::Formed { recovered, .. }) => Ok(recovered),
            Ok(Opened::Unformed(_)) => Err("the directory belongs to no cluster".into()),
            Err(error) => Err(format!("{error}")),
        }
    }
}
