//! The ledger: a global record of every log entry that any node has ever held, and of which entries are
//! committed. The checkers compare each node's log with it to verify Raft's log invariants.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use smallvec::SmallVec;
use xxhash_rust::xxh3::Xxh3;

use crate::raft::{
    Configuration, Entry, EntryKind, LogId, LogIndex, NodeId, Raft, Recovered, Role, Stamp, Status, Term,
    Version, offset_set_by,
};
use crate::sim_parts::met;
use crate::time::Micros;

/// A cumulative hash of a log entry and all entries before it. Two logs with the same hash at an index are
/// identical up to that index.
type Chain = u64;

/// A committed log entry, in the form that the history checkers read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committed {
    /// The entry's term and index.
    pub id: LogId,
    /// The entry's timestamps.
    pub stamp: Stamp,
    /// The data of a command entry. `None` for Raft's internal entries, such as no-ops and configurations.
    pub command: Option<bytes::Bytes>,
    /// The simulated time at which a node first reported the entry as committed.
    pub at: Micros,
    /// The new cluster version, if this is an upgrade entry.
    pub raises_to: Option<Version>,
    chain: Chain,
}

/// Everything that the checker has seen of the logs of all nodes, across restarts.
#[derive(Debug, Default)]
pub struct Ledger {
    /// For each log index, starting at 1: the term and cumulative hash of every entry that was seen at that
    /// index.
    seen: Vec<SmallVec<[(Term, Chain); 1]>>,
    committed: Vec<Committed>,
    /// The entries that were seen but are not committed yet, keyed by index and term.
    uncommitted: BTreeMap<(LogIndex, Term), Entry>,
    configurations: BTreeMap<LogId, Configuration>,
    /// The index and value of each committed entry that sets the offset of Unix time from log time.
    pub offsets: Vec<(LogIndex, i64)>,
    /// The highest index that the leader of each term has committed, in ascending order of term.
    by_term: Vec<(Term, LogIndex)>,
    /// The entries that each node has on trial, if it led in its last step. Those that it has inherited have earlier terms.
    on_trial: BTreeMap<NodeId, Vec<LogId>>,
}

/// The checker's view of one node's log, as of the last inspection.
#[derive(Debug, Default)]
pub struct Log {
    /// The term and index of the last entry. [`LogId::ZERO`] until the log is first inspected after a restart.
    pub last: LogId,
    /// The term of each entry, starting at index 1. For a compacted entry, this is the term that was seen
    /// before the compaction, or 0.
    terms: Vec<Term>,
    /// The index from which the node truncated its log, if the last inspection found that known entries were
    /// replaced.
    pub cut: Option<LogIndex>,
}

fn place(index: LogIndex) -> Option<usize> {
    usize::try_from(index.checked_sub(1)?).ok()
}

fn link(before: Chain, entry: &Entry) -> Chain {
    let mut hash = Xxh3::new();
    hash.update(&before.to_le_bytes());
    hash.update(&entry.id.term.to_le_bytes());
    hash.update(&entry.stamp.unix_ms.to_le_bytes());
    hash.update(&entry.stamp.cluster_ms.to_le_bytes());
    hash.update(&[entry.kind as u8]);
    hash.update(&entry.data);
    hash.digest()
}

impl Log {
    /// Returns the log's cumulative hash at `index`, or `None` if no inspection has seen that entry.
    pub fn chain(&self, ledger: &Ledger, index: LogIndex) -> Option<Chain> {
        let term = *self.terms.get(place(index)?)?;
        ledger.chain(LogId::new(term, index))
    }

    /// Returns the term and index of the entry at `index`, or `LogId::ZERO` if the index is outside the log.
    pub fn position(&self, index: LogIndex) -> LogId {
        let term = place(index).and_then(|place| self.terms.get(place)).copied();
        term.map_or(LogId::ZERO, |term| LogId::new(term, index))
    }
}

impl Ledger {
    /// Returns all committed entries, starting at index 1.
    pub fn committed(&self) -> &[Committed] {
        &self.committed
    }

    /// Returns the index of the last committed entry.
    pub fn last_committed(&self) -> LogIndex {
        self.committed.len() as LogIndex
    }

    fn chain(&self, id: LogId) -> Option<Chain> {
        self.seen.get(place(id.index)?)?.iter().find(|(term, _)| *term == id.term).map(|&(_, chain)| chain)
    }

