//! Chooses the moves of a run, from a seed or from a fuzzer's bytes.
//!
//! Each seed first draws a length, the weights of the kinds of moves, and a part of the commands (swarm testing). With
//! equal chances for everything, a queue would hardly ever fill, and a lease would hardly ever be left alone.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::Bytes;

use super::build::{State, Supply};
use super::long::Long;
use super::referee::{Doing, Referee};
use super::run::Run;
use super::script::Line;
use super::solo::{NODE, RELOAD, Solo};
use crate::node::testing::moves::Move;
use crate::raft::NodeId;
use crate::rng::Rng;
use crate::time::Millis;

const SECOND: Millis = 1_000;
const MINUTE: Millis = 60 * SECOND;
const DAY: Millis = 24 * 60 * MINUTE;

/// The lengths of time that programs like to use, in increasing order.
pub(super) const SKIPS: [Millis; 13] = [
    1,
    100,
    SECOND,
    5 * SECOND,
    10 * SECOND,
    30 * SECOND,
    MINUTE,
    5 * MINUTE,
    10 * MINUTE,
    60 * MINUTE,
    DAY,
    7 * DAY,
    30 * DAY,
];

/// The number of random bytes from which a seed makes an arbitrary command.
const ENTROPY: usize = 64;

/// The most earlier commands from which an arbitrary command may be derived. Finding one takes linear time.
const MODELS: usize = 512;

#[derive(Clone, Copy)]
enum Kind {
    Write,
    Send,
    Read,
    Time,
    Network,
    Fault,
    Members,
    Upgrade,
}

const WEIGHTS: [(Kind, u64); 8] = [
    (Kind::Write, 100),
    (Kind::Send, 40),
    (Kind::Read, 12),
    (Kind::Time, 40),
    (Kind::Network, 20),
    (Kind::Fault, 24),
    (Kind::Members, 4),
    (Kind::Upgrade, 16),
];

enum Source<'a> {
    Seed { rng: Rng, moves: u64, favorites: Vec<u64> },
    Bytes(&'a [u8]),
}

pub(super) struct Chooser<'a> {
    source: Source<'a>,
    weights: [(Kind, u64); 8],
    /// The seed of the stopwatch, if the next move starts it.
    stopwatch: Option<u64>,
    long: Option<Long>,
    /// The commands so far. An arbitrary command has the bytes from which it was made.
    pub(super) commands: BTreeMap<Bytes, Vec<u8>>,
}

impl<'a> Chooser<'a> {
    fn new(source: Source<'a>, weights: [(Kind, u64); 8]) -> Self {
        Self { source, weights, stopwatch: None, long: None, commands: BTreeMap::new() }
    }

    pub(super) fn of_bytes(bytes: &'a [u8]) -> Self {
        Self::new(Source::Bytes(bytes), WEIGHTS)
    }

    /// `number` counts the runs of the seed. Run 0 is that of the cluster, whose moves cost more.
    pub(super) fn of_seed(seed: u64, number: u64) -> Self {
        let (mut rng, mut weights) = (Rng::stream(seed, number + 1), WEIGHTS);
        weights[1..].iter_mut().for_each(|(_, weight)| *weight *= rng.below(3));
        let mut moves = 4 + rng.below(if number == 0 { 44 } else { 60 });
        // A few runs are long enough to fill the queues of nodes, and to try a snapshot in each state that few commands reach.
        if seed % 64 == 63 - 12 * number {
            (moves, weights[0].1, weights[1].1) = (400, 400, 1600);
        }
        let favorites = (0..rng.below(2) * (1 + rng.below(6))).map(|_| rng.next_u64()).collect();
        Self::new(Source::Seed { rng, moves, favorites }, weights)
    }

    /// Chooses the moves of a long solo run, which reaches capacities and overflows small counters.
    pub(super) fn long(seed: u64) -> Self {
        let (mut rng, long) = (Rng::stream(seed, 0), Long::of_seed(seed));
        // Without jumps of the time, nothing expires.
        let jumps = [0, 4, 40][rng.below(3) as usize];
        let weights =
            WEIGHTS.map(|(kind, weight)| (kind, if matches!(kind, Kind::Time) { jumps } else { weight }));
        let source = Source::Seed { rng, moves: long.length, favorites: Vec::new() };
        Self { long: Some(long), ..Self::new(source, weights) }
    }

    /// Returns whether the latest move of a solo run gets all checks.
    pub(super) fn is_thorough(&self) -> bool {
        self.long.as_ref().is_none_or(Long::is_thorough)
    }

