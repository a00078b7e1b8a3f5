//! Tests of the reports that nodes exchange, and of what a node concludes about its cluster.

use super::health::{changed, reported};
use super::*;
use crate::internal::Obstacle;
use crate::node::{Diagnosis, Phase, RepairReport, Vitals};

#[test]
fn peer_is_silent_from_two_missed_reports_on() {
    let (status, mut reports) = reported(2);
    let silent = "node 2 has been silent for 2 s: it is suspended, or cut off";
    for (time, warnings) in [(1_899_999, &[][..]), (1_900_000, &[silent])] {
        reports.made_at = reports.heard_at[&NodeId(2)] + time;
        assert_eq!(Diagnosis::new(&status, &reports, false).warnings(), warnings);
    }
}

#[test]
fn sync_is_slow_from_50_ms_and_a_link_above_a_fifth_of_the_election_timeout() {
    let (status, reports) = reported(2);
    let rows: [fn(&mut Vitals); 5] = [
        |it| it.sync_us = 49_999,
        |it| it.sync_us = 50_000,
        |it| it.round_trips_us = [(NodeId(2), 60_000)].into(),
        |it| it.round_trips_us = [(NodeId(2), 60_001)].into(),
        |it| it.round_trips_us = [(NodeId(1), 60_001)].into(),
    ];
    let warnings = |change| Diagnosis::new(&status, &changed(&reports, &[1], change), false).warnings().len();
    assert_eq!(rows.map(warnings), [0, 1, 0, 1, 0]);
}

fn repair_of_node_3(stage: &str) -> RepairReport {
    RepairReport { node: NodeId(3), stage: stage.into(), age_us: 0 }
}

#[test]
fn repair_is_described_by_the_leader_with_the_risk_of_another_loss() {
    let (mut status, reports) = reported(5);
    let reports = changed(&reports, &[1], |it| it.repair = Some(repair_of_node_3("it receives the data")));
    let reports = changed(&reports, &[3], |it| it.repair = Some(repair_of_node_3("it waits")));
    let text = "node 3 is being repaired: it receives the data";
    assert_eq!(Diagnosis::new(&status, &reports, false).relayed_warnings(), [text]);
    status.connected.remove(&NodeId(5));
    let warnings = Diagnosis::new(&status, &reports, false).relayed_warnings();
    assert_eq!(warnings, [format!("{text}; one more loss stops writes")]);
}

#[test]
fn node_without_a_leader_says_what_it_waits_for() {
    let (mut status, reports) = reported(4);
    let repairing = changed(&reports, &[1], |it| it.repair = Some(repair_of_node_3("it waits")));
    status.raft = None;
    for (phase, reports, heard, is_stranded, reason) in [
        (Phase::Recovering, &reports, 1, false, "is reading its disk"),
        (Phase::Forming, &reports, 1, false, "waits for the other founders"),
        (Phase::Forming, &repairing, 1, false, "has lost its data"),
        (Phase::Running, &reports, 3, true, "cannot reach the leader"),
        (Phase::Running, &reports, 3, false, "an election is under way"),
        (Phase::Running, &reports, 2, false, "reaches 2 of 4 voters"),
    ] {
        status.phase = phase;
        status.connected = (1..=heard).map(NodeId).collect();
        let (obstacle, text) = Diagnosis::new(&status, reports, false).refusal(is_stranded).unwrap();
        assert!(obstacle == Obstacle::NoLeader && text.contains(reason), "{text}");
    }
}

#[test]
fn half_of_the_voters_are_too_few_but_only_a_full_disk_is_blamed() {
    let (mut status, reports) = reported(4);
    let full = changed(&reports, &[3, 4], |it| it.is_disk_full = true);
    assert!(matches!(Diagnosis::new(&status, &full, false).refusal(false), Some((Obstacle::NoStorage, _))));
    status.connected = [1, 2].map(NodeId).into();
    assert_eq!(Diagnosis::new(&status, &reports, false).refusal(false), None);
}

