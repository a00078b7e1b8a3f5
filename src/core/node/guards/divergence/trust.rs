//! Decides what happens when states differ. No vote overwrites a state that has answered writes.
//!
//! "The majority wins" is not enough. Two nodes with a faulty build would overwrite the leader, and the results that
//! the leader has acknowledged would vanish. Each node therefore judges every comparison by these rules:
//!
//! 1. **A state is *doubted* if it differs from the state that counts,** which `comparison.rs` chooses. A doubted node
//!    votes and stores entries, but gives nothing from its state (`replica/doubt.rs`).
//! 2. **The leader overwrites a doubted state only if a majority shares the leader's state, and the doubted node has
//!    answered no write since it last *agreed*,** that is, since a majority last had its state (`overwriting.rs`). The
//!    leader waits for the node to say that it is doubted, because from then on the node answers no more writes.
//! 3. **Each process gets one repair.** A node that differs again stays doubted until it restarts, so a build with other
//!    results stops a rolling upgrade at its first node.
//! 4. **After any other difference, the cluster is *split*, and refuses writes.** The split ends when a comparison
//!    needs no stop any more, or when an operator aligns the states. That comparison must include each node that has
//!    answered writes alone. Otherwise the others would go on as soon as such a node is down.
//!
//! # Which nodes have answered
//!
//! A leader answers the writes of all nodes. A follower answers a write of its own callers if it applies the entry
//! before the leader's reply arrives (`node/requests.rs`). A node that leads while it is doubted answers nothing.
//!
//! A node must remember its answers after a crash, but an fsync before the first answer would slow every failover down,
//! and fails on a full disk. So the node stores the opposite: that it has answered nothing, up to the last term in which
//! it has followed another leader or has stopped. Raft stores a higher term before the node can lead. A node that starts
//! with a higher term, or without that record, therefore counts as having answered until it next agrees.
//!
//! A follower's own answer has no such protection. The node withdraws its record right after that answer, and forgets
//! the answer if it crashes before that write is on disk.

#[cfg(test)]
mod model_tests;
#[cfg(test)]
mod tests;

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::comparison::Comparison;
use crate::codec::letter::Claim;
use crate::raft::{LogIndex, NodeId, Term};
use crate::replica::Fingerprint;

/// A difference that has stopped the writes. It is stored with the names of its fields, which must stay.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Split {
    /// The nodes that were compared, in one group for each state.
    pub(super) groups: Vec<Vec<NodeId>>,
    /// The nodes that have answered writes from a state without a majority.
    pub(super) answered: BTreeSet<NodeId>,
}

/// What a process leaves for the next.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Record {
    pub(super) doubted_at: Option<LogIndex>,
    pub(super) split: Option<Split>,
    /// The term up to which the node has answered no write since it last agreed.
    pub(super) unanswered_until: Option<Term>,
}

/// What a node has concluded from the comparisons of states.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Trust {
    /// The index at which this node's state was found to be wrong.
    doubted_at: Option<LogIndex>,
    /// The lowest index whose claims still count.
    floor: LogIndex,
    /// The index of the last write that this node has answered, and the index at which it has last agreed.
    answered: LogIndex,
    agreed: LogIndex,
    /// The last term in which this node cannot lead any more.
    closed_term: Term,
    was_repaired: bool,
    split: Option<Split>,
    /// The next node that this leader should overwrite, and the term in which it has decided that.
    outlier: Option<(NodeId, Term)>,
}

impl Trust {
    /// Takes over the `record` of an earlier process. Raft has stored `term`, and a log that ends at the index `last`.
    pub(super) fn recalled(record: Record, term: Term, last: LogIndex) -> Self {
        let closed_term = record.unanswered_until.unwrap_or(0);
        let may_have_answered = term > closed_term && !planted!("restart-forgets-the-answers");
        Self {
            doubted_at: record.doubted_at,
            answered: if may_have_answered { last.max(1) } else { 0 },
            closed_term,
            split: record.split,
            ..Self::default()
        }
    }

    pub(super) fn record(&self) -> Record {
        Record {
            doubted_at: self.doubted_at,
            split: self.split.clone(),
            unanswered_until: self.unanswered_until(),
        }
    }

    #[inline]
    pub(super) fn unanswered_until(&self) -> Option<Term> {
        (!self.has_answered()).then_some(self.closed_term)
    }

    const fn has_answered(&self) -> bool {
        self.answered > self.agreed
    }

    pub(super) const fn doubted_at(&self) -> Option<LogIndex> {
        self.doubted_at
    }

    pub(super) const fn was_repaired(&self) -> bool {
        self.was_repaired
    }

