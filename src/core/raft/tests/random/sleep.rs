//! Random runs of groups that sleep. Storms of the usual faults alternate with calm, in which the group must fall
//! asleep. Then a fault hits the sleeping group, and a request at any member of a connected majority must be answered.

use super::*;
use crate::planted::assert_fails;

const ET: Micros = 300_000;

impl Run {
    /// Returns the members of the committed configuration, and that configuration.
    fn members(&self) -> (Vec<NodeId>, Configuration) {
        let last =
            self.cluster.history.iter().rev().find(|(entry, _)| entry.kind == EntryKind::Configuration);
        let configuration =
            Configuration::from_cbor(&last.expect("the first entry").0.data).expect("a configuration");
        (configuration.members.keys().copied().collect(), configuration)
    }

    /// Injects the faults of the other random runs. Now and then, nothing is asked for so long that the group is
    /// falling asleep when the faults go on.
    fn storm(&mut self) {
        for _ in 0..self.rng.below(400) {
            self.cluster.now += self.rng.below(4_000);
            self.turn();
            self.disturb();
            if self.rng.chance(1, 200) {
                let id = self.any();
                self.cluster.step(id, [Event::Campaign].into());
            }
            if self.rng.chance(1, 30) {
                self.cluster.run_for(self.rng.below(2 * ET));
                if let Some(leader) =
                    self.cluster.leader().filter(|it| self.cluster.members[it].wake.is_some())
                {
                    self.cluster.wake(leader);
                }
            }
        }
    }

    /// Ends all faults as hosts would report it, and asserts that all members apply everything and fall asleep.
    fn calm(&mut self) {
        self.cluster.cut.clear();
        self.ids.clone().into_iter().for_each(|id| self.cluster.start(id));
        for id in self.ids.clone() {
            self.cluster.step(id, self.ids.iter().map(|&peer| Event::Restarted { peer }).collect());
        }
        // Removed nodes go on running, and must not keep the group awake.
        self.cluster.run_for(60 * ET);
        for id in self.members().0 {
            let (raft, wake) = (self.cluster.raft(id), self.cluster.members[&id].wake);
            assert!(raft.is_asleep() && wake.is_none(), "{id:?} is awake\n{}", self.show());
            assert!(!raft.is_removed(), "{id:?} believes that it is removed\n{}", self.show());
            assert_eq!(
                raft.status().applied,
                self.cluster.history.len() as LogIndex,
                "{id:?} lags\n{}",
                self.show()
            );
        }
    }

    /// Reports the loss and the return of a host that has no member, which must wake nobody.
    fn report_a_stranger(&mut self) {
        let peer = NodeId(99);
        for id in self.members().0 {
            self.cluster.step(id, [Event::Unreachable { peer }, Event::Restarted { peer }].into());
            assert!(self.cluster.raft(id).is_asleep(), "a stranger wakes {id:?}\n{}", self.show());
        }
    }

    /// Crashes a member while the group is falling asleep, and reports that to all others before the member's last
    /// messages arrive. Without any request, the others must then have a leader and fall asleep.
    fn report_before_late_messages(&mut self) {
        let (mut members, configuration) = self.members();
        let victim = members.swap_remove(self.rng.below(members.len() as u64) as usize);
        let has_majority = quorum::agreed(&configuration, |id| (id != victim).into()) > 0;
        let Some(leader) = self.cluster.leader().filter(|_| has_majority) else { return };
        self.cluster.propose(leader, "before the report");
        self.cluster.run_for(self.rng.below(2 * ET) >> self.rng.below(6));
        if self.cluster.members[&leader].wake.is_some() {
            self.cluster.wake(leader);
        }
        for _ in 0..self.rng.below(self.cluster.flights.len() as u64 + 1) {
            self.cluster.deliver(0);
        }
        self.cluster.crash(victim, 0);
        members.iter().for_each(|&id| self.cluster.step(id, [Event::Unreachable { peer: victim }].into()));
        self.cluster.run_for(60 * ET);
        let is_asleep = members.iter().all(|&id| self.cluster.raft(id).is_asleep());
        assert!(is_asleep && self.cluster.leader().is_some(), "no rest without {victim:?}\n{}", self.show());
    }

    /// Takes a member away from the sleeping group, and tells any part of the others. An operator may then try to
    /// remove a member. Then a client sends a write to a random member of the rest, and follows its redirections.
    fn strike(&mut self) {
        let (mut members, configuration) = self.members();
        let leader = self.cluster.leader().filter(|_| self.rng.chance(1, 2));
        let victim = leader.unwrap_or(members[self.rng.below(members.len() as u64) as usize]);
        members.retain(|id| *id != victim);
        if quorum::agreed(&configuration, |id| (id != victim).into()) == 0 {
            return;
        }
        match self.rng.chance(1, 2) {
            true => self.cluster.crash(victim, 0),
            false => self.cluster.isolate(victim),
        }
        for &id in members.iter().filter(|_| self.rng.chance(1, 3)) {
            self.cluster.step(id, [Event::Unreachable { peer: victim }].into());
        }
        self.cluster.run_for(self.rng.below(20 * ET));
        if let Some(leader) = self.cluster.leader().filter(|it| *it != victim && self.rng.chance(1, 3)) {
            self.cluster.run_for(2 * ET);
            let removal = Change::one(MemberChange::Remove(self.any()));
            for _ in 0..10 {
                let change = self.cluster.reconfigure(removal.clone());
                self.cluster.step(leader, [change].into());
                self.cluster.run_for(ET / 4);
            }
        }
        let (_, configuration) = self.members();
        // Only a voter can start an election, so the client must know one.
        members.retain(|id| configuration.is_voter(*id));
        let (first, data) =
            (members[self.rng.below(members.len() as u64) as usize], format!("{}", self.cluster.now));
        for _ in 0..60 {
            let hint = self.cluster.raft(first).status().leader.filter(|it| *it != victim && *it != first);
            [first].into_iter().chain(hint).for_each(|id| self.cluster.propose(id, data.clone()));
            self.cluster.run_for(ET / 4);
            if self.cluster.committed().any(|entry| entry.data == data) {
                return;
            }
        }
        panic!("a request at {first:?} is not answered without {victim:?}\n{}", self.show());
    }
}

fn run(seed: u64) {
    let mut run = Run::with_sleep(seed, Some([0, ET / 3, 2 * ET][seed as usize % 3]));
    for _ in 0..4 {
        run.storm();
        run.calm();
        run.report_a_stranger();
        if run.rng.chance(1, 2) {
            run.report_before_late_messages();
            run.calm();
        }
        run.strike();
        if run.rng.chance(1, 2) {
            run.calm();
        }
    }
    run.cluster.check_log_matching();
    assert_eq!(run.cluster.members.values().find_map(|it| it.halted.clone()), None);
}

fn run_all() {
    let seeds = crate::effort::seed_count(30, 100);
    let failed: Vec<u64> =
        (0..seeds).filter(|seed| std::panic::catch_unwind(|| run(*seed)).is_err()).take(3).collect();
    assert_eq!(failed, []);
}

#[test]
fn group_falls_asleep_after_random_faults_and_a_connected_majority_always_answers() {
    run_all();
    if crate::effort::is_thorough() {
        assert_fails("request-leaves-a-follower-asleep", run_all);
        assert_fails("old-timer-ends-the-sleep", run_all);
    }
}
