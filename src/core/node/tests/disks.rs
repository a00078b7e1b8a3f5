//! Tests of leaders and followers whose disk stalls or is full.

use super::*;

/// Sends `times` writes to node `id`, 200 ms apart. Returns how many succeeded and how many did not.
fn write_for(world: &mut World, id: u64, times: u32) -> (u32, u32) {
    let (mut done, mut refused) = (0, 0);
    for _ in 0..times {
        match world.write_through(id, b"a command of some length") {
            Outcome::Reply(_) => done += 1,
            _ => refused += 1,
        }
        world.run_for(200_000);
    }
    (done, refused)
}

#[test]
fn leader_with_a_stalled_disk_transfers_leadership_and_logs_the_reason() {
    let mut world = World::new(3);
    for id in 1..=3 {
        world.machine(id).config.raft.max_uncommitted_bytes = 4096;
    }
    (1..=3).for_each(|id| world.start(id));
    world.settle();
    let leader = world.leader();
    world.write_through(leader, b"a");
    world.machine(leader).disk_stalls = true;
    let (_, refused) = write_for(&mut world, leader, 100);
    assert!(refused < 10, "{refused} of 100 writes were refused, with a majority of good disks");
    let next = world.leader();
    assert_ne!(next, leader);
    let note = format!("the disk of this node hangs: transferring leadership to node {next}");
    assert!(world.machines[&leader].notes.contains(&note), "{:?}", world.machines[&leader].notes);
}

/// Writes 16 KiB and waits for the outcome. Each call uses a new connection, because a refused write also
/// causes the later writes of its connection to be refused.
fn write_16_kib(world: &mut World, id: u64) -> Outcome {
    let request = Request::Write(Bytes::from(vec![b'x'; 16 << 10]));
    let write = world.ask_in(id, 2 + world.now, 0, request);
    world.answer(id, write)
}

fn fill(world: &mut World, leader: u64) {
    for _ in 0..200 {
        if write_16_kib(world, leader) == Outcome::Refused(Refused::DiskFull) {
            return;
        }
    }
    panic!("the disk is never full");
}

#[test]
fn leader_with_a_full_disk_gives_up_leadership_until_it_has_space() {
    let mut world = World::running(3);
    let leader = world.leader();
    world.machine(leader).disk.full = true;
    fill(&mut world, leader);
    world.run_for(5_000_000);
    let next = world.leader();
    assert_ne!(next, leader);
    let note = format!("the disk of this node is full: transferring leadership to node {next}");
    assert!(world.machines[&leader].notes.contains(&note), "{:?}", world.machines[&leader].notes);
    assert!(
        matches!(write_16_kib(&mut world, leader), Outcome::Reply(_)),
        "it is sent on to the next leader"
    );
    let transfer = |world: &mut World| {
        let asked = world.ask(next, Request::Transfer(Some(NodeId(leader))));
        world.answer(next, asked)
    };
    assert_ne!(transfer(&mut world), Outcome::Transferred);
    world.machine(leader).disk.full = false;
    world.run_for(5_000_000);
    assert_eq!(transfer(&mut world), Outcome::Transferred);
}

#[test]
fn leader_keeps_the_leadership_when_all_disks_are_full() {
    let mut world = World::running(3);
    let leader = world.leader();
    (1..=3).for_each(|id| world.machine(id).disk.full = true);
    fill(&mut world, leader);
    let term = world.node(leader).situation.term;
    world.run_for(60_000_000);
    assert_eq!((world.leader(), world.node(leader).situation.term), (leader, term));
    assert_eq!(write_16_kib(&mut world, leader), Outcome::Refused(Refused::DiskFull));
}

