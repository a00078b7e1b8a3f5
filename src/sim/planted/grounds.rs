//! The scenarios ("grounds") that are used to search for planted bugs. Each packs many faults into a short run,
//! and most are designed to provoke a particular class of bug.

use core::ops::ControlFlow;

use super::{Bug, Module, Outcome, Profile};
use crate::raft::NodeId;
use crate::rng::Rng;
use crate::sim::cluster::{Crash, Moment};
use crate::sim::comeback::{CATCH_UP, REPAIR, Scenario};
use crate::sim::disk::DiskFault;
use crate::sim::exhaustive::{Bounds, explore};
use crate::sim::faults::{Errand, Fault, Manner, Plan, Population, Quirk, Who, time_of_a_small_loss};
use crate::sim::network::{Cuts, Shape};
use crate::sim::{KvWorkload, run};
use crate::time::Micros;

const MS: Micros = 1_000;
const SECOND: Micros = 1_000_000;

/// The factor by which the scenario `any` compresses time: the faults of eight seconds happen within one
/// second.
const HURRY: u64 = 8;

/// The bugs that take many seeds to find, each with the scenario that finds it. Only that scenario is run for
/// such a bug, because the others would use up most of the time.
pub(super) const RARE: &[(&str, &str)] = &[
    ("changes-overlap", "members"),
    ("removed-node-never-campaigns", "members"),
    ("reply-by-index-alone", "reigns"),
    ("uncommitted-ack-is-remembered", "drops"),
    ("failed-handshake-is-not-redialled", "members"),
    ("refusal-never-ends", "disks"),
    ("expired-write-runs-again", "doubts"),
    ("refusal-clears-earlier-doubt", "doubts"),
];

/// Returns the scenarios to run when searching for `bug`.
///
/// Random runs come first, since one or two of them find most bugs. For a bug in the Raft core, the exhaustive
/// model checker follows. If `bug` is `None`, returns all of these scenarios, which must then report no
/// violation.
pub fn grounds(bug: Option<&Bug>) -> &'static [Profile<'static>] {
    if bug.is_some_and(|bug| bug.expects == "shards") {
        return &[Profile { name: "shards", run: &shards }];
    }
    match bug.map(|bug| bug.expects) {
        Some("catch-up") => return &[Profile { name: "catch-up", run: &|seed| scenarios(CATCH_UP, seed) }],
        Some("repair") => return &[Profile { name: "repair", run: &|seed| scenarios(REPAIR, seed) }],
        _ => {}
    }
    let all = &[
        Profile { name: "any", run: &|seed| outcome(&any(seed)) },
        Profile { name: "duel", run: &|seed| outcome(&duel(seed)) },
        Profile { name: "readers", run: &|seed| outcome(&readers(seed)) },
        Profile { name: "disks", run: &|seed| outcome(&disks(seed)) },
        Profile { name: "laggards", run: &|seed| outcome(&laggards(seed)) },
        Profile { name: "reigns", run: &|seed| outcome(&reigns(seed)) },
        Profile { name: "installs", run: &|seed| outcome(&installs(seed)) },
        Profile { name: "minorities", run: &|seed| outcome(&minorities(seed)) },
        Profile { name: "drops", run: &|seed| outcome(&drops(seed)) },
        Profile { name: "losses", run: &|seed| outcome(&losses(seed)) },
        Profile { name: "echoes", run: &|seed| outcome(&echoes(seed)) },
        Profile { name: "returns", run: &|seed| outcome(&returns(seed)) },
        Profile { name: "members", run: &|seed| outcome(&members(seed)) },
        Profile { name: "set-backs", run: &|seed| outcome(&set_backs(seed)) },
        Profile { name: "doubts", run: &|seed| outcome(&doubts(seed)) },
        Profile { name: "exhaustive", run: &exhaustive },
    ];
    let home = bug.and_then(|bug| RARE.iter().find(|(name, _)| *name == bug.name));
    if let Some(ground) = home.and_then(|(_, home)| all.iter().find(|ground| ground.name == *home)) {
        return core::slice::from_ref(ground);
    }
    let explores = bug.is_none_or(|bug| bug.module == Module::Raft);
    if explores { all } else { &all[..all.len() - 1] }
}

