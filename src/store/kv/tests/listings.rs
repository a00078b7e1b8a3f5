//! Tests of commands that list many elements, such as LRANGE and HGETALL. A long reply is streamed in chunks
//! from a frozen view of the collection. Where streaming is impossible, as in a transaction, the size of the
//! reply is limited.

use super::*;
use crate::internal::Answer;
use crate::kv::encoding::prefix::Prefix;
use crate::kv::{MAX_REPLY, pipeline, transaction, unanswered};
use crate::redis::resp::{Downgrade, is_whole_reply};

const LEN: usize = 10_000;

/// Creates a store with a large list `l`, set `s`, hash `h` and sorted set `z`, each with `LEN` elements.
fn filled() -> Client {
    let mut client = Client::at_level(1);
    let all = |each: fn(usize) -> String| (0..LEN).map(each).collect::<Vec<_>>().join(" ");
    client.say(&format!("rpush l {}", all(|n| format!("e{n}"))));
    client.say(&format!("sadd s {}", all(|n| format!("e{n}"))));
    client.say(&format!("hset h {}", all(|n| format!("f{n} v{n}"))));
    client.say(&format!("zadd z {}", all(|n| format!("{n}.5 e{n}"))));
    client
}

fn at_once(client: &Client, query: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    client.store.query(client.context(), query, &mut out);
    out
}

/// Runs a query. Returns `Ok` with the reply if it is complete, or `Err` with the view from which a long reply
/// is streamed.
#[deny(clippy::wildcard_enum_match_arm)]
fn ask(client: &Client, query: &[u8]) -> Result<Vec<u8>, Box<dyn View>> {
    let mut out = b"before".to_vec();
    match client.store.query_in_pieces(client.context(), query, &mut out) {
        Answer::Appended => Ok(out.split_off(6)),
        Answer::Shared(reply) => Ok(reply.into()),
        Answer::Pieces(view) => {
            assert_eq!(out, b"before");
            Err(view)
        }
        _ => unreachable!(),
    }
}

/// Reads all chunks of a streamed reply. Asserts that each chunk has at most about 1,000 bytes and ends at an
/// element boundary.
fn chunks(mut view: Box<dyn View>) -> Vec<Vec<u8>> {
    let (mut all, mut chunk) = (Vec::new(), Vec::new());
    while view.read(1_000, &mut chunk) {
        assert!(chunk.len() < 1_050 && Downgrade::default().convert(&chunk, &mut Vec::new()).is_ok());
        all.push(core::mem::take(&mut chunk));
    }
    assert!(chunk.is_empty());
    all
}

#[test]
fn streamed_reply_reflects_the_state_at_query_time_despite_later_writes() {
    let mut client = filled();
    let lines = [
        "lrange l 0 -1",
        "lrange l 7 -9",
        "smembers s",
        "hgetall h",
        "hkeys h",
        "hvals h",
        "zrange z 0 -1",
        "zrange z 3 -5 rev withscores",
        "zrangebyscore z 10 +inf withscores limit 5 9000",
    ];
    let resp2 = Prefix::NONE.with_resp2(true).wrap(Call::Read(packed(lines[7])), &mut BytesMut::new());
    let (Call::Read(resp2) | Call::Write(resp2)) = resp2;
    let queries: Vec<Bytes> = lines.into_iter().map(packed).chain([resp2]).collect();
    let begun: Vec<_> =
        queries.iter().map(|it| (at_once(&client, it), ask(&client, it).unwrap_err())).collect();
    for line in ["lset l 50 x", "lpop l 9", "srem s e1", "hset h f1 x", "zincrby z 9 e9", "flushall"] {
        assert!(!client.say(line).starts_with('-'), "{line}");
    }
    for (n, (expected, view)) in begun.into_iter().enumerate() {
        assert!(is_whole_reply(&expected) && chunks(view).concat() == expected, "{n}");
    }
}

#[test]
fn short_replies_and_errors_are_not_streamed_in_chunks() {
    let client = filled();
    for line in ["lrange l 100 199", "lrange none 0 -1", "lrange s 0 -1", "zrange z 0 99", "get l", "llen l"]
    {
        assert_eq!(ask(&client, &packed(line)).ok(), Some(at_once(&client, &packed(line))), "{line}");
    }
    let old = Client::new();
    assert!(ask(&old, &packed("lrange l 0 -1")).is_ok_and(|reply| reply.starts_with(b"-ERR no command")));
}

#[test]
fn large_list_elements_are_streamed_one_per_chunk() {
    let mut client = Client::at_level(1);
    client.say(&format!("rpush l {}", format!("{} ", "x".repeat(30_000)).repeat(3)));
    let (mut view, mut chunk) = (ask(&client, &packed("lrange l 0 -1")).unwrap_err(), Vec::new());
    let lengths = core::iter::from_fn(|| view.read(1_000, &mut chunk).then_some(chunk.len()));
    assert_eq!(lengths.collect::<Vec<_>>(), [30_014, 60_024, 90_034]);
}

#[test]
fn streamed_hgetall_skips_a_bounded_number_of_expired_fields_per_chunk() {
    let mut client = filled();
    let fields: Vec<String> = (5..LEN).map(|n| format!("f{n}")).collect();
    client.say(&format!("hpexpire h 10 fields {} {}", fields.len(), fields.join(" ")));
    client.say("hpexpire h 50 fields 1 f0");
    client.tick(20, 0);
    let (expected, view) = (at_once(&client, &packed("hgetall h")), ask(&client, &packed("hgetall h")));
    client.tick(100, usize::MAX);
    let chunks = chunks(view.unwrap_err());
    assert!(expected.starts_with(b"%5\r\n") && chunks.concat() == expected);
    assert_eq!(chunks.len(), LEN.div_ceil(1024));
}

#[test]
fn long_reply_in_a_read_pipeline_is_returned_separately() {
    let client = filled();
    let reads = ["llen l", "lrange l 0 0", "lrange l 0 -1", "llen l"].map(packed);
    let all = pipeline(&reads, &mut BytesMut::new());
    assert_eq!(ask(&client, &all).unwrap(), b":10000\r\n*1\r\n$2\r\ne0\r\n");
    let (rest, long) = (unanswered(&all, 2).unwrap(), at_once(&client, &reads[2]));
    assert!(chunks(ask(&client, &rest).unwrap_err()).concat() == long);
    assert!(at_once(&client, &rest) == long, "for a driver that takes no chunks");
}

#[test]
fn oversized_lrange_reply_is_refused_unless_it_can_be_streamed() {
    let mut client = Client::at_level(1);
    let element = Bytes::from(vec![b'x'; MAX_REPLY / 16]);
    (0..17).for_each(|_| _ = client.run(&["rpush".into(), "l".into(), element.clone()]));
    let (query, error) =
        (packed("lrange l 0 -1"), "-ERR reply exceeds maximum allowed size, which is 16 MiB");
    let (Call::Read(multi) | Call::Write(multi)) = transaction(&[], &[Call::Read(query.clone())]);
    for (command, head) in [(&multi, "*1\r\n"), (&query, "")] {
        let mut out = Vec::new();
        client.store.apply(client.context(), command, &mut out);
        assert!(out.starts_with(format!("{head}{error}").as_bytes()) && out.capacity() < 1_000);
    }
    assert!(at_once(&client, &packed("lrange l 0 14")).starts_with(b"*15\r\n"));
    assert!(ask(&client, &query).is_err());
}
