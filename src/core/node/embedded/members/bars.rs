//! The record in the catalog that says which nodes must not join by themselves.
//!
//! A node that leaves bars only its disk, so that a cluster can shrink and later grow with the same ids. A removal or a
//! demotion by the program bars the id. The machine of a removed node may come back at any time, even with an empty
//! disk, and must not undo that decision. The bar is committed before the change that it protects.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use crate::node::Node;
use crate::raft::{DiskId, NodeId};
use crate::replica::{Amendment, StateMachine};
use crate::storage::ClusterId;

const RECORD: &[u8] = b"barred";

/// The number of bars from which the oldest is forgotten.
const MAX_BARS: usize = 1024;

/// The barred ids, oldest first. `None` stands for every disk.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Bars(Vec<(NodeId, Option<DiskId>)>);

impl Bars {
    pub(super) fn has(&self, id: NodeId, disk: Option<DiskId>) -> bool {
        self.0.contains(&(id, disk))
    }

    /// Returns whether any node with this id has left or was removed.
    pub(super) fn mention(&self, id: NodeId) -> bool {
        self.0.iter().any(|it| it.0 == id)
    }

    /// Adds a bar, in place of any bar on the whole id.
    pub(super) fn with(mut self, id: NodeId, disk: Option<DiskId>) -> Self {
        self.0.retain(|it| *it != (id, None));
        self.0.push((id, disk));
        self.0.drain(..self.0.len().saturating_sub(MAX_BARS));
        self
    }

    /// The first line has the cluster's id, and each other line a node's id with a disk's id or `*`.
    fn encode(&self, cluster: ClusterId) -> String {
        let lines = self
            .0
            .iter()
            .map(|(id, disk)| disk.map_or_else(|| format!("\n{id} *"), |it| format!("\n{id} {it}")));
        [format!("{cluster:032x}")].into_iter().chain(lines).collect()
    }

    /// Returns `None` for the record of another cluster, which a restored backup can contain.
    fn decode(bytes: &[u8], cluster: ClusterId) -> Option<Self> {
        let (mut lines, hex) =
            (str::from_utf8(bytes).ok()?.lines(), |text| u128::from_str_radix(text, 16).ok());
        hex(lines.next()?).filter(|it| *it == cluster)?;
        let bars = lines.filter_map(|line| line.split_once(' '));
        bars.map(|(id, disk)| Some((NodeId(id.parse().ok()?), hex(disk).map(DiskId))))
            .collect::<Option<_>>()
            .map(Self)
    }
}

impl<S: StateMachine> Node<S> {
    pub(super) fn bars(&self) -> Bars {
        let read = || Bars::decode(self.replica()?.catalog().get(RECORD), self.identity?.cluster?);
        read().unwrap_or_default()
    }

    /// Proposes `bars` as the new record. This node must be a [settled leader](Self::is_settled_leader).
    pub(super) fn propose_bars(&mut self, bars: &Bars, note: String) {
        let Some((replica, cluster)) = self.replica().zip(self.identity.and_then(|it| it.cluster)) else {
            return;
        };
        let mut amendment = Amendment::default();
        amendment.set(replica.catalog(), RECORD, bars.encode(cluster).as_bytes());
        self.propose(amendment.into_request(), note);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_has_a_fixed_form_and_holds_only_in_its_cluster() {
        let bars =
            Bars::default().with(NodeId(4), None).with(NodeId(5), None).with(NodeId(4), Some(DiskId(255)));
        let text = "00000000000000000000000000000009\n5 *\n4 000000000000000000000000000000ff";
        assert_eq!(bars.encode(9), text);
        assert_eq!([9, 8].map(|it| Bars::decode(text.as_bytes(), it)), [Some(bars), None]);
    }

    #[test]
    fn oldest_bar_is_forgotten_first() {
        let bars = (0..=MAX_BARS as u64).fold(Bars::default(), |bars, id| bars.with(NodeId(id), None));
        assert_eq!([0, 1].map(|id| bars.mention(NodeId(id))), [false, true]);
    }
}
