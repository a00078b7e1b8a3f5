//! Checks Raft's safety invariants after every step of every node: at most one leader per term, Log Matching,
//! Leader Completeness, one membership change at a time, durability of committed entries, and equal state at
//! equal applied indexes.

use std::collections::BTreeMap;

use super::ledger::{Committed, Ledger, Log};
use super::majority::{short_half, short_of_all};
use crate::raft::{Configuration, DiskId, Entry, LogId, LogIndex, NodeId, Raft, Role, Status, Term};
use crate::time::Micros;

/// The number of most recent applied indexes for which state digests are kept for comparison.
const DIGESTS: usize = 1 << 16;

/// The index of the first log entry, which holds the cluster's initial configuration.
const FOUNDING: LogIndex = 1;

/// The root causes of a loss of acknowledged data. Every such loss begins with one of these safety violations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Breach {
    /// Two nodes were leaders in this term.
    TwoLeaders(Term),
    /// A leader's log lacks committed entries from this index on.
    Lacks(LogIndex),
}

/// The state of the safety checker: what it has seen in earlier steps, against which it checks later steps.
#[derive(Debug, Default)]
pub(super) struct Safety {
    /// The first root cause of data loss that was detected, if any.
    pub(super) breach: Option<Breach>,
    pub(super) ledger: Ledger,
    /// The leader of each term, as its node id and the number of its process (which changes with each restart).
    leaders: BTreeMap<Term, (NodeId, u64)>,
    digests: BTreeMap<LogIndex, (u128, NodeId)>,
    known: BTreeMap<NodeId, Known>,
    disks: BTreeMap<DiskId, Held>,
    /// The names of rare events that were observed and have not been added to the cluster's counters yet.
    pub(super) seldom: Vec<&'static str>,
    /// The number of times that the state digests of two nodes were compared at the same applied index.
    pub(super) compared: u64,
    /// The highest commit index that any node has reported.
    committed: LogIndex,
    /// The configuration that is in effect at the index `committed`.
    configuration: Option<Configuration>,
}

/// The last observed state of one node.
#[derive(Debug, Default)]
pub(super) struct Known {
    /// The last term that the node's current process reported.
    term: Term,
    commit: LogIndex,
    applied: LogIndex,
    digest: u128,
    pub(super) log: Log,
    /// The id of the log entry with the node's current configuration.
    configuration: Option<LogId>,
    /// The id of the node's disk, as last reported by this process or an earlier process.
    disk: Option<DiskId>,
    /// Whether the node's current process has been checked at least once.
    pub(super) seen: bool,
    /// The number of the node's processes that have ended.
    lives: u64,
}

/// What the checker knows about the log on one disk.
#[derive(Debug, Default)]
struct Held {
    /// The index up to which the log was reported as durable on this disk, by any process.
    persisted: LogIndex,
    /// Whether the disk may have been rolled back. If so, `persisted` is the highest index that the disk ever
    /// held.
    ///
    /// The old value is kept because earlier acknowledgements still count toward a majority: a leader may
    /// report the commit only after the rollback.
    set_back: bool,
}

/// The state of a node at the end of a step, as input to the safety checks.
#[derive(Debug)]
pub(super) struct Step<'a> {
    pub(super) node: NodeId,
    pub(super) raft: &'a Raft,
    pub(super) status: &'a Status,
    /// The digest of the node's state machine.
    pub(super) digest: u128,
    pub(super) now: Micros,
}

impl Safety {
    /// Resets what is known about `node` when its process ends. State that was only in memory, such as the
    /// commit index, may be lower after the restart.
    pub(super) fn process_ended(&mut self, node: NodeId) {
        let known = self.known.entry(node).or_default();
        *known = Known { disk: known.disk, lives: known.lives + 1, ..Known::default() };
    }