/// Runs the model checker on the entry of `Bounds::suite` with the index `seed`. Does nothing if there is no
/// such entry.
fn exhaustive(seed: u64) -> Outcome {
    let mut explorations = Bounds::suite().into_iter().map(|(_, bounds)| bounds);
    let Some(bounds) = explorations.nth(usize::try_from(seed).unwrap_or(usize::MAX)) else {
        return Outcome::default();
    };
    let found = explore(&bounds, &mut |_| ControlFlow::Continue(()));
    Outcome { violation: found.violation.map(|example| example.broken), simulated: 0 }
}

fn shards(seed: u64) -> Outcome {
    let violation = crate::sim::shards::run(seed).err();
    Outcome { simulated: violation.as_ref().map_or(0, |it| it.at), violation: violation.map(|it| it.what) }
}

/// Runs each of `scenarios` with `seed`, up to the first violation.
fn scenarios(scenarios: &[Scenario], seed: u64) -> Outcome {
    let violation = scenarios.iter().find_map(|scenario| (scenario.run)(seed).err());
    Outcome { simulated: violation.as_ref().map_or(0, |it| it.at), violation: violation.map(|it| it.what) }
}

fn outcome(plan: &Plan) -> Outcome {
    let report = run(plan, KvWorkload::draw(plan.seed));
    Outcome { violation: report.violation.map(|violation| violation.what), simulated: report.simulated }
}

/// Returns a plan with a random profile, whose faults are compressed into an eighth of the time.
fn any(seed: u64) -> Plan {
    let mut plan = Plan::draw(seed, None, None, 15 * HURRY);
    plan.faults.iter_mut().for_each(|(at, _)| *at /= HURRY);
    plan.errands.iter_mut().for_each(|(at, _)| *at /= HURRY);
    plan.faults_end /= HURRY;
    plan.end /= HURRY;
    plan
}

/// Returns a plan with frequent leader changes, which produce diverging logs and votes and appends from stale
/// terms. Half of the plans end with a long partition, which can leave a node with a higher term than the
/// leader's.
fn duel(seed: u64) -> Plan {
    let mut rng = Rng::stream(seed, 400);
    let mut faults = often(&mut rng, |rng| match rng.below(10) {
        0..=2 => Fault::Partition { shape: rng.next_u64(), lasts: soon(rng) },
        3 | 4 => Fault::Kill { who: who(rng), crash: crash(rng), down: soon(rng) },
        5 => Fault::KillAll { crash: crash(rng), down: soon(rng) / 4 },
        6 => Fault::Clog { from: who(rng), to: who(rng), lasts: soon(rng) },
        7 | 8 => Fault::Slow { who: who(rng), percent: 200 << rng.below(8), lasts: soon(rng) },
        _ => Fault::Weather { draw: rng.next_u64(), lasts: soon(rng) },
    });
    if rng.chance(1, 2) {
        faults.retain(|(at, _)| *at < 6 * SECOND);
        faults.push((7 * SECOND, Fault::Partition { shape: rng.next_u64(), lasts: 2 * SECOND }));
    }
    let quirks = [
        Quirk::NoPreVote,
        Quirk::NoCheckQuorum,
        Quirk::HastyElections,
        Quirk::OneEntryAppends,
        Quirk::NarrowWindow,
        Quirk::EarlySnapshots,
        Quirk::NoTrailing,
    ];
    plan(seed, &mut rng, &quirks, faults)
}

