//! The wait queues of blocked commands, which determine the command that is checked next.
//!
//! A command waits for one or more *topics* (keys). Each topic has one or more wait queues, called *lines*,
//! which are sorted by how long their commands have waited. A *turn* is one check of whether a command is
//! ready.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;

use crate::replica::Tag;

/// The approximate memory overhead, in bytes, of one blocked command or one topic. `PLACE` is the overhead of
/// each position that a command has in a wait queue.
const OVERHEAD: usize = 256;
const PLACE: usize = 64;

/// The sort key of a blocked command: the time at which it began to wait, on this node's monotonic clock, and
/// then its tag. The time is signed because the wait may have begun before this process started.
type Rank = (i64, Tag);

/// The name of something that commands wait for, such as a key. All commands that wait for a topic share one
/// allocation of its name.
type Topic = Arc<[u8]>;

#[derive(Debug)]
struct LineEntry<T> {
    command: T,
    since: i64,
    /// The topics that the command waits for, each with the id of the command's wait queue for that topic.
    topics: Vec<(Topic, u64)>,
    bytes: usize,
}

/// The next blocked command to check for readiness.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Turn {
    pub(super) tag: Tag,
    /// The id of the wait queue in which the command is first. `None` if the command has just arrived and this
    /// is its first check.
    pub(super) line: Option<u64>,
}

/// Blocked commands, indexed by the topics (keys) that they wait for.
///
/// A topic can have several wait queues, called *lines*. All commands in a line need the same thing, so if the
/// first is not ready, the others are not checked. A change to a topic therefore costs one failed check per
/// line, however many commands are waiting.
#[derive(Debug)]
pub(super) struct Lines<T> {
    places: BTreeMap<Tag, LineEntry<T>>,
    topics: BTreeMap<Topic, BTreeSet<(u64, Rank)>>,
    /// The topics that have changed, each with the lowest id of a wait queue that has not been checked since
    /// the change.
    changed: BTreeMap<Topic, u64>,
    /// The tags of newly arrived commands that have not had their first check.
    untried: VecDeque<Tag>,
    pub(super) bytes: usize,
}

impl<T> Default for Lines<T> {
    fn default() -> Self {
        let (places, topics, changed, untried) = Default::default();
        Self { places, topics, changed, untried, bytes: 0 }
    }
}

impl<T> Lines<T> {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    pub(super) fn topics(&self) -> usize {
        self.topics.len()
    }

    pub(super) fn len(&self) -> usize {
        self.places.len()
    }

    /// Returns whether any command may be due for a readiness check ([`Turn`]).
    pub(super) fn has_turns(&self) -> bool {
        !self.changed.is_empty() || !self.untried.is_empty()
    }

    pub(super) fn get(&self, tag: Tag) -> Option<&T> {
        self.places.get(&tag).map(|place| &place.command)
    }

    /// Adds a command of `len` bytes to the wait queue of each of its `topics`, and schedules its first check.
    /// Returns `false` without adding it if it would need more than `room` bytes of memory, or if its tag is in
    /// use.
    pub(super) fn add(
        &mut self,
        (since, tag): Rank,
        command: T,
        len: usize,
        topics: Vec<(Bytes, u64)>,
        room: usize,
    ) -> bool {
        let bytes = len + OVERHEAD + topics.len() * PLACE;
        let of_topics: usize = topics.iter().map(|(topic, _)| topic.len() + OVERHEAD).sum();
        if bytes + of_topics > room || self.places.contains_key(&tag) {
            return false;
        }
        self.bytes += bytes;
        let join = |(name, line): &(Bytes, u64)| {
            let entry = self.topics.entry(name[..].into());
            let topic = entry.key().clone();
            let lines = entry.or_insert_with(|| {
                self.bytes += name.len() + OVERHEAD;
                BTreeSet::new()
            });
            lines.insert((*line, (since, tag)));
            (topic, *line)
        };
        let topics = topics.iter().map(join).collect();
        self.places.insert(tag, LineEntry { command, since, topics, bytes });
        self.untried.push_back(tag);
        true
    }

    pub(super) fn remove(&mut self, tag: Tag) -> Option<T> {
        let LineEntry { command, since, topics, bytes } = self.places.remove(&tag)?;
        self.bytes -= bytes;
        for (topic, line) in topics {
            if let Some(lines) = self.topics.get_mut(&topic)
                && lines.remove(&(line, (since, tag)))
                && lines.is_empty()
            {
                self.topics.remove(&topic);
                self.bytes -= topic.len() + OVERHEAD;
            }
        }
        if self.is_empty() {
            self.take_all().for_each(drop);
        }
        Some(command)
    }

