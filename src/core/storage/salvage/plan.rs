//! Joins the scans of several directories: chooses one history, and finds an intact copy of each entry.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::RangeInclusive;

use bytes::Bytes;

use super::ancestry::{Ancestry, Lineage, Span};
use super::records::records;
use super::{Directory, LogEnd};
use crate::raft::{Configuration, Entry, LogId, LogIndex, NodeId, is_majority};
use crate::storage::FileName;
use crate::storage::block::Owner;

/// The reason why some directories cannot be combined. A directory is named by its position in the input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mismatch {
    /// The two directories belong to different clusters.
    Clusters(usize, usize),
    /// The two directories have the same disk id. If both copies have been used, they can hold different
    /// entries with the same term and index.
    SameDisk(usize, usize),
    /// The directories prove two different committed histories, which differ at this index.
    Histories(LogIndex),
}

/// A state from which entries can be applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Base {
    /// The last entry that the state covers.
    pub last: LogId,
    /// The position of a directory, and the intact snapshot in it. `None` stands for the empty state.
    pub snapshot: Option<(usize, FileName)>,
    /// The last index up to which all following entries are available.
    pub reach: LogIndex,
}

/// Consecutive entries of the chosen history that are intact in one segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Run {
    /// The position of the directory that has the segment.
    pub directory: usize,
    /// The number of the segment.
    pub segment: u64,
    owner: Owner,
    span: Span,
}

impl Run {
    /// Returns the indexes of the run's entries.
    pub const fn indexes(&self) -> RangeInclusive<LogIndex> {
        self.span.first..=self.span.last
    }

    /// Returns the run's entries from the `bytes` of its segment, or `None` if they are not intact any more.
    pub fn entries(&self, bytes: &Bytes) -> Option<Vec<Entry>> {
        let (mut found, mut next) = (Vec::new(), LogId::new(self.span.term, self.span.first));
        for (_, entries) in records(self.owner, self.segment, bytes).filter_map(|it| it.ok()?.body) {
            for entry in entries.iter() {
                if entry.id == next {
                    found.push(entry.clone());
                    if next == self.span.end() {
                        return Some(found);
                    }
                    next.index += 1;
                }
            }
        }
        None
    }
}

/// The history that some directories hold together, and the parts of it that they lack.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The directories, in the order of the input.
    pub directories: Vec<Directory>,
    /// The last entry of the chosen history.
    pub last: LogId,
    /// The index up to which the chosen history is known to be committed.
    pub commit: LogIndex,
    /// The states from which to start, in ascending order. The first is the empty state.
    pub bases: Vec<Base>,
    /// The indexes after the last base for which no directory has an intact entry that is proven to belong to
    /// the history, in ascending order.
    pub missing: Vec<RangeInclusive<LogIndex>>,
    /// Whether a directory has lost the end of its log, and no other directory shows that the history really
    /// ends with `last`.
    pub is_end_lost: bool,
    /// Whether the directories prove that the history up to `last` is available, and contains every
    /// acknowledged write. The proof assumes that each log which looks complete is complete.
    pub is_proven: bool,
    is_confirmed: bool,
    runs: Vec<Run>,
    configurations: BTreeMap<LogIndex, Configuration>,
}

