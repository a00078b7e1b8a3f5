//! Tests of two rules: the reply to a write that has run is never dropped, and a write is delayed until there
//! is memory for its reply.

use super::*;
use crate::gateway::{ClientMemory, Options};

const MIB: usize = 1 << 20;

/// Returns a harness whose connection counts toward the budget `memory`, and whose store has a 1 MiB value
/// under the key `job`.
fn consumer(memory: &mut ClientMemory, id: u64) -> Harness {
    let mut h = Harness::new();
    h.store.raised(KvStore::LEVEL);
    h.store_runs(&format!("SETRANGE job {} x", MIB - 1));
    h.connection.id = id;
    memory.manage(&mut h.connection);
    h
}

/// Acts as the driver: answers requests, updates the memory accounting and wakes the connection, until the
/// connection has nothing more to do at the current time.
fn drive(memory: &mut ClientMemory, h: &mut Harness) {
    loop {
        h.settle();
        memory.count(&mut h.connection);
        if h.connection.wake_at().is_none_or(|at| at > h.now.mono) {
            return;
        }
        h.step(Event::Wake);
    }
}

fn send(memory: &mut ClientMemory, h: &mut Harness, text: &str) {
    h.feed(text.as_bytes());
    drive(memory, h);
}

/// Returns a memory budget of 2 MiB, and two connections that exhaust it with unread replies of 1 MiB each.
fn full_room() -> (ClientMemory, [Harness; 2]) {
    let mut memory = ClientMemory::new(2 * MIB);
    let holders = [1, 2].map(|id| {
        let mut h = consumer(&mut memory, id);
        send(&mut memory, &mut h, "GETDEL job\r\n");
        assert!(h.store.is_empty());
        h
    });
    (memory, holders)
}

#[test]
fn pop_waits_until_memory_is_available_for_its_reply() {
    let (mut memory, mut holders) = full_room();
    let mut h = consumer(&mut memory, 3);
    send(&mut memory, &mut h, "GETDEL job\r\n");
    assert_eq!((h.store.len(), memory.next_in_line()), (1, None));
    assert!(!memory.may_be_exceeded());

    assert!(holders[0].connection.take_output().len() > MIB);
    memory.count(&mut holders[0].connection);
    assert_eq!(memory.next_in_line(), Some(3));
    drive(&mut memory, &mut h);
    assert!(h.store.is_empty() && h.connection.take_output().len() > MIB);
}

#[test]
fn writes_with_short_replies_do_not_wait_for_other_clients() {
    let mut memory = ClientMemory::new(2 * MIB);
    let mut known = consumer(&mut memory, 3);
    send(&mut memory, &mut known, "GETDEL nothing\r\n");
    let (mut memory, _holders) = full_room();
    send(&mut memory, &mut known, "GETDEL nothing\r\n");
    assert_eq!(known.text(), "$-1\r\n$-1\r\n");
    let mut new = consumer(&mut memory, 4);
    send(&mut memory, &mut new, "DEL job\r\nMULTI\r\nINCR n\r\nEXEC\r\n");
    assert_eq!(new.text(), ":1\r\n+OK\r\n+QUEUED\r\n*1\r\n:1\r\n");
}

#[test]
fn pop_is_refused_after_waiting_5_seconds_for_reply_memory() {
    let (mut memory, _holders) = full_room();
    let mut h = consumer(&mut memory, 3);
    send(&mut memory, &mut h, "GETDEL job\r\nSET done 1\r\n");
    let began = h.now.mono;
    while h.connection.output().is_empty() {
        h.now.mono = h.connection.wake_at().unwrap();
        drive(&mut memory, &mut h);
    }
    assert_eq!((h.text().matches("-TRYAGAIN").count(), h.now.mono - began, h.store.len()), (2, 5_000_000, 1));
    let warnings = crate::gateway::Health::of(&h.status, &h.process).warnings;
    assert!(warnings.iter().any(|it| it.contains("unread replies at node 1 is full")), "{warnings:?}");
    memory.set_limit(usize::MAX);
    assert_eq!(memory.next_in_line(), None, "it has left the line");
}

