//! Tests of the leader's steps for each kind of applicant.

use super::*;
use crate::raft::Version;
use crate::raft::testing::configuration;

const NEW: DiskId = DiskId(77);

struct Leader {
    members: Configuration,
    seats: Seats,
}

impl Leader {
    fn new(members: Configuration) -> Self {
        Self { members, seats: Seats::default() }
    }

    fn decide<R>(&self, function: impl FnOnce(Cluster<'_>) -> R) -> R {
        let Self { members, seats } = self;
        let (bars, advice) = (&Bars::default(), Advice::Commands);
        function(Cluster { members, bars, seats, advice })
    }

    /// Returns the application of an empty node `id`.
    fn application(&self, id: u64) -> Application {
        Application {
            node: NodeId(id),
            disk: DiskId(NEW.0 + u128::from(id)),
            cluster: None,
            process: 1,
            term: 0,
            can_do: Version::new(10, 0),
            address: String::new(),
            is_leaving: false,
            has_lost_data: false,
            terms: Terms::default(),
        }
    }

    /// Returns the step for an empty node `id` that has answered at its stored address.
    fn step_for(&self, id: u64) -> Step {
        let application = &self.application(id);
        let (terms, stored) = (&Terms { repairs: true, ..Terms::default() }, configuration(&[id], &[]));
        let answered_at = Some(stored.members[&NodeId(id)].peer_address.as_str());
        let applicant = Applicant {
            application,
            terms,
            answered_at,
            has_rival: false,
            rival_answers: false,
            may_be_forgotten: false,
        };
        self.decide(|it| it.next_step(&applicant))
    }

    /// Takes at most `count` steps of the repair of node `id`, and returns their names.
    fn repair(&mut self, id: u64, count: usize) -> Vec<&'static str> {
        let mut names = Vec::new();
        while names.len() < count {
            let is_added = self.members.names(NodeId(id), DiskId(NEW.0 + u128::from(id)));
            let finish = self.decide(|it| it.finish_repairs(|node| is_added && node.0 == id)).pop();
            names.push(match finish.unwrap_or_else(|| self.step_for(id)) {
                Step::Seats(seats, _) => {
                    self.seats = seats;
                    if is_added { "free" } else { "seat" }
                }
                Step::Change(step) => {
                    self.members = Change::one(step.clone()).apply(&self.members).unwrap();
                    match step {
                        MemberChange::Remove(_) => "remove",
                        MemberChange::AddLearner { .. } => "add",
                        _ => "promote",
                    }
                }
                Step::Answer(_) | Step::Call(_) | Step::Bars(..) => break,
            });
        }
        names
    }
}

#[test]
fn repaired_voter_returns_as_a_voter_at_its_old_addresses() {
    let mut expected = configuration(&[1, 2, 3], &[]);
    let mut leader = Leader::new(expected.clone());
    assert_eq!(leader.repair(3, 9), ["seat", "remove", "add", "promote", "free"]);
    expected.members.get_mut(&NodeId(3)).unwrap().disk = DiskId(NEW.0 + 3);
    assert_eq!(leader.members, expected);
}

#[test]
fn repaired_learner_is_not_promoted() {
    assert_eq!(Leader::new(configuration(&[1, 2], &[3])).repair(3, 9), ["seat", "remove", "add", "free"]);
}

#[test]
fn repair_ends_without_a_removal_if_the_old_disk_comes_back() {
    let mut leader = Leader::new(configuration(&[1, 2, 3], &[]));
    assert_eq!(leader.repair(3, 1), ["seat"]);
    assert_eq!(leader.decide(|it| it.finish_repairs(|_| false)), []);
    let steps = leader.decide(|it| it.finish_repairs(|_| true));
    assert!(matches!(&steps[..], [Step::Seats(seats, _)] if *seats == Seats::default()));
}

#[test]
fn node_that_dies_in_its_repair_does_not_block_the_next() {
    let mut leader = Leader::new(configuration(&[1, 2, 3, 4, 5], &[]));
    assert_eq!(leader.repair(5, 2), ["seat", "remove"]);
    assert_eq!(leader.repair(4, 9).len(), 5);
    assert_eq!(leader.repair(5, 9), ["add", "promote", "free"]);
}

