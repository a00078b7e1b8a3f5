//! The records in the catalog that say which nodes must not join by themselves, and which nodes the cluster expects.
//!
//! A node that leaves *bars* only its disk, so that a cluster can shrink and later grow with the same ids. So does a node
//! that runs beside the member with its id. A removal or a demotion by an operator bars the id, until an operator promotes
//! it. The bar is committed before the change that it protects.
//!
//! A *seat* keeps the id, the addresses and the role of a member while its lost disk is replaced.
//!
//! Both records name their cluster, because a restored backup can contain those of another.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::raft::{DiskId, MAX_MEMBERS, Member, NodeId};
use crate::storage::ClusterId;

pub(super) const BARS: &[u8] = b"barred";
pub(super) const SEATS: &[u8] = b"repair";

/// The number of bars from which the oldest is forgotten.
const MAX_BARS: usize = 1024;

/// The barred ids, oldest first. `None` stands for every disk.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Bars(Vec<(NodeId, Option<DiskId>)>);

impl Bars {
    pub(super) fn has(&self, id: NodeId, disk: Option<DiskId>) -> bool {
        self.0.contains(&(id, disk))
    }

    /// Returns whether any node with this id has left or was removed.
    pub(super) fn mention(&self, id: NodeId) -> bool {
        self.0.iter().any(|it| it.0 == id)
    }

    /// Adds a bar. If there are too many, an earlier disk of the same id goes first. Otherwise a node that gets a new
    /// disk at each restart could push all other bars out.
    pub(super) fn with(mut self, id: NodeId, disk: Option<DiskId>) -> Self {
        if self.0.len() >= MAX_BARS {
            self.0.remove(self.0.iter().position(|it| it.0 == id && it.1.is_some()).unwrap_or(0));
        }
        self.0.push((id, disk));
        self
    }

    /// Lifts the bar on the whole id. Those on its disks stay.
    pub(super) fn without(mut self, id: NodeId) -> Self {
        self.0.retain(|it| *it != (id, None));
        self
    }

    /// The first line has the cluster's id, and each other line a node's id with a disk's id or `*`.
    pub(super) fn encode(&self, cluster: ClusterId) -> String {
        let lines = self
            .0
            .iter()
            .map(|(id, disk)| disk.map_or_else(|| format!("\n{id} *"), |it| format!("\n{id} {it}")));
        [format!("{cluster:032x}")].into_iter().chain(lines).collect()
    }

    /// Returns `None` for the record of another cluster.
    pub(super) fn decode(bytes: &[u8], cluster: ClusterId) -> Option<Self> {
        let (mut lines, hex) =
            (str::from_utf8(bytes).ok()?.lines(), |text| u128::from_str_radix(text, 16).ok());
        hex(lines.next()?).filter(|it| *it == cluster)?;
        let bars = lines.filter_map(|line| line.split_once(' '));
        bars.map(|(id, disk)| Some((NodeId(id.parse().ok()?), hex(disk).map(DiskId))))
            .collect::<Option<_>>()
            .map(Self)
    }
}

/// The place of a node that the cluster expects.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Seat {
    pub(super) node: NodeId,
    /// The member as it was before its repair. Release 0.1.9 has also kept seats for new nodes, with the disk id 0.
    pub(super) lost: Member,
    pub(super) has_vote: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Seats(Vec<Seat>);

