//! The second step of a repair: chooses one cluster for each group, from the clusters that the search has
//! found.
//!
//! A repair gives each slot to the group that claims it with the highest epoch. That group has the newest data
//! only if all clusters share one history of repairs, and if no other holder of the slot is running. This
//! module refuses the repair whenever either condition is in doubt:
//!
//! | rule | what it prevents |
//! | --- | --- |
//! | The latest repair must have known every serving group | an old backup that was repaired alone takes the slots of healthy groups |
//! | A group that was given up or removed cannot rejoin | its keys, perhaps the only copy, are discarded in favor of the groups that took over its slots |
//! | A group is replaced or given up only if nothing answers at its addresses, and it has stopped sending gossip | two clusters serve its slots |
//!
//! Restored copies of *all* groups may run beside their originals. The copies get a new sharded cluster id, so
//! they can never be joined with the originals or make them stop.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::repair::Participant;
use super::search::{Findings, Sighting};
use super::{Advice, Group, GroupId, Refusal, Repair, Search, Survey, Table};
use crate::internal::checksum;
use crate::shard_table::callers::LIVELY;

/// A cluster that the search has found, and that has a shard table.
#[derive(Clone, Copy)]
struct Site<'a> {
    address: &'a String,
    findings: &'a Findings,
    table: &'a Table,
    is_named: bool,
}

impl Site<'_> {
    fn cluster(&self) -> u128 {
        self.findings.row.cluster
    }

    /// Returns whether the cluster is an active group according to its own shard table. This is false for a
    /// restored copy until a repair has made it the group.
    fn serves(&self) -> bool {
        self.table.is_of(self.cluster()) && !self.table.is_removed
    }

    /// Returns whether this cluster's shard table lists `other` as the cluster of `other`'s group.
    fn knows(&self, other: &Self) -> bool {
        self.table.groups.get(&other.table.own).is_some_and(|row| row.cluster == other.cluster())
    }
}

