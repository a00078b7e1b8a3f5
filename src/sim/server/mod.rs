//! Simulates the whole server from the point of view of its clients. Simulated clients send RESP bytes through
//! [`Connection`](crate::gateway::Connection)s to nodes that have users, `maxmemory`, scripts and subscribers.
//!
//! A run is a series of *episodes*, such as a storm of random faults or a restore from a backup. The clients
//! record a history of their calls. Afterwards a model replays the committed log, and the judge compares the
//! history with the model.
//!
//! ```text
//!  episodes ─► cluster ◄─ bytes ─► clients ─► history ─┐
//!                 └─► committed log ─► model ──────────┴─► judge
//! ```
//!
//! | file | job | a new feature adds |
//! | --- | --- | --- |
//! | `ops` | the commands, scripts and transactions that clients send | its commands |
//! | `collections` | the commands for types other than strings, and their model | a data type |
//! | `clients` | the connections, and the history of their calls | a kind of client |
//! | `episodes` | the faults and operator actions that happen to the cluster | a scenario |
//! | `failovers` | the episode in which leaders fail and clients must see no error | a way to lose a leader |
//! | `queues` | the episode in which workers block, and its checks | a blocking command |
//! | `client_rules` | a run that checks replies, retries and silence during shortages, stops and migrations | a way to close a connection or refuse a command |
//! | `pressure` | a run in which job queues meet limits, load and a full disk | a limit |
//! | `large` | runs with heavy entries, fragmented requests and slow nodes | a rule for large commands |
//! | `cache` | a run with a full cache that evicts keys | an eviction policy |
//! | `greed` | a run with clients that exceed the memory budgets | a budget |
//! | `tracking` | a run in which clients cache values, and its checks | a tracking mode |
//! | `model` | computes the expected results from the committed log | its rules, unless [`KvModel`](super::check::KvModel) has them |
//! | `judge` | compares the history with the model | its guarantees |
//! | `tests` | runs a few seeds, with and without planted bugs | its planted bugs |
//!
//! `judge.rs` lists the guarantees that are checked.
//!
//! # What a seed runs
//!
//! Simulated clients write RESP bytes to any node: pipelines, transactions with scripts, `ONCE`, logins,
//! changes of users and of `maxmemory`, and subscriptions. Some clients read slowly. Lua is in the driver, so
//! a simulated script is a list of commands.
//!
//! Each seed draws a series of episodes from this list:
//!
//! * Random faults and membership changes, often on links with limited bandwidth.
//! * Failovers without other faults: by kills, stalls, cut links, transfers and priorities, and with links
//!   that break or overtake each other.
//! * A follower stalls while the leader fails.
//! * Disks are full.
//! * The cluster is restored or recovered, with empty nodes that have met the old cluster.
//! * A directory is rolled back to the time when its node was the only member.
//!
//! Some seeds treat random entries as heavy and most requests as long, also with faulty clocks and disks.
//! Others add collections, blocked workers, job queues under pressure, a
//! full cache, or clients that exceed the memory budgets. Any fifty consecutive seeds cover all of these.
//!
//! Every seed also runs slow consumers, clients that retry payments, subscribers and `READONLY` clients. They
//! go through a shortage of memory, strict options, a planned stop, a hanging disk, a leadership transfer, a
//! slot migration and the removal of their group.

mod cache;
mod client_rules;
mod clients;
mod collections;
mod episodes;
mod failovers;
mod greed;
mod judge;
mod large;
mod model;
mod ops;
mod pressure;
mod queues;
#[cfg(test)]
mod tests;
mod tracking;

use super::faults::Quirk;
use super::{Checked, Cluster, Disk, Settings, Tally, Violation};
use crate::kv::KvStore;
use crate::raft::{CLUSTER_VERSION, NodeId};
use crate::redis::resp::Value;
use crate::rng::Rng;
use crate::script::Engine;
use crate::time::Micros;
use clients::Clients;

const MS: Micros = 1_000;
const SECOND: Micros = 1_000 * MS;

