//! Detects a disk that has lost state which it had acknowledged to other nodes.
//!
//! Raft is safe only if every disk keeps its term, its vote and its committed entries (§5.2, §5.4). A data
//! directory that was rolled back, for example by restoring a backup, violates that assumption. A `Promise`
//! records this *acknowledged state* of one disk, so that it can later be compared with what the disk really
//! contains.
//!
//! Acknowledged state never becomes outdated, because a correct disk only moves forwards. Reports about a disk
//! can therefore be merged from any source and in any order.

use super::{HardState, LogIndex, NodeId, Raft, Term};

/// The state that one disk is known to have acknowledged, and must never lose: its term, its vote and its
/// committed entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Promise {
    /// The latest term that the disk is known to have stored.
    pub term: Term,
    /// The candidate that the disk's node voted for in `term`, if known.
    pub vote: Option<NodeId>,
    /// The index of the last committed entry on the disk.
    pub held: LogIndex,
}

impl Promise {
    /// Returns the acknowledged state that a vote for `candidate` in `term` implies.
    pub(crate) fn of_vote(term: Term, candidate: NodeId) -> Self {
        Self { term, vote: Some(candidate), held: 0 }
    }

    /// Returns the acknowledged state of a disk that holds all committed entries up to `held`.
    pub(crate) fn of_log(held: LogIndex) -> Self {
        Self { held, ..Self::default() }
    }

    /// Merges another report about the same disk, and returns whether anything changed. Two different votes in
    /// the same term mean that the disk has lost a vote. In that case the vote that was known first is kept.
    pub(crate) fn learn(&mut self, other: &Self) -> bool {
        let before = *self;
        if other.term > self.term {
            (self.term, self.vote) = (other.term, other.vote);
        } else if other.term == self.term {
            self.vote = self.vote.or(other.vote);
        }
        self.held = self.held.max(other.held);
        *self != before
    }

    /// Compares this acknowledged state with a node's actual term and vote (`vote`) and last log index
    /// (`last`). Returns what the node has lost, if anything.
    pub(crate) fn forgotten(&self, vote: HardState, last: LogIndex) -> Option<Forgotten> {
        if self.held > last {
            planted!("forgotten-entries-are-forgiven" => return None);
            Some(Forgotten::Entries { held: self.held, last })
        } else if self.term > vote.term {
            planted!("forgotten-term-is-forgiven" => return None);
            Some(Forgotten::Term { promised: self.term, now: vote.term })
        } else if self.term == vote.term && self.vote.is_some() && self.vote != vote.vote {
            planted!("forgotten-vote-is-forgiven" => return None);
            Some(Forgotten::Vote { term: self.term })
        } else {
            None
        }
    }
}

/// The part of its acknowledged state that a disk has lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Forgotten {
    /// The log ends at `last`, although the disk had acknowledged committed entries up to `held`.
    Entries { held: LogIndex, last: LogIndex },
    /// The disk's term is lower than a term that it had acknowledged.
    Term { promised: Term, now: Term },
    /// The disk has lost or changed the vote that it had cast in `term`.
    Vote { term: Term },
}

impl Raft {
    /// Returns the state that this node's disk must never lose: its durable term and vote, and its last durable
    /// committed index. Writes in progress are not included.
    pub(crate) fn promise(&self) -> Promise {
        let HardState { term, vote } = if self.is_vote_durable() { self.hard } else { HardState::default() };
        Promise { term, vote, held: self.writes.persisted().min(self.commit) }
    }

    /// Returns the part of `promise` that this node has lost, or `None` if the node still has all of that
    /// state.
    pub(crate) fn forgets(&self, promise: &Promise) -> Option<Forgotten> {
        promise.forgotten(self.hard, self.log.last().index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn promise(term: Term, vote: u64, held: LogIndex) -> Promise {
        Promise { term, vote: Some(NodeId(vote)).filter(|id| id.0 > 0), held }
    }

    #[test]
    fn records_of_a_peers_acknowledgements_merge_in_any_order() {
        let said = [promise(3, 0, 10), promise(3, 2, 5), promise(2, 1, 12), promise(1, 3, 0)];
        for first in 0..said.len() {
            let mut known = Promise::default();
            for step in 0..said.len() {
                known.learn(&said[(first + step) % said.len()]);
            }
            assert_eq!(known, promise(3, 2, 12));
            assert!(said.iter().all(|old| !known.learn(old)), "nothing of it is news");
        }
        let mut known = promise(3, 2, 0);
        assert!(!known.learn(&promise(3, 1, 0)), "the first vote of a term stays");
    }

    #[test]
    fn rollback_check_detects_a_lost_entry_term_or_vote() {
        let now = |term, vote: u64| HardState { term, vote: Some(NodeId(vote)).filter(|id| id.0 > 0) };
        let made = promise(5, 2, 100);
        for (vote, last) in [(now(5, 2), 100), (now(6, 0), 100), (now(6, 1), 900)] {
            assert_eq!(made.forgotten(vote, last), None);
        }
        assert_eq!(made.forgotten(now(5, 2), 99), Some(Forgotten::Entries { held: 100, last: 99 }));
        assert_eq!(made.forgotten(now(4, 2), 100), Some(Forgotten::Term { promised: 5, now: 4 }));
        for other in [now(5, 0), now(5, 1)] {
            assert_eq!(made.forgotten(other, 100), Some(Forgotten::Vote { term: 5 }));
        }
        assert_eq!(promise(5, 0, 0).forgotten(now(5, 3), 0), None, "a vote may be given later");
    }

    #[test]
    fn tests_detect_planted_bugs_in_the_check_for_lost_raft_state() {
        let test: fn() = rollback_check_detects_a_lost_entry_term_or_vote;
        for guard in
            ["forgotten-entries-are-forgiven", "forgotten-term-is-forgiven", "forgotten-vote-is-forgiven"]
        {
            crate::planted::assert_fails(guard, test);
        }
    }
}
