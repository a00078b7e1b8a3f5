//! Short random runs of a cluster of Raft cores, with lost, duplicated and reordered messages, slow disks and
//! crashes. The safety properties of figure 3 of the Raft paper must hold after every step, and the cluster
//! must make progress once the faults end.

use std::collections::BTreeMap;

use super::super::*;
use super::cluster::{Cluster, KINDS, configuration, member};
use super::text;
use crate::rng::Rng;

mod sleep;

struct Run {
    rng: Rng,
    cluster: Cluster,
    /// The ids of all nodes: the initial members, and spare nodes that a membership change may add.
    ids: Vec<NodeId>,
}

impl Run {
    fn new(seed: u64) -> Self {
        Self::with_sleep(seed, None)
    }

    fn with_sleep(seed: u64, idle: Option<Micros>) -> Self {
        let mut rng = Rng::new(seed);
        let (voters, learners): (&[u64], &[u64]) = [
            (&[1, 2, 3][..], &[][..]),
            (&[1, 2, 3, 4, 5], &[]),
            (&[1, 2, 3], &[4]),
            (&[1], &[]),
            (&[1, 2], &[]),
        ][rng.below(5) as usize];
        let (pre_vote, check_quorum) = (!rng.chance(1, 5), !rng.chance(1, 5));
        let trailing_bytes = rng.below(300) as usize;
        let tight = rng.chance(1, 3);
        let mut configuration = configuration(voters, learners);
        if rng.chance(1, 6) {
            // Start in a joint configuration, as if a membership change had been in progress since the cluster
            // was formed.
            configuration.outgoing = configuration.members.keys().copied().filter(|id| id.0 != 2).collect();
        }
        let lease = (check_quorum && rng.chance(1, 3)).then_some(250_000);
        let configure = |id| Config {
            pre_vote,
            lease,
            max_promotion_lag_bytes: 300,
            check_quorum,
            trailing_bytes,
            max_append_bytes: 150,
            max_inflight_appends: 3,
            max_inflight_bytes: if tight { 100 } else { 1000 },
            max_uncommitted_bytes: if tight { 300 } else { 100_000 },
            max_pending_reads: 5,
            snapshot_chunk_bytes: 16,
            ..Config::new(id, seed)
        };
        let mut cluster = Cluster::new(&configuration, configure);
        cluster.observer.shadows = idle.is_none().then(Default::default);
        cluster.sleep_after(idle);
        let mut ids: Vec<NodeId> = configuration.members.keys().copied().collect();
        if rng.chance(1, 2) {
            for id in [NodeId(6), NodeId(7)] {
                cluster.join(configure(id));
                ids.push(id);
            }
        }
        ids.iter().for_each(|&id| cluster.start(id));
        Self { rng, cluster, ids }
    }

    fn any(&mut self) -> NodeId {
        self.ids[self.rng.below(self.ids.len() as u64) as usize]
    }

    /// Picks a random member, and steps it with one batch of random events.
    fn turn(&mut self) {
        let id = self.any();
        let mut batch = Vec::new();
        self.take_messages(id, &mut batch);
        if self.rng.chance(1, 3) {
            let count = 1 + self.rng.below(3) as usize;
            batch.extend(self.cluster.sync(id, count));
        }
        if self.cluster.members[&id].raft.is_none() {
            if self.rng.chance(1, 10) {
                self.cluster.start(id);
            }
            return;
        }
        if self.rng.chance(1, 2) {
            batch.extend(self.cluster.members.get_mut(&id).unwrap().jobs.pop_front());
        }
        if self.rng.chance(1, 8) {
            for _ in 0..=self.rng.below(3) {
                let data = format!("{}", self.cluster.last_proposal + 1).into();
                batch.push(self.cluster.proposal(data));
            }
        }
        if self.rng.chance(1, 10) {
            batch.push(self.cluster.read());
        }
        if self.rng.chance(1, 12) && self.ids.len() > 1 {
            let change = self.change();
            batch.push(self.cluster.reconfigure(change));
        }
        if self.rng.chance(1, 60) {
            let to = if self.rng.chance(1, 2) { Some(self.any()) } else { None };
            batch.push(self.cluster.transfer(to));
        }
        if self.rng.chance(1, 30) {
            let applied = self.cluster.raft(id).status().applied;
            let back = self.rng.below(3);
            batch.extend(self.cluster.save(id, applied.saturating_sub(back)));
        }
        if self.rng.chance(1, 100) {
            self.cluster.spoil(id);
        }
        if self.rng.chance(1, 60) {
            let peer = self.any();
            batch.push(if self.rng.chance(1, 2) {
                Event::Unreachable { peer }
            } else {
                Event::Contact { peer }
            });
        }
        let due = self.cluster.members[&id].wake.is_some_and(|at| at <= self.cluster.now);
        if due || self.rng.chance(1, 20) {
            batch.push(Event::Wake);
        }
        self.cluster.step(id, batch);
    }

