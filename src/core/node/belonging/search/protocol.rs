//! The steps that nodes take by themselves, as `wiring/handshake.rs` and `leading.rs` take them, and the checks of each step.

use super::super::admission::{Applicant, Cluster, RIVALRY, Step};
use super::super::choice::{Choice, EVIDENCE_LASTS};
use super::super::greeting::{Known, Rejection};
use super::super::refusals::{Consequence, Refusal};
use super::super::standing::LISTENING;
use super::Violation;
use super::world::{History, Shared, World};
use crate::codec::card::{Card, Memory};
use crate::codec::letter::{Application, Decision, Terms};
use crate::codec::peer::Severity;
use crate::node::options::Advice;
use crate::raft::{Change, MemberChange, NodeId, is_majority};
use crate::storage::ClusterId;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Action {
    /// The host dials a node at an address.
    Dial(usize, NodeId, String),
    /// The host's application reaches the leader.
    Apply(usize),
    /// The leader finishes a repair.
    Finish(ClusterId),
    Found(usize),
    /// The first seconds of a process are over.
    Wait(usize),
    /// A leader notices that it has no majority.
    StepDown(ClusterId),
    Heal(usize),
}

impl World {
    pub(super) fn actions(&self) -> Vec<Action> {
        let mut actions = Vec::new();
        for host in self.running() {
            let (it, standing) = (&self.hosts[host], self.standing(host));
            let stored = it.disk.members.members.iter().map(|(id, at)| (*id, at.peer_address.as_str()));
            let is_needed = |id: &NodeId| match it.disk.members.members.contains_key(id) {
                true => *id != it.id(),
                false => it.disk.members.members.is_empty() || self.leader_of(host).is_none(),
            };
            let mut dials = Vec::from_iter(stored.chain(it.settings.listed()).filter(|it| is_needed(&it.0)));
            dials.retain(|(id, _)| self.peers_of(host).all(|peer| self.hosts[peer].id() != *id));
            dials.sort_unstable();
            dials.dedup();
            actions.extend(dials.into_iter().map(|(id, address)| Action::Dial(host, id, address.into())));
            actions.extend(self.application(host).map(|_| Action::Apply(host)));
            actions.extend(standing.may_found().map(|_| Action::Found(host)));
            actions.extend(standing.is_young().then_some(Action::Wait(host)));
            actions.extend(it.is_cut.then_some(Action::Heal(host)));
        }
        for (&cluster, history) in &self.histories {
            let Some(leader) = history.leader else { continue };
            actions.extend(history.seats.iter().next().map(|_| Action::Finish(cluster)));
            actions
                .extend((!self.has_majority(leader, &history.members)).then_some(Action::StepDown(cluster)));
        }
        actions
    }

    pub(super) fn take(&mut self, action: &Action) -> Result<(), Violation> {
        match *action {
            Action::Dial(host, id, ref address) => self.dial(host, id, address)?,
            Action::Apply(host) => self.apply(host)?,
            Action::Finish(cluster) => {
                let leader = self.histories[&cluster].leader.expect("it has a leader");
                let follows = |id| self.member_at(cluster, id).is_some_and(|it| self.are_linked(leader, it));
                if let Some(step) = self.decide(cluster, |it| it.finish_repairs(follows)).pop() {
                    self.commit(cluster, step, false)?;
                }
            }
            Action::Found(host) if !self.hosts[host].settings.may_found && !self.is_asked => {
                return Err("a cluster is founded unasked");
            }
            Action::Found(host) => self.found(host),
            Action::Wait(host) => self.hosts[host].edit().standing().elapse(LISTENING),
            Action::StepDown(cluster) => {
                self.histories.get_mut(&cluster).expect("it exists").edit().leader = None
            }
            Action::Heal(host) => self.hosts[host].edit().is_cut = false,
        }
        self.replicate();
        self.check_histories()
    }

    fn found(&mut self, host: usize) {
        let (cluster, members) = self.standing(host).may_found().expect("it may found");
        let it = self.hosts[host].edit();
        let history =
            History::new(it.meaning, members.clone(), members.members.len() == it.settings.founders.len());
        self.histories.entry(cluster).or_insert_with(|| Shared::new(history));
        (it.disk.cluster, it.disk.commit) = (Some(cluster), 1);
        let ids = members.voters.clone();
        it.disk.members = members;
        it.start();
        it.standing().begin_probation(ids, true, 0);
        self.follow(host);
    }