#[test]
fn no_repair_leaves_one_voter_even_if_its_seat_was_committed_among_three() {
    let mut leader = Leader::new(configuration(&[1, 2, 3], &[]));
    assert_eq!(leader.repair(2, 1), ["seat"]);
    assert_eq!(leader.repair(3, 2), ["seat", "remove"]);
    assert_eq!(leader.repair(2, 9), [""; 0]);
    assert_eq!(leader.repair(3, 9), ["add", "promote", "free"]);
    assert_eq!(leader.repair(2, 9), ["remove", "add", "promote", "free"]);
}

#[test]
fn applicant_is_barred_only_beside_a_member_that_still_answers_after_the_wait() {
    let leader = Leader::new(configuration(&[1, 2, 3], &[]));
    let is_barred = |(waited, rival_answers)| {
        let application = &Application { address: "elsewhere".into(), ..leader.application(3) };
        let name = "shop".into();
        let terms = &Terms { name, wish: Wish::Voter, repairs: true, waited, ..Terms::default() };
        let applicant = Applicant {
            application,
            terms,
            answered_at: None,
            has_rival: true,
            rival_answers,
            may_be_forgotten: false,
        };
        matches!(leader.decide(|it| it.next_step(&applicant)), Step::Bars(..))
    };
    assert_eq!([(RIVALRY, true), (RIVALRY, false), (RIVALRY - 1, true)].map(is_barred), [true, false, false]);
}

/// All that a leader decides by. It begins with an empty node 4 that asks the voters 1 to 3 for a vote, and has answered
/// at its address. Each member `N` is at the address `nN`.
struct Case {
    members: Configuration,
    bars: Bars,
    seats: Seats,
    application: Application,
    terms: Terms,
    answered_at: Option<&'static str>,
    has_rival: bool,
    may_be_forgotten: bool,
}

/// A change to a [`Case`], and a part of the debug text of the step that must follow.
type Row = (fn(&mut Case), &'static str);

impl Case {
    fn new() -> Self {
        let mut leader = Leader::new(configuration(&[1, 2, 3], &[5]));
        leader.members.members.iter_mut().for_each(|(id, it)| it.peer_address = format!("n{id}"));
        Self {
            application: Application { address: "n4".into(), ..leader.application(4) },
            members: leader.members,
            bars: Bars::default(),
            seats: leader.seats,
            terms: Terms { name: "shop".into(), wish: Wish::Voter, repairs: true, ..Terms::default() },
            answered_at: Some("n4"),
            has_rival: false,
            may_be_forgotten: false,
        }
    }

    /// Makes the member `id` the applicant, with its own disk and address.
    fn member(&mut self, id: u64) -> &mut Self {
        self.application.node = NodeId(id);
        self.application.disk = DiskId(id.into());
        self.application.cluster = Some(7);
        self.at(["n1", "n2", "n3", "n4", "n5"][id as usize - 1])
    }

    /// Gives the empty applicant the id and the address of the member 3.
    fn twin(&mut self) -> &mut Self {
        self.application.node = NodeId(3);
        self.at("n3")
    }

    fn at(&mut self, address: &'static str) -> &mut Self {
        self.application.address = address.into();
        self.answered_at = Some(address);
        self
    }

    /// Lets the member with the applicant's id run and answer for as long as a bar needs.
    fn rivalled(&mut self) -> &mut Self {
        self.has_rival = true;
        self.terms.waited = RIVALRY;
        self
    }

    fn leaving(&mut self) -> &mut Self {
        self.application.is_leaving = true;
        self
    }

    fn wishing(&mut self, wish: Wish) -> &mut Self {
        self.terms.wish = wish;
        self
    }

    /// Bars the applicant's disk if it `has_left`, and else its id, as an operator does.
    fn barred(&mut self, has_left: bool) -> &mut Self {
        self.bars = Bars::default().with(self.application.node, has_left.then_some(self.application.disk));
        self
    }

    fn cluster(&self) -> Cluster<'_> {
        let Self { members, bars, seats, .. } = self;
        Cluster { members, bars, seats, advice: Advice::Commands }
    }

    #[track_caller]
    fn assert_steps(rows: &[Row]) {
        for (row, (change, expected)) in rows.iter().enumerate() {
            let mut case = Self::new();
            change(&mut case);
            let Self { ref application, ref terms, answered_at, has_rival, may_be_forgotten, .. } = case;
            let applicant = Applicant {
                application,
                terms,
                answered_at,
                has_rival,
                rival_answers: true,
                may_be_forgotten,
            };
            let step = format!("{:?}", case.cluster().next_step(&applicant));
            assert!(step.contains(expected), "row {row} expects {expected:?}: {step}");
        }
    }
}

