//! Tests that each request gets exactly one answer, even if the core halts.

use super::super::*;
use super::one::*;

const READ: Event = Event::Read { read: 9 };
const TRANSFER: Event = Event::Transfer { transfer: 7, to: Some(N2) };
const READ_FAILS: Action = Action::ReadAborted { read: 9, reason: Refusal::Halted };
const TRANSFER_FAILS: Action = Action::TransferEnded { transfer: 7, outcome: Err(TransferFailed::Halted) };

/// Halts the core by completing a write that it has never issued, and returns the actions before the `Halt`.
fn halt(one: &mut One) -> Vec<Action> {
    let mut out = one.step(Event::Persisted { id: 99 });
    assert!(matches!(out.pop(), Some(Action::Halt(Fault::Contract(_)))));
    out
}

#[test]
fn request_fails_whether_it_arrives_before_or_after_the_halt() {
    for (mut one, request, answer) in [
        (leader_with(usual()), READ, READ_FAILS),
        (leader_with(usual()), TRANSFER, TRANSFER_FAILS),
        (following(), READ, READ_FAILS),
    ] {
        one.step(request.clone());
        assert_eq!([halt(&mut one), one.step(request)], [[answer.clone()], [answer]]);
    }
}

#[test]
fn transfer_that_waits_for_the_peers_of_a_woken_leader_fails_at_the_halt() {
    let mut one = super::falling_asleep::sleeping_leader(&[]);
    one.step(TRANSFER);
    assert_eq!((one.raft.transferring(), halt(&mut one)), (None, vec![TRANSFER_FAILS]));
}
