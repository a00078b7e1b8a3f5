//! Tests of the memory limits for a single connection, and of the memory budget that all connections share.

use super::*;
use crate::gateway::ClientMemory;
use quorate_core::internal::Hooks;

const MIB: usize = 1 << 20;

/// Acts as a client that reads all output each time the node has answered the pending requests. Returns the
/// total number of bytes read, and the largest number of bytes that were buffered at once.
fn read_to_the_end(h: &mut Harness) -> (usize, usize) {
    let (mut read, mut most) = (0, 0);
    loop {
        h.settle();
        let waiting = core::iter::repeat_with(|| h.output().len()).take_while(|len| *len > 0).sum::<usize>();
        (read, most) = (read + waiting, most.max(waiting));
        if h.connection.wake_at() != Some(0) {
            return (read, most);
        }
        h.step(Event::Wake);
    }
}

#[test]
fn batched_reads_are_delayed_while_the_client_does_not_read_its_replies() {
    let mut h = Harness::new();
    h.store_runs("SETRANGE page 99999 x");
    h.feed("GET page\r\n".repeat(500).as_bytes());
    h.settle();
    assert_eq!(h.connection.wake_at(), None, "it may take its time");
    let (read, most) = read_to_the_end(&mut h);
    assert_eq!((read, most / MIB, h.closed), (500 * 100_011, 1, false));
}

#[test]
fn pipelined_writes_with_long_replies_run_only_as_fast_as_the_client_reads() {
    let mut h = Harness::with(&Settings { output_hard_limit: 64 * MIB, ..Settings::default() });
    h.connection.write_in_pieces();
    (0..200).for_each(|n| h.store_runs(&format!("SETRANGE {n} {} x", MIB - 1)));
    h.feed((0..200).map(|n| format!("GETDEL {n}\r\n")).collect::<Vec<_>>().concat().as_bytes());
    h.settle();
    assert_eq!(h.store.len(), 200 - 32);
    let (read, most) = read_to_the_end(&mut h);
    assert_eq!((read, most / MIB, h.closed), (200 * (MIB + 12), 32, false));
}

#[test]
fn long_reply_is_converted_to_resp2_incrementally_while_it_is_written() {
    let mut h = Harness::new();
    h.connection.write_in_pieces();
    let part = format!("_\r\n,1.5\r\n$300000\r\n{}\r\n", "_\r\n".repeat(100_000));
    h.feed(b"GETDEL a\r\nPING\r\n");
    h.answer(Outcome::Reply(format!("~100015\r\n{}{}", part.repeat(5), "_\r\n".repeat(100_000)).into()));
    let chunks: Vec<_> = core::iter::repeat_with(|| h.output()).take_while(|it| !it.is_empty()).collect();
    let part = part.replacen("_\r\n,", "$-1\r\n$3\r\n", 1);
    assert!(
        chunks.concat()
            == format!("*100015\r\n{}{}+PONG\r\n", part.repeat(5), "$-1\r\n".repeat(100_000)).as_bytes()
    );
    assert!(chunks.iter().all(|it| it.len() < MIB / 2) && h.connection.memory() < MIB / 8);
}

