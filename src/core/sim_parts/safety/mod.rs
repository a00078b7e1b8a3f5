//! Checks Raft's safety invariants after every step of every node: at most one leader per term, Log Matching,
//! Leader Completeness, one membership change at a time, durability of committed entries, and equal state at
//! equal applied indexes.
//!
//! `ledger.rs` records every log entry that any node has held, and `majority.rs` computes quorums.

pub mod ledger;
pub mod majority;
#[cfg(test)]
mod tests;

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use self::ledger::{Committed, Ledger, Log};
use self::majority::{short_half, short_of_all};
use crate::raft::{Configuration, DiskId, Entry, LogId, LogIndex, NodeId, Raft, Role, Status, Term};
use crate::time::Micros;

/// The number of most recent applied indexes for which state digests are kept for comparison.
const DIGESTS: usize = 1 << 16;

/// The index of the first log entry, which holds the cluster's initial configuration.
const FOUNDING: LogIndex = 1;

/// The root causes of a loss of acknowledged data. Every such loss begins with one of these safety violations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Breach {
    /// Two nodes were leaders in this term.
    TwoLeaders(Term),
    /// A leader's log lacks committed entries from this index on.
    Lacks(LogIndex),
}

/// The state of the safety checker: what it has seen in earlier steps, against which it checks later steps.
#[derive(Debug, Default)]
pub struct Safety {
    /// The first root cause of data loss that was detected, if any.
    pub breach: Option<Breach>,
    pub ledger: Ledger,
    /// The leader of each term, as its node id and the number of its process (which changes with each restart).
    leaders: BTreeMap<Term, (NodeId, u64)>,
    digests: BTreeMap<LogIndex, (u128, NodeId)>,
    known: BTreeMap<NodeId, Known>,
    disks: BTreeMap<DiskId, Held>,
    /// The names of rare events that were observed and have not been added to the cluster's counters yet.
    pub seldom: Vec<&'static str>,
    /// The number of times that the state digests of two nodes were compared at the same applied index.
    pub compared: u64,
    /// The highest commit index that any node has reported.
    committed: LogIndex,
    /// The configuration that is in effect at the index `committed`.
    configuration: Option<Configuration>,
}

/// The last observed state of one node.
#[derive(Debug, Default)]
pub struct Known {
    /// The last term that the node's current process reported.
    term: Term,
    commit: LogIndex,
    applied: LogIndex,
    digest: u128,
    pub log: Log,
    /// The id of the log entry with the node's current configuration.
    configuration: Option<LogId>,
    /// The id of the node's disk, as last reported by this process or an earlier process.
    disk: Option<DiskId>,
    /// Whether the node's current process has been checked at least once.
    pub seen: bool,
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
pub struct Step<'a> {
    /// The number of the machine, which need not be the id of its node.
    pub node: NodeId,
    pub raft: &'a Raft,
    pub status: &'a Status,
    /// The digest of the node's state machine.
    pub digest: u128,
    pub now: Micros,
}

impl Safety {
    /// Resets what is known about `node` when its process ends. State that was only in memory, such as the
    /// commit index, may be lower after the restart.
    pub fn process_ended(&mut self, node: NodeId) {
        let known = self.known.entry(node).or_default();
        *known = Known { disk: known.disk, lives: known.lives + 1, ..Known::default() };
    }

    /// Records that the disk of `node` was replaced or rolled back, so that the disk is not expected to hold
    /// its earlier entries.
    pub fn disk_changed(&mut self, node: NodeId) {
        if let Some(disk) = self.known.get(&node).and_then(|known| known.disk) {
            self.disks.entry(disk).or_default().set_back = true;
        }
    }

    /// Resets the checker for a new cluster that was restored from the state at `last`. Keeps the committed
    /// entries and the digests from before the entries in `uncommitted`, because the restored state must equal
    /// the state of the old nodes.
    pub fn refound(&mut self, last: LogId, uncommitted: &[Entry], members: Configuration, now: Micros) {
        let Self { mut ledger, mut digests, .. } = core::mem::take(self);
        let kept = last.index - uncommitted.len() as LogIndex;
        digests.retain(|index, _| *index <= kept);
        ledger.refound(kept, uncommitted, (last, members.clone()), now);
        *self =
            Self { ledger, digests, committed: last.index, configuration: Some(members), ..Self::default() };
    }

    /// Returns whether the current process of `node` has not been checked yet.
    pub fn is_new(&self, node: NodeId) -> bool {
        self.known.get(&node).is_none_or(|known| !known.seen)
    }

    /// Returns all committed entries in log order.
    pub fn committed(&self) -> &[Committed] {
        self.ledger.committed()
    }

    /// Returns the checker's view of the log of the current process of `node`.
    pub fn log(&self, node: NodeId) -> Option<&Log> {
        self.known.get(&node).map(|known| &known.log)
    }

    /// Checks a node's state after a step against everything that was seen before, and records it for later
    /// checks.
    pub fn check(&mut self, step: &Step<'_>) -> Result<(), String> {
        let Step { node, raft, status, digest, now } = *step;
        let known = self.known.entry(node).or_default();
        known.goes_on(status)?;
        known.disk = Some(raft.disk());
        let held = self.disks.entry(raft.disk()).or_default();
        held.goes_on(status.persisted, known.seen)?;
        let has_grown = known.log.last != status.last;
        self.ledger.commit_tried(node, raft, status, !known.seen, now);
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
                let voter = self.known.values().find(|voter| voter.seen && voter.disk == Some(disk));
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
    pub fn disk(&self, node: NodeId) -> Option<DiskId> {
        self.known.get(&node)?.disk
    }

    /// Records that a copy of `disk` participates in the cluster. The copy and the original may hold different
    /// entries, so the disk is treated as rolled back.
    pub fn is_copied(&mut self, disk: DiskId) {
        self.disks.entry(disk).or_default().set_back = true;
    }

    /// Returns whether a node has reported that the log on `disk` is durable up to `index`.
    pub fn says_it_has(&self, disk: DiskId, index: LogIndex) -> bool {
        self.disks.get(&disk).is_some_and(|held| held.persisted >= index)
    }

    /// Returns whether `disk` may have been rolled back, so that it may lack entries that were reported as
    /// durable.
    pub fn was_set_back(&self, disk: DiskId) -> bool {
        self.disks.get(&disk).is_some_and(|held| held.set_back)
    }

    /// Returns the latest committed configuration, or `None` before the first commit.
    pub fn configuration(&self) -> Option<&Configuration> {
        self.configuration.as_ref()
    }

    /// Returns the committed configuration, and all later configurations that were in some node's log.
    pub fn configurations(&self) -> impl Iterator<Item = &Configuration> {
        self.configuration.iter().chain(self.ledger.configurations_after(self.committed))
    }

    /// Returns the highest commit index that any node has reported.
    pub fn last_committed(&self) -> LogIndex {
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