    pub(super) fn take_all(&mut self) -> impl Iterator<Item = Tag> + use<T> {
        mem::take(self).places.into_keys()
    }

    /// Marks `topic` as changed, so that all its wait queues are checked again. `None` marks all topics.
    pub(super) fn change(&mut self, topic: Option<&[u8]>) {
        match topic {
            Some(topic) => {
                self.changed.extend(self.topics.get_key_value(topic).map(|(it, _)| (it.clone(), 0)))
            }
            None => self.changed = self.topics.keys().map(|topic| (topic.clone(), 0)).collect(),
        }
    }

    /// Returns the next command to check. Commands that wait for a changed topic come before those that have
    /// just arrived, so that a newcomer cannot take their data.
    ///
    /// Repeated calls return the same command until the caller removes it or calls [`pass`](Self::pass).
    pub(super) fn turn(&mut self) -> Option<Turn> {
        while let Some((topic, from)) = self.changed.first_key_value() {
            let first = self.topics.get(topic).and_then(|lines| lines.range((*from, (i64::MIN, 0))..).next());
            if let Some(&(line, (_, tag))) = first {
                return Some(Turn { tag, line: Some(line) });
            }
            self.changed.pop_first();
        }
        while let Some(&tag) = self.untried.front() {
            if self.places.contains_key(&tag) {
                return Some(Turn { tag, line: None });
            }
            self.untried.pop_front();
        }
        None
    }

    /// Records that the command of `turn`, the most recent turn, is not ready. The rest of its wait queue is
    /// skipped.
    pub(super) fn pass(&mut self, turn: &Turn) {
        match (turn.line.map(|line| line.checked_add(1)), self.changed.first_entry()) {
            (Some(Some(next)), Some(mut topic)) => _ = topic.insert(next),
            (Some(_), _) => _ = self.changed.pop_first(),
            (None, _) => _ = self.untried.pop_front(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(lines: &mut Lines<()>, rank: Rank, topics: &[(&'static str, u64)]) {
        assert!(lines.add(
            rank,
            (),
            1,
            topics.iter().map(|&(topic, line)| (topic.into(), line)).collect(),
            9_000
        ));
    }

    /// Checks all due commands, treating only the tags in `ready` as ready. Returns the tags in the order in
    /// which they were checked.
    fn turns(lines: &mut Lines<()>, ready: &[Tag]) -> Vec<Tag> {
        let next = || {
            let turn = lines.turn()?;
            if ready.contains(&turn.tag) {
                lines.remove(turn.tag)?
            } else {
                lines.pass(&turn)
            }
            Some(turn.tag)
        };
        core::iter::from_fn(next).collect()
    }

    #[test]
    fn blocked_commands_are_woken_oldest_first_when_their_key_changes() {
        let mut lines = Lines::default();
        add(&mut lines, (5, 1), &[("a", 0), ("b", 0), ("a", 0)]);
        add(&mut lines, (5, 2), &[("a", 0)]);
        add(&mut lines, (-1, 3), &[("a", 0)]);
        add(&mut lines, (6, 4), &[("a", u64::MAX)]);
        assert_eq!(turns(&mut lines, &[]), [1, 2, 3, 4]);
        add(&mut lines, (7, 5), &[("a", 0)]);
        ["a", "c"].iter().for_each(|topic| lines.change(Some(topic.as_bytes())));
        assert_eq!(turns(&mut lines, &[3]), [3, 1, 4, 5]);
        lines.change(None);
        assert_eq!(turns(&mut lines, &[1, 2, 4, 5]), [1, 2, 5, 4]);
        assert!(lines.is_empty() && lines.topics.is_empty() && !lines.has_turns() && lines.bytes == 0);
    }

    #[test]
    fn blocked_command_is_rejected_when_the_memory_budget_is_used_up() {
        let mut lines = Lines::default();
        let added = [1, 2, 3].map(|tag| lines.add((0, tag), (), 3_000, Vec::new(), 9_000 - lines.bytes));
        assert_eq!(added, [true, true, false]);
    }

    #[test]
    fn command_counts_its_length_and_its_topics_against_the_budget() {
        let needed = (5 + OVERHEAD + PLACE) + ("key".len() + OVERHEAD);
        let mut lines = Lines::default();
        let added = [needed - 1, needed].map(|room| lines.add((0, 1), (), 5, vec![("key".into(), 0)], room));
        assert_eq!((added, lines.bytes), ([false, true], needed));
    }

    #[test]
    fn no_check_stays_due_once_the_last_command_has_left() {
        let mut lines = Lines::default();
        add(&mut lines, (0, 1), &[("a", 0)]);
        lines.change(None);
        lines.remove(1);
        assert!(!lines.has_turns());
    }
}
