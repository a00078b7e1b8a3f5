//! Checks the outcome of a repair against the true state of all simulated clusters, not against what the
//! repair's own search found.

use std::collections::{BTreeMap, BTreeSet};

use super::fleet::{Fleet, State, Trouble, Versions};
use crate::shard::{GroupId, Leads, Table, slot_of};
use crate::time::Micros;

/// A repair must know about any group that has sent gossip to a participating group within this time.
const JUST_NOW: Micros = 2_000_000;

/// A record of all sites, taken just before a repair sends its final admin commands.
pub(super) struct Before {
    /// For each site: its shard table, whether it was an active group according to that table, and its keys.
    sites: Vec<(Option<Table>, bool, Versions)>,
}

impl Before {
    pub(super) fn of(fleet: &Fleet) -> Self {
        Self {
            sites: fleet
                .sites
                .iter()
                .map(|it| (it.table().cloned(), it.serving().is_some(), it.versions()))
                .collect(),
        }
    }

    /// Checks that a finished repair left no reachable cluster serving slots beside the repaired groups, and
    /// lost no write without consent.
    ///
    /// `members` are the sites that form the repaired cluster. `accepted` are the groups whose loss the
    /// operator has accepted.
    pub(super) fn judge(
        &self,
        fleet: &Fleet,
        members: &[usize],
        leads: &Leads,
        accepted: &BTreeSet<GroupId>,
    ) -> Result<(), String> {
        let Some(result) = members.first().and_then(|at| fleet.sites[*at].table()) else { return Ok(()) };
        let tables = || members.iter().filter_map(|at| self.sites[*at].0.as_ref());
        let newest = tables().map(Table::era).max();
        let served: BTreeMap<_, _> = members.iter().flat_map(|at| fleet.sites[*at].versions()).collect();
        for (at, (site, (table, had_served, versions))) in fleet.sites.iter().zip(&self.sites).enumerate() {
            let is_member = members.contains(&at);
            let Some(table) = table.as_ref().filter(|it| *had_served && (is_member || it.id == result.id))
            else {
                continue;
            };
            let rows =
                || tables().filter(|it| Some(it.era()) == newest).filter_map(|it| it.groups.get(&table.own));
            let row = rows().max_by_key(|it| it.version()).filter(|it| it.cluster == site.cluster);
            let has_called = |member: &usize| {
                fleet.sites[*member].called_at.get(&at).is_some_and(|time| fleet.now < time + JUST_NOW)
            };
            let is_at_its_row = row.is_some_and(|it| it.addresses().any(|it| it == site.address));
            let is_given = leads.named.iter().flatten().chain(&leads.others).any(|it| *it == site.address);
            let is_within_reach = site.state == State::Running
                && match site.trouble {
                    Trouble::None => is_given || is_at_its_row || members.iter().any(has_called),
                    Trouble::RefusesOperator | Trouble::Leaderless => is_at_its_row,
                    Trouble::HiddenFromOperator => members.iter().any(has_called),
                    Trouble::CutOff => false,
                };
            if let Some((slots, _)) = table.held().next().filter(|_| is_within_reach && !is_member) {
                return Err(format!(
                    "slots: {} still serves {slots} beside the repaired groups",
                    site.address
                ));
            }
            let is_replaced = !is_member && result.groups.contains_key(&table.own);
            if !(is_member || row.is_some()) || is_replaced || accepted.contains(&table.own) {
                continue;
            }
            if let Some((key, _)) = versions.iter().find(|(key, version)| served.get(*key) < Some(version)) {
                let (key, slot) = (String::from_utf8_lossy(key), slot_of(key));
                return Err(format!(
                    "repairs: the last write of {key} in slot {slot} of group {} is gone",
                    table.own
                ));
            }
        }
        Ok(())
    }
}
