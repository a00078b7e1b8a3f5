//! A simulated operator who makes mistakes. The operator forgets addresses and restores arbitrary backups, but
//! follows the advice in each refusal of a repair.

use std::collections::{BTreeMap, BTreeSet};

use super::fleet::{Fleet, Site, State, Trouble};
use super::judge::Before;
use crate::kv::KvStore;
use crate::replica::StateMachine;
use crate::shard::{
    AdminCommand, Advice, Consent, Findings, GroupId, Leads, Question, Refusal, Repair, Search, Sighting,
    Sizes, Slots, Survey,
};

/// Maps each group of one sharded cluster to the index of its site.
type Members = BTreeMap<GroupId, usize>;

#[derive(Default)]
pub(super) struct Operator {
    /// The saved backups, each with the id and the address of the group from which it was taken.
    backups: Vec<(GroupId, String, KvStore)>,
    /// The addresses that the operator will pass to the next repair. `accepted` holds the groups for
    /// `--accept-loss`.
    leads: Leads,
    accepted: BTreeSet<GroupId>,
}

impl Operator {
    /// Saves a backup of each reachable group, skipping about one group in five.
    pub(super) fn save_backups(&mut self, fleet: &mut Fleet) {
        for site in fleet.sites.iter().filter(|it| it.obeys_operator()) {
            let backup = site.serving().zip(site.store.fork_state());
            if let Some((table, store)) = backup.filter(|_| self.backups.is_empty() || fleet.rng.chance(4, 5))
            {
                self.backups.push((table.own, site.address.clone(), store));
            }
        }
    }

    /// Restores a random backup, even if its group is healthy.
    pub(super) fn restore_any(&mut self, fleet: &mut Fleet) {
        self.restore(fleet, |_| true);
    }

    /// Restores a random backup of a group that satisfies `is_wanted`, usually at the group's old address.
    /// Usually also adds the copy's address to the next repair. Returns `false` if there is no such backup.
    fn restore(&mut self, fleet: &mut Fleet, is_wanted: impl Fn(GroupId) -> bool) -> bool {
        let all: Vec<_> = self.backups.iter().filter(|it| is_wanted(it.0)).collect();
        let Some((_, address, store)) = all.get(fleet.rng.below(all.len().max(1) as u64) as usize) else {
            return false;
        };
        fleet.tally.add("disasters: backups restored");
        let address = fleet.rng.chance(2, 3).then(|| address.clone());
        let at = fleet.found(address, store.fork_state());
        if fleet.rng.chance(3, 4) {
            self.leads.named.push(vec![fleet.sites[at].address.clone()]);
        }
        true
    }

    /// Performs one random administrative action: adds or removes a group, migrates slots, or drops kept keys.
    /// Does nothing unless all groups of the chosen sharded cluster are reachable.
    pub(super) fn reshard(&mut self, fleet: &mut Fleet) -> Result<(), String> {
        let Some(mut members) = any_cluster(fleet) else { return Ok(()) };
        let (survey, ids): (_, Vec<_>) = (survey_of(fleet, &members), members.keys().copied().collect());
        let id = ids[fleet.rng.below(ids.len() as u64) as usize];
        let retiring = survey.tables().find_map(|it| it.retiring);
        match fleet.rng.below(6) {
            _ if survey.check().is_err() => {}
            0..2 if ids.len() < 4 && retiring.is_none() => {
                let new = fleet.found(None, None);
                for _ in 0..2 {
                    let orders = survey_of(fleet, &members).add(&fleet.sites[new].row()).unwrap_or_default();
                    orders.iter().for_each(|it| _ = members.entry(it.to()).or_insert(new));
                    send(fleet, &members, &orders, true)?;
                }
                let survey = survey_of(fleet, &members);
                replan(fleet, &members, survey.balance(&Sizes::new(), u64::MAX))?;
            }
            2 => drop_kept(fleet, &members),
            3 if ids.len() > 1 => _ = remove(fleet, &members, retiring.unwrap_or(id), 8)?,
            _ => {
                let first = fleet.rng.below(12_000) as u16;
                replan(
                    fleet,
                    &members,
                    ids.iter().map(|it| (*it, vec![(Slots(first, first + 4_000), id)])).collect(),
                )?;
            }
        }
        Ok(())
    }

