//! Tests whole clusters in the deterministic simulator. The real node code runs on simulated disks that lose
//! unsynced data and on a network that loses messages. A seed determines each run.
//!
//! A failure prints its seed. To rerun only that seed and see the end of its trace:
//!
//! ```text
//! QUORATE_SEED=17 cargo test-rest --test simulated <name of the test> -- --nocapture
//! ```
//!
//! `QUORATE_SEEDS=1000` runs 1,000 seeds of each test instead of the default few.

use std::cell::Cell;

use quorate::internal::methods::*;
use quorate::internal::{Amendment, Catalog};
use quorate::raft::NodeId;
use quorate::redis::client::{CallKind, ClerkError};
use quorate::redis::resp::Value;
use quorate::replica::{Outcome, Request};
use quorate::rng::Rng;
use quorate::sim::{Answer, Checked, Cluster, Crash, Settings, Weather};

use crate::support::{
    SECOND, appenders, ask, check_end, equal_states, formed, read, total, value, with_seeds, work, write,
};

#[test]
fn cluster_without_faults_serves_writes_and_converges() {
    with_seeds(0..3, |seed, slot| {
        let sim = formed(Settings::new(seed, 3), slot)?;
        let mut clients = appenders(seed);
        work(sim, &mut clients, SECOND)?;
        assert!(total(&clients) > 400, "only {} writes in a second", total(&clients));
        check_end(sim, &mut clients)
    });
}

#[test]
fn same_seed_produces_an_identical_simulation_trace() {
    let run = |seed| {
        let mut slot = None;
        let sim = formed(Settings::new(seed, 3), &mut slot)?;
        let mut clients = appenders(seed);
        work(sim, &mut clients, SECOND / 4)?;
        let node = sim.nodes()[(seed % 3) as usize];
        sim.crash(node, Crash::Power);
        work(sim, &mut clients, SECOND / 4)?;
        check_end(sim, &mut clients)?;
        Checked::Ok((sim.trace.hash(), sim.trace.events()))
    };
    let first = run(5).expect("no promise is broken");
    assert_eq!(run(5), Ok(first));
    assert_ne!(run(6), Ok(first));
}

/// Random nodes crash at random moments, both between and during disk operations. Sometimes all nodes lose
/// power together.
#[test]
fn acknowledged_writes_survive_any_crashes() {
    let [runs, acknowledged] = [0; 2].map(Cell::new);
    with_seeds(0..4, |seed, slot| {
        let sim = formed(Settings::new(seed, 3), slot)?;
        let mut clients = appenders(seed);
        let mut rng = Rng::stream(seed, 50);
        for _ in 0..15 {
            // The nodes sometimes stay up long enough for an election, but usually do not.
            let up = if rng.chance(1, 3) { 800_000 } else { 100_000 };
            work(sim, &mut clients, rng.below(up))?;
            let crash = if rng.chance(2, 3) { Crash::Power } else { Crash::Process };
            for node in sim.nodes() {
                if rng.chance(1, 2) {
                    sim.crash(node, crash);
                }
            }
            work(sim, &mut clients, rng.below(100_000))?;
            for node in sim.nodes() {
                if rng.chance(3, 4) {
                    sim.start(node)?;
                }
            }
        }
        runs.update(|count| count + 1);
        acknowledged.update(|count| count + total(&clients));
        check_end(sim, &mut clients)
    });
    let mean = acknowledged.get() / runs.get();
    assert!(mean > 625, "only {mean} writes in a run: the crashes leave no time");
}

