//! The identity file, which records the node and the cluster that a data directory belongs to.
//!
//! The file contains two copies of the same block, in different 4 KiB pages. An update writes and fsyncs one
//! copy, and then the other. One copy is therefore always complete, and the file also survives corruption of
//! either copy.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use smallvec::smallvec;

use super::block::{self, Owner, Sealer, Unreadable};
use super::{DiskOp, FileName, OpenError, StoredName};
use crate::raft::{DiskId, NodeId};

/// The id of a cluster: a hash of its founding members.
pub type ClusterId = u128;

/// The content of an identity file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Identity {
    /// The id of the node that owns the directory.
    pub node: NodeId,
    /// The id of this disk: a random number that was chosen when the directory was created.
    pub disk: DiskId,
    /// The id of the cluster, or `None` if the directory does not belong to a cluster yet.
    pub cluster: Option<ClusterId>,
    /// The boot counter: how many times this directory has been opened, including the current time. The counter
    /// is fsynced before anything else is written. If another node remembers a higher value, this disk has been
    /// rolled back to an earlier state.
    pub boots: u64,
    /// The name of the cluster. It is `None` in a directory that was restored, or last used by a release before 0.2.
    pub name: Option<StoredName>,
}

/// The settings for opening and writing a data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Settings {
    /// The node that the directory must belong to.
    pub node: NodeId,
    /// A new random id for the disk, used only if the directory is empty.
    pub fresh_disk: DiskId,
    /// The size of a log segment in bytes, at least 4 KiB. 16 MiB is a good value. The first three segments of a new
    /// log have at most 2 MiB each.
    pub segment_bytes: u64,
    /// Whether the segments begin with 64 KiB instead, and double in size as the log grows. That suits a host of many logs.
    pub grows_slowly: bool,
    /// The maximum size of the encoded entries in one log record, in bytes.
    /// `LogWriter::has_room` returns `false` for anything larger.
    pub max_record_bytes: usize,
    /// The name of the cluster, which the directory takes. With `None`, the stored name is neither checked nor changed.
    pub name: Option<StoredName>,
    /// The only other name that a member's directory may have.
    pub former_name: Option<StoredName>,
}

impl Settings {
    /// Checks that a directory with this `identity` may be opened under these settings. A directory that belongs to no
    /// cluster yet holds nothing that a wrong name could endanger.
    pub fn check(&self, identity: &Identity) -> Result<(), OpenError> {
        if identity.node != self.node {
            let (found, expected) = (identity.node, self.node);
            return Err(OpenError::WrongNode { file: FileName::Identity, found, expected });
        }
        match identity.name.zip(self.name) {
            Some((found, expected))
                if found != expected && Some(found) != self.former_name && identity.cluster.is_some() =>
            {
                Err(OpenError::WrongName(Box::new([found, expected])))
            }
            _ => Ok(()),
        }
    }

    /// Returns the effective segment size: `segment_bytes`, clamped to between 4 KiB and 1 TiB and rounded up
    /// to whole blocks.
    pub(super) fn segment_len(&self) -> u64 {
        block::align(self.segment_bytes.clamp(4096, 1 << 40))
    }

    /// Returns the size of the segments with which a new log begins. A node that never writes much keeps them.
    pub(super) fn first_segment_len(&self) -> u64 {
        self.segment_len().min(if self.grows_slowly { 64 << 10 } else { 2 << 20 })
    }

    /// Returns whether a spare file of `len` bytes can become a segment.
    pub(super) fn suits_a_segment(&self, len: u64) -> bool {
        let (first, full) = (self.first_segment_len(), self.segment_len());
        len == full
            || len == first
            || (self.grows_slowly && len.is_power_of_two() && (first..full).contains(&len))
    }
}

