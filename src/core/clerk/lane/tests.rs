//! Tests of a lane's windows, and of its measurement of the rate.

use super::*;
use crate::clerk::Call;

/// An eighth of this timeout is one second.
const TIMEOUT: Micros = 8_000_000;

/// Returns a lane with a round trip of 40 ms, so that a call of up to 100 ms counts as quick.
fn lane() -> Lane<u64> {
    Lane { round_trip: 40_000, ..Lane::new(TIMEOUT, true, 4_096) }
}

fn enqueue(lane: &mut Lane<u64>) {
    lane.queue.push_back(Pending::new(Some(1), Call::Write("w".into()), TIMEOUT));
}

const fn among(among: usize) -> Departure {
    Departure { at: 0, among, alike: None }
}

#[test]
fn call_waits_while_any_of_the_three_windows_is_full() {
    let kind = Some(Kind::of_command(b"w"));
    for (kind, len, most) in [(None, 1, BURST_WINDOW), (None, WINDOW_BYTES / 4, 4), (kind, 1, 2)] {
        let mut lane = lane();
        let flying = core::iter::from_fn(|| lane.may_send(kind).then(|| lane.depart(0, kind, len)));
        let flying = Vec::from_iter(flying.take(100));
        assert_eq!(flying.len(), most);
        lane.arrive(flying[0], len);
        assert!(lane.may_send(kind));
    }
}

#[test]
fn window_follows_the_latency_of_its_calls() {
    for (before, calls, latency, after) in [
        // A full window of quick calls doubles, and a few quick calls say nothing.
        (256, 256, 40_000, 512),
        (1_000, 10, 100_000, 1_000),
        // Up to an eighth of the timeout, a lane keeps the usual window.
        (1_000, 10, 100_001, USUAL_WINDOW),
        (1_000, 10, 1_000_000, USUAL_WINDOW),
        // Beyond that, it keeps the calls that fit into that eighth.
        (1_000, 10, 1_000_001, 9),
        (256, 256, 4_000_000, 64),
    ] {
        let mut lane = Lane { window: before, ..lane() };
        lane.adapt(latency, among(calls));
        assert_eq!(lane.window, after, "{calls} calls in {latency}");
    }
}

#[test]
fn only_a_lone_call_raises_the_round_trip_and_only_an_idle_lane_starts_over() {
    for (calls, flying, is_queued, expected) in [
        (1, 0, false, (50_000, BURST_WINDOW)),
        (1, 0, true, (50_000, 500)),
        (1, 1, false, (40_000, 500)),
        (2, 0, false, (40_000, 500)),
    ] {
        let mut lane = Lane { window: 500, flying, ..lane() };
        if is_queued {
            enqueue(&mut lane);
        }
        lane.adapt(50_000, among(calls));
        assert_eq!((lane.round_trip, lane.window), expected);
    }
}

#[test]
fn window_of_a_kind_shrinks_only_after_a_slow_call() {
    let kind = Kind::of_command(b"w");
    for (latency, most) in [(100_000, 10), (1_000_000, TRIAL_WINDOW), (1_000_001, 1)] {
        let mut lane = lane();
        lane.adapt(latency, Departure { alike: Some((kind, 1)), ..among(2) });
        assert_eq!(lane.window_of(kind).most, most);
    }
}

#[test]
fn each_lost_write_takes_one_call_from_the_window_but_never_the_last() {
    let mut lane = Lane { window: 3, ..lane() };
    for window in [2, 1, 1] {
        lane.lost(TIMEOUT, among(1));
        assert_eq!(lane.window, window);
    }
}

#[test]
fn departures_are_alike_only_with_the_same_time_and_kind() {
    let of = |at, kind, count| Departure { at, among: count as usize, alike: Some((kind, count)) };
    let (kind, other) = (Kind::of_command(b"w"), Kind::of_type::<()>());
    let others = [of(5, kind, 2), of(6, kind, 1), of(5, other, 1)];
    assert_eq!(others.map(|it| it.is_like(of(5, kind, 1))), [true, false, false]);
}

#[test]
fn overloaded_lane_sends_only_calls_that_have_two_latencies_left() {
    for (is_overloaded, latency, margin) in [
        (false, 1_500_000, 0),
        (true, 1_500_000, 3_000_000),
        (true, 1, TIMEOUT / 8),
        (true, TIMEOUT, TIMEOUT / 2),
    ] {
        let mut lane = lane();
        lane.drain.has_levelled = is_overloaded;
        lane.adapt(latency, among(2));
        assert_eq!(lane.margin(), margin);
    }
}

/// Ends a step at `now`, in which `count` calls have succeeded after `latency`.
fn succeed(lane: &mut Lane<u64>, now: Micros, count: usize, latency: Micros) {
    lane.succeeded(now, Departure { at: now - latency, ..among(2) }, count);
    lane.end_step();
}

/// Returns a lane with one queued call, and a sample of 400 calls in half a timeout that has ended at 1.1 s.
fn sampled() -> Lane<u64> {
    let mut lane = lane();
    enqueue(&mut lane);
    succeed(&mut lane, 1_000_000, 1, 40_000);
    succeed(&mut lane, 1_100_000, 10, 40_000);
    lane
}

#[test]
fn queue_is_limited_once_a_sample_shows_that_the_rate_grows_by_at_most_a_half() {
    assert_eq!(sampled().room(), usize::MAX);
    for (now, count, room) in
        [(1_200_000, 15, 599), (1_200_000, 1, 399), (1_200_000, 16, usize::MAX), (1_199_999, 1, usize::MAX)]
    {
        let mut lane = sampled();
        succeed(&mut lane, now, count, 40_000);
        assert_eq!(lane.room(), room, "{count} at {now}");
        lane.queue.clear();
        lane.end_step();
        assert_eq!(lane.room(), usize::MAX);
    }
}

#[test]
fn samples_of_an_overloaded_lane_span_a_latency() {
    let mut lane = sampled();
    succeed(&mut lane, 1_200_000, 10, 40_000);
    succeed(&mut lane, 1_699_999, 99, 500_000);
    assert_eq!(lane.room(), 399);
    succeed(&mut lane, 1_700_000, 1, 500_000);
    assert_eq!(lane.room(), 799);
}

#[test]
fn window_aims_at_half_a_timeout_if_two_round_trips_take_longer() {
    let mut lane = Lane { round_trip: 3_000_000, window: 100, ..lane() };
    lane.adapt(5_000_000, among(100));
    assert_eq!(lane.window, 80);
}

#[test]
fn sample_spans_a_round_trip_but_waits_for_slow_calls_only_for_a_quarter_of_the_timeout() {
    let mut far = Lane { round_trip: 500_000, ..lane() };
    enqueue(&mut far);
    for now in [1_000_000, 1_100_000, 1_200_000] {
        succeed(&mut far, now, 10, 500_000);
    }
    assert_eq!(far.room(), usize::MAX);

    let mut slow = sampled();
    succeed(&mut slow, 1_200_000, 10, 40_000);
    succeed(&mut slow, 3_200_000, 400, 3_000_000);
    assert_eq!(slow.room(), 799);
}
