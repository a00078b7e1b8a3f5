//! Tests that keys expire when they should, measured against the simulator's true time, which no node knows.
//!
//! Each run has a few nodes whose wall clocks are wrong and drift at different rates. Clocks jump by seconds or
//! by an hour, machines are suspended, disks fill up, and the leader changes through crashes, transfers and
//! restarts of all nodes. Meanwhile clients write keys that expire, and read them from any node. Every reply is
//! checked against the guarantees on expiry in `docs/guarantees.md`.
//!
//! This file runs the scenario, `judge.rs` checks the replies, and `tests.rs` runs a few seeds.

mod judge;
#[cfg(test)]
mod tests;

use bytes::Bytes;

use super::check::{KvModel, KvOp, Model};
use super::cluster::{Answer, Checked, Cluster, Crash, Settings};
use super::queue::Queue;
use super::tally::Tally;
use crate::kv::KvStore;
use crate::node::RequestId;
use crate::raft::NodeId;
use crate::redis::resp::Value;
use crate::replica::{Outcome, Request};
use crate::rng::Rng;
use crate::time::{Micros, Millis};
use judge::{Key, Read, Timeline};

const MS: Micros = 1_000;
const SECOND: Micros = 1_000 * MS;
const HOUR_MS: i64 = 3_600_000;

/// The length of a run, in simulated time.
const LASTS: Micros = 120 * SECOND;

/// The time that a commit may take, allowing for occasional disk stalls.
const COMMIT: Micros = 100 * MS;

/// The quiet period after each fault, in which the cluster can adjust its Unix time to the wall clocks.
const PAUSE: Micros = 4 * SECOND;

/// A fault or leadership change that the test applies to the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Event {
    /// The wall clock of the node `only` jumps by `by_ms`. If `only` is `None`, the clocks of all nodes jump.
    ClocksSet { by_ms: i64, only: Option<NodeId> },
    /// The leader's process is killed, and restarted later.
    LeaderKilled,
    /// The leader's machine is suspended, while its clocks keep running.
    LeaderSuspended,
    /// A follower's machine is suspended, and the leader's process is killed during that time.
    FollowerSuspended,
    /// The leader is asked to transfer its leadership.
    Transferred,
    /// All processes are killed, and restarted later.
    AllRestarted,
    /// The disks of all followers become full, and so does the leader's disk if `leader_too` is set.
    DisksFull { leader_too: bool },
}

impl Event {
    fn draw(rng: &mut Rng, nodes: u64) -> Self {
        match rng.below(11) {
            0..3 => {
                let by_ms = [HOUR_MS, -HOUR_MS, 8_000, -8_000][rng.below(4) as usize];
                let only = rng.chance(1, 2).then(|| NodeId(1 + rng.below(nodes)));
                Self::ClocksSet { by_ms, only }
            }
            3..5 => Self::LeaderKilled,
            5 => Self::LeaderSuspended,
            6 => Self::Transferred,
            7 => Self::AllRestarted,
            8 => Self::FollowerSuspended,
            _ => Self::DisksFull { leader_too: rng.chance(1, 2) },
        }
    }

    const fn name(self) -> &'static str {
        match self {
            Self::ClocksSet { only: None, .. } => "clocks: all set",
            Self::ClocksSet { .. } => "clocks: one set",
            Self::LeaderKilled => "leader killed",
            Self::LeaderSuspended => "leader suspended",
            Self::FollowerSuspended => "follower suspended",
            Self::Transferred => "leadership transferred",
            Self::AllRestarted => "all restarted",
            Self::DisksFull { leader_too: true } => "disks full: all",
            Self::DisksFull { leader_too: false } => "disks full: followers",
        }
    }
}

/// A request that is scheduled or awaits its reply.
#[derive(Debug, Clone, Copy)]
enum Asked {
    /// A write that creates the key with this index.
    Write(usize),
    /// A `PERSIST` of the key with this index, which removes its TTL.
    Persist(usize),
    /// A read of the key with this index, and the time at which the read was sent.
    Read(usize, Micros),
    /// A request whose reply is ignored.
    Other,
}