const MAGIC: [u8; 4] = *b"QIDN";
/// The format version of the identity file after the cluster version has been upgraded. See
/// [`raise`](super::raise).
pub(super) const RAISED: u16 = 2;
/// The format version for the founder of a log that [has skipped ahead](super::has_skipped). Release 0.1.9 refuses it.
pub(super) const SKIPPED: u16 = 3;
/// The distance between the two copies in bytes, chosen so that they never share a sector or a page.
const STRIDE: u64 = 4096;
/// The length of the identity file, in bytes.
pub(super) const IDENTITY_LEN: u64 = STRIDE + block::BLOCK as u64;

impl Identity {
    /// Parses the contents of the file `identity`. Returns `None` if they are damaged, or were written by a
    /// newer build.
    pub fn from_bytes(bytes: &Bytes) -> Option<Self> {
        Stored::read(bytes, &mut Vec::new()).ok().map(|stored| stored.identity)
    }

    /// Returns the cluster, node and disk ids that the directory's files must carry, or `None` if the directory
    /// belongs to no cluster yet.
    pub(super) fn owner(&self) -> Option<Owner> {
        self.cluster.map(|cluster| Owner { cluster, node: self.node, disk: self.disk })
    }

    fn seal(&self, generation: u64, version: u16) -> Bytes {
        Sealer::of_version(MAGIC, version)
            .u64(self.node.0)
            .u128(self.disk.0)
            .u64(u64::from(self.cluster.is_some()))
            .u128(self.cluster.unwrap_or(0))
            .u64(self.boots)
            .u64(generation)
            .u64(self.name.map_or(0, |it| it.hash))
            .put(self.name.as_ref().map_or(&[], |it| &it.start))
            .seal_bytes(0)
    }
}

/// An identity as it is stored on disk. `generation` counts the updates of the file, so that the newer of the
/// two copies can be recognized.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Stored {
    pub(super) identity: Identity,
    pub(super) generation: u64,
    /// The format version of the file's blocks.
    pub(super) version: u16,
    /// The copy from which this identity was read, and which is therefore known to be intact. The other copy
    /// may be torn.
    pub(super) sound: CopyOf,
}

/// Selects one of the two copies in the identity file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CopyOf {
    First,
    Second,
}

impl CopyOf {
    fn offset(self) -> u64 {
        match self {
            Self::First => 0,
            Self::Second => STRIDE,
        }
    }
}

impl Stored {
    /// Returns the disk operations that replace the stored identity with `identity`. The copy that is known to
    /// be intact is overwritten last, after the other copy has been fsynced, so a crash always leaves a valid
    /// copy.
    pub(super) fn replace(&mut self, identity: Identity) -> [DiskOp; 4] {
        self.identity = identity;
        self.generation = self.generation.saturating_add(1);
        let [first, second] = self.writes(FileName::Identity);
        let sync = DiskOp::Sync { file: FileName::Identity };
        match self.sound {
            CopyOf::First => [second, sync.clone(), first, sync],
            CopyOf::Second => [first, sync.clone(), second, sync],
        }
    }

    /// Returns the disk operations that store this identity in a new file, which atomically takes the place of
    /// any old file.
    pub(super) fn create(&self) -> [DiskOp; 6] {
        let file = FileName::Temporary(0);
        let [first, second] = self.writes(file);
        [
            DiskOp::Create { file },
            first,
            second,
            DiskOp::Sync { file },
            DiskOp::Rename { from: file, to: FileName::Identity },
            DiskOp::SyncDirectory,
        ]
    }

    /// Returns the operations that write both copies to `file`, without an fsync.
    pub(super) fn writes(&self, file: FileName) -> [DiskOp; 2] {
        let block = self.identity.seal(self.generation, self.version);
        [CopyOf::First, CopyOf::Second].map(|copy| DiskOp::WriteAt {
            file,
            offset: copy.offset(),
            data: smallvec![block.clone()],
        })
    }