    /// Returns a random membership change, which may be invalid.
    fn change(&mut self) -> Change {
        let mut steps = Vec::new();
        for _ in 0..=self.rng.below(3) {
            let id = self.any();
            let kinds = [
                MemberChange::AddLearner { id, member: member(id.0) },
                MemberChange::Promote(id),
                MemberChange::Promote(id),
                MemberChange::Demote(id),
                MemberChange::Remove(id),
            ];
            steps.push(kinds[self.rng.below(5) as usize].clone());
        }
        if self.rng.chance(1, 10) {
            return Change::leave();
        }
        Change { steps, auto_leave: self.rng.chance(3, 4), force: self.rng.chance(1, 3) }
    }

    fn take_messages(&mut self, id: NodeId, batch: &mut Vec<Event>) {
        for _ in 0..self.rng.below(4) {
            let bound: Vec<usize> =
                (0..self.cluster.flights.len()).filter(|&i| self.cluster.flights[i].to == id).collect();
            if bound.is_empty() {
                return;
            }
            // Usually deliver the oldest message, but one time in four pick a random message, to simulate
            // reordering.
            let pick = if self.rng.chance(1, 4) { self.rng.below(bound.len() as u64) as usize } else { 0 };
            let doubled = self.rng.chance(1, 15);
            let flight = match doubled {
                true => self.cluster.flights[bound[pick]].clone(),
                false => self.cluster.flights.remove(bound[pick]),
            };
            if self.rng.chance(1, 12) || self.cluster.is_cut(flight.from, flight.to) {
                continue;
            }
            batch.push(Event::Receive { from: flight.from, message: flight.message });
        }
    }

    fn disturb(&mut self) {
        if self.rng.chance(1, 150) {
            let id = self.any();
            let surviving = self.rng.below(3) as usize;
            self.cluster.crash(id, surviving);
        }
        if self.rng.chance(1, 100) {
            let (a, b) = (self.any(), self.any());
            self.cluster.cut.push((a, b));
            if self.rng.chance(1, 2) {
                self.cluster.cut.push((b, a));
            }
        }
        if self.rng.chance(1, 150) {
            self.cluster.cut.clear();
        }
        // Bound the backlog of delayed messages by dropping the oldest 100.
        if self.cluster.flights.len() > 200 {
            self.cluster.flights.drain(..100);
        }
    }

    /// Formats the role, term, log position and configurations of every running member, for failure messages.
    fn show(&self) -> String {
        let mut text = String::new();
        for raft in self.cluster.members.values().filter_map(|member| member.raft.as_ref()) {
            let status = raft.status();
            text += &format!(
                "{:?} {:?}@{} of {:?} log={:?} commit={} persisted={}",
                status.id,
                status.role,
                status.term,
                status.leader,
                status.last,
                status.commit,
                status.persisted
            );
            for (since, configuration) in &raft.membership.history {
                text += &format!(" {since}:{}", text::configuration(&configuration.to_cbor()));
            }
            if let State::Leader(lead) = &raft.state {
                text += &format!(" {:?} {:?}", lead.handover, lead.peers);
            }
            text += "\n";
        }
        text
    }