/// The state of one run of the expiry test.
struct Run {
    cluster: Cluster<KvStore>,
    rng: Rng,
    keys: Vec<Key>,
    /// Whether this run sends `PERSIST` for some keys just before they expire.
    persists: bool,
    /// The scheduled `PERSIST` commands, and the reads of the same keys.
    agenda: Queue<Asked>,
    under_way: Vec<(RequestId, Asked)>,
    timeline: Timeline,
    /// The faults applied so far with their times, for the failure message.
    events: Vec<(Micros, Event)>,
    tally: Tally,
}

/// Runs the expiry test for one seed, and returns its coverage counters.
///
/// # Errors
///
/// Returns the first violation of a guarantee.
pub fn run(seed: u64) -> Checked<Tally> {
    let mut run = Run::new(seed)?;
    let begin = run.cluster.now();
    while run.cluster.now() < begin + LASTS {
        let event = Event::draw(&mut run.rng, run.cluster.founders());
        run.tally.add(event.name());
        run.events.push((run.cluster.now(), event));
        run.befalls(event)?;
        run.go_on(PAUSE)?;
    }
    Ok(run.tally)
}

impl Run {
    fn new(seed: u64) -> Checked<Self> {
        let mut rng = Rng::stream(seed, 311);
        let nodes = [1, 3, 3, 3, 5][rng.below(5) as usize];
        let (mut settings, mut timeline) = (Settings::new(seed, nodes), Timeline::default());
        if rng.chance(1, 4) {
            settings.node.raft.lease = Some(settings.node.raft.election_timeout * 9 / 10);
            timeline.slack += 2 * settings.node.raft.heartbeat_interval + MS;
        }
        let persists = rng.chance(1, 3);
        if persists {
            // While a `PERSIST` waits to be committed, no key expires, so allow keys to outlive their TTL by
            // one commit time.
            timeline.slack += COMMIT;
        }
        let mut cluster = Cluster::new(settings);
        for id in cluster.nodes() {
            let clock = &mut cluster.machine(id).clock;
            clock.drift_ppm = rng.below(1_001) as i32 - 500;
            clock.wall_ahead_ms = rng.below(16_001) as i64 - 8_000;
        }
        cluster.start_all()?;
        let mut run = Self {
            cluster,
            rng,
            keys: Vec::new(),
            persists,
            agenda: Queue::default(),
            under_way: Vec::new(),
            timeline,
            events: Vec::new(),
            tally: Tally::default(),
        };
        run.note_clocks();
        run.cluster.settle(10 * SECOND)?;
        run.wait(5 * SECOND)?;
        Ok(run)
    }

    fn note_clocks(&mut self) {
        let clocks = self.cluster.nodes().into_iter().map(|id| self.cluster.machine(id).clock).collect();
        self.timeline.clocks.push((self.cluster.now(), clocks));
    }

