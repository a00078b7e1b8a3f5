//! Simulates each disk fault listed in `src/core/storage/mod.rs`, and checks how the node, its cluster
//! and its clients are affected. The tests for case N of that page have names that begin with `row_N`. Case 17
//! is tested with real processes instead.
//!
//! A failure prints its seed. To rerun only that seed and see the end of its trace:
//!
//! ```text
//! QUORATE_SEED=17 cargo test-rest --test simulated <name of the test> -- --nocapture
//! ```

use std::cell::Cell;

use bytes::Bytes;
use quorate::internal::methods::*;
use quorate::node::{Fault, Phase};
use quorate::raft::NodeId;
use quorate::replica::{Context, Outcome, Request, RestoreError, Restorer, StateMachine, View};
use quorate::rng::Rng;
use quorate::sim::{
    Answer, Checked, Cluster, Crash, Disk, DiskFault, DiskWeather, Expectation, OpKind, Settings,
};
use quorate::storage::survey::raise_version;
use quorate::storage::{DiskOp, FileName};

use crate::support::{Appender, SECOND, Sim, ask, check_end, read, total, value, with_seeds, work, write};

/// Returns a running cluster whose nodes halt after a loss of data, and say what they have found. The simulator's module
/// `comeback` has the same faults with self-repair.
fn formed(settings: Settings, slot: &mut Option<Sim>) -> Checked<&mut Sim> {
    let sim = slot.insert(Sim::new(settings));
    sim.without_self_repair();
    crate::support::form(sim)
}

/// Returns the settings for a cluster of three in which a node may halt without failing the test. A halt for a
/// Raft fault or for diverged state still fails it.
fn tolerant(seed: u64) -> Settings {
    let mut settings = Settings::new(seed, 3);
    settings.tolerated = |fault| !matches!(fault, Fault::Raft(_) | Fault::Diverged { .. });
    settings
}

/// Makes the segment size and the snapshot threshold so small that one second of writes produces several
/// segments and snapshots.
fn tiny(mut settings: Settings) -> Settings {
    settings.node.segment_bytes = 8 << 10;
    settings.node.snapshot_log_bytes = Some(12 << 10);
    settings.node.raft.trailing_bytes = 1 << 10;
    settings
}

/// Returns the node whose disk gets the fault in the run with this `seed`.
fn chosen(sim: &Sim, seed: u64) -> NodeId {
    sim.nodes()[(seed % 3) as usize]
}

/// Returns two writing clients, which are enough to keep the disks busy.
fn appenders(seed: u64) -> Vec<Appender> {
    (0..2).map(|number| Appender::new(seed, number)).collect()
}

fn contents(disk: &Disk) -> Vec<(FileName, Vec<u8>)> {
    let bytes = |file| disk.read(file).map(<[u8]>::to_vec).unwrap_or_default();
    disk.list().into_iter().map(|(file, _)| (file, bytes(file))).collect()
}

/// Overwrites `file` on the simulated disk with `bytes`, and fsyncs the file and the directory.
fn replace(disk: &mut Disk, file: FileName, bytes: Vec<u8>) {
    let data = [Bytes::from(bytes)].into_iter().collect();
    for op in [
        DiskOp::Create { file },
        DiskOp::WriteAt { file, offset: 0, data },
        DiskOp::Sync { file },
        DiskOp::SyncDirectory,
    ] {
        disk.perform(&op, &mut Rng::new(0)).expect("a disk in order");
    }
}

/// Starts a node whose disk is damaged, and asserts that it reacts as `expected`. Also asserts that a refusal
/// to start leaves the directory unchanged, and that the other nodes keep serving without losing a write.
fn start_expecting(
    sim: &mut Sim,
    node: NodeId,
    clients: &mut [Appender],
    expected: &Expectation,
) -> Checked<()> {
    let before = contents(&sim.machine(node).disk);
    sim.start(node)?;
    outlive(sim, node, clients)?;
    expected.met_by(sim.fault(node)).unwrap_or_else(|what| panic!("{what}"));
    if matches!(expected, Expectation::Refuses { exit_code: 2, .. }) {
        assert!(before == contents(&sim.machine(node).disk), "a refusal changes the directory");
    }
    nothing_is_lost(sim, clients)
}

/// Runs the clients until the newly started `node` has either halted or found a leader, and writes are being
/// acknowledged again.
fn outlive(sim: &mut Sim, node: NodeId, clients: &mut [Appender]) -> Checked<()> {
    let (done, end) = (total(clients), sim.now() + 3 * SECOND);
    work(sim, clients, SECOND / 5)?;
    while total(clients) == done || (sim.fault(node).is_none() && !follows(sim, node)) {
        assert!(sim.now() < end, "no writes, or a node that neither halts nor follows");
        work(sim, clients, SECOND / 20)?;
    }
    Ok(())
}

fn follows(sim: &Sim, node: NodeId) -> bool {
    sim.status(node).and_then(|status| status.raft).is_some_and(|raft| raft.leader.is_some())
}

fn nothing_is_lost(sim: &mut Sim, clients: &[Appender]) -> Checked<()> {
    for client in clients {
        let reply = ask(sim, &read(&[b"GET", client.key.as_bytes()]))?;
        client.check(value(&reply));
    }
    Ok(())
}