fn report(node: &mut Node<Tape>) -> Vec<PeerMessage> {
    node.take_actions();
    node.report_vitals(Box::default());
    messages(node.take_actions())
}

#[test]
fn node_whose_files_are_missing_must_not_stop() {
    let machine = &mut Hosts::of(1)[1];
    machine.node.files.set_lacks_directory(true);
    report(&mut machine.node);
    assert_eq!(machine.health().needed.unwrap(), "its files are missing");
}

#[test]
fn unanswered_ping_is_repeated_after_ten_seconds() {
    let node = &mut Hosts::of(2)[1].node;
    let pings = [0, 9_999_999, 1].map(|time| {
        node.situation.now.mono += time;
        report(node).iter().any(|it| matches!(it, PeerMessage::Ping(_)))
    });
    assert_eq!(pings, [true, false, true]);
}

#[test]
fn stall_of_a_process_is_an_incident_and_so_is_the_beginning_of_a_stall_of_its_disk() {
    let node = &mut Hosts::of(2)[1].node;
    for (stall_us, cpu_us, sync_us, incident) in [
        (5_000, 5_000, 0, Some("node 2 stood still for 5 ms: it was busy")),
        (5_000, 4_999, 0, Some("node 2 stood still for 5 ms: it was suspended, or got no processor")),
        (0, 0, 299_999, None),
        (0, 0, 300_000, Some("the disk of node 2 stalled for at least 300 ms")),
        (0, 0, 900_000, None),
    ] {
        let before = node.reports().incidents.len();
        node.watch.take_vitals(
            NodeId(2),
            Vitals { stall_us, cpu_us, sync_us, ..Vitals::default() },
            &mut lend!(node),
        );
        let all = &node.reports().incidents;
        assert_eq!((all.len() > before).then(|| all[0].1.as_str()), incident);
    }
}

#[test]
fn node_without_a_replica_reports_its_own_repair() {
    let mut hosts = Hosts::<Tape>::started((1..=3).map(|id| repairing(id, 3)));
    let mut disk = hosts.crash(3);
    disk.spoil(crate::storage::FileName::Vote, |bytes| bytes.fill(0xaa));
    hosts.muted.insert(3);
    hosts.start(repairing(3, 3), disk);
    hosts.run_for(0);
    let node = &mut hosts[3].node;
    assert!(report(node).is_empty() && node.replica().is_none());
    assert_eq!(node.reports().vitals[&NodeId(3)].repair.as_ref().unwrap().node, NodeId(3));
}

#[test]
fn node_says_why_it_is_needed() {
    let (mut status, reports) = reported(3);
    let needed = |status: &_, reports: &_| Diagnosis::new(status, reports, false).why_needed().unwrap();
    let mut unreported = reports.clone();
    unreported.vitals.retain(|id, _| *id == NodeId(2));
    assert_eq!(needed(&status, &unreported), "the majority needs it, because node 3 has not reported yet");
    status.connected.remove(&NodeId(3));
    assert_eq!(needed(&status, &reports), "the majority needs it, because node 3 is down or cut off");
    Arc::make_mut(&mut status.roster).configuration.voters.pop();
    assert_eq!(needed(&status, &reports), "the other voters are too few for a majority");
    Arc::make_mut(&mut status.roster).configuration.voters.clear();
    assert_eq!(needed(&status, &reports), "it does not know the voters yet");
}

#[test]
fn report_of_a_peer_that_is_not_connected_is_not_shown() {
    let (mut status, reports) = reported(2);
    status.connected.remove(&NodeId(2));
    let reports = changed(&reports, &[2], |it| it.sync_us = 1_000_000);
    let warnings = Diagnosis::new(&status, &reports, false).warnings();
    assert_eq!(warnings, ["node 2 is not connected: it is down, or cut off"]);
}

/// Lets node 1 report, and returns that report.
fn own_report(node: &mut Node<Tape>) -> Vitals {
    report(node);
    Vitals::clone(&node.reports().vitals[&NodeId(1)])
}

