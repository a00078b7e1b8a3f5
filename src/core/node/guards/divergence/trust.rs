//! Decides whose state counts when states differ.
//!
//! "The majority wins" is not enough, because a `HashMap` or a clock gives each node a state of its own. Every node gets
//! all claims of a comparison, and judges itself by these rules:
//!
//! 1. **A state that a majority contradicts is *doubted*.** Unless a majority confirms it, so is a state that differs from
//!    the leader's, because the leader has given the replies. A doubted node votes and stores entries, but gives nothing
//!    from its state (`replica/doubt.rs`).
//! 2. **A leader that is not doubted overwrites the states that differ from its own** (`overwriting.rs`). A doubted leader
//!    hands over.
//! 3. **Each process gets one repair.** A node that differs again stays doubted until it restarts, so a build with other
//!    results stops a rolling upgrade at its first node.
//! 4. **If no state has a majority although a node was repaired, the program is not deterministic.** The cluster is then
//!    *split*, and refuses writes. The leader makes the states equal once more, so that reads go on at all nodes. A
//!    restart of any node, or an alignment, lets writes in again.

use alloc::collections::{BTreeMap, BTreeSet};

use crate::codec::letter::Claim;
use crate::raft::{Configuration, LogIndex, NodeId, is_majority};

/// The claims about the state at one index, and what a node needs in order to judge them.
pub(super) struct Comparison<'a> {
    pub(super) index: LogIndex,
    pub(super) claims: &'a BTreeMap<NodeId, Claim>,
    pub(super) members: &'a Configuration,
    pub(super) own: NodeId,
    pub(super) leader: Option<NodeId>,
    /// Whether every connected voter has made its claim.
    pub(super) is_complete: bool,
}

impl Comparison<'_> {
    /// Returns whether the nodes that share the state of `claim` are a majority. A node whose replay has changed is no
    /// witness. Nodes without a claim count if `with_silent` is set.
    fn has_majority(&self, claim: &Claim, with_silent: bool) -> bool {
        let shares = |other: &Claim| !other.has_changed && other.agrees_with(claim);
        is_majority(self.members, |id| self.claims.get(&id).map_or(with_silent, shares))
    }
}

/// What a node has concluded from the comparisons of states.
#[derive(Debug, Default)]
pub(super) struct Trust {
    /// The index at which this node's state was found to be wrong.
    doubted_at: Option<LogIndex>,
    /// The lowest index whose claims still count.
    floor: LogIndex,
    was_repaired: bool,
    /// While the cluster is split, the nodes that this leader has overwritten since.
    split: Option<BTreeSet<NodeId>>,
    /// The nodes that this leader should overwrite.
    outliers: BTreeSet<NodeId>,
}

impl Trust {
    pub(super) const fn doubted_at(&self) -> Option<LogIndex> {
        self.doubted_at
    }

    pub(super) const fn was_repaired(&self) -> bool {
        self.was_repaired
    }

    pub(super) const fn is_split(&self) -> bool {
        self.split.is_some()
    }

    /// Takes over the doubt of an earlier process. The next comparison ends or confirms it.
    pub(super) const fn recall(&mut self, doubted_at: Option<LogIndex>) {
        self.doubted_at = doubted_at;
    }

    pub(super) fn judge(&mut self, comparison: &Comparison<'_>) {
        let Comparison { index, claims, own, leader, .. } = *comparison;
        let Some(ours) = claims.get(&own).filter(|_| index >= self.floor) else { return };
        self.floor = index;
        let is_confirmed = comparison.has_majority(ours, false);
        let is_outvoted =
            claims.values().any(|it| !it.agrees_with(ours) && comparison.has_majority(it, false));
        let of_leader = leader.filter(|it| *it != own).and_then(|it| claims.get(&it));
        let is_wrong = match of_leader.filter(|it| !it.is_doubted && !it.has_changed) {
            _ if is_confirmed || is_outvoted => is_outvoted,
            Some(theirs) => !theirs.agrees_with(ours),
            None => self.doubted_at.is_some(),
        };
        self.doubted_at = is_wrong.then(|| self.doubted_at.unwrap_or(index));

        let may_agree = |it: &Claim| it.has_changed || comparison.has_majority(it, true);
        if !claims.values().any(may_agree) && claims.values().any(|it| it.was_repaired) {
            self.split.get_or_insert_default();
        }
        // A silent voter could still give the others a majority against this leader.
        let decides =
            leader == Some(own) && !is_wrong && !ours.has_changed && (is_confirmed || comparison.is_complete);
        let gets_repair = |id, claim: &Claim| match &self.split {
            Some(done) => !done.contains(id),
            None => !claim.was_repaired,
        };
        let differing =
            claims.iter().filter(|(id, it)| decides && !it.agrees_with(ours) && gets_repair(id, it));
        self.outliers = differing.map(|(id, _)| *id).collect();
    }

    /// Returns the nodes that this leader should overwrite now.
    pub(super) fn outliers(&self) -> &BTreeSet<NodeId> {
        &self.outliers
    }