/// Returns a plan in which deposed leaders do not know that they have been replaced, while clients send
/// requests to them and retry at other nodes.
fn readers(seed: u64) -> Plan {
    let mut rng = Rng::stream(seed, 401);
    let faults = often(&mut rng, |rng| match rng.below(10) {
        0..=1 => Fault::Pause { who: Who::Leader, lasts: soon(rng) },
        2 => Fault::Pause { who: who(rng), lasts: soon(rng) },
        3 => Fault::Clog { from: who(rng), to: who(rng), lasts: soon(rng) },
        4 => Fault::BreakConnections { count: 1 + rng.below(4) },
        _ => Fault::Partition { shape: rng.next_u64(), lasts: soon(rng) },
    });
    let quirks = [Quirk::NoCheckQuorum, Quirk::HastyElections, Quirk::NoForwarding, Quirk::LittleUncommitted];
    plan(seed, &mut rng, &quirks, faults)
}

/// Returns a plan in which disks are damaged, swapped, wiped or rolled back, and machines lose power during
/// writes.
fn disks(seed: u64) -> Plan {
    let mut rng = Rng::stream(seed, 402);
    let mut faults = often(&mut rng, |rng| match rng.below(12) {
        0..=4 => {
            Fault::KillWithin { who: who(rng), crash: crash(rng), operations: rng.below(20), down: soon(rng) }
        }
        5 | 6 => Fault::Kill { who: who(rng), crash: Crash::Power, down: soon(rng) },
        7 => Fault::KillAll { crash: Crash::Power, down: soon(rng) },
        8 => Fault::Disk { who: who(rng), fault: DiskFault::FailedSync, lasts: SECOND },
        9 => Fault::Disk { who: who(rng), fault: DiskFault::RottenVoteCopy, lasts: SECOND },
        10 => Fault::Partition { shape: rng.next_u64(), lasts: soon(rng) },
        _ => Fault::Disk { who: who(rng), fault: DiskFault::Slow, lasts: soon(rng) },
    });
    // Add exactly one fault that takes a node's disk away or destroys its data.
    let loss = match rng.below(6) {
        0 | 1 => Fault::Wipe { who: who(&mut rng) },
        2 | 3 => Fault::RollBack { who: who(&mut rng) },
        4 => Fault::SwapDisks { one: who(&mut rng), other: who(&mut rng), lasts: SECOND },
        _ => Fault::Disk { who: who(&mut rng), fault: DiskFault::RottenRecord, lasts: SECOND },
    };
    let at = (1 + rng.below(3)) * SECOND;
    faults.insert(faults.partition_point(|(earlier, _)| *earlier < at), (at, loss));
    let quirks = [Quirk::TinySegments, Quirk::EarlySnapshots, Quirk::NoTrailing, Quirk::HastyElections];
    plan(seed, &mut rng, &quirks, faults)
}

/// Returns a plan in which followers fall behind and need a snapshot, and the leader changes while the snapshot
/// is being sent.
fn laggards(seed: u64) -> Plan {
    let mut rng = Rng::stream(seed, 403);
    let faults = often(&mut rng, |rng| match rng.below(8) {
        0..=2 => Fault::Partition { shape: rng.next_u64(), lasts: 3 * soon(rng) },
        3 | 4 => Fault::Slow { who: who(rng), percent: 1000 << rng.below(5), lasts: soon(rng) },
        5 => Fault::Kill { who: who(rng), crash: crash(rng), down: 2 * soon(rng) },
        6 => Fault::Disk { who: who(rng), fault: DiskFault::Slow, lasts: soon(rng) },
        _ => Fault::Clog { from: who(rng), to: who(rng), lasts: soon(rng) },
    });
    let quirks = [Quirk::NoTrailing, Quirk::TinyChunks, Quirk::HastyElections, Quirk::NoCheckQuorum];
    let mut plan = plan(seed, &mut rng, &quirks, faults);
    plan.quirks.push(Quirk::EarlySnapshots);
    plan
}