    fn dial(&mut self, host: usize, id: NodeId, address: &str) -> Result<(), Violation> {
        let other = self.reach(host, address).filter(|it| *it != host);
        let Some(other) = other else {
            self.hosts[host].edit().standing().miss(address, EVIDENCE_LASTS);
            return Ok(());
        };
        let hello = Card { dialled: Some((id, address.into())), ..self.card(host, id) };
        self.hear(other, host, &hello, None)?;
        if self.hosts[other].process.is_none() {
            return Ok(());
        }
        let (verdict, answer) = (self.greet(other, host, &hello), self.card(other, hello.node));
        self.hear(host, other, &answer, Some(address))?;
        match verdict {
            _ if self.hosts[host].process.is_none() => Ok(()),
            Err(rejection) => self.refuse(host, other, rejection.severity, Some(address)),
            Ok(()) => match self.greet(host, other, &answer) {
                Err(rejection) => self.refuse(other, host, rejection.severity, None),
                Ok(()) => self.connect(host, other),
            },
        }
    }

    fn hear(
        &mut self,
        host: usize,
        from: usize,
        card: &Card,
        dialled: Option<&str>,
    ) -> Result<(), Violation> {
        // A node that serves only warns of what it hears.
        if self.hosts[host].disk.cluster.is_none() || self.hosts[host].disk.is_restored {
            self.hosts[host].edit().standing().hear(card, dialled, 0);
        }
        if !self.standing(host).is_claimed(card, &self.hosts[host].disk.members) {
            return Ok(());
        }
        // The exception of rule 5: this call would have prevented the founding a moment earlier.
        if matches!(card.memory, Memory::Met(_)) && self.standing(host).is_young() {
            self.end(host);
            return Ok(());
        }
        self.halt(host, from)
    }

    fn greet(&self, host: usize, peer: usize, card: &Card) -> Result<(), Rejection> {
        let (it, standing, facts) = (&self.hosts[host], self.standing(host), self.facts(peer));
        let has_leader = self.leader_of(host).is_some();
        standing.check_card(card, has_leader)?;
        let member = match &it.disk.members.members {
            members if members.is_empty() => it.settings.founders.contains_key(&facts.node).then_some(None),
            members => members.get(&facts.node).map(|it| Some(it.disk)),
        };
        let is_authoritative = it.disk.cluster.is_none() || it.is_in(&it.disk.members);
        let known = Known { commit: it.disk.commit, has_leader, is_authoritative, member };
        standing.check_peer(&known, &facts, self.standing(peer).asks_for_repair(self.log(peer).as_ref()))?;
        if self.peers_of(host).any(|it| it != peer && self.hosts[it].disk.id == facts.disk) {
            return Err(Rejection { text: "a copy is running".into(), severity: Severity::Proof });
        }
        Ok(())
    }

    /// Lets `by` refuse `host` for so long that all waits of `host` end.
    fn refuse(
        &mut self,
        host: usize,
        by: usize,
        severity: Severity,
        dialled: Option<&str>,
    ) -> Result<(), Violation> {
        let (it, card) = (&self.hosts[host], self.card(by, self.hosts[host].id()));
        let severity = if card.cluster.is_some() { severity } else { Severity::Retry };
        let peers = it.disk.members.members.len().max(it.settings.founders.len()).saturating_sub(1);
        let connected = Vec::from_iter(self.peers_of(host).map(|it| self.hosts[it].id()));
        let refusal = Refusal { card: &card, severity, dialled, peers, connected: &connected, patience: 1 };
        let (mut standing, log) = (self.standing(host).clone(), self.log(host));
        let [_, consequence] = [0, LISTENING].map(|now| standing.refused(&refusal, log.as_ref(), now));
        *self.hosts[host].edit().standing() = standing;
        match consequence {
            Consequence::None | Consequence::Repair => Ok(()),
            Consequence::Fenced | Consequence::Removed | Consequence::Replaced | Consequence::Superseded => {
                self.halt(host, by)
            }
        }
    }

    /// Halts `host` because of `by`, and checks the third property.
    fn halt(&mut self, host: usize, by: usize) -> Result<(), Violation> {
        let is_outsider = self.hosts[host].disk.cluster != self.hosts[by].disk.cluster;
        if let Some(history) = self.history_of(host).filter(|_| is_outsider) {
            let is_older = |it: &History| it.meaning == history.meaning && !it.is_given_up;
            let is_second = self.history_of(by).is_some_and(is_older);
            if self.leader_of(host).is_some() && !history.is_given_up && !is_second {
                return Err("an outsider halts a node that serves");
            }
        }
        self.end(host);
        Ok(())
    }

