//! Tests that the check of the invariants notices each corrupted state. All other tests rely on that check.

use super::super::progress::{Progress, Sending};
use super::super::*;
use super::cluster::configuration;
use super::one::*;

type Damage = fn(&mut Raft);

/// Asserts that each damage to a healthy leader violates the invariant whose description contains the given text.
#[track_caller]
fn assert_noticed(cases: &[(Damage, &str)]) {
    for (row, (damage, text)) in cases.iter().enumerate() {
        let mut raft = leader_with(usual()).raft;
        damage(&mut raft);
        let verdict = raft.check_invariants();
        assert!(matches!(verdict, Err(Fault::Invariant(it)) if it.contains(text)), "row {row}: {verdict:?}");
    }
}

fn fall_asleep(raft: &mut Raft) {
    raft.sleep = Some(Box::new(sleep::Sleep { is_asleep: true, ..Default::default() }));
}

#[test]
fn positions_that_contradict_each_other_are_noticed() {
    assert_noticed(&[
        (|it| it.log = Log::new(at(1, 3), Stamp::default()), "compacted past what is applied"),
        (|it| it.snapshot = Some(meta(at(1, 3), &[1])), "snapshot is past what is applied"),
        (|it| it.applied += 1, "applied before it was committed"),
        (|it| it.commit += 1, "commit index is past the log"),
        (|it| it.hard.term = 0, "later term"),
        (|it| it.writes = Writes::new(3), "more is on disk"),
        (|it| _ = it.writes.issue(3, 0, 0), "more was handed to the disk"),
        (|it| it.membership.push(3, configuration(&[1], &[])), "configuration is past the log"),
        (|it| it.membership.compact(2), "no configuration is known"),
        (
            |it| {
                it.log.push(entry(3, 1));
                it.writes = Writes::new(3);
            },
            "log time goes backwards",
        ),
    ]);
}

#[test]
fn work_that_a_step_has_left_undone_is_noticed_unless_the_core_has_halted() {
    fn stage_a_snapshot(raft: &mut Raft) {
        raft.switch = Some(Box::new(SnapshotSwitch { snapshot: meta(at(1, 2), &[1]), keeps_suffix: true }));
    }
    let cases: [(Damage, &str); 5] = [
        (|it| it.vote_is_new = true, "unwritten"),
        (|it| it.writes.clamp(1), "unwritten"),
        (stage_a_snapshot, "unwritten"),
        (|it| leading(it).widen_at = Some(Micros::MAX), "for the sake of no read"),
        (|it| leading(it).tell_at = Some(it.now.mono - 1), "wake again at once"),
    ];
    assert_noticed(&cases);
    let mut halted = leader_with(usual()).raft;
    halted.mode = Mode::Halted;
    for (damage, _) in cases {
        damage(&mut halted);
    }
    assert_eq!(halted.check_invariants(), Ok(()));
}

#[test]
fn commit_index_may_be_due_at_the_present_time() {
    let mut raft = leader_with(usual()).raft;
    leading(&mut raft).tell_at = Some(raft.now.mono);
    assert_eq!(raft.check_invariants(), Ok(()));
}

#[test]
fn sleep_without_a_leader_or_on_unapplied_entries_is_noticed() {
    let damages: [Damage; 2] = [|it| it.leader = None, |it| it.applied = 1];
    for damage in damages {
        let mut raft = leader_with(usual()).raft;
        fall_asleep(&mut raft);
        assert_eq!(raft.broken_invariant(), None);
        damage(&mut raft);
        assert!(raft.broken_invariant().is_some_and(|it| it.contains("this node sleeps")));
    }
}

#[test]
fn role_that_contradicts_the_vote_the_leader_or_the_disk_is_noticed() {
    assert_noticed(&[
        (|it| it.disk = DiskId(9), "another disk"),
        (|it| it.leader = None, "does not know that it leads"),
        (|it| it.hard.vote = Some(N2), "does not know that it leads"),
        (|it| it.state = State::Follower, "believes that it leads"),
        (
            |it| {
                it.state = State::Candidate(Box::default());
                it.hard.vote = Some(N2);
            },
            "voted for another",
        ),
    ]);
}

#[test]
fn wrong_bookkeeping_of_a_leader_is_noticed() {
    fn overrun_a_snapshot(raft: &mut Raft) {
        let peer = progress(raft, N2);
        peer.snapshot(meta(at(1, 2), &[1]), 0, &usual());
        let Sending::Snapshot(transfer) = &mut peer.sending else { panic!("no snapshot is sent") };
        transfer.written = transfer.meta.len + 1;
    }
    assert_noticed(&[
        (|it| leading(it).uncommitted += 1, "miscounted"),
        (|it| progress(it, N2).next = 2, "next is not past its matched"),
        (|it| progress(it, N2).next = 4, "past its leader's log"),
        (|it| progress(it, N2).round = 1, "round that never left"),
        (overrun_a_snapshot, "more of a snapshot"),
        (|it| leading(it).peers.add(NodeId(9), Progress::new(1, 0)), "not a member"),
        (|it| leading(it).peers.retain(|id| id != N2), "sends nothing to a member"),
    ]);
}
