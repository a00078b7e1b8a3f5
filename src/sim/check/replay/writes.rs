//! Matches each write in the log to the operation of the history that requested it.
//!
//! A *named* operation has a session and a sequence number, and belongs to the entry with the same session and
//! number. Unnamed operations are matched by their bytes. If several requests are identical, the entry is
//! matched to the request that must be placed first. Among the requests that may be placed and whose reply
//! matches, that is the request that returned first. A request of unknown outcome is chosen only if no answered
//! request qualifies.
//!
//! This greedy choice is never worse than another. Suppose that some correct placement matches this entry to B,
//! while A, which returned before B and may be placed here too, comes later. Exchange A and B. A may be placed
//! here. Whatever was requested after A returned came after A's old position, so it also comes after this
//! earlier position. Whatever was requested after B returned was also requested after A returned, so it comes
//! after A's old position, which B takes.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_128;

use super::super::history::{End, HistoryOf, OpId, Operation};
use super::super::model::Model;
use crate::raft::LogIndex;
use crate::replica::{Request, SessionId};

/// A 128-bit hash of a write's bytes in the log.
pub(super) type Print = u128;

/// An index of a history's writes: by session and sequence number if they are known, and otherwise by the hash
/// of the bytes.
#[derive(Debug, Default)]
pub(super) struct Writes {
    named: Vec<((SessionId, u64), OpId)>,
    /// The writes without a session and sequence number, sorted by hash and then by request order.
    unnamed: Vec<(Print, OpId)>,
    /// The groups of identical writes that the replay has encountered in the log and that still have unmatched
    /// members, keyed by hash.
    groups: BTreeMap<Print, Group>,
}

/// A group of identical writes without a session, which have not been matched to log entries yet.
#[derive(Debug)]
pub(super) struct Group {
    /// The start of the range `next..end` of `Writes::unnamed` that holds the group's writes that are not yet
    /// eligible for placement.
    next: usize,
    end: usize,
    /// The answered writes that are eligible for placement. `unknown` and `not_done` hold the eligible writes
    /// with those outcomes.
    pub(super) answered: Vec<OpId>,
    pub(super) unknown: Vec<OpId>,
    pub(super) not_done: Vec<OpId>,
}

/// Returns the hash of a command's bytes in the log.
pub(super) fn print(command: &[u8]) -> Print {
    xxh3_128(command)
}

/// Returns what identifies a write in the log: its session and sequence number, if any, and the hash of its
/// bytes. Returns `None` if the operation is not a write.
pub(super) fn identity<M: Model>(
    operation: &Operation<M::Op, M::Reply>,
) -> Option<(Option<(SessionId, u64)>, Print)> {
    match M::request(&operation.op)? {
        Request::Write(command) => Some((operation.name, print(&command))),
        Request::Once { session, seq, command, .. } => {
            Some((operation.name.or(Some((session, seq))), print(&command)))
        }
        _ => None,
    }
}

impl Writes {
    /// Adds the write `operation` to the index.
    pub(super) fn add<M: Model>(&mut self, id: OpId, operation: &Operation<M::Op, M::Reply>) {
        match identity::<M>(operation) {
            Some((Some(name), _)) => self.named.push((name, id)),
            Some((None, print)) => self.unnamed.push((print, id)),
            None => {}
        }
    }

    /// Sorts the index. Call this after the last `add` and before any lookup.
    pub(super) fn seal(&mut self) {
        self.named.sort_unstable();
        self.unnamed.sort_unstable();
    }

    /// Returns the first operation that was sent with the session and sequence number in `name`.
    pub(super) fn named(&self, name: (SessionId, u64)) -> Option<OpId> {
        let at = self.named.partition_point(|&(other, _)| other < name);
        self.named.get(at).filter(|&&(other, _)| other == name).map(|&(_, id)| id)
    }

    /// Returns the first unnamed write whose bytes have the hash `print`. All such writes are the same command,
    /// so any of them can be run on the model.
    pub(super) fn like(&self, print: Print) -> Option<OpId> {
        let at = self.unnamed.partition_point(|&(other, _)| other < print);
        self.unnamed.get(at).filter(|&&(other, _)| other == print).map(|&(_, id)| id)
    }

    /// Returns whether at most one unnamed write has the hash `print`.
    pub(super) fn is_only(&self, print: Print) -> bool {
        let at = self.unnamed.partition_point(|&(other, _)| other < print);
        self.unnamed.get(at + 1).is_none_or(|&(other, _)| other != print)
    }

    /// Returns the group of unmatched writes with the hash `print`. First moves the writes for which
    /// `may_be_placed` has become true into the group's lists, according to their outcomes.
    pub(super) fn group<M: Model>(
        &mut self,
        print: Print,
        history: &HistoryOf<M>,
        placed: &[Option<LogIndex>],
        may_be_placed: impl Fn(OpId) -> bool,
    ) -> &mut Group {
        let unnamed = &self.unnamed;
        let group = self.groups.entry(print).or_insert_with(|| Group::of(print, unnamed));
        while group.next < group.end {
            let id = unnamed[group.next].1;
            if !may_be_placed(id) {
                break;
            }
            group.next += 1;
            if placed[id].is_some() {
                continue;
            }
            match history.operations()[id].end {
                End::Replied { .. } => group.answered.push(id),
                End::Unknown => group.unknown.push(id),
                End::NotDone => group.not_done.push(id),
            }
        }
        group
    }

    /// Returns the next write with the hash `print` that is not yet eligible for placement.
    pub(super) fn next_of(&self, print: Print) -> Option<OpId> {
        let group = self.groups.get(&print)?;
        (group.next < group.end).then(|| self.unnamed[group.next].1)
    }

    /// Drops the group with the hash `print` if all its writes are matched. Most groups have a single write, so
    /// this keeps the map small.
    pub(super) fn tidy(&mut self, print: Print) {
        if self.groups.get(&print).is_some_and(Group::is_used_up) {
            self.groups.remove(&print);
        }
    }
}

impl Group {
    fn of(print: Print, unnamed: &[(Print, OpId)]) -> Self {
        let next = unnamed.partition_point(|&(other, _)| other < print);
        let end = next + unnamed[next..].partition_point(|&(other, _)| other == print);
        Self { next, end, answered: Vec::new(), unknown: Vec::new(), not_done: Vec::new() }
    }

    fn is_used_up(&self) -> bool {
        let Self { next, end, answered, unknown, not_done } = self;
        next == end && answered.is_empty() && unknown.is_empty() && not_done.is_empty()
    }
}