/// Returns a plan in which leaders are replaced so quickly that they replicate almost nothing, and each append
/// carries one entry. Logs then end in entries from many terms, as in figure 8 of the Raft paper.
fn reigns(seed: u64) -> Plan {
    let mut rng = Rng::stream(seed, 404);
    let short = |rng: &mut Rng| (20 + rng.below(200)) * MS;
    let mut at = SECOND;
    let mut faults = Vec::new();
    while at < 9 * SECOND {
        let fault = match rng.below(6) {
            0..=2 => Fault::Clog { from: Who::Leader, to: Who::Node(rng.below(64)), lasts: short(&mut rng) },
            3 => Fault::Kill { who: Who::Leader, crash: Crash::Process, down: short(&mut rng) },
            4 => Fault::Pause { who: Who::Leader, lasts: short(&mut rng) },
            _ => Fault::Partition { shape: rng.next_u64(), lasts: short(&mut rng) },
        };
        faults.push((at, fault));
        at += short(&mut rng) / 4;
    }
    let mut plan = plan(seed, &mut rng, &[Quirk::NoPreVote, Quirk::NoSnapshots], faults);
    plan.quirks.extend([
        Quirk::OneEntryAppends,
        Quirk::NarrowWindow,
        Quirk::NoCheckQuorum,
        Quirk::HastyElections,
    ]);
    plan
}

/// Returns a plan in which a leader sends a snapshot to a slow follower, and is then cut off and killed. The
/// next leader does not know that the snapshot's entries are committed, and sends the following entries before
/// the follower has installed the snapshot.
fn installs(seed: u64) -> Plan {
    let mut rng = Rng::stream(seed, 408);
    let (mut at, mut faults) = (SECOND, Vec::new());
    if rng.chance(1, 2) {
        faults.push((at, Fault::Weather { draw: rng.next_u64(), lasts: 15 * SECOND }));
    }
    while at < 15 * SECOND {
        let slow = rng.below(3);
        let (down, silent) = ((200 + rng.below(500)) * MS, rng.below(80) * MS);
        let who = Who::Node(slow);
        faults.push((at, Fault::Slow { who, percent: 1000 << rng.below(4), lasts: 2 * SECOND }));
        faults.push((at, Fault::Kill { who, crash: Crash::Process, down }));
        at += down + silent;
        for other in (0..3).filter(|node| *node != slow).map(Who::Node) {
            faults.push((at, Fault::Clog { from: Who::Leader, to: other, lasts: 300 * MS }));
        }
        at += rng.below(200) * MS;
        faults.push((at, Fault::Kill { who: Who::Leader, crash: Crash::Process, down: SECOND }));
        at += (1_200 + rng.below(500)) * MS;
    }
    let mut plan = plan(seed, &mut rng, &[Quirk::NoPreVote, Quirk::OneEntryAppends], faults);
    plan.quirks.extend([
        Quirk::EarlySnapshots,
        Quirk::NoTrailing,
        Quirk::HastyElections,
        Quirk::NoCheckQuorum,
    ]);
    Plan { nodes: 3, faults_end: at, end: at + SECOND, ..plan }
}

/// Returns a plan that repeatedly partitions two of five nodes from the rest. If the leader is among them, it
/// accepts entries that it cannot commit. After the partition heals, the two nodes must truncate those entries,
/// and they crash soon afterwards.
fn minorities(seed: u64) -> Plan {
    let mut rng = Rng::stream(seed, 406);
    let (mut at, mut faults) = (SECOND, Vec::new());
    while at < 7 * SECOND {
        let (shape, minority) = minority(&mut rng);
        let lasts = (1_050 + rng.below(800)) * MS;
        faults.push((at, Fault::Partition { shape, lasts }));
        at += lasts + (20 + rng.below(400)) * MS;
        for who in minority {
            let (crash, down) = (crash(&mut rng), (20 + rng.below(80)) * MS);
            faults.push(match rng.below(2) {
                0 => (at, Fault::Kill { who, crash, down }),
                _ => (at, Fault::KillWithin { who, crash, operations: rng.below(20), down }),
            });
            at += rng.below(200) * MS;
        }
        at += 200 * MS;
    }
    let quirks = [Quirk::EarlySnapshots, Quirk::NoTrailing, Quirk::NoCheckQuorum, Quirk::HastyElections];
    Plan { nodes: 5, ..plan(seed, &mut rng, &quirks, faults) }
}

