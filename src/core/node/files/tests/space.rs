//! Tests of writes that wait or fail for lack of space, and of the log that a node keeps for its followers.

use super::*;
use crate::node::RequestId;
use crate::node::files::database::Copies;
use crate::node::files::stored_log::needed_index;
use crate::raft::{Entries, Entry, EntryKind};
use crate::replica::{ENTRY_OVERHEAD, Request};

#[test]
fn node_without_file_descriptors_behaves_as_on_a_full_disk() {
    let mut only = Lone::only();
    assert_eq!(only.step(Event::Descriptors(false)).notes.len(), 1);
    assert!(only.node.files.looks_full(only.node.scene()) && only.node.files.lacks_files());
    assert_eq!(only.ask(1, write("a")).replies, [(1, refused(Refused::DiskFull))]);
    only.step(Event::Descriptors(true));
    assert!(!only.node.files.looks_full(only.node.scene()) && !only.node.files.lacks_files());
    only.ask(2, write("b"));
    assert_eq!(only.settle().replies, [(2, reply("1"))]);
}

#[test]
fn leader_with_a_full_disk_refuses_writes_even_if_it_would_otherwise_hold_them_back() {
    let mut only = Lone::only();
    only.node.floor.set_holding(true);
    only.step(Event::DiskRoom(false));
    assert_eq!(only.ask(1, write("a")).replies, [(1, refused(Refused::DiskFull))]);
    assert!(!only.node.held.is_paused());
    only.node.held.set_paused(true);
    assert_eq!(only.ask(2, write("b")).replies, [(2, refused(Refused::DiskFull))]);
}

#[test]
fn held_writes_are_limited_to_the_uncommitted_bytes_but_the_oldest_always_stays() {
    let mut only = Lone::only();
    only.node.floor.set_holding(true);
    only.steps((1..=3).map(|number| Event::request(number, write(""))).collect());
    for (limit, held) in [(3 * ENTRY_OVERHEAD, 3), (3 * ENTRY_OVERHEAD - 1, 2), (0, 1)] {
        only.node.situation.config.raft.max_uncommitted_bytes = limit;
        only.call(Node::bound_held_writes);
        let requests = &only.node.requests;
        assert_eq!((1..=only.node.out.tags_used()).filter_map(|tag| requests.writer(tag)).count(), held);
        assert_eq!(only.node.held.len(), held);
    }
}

#[test]
fn write_needs_space_if_it_does_not_fit_and_the_replica_does_not_know_that() {
    let mut only = Lone::only();
    drop_spares(&mut only);
    let needs_space = |only: &Lone, request| {
        only.node.files.needs_space(
            &replica::Event::Request { tag: 1, client: 1, deadline: 0, request },
            only.node.scene(),
        )
    };
    let most = only.node.member.as_ref().unwrap().log.room().unwrap() as usize - ENTRY_OVERHEAD;
    assert_eq!([most, most + 1].map(|len| needs_space(&only, write_of_len(len))), [false, true]);
    only.ask(1, write_of_len(most));
    assert_eq!([read(), write("")].map(|it| needs_space(&only, it)), [false, true]);
    only.node.files.space.is_full = true;
    assert!(!needs_space(&only, write("")), "the replica refuses it");
}

#[test]
fn log_behind_a_copy_is_kept_within_twice_its_length_and_while_the_disk_has_room() {
    let mut only = Lone::only();
    // These entries change nothing, so the log becomes much longer than the snapshot.
    only.steps((0..100).map(|number| Event::request(number, Request::MARKER)).collect());
    only.settle();
    save(&mut only);
    let (config, member) = (&only.node.situation.config, only.node.member.as_ref().unwrap());
    let (log, enough) = (&member.log, 2 * member.log.snapshot_len() + 2 * config.segment_bytes);
    let half = log.covered_bytes(3).unwrap().div_ceil(2);
    assert!(half > log.snapshot_len());
    let offered = Some(snapshot(2, 0).id);
    for (making, offered, len, free, expected) in [
        (None, offered, half, enough, Some(3)),
        (None, offered, half - 1, enough, Some(50)),
        (Some(2), None, 0, enough, Some(3)),
        (Some(2), None, 0, enough - 1, None),
    ] {
        let mut copies = Copies::default();
        (copies.making, copies.offered, copies.len, copies.kept_from) = (making, offered, len, 50);
        assert_eq!(needed_index(log, member.replica.raft(), config, free, Some(&copies)), expected);
    }
}

