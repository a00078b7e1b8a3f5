//! Tests of readiness, of warnings, and of whether a node can stop.

use std::sync::Mutex;

use super::*;
use crate::internal::ReadClosure;
use crate::node::{Diagnosis, Reports, Status, Vitals};
use crate::replica::{Condition, Context, Damaged, SharedDatabase, StateError, View};

#[test]
fn node_is_ready_only_while_its_state_is_confirmed_within_the_call_timeout_and_a_second() {
    let mut hosts = Hosts::of(1);
    hosts.run_for(1_000_000);
    let machine = &mut hosts[1];
    machine.now.mono = machine.confirmation().unwrap().at + TIMEOUT + 1_000_000;
    assert_eq!(machine.health().to_string(), "ready");
    let metrics = machine.metrics(&machine.health());
    for line in [
        "state_age_seconds 11",
        "last_contact_seconds ",
        "ready 1",
        "raft_is_leader 1",
        "writes_refused{",
        "data_bytes ",
    ] {
        assert!(metrics.contains(&format!("\nquorate_{line}")), "{line}");
    }
    machine.now.mono += 1;
    assert_eq!(machine.health().to_string(), "not ready: it has not caught up with the leader");
}

#[test]
fn lost_voter_makes_the_others_needed_and_causes_a_warning_once_that_lasts() {
    let mut hosts = Hosts::of(3);
    hosts.run_until(|hosts| hosts[1].health().can_stop() && hosts[1].health().warnings.is_empty());
    hosts.run_for(1_000_000);
    hosts.crash(3);
    hosts.run_until(|hosts| !hosts[1].health().can_stop());
    assert_eq!(hosts[1].health().warnings, [""; 0]);
    hosts.run_until(|hosts| !hosts[1].health().warnings.is_empty());
    assert!(hosts[1].health().to_string().starts_with("ready\nwarning: "));
}

#[test]
fn node_that_lacks_a_file_is_not_ready_and_says_why() {
    let lacks: [fn(&mut Node<Tape>); 4] = [
        |it| it.files.set_lacks_directory(true),
        |it| it.files.set_lacks_database(true),
        |it| it.files.set_is_refilling(true),
        |it| it.files.set_lacks_descriptors(true),
    ];
    let reasons = lacks.map(|lack| {
        let machine = &mut Hosts::of(1)[1];
        lack(&mut machine.node);
        machine.health().not_ready.unwrap()
    });
    assert_eq!(alloc::collections::BTreeSet::from(reasons).len(), 4);
}

/// Returns what the leader of `size` healthy nodes knows about them.
pub(super) fn reported(size: u64) -> (Status, Reports) {
    let mut hosts = Hosts::of(size);
    hosts.run_for(1_000_000);
    (hosts[1].node.status(), Reports::clone(hosts[1].node.reports()))
}

pub(super) fn changed(reports: &Reports, ids: &[u64], change: fn(&mut Vitals)) -> Reports {
    let mut reports = reports.clone();
    ids.iter().for_each(|&id| change(Arc::make_mut(reports.vitals.get_mut(&NodeId(id)).unwrap())));
    reports
}

