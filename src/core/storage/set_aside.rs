//! Empties a data directory that has lost data, by moving its files into the folder
//! `damaged/CLUSTER-DISK`.
//!
//! The node can then start as a new disk. The old files may hold the last copy of a write, or be a copy that an
//! operator has restored. So they stay available to `quorate recover` until an operator deletes them.
//!
//! Releases up to 0.1.8 delete a folder that names their cluster. The folder of a directory that is intact but old
//! therefore gets 0 in place of the cluster's id, and names the cluster in its second number: see `kept_number`.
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

/// The bits that tell a [`kept_number`] from the disk id that earlier releases have put in its place.
const KEPT_MARK: u64 = 0xc1d << 20;

/// Returns the second number in the name of a folder whose first is 0: 32 bits of the cluster's id, a mark of 12 bits,
/// 12 bits of the disk's id, and a byte that counts the copies of that disk.
const fn kept_number(cluster: u64, disk: u64) -> u64 {
    (cluster & !0xffff_ffff) | KEPT_MARK | ((disk & 0xfff) << 8)
}

const fn is_kept_number(number: u64) -> bool {
    number & (0xfff << 20) == KEPT_MARK
}

/// Returns the number by which `folder` names the cluster of its files, if it does.
pub(crate) const fn home_of(folder: FileName) -> Option<u64> {
    match folder {
        FileName::Damaged { cluster: home @ 1.., .. } => Some(home),
        FileName::Damaged { disk, .. } if is_kept_number(disk) => Some(disk),
        _ => None,
    }
}

/// Returns whether `home`, the result of [`home_of`] or the lower half of a cluster's id, stands for `cluster`.
pub(crate) const fn is_of_cluster(home: u64, cluster: u128) -> bool {
    home == cluster as u64 || (is_kept_number(home) && home >> 32 == (cluster as u64) >> 32)
}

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
    /// Creates the job. `is_kept` says that the directory is intact.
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

    /// Chooses the folder. Each restored copy of one disk gets a folder of its own, numbered upwards.
    fn folder_for(&self, cluster: u64, disk: u64) -> FileName {
        let kept = |number: u64| FileName::Damaged {
            cluster: 0,
            disk: kept_number(cluster, disk).wrapping_add(number),
        };
        let taken = (0..).take_while(|number| self.folders.contains(&kept(*number))).count() as u64;
        let named = FileName::Damaged { cluster, disk };
        // The vote moves first. Without it, this may be the rest of an interrupted move, which belongs in the last folder.
        let may_go_on = !self.files.contains(&FileName::Vote);
        match taken {
            0 if may_go_on || !(self.is_kept || self.folders.contains(&named)) => named,
            _ if may_go_on => kept(taken - 1),
            _ => kept(taken),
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
    let kept = |copy: u64| FileName::Damaged { cluster: 0, disk: kept_number(9, 5) + copy };
    let named = FileName::Damaged { cluster: 9, disk: 5 };
    let choose = |is_kept, files: &[FileName], folders: &[FileName]| {
        SetAside { folders: folders.into(), files: files.into(), ..SetAside::new(is_kept) }.folder_for(9, 5)
    };
    let whole = &[FileName::Vote];
    assert_eq!([choose(false, whole, &[]), choose(true, whole, &[])], [named, kept(0)]);
    for is_intact in [false, true] {
        assert_eq!(choose(is_intact, whole, &[named]), kept(0));
        assert_eq!(choose(is_intact, whole, &[kept(0)]), kept(1));
    }
    assert_eq!(choose(false, &[], &[named]), named);
    assert_eq!(choose(false, &[], &[kept(0), kept(1)]), kept(1));
}

#[test]
fn folder_of_an_intact_directory_names_its_cluster_too() {
    let cluster = u128::MAX / 7;
    let job = SetAside { files: [FileName::Vote].into(), ..SetAside::new(true) };
    let home = home_of(job.folder_for(cluster as u64, 5)).expect("it names one");
    assert!(is_of_cluster(home, cluster) && !is_of_cluster(home, !cluster));
    assert_eq!(home_of(FileName::Damaged { cluster: 0, disk: 5 }), None, "that of release 0.1.8");
}
