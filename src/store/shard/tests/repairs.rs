//! Tests how a repair handles each disaster that the manual describes. `sim::shards` combines the disasters at
//! random.

use alloc::collections::BTreeSet;

use super::*;

/// Three keys that hash to groups 0, 1 and 2 of a sharded cluster with three groups.
const KEYS: [&str; 3] = ["b", "c", "a"];

/// Creates `groups` groups, writes each of `KEYS` at the group that holds it, and lets the groups exchange
/// gossip.
fn filled(groups: usize) -> World {
    let mut world = World::new(groups);
    world.sites.iter_mut().for_each(|site| KEYS.iter().for_each(|key| _ = site.say(&format!("set {key} 1"))));
    world.run_for(3_000_000);
    world
}

/// Returns a restored backup of `original`. The copy has a different cluster id, and its addresses are
/// `g<number>:<node>`.
fn copy_of(original: &Site, number: usize) -> Site {
    let mut copy =
        Site { store: original.store.fork_state().unwrap(), entries: original.entries, ..site(number) };
    copy.row.cluster += 100;
    copy
}

/// Builds a scenario in which a backup predates a group. The only group is backed up, group 1 is added and
/// receives the slot of the key `a`, and then group 0 is lost.
///
/// Returns the groups, and the copy of group 0 that was restored from the backup.
fn grown_and_struck() -> (World, Site) {
    let mut world = filled(1);
    let copy = copy_of(&world.sites[0], 5);
    world.sites.push(site(1));
    world.send(world.survey_of(1).add(&row(1, 1)).unwrap());
    world.send(world.survey_of(1).add(&row(1, 1)).unwrap());
    world.send(vec![world.sites[0].table().replan(vec![(Slots(15_000, 16_383), 1)])]);
    world.run_for(2_000_000);
    assert_eq!(world.sites[1].say("incr a"), ":2");
    world.lose(0);
    (world, copy)
}

/// The command line of a repair. Addresses are given as site numbers, where `n` stands for `g<n>:1`.
#[derive(Default)]
struct Line<'a> {
    named: &'a [usize],
    connect: Option<usize>,
    /// The site that answers the repair's probes with `WRONGPASS`.
    refusing: Option<usize>,
    stopped: Vec<String>,
}

impl World {
    fn survey_of(&self, groups: usize) -> Survey {
        let mut survey = Survey::default();
        self.sites[..groups].iter().for_each(|it| survey.enter(it.table().clone(), it.row.clone()));
        survey
    }

    /// Stops a group, and waits until its last gossip message is too old for the group to count as running.
    fn lose(&mut self, group: usize) {
        self.sites[group].is_down = true;
        self.run_for(4_000_000);
    }

    fn site_at(&mut self, address: &str) -> Option<&mut Site> {
        self.sites.iter_mut().find(|it| !it.is_down && it.row.addresses().any(|it| it == address))
    }

    fn plan(&mut self, line: &Line<'_>) -> Result<Repair, Refusal> {
        let (address, now) = (|number: usize| format!("g{number}:1"), self.now);
        let mut search = Search::new(Leads {
            named: line.named.iter().map(|it| vec![address(*it)]).collect(),
            others: line.connect.map(address).into_iter().collect(),
            needs_others: line.connect.is_some(),
            stopped: line.stopped.clone(),
        });
        while let Some(question) = search.question() {
            match question {
                Question::Probe(addresses) => addresses.into_iter().for_each(|it| {
                    let node =
                        self.site_at(&it).map_or(Sighting::Nobody, |site| Sighting::Node(site.row.cluster));
                    let refuses = line.refusing.map(address).as_ref() == Some(&it);
                    let is_hidden =
                        line.refusing.is_some_and(|number| it.starts_with(&format!("g{number}:")));
                    let seen = if is_hidden { Sighting::Nobody } else { node };
                    search.enter(it, if refuses { Sighting::Refusing("WRONGPASS".into()) } else { seen });
                }),
                Question::Read { cluster, addresses } => {
                    let site = self.site_at(&addresses[0]).unwrap();
                    let table = site.store.shard_table().map(|it| Table::clone(it));
                    let findings =
                        Findings::new(site.row.clone(), table, site.store.level(), site.callers.list(now));
                    search.enter_cluster(cluster, Ok(findings));
                }
            }
        }
        search.plan()
    }

