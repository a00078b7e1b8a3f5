//! Simulates two operators who run `quorate shard` commands without coordinating, and whose commands may be
//! slow or killed. Also injects the disasters in which a whole group loses its disks.

use std::collections::BTreeSet;

use super::world::{Shared, TICK, address, is_busy};
use super::{MS, SECOND, STORM};
use crate::kv::KvStore;
use crate::redis::resp::Value;
use crate::replica::StateMachine;
use crate::shard::{
    AdminCommand, Advice, Consent, Findings, Group, GroupId, Leads, Question, Repair, Search, Sighting,
    Sizes, Slots, Survey, Table,
};
use crate::time::Micros;

/// The state of the sharded cluster as an operator has read it from the groups.
#[derive(Default)]
struct View {
    survey: Survey,
    /// `sites` lists the site of each group. `spares` lists the clusters that are not yet groups, each with its
    /// site.
    sites: Vec<(GroupId, usize)>,
    spares: Vec<(usize, Group)>,
    /// The groups that are permanently lost, or whose setup never completed.
    lost: BTreeSet<GroupId>,
}

pub(super) fn start(world: &Shared) {
    // Count the two operators, plus the `tidy_up` task that starts when the faults end.
    world.get().operators = 3;
    (0..2).for_each(|_| world.spawn(operate(world.clone())));
    world.spawn(disaster(world.clone()));
}

async fn operate(world: Shared) {
    let pause = if is_busy(world.get().seed) { 100 * MS } else { 400 * MS };
    while world.now() < STORM {
        world.sleep(TICK + world.below(pause)).await;
        let Some(view) = look(&world).await else { continue };
        let (groups, needs_repair) = (view.sites.len(), view.survey.check().is_err());
        _ = match world.below(20) {
            _ if groups > 1 && !needs_repair && is_busy(world.get().seed) => shuffle(&world, &view).await,
            0 | 1 => repair(&world, view).await,
            2..10 if needs_repair => repair(&world, view).await,
            draw if !view.spares.is_empty() && (draw < 5 || groups == 1) => add(&world, view).await,
            5 | 6 if groups > 2 => remove(&world, view).await,
            7 => plan(&world, &view, view.survey.balance(&sizes(&world), u64::MAX)).await,
            8..14 if keeps_keys(&view) => drop_kept(&world, &view).await,
            _ => shuffle(&world, &view).await,
        };
    }
    world.get().operators -= 1;
}

/// Runs after the faults have ended, and finishes what killed commands left incomplete. Starts a repair only if
/// the shard tables show that it is needed.
pub(super) async fn tidy_up(world: Shared) {
    loop {
        world.sleep(100 * MS).await;
        let hopeless = world.get().sites.iter().position(|it| !it.is_lost && it.is_beyond_help());
        if let Some(site) = hopeless {
            strike(&world, site, Some(0)).await;
        }
        let Some(view) = look(&world).await.filter(|_| world.get().operators == 1) else { continue };
        _ = match view.survey.check() {
            Err(_) => repair(&world, view).await,
            Ok(_) if keeps_keys(&view) => drop_kept(&world, &view).await,
            Ok(_) if view.survey.tables().any(|it| it.retiring.is_some()) => remove(&world, view).await,
            // Keep watching for six seconds after the faults end, because delayed duplicates of admin commands
            // can still arrive.
            Ok(_) if world.now() < STORM + 6 * SECOND => continue,
            Ok(_) if view.survey.tables().any(|it| it.moves.are_open()) => continue,
            Ok(_) => {
                // Start one last migration. No fault or repair follows it, so only the migration itself can
                // wake the clients that are blocked on these slots.
                shuffle(&world, &view).await;
                return world.get().operators = 0;
            }
        };
    }
}

async fn look(world: &Shared) -> Option<View> {
    let (mut view, count) = (View::default(), world.get().sites.len());
    for site in (0..count).filter(|it| !world.get().sites[*it].is_lost) {
        match ask_table(world, site).await {
            Some((row, None)) => view.spares.push((site, row)),
            // Ignore a cluster that has stepped down as a group. That happens if its setup command arrives
            // after a repair has given the group up.
            Some((_, Some(table))) if table.is_of(0) => {}
            Some((row, Some(table))) => {
                view.sites.push((table.own, site));
                view.survey.enter(table, row);
            }
            _ if world.now() > STORM => return None,
            _ => {}
        }
    }
    let is_lost = |id: GroupId, row: &Group| {
        let site = row.addresses().find_map(address).map_or(0, |it| it.0);
        let is_another = view.sites.iter().any(|it| it.1 == site && it.0 != id);
        is_another || world.get().sites[site].is_lost || view.spares.iter().any(|it| it.0 == site)
    };
    view.lost =
        view.survey.rows().into_iter().filter(|(id, row)| is_lost(*id, row)).map(|(id, _)| id).collect();
    Some(view)
}