/// The longest time that a healthy cluster may take for any operation. A longer wait is a liveness violation.
const PATIENCE: Micros = 20 * SECOND;

/// Runs the simulation for one seed, and returns how often each kind of situation occurred.
///
/// # Errors
///
/// Returns a violation if the server broke one of its guarantees.
pub fn run(seed: u64) -> Checked<Tally> {
    let mut tally = play(seed, seed % 8 == 7)?;
    tally.merge(&client_rules::play(seed)?);
    if seed.is_multiple_of(5) {
        tally.merge(&play_cache(seed)?);
    }
    if seed % 5 == 1 {
        tally.merge(&play_tracking(seed)?);
    }
    if seed % 10 == 3 {
        play_pressure(seed)?;
    }
    if seed % 5 == 2 {
        tally.merge(&play_large(seed / 5)?);
        play_large_under_all_faults(seed / 5)?;
    }
    if seed % 25 == 2 {
        play_pauses(seed)?;
    }
    if seed.is_multiple_of(50) {
        play_greed(seed)?;
    }
    Ok(tally)
}

fn play_cache(seed: u64) -> Checked<Tally> {
    let mut run = Run::new(seed)?;
    run.clients.use_cache();
    run.cache(seed).map(|()| run.tally)
}

fn play_tracking(seed: u64) -> Checked<Tally> {
    let mut run = Run::new(seed)?;
    run.clients.use_tracking();
    run.tracking().map(|()| run.tally)
}

fn play_pressure(seed: u64) -> Checked<()> {
    let mut run = Run::with(seed, |_| {
        // Disk stalls are turned off, because a stall would exceed the time bounds that this run checks.
        let mut settings = Settings { stalls: 0, ..Settings::new(seed, 3) };
        settings.node.snapshot_log_bytes = None;
        settings
    })?;
    run.is_busy = false;
    run.pressure()
}

fn play_greed(seed: u64) -> Checked<()> {
    let mut run = Run::with(seed, |_| {
        let mut settings = Settings::new(seed, 3);
        settings.node.snapshot_log_bytes = None;
        // Use a low limit for uncommitted bytes. Near that limit a node steps its replica once per event
        // instead of once per batch, and this run should cover that path.
        settings.node.raft.max_uncommitted_bytes = 256 << 10;
        settings.node.raft.max_entry_bytes = 128 << 10;
        settings
    })?;
    run.is_busy = false;
    run.greed()
}

fn play_large(seed: u64) -> Checked<Tally> {
    let mut run = Run::with(seed, |rng| {
        let mut settings = settings(seed, rng);
        settings.node.raft.max_entry_bytes = large::ENTRY_BYTES;
        settings
    })?;
    run.cluster.tasks = Some(large::RANDOM);
    play_episodes(run, seed, seed % 4 == 3)
}

/// Runs large commands under all kinds of faults, including the clock faults and lost disks that `Run::storm`
/// leaves out.
fn play_large_under_all_faults(seed: u64) -> Checked<()> {
    let plan = super::Plan::draw(seed, None, None, 30);
    super::run::run_large(&plan, large::RANDOM, super::workload::KvWorkload::draw(seed))
}

fn play_pauses(seed: u64) -> Checked<()> {
    let mut run = Run::with(seed, |_| {
        let mut settings = Settings { stalls: 0, ..Settings::new(seed, 3) };
        Quirk::NoTrailing.apply(&mut settings);
        let node = &mut settings.node;
        (node.raft.max_entry_bytes, node.snapshot_log_bytes, node.request_timeout) =
            (large::ENTRY_BYTES, Some(32 << 10), 3 * SECOND);
        node.snapshot_growth_percent = 0;
        // A pause of two request timeouts must stay below ten election timeouts, after which a leader hands over.
        node.raft.election_timeout = 700 * MS;
        settings
    })?;
    run.is_busy = false;
    run.pauses()
}

fn play(seed: u64, has_queues: bool) -> Checked<Tally> {
    play_episodes(Run::new(seed)?, seed, has_queues)
}

