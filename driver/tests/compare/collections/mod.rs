//! Compares commands on hashes, lists, sets, sorted sets and databases with Redis 7.4, and newer commands with
//! Redis 8.
//!
//! `QUORATE_COMPARE` sets the number of collection commands for each of RESP2 and RESP3. Commands on keys,
//! strings and databases are sent in addition.
//!
//! * `forms`: the command templates.
//! * `values`: expands a template into random arguments.
//! * `episodes`: builds sequences of commands.
//! * `replies`: compares replies whose order or selection of elements is unspecified.
//! * `events`: compares keyspace events.
//! * `exceptions`: the intended differences.

mod episodes;
pub(crate) mod events;
pub(crate) mod exceptions;
mod forms;
pub(crate) mod replies;
mod values;

use episodes::{OF_REDIS_7, OF_REDIS_8, OF_THE_TYPES, Subject};

use crate::redis::Redis;
use crate::run::{Servers, Tally};
use crate::support::Cluster;
use crate::{compare_episodes, number, print};

/// The least length of a full run. Only such a run is long enough to meet the rarest intended difference.
const FULL: u64 = 100_000;

/// The minimum number of times that each command and option must succeed in a full run, in each of RESP2 and
/// RESP3. A shorter run must reach its share of this number.
const ENOUGH: u64 = 20;

/// Compares at least `length` collection commands in each of RESP2 and RESP3, and returns the statistics.
fn compare(servers: &Servers, subject: &Subject, length: u64) -> Tally {
    let episodes = 2 * length.div_ceil(OF_THE_TYPES);
    let tally = compare_episodes(servers, |seed, played, _| {
        (played < episodes).then(|| subject.episode(seed, if seed % 2 == 0 { "2" } else { "3" }))
    });
    println!("{} commands, at least {length} of collections in each version of the protocol", tally.commands);
    print(&tally);
    tally
}

fn assert_all_was_done(tally: &Tally, subject: &Subject, length: u64) {
    let enough = ENOUGH * length.min(FULL) / FULL;
    let is_seldom = |label: &String| {
        tally.counts.get(label).is_none_or(|count| count.resp3.min(count.done - count.resp3) < enough)
    };
    let seldom: Vec<_> = subject.labels().into_iter().filter(is_seldom).collect();
    assert!(seldom.is_empty(), "done too seldom: {seldom:?}");
}

fn servers(redis: &Redis, cluster: &Cluster, nodes: [u64; 2]) -> Servers {
    Servers { redis: redis.address.clone(), ours: nodes.map(|id| cluster.address(id).to_owned()) }
}

#[test]
fn collection_replies_and_keyspace_events_match_redis() {
    let Some(redis) = Redis::start(&[]) else { return };
    let (cluster, full) = (crate::cluster_of(1), number("QUORATE_COMPARE"));
    let tally = compare(&servers(&redis, &cluster, [1, 1]), &OF_REDIS_7, full.unwrap_or(2000));
    let Some(length) = full else { return };
    assert_all_was_done(&tally, &OF_REDIS_7, length);
    if length >= FULL {
        let listed = exceptions::EXCEPTIONS.iter().map(|it| it.name);
        let unmet: Vec<_> = listed.filter(|name| !tally.exceptions.contains_key(name)).collect();
        assert!(unmet.is_empty(), "differences that were not met: {unmet:?}");
    }
}

/// The main connection goes to a follower, which forwards its commands. The second connection goes directly to
/// the leader.
#[test]
fn collection_replies_and_events_through_a_follower_match_redis() {
    let Some(redis) = Redis::start(&[]) else { return };
    let cluster = crate::cluster_of(3);
    let servers = servers(&redis, &cluster, [cluster.follower(), cluster.leader()]);
    compare(&servers, &OF_REDIS_7, number("QUORATE_COMPARE").map_or(500, |full| full / 20));
    cluster.converged();
}

#[test]
fn newer_hash_and_sorted_set_commands_match_redis_8() {
    let Some(redis) = Redis::start_newer() else { return };
    let (cluster, full) = (crate::cluster_of(1), number("QUORATE_COMPARE"));
    let tally = compare(&servers(&redis, &cluster, [1, 1]), &OF_REDIS_8, full.map_or(750, |full| full / 5));
    if let Some(length) = full {
        assert_all_was_done(&tally, &OF_REDIS_8, length);
    }
}

/// Checks the test harness itself: it must send no command whose result depends on a hash table's seed or on
/// the clock.
#[test]
fn harness_finds_no_difference_between_two_redis_servers() {
    let older: fn() -> Option<Redis> = || Redis::start(&[]);
    for (start, subject) in [(older, &OF_REDIS_7), (Redis::start_newer, &OF_REDIS_8)] {
        let Some(redis) = start() else { continue };
        let other = start().unwrap();
        let ours = [other.address.clone(), other.address.clone()];
        let servers = Servers { redis: redis.address.clone(), ours };
        compare(&servers, subject, number("QUORATE_COMPARE").map_or(500, |full| full / 5));
    }
}