#[test]
fn leader_names_a_connected_follower_that_lacks_what_was_committed_a_report_ago() {
    let mut hosts = Hosts::of(3);
    assert_eq!(hosts.call(1, Call::Write("a".into())), reply("1"));
    hosts.muted.insert(3);
    assert_eq!(hosts.call(1, Call::Write("b".into())), reply("2"));
    let node = &mut hosts[1].node;
    let lags = |node: &mut _| Vec::from_iter(own_report(node).lags);
    assert_eq!([lags(node), lags(node)], [vec![], vec![(NodeId(3), 1)]]);
    // A peer that has just connected has had no time to catch up.
    node.watch.forget(NodeId(3));
    assert_eq!([lags(node), lags(node)], [vec![], vec![(NodeId(3), 1)]]);
    hosts.crash(3);
    hosts.step(1);
    assert_eq!(lags(&mut hosts[1].node), []);
}

#[test]
fn reports_of_a_peer_end_with_its_connection() {
    let mut hosts = Hosts::of(3);
    hosts.run_for(1_000_000);
    let known = |node: &Node<Tape>| Vec::from_iter(node.reports().vitals.keys().map(|it| it.0));
    hosts.crash(3);
    hosts.step(1);
    let node = &mut hosts[1].node;
    report(node);
    assert_eq!((known(node), node.reports().heard_at.contains_key(&NodeId(3))), (vec![1, 2], false));
    node.watch.forget(NodeId(2));
    assert_eq!((known(node), node.reports().heard_at.contains_key(&NodeId(2))), (vec![1], false));
}

#[test]
fn own_stall_does_not_count_as_the_silence_of_a_peer() {
    let node = &mut Hosts::of(2)[1].node;
    for (stall, unheard) in [(0, vec![NodeId(2)]), (2_000_000, vec![])] {
        node.situation.now.mono += 2_000_000;
        node.watch.note_stall(stall);
        assert_eq!(own_report(node).unheard, unheard);
    }
}

#[test]
fn peers_hear_at_once_of_a_stop_and_the_own_report_at_once_of_damage() {
    let node = &mut Hosts::of(2)[1].node;
    let healthy = own_report(node);
    assert!(!healthy.is_unready && !healthy.lacks_memory);
    node.watch.note_damage(NodeId(1), "vote".into());
    node.watch.report_stop(&mut lend!(node));
    let last = Vitals { is_unready: true, damaged_files: vec!["vote".into()], ..healthy };
    assert_eq!(messages(node.take_actions()), [PeerMessage::Vitals(last.into())]);
    node.files.set_full();
    assert!(own_report(node).is_unready);
}

#[test]
fn reports_of_peers_are_ignored_until_the_first_own_report() {
    let mut node = Node::<Tape>::unstarted(founder(1, 2).node, Now::new(0, 0));
    node.watch.take_vitals(NodeId(2), Vitals::default(), &mut lend!(node));
    assert!(node.reports().vitals.is_empty());
}

#[test]
fn each_election_is_an_incident_with_its_likely_cause() {
    let node = &mut Hosts::of(2)[1].node;
    node.watch.note_handover(14);
    for (leader, term, cause) in [
        (2, 10, "node 1 had lost its majority"),
        (2, 11, "node 2 had lost its majority"),
        (9, 12, "node 2 fell silent"),
        (2, 13, "the connection to node 9 was lost"),
        (1, 14, "node 2 handed over"),
    ] {
        let before = node.reports().incidents.len();
        node.watch.note_election(NodeId(leader), term, lend!(node).scene());
        node.watch.note_election(NodeId(leader), term, lend!(node).scene());
        let all = &node.reports().incidents;
        assert_eq!(
            (all.len(), &all[0].1),
            (before + 1, &format!("node {leader} leads in term {term}: {cause}"))
        );
    }
    (20..60).for_each(|term| node.watch.note_election(NodeId(1), term, lend!(node).scene()));
    assert_eq!(node.reports().incidents.len(), 32);
}

