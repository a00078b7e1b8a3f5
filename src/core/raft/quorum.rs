//! Quorum calculations (§5.2, §5.3, §6; dissertation §4.3). A quorum is a majority of the voters. A joint
//! configuration has two *halves*, the old and the new voters, and needs a majority of each.
//!
//! All quorums are counted here: for elections, commits, read confirmations, the leader's quorum check, wall
//! clocks, and the check whether a membership change could commit.

use alloc::vec::Vec;

use smallvec::SmallVec;

use super::{Configuration, NodeId};

/// The maximum number of voters whose values are sorted on the stack, without a heap allocation.
const IN_PLACE: usize = 8;

/// The outcome of an election, given the votes received so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// A majority has granted the vote. In a joint configuration, both the old and the new majority have.
    Won,
    /// Enough voters have refused that a quorum is impossible.
    Lost,
    /// The outcome depends on votes that have not arrived yet.
    Open,
}

/// Returns the largest number that `value` reaches or exceeds for a quorum of voters, or 0 if there are no
/// voters. For example, the match indexes 5, 7 and 9 give 7. In a joint configuration, the result is the lower
/// of the results for the old and the new voters.
pub(crate) fn agreed(configuration: &Configuration, mut value: impl FnMut(NodeId) -> u64) -> u64 {
    let incoming = agreed_half(&configuration.voters, &mut value);
    if configuration.outgoing.is_empty() {
        return incoming;
    }
    incoming.min(agreed_half(&configuration.outgoing, &mut value))
}

/// Returns whether the nodes for which `counts` is true form a quorum. A joint configuration needs a majority
/// of both the old and the new voters.
pub(crate) fn is_majority(configuration: &Configuration, counts: impl Fn(NodeId) -> bool) -> bool {
    agreed(configuration, |id| u64::from(counts(id))) > 0
}

/// Tallies an election. `vote` returns a node's vote, or `None` if the node has not replied. An election
/// without voters is never won.
pub(super) fn verdict(
    configuration: &Configuration,
    mut vote: impl FnMut(NodeId) -> Option<bool>,
) -> Verdict {
    let incoming = verdict_half(&configuration.voters, &mut vote);
    if configuration.outgoing.is_empty() {
        return incoming;
    }
    match (incoming, verdict_half(&configuration.outgoing, &mut vote)) {
        (Verdict::Won, Verdict::Won) => Verdict::Won,
        (Verdict::Lost, _) | (_, Verdict::Lost) => Verdict::Lost,
        (Verdict::Open, _) | (_, Verdict::Open) => Verdict::Open,
    }
}

/// A short list of node ids, stored inline for up to four nodes.
pub(super) type Few = SmallVec<[NodeId; 4]>;

/// Returns the fewest voters that form a majority together with `me`, preferring the smallest `distance` and
/// then the lowest id. Returns `None` if too few voters have a distance, or if the configuration is joint and
/// so needs two majorities.
pub(super) fn nearest(
    configuration: &Configuration,
    me: NodeId,
    mut distance: impl FnMut(NodeId) -> Option<u32>,
) -> Option<Few> {
    if configuration.is_joint() {
        return None;
    }
    let voters = &configuration.voters;
    let others = voters.iter().filter(|&&id| id != me);
    let mut reached: SmallVec<[(u32, NodeId); 8]> =
        others.filter_map(|&id| distance(id).map(|distance| (distance, id))).collect();
    let needed = majority(voters) - usize::from(voters.contains(&me));
    reached.sort_unstable();
    let nearest = reached.get(..needed)?;
    Some(nearest.iter().map(|&(_, id)| id).collect())
}

/// Returns the number of `voters` that form a majority.
pub(super) fn majority(voters: &[NodeId]) -> usize {
    voters.len() / 2 + 1
}

fn agreed_half(voters: &[NodeId], value: &mut impl FnMut(NodeId) -> u64) -> u64 {
    let (mut few, mut many) = ([0; IN_PLACE], Vec::new());
    let values = if let Some(few) = few.get_mut(..voters.len()) {
        // Use insertion sort: this code runs for every entry, and for a handful of values a general sort has
        // more overhead.
        for (end, &id) in voters.iter().enumerate() {
            let mut next = value(id);
            for place in few.iter_mut().take(end) {
                (*place, next) = ((*place).min(next), (*place).max(next));
            }
            few[end] = next;
        }
        few
    } else {
        many.extend(voters.iter().map(|&id| value(id)));
        many.sort_unstable();
        &mut many
    };
    // A majority is n/2 + 1 voters. In ascending order, these are the voters from position `(n - 1) / 2` on, so
    // all of them have reached the value at that position.
    let mut minority = values.len().saturating_sub(1) / 2;
    planted!("half-is-a-majority" => minority = values.len() / 2);
    values.get(minority).copied().unwrap_or(0)
}