/// Nodes crash at random while the network is partitioned at random, and loses, duplicates and reorders Raft
/// messages.
#[test]
fn acknowledged_writes_survive_crashes_on_an_unreliable_network() {
    with_seeds(100..120, |seed, slot| {
        let sim = formed(Settings::new(seed, 3), slot)?;
        let mut clients = appenders(seed);
        let mut rng = Rng::stream(seed, 50);
        sim.network.set_weather(Weather::FOUL);
        for _ in 0..12 {
            let nodes = sim.nodes();
            let one = nodes[rng.below(3) as usize];
            match rng.below(5) {
                0 => sim.crash(one, Crash::Power),
                1 => sim.network.partition(&[one], nodes),
                2 => sim.network.cut(one, nodes[rng.below(3) as usize]),
                3 => sim.start_all()?,
                _ => sim.network.heal(),
            }
            work(sim, &mut clients, rng.below(400_000))?;
        }
        check_end(sim, &mut clients)
    });
}

/// Sends `INCR` through the real client and gateway code, as RESP bytes, while nodes crash and the network
/// loses messages. Each call reported as successful must count exactly once, and each call with an unknown
/// outcome at most once.
#[test]
fn client_increments_are_applied_exactly_once_despite_crashes() {
    with_seeds(600..612, |seed, slot| {
        let sim = formed(Settings::new(seed, 3), slot)?;
        if seed % 2 == 1 {
            sim.network.set_weather(Weather::FOUL);
        }
        let mut rng = Rng::stream(seed, 50);
        let clerks: Vec<_> = (0..3).map(|_| sim.clerk()).collect();
        let (mut done, mut unknown) = (0, 0);
        for round in 0..40 {
            let calls: Vec<_> = clerks
                .iter()
                .flat_map(|&clerk| [clerk; 4])
                .map(|clerk| (clerk, sim.call(clerk, CallKind::Write, &[b"INCR", b"n"])))
                .collect();
            if round % 4 == 0 {
                sim.run_for(rng.below(3_000))?;
                let one = sim.nodes()[rng.below(3) as usize];
                let crash = if rng.chance(1, 2) { Crash::Power } else { Crash::Process };
                sim.crash(one, crash);
                sim.run_for(rng.below(50_000))?;
                sim.start(one)?;
            }
            for (clerk, call) in calls {
                let mut result = None;
                sim.run_until(30 * SECOND, |sim| {
                    result = sim.take_result(clerk, call);
                    result.is_some()
                })?;
                match result {
                    Some(Ok(Value::Integer(_))) => done += 1,
                    Some(Err(ClerkError::Undetermined)) => unknown += 1,
                    Some(Err(ClerkError::TimedOut)) => {}
                    other => panic!("{other:?}"),
                }
            }
        }
        let reply = ask(sim, &read(&[b"GET", b"n"]))?;
        let counted: u64 = String::from_utf8_lossy(value(&reply)).parse().expect("a number");
        assert!(
            (done..=done + unknown).contains(&counted),
            "{done} done, {unknown} unknown, counted {counted}"
        );
        assert!(done > 400, "only {done} done");
        equal_states(sim, 10 * SECOND)
    });
}

/// Nodes lose power while the cluster is first being formed. Exactly one cluster must still form.
#[test]
fn cluster_formation_completes_despite_crashes() {
    with_seeds(200..300, |seed, slot| {
        let sim = slot.insert(Cluster::new(Settings::new(seed, 3)));
        let mut rng = Rng::stream(seed, 50);
        for _ in 0..6 {
            sim.start_all()?;
            sim.run_for(rng.below(20_000))?;
            let one = sim.nodes()[rng.below(3) as usize];
            sim.crash(one, Crash::Power);
        }
        sim.start_all()?;
        assert!(sim.settle(20 * SECOND)?.is_some(), "no cluster");
        let reply = ask(sim, &Request::Write(write(&[b"SET", b"k", b"v"])))?;
        assert_eq!(&reply[..], b"+OK\r\n");
        equal_states(sim, 10 * SECOND)
    });
}