    fn connect(&mut self, one: usize, other: usize) -> Result<(), Violation> {
        for (host, peer) in [(one, other), (other, one)] {
            let (facts, history) = (self.facts(peer), self.history_of(peer).cloned());
            let it = self.hosts[host].edit();
            if it.disk.members.names(facts.node, facts.disk) {
                it.process.as_mut().expect("it runs").met.insert(facts.node, facts.founders);
            }
            if it.disk.cluster.is_some() {
                continue;
            }
            if !it.standing().founding.is_joining() {
                it.standing().founding.learn(facts.node, facts.disk, facts.cluster);
            }
            let Some((cluster, history)) = facts.cluster.zip(history).filter(|it| it.1.has_had_leader) else {
                continue;
            };
            it.standing().give_up_founding();
            if history.leader == Some(peer) && it.is_in(&history.members) && it.standing().tolerates(cluster)
            {
                it.disk.cluster = Some(cluster);
                // What the node has heard while it was empty makes no difference from here on.
                it.start();
            }
        }
        // A guest's link is closed within a second.
        let knows = |host: usize, peer: usize| self.hosts[peer].is_in(&self.hosts[host].disk.members);
        let cluster = self.hosts[one].disk.cluster;
        if cluster.is_some()
            && cluster == self.hosts[other].disk.cluster
            && (knows(one, other) || knows(other, one))
        {
            self.links.insert((one.min(other), one.max(other)));
        }
        Ok(())
    }

    pub(super) fn application(&self, host: usize) -> Option<Application> {
        self.standing(host).application(self.log(host).as_ref())
    }

    /// Returns the running host that is the member `id` of `cluster`, and prefers one with a link to the leader.
    pub(super) fn member_at(&self, cluster: ClusterId, id: NodeId) -> Option<usize> {
        let history = &self.histories[&cluster];
        let hosts =
            self.running().filter(|at| self.hosts[*at].id() == id && self.hosts[*at].is_in(&history.members));
        hosts.max_by_key(|at| history.leader.is_some_and(|it| self.are_linked(it, *at)))
    }