    /// Runs `shard repair` up to `attempts` times, and follows the advice after each refusal. Returns the
    /// groups of the repaired cluster, or `None` if no attempt succeeded.
    pub(super) fn recover(&mut self, fleet: &mut Fleet, attempts: usize) -> Result<Option<Members>, String> {
        self.accepted.clear();
        for attempt in 0..attempts {
            self.remember_an_address(fleet, attempt == 0);
            match self.repair(fleet)? {
                Ok(members) => {
                    fleet.tally.add("disasters: repairs");
                    self.leads = Leads::default();
                    return Ok(Some(members));
                }
                Err(advice) => self.follow(fleet, advice)?,
            }
            fleet.pass(2)?;
        }
        Ok(None)
    }

    fn remember_an_address(&mut self, fleet: &mut Fleet, is_first: bool) {
        let is_group = |site: &Site| site.table().is_some_and(|it| !it.is_removed);
        if fleet.any(|it| it.state == State::Running && is_group(it)).is_none() {
            match fleet
                .any(|it| it.state == State::Stopped && is_group(it))
                .filter(|_| fleet.rng.chance(1, 2))
            {
                Some(at) => fleet.start(at),
                None => self.restore_any(fleet),
            }
        }
        // Three times out of four, the operator recalls the address of a running cluster. Otherwise the address
        // may be that of a dead cluster.
        let is_lucky = fleet.rng.chance(3, 4);
        let is_known = |site: &Site| site.table().is_some() && (site.state == State::Running || !is_lucky);
        let address = fleet.any(is_known).map(|at| fleet.sites[at].address.clone());
        match address {
            Some(address) if self.leads.named.is_empty() => self.leads.named.push(vec![address]),
            Some(address) if is_first && fleet.rng.chance(1, 2) => {
                (self.leads.others, self.leads.needs_others) = (vec![address], fleet.rng.chance(1, 2));
            }
            Some(_) | None => {}
        }
    }

    /// Runs one repair with the same steps as `quorate shard repair`. The outer error is a violated guarantee,
    /// and the inner error is the advice of a refusal.
    fn repair(&self, fleet: &mut Fleet) -> Result<Result<Members, Advice>, String> {
        let is_bare = self.accepted.len() == 1 && fleet.rng.chance(1, 4);
        let consent = if is_bare { Consent::OneGroup } else { Consent::Groups(self.accepted.clone()) };
        let checked = search(fleet, &self.leads).and_then(|plan| Ok((plan.check(&consent)?, plan)));
        let (accepted, plan) = match checked {
            Ok(it) => it,
            Err(refusal) => return Ok(Err(refusal.advice)),
        };
        let members: Members =
            plan.addresses().filter_map(|(id, address)| Some((id, fleet.at(address)?))).collect();
        let (era, orders) = plan.freeze(fleet.rng.next_u64() as u32);
        if !send(fleet, &members, &orders, true)? {
            return Ok(Err(Advice::Repeat));
        }
        fleet.pass(1)?;
        if let Some(at) = fleet.any(Site::obeys_operator).filter(|_| fleet.rng.chance(1, 20)) {
            fleet.sites[at].state = State::Stopped;
        }
        let orders = match search(fleet, &self.leads).and_then(|exact| plan.finish(era, &exact, &accepted)) {
            Ok(orders) => orders,
            Err(refusal) => return Ok(Err(refusal.advice)),
        };
        let before = Before::of(fleet);
        if !send(fleet, &members, &orders, true)? {
            return Ok(Err(Advice::Repeat));
        }
        let named = if is_bare && accepted.len() == 1 { &accepted } else { &self.accepted };
        before.judge(fleet, &members.values().copied().collect::<Vec<_>>(), &self.leads, named)?;
        Ok(Ok(members))
    }

    fn forget(&mut self, address: &str) {
        self.leads.named.retain(|it| it[0] != address);
        self.leads.others.retain(|it| it != address);
        self.leads.needs_others &= !self.leads.others.is_empty();
    }

    fn stop(&mut self, fleet: &mut Fleet, address: &str) {
        fleet.at(address).into_iter().for_each(|at| fleet.sites[at].state = State::Stopped);
        self.forget(address);
    }

