//! Makes runs until one fails, and confirms the failure.

use alloc::boxed::Box;
use alloc::rc::Rc;
use alloc::vec::Vec;
use core::cell::{LazyCell, RefCell};
use core::ops::Range;

use xxhash_rust::xxh3::xxh3_64;

use super::build::{Build, State};
use super::chooser::Chooser;
use super::clock::Clock;
use super::failure::Failure;
use super::host::{self, Progress};
use super::long;
use super::referee::{Depth, Doing, Referee};
use super::run::Run;
use super::script::Line;
use super::shrinker::{Stage, shrink};
use super::solo::{self, Solo};
use crate::node::testing::fuzz::{CLUSTER_INPUT, lengthen};
use crate::node::testing::history::Records;
use crate::raft::NodeId;

/// How often a script is tried before it counts as passed. Two hash maps can have the same order by chance.
const REPEATS: usize = 16;

/// How often a shrunk script must fail in a row.
const CONFIRMATIONS: usize = 6;

/// The longest solo script whose every move gets all checks, when it runs solo and when it runs on a cluster. In a
/// longer script, only the last moves get them, because the failure is there.
const THOROUGH_SOLO: usize = 12;
const THOROUGH_ON_CLUSTER: usize = 64;
const LAST_MOVES_ON_CLUSTER: usize = 4;

/// The longest script of a user whose every repetition gets all checks. A longer script gets them once.
const THOROUGH_IN_SCRIPT: usize = 512;

/// The number of short solo runs of a seed.
const SOLOS: u64 = 4;

/// One in this many inputs of a fuzzer runs on a cluster. A hash chooses them, because the fuzzer would otherwise keep
/// to those inputs, which cover more code.
const CLUSTER_SHARE: u64 = 32;

