//! Tests of the settings, the clock, visits, snapshots on request, and the end of a node.

use std::sync::mpsc;

use super::*;
use crate::node::Situation;
use crate::node::testing::Cluster;

/// Each method that starts a call other than a plain one, with the tags 1 to 7.
fn begin_each_kind(machine: &mut Embedded<Tape>) {
    machine.read_local(1, "all".into(), Freshness::Any);
    machine.admit(2, Freshness::Any, 0);
    machine.join_barrier(3, 1);
    machine.snapshot(4);
    machine.set_priority(5, NodeId(1), 3);
    machine.align_states(6);
    machine.leave(7);
}

#[test]
fn invalid_settings_are_refused_with_their_reason() {
    let of = |id: u64, founders: &[u64]| Config::new(id, founders.iter().map(|&id| (id, "a:1")), 7);
    let start = |config| Embedded::<Tape>::new(config, Supervisor::UNGUARDED, Now::new(0, 0));
    for (config, reason) in [
        (of(1, &[1]), "add .named(\"NAME\")"),
        (of(0, &[1]), "count from 1"),
        (of(1, &[0, 1]), "count from 1"),
        (of(1, &[1]).named("n".repeat(256)), "1 to 255 bytes"),
        (of(1, &[1]).named("a\n"), "control characters"),
        (of(1, &[2]).named("c"), "this node's own id"),
        (of(1, &[1, 2]).named("c"), "an address of its own"),
        (Config::new(1, [(1, "10.0.0.1:0")], 7).named("c"), "only for binding"),
    ] {
        let error = start(config).expect_err(reason);
        assert!(error.0.contains(reason), "{error}");
    }
    assert!(start(of(1, &[1]).named("c")).is_ok());
}

#[test]
fn clock_that_goes_back_counts_as_standing_still() {
    let mut hosts = Hosts::of(1);
    hosts.step(1);
    let (latest, health) = (hosts.now, hosts[1].health());
    hosts.now -= 50_000;
    hosts.step(1);
    hosts[1].join_barrier(1, 1);
    assert_eq!((hosts[1].deadline(), hosts[1].health().age), (Some(latest), health.age));
}

#[test]
fn abort_refuses_the_calls_that_no_step_has_seen() {
    for call in [Call::Write("b".into()), Call::Read("all".into()), Call::Other(Request::Write("b".into()))] {
        let (mut hosts, mut out) = (Hosts::of(1), Vec::new());
        assert_eq!(hosts.call(1, Call::Write("a".into())), reply("1"));
        hosts[1].call(1, call);
        hosts[1].abort(&mut out);
        assert_eq!((endings(out), hosts[1].deadline()), (vec![(1, refused(Refused::Stopping))], None));
    }
}

#[test]
fn abort_leaves_a_write_that_the_node_has_taken_undetermined() {
    let (mut hosts, mut out) = (Hosts::of(1), Vec::new());
    assert_eq!(hosts.call(1, Call::Write("a".into())), reply("1"));
    hosts[1].call(1, Call::Write("b".into()));
    hosts.step(1);
    hosts[1].abort(&mut out);
    assert_eq!(endings(out), [(1, Err(CallError::Undetermined))]);
}

#[test]
fn abort_ends_each_kind_of_call_once() {
    let (mut hosts, mut out) = (Hosts::of(1), Vec::new());
    begin_each_kind(&mut hosts[1]);
    hosts[1].abort(&mut out);
    let mut ended = endings(out);
    ended.sort_by_key(|it| it.0);
    assert_eq!(ended[..5], [1, 2, 3, 4, 5].map(|tag| (tag, refused(Refused::Stopping))));
    assert!(matches!(ended[5..], [(6, Err(CallError::NotAligned(_))), (7, Err(CallError::Undetermined))]));
}

#[test]
fn stopping_node_refuses_each_kind_of_call() {
    let mut hosts = Hosts::of(1);
    hosts[1].stop();
    begin_each_kind(&mut hosts[1]);
    hosts[1].call(8, Call::Write("a".into()));
    let ended = endings(core::mem::take(&mut hosts[1].early));
    assert_eq!(ended, Vec::from_iter((1..=8).map(|tag| (tag, refused(Refused::Stopping)))));
    assert_eq!(hosts[1].health().to_string(), "not ready: it stops");
}

#[test]
fn calls_in_progress_delay_a_stop_by_at_most_two_election_timeouts() {
    let mut hosts = Hosts::of(1);
    hosts[1].call(1, Call::Write("a".into()));
    hosts[1].read_local(2, "all".into(), Freshness::MinIndex(99));
    hosts[1].stop();
    hosts.step(1);
    hosts.run_for(599_999);
    assert_eq!((hosts.at_once(1), hosts.ended.get(&1)), (Some(reply("1")), None));
    hosts.run_for(1);
    assert_eq!(hosts[1].stage, Stage::Ended);
    assert_eq!((hosts.at_once(2), &hosts.ended[&1]), (Some(refused(Refused::Stopping)), &Ok(())));
}