    fn follow(&mut self, fleet: &mut Fleet, advice: Advice) -> Result<(), String> {
        let is_heads = fleet.rng.chance(1, 2);
        fleet.tally.add(name_of(&advice));
        match advice {
            Advice::Wait(address) | Advice::Open(address) => {
                match fleet.at(&address).filter(|at| fleet.sites[*at].trouble != Trouble::None) {
                    Some(at) if is_heads => fleet.sites[at].trouble = Trouble::None,
                    Some(_) => self.stop(fleet, &address),
                    None => self.forget(&address),
                }
                fleet.pass(15)?;
            }
            Advice::LeaveOut(address) => self.forget(&address),
            Advice::Name(address) if is_heads => self.leads.named.push(vec![address]),
            Advice::Stop(_) if is_heads => self.leads = Leads::default(),
            Advice::Name(address) | Advice::Stop(address) | Advice::Rescue(address) => {
                self.stop(fleet, &address)
            }
            Advice::Choose(one, other) => {
                let era =
                    |site: &Site| site.table().filter(|_| site.state == State::Running).map(|it| it.era());
                let side =
                    fleet.at(if is_heads { &one } else { &other }).and_then(|at| era(&fleet.sites[at]));
                let all: Vec<_> =
                    fleet.sites.iter().filter(|it| era(it) == side).map(|it| it.address.clone()).collect();
                all.iter().filter(|_| side.is_some()).for_each(|address| self.stop(fleet, address));
            }
            Advice::AcceptLoss(groups) => {
                groups.into_iter().for_each(|id| self.bring_back_or_give_up(fleet, id))
            }
            _ => {}
        }
        Ok(())
    }

    fn bring_back_or_give_up(&mut self, fleet: &mut Fleet, id: GroupId) {
        let is_stopped =
            |site: &Site| site.state == State::Stopped && site.serving().is_some_and(|it| it.own == id);
        match (fleet.rng.below(4), fleet.any(is_stopped)) {
            (0, Some(at)) => fleet.start(at),
            (0 | 1, _) if self.restore(fleet, |it| it == id) => {}
            _ => _ = self.accepted.insert(id),
        }
    }

    /// Checks liveness at the end of a run. Following the advice must lead to a sharded cluster that serves
    /// each slot once, and that can migrate slots again.
    pub(super) fn finish(&mut self, fleet: &mut Fleet) -> Result<(), String> {
        for _ in 0..10 {
            let Some(members) = self.recover(fleet, 20)? else { continue };
            fleet.pass(40)?;
            // Repair again if the result is not healthy. A group that the repair could not reach may have
            // replaced one of the repaired groups in the meantime.
            if survey_of(fleet, &members).check().is_err() {
                continue;
            }
            drop_kept(fleet, &members);
            for id in members.keys().skip(1) {
                if !remove(fleet, &members, *id, 60)? {
                    return Err(format!("liveness: group {id} cannot be removed after a repair"));
                }
            }
            let first = members.values().find_map(|at| fleet.sites[*at].serving());
            return match first.is_some_and(|table| Slots::ALL.iter().all(|slot| table.serves(slot))) {
                true => Ok(()),
                false => Err("liveness: the last group does not serve all slots".into()),
            };
        }
        Err(format!("liveness: the advice leads to no repair: {:?}", search(fleet, &self.leads).err()))
    }
}

fn name_of(advice: &Advice) -> &'static str {
    match advice {
        Advice::Wait(_) => "advice: wait",
        Advice::Open(_) => "advice: open",
        Advice::LeaveOut(_) => "advice: leave out",
        Advice::Name(_) => "advice: name",
        Advice::Stop(_) => "advice: stop",
        Advice::Rescue(_) => "advice: rescue",
        Advice::Choose(..) => "advice: choose",
        Advice::AcceptLoss(_) => "advice: accept the loss",
        _ => "advice: repeat",
    }
}

