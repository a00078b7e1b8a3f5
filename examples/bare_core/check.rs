//! Tests the example's storage against the I/O contract. In your own program, this would be a `#[test]`.

use std::path::Path;

use quorate::contract::{LogStore, check_log_store};
use quorate::raft::{DiskId, NodeId, Persist, Recovered, SnapshotId, SnapshotMeta, SnapshotPoint, testing};
use xxhash_rust::xxh3::xxh3_64;

use crate::Result;
use crate::disk::Disk;

pub fn log_store(directory: &Path) -> Result<()> {
    Disk::form(directory, NodeId(1), DiskId(1), &testing::configuration(&[1, 2, 3], &[]))?;
    check_log_store(&mut Store { directory, disk: Disk::open(directory)?.0 });
    Ok(())
}

struct Store<'a> {
    directory: &'a Path,
    disk: Disk,
}

impl LogStore for Store<'_> {
    fn persist(&mut self, persist: &Persist) -> Result<()> {
        Ok(self.disk.persist(persist)?)
    }

    fn reopen(&mut self) -> Result<Recovered> {
        let (disk, _, recovered, _) = Disk::open(self.directory)?;
        self.disk = disk;
        Ok(recovered)
    }

    fn save_snapshot(&mut self, point: SnapshotPoint) -> Result<SnapshotMeta> {
        let id = SnapshotId { last: point.last, checksum: xxh3_64(b"state") };
        self.disk.save_snapshot(id, b"state")?;
        Ok(SnapshotMeta { id, len: 5, stamp: point.stamp, configuration: point.configuration })
    }
}