    fn committed_at(&self, index: LogIndex) -> Option<&Committed> {
        self.committed.get(place(index)?)
    }

    /// Returns whether a different entry is committed at the index of `held`. Term 0 stands for a compacted
    /// entry of unknown term, and never conflicts.
    fn contradicts(&self, held: LogId) -> bool {
        held.term != 0 && self.committed_at(held.index).is_some_and(|committed| committed.id != held)
    }

    /// Records the entries that are new in a node's log, and checks Log Matching (§5.3): entries with the same
    /// index and term are identical on all nodes, and so are all entries before them.
    pub fn look(&mut self, log: &mut Log, raft: &Raft, first: LogIndex, last: LogId) -> Result<(), String> {
        log.cut = None;
        if log.last == last {
            return Ok(());
        }
        let is_known = |entry: &Entry| log.position(entry.id.index) == entry.id;
        let new = raft.entries(first, last.index).rev().take_while(|entry| !is_known(entry)).count() as u64;
        let from = last.index + 1 - new;
        if new == 0 && last.index < log.last.index && log.position(last.index) == last {
            return Err(format!("log matching: what follows {last:?} is gone, and nothing contradicts it"));
        }
        let before = from - 1;
        // A snapshot from the leader may replace entries that conflict with it, which counts as a truncation.
        let covered = if before < first { before.min(log.last.index) } else { 0 };
        let contradicted =
            (1..=covered).rev().take_while(|&index| self.contradicts(log.position(index))).count();
        log.cut = match contradicted as u64 {
            0 => (from <= log.last.index).then_some(from),
            contradicted => Some(covered + 1 - contradicted),
        };
        let mut chain = if before >= first {
            log.chain(self, before)
        } else {
            // The preceding entry is compacted and therefore committed, so its hash comes from the committed
            // log.
            self.committed_at(before).map(|committed| committed.chain)
        };
        if before == 0 {
            chain = Some(0);
        }
        let Some(mut chain) = chain else {
            return Err(format!("log matching: the log begins after {before}, which was never committed"));
        };
        log.terms.resize(before as usize, 0);
        if before < first
            && let (Some(term), Some(committed)) = (log.terms.last_mut(), self.committed_at(before))
        {
            *term = committed.id.term;
        }
        for entry in raft.entries(from, last.index) {
            chain = link(chain, entry);
            self.enter(entry, chain)?;
            log.terms.push(entry.id.term);
        }
        log.last = last;
        Ok(())
    }

    fn enter(&mut self, entry: &Entry, chain: Chain) -> Result<(), String> {
        let place = place(entry.id.index).unwrap_or(0);
        if self.seen.len() <= place {
            self.seen.resize(place + 1, SmallVec::new());
        }
        let known = self.chain(entry.id);
        if known.is_some_and(|known| known != chain) {
            return Err(format!("log matching: two logs hold {:?} and differ there or before", entry.id));
        }
        if known.is_none() {
            self.seen[place].push((entry.id.term, chain));
            self.uncommitted.insert((entry.id.index, entry.id.term), entry.clone());
            if entry.kind == EntryKind::Configuration
                && let Ok(configuration) = Configuration::from_cbor(&entry.data)
            {
                self.configurations.insert(entry.id, configuration);
            }
        }
        Ok(())
    }

    /// Checks that a node uses the last configuration in its log, whether it is committed or not (dissertation
    /// §4.1). Returns the id of that configuration's entry.
    pub fn configured(&self, log: &Log, raft: &Raft, first: LogIndex) -> Result<Option<LogId>, String> {
        let is_in = |id: &LogId| {
            let committed = || self.committed_at(id.index).is_some_and(|committed| committed.id == *id);
            id.index <= log.last.index
                && if id.index < first { committed() } else { log.position(id.index) == *id }
        };
        let last = self.configurations.iter().filter(|(id, _)| is_in(id)).max_by_key(|(id, _)| id.index);
        match last {
            Some((id, configuration)) if configuration != raft.configuration() => Err(format!(
                "configuration agreement: the log says {configuration:?} at {id:?}, the node otherwise"
            )),
            last => Ok(last.map(|(id, _)| *id)),
        }
    }

    /// Returns the configuration that the entry `id` contains.
    pub fn configuration(&self, id: LogId) -> Option<&Configuration> {
        self.configurations.get(&id)
    }