/// Sends each admin command to its group, and stops at the first failure. A command for a group that does not
/// exist yet goes to the first spare cluster.
async fn send(world: &Shared, view: &View, orders: Vec<AdminCommand>) -> Option<()> {
    for order in orders {
        let site = view
            .sites
            .iter()
            .find(|it| it.0 == order.to())
            .map(|it| it.1)
            .or(view.spares.first().map(|it| it.0))?;
        if world.one_in(8) && !is_busy(world.get().seed) {
            world.linger().await;
        }
        let reply = world.send(world.node_of(site), &[b"SHARD", b"ORDER", &order.encode()]).await;
        reply.filter(|it| it.error_code().is_none())?;
    }
    Some(())
}

fn sizes(world: &Shared) -> Sizes {
    let slots = world.get().slots;
    slots.map(|it| (it, world.below(1 << 20))).into()
}

async fn plan(
    world: &Shared,
    view: &View,
    plans: impl IntoIterator<Item = (GroupId, crate::shard::Plan)>,
) -> Option<()> {
    let order = |(from, plan)| Some(view.survey.tables().find(|it| it.own == from)?.replan(plan));
    send(world, view, plans.into_iter().filter_map(order).collect()).await?;
    world.count("plans");
    Some(())
}

/// Plans the migration of the slots between two random hash tags to a random group. One time in twelve, cancels
/// all plans instead.
async fn shuffle(world: &Shared, view: &View) -> Option<()> {
    let all = world.get().slots;
    let (one, other, (to, _)) = (world.any(&all)?, world.any(&all)?, world.any(&view.sites)?);
    let moves = Vec::from_iter((world.below(12) > 0).then_some((Slots(one.min(other), one.max(other)), to)));
    plan(world, view, view.sites.iter().map(|it| (it.0, moves.clone()))).await
}

/// Waits until `time`, and then plans the migration of the slot of `tag` to a random group.
pub(super) async fn move_at(world: Shared, tag: usize, time: Micros) -> Option<()> {
    let (view, slot) = (look(&world).await?, world.get().slots[tag]);
    world.sleep(time.saturating_sub(world.now())).await;
    let from = world.get().tables().find(|it| it.serves(slot))?.own;
    let (to, _) = world.any(&view.sites).filter(|_| world.now() < STORM)?;
    plan(&world, &view, [(from, vec![(Slots(slot, slot), to)])]).await
}

async fn add(world: &Shared, view: View) -> Option<()> {
    let spare = view.spares.first()?;
    send(world, &view, view.survey.add(&spare.1).ok()?).await?;
    let view = View { spares: vec![spare.clone()], ..look(world).await? };
    send(world, &view, view.survey.add(&spare.1).ok()?).await?;
    world.count("groups: added");
    Some(())
}

async fn remove(world: &Shared, mut view: View) -> Option<()> {
    let id = view.survey.tables().find_map(|it| it.retiring).or(world.any(&view.sites).map(|it| it.0))?;
    for round in 0..30 {
        match view.survey.remove(id).ok()? {
            Some(orders) if orders.is_empty() => return (round > 0).then(|| world.count("groups: removed")),
            Some(orders) => send(world, &view, orders).await?,
            None if view.survey.tables().any(|it| it.own == id && it.moves.are_open()) => {
                world.sleep(100 * MS).await
            }
            None => plan(world, &view, view.survey.drain(&sizes(world), id)).await?,
        }
        view = look(world).await?;
    }
    None
}

fn keeps_keys(view: &View) -> bool {
    view.survey.tables().any(|it| !it.kept().is_empty())
}

async fn drop_kept(world: &Shared, view: &View) -> Option<()> {
    send(world, view, view.survey.tables().map(Table::drop_kept).collect()).await
}

