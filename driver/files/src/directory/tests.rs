//! Tests of [`Files`] on real directories.

use super::*;
use tempfile::TempDir;

const FILE: FileName = FileName::Segment(1);

fn disk() -> (TempDir, Files) {
    let dir = tempfile::tempdir().unwrap();
    let disk = Files::open(dir.path()).unwrap();
    (dir, disk)
}

fn write(offset: u64, chunks: &[&'static [u8]]) -> DiskOp {
    DiskOp::WriteAt { file: FILE, offset, data: chunks.iter().map(|p| Bytes::from_static(p)).collect() }
}

fn read(disk: &Files, file: FileName, offset: u64, len: u64) -> DiskResult {
    disk.perform(&DiskOp::ReadAt { file, offset, len })
}

fn bytes(bytes: &'static [u8]) -> DiskResult {
    Ok(DiskReply::Bytes(Bytes::from_static(bytes)))
}

#[test]
fn read_only_directory_rejects_writes_and_is_never_created() {
    let (dir, disk) = disk();
    disk.perform(&DiskOp::Create { file: FILE }).unwrap();
    disk.perform(&write(0, &[b"abc"])).unwrap();
    drop(disk);
    let disk = Files::open_to_read(dir.path()).unwrap();
    assert_eq!(read(&disk, FILE, 0, 3), bytes(b"abc"));
    for op in [write(0, &[b"x"]), DiskOp::Create { file: FILE }, DiskOp::Remove { file: FILE }] {
        assert!(matches!(disk.perform(&op), Err(DiskError::Io(..))), "{op:?}");
    }
    assert_eq!(read(&disk, FILE, 0, 3), bytes(b"abc"));
    let missing = dir.path().join("missing");
    assert!(Files::open_to_read(&missing).is_err() && !missing.exists());
}

#[test]
fn write_at_stores_its_chunks_consecutively() {
    let (_dir, disk) = disk();
    disk.perform(&DiskOp::Create { file: FILE }).unwrap();
    disk.perform(&write(0, &[b"ab", b"", b"cde"])).unwrap();
    disk.perform(&write(3, &[b"XY"])).unwrap();
    disk.perform(&DiskOp::Sync { file: FILE }).unwrap();
    assert_eq!(read(&disk, FILE, 0, 100), bytes(b"abcXY"));
    assert_eq!(read(&disk, FILE, 2, 2), bytes(b"cX"));
}

#[test]
fn write_at_handles_more_chunks_than_one_vectored_write_allows() {
    let (_dir, disk) = disk();
    disk.perform(&DiskOp::Create { file: FILE }).unwrap();
    let data = (0..3 * 1024).map(|i| Bytes::from(vec![i as u8])).collect();
    disk.perform(&DiskOp::WriteAt { file: FILE, offset: 0, data }).unwrap();
    let expected: Vec<u8> = (0..3 * 1024).map(|i| i as u8).collect();
    assert_eq!(read(&disk, FILE, 0, 1 << 20), Ok(DiskReply::Bytes(expected.into())));
}

#[test]
fn read_past_end_of_file_returns_only_the_existing_bytes() {
    let (_dir, disk) = disk();
    disk.perform(&DiskOp::Create { file: FILE }).unwrap();
    disk.perform(&write(0, &[b"abc"])).unwrap();
    assert_eq!(read(&disk, FILE, 1, u64::MAX), bytes(b"bc"));
    assert_eq!(read(&disk, FILE, 3, 5), bytes(b""));
    assert_eq!(read(&disk, FILE, u64::MAX, 5), bytes(b""));
}

#[test]
fn zero_operation_overwrites_exactly_the_requested_range() {
    let (_dir, disk) = disk();
    disk.perform(&DiskOp::Create { file: FILE }).unwrap();
    disk.perform(&write(0, &[b"abcd"])).unwrap();
    let len = ZERO_SYNC + ZERO_CHUNK as u64 + 7;
    disk.perform(&DiskOp::Zero { file: FILE, offset: 2, len }).unwrap();
    let Ok(DiskReply::Bytes(all)) = read(&disk, FILE, 0, u64::MAX) else { panic!() };
    assert_eq!(all.len() as u64, 2 + len);
    assert_eq!(&all[..2], b"ab");
    assert!(all[2..].iter().all(|b| *b == 0));
    disk.perform(&write(len, &[b"ef"])).unwrap();
    disk.perform(&DiskOp::Zero { file: FILE, offset: 0, len }).unwrap();
    assert_eq!(read(&disk, FILE, len, 10), bytes(b"ef"), "bytes after the range stay");
}

#[test]
fn all_disk_operations_except_remove_fail_on_a_missing_file() {
    let (_dir, disk) = disk();
    assert_eq!(read(&disk, FILE, 0, 1), Err(DiskError::NotFound(FILE)));
    assert_eq!(disk.perform(&write(0, &[b"x"])), Err(DiskError::NotFound(FILE)));
    assert_eq!(disk.perform(&DiskOp::Sync { file: FILE }), Err(DiskError::NotFound(FILE)));
    let rename = DiskOp::Rename { from: FILE, to: FileName::Vote };
    assert_eq!(disk.perform(&rename), Err(DiskError::NotFound(FILE)));
    assert_eq!(disk.perform(&DiskOp::Remove { file: FILE }), Ok(DiskReply::Done));
}

#[test]
#[cfg(unix)]
fn removed_file_is_truncated_unless_it_has_another_hard_link() {
    let (dir, disk) = disk();
    let len = 2 * space::CHUNK + 7;
    for linked in [false, true] {
        disk.perform(&DiskOp::Create { file: FILE }).unwrap();
        disk.perform(&DiskOp::Zero { file: FILE, offset: 0, len }).unwrap();
        let path = dir.path().join(FILE.to_string());
        let reader = File::open(&path).unwrap();
        let backup = dir.path().join("backup");
        if linked {
            fs::hard_link(&path, &backup).unwrap();
        }
        disk.perform(&DiskOp::Remove { file: FILE }).unwrap();
        assert!(!path.exists());
        assert_eq!(reader.metadata().unwrap().len(), if linked { len } else { 0 });
    }
}

/// Regression test: with the `discard` mount option, removing old segments cut the write throughput to a
/// seventh for several seconds.
#[test]
#[cfg(unix)]
fn removed_or_replaced_file_is_queued_for_background_freeing() {
    let (dir, disk) = disk();
    let (files, taken) = std::sync::mpsc::sync_channel(2);
    let disk = disk.reclaimed_by(Reclaimer { files, min_free: 0 });
    let len = space::CHUNK + 1;
    disk.perform(&DiskOp::Create { file: FileName::Vote }).unwrap();
    for op in [DiskOp::Remove { file: FILE }, DiskOp::Rename { from: FileName::Vote, to: FILE }] {
        File::create(dir.path().join(FILE.to_string())).unwrap().set_len(len).unwrap();
        disk.perform(&op).unwrap();
        assert_eq!(taken.try_recv().unwrap().metadata().unwrap().len(), len, "{op:?}");
    }
}

#[test]
fn log_file_is_not_recycled_while_it_has_another_hard_link() {
    let (dir, disk) = disk();
    let to = FileName::Temporary(1);
    let recycle = || disk.perform(&DiskOp::Recycle { from: FILE, to });
    assert_eq!(recycle(), Ok(DiskReply::Done));
    assert_eq!(read(&disk, to, 0, 9), bytes(b""), "there was nothing to recycle");
    disk.perform(&DiskOp::Create { file: FILE }).unwrap();
    disk.perform(&write(0, &[b"abcdef"])).unwrap();
    recycle().unwrap();
    for len in [9, 4] {
        disk.perform(&DiskOp::Truncate { file: to, len }).unwrap();
    }
    assert_eq!(read(&disk, to, 0, 9), bytes(b"abcd"));
    assert_eq!(read(&disk, FILE, 0, 9), Err(DiskError::NotFound(FILE)));
    disk.perform(&DiskOp::Create { file: FILE }).unwrap();
    disk.perform(&write(0, &[b"kept"])).unwrap();
    let backup = dir.path().join("backup");
    fs::hard_link(dir.path().join(FILE.to_string()), &backup).unwrap();
    recycle().unwrap();
    assert_eq!(read(&disk, to, 0, 9), bytes(b""));
    assert_eq!(fs::read(backup).unwrap(), b"kept");
}

#[test]
fn rename_replaces_the_target_and_updates_cached_file_handles() {
    let (_dir, disk) = disk();
    let spare = FileName::Spare(2);
    disk.perform(&DiskOp::Create { file: FILE }).unwrap();
    disk.perform(&write(0, &[b"old"])).unwrap();
    disk.perform(&DiskOp::Create { file: spare }).unwrap();
    disk.perform(&DiskOp::WriteAt {
        file: spare,
        offset: 0,
        data: [Bytes::from_static(b"new")].into_iter().collect(),
    })
    .unwrap();
    let other_lane = disk.clone();
    assert_eq!(read(&other_lane, FILE, 0, 3), bytes(b"old"));
    disk.perform(&DiskOp::Rename { from: spare, to: FILE }).unwrap();
    disk.perform(&DiskOp::SyncDirectory).unwrap();
    assert_eq!(read(&other_lane, FILE, 0, 3), bytes(b"new"));
    assert_eq!(read(&other_lane, spare, 0, 3), Err(DiskError::NotFound(spare)));
}

#[test]
fn list_returns_sorted_files_and_skips_unknown_names() {
    let (dir, disk) = disk();
    for file in [FileName::Segment(3), FileName::Identity, FileName::Segment(1)] {
        disk.perform(&DiskOp::Create { file }).unwrap();
    }
    disk.perform(&write(0, &[b"abc"])).unwrap();
    fs::write(dir.path().join("segment-xyz"), "foreign").unwrap();
    fs::create_dir(dir.path().join("vote")).unwrap();
    disk.perform(&DiskOp::Remove { file: FileName::Segment(3) }).unwrap();
    let expected = vec![(FileName::Identity, 0), (FILE, 3)];
    assert_eq!(disk.perform(&DiskOp::List), Ok(DiskReply::Files(expected)));
}

#[test]
fn files_stay_usable_when_the_open_file_table_overflows() {
    let (_dir, disk) = disk();
    for n in 0..MAX_OPEN as u64 * 2 {
        disk.perform(&DiskOp::Create { file: FileName::Segment(n) }).unwrap();
    }
    disk.perform(&write(0, &[b"abc"])).unwrap();
    assert_eq!(read(&disk, FILE, 0, 3), bytes(b"abc"));
    assert!(disk.table().len() <= MAX_OPEN);
}

#[test]
fn os_errors_keep_their_errno_and_full_disk_errors_are_recognized() {
    #[cfg(unix)]
    let [full, quota] = [rustix::io::Errno::NOSPC, rustix::io::Errno::DQUOT].map(io::Error::from);
    // These are `ERROR_DISK_FULL` and `ERROR_DISK_QUOTA_EXCEEDED`.
    #[cfg(windows)]
    let [full, quota] = [112, 1295].map(io::Error::from_raw_os_error);
    assert_eq!(classify(Some(FILE), &full), DiskError::NoSpace(FILE));
    for (sync, other) in [(full, io::ErrorKind::StorageFull), (quota, io::ErrorKind::QuotaExceeded)] {
        assert_eq!(Failed::InSync(sync).of(FILE), DiskError::NotSynced(FILE), "what was written may be lost");
        assert_eq!(Failed::from(io::Error::from(other)).of(FILE), DiskError::NoSpace(FILE));
    }
    let io = io::Error::from_raw_os_error(sys::DEVICE_FAILED);
    assert_eq!(classify(Some(FILE), &io), DiskError::Io(Some(FILE), sys::DEVICE_FAILED));
    assert_eq!(classify(None, &io::ErrorKind::WriteZero.into()), DiskError::Io(None, 0));
}

#[test]
fn open_creates_the_data_directory_and_missing_parents() {
    let dir = tempfile::tempdir().unwrap();
    let deep = dir.path().join("a/b/c");
    let disk = Files::open(&deep).unwrap();
    assert_eq!(disk.perform(&DiskOp::List), Ok(DiskReply::Files(Vec::new())));
}

#[test]
fn open_on_a_regular_file_fails_with_the_path_in_the_error() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("file");
    fs::write(&file, "").unwrap();
    let text = Files::open(&file).unwrap_err().to_string();
    assert!(text.contains(file.to_str().unwrap()), "{text}");
}

