//! Calls the safety, durability and resource checkers after each step of a node, and for each frame that a node
//! sends.

use bytes::Bytes;
use std::collections::BTreeMap;

use super::majority::{short_half, short_of_all};
use super::observe::written_bytes;
use super::promises::PROMISING;
use super::safety::{Breach, Step};
use super::{Checked, Cluster, Committed};
use crate::internal::methods::*;
use crate::internal::peer::PeerMessage;
use crate::internal::request_of;
use crate::internal::{Opened, Recovery};
use crate::node::Fault;
use crate::raft::{Configuration, DiskId, LogIndex, NodeId, Recovered};
use crate::replica::StateMachine;
use crate::rng::Rng;
use crate::sim::check::Times;
use crate::sim::disk::Disk;
use crate::sim::network::{Care, Packet};
use crate::sim::own_alarms_count;
use crate::storage::{DiskBatch, DiskOp, FileName};

/// Returns whether an unexpected halt with `fault` counts as a violation. While a planted bug is active, halts
/// from a node's own consistency checks do not count, because the simulator's checkers must find the bug.
pub(super) fn counts(fault: &Fault) -> bool {
    own_alarms_count() || !matches!(fault, Fault::Raft(_) | Fault::Diverged { .. })
}

/// The number of entries above which a log counts as long. Raft's self-check scans the whole log, so it is not
/// run after every step for a long log.
const LONG_LOG: u64 = 256;

/// With a long log, Raft's self-check runs about once in this many steps. Running it after every step would
/// make the cost of a run quadratic in the number of writes.
const LONG_LOG_STEPS: u64 = 64;

/// An upper bound on the bytes that Raft's internal entries and a switch to a snapshot take in one log record.
const OWN_BYTES: usize = 4 << 10;

impl<S: StateMachine> Cluster<S> {
    /// Returns all committed entries in log order, starting at index 1.
    pub fn committed(&self) -> &[Committed] {
        self.safety.committed()
    }

    /// Returns the timing information that `replay_timed` needs to check a history: samples of log time, Unix
    /// time offsets and tick entries.
    pub fn times(&self) -> Times {
        let mut times = self.times.clone();
        self.safety.ledger.offsets.iter().for_each(|&(index, offset)| times.correct(index, offset));
        let is_tick =
            |entry: &Committed| entry.command.as_ref().is_some_and(|data| request_of(data).is_none());
        let ticks = self.committed().iter().filter(|entry| is_tick(entry));
        ticks.for_each(|entry| times.tick(entry.id.index));
        for entry in self.committed() {
            if let Some(base) = entry.command.as_deref().and_then(crate::internal::session_base_of) {
                times.open_session(entry.id.index, base);
            }
            if let Some(version) = entry.raises_to {
                times.raise(entry.id.index, version);
            }
            if entry.raises_to.is_some_and(|it| it.cluster >= 11) {
                times.replace_idle_sessions(entry.id.index);
            }
        }
        times
    }

    /// Returns the number of times that the states of two nodes were compared at the same applied index (row 21
    /// of the table of storage faults, `storage_rows`).
    pub fn states_compared(&self) -> u64 {
        self.safety.compared
    }

    /// Returns the first root cause of data loss that the safety checker detected, if any.
    pub(crate) fn breach(&self) -> Option<Breach> {
        self.safety.breach
    }

    /// Returns the id of the disk that `node` has, or that it gets at its next start.
    pub(crate) fn disk_of(&self, node: NodeId) -> Option<DiskId> {
        self.machines.get(&node).map(|machine| machine.config.fresh_disk)
    }

    /// Returns whether the disk of `node` was rolled back, or a copy of that disk has participated in the
    /// cluster.
    pub(crate) fn may_have_forgotten(&self, node: NodeId) -> bool {
        self.safety.disk(node).is_some_and(|disk| self.safety.was_set_back(disk))
    }

    /// Returns the number of processes that have been started on the machine of `node`. The number identifies
    /// the current process.
    pub(crate) fn life(&self, node: NodeId) -> u64 {
        self.machines.get(&node).map_or(0, |machine| machine.lives)
    }

    /// Returns whether `node` is running without local faults: it is not suspended or slowed down, its clock
    /// rate is within 20 %, and its disk is healthy and has no capacity limit. Only the network can then delay
    /// its once-a-second periodic work.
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