#[test]
fn pop_does_not_run_if_its_client_disconnects_while_waiting_for_memory() {
    let (mut memory, _holders) = full_room();
    let mut h = consumer(&mut memory, 3);
    send(&mut memory, &mut h, "GETDEL job\r\n");
    h.now.mono += 1_000_000;
    h.step(Event::InputEnded);
    memory.set_limit(usize::MAX);
    drive(&mut memory, &mut h);
    assert_eq!((h.store.len(), h.closed), (1, true));
}

#[test]
fn blocked_blpop_releases_its_reply_memory_reservation() {
    let mut memory = ClientMemory::new(MIB);
    let mut workers = [1, 2, 3].map(|id| {
        let mut h = consumer(&mut memory, id);
        h.feed(b"BLPOP jobs 0\r\n");
        memory.count(&mut h.connection);
        h.step(Event::Wake);
        h
    });
    assert_eq!(workers.each_ref().map(Harness::waiting), ["B", "B", ""]);
    workers[0].now.mono = workers[0].connection.wake_at().unwrap();
    workers[0].step(Event::Wake);
    memory.count(&mut workers[0].connection);
    assert_eq!(memory.next_in_line(), Some(3));
}

#[test]
fn new_workers_that_find_nothing_begin_to_wait_without_delaying_each_other() {
    for command in ["XREADGROUP GROUP g c COUNT 10 BLOCK 1000 STREAMS s >", "BLMPOP 1 1 jobs LEFT COUNT 10"] {
        let mut memory = ClientMemory::new(8 * MIB);
        for id in 1..20 {
            let mut h = consumer(&mut memory, id);
            h.store_runs("XGROUP CREATE s g $ MKSTREAM");
            ask(&mut memory, &mut h, &format!("{command}\r\n"));
            assert_eq!(h.waiting(), "W", "{command} of worker {id}");
            h.answer(Outcome::Reply("_\r\n".into()));
            memory.count(&mut h.connection);
            assert_eq!(h.waiting(), "B");
        }
    }
}

#[test]
fn write_reply_is_dropped_only_for_a_stalled_client_or_above_the_hard_limit() {
    let (mut memory, mut holders) = full_room();
    let mut stalled = |memory: &mut ClientMemory, seconds: u64, reader: Option<usize>| {
        let now = Now::new(1_000_000 + seconds * 1_000_000, 0);
        if let Some(h) = reader.map(|at| &mut holders[at]) {
            h.connection.written(1);
            h.connection.note_progress(now);
        }
        assert!(memory.is_search_due(now));
        memory.stalled(now, holders.iter_mut().map(|h| &mut h.connection))
    };
    assert_eq!(stalled(&mut memory, 59, Some(0)), []);
    assert_eq!(stalled(&mut memory, 60, None), [2]);
    // Above the hard limit, the connection that has been inactive for longest is dropped, even though it read
    // within the last minute.
    memory.set_hard_limit(MIB / 2);
    assert_eq!(stalled(&mut memory, 61, Some(1)), [1]);
}

#[test]
fn evicted_client_gets_its_write_replies_but_runs_no_further_commands() {
    let mut memory = ClientMemory::new(2 * MIB);
    let mut h = consumer(&mut memory, 1);
    send(&mut memory, &mut h, "GETDEL job\r\n");
    // Send a long pipeline without reading any reply, as many clients do.
    let flood = "INCR n\r\n".repeat(MIB / 2);
    send(&mut memory, &mut h, &flood);
    assert_eq!(memory.victims([&h.connection].into_iter()), [1]);
    assert!(!h.connection.evict());
    drive(&mut memory, &mut h);
    assert!(h.closed && h.connection.may_read_ahead());
    send(&mut memory, &mut h, &flood);
    assert!(h.connection.memory() < 2 * MIB && h.store.is_empty());
    assert_eq!(h.connection.take_output().len(), MIB + 12);
    assert!(!h.connection.owes_reply());
}

#[test]
fn output_buffer_limit_drops_read_replies_but_not_write_replies() {
    for (command, bytes) in [("GET job\r\n", 0), ("GETDEL job\r\n", MIB + 12)] {
        let (mut memory, mut options) = (ClientMemory::new(usize::MAX), Options::default());
        let mut h = consumer(&mut memory, 1);
        options.set("client-output-buffer-limit", "normal 1kb 0 0").unwrap();
        h.process.set_options(options);
        send(&mut memory, &mut h, command);
        assert_eq!((h.closed, h.connection.take_output().len()), (true, bytes), "{command}");
    }
}