/// A node that was down while the log was compacted must catch up from a snapshot, even if it crashes again
/// during the transfer.
#[test]
fn lagging_node_catches_up_by_installing_a_snapshot() {
    with_seeds(300..303, |seed, slot| {
        let mut settings = Settings::new(seed, 3);
        settings.node.snapshot_log_bytes = Some(8 << 10);
        settings.node.raft.trailing_bytes = 1 << 10;
        settings.node.raft.snapshot_chunk_bytes = 1 << 10;
        let sim = formed(settings, slot)?;
        let late = sim.nodes()[(seed % 3) as usize];
        sim.crash(late, Crash::Power);
        let mut clients = appenders(seed);
        work(sim, &mut clients, 2 * SECOND)?;
        sim.start(late)?;
        let mut rng = Rng::stream(seed, 50);
        sim.run_for(rng.below(30_000))?;
        sim.crash(late, Crash::Power);
        sim.start(late)?;
        work(sim, &mut clients, SECOND / 2)?;
        check_end(sim, &mut clients)?;
        let installed = sim.status(late).map_or(0, |status| status.counters.snapshots_installed);
        assert!(installed > 0 || seed != 300, "no snapshot was sent");
        Ok(())
    });
}

/// A leader that is partitioned into a minority must not acknowledge a write. The write must be refused, or
/// reported with an unknown outcome.
#[test]
fn leader_in_a_minority_partition_acknowledges_no_write() {
    with_seeds(400..403, |seed, slot| {
        let sim = formed(Settings::new(seed, 3), slot)?;
        let old = sim.settle(10 * SECOND)?.expect("a leader");
        let mut clients = appenders(seed);
        work(sim, &mut clients, SECOND / 5)?;
        let nodes = sim.nodes();
        sim.network.partition(&[old], nodes);
        let lost = sim.request(old, Request::Write(write(&[b"SET", b"island", b"v"])));
        work(sim, &mut clients, 3 * SECOND)?;
        let new = sim.leader().expect("the majority elects");
        assert_ne!(new, old);
        match sim.answer(lost)? {
            Answer::Outcome(Outcome::Undetermined | Outcome::Refused(_)) => {}
            other => panic!("a minority acknowledged a write: {other:?}"),
        }
        check_end(sim, &mut clients)
    });
}

/// Builds a request that sets the record `name` in the catalog (the replicated users and settings) to `value`.
/// The request is conditional on the record's current value as `node` sees it.
fn amendment(sim: &crate::support::Sim, node: NodeId, name: &[u8], value: &str) -> Option<Request> {
    let mut amendment = Amendment::default();
    amendment.set(sim.replica(node)?.catalog(), name, value.as_bytes());
    Some(amendment.into_request())
}