#[test]
fn only_the_headroom_of_a_peer_that_is_heard_limits_a_write() {
    for (id, silence, tape) in [(2, 0, "refused,"), (2, 1_900_000, "take 2,"), (1, 0, "take 2,")] {
        let mut hosts = Hosts::of(2);
        let node = &mut hosts[1].node;
        node.watch.take_vitals(
            NodeId(id),
            Vitals { headroom: Some((1 << 20, 0)), ..Vitals::default() },
            &mut lend!(node),
        );
        if silence > 0 {
            node.situation.now.mono += silence;
            report(node);
        }
        hosts.now += silence;
        assert_eq!(hosts.call(1, Call::Other(Request::Write("take 2".into()))), reply("1"));
        assert_eq!(hosts.call(1, Call::Read("all".into())), reply(tape), "{id} {silence}");
    }
}

#[test]
fn node_that_drains_reports_that_it_is_not_ready() {
    let node = &mut Hosts::of(1)[1].node;
    node.shutdown.drain();
    assert!(own_report(node).is_unready);
}

#[test]
fn report_has_the_position_and_the_troubles_of_its_node() {
    let node = &mut Hosts::of(1)[1].node;
    node.files.set_lacks_descriptors(true);
    node.situation.config.max_sessions = 0;
    node.watch.note_stall(7);
    node.situation.memory_budget.pressure = crate::budget::Pressure::Critical;
    let (report, last) = (own_report(node), node.replica().unwrap().applied());
    assert_eq!((report.term, report.leader), (last.term, Some(NodeId(1))));
    assert_eq!((report.last, report.applied), (last.index, last.index));
    assert_eq!((report.version, report.stall_us, node.watch.stall()), (node.version().cluster, 7, 0));
    assert!(report.is_unready && report.ailment.unwrap().starts_with("cannot open a file"));
    assert!(report.warnings.concat().contains("new clients may be unable to write"));
    assert!(report.lacks_memory && node.reports().first_leader_at.is_some());
}

#[test]
fn report_has_the_shorter_of_the_last_two_round_trips() {
    let node = &mut Hosts::of(2)[1].node;
    for time in [5, 9, 7] {
        let Some(&PeerMessage::Ping(number)) = report(node).first() else { panic!("no ping is sent") };
        node.situation.now.mono += time;
        node.watch.take_pong(NodeId(2), number, &node.situation);
        assert_eq!(node.reports().heard_at[&NodeId(2)], node.situation.now.mono);
    }
    assert_eq!(own_report(node).round_trips_us, [(NodeId(2), 7)].into());
}

#[test]
fn warnings_of_each_node_are_relayed_under_its_id() {
    let (status, reports) = reported(2);
    let reports = changed(&reports, &[2], |it| {
        it.snapshot_trouble = Some("cannot save".into());
        it.warnings = vec!["is\nodd".into()];
    });
    assert_eq!(
        Diagnosis::new(&status, &reports, false).relayed_warnings(),
        ["node 2 cannot save", "node 2 is?odd"]
    );
}

#[test]
fn learner_can_stop_even_if_it_reaches_no_voter() {
    let (mut status, reports) = reported(3);
    Arc::make_mut(&mut status.roster).configuration.voters.remove(0);
    status.connected.clear();
    assert_eq!(Diagnosis::new(&status, &reports, false).why_needed(), None);
}

#[test]
fn new_peer_that_never_answers_is_silent_until_its_first_report() {
    let node = &mut Hosts::of(2)[1].node;
    node.watch.forget(NodeId(2));
    report(node);
    node.situation.now.mono += 2_000_000;
    assert_eq!(own_report(node).unheard, [NodeId(2)]);
    node.watch.take_vitals(NodeId(2), Vitals::default(), &mut lend!(node));
    assert_eq!(own_report(node).unheard, []);
}