    fn befalls(&mut self, event: Event) -> Checked<()> {
        let leader = self.cluster.leader();
        match event {
            Event::ClocksSet { by_ms, only } => {
                for id in self.cluster.nodes() {
                    if only.is_none_or(|only| only == id) {
                        self.cluster.machine(id).clock.wall_ahead_ms += by_ms;
                    }
                }
                self.note_clocks();
            }
            Event::LeaderKilled => {
                let Some(leader) = leader else { return Ok(()) };
                self.cluster.crash(leader, Crash::Process);
                let down = self.rng.below(3 * SECOND);
                self.go_on(down)?;
                self.cluster.start(leader)?;
            }
            Event::LeaderSuspended => {
                let Some(leader) = leader else { return Ok(()) };
                let lasts = self.rng.below(10 * SECOND);
                let now = self.cluster.now();
                self.cluster.machine(leader).paused_until = now + lasts;
                // In a single-node cluster, no other leader can take over. A pending `PERSIST` then delays
                // expiry for the whole suspension.
                if self.cluster.founders() == 1
                    && self.under_way.iter().any(|it| matches!(it.1, Asked::Persist(_)))
                {
                    self.timeline.slow_commits.push(now..now + lasts + COMMIT);
                }
                self.go_on(lasts)?;
            }
            Event::FollowerSuspended => {
                let follower = self.cluster.nodes().into_iter().rfind(|id| Some(*id) != leader);
                let Some((leader, follower)) = leader.zip(follower) else { return Ok(()) };
                let (before, lasts) = (self.rng.below(400 * MS), self.rng.below(8 * SECOND));
                self.cluster.machine(follower).paused_until = self.cluster.now() + before + lasts;
                self.go_on(before)?;
                self.cluster.crash(leader, Crash::Process);
                self.go_on(lasts + SECOND)?;
                self.cluster.start(leader)?;
            }
            Event::Transferred => {
                let Some(leader) = leader else { return Ok(()) };
                let request = self.cluster.request(leader, Request::Transfer(None));
                self.under_way.push((request, Asked::Other));
            }
            Event::AllRestarted => {
                // First give the cluster time to adjust its Unix time offset to the wall clocks.
                self.go_on(PAUSE)?;
                self.cluster.nodes().into_iter().for_each(|id| self.cluster.crash(id, Crash::Process));
                self.timeline.restarts.push(self.cluster.now());
                let down = self.rng.below(5 * SECOND);
                self.go_on(down)?;
                self.cluster.start_all()?;
                if self.rng.chance(1, 2) {
                    self.fails_at_once()?;
                }
            }
            Event::DisksFull { leader_too } => {
                for id in self.cluster.nodes() {
                    if leader_too || Some(id) != leader {
                        self.cluster.machine(id).disk.fill_up(0);
                    }
                }
                let begin = self.cluster.now();
                self.go_on(8 * SECOND)?;
                self.cluster.nodes().into_iter().for_each(|id| self.cluster.relieve_disk(id));
                self.timeline.full.push((begin, self.cluster.now() + SECOND));
            }
        }
        Ok(())
    }

    /// Waits for the next leader, makes it write a key, and kills it before its next heartbeat.
    fn fails_at_once(&mut self) -> Checked<()> {
        let bound = self.cluster.now() + 5 * SECOND;
        while self.cluster.leader().is_none() && self.cluster.now() < bound {
            self.wait(MS)?;
        }
        let Some(leader) = self.cluster.leader() else { return Ok(()) };
        self.write(leader);
        self.wait(5 * MS)?;
        self.cluster.crash(leader, Crash::Process);
        self.go_on(SECOND)?;
        self.cluster.start(leader)
    }

    /// Runs the cluster for the duration `lasts`, while clients write and read keys at random nodes.
    fn go_on(&mut self, lasts: Micros) -> Checked<()> {
        let end = self.cluster.now() + lasts;
        while self.cluster.now() < end {
            let nodes = self.cluster.nodes();
            let node = nodes[self.rng.below(nodes.len() as u64) as usize];
            if self.cluster.is_up(node) {
                if self.keys.is_empty() || self.rng.chance(1, 12) {
                    self.write(node);
                } else {
                    self.read(node);
                }
            }
            let mut next = (self.cluster.now() + self.rng.below(20 * MS)).min(end);
            next = self.agenda.next_at().map_or(next, |at| next.min(at.max(self.cluster.now())));
            self.wait(next - self.cluster.now())?;
            while self.agenda.next_at().is_some_and(|at| at <= self.cluster.now()) {
                let Some((_, asked)) = self.agenda.pop() else { break };
                let nodes = self.cluster.nodes();
                let node = nodes[self.rng.below(nodes.len() as u64) as usize];
                match asked {
                    _ if !self.cluster.is_up(node) => {}
                    Asked::Persist(number) => {
                        self.keys[number].persisted = Some(None);
                        self.ask(node, &format!("PERSIST k{number}"), asked);
                    }
                    Asked::Read(number, _) => {
                        self.ask(node, &format!("GET k{number}"), Asked::Read(number, self.cluster.now()));
                    }
                    Asked::Write(_) | Asked::Other => {}
                }
            }
        }
        Ok(())
    }