impl Plan {
    /// Chooses the history that `directories` hold together.
    ///
    /// # Errors
    ///
    /// The directories are not different disks of one cluster.
    pub fn new(mut directories: Vec<Directory>) -> Result<Self, Mismatch> {
        check_owners(&directories)?;
        let mut ancestry = Ancestry::default();
        directories.iter().for_each(|it| ancestry.absorb(&it.ancestry));
        if let Some(index) = ancestry.contradiction() {
            return Err(Mismatch::Histories(index));
        }
        let (committed, mut commit) = (ancestry.committed(), ancestry.committed().index);
        let promises: Vec<_> = directories.iter().flat_map(|it| it.promises.clone()).collect();
        for directory in &mut directories {
            commit = commit.max(directory.commit);
            for &(disk, held) in &promises {
                commit = commit.max(held);
                if disk == directory.owner.disk && held > directory.last.index {
                    directory.end = LogEnd::Lost;
                }
            }
        }

        let mut ends: Vec<_> = directories.iter().map(|it| it.last).filter(|it| *it > committed).collect();
        ends.sort_unstable_by(|a, b| b.cmp(a));
        let plan = |last, lineage: &Lineage| Self::ending_with(last, lineage, commit, &directories);
        let mut plans = ends.into_iter().filter_map(|last| Some(plan(last, &trace(&ancestry, last)?)));
        let shortest = || plan(committed, &ancestry.lineage(committed));
        let mut chosen = plans.next().unwrap_or_else(shortest);
        if !chosen.is_complete() {
            // The missing entries do not matter if a majority proves that they were never committed.
            chosen = plans.chain([shortest()]).find(|plan| plan.is_proven).unwrap_or(chosen);
        }
        // A commit index without a term does not show that the chosen entries are the committed ones.
        Ok(Self { directories, commit: committed.index, ..chosen })
    }

    /// Plans the history that ends with `last`, and that must reach at least the index `commit`. The caller
    /// fills in the fields `directories` and `commit`.
    fn ending_with(last: LogId, lineage: &Lineage, commit: LogIndex, directories: &[Directory]) -> Self {
        let runs = runs(lineage, directories);
        let bases = bases(&runs, directories.iter().enumerate());
        let (mut missing, mut covered) = (Vec::new(), bases.last().map_or(0, |base| base.last.index));
        for run in &runs {
            if run.span.first.saturating_sub(1) > covered {
                missing.push(covered + 1..=run.span.first - 1);
            }
            covered = covered.max(run.span.last);
        }
        if covered < last.index.max(commit) {
            missing.push(covered + 1..=last.index.max(commit));
        }
        let known = directories.iter().flat_map(|it| &it.configurations);
        let configurations: BTreeMap<_, _> =
            known.filter(|(id, _)| lineage.contains(**id)).map(|(id, it)| (id.index, it.clone())).collect();

        let wins_election = |configuration: &Configuration, without: Option<NodeId>| {
            let supports = |node: NodeId, it: &Directory| {
                it.owner.node == node
                    && Some(node) != without
                    && configuration.names(node, it.owner.disk)
                    && it.end == LogEnd::Intact
                    && it.last <= last
            };
            is_majority(configuration, |node| directories.iter().any(|it| supports(node, it)))
        };
        let members = configurations.values().next_back().filter(|_| missing.is_empty());
        let is_proven = members.is_some_and(|it| wins_election(it, None));
        let is_confirmed =
            members.is_some_and(|it| it.members.keys().all(|node| wins_election(it, Some(*node))));
        let is_end_lost = !is_proven
            && directories.iter().any(|it| it.end == LogEnd::Lost)
            && !directories.iter().any(|it| it.end != LogEnd::Lost && it.last == last);
        let directories = Vec::new();
        Self {
            directories,
            last,
            commit,
            bases,
            missing,
            is_end_lost,
            is_proven,
            is_confirmed,
            runs,
            configurations,
        }
    }

    /// Returns whether the plan [is proven](Self::is_proven) even without the word of any one directory. A disk that
    /// has zeroed the last page of its log leaves no trace, because that looks like a clean end.
    pub fn is_confirmed(&self) -> bool {
        self.is_confirmed
    }

    /// Returns whether nothing is known to be missing. Unless the plan [is proven](Self::is_proven) too, writes
    /// may have been acknowledged that none of the directories shows.
    pub fn is_complete(&self) -> bool {
        self.missing.is_empty() && !self.is_end_lost
    }

    /// Returns the highest index whose state can be rebuilt, or 0 if there is none.
    pub fn reach(&self) -> LogIndex {
        self.bases.last().map_or(0, |base| base.reach)
    }

