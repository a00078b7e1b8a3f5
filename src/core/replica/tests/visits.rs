//! Tests of visits: when a closure gets to see the state, and when it is refused.

use std::sync::mpsc::{Receiver, Sender, channel};

use super::cluster::{config, reply, write};
use super::seams::replica;
use super::solo::{Solo, TIMEOUT, local};
use super::tasks::MILLISECOND;
use crate::raft::LogIndex;
use crate::replica::testing::Tape;
use crate::replica::{Config, Event, Frozen, Kind, Refused, StateMachine, Supervisor, Visit};

/// The applied index that a visit has seen, or its refusal.
type Seen = Result<LogIndex, Refused>;

/// Sends visits, and collects what they see.
pub(super) struct Visitor(Sender<Seen>, Receiver<Seen>);

impl Visitor {
    pub(super) fn new() -> Self {
        let (sender, receiver) = channel();
        Self(sender, receiver)
    }

    pub(super) fn look(&self, node: &mut Solo) {
        self.look_within(TIMEOUT, node);
    }

    fn look_within(&self, timeout: u64, node: &mut Solo) {
        let (sender, deadline) = (self.0.clone(), node.now + timeout);
        let look = move |seen: Result<(&Tape, _), _>| _ = sender.send(seen.map(|(_, index)| index));
        node.visit(deadline, Visit::Look(Kind::of_type::<Self>(), Box::new(look)));
    }

    /// Asks for a frozen copy, which must be an export exactly if the state is on disk.
    pub(super) fn freeze(&self, node: &mut Solo) {
        let (sender, deadline, is_on_disk) = (self.0.clone(), node.now + TIMEOUT, node.on_disk.is_some());
        let expected = node.digest();
        let visit = Visit::Freeze(Box::new(move |frozen| {
            _ = sender.send(frozen.map(|(point, digest, frozen)| {
                assert_eq!((digest, matches!(frozen, Frozen::Export(_))), (expected, is_on_disk));
                point.last.index
            }));
        }));
        node.visit(deadline, visit);
    }

    pub(super) fn seen(&self) -> Vec<Seen> {
        self.1.try_iter().collect()
    }
}

#[test]
fn visits_run_in_the_next_step_unless_too_many_wait() {
    let (mut node, visitor) = (Solo::follower(Config { max_pending: 2, ..config(1) }), Visitor::new());
    visitor.look(&mut node);
    visitor.freeze(&mut node);
    visitor.look(&mut node);
    assert_eq!(visitor.seen(), [Err(Refused::Busy)]);
    node.tell([]);
    assert_eq!(visitor.seen(), [Ok(2), Ok(2)]);
}

#[test]
fn state_cannot_be_frozen_before_the_first_entry() {
    let (mut node, visitor) = (Solo::of(replica(config(1))), Visitor::new());
    visitor.freeze(&mut node);
    node.tell([]);
    assert_eq!(visitor.seen(), [Err(Refused::NoLeader)]);
    assert_eq!(node.digest(), Tape::empty(0).digest());
}

#[test]
fn visit_is_refused_at_its_deadline_although_the_state_is_available() {
    let (mut node, visitor) = (Solo::follower(config(1)), Visitor::new());
    visitor.look_within(10, &mut node);
    visitor.look_within(11, &mut node);
    node.pass(10);
    assert_eq!(visitor.seen(), [Err(Refused::TimedOut), Ok(2)]);
}

#[test]
fn visit_waits_for_a_lent_state_until_its_deadline_or_a_stop() {
    let (mut node, visitor) = (Solo::leader(config(1)), Visitor::new());
    node.defer_heavy_work(1_000);
    node.send(write("toil 1000"));
    node.settle();
    visitor.look_within(10, &mut node);
    visitor.look(&mut node);
    node.tell([]);
    assert_eq!((visitor.seen(), node.wake), (vec![], Some(node.now + 10)));
    node.pass(10);
    assert_eq!(visitor.seen(), [Err(Refused::TimedOut)]);
    node.tell([Event::Stop]);
    assert_eq!(visitor.seen(), [Err(Refused::Stopping)]);
}

#[test]
fn first_visit_of_a_kind_runs_as_a_task_and_later_visits_share_the_budget_of_a_step() {
    let (mut node, visitor) = (Solo::follower(config(1)), Visitor::new());
    node.supervise(MILLISECOND);
    (0..4).for_each(|_| visitor.look(&mut node));
    node.tell([]);
    assert_eq!((visitor.seen(), node.is_state_lent()), (vec![], true));
    node.finish_task();
    assert_eq!((visitor.seen().len(), node.is_impatient()), (1 + 2, true));
    node.pass(0);
    assert_eq!(visitor.seen(), [Ok(2)]);
}

#[test]
fn visit_is_refused_at_once_if_it_would_wait_for_more_than_half_of_its_time() {
    let (mut node, visitor) = (Solo::follower(config(1)), Visitor::new());
    node.supervise(Supervisor::LOCKSTEP);
    let kind = Kind::of_type::<Visitor>();
    // A look counts only while others are waiting.
    node.note_cost(kind, 99_000_000);
    visitor.look(&mut node);
    // Each look moves the average an eighth of the way: from 0 to 800 µs, and then to 900 µs.
    node.note_cost(kind, 6_400_000);
    node.note_cost(kind, 1_600_000);
    visitor.look_within(1_799, &mut node);
    visitor.look_within(1_800, &mut node);
    node.tell([]);
    assert_eq!(visitor.seen(), [Err(Refused::Busy), Ok(2), Ok(2)]);
}

#[test]
fn slow_entries_queries_and_visits_get_their_tasks_in_turn() {
    let (mut node, visitor) = (Solo::follower(config(1)), Visitor::new());
    node.supervise(MILLISECOND);
    node.follow(&["toil 99000000"; 3]);
    let [first, second] = node.send_all([(1, local("toil 99000000")), (1, local("toil 99000000"))]);
    let order: [_; 6] = core::array::from_fn(|at| {
        if at == 1 {
            visitor.look(&mut node);
        }
        node.finish_task();
        node.pass(0);
        (node.applied().index, node.ends(), visitor.seen())
    });
    let expected = [
        (3, vec![], vec![]),
        (3, vec![(first, reply("1"))], vec![]),
        (3, vec![], vec![Ok(3)]),
        (4, vec![], vec![]),
        (4, vec![(second, reply("2"))], vec![]),
        (5, vec![], vec![]),
    ];
    assert_eq!(order, expected);
}

#[test]
fn slow_entry_gets_its_turn_between_two_slow_visits() {
    let (mut node, visitor) = (Solo::follower(config(1)), Visitor::new());
    node.supervise(MILLISECOND);
    node.note_cost(Kind::of_type::<Visitor>(), 99_000_000);
    node.follow(&["toil 99000000"; 2]);
    (0..2).for_each(|_| visitor.look(&mut node));
    for _ in 0..4 {
        node.finish_task();
        node.pass(0);
    }
    assert_eq!(visitor.seen(), [Ok(3), Ok(4)]);
}