    /// Writes a new key through `node`, with either a TTL or an absolute expiry time.
    fn write(&mut self, node: NodeId) {
        let (number, now) = (self.keys.len(), self.cluster.now());
        let lasts = [20, 200, 2_000, 10_000][self.rng.below(4) as usize] + self.rng.below(100);
        let is_date = self.rng.chance(1, 3);
        let ends = if is_date { self.timeline.wall(now).saturating_add(lasts) } else { lasts };
        let line = match (is_date, self.rng.below(2)) {
            (true, _) => format!("SET k{number} v PXAT {ends}"),
            (false, 0) => format!("SET k{number} v PX {ends}"),
            (false, _) => format!("PSETEX k{number} {ends} v"),
        };
        if self.persists && !is_date && self.rng.chance(1, 3) {
            // Race a `PERSIST` against the key's expiry: send it up to 4 ms before the expiry time, and read
            // the key repeatedly just after.
            let dies = now + lasts * MS;
            self.agenda.push(dies - self.rng.below(4 * MS), Asked::Persist(number));
            (0..6).for_each(|n| self.agenda.push(dies + n * MS / 2, Asked::Read(number, 0)));
        }
        self.keys.push(Key { is_date, ends, asked: now, written: None, dead: None, persisted: None });
        self.ask(node, &line, Asked::Write(number));
    }

    /// Reads a random key through `node`, favouring recently written keys.
    fn read(&mut self, node: NodeId) {
        let most = 1 + self.rng.below(60);
        let recent = self.rng.below(most) as usize;
        let number = self.keys.len().saturating_sub(1 + recent);
        let line = if self.rng.chance(1, 4) { "EXISTS" } else { "GET" };
        self.ask(node, &format!("{line} k{number}"), Asked::Read(number, self.cluster.now()));
    }

    fn ask(&mut self, node: NodeId, line: &str, asked: Asked) {
        let words: Vec<Bytes> = line.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect();
        let request = KvModel::request(&KvOp::Command(words)).expect("the store has such a command");
        self.under_way.push((self.cluster.request(node, request), asked));
    }

    /// Runs the cluster for the duration `lasts` without sending requests, and checks the replies that arrive.
    fn wait(&mut self, lasts: Micros) -> Checked<()> {
        let end = self.cluster.now() + lasts;
        while self.cluster.next_at().is_some_and(|next| next <= end) {
            self.cluster.step()?;
            self.timeline.lead(self.cluster.now(), self.cluster.leader());
            if self.cluster.has_answers() {
                self.listen()?;
            }
        }
        self.cluster.pass_to(end);
        Ok(())
    }

    fn listen(&mut self) -> Checked<()> {
        let now = self.cluster.now();
        let mut waiting = core::mem::take(&mut self.under_way);
        let mut broken = Ok(());
        waiting.retain(|&(request, asked)| match self.cluster.take_answer(request) {
            None => true,
            Some(answer) => {
                let judged = self.answered(now, asked, answer);
                if broken.is_ok() {
                    broken = judged;
                }
                false
            }
        });
        self.under_way = waiting;
        broken.map_err(|what: String| {
            let last = self.events.iter().rev().take(3);
            let last: Vec<_> = last.map(|(at, event)| format!("{event:?} at {}", ms(*at))).collect();
            let what = format!("{what}, at {} ms; before: {}", ms(now), last.join(", "));
            self.cluster.violation(NodeId(0), what)
        })
    }

    fn answered(&mut self, now: Micros, asked: Asked, answer: Answer) -> Result<(), String> {
        let Answer::Outcome(Outcome::Reply(bytes)) = answer else { return Ok(()) };
        match (asked, KvModel::reply(&bytes)) {
            (Asked::Write(number), Value::Simple(_)) => self.keys[number].written = Some(now),
            (Asked::Persist(number), Value::Integer(1)) => {
                self.tally.add("keys persisted");
                self.keys[number].persisted = Some(Some(now));
            }
            (Asked::Read(number, asked), reply) => {
                let is_found = !matches!(reply, Value::Null | Value::Integer(0));
                let read = Read { asked, answered: now, is_found };
                self.tally.add(if is_found { "reads: found" } else { "reads: nothing" });
                let key = &mut self.keys[number];
                self.timeline.judge(key, read).map_err(|what| format!("lifetimes: k{number}: {what}"))?;
            }
            (_, _) => {}
        }
        Ok(())
    }
}

/// Converts microseconds to milliseconds, for error messages.
fn ms(micros: Micros) -> Millis {
    micros / MS
}