/// Runs some writes, crashes a node, injects `fault` into its disk, and checks how the node reacts when it
/// restarts.
fn struck_while_down(seed: u64, slot: &mut Option<Sim>, settings: Settings, fault: DiskFault) -> Checked<()> {
    let sim = formed(settings, slot)?;
    let mut clients = appenders(seed);
    let mut rng = Rng::stream(seed, 50);
    let node = chosen(sim, seed);
    let expected = loop {
        sim.start(node)?;
        work(sim, &mut clients, SECOND / 3)?;
        sim.crash(node, if seed.is_multiple_of(2) { Crash::Process } else { Crash::Power });
        if let Some(expected) = sim.machine(node).disk.strike(fault, &mut rng) {
            break expected;
        }
    };
    start_expecting(sim, node, &mut clients, &expected)?;
    if expected == Expectation::Survives { check_end(sim, &mut clients) } else { Ok(()) }
}

/// Cuts the power of `node` while clients write. The disk is slowed down first, so that more data is unsynced
/// at the crash.
fn lose_power(sim: &mut Sim, node: NodeId, clients: &mut [Appender]) -> Checked<()> {
    hang(sim, node, 20);
    work(sim, clients, SECOND / 10)?;
    sim.crash(node, Crash::Power);
    hang(sim, node, 1);
    Ok(())
}

#[test]
fn row_01_recovery_truncates_a_torn_log_tail_and_keeps_a_copy() {
    let cuts = Cell::new(0);
    with_seeds(1000..1004, |seed, slot| {
        let sim = formed(Settings::new(seed, 3), slot)?;
        let mut clients = appenders(seed);
        for round in 0..12 {
            let node = chosen(sim, round);
            lose_power(sim, node, &mut clients)?;
            sim.start(node)?;
            work(sim, &mut clients, SECOND / 10)?;
            let machine = sim.machine(node);
            let reported = machine.notes.iter().filter(|note| note.contains("cut at offset")).count();
            let kept = machine.disk.list().iter().filter(|f| matches!(f.0, FileName::Cut { .. })).count();
            assert!(kept >= reported.min(1), "{reported} cuts, {kept} kept: {:?}", machine.notes);
            cuts.set(cuts.get() + usize::from(reported > 0));
        }
        check_end(sim, &mut clients)
    });
    assert!(cuts.get() > 0, "no tail was torn");
}

#[test]
fn row_02_node_refuses_to_start_with_a_corrupt_log_record() {
    with_seeds(580..584, |seed, slot| struck_while_down(seed, slot, tolerant(seed), DiskFault::RottenRecord));
}

#[test]
fn row_02_node_refuses_to_start_with_a_corrupt_segment_header() {
    let fault = DiskFault::RottenSegmentHeader;
    with_seeds(1020..1023, |seed, slot| struck_while_down(seed, slot, tiny(tolerant(seed)), fault));
}

/// Concurrent requests are batched into few log records. Once the log is idle, the node appends a marker record
/// which proves that the last record with entries was fsynced. Damage to that record must then be reported as
/// corruption, not truncated as a torn write.
#[test]
fn row_03_corruption_of_the_last_record_is_detected_once_the_log_is_idle() {
    with_seeds(1030..1033, |seed, slot| {
        let sim = formed(tolerant(seed), slot)?;
        let node = sim.settle(10 * SECOND)?.expect("a leader");
        let requests: Vec<_> = (0..100)
            .map(|n| sim.request(node, Request::Write(write(&[b"SET", b"k", format!("{n}").as_bytes()]))))
            .collect();
        for request in requests {
            assert!(matches!(sim.answer(request)?, Answer::Outcome(Outcome::Reply(_))));
        }
        let counters = sim.status(node).expect("runs").counters;
        assert!(counters.log_batches * 3 < counters.log_entries, "{counters:?}");
        sim.run_for(3 * SECOND)?;
        sim.crash(node, Crash::Power);
        let disk = &mut sim.machine(node).disk;
        let records = disk.survey().expect("a member's").records;
        let [.., last, mark] = &records[..] else { panic!("{records:?}") };
        assert!(last.proven && !mark.proven, "only the mark proves nothing about itself");
        assert_eq!(mark.part.len, 128, "the mark holds no entries");
        disk.rot(last.part.file, last.part.offset + 130, 1);
        sim.start(node)?;
        sim.run_for(SECOND)?;
        assert_eq!(sim.fault(node).map(Fault::exit_code), Some(2));
        Ok(())
    });
}

/// A failed fsync halts the node with the exit code for disk errors. The other nodes keep serving, and no
/// acknowledged write is lost.
#[test]
fn row_04_failed_fsync_halts_the_node() {
    with_seeds(540..546, |seed, slot| {
        let sim = formed(tolerant(seed), slot)?;
        let mut clients = appenders(seed);
        work(sim, &mut clients, SECOND / 5)?;
        let node = chosen(sim, seed);
        sim.machine(node).disk.fail_after(OpKind::Sync, seed % 7);
        work(sim, &mut clients, 2 * SECOND)?;
        DiskFault::FailedSync.expected().met_by(sim.fault(node)).unwrap_or_else(|what| panic!("{what}"));
        check_end(sim, &mut clients)
    });
}