    /// Records that the disk of `node` was replaced or rolled back, so that the disk is not expected to hold
    /// its earlier entries.
    pub(super) fn disk_changed(&mut self, node: NodeId) {
        if let Some(disk) = self.known.get(&node).and_then(|known| known.disk) {
            self.disks.entry(disk).or_default().set_back = true;
        }
    }

    /// Resets the checker for a new cluster that was restored from the state at `last`. Keeps the committed
    /// entries and the digests from before the entries in `uncommitted`, because the restored state must equal
    /// the state of the old nodes.
    pub(super) fn refound(
        &mut self,
        last: LogId,
        uncommitted: &[Entry],
        members: Configuration,
        now: Micros,
    ) {
        let Self { mut ledger, mut digests, .. } = core::mem::take(self);
        let kept = last.index - uncommitted.len() as LogIndex;
        digests.retain(|index, _| *index <= kept);
        ledger.refound(kept, uncommitted, (last, members.clone()), now);
        *self =
            Self { ledger, digests, committed: last.index, configuration: Some(members), ..Self::default() };
    }

    /// Returns whether the current process of `node` has not been checked yet.
    pub(super) fn is_new(&self, node: NodeId) -> bool {
        self.known.get(&node).is_none_or(|known| !known.seen)
    }

    /// Returns all committed entries in log order.
    pub(super) fn committed(&self) -> &[Committed] {
        self.ledger.committed()
    }

    /// Returns the checker's view of the log of the current process of `node`.
    pub(super) fn log(&self, node: NodeId) -> Option<&Log> {
        self.known.get(&node).map(|known| &known.log)
    }

    /// Checks a node's state after a step against everything that was seen before, and records it for later
    /// checks.
    pub(super) fn check(&mut self, step: &Step<'_>) -> Result<(), String> {
        let Step { node, raft, status, digest, now } = *step;
        let known = self.known.entry(node).or_default();
        known.goes_on(status)?;
        known.disk = Some(raft.disk());
        let held = self.disks.entry(raft.disk()).or_default();
        held.goes_on(status.persisted, known.seen)?;
        let has_grown = known.log.last != status.last;
        self.ledger.commit_dropped(&known.log, status, now);
        self.ledger.look(&mut known.log, raft, status.first_index, status.last)?;
        if has_grown || !known.seen {
            let configured = self.ledger.configured(&known.log, raft, status.first_index)?;
            let before = core::mem::replace(&mut known.configuration, configured);
            check_one_change_at_a_time(before, configured, status)?;
            let seldom = if known.seen {
                self.ledger.switched(before, configured, known.log.cut, status)
            } else {
                self.ledger.begun_in(configured, node)
            };
            self.seldom.extend(seldom);
        }
        if status.role == Role::Leader {
            let is_new = !self.leaders.contains_key(&status.term);
            let life = (node, known.lives);
            let first = *self.leaders.entry(status.term).or_insert(life);
            if first != life {
                self.breach.get_or_insert(Breach::TwoLeaders(status.term));
                return Err(format!("election safety: {:?} led term {} too", first.0, status.term));
            }
            if is_new && let Err(what) = self.ledger.complete(&known.log, status.term, status.first_index) {
                let lacks = self.ledger.lacks(&known.log, status.first_index);
                self.breach.get_or_insert(Breach::Lacks(lacks));
                return Err(what);
            }
        }
        if known.commit != status.commit || !known.seen {
            self.ledger.commit(&known.log, raft, status.commit, now)?;
            if status.role == Role::Leader {
                self.ledger.committed_by(status.term, status.commit);
            }
        }
        let has_applied = known.applied != status.applied || !known.seen;
        let is_compared = !has_applied && known.digest == digest;
        known.now_is(status, digest);
        self.check_committed(status.commit, raft)?;
        if is_compared { Ok(()) } else { self.check_digest(node, status.applied, digest, has_applied) }
    }

