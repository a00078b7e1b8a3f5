//! Tests of local reads, of the age of the state, and of shared barriers.

use core::time::Duration;

use bytes::Bytes;

use super::*;
use crate::node::embedded::local::INTERVAL;

fn max_age(age: Micros) -> Freshness {
    Freshness::MaxAge(Duration::from_micros(age))
}

#[test]
fn read_with_a_least_index_waits_for_exactly_that_entry() {
    let mut hosts = Hosts::of(1);
    assert_eq!(hosts.call(1, Call::Write("a".into())), reply("1"));
    let applied = hosts[1].applied();
    for ahead in 0..3 {
        hosts[1].read_local(10 + ahead, "all".into(), Freshness::MinIndex(applied + ahead));
    }
    assert_eq!([10, 11, 12].map(|tag| hosts.at_once(tag)), [Some(reply("a,")), None, None]);
    assert_eq!(hosts.call(1, Call::Write("b".into())), reply("2"));
    assert_eq!([11, 12].map(|tag| hosts.at_once(tag)), [Some(reply("a,b,")), None]);
}

#[test]
fn local_read_is_refused_at_its_timeout() {
    let mut hosts = Hosts::of(1);
    hosts[1].read_local(1, "all".into(), Freshness::MinIndex(99));
    hosts.step(1);
    hosts.run_for(TIMEOUT - 1);
    assert_eq!(hosts.at_once(1), None);
    hosts.run_for(1);
    assert_eq!(hosts.at_once(1), Some(refused(Refused::TimedOut)));
}

#[test]
fn only_a_barrier_that_has_passed_makes_the_state_fresh() {
    for outcome in [Outcome::Applied(7), Outcome::Refused(Refused::NoLeader), Outcome::Undetermined] {
        let (mut hosts, mut out) = (Hosts::of(1), Vec::new());
        let (began, machine) = (hosts.now + INTERVAL, &mut hosts[1]);
        let passed = Confirmation { index: 7, at: began };
        let expected = if outcome == Outcome::Applied(7) { Some(passed) } else { machine.confirmation() };
        machine.now.mono = began;
        machine.tend_local_reads(&mut out);
        machine.now.mono += 500;
        assert_eq!(machine.end_local_request(machine.last_number, outcome, &mut out), None);
        assert_eq!(machine.confirmation(), expected);
        let pause = if expected == Some(passed) { INTERVAL } else { 20_500 };
        assert_eq!(machine.wake_for_local_reads(), Some(began + pause));
    }
}

#[test]
fn node_that_is_cut_off_answers_only_reads_that_allow_its_age() {
    let mut hosts = Hosts::of(3);
    hosts.muted.insert(2);
    let age = hosts.now - hosts[2].confirmation().unwrap().at;
    for (tag, freshness) in [(1, Freshness::Any), (2, max_age(age + 1)), (3, max_age(age))] {
        hosts[2].read_local(tag, "count".into(), freshness);
    }
    hosts.step(2);
    assert_eq!([1, 2, 3].map(|tag| hosts.at_once(tag)), [Some(reply("0")), Some(reply("0")), None]);
    hosts.muted.clear();
    assert_eq!(hosts.finish(3), reply("0"));
}

#[test]
fn read_renews_the_confirmation_from_half_of_its_age_on() {
    for (extra, is_renewed) in [(0, true), (2, false)] {
        let mut hosts = Hosts::of(1);
        let age = hosts.now - hosts[1].confirmation().unwrap().at;
        hosts[1].read_local(1, "count".into(), max_age(2 * age + extra));
        hosts.step(1);
        assert_eq!(hosts.at_once(1), Some(reply("0")));
        assert_eq!(hosts[1].confirmation().unwrap().at == hosts.now, is_renewed);
    }
}

#[test]
fn reads_that_need_a_fresher_state_get_half_of_the_room() {
    for (query, half) in [(Bytes::from(vec![0; 16 << 20]), 2), (Bytes::new(), 1 << 15)] {
        let (mut hosts, mut out) = (Hosts::of(1), Vec::new());
        (0..=half).for_each(|tag| hosts[1].read_local(tag, query.clone(), Freshness::MinIndex(99)));
        hosts[1].read_local(half + 1, query, Freshness::Any);
        hosts[1].tend_local_reads(&mut out);
        assert_eq!(endings(out), [(half, refused(Refused::Busy))]);
    }
}

#[test]
fn reader_that_has_waited_for_the_call_timeout_is_not_admitted() {
    let mut hosts = Hosts::of(1);
    hosts[1].admit(1, Freshness::Any, TIMEOUT - 1);
    hosts[1].admit(2, Freshness::Any, TIMEOUT);
    assert_eq!([1, 2].map(|tag| hosts.at_once(tag)), [None, Some(refused(Refused::TimedOut))]);
}