/// After a failed fsync, the page cache may hold data that is not on disk but is marked clean. The restarted
/// node reads that data, and must write it again before relying on it. The test cuts the power soon after the
/// restart to check this.
#[test]
fn row_05_node_rewrites_unsynced_data_after_a_failed_fsync() {
    let only_cached = Cell::new(0);
    with_seeds(1050..1058, |seed, slot| {
        let sim = formed(tolerant(seed), slot)?;
        let mut clients = appenders(seed);
        work(sim, &mut clients, SECOND / 5)?;
        let node = chosen(sim, seed);
        sim.machine(node).disk.fail_after(OpKind::Sync, seed % 7);
        sim.run_until(2 * SECOND, |sim| {
            clients.iter_mut().for_each(|client| client.step(sim));
            sim.fault(node).is_some()
        })?;
        let disk = &sim.machine(node).disk;
        only_cached
            .set(only_cached.get() + usize::from(contents(disk) != contents(&disk.without_unsynced())));
        sim.start(node)?;
        let mut rng = Rng::stream(seed, 50);
        work(sim, &mut clients, rng.below(SECOND / 10))?;
        sim.crash(node, Crash::Power);
        check_end(sim, &mut clients)
    });
    assert!(only_cached.get() > 1, "the cache never lied");
}

/// A leader counts itself toward a majority only after its own fsync. While its disk hangs, the two followers
/// form a majority, so acknowledgements need not wait for the leader's disk. (The test ends before the leader
/// would transfer leadership because of its disk.)
#[test]
fn row_06_slow_leader_disk_does_not_delay_acknowledgements() {
    with_seeds(1060..1063, |seed, slot| {
        let mut settings = Settings::new(seed, 3);
        // A hanging disk cannot prepare a spare segment, so use segments large enough that the test needs no
        // spare.
        settings.node.segment_bytes = 1 << 20;
        settings.node.snapshot_log_bytes = None;
        let sim = formed(settings, slot)?;
        let mut clients = appenders(seed);
        work(sim, &mut clients, SECOND / 5)?;
        let leader = sim.settle(10 * SECOND)?.expect("a leader");
        let before = total(&clients);
        work(sim, &mut clients, SECOND / 2)?;
        let usual = total(&clients) - before;
        hang(sim, leader, 3000);
        let before = total(&clients);
        work(sim, &mut clients, SECOND / 2)?;
        let hanging = total(&clients) - before;
        assert!(hanging * 2 > usual, "{hanging} writes instead of {usual} while the leader's disk hangs");
        sim.machine(leader).disk.set_weather(DiskWeather::CALM);
        check_end(sim, &mut clients)
    });
}

/// With two slow disks out of three, a write must not be acknowledged until one of the slow disks has fsynced
/// it.
#[test]
fn row_06_write_waits_when_a_majority_of_disks_is_slow() {
    with_seeds(1065..1068, |seed, slot| {
        let sim = formed(Settings::new(seed, 3), slot)?;
        let leader = sim.settle(10 * SECOND)?.expect("a leader");
        sim.run_for(SECOND)?;
        let slow: Vec<_> = sim.nodes().into_iter().filter(|&node| node != chosen(sim, seed)).collect();
        slow.iter().for_each(|&node| hang(sim, node, 500));
        let asked = sim.now();
        let request = sim.request(leader, Request::Write(write(&[b"SET", b"k", b"v"])));
        assert!(matches!(sim.answer(request)?, Answer::Outcome(Outcome::Reply(_))));
        let took = sim.now() - asked;
        assert!((50_000..2 * SECOND).contains(&took), "{took} us");
        Ok(())
    });
}

/// Makes every operation on the disk of `node` take `times` times as long as normal.
fn hang(sim: &mut Sim, node: NodeId, times: u32) {
    let disk = &mut sim.machine(node).disk;
    let mut weather = *disk.weather();
    weather.pace.percent = 100 * times;
    disk.set_weather(weather);
}

/// While all disks are full, the cluster acknowledges no writes and loses none. Writes resume when space is
/// freed.
#[test]
fn row_07_writes_stop_on_full_disks_and_resume_when_space_is_freed() {
    with_seeds(560..563, |seed, slot| full_disks(seed, slot, |_, _| true));
}

/// Recovery copies a torn tail to a file before truncating the log. If the disk has no space for the copy, the
/// node must halt without changing the log, and a later start must recover everything.
#[test]
fn row_07_startup_halts_if_there_is_no_space_to_save_a_torn_tail() {
    let halts = Cell::new(0);
    with_seeds(1070..1074, |seed, slot| {
        let sim = formed(tolerant(seed), slot)?;
        let mut clients = appenders(seed);
        for round in 0..12 {
            let node = chosen(sim, round);
            lose_power(sim, node, &mut clients)?;
            sim.machine(node).disk.fill_up(0);
            sim.start(node)?;
            work(sim, &mut clients, SECOND / 10)?;
            if let Some(fault) = sim.fault(node) {
                assert!(fault.exit_code() == 3 && fault.to_string().contains("no space left"), "{fault}");
                halts.set(halts.get() + 1);
            }
            sim.machine(node).disk.set_capacity(None);
            sim.start(node)?;
            work(sim, &mut clients, SECOND / 10)?;
        }
        check_end(sim, &mut clients)
    });
    assert!(halts.get() > 0, "no start had a tail to keep");
}

/// The leader has free space and sends entries, but the disks of both followers are full.
#[test]
fn row_07_follower_with_a_full_disk_acknowledges_no_entries() {
    with_seeds(575..578, |seed, slot| full_disks(seed, slot, |leader, node| node != leader));
}

