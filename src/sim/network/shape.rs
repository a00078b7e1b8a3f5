//! The shapes of network partitions. A shape determines which directed links between the nodes are cut.

use std::collections::BTreeSet;

use crate::raft::NodeId;
use crate::rng::Rng;

/// A set of cut directed links, each as a pair of sender and receiver.
pub type Cuts = BTreeSet<(NodeId, NodeId)>;

/// The shape of a network partition. Terms such as "first" and "middle" refer to the order of the nodes passed
/// to `cuts`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Shape {
    /// `Split(n)` separates the first `n` nodes from all other nodes.
    Split(usize),
    /// The nodes form a ring, and each receives only from its neighbours. Every node sees a majority, but no
    /// two nodes see the same majority.
    MajorityRing,
    /// The nodes form two halves, and only the middle node can communicate with both.
    Bridge,
    /// The given node can neither send nor receive.
    Isolated(NodeId),
    /// The given node can send, but cannot receive.
    Deaf(NodeId),
    /// The given node can receive, but cannot send.
    Mute(NodeId),
    /// Only the link from the first node to the second node is cut.
    OneWay,
}

impl Shape {
    /// The names of the coverage counters for all shapes.
    pub const NAMES: [&'static str; 7] = [
        "partition: random split",
        "partition: majority ring",
        "partition: bridge",
        "partition: one isolated",
        "partition: one deaf",
        "partition: one mute",
        "partition: one way",
    ];

    /// Returns the name of this shape's coverage counter.
    pub const fn name(self) -> &'static str {
        let place = match self {
            Self::Split(_) => 0,
            Self::MajorityRing => 1,
            Self::Bridge => 2,
            Self::Isolated(_) => 3,
            Self::Deaf(_) => 4,
            Self::Mute(_) => 5,
            Self::OneWay => 6,
        };
        Self::NAMES[place]
    }

    /// Returns the directed links among `nodes` that this shape cuts.
    pub fn cuts(self, nodes: &[NodeId]) -> Cuts {
        let place = |node| nodes.iter().position(|&other| other == node).unwrap_or(usize::MAX);
        let hears = |listener: NodeId, speaker: NodeId| match self {
            Self::Split(first) => (place(listener) < first) == (place(speaker) < first),
            Self::MajorityRing => {
                // A node receives from `n / 2` others, which makes a majority with itself. Half of them
                // (rounded down) follow it in the ring, and the rest precede it.
                let (n, others) = (nodes.len(), nodes.len() / 2);
                let ahead = (place(speaker) + n - place(listener)) % n;
                ahead <= others / 2 || ahead >= n - others.div_ceil(2)
            }
            Self::Bridge => {
                let middle = nodes.len() / 2;
                let side = |node| place(node).cmp(&middle);
                side(listener) == side(speaker) || place(listener) == middle || place(speaker) == middle
            }
            Self::Isolated(one) => listener != one && speaker != one,
            Self::Deaf(one) => listener != one,
            Self::Mute(one) => speaker != one,
            Self::OneWay => place(speaker) != 0 || place(listener) != 1,
        };
        let pairs = nodes.iter().flat_map(|&from| nodes.iter().map(move |&to| (from, to)));
        pairs.filter(|&(from, to)| from != to && !hears(to, from)).collect()
    }

    /// Draws a random shape for `nodes`, and returns it with the links that it cuts. If there is a `leader`, a
    /// shape that affects a single node picks the leader half of the time.
    pub fn draw(rng: &mut Rng, nodes: &[NodeId], leader: Option<NodeId>) -> (Self, Cuts) {
        let mut nodes = nodes.to_vec();
        for last in (1..nodes.len()).rev() {
            nodes.swap(last, rng.below(last as u64 + 1) as usize);
        }
        let Some(&first) = nodes.first() else { return (Self::OneWay, Cuts::new()) };
        let one = leader.filter(|_| rng.chance(1, 2)).unwrap_or(first);
        let shape = match rng.below(7) {
            0 => Self::Split(1 + rng.below((nodes.len() as u64).saturating_sub(1)) as usize),
            1 => Self::MajorityRing,
            2 => Self::Bridge,
            3 => Self::Isolated(one),
            4 => Self::Deaf(one),
            5 => Self::Mute(one),
            _ => Self::OneWay,
        };
        let cuts = shape.cuts(&nodes);
        (shape, cuts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(n: u64) -> Vec<NodeId> {
        (1..=n).map(NodeId).collect()
    }

    /// Returns, for each of `n` nodes, the ids of the other nodes that it can receive from under `shape`.
    fn heard(shape: Shape, n: u64) -> Vec<Vec<u64>> {
        let (nodes, cuts) = (nodes(n), shape.cuts(&nodes(n)));
        let hears = |to: NodeId| nodes.iter().filter(move |&&from| from != to).copied();
        let open =
            |to: NodeId| hears(to).filter(|&from| !cuts.contains(&(from, to))).map(|from| from.0).collect();
        nodes.iter().map(|&to| open(to)).collect()
    }

    #[test]
    fn each_partition_shape_cuts_the_expected_links() {
        assert_eq!(
            heard(Shape::Split(2), 5),
            [[2].to_vec(), [1].into(), [4, 5].into(), [3, 5].into(), [3, 4].into()]
        );
        assert_eq!(
            heard(Shape::Bridge, 5),
            [[2, 3].to_vec(), [1, 3].into(), [1, 2, 4, 5].into(), [3, 5].into(), [3, 4].into()]
        );
        assert_eq!(heard(Shape::Isolated(NodeId(2)), 3), [[3].to_vec(), [].into(), [1].into()]);
        assert_eq!(heard(Shape::Deaf(NodeId(2)), 3), [[2, 3].to_vec(), [].into(), [1, 2].into()]);
        assert_eq!(heard(Shape::Mute(NodeId(2)), 3), [[3].to_vec(), [1, 3].into(), [1].into()]);
        assert_eq!(heard(Shape::OneWay, 3), [[2, 3].to_vec(), [3].into(), [1, 2].into()]);
    }

    #[test]
    fn ring_partition_connects_each_node_to_a_different_majority() {
        for n in 3..=9 {
            let mut majorities = BTreeSet::new();
            for (listener, mut heard) in (1..).zip(heard(Shape::MajorityRing, n)) {
                heard.push(listener);
                heard.sort_unstable();
                assert_eq!(heard.len() as u64, n / 2 + 1, "{listener} of {n} hears {heard:?}");
                majorities.insert(heard);
            }
            assert_eq!(majorities.len() as u64, n);
        }
    }

    #[test]
    fn random_partitions_cover_every_shape_and_cut_at_least_one_link() {
        let (mut rng, mut drawn) = (Rng::new(1), BTreeSet::new());
        let leader = NodeId(4);
        for _ in 0..500 {
            let (shape, cuts) = Shape::draw(&mut rng, &nodes(5), Some(leader));
            assert!(!cuts.is_empty(), "{shape:?}");
            drawn.insert(shape);
        }
        // Expect four `Split` sizes; `MajorityRing`, `Bridge` and `OneWay`; and `Isolated`, `Deaf` and `Mute`
        // for each of the five nodes.
        assert_eq!(drawn.len(), 4 + 3 + 15);
        assert!(Shape::draw(&mut rng, &[], None).1.is_empty());
        assert!(Shape::draw(&mut rng, &nodes(1), None).1.is_empty());
    }
}
