//! Tests that each limit on a size admits exactly what it names.

use super::super::*;
use super::cluster::configuration;
use super::one::*;

fn refusal(out: &[Action]) -> Option<Refusal> {
    out.iter()
        .find_map(|it| if let Action::ProposalRefused { reason, .. } = it { Some(*reason) } else { None })
}

#[test]
fn configuration_may_have_the_most_members_and_the_longest_addresses() {
    let mut largest = configuration(&Vec::from_iter(1..=MAX_MEMBERS as u64), &[]);
    let member = largest.members.get_mut(&ME).unwrap();
    member.peer_address = "p".repeat(MAX_ADDRESS);
    member.client_address = "c".repeat(MAX_ADDRESS);
    assert_eq!(largest.validate(), Ok(()));
}

#[test]
fn leader_accepts_a_command_up_to_the_largest_size() {
    for (max_entry_bytes, expected) in [(8, None), (7, Some(Refusal::TooLarge))] {
        assert_eq!(refusal(&leader_with(Config { max_entry_bytes, ..usual() }).step(proposal())), expected);
    }
}

#[test]
fn leader_accepts_commands_up_to_the_limit_for_uncommitted_and_for_unwritten_entries() {
    // The first command is accepted even if it alone exceeds the limit.
    for (max_uncommitted_bytes, fitting) in [(1, 1), (2 * ENTRY - 1, 1), (2 * ENTRY, 2)] {
        for has_slow_disk in [false, true] {
            let mut one = leader_with(Config { max_uncommitted_bytes, ..usual() });
            for index in 3..3 + fitting {
                assert_eq!(refusal(&one.step(proposal())), None);
                if has_slow_disk {
                    accepted(&mut one, 2, index);
                    accepted(&mut one, 3, index);
                } else {
                    one.sync();
                }
            }
            assert_eq!(refusal(&one.step(proposal())), Some(Refusal::UncommittedFull));
        }
    }
}

#[test]
fn follower_accepts_entries_up_to_the_limit_for_unwritten_entries() {
    for (max_uncommitted_bytes, last) in [(1, 2), (2 * ENTRY - 1, 2), (2 * ENTRY, 3)] {
        let mut one = One::with(Config { max_uncommitted_bytes, ..usual() }, &[1, 2, 3], &[], 1, &[]);
        for previous in [at(0, 1), at(1, 2), at(1, 3)] {
            one.receive(2, append(1, previous, &[1], 0));
        }
        assert_eq!(one.raft.last_id(), at(1, last));
    }
}