#[test]
fn killed_connection_still_delivers_replies_up_to_its_last_write() {
    let mut h = consumer(&mut ClientMemory::new(MIB), 1);
    h.feed(b"LRANGE jobs 0 9\r\nLTRIM jobs 10 -1\r\n");
    h.answer(Outcome::Piece(Bytes::new()));
    h.step(Event::Kill);
    h.answer(Outcome::Piece("*1\r\n:7\r\n".into()));
    assert!(!h.closed);
    h.answer(Outcome::Reply("+OK\r\n".into()));
    assert_eq!((h.text().as_str(), h.closed), ("*1\r\n:7\r\n+OK\r\n", true));
}

#[test]
fn write_waits_until_the_client_has_read_the_preceding_long_reply() {
    let mut memory = ClientMemory::new(usize::MAX);
    let mut h = consumer(&mut memory, 1);
    h.process.node.keeps_old_data = true;
    send(&mut memory, &mut h, "GET job\r\nDEL job\r\n");
    assert_eq!((h.store.len(), h.connection.owes_reply()), (1, false));
    h.connection.take_output();
    drive(&mut memory, &mut h);
    assert_eq!(h.text(), ":1\r\n");
}

#[test]
fn pop_reserves_memory_only_after_an_earlier_chunked_reply_ends() {
    let mut memory = ClientMemory::new(2 * MIB);
    let mut h = consumer(&mut memory, 1);
    h.feed(b"LRANGE jobs 0 9\r\nLTRIM jobs 10 -1\r\nGETDEL job\r\n");
    h.answer(Outcome::Piece(Bytes::new()));
    memory.count(&mut h.connection);
    assert_eq!((h.waiting().as_str(), h.connection.wake_at()), ("P", None));
    h.answer(Outcome::Reply("*0\r\n+OK\r\n".into()));
    drive(&mut memory, &mut h);
    assert!(h.store.is_empty());
}

/// Sends a command, and steps the connection until it is waiting for the node or for a memory reservation.
fn ask(memory: &mut ClientMemory, h: &mut Harness, text: &str) {
    h.feed(text.as_bytes());
    wake(memory, h);
}

fn wake(memory: &mut ClientMemory, h: &mut Harness) {
    memory.count(&mut h.connection);
    h.step(Event::Wake);
    memory.count(&mut h.connection);
}

/// Lets time pass until the connection has a reply. Returns how long that took.
fn await_reply(memory: &mut ClientMemory, h: &mut Harness) -> u64 {
    let began = h.now.mono;
    while h.connection.output().is_empty() {
        assert!(h.now.mono - began < 60_000_000, "the write waits for ever");
        h.now.mono = h.connection.wake_at().unwrap();
        drive(memory, h);
    }
    h.now.mono - began
}

/// Lets `time` pass for connections whose writes the node does not answer.
fn pass(memory: &mut ClientMemory, pool: &mut [Harness], time: u64) {
    for _ in 0..time / 250_000 {
        for h in &mut *pool {
            h.now.mono += 250_000;
            wake(memory, h);
        }
    }
}

fn blames_readers(h: &Harness) -> bool {
    crate::gateway::Health::of(&h.status, &h.process).warnings.iter().any(|it| it.contains("do not read"))
}

#[test]
fn write_with_an_unknown_reply_size_waits_at_most_one_second() {
    let (mut memory, _holders) = full_room();
    let mut h = consumer(&mut memory, 3);
    send(&mut memory, &mut h, "LPOP nothing\r\n");
    assert_eq!((await_reply(&mut memory, &mut h), h.text().as_str()), (1_000_000, "$-1\r\n"));
}