#[test]
fn stranger_is_added_only_if_it_is_wanted_and_has_answered_at_its_address() {
    Case::assert_steps(&[
        (|_| {}, "AddLearner"),
        (|it| it.answered_at = None, r#"Call("n4")"#),
        (|it| it.members.outgoing = vec![NodeId(1)], "joint configuration"),
        (|it| _ = it.at(""), "is not a member"),
        (|it| _ = it.at("n2"), "AddLearner"),
        (|it| _ = it.wishing(Wish::Nothing), "is not a member"),
    ]);
}

#[test]
fn node_that_has_left_or_was_removed_does_not_come_back_by_itself() {
    Case::assert_steps(&[
        (|it| _ = it.barred(true), "Removed"),
        (|it| _ = it.barred(false), "was removed from the cluster"),
        (|it| _ = it.member(4).barred(false), "Removed"),
        (|it| it.terms.was_member = true, "Removed"),
        (|it| it.member(4).seats = seats(4..5), "Removed"),
        (|it| it.application.has_lost_data = true, "AddLearner"),
        (|it| (it.terms.was_member, it.may_be_forgotten) = (true, true), "does not know node 4"),
        (|it| (it.leaving().terms.was_member, it.may_be_forgotten) = (true, true), "Removed"),
        (|it| it.barred(true).application.disk = NEW, "AddLearner"),
        (|it| (it.barred(true).application.disk, it.application.has_lost_data) = (NEW, true), "was removed"),
    ]);
}

#[test]
fn leaving_node_is_barred_before_it_is_removed() {
    Case::assert_steps(&[
        (|it| _ = it.member(3).leaving(), "asks to leave"),
        (|it| _ = it.member(3).leaving().at("new"), "asks to leave"),
        (|it| _ = it.member(3).leaving().barred(true), "Change(Remove("),
        (|it| _ = it.leaving(), "asks to leave"),
        (|it| _ = it.leaving().barred(false), "Removed"),
    ]);
}

#[test]
fn member_gets_the_role_that_it_wishes_unless_an_operator_has_demoted_it() {
    Case::assert_steps(&[
        (|it| _ = it.member(3), "Settled"),
        (|it| _ = it.member(3).barred(true), "Settled"),
        (|it| _ = it.member(5), "Promote"),
        (|it| _ = it.member(5).barred(false), "Settled"),
        (|it| _ = it.member(5).wishing(Wish::Learner), "Settled"),
        (|it| _ = it.member(3).wishing(Wish::Learner), "Demote"),
        (|it| it.member(1).wishing(Wish::Learner).members.voters.truncate(1), "Settled"),
    ]);
}

#[test]
fn member_moves_only_to_an_address_at_which_it_alone_has_answered() {
    Case::assert_steps(&[
        (|it| _ = it.member(3).at("new"), "Readdress"),
        (|it| _ = it.member(3).at(""), "Settled"),
        (|it| it.member(3).at("new").has_rival = true, "a copy of this node's directory"),
        (|it| it.member(3).at("new").answered_at = Some("n3"), r#"Call("new")"#),
        (|it| it.member(3).at("new").wishing(Wish::Nothing).answered_at = Some("n3"), "Settled"),
    ]);
}

#[test]
fn empty_node_replaces_a_member_only_if_nothing_shows_that_it_is_another_node() {
    Case::assert_steps(&[
        (|it| _ = it.twin(), "repairing it"),
        (|it| it.twin().answered_at = None, r#"Call("n3")"#),
        (|it| it.twin().terms.repairs = false, "awaits its self-repair"),
        (|it| it.twin().terms.was_member = true, "awaits its self-repair"),
        (|it| it.twin().has_rival = true, "stop one of the two"),
        (|it| _ = it.twin().barred(true), "has not joined"),
        (|it| _ = it.twin().barred(true).leaving(), "Removed"),
        (|it| it.twin().barred(true).application.cluster = Some(7), "Removed"),
        (|it| _ = it.twin().at("new"), "repairing it"),
        (|it| it.twin().at("new").terms.old_disks = vec![3], "repairing it"),
        (|it| it.twin().at("new").terms.old_disks = vec![9], "only outdated files"),
        (|it| it.twin().terms.old_disks = vec![9], "repairing it"),
        (|it| (it.twin().at("new").terms.old_disks, it.seats) = (vec![9], seats(3..4)), "Remove("),
    ]);
}

#[test]
fn operator_bars_an_id_with_a_removal_or_a_demotion_and_lifts_the_bar_with_a_promotion() {
    use MemberChange::{Demote, Promote, Remove};
    let id = NodeId(3);
    for (was_barred, steps, record) in [
        (false, vec![Remove(id)], Some(true)),
        (false, vec![Demote(id)], Some(true)),
        (false, vec![Promote(id)], None),
        (true, vec![Remove(id)], None),
        (true, vec![Promote(id)], Some(false)),
        (true, vec![Promote(id), Demote(id)], None),
    ] {
        let mut case = Case::new();
        if was_barred {
            case.member(3).barred(false);
        }
        let step = case.cluster().bars_before(&Change::all(steps.clone()));
        assert_eq!(
            step.map(|it| matches!(it, Step::Bars(bars, _) if bars.has(id, None))),
            record,
            "{steps:?}"
        );
    }
}

/// Returns the seats of the learners `ids`.
fn seats(ids: core::ops::Range<u64>) -> Seats {
    let seat = |id| Seat { node: NodeId(id), lost: crate::raft::testing::member(id), has_vote: false };
    ids.map(seat).fold(Seats::default(), Seats::with)
}

#[test]
fn member_with_a_seat_neither_leaves_nor_changes_its_role() {
    Case::assert_steps(&[
        (|it| it.member(5).seats = seats(5..6), "until this node has caught up"),
        (|it| it.member(5).leaving().seats = seats(5..6), "until this node has caught up"),
    ]);
}

#[test]
fn cluster_keeps_at_most_as_many_seats_as_it_may_have_members() {
    const END: u64 = 10 + crate::raft::MAX_MEMBERS as u64;
    Case::assert_steps(&[
        (|it| it.twin().seats = seats(11..END), "repairing it"),
        (|it| it.twin().seats = seats(10..END), "too many nodes have died"),
    ]);
}

#[test]
fn node_without_a_firm_wish_or_an_address_is_repaired_at_its_stored_address() {
    Case::assert_steps(&[
        (|it| _ = it.twin().at("new").wishing(Wish::Nothing), r#"Call("n3")"#),
        (|it| _ = it.twin().at(""), r#"Call("n3")"#),
    ]);
}

#[test]
fn rival_is_barred_only_at_another_address() {
    Case::assert_steps(&[
        (|it| _ = it.twin().rivalled().at("new"), "will not be admitted"),
        (|it| _ = it.twin().rivalled(), "stop one of the two"),
        (|it| it.twin().rivalled().at("new").has_rival = false, "repairing it"),
    ]);
}

#[test]
fn repair_does_not_end_while_its_node_is_no_member_or_the_configuration_is_joint() {
    for (id, outgoing, steps) in [(5, vec![], 1), (4, vec![], 0), (5, vec![NodeId(1)], 0)] {
        let mut case = Case { seats: seats(id..id + 1), ..Case::new() };
        case.members.outgoing = outgoing;
        assert_eq!(case.cluster().finish_repairs(|_| true).len(), steps);
    }
}

#[test]
fn voter_that_loses_another_disk_during_its_repair_still_gets_its_vote_back() {
    let mut leader = Leader::new(configuration(&[1, 2], &[3]));
    leader.seats = Seats::default().with(Seat {
        node: NodeId(3),
        lost: crate::raft::testing::member(9),
        has_vote: true,
    });
    assert_eq!(leader.repair(3, 9), ["seat", "remove", "add", "promote", "free"]);
}