    /// Checks a commit index that is higher than any reported before. The entry must be on a majority of disks,
    /// and no node that lacks it may be electable.
    ///
    /// The founding entry is skipped, because the nodes agree on it before their Raft cores exist.
    fn check_committed(&mut self, commit: LogIndex, raft: &Raft) -> Result<(), String> {
        if commit <= self.committed.max(FOUNDING) {
            return Ok(());
        }
        self.committed = commit;
        if let Some(configuration) = raft.configurations(commit).next() {
            self.configuration = Some(configuration.clone());
        }
        // The log may contain several configurations, and any of them may have been in effect when the entry
        // was committed. A majority in one of them is enough.
        let short = |configuration: &Configuration| {
            short_half(configuration, |id| self.says_it_has(configuration.members[&id].disk, commit))
        };
        if let Some((on_disk, all)) = short_of_all(raft.configurations(commit), short) {
            return Err(format!(
                "majority persistence: {commit} is committed and on {on_disk} of {all} disks"
            ));
        }
        self.check_candidates(commit)
    }

    /// Checks Leader Completeness (§5.4) without waiting for an election: no node that lacks the committed
    /// entry `commit` may be able to win a vote now. A node that cannot win now never will.
    ///
    /// A leader that commits an entry of an earlier term just by counting replicas (figure 8 of the Raft paper)
    /// fails this check immediately, long before the election that would lose the entry.
    ///
    /// Each candidate uses the configuration in its own log. A node that is down, or whose disk was rolled
    /// back, is assumed to grant no vote.
    fn check_candidates(&self, commit: LogIndex) -> Result<(), String> {
        let is_sound = |disk: &DiskId| self.disks.get(disk).is_some_and(|held| !held.set_back);
        for (id, known) in &self.known {
            let candidate = &known.log;
            let Some(configuration) = known.configuration.and_then(|id| self.ledger.configuration(id)) else {
                continue;
            };
            if !known.disk.as_ref().is_some_and(is_sound) || self.ledger.has_committed(candidate, commit) {
                continue;
            }
            let grants = |id: NodeId| {
                let disk = configuration.members[&id].disk;
                let voter = self.known.get(&id).filter(|voter| voter.seen && voter.disk == Some(disk));
                is_sound(&disk) && voter.is_some_and(|voter| voter.log.last <= candidate.last)
            };
            let wins = short_half(configuration, grants).is_none();
            if wins {
                return Err(format!(
                    "leader completeness: {commit} is committed, and {id:?} could be elected without it, with {:?} as its last",
                    candidate.last
                ));
            }
        }
        Ok(())
    }

    /// Returns the id of the disk of `node`, once the node has reported it.
    pub(super) fn disk(&self, node: NodeId) -> Option<DiskId> {
        self.known.get(&node)?.disk
    }

    /// Records that a copy of `disk` participates in the cluster. The copy and the original may hold different
    /// entries, so the disk is treated as rolled back.
    pub(super) fn is_copied(&mut self, disk: DiskId) {
        self.disks.entry(disk).or_default().set_back = true;
    }

    /// Returns whether a node has reported that the log on `disk` is durable up to `index`.
    pub(super) fn says_it_has(&self, disk: DiskId, index: LogIndex) -> bool {
        self.disks.get(&disk).is_some_and(|held| held.persisted >= index)
    }

    /// Returns whether `disk` may have been rolled back, so that it may lack entries that were reported as
    /// durable.
    pub(super) fn was_set_back(&self, disk: DiskId) -> bool {
        self.disks.get(&disk).is_some_and(|held| held.set_back)
    }

    /// Returns the latest committed configuration, or `None` before the first commit.
    pub(super) fn configuration(&self) -> Option<&Configuration> {
        self.configuration.as_ref()
    }

    /// Returns the committed configuration, and all later configurations that were in some node's log.
    pub(super) fn configurations(&self) -> impl Iterator<Item = &Configuration> {
        self.configuration.iter().chain(self.ledger.configurations_after(self.committed))
    }

    /// Returns the highest commit index that any node has reported.
    pub(super) fn last_committed(&self) -> LogIndex {
        self.committed
    }