    /// Runs a repair, but sends only the first `orders` of its final admin commands, as if the tool were then
    /// killed.
    fn repair_until(&mut self, line: &Line<'_>, accepted: &[GroupId], orders: usize) -> Result<(), Advice> {
        let plan = self.plan(line).map_err(|it| it.advice)?;
        let accepted =
            plan.check(&Consent::Groups(accepted.iter().copied().collect())).map_err(|it| it.advice)?;
        let send = |world: &mut Self, order: &AdminCommand| {
            let (_, address) = plan.addresses().find(|it| it.0 == order.to()).unwrap();
            assert_eq!(world.site_at(address).unwrap().run(order.call()), ":1");
        };
        let (era, freeze) = plan.freeze(0);
        freeze.iter().for_each(|it| send(self, it));
        let last = plan.finish(era, &self.plan(line).unwrap(), &accepted).unwrap();
        last.iter().take(orders).for_each(|it| send(self, it));
        Ok(())
    }

    fn repair_with(&mut self, named: &[usize], accepted: &[GroupId]) -> Result<(), Advice> {
        self.repair_until(&Line { named, ..Line::default() }, accepted, usize::MAX)
    }
}

fn loss_of(groups: &[GroupId]) -> Result<(), Advice> {
    Err(Advice::AcceptLoss(groups.iter().copied().collect()))
}

#[test]
fn repair_finds_shards_newer_than_a_backup_through_a_given_address() {
    let (mut world, copy) = grown_and_struck();
    world.sites[0] = copy;
    let line = Line { named: &[5], connect: Some(1), ..Line::default() };
    let shown = world.plan(&line).unwrap().describe(&mut |_, slots| slots.len() as u64);
    assert!(shown[1].contains("other groups hold slots 15000-16383, so its 1 older keys"), "{shown:?}");
    assert_eq!(world.repair_until(&line, &[], usize::MAX), Ok(()));
    assert_eq!([world.sites[0].say("get a"), world.sites[1].say("incr a")], ["-MOVED 15495 g1:1", ":3"]);
}

#[test]
fn repair_finds_shards_newer_than_a_backup_through_gossip() {
    let (mut world, copy) = grown_and_struck();
    world.sites[0] = Site { row: Group { cluster: 99, ..row(0, 1) }, ..copy };
    world.run_for(2_000_000);
    assert_eq!(world.repair_with(&[0], &[]), Ok(()));
    assert_eq!(world.sites[0].table().slots_of(1), "15000-16383");
}

#[test]
fn repair_refuses_to_merge_two_diverged_copies_of_a_cluster() {
    let (mut world, copy) = grown_and_struck();
    world.sites[0] = copy;
    assert_eq!(world.repair_with(&[5], &[]), Ok(()));
    assert_eq!(world.repair_with(&[5, 1], &[0, 1]), Err(Advice::Choose("g5:1".into(), "g1:1".into())));
    assert_eq!(world.sites[1].say("incr a"), ":3");
}

#[test]
fn repair_keeps_stale_keys_until_the_operator_drops_them() {
    let (mut world, copy) = grown_and_struck();
    world.sites[0] = copy;
    world.repair_with(&[5, 1], &[]).unwrap();
    let back = [(1, vec![(Slots(15_495, 15_495), 0)])];
    assert!(world.survey().check_plans(&back.clone().into(), &Sizes::new(), &Default::default()).is_err());
    world.send(vec![world.sites[1].table().replan(back[0].1.clone())]);
    world.run_for(5_000_000);
    world.sites[0].restart();
    assert!(world.sites[0].store.kept_keys().map(|it| it.name()).eq([b"a"]));
    assert!(
        world.sites[1].table().stuck().unwrap().contains("shard drop") && world.survey().remove(0).is_err()
    );
    assert_eq!([world.sites[0].say("keys a"), world.sites[1].say("incr a")], ["*0", ":3"]);

    world.send(vec![world.sites[0].table().drop_kept()]);
    world.run_for(3_000_000);
    assert_eq!(world.sites[0].say("incr a"), ":4");
}

