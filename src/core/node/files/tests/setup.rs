//! Lets the tests of other rooms put the files into a condition, and look at the transfers.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;

use crate::node::Node;
use crate::node::files::Files;
use crate::node::files::checkups::Checkups;
use crate::raft::{NodeId, SnapshotId, SnapshotMeta};
use crate::replica::{SharedDatabase, StateMachine};
use crate::time::Micros;

/// How far a snapshot has been received.
pub(in crate::node) struct Reception {
    pub(in crate::node) snapshot: SnapshotMeta,
    pub(in crate::node) number: u64,
    pub(in crate::node) written: u64,
}

impl<S: StateMachine> Node<S> {
    /// Makes the rooms take the state for a database, which has the `shared` side.
    pub(in crate::node) fn pretend_database(&mut self, shared: Option<Arc<dyn SharedDatabase>>) {
        self.situation.has_database = true;
        self.situation.has_shared_database = shared.is_some();
        self.files.disk.copies = Some(Box::default());
        self.files.checkups = shared.map(Checkups::of);
    }
}

impl<S: StateMachine> Files<S> {
    pub(in crate::node) fn set_full(&mut self) {
        self.space.is_full = true;
    }

    pub(in crate::node) fn set_lacks_directory(&mut self, value: bool) {
        self.space.lacks_directory = value;
    }

    pub(in crate::node) fn set_lacks_database(&mut self, value: bool) {
        self.space.lacks_database = value;
    }

    pub(in crate::node) fn set_is_refilling(&mut self, value: bool) {
        self.space.is_refilling = value;
    }

    pub(in crate::node) fn set_lacks_descriptors(&mut self, value: bool) {
        self.space.lacks_descriptors = value;
    }

    pub(in crate::node) fn read_at(&self) -> Micros {
        self.scrubs.read_at
    }

    pub(in crate::node) fn sending(&self) -> &BTreeMap<NodeId, SnapshotId> {
        &self.transfers.sending
    }

    pub(in crate::node) fn note_sending(&mut self, to: NodeId, snapshot: SnapshotId) {
        self.transfers.sending.insert(to, snapshot);
    }

    pub(in crate::node) fn receiving(&self) -> Option<Reception> {
        let it = self.transfers.receiving.as_ref()?;
        Some(Reception { snapshot: it.snapshot.clone(), number: it.number, written: it.written })
    }
}