/// A change to a node's report, and a part of the text that must result.
type Row = (fn(&mut Vitals), &'static str);

#[test]
fn one_of_five_voters_can_stop_only_while_three_others_are_sound() {
    let (status, reports) = reported(5);
    let needed =
        |ids: &[u64], change| Diagnosis::new(&status, &changed(&reports, ids, change), false).why_needed();
    let rows: [Row; 5] = [
        (|it| it.is_unready = true, "node 4 is not ready, and node 5 is not ready"),
        (|it| it.leader = None, "node 4 is not ready"),
        (|it| it.is_disk_full = true, "node 4 has a full disk"),
        (|it| it.lacks_segment = true, "node 4 has a full disk"),
        (|it| it.unheard = vec![NodeId(2), NodeId(3)], "do not reach each other"),
    ];
    for (change, reason) in rows {
        assert_eq!(needed(&[5], change), None);
        assert!(needed(&[4, 5], change).is_some_and(|it| it.contains(reason)), "{reason}");
    }
    assert!(
        needed(&[1], |it| it.lags = [(NodeId(4), 9), (NodeId(5), 9)].into()).unwrap().contains("node 4 lags")
    );
    assert!(needed(&[1], |it| it.damaged_files = vec!["vote".into()]).unwrap().contains("damaged files"));
}

#[test]
fn each_trouble_in_the_report_of_a_peer_causes_one_warning() {
    let (status, reports) = reported(2);
    let reports = changed(&reports, &[1, 2], |it| it.engine = Some("a".into()));
    let rows: [Row; 12] = [
        (|_| {}, ""),
        (|it| it.ailment = Some("is\nill".into()), "node 2 is?ill"),
        (|it| it.is_disk_full = true, "the disk of node 2 is full"),
        (|it| it.lacks_segment = true, "its log cannot grow"),
        (|it| it.has_damaged_database = true, "the database of node 2 is damaged"),
        (|it| it.engine = Some("b".into()), "node 2 runs b, and node 1 runs a"),
        (|it| it.busy_with = Some(("x".into(), 499_999)), ""),
        (|it| it.busy_with = Some(("x".into(), 500_000)), "running x for 500 ms"),
        (|it| it.sync_us = 2_000_000, "a sync takes 2000 ms"),
        (|it| it.damaged_files = vec!["vote".into()], "has not replaced the damaged vote"),
        (|it| it.lags = [(NodeId(1), 9)].into(), "node 1 lags: it is 9 entries behind"),
        (|it| it.round_trips_us = [(NodeId(1), 900_000)].into(), ""),
    ];
    for (change, text) in rows {
        let warnings = Diagnosis::new(&status, &changed(&reports, &[2], change), false).warnings();
        assert_eq!(warnings.len(), usize::from(!text.is_empty()), "{text}: {warnings:?}");
        assert!(warnings.concat().contains(text), "{warnings:?}");
    }
}

#[test]
fn writes_are_hopeless_once_the_leader_or_three_of_five_disks_are_full() {
    let (status, reports) = reported(5);
    for (ids, is_own_full, is_refused) in
        [(&[4, 5][..], false, false), (&[3, 4, 5], false, true), (&[], true, true)]
    {
        let reports = changed(&reports, ids, |it| it.is_disk_full = true);
        assert_eq!(
            Diagnosis::new(&status, &reports, is_own_full).refusal(false).is_some(),
            is_refused,
            "{ids:?}"
        );
    }
}

/// The shared side of a database, whose condition the test sets. Its scrub has three slices, which it notes.
#[derive(Default)]
pub(super) struct Database {
    condition: Mutex<Condition>,
    slices: Mutex<Vec<u64>>,
    lacks_space: Mutex<bool>,
}

impl SharedDatabase for Database {
    fn check(&self) -> Condition {
        self.condition.lock().unwrap().clone()
    }

    fn scrub(&self, from: u64) -> Option<u64> {
        self.slices.lock().unwrap().push(from);
        (from < 2).then_some(from + 1)
    }

    fn freeze(&self) -> Option<Box<dyn View>> {
        None
    }

    fn interrupt(&self) {}

    fn keep(&self, _: ReadClosure) -> Box<dyn AsRef<[u8]> + Send + Sync> {
        Box::new([])
    }

    fn run(&self, _: Context, _: &[u8]) -> Result<(), StateError> {
        Ok(())
    }

    fn lacks_space(&self) -> bool {
        *self.lacks_space.lock().unwrap()
    }
}

/// Returns three nodes with databases, and a function that makes the given nodes short of space.
fn with_databases() -> (Hosts, impl Fn(&mut Hosts, &[u64])) {
    let (mut hosts, databases) = (Hosts::of(3), [(); 3].map(|()| Arc::new(Database::default())));
    for (id, database) in (1..).zip(&databases) {
        hosts[id].node.pretend_database(Some(database.clone()));
    }
    hosts.run_for(2_000_000);
    (hosts, move |hosts: &mut Hosts, short: &[u64]| {
        for (id, database) in (1..).zip(&databases) {
            *database.lacks_space.lock().unwrap() = short.contains(&id);
        }
        hosts.run_for(1);
    })
}

fn refuses_growth(hosts: &Hosts) -> bool {
    !hosts[1].node.replica().unwrap().catalog().get(crate::replica::Catalog::LACKS_SPACE).is_empty()
}

#[test]
fn log_says_that_space_is_short_while_the_voters_with_space_are_no_majority() {
    let (mut hosts, fill) = with_databases();
    for (short, refuses, warning) in [
        (&[2, 3][..], true, "node 2 is short of disk space, so no database may grow"),
        (&[3], false, "node 3 is short of disk space, and falls behind"),
    ] {
        fill(&mut hosts, short);
        hosts.run_for(3_000_000);
        assert_eq!((refuses_growth(&hosts), hosts[1].node.leads()), (refuses, true));
        assert!((1..=3).all(|id| hosts[id].health().to_string().contains(warning)), "{warning}");
    }
    hosts.muted.insert(2);
    hosts.run_until(refuses_growth);
    hosts.muted.clear();
    hosts.run_until(|hosts| !refuses_growth(hosts));
}

#[test]
fn leader_that_is_short_of_space_refuses_growth_until_a_voter_with_space_leads() {
    let (mut hosts, fill) = with_databases();
    fill(&mut hosts, &[2, 3]);
    hosts.run_for(100_000);
    fill(&mut hosts, &[1, 2, 3]);
    hosts.run_for(5_000_000);
    assert!(refuses_growth(&hosts) && hosts[1].node.leads());
    fill(&mut hosts, &[1, 2]);
    hosts.run_until(|hosts| hosts[3].node.leads());
    fill(&mut hosts, &[1]);
    hosts.run_until(|hosts| !refuses_growth(hosts));
    assert!(hosts[3].node.leads());
}

#[test]
fn database_is_scrubbed_once_after_a_start_and_its_damage_ends_the_leadership() {
    let (mut hosts, database) = (Hosts::of(3), Arc::new(Database::default()));
    hosts[1].node.pretend_database(Some(database.clone()));
    hosts.run_for(3_000_000);
    assert_eq!((database.slices.lock().unwrap().clone(), hosts[1].node.leads()), (vec![0, 1, 2], true));
    database.condition.lock().unwrap().damage = Some(Damaged("page 7".into()));
    hosts.run_for(3_000_000);
    assert_eq!((hosts[1].node.leads(), hosts[1].node.out.counters.damaged_files), (false, 1));
    assert!(hosts[1].health().to_string().contains("has a damaged database: page 7"));
    hosts.run_until(|hosts| hosts[2].health().to_string().contains("the database of node 1 is damaged"));
}

#[test]
fn trouble_in_the_cluster_is_shown_from_the_second_report_on() {
    let mut hosts = Hosts::of(3);
    hosts.crash(3);
    hosts.run_for(0);
    for warnings in [0, 1] {
        hosts[1].take_pulse();
        assert_eq!(hosts[1].health().warnings.len(), warnings);
    }
}

#[test]
fn node_with_a_full_disk_is_not_ready() {
    let machine = &mut Hosts::of(1)[1];
    machine.node.files.set_full();
    assert_eq!(machine.health().not_ready.unwrap(), "its disk is full");
}

#[test]
fn node_warns_when_its_last_session_is_in_use() {
    let mut hosts = Hosts::of(1);
    assert_eq!(hosts.call(1, Call::Write("a".into())), reply("1"));
    for (most, is_short) in [(2, false), (1, true)] {
        hosts[1].node.situation.config.max_sessions = most;
        assert_eq!(hosts[1].health().to_string().contains("new clients may be unable to write"), is_short);
    }
}

#[test]
fn report_that_is_hastened_by_a_stop_does_not_make_trouble_lasting() {
    let mut hosts = Hosts::of(3);
    // Reports without trouble do not count either.
    hosts.run_for(2_000_000);
    hosts.crash(3);
    hosts.run_for(0);
    let machine = &mut hosts[1];
    machine.take_pulse();
    machine.stop();
    assert_eq!(machine.wake_for_pulse(), Some(0));
    machine.take_pulse();
    assert_eq!(machine.health().warnings, [""; 0]);
}

#[test]
fn only_the_first_confirmation_hastens_the_next_report() {
    for (is_first, has_passed) in [(false, true), (true, true), (true, false)] {
        let machine = &mut Hosts::of(1)[1];
        let outcome = if has_passed { Outcome::Applied(7) } else { Outcome::Undetermined };
        machine.local.confirmation.take_if(|_| is_first);
        machine.now.mono += 1_000_000;
        machine.tend_local_reads(&mut Vec::new());
        machine.end_local_request(machine.last_number, outcome, &mut Vec::new());
        assert_eq!(machine.wake_for_pulse() == Some(0), is_first && has_passed);
    }
}

#[test]
fn follower_whose_leader_is_gone_is_not_ready() {
    let mut hosts = Hosts::of(2);
    hosts.crash(1);
    hosts.run_for(0);
    assert!(hosts[2].health().not_ready.unwrap().starts_with("it reaches no leader"));
    let node = &mut hosts[2].node;
    for time in [0, 3 * node.situation.config.raft.election_timeout] {
        node.situation.now.mono += time;
        node.network.sighted(NodeId(3), true, &node.situation, &mut node.out);
    }
    assert_eq!(node.why_not_ready().unwrap(), "only other nodes reach the leader");
}

#[test]
fn node_that_loses_its_directory_offers_to_write_it_again_only_if_it_can() {
    let node = &mut Hosts::of(1)[1].node;
    node.files.set_lacks_directory(true);
    let can_refill = |node: &Node<Tape>| node.warnings().concat().contains("create it again, empty");
    assert!(can_refill(node));
    node.pretend_database(None);
    assert!(!can_refill(node));
    node.pretend_database(Some(Arc::new(Database::default())));
    assert!(can_refill(node));
}

#[test]
fn ailment_is_logged_at_its_beginning_and_at_its_end_and_explains_a_full_disk() {
    use crate::raft::DiskTrouble::{Full, Hangs};
    let node = &mut Hosts::of(1)[1].node;
    for (lacks_descriptors, line) in [
        (true, "this node cannot open a file"),
        (true, ""),
        (false, "files can be opened again"),
        (false, ""),
    ] {
        node.take_actions();
        node.files.set_lacks_descriptors(lacks_descriptors);
        node.watch.log_ailment(node.files.ailment(node.scene()), &mut node.out);
        match node.take_actions().iter().as_slice() {
            [node::Action::Note(note) | node::Action::Warn(note)] => {
                assert!(!line.is_empty() && note.0.starts_with(line))
            }
            other => assert!(line.is_empty() && other.is_empty()),
        }
        let is_explained = [Full, Hangs]
            .map(|it| node.files.describe_trouble(it, node.scene()).contains("no file descriptor"));
        assert_eq!(is_explained, [lacks_descriptors, false]);
    }
}

#[test]
fn node_that_stops_says_so_although_no_cluster_has_added_it() {
    let mut hosts = Hosts::of(1);
    hosts.start(founder(2, 1), MemoryDisk::default());
    hosts.run_for(0);
    hosts[2].node.situation.phase = node::Phase::Stopping;
    assert_eq!(hosts[2].node.why_not_ready().unwrap(), "it stops");
}