/// Returns a plan like `minorities`, but with many truncated entries and few new entries to replace them:
/// clients keep sending to the isolated leader while the majority is slow to elect a new leader. One of the two
/// isolated nodes stays cut off for longer, and crashes while it discards its entries.
fn drops(seed: u64) -> Plan {
    let mut rng = Rng::stream(seed, 410);
    let (mut at, mut faults) = (4 * SECOND, Vec::new());
    while at < 16 * SECOND {
        let (shape, minority) = minority(&mut rng);
        let lasts = (1_500 + rng.below(2_000)) * MS;
        faults.push((at, Fault::Partition { shape, lasts }));
        let healed = at + lasts;
        let who = minority[rng.below(2) as usize];
        let shape = partition(
            &mut rng,
            |shape, _| matches!((shape, who), (Shape::Isolated(node), Who::Node(n)) if node.0 == n + 1),
        );
        let longer = (100 << rng.below(4)) * MS;
        faults.push((healed - 50 * MS, Fault::Partition { shape, lasts: longer }));
        let moment = if rng.chance(1, 2) { Moment::Install } else { Moment::Cut };
        let (crash, operations, down) = (crash(&mut rng), rng.below(6), (10 + rng.below(40)) * MS);
        faults.push((healed, Fault::KillAt { who, moment, crash, operations, down }));
        at = healed + 2 * SECOND;
    }
    let quirks = [Quirk::NoTrailing, Quirk::NoForwarding, Quirk::NoPreVote];
    let mut plan = plan(seed, &mut rng, &quirks, faults);
    plan.quirks.extend([Quirk::EarlySnapshots, Quirk::NoCheckQuorum, Quirk::SlowElections]);
    // Use many clients, because a client stops sending writes once one of its reads is waiting.
    let client = |number| Population {
        number,
        thinks: (20 + rng.below(100)) * MS,
        burst: 12,
        manner: if rng.chance(1, 2) { Manner::Plain } else { Manner::Pipeline },
        patience: Population::PATIENCE,
    };
    plan.clients = (0..30).map(client).collect();
    Plan { nodes: 5, faults_end: at, end: at + SECOND, ..plan }
}

/// Returns a plan in which two of five nodes are cut off for less than an election timeout, and a rollback
/// makes one of them lose its latest writes. If the other is the leader, no third node has those entries, so
/// the leader must not rely on the lost acknowledgement.
fn losses(seed: u64) -> Plan {
    let mut rng = Rng::stream(seed, 413);
    let (mut at, mut faults) = (4 * SECOND, Vec::new());
    while at < 10 * SECOND {
        let (shape, minority) = minority(&mut rng);
        faults.push((at, Fault::Partition { shape, lasts: 800 * MS }));
        let loss = time_of_a_small_loss(seed, at + (150 + rng.below(300)) * MS);
        faults.push((loss, Fault::RollBack { who: minority[rng.below(2) as usize] }));
        at += 2 * SECOND;
    }
    let mut plan = plan(seed, &mut rng, &[Quirk::NoTrailing], faults);
    plan.quirks.extend([Quirk::NoCheckQuorum, Quirk::SlowElections]);
    plan.clients.iter_mut().for_each(|client| client.thinks = 10 * MS);
    Plan { nodes: 5, faults_end: at, end: at + SECOND, ..plan }
}

/// Finds a partition that separates two of five nodes from the rest. Returns its seed and the two nodes.
fn minority(rng: &mut Rng) -> (u64, [Who; 2]) {
    let mut minority = [Who::Leader; 2];
    let shape = partition(rng, |shape, cuts| {
        // A node on the minority side has its links to exactly three other nodes cut.
        let is_cut_off = |node: &u64| cuts.iter().filter(|(from, _)| from.0 == node + 1).count() == 3;
        let cut_off: Vec<Who> = (0..5).filter(is_cut_off).map(Who::Node).collect();
        matches!(shape, Shape::Split(_)) && cut_off.try_into().map(|both| minority = both).is_ok()
    });
    (shape, minority)
}

