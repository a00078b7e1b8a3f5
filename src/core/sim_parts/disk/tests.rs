//! Tests of the operations of the simulated disk, and of what it loses in a crash.

use std::collections::VecDeque;

use smallvec::smallvec;

use super::*;

const FILE: FileName = FileName::Vote;
const TEMPORARY: FileName = FileName::Temporary(1);

fn write(file: FileName, offset: u64, data: &'static [u8]) -> DiskOp {
    DiskOp::WriteAt { file, offset, data: smallvec![Bytes::from_static(data)] }
}

/// Performs `ops` in order, and panics if any operation fails.
fn perform(disk: &mut Disk, ops: &[DiskOp]) {
    for op in ops {
        disk.perform(op, &mut Rng::new(0)).expect("performs");
    }
}

/// Returns the operations that replace a file atomically: create a temporary file, write, fsync, rename, and
/// fsync the directory (case 12 in `storage/mod.rs`).
fn replacement(data: &'static [u8]) -> [DiskOp; 5] {
    [
        DiskOp::Create { file: TEMPORARY },
        write(TEMPORARY, 0, data),
        DiskOp::Sync { file: TEMPORARY },
        DiskOp::Rename { from: TEMPORARY, to: FILE },
        DiskOp::SyncDirectory,
    ]
}

#[test]
fn read_returns_fewer_bytes_only_at_the_end_of_the_file() {
    let mut disk = Disk::with_files([(FILE, b"hello".to_vec())]);
    let mut read = |offset, len| disk.perform(&DiskOp::ReadAt { file: FILE, offset, len }, &mut Rng::new(0));
    assert_eq!(read(1, 3), Ok(DiskReply::Bytes(Bytes::from_static(b"ell"))));
    assert_eq!(read(3, 9), Ok(DiskReply::Bytes(Bytes::from_static(b"lo"))));
    assert_eq!(read(u64::MAX, u64::MAX), Ok(DiskReply::Bytes(Bytes::new())));
    let missing = disk.perform(&DiskOp::ReadAt { file: TEMPORARY, offset: 0, len: 1 }, &mut Rng::new(0));
    assert_eq!(missing, Err(DiskError::NotFound(TEMPORARY)));
}

#[test]
fn row_12_crash_during_file_replacement_leaves_the_old_or_the_new_contents() {
    let ops = replacement(b"new");
    for seed in 0..300 {
        let mut rng = Rng::new(seed);
        let mut disk = Disk::new();
        perform(&mut disk, &replacement(b"old"));
        let done = rng.below(ops.len() as u64 + 1) as usize;
        perform(&mut disk, &ops[..done]);
        if let Some(op) = ops.get(done) {
            disk.interrupt(op, &mut rng);
        }
        disk.crash(&mut rng);
        let found = disk.read(FILE).expect("never missing");
        let expected: &[&[u8]] = if done == ops.len() { &[b"new"] } else { &[b"old", b"new"] };
        assert!(expected.contains(&found), "seed {seed}: {found:?} after {done} operations");
    }
}

#[test]
fn rename_without_prior_fsync_can_lose_the_contents_in_a_crash() {
    let ops = replacement(b"new");
    let careless = [ops[0].clone(), ops[1].clone(), ops[3].clone(), ops[4].clone()];
    let torn = |seed| {
        let mut disk = Disk::new();
        perform(&mut disk, &careless);
        disk.crash(&mut Rng::new(seed));
        disk.read(FILE) != Some(b"new")
    };
    assert!((0..20).any(torn), "the disk forgives what a real one does not");
}

#[test]
fn process_crash_keeps_completed_unsynced_writes() {
    let mut disk = Disk::new();
    perform(&mut disk, &replacement(b"old")[..2]);
    disk.interrupt(&write(TEMPORARY, 3, b"more"), &mut Rng::new(3));
    let found = disk.read(TEMPORARY).expect("is there");
    assert!(found.starts_with(b"old") && b"oldmore".starts_with(found));
}

#[test]
fn write_to_a_full_disk_stores_what_fits_and_returns_no_space() {
    let mut disk = Disk::with_files([(FILE, b"0123456789".to_vec())]);
    perform(&mut disk, &[DiskOp::Create { file: TEMPORARY }]);
    disk.set_capacity(Some(12));
    let full = disk.perform(&write(TEMPORARY, 0, b"abcd"), &mut Rng::new(0));
    assert_eq!(full, Err(DiskError::NoSpace(TEMPORARY)));
    assert_eq!(disk.read(TEMPORARY), Some(&b"ab"[..]));
    perform(&mut disk, &[write(FILE, 0, b"overwrites")]);
    perform(&mut disk, &[DiskOp::Remove { file: FILE }, write(TEMPORARY, 2, b"cd")]);
    assert_eq!(disk.read(TEMPORARY), Some(&b"abcd"[..]));
}

#[test]
fn injected_disk_error_hits_only_the_scheduled_operation() {
    let mut disk = Disk::with_files([(FILE, b"x".to_vec())]);
    disk.fail_after(OpKind::Read, 1);
    let results: Vec<bool> = (0..3).map(|_| disk.perform(&DiskOp::List, &mut Rng::new(0)).is_ok()).collect();
    assert_eq!(results, [true, false, true]);
}