#[test]
fn watch_delays_no_stop() {
    let mut hosts = Hosts::of(1);
    let Ok(Outcome::Reply(last)) = hosts.call(1, Call::Read("all".into())) else { panic!("no reply") };
    hosts[1].watch_query(1, "all".into(), &last);
    hosts.run_for(100_000);
    assert_eq!(hosts.at_once(1), None);
    hosts[1].stop();
    hosts.step(1);
    hosts.run_for(10_000);
    assert_eq!((hosts.at_once(1), &hosts.ended[&1]), (Some(refused(Refused::Stopping)), &Ok(())));
}

#[test]
fn idle_node_stops_at_once_and_stays_ended() {
    let mut hosts = Hosts::of(1);
    hosts[1].stop();
    hosts.run_for(0);
    hosts[1].stop();
    hosts.step(1);
    assert_eq!((&hosts.ended[&1], hosts[1].deadline()), (&Ok(()), None));
}

#[test]
fn requested_snapshot_covers_all_that_was_applied() {
    let mut hosts = Hosts::of(1);
    for count in ["1", "2"] {
        assert_eq!(hosts.call(1, Call::Write("a".into())), reply(count));
        let applied = hosts[1].applied();
        hosts[1].snapshot(1);
        assert_eq!(hosts.finish(1), Ok(Outcome::Applied(applied)));
        assert_eq!(hosts[1].node.replica().unwrap().status().snapshot.unwrap().last.index, applied);
    }
}

#[test]
fn requested_snapshot_fails_only_with_a_failure_after_the_request() {
    let mut hosts = Hosts::of(1);
    hosts[1].snapshot(1);
    hosts[1].node.out.counters.snapshots_failed += 1;
    hosts[1].snapshot(2);
    assert!(matches!(hosts.finish(1), Err(CallError::NotSaved(_))));
    assert!(matches!(hosts.finish(2), Ok(Outcome::Applied(_))));
}

#[test]
fn snapshot_is_refused_without_a_state_and_for_too_many_callers() {
    let mut hosts = Hosts::of(1);
    (0..=1024).for_each(|tag| hosts[1].snapshot(tag));
    assert_eq!(endings(core::mem::take(&mut hosts[1].early)), [(1024, refused(Refused::Busy))]);
    hosts.start(founder(2, 2), MemoryDisk::default());
    hosts[2].snapshot(1);
    assert_eq!(endings(core::mem::take(&mut hosts[2].early)), [(1, refused(Refused::NoLeader))]);
}

#[test]
fn visit_sees_the_applied_state_and_is_dropped_by_an_ended_node() {
    let (mut hosts, (sender, seen)) = (Hosts::of(1), mpsc::channel());
    assert_eq!(hosts.call(1, Call::Write("a".into())), reply("1"));
    let second = sender.clone();
    hosts[1].inspect(move |state| sender.send(state.map(|it| it.items().len())).unwrap());
    hosts.run_for(0);
    hosts[1].abort(&mut Vec::new());
    hosts[1].inspect(move |_| second.send(Ok(0)).unwrap());
    hosts.step(1);
    assert_eq!([seen.try_recv(), seen.try_recv()], [Ok(Ok(1)), Err(mpsc::TryRecvError::Disconnected)]);
}

#[test]
fn calls_within_a_node_end_with_its_crash_and_get_a_new_session_afterwards() {
    let (mut cluster, id) = (Cluster::<Tape>::of(3), NodeId(2));
    assert_eq!(cluster.at(id).call(Call::Write("a".into())), Ok(Outcome::Reply("1".into())));
    let forwarded = cluster.begin(Call::Write("b".into()));
    cluster.crash(id);
    assert_eq!(cluster.finish(forwarded), Err(CallError::Undetermined));
    assert_eq!(cluster.call(Call::Write("c".into())), Err(CallError::Refused(Refused::Stopping)));
    cluster.start(id);
    assert_eq!(cluster.call(Call::Write("d".into())), Ok(Outcome::Reply("3".into())));
}

#[test]
fn watcher_hears_of_commands_and_expiries_until_it_leaves() {
    let mut hosts = Hosts::of(1);
    let alarm = hosts.clock().wall + 50;
    assert!(hosts.call(1, Call::Write(format!("alarm {alarm}").into())).is_ok());
    let (sender, seen) = mpsc::channel();
    hosts[1].watch(move |state| sender.send(state.is_ok()).unwrap());
    assert_eq!(hosts.call(1, Call::Write("a".into())), reply("2"));
    hosts.run_for(100_000);
    assert_eq!(seen.try_recv(), Ok(true));
    hosts[1].unwatch();
    assert_eq!(hosts.call(1, Call::Write("b".into())), reply("4"));
    let changes = &hosts.changes[..];
    assert!(
        matches!(changes, [Journaled::Command(_, a, two), Journaled::Expiry(_)] if a == "a" && two == "2")
    );
}