#[test]
fn guess_is_a_prediction_only_while_a_reply_to_the_same_command_is_unread() {
    let (mut memory, _holders) = full_room();
    let pop = |memory: &mut ClientMemory, id| {
        let mut h = consumer(memory, id);
        send(memory, &mut h, "GETEX job PERSIST\r\n");
        await_reply(memory, &mut h);
        h
    };
    let mut first = pop(&mut memory, 3);
    assert!(pop(&mut memory, 4).text().starts_with("-TRYAGAIN"));
    assert!(first.connection.take_output().len() > MIB);
    memory.count(&mut first.connection);
    let mut second = pop(&mut memory, 5);
    assert!(second.connection.take_output().len() > MIB);
    memory.forget(&mut second.connection);
    assert!(pop(&mut memory, 6).connection.take_output().len() > MIB);
}

#[test]
fn new_connections_that_never_read_cannot_pile_up_replies() {
    let (mut memory, _holders) = full_room();
    let mut pool: Vec<_> = (3..23).map(|id| consumer(&mut memory, id)).collect();
    pool.iter_mut().for_each(|h| ask(&mut memory, h, "GETEX job PERSIST\r\n"));
    pass(&mut memory, &mut pool, 8_000_000);
    assert_eq!(pool.iter().filter(|h| !h.requests.is_empty()).count(), 4, "four guesses fill the room");
    for h in &mut pool {
        drive(&mut memory, h);
    }
    pass(&mut memory, &mut pool, 5_250_000);
    assert_eq!(memory.owed().div_ceil(MIB), 6);
    assert!(pool[4..].iter_mut().all(|h| h.text().starts_with("-TRYAGAIN") && blames_readers(h)));
}

/// The writes in progress may wait for a long script or a heavy command, and the node then extends their
/// timeout.
#[test]
fn neither_guess_nor_prediction_is_refused_behind_writes_in_progress() {
    for has_prediction in [false, true] {
        let mut memory = ClientMemory::new(2 * MIB);
        let mut pool: Vec<_> = (1..9).map(|id| consumer(&mut memory, id)).collect();
        for h in pool.iter_mut().filter(|_| has_prediction) {
            send(&mut memory, h, "GETDEL job\r\n");
            h.connection.take_output();
            memory.count(&mut h.connection);
        }
        pool.iter_mut().for_each(|h| ask(&mut memory, h, "LPOP nothing 9\r\n"));
        pass(&mut memory, &mut pool, 20_000_000);
        assert_eq!(pool.iter().filter(|h| !h.requests.is_empty()).count(), 2);
        for h in &mut pool {
            drive(&mut memory, h);
            assert_eq!((h.text().as_str(), blames_readers(h)), ("*-1\r\n", false));
        }
    }
}

#[test]
fn failing_writes_get_the_waiting_writes_refused_without_blaming_clients() {
    let mut memory = ClientMemory::new(2 * MIB);
    let mut pool: Vec<_> = (1..5).map(|id| consumer(&mut memory, id)).collect();
    pool.iter_mut().for_each(|h| ask(&mut memory, h, "LPOP jobs 9\r\n"));
    pool[0].answer(Outcome::Undetermined);
    pass(&mut memory, &mut pool, 5_000_000);
    assert!(pool[3].text().starts_with("-TRYAGAIN the earlier writes") && !blames_readers(&pool[3]));
}

#[test]
fn client_waits_only_for_its_own_replies_while_memory_is_free() {
    let (mut memory, _hung) = full_room();
    memory.set_free_memory(100 * MIB, usize::MAX);
    let mut h = consumer(&mut memory, 3);
    h.store_runs("SETRANGE first 100000 x");
    send(&mut memory, &mut h, "GETDEL first\r\n");
    send(&mut memory, &mut h, "GETDEL job\r\n");
    assert_eq!(h.store.len(), 1, "the first pop has run, and the second waits for the client");
    h.connection.take_output();
    drive(&mut memory, &mut h);
    assert!(h.store.is_empty());
}

#[test]
fn free_memory_admits_no_more_unread_replies_than_a_full_node_keeps() {
    let (mut memory, _hung) = full_room();
    for id in 3..20 {
        memory.set_free_memory(100 * MIB, 8 * MIB);
        let mut h = consumer(&mut memory, id);
        send(&mut memory, &mut h, "GETDEL job\r\n");
    }
    assert!((6..=8).contains(&(memory.owed() / MIB)), "{}", memory.owed());
}

