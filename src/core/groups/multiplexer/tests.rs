//! Tests of two multiplexers that are joined by one connection.

use super::streams::WINDOW;
use super::*;

const TICK: Micros = 250_000;

/// The side that has dialled, and the other. The connection has the id 1 at both.
struct Pair([Multiplexer<u8>; 2]);

impl Pair {
    fn of(names: [&str; 2]) -> Self {
        let mut pair = Self(names.map(|name| Multiplexer::new(name, 4 * TICK)));
        pair.0[0].keep(["b"].into_iter());
        assert_eq!(pair.0[1].accept(), Some(1));
        pair.0.iter_mut().for_each(|it| it.connected(1));
        pair.exchange();
        pair
    }

    fn exchange(&mut self) {
        for from in [0, 1, 0, 1] {
            self.0[from].end_step().for_each(drop);
            let bytes = Vec::from_iter(self.0[from].output(1).flatten().copied());
            self.0[from].written(1, bytes.len());
            let to = &mut self.0[1 - from];
            to.connections.values_mut().for_each(|it| it.received = 0);
            for chunk in bytes.chunks(4096) {
                let Some(space) = to.input(1) else { break };
                space[..chunk.len()].copy_from_slice(chunk);
                to.received(1, chunk.len());
            }
        }
    }

    /// Returns the ends of a new stream.
    fn stream(&mut self) -> [StreamId; 2] {
        let near = self.0[0].open("b", Target::Member(7), 0);
        self.exchange();
        let [(far, Target::Member(7))] = self.0[1].take_incoming()[..] else {
            panic!("the stream has not arrived")
        };
        self.0[1].assign(far, 1);
        self.exchange();
        [near, far]
    }

    /// Writes long chunks until the stream takes no more, and returns their length.
    fn fill(&mut self, stream: StreamId) -> usize {
        let chunk = Bytes::from(alloc::vec![7; 100_000]);
        core::iter::repeat_with(|| self.0[0].write(stream, [&chunk].into_iter()))
            .take_while(|len| *len > 0)
            .sum()
    }
}

#[test]
fn stream_whose_reader_stands_still_stops_at_its_window_and_holds_up_no_other() {
    let mut pair = Pair::of(["shop"; 2]);
    let ([long, long_far], [short, short_far]) = (pair.stream(), pair.stream());
    let mut sent = pair.fill(long);
    assert_eq!(sent, CONGESTED);
    assert_eq!(pair.0[0].write(short, [&Bytes::from("vote")].into_iter()), 4, "it overtakes the congestion");
    for _ in 0..3 {
        pair.exchange();
        sent += pair.fill(long);
    }
    assert_eq!(sent, WINDOW);
    assert_eq!(Vec::from_iter(pair.0[1].unread(short_far)), ["vote"]);

    loop {
        let Some(len) = pair.0[1].unread(long_far).next().map(Bytes::len) else { break };
        pair.0[1].take(long_far, len);
    }
    pair.exchange();
    assert_eq!(pair.fill(long), CONGESTED);
}

#[test]
fn closed_stream_delivers_its_last_bytes_and_its_reason() {
    let mut pair = Pair::of(["shop"; 2]);
    let [near, far] = pair.stream();
    pair.0[0].write(near, [&Bytes::from("bye")].into_iter());
    pair.0[0].close(near, "done");
    pair.exchange();
    assert_eq!((pair.0[1].unread(far).next(), pair.0[1].end_of(far)), (Some(&"bye".into()), Some("done")));
}

#[test]
fn silence_is_counted_in_ticks_and_ends_all_streams() {
    let mut pair = Pair::of(["shop"; 2]);
    let [near, _] = pair.stream();
    for tick in 0..20 {
        // Both processes are paused for a minute between their ticks.
        pair.0.iter_mut().for_each(|it| _ = it.begin_step(tick * 60_000_000));
        pair.exchange();
    }
    for tick in 1..=SILENCE {
        assert_eq!(pair.0[0].end_of(near), None);
        pair.0[0].begin_step(20 * 60_000_000 + u64::from(tick) * TICK);
    }
    assert_eq!((pair.0[0].end_of(near), pair.0[0].connection_to("b")), (Some("it does not answer"), None));
}

#[test]
fn hosts_of_different_clusters_do_not_connect() {
    let pair = Pair::of(["shop", "staging"]);
    assert!(pair.0[0].connection_to("b").is_none() && pair.0[1].connections.is_empty());
}

#[test]
fn peer_that_exceeds_a_window_loses_its_connection() {
    let mut pair = Pair::of(["shop"; 2]);
    let [near, far] = pair.stream();
    for _ in 0..=WINDOW / MAX_DATA {
        pair.0[0].send(1, Frame::Data(near, alloc::vec![0; MAX_DATA].into()));
    }
    pair.exchange();
    assert_eq!(pair.0[1].end_of(far), Some("it has sent a malformed frame"));
}