fn full_disks(seed: u64, slot: &mut Option<Sim>, is_full: fn(NodeId, NodeId) -> bool) -> Checked<()> {
    let sim = formed(Settings::new(seed, 3), slot)?;
    let mut clients = appenders(seed);
    work(sim, &mut clients, SECOND / 5)?;
    let leader = sim.settle(10 * SECOND)?.expect("a leader");
    let full: Vec<_> = sim.nodes().into_iter().filter(|&node| is_full(leader, node)).collect();
    for &node in &full {
        sim.machine(node).disk.fill_up(0);
    }
    work(sim, &mut clients, 3 * SECOND)?;
    let done = total(&clients);
    work(sim, &mut clients, SECOND / 2)?;
    assert_eq!(total(&clients), done, "writes are acknowledged by a minority");
    for &node in &full {
        assert!(sim.fault(node).is_none(), "a full disk is no reason to halt: {:?}", sim.fault(node));
        assert!(sim.machine(node).disk.counts().full > 0, "it was never full");
        sim.machine(node).disk.set_capacity(None);
    }
    let reply = ask(sim, &read(&[b"GET", clients[0].key.as_bytes()]))?;
    clients[0].check(value(&reply));
    // Wait up to 6 s: requests that were in flight are answered by their 5 s deadline at the latest, and only
    // then do the clients send new writes.
    let end = sim.now() + 6 * SECOND;
    while total(&clients) == done {
        assert!(sim.now() < end, "writes do not resume");
        work(sim, &mut clients, SECOND / 10)?;
    }
    check_end(sim, &mut clients)
}

/// Fails each of the first four reads of startup in turn. The node must halt each time, and the next start must
/// find all data.
#[test]
fn row_08_read_error_at_startup_halts_the_node_and_loses_no_data() {
    with_seeds(1080..1083, |seed, slot| {
        let sim = formed(tolerant(seed), slot)?;
        let mut clients = appenders(seed);
        work(sim, &mut clients, SECOND / 2)?;
        let node = chosen(sim, seed);
        for skip in 0..4 {
            sim.crash(node, Crash::Process);
            sim.machine(node).disk.fail_after(OpKind::Read, skip);
            start_expecting(sim, node, &mut clients, &DiskFault::FailedRead.expected())?;
            sim.start(node)?;
            work(sim, &mut clients, SECOND / 5)?;
        }
        check_end(sim, &mut clients)
    });
}

/// A recycled segment file still holds records from its earlier use, after the end of the log. Recovery must
/// not mistake them for part of the log.
#[test]
fn row_09_recovery_ignores_stale_records_in_recycled_segments() {
    let leftovers = Cell::new(0);
    with_seeds(1090..1093, |seed, slot| {
        let sim = formed(tiny(Settings::new(seed, 3)), slot)?;
        let mut clients = appenders(seed);
        for round in 0..8 {
            work(sim, &mut clients, SECOND / 2)?;
            let node = chosen(sim, round);
            sim.crash(node, Crash::Power);
            leftovers.set(leftovers.get() + records_out_of_the_log(&sim.machine(node).disk));
            sim.start(node)?;
        }
        check_end(sim, &mut clients)
    });
    assert!(leftovers.get() > 20, "{} leftovers: segments are not recycled", leftovers.get());
}

/// Counts the blocks in segment files that start with a record's magic bytes but do not belong to the current
/// log.
fn records_out_of_the_log(disk: &Disk) -> usize {
    let survey = disk.survey().expect("a member's");
    let mut found = 0;
    for (file, bytes) in contents(disk) {
        if matches!(file, FileName::Segment(_)) {
            let begins = (0..bytes.len()).step_by(128).filter(|&at| bytes[at..].starts_with(b"QREC"));
            let known = |at: usize| survey.records.iter().any(|r| r.part.touches(file, at as u64, 4));
            found += begins.filter(|&at| !known(at)).count();
        }
    }
    found
}

/// A corrupt length in a record header must be detected before it is used. (The storage unit tests check that a
/// header with a valid checksum is also validated against the length of its file.)
#[test]
fn row_10_corrupt_length_in_a_record_header_is_detected() {
    // The offsets of the record header's two length fields: that of the switch to a new snapshot, and that of
    // the entries.
    for at in [80, 88] {
        with_seeds(1100..1102, |seed, slot| {
            let sim = formed(tolerant(seed), slot)?;
            let mut clients = appenders(seed);
            work(sim, &mut clients, SECOND / 2)?;
            let node = chosen(sim, seed);
            sim.crash(node, Crash::Process);
            let disk = &mut sim.machine(node).disk;
            let survey = disk.survey().expect("a member's");
            let record = survey.proven().nth((seed % 7) as usize).expect("proven records");
            for (byte, mask) in [(0, 0xff), (5, 0x55), (7, 0x7f)] {
                disk.rot(record.part.file, record.part.offset + at + byte, mask);
            }
            let says = [format!("log index {}", record.index)].into();
            start_expecting(sim, node, &mut clients, &Expectation::Refuses { exit_code: 2, says })
        });
    }
}

#[test]
fn row_11_node_refuses_to_start_after_the_disk_silently_drops_a_write() {
    with_seeds(1110..1113, |seed, slot| struck_while_down(seed, slot, tolerant(seed), DiskFault::StaleWrite));
    gone_astray(1115..1119, |disk, skip| disk.go_stale_after(skip));
}

#[test]
fn row_11_node_refuses_to_start_after_a_misdirected_write() {
    let fault = DiskFault::MisdirectedWrite;
    with_seeds(1120..1123, |seed, slot| struck_while_down(seed, slot, tiny(tolerant(seed)), fault));
    gone_astray(1125..1129, |disk, skip| disk.misdirect_after(skip));
}