#[test]
fn free_memory_admits_only_as_many_writes_as_fit() {
    let (mut memory, _hung) = full_room();
    memory.set_free_memory(48 * MIB, usize::MAX);
    let mut pool: Vec<_> = (3..8).map(|id| consumer(&mut memory, id)).collect();
    pool.iter_mut().for_each(|h| ask(&mut memory, h, "LPOP nothing 9\r\n"));
    assert_eq!((pool.iter().filter(|h| !h.requests.is_empty()).count(), memory.next_in_line()), (3, None));
    drive(&mut memory, &mut pool[0]);
    assert_eq!(memory.next_in_line(), Some(6));
}

/// Sends four pops, of which the last two have to queue for reply memory, and ends the first pop with
/// `outcome`. Returns the output of the last pop's connection after 5 s.
fn reply_to_the_last_in_line(outcome: Outcome) -> String {
    let (mut memory, holders) = full_room();
    holders.into_iter().for_each(|mut h| memory.forget(&mut h.connection));
    let [mut first, _pending, mut next, mut last] = [3, 4, 5, 6].map(|id| {
        let mut h = consumer(&mut memory, id);
        ask(&mut memory, &mut h, "LPOP jobs 9\r\n");
        h
    });
    first.answer(outcome);
    memory.count(&mut first.connection);
    last.now.mono += 4_900_000;
    last.step(Event::Wake);
    wake(&mut memory, &mut next);
    memory.count(&mut last.connection);
    last.now.mono += 100_000;
    wake(&mut memory, &mut last);
    assert!(!next.requests.is_empty());
    last.text()
}

#[test]
fn unknown_write_outcome_does_not_reset_the_memory_wait_timeout() {
    assert!(reply_to_the_last_in_line(Outcome::Undetermined).starts_with("-TRYAGAIN"));
}

#[test]
fn error_reply_resets_the_timeout_of_writes_waiting_for_memory() {
    assert_eq!(reply_to_the_last_in_line(Outcome::Reply("-WRONGTYPE it is a list\r\n".into())), "");
}

#[test]
fn pop_is_refused_when_memory_is_full_and_its_reply_may_be_large() {
    let (mut memory, _holders) = full_room();
    let mut h = consumer(&mut memory, 3);
    h.connection.note_reply_in_chunks();
    send(&mut memory, &mut h, "LPOP nothing\r\n");
    while h.connection.output().is_empty() {
        h.now.mono = h.connection.wake_at().unwrap();
        drive(&mut memory, &mut h);
    }
    assert!(h.text().starts_with("-TRYAGAIN"));
}

#[test]
fn read_replies_after_the_last_write_reply_may_be_dropped() {
    let mut h = consumer(&mut ClientMemory::new(MIB), 1);
    h.feed(b"INCR hits\r\nGET small\r\n");
    h.settle();
    h.connection.written(4);
    assert_eq!((h.connection.output(), h.connection.owes_reply()), (&b"$-1\r\n"[..], false));
}

#[test]
fn evicting_a_client_cancels_its_blocked_command() {
    let mut h = Harness::new();
    h.feed(b"BLPOP jobs 0\r\n");
    assert!(!h.connection.evict());
    assert_eq!(h.connection.wake_at(), Some(0));
    h.step(Event::Wake);
    assert!(!h.connection.is_waiting() && h.connection.wake_at().is_none());
}

#[test]
fn oversized_session_write_waits_until_earlier_replies_are_read() {
    let (mut memory, mut options) = (ClientMemory::new(usize::MAX), Options::default());
    let mut h = consumer(&mut memory, 1);
    options.set("client-query-buffer-limit", "1mb").unwrap();
    h.process.set_options(options);
    h.process.node.keeps_old_data = true;
    let once = "*6\r\n$4\r\nONCE\r\n$1\r\n7\r\n$1\r\n1\r\n$1\r\n0\r\n$3\r\nDEL\r\n$9000000\r\n";
    send(&mut memory, &mut h, &format!("GET job\r\n{once}"));
    assert_eq!((h.closed, h.connection.wake_at()), (false, None));
    h.connection.take_output();
    assert_eq!(h.connection.wake_at(), Some(0));
    h.step(Event::Wake);
    assert_eq!(h.requests.len(), 1, "the session is asked");
}