impl Seats {
    pub(super) fn of(&self, node: NodeId) -> Option<&Seat> {
        self.iter().find(|it| it.node == node)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Seat> {
        self.0.iter()
    }

    pub(super) const fn is_full(&self) -> bool {
        self.0.len() >= MAX_MEMBERS
    }

    pub(super) fn with(self, seat: Seat) -> Self {
        let mut others = self.without(seat.node);
        others.0.push(seat);
        others
    }

    pub(super) fn without(mut self, node: NodeId) -> Self {
        self.0.retain(|it| it.node != node);
        self
    }

    /// Encodes one seat as the six lines that every release with self-repair reads: the cluster's id, the node's id,
    /// the lost disk's id, `voter` or `learner`, and the two addresses. Several seats are a CBOR list after the
    /// cluster's id.
    pub(super) fn encode(&self, cluster: ClusterId) -> Vec<u8> {
        let mut bytes = Vec::new();
        match self.0.as_slice() {
            [] => {}
            [Seat { node, lost: Member { disk, peer_address, client_address }, has_vote }] => {
                let role = if *has_vote { "voter" } else { "learner" };
                bytes = format!("{cluster:032x}\n{node}\n{disk}\n{role}\n{peer_address}\n{client_address}")
                    .into();
            }
            // Writing numbers and strings to memory cannot fail.
            seats => _ = ciborium::into_writer(&(cluster, seats), &mut bytes),
        }
        bytes
    }

    /// Returns `None` if there is no record, or only that of another cluster.
    pub(super) fn decode(bytes: &[u8], cluster: ClusterId) -> Option<Self> {
        // The head of a CBOR list is no valid start of UTF-8.
        let Ok(text) = str::from_utf8(bytes) else {
            let (owner, seats): (ClusterId, _) = ciborium::from_reader(bytes).ok()?;
            return (owner == cluster).then_some(Self(seats));
        };
        let mut lines = text.splitn(6, '\n');
        let hex = |line: &str| u128::from_str_radix(line, 16).ok();
        hex(lines.next()?).filter(|it| *it == cluster)?;
        let (node, disk) = (NodeId(lines.next()?.parse().ok()?), DiskId(hex(lines.next()?)?));
        let has_vote = lines.next()? == "voter";
        let (peer_address, client_address) = (String::from(lines.next()?), String::from(lines.next()?));
        Some(Self([Seat { node, lost: Member { disk, peer_address, client_address }, has_vote }].into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_has_a_fixed_form_and_holds_only_in_its_cluster() {
        let bars =
            Bars::default().with(NodeId(4), None).with(NodeId(5), None).with(NodeId(4), Some(DiskId(255)));
        let bars = bars.without(NodeId(4));
        let text = "00000000000000000000000000000009\n5 *\n4 000000000000000000000000000000ff";
        assert_eq!(bars.encode(9), text);
        assert_eq!([9, 8].map(|it| Bars::decode(text.as_bytes(), it)), [Some(bars), None]);
    }

    #[test]
    fn record_of_another_cluster_is_void() {
        let lost = Member { disk: DiskId(255), peer_address: "p".into(), client_address: "c".into() };
        let one = Seats::default().with(Seat { node: NodeId(3), lost: lost.clone(), has_vote: true });
        let released = "00000000000000000000000000000009\n3\n000000000000000000000000000000ff\nvoter\np\nc";
        assert_eq!(one.encode(9), released.as_bytes());
        let two = one.clone().with(Seat { node: NodeId(4), lost, has_vote: false });
        for seats in [one, two] {
            let bytes = seats.encode(9);
            assert_eq!([&bytes[..], &bytes[..40], b""].map(|it| Seats::decode(it, 8)), [None, None, None]);
            assert_eq!(Seats::decode(&bytes, 9), Some(seats));
        }
    }

    #[test]
    fn oldest_bar_is_forgotten_first() {
        let bars = (0..=MAX_BARS as u64).fold(Bars::default(), |bars, id| bars.with(NodeId(id), None));
        assert_eq!([0, 1].map(|id| bars.mention(NodeId(id))), [false, true]);
        let bars = (0..9).fold(bars, |bars, disk| bars.with(NodeId(7), Some(DiskId(disk))));
        assert_eq!(
            [1, 2].map(|id| bars.mention(NodeId(id))),
            [false, true],
            "new disks of one id take one place"
        );
        let bars = bars.with(NodeId(8), Some(DiskId(1)));
        assert!(bars.has(NodeId(7), Some(DiskId(8))), "a disk of another id does not give way");
    }
}