#[test]
fn files_and_history_move_into_a_folder_without_replacing_anything() {
    let (dir, disk) = disk();
    let folder = FileName::Damaged { cluster: 5, disk: 7 };
    fs::create_dir(dir.path().join(history::FOLDER)).unwrap();
    for contents in [b"one", b"two"] {
        let (create, set_aside) = (DiskOp::Create { file: folder }, DiskOp::SetAside { file: FILE, folder });
        for op in [
            DiskOp::Create { file: FILE },
            write(0, &[contents]),
            create,
            set_aside,
            DiskOp::Sync { file: folder },
        ] {
            disk.perform(&op).unwrap();
        }
    }
    assert_eq!(disk.perform(&DiskOp::List), Ok(DiskReply::Files(vec![(folder, 0)])));
    assert_eq!(read(&disk, FILE, 0, 3), Err(DiskError::NotFound(FILE)), "the open handle is gone too");
    let kept = |name: String| fs::read(disk.path(folder).join(name)).unwrap();
    assert_eq!([kept(FILE.to_string()), kept(format!("{FILE}.1"))], [b"one", b"two"]);
    assert!(disk.path(folder).join(history::FOLDER).is_dir());

    disk.perform(&DiskOp::Remove { file: folder }).unwrap();
    assert!(!dir.path().join("damaged").exists());
}

