//! `quorate shard balance` and `quorate shard move`: migrate slots between groups.
//!
//! These commands only submit a migration plan and watch its progress. The group leaders carry out the plan, so
//! it continues if the command exits.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use std::{slice, thread};

use indicatif::{HumanBytes, ProgressBar, ProgressStyle};
use quorate::shard::{GroupId, Plan, Sizes, Slots, Table};

use super::groups::{Groups, refused};
use crate::cli::connect_flags::ConnectFlags;
use crate::cli::{Failure, printable, say};

/// The size in bytes above which a slot is migrated only with `--long-pause`.
const LARGE: u64 = 8 << 20;

/// The estimated base time, in milliseconds, for which a migration blocks a slot's commands. See
/// `benches/shards.py moves`.
const BLOCKED_MS: u64 = 10;

/// The estimated additional blocking time, in milliseconds, for each MiB of data in the slot.
const BLOCKED_MS_PER_MIB: u64 = 40;

type Plans = BTreeMap<GroupId, Plan>;

#[derive(Clone, Copy)]
pub(super) struct Terms {
    pub(super) is_dry_run: bool,
    pub(super) takes_long_pauses: bool,
}

/// Connects to all groups and, except in a dry run, waits for any earlier migration plan to finish. This lets a
/// repeated command continue where an interrupted run stopped.
pub(super) fn settled(target: &ConnectFlags, terms: Terms) -> Result<Groups, Failure> {
    let mut groups = Groups::open_all(target)?;
    groups.survey.check().map_err(refused)?;
    if remaining(&groups).next().is_some() && !terms.is_dry_run {
        say("an earlier plan has to end first; 'quorate shard move --cancel' drops it");
        let sizes = groups.sizes()?;
        watch(&mut groups, &sizes)?;
    }
    Ok(groups)
}

pub(super) fn balance(target: &ConnectFlags, terms: Terms) -> Result<(), Failure> {
    let mut groups = settled(target, terms)?;
    if let Some(id) = groups.survey.tables().find_map(|it| it.retiring) {
        return Err(refused(format_args!(
            "group {id} is being removed: 'quorate shard remove {id}' ends that, and 'quorate shard repair' keeps it"
        )));
    }
    let (sizes, largest) = (groups.sizes()?, if terms.takes_long_pauses { u64::MAX } else { LARGE });
    if let count @ 1.. = sizes.values().filter(|it| **it > largest).count() {
        say(format_args!(
            "slots above {} stay where they are without --long-pause: {count}",
            HumanBytes(LARGE)
        ));
    }
    run(groups.survey.balance(&sizes, largest), groups, &sizes, terms)
}

pub(super) fn move_slots(
    target: &ConnectFlags,
    slots: Slots,
    to: GroupId,
    terms: Terms,
) -> Result<(), Failure> {
    let mut groups = settled(target, terms)?;
    if !groups.survey.tables().any(|it| it.own == to && it.retiring != Some(to)) {
        return Err(refused(format_args!(
            "there is no group {to}, or it is being removed; see 'quorate shard status'"
        )));
    }
    let plan = |table: &Table| {
        let own = table.ranges().filter(|it| it.1 == table.own && it.1 != to);
        (table.own, own.filter_map(|it| Some((it.0.within(slots)?, to))).collect())
    };
    let sizes = groups.sizes()?;
    run(groups.survey.tables().map(plan).collect(), groups, &sizes, terms)
}

/// Cancels the migration plans of all groups that answer. Unreachable groups are tolerated, because a dead
/// target group is the usual reason to cancel.
pub(super) fn cancel(target: &ConnectFlags) -> Result<(), Failure> {
    let mut groups = Groups::open(slice::from_ref(target))?;
    groups.send(&groups.survey.tables().map(|it| it.replan(Plan::new())).collect::<Vec<_>>())?;
    say("the plans are dropped");
    remaining(&groups).for_each(|(slots, to)| {
        say(format_args!("slots {slots} have been released, and go on to group {to}"))
    });
    groups
        .survey
        .missing()
        .iter()
        .for_each(|id| say(format_args!("group {id} does not answer, and keeps any plan of its own")));
    Ok(())
}

fn run(plans: Plans, mut groups: Groups, sizes: &Sizes, terms: Terms) -> Result<(), Failure> {
    propose(&mut groups, &plans, sizes, terms)?;
    if terms.is_dry_run {
        return Ok(());
    }
    perform(&mut groups, plans, sizes)?;
    groups.conclude()
}