/// The simulator compares the state digests of all nodes at every log index. The digests cover the catalog,
/// which holds the users and memory limits, so any divergence fails the test.
#[test]
fn users_and_maxmemory_stay_consistent_across_crashes_partitions_and_snapshots() {
    let [refused, evicted, installed, amended] = [0; 4].map(Cell::new);
    with_seeds(0..6, |seed, slot| {
        let mut settings = Settings::new(seed, 3);
        (settings.node.snapshot_log_bytes, settings.node.raft.trailing_bytes) = (Some(2_000), 0);
        let (sim, mut rng) = (formed(settings, slot)?, Rng::stream(seed, 51));
        let (nodes, mut asked) = (sim.nodes(), Vec::new());
        for n in 0..3_000 {
            let (node, key, user) =
                (nodes[rng.below(3) as usize], rng.below(60).to_string(), format!("user/{n}"));
            match rng.below(400) {
                0 => sim.crash(node, Crash::Power),
                1 => sim.network.partition(&[node], nodes.clone()),
                2..=5 => sim.network.heal(),
                6..=9 => sim.start_all()?,
                _ => {}
            }
            let command = |words: &[&[u8]]| Some(Request::Write(write(words)));
            let kind = rng.below(30);
            let request = match kind {
                0 => amendment(sim, node, user.as_bytes(), "on"),
                1 => amendment(sim, node, Catalog::MAXMEMORY, &rng.below(5_000).to_string()),
                2 => amendment(sim, node, Catalog::MAXMEMORY_POLICY, ["", "volatile-ttl"][n % 2]),
                3..=6 => command(&[b"DEL", key.as_bytes()]),
                7..=12 => command(&[b"APPEND", key.as_bytes(), b"more"]),
                _ => command(&[
                    b"SET",
                    key.as_bytes(),
                    b"v",
                    b"PX",
                    (1 + rng.below(3_000)).to_string().as_bytes(),
                ]),
            };
            asked.extend(request.map(|request| (sim.request(node, request), (kind == 0).then_some(user))));
            sim.run_for(rng.below(10_000))?;
        }
        sim.network.heal();
        sim.start_all()?;
        ask(sim, &Request::Write(write(&[b"DEL", b"0"])))?;
        equal_states(sim, 20 * SECOND)?;
        let catalog = sim.replica(nodes[0]).unwrap().catalog().clone();
        for (id, user) in asked {
            match (sim.take_answer(id), user) {
                (Some(Answer::Outcome(Outcome::Reply(_))), Some(user)) => {
                    assert_eq!(catalog.get(user.as_bytes()), b"on");
                    amended.update(|count| count + 1);
                }
                (Some(Answer::Outcome(Outcome::Refused(_))), Some(user)) => {
                    assert_eq!(catalog.get(user.as_bytes()), b"")
                }
                (Some(Answer::Outcome(Outcome::Reply(reply))), None) if reply.starts_with(b"-OOM") => {
                    refused.update(|count| count + 1)
                }
                _ => {}
            }
        }
        for node in nodes {
            evicted.update(|count| count + sim.replica(node).unwrap().usage().evicted);
            installed.update(|count| count + sim.status(node).unwrap().counters.snapshots_installed);
        }
        Ok(())
    });
    let met = [refused, evicted, installed, amended].map(Cell::into_inner);
    assert!(met.iter().all(|count| *count > 5), "{met:?}");
}

#[test]
fn node_with_outdated_acl_users_cannot_execute_writes() {
    with_seeds(0..8, |seed, slot| {
        let sim = formed(Settings::new(seed, 3), slot)?;
        sim.run_for(SECOND)?;
        let leader = sim.leader().unwrap();
        let away = sim.nodes().into_iter().rfind(|node| *node != leader).unwrap();
        sim.crash(away, Crash::Process);
        ask(sim, &amendment(sim, leader, b"user/default", "off").unwrap())?;
        sim.start(away)?;
        let mut early = Vec::new();
        while sim.replica(away).is_none_or(|replica| replica.catalog().get(b"user/default").is_empty()) {
            early.push(sim.request(away, Request::Write(write(&[b"INCR", b"k"]))));
            sim.run_for(5_000)?;
        }
        // Exclude the last request, which may have reached the node after it had applied the change to the
        // user.
        early.pop();
        for id in early {
            assert!(!matches!(sim.answer(id)?, Answer::Outcome(Outcome::Reply(_))));
        }
        Ok(())
    });
}

#[test]
fn read_barrier_returns_only_after_the_node_has_applied_all_acknowledged_writes() {
    with_seeds(0..6, |seed, slot| {
        let mut settings = Settings::new(seed, 3);
        settings.node.forward = seed % 2 == 0;
        let (sim, mut passed) = (formed(settings, slot)?, 0);
        for (n, node) in sim.nodes().repeat(10).into_iter().enumerate() {
            ask(sim, &Request::Write(write(&[b"SET", n.to_string().as_bytes(), b"v"])))?;
            let id = sim.request(node, Request::Barrier);
            if let Answer::Outcome(Outcome::Applied(_)) = sim.answer(id)? {
                assert_eq!(sim.replica(node).unwrap().state().len(), n + 1);
                passed += 1;
            }
        }
        assert!(passed > 20, "{passed}");
        Ok(())
    });
}