/// Returns the new sharded cluster id for restored copies that become a separate cluster. The id is
/// deterministic, so a repeated repair derives the same id.
fn id_of_copies(original: u128, named: &[Site<'_>]) -> u128 {
    named.iter().fold(original, |id, it| id ^ checksum::wide(&it.cluster().to_le_bytes(), 0))
}

/// Returns the id of the sharded cluster to which all named clusters belong. Fails if they belong to different
/// sharded clusters.
fn common_id(named: &[Site<'_>]) -> Result<u128, Refusal> {
    // An interrupted repair may already have given a new id to some of the restored copies. Those copies have
    // the highest era, so take the id from there.
    let newest = named.iter().max_by_key(|it| it.table.era);
    let id = newest.ok_or_else(|| Advice::Repeat.because("no address is given"))?.table.id;
    match named.iter().find(|it| it.table.id != id && id_of_copies(it.table.id, named) != id) {
        Some(it) => Err(Advice::LeaveOut(it.address.clone())
            .because(format_args!("{} is a group of another sharded cluster", it.address))),
        None => Ok(id),
    }
}

fn survey_of(sites: &[Site<'_>], id: u128) -> Survey {
    let mut survey = Survey::default();
    sites.iter().for_each(|it| survey.enter(Table { id, ..it.table.clone() }, it.findings.row.clone()));
    survey
}

/// Removes the sites that do not share the history of the latest repair among `sites`. Fails if such a site
/// still serves slots, or is a non-serving cluster that the operator has named.
fn keep_one_history(sites: &mut Vec<Site<'_>>) -> Result<(), Refusal> {
    let era = sites.iter().filter(|it| !it.table.is_removed).map(|it| it.table.era).max();
    let newest: Vec<_> = sites.iter().copied().filter(|it| Some(it.table.era) == era).collect();
    let Some(model) = newest.iter().max_by_key(|it| it.serves()) else { return Ok(()) };
    let is_outside = |site: &Site<'_>| match (Some(site.table.era) == era, site.serves()) {
        _ if site.table.is_removed => Some(site.table.era) > era,
        (true, _) => newest.iter().any(|it| it.table.has_forgotten(site.table.own)),
        (false, true) => !newest.iter().any(|it| it.knows(site)) && !planted!("repair-joins-two-histories"),
        (false, false) => !newest.iter().any(|it| it.table.groups.contains_key(&site.table.own)),
    };
    for site in sites.iter().filter(|it| is_outside(it) && !it.table.is_removed) {
        let (address, own) = (site.address.clone(), site.table.own);
        // Refuse only if the cluster holds slots. A serving cluster without slots is a group whose addition
        // raced with a repair, and it has no keys to lose.
        if site.serves() && site.table.held().next().is_some() {
            let was_dropped =
                model.serves() && own < model.table.next && site.table.groups.contains_key(&model.table.own);
            return Err(match was_dropped {
                true => Advice::Rescue(address.clone())
                    .because(format_args!("group {own} at {address} was given up or replaced, and still serves")),
                false => Advice::Choose(model.address.clone(), address.clone()).because(format_args!(
                    "group {} at {} was repaired without group {own} at {address}, so both have taken writes for the \
                     same slots",
                    model.table.own, model.address
                )),
            });
        }
        if site.is_named && !site.serves() {
            return Err(Advice::Rescue(address.clone()).because(format_args!(
                "{address} has the data of group {own}, which was given up or removed"
            )));
        }
    }
    sites.retain(|it| !is_outside(it));
    Ok(())
}

/// Reduces `sites` to one site for each group: the cluster that the operator has named, or otherwise the
/// cluster in the group's newest description.
fn keep_one_of_each(sites: &mut Vec<Site<'_>>) {
    let all = sites.clone();
    sites.retain(|site| {
        let own = site.table.own;
        let row = all.iter().filter_map(|it| it.table.groups.get(&own)).max_by_key(|it| it.version());
        match all.iter().find(|it| it.is_named && it.table.own == own) {
            Some(named) => named.cluster() == site.cluster(),
            None => row.is_some_and(|it| it.cluster == site.cluster()),
        }
    });
}

impl Search {
    /// Plans a repair from the results of the search. Call this when there is no [question](Self::question)
    /// left.
    ///
    /// # Errors
    ///
    /// Fails if the repair could make two clusters serve the same slot, or replace newer keys with older keys.
    /// Planning changes nothing, so nothing needs to be undone.
    pub fn plan(&self) -> Result<Repair, Refusal> {
        let named = self.named_sites()?;
        let id = common_id(&named)?;
        let is_unnamed = |site: &Site<'_>| named.iter().all(|it| it.cluster() != site.cluster());
        let others: Vec<_> = self.sites().filter(|it| it.table.id == id && is_unnamed(it)).collect();
        if self.are_copies_beside_originals(&named, &others, id) {
            return Ok(self.repair_of(&named, id_of_copies(id, &named), BTreeSet::new(), id));
        }
        let mut sites: Vec<_> = others.iter().copied().filter(|it| it.table.is_of(it.cluster())).collect();
        sites.extend(&named);
        // Include the restored copies that an interrupted repair has already recorded in another group's table,
        // so that the operator need not name them again.
        let is_entered =
            |copy: &&Site<'_>| sites.iter().any(|it| it.knows(copy) && it.table.era >= copy.table.era);
        let entered: Vec<_> =
            others.iter().filter(|it| !it.table.is_of(it.cluster())).filter(is_entered).collect();
        sites.extend(entered);
        keep_one_history(&mut sites)?;
        keep_one_of_each(&mut sites);
        let unborn = self.check_absent_groups(&sites, &others, id)?;
        self.check_unseen_groups(&sites, id)?;
        Ok(self.repair_of(&sites, id, unborn, id))
    }

    fn site_of<'a>(&'a self, findings: &'a Findings) -> Option<Site<'a>> {
        let address = self.addresses_of(findings.row.cluster).next()?;
        Some(Site { address, findings, table: findings.table.as_ref()?, is_named: false })
    }

    fn sites(&self) -> impl Iterator<Item = Site<'_>> {
        self.findings().filter_map(|it| self.site_of(it))
    }

    fn named_sites(&self) -> Result<Vec<Site<'_>>, Refusal> {
        let mut all: Vec<Site<'_>> = Vec::new();
        for addresses in &self.leads.named {
            let site = self.named_site(addresses)?;
            if all.iter().any(|it| it.table.own == site.table.own) {
                let reason = format!("group {} is named twice", site.table.own);
                return Err(Advice::LeaveOut(site.address.clone()).because(reason));
            }
            all.push(site);
        }
        Ok(all)
    }

    fn named_site<'a>(&'a self, addresses: &'a [String]) -> Result<Site<'a>, Refusal> {
        let list = addresses.join(",");
        let mut nodes = addresses.iter().filter_map(|it| Some((it, self.cluster_at(it)?)));
        let Some((address, cluster)) = nodes.next() else {
            let obstacle = addresses.iter().find_map(|it| self.obstacle_at(it));
            return Err(match obstacle {
                Some(Refusal { reason, advice: Advice::Open(address) }) => {
                    Advice::Wait(address).because(reason)
                }
                Some(refusal) => refusal,
                None => Advice::Wait(list.clone()).because(format_args!("no cluster answers at {list}")),
            });
        };
        if let Some((other, _)) = nodes.find(|(_, it)| *it != cluster) {
            let reason = format!("{list} are several clusters, which must be separated by spaces");
            return Err(Advice::LeaveOut(other.clone()).because(reason));
        }
        let findings = self.findings_at(address).ok_or_else(|| {
            self.obstacle_at(address).unwrap_or_else(|| Advice::Repeat.because("the search has not ended"))
        })?;
        let table = findings.table.as_ref().ok_or_else(|| {
            Advice::LeaveOut(address.clone()).because(format_args!(
                "{address} is no group. It has lost its data, or its backup is older than 'quorate shard create' \
                 and can only be imported"
            ))
        })?;
        Ok(Site { address, findings, table, is_named: true })
    }

    /// Returns a refusal if something answers at `address` but could not be identified or read.
    fn obstacle_at(&self, address: &str) -> Option<Refusal> {
        let (advice, why): (fn(String) -> Advice, _) = match self.sightings.get(address)? {
            Sighting::Nobody => return None,
            Sighting::Busy(why) => (Advice::Wait, why),
            Sighting::Refusing(why) => (Advice::Open, why),
            Sighting::Node(cluster) => (Advice::Wait, self.clusters.get(cluster)?.as_ref().err()?),
        };
        Some(advice(address.into()).because(format_args!("{address} cannot be read ({why})")))
    }

    /// Fails if the cluster described by `row` may still be running as the group `id`.
    fn check_stopped(&self, id: GroupId, row: &Group) -> Result<(), Refusal> {
        if let Some(address) = self.addresses_of(row.cluster).next() {
            return Err(match self.findings_at(address) {
                Some(_) => Advice::Stop(address.clone()).because(format_args!("group {id} still runs at {address}")),
                None => Advice::Wait(address.clone()).because(format_args!(
                    "group {id} still runs at {address}, without a leader. Start or recover its majority, or stop all \
                     of its nodes for good"
                )),
            });
        }
        let unknown = row.addresses().filter(|it| self.leads.stopped.iter().all(|stopped| stopped != it));
        match unknown
            .filter(|_| !planted!("refusing-group-counts-as-lost"))
            .find_map(|it| self.obstacle_at(it))
        {
            Some(Refusal { reason, advice }) => {
                Err(advice.because(format_args!("group {id} may still run, because {reason}")))
            }
            None => Ok(()),
        }
    }

    /// Returns whether the named clusters are restored copies of all groups, and should become a separate
    /// sharded cluster beside the originals.
    fn are_copies_beside_originals(&self, named: &[Site<'_>], others: &[Site<'_>], id: u128) -> bool {
        let survey = survey_of(named, id);
        let is_copied = |group: &GroupId| named.iter().any(|it| it.table.own == *group);
        if named.iter().any(|it| it.table.is_of(it.cluster())) || !survey.rows().keys().all(is_copied) {
            return false;
        }
        // The backups may predate some groups. If such a newer group sends gossip to the copies, or is found
        // through `--connect`, the copies are meant to join it.
        let callers = || named.iter().flat_map(|it| &it.findings.callers).filter(|it| it.table == id);
        let serving = || others.iter().filter(|it| it.serves());
        let lacks_groups = serving().any(|it| !it.table.groups.keys().all(is_copied));
        if callers().any(|it| !is_copied(&it.group)) || (self.leads.needs_others && lacks_groups) {
            return false;
        }
        let is_replaced = |row: &Group| named.iter().all(|it| it.cluster() != row.cluster);
        let may_run =
            |(id, row): (&GroupId, &&Group)| is_replaced(row) && self.check_stopped(*id, row).is_err();
        serving().any(|it| is_copied(&it.table.own))
            || (survey.rows().iter().any(may_run) && serving().next().is_none() && !self.leads.needs_others)
    }

    /// Checks that each group is either among `sites` or has stopped. Returns the groups that were added to the
    /// table but never set up.
    fn check_absent_groups(
        &self,
        sites: &[Site<'_>],
        others: &[Site<'_>],
        id: u128,
    ) -> Result<BTreeSet<GroupId>, Refusal> {
        let (survey, mut unborn) = (survey_of(sites, id), BTreeSet::new());
        for (group, row) in survey.rows() {
            let site = sites.iter().find(|it| it.table.own == group);
            let rivals = || others.iter().filter(|it| it.table.own == group && !it.table.has_left());
            if let Some(rival) =
                rivals().find(|it| it.serves() && site.is_some_and(|site| site.cluster() != it.cluster()))
            {
                if let Some(it) = site.filter(|it| it.table.is_of(0)) {
                    let reason = format!(
                        "group {group} at {} was replaced by the one at {}",
                        it.address, rival.address
                    );
                    return Err(Advice::Rescue(it.address.clone()).because(reason));
                }
                self.check_stopped(group, &rival.findings.row)?;
            }
            if site.is_some_and(|it| it.cluster() == row.cluster) {
                continue;
            }
            // Detect a group whose `shard add` was interrupted: it has no slots, and its cluster is readable
            // but is either no group or a different group.
            let has_slots = survey.tables().any(|it| it.relies_on(group));
            if site.is_none() && !has_slots && self.clusters.get(&row.cluster).is_some_and(Result::is_ok) {
                unborn.insert(group);
                continue;
            }
            let has_stepped_down = |it: &&Site<'_>| it.cluster() == row.cluster && it.table.is_of(0);
            if let Some(it) = others.iter().find(has_stepped_down).filter(|_| site.is_none()) {
                return Err(Advice::Name(it.address.clone()).because(format_args!(
                    "group {group} at {} has its keys, but stopped serving when another side gave it up. If that side \
                     is stopped for good, it can come back",
                    it.address
                )));
            }
            self.check_stopped(group, row)?;
            if let Some(copy) = rivals().find(|it| site.is_none() && !it.serves()) {
                let reason = format!("a restored copy of group {group} runs at {}", copy.address);
                return Err(Advice::Name(copy.address.clone()).because(reason));
            }
        }
        Ok(unborn)
    }

    /// Fails if there is evidence of a running group that the search could not read, such as recent gossip from
    /// it.
    fn check_unseen_groups(&self, sites: &[Site<'_>], id: u128) -> Result<(), Refusal> {
        let is_read = |cluster| self.clusters.get(&cluster).is_some_and(Result::is_ok);
        if let Some(it) =
            self.callers().find(|it| it.table == id && it.age < LIVELY && !is_read(it.row.cluster))
        {
            let address = it.row.addresses().next().unwrap_or_default();
            return Err(Advice::Wait(address.into()).because(format_args!(
                "group {} runs and calls the others, but this command cannot read it at {address}",
                it.group
            )));
        }
        let list = self.leads.others.join(",");
        let is_group = |address: &String| {
            self.findings_at(address).and_then(|it| it.table.as_ref()).is_some_and(|it| it.id == id)
        };
        if self.leads.needs_others
            && !self.leads.others.iter().any(is_group)
            && !sites.iter().any(Site::serves)
        {
            return Err(Advice::Wait(list.clone())
                .because(format_args!("no group of the same sharded cluster answers at --connect {list}")));
        }
        if sites.iter().all(|it| it.table.is_removed) {
            let address = self.leads.named.iter().flatten().next().cloned().unwrap_or_default();
            let reason = format!("{address} was removed and finds no other group, so name one of those");
            return Err(Advice::LeaveOut(address).because(reason));
        }
        Ok(())
    }

    fn repair_of(&self, sites: &[Site<'_>], id: u128, unborn: BTreeSet<GroupId>, original: u128) -> Repair {
        let participant = |it: &Site<'_>| Participant {
            address: it.address.clone(),
            cluster: it.cluster(),
            table_id: it.table.id,
            level: it.findings.level,
        };
        let mut callers: Vec<_> = self.callers().filter(|it| it.table == original).collect();
        callers.sort_by_key(|it| core::cmp::Reverse(it.age));
        Repair {
            survey: survey_of(sites, id),
            participants: sites
                .iter()
                .filter(|it| !it.table.is_removed)
                .map(|it| (it.table.own, participant(it)))
                .collect(),
            unborn,
            last_keys: callers.iter().filter_map(|it| Some((it.group, it.keys?))).collect::<BTreeMap<_, _>>(),
            is_separate: id != original,
        }
    }
}