    /// Runs the recovery of `node` on a copy of `disk`, and returns the recovered state. Returns `None` if
    /// recovery fails, or if the disk does not belong to a cluster member.
    pub(crate) fn found_on(&self, node: NodeId, disk: &Disk) -> Option<Recovered> {
        let mut recovery = Recovery::new(self.machines.get(&node)?.config.storage());
        disk.clone().run(&mut recovery, &mut Rng::new(0));
        match recovery.take() {
            Ok(Opened::Formed { recovered, .. }) => Some(recovered),
            Ok(Opened::Unformed(_)) | Err(_) => None,
        }
    }

    /// Tells the checkers that the disk of `node` was replaced or rolled back, so that they stop expecting its
    /// acknowledged state.
    pub(super) fn disk_changed(&mut self, node: NodeId) {
        self.safety.disk_changed(node);
        self.promises.disk_changed(node, self.safety.disk(node));
    }

    /// Runs the checkers on `node` after a step, and counts the events of that step.
    pub(super) fn watch_step(&mut self, node: NodeId) -> Checked<()> {
        if !self.settings.watched || !self.machines[&node].is_watched {
            return Ok(());
        }
        let now = self.now;
        let Some(replica) = self.machines.get(&node).and_then(|machine| machine.node()?.replica()) else {
            if !self.safety.is_new(node) {
                // The node repairs itself, and has started again within its process.
                self.safety.process_ended(node);
            }
            return Ok(());
        };
        let (raft, digest) = (replica.raft(), replica.digest());
        if let Some((_, stamp)) = raft.reading(self.machines[&node].clock.read(now)) {
            self.times.read(now, stamp.unix_ms);
        }
        let status = replica.status();
        if self.is_copy(node) {
            // A copy does not participate until it knows a leader. From then on, it is checked as if it were
            // the original.
            if status.leader.is_none() {
                return Ok(());
            }
            self.safety.is_copied(raft.disk());
        }
        let (is_new, committed) = (self.safety.is_new(node), self.safety.last_committed());
        if is_new && self.safety.disk(node) != Some(raft.disk()) {
            self.promises.disk_changed(node, self.safety.disk(node));
        }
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

    /// Checks that the newly committed `index` would survive a power failure on a majority of disks, by running
    /// recovery on the disks instead of trusting the nodes.
    ///
    /// Some disks prove nothing: a disk that recovery refuses has since been corrupted by an injected fault,
    /// and a disk may also have been replaced or rolled back. For such disks, the check uses what their nodes
    /// reported.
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

    /// Checks that a leader accepts no write for which its log has no preallocated space (row 7 of the table of
    /// storage faults, `storage_rows`). Only Raft's short internal entries may start a segment that was not
    /// preallocated.
    pub(super) fn watch_batch(&self, node: NodeId, batch: &DiskBatch) -> Checked<()> {
        let is_unallocated =
            batch.ops.iter().any(|op| matches!(op, DiskOp::Create { file: FileName::Segment(_) }));
        let bytes = written_bytes(batch);
        if is_unallocated && bytes > OWN_BYTES && self.machines[&node].node().is_some_and(|it| it.leads()) {
            return Err(self.violation(node, format!("space: {bytes} bytes are admitted, and not allocated")));
        }
        Ok(())
    }

    /// Checks that `node`, which has just logged `text`, has raised no false alarm about a peer's state or replies.
    pub(super) fn watch_note(&self, node: NodeId, text: &str) -> Checked<()> {
        let diverged = Fault::Diverged { index: 0 };
        let is_watched = self.settings.watched && self.machines.values().all(|it| it.is_watched);
        let may_differ = !is_watched || !counts(&diverged) || (self.settings.tolerated)(&diverged);
        match may_differ || self.status(node).is_none_or(|it| it.counters.disagreements == 0) {
            true => Ok(()),
            false => Err(self.violation(node, format!("state digest: {text}"))),
        }
    }

    /// Checks a frame that `node` sends: a vote or an acknowledgement must be backed by durable state.
    pub(super) fn watch_frame(
        &mut self,
        node: NodeId,
        to: Option<NodeId>,
        packet: Packet,
        payload: &Bytes,
    ) -> Checked<()> {
        // Fast path: most frames acknowledge no state, so skip them without decoding.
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

    /// Returns what recovery would find on the disk of `node` if the power failed now and all data that was not
    /// fsynced were lost.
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