    /// Records that this leader has overwritten `nodes`, and has applied the log up to `index`.
    pub(super) fn note_overwritten(&mut self, nodes: &[NodeId], index: LogIndex) {
        self.floor = self.floor.max(index);
        self.outliers.clear();
        if let Some(done) = &mut self.split {
            done.extend(nodes);
        }
    }

    /// Records that a leader's snapshot at `index` has replaced this node's state, which may have had a `changed` replay.
    pub(super) fn note_replaced(&mut self, index: LogIndex, has_changed: bool) {
        self.was_repaired |= self.doubted_at.take().is_some() || has_changed;
        self.floor = self.floor.max(index);
    }

    /// Records that a peer has restarted, perhaps with a corrected build.
    pub(super) fn note_restart(&mut self) {
        self.split = None;
    }

    /// Starts afresh, because an operator has chosen the state at `index`.
    pub(super) fn start_at(&mut self, index: LogIndex) {
        *self = Self { floor: index, ..Self::default() };
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;
    use crate::raft::testing::configuration;
    use crate::replica::Fingerprint;

    /// Lets node `own` judge the `states` of the voters, of which the first leads. Equal letters are equal states. A node is
    /// silent for `-`, and a letter may be followed by `r` (repaired), `d` (doubted) or `c` (changed replay).
    fn judge(trust: &mut Trust, own: u64, index: LogIndex, states: &str) {
        let claim = |word: &str| Claim {
            fingerprint: Fingerprint::of_content(word.as_bytes()[0].into(), 0),
            has_changed: word.contains('c'),
            is_doubted: word.contains('d'),
            was_repaired: word.contains('r'),
        };
        let all = Vec::from_iter((1..).zip(states.split(' ')));
        let members = &configuration(&Vec::from_iter(all.iter().map(|it| it.0)), &[]);
        let claims =
            &all.iter().filter(|it| it.1 != "-").map(|&(id, word)| (NodeId(id), claim(word))).collect();
        let (own, leader, is_complete) = (NodeId(own), Some(NodeId(1)), !states.contains('-'));
        trust.judge(&Comparison { index, claims, members, own, leader, is_complete });
    }

    fn judged(own: u64, states: &str) -> Trust {
        let mut trust = Trust::default();
        judge(&mut trust, own, 5, states);
        trust
    }

    fn outliers(trust: &Trust) -> Vec<u64> {
        trust.outliers.iter().map(|it| it.0).collect()
    }

    #[test]
    fn majority_decides_and_otherwise_the_leader() {
        for (states, doubted, overwritten, is_split) in [
            ("A A A", &[][..], &[][..], false),
            ("A A B", &[3], &[3], false),
            ("A B B", &[1], &[], false),
            ("A B C", &[2, 3], &[2, 3], false),
            ("A B -", &[2], &[], false),
            ("A A B A -", &[3], &[3], false),
            ("A A Br", &[3], &[], false),
            ("A Br -", &[2], &[], false),
            ("A Br C", &[2, 3], &[2, 3], true),
            ("A Bc Bc", &[2, 3], &[2, 3], false),
            ("Ac B C", &[], &[], false),
        ] {
            let ids = 1..=states.split(' ').count() as u64;
            let found = Vec::from_iter(ids.filter(|id| judged(*id, states).doubted_at.is_some()));
            let leader = judged(1, states);
            assert_eq!(
                (&*found, &*outliers(&leader), leader.is_split()),
                (doubted, overwritten, is_split),
                "{states}"
            );
        }
    }

    #[test]
    fn doubt_lasts_until_a_majority_or_a_trusted_leader_has_the_same_state() {
        for (later, is_doubted) in
            [("- B - - -", true), ("Bd B - - -", true), ("B B - - -", false), ("A B B B -", false)]
        {
            let mut trust = judged(2, "A B - - -");
            judge(&mut trust, 2, 6, later);
            assert_eq!(trust.doubted_at, is_doubted.then_some(5), "{later}");
        }
        assert_eq!(judged(2, "Ad B -").doubted_at, None);
    }

    #[test]
    fn claims_from_before_a_repair_do_not_count() {
        let (mut leader, mut follower) = (judged(1, "A A B"), judged(3, "A A B"));
        leader.note_overwritten(&[NodeId(3)], 7);
        follower.note_replaced(7, false);
        judge(&mut leader, 1, 6, "A A B");
        judge(&mut follower, 3, 6, "A A B");
        assert_eq!((outliers(&leader), follower.doubted_at, follower.was_repaired), (Vec::new(), None, true));
    }

    #[test]
    fn split_gets_one_round_of_repairs_and_lasts_until_a_restart() {
        let mut leader = judged(1, "A Br Cr");
        leader.note_overwritten(&[NodeId(2), NodeId(3)], 7);
        for states in ["A Ar Ar", "A Br Cr"] {
            judge(&mut leader, 1, 8, states);
            assert!(leader.is_split() && leader.outliers.is_empty());
        }
        leader.note_restart();
        assert!(!leader.is_split());
    }
}
