//! Tests of the leader's steps in a repair.

use super::*;
use crate::raft::testing::configuration;

const NEW: DiskId = DiskId(77);

struct Leader {
    members: Configuration,
    seats: Seats,
    version: Version,
}

impl Leader {
    fn new(members: Configuration) -> Self {
        Self { members, seats: Seats::default(), version: Version::new(10, 0) }
    }

    fn decide<R>(&self, function: impl FnOnce(Cluster<'_>) -> R) -> R {
        let Self { members, seats, version } = self;
        let (bars, advice) = (&Bars::default(), Advice::Commands);
        function(Cluster { members, bars, seats, version: *version, admits: false, advice })
    }

    /// Returns the application of an empty node `id`.
    fn application(&self, id: u64) -> Application {
        Application {
            node: NodeId(id),
            disk: DiskId(NEW.0 + u128::from(id)),
            cluster: None,
            process: 1,
            term: 0,
            can_do: self.version,
            address: String::new(),
            is_leaving: false,
            has_lost_data: false,
            terms: None,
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
            is_listed: false,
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
fn node_that_dies_in_its_repair_blocks_the_next_only_below_version_10() {
    for (version, steps) in [(9, 0), (10, 5)] {
        let mut leader = Leader::new(configuration(&[1, 2, 3, 4, 5], &[]));
        leader.version = Version::new(version, 0);
        assert_eq!(leader.repair(5, 2), ["seat", "remove"]);
        assert_eq!(leader.repair(4, 9).len(), steps);
        assert_eq!(leader.repair(5, 9), ["add", "promote", "free"]);
    }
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
        let name = Some("shop".into());
        let terms = &Terms { name, wish: Wish::Voter, repairs: true, waited, ..Terms::default() };
        let applicant = Applicant {
            application,
            terms,
            answered_at: None,
            has_rival: true,
            rival_answers,
            may_be_forgotten: false,
            is_listed: false,
        };
        matches!(leader.decide(|it| it.next_step(&applicant)), Step::Bars(..))
    };
    assert_eq!([(RIVALRY, true), (RIVALRY, false), (RIVALRY - 1, true)].map(is_barred), [true, false, false]);
}
