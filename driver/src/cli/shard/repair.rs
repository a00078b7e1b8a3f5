//! `quorate shard repair`: enters restored groups into all tables. It needs every group, and no slot may get two.

use std::collections::BTreeMap;

use quorate::shard::{Group, GroupId, Table};

use super::create::{check_logins, copy_records};
use super::site::{self, GREETING, Site, cluster_of, refusal};
use crate::cli::Failure;
use crate::cli::connect_flags::ConnectFlags;
use crate::tools::crawl::Crawl;

pub(super) fn repair(targets: &[ConnectFlags], accepts_loss: bool) -> Result<(), Failure> {
    let named = targets.iter().map(Site::open).collect::<Result<Vec<_>, _>>()?;
    let (mut empty, named): (Vec<_>, Vec<_>) = named.into_iter().partition(|it| it.table.is_none());
    let (first, mut sites) = (&targets[0], BTreeMap::new());
    let mut table = named
        .iter()
        .find_map(|it| it.table.clone())
        .ok_or_else(|| refusal(first, "it is no group: name a living or a restored one too"))?;
    named.into_iter().try_for_each(|it| enter(it, &mut table, &mut sites))?;
    // A copy of all groups is a cluster of its own, and the original may go on.
    let is_whole_copy = sites.len() == table.groups.len()
        && sites.values().all(|it| it.table.as_ref().is_some_and(|own| !own.is_of(it.row.cluster)));
    for id in table.groups.clone().into_keys() {
        if !sites.contains_key(&id)
            && let Some(target) = find(first, &table.groups[&id])?
        {
            enter(Site::open(&target)?, &mut table, &mut sites)?;
        }
    }
    for (id, row) in &mut table.groups {
        let lost = || {
            refusal(
                first,
                format_args!(
                    "group {id} is not at its addresses: name it or its restored copy, or an empty cluster with --accept-loss"
                ),
            )
        };
        let site = sites.remove(id).or_else(|| empty.pop_if(|_| accepts_loss)).ok_or_else(lost)?;
        if site.row.cluster != row.cluster
            && !is_whole_copy
            && let Some(old) = find(first, row)?
        {
            return Err(refusal(
                &old,
                format_args!("group {id} still runs here: stop it for good before another takes its place"),
            ));
        }
        // Groups that have all moved at once cannot tell each other.
        let generation = row.generation.saturating_add(u64::from(
            site.row.cluster != row.cluster
                || site.row.addresses().all(|new| row.addresses().all(|old| old != new)),
        ));
        if generation > row.generation {
            *row = site.row.clone();
            row.generation = generation;
        }
        sites.insert(*id, site);
    }
    if let Some(unused) = empty.first() {
        return Err(unused.refuse("it is no group, and none is lost"));
    }
    let mut sites: Vec<_> = sites.into_values().collect();
    table.unreached.clear();
    check_logins(&mut sites)?;
    site::for_each(&mut sites, &mut table, Site::check)?;
    site::install(&mut sites, &mut table)?;
    let (new, mut old): (Vec<_>, Vec<_>) = sites.into_iter().partition(|it| it.table.is_none());
    new.into_iter().try_for_each(|mut it| copy_records(&mut old[0], &mut it))
}

/// Adds a group, and the later rows that it knows.
fn enter(site: Site, table: &mut Table, sites: &mut BTreeMap<GroupId, Site>) -> Result<(), Failure> {
    let own = site
        .table
        .as_ref()
        .filter(|it| it.id == table.id)
        .ok_or_else(|| site.refuse("it is a group of another sharded cluster"))?;
    if sites.contains_key(&own.own) {
        return Err(site.refuse(format_args!("group {} is named twice", own.own)));
    }
    for (id, row) in &mut table.groups {
        own.groups.get(id).filter(|it| it.version() > row.version()).inspect(|it| row.clone_from(it));
    }
    sites.insert(own.own, site);
    Ok(())
}

/// A node of the cluster that a row names, if one answers.
fn find(flags: &ConnectFlags, row: &Group) -> Result<Option<ConnectFlags>, Failure> {
    let (connector, addresses): (_, Vec<_>) =
        (flags.credentials.connector()?, row.addresses().map(Into::into).collect());
    let node = Crawl::new(&connector, &addresses, GREETING)
        .find(|it| it.answer.as_ref().is_ok_and(|(info, _)| cluster_of(info) == Some(row.cluster)));
    Ok(node.map(|it| flags.at(vec![it.address])))
}
