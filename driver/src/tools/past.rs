//! Point-in-time recovery: rebuilds an earlier state of a stopped node. Loads a snapshot from the node's data
//! directory or its retained history, and replays the following log entries up to the requested index or time.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use quorate::internal::HistoryReader;
use quorate::internal::Replay;
use quorate::raft::{Entry, LogIndex};
use quorate::replica::StateMachine;
use quorate::storage::{FileName, Identity};
use quorate_files::internal::recovery::{Until, backup_file};

use quorate_files::internal::history;

pub(crate) struct Past {
    identity: Identity,
    /// The snapshot files, keyed by the last index that each covers. Index 0 stands for the initial empty
    /// state, which has no file.
    snapshots: BTreeMap<LogIndex, Option<PathBuf>>,
    /// The log segment files by number. Each has the number of the first record that belongs to a later
    /// segment, at which reading this segment stops.
    segments: BTreeMap<u64, (PathBuf, u64)>,
    /// The ranges of log indexes whose state can be rebuilt, in ascending order. Each range begins at a
    /// snapshot.
    pub(crate) reach: Vec<RangeInclusive<LogIndex>>,
}

impl Past {
    /// Lists the snapshots and log segments in `directory` and its history folder, and computes `reach` by
    /// following the consecutive log entries after each snapshot.
    pub(crate) fn read(directory: &Path, identity: Identity) -> io::Result<Self> {
        let mut past =
            Self { identity, snapshots: [(0, None)].into(), segments: BTreeMap::new(), reach: Vec::new() };
        for (name, path, _) in
            history::files(&directory.join(history::FOLDER)).chain(history::files(directory))
        {
            match name {
                FileName::Snapshot { index, .. } => drop(past.snapshots.insert(index, Some(path))),
                FileName::Segment(number) => drop(past.segments.insert(number, (path, 0))),
                _ => {}
            }
        }
        let mut lowest = u64::MAX;
        for (number, (path, end)) in past.segments.iter_mut().rev() {
            let mut head = Vec::new();
            File::open(path)?.take(HistoryReader::HEAD as u64).read_to_end(&mut head)?;
            *end = lowest;
            lowest = HistoryReader::new(identity).first_record(*number, &head).unwrap_or(lowest).min(lowest);
        }

        let mut ends: BTreeMap<_, _> = past.snapshots.keys().map(|index| (*index, *index)).collect();
        past.each_entry(|entry| {
            let end = ends.range_mut(..entry.id.index).next_back().map(|(_, end)| end);
            end.filter(|end| **end + 1 == entry.id.index).into_iter().for_each(|end| *end += 1);
            Ok(true)
        })?;
        for (start, end) in ends.into_iter().filter(|(_, end)| *end > 0) {
            let joined = past.reach.pop_if(|last| *last.end() == start);
            past.reach.push(joined.map_or(start, |it| *it.start())..=end);
        }
        Ok(past)
    }

    /// Rebuilds the state at `until`. Returns `None` if the remaining snapshots and log entries do not cover
    /// that point.
    pub(crate) fn at<S: StateMachine>(&self, until: Until) -> io::Result<Option<Replay<S>>> {
        for &base in self.snapshots.keys().rev().filter(|index| until.admits(**index, 0)) {
            let mut replay = self.load::<S>(base)?;
            if !until.admits(base, replay.unix_ms(replay.stamp())) {
                continue;
            }
            let mut has_next = false;
            self.each_entry(|entry| {
                let (index, applied) = (entry.id.index, replay.applied().index);
                if index != applied + 1 {
                    return Ok(index <= applied);
                }
                has_next = !until.admits(index, replay.unix_ms(entry.stamp));
                if !has_next {
                    replay.apply(&entry.into()).map_err(|fault| io::Error::other(fault.to_string()))?;
                }
                Ok(!has_next)
            })?;
            let last = replay.applied().index;
            let is_reached = match until {
                // The cluster's first entry has no timestamp, so a state that contains only that entry matches
                // no time.
                Until::Time(_) if replay.stamp().unix_ms == 0 => false,
                Until::Time(time) => {
                    has_next
                        || time == replay.unix_ms(replay.stamp())
                        || self.reach.last().is_some_and(|it| *it.end() == last)
                }
                _ => until == Until::Index(last),
            };
            return Ok((is_reached && last > 0).then_some(replay));
        }
        Ok(None)
    }

    /// Loads the snapshot whose last index is `index`, or the empty state for index 0.
    fn load<S: StateMachine>(&self, index: LogIndex) -> io::Result<Replay<S>> {
        let Some(Some(path)) = self.snapshots.get(&index) else {
            return Replay::new(None, None).map_err(io::Error::other);
        };
        let unusable = |why: &dyn std::fmt::Display| {
            io::Error::other(format!("{} {why}; or move it away", path.display()))
        };
        let (meta, restored) =
            backup_file::restore::<S>(&mut File::open(path)?).map_err(|why| unusable(&why))?;
        if (Some(meta.cluster), meta.point.last.index) != (self.identity.cluster, index) {
            return Err(unusable(&"is not this node's snapshot of that name: put that one back"));
        }
        Ok(restored.into())
    }

    /// Calls `visit` for each log entry in order, until `visit` returns `false`.
    fn each_entry(&self, mut visit: impl FnMut(Entry) -> io::Result<bool>) -> io::Result<()> {
        let mut reader = HistoryReader::new(self.identity);
        let mut show = |all: Vec<Entry>| {
            all.into_iter().map(&mut visit).find(|it| !matches!(it, Ok(true))).unwrap_or(Ok(true))
        };
        for (number, (path, end)) in &self.segments {
            if !show(reader.read(*number, &fs::read(path)?.into(), *end))? {
                return Ok(());
            }
        }
        show(reader.finish()).map(drop)
    }
}