/// Searches for a seed whose partition of five nodes satisfies `is_wanted`. The seed yields that partition only
/// if the cluster has a leader when the fault occurs.
fn partition(rng: &mut Rng, mut is_wanted: impl FnMut(Shape, &Cuts) -> bool) -> u64 {
    let nodes: Vec<NodeId> = (1..=5).map(NodeId).collect();
    loop {
        let shape = rng.next_u64();
        let (drawn, cuts) = Shape::draw(&mut Rng::new(shape), &nodes, Some(NodeId(0)));
        if is_wanted(drawn, &cuts) {
            return shape;
        }
    }
}

/// Returns a plan in which the followers' replies to a leader are held back until another node has been
/// elected, and then arrive all at once.
fn echoes(seed: u64) -> Plan {
    let mut rng = Rng::stream(seed, 407);
    let (mut at, mut faults) = (SECOND, Vec::new());
    while at < 8 * SECOND {
        let held = (300 + rng.below(700)) * MS;
        let later = rng.below(60) * MS;
        for node in (0..5).map(Who::Node) {
            faults.push((at, Fault::Clog { from: node, to: Who::Leader, lasts: held }));
        }
        for node in (0..5).map(Who::Node) {
            faults.push((at + later, Fault::Clog { from: Who::Leader, to: node, lasts: held + 100 * MS }));
        }
        at += held + later + (200 + rng.below(600)) * MS;
    }
    let mut plan = plan(seed, &mut rng, &[Quirk::HastyElections, Quirk::NoForwarding], faults);
    plan.quirks.push(Quirk::NoCheckQuorum);
    plan
}

/// Returns a plan in which a leader is deposed and soon re-elected, while a follower's requests to it are held
/// back. In between, that follower's clients continue with the interim leader.
fn returns(seed: u64) -> Plan {
    let mut rng = Rng::stream(seed, 409);
    let (mut at, mut faults) = (SECOND, Vec::new());
    while at < 12 * SECOND {
        let lasts = (700 + rng.below(1_000)) * MS;
        faults.push((at, Fault::Clog { from: Who::Node(rng.below(5)), to: Who::Leader, lasts }));
        let mut pause = at + (20 + rng.below(100)) * MS;
        for _ in 0..3 {
            faults.push((pause, Fault::Pause { who: Who::Leader, lasts: (90 + rng.below(60)) * MS }));
            pause += (170 + rng.below(120)) * MS;
        }
        at += lasts + 200 * MS;
    }
    let mut plan = plan(seed, &mut rng, &[Quirk::NoPreVote, Quirk::NoCheckQuorum], faults);
    plan.quirks.push(Quirk::HastyElections);
    for client in &mut plan.clients {
        client.manner = Manner::Pipeline;
    }
    Plan { nodes: 5, faults_end: at, end: at + SECOND, ..plan }
}

/// Returns a plan with rapid membership changes, during which leaders are cut off or killed.
fn members(seed: u64) -> Plan {
    let mut rng = Rng::stream(seed, 411);
    let (mut at, mut faults, mut errands) = (SECOND, Vec::new(), Vec::new());
    while at < 14 * SECOND {
        errands.push((at, Errand::draw(&mut rng)));
        if rng.chance(1, 3) {
            let soon_after = at + rng.below(20) * MS;
            let fault = match rng.below(4) {
                0 => Fault::Kill { who: Who::Leader, crash: crash(&mut rng), down: soon(&mut rng) },
                1 => Fault::Clog { from: Who::Leader, to: who(&mut rng), lasts: soon(&mut rng) },
                _ => Fault::Partition { shape: rng.next_u64(), lasts: soon(&mut rng) },
            };
            faults.push((soon_after, fault));
        }
        at += (20 + rng.below(300)) * MS;
    }
    faults.sort_by_key(|(at, _)| *at);
    let quirks = [Quirk::NoPreVote, Quirk::NoCheckQuorum, Quirk::EarlySnapshots, Quirk::NoTrailing];
    let mut plan = plan(seed, &mut rng, &quirks, faults);
    plan.quirks.push(Quirk::HastyElections);
    let nodes = 1 + rng.below(5);
    Plan { nodes, errands, faults_end: at, end: at + SECOND, ..plan }
}

