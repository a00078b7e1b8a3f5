//! `quorate shard add` and `quorate shard remove`. A [`Survey`](quorate::shard::Survey) decides which admin
//! commands are needed, and this module sends them.

use std::io::{self, IsTerminal};

use quorate::shard::GroupId;

use super::create::{check_logins, copy_records};
use super::groups::{Groups, refused};
use super::moving::{self, Terms};
use super::site::Site;
use crate::cli::connect_flags::ConnectFlags;
use crate::cli::recover::agreed;
use crate::cli::{Failure, say};

pub(super) fn add(target: &ConnectFlags, new: &ConnectFlags) -> Result<(), Failure> {
    let (mut groups, mut new) = (Groups::open_all(target)?, Site::open(new)?);
    let mut orders = groups.survey.add(&new.row).map_err(refused)?;
    if !orders.is_empty() {
        if new.table.is_some() {
            return Err(new.refuse(
                "it is a group of another sharded cluster, or was removed: use a new, empty cluster",
            ));
        }
        if new.ask(&[b"INFO", b"keyspace"])?.text().is_some_and(|it| it.contains(&b'=')) {
            return Err(new.refuse("it has keys: use a new, empty cluster"));
        }
        check_logins(groups.sites.values_mut().chain([&mut new]).collect())?;
        groups.sites.values_mut().take(1).try_for_each(|first| copy_records(first, &mut new))?;
    }
    while let Some(first) = orders.first() {
        if !groups.sites.contains_key(&first.to()) {
            new.obey(first)?;
            say(format_args!(
                "added group {}, without slots: 'quorate shard balance' gives it its share",
                first.to()
            ));
        }
        groups.send(&orders)?;
        orders = groups.survey.add(&new.row).map_err(Failure::not_done)?;
    }
    groups.conclude()
}

pub(super) fn remove(
    target: &ConnectFlags,
    id: GroupId,
    terms: Terms,
    may_evict: bool,
) -> Result<(), Failure> {
    let mut groups = moving::settled(target, terms)?;
    groups.survey.remove(id).map_err(refused)?;
    if groups.survey.tables().all(|it| it.own == id) {
        return Err(refused("the last group cannot be removed"));
    }
    let sizes = groups.sizes()?;
    let plans = groups.survey.drain(&sizes, id);
    let evicts = moving::propose(&mut groups, &plans, &sizes, terms)?;
    let slots: Vec<_> = plans.values().flatten().map(|it| it.0).collect();
    if let Some(site) = groups.sites.get_mut(&id).filter(|_| !slots.is_empty()) {
        let (keys, loss) = (site.count_keys(&slots)?, if evicts { "" } else { ", and none is lost" });
        say(format_args!("all {keys} keys of group {id} move to the others{loss}"));
    }
    if terms.is_dry_run {
        return Ok(());
    }
    let agrees = || agreed("Evict these keys?", &mut io::stdin().lock(), &mut io::stdout()).unwrap_or(false);
    // Only a person at a terminal is asked.
    if evicts && !may_evict && io::stdin().is_terminal() && !agrees() {
        return Err(refused("the other groups would evict keys: raise their maxmemory, or agree with --yes"));
    }
    loop {
        match groups.survey.remove(id).map_err(Failure::not_done)? {
            Some(orders) if orders.is_empty() => break,
            Some(orders) => groups.send(&orders)?,
            None => {
                let plans = groups.survey.drain(&sizes, id);
                moving::perform(&mut groups, plans, &sizes)?;
            }
        }
    }
    say(format_args!("removed group {id}: stop its nodes, and delete their data"));
    groups.conclude()
}