#[test]
fn held_write_does_not_run_after_an_earlier_one_of_its_pipeline_has_timed_out() {
    let mut only = Lone::only();
    only.node.floor.set_holding(true);
    let (id, deadline) = (RequestId { connection: 1, number: 1 }, Some(only.now() + 100));
    only.steps(vec![Event::Request { id, epoch: 0, deadline, request: write("a") }, piped(2, write("b"))]);
    assert_eq!(only.after(100).replies, [(1, refused(Refused::Busy))]);
    only.node.floor.set_holding(false);
    assert_eq!(only.steps(Vec::new()).replies, [(2, refused(Refused::AfterRefusal))]);
}

fn entries(len: usize) -> Entries {
    let (id, data) = (LogId::new(1, 9), vec![0; len].into());
    Entries::from_iter([Entry { id, kind: EntryKind::Command, stamp: Default::default(), data }])
}

#[test]
fn node_without_a_next_segment_takes_only_entries_that_fit_and_looks_full_near_the_end() {
    let (mut only, [short, long]) = (Lone::only(), [100 << 10, 300 << 10].map(entries));
    let condition = |Lone { node, .. }: &Lone| {
        (
            node.files.lacks_segment(node.scene()),
            node.files.lacks_space_for(&short, node.is_behind(), &node.out.inbox, node.scene()),
            node.files.lacks_space_for(&long, node.is_behind(), &node.out.inbox, node.scene()),
            node.files.looks_full(node.scene()),
        )
    };
    drop_spares(&mut only);
    assert_eq!(condition(&only), (false, false, false, false), "the next segment may still come");
    only.disk.full = true;
    commit(&mut only, write("a"));
    assert_eq!(condition(&only), (true, false, true, false));
    commit(&mut only, write_of_len(200 << 10));
    assert_eq!(condition(&only), (true, true, true, true));
}

#[test]
fn follower_takes_no_entries_while_it_is_behind_or_a_restart_would_lose_them() {
    let conditions: [fn(&mut Lone); 3] = [
        |it| it.node.floor.set_holding(true),
        |it| it.node.files.space.lacks_directory = true,
        |it| it.node.files.space.lacks_database = true,
    ];
    for enter in conditions {
        let mut lone = Lone::only();
        enter(&mut lone);
        assert_eq!(
            [entries(1), Entries::from_iter([])].map(|it| lone.node.files.lacks_space_for(
                &it,
                lone.node.is_behind(),
                &lone.node.out.inbox,
                lone.node.scene()
            )),
            [true, false]
        );
    }
}

#[test]
fn write_waits_for_the_next_segment_and_the_log_does_not_look_full_meanwhile() {
    let mut only = Lone::only();
    drop_spares(&mut only);
    assert_eq!(only.ask(1, write_of_len(200 << 10)).jobs, ["upkeep"]);
    let output = only.ask(2, write_of_len(100 << 10));
    assert_eq!(
        (output.log_writes, output.jobs, only.node.files.looks_full(only.node.scene())),
        (0, vec![], false)
    );
    assert_eq!(only.settle().replies, [(1, reply("1")), (2, reply("2"))]);
}

/// Rule 2 of `requests.rs`: a write that waited here could run in a later term.
#[test]
fn node_that_does_not_lead_holds_back_no_write() {
    let mut follower = Lone::follower();
    follower.node.floor.set_holding(true);
    follower.node.out.inbox.push(replica::Event::Request {
        tag: 1,
        client: 1,
        deadline: u64::MAX,
        request: write("a"),
    });
    follower.call(Node::check_space);
    assert_eq!((follower.node.held.len(), follower.node.out.inbox.len()), (0, 1));
}