#[test]
fn row_04_retrying_a_failed_fsync_does_not_make_the_data_durable() {
    let lost = |seed| {
        let mut rng = Rng::new(seed);
        let mut disk = Disk::with_files([(FILE, Vec::new())]);
        perform(&mut disk, &[write(FILE, 0, b"bytes")]);
        disk.fail_after(OpKind::Sync, 0);
        let failed = disk.perform(&DiskOp::Sync { file: FILE }, &mut rng);
        assert_eq!(failed, Err(DiskError::Io(Some(FILE), EIO)));
        assert_eq!(disk.perform(&DiskOp::Sync { file: FILE }, &mut rng), Ok(DiskReply::Done));
        disk.crash(&mut rng);
        disk.read(FILE) != Some(b"bytes")
    };
    assert!((0..20).any(lost));
}

#[test]
fn row_07_failed_fsync_on_a_full_disk_can_lose_written_data() {
    let lost = |again: bool, seed| {
        let mut rng = Rng::new(seed);
        let mut disk = Disk::new();
        perform(&mut disk, &[DiskOp::Create { file: TEMPORARY }, write(TEMPORARY, 0, b"bytes")]);
        disk.lose_in_sync_after(0);
        let sync = DiskOp::Sync { file: TEMPORARY };
        assert_eq!(disk.perform(&sync, &mut rng), Err(DiskError::NotSynced(TEMPORARY)));
        if again {
            perform(&mut disk, &[DiskOp::Create { file: TEMPORARY }, write(TEMPORARY, 0, b"bytes")]);
        }
        perform(&mut disk, &[sync, DiskOp::SyncDirectory]);
        assert_eq!(disk.read(TEMPORARY), Some(&b"bytes"[..]), "it can be read");
        disk.crash(&mut rng);
        disk.read(TEMPORARY) != Some(b"bytes")
    };
    assert!((0..20).any(|seed| lost(false, seed)) && !(0..20).any(|seed| lost(true, seed)));
}

#[test]
fn write_with_a_huge_offset_or_length_fails() {
    let mut disk = Disk::with_files([(FILE, Vec::new())]);
    let far = DiskOp::WriteAt { file: FILE, offset: u64::MAX, data: smallvec![Bytes::from_static(b"x")] };
    assert!(disk.perform(&far, &mut Rng::new(0)).is_err());
    let long = DiskOp::Zero { file: FILE, offset: 1, len: u64::MAX };
    assert!(disk.perform(&long, &mut Rng::new(0)).is_err());
    assert_eq!(disk.read(FILE), Some(&b""[..]));
}

#[test]
fn crash_with_the_same_seed_leaves_the_same_files() {
    let after = |seed| {
        let mut disk = Disk::new();
        perform(&mut disk, &replacement(b"bytes that may be torn")[..4]);
        disk.crash(&mut Rng::new(seed));
        disk.list()
    };
    assert!((0..20).all(|seed| after(seed) == after(seed)));
}

#[test]
fn contents_of_removed_files_are_freed_after_directory_fsync() {
    let mut disk = Disk::new();
    perform(&mut disk, &replacement(b"one"));
    perform(&mut disk, &replacement(b"two"));
    perform(&mut disk, &[DiskOp::Remove { file: FILE }, DiskOp::SyncDirectory]);
    assert!(disk.files.is_empty());
}

/// A disk job that performs the queued operations and records their results.
struct Does(VecDeque<DiskOp>, Vec<DiskResult>);

impl DiskJob for Does {
    fn next(&mut self, last: Option<DiskResult>) -> Option<DiskOp> {
        self.1.extend(last);
        self.0.pop_front()
    }
}

#[test]
fn durable_view_of_a_simulated_disk_excludes_unsynced_data() {
    let mut disk = Disk::with_files([(FileName::Vote, b"synced".to_vec())]);
    let mut rng = Rng::new(1);
    let read = |file| DiskOp::ReadAt { file, offset: 1, len: 100 };
    let (new, list) = (FileName::Segment(1), DiskOp::List);
    for op in [write(FileName::Vote, 2, b"changed"), DiskOp::Create { file: new }, write(new, 2, b"lost")] {
        disk.perform(&op, &mut rng).expect("a sound disk");
    }
    let ops = [
        list.clone(),
        read(FileName::Vote),
        read(new),
        write(FileName::Vote, 2, b"own"),
        read(FileName::Vote),
        list,
    ];
    let (mut ours, mut theirs) = (Does(ops.into(), Vec::new()), Does(VecDeque::new(), Vec::new()));
    theirs.0.clone_from(&ours.0);
    disk.run_on_durable(&mut ours);
    disk.without_unsynced().run(&mut theirs, &mut rng);
    assert_eq!((ours.1.len(), &ours.1), (6, &theirs.1));
    assert_eq!(ours.1[1], Ok(DiskReply::Bytes(Bytes::from_static(b"ynced"))));
    assert_eq!(disk.read(FileName::Vote), Some(&b"sychanged"[..]), "the disk itself is as it was");
}