    /// Returns the names of the rare events to count when a node switches from the configuration entry `before`
    /// to `now`: a rolled-back change, or a leader that enters or leaves a joint configuration.
    pub fn switched(
        &self,
        before: Option<LogId>,
        now: Option<LogId>,
        cut: Option<LogIndex>,
        status: &Status,
    ) -> Vec<&'static str> {
        let mut seldom = Vec::new();
        if before == now {
            return seldom;
        }
        if before.is_some_and(|before| cut.is_some_and(|cut| before.index >= cut)) {
            seldom.push(met::CHANGE_CUT);
        }
        let is_joint = |id: LogId| self.configuration(id).is_some_and(Configuration::is_joint);
        if let Some(now) = now.filter(|now| status.role == Role::Leader && now.term == status.term) {
            match before {
                Some(before) if is_joint(before) && before.term < now.term => seldom.push(met::JOINT_LEFT),
                _ if is_joint(now) => seldom.push(met::JOINT),
                _ => {}
            }
        }
        seldom
    }

    /// Returns the names of the rare events to count when `node` starts with the configuration entry `now`: a
    /// start in a joint configuration, or as a learner.
    pub(super) fn begun_in(&self, now: Option<LogId>, node: NodeId) -> Vec<&'static str> {
        let Some(configuration) = now.and_then(|now| self.configuration(now)) else { return Vec::new() };
        let mut seldom = Vec::new();
        if configuration.is_joint() {
            seldom.push(met::JOINT_START);
        }
        if configuration.members.contains_key(&node) && !configuration.is_voter(node) {
            seldom.push(met::LEARNER_START);
        }
        seldom
    }

    /// Returns the configurations of all entries after `index` that were seen in any node's log.
    pub(super) fn configurations_after(&self, index: LogIndex) -> impl Iterator<Item = &Configuration> {
        self.configurations
            .iter()
            .filter(move |(id, _)| id.index > index)
            .map(|(_, configuration)| configuration)
    }

    /// Records as committed the entries that a node committed, applied and dropped from memory within a single
    /// step. The node's in-memory log lacks them, so they are taken from the previous inspection. They must
    /// still be in the log on the node's disk, or within a checkpoint that ends at an entry of that inspection.
    pub(super) fn commit_dropped(&mut self, log: &Log, status: &Status, now: Micros) {
        let dropped = status.first_index.saturating_sub(1).min(status.applied).min(status.persisted);
        let is_own = |last: LogId| last.index <= log.last.index && log.position(last.index) == last;
        for index in self.last_committed() + 1..=dropped.min(status.commit) {
            let is_in_log = status.snapshot.is_none_or(|it| it.last.index < index || is_own(it.last));
            let entry = self.uncommitted.get(&(index, log.position(index).term)).filter(|_| is_in_log);
            let (Some(entry), Some(chain)) = (entry.cloned(), log.chain(self, index)) else { return };
            self.push_committed(&entry, chain, now);
        }
    }

    /// Records as committed the entries with which the database of a restarted leader begins. They have passed their trials
    /// in a job, and the process has ended before it heard of that. The leader must have put them on trial in its last step.
    pub(super) fn commit_tried(
        &mut self,
        node: NodeId,
        raft: &Raft,
        status: &Status,
        is_new: bool,
        now: Micros,
    ) {
        let has_tried = |ids: &Vec<LogId>| is_new && ids.last().is_some_and(|it| status.applied <= it.index);
        if let Some(ids) = self.on_trial.remove(&node).filter(has_tried) {
            for index in self.last_committed() + 1..=status.applied {
                let Some(&id) = ids.iter().find(|it| it.index == index) else { break };
                let entry = self.uncommitted.get(&(index, id.term)).cloned();
                let (Some(entry), Some(chain)) = (entry, self.chain(id)) else { break };
                self.push_committed(&entry, chain, now);
            }
        }
        if raft.is_on_trial(raft.agreed()) {
            let first = status.first_index.max(status.commit + 1);
            self.on_trial.insert(node, raft.entries(first, raft.agreed()).map(|it| it.id).collect());
        }
    }

    /// Records the entries that a node has newly committed, and checks State Machine Safety (§5.4.3): no two
    /// nodes ever commit different entries at the same index.
    pub fn commit(&mut self, log: &Log, raft: &Raft, commit: LogIndex, now: Micros) -> Result<(), String> {
        for index in self.last_committed() + 1..=commit {
            let entry = raft.entries(index, index).next();
            let (Some(entry), Some(chain)) = (entry, log.chain(self, index)) else {
                return Err(format!("commitment: {index} is committed and in no log"));
            };
            self.push_committed(entry, chain, now);
        }
        let (Some(committed), Some(chain)) = (self.committed_at(commit), log.chain(self, commit)) else {
            return Ok(());
        };
        if committed.chain != chain {
            let (ours, theirs) = (log.position(commit), committed.id);
            return Err(format!(
                "state machine safety: {ours:?} is committed here, and {theirs:?} elsewhere, or what is before them differs"
            ));
        }
        Ok(())
    }

    fn push_committed(&mut self, entry: &Entry, chain: Chain, now: Micros) {
        while let Some(decided) = self.uncommitted.first_entry().filter(|it| it.key().0 <= entry.id.index) {
            decided.remove();
        }
        let command = (entry.kind == EntryKind::Command).then(|| entry.data.clone());
        let offset = offset_set_by(entry, !self.offsets.is_empty());
        self.offsets.extend(offset.map(|offset| (entry.id.index, offset)));
        let raises_to = (entry.kind == EntryKind::Version).then(|| Version::from_cbor(&entry.data)).flatten();
        self.committed.push(Committed {
            id: entry.id,
            stamp: entry.stamp,
            command,
            at: now,
            raises_to,
            chain,
        });
    }

    /// Resets the ledger for a restored cluster: discards everything after the index `kept`, and appends
    /// `entries` as committed. `members` becomes the only known configuration.
    pub fn refound(
        &mut self,
        kept: LogIndex,
        entries: &[Entry],
        members: (LogId, Configuration),
        now: Micros,
    ) {
        self.committed.truncate(kept as usize);
        self.uncommitted.clear();
        self.offsets.retain(|(index, _)| *index <= kept);
        for entry in entries {
            self.push_committed(entry, link(self.committed.last().map_or(0, |last| last.chain), entry), now);
        }
        self.seen = self.committed.iter().map(|entry| [(entry.id.term, entry.chain)].into()).collect();
        self.configurations = [members].into();
        self.by_term.clear();
        self.on_trial.clear();
    }

    /// Records that the leader of `term` has reported the commit index `commit`.
    pub(super) fn committed_by(&mut self, term: Term, commit: LogIndex) {
        match self.by_term.last_mut() {
            Some((last, index)) if *last >= term => *index = commit.max(*index),
            _ => self.by_term.push((term, commit)),
        }
    }

    /// Checks Leader Completeness (§5.4): the log of the new leader of `term` contains every entry that was
    /// committed in earlier terms.
    pub fn complete(&self, log: &Log, term: Term, first: LogIndex) -> Result<(), String> {
        let before = self.by_term.iter().rev().find(|(earlier, _)| *earlier < term);
        let Some(&(earlier, index)) = before else { return Ok(()) };
        let expected = self.committed_at(index).map(|committed| committed.chain);
        let is_there = index < first || log.chain(self, index) == expected;
        if is_there {
            return Ok(());
        }
        Err(format!(
            "leader completeness: the leader of term {term} lacks {index}, which was committed in term {earlier}"
        ))
    }

    /// Returns the first index at which `log` lacks the committed entry. `first` is the first index that the
    /// log still holds.
    pub fn lacks(&self, log: &Log, first: LogIndex) -> LogIndex {
        let has = |index: &LogIndex| self.has_committed(log, *index);
        (first..=self.last_committed()).take_while(has).count() as u64 + first
    }

    /// Returns whether `log` contains the committed entry at `index`.
    pub(super) fn has_committed(&self, log: &Log, index: LogIndex) -> bool {
        self.committed_at(index).is_some_and(|committed| log.chain(self, index) == Some(committed.chain))
    }

    /// Returns whether the state recovered from a disk contains the committed entry at `index`.
    pub fn keeps_committed(&self, disk: &Recovered, index: LogIndex) -> bool {
        self.committed_at(index).is_some_and(|committed| self.holds(disk, index, committed.chain))
    }

    /// Returns whether the state recovered from a disk has the entry with the cumulative hash `chain` at
    /// `index`, or a snapshot that covers `index`.
    pub fn holds(&self, disk: &Recovered, index: LogIndex, chain: Chain) -> bool {
        if disk.snapshot.as_ref().is_some_and(|snapshot| index <= snapshot.id.last.index) {
            return true;
        }
        let found = disk.entries.iter().find(|entry| entry.id.index == index);
        found.is_some_and(|entry| self.chain(entry.id) == Some(chain))
    }
}