/// Uses `trap` to make the disk of a running node lose or misdirect one write. The page cache hides the damage
/// until a later power failure, after which the node must refuse to start.
fn gone_astray(seeds: std::ops::Range<u64>, trap: fn(&mut Disk, u64)) {
    with_seeds(seeds, |seed, slot| {
        let mut settings = tolerant(seed);
        // Disable snapshots: log compaction would delete the damaged record before recovery could find it.
        settings.node.snapshot_log_bytes = None;
        let sim = formed(settings, slot)?;
        let mut clients = appenders(seed);
        let node = chosen(sim, seed);
        while sim.machine(node).disk.wounds().is_empty() {
            sim.start(node)?;
            sim.settle(10 * SECOND)?;
            trap(&mut sim.machine(node).disk, 20 + seed % 10);
            work(sim, &mut clients, SECOND / 2)?;
            assert_eq!(sim.fault(node), None, "the cache hides it");
            sim.crash(node, Crash::Power);
        }
        let before = contents(&sim.machine(node).disk);
        sim.start(node)?;
        outlive(sim, node, &mut clients)?;
        let disk = sim.machine(node).disk.clone();
        assert!(contents(&disk) == before, "a refusal changes the directory");
        disk.judge_start(sim.fault(node)).unwrap_or_else(|what| panic!("{what}"));
        nothing_is_lost(sim, &clients)
    });
}

/// The power fails while segment, spare and snapshot files are being created, renamed or removed. After the
/// crash each file must either exist with all its bytes, or not exist.
#[test]
fn row_12_node_recovers_when_a_crash_loses_directory_entries() {
    let lost = Cell::new(0);
    with_seeds(1130..1134, |seed, slot| {
        let sim = formed(tiny(Settings::new(seed, 3)), slot)?;
        let mut clients = appenders(seed);
        let mut rng = Rng::stream(seed, 50);
        for _ in 0..12 {
            work(sim, &mut clients, rng.below(SECOND / 5))?;
            let node = chosen(sim, rng.below(3));
            // Run until the node changes a directory entry, so that the crash comes in the middle of such a
            // change.
            let names = sim.machine(node).disk.counts().names;
            sim.run_until(SECOND / 2, |sim| {
                clients.iter_mut().for_each(|client| client.step(sim));
                sim.machine(node).disk.counts().names > names
            })?;
            sim.crash(node, Crash::Power);
            sim.start(node)?;
        }
        let counts = sim.nodes().into_iter().map(|node| sim.machine(node).disk.counts().lost_names);
        lost.set(lost.get() + counts.collect::<Vec<_>>().iter().sum::<u64>());
        check_end(sim, &mut clients)
    });
    assert!(lost.get() > 3, "only {} names were lost", lost.get());
}

/// The power fails after a snapshot file has been renamed into place, but before the log records the switch to
/// that snapshot.
#[test]
fn row_13_node_starts_despite_an_orphaned_snapshot_file() {
    with_seeds(1140..1144, |seed, slot| {
        let sim = formed(tiny(Settings::new(seed, 3)), slot)?;
        let mut clients = appenders(seed);
        let node = chosen(sim, seed);
        for _ in 0..4 {
            let renamed = sim.run_until(5 * SECOND, |sim| {
                clients.iter_mut().for_each(|client| client.step(sim));
                unnamed_snapshot(&sim.machine(node).disk)
            })?;
            assert!(renamed, "no snapshot was saved");
            sim.crash(node, Crash::Power);
            sim.start(node)?;
            work(sim, &mut clients, SECOND / 5)?;
            assert_eq!(sim.fault(node), None);
        }
        check_end(sim, &mut clients)
    });
}

/// Returns whether the newest snapshot file on `disk` is not yet referenced by the log.
fn unnamed_snapshot(disk: &Disk) -> bool {
    let snapshots = disk.list().into_iter().filter(|f| matches!(f.0, FileName::Snapshot { .. })).map(|f| f.0);
    let newest = snapshots.max();
    newest.is_some() && newest != disk.survey().and_then(|survey| survey.snapshot).map(|part| part.file)
}

#[test]
fn row_13_node_refuses_to_start_with_a_missing_log_segment() {
    with_seeds(1145..1148, |seed, slot| {
        let mut settings = tiny(tolerant(seed));
        settings.node.snapshot_log_bytes = None;
        let sim = formed(settings, slot)?;
        let mut clients = appenders(seed);
        work(sim, &mut clients, SECOND)?;
        let node = chosen(sim, seed);
        sim.crash(node, Crash::Process);
        let disk = &mut sim.machine(node).disk;
        let segments: Vec<_> = disk.list().into_iter().map(|f| f.0).collect();
        let segments: Vec<_> = segments.into_iter().filter(|f| matches!(f, FileName::Segment(_))).collect();
        assert!(segments.len() > 3, "{segments:?}");
        let file = segments[1 + (seed % 2) as usize];
        for op in [DiskOp::Remove { file }, DiskOp::SyncDirectory] {
            disk.perform(&op, &mut Rng::new(0)).expect("a disk in order");
        }
        let says = ["this disk lost synced data".into()].into();
        start_expecting(sim, node, &mut clients, &Expectation::Refuses { exit_code: 2, says })
    });
}

/// Recovery verifies the snapshot before it writes anything, so a refusal to start changes nothing on disk, not
/// even the boot counter.
#[test]
fn row_14_node_refuses_to_start_with_a_corrupt_snapshot() {
    let fault = DiskFault::RottenSnapshot;
    with_seeds(1150..1154, |seed, slot| struck_while_down(seed, slot, tiny(tolerant(seed)), fault));
}