fn play_episodes(mut run: Run, seed: u64, has_queues: bool) -> Checked<Tally> {
    run.storm()?;
    if seed.is_multiple_of(2) {
        run.fail_over()?;
    }
    for _ in 0..=run.rng.below(3) {
        run.episode()?;
    }
    run.judge()?;
    if has_queues {
        run.queues()?;
    }
    run.set_back()?;
    Ok(run.tally)
}

/// One simulation run: a cluster, its clients, and the data that the judge needs afterwards.
struct Run {
    cluster: Cluster<KvStore>,
    clients: Clients,
    rng: Rng,
    /// Whether the background clients send commands as time passes.
    is_busy: bool,
    /// The time intervals, as (start, end), in which log time must advance at the rate of true time.
    steady: Vec<(Micros, Micros)>,
    /// The time intervals in which the clients of a given node must see no error.
    spared: Vec<failovers::Spared>,
    /// A copy of a node's disk from the time when the node was the only member, with the node's id and the
    /// length of its log. `set_back` later rolls the node back to this copy.
    alone: Option<(NodeId, Disk, u64)>,
    tally: Tally,
}

impl Run {
    fn new(seed: u64) -> Checked<Self> {
        Self::with(seed, |rng| settings(seed, rng))
    }

    fn with(seed: u64, settings: impl FnOnce(&mut Rng) -> Settings) -> Checked<Self> {
        let mut rng = Rng::stream(seed, 500);
        let mut cluster = Cluster::new(settings(&mut rng));
        // Operators can turn thrifty replication on.
        cluster.preset = cluster.preset.clone().thrifty(seed % 7 == 6);
        cluster.serve_all(match seed % 20 {
            17 => |node| node.run_scripts(ops::Toy::Limited.deferring()),
            _ => |node| node.run_scripts(ops::Toy::InStep.deferring()),
        });
        cluster.long_scripts = Some(|script| {
            let stop = script.stop_flag();
            script.run(&mut Engine::new(ops::Toy::Patient, Default::default()).for_long_script(stop))
        });
        cluster.start_all()?;
        // Only every fifth seed uses collections (hashes, lists, sets and sorted sets), because they slow a run
        // down and need different memory limits.
        let has_collections = seed % 5 == 4;
        let is_raised = |cluster: &mut Cluster<KvStore>| {
            let replica = cluster.leader().and_then(|leader| cluster.replica(leader));
            replica.is_some_and(|replica| replica.version().cluster == CLUSTER_VERSION)
        };
        cluster.run_until(PATIENCE, is_raised)?;
        let (clients, steady, tally) = (Clients::new(seed, has_collections), Vec::new(), Tally::default());
        let mut run =
            Self { cluster, clients, rng, is_busy: false, steady, spared: Vec::new(), alone: None, tally };
        if let Value::Integer(session) = run.insist(NodeId(1), "SESSION OPEN all")? {
            run.clients.session = session;
        }
        run.is_busy = true;
        Ok(run)
    }

    /// Lets one client act if the run is busy, advances simulated time, and reads the replies. The time step is
    /// under 300 µs within a burst of commands, and up to 60 ms between two bursts.
    fn tick(&mut self) -> Checked<()> {
        if self.is_busy {
            self.clients.act(&mut self.cluster);
        }
        let is_gap = !self.is_busy || self.rng.chance(1, 6);
        self.cluster.run_for(self.rng.below(if is_gap { 60 * MS } else { 300 }))?;
        self.clients.receive(&mut self.cluster).map_err(|what| self.violation(what))?;
        self.check_caches()
    }

    fn pass(&mut self, lasts: Micros) -> Checked<()> {
        let end = self.cluster.now() + lasts;
        while self.cluster.now() < end {
            self.tick()?;
        }
        Ok(())
    }

