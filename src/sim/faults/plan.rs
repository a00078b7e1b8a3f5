//! A run before it starts: everything that the seed determines in advance.

use super::{Errand, Fault, Profile, Quirk, Who, duration};
use crate::rng::Rng;
use crate::sim::cluster::Settings;
use crate::time::Micros;

const SECOND: Micros = 1_000_000;

/// Machines beyond the founders that an operator may take into the cluster.
const SPARES: u64 = 3;

/// How long a run goes on after its last fault has ended, to become well again.
const RECOVERY: Micros = 30 * SECOND;

/// A run as data. The same plan always gives the same run.
#[derive(Debug, Clone)]
pub struct Plan {
    /// Determines everything that is not in the plan.
    pub seed: u64,
    /// The kind of run that was drawn.
    pub profile: Profile,
    /// How many nodes.
    pub nodes: u64,
    /// When the last fault ends, in microseconds. Everything is repaired then.
    pub faults_end: Micros,
    /// When the run ends, in microseconds. The cluster must be healthy by then.
    pub end: Micros,
    /// Choices of our own.
    pub quirks: Vec<Quirk>,
    /// The faults with their times, in order.
    pub faults: Vec<(Micros, Fault)>,
    /// The operator's actions with their times, in order.
    pub errands: Vec<(Micros, Errand)>,
    /// Who asks.
    pub clients: Vec<Population>,
}

/// One client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Population {
    /// Its number, which determines what it requests.
    pub number: u64,
    /// Average time between two operations.
    pub thinks: Micros,
    /// The maximum number of operations it sends at once.
    pub burst: u64,
    /// How its commands travel.
    pub manner: Manner,
    /// How long it waits for a reply, if it uses a clerk.
    pub patience: Micros,
}

/// How a client sends its commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Manner {
    /// With a clerk and a session: each write takes effect exactly once.
    Session,
    /// With a clerk and without a session: the outcome of a write may be reported as unknown.
    Plain,
    /// In batches on one connection, each command once, as most Redis libraries do.
    Pipeline,
}

impl Manner {
    /// A random one. Half of the clients use sessions.
    pub fn draw(rng: &mut Rng) -> Self {
        [Self::Session, Self::Session, Self::Plain, Self::Pipeline][rng.below(4) as usize]
    }
}

impl Population {
    /// How long a clerk waits by default.
    pub const PATIENCE: Micros = 15 * SECOND;

    /// Usually the default, sometimes a short time.
    pub fn draw_patience(rng: &mut Rng) -> Micros {
        if rng.chance(1, 4) { duration(rng, 100_000, 4 * SECOND) } else { Self::PATIENCE }
    }
}

impl Plan {
    /// The plan of a seed. Arguments that are `None` are drawn.
    pub fn draw(seed: u64, profile: Option<Profile>, nodes: Option<u64>, seconds: u64) -> Self {
        let mut rng = Rng::stream(seed, 300);
        let drawn = Profile::draw(&mut rng);
        let profile = profile.unwrap_or(drawn);
        let drawn = [1, 2, 3, 3, 3, 3, 3, 3, 3, 3, 4, 5, 5, 5, 5, 5, 5, 5, 6, 7][rng.below(20) as usize];
        let nodes = nodes.unwrap_or(drawn);
        let end = seconds.max(1) * SECOND;
        let faults_end = end.saturating_sub(RECOVERY).max(end / 2);
        let quirks = Quirk::draw(&mut rng, if profile == Profile::Calm { 30 } else { 7 });
        // Some runs are disturbed while the cluster forms.
        let begin = if rng.chance(1, 4) { 0 } else { 2 * SECOND.min(end / 10) };
        let faults = profile.faults(&mut rng, begin, faults_end);
        let clients = Self::draw_clients(&mut rng, seconds);
        let errands = profile.errands(&mut Rng::stream(seed, 305), begin, faults_end);
        Self { seed, profile, nodes, faults_end, end, quirks, faults, errands, clients }
    }

    /// The plan of a seed in which disks are set back repeatedly: the leader's or a follower's, by
    /// a tenth of a second up to the whole time of the run, while none, some or all of the other
    /// nodes restart. Other faults happen as in a run of a random profile, except those that cost a
    /// node its disk. The cluster has at least three nodes.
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
        // All of them together ask about so often in a second; long runs are not busier than they need to be.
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

    /// A plan made from explicit choices, for fuzzers: the number of nodes, quirks as bits of a
    /// number, faults as pairs of a kind and a number that determines the rest, the time between
    /// faults, and the pause between a client's operations.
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

    /// The cluster's settings.
    pub fn settings(&self) -> Settings {
        let mut settings = Settings::new(self.seed, self.nodes);
        settings.spares = if self.errands.is_empty() { 0 } else { SPARES };
        for quirk in &self.quirks {
            quirk.apply(&mut settings);
        }
        settings
    }
}