#[test]
fn row_14_node_refuses_to_start_with_a_truncated_snapshot() {
    with_seeds(1155..1158, |seed, slot| {
        let sim = formed(tiny(tolerant(seed)), slot)?;
        let mut clients = appenders(seed);
        work(sim, &mut clients, SECOND)?;
        let node = chosen(sim, seed);
        sim.crash(node, Crash::Process);
        let disk = &mut sim.machine(node).disk;
        let file = disk.survey().and_then(|survey| survey.snapshot).expect("a snapshot").file;
        let mut bytes = disk.read(file).expect("is there").to_vec();
        bytes.truncate(bytes.len() - 1 - (seed % 200) as usize);
        replace(disk, file, bytes);
        let says = [file.to_string(), "bytes and should have".into()].into();
        start_expecting(sim, node, &mut clients, &Expectation::Refuses { exit_code: 2, says })
    });
}

/// The leader's snapshot file is corrupted while the leader runs. The follower that receives the snapshot must
/// reject it, and the leader must then save and send a new snapshot.
#[test]
fn row_14_follower_rejects_a_corrupt_snapshot_and_the_leader_replaces_it() {
    with_seeds(1160..1163, |seed, slot| {
        let sim = formed(tiny(tolerant(seed)), slot)?;
        let mut clients = appenders(seed);
        let leader = sim.settle(10 * SECOND)?.expect("a leader");
        let late = sim.nodes().into_iter().find(|&node| node != leader).expect("three nodes");
        sim.crash(late, Crash::Power);
        work(sim, &mut clients, SECOND)?;
        // Let any snapshot in progress finish first. Otherwise the leader would send that intact snapshot
        // instead of the corrupted file.
        sim.run_for(SECOND / 2)?;
        let disk = &mut sim.machine(leader).disk;
        let snapshot = disk.survey().and_then(|survey| survey.snapshot).expect("a snapshot");
        disk.rot(snapshot.file, snapshot.len / 2, 4);
        sim.start(late)?;
        // No client writes during this time, so log growth cannot be what triggers the new snapshot.
        sim.run_for(3 * SECOND)?;
        let installed = sim.status(late).map_or(0, |status| status.counters.snapshots_installed);
        assert_eq!((installed, sim.fault(late)), (1, None));
        let says = |sim: &mut Sim, node, text| sim.machine(node).notes.iter().any(|note| note.contains(text));
        assert!(
            says(sim, late, "could not use a snapshot")
                && says(sim, leader, "a snapshot from memory replaces it")
        );
        check_end(sim, &mut clients)
    });
}

/// A command that is retried after all nodes have restarted from a snapshot must not run again, and must get
/// its original reply.
#[test]
fn row_15_sessions_and_their_cached_replies_are_restored_from_a_snapshot() {
    with_seeds(1170..1173, |seed, slot| {
        let sim = formed(tiny(Settings::new(seed, 3)), slot)?;
        let nonce = Bytes::from_static(b"once");
        let leader = sim.settle(10 * SECOND)?.expect("a leader");
        let opened = sim.request(leader, Request::OpenSession { nonce });
        let Answer::Outcome(Outcome::SessionOpened(session)) = sim.answer(opened)? else {
            panic!("no session")
        };
        let append = |n: &[u8]| write(&[b"APPEND", b"journal", n]);
        for seq in 1..=3 {
            ask(sim, &Request::Once { session, seq, ack: 2, command: append(b"x") })?;
        }
        let mut clients = appenders(seed);
        work(sim, &mut clients, 2 * SECOND)?;
        for node in sim.nodes() {
            sim.crash(node, Crash::Power);
        }
        sim.start_all()?;
        assert!(sim.settle(20 * SECOND)?.is_some());
        for node in sim.nodes() {
            let raft = sim.status(node).and_then(|status| status.raft).expect("a member");
            assert!(
                raft.snapshot.is_some_and(|snapshot| snapshot.last.index > 10),
                "{node:?} has no snapshot"
            );
        }
        let again = ask(sim, &Request::Once { session, seq: 3, ack: 2, command: append(b"y") })?;
        assert_eq!(again, ":3\r\n", "the reply of the first time");
        assert_eq!(value(&ask(sim, &read(&[b"GET", b"journal"]))?), b"xxx");
        let next = ask(sim, &Request::Once { session, seq: 4, ack: 2, command: append(b"z") })?;
        assert_eq!(next, ":4\r\n", "and the session goes on");
        check_end(sim, &mut clients)
    });
}

#[test]
fn row_16_node_survives_corruption_of_one_copy_of_its_vote() {
    let fault = DiskFault::RottenVoteCopy;
    with_seeds(1180..1183, |seed, slot| struck_while_down(seed, slot, tolerant(seed), fault));
}

#[test]
fn row_16_node_with_a_lost_vote_file_refuses_to_start_instead_of_using_term_0() {
    let fault = DiskFault::RottenVote;
    with_seeds(1185..1188, |seed, slot| struck_while_down(seed, slot, tolerant(seed), fault));
    with_seeds(1190..1192, |seed, slot| {
        let sim = formed(tolerant(seed), slot)?;
        let mut clients = appenders(seed);
        work(sim, &mut clients, SECOND / 5)?;
        let node = chosen(sim, seed);
        sim.crash(node, Crash::Process);
        let disk = &mut sim.machine(node).disk;
        for op in [DiskOp::Remove { file: FileName::Vote }, DiskOp::SyncDirectory] {
            disk.perform(&op, &mut Rng::new(0)).expect("a disk in order");
        }
        let says = ["vote is missing or unreadable".into()].into();
        start_expecting(sim, node, &mut clients, &Expectation::Refuses { exit_code: 2, says })
    });
}