#[test]
fn repair_needs_consent_to_delete_stale_keys_at_feature_level_2() {
    let mut world = World::new(2);
    world.sites.iter_mut().for_each(|it| it.store.raised(2));
    world.sites[1].say("set a 1");
    let drop_kept = world.sites[1].table().drop_kept();
    let copy = copy_of(&world.sites[1], 5);
    world.send(vec![world.sites[1].table().replan(vec![(Slots(15_000, 16_383), 0)])]);
    assert!(!world.sites[1].table().groups[&1].has_plan);
    assert!(world.sites[1].run(drop_kept.call()).contains("malformed"));
    world.run_for(2_000_000);
    world.repair();
    world.lose(1);
    world.sites[1] = copy;
    assert_eq!([world.repair_with(&[5], &[]), world.repair_with(&[5], &[1])], [loss_of(&[1]), Ok(())]);
    assert!(world.sites[1].table().kept().is_empty());
}

#[test]
fn repair_refuses_to_readmit_a_shard_that_was_declared_lost() {
    let mut world = filled(2);
    world.lose(1);
    let shown = world.plan(&Line { named: &[0], ..Line::default() }).unwrap().describe(&mut |_, _| 0);
    assert_eq!(
        shown,
        ["group 1: LOSS of the group, with all keys of slots 8192-16383; the group last reported 1 keys"]
    );
    assert_eq!([world.repair_with(&[0], &[]), world.repair_with(&[0], &[1])], [loss_of(&[1]), Ok(())]);
    world.sites[1].is_down = false;
    for _ in ["before it has heard of that", "afterwards"] {
        assert_eq!(world.repair_with(&[1], &[0, 1]), Err(Advice::Rescue("g1:1".into())));
        world.run_for(2_000_000);
    }
    assert!(world.sites[1].table().has_left() && world.sites[1].store.len() == 1);
}

#[test]
fn repair_does_not_declare_a_live_shard_lost() {
    let mut world = filled(3);
    world.lose(2);
    let mut line = Line { named: &[0], refusing: Some(1), ..Line::default() };
    assert_eq!(world.repair_until(&line, &[1, 2], 9), Err(Advice::Open("g1:1".into())));
    line.stopped.push("g1:1".into());
    assert_eq!(world.repair_until(&line, &[1, 2], 9), Err(Advice::Wait("g1:1".into())));
    world.lose(1);
    assert!(world.plan(&line).unwrap().check(&Consent::OneGroup).is_err(), "two groups would be lost");
    assert_eq!(world.repair_until(&line, &[2], 9), loss_of(&[1, 2]));
    assert_eq!(world.repair_until(&line, &[1, 2], 9), Ok(()));
}

#[test]
fn resumed_repair_does_not_ask_again_for_consent_to_data_loss() {
    let mut world = filled(3);
    world.lose(2);
    let line = Line { named: &[1], ..Line::default() };
    assert_eq!(world.plan(&line).unwrap().check(&Consent::OneGroup), Ok(BTreeSet::from([2])));
    world.repair_until(&line, &[2], 1).unwrap();
    assert_eq!(world.repair_with(&[1], &[]), Ok(()));
}

#[test]
fn repair_gives_a_restored_copy_of_a_running_cluster_a_new_id() {
    let mut world = filled(2);
    let copies = [copy_of(&world.sites[0], 5), copy_of(&world.sites[1], 6)];
    world.sites.extend(copies);
    assert_eq!(world.repair_with(&[5], &[]), Err(Advice::Stop("g0:1".into())));
    world.repair_until(&Line { named: &[5, 6], ..Line::default() }, &[], 1).unwrap();
    assert_eq!(world.repair_with(&[5, 6], &[]), Ok(()));
    let ids: Vec<_> = world.sites.iter().map(|it| it.table().id).collect();
    assert!(ids[0] == ids[1] && ids[1] != ids[2] && ids[2] == ids[3]);
}