    /// Returns the empty state and the snapshots of the directory at `position`, in ascending order. Each reaches as far
    /// as the entries of all directories.
    pub fn bases_of(&self, position: usize) -> Vec<Base> {
        bases(&self.runs, self.directories.iter().enumerate().filter(|it| it.0 == position))
    }

    /// Returns the runs that hold the entries after `base` up to its reach, in order.
    pub fn runs(&self, base: &Base) -> impl Iterator<Item = Run> {
        let (first, last) = (base.last.index.saturating_add(1), base.reach);
        self.runs.iter().filter_map(move |run| Some(Run { span: run.span.within(first, last)?, ..*run }))
    }

    /// Returns the runs of the log's last part that has no gap, whether or not a state leads to that part.
    pub fn last_runs(&self) -> &[Run] {
        let is_gap = |pair: &[Run]| pair[0].span.last + 1 != pair[1].span.first;
        &self.runs[self.runs.windows(2).rposition(is_gap).map_or(0, |at| at + 1)..]
    }

    /// Returns the cluster's members as of `index`, which must be within the reach of a base.
    pub fn configuration(&self, index: LogIndex) -> Option<&Configuration> {
        self.configurations.range(..=index).next_back().map(|(_, configuration)| configuration)
    }
}

fn check_owners(directories: &[Directory]) -> Result<(), Mismatch> {
    for (second, later) in directories.iter().enumerate() {
        for (first, earlier) in directories.iter().enumerate().take(second) {
            if earlier.owner.cluster != later.owner.cluster {
                return Err(Mismatch::Clusters(first, second));
            }
            if earlier.owner.disk == later.owner.disk {
                return Err(Mismatch::SameDisk(first, second));
            }
        }
    }
    Ok(())
}

/// Returns the usable part of the log that ends with `last`, or `None` if that log conflicts with a committed
/// entry. Even the log with the highest term can conflict (figure 8 of the Raft paper).
fn trace(ancestry: &Ancestry, last: LogId) -> Option<Lineage> {
    let (lineage, committed) = (ancestry.lineage(last), ancestry.committed());
    let own = lineage.up_to(committed.index);
    if own == committed {
        Some(lineage)
    } else if own.index == committed.index || last.index < committed.index {
        None
    } else {
        // Damage hides whether this log continues the committed entries, so its later entries count as missing.
        Some(ancestry.lineage(committed))
    }
}

/// Chooses one intact copy of each entry of `lineage` that has any, in ascending order.
fn runs(lineage: &Lineage, directories: &[Directory]) -> Vec<Run> {
    let mut copies = Vec::new();
    for (directory, found) in directories.iter().enumerate() {
        copies.extend(found.intact.iter().filter_map(|&(segment, span)| {
            Some(Run { directory, segment, owner: found.owner, span: lineage.common(span)? })
        }));
    }
    copies.sort_by_key(|run| (run.span.first, LogIndex::MAX - run.span.last));
    let mut covered: LogIndex = 0;
    let new_part = |run: Run| {
        let span = run.span.within(covered.checked_add(1)?, LogIndex::MAX)?;
        covered = span.last;
        Some(Run { span, ..run })
    };
    copies.into_iter().filter_map(new_part).collect()
}

/// Returns the empty state and the intact snapshots. Snapshots hold only committed entries, so each of them
/// belongs to the chosen history.
fn bases<'a>(runs: &[Run], directories: impl Iterator<Item = (usize, &'a Directory)>) -> Vec<Base> {
    let mut states = BTreeMap::from([(LogId::ZERO, None)]);
    for (directory, found) in directories {
        for &(file, last) in &found.snapshots {
            states.entry(last).or_insert(Some((directory, file)));
        }
    }
    let extend = |reach: LogIndex, run: &Run| match run.span.first.saturating_sub(1) <= reach {
        true => reach.max(run.span.last),
        false => reach,
    };
    let base =
        |(last, snapshot): (LogId, _)| Base { last, snapshot, reach: runs.iter().fold(last.index, extend) };
    states.into_iter().map(base).collect()
}