    pub(super) const fn split(&self) -> Option<&Split> {
        self.split.as_ref()
    }

    /// Returns the node to overwrite, if this node leads in `term`. Since an earlier term, another leader may have ended
    /// that node's doubt, and the node may have answered writes.
    pub(super) fn outlier(&self, term: Term) -> Option<NodeId> {
        self.outlier.filter(|it| it.1 == term).map(|it| it.0)
    }

    /// Returns what this node says about its state, which has this `fingerprint`.
    pub(super) const fn claim(&self, fingerprint: Fingerprint, has_changed: bool) -> Claim {
        Claim {
            fingerprint,
            has_changed,
            is_doubted: self.doubted_at.is_some(),
            was_repaired: self.was_repaired,
            has_answered: self.has_answered(),
        }
    }

    pub(super) fn judge(&mut self, comparison: &Comparison<'_>) {
        let Comparison { index, claims, own, leader, term, .. } = *comparison;
        let Some(ours) = claims.get(&own).filter(|_| index >= self.floor) else { return };
        self.floor = index;
        let is_confirmed = comparison.is_confirmed(ours);
        if is_confirmed {
            self.agreed = self.agreed.max(index);
        }
        // While a node that has answered alone is away, the others must not serve a state without those answers.
        let keeps_doubt = self.doubted_at.is_some()
            && self.split.as_ref().is_some_and(|it| it.answered.iter().any(|id| comparison.is_missing(*id)));
        if let Some(reference) = comparison.reference().filter(|_| !keeps_doubt) {
            self.doubted_at = (!reference.agrees_with(ours)).then(|| self.doubted_at.unwrap_or(index));
        }
        self.judge_split(comparison);

        let decides = leader == Some(own) && is_confirmed && self.split.is_none();
        let gets_repair = |it: &Claim| !it.agrees_with(ours) && it.is_withheld() && !it.was_repaired;
        self.outlier = claims.iter().find(|(_, it)| decides && gets_repair(it)).map(|(id, _)| (*id, term));
    }

    /// Begins, updates or ends the split.
    fn judge_split(&mut self, comparison: &Comparison<'_>) {
        let is_missing =
            |id: &NodeId| comparison.is_missing(*id) && !planted!("split-ends-without-the-answers");
        if comparison.must_stop_writes() {
            let split = self.split.get_or_insert_default();
            // While the claims are still arriving, the groups of the last comparison say more.
            if split.groups.is_empty() || comparison.pending.is_empty() {
                split.groups = comparison.groups();
                split.answered.retain(is_missing);
            }
            split.answered.extend(comparison.answered_alone());
        } else if comparison.reference().is_some_and(|it| comparison.is_confirmed(it)) {
            self.split.take_if(|it| !it.answered.iter().any(is_missing));
        }
    }

    /// Records that this node has answered the write at `index` from its state.
    #[inline]
    pub(super) fn note_answer(&mut self, index: LogIndex) {
        planted!("answers-are-not-noted" => return);
        self.answered = self.answered.max(index);
    }

    /// Records that this node answers nothing more as the leader of `term`, because another node leads, or this one stops.
    #[inline]
    pub(super) fn note_closed_term(&mut self, term: Term) {
        self.closed_term = self.closed_term.max(term);
    }

    /// Records that `peer` has disconnected. Its next process must ask for a repair again.
    pub(super) fn note_lost(&mut self, peer: NodeId) {
        self.outlier.take_if(|it| it.0 == peer);
    }

    /// Records that this leader has ended an attempt to overwrite states, and has applied the log up to `index`.
    pub(super) fn note_overwritten(&mut self, index: LogIndex) {
        self.floor = self.floor.max(index);
        self.outlier = None;
    }

    /// Records that a leader's snapshot at `index` has replaced this node's state, which may have had a `changed` replay.
    pub(super) fn note_replaced(&mut self, index: LogIndex, has_changed: bool) {
        self.was_repaired |= self.doubted_at.take().is_some() || has_changed;
        self.floor = self.floor.max(index);
        self.agreed = self.agreed.max(index);
    }

    /// Records that an operator has chosen this leader's state at `index`. The state counts as having answered, so that
    /// no majority overrules it while the other states are being replaced.
    pub(super) fn note_chosen(&mut self, index: LogIndex) {
        self.doubted_at = None;
        self.floor = self.floor.max(index + 1);
        self.answered = self.answered.max(index + 1);
    }

    /// Starts afresh, because all members have the state that an operator has chosen at `index`.
    pub(super) fn start_at(&mut self, index: LogIndex) {
        let Self { answered, closed_term, .. } = *self;
        *self = Self { floor: index, answered, agreed: index, closed_term, ..Self::default() };
    }
}
