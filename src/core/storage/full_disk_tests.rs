//! Tests of fsyncs that fail because the disk is full. After such a failure the written data may be lost,
//! although the next fsync succeeds (see fsync(2)). Every job must therefore report the failure, and a retry
//! must write all the data again.

use super::testing::MemoryDisk;
use super::tests::{form, formed, identity, load, recover, reopen, run_of, save_job};
use super::*;
use crate::raft::LogId;

/// Runs `done` on copies of `disk`, failing the first fsync in the first run, the second fsync in the second
/// run, and so on. `done` returns whether its operation reported success, which must be the case only if no
/// fsync failed.
fn with_each_sync_failing(disk: &MemoryDisk, mut done: impl FnMut(&mut MemoryDisk) -> bool) {
    for number in 0.. {
        let mut disk = disk.clone();
        disk.full_in_sync = Some(number);
        let done = done(&mut disk);
        assert_eq!(done, disk.full_in_sync.is_some(), "sync {number}");
        if done {
            assert!(number > 0, "it syncs something");
            return;
        }
    }
}

fn is_whole(disk: &mut MemoryDisk, file: FileName) -> bool {
    let before = disk.bytes(file);
    let mut after = disk.clone();
    after.lose_unsynced();
    !before.is_empty() && after.bytes(file) == before
}

#[test]
fn row_07_snapshot_is_removed_after_a_failed_fsync_and_can_be_saved_again() {
    let last = LogId::new(1, 9);
    with_each_sync_failing(&formed().0, |disk| {
        let outcome = disk.finish(save_job(last, 600_000)).take();
        if let Err(error) = &outcome {
            assert_eq!(*error, DiskError::NotSynced(FileName::Temporary(last.index | 1 << 63)));
            assert!(!disk.names().any(snapshot_save::is_snapshot), "nothing of it is left");
            disk.finish(save_job(last, 600_000)).take().unwrap();
        }
        assert!(is_whole(disk, FileName::snapshot(last)));
        outcome.is_ok()
    });
}

#[test]
fn row_07_received_snapshot_is_not_installed_after_a_failed_fsync() {
    let (mut disk, _) = formed();
    let snapshot = disk.finish(save_job(LogId::new(1, 9), 10_000)).take().unwrap();
    let last = snapshot.id.last;
    let (own, incoming) =
        (FileName::snapshot(last), FileName::Incoming { index: last.index, term: last.term });
    let bytes = disk.bytes(own);
    disk.perform(DiskOp::Remove { file: own }).unwrap();
    disk.finish(WriteChunk::new(snapshot.id, 0, bytes.into())).take().unwrap();
    with_each_sync_failing(&disk, |disk| match load(disk, &snapshot, incoming) {
        Ok(_) => is_whole(disk, own),
        Err(error) => {
            assert_eq!(error, LoadError::Disk(DiskError::NotSynced(incoming)));
            assert!(!disk.names().any(|file| file == incoming || file == own), "it is received again");
            false
        }
    });
}

#[test]
fn row_07_spare_segment_is_discarded_after_a_failed_fsync() {
    let (disk, mut log) = formed();
    with_each_sync_failing(&disk, |disk| {
        let spares = log.segments().1;
        let upkeep = log.upkeep().expect("a second spare is due");
        let error = log.upkeep_done(disk.finish(upkeep));
        assert_eq!(log.is_starved(), error.is_some());
        assert_eq!(log.segments().1, spares + usize::from(error.is_none()));
        assert!(!disk.names().any(|file| matches!(file, FileName::Temporary(_))), "no remains");
        error.is_none()
    });
}

#[test]
fn directory_initialization_can_be_completed_after_a_failed_fsync() {
    let mut empty = MemoryDisk::default();
    recover(&mut empty).unwrap();
    with_each_sync_failing(&empty, |disk| {
        let Ok(Opened::Unformed(identity)) = recover(disk) else { return false };
        let recovered = crate::raft::Recovered::formed(identity.disk, &Default::default());
        let done =
            disk.finish(Formation::new(super::tests::settings(), identity, 1, &recovered)).take().is_ok();
        if !done {
            // Simulate a process restart. The next process also sees data that is only in the page cache.
            let mut next = disk.clone();
            match recover(&mut next) {
                Ok(Opened::Formed { repair_log, .. }) => drop(next.finish(repair_log).take().unwrap()),
                Ok(Opened::Unformed(_)) => drop(form(&mut next)),
                Err(error) => panic!("{error}"),
            }
            next.lose_unsynced();
            assert_eq!(reopen(&mut next).recovered.entries.len(), 1);
        }
        done
    });
}

#[test]
fn row_05_repair_rewrites_the_data_that_a_failed_fsync_has_lost() {
    let (mut disk, mut log) = formed();
    log.write(&mut disk, run_of(1, 2..=9, 100));
    with_each_sync_failing(&disk, |disk| {
        let Ok(Opened::Formed { repair_log, .. }) = recover(disk) else { panic!("it was sound") };
        let done = disk.finish(repair_log).take().is_ok();
        let mut next = disk.clone();
        next.full_in_sync = None;
        reopen(&mut next);
        next.lose_unsynced();
        assert_eq!(reopen(&mut next).recovered.entries.len(), 9);
        done
    });
}

#[test]
fn full_disk_during_fsync_is_reported_as_a_failed_sync() {
    let file = FileName::Vote;
    assert_eq!(DiskError::NoSpace(file).of_sync(), DiskError::NotSynced(file));
    assert_eq!(DiskError::Io(None, 5).of_sync(), DiskError::Io(None, 5));
    assert!(DiskError::NotSynced(file).is_full() && !DiskError::NotFound(file).is_full());
    assert_eq!(identity().cluster, Some(super::tests::CLUSTER));
}