/// Regression test: one second after each refused large write, the health report wrongly said that the disk had
/// free space again.
#[test]
fn health_report_shows_a_full_disk_even_while_small_writes_succeed() {
    let mut world = World::running(1);
    let is_reported = |world: &mut World| {
        world.run_for(3_000_000);
        world.tell(1, Event::Vitals(Box::default()));
        world.run_for(1_000);
        world.node(1).reports().vitals[&NodeId(1)].lacks_segment
    };
    world.machine(1).disk.full = true;
    while !world.node(1).files.lacks_segment(world.node(1).scene()) {
        write_16_kib(&mut world, 1);
    }
    assert!(is_reported(&mut world));
    assert!(
        matches!(world.write_through(1, b"short"), Outcome::Reply(_))
            && !world.node(1).files.looks_full(world.node(1).scene())
    );
    world.machine(1).disk.full = false;
    assert!(!is_reported(&mut world));
}

/// If the log fills up before its next segment has been created, the disk is slow but not full. Writes must
/// wait for the segment, and are refused as busy only after the request timeout.
#[test]
fn writes_wait_for_a_new_log_segment_until_the_request_timeout() {
    let mut world = World::new(3);
    (1..=3).for_each(|id| world.machine(id).config.raft.max_uncommitted_bytes = 64 << 20);
    (1..=3).for_each(|id| world.start(id));
    world.settle();
    let leader = world.leader();
    world.machine(leader).jobs_stall = true;
    let request = Request::Write(Bytes::from(vec![b'x'; 16 << 10]));
    let mut asked = Vec::new();
    for connection in 0..200 {
        asked.push(world.ask_in(leader, 10 + connection, 0, request.clone()));
        world.round();
    }
    let answered = |world: &World, name| world.machines[&leader].replies.get(name).cloned();
    let waiting: Vec<_> = asked.iter().filter(|name| answered(&world, name).is_none()).copied().collect();
    assert!(waiting.len() > 10, "the log was never full");
    world.machine(leader).jobs_stall = false;
    world.run_for(1_000_000);
    for name in &asked {
        let answer = answered(&world, name);
        assert!(matches!(answer.as_deref(), Some([Outcome::Reply(_)])), "{name:?}: {answer:?}");
    }

    world.machine(leader).jobs_stall = true;
    let asked: Vec<_> = (0..200)
        .map(|connection| {
            world.round();
            world.ask_in(leader, 300 + connection, 0, request.clone())
        })
        .collect();
    world.run_for(2 * world.machines[&leader].config.request_timeout);
    let late =
        asked.iter().filter(|name| answered(&world, name) == Some(vec![Outcome::Refused(Refused::Busy)]));
    assert!(late.count() > 10);
}

/// The planted bug keeps reads at a follower whose disk is full. Each read then took five seconds and was
/// refused.
#[test]
fn tests_detect_a_planted_bug_in_read_forwarding_on_a_full_disk() {
    crate::planted::assert_fails("slow-reads-stay", follower_with_a_full_disk_forwards_reads_to_the_leader);
}

#[test]
fn follower_with_a_full_disk_forwards_reads_to_the_leader() {
    let mut world = World::running(3);
    let (leader, follower) = (world.leader(), world.follower());
    world.machine(follower).disk.full = true;
    for _ in 0..200 {
        assert!(matches!(write_16_kib(&mut world, leader), Outcome::Reply(_)));
    }
    let mut longest = 0;
    for _ in 0..20 {
        let asked = world.now;
        assert!(matches!(world.query(follower, b"size"), Outcome::Reply(_)));
        longest = longest.max(world.now - asked);
        world.run_for(10_000);
    }
    let timeout = world.machines[&follower].config.raft.election_timeout;
    assert!(longest < timeout, "a read took {longest} µs");
    // Once the follower has free space again, it serves reads itself instead of forwarding them.
    world.machine(follower).disk.full = false;
    world.run_for(10_000_000);
    let before = world.node(follower).status().counters.forwarded;
    assert!(matches!(world.query(follower, b"size"), Outcome::Reply(_)));
    assert_eq!(world.node(follower).status().counters.forwarded, before);
}