    /// Ends all faults and restarts crashed nodes, then asserts that a new entry commits and reaches every
    /// member.
    fn recover(&mut self, context: &str) {
        self.cluster.cut.clear();
        for id in self.ids.clone() {
            if self.cluster.members[&id].raft.is_none() {
                self.cluster.start(id);
            }
        }
        self.cluster.run_for(10_000_000);
        if !self.cluster.members.values().all(|member| member.config.check_quorum) {
            // Without `check_quorum`, followers do not ignore vote requests while they have a leader. A node
            // that does not know of its removal could then disrupt the cluster forever, so stop the removed
            // nodes.
            let committed =
                self.cluster.history.iter().rev().find(|(entry, _)| entry.kind == EntryKind::Configuration);
            let members = Configuration::from_cbor(&committed.unwrap().0.data).unwrap().members;
            let strangers: Vec<NodeId> =
                self.ids.iter().copied().filter(|id| !members.contains_key(id)).collect();
            strangers.into_iter().for_each(|id| self.cluster.crash(id, 0));
            self.cluster.run_for(2_000_000);
        }
        let leader = self.cluster.leader().unwrap_or_else(|| panic!("{context}: no leader\n{}", self.show()));
        let proposal = self.cluster.proposal("last".into());
        self.cluster.step(leader, [proposal].into());
        self.cluster.run_for(2_000_000);
        let last = self.cluster.history.last().unwrap().0.clone();
        assert_eq!(last.data, "last", "{context}: the cluster does not go on\n{}", self.show());
        let members: Vec<NodeId> =
            self.cluster.raft(leader).configuration().members.keys().copied().collect();
        for id in members {
            let status = self.cluster.raft(id).status();
            assert_eq!(status.applied, last.id.index, "{context}: {id:?} stays behind");
            assert_eq!(status.persisted, last.id.index, "{context}: {id:?} has it not on disk");
        }
    }
}

fn run(seed: u64, turns: usize) -> Run {
    let mut run = Run::new(seed);
    for turn in 0..turns {
        run.cluster.now += run.rng.below(4_000);
        run.turn();
        run.disturb();
        if turn % 50 == 0 {
            run.cluster.check_log_matching();
        }
    }
    let halted = run.cluster.members.values().find_map(|m| m.halted.clone());
    assert_eq!(halted, None, "seed {seed}");
    run.recover(&format!("seed {seed}"));
    run
}

#[test]
fn raft_safety_properties_hold_under_random_faults_and_the_cluster_recovers() {
    // Set `SEED=n` to run only seed n, or `RUNS=n` to run the first n seeds.
    let number = |name| std::env::var(name).ok().and_then(|n| n.parse::<u64>().ok());
    let seeds = match number("SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number("RUNS").unwrap_or(if crate::effort::is_thorough() { 150 } else { 30 }),
    };
    let mut reached = BTreeMap::new();
    for seed in seeds.clone() {
        match std::panic::catch_unwind(|| run(seed, 3000).cluster.observer.counts) {
            Ok(counts) => counts.into_iter().for_each(|(kind, n)| *reached.entry(kind).or_insert(0) += n),
            Err(panic) => {
                std::eprintln!("seed {seed}: try again with SEED={seed}");
                std::panic::resume_unwind(panic);
            }
        }
    }
    if seeds.end - seeds.start >= 100 {
        let missed: Vec<_> = KINDS.iter().filter(|&kind| !reached.contains_key(kind)).collect();
        assert!(missed.is_empty(), "the runs never reach {missed:?}");
    }
}

#[test]
fn the_same_seed_gives_the_same_run() {
    let trace = |seed| {
        let mut run = Run::new(seed);
        run.cluster.observer.tracing = true;
        (0..1000).for_each(|_| {
            run.cluster.now += run.rng.below(4_000);
            run.turn();
        });
        run.cluster.observer.trace
    };
    assert_eq!(trace(3), trace(3));
    assert_ne!(trace(3), trace(4));
}