#[test]
fn visit_is_refused_without_a_state() {
    let (mut hosts, (sender, seen)) = (Hosts::of(1), mpsc::channel());
    hosts.start(founder(2, 2), MemoryDisk::default());
    hosts[2].inspect(move |state| sender.send(state.err()).unwrap());
    hosts.run_for(0);
    assert_eq!(seen.try_recv(), Ok(Some(Refused::NoLeader)));
}

#[test]
fn backup_is_handed_over_within_a_step() {
    let (mut hosts, (sender, seen)) = (Hosts::of(1), mpsc::channel());
    hosts[1].backup(move |backup| sender.send(backup.is_ok()).unwrap());
    hosts.run_for(0);
    assert_eq!(seen.try_recv(), Ok(true));
}

#[test]
fn node_awaits_the_catalog_until_it_has_applied_the_newest_amendment() {
    let node = &mut Hosts::of(1)[1].node;
    let applied = node.replica().unwrap().applied();
    node.amendments.await_amendment(Some(applied));
    assert!(!node.amendments.awaits_catalog(node.scene()));
    node.amendments.await_amendment(Some(crate::raft::LogId { index: applied.index + 1, ..applied }));
    node.amendments.await_amendment(Some(applied));
    assert!(node.amendments.awaits_catalog(node.scene()));
}

#[test]
fn empty_node_lacks_the_catalog_unless_it_can_only_be_a_founder() {
    let mut hosts = Hosts::of(1);
    hosts.muted.extend([2, 3, 4]);
    for config in [super::hosts::waiting(2), founder(3, 5), super::hosts::repairing(4, 5)] {
        hosts.start(config, MemoryDisk::default());
    }
    hosts.run_for(0);
    assert_eq!([1, 2, 3, 4].map(|id| hosts[id].node.gauges().lacks_catalog()), [false, true, false, true]);
    assert!(hosts[2].health().to_string().starts_with("not ready: its directory is empty"));
    hosts.crash(3);
    hosts.crash(4);
    hosts.muted.clear();
    hosts[1].add_learner(1, NodeId(2), address(2));
    hosts.run_until(|hosts| hosts[2].applied() > 0);
    assert!(!hosts[2].node.gauges().lacks_catalog());
}

#[test]
fn newest_amendment_is_none_until_the_catalog_has_changed() {
    let mut hosts = Hosts::of(1);
    assert_eq!(hosts[1].node.amendments.newest_amendment(hosts[1].node.scene()), None);
    hosts[1].set_priority(1, NodeId(1), 3);
    assert!(hosts.finish(1).is_ok());
    assert_eq!(
        hosts[1].node.amendments.newest_amendment(hosts[1].node.scene()),
        hosts[1].node.replica().map(|it| it.applied())
    );
}

#[test]
fn new_member_awaits_no_amendment_that_only_another_cluster_has_named() {
    let node = &mut Hosts::of(2)[1].node;
    let mut peer = node.network.links.incarnation(NodeId(2)).unwrap();
    peer.announcement.amendment = Some(crate::raft::LogId { term: 9, index: 99 });
    node.network.links.set_incarnation(NodeId(2), peer);
    node.amendments.await_amendment(peer.announcement.amendment);
    node.amendments.await_amendments_of(7, node.belonging.founding(), lend!(node).scene());
    assert!(!node.amendments.awaits_catalog(node.scene()));
}

#[test]
fn node_gets_its_random_number_its_supervisor_and_the_options_that_suit_a_program() {
    let mut config = Config::new(1, [(1, "a:1")], 7 << 64 | 9).named("shop");
    config.options = config.options.heavy_work(Some(1)).chunked_replies(true);
    let machine = Embedded::<Tape>::new(config, Supervisor::LOCKSTEP, Now::new(0, 0)).unwrap();
    let Situation { config, options, is_embedded, .. } = &machine.node.situation;
    assert_eq!((config.fresh_disk.0, config.raft.seed), (7 << 64 | 9, 9));
    assert_eq!((options, *is_embedded, machine.is_lockstep()), (&node::Options::embedded(), true, true));
}

#[test]
fn stop_waits_for_a_write_in_progress_and_then_closes_the_session() {
    let mut hosts = Hosts::of(3);
    hosts.muted.insert(1);
    hosts[2].call(1, Call::Write("a".into()));
    hosts[2].stop();
    hosts.run_for(10_000);
    hosts.muted.clear();
    assert_eq!(hosts.finish(1), reply("1"));
    hosts.run_until(|hosts| hosts.ended.contains_key(&2));
    assert_eq!(hosts[1].node.replica().unwrap().load().0, 0);
}

#[test]
fn abort_drops_the_visits_that_wait() {
    let (machine, (sender, seen)) = (&mut Hosts::of(1)[1], mpsc::channel());
    machine.inspect(move |_| sender.send(()).unwrap());
    machine.abort(&mut Vec::new());
    assert_eq!(seen.try_recv(), Err(mpsc::TryRecvError::Disconnected));
}