/// A follower normally learns of a full disk in advance, when it fails to create a spare segment. A record that
/// is larger than its segment runs out of space without that warning.
#[test]
fn follower_recovers_after_a_very_large_entry_fills_its_disk() {
    let mut world = World::running(3);
    let (leader, follower) = (world.leader(), world.follower());
    world.run_for(1_000_000);
    let long = 2 * world.machine(follower).config.segment_bytes as usize;
    world.machine(follower).disk.full = true;
    let write = world.ask(leader, Request::Write(vec![b'x'; long].into()));
    assert!(matches!(world.answer(leader, write), Outcome::Reply(_)));
    world.run_for(1_000_000);
    assert!(world.machine(follower).log_waits && world.node(follower).files.is_full());
    assert_eq!(world.query(follower, b"size"), world.query(leader, b"size"));

    world.machine(follower).disk.full = false;
    world.run_for(5_000_000);
    // Crash the other follower, so that the next write can commit only if this follower has recovered.
    world.crash(6 - leader - follower);
    assert!(matches!(world.write_through(leader, b"next"), Outcome::Reply(_)));
}

#[test]
fn pipelined_write_is_refused_after_an_earlier_write_times_out() {
    fn scenario() {
        let mut world = World::new(1);
        world.machine(1).config.raft.max_uncommitted_bytes = 64 << 20;
        world.start(1);
        world.settle();
        world.machine(1).jobs_stall = true;
        while world.node(1).held.len() == 0 {
            world.ask_in(1, 7, 0, Request::Write(vec![b'x'; 16 << 10].into()));
            world.round();
        }
        let most_of_a_timeout = world.machine(1).config.request_timeout * 2 / 3;
        world.run_for(most_of_a_timeout);
        let later = world.ask_in(1, 7, 0, Request::Write("later".into()));
        world.run_for(most_of_a_timeout);
        world.machine(1).jobs_stall = false;
        assert_eq!(world.answer(1, later), Outcome::Refused(Refused::AfterRefusal));
    }
    scenario();
    for bug in ["waiting-write-passes-a-refusal", "pipeline-goes-on-after-a-refusal"] {
        crate::planted::assert_fails(bug, scenario);
    }
}

#[test]
fn follower_with_a_full_disk_disconnects_its_pubsub_subscribers() {
    let mut world = World::running(3);
    let follower = world.follower();
    let topic = crate::redis::pubsub::Topic::new(crate::redis::pubsub::Scope::Channel, b"news");
    world.tell(follower, Event::Listen { connection: 7, topic, listens: true });
    world.run_for(5_000_000);
    assert!(world.machines[&follower].dismissed.is_empty());
    world.tell(follower, Event::DiskRoom(false));
    world.run_for(5_000_000);
    assert_eq!(world.machines[&follower].dismissed, [7]);
}

/// Counterexample: writes were refused for up to a second after a snapshot had made the log obsolete.
#[test]
fn full_log_reuses_old_segments_as_soon_as_a_snapshot_is_saved() {
    let mut world = World::running(1);
    world.machine(1).disk.nearly_full = true;
    // All three rounds together are shorter than the housekeeping interval, so periodic housekeeping cannot be
    // what frees the segments.
    for round in 0..3 {
        fill(&mut world, 1);
        world.tell(1, Event::TakeSnapshot);
        world.run_for(50_000);
        assert_eq!(world.node(1).status().counters.snapshots_saved, round + 1);
        assert!(matches!(write_16_kib(&mut world, 1), Outcome::Reply(_)), "round {round}");
    }
}

/// Regression test: the replica received "disk full" and "disk has space" in reverse order, and then refused
/// writes forever.
#[test]
fn node_accepts_writes_after_its_disk_was_briefly_full() {
    fn test() {
        let mut world = World::running(1);
        world.tell(1, Event::DiskRoom(false));
        world.tell(1, Event::DiskRoom(true));
        world.run_for(50_000);
        assert_eq!(write_for(&mut world, 1, 3), (3, 0));
    }
    test();
    crate::planted::assert_fails("full-disk-overtakes-its-end", test);
}
