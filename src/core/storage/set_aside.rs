//! Empties a data directory that has lost data, by moving its files into the folder
//! `damaged/CLUSTER-DISK`.
//!
//! The node can then start as a new disk. The old files may hold the last copy of a write, so they stay
//! available to `quorate recover` until the cluster has taken the node back.
//!
//! A directory that is intact but old may be a copy that an operator has restored, and the only copy of data that
//! clients have deleted since. Its folder gets 0 in place of the cluster's id, and no node deletes such a folder.
//!
//! The move can be interrupted at any point. What remains must never pass for a complete directory: a log
//! without its last segments could look valid, and the node would vote with its old disk id although it has
//! forgotten entries. So the vote moves first, and the identity last. In between, recovery reports that the
//! vote is lost, and the node repeats the move.

use alloc::vec::Vec;

use super::block::BLOCK;
use super::identity::{IDENTITY_LEN, Stored};
use super::record::SegmentHeader;
use super::steps::Steps;
use super::{DiskError, DiskJob, DiskOp, DiskReply, DiskResult, FileName};

/// A disk job that moves all files of the data directory into a folder, and deletes those that hold no data.
#[derive(Debug, Default)]
pub(crate) struct SetAside {
    files: Vec<FileName>,
    /// The files that have not been asked for the id of their disk yet. The last is asked next.
    witnesses: Vec<FileName>,
    /// The folders that exist already.
    folders: Vec<FileName>,
    is_kept: bool,
    /// The folder and the operations, once the disk's id is known.
    moving: Option<(FileName, Steps)>,
    error: Option<DiskError>,
}

impl SetAside {
    /// Creates the job. `is_kept` says that only an operator may delete the folder.
    pub(crate) fn new(is_kept: bool) -> Self {
        Self { is_kept, ..Self::default() }
    }

    /// Returns the folder into which the files were moved. Call this after the job has finished.
    pub(crate) fn take(self) -> Result<FileName, DiskError> {
        let (folder, steps) = self.moving.ok_or(self.error.unwrap_or(DiskError::Io(None, 0)))?;
        steps.outcome().map(|()| folder)
    }

    /// Reads the next file that may name the cluster and the disk: first the identity, and then the segments.
    fn ask_next(&mut self) -> Option<DiskOp> {
        match self.witnesses.pop() {
            Some(file @ FileName::Identity) => Some(DiskOp::ReadAt { file, offset: 0, len: IDENTITY_LEN }),
            Some(file) => Some(DiskOp::ReadAt { file, offset: 0, len: BLOCK as u64 }),
            // An interrupted move may have left nothing but an unreadable identity. Go on with its folder.
            None => {
                self.plan(self.folders.last().copied().unwrap_or(FileName::Damaged { cluster: 0, disk: 0 }))
            }
        }
    }

    /// Chooses the folder. Each restored copy of one disk gets a folder of its own, numbered upwards from the disk's id.
    fn folder_for(&self, cluster: u64, disk: u64) -> FileName {
        let kept = |number: u64| FileName::Damaged { cluster: 0, disk: disk.wrapping_add(number) };
        match (0..).take_while(|number| self.folders.contains(&kept(*number))).count() as u64 {
            taken if self.is_kept => kept(taken),
            0 => FileName::Damaged { cluster, disk },
            // After an interrupted move the directory looks damaged, and only the folder shows that it was not.
            taken => kept(taken - 1),
        }
    }

    fn plan(&mut self, folder: FileName) -> Option<DiskOp> {
        let mut steps: Steps = [DiskOp::Create { file: folder }, DiskOp::SyncDirectory].into_iter().collect();
        self.files.sort_by_key(|file| stage(*file));
        for files in self.files.chunk_by(|one, other| stage(*one) == stage(*other)) {
            for &file in files {
                let is_useless = matches!(
                    file,
                    FileName::Spare(_)
                        | FileName::SpareSnapshot
                        | FileName::Temporary(_)
                        | FileName::Incoming { .. }
                );
                let removes = is_useless || planted!("damaged-files-are-deleted");
                steps.push(if removes { DiskOp::Remove { file } } else { DiskOp::SetAside { file, folder } });
            }
            steps.push(DiskOp::Sync { file: folder });
            steps.push(DiskOp::SyncDirectory);
        }
        self.moving.insert((folder, steps)).1.next(None)
    }
}

/// Returns the position of `file` in the order of the move. Each stage is durable before the next begins.
/// Segments move late, because they name the disk if the identity is unreadable.
fn stage(file: FileName) -> u8 {
    match file {
        FileName::Vote if !planted!("vote-is-set-aside-last") => 0,
        FileName::Segment(_) => 2,
        FileName::Identity | FileName::Vote => 3,
        _ => 1,
    }
}

impl DiskJob for SetAside {
    fn next(&mut self, last: Option<DiskResult>) -> Option<DiskOp> {
        if let Some((_, steps)) = &mut self.moving {
            return steps.next(last);
        }
        match last {
            None => Some(DiskOp::List),
            Some(Ok(DiskReply::Files(files))) => {
                let names = files.into_iter().map(|(file, _)| file);
                let (folders, files) =
                    names.partition::<Vec<_>, _>(|it| matches!(it, FileName::Damaged { .. }));
                (self.folders, self.files) = (folders, files);
                let names_disk = |file: &FileName| matches!(file, FileName::Identity | FileName::Segment(_));
                self.witnesses = self.files.iter().copied().filter(names_disk).rev().collect();
                self.ask_next()
            }
            Some(Ok(DiskReply::Bytes(bytes))) => {
                let identity = Stored::read(&bytes, &mut Vec::new()).ok().map(|it| it.identity);
                let owner = || SegmentHeader::open(&bytes).ok().map(|it| (it.owner.cluster, it.owner.disk));
                match identity.and_then(|it| Some((it.cluster?, it.disk))).or_else(owner) {
                    Some((cluster, disk)) => self.plan(self.folder_for(cluster as u64, disk.0 as u64)),
                    None => self.ask_next(),
                }
            }
            Some(other) => {
                self.error = other.err();
                None
            }
        }
    }
}

#[test]
fn each_restored_copy_gets_its_own_folder_and_an_interrupted_move_goes_on_there() {
    let folder = |cluster, disk| FileName::Damaged { cluster, disk };
    let choose = |is_kept, folders: &[FileName]| {
        SetAside { folders: folders.into(), ..SetAside::new(is_kept) }.folder_for(9, 5)
    };
    assert_eq!([choose(false, &[]), choose(true, &[folder(9, 5)])], [folder(9, 5), folder(0, 5)]);
    assert_eq!(
        [choose(true, &[folder(0, 5)]), choose(false, &[folder(0, 5), folder(0, 6)])],
        [folder(0, 6); 2]
    );
}
