//! Tests of how a single node reacts to each injected fault.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::*;
use crate::kv::{Call, KvStore, parse};
use crate::node::Fault;
use crate::raft::NodeId;
use crate::replica::Request;
use crate::rng::Rng;
use crate::sim::{Cluster, Crash, Settings};

/// Returns a single-node cluster that has written several snapshots and log segments and then crashed. Even
/// seeds cause a power failure, and odd seeds a process crash.
fn used(seed: u64, weather: DiskWeather) -> Cluster<KvStore> {
    used_as(Settings::new(seed, 1), weather)
}

fn used_as(mut settings: Settings, weather: DiskWeather) -> Cluster<KvStore> {
    let seed = settings.seed;
    settings.tolerated = |_| true;
    settings.node.segment_bytes = 16 << 10;
    settings.node.snapshot_log_bytes = Some(20 << 10);
    let mut cluster = Cluster::new(settings);
    cluster.start_all().expect("starts");
    cluster.settle(10_000_000).expect("no promise is broken").expect("leads");
    let pace = cluster.machine(NodeId(1)).disk.weather().pace;
    cluster.machine(NodeId(1)).disk.set_weather(DiskWeather { pace, ..weather });
    for n in 0..60 + seed % 40 {
        let key = Bytes::from(format!("key-{}", n % 7).into_bytes());
        let words = [Bytes::from_static(b"SET"), key, Bytes::from(vec![b'v'; 900])];
        let Ok(Call::Write(command)) = parse(&words) else { panic!("is a command") };
        let request = cluster.request(NodeId(1), Request::Write(command));
        cluster.answer(request).expect("no promise is broken");
    }
    let crash = if seed.is_multiple_of(2) { Crash::Power } else { Crash::Process };
    cluster.crash(NodeId(1), crash);
    cluster
}

fn restart(cluster: &mut Cluster<KvStore>) -> Option<Fault> {
    cluster.start_all().expect("no promise is broken");
    cluster.run_for(600_000).expect("no promise is broken");
    cluster.fault(NodeId(1)).cloned()
}

#[test]
fn node_reacts_as_expected_to_each_kind_of_damaged_data_at_startup() {
    let mut struck = BTreeMap::new();
    for seed in 0..12 {
        // The test restores the same disk image before each fault, so turn off the cluster's safety checks,
        // which would report that rollback.
        let settings = Settings { watched: false, ..Settings::new(seed, 1) };
        let mut cluster = used_as(settings, DiskWeather::CALM);
        let image = cluster.machine(NodeId(1)).disk.clone();
        let mut rng = Rng::stream(seed, 9);
        for fault in DiskFault::ALL.into_iter().filter(DiskFault::while_down) {
            cluster.roll_back(NodeId(1), image.clone());
            let Some(expected) = cluster.machine(NodeId(1)).disk.strike(fault, &mut rng) else { continue };
            *struck.entry(fault).or_insert(0) += 1;
            let found = restart(&mut cluster);
            let found = found.as_ref();
            expected.met_by(found).unwrap_or_else(|what| panic!("seed {seed}, {fault:?}: {what}"));
            let judged = cluster.machine(NodeId(1)).disk.judge_start(found);
            judged.unwrap_or_else(|what| panic!("seed {seed}, {fault:?}: {what}"));
        }
    }
    let expected = DiskFault::ALL
        .into_iter()
        .filter(|fault| fault.while_down() && !matches!(fault, DiskFault::Wiped | DiskFault::RolledBack));
    for fault in expected {
        assert!(
            struck.get(&fault).is_some_and(|&times| times >= 3),
            "{fault:?} strikes too rarely: {struck:?}"
        );
    }
}

/// After a lost or misdirected write, the next start fails if and only if other data on the disk proves that
/// the write was synced. The cluster's safety checks verify that the node keeps its guarantees in both cases.
#[test]
fn row_11_startup_fails_if_a_write_known_to_be_synced_is_lost() {
    let mut wounded = Counts::default();
    let mut sound = 0;
    for seed in 0..30 {
        let weather = DiskWeather { stale_writes: 20_000, misdirected_writes: 10_000, ..DiskWeather::CALM };
        let mut cluster = used(2 * seed, weather);
        let disk = &cluster.machine(NodeId(1)).disk;
        wounded.add(disk.counts());
        sound += u64::from(disk.wounds().is_empty());
        let found = restart(&mut cluster);
        let judged = cluster.machine(NodeId(1)).disk.judge_start(found.as_ref());
        judged.unwrap_or_else(|what| panic!("seed {seed}: {what}"));
    }
    assert!(wounded.stale_writes > 3 && wounded.misdirected_writes > 3 && sound > 3, "{wounded:?}, {sound}");
}

#[test]
fn running_node_reacts_as_expected_to_io_errors_and_full_or_slow_disks() {
    let faults = DiskFault::ALL.into_iter().filter(|fault| !fault.while_down());
    for fault in faults {
        for seed in 0..2 {
            let mut cluster = used(seed, DiskWeather::CALM);
            let expected = match fault {
                // A running node seldom reads from its disk, so inject this fault before the restart.
                DiskFault::FailedRead => cluster.machine(NodeId(1)).disk.strike(fault, &mut Rng::new(seed)),
                _ => {
                    assert_eq!(restart(&mut cluster), None);
                    cluster.machine(NodeId(1)).disk.strike(fault, &mut Rng::new(seed))
                }
            };
            cluster.start_all().expect("starts");
            for n in 0..150 {
                let words = [
                    Bytes::from_static(b"SET"),
                    Bytes::from(format!("{}", n % 5)),
                    Bytes::from(vec![0; 900]),
                ];
                let Ok(Call::Write(command)) = parse(&words) else { panic!("is a command") };
                cluster.request(NodeId(1), Request::Write(command));
                cluster.run_for(20_000).expect("no promise is broken");
            }
            let expected = expected.expect("strikes anything");
            let met = expected.met_by(cluster.fault(NodeId(1)));
            met.unwrap_or_else(|what| panic!("seed {seed}, {fault:?}: {what}"));
        }
    }
}

#[test]
fn disk_injects_no_damage_that_a_node_could_not_detect() {
    for seed in 0..6 {
        let mut cluster = used(seed, DiskWeather::CALM);
        assert_eq!(restart(&mut cluster), None);
        // Lose the write of the last log record. No later record proves that it was synced, so the disk must
        // not apply the damage.
        cluster.machine(NodeId(1)).disk.go_stale_after(0);
        let words = [Bytes::from_static(b"SET"), Bytes::from_static(b"last"), Bytes::from_static(b"v")];
        let Ok(Call::Write(command)) = parse(&words) else { panic!("is a command") };
        let request = cluster.request(NodeId(1), Request::Write(command));
        cluster.answer(request).expect("no promise is broken");
        cluster.crash(NodeId(1), Crash::Power);
        assert_eq!(cluster.machine(NodeId(1)).disk.wounds(), []);
        // The restarted node writes a new vote. No log record refers to that vote yet, so the disk must not
        // damage it.
        cluster.start_all().expect("no promise is broken");
        let repaired =
            |cluster: &mut Cluster<KvStore>| cluster.status(NodeId(1)).is_some_and(|s| s.raft.is_some());
        assert!(cluster.run_until(1_000_000, repaired).expect("no promise is broken"));
        cluster.crash(NodeId(1), Crash::Process);
        let struck = cluster.machine(NodeId(1)).disk.strike(DiskFault::RottenVote, &mut Rng::new(seed));
        assert_eq!((struck, restart(&mut cluster)), (None, None));
    }
}
