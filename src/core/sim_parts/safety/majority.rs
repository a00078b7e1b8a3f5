//! Computes majorities for the checkers. This code is independent of the core's `raft/quorum.rs`, so that it
//! can detect bugs there.

use crate::raft::{Configuration, NodeId};
use alloc::vec::Vec;

/// Checks whether the nodes for which `counted` is true form a quorum of `configuration`. A joint configuration
/// needs a majority of both its new and its outgoing voters.
///
/// Returns `None` if there is a quorum. Otherwise returns the number of counted voters and the total number of
/// voters in the first set that lacks a majority.
pub fn short_half(configuration: &Configuration, counted: impl Fn(NodeId) -> bool) -> Option<(usize, usize)> {
    let halves = [&configuration.voters, &configuration.outgoing];
    let count = |voters: &Vec<NodeId>| (voters.iter().filter(|&&id| counted(id)).count(), voters.len());
    halves.into_iter().map(count).find(|&(some, all)| all > 0 && 2 * some <= all)
}

/// Returns `None` if `short` finds a quorum in any of `configurations`. Otherwise returns the result of `short`
/// for the first configuration.
pub fn short_of_all<'a>(
    mut configurations: impl Iterator<Item = &'a Configuration>,
    short: impl Fn(&'a Configuration) -> Option<(usize, usize)>,
) -> Option<(usize, usize)> {
    let first = short(configurations.next()?)?;
    configurations.all(|configuration| short(configuration).is_some()).then_some(first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joint_quorum_needs_a_majority_of_both_voter_sets() {
        let ids = |ids: &[u64]| ids.iter().map(|&id| NodeId(id)).collect::<Vec<_>>();
        let simple = Configuration { voters: ids(&[1, 2, 3, 4]), ..Configuration::default() };
        assert_eq!(short_half(&simple, |id| id.0 <= 2), Some((2, 4)));
        assert_eq!(short_half(&simple, |id| id.0 <= 3), None);
        let joint = Configuration { outgoing: ids(&[5, 6, 7]), ..simple };
        assert_eq!(short_half(&joint, |id| id.0 <= 5), Some((1, 3)));
        assert_eq!(short_half(&joint, |id| (2..=6).contains(&id.0)), None);
    }
}
