//! The tests of part 2C of the MIT lab: persistence across crashes and restarts.

use bytes::Bytes;

use super::agreement::{Accepted, Agreement, Offer, Verdict};
use super::servers::{ET, MS, Servers};
use super::{LabReport, LabTest, pace};
use crate::raft::NodeId;
use crate::sim::cluster::Checked;
use crate::time::Micros;

pub(super) fn persist_1(test: &LabTest, seed: u64) -> Checked<LabReport> {
    let mut servers = Servers::new(test, seed)?;
    servers.agree("11", 3, true)?;
    restart_all(&mut servers)?;
    servers.agree("12", 3, true)?;
    let leader = servers.leader_check()?;
    servers.disconnect(leader);
    servers.restart_connected(leader)?;
    servers.agree("13", 3, true)?;
    let leader = servers.leader_check()?;
    servers.disconnect(leader);
    servers.agree("14", 2, true)?;
    servers.restart_connected(leader)?;
    // Wait until the restarted server has caught up, before the next server is disconnected.
    servers.wait_for(4, 3, None)?;
    let leader = servers.leader_check()?;
    let follower = servers.after(leader, 1);
    servers.disconnect(follower);
    servers.agree("15", 2, true)?;
    servers.restart_connected(follower)?;
    servers.agree("16", 3, true)?;
    Ok(servers.report())
}

pub(super) fn restart_all(servers: &mut Servers) -> Checked<()> {
    servers.all().into_iter().for_each(|node| servers.crash(node));
    servers.all().into_iter().try_for_each(|node| servers.restart_connected(node))
}

pub(super) fn persist_2(test: &LabTest, seed: u64) -> Checked<LabReport> {
    let mut servers = Servers::new(test, seed)?;
    let mut value = 10;
    let mut next = || {
        value += 1;
        format!("{value}")
    };
    for _ in 0..5 {
        servers.agree(next(), 5, true)?;
        let leader = servers.leader_check()?;
        let [a, b, c, d] = [1, 2, 3, 4].map(|places| servers.after(leader, places));
        [a, b].into_iter().for_each(|node| servers.disconnect(node));
        servers.agree(next(), 3, true)?;
        [leader, c, d].into_iter().for_each(|node| servers.disconnect(node));
        servers.restart_connected(a)?;
        servers.restart_connected(b)?;
        servers.sleep(ET)?;
        servers.restart_connected(c)?;
        servers.agree(next(), 3, true)?;
        servers.connect(d);
        servers.connect(leader);
    }
    servers.agree("1000", 5, true)?;
    Ok(servers.report())
}

pub(super) fn persist_3(test: &LabTest, seed: u64) -> Checked<LabReport> {
    let mut servers = Servers::new(test, seed)?;
    servers.agree("101", 3, true)?;
    let leader = servers.leader_check()?;
    let [a, b] = [1, 2].map(|places| servers.after(leader, places));
    servers.disconnect(b);
    servers.agree("102", 2, true)?;
    servers.crash(leader);
    servers.crash(a);
    servers.connect(b);
    servers.restart_connected(leader)?;
    servers.agree("103", 2, true)?;
    servers.restart_connected(a)?;
    servers.agree("104", 3, true)?;
    Ok(servers.report())
}

/// Returns a random delay between two rounds of a Figure 8 test. It is usually below 13 ms, but one time in ten
/// it is up to 500 ms, to leave time for an election.
fn figure_8_pause(servers: &mut Servers) -> Micros {
    if servers.rng.chance(100, 1000) { servers.rng.below(500) * MS } else { servers.rng.below(13) * MS }
}

/// Submits a random command to every running server, and returns the last connected server that accepted its
/// command as leader.
fn last_to_take(servers: &mut Servers) -> Checked<Option<NodeId>> {
    let up: Vec<NodeId> = servers.all().into_iter().filter(|&node| servers.is_up(node)).collect();
    let offers: Vec<_> = up.into_iter().map(|node| (node, servers.number())).collect();
    let takers = servers.start_each(&offers)?.into_iter().flatten().map(|accepted| accepted.node);
    Ok(takers.filter(|&node| servers.is_connected(node)).last())
}

