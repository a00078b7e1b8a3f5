//! One story each.

use std::assert_matches;

use quorate_core::clerk::CallError;
use quorate_core::groups::testing::{Hosts, Volume};
use quorate_core::groups::{GroupRef, GroupSet, Order};
use quorate_core::internal::planted;
use quorate_core::raft::NodeId;
use quorate_core::{Kv, KvCalls};

use crate::{List, Logged, SECOND, is_settled, kinds};

/// Returns `count` hosts with a set of `groups` lists, each of which holds its own position in the set.
fn hosts_with(count: u64, groups: u32) -> (Logged, GroupSet) {
    let (mut hosts, set) = (Logged(Hosts::new(count, kinds::<0>())), GroupSet::new("lists", groups));
    hosts.0.create_set::<List>(&set).unwrap();
    for (name, index) in set.groups().zip(0..) {
        assert_eq!(hosts.0.group::<List>(name).write(index), Ok(vec![1]));
    }
    (hosts, set)
}

fn assert_whole(hosts: &mut Hosts, set: &GroupSet) {
    for (name, index) in set.groups().zip(0..) {
        assert_eq!(hosts.group::<List>(name).read(()).unwrap()[0], index);
    }
}

/// Returns the number of members and of leaders that each host should have.
fn loads(hosts: &Hosts) -> Vec<(usize, usize)> {
    hosts.overview().hosts.iter().map(|it| (it.members, it.leaders)).collect()
}

#[test]
fn groups_of_two_kinds_take_calls_at_every_host() {
    let hosts = &mut Logged(Hosts::new(5, kinds::<0>())).0;
    hosts.create::<List>("a").unwrap();
    hosts.at(2).create::<Kv>("b").unwrap();
    for host in 1..=5 {
        assert_eq!(hosts.at(host).group::<List>("a").write(host), Ok(vec![host]));
        hosts.group::<Kv>("b").put("last", host.to_string()).unwrap();
    }
    assert_eq!(hosts.create::<List>("a").unwrap().read(()), Ok(vec![1, 2, 3, 4, 5]));
    assert_eq!(hosts.group::<Kv>("b").get("last").unwrap().unwrap(), "5");
}

#[test]
fn wrong_name_or_kind_changes_nothing() {
    let (Logged(hosts), _) = &mut hosts_with(3, 2);
    hosts.create::<List>("a").unwrap();
    assert_matches!(hosts.group::<List>("b").write(1), Err(CallError::NoGroup(it)) if it.contains("create it"));
    assert_matches!(hosts.group::<Kv>("a").put("k", "v"), Err(CallError::NoGroup(it)) if it.contains("\"list\""));
    assert_matches!(hosts.create::<Kv>("a"), Err(CallError::NotChanged(_)));
    assert_matches!(hosts.create::<List>("a/b"), Err(CallError::NotChanged(_)));
    assert_matches!(hosts.create_set::<List>(&GroupSet::new("lists", 3)), Err(CallError::NotChanged(_)));
    assert_matches!(
        hosts.group::<List>(GroupSet::new("lists", 3).group_of("k")).write(1),
        Err(CallError::NoGroup(_))
    );
    assert_eq!(hosts.overview().groups.len(), 3);
}

#[test]
fn members_and_leaders_spread_to_new_hosts_and_leave_a_drained_one() {
    let (Logged(hosts), set) = &mut hosts_with(3, 10);
    hosts.add_host();
    hosts.add_host();
    let leads_as_planned = |hosts: &Hosts| {
        hosts.overview().groups.iter().all(|it| hosts.leaders(&it.name) == [it.members[0].0.0])
    };
    hosts.run_until(|it| is_settled(it) && loads(it) == [(6, 2); 5] && leads_as_planned(it));
    assert_whole(hosts.at(5), set);

    hosts.order(Order::Drain(NodeId(1))).unwrap();
    hosts.run_for(SECOND);
    assert_eq!((loads(hosts)[0], hosts.copy_volume(1).members()), ((0, 0), 0));
    assert_whole(hosts.at(1), set);
}

#[test]
fn creation_may_outlast_the_call_timeout_while_it_makes_progress() {
    let hosts = &mut Logged(Hosts::new(3, kinds::<0>())).0;
    let ticket = hosts.begin_order(Order::CreateSet(GroupSet::new("lists", 50), "list".into()));
    // The hosts freeze twice for 6 s, and found some groups in between.
    for (stage, count) in [("creating", 50), ("serving", 1)] {
        while hosts.overview().groups.iter().filter(|it| it.stage == stage).count() < count {
            hosts.run_for(SECOND / 2_000);
        }
        (1..=3).for_each(|it| hosts.pause(it, 6 * SECOND));
    }
    assert_eq!(hosts.finish(ticket), Ok(()));
}

#[test]
fn host_that_is_gone_keeps_its_members_until_it_is_drained() {
    let (Logged(hosts), set) = &mut hosts_with(5, 5);
    hosts.crash(5);
    hosts.run_for(120 * SECOND);
    assert_eq!(loads(hosts)[4].0, 3);
    hosts.order(Order::Drain(NodeId(5))).unwrap();
    hosts.crash(4);
    assert_whole(hosts, set);
}