// Case 17, a second process on the same directory, cannot be simulated, because a simulated directory has no
// lock. See the `row_17_*` tests in driver/files/src/directory_lock.rs and driver/tests/cluster/faults.rs.

#[test]
fn row_18_node_refuses_the_directory_of_another_node_and_names_both_ids() {
    with_seeds(1200..1203, |seed, slot| {
        let sim = formed(tolerant(seed), slot)?;
        let mut clients = appenders(seed);
        work(sim, &mut clients, SECOND / 5)?;
        let (node, other) = (chosen(sim, seed), chosen(sim, seed + 1));
        let image = sim.machine(other).disk.clone();
        sim.roll_back(node, image);
        let says = [format!("belongs to node {other}, and this is node {node}")].into();
        start_expecting(sim, node, &mut clients, &Expectation::Refuses { exit_code: 2, says })
    });
}

#[test]
fn row_18_node_with_a_directory_from_another_cluster_is_refused() {
    with_seeds(1205..1208, |seed, slot| {
        let mut other = None;
        let image = {
            let other = formed(Settings::new(seed + 1000, 3), &mut other)?;
            let node = chosen(other, seed);
            other.crash(node, Crash::Process);
            other.machine(node).disk.clone()
        };
        // Disable the simulator's invariant checks, which would mistake the other cluster's log for that of a
        // member.
        let sim = formed(Settings { watched: false, ..tolerant(seed) }, slot)?;
        let mut clients = appenders(seed);
        work(sim, &mut clients, SECOND / 5)?;
        let node = chosen(sim, seed);
        sim.roll_back(node, image);
        sim.start(node)?;
        // The node first waits 2.5 s for a call of its own cluster, which may only have moved.
        work(sim, &mut clients, 5 * SECOND)?;
        outlive(sim, node, &mut clients)?;
        let expected = Expectation::Refuses { exit_code: 4, says: ["cluster".into()].into() };
        expected.met_by(sim.fault(node)).unwrap_or_else(|what| panic!("{what}"));
        nothing_is_lost(sim, &clients)
    });
}

#[test]
fn row_18_node_starts_only_if_one_copy_of_its_identity_is_intact() {
    for fault in [DiskFault::RottenIdentityCopy, DiskFault::RottenIdentity] {
        with_seeds(1210..1213, |seed, slot| struck_while_down(seed, slot, tolerant(seed), fault));
    }
}

/// A node that restarts with an empty disk under its old id must not vote or count toward a majority. The
/// cluster refuses the node with a message that gives the cause.
#[test]
fn row_19_node_with_a_wiped_disk_cannot_rejoin_or_vote() {
    with_seeds(500..503, |seed, slot| {
        let sim = formed(tolerant(seed), slot)?;
        let mut clients = appenders(seed);
        work(sim, &mut clients, SECOND / 5)?;
        let wiped = sim.nodes()[(seed % 3) as usize];
        sim.wipe(wiped);
        sim.start(wiped)?;
        work(sim, &mut clients, 3 * SECOND)?;
        let running = sim.status(wiped).is_some_and(|status| status.phase == Phase::Running);
        assert!(!running, "a disk that forgot takes part");
        DiskFault::Wiped.expected().met_by(sim.fault(wiped)).unwrap_or_else(|what| panic!("{what}"));
        // Crash a second node. The wiped node must not help the remaining node to form a majority.
        let other = sim.nodes().into_iter().find(|&node| node != wiped).expect("three nodes");
        sim.crash(other, Crash::Process);
        sim.start(wiped)?;
        sim.run_for(3 * SECOND)?;
        assert_eq!(sim.leader().filter(|&leader| leader == wiped), None);
        sim.start(other)?;
        assert!(sim.settle(20 * SECOND)?.is_some());
        nothing_is_lost(sim, &clients)
    });
}

/// A node whose disk was rolled back is refused if its peers remember a later state. The leader remembers what
/// each follower acknowledged, and every node remembers how often each other node has started.
#[test]
fn row_19_node_with_a_rolled_back_disk_is_refused_by_its_peers() {
    with_seeds(520..526, |seed, slot| {
        let sim = formed(tolerant(seed), slot)?;
        let mut clients = appenders(seed);
        work(sim, &mut clients, SECOND / 5)?;
        let leader = sim.settle(10 * SECOND)?.expect("a leader");
        let by_boots = seed % 2 == 0;
        let node = sim.nodes().into_iter().find(|&node| (node == leader) == by_boots).expect("three nodes");
        sim.crash(node, Crash::Process);
        let image: Disk = sim.machine(node).disk.clone();
        for _ in 0..if by_boots { 2 } else { 1 } {
            sim.start(node)?;
            work(sim, &mut clients, SECOND)?;
            sim.crash(node, Crash::Process);
        }
        sim.roll_back(node, image);
        sim.start(node)?;
        work(sim, &mut clients, 2 * SECOND)?;
        DiskFault::RolledBack.expected().met_by(sim.fault(node)).unwrap_or_else(|what| panic!("{what}"));
        Ok(())
    });
}