#[test]
fn repair_reports_data_loss_if_a_backup_predates_a_slot_migration() {
    for cluster in [2, 99] {
        let mut world = filled(2);
        let store = world.sites[1].store.fork_state().unwrap();
        world.send(vec![world.sites[0].table().replan(vec![(Slots(3300, 3300), 1)])]);
        world.run_for(2_000_000);
        world.lose(1);
        world.sites[1] = Site { store, row: Group { cluster, ..row(1, 1) }, ..site(1) };
        assert_eq!([world.repair_with(&[1], &[]), world.repair_with(&[1], &[1])], [loss_of(&[1]), Ok(())]);
    }
}

#[test]
fn repair_removes_a_partly_added_shard_without_reporting_data_loss() {
    let mut world = filled(1);
    world.send(world.survey().add(&row(1, 1)).unwrap());
    world.sites.push(site(1));
    assert_eq!(world.repair_with(&[0], &[]), Ok(()));
    assert_eq!(world.sites[0].table().groups.len(), 1);
}

#[test]
fn repair_reports_migrated_slots_as_lost_if_their_new_shard_is_lost() {
    let mut world = filled(3);
    let copy = copy_of(&world.sites[0], 5);
    world.send(vec![world.sites[0].table().replan(vec![(Slots(3300, 3300), 2)])]);
    world.run_for(3_000_000);
    (world.sites[0].is_down, world.sites[2].is_down) = (true, true);
    world.run_for(4_000_000);
    world.sites.push(copy);
    let shown = world.plan(&Line { named: &[5], ..Line::default() }).unwrap().describe(&mut |_, _| 0);
    assert!(
        shown[0].ends_with("lacks all later writes of the group, and the group last reported 0 keys"),
        "{shown:?}"
    );
    assert!(shown[1].contains("all keys of slots 3300-3300 10923-16383"), "{shown:?}");
}

#[test]
fn shards_declared_lost_can_be_repaired_once_the_others_are_stopped() {
    let mut world = filled(3);
    (world.sites[1].is_down, world.sites[2].is_down) = (true, true);
    world.run_for(4_000_000);
    world.repair_with(&[0], &[1, 2]).unwrap();
    world.sites[1].is_down = false;
    world.run_for(2_000_000);
    (world.sites[0].is_down, world.sites[1].is_down, world.sites[2].is_down) = (true, false, false);
    assert_eq!(world.repair_with(&[2], &[0]), Err(Advice::Name("g1:1".into())));
    assert_eq!(world.repair_with(&[2, 1], &[0]), Ok(()));
    assert_eq!(world.sites[1].say("incr c"), ":2");
}

#[test]
fn repair_advises_importing_the_keys_of_a_replaced_shard() {
    let mut world = filled(2);
    world.lose(1);
    world.sites.push(copy_of(&world.sites[1], 5));
    world.repair_with(&[5], &[]).unwrap();
    world.sites[1].is_down = false;
    world.run_for(2_000_000);
    assert_eq!(world.repair_with(&[1], &[]), Err(Advice::Rescue("g1:1".into())));
}

#[test]
fn repair_stops_at_a_loss_that_its_first_plan_did_not_show() {
    let (mut world, line) = (filled(2), Line { named: &[1], ..Line::default() });
    let (shown, store) = (world.plan(&line).unwrap(), world.sites[1].store.fork_state().unwrap());
    world.send(vec![world.sites[0].table().replan(vec![(Slots(3300, 3300), 1)])]);
    world.run_for(2_000_000);
    world.sites[1].store = store;
    let refusal = shown.finish(shown.freeze(0).0, &world.plan(&line).unwrap(), &[1].into()).unwrap_err();
    assert!(refusal.to_string().contains("the first plan did not show"), "{refusal}");
}
