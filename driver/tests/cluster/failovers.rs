//! Tests what ordinary Redis clients see when the leader changes, and how member priorities choose the leader.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Instant;

use quorate::redis::resp::Value;

use crate::support::{Cluster, PATIENCE, SLOW_ELECTIONS, ask, done};

#[test]
fn clients_of_a_follower_see_no_error_when_the_leader_is_killed() {
    let mut cluster = Cluster::start(3, &[]);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    cluster.wait_for("the newest version", || {
        (ask(&mut cluster.connection(follower), &["HSET", "h", "f", "v"]) == Value::Integer(1)).then_some(())
    });
    let (stop, rounds) = (&AtomicBool::new(false), &AtomicU64::new(0));
    thread::scope(|scope| {
        for client in 0..8 {
            let (mut connection, key) = (cluster.redis(follower), format!("counter-{client}"));
            scope.spawn(move || {
                let mut count = 0;
                while !stop.load(Ordering::Relaxed) {
                    let mut three = redis::pipe();
                    three
                        .incr(&key, 1)
                        .cmd("EVAL")
                        .arg("return redis.call('INCR', KEYS[1])")
                        .arg(1)
                        .arg(&key);
                    if client % 2 == 0 {
                        three.atomic();
                    }
                    assert_eq!(three.get(&key).query(&mut connection), Ok([count + 1, count + 2, count + 2]));
                    count += 2;
                    rounds.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        let has_counted = |least| move || (rounds.load(Ordering::Relaxed) > least).then_some(());
        cluster.wait_for("some rounds", has_counted(100));
        cluster.fleet.kill(leader);
        cluster.leader();
        stop.store(true, Ordering::Relaxed);
    });
}

#[test]
fn concurrent_writes_of_large_values_from_many_clients_all_succeed() {
    let cluster = Cluster::start(3, &[SLOW_ELECTIONS]);
    let value = &vec![b'v'; 1 << 20];
    thread::scope(|scope| {
        for id in [cluster.leader(), cluster.follower()].repeat(100) {
            let mut connection = cluster.redis(id);
            scope.spawn(move || redis::cmd("SET").arg("long").arg(value).exec(&mut connection).unwrap());
        }
    });
}

#[test]
fn the_leadership_moves_to_the_member_with_the_highest_priority() {
    // The preferred member must be healthy for 20 election timeouts first. A stall only restarts that period.
    let cluster = Cluster::start(3, &["--election-timeout-ms=400"]);
    let preferred = cluster.follower();
    done(&cluster, &["member", "priority", &preferred.to_string(), "5"]);
    cluster.wait_for("the preferred leader", || cluster.info(preferred)?.leads().then_some(()));
    let list = String::from_utf8(cluster.run(&["member", "list"]).stdout).unwrap();
    let marked: Vec<_> = list.lines().map(|line| line.ends_with("  priority 5")).collect();
    assert_eq!(marked, cluster.ids().iter().map(|id| *id == preferred).collect::<Vec<_>>(), "{list}");
    assert_eq!(cluster.run(&["member", "priority", "9", "5"]).status.code(), Some(3));
}

/// Regression test: a node that was shutting down answered `CLUSTERDOWN`, an error that makes job workers exit.
#[test]
fn leader_finishes_an_open_transaction_during_graceful_shutdown() {
    let mut cluster = Cluster::start(3, &["--drain-ms=600000"]);
    let leader = cluster.leader();
    let (connection, operator) = (&mut cluster.connection(leader), &mut cluster.connection(leader));
    ask(connection, &["WATCH", "n"]);
    operator.send(b"SHUTDOWN\r\n", Instant::now() + PATIENCE).unwrap();
    cluster.wait_for("a closed listener", || std::net::TcpStream::connect(cluster.address(leader)).err());
    let replies = [&["MULTI"][..], &["INCR", "n"], &["EXEC"]].map(|command| ask(connection, command));
    assert_eq!(replies[2], Value::Array(vec![Value::Integer(1)]));
    assert!(connection.reply(Instant::now() + PATIENCE).is_err());
    assert_eq!(cluster.fleet.wait(leader, PATIENCE).and_then(|status| status.code()), Some(0));
}