fn verdict_half(voters: &[NodeId], vote: &mut impl FnMut(NodeId) -> Option<bool>) -> Verdict {
    let majority = majority(voters);
    let (mut granted, mut refused) = (0, 0);
    for &id in voters {
        match vote(id) {
            Some(true) => granted += 1,
            Some(false) => refused += 1,
            None => {}
        }
    }
    if granted >= majority {
        Verdict::Won
    } else if voters.len() - refused < majority {
        Verdict::Lost
    } else {
        Verdict::Open
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn subsets(n: u64) -> impl Iterator<Item = Vec<NodeId>> {
        (0..1u32 << n).map(move |bits| (1..=n).filter(|i| bits >> (i - 1) & 1 == 1).map(NodeId).collect())
    }

    fn configurations(n: u64) -> impl Iterator<Item = Configuration> {
        subsets(n).flat_map(move |voters| {
            subsets(n).map(move |outgoing| Configuration {
                voters: voters.clone(),
                outgoing,
                ..Configuration::default()
            })
        })
    }

    /// The reference definition of a quorum: more than half of `voters` and, in a joint configuration, more
    /// than half of `outgoing`. Without voters there is no quorum.
    fn is_quorum(configuration: &Configuration, yes: impl Fn(NodeId) -> bool) -> bool {
        let more_than_half = |half: &[NodeId]| half.iter().filter(|&&id| yes(id)).count() * 2 > half.len();
        more_than_half(&configuration.voters)
            && (configuration.outgoing.is_empty() || more_than_half(&configuration.outgoing))
    }

    #[test]
    fn nearest_quorum_contains_only_the_closest_voters_needed() {
        for voters in subsets(5) {
            let configuration = Configuration { voters, ..Configuration::default() };
            for distances in assignments(5, 3) {
                // A distance of 0 stands for an unreachable node.
                let distance = |id: NodeId| distances[id.0 as usize - 1];
                let me = NodeId(1);
                let reach = |id: NodeId| Some(distance(id) as u32).filter(|&distance| distance > 0);
                let few = nearest(&configuration, me, reach);
                let reached = |id: NodeId| id == me || distance(id) > 0;
                assert_eq!(
                    few.is_some(),
                    is_quorum(&configuration, reached),
                    "{configuration:?} {distances:?}"
                );
                let Some(few) = few else { continue };
                let asked = |id: NodeId| id == me || few.contains(&id);
                assert!(is_quorum(&configuration, asked));
                assert!(few.iter().all(|&one| !is_quorum(&configuration, |id| id != one && asked(id))));
                let farthest = few.iter().map(|&id| (distance(id), id)).max();
                let others = configuration.voters.iter().filter(|&&id| !asked(id) && reached(id));
                assert!(
                    others.map(|&id| (distance(id), id)).min().is_none_or(|other| Some(other) > farthest)
                );
            }
        }
    }

    /// Enumerates all ways to assign a value in `0..kinds` to each of `n` nodes.
    fn assignments(n: u64, kinds: u64) -> impl Iterator<Item = Vec<u64>> {
        (0..kinds.pow(n as u32)).map(move |mut code| {
            (0..n)
                .map(|_| {
                    let digit = code % kinds;
                    code /= kinds;
                    digit
                })
                .collect()
        })
    }

    fn of(values: &[u64], id: NodeId) -> u64 {
        values[id.0 as usize - 1]
    }

    #[test]
    fn quorum_value_is_the_largest_value_reached_by_a_majority() {
        for n in 0..=4 {
            for configuration in configurations(n) {
                for values in assignments(n, 4) {
                    let brute = (0..4)
                        .rev()
                        .find(|&v| is_quorum(&configuration, |id| of(&values, id) >= v))
                        .unwrap_or(0);
                    assert_eq!(
                        agreed(&configuration, |id| of(&values, id)),
                        brute,
                        "{configuration:?} {values:?}"
                    );
                }
            }
        }
    }

    #[test]
    fn election_is_won_by_a_quorum_and_lost_once_a_quorum_is_impossible() {
        for n in 0..=4 {
            for configuration in configurations(n) {
                for votes in assignments(n, 3) {
                    let vote = |id| [None, Some(false), Some(true)][of(&votes, id) as usize];
                    let won = is_quorum(&configuration, |id| vote(id) == Some(true));
                    let can_win = is_quorum(&configuration, |id| vote(id) != Some(false));
                    let expected = match (won, can_win) {
                        (true, _) => Verdict::Won,
                        (false, true) => Verdict::Open,
                        (false, false) => Verdict::Lost,
                    };
                    assert_eq!(verdict(&configuration, vote), expected, "{configuration:?} {votes:?}");
                }
            }
        }
    }

    #[test]
    fn quorum_value_is_the_same_on_both_sides_of_the_limit_for_sorting_in_place() {
        for (size, expected) in [(7, 96), (8, 95), (9, 95), (10, 94)] {
            let configuration =
                Configuration { voters: (1..=size).map(NodeId).collect(), ..Configuration::default() };
            assert_eq!(agreed(&configuration, |id| 100 - id.0), expected, "{size} voters");
        }
    }
}
