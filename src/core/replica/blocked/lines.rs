//! Blocked commands, by what they wait for and in order of arrival.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;

use crate::replica::Tag;

/// About what a command or a topic takes besides its bytes, and what a place in a line takes.
const OVERHEAD: usize = 256;
const PLACE: usize = 64;

/// When a command began to wait, by this node's clock, and its tag. The time may precede this process.
type Rank = (i64, Tag);

/// All commands that wait for a topic share its name.
type Topic = Arc<[u8]>;

#[derive(Debug)]
struct LineEntry<T> {
    command: T,
    since: i64,
    /// Its topics, each with its line there.
    topics: Vec<(Topic, u64)>,
    bytes: usize,
}

/// The next command to try.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Turn {
    pub(super) tag: Tag,
    /// The line that it heads. `None` for its first try.
    pub(super) line: Option<u64>,
}

/// Commands wait in *lines*, of which a topic may have several. If the first of a line is not ready, the topic has
/// nothing for the others. So a change costs one try for each line, however many commands wait.
#[derive(Debug)]
pub(super) struct Lines<T> {
    places: BTreeMap<Tag, LineEntry<T>>,
    topics: BTreeMap<Topic, BTreeSet<(u64, Rank)>>,
    /// The topics that have changed, each with its first line that was not tried since.
    changed: BTreeMap<Topic, u64>,
    /// The commands that were not tried yet.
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

    /// Whether there may be a [`Turn`].
    pub(super) fn has_turns(&self) -> bool {
        !self.changed.is_empty() || !self.untried.is_empty()
    }

    pub(super) fn get(&self, tag: Tag) -> Option<&T> {
        self.places.get(&tag).map(|place| &place.command)
    }

    /// Adds a command of `len` bytes. Returns `false` if it takes more than `room`.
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

    /// Gives the lines of a topic a turn. `None` stands for all topics.
    pub(super) fn change(&mut self, topic: Option<&[u8]>) {
        match topic {
            Some(topic) => {
                self.changed.extend(self.topics.get_key_value(topic).map(|(it, _)| (it.clone(), 0)))
            }
            None => self.changed = self.topics.keys().map(|topic| (topic.clone(), 0)).collect(),
        }
    }

    /// The same turn is returned until its command is removed, or [passes](Self::pass). Those that wait come before
    /// those that have just arrived.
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

    /// The command of the last turn is not ready.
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

    /// The tags that get a turn, if only those in `ready` are served.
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
    fn a_change_costs_one_try_for_each_line_and_the_oldest_comes_first() {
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
    fn memory_is_bounded() {
        let mut lines = Lines::default();
        let added = [1, 2, 3].map(|tag| lines.add((0, tag), (), 3_000, Vec::new(), 9_000 - lines.bytes));
        assert_eq!(added, [true, true, false]);
    }
}
