//! The plan of a simulator run: everything that the seed determines in advance, such as the cluster size, the
//! faults and the clients.

use super::{Errand, Fault, Profile, Quirk, Who, duration};
use crate::rng::Rng;
use crate::sim::cluster::Settings;
use crate::time::Micros;

const SECOND: Micros = 1_000_000;

/// The number of spare machines, in addition to the founders, that the operator may add to the cluster.
const SPARES: u64 = 3;

/// The time that a run continues after its faults have ended, so that the cluster can recover.
const RECOVERY: Micros = 30 * SECOND;

/// A complete description of a simulator run. The same plan always produces the same run.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The seed for all random decisions that the plan does not spell out.
    pub seed: u64,
    /// The profile that determined the fault rates.
    pub profile: Profile,
    /// The number of nodes that the cluster starts with.
    pub nodes: u64,
    /// The time, in microseconds, at which all faults are ended and repaired.
    pub faults_end: Micros,
    /// The time, in microseconds, at which the run ends. The cluster must be healthy by then.
    pub end: Micros,
    /// The extreme settings that the nodes use in this run.
    pub quirks: Vec<Quirk>,
    /// The faults with their start times, sorted by time.
    pub faults: Vec<(Micros, Fault)>,
    /// The operator's actions with their times, sorted by time.
    pub errands: Vec<(Micros, Errand)>,
    /// The simulated clients.
    pub clients: Vec<Population>,
}

/// The behaviour of one simulated client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Population {
    /// The client's number, which determines the requests that it generates.
    pub number: u64,
    /// The client's average think time between two operations, in microseconds.
    pub thinks: Micros,
    /// The maximum number of operations that the client sends at once.
    pub burst: u64,
    /// How the client sends its commands: with a session, without a session, or pipelined.
    pub manner: Manner,
    /// The client's request timeout, in microseconds. Applies only if it uses a clerk (the retrying client).
    pub patience: Micros,
}

/// How a client sends its commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Manner {
    /// Uses a clerk (the retrying client) with a session, so each write takes effect exactly once.
    Session,
    /// Uses a clerk (the retrying client) without a session, so the outcome of a write may be reported as
    /// unknown.
    Plain,
    /// Pipelines batches of commands on one connection and never retries, as most Redis libraries do.
    Pipeline,
}

impl Manner {
    /// Draws a random way of sending commands. Half of the clients use sessions.
    pub fn draw(rng: &mut Rng) -> Self {
        [Self::Session, Self::Session, Self::Plain, Self::Pipeline][rng.below(4) as usize]
    }
}

impl Population {
    /// The default request timeout of a simulated client.
    pub const PATIENCE: Micros = 15 * SECOND;

    /// Draws a client's request timeout: usually the default, but a short timeout for one client in four.
    pub fn draw_patience(rng: &mut Rng) -> Micros {
        if rng.chance(1, 4) { duration(rng, 100_000, 4 * SECOND) } else { Self::PATIENCE }
    }
}

impl Plan {
    /// Generates the plan for `seed`, for a run of `seconds` simulated seconds. If `profile` or `nodes` is
    /// `None`, it is chosen at random.
    pub fn draw(seed: u64, profile: Option<Profile>, nodes: Option<u64>, seconds: u64) -> Self {
        let mut rng = Rng::stream(seed, 300);
        let drawn = Profile::draw(&mut rng);
        let profile = profile.unwrap_or(drawn);
        let drawn = [1, 2, 3, 3, 3, 3, 3, 3, 3, 3, 4, 5, 5, 5, 5, 5, 5, 5, 6, 7][rng.below(20) as usize];
        let nodes = nodes.unwrap_or(drawn);
        let end = seconds.max(1) * SECOND;
        let faults_end = end.saturating_sub(RECOVERY).max(end / 2);
        let quirks = Quirk::draw(&mut rng, if profile == Profile::Calm { 30 } else { 7 });
        // In a quarter of the runs, faults begin immediately, while the cluster is still forming.
        let begin = if rng.chance(1, 4) { 0 } else { 2 * SECOND.min(end / 10) };
        let faults = profile.faults(&mut rng, begin, faults_end);
        let clients = Self::draw_clients(&mut rng, seconds);
        let errands = profile.errands(&mut Rng::stream(seed, 305), begin, faults_end);
        Self { seed, profile, nodes, faults_end, end, quirks, faults, errands, clients }
    }