/// Tests the scenario of Figure 8 in the Raft paper: leaders repeatedly crash while their logs hold uncommitted
/// entries of older terms.
pub(super) fn figure_8(test: &LabTest, seed: u64) -> Checked<LabReport> {
    let mut servers = Servers::new(test, seed)?;
    let value = servers.number();
    servers.agree(value, 1, true)?;
    let all = servers.all();
    for _ in 0..1000 {
        let leader = last_to_take(&mut servers)?;
        let pause = figure_8_pause(&mut servers);
        servers.sleep(pause)?;
        if let Some(leader) = leader {
            servers.crash(leader);
        }
        if all.iter().filter(|&&node| servers.is_up(node)).count() < 3 {
            let one = servers.random();
            if !servers.is_up(one) {
                servers.restart_connected(one)?;
            }
        }
    }
    for node in all.into_iter() {
        if !servers.is_up(node) {
            servers.restart_connected(node)?;
        }
    }
    let value = servers.number();
    servers.agree(value, 5, true)?;
    Ok(servers.report())
}

pub(super) fn unreliable_agree(test: &LabTest, seed: u64) -> Checked<LabReport> {
    let mut servers = Servers::new(test, seed)?;
    for round in 1..50 {
        let now = servers.sim.now();
        let beside = (0..4).map(|place| Agreement::new(format!("{}", 100 * round + place), 1, true, now));
        servers.background.extend(beside);
        servers.agree(format!("{round}"), 1, true)?;
    }
    pace::set_weather(test, false, &mut servers.sim.network);
    while !servers.background.is_empty() {
        servers.sleep(MS)?;
    }
    servers.agree("100", 5, true)?;
    let count = servers.oracle.count();
    servers.require(count >= 246, || format!("only {count} commands are committed"))?;
    Ok(servers.report())
}

/// Tests the scenario of Figure 8 in the Raft paper on an unreliable network, with disconnections instead of
/// crashes and with heavily delayed replies.
pub(super) fn figure_8_unreliable(test: &LabTest, seed: u64) -> Checked<LabReport> {
    let mut servers = Servers::new(test, seed)?;
    let value = servers.number();
    servers.agree(value, 1, true)?;
    let all = servers.all();
    for round in 0..1000 {
        if round == 200 {
            pace::reorder_replies(test, &mut servers.sim.network);
        }
        let leader = last_to_take(&mut servers)?;
        let pause = figure_8_pause(&mut servers);
        servers.sleep(pause)?;
        if let Some(leader) = leader.filter(|_| servers.rng.chance(1, 2)) {
            servers.disconnect(leader);
        }
        if servers.connected() < 3 {
            let one = servers.random();
            servers.connect(one);
        }
    }
    all.into_iter().for_each(|node| servers.connect(node));
    let value = servers.number();
    servers.agree(value, 5, true)?;
    Ok(servers.report())
}

/// A client of the churn tests. It submits each of its values to all running servers, and remembers the values
/// that it saw committed.
#[derive(Debug)]
struct Churner {
    me: u64,
    value: u64,
    stage: Stage,
    saw: Vec<Bytes>,
}

#[derive(Debug)]
enum Stage {
    Idle(Micros),
    /// Waiting for the servers' answers. Holds the time of submission, the pending submissions, and the last
    /// submission that a leader accepted.
    Offering(Micros, Vec<Offer>, Option<Accepted>),
    /// Polling, with increasing delays, whether the accepted command has committed. Holds the command, the
    /// number of polls so far, and the time of the next poll.
    Looking(Accepted, usize, Micros),
}

impl Churner {
    const LOOKS: [Micros; 5] = [10, 20, 50, 100, 200];

    fn new(me: u64) -> Self {
        Self { me, value: 0, stage: Stage::Idle(0), saw: Vec::new() }
    }

