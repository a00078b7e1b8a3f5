//! `quorate shard repair` and `quorate shard drop`, the two shard commands that can lose keys. A [`Repair`]
//! decides what to do, and this module shows the plan and sends its admin commands.
//!
//! A repair does not replace or give up a group while anything answers at that group's addresses, or while the
//! group still connects to another group. The number of lost keys in its message is the last that the group has
//! reported to a node that still runs.
//!
//! Below feature level 3, a repair deletes the keys that it takes from a group. It then needs `--accept-loss`
//! for that group, unless the slots were taken from it only by migrations.

use std::collections::BTreeMap;

use quorate::shard::{AdminCommand, Consent, GroupId, Leads, Repair};

use super::create::check_logins;
use super::groups::{Groups, refused};
use super::search;
use super::site::Site;
use crate::cli::connect_flags::ConnectFlags;
use crate::cli::{Failure, printable, say};
use crate::os::process::random_u128;

type Sites = BTreeMap<GroupId, Site>;

pub(super) fn repair(
    flags: &ConnectFlags,
    leads: &Leads,
    consent: &Consent,
    is_dry_run: bool,
) -> Result<(), Failure> {
    let plan = search::plan(flags, leads)?.map_err(refused)?;
    let targets: Vec<_> =
        plan.addresses().map(|(id, address)| (id, flags.at(vec![address.into()]))).collect();
    let mut sites =
        targets.iter().map(|(id, it)| Ok((*id, Site::open(it)?))).collect::<Result<Sites, Failure>>()?;
    let shown = describe(&plan, &mut sites)?;
    shown.iter().for_each(|line| say(printable(line)));
    let accepted = plan.check(consent).map_err(refused)?;
    check_logins(sites.values_mut().collect())?;
    if is_dry_run {
        say("this was a dry run, and nothing was changed");
        return Ok(());
    }

    let unfinished = |why: String| {
        Failure::not_done(printable(&format!(
            "{why}. No slot has changed its group and no key was deleted, but no slot moves until a repair has ended"
        )))
    };
    // The repair has two phases. First stop all migrations. Then plan again on the frozen state, and apply the
    // result only if the groups and the losses still match the plan that the operator accepted.
    let (era, orders) = plan.freeze(random_u128().map_err(Failure::not_done)? as u32);
    send(&mut sites, &orders).map_err(|(_, why)| unfinished(why))?;
    let exact = search::plan(flags, leads)?.map_err(|it| unfinished(it.to_string()))?;
    let mut news = describe(&exact, &mut sites).map_err(|it| unfinished(reason_of(it)))?;
    news.retain(|line| !shown.contains(line));
    if !news.is_empty() && !exact.losses().is_empty() {
        say("now that no slot moves, the plan has changed:");
        news.iter().for_each(|line| say(printable(line)));
    }
    let orders = plan.finish(era, &exact, &accepted).map_err(|it| unfinished(it.to_string()))?;
    send(&mut sites, &orders).map_err(|(id, why)| {
        Failure::not_done(format!("{why}. The repair has not reached group {id} and the later ones"))
    })?;
    let losses: Vec<_> = exact.losses().iter().map(GroupId::to_string).collect();
    match &losses[..] {
        [] => say("repaired, and no group or slot was given up"),
        all => say(format_args!("repaired, with the loss shown above for group {}", all.join(" and "))),
    }
    Groups::open(&targets.into_iter().map(|(_, it)| it).collect::<Vec<_>>())
        .and_then(Groups::conclude)
        .map_err(|failure| Failure::not_done(format!("the repair has ended, but {}", reason_of(failure))))
}

/// Returns the message of `failure` without the suffix "nothing was changed", which is untrue once a repair has
/// begun.
fn reason_of(failure: Failure) -> String {
    failure.into_parts().1.trim_end_matches("; nothing was changed").into()
}

fn describe(plan: &Repair, sites: &mut Sites) -> Result<Vec<String>, Failure> {
    let mut failure = None;
    let lines = plan.describe(&mut |id, slots| {
        let counted = sites.get_mut(&id).map_or(Ok(0), |site| site.count_keys(slots));
        counted.map_err(|it| failure = Some(it)).unwrap_or(0)
    });
    failure.map_or(Ok(lines), Err)
}

/// Sends each admin command to its group, in order. On failure, returns the id of the first group that did not
/// confirm its command, and the reason.
fn send(sites: &mut Sites, orders: &[AdminCommand]) -> Result<(), (GroupId, String)> {
    for order in orders {
        let sent = sites.get_mut(&order.to()).into_iter().try_for_each(|site| site.obey(order));
        sent.map_err(|failure| (order.to(), reason_of(failure)))?;
    }
    Ok(())
}

/// Implements `shard drop`: deletes the keys that group `id` still stores in slots that a repair has assigned
/// to other groups.
pub(super) fn drop_kept(target: &ConnectFlags, id: GroupId, is_dry_run: bool) -> Result<(), Failure> {
    let mut groups = Groups::open_all(target)?;
    groups.survey.check().map_err(refused)?;
    let found = groups.survey.tables().find(|it| it.own == id).zip(groups.sites.get_mut(&id));
    let (table, site) =
        found.ok_or_else(|| refused(format_args!("there is no group {id}; see 'quorate shard status'")))?;
    if table.kept().is_empty() {
        say(format_args!("group {id} keeps no keys of other groups"));
        return Ok(());
    }
    let keys = site.count_keys(table.kept())?;
    let slots: Vec<_> = table.kept().iter().map(ToString::to_string).collect();
    say(format_args!("group {id} keeps {keys} keys of slots {}, which it does not serve", slots.join(" ")));
    if is_dry_run {
        say(format_args!(
            "this was a dry run. To bring in those that the cluster lacks, run 'quorate snapshot save FILE --group {id}' \
             and 'quorate import FILE --kept --existing keep'. That also revives keys that were deleted since"
        ));
        return Ok(());
    }
    site.obey(&table.drop_kept())?;
    say(format_args!("dropped these {keys} keys"));
    Ok(())
}