#[test]
fn reader_on_another_thread_trusts_a_confirmation_below_half_of_its_age() {
    for (freshness, age, least) in [
        (Freshness::Any, None, Some(0)),
        (Freshness::MinIndex(4), None, Some(4)),
        (max_age(100), None, None),
        (max_age(100), Some(49), Some(7)),
        (max_age(100), Some(50), None),
    ] {
        assert_eq!(freshness.least_index(|| Some((7, age?))), least, "{freshness:?} {age:?}");
    }
}

#[test]
fn recess_grows_with_the_wait_of_a_starved_reader() {
    assert_eq!([1_999, 2_000, 1_000_000].map(sharing::recess), [None, Some(500), Some(50_000)]);
}

/// Lets the reader `tag` join a barrier, and returns the number of the request that is sent for it.
fn join(machine: &mut Embedded<Tape>, tag: u64) -> u64 {
    machine.node.situation.options.gathering = 0;
    machine.join_barrier(tag, 1);
    machine.send_barrier();
    machine.last_number
}

fn end_barrier(machine: &mut Embedded<Tape>, number: u64, outcome: Outcome) -> Vec<(u64, Ending)> {
    let mut out = Vec::new();
    assert_eq!(machine.end_barrier(number, outcome, &mut out), None);
    endings(out)
}

#[test]
fn shared_barrier_serves_earlier_readers_but_no_later_reader() {
    let machine = &mut Hosts::of(1)[1];
    let numbers = [1, 2, 3].map(|tag| join(machine, tag));
    assert_eq!(machine.barriers.wake_at(), Some(machine.now.mono + TIMEOUT));
    let served = [1, 2].map(|tag| (tag, Ok(Outcome::Applied(7))));
    assert_eq!(end_barrier(machine, numbers[1], Outcome::Applied(7)), served);
}

#[test]
fn failed_shared_barrier_is_repeated_after_a_pause() {
    let machine = &mut Hosts::of(1)[1];
    let first = join(machine, 1);
    assert_eq!(end_barrier(machine, first, Outcome::Refused(Refused::NoLeader)), []);
    for (time, number) in [(19_999, first), (1, first + 1), (20_000, first + 1)] {
        machine.now.mono += time;
        machine.send_barrier();
        assert_eq!(machine.last_number, number);
    }
    assert_eq!(end_barrier(machine, first + 1, Outcome::Applied(7)), [(1, Ok(Outcome::Applied(7)))]);
}

#[test]
fn reader_learns_at_its_deadline_why_its_barrier_has_failed() {
    for (outcome, why) in
        [(Outcome::Refused(Refused::NoLeader), Refused::NoLeader), (Outcome::Undetermined, Refused::TimedOut)]
    {
        let (machine, mut out) = (&mut Hosts::of(1)[1], Vec::new());
        let number = join(machine, 1);
        end_barrier(machine, number, outcome);
        machine.now.mono += TIMEOUT - 1;
        machine.expire_barriers(&mut out);
        assert!(out.is_empty());
        machine.now.mono += 1;
        machine.expire_barriers(&mut out);
        assert_eq!((endings(out), machine.barriers.wake_at()), (vec![(1, refused(why))], None));
    }
}

#[test]
fn readers_of_shared_barriers_are_limited() {
    let machine = &mut Hosts::of(1)[1];
    join(machine, 0);
    (1..=1 << 16).for_each(|tag| machine.join_barrier(tag, 1));
    assert_eq!(endings(core::mem::take(&mut machine.early)), [(1 << 16, refused(Refused::Busy))]);
}

#[test]
fn tag_counts_for_all_its_readers_and_ends_once() {
    let mut hosts = Hosts::of(1);
    for _ in 0..2 {
        hosts[1].join_barrier(1, (1 << 16) - 1);
        hosts[1].join_barrier(2, 2);
        assert_eq!(endings(core::mem::take(&mut hosts[1].early)), [(2, refused(Refused::Busy))]);
        assert!(matches!(hosts.finish(1), Ok(Outcome::Applied(_))));
    }
}

#[test]
fn shared_barrier_waits_for_a_write_that_its_caller_has_abandoned() {
    let mut hosts = Hosts::of(3);
    assert_eq!(hosts.call(1, Call::Write("a".into())), reply("1"));
    hosts.muted.extend([2, 3]);
    hosts[1].call(1, Call::Write("b".into()));
    hosts.run_for(10_000);
    let before = hosts[1].applied();
    hosts[1].abandon_write();
    hosts[1].join_barrier(2, 1);
    hosts.run_for(10_000);
    hosts.muted.clear();
    assert_eq!(hosts.finish(2), Ok(Outcome::Applied(before + 1)));
}

