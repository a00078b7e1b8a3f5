//! `quorate shard add`, `remove` and `repair`. A [`Survey`](quorate::shard::Survey) decides the orders.

use std::slice;

use quorate::shard::GroupId;

use super::create::{check_logins, copy_records};
use super::groups::{Groups, refused};
use super::moving::{self, Terms};
use super::site::{Site, refusal};
use crate::cli::connect_flags::ConnectFlags;
use crate::cli::{Failure, say};
use crate::os::process::random_u128;

pub(super) fn add(target: &ConnectFlags, new: &ConnectFlags) -> Result<(), Failure> {
    let (mut groups, mut new) = (Groups::open(slice::from_ref(target))?, Site::open(new)?);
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

pub(super) fn remove(target: &ConnectFlags, id: GroupId, terms: Terms) -> Result<(), Failure> {
    let mut groups = moving::settled(target, terms)?;
    groups.survey.remove(id).map_err(refused)?;
    if groups.survey.tables().all(|it| it.own == id) {
        return Err(refused("the last group cannot be removed"));
    }
    let sizes = groups.sizes()?;
    moving::propose(&groups.survey.drain(&sizes, id), &sizes, terms)?;
    if terms.is_dry_run {
        return Ok(());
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

pub(super) fn repair(named: &[ConnectFlags], accepts_loss: bool) -> Result<(), Failure> {
    let mut groups = Groups::open(named)?;
    check_originals(&groups)?;
    let lost = &groups.survey.missing() - &groups.unborn;
    if let Some(id) = lost.first().filter(|_| !accepts_loss) {
        return Err(refused(format_args!(
            "group {id} is not at its addresses, or has no leader: start it, or name its restored copy. If it is stopped \
             for good, --accept-loss gives up its keys"
        )));
    }
    let loss = |groups: &Groups| {
        let all: Vec<_> = groups.survey.orphans().iter().map(ToString::to_string).collect();
        (!all.is_empty()).then(|| format!("no group has the keys of slots {}", all.join(" ")))
    };
    let cure = |what| format!("{what}: restore another backup, or give them up by --accept-loss");
    // Between the reads of two tables, slots may have passed from one to the other.
    let is_still = groups.survey.tables().all(|it| !it.moves.are_open());
    loss(&groups).filter(|_| is_still && !accepts_loss).map_or(Ok(()), |what| Err(refused(cure(what))))?;
    check_logins(groups.sites.values_mut().collect())?;
    let (era, orders) = groups.survey.freeze(random_u128().map_err(Failure::not_done)? as u32);
    groups.send(&orders)?;
    let orders = groups.survey.repair(era, &(&lost | &groups.unborn)).map_err(Failure::not_done)?;
    match loss(&groups) {
        Some(what) if accepts_loss => say(format_args!("{what}: they are served without them")),
        Some(what) => return Err(Failure::not_done(cure(what))),
        None => {}
    }
    groups.send(&orders)?;
    groups.conclude()
}

/// Fails if a group that is to be replaced or given up still answers.
fn check_originals(groups: &Groups) -> Result<(), Failure> {
    let mut rows = groups.survey.rows();
    let all = rows.len();
    rows.retain(|id, row| {
        !groups.unborn.contains(id) && groups.sites.get(id).is_none_or(|it| it.row.cluster != row.cluster)
    });
    // A copy of all groups is a cluster of its own, and the original may go on.
    let is_whole_copy = rows.len() == all && groups.survey.missing().is_empty();
    for (id, row) in rows.into_iter().filter(|_| !is_whole_copy) {
        if let Some(old) = groups.find(row)? {
            return Err(refusal(
                &old,
                format_args!(
                    "group {id} still runs here: mend it, or stop it for good before others take its slots"
                ),
            ));
        }
    }
    Ok(())
}