#[test]
fn read_past_the_cache_notices_a_file_that_another_program_has_replaced() {
    let (dir, disk) = disk();
    disk.perform(&DiskOp::Create { file: FILE }).unwrap();
    disk.perform(&write(0, &[b"abc"])).unwrap();
    assert_eq!(disk.read_past_cache(FILE, 0, 3), bytes(b"abc"));
    fs::write(dir.path().join("copy"), b"old").unwrap();
    // Windows cannot replace an open file on every file system, but can move it away.
    #[cfg(windows)]
    fs::rename(disk.path(FILE), dir.path().join("moved")).unwrap();
    fs::rename(dir.path().join("copy"), disk.path(FILE)).unwrap();
    assert_eq!(disk.read_past_cache(FILE, 0, 3), Err(DiskError::NotFound(FILE)));
    assert_eq!(read(&disk, FILE, 0, 3), bytes(b"old"));
}

#[test]
fn free_space_is_known() {
    let (_dir, disk) = disk();
    assert!(disk.free_bytes().is_some_and(|free| free > 0));
}

#[test]
fn write_at_an_impossible_offset_fails_instead_of_appending() {
    let (_dir, disk) = disk();
    disk.perform(&DiskOp::Create { file: FILE }).unwrap();
    assert!(disk.perform(&write(u64::MAX, &[b"x"])).is_err());
    assert_eq!(disk.length(FILE), Ok(0));
}

#[test]
fn removed_segment_stays_in_the_history_and_its_name_is_free_at_once() {
    let (dir, disk) = disk();
    disk.history().set(history::Retention { time: Some(std::time::Duration::MAX), ..Default::default() });
    let create = DiskOp::Create { file: FILE };
    for op in [create.clone(), write(0, &[b"abc"]), DiskOp::Remove { file: FILE }, create] {
        disk.perform(&op).unwrap();
    }
    let kept = history::files(&dir.path().join(history::FOLDER)).map(|(name, _, it)| (name, it.len()));
    assert_eq!(kept.collect::<Vec<_>>(), [(FILE, 3)]);
    assert_eq!(disk.length(FILE), Ok(0));
}

#[test]
fn files_follow_the_contract_for_disks() {
    let (_dir, disk) = disk();
    quorate_core::contract::check_disk(|op| disk.perform(op));
}