    /// Checks State Machine Safety: two nodes that have applied the same index have the same state digest (row
    /// 21 of the table of storage faults, `storage_rows`).
    fn check_digest(
        &mut self,
        node: NodeId,
        applied: LogIndex,
        digest: u128,
        has_applied: bool,
    ) -> Result<(), String> {
        let (first, by) = *self.digests.entry(applied).or_insert((digest, node));
        self.compared += u64::from(has_applied && by != node);
        if self.digests.len() > DIGESTS {
            self.digests.pop_first();
        }
        if first == digest {
            return Ok(());
        }
        Err(format!("state digest: at index {applied} the state differs from that of {by:?}"))
    }
}

impl Known {
    /// Checks that the term, the commit index and the applied index never decrease within one process, and that
    /// applied ≤ committed ≤ last index.
    fn goes_on(&self, status: &Status) -> Result<(), String> {
        for (what, before, now) in [
            ("term", self.term, status.term),
            ("commit index", self.commit, status.commit),
            ("applied index", self.applied, status.applied),
        ] {
            if now < before {
                return Err(format!("monotony: the {what} went from {before} to {now}"));
            }
        }
        if status.applied > status.commit || status.commit > status.last.index {
            return Err(format!(
                "order: applied {}, committed {}, last {:?}",
                status.applied, status.commit, status.last
            ));
        }
        Ok(())
    }

    fn now_is(&mut self, status: &Status, digest: u128) {
        self.term = status.term;
        self.commit = status.commit;
        self.applied = status.applied;
        self.digest = digest;
        self.seen = true;
    }
}

impl Held {
    /// Records that the log on the disk is durable up to `persisted`. At the first check after a restart
    /// (`is_seen` is false), fails if the log is shorter than before, unless the disk was rolled back.
    fn goes_on(&mut self, persisted: LogIndex, is_seen: bool) -> Result<(), String> {
        if !is_seen && !self.set_back && persisted < self.persisted {
            return Err(format!(
                "durability: the log was on disk up to {}, and came back up to {persisted}",
                self.persisted
            ));
        }
        self.persisted = if self.set_back { self.persisted.max(persisted) } else { persisted };
        Ok(())
    }
}