#[test]
fn only_one_large_request_may_exceed_the_client_memory_budget() {
    let mut memory = ClientMemory::new(8 * MIB);
    let all = [1, 2].map(|id| {
        let mut h = Harness::new();
        (h.connection.id, h.process.command_limits) =
            (id, Some(crate::kv::CommandLimits::of(&Default::default())));
        h.feed(format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$99999999\r\n{}", "x".repeat(17 * MIB)).as_bytes());
        memory.count(&mut h.connection);
        h.connection
    });
    assert_eq!((memory.victims(all[..1].iter()), memory.victims(all.iter())), (vec![], vec![1]));
}

#[test]
fn short_replies_increase_the_limit_on_pending_requests() {
    let mut h = Harness::new();
    let pending = [(); 2].map(|()| {
        h.feed("GETDEL k\r\n".repeat(300).as_bytes());
        let pending = h.requests.len();
        assert_eq!(h.say(""), "$-1\r\n".repeat(300));
        pending
    });
    assert_eq!(pending, [32, 256]);
}

#[test]
fn connection_memory_counts_input_transactions_watches_and_subscriptions() {
    let arg = "x".repeat(50_000);
    for input in [
        format!("*3\r\n$3\r\nSET\r\n$50000\r\n{arg}\r\n"),
        format!("*2\r\n$3\r\nGET\r\n$60000\r\n{arg}"),
        format!("MULTI\r\nSET k {arg}\r\n"),
        format!("WATCH {arg}\r\n"),
        format!("SUBSCRIBE {arg}\r\n"),
    ] {
        let mut h = Harness::new();
        h.process.delivers = true;
        h.say(&input);
        assert!((50_000..120_000).contains(&h.connection.memory()), "{input:.20}");
    }
}

#[test]
fn client_eviction_picks_the_largest_connections_first() {
    let (shared, own) = (Bytes::from(vec![b'$'; 2 * MIB]), |mib| Bytes::from(vec![b'$'; mib * MIB]));
    let mut memory = ClientMemory::new(10 * MIB);
    let replies = [own(3), shared.clone(), own(4), shared.clone(), shared, own(1)];
    let holding = replies.into_iter().zip(0..).map(|(reply, id)| {
        let mut h = Harness::new();
        h.feed(b"GET k\r\n");
        h.answer(Outcome::Reply(reply));
        h.connection.id = id;
        memory.count(&mut h.connection);
        h.connection
    });
    let mut all: Vec<_> = holding.collect();
    assert!(memory.may_be_exceeded() && memory.victims(all.iter()).is_empty() && !memory.may_be_exceeded());
    memory.set_limit(5 * MIB);
    assert_eq!(memory.victims(all.iter()), [2, 0]);
    all.iter_mut().for_each(|connection| memory.forget(connection));
    assert_eq!(memory.used(), 0);
}

#[test]
fn connection_is_closed_after_32_wrong_passwords() {
    let mut h = Harness::new();
    let replies = h.say("AUTH app guess\r\nHELLO 2 AUTH app guess\r\n".repeat(100));
    assert_eq!((replies.matches("WRONGPASS").count(), h.closed), (32, true));
}

#[test]
fn oversized_command_is_not_classified_as_malformed_input() {
    for (input, is_garbage) in
        [("*1\r\nx\r\n", true), ("*x\r\n", true), ("*1\r\n$-5\r\n", true), ("*1\r\n$99000000\r\n", false)]
    {
        let mut h = Harness::new();
        assert!(h.say(input).starts_with("-ERR") && h.closed);
        assert_eq!(h.connection.has_read_garbage(), is_garbage, "{input}");
    }
}

#[test]
fn unsubscribing_from_many_channels_is_done_in_batches_of_4096() {
    for (command, confirmations, end) in
        [("UNSUBSCRIBE", 10_000, ":0\r\n+PONG\r\n"), ("RESET", 0, "+RESET\r\n+PONG\r\n")]
    {
        let mut h = Harness::new();
        h.process.delivers = true;
        h.say((0..10_000).fold(String::from("SUBSCRIBE"), |line, n| format!("{line} {n}")) + "\r\n");
        h.listens.clear();
        h.feed(format!("{command}\r\nPING\r\n").as_bytes());
        h.settle();
        let text = String::from_utf8(h.connection.take_output()).unwrap();
        assert_eq!((text.matches("unsubscribe").count(), text.ends_with(end)), (confirmations, true));
        assert_eq!(h.listens, [&[512; 19][..], &[272]].concat());
    }
}

#[test]
fn client_no_evict_exempts_a_connection_from_eviction_until_reset() {
    let victims = ["", "CLIENT NO-EVICT ON\r\n", "CLIENT NO-EVICT ON\r\nRESET\r\n"].map(|first| {
        let (mut h, mut memory) = (Harness::new(), ClientMemory::new(1));
        h.feed(format!("{first}ECHO {}\r\n", "x".repeat(50_000)).as_bytes());
        memory.count(&mut h.connection);
        memory.victims([&h.connection].into_iter()).len()
    });
    assert_eq!(victims, [1, 0, 1]);
}

#[test]
fn at_the_memory_limit_only_commands_that_add_data_are_refused() {
    let (mut h, mut memory_budget) = (Harness::new(), crate::budget::MemoryBudget::default());
    memory_budget.limit = Some(1 << 30);
    for (used, reply) in [(1 << 30, "-OOM"), (0, "+OK")] {
        memory_budget.measure(used, 0);
        h.process.set_allowance(crate::raft::NodeId(1), memory_budget);
        assert_eq!(h.say("DEL k\r\nEXISTS k\r\n"), ":0\r\n:0\r\n");
        assert!(h.say("SET k v\r\n").starts_with(reply));
    }
}

#[test]
fn full_node_sends_ttls_to_the_leader_singly_so_that_each_can_be_refused() {
    let (mut h, mut budget) = (Harness::new(), crate::budget::MemoryBudget::default());
    budget.limit = Some(256 << 20);
    h.store.raised(3);
    let requests = [200, 230].map(|used| {
        budget.measure(used << 20, 0);
        h.process.set_allowance(NodeId(1), budget);
        h.feed(b"SREM s a\r\nSREM s b\r\nEXPIRE k 9\r\nSMOVE s t a\r\n");
        let count = h.requests.len();
        h.settle();
        assert_eq!(h.text(), ":0\r\n".repeat(4));
        count
    });
    assert_eq!(requests, [1, 3]);
}

#[test]
fn request_is_refused_while_it_arrives_if_it_would_take_a_quarter_of_the_memory_that_is_left() {
    let long = format!("*2\r\n$3\r\nDEL\r\n${}\r\n", 10 << 20);
    let many = format!("*400000\r\n$3\r\nDEL\r\n{}", "$1\r\nk\r\n".repeat(300_000));
    let queued = format!("MULTI\r\n{}", format!("DEL {}\r\n", "k".repeat(50_000)).repeat(100));
    for (input, closes) in [(long, true), (many, true), (queued, false)] {
        for (used, is_refused) in [(204, false), (224, true)] {
            let (mut h, mut budget) = (Harness::new(), crate::budget::MemoryBudget::default());
            budget.limit = Some(256 << 20);
            budget.measure(used << 20, 0);
            h.process.set_allowance(NodeId(1), budget);
            let mut output = h.say(&input);
            while h.connection.wake_at().is_some_and(|at| at <= h.now.mono) {
                h.step(Event::Wake);
                output += &h.text();
            }
            assert_eq!((output.contains("-OOM the request"), h.closed), (is_refused, is_refused && closes));
        }
    }
}

#[test]
fn lone_write_at_an_offset_keeps_to_the_growth_limit_from_level_4() {
    for command in ["SETRANGE k 2000000 x\r\n", "SETBIT k 16000000 1\r\n", "BITFIELD k SET u8 16000000 1\r\n"]
    {
        for (level, len, is_refused) in [(3, 1, false), (4, 1, true), (4, 1_000_000, false)] {
            let (mut h, mut limit) = (Harness::new(), crate::internal::MemoryLimit::default());
            limit.command_limits[1] = 1 << 20;
            h.store.raised(level);
            h.process.version = raft::Version::new(raft::CLUSTER_VERSION, level);
            h.store.limit_memory(limit);
            h.store_runs(&format!("SETRANGE k {len} x"));
            let before = h.store.digest();
            let has_error = h.say(command).contains("exceeds command-max-growth");
            assert_eq!((has_error, h.store.digest() == before), (is_refused, is_refused), "{command}");
        }
    }
}
