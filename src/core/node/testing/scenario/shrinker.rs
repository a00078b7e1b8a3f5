//! Shrinks a failed run.
//!
//! The shrinker deletes ever shorter stretches of moves, and then replaces moves and commands by simpler ones, for as
//! long as the run fails in the same way. It takes commands only from the user's own supplies, because any other value
//! could break a precondition and show a bug that does not exist.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;

use super::build::Supply;
use super::chooser::SKIPS;
use super::failure::Failure;
use super::host::{self, Progress};
use super::long::kind_of;
use super::script::Line;
use super::search::{LATE_NODE, Search};
use super::solo::RELOAD;
use crate::raft::NodeId;

/// The number of moves that the shrinker may make in all of its runs together. A solo move is much cheaper.
const EFFORT: usize = 60_000;
const SOLO_EFFORT: usize = 400_000;

/// What a run costs beyond its moves, and what a real second costs, in moves.
const RUN_COST: usize = 20;
const SLEEP_COST: usize = 2_500;

/// The length of a script up to which its moves are deleted only by their places.
const FEW_MOVES: usize = 64;

/// The number of simpler commands that are tried in the place of each command.
const SUBSTITUTES: usize = 12;

/// Where a run is made.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    Solo,
    Cluster,
}

/// `commands` has the commands of the run, each arbitrary command with the bytes from which it was made.
pub(super) fn shrink(
    search: &Search,
    stage: Stage,
    best: Failure,
    commands: BTreeMap<Bytes, Vec<u8>>,
    progress: &Progress,
) -> Failure {
    let effort = if stage == Stage::Solo { SOLO_EFFORT } else { EFFORT };
    let mut shrinker = Shrinker { search, stage, progress, best, passed: Vec::new(), commands, effort };
    while shrinker.delete() | shrinker.simplify_moves() | shrinker.simplify_commands() {}
    // Even if the effort is used up, the restarts of a long run may have become needless.
    if stage == Stage::Solo && shrinker.effort == 0 {
        shrinker.effort = 1;
        shrinker.attempt_with(|_, line| line.without_faults());
    }
    shrinker.best
}

struct Shrinker<'a> {
    search: &'a Search,
    stage: Stage,
    progress: &'a Progress,
    best: Failure,
    /// The last attempt that has not failed. Among equal moves, it does not matter which are deleted.
    passed: Vec<Line>,
    commands: BTreeMap<Bytes, Vec<u8>>,
    effort: usize,
}