    pub(super) fn decide<R>(&self, cluster: ClusterId, function: impl FnOnce(Cluster<'_>) -> R) -> R {
        let History { members, bars, seats, .. } = &*self.histories[&cluster];
        function(Cluster { members, bars, seats, advice: Advice::Methods })
    }

    /// Returns the cluster to which `host` applies, and its leader's step after any calls.
    pub(super) fn step_for(&self, host: usize) -> Option<(ClusterId, Step)> {
        let application = &self.application(host)?;
        // No link of the search is half open, so each rival is alive.
        let terms = &Terms { waited: RIVALRY, ..application.terms.clone() };
        let (cluster, leader) = terms.seeks.and_then(|it| Some((it, self.histories[&it].leader?)))?;
        self.reach(host, &self.hosts[leader].address)?;
        let member = self.member_at(cluster, application.node).filter(|it| self.are_linked(leader, *it));
        let has_rival = member.is_some_and(|it| it != host);
        let step = |answered_at| {
            let applicant = Applicant {
                application,
                terms,
                answered_at,
                has_rival,
                rival_answers: true,
                may_be_forgotten: false,
            };
            self.decide(cluster, |it| it.next_step(&applicant))
        };
        let Step::Call(address) = step(None) else { return Some((cluster, step(None))) };
        Some((cluster, step(Some(&*address).filter(|it| self.reach(leader, it) == Some(host)))))
    }

    fn apply(&mut self, host: usize) -> Result<(), Violation> {
        let Some((cluster, step)) = self.step_for(host) else { return Ok(()) };
        match step {
            Step::Answer(Decision::Removed | Decision::Rejected(_)) => self.end(host),
            Step::Answer(Decision::Settled)
                if self.standing(host).lack(self.log(host).as_ref()).is_some() =>
            {
                self.hosts[host].edit().standing().settle();
            }
            Step::Answer(_) | Step::Call(_) => {}
            _ if self.histories[&cluster].meaning != self.hosts[host].meaning => {
                return Err("a node joins another cluster than its operator means");
            }
            Step::Change(MemberChange::Readdress { id, .. })
                if self
                    .member_at(cluster, id)
                    .is_some_and(|it| it != host && self.leader_of(it).is_some()) =>
            {
                return Err("a copy takes the address of a member that serves");
            }
            step => {
                let is_leaving = self.application(host).is_some_and(|it| it.is_leaving);
                let is_move = matches!(step, Step::Change(MemberChange::Readdress { .. }));
                let leader = self.histories[&cluster].leader.expect("it has answered");
                // The call with which the leader has checked a member's address stays open as their link.
                if is_move && leader != host {
                    self.connect(leader, host)?;
                }
                self.commit(cluster, step, is_leaving)?;
            }
        }
        Ok(())
    }

    /// Commits `step` if a majority allows that. `may_shrink` says that an operator has asked for a removal.
    pub(super) fn commit(
        &mut self,
        cluster: ClusterId,
        step: Step,
        may_shrink: bool,
    ) -> Result<bool, Violation> {
        let mut history = History::clone(&self.histories[&cluster]);
        let leader = history.leader.expect("it has a leader");
        match step {
            Step::Answer(_) | Step::Call(_) => return Ok(false),
            Step::Bars(bars, _) => history.bars = bars,
            Step::Seats(seats, _) => history.seats = seats,
            Step::Change(change) => {
                let Ok(next) = Change::one(change).apply(&history.members) else { return Ok(false) };
                let gone = history.members.members.iter().filter(|it| !next.members.contains_key(it.0));
                history.removed.extend(gone.map(|it| it.1.disk));
                let is_promoted = |id: &&NodeId| !history.members.is_voter(**id);
                let is_absent =
                    |id: &NodeId| self.member_at(cluster, *id).is_none_or(|it| !self.are_linked(leader, it));
                if next.voters.iter().filter(is_promoted).any(is_absent) {
                    return Ok(false);
                } else if next.members.values().any(|it| history.removed.contains(&it.disk)) {
                    return Err("a removed disk is a member again");
                } else if next.voters.len() == 1 && history.members.voters.len() > 1 && !may_shrink {
                    return Err("a repair leaves one disk to acknowledge writes");
                }
                history.members = next;
                history.commit += 1;
            }
        }
        if !self.has_majority(leader, &history.members) {
            return Ok(false);
        }
        let members = history.members.clone();
        self.histories.insert(cluster, Shared::new(history));
        self.replicate();
        // The leader dismisses a removed member that it reaches.
        let is_dismissed = |at: &usize| self.are_linked(leader, *at) && !self.hosts[*at].is_in(&members);
        for host in Vec::from_iter(self.running().filter(is_dismissed)) {
            self.end(host);
        }
        Ok(true)
    }

    /// Checks the second property.
    pub(super) fn check_histories(&self) -> Result<(), Violation> {
        let serving = || self.histories.values().filter(|it| it.has_had_leader);
        let has_twin = |one: &Shared<History>| serving().filter(|it| it.meaning == one.meaning).count() > 1;
        match serving().any(|it| !it.is_excused && has_twin(it)) {
            true => Err("a cluster has two histories"),
            false => Ok(()),
        }
    }

    /// Returns whether each node of a cluster with an intact majority is ready, or names what a person must do. The fifth
    /// property says that such a state can always be reached without the operator.
    pub(super) fn is_healed(&self) -> bool {
        self.histories.iter().all(|(&cluster, history)| {
            let is_intact = is_majority(&history.members, |id| self.member_at(cluster, id).is_some());
            let mut hosts = self.running().filter(|at| self.hosts[*at].meaning == history.meaning);
            // A founding that has not ended yet has made no cluster, and can end only while all founders stay with it.
            let stays = |id: &NodeId| {
                self.member_at(cluster, *id).is_some_and(|at| {
                    self.standing(at).choice().is_none() && !self.hosts[at].disk.is_restored
                })
            };
            if !history.has_had_leader {
                return history.is_given_up || !history.members.voters.iter().all(stays);
            }
            !is_intact
                || history.is_given_up
                || hosts.all(|it| self.is_ready(it, cluster) || self.needs_a_person(it, cluster))
        })
    }

    fn is_ready(&self, host: usize, cluster: ClusterId) -> bool {
        let (it, history) = (&self.hosts[host], &self.histories[&cluster]);
        self.leader_of(host).is_some_and(|leader| self.has_majority(leader, &history.members))
            && it.is_in(&history.members)
            && history.members.members[&it.id()].peer_address == it.address
            && history.members.is_voter(it.id())
            && history.seats.of(it.id()).is_none()
            && self.application(host).is_none()
    }

    fn has_majority_without(&self, host: usize, cluster: ClusterId) -> bool {
        let removal = Change::one(MemberChange::Remove(self.hosts[host].id()));
        let is_running = |id| self.member_at(cluster, id).is_some();
        removal.apply(&self.histories[&cluster].members).is_ok_and(|it| is_majority(&it, is_running))
    }

    fn needs_a_person(&self, host: usize, cluster: ClusterId) -> bool {
        let it = &self.hosts[host];
        match (self.standing(host).choice(), self.step_for(host)) {
            // Each refusal tells such a node that its directory belongs to another cluster.
            _ if it.disk.cluster.is_some_and(|own| own != cluster) => true,
            (Some(Choice::Wait(why)), _) => why.contains("stop") || why.contains("check the list"),
            // The node says that it may have heard from the leftovers of an earlier cluster.
            (Some(Choice::Join(chosen)), _) if chosen != cluster => self.histories[&chosen].is_given_up,
            // The call of `leave` fails with the reason.
            (_, Some((_, Step::Answer(Decision::Refused(_))))) => true,
            _ if self.application(host).is_some_and(|it| it.is_leaving) => {
                !self.has_majority_without(host, cluster)
            }
            (_, Some((_, Step::Answer(Decision::Wait(why))))) => {
                ["to bring it back", "needs two voters", "stop one of the two", "start it there", "to add it"]
                    .iter()
                    .any(|advice| why.contains(advice))
            }
            _ => false,
        }
    }
}