#[test]
fn readers_behind_an_abandoned_write_count_against_the_limit_until_it_is_settled() {
    let mut hosts = Hosts::of(3);
    assert_eq!(hosts.call(1, Call::Write("a".into())), reply("1"));
    hosts.muted.extend([2, 3]);
    hosts[1].call(1, Call::Write("b".into()));
    hosts[1].abandon_write();
    hosts[1].join_barrier(2, 1 << 16);
    hosts.run_for(10_000);
    hosts[1].join_barrier(3, 1);
    assert_eq!(endings(core::mem::take(&mut hosts[1].early)), [(3, refused(Refused::Busy))]);
    hosts.muted.clear();
    assert!(matches!(hosts.finish(2), Ok(Outcome::Applied(_))));
    hosts[1].join_barrier(4, 1 << 16);
    assert!(matches!(hosts.finish(4), Ok(Outcome::Applied(_))));
}

#[test]
fn read_that_has_timed_out_is_not_answered_when_the_state_becomes_fresh() {
    let mut hosts = Hosts::of(3);
    hosts.muted.insert(2);
    hosts[2].read_local(1, "count".into(), max_age(0));
    assert_eq!(hosts.finish(1), refused(Refused::TimedOut));
    hosts.muted.clear();
    hosts[2].read_local(2, "count".into(), max_age(0));
    assert_eq!((hosts.finish(2), hosts.done.len()), (reply("0"), 0));
}

#[test]
fn local_reads_that_would_wait_for_half_of_their_timeout_are_refused_from_the_last() {
    let (machine, mut out) = (&mut Hosts::of(1)[1], Vec::new());
    (1..=9).for_each(|tag| machine.read_local(tag, "count".into(), Freshness::Any));
    machine.tend_local_reads(&mut out);
    // The first read takes a quarter of the timeout, so two more fit into its half.
    machine.now.mono += TIMEOUT / 4;
    machine.end_local_request(machine.last_number, Outcome::Reply("0".into()), &mut out);
    machine.tend_local_reads(&mut out);
    let expected =
        [(1, reply("0"))].into_iter().chain((4..=9).rev().map(|tag| (tag, refused(Refused::Busy))));
    assert_eq!(endings(out), Vec::from_iter(expected));
}

#[test]
fn read_whose_index_is_applied_gets_the_whole_room() {
    let (machine, mut out) = (&mut Hosts::of(1)[1], Vec::new());
    machine.read_local(1, vec![0; 32 << 20].into(), Freshness::MinIndex(99));
    machine.read_local(2, "all".into(), Freshness::MinIndex(machine.applied()));
    machine.tend_local_reads(&mut out);
    assert_eq!(endings(out), []);
}

#[test]
fn read_that_has_timed_out_is_not_answered_when_its_index_is_applied() {
    let mut hosts = Hosts::of(1);
    let next = Freshness::MinIndex(hosts[1].applied() + 1);
    hosts[1].call_timeout = 1_000;
    hosts[1].read_local(1, "count".into(), next);
    assert_eq!(hosts.finish(1), refused(Refused::TimedOut));
    assert_eq!(hosts.call(1, Call::Write("a".into())), reply("1"));
    hosts[1].read_local(2, "count".into(), next);
    assert_eq!((hosts.finish(2), hosts.done.len()), (reply("1"), 0));
}

fn begin_reads(machine: &mut Embedded<Tape>, count: u64) {
    (0..count).for_each(|tag| machine.read_local(tag, "count".into(), Freshness::Any));
}

/// Answers the current wave of local reads after `time`. Returns the size of the next wave, and the number of refusals.
fn next_wave(machine: &mut Embedded<Tape>, time: Micros) -> (usize, usize) {
    let number = |it: &Event<Tape>| match it {
        Event::Request { id, request: Request::ReadLocal(_), .. } => Some(id.number),
        _ => None,
    };
    machine.now.mono += time;
    for number in core::mem::take(&mut machine.events).iter().filter_map(number) {
        machine.end_local_request(number, Outcome::Reply("0".into()), &mut Vec::new());
    }
    let mut out = Vec::new();
    machine.tend_local_reads(&mut out);
    (machine.events.iter().filter_map(number).count(), out.len())
}

#[test]
fn waves_of_quick_reads_grow_and_each_burst_starts_with_one_read() {
    let machine = &mut Hosts::of(1)[1];
    for waves in [&[1, 4][..], &[1, 4, 20, 100, 256, 19], &[1, 1]] {
        begin_reads(machine, waves.iter().sum::<usize>() as u64);
        assert_eq!(Vec::from_iter(waves.iter().map(|_| next_wave(machine, 0).0)), waves);
    }
}

