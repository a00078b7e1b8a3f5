//! Makes runs until one fails, and confirms the failure.

use alloc::boxed::Box;
use alloc::rc::Rc;
use alloc::vec::Vec;
use core::cell::RefCell;
use core::ops::Range;

use xxhash_rust::xxh3::xxh3_64;

use super::build::{Build, State};
use super::chooser::Chooser;
use super::clock::Clock;
use super::failure::Failure;
use super::host;
use super::referee::{Doing, Referee};
use super::run::Run;
use super::script::Line;
use super::shrinker::shrink;
use super::solo::Solo;
use crate::node::testing::history::Records;
use crate::raft::NodeId;

/// How often a script is tried before it counts as passed. Two hash maps can have the same order by chance.
const REPEATS: usize = 16;

/// How often a shrunk script must fail in a row.
const CONFIRMATIONS: usize = 6;

/// The number of solo runs of a seed.
const SOLOS: u64 = 4;

/// One in this many inputs of a fuzzer runs on a cluster. A hash chooses them, because the fuzzer would otherwise keep
/// to those inputs, which cover more code.
const CLUSTER_SHARE: u64 = 64;

pub(super) type AtEnd = Box<dyn Fn(&dyn State, &Records<'_>, &RefCell<Clock>)>;

/// A scenario without its types.
pub(super) struct Search {
    pub(super) builds: Vec<Rc<Build>>,
    pub(super) at_end: Vec<AtEnd>,
}

impl Search {
    fn run(&self, is_slow: bool, next: &mut dyn FnMut(&Run) -> Option<Line>) -> Option<Failure> {
        let (referee, mut run) = (Rc::new(Referee::new(self.builds.clone(), is_slow)), None);
        let result = host::catch(&referee, || {
            let run = run.insert(Run::new(Rc::clone(&referee)));
            run.set_up(0);
            while let Some(line) = next(run) {
                run.make(line);
            }
            run.end();
            self.check_end(&referee, run.state(None).expect("the cluster is calm"), &run.cluster.records());
        });
        result.err().map(|panic| Failure::new(panic, &referee, run.as_ref()))
    }

    fn run_solo(&self, chooser: &mut Chooser<'_>) -> Option<Failure> {
        let (referee, mut lines) = (Rc::new(Referee::new(self.builds.clone(), false)), Vec::new());
        let result = host::catch(&referee, || {
            let mut solo = Solo::new(&referee);
            while let Some(line) = chooser.next_solo(&solo) {
                lines.push(line.clone());
                solo.make(&line);
            }
            let records =
                Records { log: solo.log.iter().collect(), calls: solo.calls.iter().collect(), now: 0 };
            self.check_end(&referee, solo.state(), &records);
        });
        let mut failure = Failure::new(result.err()?, &referee, None);
        failure.lines = lines;
        Some(failure)
    }

    fn check_end(&self, referee: &Referee, state: &dyn State, records: &Records<'_>) {
        referee.blame(Doing::AtEnd, || {
            self.at_end.iter().for_each(|check| check(state, records, &referee.clock))
        });
    }

    pub(super) fn run_lines(&self, lines: &[Line], is_slow: bool, repeats: usize) -> Option<Failure> {
        (0..if lines.contains(&Line::Sleep) { 1 } else { repeats }).find_map(|_| {
            let mut lines = lines.iter().cloned();
            self.run(is_slow, &mut |_| lines.next())
        })
    }

    pub(super) fn replay(&self, lines: &[Line]) -> Option<Failure> {
        self.run_lines(lines, true, REPEATS)
    }

    fn can_run_solo(&self) -> bool {
        matches!(&self.builds[..], [build] if build.storage.is_none())
    }

    pub(super) fn seeds(&self, seeds: Range<u64>) -> Option<Failure> {
        let solos = if self.can_run_solo() { SOLOS } else { 0 };
        let with_seed = |seed| {
            let found =
                (0..=solos).find_map(|number| self.explore(Chooser::of_seed(seed, number), number > 0));
            found.map(|it| it.found_by(seed))
        };
        let with_late_node = || {
            let (mut chooser, mut tail) = (Chooser::without_faults(), LATE_NODE.into_iter());
            let found = self.run(false, &mut |run| chooser.next(run).or_else(|| tail.next()))?;
            Some(self.shrink(found, chooser))
        };
        let with_stopwatch =
            |seed| Some(self.explore(Chooser::of_seed(seed, 0).with_stopwatch(), false)?.found_by(seed));
        // The runs with a stopwatch come last, because a user's test may expect the seed or the script of a failure.
        let found = seeds.clone().find_map(with_seed).or_else(with_late_node);
        found.or_else(|| seeds.filter(|it| it.is_multiple_of(2)).find_map(with_stopwatch))
    }

    pub(super) fn fuzz(&self, bytes: &[u8]) -> Option<Failure> {
        let (hash, chooser) = (xxh3_64(bytes), Chooser::of_bytes(bytes));
        let is_solo = self.can_run_solo() && !hash.is_multiple_of(CLUSTER_SHARE);
        let has_stopwatch = !is_solo && (hash / CLUSTER_SHARE).is_multiple_of(2);
        self.explore(if has_stopwatch { chooser.with_stopwatch() } else { chooser }, is_solo)
    }

    fn explore(&self, mut chooser: Chooser<'_>, is_solo: bool) -> Option<Failure> {
        let found =
            if is_solo { self.run_solo(&mut chooser) } else { self.run(false, &mut |run| chooser.next(run)) };
        Some(self.shrink(found?, chooser))
    }

    fn shrink(&self, mut found: Failure, chooser: Chooser<'_>) -> Failure {
        if found.is_in_generator {
            return found;
        }
        // A clock of seconds may have ticked between two nodes by chance. The second attempt makes sure that it does.
        for tail in [&[][..], &LATE_NODE] {
            let is_kept = |it: &&Line| tail.is_empty() || !matches!(it, Line::Fault(_)) && !tail.contains(it);
            let lines: Vec<_> = found.lines.iter().filter(is_kept).chain(tail).cloned().collect();
            // A slow run would give the clock more chances before the sleep.
            let Some(first) = self.run_lines(&lines, !lines.contains(&Line::Sleep), REPEATS) else {
                continue;
            };
            found = shrink(self, first, chooser.commands.clone());
            let repeat = |_, _| self.replay(&found.lines).filter(|it| it.is_like(&found));
            if found.lines.contains(&Line::Sleep) {
                return found;
            } else if let Some(confirmed) = (0..CONFIRMATIONS).try_fold(found.clone(), repeat) {
                return confirmed;
            }
        }
        found.is_elusive = true;
        found
    }
}

/// Lets a node apply the log a real second after the others, which exposes a state that reads a clock of seconds.
pub(super) const LATE_NODE: [Line; 2] = [Line::Sleep, Line::Add(NodeId(9))];