/// Returns a plan in which disks are rolled back or copied with few other faults, so that detection depends on
/// what peers remember about those disks.
fn set_backs(seed: u64) -> Plan {
    let mut rng = Rng::stream(seed, 412);
    let mut faults = Vec::new();
    for round in 0..3 {
        let at = (8 + 12 * round) * SECOND;
        if rng.chance(1, 2) {
            let lasts = SECOND + soon(&mut rng);
            faults.push((at - 3 * SECOND, Fault::Partition { shape: rng.next_u64(), lasts }));
        }
        faults.push((at + rng.below(SECOND), Fault::RollBack { who: who(&mut rng) }));
    }
    let quirks = [Quirk::EarlySnapshots, Quirk::NoTrailing, Quirk::NoPreVote, Quirk::HastyElections];
    let mut plan = plan(seed, &mut rng, &quirks, faults);
    plan.clients.truncate(3);
    Plan { faults_end: 44 * SECOND, end: 45 * SECOND, ..plan }
}

/// Returns a plan in which leaders die with writes in flight, and the other nodes refuse the retries. The clients give
/// up before the next leader commits those writes, or return after their sessions have expired.
fn doubts(seed: u64) -> Plan {
    let mut rng = Rng::stream(seed, 414);
    let kill = |second| {
        (second * SECOND, Fault::Kill { who: Who::Leader, crash: Crash::Process, down: soon(&mut rng) })
    };
    let faults = (2..9).map(kill).collect();
    let mut plan = plan(seed, &mut rng, &[Quirk::ShortSessions], faults);
    plan.quirks.push(Quirk::NoForwarding);
    for client in &mut plan.clients {
        let patience = if client.number % 2 == 0 { 200 * MS } else { Population::PATIENCE };
        *client = Population { thinks: 5 * MS, manner: Manner::Session, patience, ..*client };
    }
    plan
}

/// Returns a ten-second plan with `faults`, three to five nodes and six clients. Each of `quirks` is enabled
/// with a probability of one half.
fn plan(seed: u64, rng: &mut Rng, quirks: &[Quirk], faults: Vec<(Micros, Fault)>) -> Plan {
    let nodes = [3, 3, 4, 5][rng.below(4) as usize];
    let client = |number| Population {
        number,
        thinks: (5 + rng.below(60)) * MS,
        burst: [1, 1, 4, 12][rng.below(4) as usize],
        manner: Manner::draw(rng),
        patience: [Population::PATIENCE, 2 * SECOND, SECOND / 2][rng.below(3) as usize],
    };
    let clients = (0..6).map(client).collect();
    let quirks = quirks.iter().copied().filter(|_| rng.chance(1, 2)).collect();
    let (faults_end, end) = (9 * SECOND, 10 * SECOND);
    let errands = Vec::new();
    Plan { faults_end, end, quirks, faults, errands, clients, ..Plan::draw(seed, None, Some(nodes), 10) }
}

fn often(rng: &mut Rng, mut fault: impl FnMut(&mut Rng) -> Fault) -> Vec<(Micros, Fault)> {
    let mut at = SECOND;
    let mut faults = Vec::new();
    while at < 9 * SECOND {
        faults.push((at, fault(rng)));
        at += soon(rng);
    }
    faults
}

/// Draws a short duration, ranging from a fraction of an election timeout to several election timeouts.
fn soon(rng: &mut Rng) -> Micros {
    ((20 * MS) << rng.below(6)) + rng.below(40 * MS)
}

fn who(rng: &mut Rng) -> Who {
    if rng.chance(1, 2) { Who::Leader } else { Who::Node(rng.below(64)) }
}

fn crash(rng: &mut Rng) -> Crash {
    if rng.chance(1, 2) { Crash::Process } else { Crash::Power }
}