/// The bytes to which the input of a solo run is lengthened.
const SOLO_INPUT: usize = 32;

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

    /// `next` returns each move, and whether it gets all checks.
    fn run_solo(&self, next: &mut dyn FnMut(&Solo) -> Option<(Line, bool)>) -> Option<Failure> {
        let (referee, mut lines) = (Rc::new(Referee::new(self.builds.clone(), false)), Vec::new());
        let result = host::catch(&referee, || {
            let mut solo = Solo::new(&referee);
            while let Some((line, is_thorough)) = next(&solo) {
                lines.push(line.clone());
                solo.make(&line, is_thorough);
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
        let is_long =
            lines.len() > THOROUGH_ON_CLUSTER && self.can_run_solo() && lines.iter().all(solo::is_solo);
        self.run_on_cluster(
            lines,
            is_slow,
            repeats,
            if is_long { LAST_MOVES_ON_CLUSTER } else { lines.len() },
        )
    }

    /// The `last` moves get all checks.
    fn run_on_cluster(&self, lines: &[Line], is_slow: bool, repeats: usize, last: usize) -> Option<Failure> {
        (0..if lines.contains(&Line::Sleep) { 1 } else { repeats }).find_map(|_| {
            let mut rest = lines.iter();
            self.run(is_slow, &mut |run| {
                let is_thorough = rest.len() <= last;
                run.referee.depth.set(if is_thorough { Depth::Copies } else { Depth::Invariants });
                rest.next().cloned()
            })
        })
    }

    pub(super) fn run_lines_solo(&self, lines: &[Line], repeats: usize) -> Option<Failure> {
        (0..repeats).find_map(|_| {
            let mut rest = lines.iter();
            self.run_solo(&mut |_| {
                Some((rest.next()?.clone(), lines.len() <= THOROUGH_SOLO || rest.len() == 0))
            })
        })
    }

    /// Repeats the `lines` of a failure.
    fn replay(&self, lines: &[Line]) -> Option<Failure> {
        self.run_lines(lines, true, REPEATS)
    }

    /// Runs a user's script, which may have its mistake at any move.
    pub(super) fn check_script(&self, lines: &[Line]) -> Option<Failure> {
        if lines.len() <= THOROUGH_IN_SCRIPT {
            return self.run_on_cluster(lines, true, REPEATS, lines.len());
        }
        self.replay(lines).or_else(|| self.run_on_cluster(lines, false, 1, lines.len()))
    }

    fn can_run_solo(&self) -> bool {
        matches!(&self.builds[..], [build] if build.storage.is_none())
    }

    pub(super) fn seeds(&self, seeds: Range<u64>) -> Option<Failure> {
        let solos = if self.can_run_solo() { SOLOS } else { 0 };
        let progress = &Progress::new();
        let explore = |what, seed: u64, chooser, stage| {
            progress.show(format_args!("{what} of seed {seed} in {seeds:?}"));
            Some(self.explore(chooser, stage, progress)?.found_by(seed))
        };
        let with_seed = |seed| {
            let stage = |number| if number == 0 { Stage::Cluster } else { Stage::Solo };
            (0..=solos).find_map(|number| {
                explore("the first runs", seed, Chooser::of_seed(seed, number), stage(number))
            })
        };
        let with_stopwatch = |seed| {
            explore(
                "the run with slow code",
                seed,
                Chooser::of_seed(seed, 0).with_stopwatch(),
                Stage::Cluster,
            )
        };
        let at_length = |seed| explore("the long run", seed, Chooser::long(seed), Stage::Solo);
        let every = |share| seeds.clone().filter(move |it| it.is_multiple_of(share));
        let long_runs = LazyCell::new(|| every(long::SHARE).take_while(|_| solos > 0).find_map(at_length));
        let with_late_node = || {
            let (mut chooser, mut tail) = (Chooser::without_faults(), LATE_NODE.into_iter());
            let found = self.run(false, &mut |run| {
                chooser.next(run).or_else(|| {
                    // The long runs use the second for which this run has to wait.
                    LazyCell::force(&long_runs);
                    tail.next()
                })
            })?;
            Some(self.shrink(found, &chooser, progress))
        };
        // A state in memory cannot tell where a batch ends, so it needs fewer runs with slow code.
        let slow_runs =
            if solos > 0 { (seeds.end.saturating_sub(seeds.start) / 16).max(8) } else { u64::MAX };
        // New kinds of runs are reported last, because a user's test may expect the seed or the script of a failure.
        (seeds.clone().find_map(with_seed).or_else(with_late_node))
            .or_else(|| every(2).zip(0..slow_runs).find_map(|(seed, _)| with_stopwatch(seed)))
            .or_else(|| long_runs.clone())
    }

    pub(super) fn fuzz(&self, bytes: &[u8]) -> Option<Failure> {
        // The empty input is a fuzzer's first.
        let hash = if bytes.is_empty() { CLUSTER_SHARE } else { xxh3_64(bytes) };
        let is_solo = self.can_run_solo() && !hash.is_multiple_of(CLUSTER_SHARE);
        let has_stopwatch = !is_solo && (hash / CLUSTER_SHARE).is_multiple_of(2);
        let bytes = lengthen(bytes, if is_solo { SOLO_INPUT } else { CLUSTER_INPUT });
        let chooser = Chooser::of_bytes(&bytes);
        let stage = if is_solo { Stage::Solo } else { Stage::Cluster };
        self.explore(if has_stopwatch { chooser.with_stopwatch() } else { chooser }, stage, &Progress::new())
    }

    fn explore(&self, mut chooser: Chooser<'_>, stage: Stage, progress: &Progress) -> Option<Failure> {
        let mut found = match stage {
            Stage::Cluster => self.run(false, &mut |run| chooser.next(run)),
            Stage::Solo => self.run_solo(&mut |solo| Some((chooser.next_solo(solo)?, chooser.is_thorough()))),
        }?;
        if found.is_in_generator {
            return Some(found);
        }
        let solo = match stage {
            Stage::Solo => Some(found.clone()),
            // A long failure of a cluster may need no cluster either.
            Stage::Cluster if self.can_run_solo() && found.lines.len() > THOROUGH_ON_CLUSTER => {
                let lines: Vec<_> = found.lines.iter().filter_map(Line::without_faults).collect();
                self.run_lines_solo(&lines, 1).filter(|it| it.is_like(&found))
            }
            Stage::Cluster => None,
        };
        // The cluster adds the replies to the script. Its log indexes differ, so it may need the original moves.
        let shrunk = solo.map(|it| shrink(self, Stage::Solo, it, chooser.commands.clone(), progress));
        Some(match shrunk.and_then(|it| self.replay(&solo::for_cluster(&it.lines))) {
            // In a short script, nodes may differ only by chance.
            Some(it) if it.check() == "determinism" && it.lines.len() <= THOROUGH_SOLO => {
                self.shrink(it, &chooser, progress)
            }
            Some(confirmed) => confirmed,
            None if stage == Stage::Solo => {
                found.lines = solo::for_cluster(&found.lines);
                self.shrink(found, &chooser, progress)
            }
            None => self.shrink(found, &chooser, progress),
        })
    }

    /// Shrinks a failure on a cluster, and makes sure that its script fails every time.
    fn shrink(&self, mut found: Failure, chooser: &Chooser<'_>, progress: &Progress) -> Failure {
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
            found = shrink(self, Stage::Cluster, first, chooser.commands.clone(), progress);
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