/// Checks that a leader has appended the configuration entry `now` only after it committed the previous one,
/// `before` (dissertation §4.1).
///
/// Two changes in progress can have majorities that do not overlap. They lose data only if a partition also
/// separates those majorities at that moment, which random runs almost never produce. The rule is therefore
/// checked directly.
fn check_one_change_at_a_time(
    before: Option<LogId>,
    now: Option<LogId>,
    status: &Status,
) -> Result<(), String> {
    let (Some(before), Some(now)) = (before, now) else { return Ok(()) };
    let has_appended = status.role == Role::Leader && now != before && now.term == status.term;
    if has_appended && before.index > status.commit {
        return Err(format!(
            "membership changes: the leader appended {now:?} before it committed {before:?}"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::{Config, Entry, EntryKind, Member, Recovered, Stamp};
    use crate::time::Now;

    /// Creates a Raft core whose log holds the founding entry, followed by `entries`, each given as its term
    /// and data.
    fn core(id: u64, entries: &[(Term, &'static str)]) -> Raft {
        let member = |id: u64| {
            let member =
                Member { disk: DiskId(id.into()), peer_address: "p".into(), client_address: "c".into() };
            (NodeId(id), member)
        };
        let mut recovered = Recovered::formed(
            DiskId(u128::from(id)),
            &Configuration::of_voters((1..=3).map(member).collect()),
        );
        let more = entries.iter().zip(2..).map(|(&(term, data), index)| Entry {
            id: LogId::new(term, index),
            kind: EntryKind::Command,
            stamp: Stamp::default(),
            data: data.as_bytes().into(),
        });
        recovered.entries = recovered.entries.iter().cloned().chain(more).collect();
        recovered.vote.term = 9;
        Raft::new(Config::new(NodeId(id), 1), recovered, Now::default()).expect("a sound core")
    }

    /// A fake step for the checker: a Raft core, a status that the test may have edited, and a state digest.
    struct Shown(Raft, Status, u128);

    fn shown(id: u64, entries: &[(Term, &'static str)], edit: impl FnOnce(&mut Status)) -> Shown {
        let raft = core(id, entries);
        let mut status = raft.status();
        edit(&mut status);
        let digest = status.applied.into();
        Shown(raft, status, digest)
    }

    fn check(safety: &mut Safety, step: &Shown) -> Result<(), String> {
        let Shown(raft, status, digest) = step;
        safety.check(&Step { node: status.id, raft, status, digest: *digest, now: 0 })
    }

    /// Checks `steps` in order, and asserts that only the last step fails, with an error that starts with
    /// `invariant`.
    fn broken(invariant: &str, steps: impl IntoIterator<Item = Shown>) {
        let mut safety = Safety::default();
        let results: Vec<_> = steps.into_iter().map(|step| check(&mut safety, &step)).collect();
        let (last, earlier) = results.split_last().expect("at least one step");
        assert!(earlier.iter().all(Result::is_ok), "{earlier:?}");
        let error = last.as_ref().expect_err("the last step breaks an invariant");
        assert!(error.starts_with(invariant), "{error}");
    }

    /// Returns a step in which node 1 has committed entry 2 and dropped it from memory.
    fn shortened(entries: &[(Term, &'static str)]) -> Shown {
        let mut raft = core(1, entries);
        raft.shorten_log(2, 0);
        let status = Status { commit: 2, applied: 2, ..raft.status() };
        assert_eq!(status.first_index, 3);
        Shown(raft, status, 2)
    }

    /// Regression test for an entry that is larger than the limit of the in-memory log, and so is dropped as
    /// soon as it commits. Found by seed 758 of the ten-minute runs.
    #[test]
    fn safety_checks_cover_entries_evicted_from_memory_at_commit() {
        let has_it = |id| shown(id, &[(1, "a")], |_| ());
        for entries in [&[(1, "a")][..], &[(1, "a"), (1, "b")]] {
            let another = shown(3, &[(2, "c")], committed(2));
            broken("state machine safety", [has_it(1), has_it(2), shortened(entries), another]);
            broken("majority persistence", [has_it(1), shortened(entries)]);
            broken("log matching", [has_it(2), has_it(3), shortened(entries)]);
        }
    }

    fn leads(term: Term) -> impl Fn(&mut Status) {
        move |status| (status.role, status.term) = (Role::Leader, term)
    }

    fn committed(index: LogIndex) -> impl Fn(&mut Status) {
        move |status| status.commit = index
    }

    const LOG: [(Term, &str); 3] = [(1, "a"), (1, "b"), (2, "c")];

    #[test]
    fn checker_detects_two_leaders_in_one_term() {
        broken("election safety", [shown(1, &LOG, leads(9)), shown(2, &LOG, leads(9))]);
    }

    #[test]
    fn checker_detects_logs_that_violate_log_matching() {
        broken("log matching", [shown(1, &LOG, |_| ()), shown(2, &[(1, "a"), (1, "B")], |_| ())]);
        broken("log matching", [shown(1, &LOG, |_| ()), shown(2, &[(1, "a"), (1, "B"), (2, "c")], |_| ())]);
    }

    #[test]
    fn checker_detects_a_decreasing_commit_index() {
        broken(
            "monotony",
            [shown(1, &LOG, |_| ()), shown(2, &LOG, committed(3)), shown(2, &LOG, committed(2))],
        );
    }

    #[test]
    fn checker_detects_different_entries_committed_at_the_same_index() {
        let other = [(1, "a"), (3, "x"), (3, "y")];
        let steps = [
            shown(1, &LOG, |_| ()),
            shown(2, &LOG, |_| ()),
            shown(1, &LOG, committed(3)),
            shown(3, &other, committed(3)),
        ];
        broken("state machine safety", steps);
    }

    #[test]
    fn checker_detects_a_leader_that_lacks_a_committed_entry() {
        let by_2 = |status: &mut Status| {
            leads(2)(status);
            status.commit = 4;
        };
        let steps = [shown(2, &LOG, |_| ()), shown(1, &LOG, by_2), shown(3, &LOG[..2], leads(3))];
        broken("leader completeness", steps);
    }

    /// Figure 8 of the Raft paper: an entry of term 2 is on a majority, but the third node has a later last
    /// term and could be elected without that entry.
    #[test]
    fn checker_detects_a_commit_that_a_later_election_could_overwrite() {
        let steps = |third| {
            let first = [(1, "a"), (2, "b")];
            let commits = shown(1, &first, committed(3));
            [shown(1, &first, |_| ()), shown(2, &first, |_| ()), shown(3, third, |_| ()), commits]
        };
        broken("leader completeness", steps(&[(1, "a"), (3, "x")]));
        let mut safety = Safety::default();
        assert!(steps(&[(1, "a"), (1, "x")]).iter().all(|step| check(&mut safety, step).is_ok()));
    }

    #[test]
    fn checker_detects_log_truncation_without_a_conflicting_entry() {
        broken("log matching", [shown(1, &LOG, |_| ()), shown(1, &LOG[..2], |_| ())]);
        let mut safety = Safety::default();
        let contradicted = [shown(1, &LOG, |_| ()), shown(1, &[(1, "a"), (3, "x")], |_| ())];
        assert!(
            contradicted.iter().all(|step| check(&mut safety, step).is_ok()),
            "a later leader's is another"
        );
    }

    #[test]
    fn checker_detects_a_commit_that_is_on_a_minority_of_disks() {
        broken("majority", [shown(2, &LOG[..1], |_| ()), shown(1, &LOG, committed(4))]);
    }

    #[test]
    fn checker_detects_different_state_digests_at_the_same_index() {
        let mut odd = shown(2, &LOG, |_| ());
        odd.2 += 1;
        broken("state digest", [shown(1, &LOG, |_| ()), odd]);
    }

    #[test]
    fn checker_detects_entries_lost_in_a_restart_unless_the_disk_was_replaced() {
        let mut safety = Safety::default();
        let mut check = |entries, before: fn(&mut Safety, NodeId)| {
            before(&mut safety, NodeId(1));
            check(&mut safety, &shown(1, entries, |_| ()))
        };
        assert!(check(&LOG, |_, _| ()).is_ok());
        assert!(check(&LOG, Safety::process_ended).is_ok());
        assert!(check(&LOG[..2], Safety::process_ended).is_err());
        let replace = |safety: &mut Safety, node| {
            safety.process_ended(node);
            safety.disk_changed(node);
        };
        assert!(check(&LOG[..2], replace).is_ok());
    }

    /// Regression test: conflicting entries that a leader's snapshot replaced were treated as still present.
    /// Found by seed 284 of the planted-bug scenario in which nodes truncate their logs.
    #[test]
    fn snapshot_that_replaces_conflicting_entries_counts_as_log_truncation() {
        let mut safety = Safety::default();
        let from_snapshot = |status: &mut Status| {
            (status.first_index, status.last) = (5, LogId::new(2, 4));
            (status.commit, status.applied) = (4, 4);
        };
        let steps = [
            shown(3, &LOG, |_| {}),
            shown(1, &LOG, committed(4)),
            shown(2, &[(1, "a"), (1, "b"), (1, "x"), (1, "y")], |_| {}),
            shown(2, &LOG, from_snapshot),
        ];
        for step in &steps {
            check(&mut safety, step).expect("nothing is broken");
        }
        assert_eq!(safety.log(NodeId(2)).and_then(|log| log.cut), Some(4));
    }
}