    /// Advances simulated time until `attempt` returns a value. Reports a liveness violation, described by
    /// `what`, if that takes longer than `PATIENCE`.
    fn until<T>(
        &mut self,
        what: &str,
        mut attempt: impl FnMut(&mut Self) -> Checked<Option<T>>,
    ) -> Checked<T> {
        // Start the timeout only when all running disk operations have ended. Ending a fault does not shorten
        // an operation that began during the fault. For example, a hang of half a second lasts half a minute on
        // a machine that is slowed down 60 times, and the cluster is healthy only afterwards.
        let disks = self.cluster.nodes().into_iter().map(|node| self.cluster.machine(node).disk_busy_until);
        let end = disks.max().unwrap_or(0).max(self.cluster.now()) + PATIENCE;
        while self.cluster.now() < end {
            if let Some(result) = attempt(self)? {
                return Ok(result);
            }
            self.tick()?;
        }
        let mut text = format!("liveness: {what} did not succeed in {} s", PATIENCE / SECOND);
        text += &format!("\n  members: {:?}", self.members());
        for node in self.cluster.nodes() {
            let phase = self.cluster.status(node).map(|it| it.phase);
            let status = self.cluster.replica(node).map(|it| it.status());
            let machine = self.cluster.machine(node);
            let last_lines = &machine.notes[machine.notes.len().saturating_sub(3)..];
            text += &format!("\n  {node:?}: {phase:?}, {status:?}, {:?}, {last_lines:?}", machine.fault);
        }
        Err(self.violation(text))
    }

    /// Sends a command on a new connection and waits for the reply. Returns `None` if the connection closes
    /// without a reply.
    fn ask(&mut self, node: NodeId, line: &str) -> Checked<Option<Value>> {
        let call = self.clients.ask_once(&mut self.cluster, node, line);
        self.until(&format!("{line} at {node:?}"), |run| Ok(run.clients.take_result(&mut run.cluster, call)))
    }

    /// Retries a command until the reply is not an error, and returns that reply.
    fn insist(&mut self, node: NodeId, line: &str) -> Checked<Value> {
        let is_done = |reply: &Value| reply.error_code().is_none();
        self.until(&format!("{line} at {node:?}"), |run| Ok(run.ask(node, line)?.filter(is_done)))
    }

    /// Stops the clients, waits for all replies, and checks the history since the cluster was founded against
    /// the model.
    fn judge(&mut self) -> Checked<()> {
        self.is_busy = false;
        self.until("the last reply", |run| Ok(run.clients.are_answered().then_some(())))?;
        self.pass(SECOND)?;
        self.until("the last message", |run| Ok(run.clients.have_messages(run.cluster.now()).then_some(())))?;
        let history = self.clients.end(&mut self.cluster);
        let (steady, spared) = (core::mem::take(&mut self.steady), core::mem::take(&mut self.spared));
        let timeout = self.cluster.machine(NodeId(1)).config.request_timeout;
        model::Log::replay(self.cluster.committed(), &self.clients.ops)
            .and_then(|log| {
                judge::all(&history, &log, &steady, &mut self.tally)?;
                history
                    .values()
                    .try_for_each(|it| judge::failovers(it, &log, &spared, timeout, &mut self.tally))
            })
            .map_err(|what| self.violation(what))
    }

    fn violation(&self, what: String) -> Violation {
        self.cluster.violation(NodeId(0), what)
    }
}

fn settings(seed: u64, rng: &mut Rng) -> Settings {
    let mut settings = Settings::new(seed, if rng.chance(1, 3) { 5 } else { 3 });
    settings.spares = 2;
    for quirk in [Quirk::LittleUncommitted, Quirk::HastyElections, Quirk::ShortRequests, Quirk::NoTrailing] {
        if rng.chance(1, 2) {
            quirk.apply(&mut settings);
        }
    }
    let node = &mut settings.node;
    (node.session_window, node.session_reply_bytes) = (1 << 20, 1 << 20);
    // Half of the runs use log segments of a quarter of the size, so that writes often have to wait for the
    // next segment.
    node.segment_bytes >>= 2 * rng.below(2);
    node.snapshot_log_bytes = Some(if rng.chance(1, 2) { 32 << 10 } else { 1 << 20 });
    settings
}