/// Each method returns whether it has found a simpler run.
impl Shrinker<'_> {
    fn attempt(&mut self, lines: &[Line]) -> bool {
        let is_random = self.best.check() == "determinism";
        let sleeps = lines.contains(&Line::Sleep);
        // Without its sleep, such a run could fail only by chance.
        if self.effort == 0 || lines == self.best.lines || sleeps != self.best.lines.contains(&Line::Sleep) {
            return false;
        }
        if !is_random && !lines.is_empty() && lines == self.passed {
            return false;
        }
        self.progress
            .show(format_args!("a failure is being shrunk, and has {} moves", self.best.lines.len()));
        let repeats = if is_random { 3 } else { 1 };
        self.effort =
            self.effort.saturating_sub(if sleeps { SLEEP_COST } else { repeats * (RUN_COST + lines.len()) });
        let found = match self.stage {
            Stage::Solo => self.search.run_lines_solo(lines, repeats),
            Stage::Cluster => self.search.run_lines(lines, is_random && !sleeps, repeats),
        };
        let is_same = |it: &Failure| it.is_like(&self.best) && it.lines.contains(&Line::Sleep) == sleeps;
        let Some(found) = found.filter(is_same) else {
            self.passed = lines.into();
            return false;
        };
        self.best = found;
        true
    }

    fn attempt_with(&mut self, change: impl Fn(usize, &Line) -> Option<Line>) -> bool {
        let lines = self.best.lines.iter().enumerate().filter_map(|(at, it)| change(at, it));
        self.effort > 0 && self.attempt(&lines.collect::<Vec<_>>())
    }

    fn delete(&mut self) -> bool {
        let before = self.best.lines.len();
        // Most bugs of a state need no fault, and without faults the moves hardly depend on each other.
        self.attempt_with(|_, line| line.without_faults());
        if self.best.lines.len() > FEW_MOVES {
            self.delete_kinds();
        }
        let mut len = self.best.lines.len();
        while len > 0 {
            len = if len > 4 { len / 2 } else { len - 1 };
            let (mut from, count) = (0, len.max(1));
            while from < self.best.lines.len() {
                let keeps = |at, line: &Line| !(from..from + count).contains(&at) || LATE_NODE.contains(line);
                if !self.attempt_with(|at, line| keeps(at, line).then(|| line.clone())) {
                    from += if count > 3 { count } else { 1 };
                }
            }
            len *= usize::from(len > 1);
        }
        self.best.lines.len() < before
    }

    /// Deletes all commands of one kind at once. If a counter needs 256 commands, any stretch has one of them.
    fn delete_kinds(&mut self) {
        let kinds: BTreeMap<_, _> =
            self.best.lines.iter().filter_map(Line::command).map(|it| (it.clone(), kind_of(it))).collect();
        for deleted in kinds.values().collect::<BTreeSet<_>>().into_iter().take(FEW_MOVES) {
            self.attempt_with(|_, line| {
                line.command().is_none_or(|it| kinds[it] != *deleted).then(|| line.clone())
            });
        }
        self.attempt_with(|_, line| (line.command().is_some() || *line == RELOAD).then(|| line.clone()));
    }

    fn simplify_moves(&mut self) -> bool {
        let mut is_simpler = false;
        for place in 0..self.best.lines.len() {
            let simpler: Vec<_> = match self.best.lines.get(place) {
                Some(Line::Write(NodeId(1), _)) => continue,
                Some(Line::Write(node, command) | Line::Send(node, command)) => {
                    [NodeId(1), *node].map(|node| Line::Write(node, command.clone())).into()
                }
                Some(Line::Skip(time)) => SKIPS.into_iter().filter(|it| it < time).map(Line::Skip).collect(),
                _ => continue,
            };
            is_simpler |= simpler
                .iter()
                .any(|new| self.attempt_with(|at, old| Some(if at == place { new } else { old }.clone())));
        }
        is_simpler
    }

    fn simplify_commands(&mut self) -> bool {
        let mut is_simpler = false;
        for place in 0..if self.best.lines.contains(&Line::Sleep) { 0 } else { self.best.lines.len() } {
            let line = self.best.lines.get(place).filter(|_| self.effort > 0);
            let Some(old) = line.and_then(Line::command).cloned() else { continue };
            // Commands that share a key stay related only if all of them change in the same way.
            for edit in edits(self.commands[&old].len()) {
                is_simpler |= self.edit(None, &edit) || self.edit(Some(place), &edit);
            }
            let Some(old) = self.best.lines.get(place).and_then(Line::command).cloned() else { continue };
            let mut others: Vec<_> = self.listed().filter(|it| size(it) < size(&old)).cloned().collect();
            others.sort_by(|one, other| size(one).cmp(&size(other)));
            is_simpler |= others.into_iter().take(SUBSTITUTES).any(|new| {
                self.commands.entry(new.clone()).or_default();
                self.substitute(&[(old.clone(), new)].into())
            });
        }
        is_simpler
    }

    fn supplies(&self) -> impl Iterator<Item = &Supply> {
        self.search.builds.iter().flat_map(|it| &it.supplies)
    }

    fn listed(&self) -> impl Iterator<Item = &Bytes> {
        self.supplies().filter_map(|it| if let Supply::List(list) = it { Some(list) } else { None }).flatten()
    }

    /// Zeroes a `stretch` of the bytes from which the arbitrary command at `place` was made, or those of all commands.
    fn edit(&mut self, place: Option<usize>, stretch: &Range<usize>) -> bool {
        // In a long script, making the commands again costs as much as a run.
        self.effort = self.effort.saturating_sub(self.best.lines.len().saturating_sub(FEW_MOVES));
        let lines = self.best.lines.iter().enumerate().filter(|(at, _)| place.is_none_or(|it| it == *at));
        let edited = lines.filter_map(|(_, line)| {
            let old = line.command()?;
            let mut entropy = self.commands[old].clone();
            let make = self.supplies().find_map(|it| match it {
                Supply::Arbitrary(make) if host::quietly(|| make(&entropy))?.as_ref() == Some(old) => {
                    Some(make)
                }
                _ => None,
            })?;
            entropy.iter_mut().take(stretch.end).skip(stretch.start).for_each(|it| *it = 0);
            let new = host::quietly(|| make(&entropy))?.filter(|new| size(new) < size(old))?;
            Some(((old.clone(), new.clone()), (new, entropy)))
        });
        let (substitutes, made): (BTreeMap<_, _>, Vec<_>) = edited.unzip();
        self.commands.extend(made);
        self.substitute(&substitutes)
    }

    fn substitute(&mut self, substitutes: &BTreeMap<Bytes, Bytes>) -> bool {
        self.attempt_with(|_, line| {
            let mut line = line.clone();
            if let Line::Write(_, command) | Line::Send(_, command) = &mut line {
                *command = substitutes.get(command).unwrap_or(command).clone();
            }
            Some(line)
        })
    }
}

/// Orders commands by simplicity. CBOR gives small numbers and short strings the smaller encodings.
fn size(command: &Bytes) -> (usize, &Bytes) {
    (command.len(), command)
}

/// Returns the stretches of `len` bytes to zero, the long ones first.
fn edits(len: usize) -> impl Iterator<Item = Range<usize>> {
    let tails = (0..len).step_by(4).map(move |from| from..len);
    tails.chain((0..len).rev().map(|at| at..at + 1))
}