    /// Generates a plan in which disks are repeatedly rolled back.
    ///
    /// Each rollback hits the leader or a follower and goes back between a tenth of a second and the whole run,
    /// while none, some or all of the other nodes restart. Other faults follow a random profile, except for
    /// those that destroy a node's disk. The cluster has at least three nodes.
    pub fn set_back(seed: u64, nodes: Option<u64>, seconds: u64) -> Self {
        let mut rng = Rng::stream(seed, 307);
        let profiles = [Profile::Calm, Profile::Calm, Profile::Lab, Profile::Disk, Profile::Churn];
        let profile = profiles[rng.below(5) as usize];
        let mut plan = Self::draw(seed, Some(profile), nodes, seconds);
        plan.nodes = plan.nodes.max(3);
        plan.faults.retain(|(_, fault)| !fault.costs_a_disk());
        let mut at = 5 * SECOND + rng.below(10 * SECOND);
        while at < plan.faults_end {
            let who = if rng.chance(1, 2) { Who::Leader } else { Who::Node(rng.below(64)) };
            plan.faults.push((at, Fault::RollBack { who }));
            at += 20 * SECOND + rng.below(30 * SECOND);
        }
        plan.faults.sort_by_key(|(at, _)| *at);
        plan
    }

    fn draw_clients(rng: &mut Rng, seconds: u64) -> Vec<Population> {
        let count = 1 + rng.below(8);
        // `rate` is the approximate number of operations per second of all clients together. Long runs use a
        // lower limit, to keep them cheap.
        let most = if seconds > 120 { 24 } else { 200 };
        let rate = duration(rng, 3, most);
        let client = |number| Population {
            number,
            thinks: (count * SECOND / rate).max(500),
            burst: if rng.chance(1, 3) { 1 + rng.below(16) } else { 1 },
            manner: Manner::draw(rng),
            patience: Population::draw_patience(rng),
        };
        (0..count).map(client).collect()
    }

    /// Builds a plan from explicit choices, for use by fuzzers.
    ///
    /// `quirks` is a bit mask over `Quirk::ALL`. Each element of `faults` holds the delay since the previous
    /// fault, the kind of fault, and a seed for its parameters.
    pub fn of_choices(
        seed: u64,
        nodes: u64,
        quirks: u32,
        faults: &[(Micros, u8, u64)],
        clients: &[Population],
    ) -> Self {
        let mut at = SECOND;
        let fault = |&(after, kind, draw): &(Micros, u8, u64)| {
            at += after;
            (at, super::profile::of_kind(kind.into(), &mut Rng::new(draw)))
        };
        let faults: Vec<_> = faults.iter().map(fault).collect();
        let faults_end = at + SECOND;
        let has = |(bit, _): &(u32, Quirk)| quirks & (1 << bit) != 0;
        let quirks = (0..).zip(Quirk::ALL).filter(has).map(|(_, quirk)| quirk).collect();
        let clients = clients.to_vec();
        let profile = Profile::Wild;
        let errands = Vec::new();
        Self { seed, profile, nodes, faults_end, end: faults_end, quirks, faults, errands, clients }
    }

    /// Returns whether a fault of this plan makes a node lose data. The nemesis then plays an operator who expects the node
    /// to halt, and replaces it, so such a run has no self-repair. `comeback` has the same faults with self-repair.
    pub(in crate::sim) fn loses_data(&self) -> bool {
        self.faults.iter().any(|(_, fault)| fault.costs_a_disk())
    }

    /// Returns the cluster's settings, with the plan's quirks applied.
    pub fn settings(&self) -> Settings {
        let mut settings = Settings::new(self.seed, self.nodes);
        settings.spares = if self.errands.is_empty() { 0 } else { SPARES };
        for quirk in &self.quirks {
            quirk.apply(&mut settings);
        }
        settings
    }
}