fn bytes_of(slots: Slots, sizes: &Sizes) -> u64 {
    sizes.range(slots.iter()).map(|(_, bytes)| bytes).sum()
}

/// Prints the migration plans and the longest time for which a slot's commands will wait. Returns whether a
/// target group will evict keys to fit its new slots.
///
/// Fails if a slot is too large to move without `--long-pause`, or if a target group cannot take its slots.
pub(super) fn propose(
    groups: &mut Groups,
    plans: &Plans,
    sizes: &Sizes,
    terms: Terms,
) -> Result<bool, Failure> {
    let mut routes = BTreeMap::<_, (usize, u64)>::new();
    for (from, &(slots, to)) in plans.iter().flat_map(|(from, plan)| plan.iter().map(move |it| (from, it))) {
        let (count, bytes) = routes.entry((from, to)).or_default();
        (*count, *bytes) = (*count + slots.iter().len(), *bytes + bytes_of(slots, sizes));
    }
    for ((from, to), (count, bytes)) in &routes {
        say(format_args!("from group {from} to group {to}: {count} slots with {}", HumanBytes(*bytes)));
    }
    let largest =
        plans.values().flatten().flat_map(|it| sizes.range(it.0.iter())).max_by_key(|(_, bytes)| **bytes);
    if let Some((slot, &bytes)) = largest {
        let pause = BLOCKED_MS + ((bytes.max(256 << 10) * BLOCKED_MS_PER_MIB) >> 20);
        say(format_args!(
            "longest expected wait: about {pause} ms, for slot {slot} with {}",
            HumanBytes(bytes)
        ));
        if bytes > LARGE && !terms.takes_long_pauses {
            return Err(refused(format_args!(
                "clients of slot {slot} would wait that long: give --long-pause"
            )));
        }
    }
    if routes.is_empty() {
        say("no slot has to move");
    }
    let capacities = groups.capacities()?;
    let evictions = groups.survey.check_plans(plans, sizes, &capacities).map_err(refused)?;
    for (id, bytes) in &evictions {
        say(format_args!(
            "group {id} is a cache, and evicts about {} of keys to make room",
            HumanBytes(*bytes)
        ));
    }
    Ok(!evictions.is_empty())
}

pub(super) fn perform(groups: &mut Groups, plans: Plans, sizes: &Sizes) -> Result<(), Failure> {
    let orders = groups.survey.tables().filter_map(|it| Some(it.replan(plans.get(&it.own)?.clone())));
    groups.send(&orders.collect::<Vec<_>>())?;
    watch(groups, sizes)?;
    let has_stayed =
        |it: &Table| plans.get(&it.own).into_iter().flatten().any(|(slots, _)| it.serves(slots.1));
    match groups.survey.tables().any(has_stayed) {
        true => Err(Failure::not_done("another command has dropped or replaced the plan: repeat this one")),
        false => Ok(()),
    }
}

fn remaining(groups: &Groups) -> impl Iterator<Item = (Slots, GroupId)> {
    groups.survey.tables().flat_map(|it| it.moves.remaining())
}

/// Shows a progress bar until all planned slots have moved. Fails if a migration stays stuck for longer than
/// the timeout.
fn watch(groups: &mut Groups, sizes: &Sizes) -> Result<(), Failure> {
    let left = |groups: &Groups| remaining(groups).map(|it| 1 + bytes_of(it.0, sizes)).sum::<u64>();
    let (all, mut moved_at) = (left(groups), Instant::now());
    let style = ProgressStyle::with_template(
        "{bar:32} {bytes}/{total_bytes}, {eta} left. Ctrl-C ends only the watching\n{msg}",
    );
    let bar = ProgressBar::new(all).with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
    let ended = |why| Failure::not_done(format!("{why}. The plan stays, and goes on by itself"));
    loop {
        thread::sleep(Duration::from_millis(100));
        groups.look().map_err(|failure| ended(failure.into_parts().1))?;
        let stuck = groups.survey.tables().find_map(Table::stuck).map(|it| printable(&it));
        bar.set_position(all.saturating_sub(left(groups)));
        bar.set_message(stuck.clone().unwrap_or_default());
        match stuck {
            _ if left(groups) == 0 => return Ok(()),
            Some(why) if moved_at.elapsed() > groups.flags.timeout => return Err(ended(why)),
            Some(_) => {}
            None => moved_at = Instant::now(),
        }
    }
}