    fn advance(&mut self, servers: &mut Servers, is_stopping: bool) {
        let now = servers.sim.now();
        match &mut self.stage {
            Stage::Idle(until) if *until > now || is_stopping => {}
            Stage::Idle(_) => {
                let value: String = format!("{}-{}", self.me, self.value);
                self.value += 1;
                let up: Vec<NodeId> = servers.all().into_iter().filter(|&node| servers.is_up(node)).collect();
                let offers = up.into_iter().map(|node| servers.offer(node, &value)).collect();
                self.stage = Stage::Offering(now, offers, None);
            }
            Stage::Offering(since, open, taken) => {
                open.retain_mut(|offer| match servers.verdict(offer) {
                    Verdict::Open => true,
                    Verdict::Refused => false,
                    Verdict::Accepted(accepted) => {
                        *taken = Some(accepted);
                        false
                    }
                });
                if open.is_empty() {
                    self.stage = match taken.take() {
                        // Skip the first poll, which would happen immediately and find nothing.
                        Some(accepted) => Stage::Looking(accepted, 1, *since + Self::LOOKS[0] * MS),
                        None => Stage::Idle(now + (79 + 17 * self.me) * MS),
                    };
                }
            }
            Stage::Looking(_, _, look_at) if *look_at > now => {}
            Stage::Looking(accepted, looks, look_at) => match servers.oracle.command(accepted.number) {
                Some(command) => {
                    if *command == accepted.command {
                        self.saw.push(accepted.command.clone());
                    }
                    self.stage = Stage::Idle(now);
                }
                None if *looks == Self::LOOKS.len() => self.stage = Stage::Idle(now),
                None => {
                    *look_at = now + Self::LOOKS[*looks] * MS;
                    *looks += 1;
                }
            },
        }
    }

    fn is_idle(&self) -> bool {
        matches!(self.stage, Stage::Idle(_))
    }
}

fn churn_on(servers: &mut Servers, clients: &mut [Churner], micros: Micros) -> Checked<()> {
    let end = servers.sim.now() + micros;
    while servers.sim.now() < end {
        clients.iter_mut().for_each(|client| client.advance(servers, false));
        servers.sleep(MS)?;
    }
    Ok(())
}

/// Injects one round of random faults: may disconnect a server, restart or reconnect a server, and crash a
/// server.
fn disturb(servers: &mut Servers) -> Checked<()> {
    if servers.rng.chance(200, 1000) {
        let one = servers.random();
        servers.disconnect(one);
    }
    if servers.rng.chance(500, 1000) {
        let one = servers.random();
        if !servers.is_up(one) {
            servers.restart(one)?;
        }
        servers.connect(one);
    }
    if servers.rng.chance(200, 1000) {
        let one = servers.random();
        if servers.is_up(one) {
            servers.crash(one);
        }
    }
    Ok(())
}

/// Runs clients while servers randomly crash, restart and disconnect. Checks that every command that a client
/// saw committed is in the final log.
pub(super) fn churn(test: &LabTest, seed: u64) -> Checked<LabReport> {
    let mut servers = Servers::new(test, seed)?;
    let mut clients: Vec<Churner> = (0..3).map(Churner::new).collect();
    for _ in 0..20 {
        disturb(&mut servers)?;
        churn_on(&mut servers, &mut clients, 700 * MS)?;
    }
    churn_on(&mut servers, &mut clients, ET)?;
    pace::set_weather(test, false, &mut servers.sim.network);
    for node in servers.all() {
        if !servers.is_up(node) {
            servers.restart(node)?;
        }
        servers.connect(node);
    }
    while !clients.iter().all(Churner::is_idle) {
        clients.iter_mut().for_each(|client| client.advance(&mut servers, true));
        servers.sleep(MS)?;
    }
    servers.sleep(ET)?;
    let value = servers.number();
    let last = servers.agree(value, 5, true)?;
    for number in 1..=last {
        servers.wait_for(number, 5, None)?;
    }
    let committed: std::collections::BTreeSet<&Bytes> =
        (1..=last).filter_map(|number| servers.oracle.command(number)).collect();
    let lost = clients.iter().flat_map(|client| &client.saw).find(|command| !committed.contains(command));
    servers.require(lost.is_none(), || format!("{lost:?} was seen committed and is not in the log"))?;
    Ok(servers.report())
}