    /// Chooses only writes and jumps of the time, so that the log keeps all commands.
    pub(super) fn without_faults() -> Self {
        let source = Source::Seed { rng: Rng::new(0), moves: 120, favorites: Vec::new() };
        let weights = WEIGHTS.map(|(kind, weight)| {
            (kind, weight * u64::from(matches!(kind, Kind::Write | Kind::Time | Kind::Upgrade)))
        });
        Self::new(source, weights)
    }

    /// Lets a run on a cluster begin by starting the stopwatch.
    pub(super) fn with_stopwatch(mut self) -> Self {
        self.stopwatch = Some(self.below(256));
        self
    }

    fn below(&mut self, bound: u64) -> u64 {
        match &mut self.source {
            Source::Seed { rng, .. } => rng.below(bound),
            Source::Bytes(bytes) => {
                let len = (bound - 1).checked_ilog2().map_or(0, |it| it as usize / 8 + 1);
                take(bytes, len).iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte)) % bound
            }
        }
    }

    fn pick<'b, T>(&mut self, items: &'b [T]) -> Option<&'b T> {
        items.get(self.below(items.len().max(1) as u64) as usize)
    }

    /// Returns the kind of the next move and a number below its weight, or `None` at the end of the run.
    fn next_kind(&mut self) -> Option<(Kind, u64)> {
        match &mut self.source {
            Source::Seed { moves, .. } => *moves = moves.checked_sub(1)?,
            Source::Bytes(bytes) => _ = bytes.first()?,
        }
        let mut point = self.below(self.weights.iter().map(|it| it.1).sum());
        let (kind, _) =
            self.weights.into_iter().find(|it| point.checked_sub(it.1).map(|rest| point = rest).is_none())?;
        Some((kind, point))
    }

    pub(super) fn next(&mut self, run: &Run) -> Option<Line> {
        if let Some(seed) = self.stopwatch.take() {
            return Some(Line::Stopwatch(seed));
        }
        loop {
            let (kind, point) = self.next_kind()?;
            if let Some(line) = self.choose(kind, point, run) {
                return Some(line);
            }
        }
    }

    pub(super) fn next_solo(&mut self, solo: &Solo) -> Option<Line> {
        loop {
            let line = match self.next_kind().filter(|_| Long::has_room(solo.snapshot_len))? {
                _ if self.long.as_mut().is_some_and(Long::reloads) => Some(RELOAD),
                (Kind::Time, point) => self.jump(point, solo.state().deadline()),
                _ => self.command(&solo.referee, 0, Some(solo.state())).map(|it| Line::Write(NODE, it)),
            };
            if line.is_some() {
                return line;
            }
        }
    }

    fn jump(&mut self, point: u64, deadline: Option<Millis>) -> Option<Line> {
        match (point % 4, deadline) {
            (0, Some(_)) => Some(Line::Deadline),
            (1, Some(_)) => Some(Line::BeforeDeadline),
            _ => self.pick(&SKIPS).map(|it| Line::Skip(*it)),
        }
    }

    fn choose(&mut self, kind: Kind, point: u64, run: &Run) -> Option<Line> {
        let (cluster, ids) = (&run.cluster, run.cluster.ids().collect::<Vec<_>>());
        let node = *self.pick(&ids)?;
        let build = run.referee.build_of(node);
        Some(match kind {
            _ if cluster.is_busy() => {
                Line::Fault(if point.is_multiple_of(2) { Move::Heal } else { Move::Wait(50) })
            }
            Kind::Write | Kind::Send | Kind::Read if !cluster.is_up(node) => Line::Fault(Move::Start(node)),
            Kind::Write => Line::Write(node, self.command(&run.referee, build, run.state(Some(build)))?),
            Kind::Send => Line::Send(node, self.command(&run.referee, build, run.state(Some(build)))?),
            Kind::Read => Line::Read(node, self.pick(&run.build_of(node).observer.queries)?.clone()),
            Kind::Time => {
                self.jump(point, run.state(None).and_then(State::deadline).or(run.referee.deadline.get()))?
            }
            Kind::Network => {
                let number = self.below(16) as usize;
                Line::Fault(match (point % 5, number.checked_rem(cluster.flights().len())) {
                    (0, Some(position)) => Move::Deliver(position),
                    (1 | 2, Some(position)) => Move::Lose(position),
                    (3, Some(position)) => Move::Delay(position),
                    _ => Move::Steps(number + 1),
                })
            }
            Kind::Fault => Line::Fault(match point % 12 {
                0 | 1 => Move::Snapshot(node),
                2 => return Some(Line::Restart(node)),
                3 => Move::Crash(node, self.below(256)),
                4 => Move::Isolate(node),
                5 => Move::Cut(node, *self.pick(&ids)?),
                6 => Move::Stall(node),
                7 => Move::Transfer(node),
                8 => Move::Wait(50 << self.below(5)),
                _ => Move::Heal,
            }),
            Kind::Members if point.is_multiple_of(2) => Line::LoseDisk(node),
            Kind::Members if ids.len() > 3 => Line::Remove(node),
            Kind::Members => Line::Add(NodeId(ids.last()?.0 + 1)),
            Kind::Upgrade if run.is_upgraded() => return None,
            Kind::Upgrade if build == 0 => Line::Upgrade(node),
            Kind::Upgrade if point.is_multiple_of(2) => Line::RollBack(node),
            Kind::Upgrade => Line::FinishUpgrade,
        })
    }

    /// Returns a number below `bound`. Some seeds mostly repeat a few numbers.
    fn favorite(&mut self, bound: u64) -> u64 {
        if let Source::Seed { rng, favorites, .. } = &mut self.source
            && let Some(number) = favorites.get(rng.below(favorites.len() as u64) as usize)
            && rng.chance(15, 16)
        {
            return number % bound;
        }
        self.below(bound)
    }

    fn command(&mut self, referee: &Referee, build: usize, state: Option<&dyn State>) -> Option<Bytes> {
        loop {
            let (command, entropy) = self.draw(referee, build, state)?;
            if !self.long.as_mut().is_some_and(|it| it.mutes(&command)) {
                self.commands.insert(command.clone(), entropy);
                return Some(command);
            }
        }
    }

    fn draw(
        &mut self,
        referee: &Referee,
        build: usize,
        state: Option<&dyn State>,
    ) -> Option<(Bytes, Vec<u8>)> {
        let mut entropy = Vec::new();
        let command = match self.pick(&referee.builds[build].supplies)? {
            Supply::List(commands) => commands[self.favorite(commands.len() as u64) as usize].clone(),
            Supply::Generator(generate) => {
                let (mut rng, state) = (Rng::stream(self.below(1 << 24), self.commands.len() as u64), state?);
                referee.blame(Doing::Generator, || generate(&mut rng, state))
            }
            Supply::Arbitrary(make) => {
                entropy = self.entropy();
                referee.blame(Doing::Generator, || make(&entropy))?
            }
        };
        Some((command, entropy))
    }

    /// Returns the bytes for an arbitrary command.
    ///
    /// Independent random commands would never name the same key. So a seed mostly takes the bytes of an earlier
    /// command, and changes a few. A derived `Arbitrary` chooses the variant by the fourth byte.
    fn entropy(&mut self) -> Vec<u8> {
        let rng = match &mut self.source {
            Source::Seed { rng, .. } => rng,
            Source::Bytes(bytes) => {
                let len = take(bytes, 1).first().map_or(0, |it| usize::from(*it));
                return take(bytes, if len < 240 { len % 32 } else { len }).into();
            }
        };
        let style = rng.below(4);
        let byte = |rng: &mut Rng| match style {
            0 => rng.next_u64() as u8,
            1 => [0, 1, 255, 255][rng.below(4) as usize],
            2 => rng.below(4) as u8,
            _ => u8::from(rng.chance(1, 4)) * rng.below(128) as u8,
        };
        let earlier = self.commands.values().nth(rng.below(self.commands.len().min(MODELS) as u64) as usize);
        let earlier = earlier.filter(|it| !it.is_empty() && rng.chance(4, 5));
        let mut bytes = earlier.cloned().unwrap_or_else(|| (0..ENTROPY).map(|_| byte(rng)).collect());
        if rng.chance(2, 3) {
            bytes[3] = rng.next_u64() as u8;
        }
        while rng.chance(1, 2) {
            let reach = [8, 16, ENTROPY as u64][rng.below(3) as usize];
            bytes[rng.below(reach) as usize] = byte(rng);
        }
        bytes
    }
}

/// Takes up to `len` bytes from the front.
fn take<'a>(bytes: &mut &'a [u8], len: usize) -> &'a [u8] {
    bytes.split_off(..len.min(bytes.len())).unwrap_or_default()
}