/// A single-node cluster must acknowledge a write only after its own fsync, and every acknowledged write must
/// survive a power failure.
#[test]
fn row_20_single_node_acknowledges_a_write_only_after_fsync() {
    with_seeds(1220..1226, |seed, slot| {
        let sim = formed(Settings::new(seed, 1), slot)?;
        let node = NodeId(1);
        let mut clients = appenders(seed);
        let mut rng = Rng::stream(seed, 50);
        for _ in 0..6 {
            work(sim, &mut clients, rng.below(SECOND / 5))?;
            sim.crash(node, Crash::Power);
            sim.start(node)?;
            assert!(sim.settle(10 * SECOND)?.is_some());
        }
        hang(sim, node, 1000);
        sim.run_for(SECOND)?;
        let syncs = sim.machine(node).disk.counts().syncs;
        let request = sim.request(node, Request::Write(write(&[b"SET", b"k", b"v"])));
        let mut answered = None;
        let acknowledged = sim.run_until(5 * SECOND, |sim| {
            answered = answered.take().or_else(|| sim.take_answer(request));
            answered.is_some()
        })?;
        assert!(acknowledged && sim.machine(node).disk.counts().syncs > syncs, "{answered:?}");
        sim.machine(node).disk.set_weather(DiskWeather::CALM);
        check_end(sim, &mut clients)
    });
}

/// A deliberately nondeterministic state machine. Its state comes from a counter that all replicas share, so
/// the replicas diverge.
struct Fickle(u64);

thread_local! {
    static APPLIED: Cell<u64> = const { Cell::new(0) };
}

impl StateMachine for Fickle {
    type View = Picture;
    type Restorer = Picture;

    fn empty(_: u128) -> Self {
        Self(0)
    }

    fn apply(&mut self, _: Context, _: &[u8], _: &mut Vec<u8>) {
        APPLIED.set(APPLIED.get() + 1);
        self.0 = APPLIED.get();
    }

    fn query(&self, _: Context, _: &[u8], _: &mut Vec<u8>) {}

    fn view(&self) -> Picture {
        Picture
    }

    fn restorer() -> Picture {
        Picture
    }

    fn digest(&self) -> u128 {
        self.0.into()
    }
}

/// A stub snapshot view and restorer for `Fickle`. The test never takes a snapshot.
struct Picture;

impl View for Picture {
    fn read(&mut self, _: usize, _: &mut Vec<u8>) -> bool {
        false
    }
}

impl Restorer for Picture {
    type State = Fickle;

    fn push(&mut self, _: &[u8]) -> Result<(), RestoreError> {
        Ok(())
    }

    fn finish(self) -> Result<Fickle, RestoreError> {
        Err(RestoreError::Length)
    }
}

/// The simulator compares the replicas' states immediately, before the nodes compare their own digests. A
/// `row_21_*` test in src/core/node/tests shows how a node halts when its state differs from the majority's.
#[test]
fn row_21_simulator_detects_diverging_state_machines() {
    for seed in 1230..1233 {
        let mut sim: Cluster<Fickle> = Cluster::new(Settings::new(seed, 3));
        sim.start_all().expect("no promise is broken");
        let leader = sim.settle(10 * SECOND).expect("no promise is broken").expect("a leader");
        let request = sim.request(leader, Request::Write(Bytes::from_static(b"anything")));
        let violation = sim.answer(request).and_then(|_| sim.run_for(SECOND)).expect_err("states differ");
        assert_eq!(violation.checker(), "state digest", "{violation}");
    }
}

/// A file in a newer format version must be reported as such, and not as corrupt.
#[test]
fn row_22_node_refuses_a_file_of_unknown_version_and_names_the_file() {
    for file in [FileName::Identity, FileName::Vote] {
        with_seeds(1240..1242, |seed, slot| {
            let sim = formed(tolerant(seed), slot)?;
            let mut clients = appenders(seed);
            work(sim, &mut clients, SECOND / 5)?;
            let node = chosen(sim, seed);
            sim.crash(node, Crash::Process);
            let disk = &mut sim.machine(node).disk;
            let mut bytes = disk.read(file).expect("is there").to_vec();
            raise_version(file, &mut bytes).expect("a block");
            replace(disk, file, bytes);
            let says = [format!("{file} has version 9")].into();
            start_expecting(sim, node, &mut clients, &Expectation::Refuses { exit_code: 2, says })
        });
    }
}

/// Injects random faults into one disk out of three. The node may halt, restart, or refuse to start with a
/// message about what was lost. Its reaction must fit the actual damage, and the other nodes must keep serving.
#[test]
fn random_faults_on_one_disk_are_handled_as_documented() {
    let (halts, refusals) = (Cell::new(0), Cell::new(0));
    with_seeds(1300..1312, |seed, slot| {
        let sim = formed(tolerant(seed), slot)?;
        let mut clients = appenders(seed);
        let mut rng = Rng::stream(seed, 50);
        let node = chosen(sim, seed);
        for _ in 0..15 {
            sim.machine(node).disk.set_weather(DiskWeather::WILD.draw(&mut rng));
            work(sim, &mut clients, rng.below(SECOND / 2))?;
            if matches!(sim.fault(node), Some(Fault::Disk(_))) {
                halts.set(halts.get() + 1);
            }
            sim.crash(node, Crash::Power);
            sim.machine(node).disk.set_weather(DiskWeather::CALM);
            sim.start(node)?;
            outlive(sim, node, &mut clients)?;
            let fault = sim.fault(node).cloned();
            sim.machine(node).disk.judge_start(fault.as_ref()).unwrap_or_else(|what| panic!("{what}"));
            if fault.is_some() {
                refusals.set(refusals.get() + 1);
                return nothing_is_lost(sim, &clients);
            }
        }
        check_end(sim, &mut clients)
    });
    assert!(halts.get() > 0 && refusals.get() > 0, "{} halts, {} refusals", halts.get(), refusals.get());
}