/// Runs a repair's search against the simulated sites, and returns the resulting plan.
fn search(fleet: &Fleet, leads: &Leads) -> Result<Repair, Refusal> {
    let site_at = |address: &str| fleet.at(address).map(|at| &fleet.sites[at]);
    let sighting = |site: &Site| match site.trouble {
        Trouble::None | Trouble::Leaderless => Sighting::Node(site.cluster),
        Trouble::RefusesOperator => Sighting::Refusing("WRONGPASS".into()),
        Trouble::HiddenFromOperator | Trouble::CutOff => Sighting::Nobody,
    };
    let findings =
        |it: &Site| Findings::new(it.row(), it.table().cloned(), KvStore::LEVEL, it.callers.list(fleet.now));
    let mut search = Search::new(leads.clone());
    while let Some(question) = search.question() {
        match question {
            Question::Probe(addresses) => addresses.into_iter().for_each(|address| {
                let seen = site_at(&address).map_or(Sighting::Nobody, sighting);
                search.enter(address, seen);
            }),
            Question::Read { cluster, addresses } => {
                let site = site_at(&addresses[0]).filter(|it| it.works());
                search.enter_cluster(cluster, site.map(findings).ok_or("no leader".into()));
            }
        }
    }
    search.plan()
}

/// Picks a random reachable group, and returns the sites of all reachable groups in its shard table.
fn any_cluster(fleet: &mut Fleet) -> Option<Members> {
    let first = fleet.any(|it| it.obeys_operator() && it.serving().is_some())?;
    let table = fleet.sites[first].table()?;
    let site_of = |cluster| fleet.sites.iter().position(|it| it.cluster == cluster && it.obeys_operator());
    Some(table.groups.iter().filter_map(|(id, row)| Some((*id, site_of(row.cluster)?))).collect())
}

fn survey_of(fleet: &Fleet, members: &Members) -> Survey {
    let mut survey = Survey::default();
    for site in members.values().map(|at| &fleet.sites[*at]) {
        site.table().into_iter().for_each(|table| survey.enter(table.clone(), site.row()));
    }
    survey
}

/// Sends admin commands in order, and returns whether all of them succeeded. With `may_die`, the operator's
/// tool is sometimes killed between two commands.
fn send(
    fleet: &mut Fleet,
    members: &Members,
    orders: &[AdminCommand],
    may_die: bool,
) -> Result<bool, String> {
    for order in orders {
        let is_killed = may_die && fleet.rng.chance(1, 16);
        let site = members.get(&order.to()).map(|at| &mut fleet.sites[*at]).filter(|it| it.obeys_operator());
        match site {
            Some(site) if !is_killed => {
                if site.obey(order)?.is_err() {
                    return Ok(false);
                }
            }
            _ => return Ok(false),
        }
    }
    Ok(true)
}

fn replan(
    fleet: &mut Fleet,
    members: &Members,
    plans: BTreeMap<GroupId, crate::shard::Plan>,
) -> Result<(), String> {
    let survey = survey_of(fleet, members);
    let orders: Vec<_> =
        survey.tables().filter_map(|it| Some(it.replan(plans.get(&it.own)?.clone()))).collect();
    send(fleet, members, &orders, false).map(drop)
}

/// Tells each group to delete the keys that it keeps from a repair. This is the only legitimate way to delete
/// them, so it bypasses the site's check for lost keys.
fn drop_kept(fleet: &mut Fleet, members: &Members) {
    for at in members.values() {
        if let Some(order) =
            fleet.sites[*at].table().filter(|it| !it.kept().is_empty()).map(|it| it.drop_kept())
        {
            fleet.tally.add("disasters: kept keys dropped");
            _ = fleet.sites[*at].run(order.call());
        }
    }
}

/// Removes the group `id` as `quorate shard remove` does. Returns whether that succeeded within `rounds`
/// rounds.
fn remove(fleet: &mut Fleet, members: &Members, id: GroupId, rounds: usize) -> Result<bool, String> {
    for _ in 0..rounds {
        let survey = survey_of(fleet, members);
        match survey.remove(id) {
            Ok(Some(orders)) if orders.is_empty() => return Ok(true),
            Ok(Some(orders)) => _ = send(fleet, members, &orders, false)?,
            Ok(None) if survey.tables().any(|it| it.moves.are_open()) => fleet.pass(20)?,
            Ok(None) => {
                replan(fleet, members, survey.drain(&Sizes::new(), id))?;
                fleet.pass(5)?;
            }
            Err(_) => break,
        }
    }
    Ok(false)
}
