//! Founds a new cluster from the remains of a lost cluster, as `quorate snapshot restore` and `quorate recover`
//! do. The checkers keep the old cluster's committed log and state digests, so that they can verify the
//! restored state.

use super::settings::addresses;
use super::{Checked, Cluster};
use crate::internal::Replay;
use crate::internal::methods::*;
use crate::internal::{BackupReader, Refounding, Remains, successor_id};
use crate::internal::{LoadSnapshot, Opened, RaiseIdentity, Recovery};
use crate::node::Addresses;
use crate::raft::{Configuration, Entry, EntryKind, LogId, LogIndex, Member, NodeId, Term};
use crate::replica::{ReplicaRestorer, Restorer, StateMachine};
use crate::rng::Rng;
use crate::sim::disk::Disk;
use crate::storage::FileName;

/// The number of indexes that a restored cluster skips.
const JUMP: LogIndex = 5;

/// The state that was salvaged from a lost cluster, out of a backup or a node's data directory.
#[derive(Debug)]
pub(in crate::sim) struct Remnant<S: StateMachine> {
    replay: Replay<S>,
    term: Term,
    /// The last entries that were applied to the salvaged state, which the old cluster may not have committed.
    uncommitted: Vec<Entry>,
}

impl<S: StateMachine> Remnant<S> {
    pub(in crate::sim) fn of_backup(bytes: &[u8]) -> Result<Self, String> {
        let mut restorer = ReplicaRestorer::new();
        let mut reader = BackupReader::new(|state| restorer.push(state));
        let meta = reader.push(bytes).and_then(|()| reader.finish()).map_err(|error| error.to_string())?;
        let replay = restorer.finish().map_err(|error| error.to_string())?.into();
        Ok(Self { replay, term: meta.point.last.term, uncommitted: Vec::new() })
    }

    fn of_directory(disk: &mut Disk) -> Result<Self, String> {
        let (mut recovery, rng) = (Recovery::inspecting(), &mut Rng::new(0));
        disk.run(&mut recovery, rng);
        let Opened::Formed { identity, recovered, .. } =
            recovery.take().map_err(|error| error.to_string())?
        else {
            return Err("the directory belongs to no cluster".into());
        };
        let restored = recovered.snapshot.as_ref().map(|meta| {
            let file = FileName::snapshot(meta.id.last);
            let mut load = LoadSnapshot::new(&identity, meta.clone(), file, ReplicaRestorer::new());
            disk.run(&mut load, rng);
            load.take().map_err(|error| error.to_string())
        });
        let mut replay = Replay::new(recovered.snapshot.as_ref(), restored.transpose()?)
            .map_err(|error| error.to_string())?;
        replay.apply(&recovered.entries).map_err(|fault| fault.to_string())?;
        let uncommitted = recovered.entries.iter().filter(|entry| entry.id.index > recovered.commit);
        Ok(Self { replay, term: recovered.vote.term, uncommitted: uncommitted.cloned().collect() })
    }

    pub(in crate::sim) fn last(&self) -> LogId {
        self.replay.applied()
    }
}

impl<S: StateMachine> Cluster<S> {
    /// Salvages the state in the data directory of `node`, which must be down.
    pub(in crate::sim) fn remnant_of(&mut self, node: NodeId) -> Checked<Remnant<S>> {
        let remnant = Remnant::of_directory(&mut self.machine(node).disk.clone());
        remnant.map_err(|what| self.violation(node, format!("recover: {what}")))
    }

    /// Wipes the disk of `node`, and lists `founders` as the founding nodes in its settings.
    pub(in crate::sim) fn reinstall(&mut self, node: NodeId, founders: &[NodeId]) {
        self.wipe(node);
        self.machine(node).config.founders = founders.iter().map(|&id| (id, addresses(id))).collect();
    }

    /// Returns the `Member` with which `node` is added to a cluster: its current disk id and its addresses.
    pub(in crate::sim) fn member(&mut self, node: NodeId) -> Member {
        let Addresses { peer: peer_address, client: client_address } = addresses(node);
        Member { disk: self.machine(node).config.fresh_disk, peer_address, client_address }
    }

    /// Returns whether `image` has the same disk id as the current disk of `node`.
    pub(in crate::sim) fn has_same_disk(&self, node: NodeId, image: &Disk) -> bool {
        self.found_on(node, image).map(|found| found.disk) == self.disk_of(node)
    }

    /// Founds a single-node cluster from `remnant` on the empty disk of `node`. All nodes of the old cluster
    /// must be down.
    pub(in crate::sim) fn refound(&mut self, node: NodeId, remnant: Remnant<S>) -> Checked<()> {
        let Remnant { replay, term, mut uncommitted } = remnant;
        let (member, cluster) = (self.member(node), successor_id(self.rng.next_u64().into()));
        // The checkers keep a record for each index. So this jump is short, and they take it for entries without effect.
        let (old, stamp) = (replay.applied(), replay.stamp());
        let last = LogId::new(term.max(old.term) + 1, old.index + JUMP);
        let skipped = |index| Entry {
            id: LogId::new(last.term, index),
            kind: EntryKind::NoOp,
            stamp,
            data: Default::default(),
        };
        uncommitted.extend((old.index + 1..=last.index).map(skipped));
        let Member { peer_address, client_address, .. } = member.clone();
        let remains = Remains { term, last: old, stamp, view: replay.view(), peer_address, client_address }
            .skip_to(last);
        let machine = self.machine(node);
        let mut refounding = Refounding::new(machine.config.storage(), cluster, remains);
        machine.disk.run(&mut refounding, &mut machine.rng);
        machine.disk.run(&mut RaiseIdentity::new(), &mut machine.rng);
        refounding.take().map_err(|error| self.violation(node, format!("restore: {error}")))?;
        self.promises = Default::default();
        self.safety.refound(last, &uncommitted, Configuration::of_voters([(node, member)].into()), self.now);
        Ok(())
    }

    /// Exempts `node` from the safety checkers. Use this for a node that is going to write a divergent log,
    /// which is later discarded.
    pub(in crate::sim) fn leave_unwatched(&mut self, node: NodeId) {
        self.machine(node).is_watched = false;
    }
}
