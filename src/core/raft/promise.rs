//! What a disk has promised to other nodes: the term and vote that it remembers, and the committed
//! entries that it holds. All safety depends on disks that keep these promises (§5.2, §5.4). A
//! directory that was set back to an earlier state does not keep them.
//!
//! A promise stays true forever. Knowledge about a disk only grows, whoever reports it and in
//! whatever order.

use super::{HardState, LogIndex, NodeId, Raft, Term};

/// What one disk has promised, as far as known.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Promise {
    /// The latest term on the disk.
    pub term: Term,
    /// The vote of the disk in that term.
    pub vote: Option<NodeId>,
    /// The last committed entry on the disk.
    pub held: LogIndex,
}

impl Promise {
    /// The promise of a vote in `term`.
    pub(crate) fn of_vote(term: Term, candidate: NodeId) -> Self {
        Self { term, vote: Some(candidate), held: 0 }
    }

    /// The promise to hold all entries up to `held`.
    pub(crate) fn of_log(held: LogIndex) -> Self {
        Self { held, ..Self::default() }
    }

    /// Adds what another node knows of the same disk. Returns whether that is new. If there are two
    /// votes in one term, the disk has forgotten one of them, and the first one stays.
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

    /// What of this promise a node has forgotten whose term and vote are `vote` and whose log ends
    /// at `last`.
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

/// What a disk has promised and forgotten.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Forgotten {
    /// Committed entries.
    Entries { held: LogIndex, last: LogIndex },
    /// A term.
    Term { promised: Term, now: Term },
    /// A vote.
    Vote { term: Term },
}

impl Raft {
    /// What this node's disk has promised. Writes in progress are not included.
    pub fn promise(&self) -> Promise {
        let HardState { term, vote } = if self.is_vote_durable() { self.hard } else { HardState::default() };
        Promise { term, vote, held: self.writes.persisted().min(self.commit) }
    }

    /// What this node's disk has forgotten of `promise`. `None` if it keeps the promise.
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
    fn merged_promises_grow_in_any_order() {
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
    fn a_later_state_keeps_every_promise_and_an_earlier_one_breaks_it() {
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
    fn tests_fail_without_each_promise_check() {
        let test: fn() = a_later_state_keeps_every_promise_and_an_earlier_one_breaks_it;
        for guard in
            ["forgotten-entries-are-forgiven", "forgotten-term-is-forgiven", "forgotten-vote-is-forgiven"]
        {
            crate::planted::assert_fails(guard, test);
        }
    }
}