#[test]
fn deleted_name_comes_back_empty() {
    let (Logged(hosts), set) = &mut hosts_with(3, 2);
    hosts.crash(3);
    hosts.delete(set.name()).unwrap();
    let name = set.group_of("k");
    assert_matches!(hosts.at(2).group::<List>(&name).read(()), Err(CallError::NoGroup(_)));
    hosts.create_set::<List>(set).unwrap();
    hosts.start(3);
    hosts.run_until(is_settled);
    assert_eq!(hosts.at(3).group::<List>(&name).read(()), Ok(vec![]));
    hosts.run_for(SECOND);
    assert_eq!([1, 2, 3].map(|it| hosts.copy_volume(it).members()), [2; 3]);
}

#[test]
fn sleeping_groups_answer_within_four_seconds_of_a_failure() {
    let failures: [fn(&mut Hosts); 2] = [|it| it.crash(2), |it| it.set_isolated(2, true)];
    for fail in failures {
        let (Logged(hosts), set) = &mut hosts_with(5, 20);
        hosts.run_for(20 * SECOND);
        fail(hosts);
        let since = hosts.elapsed();
        let tickets = Vec::from_iter(set.groups().map(|it| hosts.group::<List>(it).begin_write(&99)));
        for ticket in tickets {
            assert_eq!(hosts.finish(ticket), Ok(vec![2]));
        }
        assert!(hosts.elapsed() - since <= 4 * SECOND, "{:?}", hosts.elapsed() - since);
    }
}

#[test]
fn wiped_host_gets_its_members_back() {
    let (Logged(hosts), set) = &mut hosts_with(3, 10);
    hosts.replace_volume(1, Volume::default());
    hosts.start(1);
    let since = hosts.elapsed();
    hosts.run_until(|it| it.is_ready() && it.health(2).unwrap().can_stop());
    assert!(hosts.elapsed() - since <= 15 * SECOND, "{:?}", hosts.elapsed() - since);
    hosts.crash(2);
    assert_whole(hosts, set);
}

fn old_founder_is_replaced() {
    let hosts = &mut Logged(Hosts::new(3, kinds::<0>())).0;
    let ticket = hosts.begin_order(Order::Create(GroupRef { name: "a".into(), kind: "list".into() }));
    while hosts.leaders("a").is_empty() {
        hosts.run_for(SECOND / 1_000);
    }
    let founder = hosts.leaders("a")[0];
    let copy = hosts.copy_volume(founder);
    assert!(
        !hosts.log().iter().any(|it| it.contains("a#") && it.contains("is a voter")),
        "the copy is too late"
    );
    hosts.finish(ticket).unwrap();
    hosts.group::<List>("a").write(1).unwrap();
    hosts.replace_volume(founder, copy);
    hosts.start(founder);
    let ticket = hosts.at(founder).group::<List>("a").begin_write(&2);
    assert_eq!(hosts.finish(ticket), Ok(vec![2]));
    hosts.run_until(|it| is_settled(it) && (1..=3).all(|host| it.health(host).unwrap().can_stop()));
    assert_eq!(hosts.copy_volume(founder).members(), 2);
}

#[test]
fn old_copy_of_the_first_member_takes_no_call_and_is_replaced() {
    old_founder_is_replaced();
    planted::assert_fails("old-founder-takes-calls", old_founder_is_replaced);
}

#[test]
fn idle_member_makes_a_few_steps_in_a_minute() {
    let (Logged(hosts), _) = &mut hosts_with(3, 10);
    hosts.run_for(120 * SECOND);
    let before = hosts.steps();
    hosts.run_for(120 * SECOND);
    let per_minute = (hosts.steps() - before) / (2 * 30);
    assert!(per_minute <= 12, "{per_minute}");
}

#[test]
fn host_cannot_stop_while_a_group_needs_it() {
    let (Logged(hosts), _) = &mut hosts_with(5, 5);
    hosts.run_for(20 * SECOND);
    assert!((1..=5).all(|it| hosts.health(it).unwrap().can_stop()));
    let members = hosts.overview().groups[0].members.clone();
    hosts.stop(members[0].0.0);
    hosts.run_for(2 * SECOND);
    assert_matches!(hosts.health(members[1].0.0).unwrap().needed, Some(it) if it.contains("in the group"));
}

#[test]
fn release_rolls_out_and_one_order_upgrades_all_groups() {
    let (Logged(hosts), set) = &mut hosts_with(3, 4);
    let levels = |hosts: &Hosts| Vec::from_iter(hosts.overview().groups.iter().map(|it| it.level));
    hosts.release(kinds::<1>());
    for host in 1..=3 {
        if host == 3 {
            hosts.run_until(Hosts::is_ready);
            assert_matches!(hosts.order(Order::Upgrade), Err(CallError::NotChanged(it)) if it.contains("host 3"));
        }
        hosts.run_until(|it| it.is_ready() && it.health(host).unwrap().can_stop());
        hosts.stop(host);
        hosts.start(host);
    }
    hosts.run_until(Hosts::is_ready);
    // A new group keeps the way back open too.
    hosts.create::<List<1>>("new").unwrap();
    assert_eq!(levels(hosts), [0; 5]);
    hosts.order(Order::Upgrade).unwrap();
    assert_eq!(levels(hosts), [1; 5]);
    assert_eq!(hosts.group::<List<1>>(set.group_of("k")).write(7), Ok(vec![2]));
}