    /// Parses a whole identity file, and returns its newest valid copy. Adds a message to `notes` for each
    /// unreadable copy.
    pub(super) fn read(file: &Bytes, notes: &mut Vec<String>) -> Result<Self, OpenError> {
        let mut newest: Option<Self> = None;
        let mut version = None;
        for sound in [CopyOf::First, CopyOf::Second] {
            let offset = sound.offset();
            let copy = usize::try_from(offset).ok().and_then(|at| file.get(at..)).unwrap_or(&[]);
            match block::open_any(copy, MAGIC, 0) {
                Ok((found, _)) if found > SKIPPED => version = Some(found),
                Ok((version, mut fields)) => {
                    let node = NodeId(fields.u64());
                    let disk = DiskId(fields.u128());
                    let formed = fields.u64() != 0;
                    let cluster = formed.then_some(fields.u128());
                    let (boots, generation) = (fields.u64(), fields.u64());
                    let name = StoredName::read(fields.u64(), fields.take());
                    let identity = Identity { node, disk, cluster, boots, name };
                    let stored = Self { identity, generation, version, sound };
                    if newest.is_none_or(|n| stored.generation > n.generation) {
                        newest = Some(stored);
                    }
                }
                Err(Unreadable::Absent | Unreadable::Checksum | Unreadable::Version(_)) => {
                    notes.push(alloc::format!("identity: the copy at offset {offset} was unreadable"));
                }
            }
        }
        match (version, newest) {
            (Some(found), _) => Err(OpenError::Version { file: FileName::Identity, found }),
            (None, Some(stored)) => Ok(stored),
            (None, None) => Err(OpenError::IdentityLost),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(writes: &[DiskOp]) -> Vec<u8> {
        let mut bytes = vec![0; IDENTITY_LEN as usize];
        for op in writes {
            if let DiskOp::WriteAt { offset, data, .. } = op {
                let at = *offset as usize;
                bytes[at..at + data[0].len()].copy_from_slice(&data[0]);
            }
        }
        bytes
    }

    #[test]
    fn node_identity_is_read_from_the_newest_valid_copy() {
        let identity = Identity { node: NodeId(1), disk: DiskId(2), cluster: None, boots: 1, name: None };
        let mut stored = Stored { identity, generation: 1, version: 1, sound: CopyOf::Second };
        let mut bytes = file(&stored.writes(FileName::Identity));
        let newer = Identity { cluster: Some(0), boots: 2, ..identity };
        let ops = stored.replace(newer);
        if let DiskOp::WriteAt { data, .. } = &ops[0] {
            bytes[..128].copy_from_slice(&data[0]);
        }
        let mut notes = Vec::new();
        let read = |bytes: &[u8], notes: &mut Vec<String>| {
            Stored::read(&Bytes::copy_from_slice(bytes), notes).map(|s| s.identity)
        };
        assert_eq!(read(&bytes, &mut notes), Ok(newer));
        assert!(notes.is_empty());
        bytes[20] ^= 1;
        assert_eq!(read(&bytes, &mut notes), Ok(identity));
        assert_eq!(notes.len(), 1);
        bytes[4096 + 20] ^= 1;
        assert_eq!(read(&bytes, &mut notes), Err(OpenError::IdentityLost));
        assert_eq!(read(&[], &mut notes), Err(OpenError::IdentityLost));
    }

    #[test]
    fn identity_update_overwrites_the_intact_copy_last() {
        let identity = Identity { node: NodeId(1), disk: DiskId(2), cluster: None, boots: 1, name: None };
        let stored = Stored { identity, generation: 1, version: 1, sound: CopyOf::First };
        let whole = file(&stored.writes(FileName::Identity));
        for (torn, sound) in [(0, STRIDE), (STRIDE, 0)] {
            let mut bytes = whole.clone();
            bytes[torn as usize + 9] ^= 1;
            let mut stored = Stored::read(&bytes.into(), &mut Vec::new()).unwrap();
            let ops = stored.replace(Identity { boots: 2, ..identity });
            let offset =
                |op: &DiskOp| if let DiskOp::WriteAt { offset, .. } = op { Some(*offset) } else { None };
            assert_eq!(ops.iter().filter_map(offset).collect::<Vec<_>>(), [torn, sound]);
            assert!(matches!(ops[1], DiskOp::Sync { .. }) && matches!(ops[3], DiskOp::Sync { .. }));
        }
    }
}