/// Runs a repair as a careful operator would: names all groups, and accepts only the loss of groups that are
/// really gone. The module `disasters` has an operator who makes mistakes.
async fn repair(world: &Shared, view: View) -> Option<()> {
    let mut leads = Leads::default();
    for (_, site) in view.sites.iter().filter(|(id, _)| view.survey.tables().any(|it| it.own == *id)) {
        let nodes = world.get().sites[*site].cluster.nodes();
        leads.named.push(nodes.iter().map(|node| format!("{site}:{}", node.0)).collect());
    }
    let plan = search(world, &leads).await?;
    let present = plan.addresses().map(|(id, _)| id);
    let accepted = plan.check(&Consent::Groups(present.chain(view.lost).collect())).ok()?;
    let sites = plan.addresses().filter_map(|(id, it)| Some((id, address(it)?.0))).collect();
    let (view, (era, orders)) = (View { sites, ..View::default() }, plan.freeze(world.below(1 << 32) as u32));
    send(world, &view, orders).await?;
    send(world, &view, plan.finish(era, &search(world, &leads).await?, &accepted).ok()?).await?;
    world.count("repairs");
    Some(())
}

async fn search(world: &Shared, leads: &Leads) -> Option<Repair> {
    let mut search = Search::new(leads.clone());
    while let Some(question) = search.question() {
        match question {
            Question::Probe(addresses) => {
                for text in addresses {
                    let cluster = address(&text)
                        .and_then(|(site, node)| world.get().sites[site].cluster.status(node)?.cluster);
                    search.enter(text, cluster.map_or(Sighting::Nobody, Sighting::Node));
                }
            }
            Question::Read { cluster, addresses } => {
                let answer = ask_table(world, address(&addresses[0])?.0).await;
                let findings =
                    answer.map(|(row, table)| Findings::new(row, table, KvStore::LEVEL, Vec::new()));
                search.enter_cluster(cluster, findings.ok_or("no answer".into()));
            }
        }
    }
    let refusal = match search.plan() {
        Ok(plan) => return Some(plan),
        Err(refusal) => refusal,
    };
    // This advice concerns a restored group that was removed after its backup was taken. Its keys have migrated
    // to the other groups, so the site can simply be destroyed.
    if let Advice::Rescue(text) = refusal.advice {
        let (site, mut world) = (address(&text)?.0, world.get());
        world.broken = world.sites[site].destroy(None).err().or(world.broken.take());
    }
    None
}

async fn ask_table(world: &Shared, site: usize) -> Option<(Group, Option<Table>)> {
    let at = world.node_of(site);
    let row = world.get().sites[site].row(at.1);
    match world.connect(at).ask(&["SHARD", "TABLE"], 300 * MS + world.now().saturating_sub(STORM)).await? {
        Value::Null => Some((row?, None)),
        Value::Bulk(bytes) => Some((row?, Some(Table::decode(&bytes)?))),
        _ => None,
    }
}

async fn disaster(world: Shared) -> Option<()> {
    world.sleep(world.below(STORM - 8 * SECOND)).await;
    let serving: Vec<_> =
        (0..).zip(&world.get().sites).filter_map(|(site, it)| it.serving().map(|_| site)).collect();
    let age = match world.below(6) {
        0 => Some(0),
        1 => Some(world.below(2 * SECOND)),
        2 if serving.len() > 2 => None,
        _ => return None,
    };
    strike(&world, world.any(&serving)?, age).await
}

/// Destroys all disks of the group at `site`. If `age` is given, a backup is taken that long before the loss,
/// and the group is restored from it.
async fn strike(world: &Shared, site: usize, age: Option<u64>) -> Option<()> {
    let backup = age.and_then(|_| world.get().sites[site].backup());
    let is_last = world.get().tables().count() <= 2;
    if backup.is_none() && is_last && world.now() < STORM {
        return None;
    }
    let (end, mut applied) = (world.now() + age.unwrap_or(0), world.get().sites[site].applied);
    if backup.is_none() {
        applied = 0;
    }
    let mut held = BTreeSet::new();
    loop {
        let (table, slots) = {
            let it = world.get();
            (it.sites[site].table.clone(), it.slots)
        };
        held.extend(
            (0..slots.len()).filter(|tag| table.as_ref().is_some_and(|it| it.holder(slots[*tag]) == it.own)),
        );
        if world.now() >= end {
            break;
        }
        world.sleep(TICK).await;
    }
    world.count(if backup.is_some() { "groups: restored" } else { "groups: lost" });
    let mut world = world.get();
    if world.sites[site].applied > applied {
        // A slot that has migrated away since the backup has lost nothing, because its target has all its keys.
        held.retain(|tag| {
            (0..).zip(&world.sites).all(|(other, it)| {
                other == site || !it.serving().is_some_and(|it| it.serves(world.slots[*tag]))
            })
        });
        world.spoilt.append(&mut held);
    }
    world.broken = world.sites[site].destroy(backup).err().or(world.broken.take());
    Some(())
}