#[test]
fn thirty_two_reads_give_a_rate_after_a_fortieth_of_the_timeout() {
    // The first 25 reads take so long that 6 or 7 more fit into a wave of 50 ms. In the last case, 639 of the
    // remaining 668 reads fit into half of the timeout.
    for (first, wave, all, refusals) in
        [(200_000, 6, 250_001, 0), (170_000, 7, 250_000, 0), (170_000, 7, 250_001, 29)]
    {
        let machine = &mut Hosts::of(1)[1];
        begin_reads(machine, 700);
        assert_eq!([0, 0, 0, first].map(|time| next_wave(machine, time).0), [1, 4, 20, wave]);
        assert_eq!(next_wave(machine, all - first).1, refusals);
    }
}

#[test]
fn rate_of_local_reads_forgets_half_of_its_past_after_a_quarter_of_the_timeout() {
    // Either 127 reads in 3.75 s leave room for 169 of 248, or 64 reads in just over 2.5 s for 127 of 247.
    for (time, refusals) in [(2_500_000, 79), (2_500_001, 120)] {
        let machine = &mut Hosts::of(1)[1];
        begin_reads(machine, 400);
        assert_eq!([0, 0, 0, 0, time].map(|time| next_wave(machine, time).0), [1, 4, 20, 100, 2]);
        assert_eq!(next_wave(machine, 1_250_000).1, refusals);
    }
}

#[test]
fn reader_waits_behind_a_larger_group_only_if_the_last_barrier_was_quick() {
    for (round_trip, barriers) in [(2_000, 0), (2_001, 1)] {
        let machine = &mut Hosts::of(1)[1];
        let first = join(machine, 1);
        machine.now.mono += round_trip;
        end_barrier(machine, first, Outcome::Applied(7));
        machine.join_barrier(2, 1);
        let second = join(machine, 3);
        machine.node.situation.options.gathering = 1_000;
        machine.join_barrier(4, 1);
        machine.send_barrier();
        assert_eq!(machine.last_number, second + barriers);
    }
}

#[test]
fn node_expects_the_readers_of_a_shared_barrier_back_for_two_steps() {
    let machine = &mut Hosts::of(1)[1];
    machine.join_barrier(1, 1);
    let number = join(machine, 2);
    machine.node.situation.options.gathering = 1_000;
    end_barrier(machine, number, Outcome::Applied(7));
    for is_gathering in [true, false] {
        machine.send_barrier();
        assert_eq!(machine.is_gathering(), is_gathering);
    }
}

#[test]
fn next_local_read_runs_however_slow_the_last_was() {
    let machine = &mut Hosts::of(1)[1];
    begin_reads(machine, 3);
    assert_eq!([0, TIMEOUT - 1].map(|time| next_wave(machine, time)), [(1, 0), (1, 1)]);
    assert!(machine.has_calls(), "the last read is with the replica");
}

#[test]
fn readers_that_all_come_back_get_their_barrier_at_once() {
    let machine = &mut Hosts::of(1)[1];
    for _ in 0..3 {
        let number = machine.last_number + 1;
        machine.join_barrier(1, 1);
        machine.join_barrier(2, 1);
        machine.send_barrier();
        assert_eq!(end_barrier(machine, number, Outcome::Applied(7)).len(), 2);
    }
}

#[test]
fn reader_of_a_shared_barrier_is_served_or_refused_by_the_steps_of_its_node() {
    let mut hosts = Hosts::of(2);
    hosts[2].call_timeout = 100_000;
    hosts[2].join_barrier(1, 1);
    assert_eq!(hosts.at_once(1), Some(Ok(Outcome::Applied(hosts[1].applied()))));
    hosts.muted.insert(1);
    hosts[2].join_barrier(2, 1);
    assert_eq!(hosts.finish(2), refused(Refused::TimedOut));
}

#[test]
fn read_that_has_ended_gives_its_room_back() {
    let mut hosts = Hosts::of(1);
    hosts[1].call_timeout = 1_000;
    for _ in 0..2 {
        hosts[1].read_local(1, vec![0; 32 << 20].into(), Freshness::MinIndex(99));
        assert_eq!(hosts.finish(1), refused(Refused::TimedOut));
    }
}

#[test]
fn node_confirms_its_state_with_one_barrier_at_a_time_and_neither_in_lockstep_nor_during_a_stop() {
    let changes: [fn(&mut Embedded<Tape>); 3] =
        [|it| it.tend_local_reads(&mut Vec::new()), |it| it.supervise(Supervisor::LOCKSTEP), Embedded::stop];
    for change in changes {
        let machine = &mut Hosts::of(1)[1];
        machine.now.mono += INTERVAL;
        change(machine);
        assert_eq!(machine.wake_for_local_reads(), None);
    }
}
