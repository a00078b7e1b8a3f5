//! Collects what is proven about the order of entries, and traces the log that ends with a given entry.
//!
//! All entries that a cluster has ever created form a tree, in which a log is the path from the root to its
//! last entry. An *ancestor* of an entry is any earlier entry on that path. Three rules establish ancestors:
//!
//! 1. One leader has created all entries of a term, at consecutive indexes. If entries 5 and 9 have term 2,
//!    the log of entry 9 has term 2 at every index from 5 to 9.
//! 2. If two entries were in one node's log at the same time, the earlier is an ancestor of the later.
//! 3. Of two committed entries, the earlier is an ancestor of the later. The same holds for two ancestors of
//!    one entry.
//!
//! By rule 1, two numbers describe a term, so the memory does not grow with the number of entries.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use crate::raft::{LogId, LogIndex, Term};

/// The consecutive entries from `first` to `last`, which all have the same term.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) term: Term,
    pub(super) first: LogIndex,
    pub(super) last: LogIndex,
}

impl Span {
    /// Returns the span that consists of the entry `id`.
    pub(super) fn of(id: LogId) -> Self {
        Self { term: id.term, first: id.index, last: id.index }
    }

    /// Returns the id of the last entry.
    pub(super) fn end(self) -> LogId {
        LogId::new(self.term, self.last)
    }

    /// Returns the part of the span from index `first` to index `last`, or `None` if that part is empty.
    pub(super) fn within(self, first: LogIndex, last: LogIndex) -> Option<Self> {
        let (first, last) = (self.first.max(first), self.last.min(last));
        (first <= last).then_some(Self { first, last, ..self })
    }
}

/// The known terms of one log, in ascending order. At an index between two spans, the term is unknown.
#[derive(Debug, Clone, Default)]
pub(super) struct Lineage(pub(super) Vec<Span>);

impl Lineage {
    /// Returns the last entry with a known term at or before `index`, or `LogId::ZERO` if there is none.
    pub(super) fn up_to(&self, index: LogIndex) -> LogId {
        self.0.iter().rev().find_map(|span| span.within(0, index)).map_or(LogId::ZERO, Span::end)
    }

    /// Returns whether the log is known to contain the entry `id`.
    pub(super) fn contains(&self, id: LogId) -> bool {
        self.up_to(id.index) == id
    }

    /// Returns the entries of `span` that the log is known to contain.
    pub(super) fn common(&self, span: Span) -> Option<Span> {
        let own = self.0.get(self.0.binary_search_by_key(&span.term, |own| own.term).ok()?)?;
        span.within(own.first, own.last)
    }

    /// Removes the entries after `index`.
    pub(super) fn truncate(&mut self, index: LogIndex) {
        self.0.truncate(self.0.partition_point(|span| span.first <= index));
        if let Some(span) = self.0.last_mut() {
            span.last = span.last.min(index);
        }
    }
}

/// What is known about the entries of one term.
#[derive(Debug, Clone, Copy)]
struct Branch {
    /// The lowest index that is known to have an entry of this term.
    first: LogIndex,
    /// The latest known ancestor of an earlier term, or `LogId::ZERO`.
    ancestor: LogId,
}

/// The known part of the tree of entries.
#[derive(Debug, Clone, Default)]
pub(super) struct Ancestry {
    terms: BTreeMap<Term, Branch>,
    committed: LogId,
    /// An entry that was reported to precede an entry of an earlier term, which Raft rules out.
    misplaced: Option<LogId>,
}

impl Ancestry {
    /// Notes that the entry `id` exists, and that `ancestor` is its ancestor. `ancestor` must have been noted
    /// before, or be `LogId::ZERO`.
    pub(super) fn note(&mut self, id: LogId, mut ancestor: LogId) {
        let branch = self.terms.entry(id.term).or_insert(Branch { first: id.index, ancestor: LogId::ZERO });
        branch.first = branch.first.min(id.index);
        let mut term = id.term;
        // A term keeps only its latest ancestor. The other ancestor is passed down to that entry's term, so
        // that no knowledge is lost (rule 3).
        while ancestor.index > 0
            && ancestor.term < term
            && let Some(branch) = self.terms.get_mut(&term)
        {
            let earlier = ancestor.min(branch.ancestor);
            branch.ancestor = ancestor.max(branch.ancestor);
            (ancestor, term) = (earlier, branch.ancestor.term);
        }
        if ancestor.term > term {
            self.misplaced = Some(ancestor);
        }
    }

    /// Notes that the entry `id` is committed.
    pub(super) fn commit(&mut self, id: LogId) {
        if id.index > 0 {
            self.note(id, LogId::ZERO);
            self.note(id.max(self.committed), id.min(self.committed));
            self.committed = id.max(self.committed);
        }
    }

    /// Returns the latest entry that is known to be committed.
    pub(super) fn committed(&self) -> LogId {
        self.committed
    }

    /// Adds everything that `other` knows.
    pub(super) fn absorb(&mut self, other: &Self) {
        for (term, branch) in &other.terms {
            self.note(LogId::new(*term, branch.first), branch.ancestor);
        }
        self.commit(other.committed);
        self.misplaced = self.misplaced.or(other.misplaced);
    }

    /// Returns an index at which the noted facts contradict each other. One Raft cluster cannot produce such
    /// facts, but a cluster that was continued twice from copies of its directories can.
    pub(super) fn contradiction(&self) -> Option<LogIndex> {
        let overlap = self.terms.values().find(|branch| branch.ancestor.index >= branch.first);
        overlap.map(|branch| branch.first).or(self.misplaced.map(|id| id.index))
    }

    /// Returns the known terms of the log that ends with the entry `last`.
    pub(super) fn lineage(&self, mut last: LogId) -> Lineage {
        let mut spans = Vec::new();
        while last.index > 0
            && let Some(branch) = self.terms.get(&last.term)
        {
            spans.push(Span { term: last.term, first: branch.first, last: last.index });
            last = branch.ancestor;
        }
        spans.reverse();
        Lineage(spans)
    }
}
