//! The `vote` file, which stores the Raft term and vote separately from the log (disk fault 16 in
//! `storage_rows`).
//!
//! Each version of the vote (a *generation*) is written as two copies of one block, in different 4 KiB pages,
//! so that it survives corruption of either copy. Successive generations go to different slots of the file. A
//! slot becomes free only when a later generation is known to be durable. The newest durable vote is therefore
//! never overwritten, and neither are later votes that are still being written.

use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::vec::Vec;

use smallvec::smallvec;

use super::block::{self, BLOCK, Owner, Sealer, Unreadable};
use super::{DiskOp, FileName, OpenError};
use crate::raft::{HardState, NodeId};

const MAGIC: [u8; 4] = *b"QVOT";
const PAGE: u64 = 4096;
const SLOT: u64 = 2 * PAGE;
/// The number of slots in a new vote file.
const SLOTS: u64 = 4;
/// The length of a new vote file, in bytes. The file is preallocated, so that a node can still vote when its
/// disk is full (disk fault 7 in `storage_rows`).
pub(super) const VOTE_LEN: u64 = SLOTS * SLOT;

/// A version of the term and vote, as it is stored in the vote file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct VoteRecord {
    pub(super) state: HardState,
    /// A counter that increases with each write of the vote. The record with the highest generation is the
    /// current vote.
    pub(super) generation: u64,
    /// The sequence number of the last log record that was known to be fsynced when this vote was written.
    pub(super) synced: u64,
}

impl VoteRecord {
    /// Returns the operations that write both copies of this record to `slot` of `file`.
    pub(super) fn writes(&self, owner: &Owner, file: FileName, slot: u64) -> [DiskOp; 2] {
        let block = Sealer::new(MAGIC)
            .owner(owner)
            .u64(self.generation)
            .u64(self.state.term)
            .u64(self.state.vote.map_or(0, |n| n.0))
            .u64(self.synced)
            .seal_bytes(0);
        let at = slot.saturating_mul(SLOT);
        [at, at.saturating_add(PAGE)].map(|offset| DiskOp::WriteAt {
            file,
            offset,
            data: smallvec![block.clone()],
        })
    }
}

/// Tracks which slots of the vote file are free, which slot holds the durable vote, and which slots are being
/// written. `durable` and `pending` hold `(generation, slot)` pairs.
#[derive(Debug, Clone)]
pub(super) struct VoteSlots {
    durable: (u64, u64),
    pending: VecDeque<(u64, u64)>,
    free: Vec<u64>,
    slots: u64,
}

impl VoteSlots {
    /// Creates the state for a vote file whose newest durable record has `generation` and is in `slot`.
    pub(super) fn new(generation: u64, slot: u64) -> Self {
        let slots = SLOTS.max(slot.saturating_add(1));
        let free = (0..slots).rev().filter(|&s| s != slot).collect();
        Self { durable: (generation, slot), pending: VecDeque::new(), free, slots }
    }

    /// Returns the newest generation that has been planned, whether or not it is durable yet.
    pub(super) fn newest(&self) -> u64 {
        self.pending.back().unwrap_or(&self.durable).0
    }

    /// Returns the newest generation that is known to be durable.
    pub(super) fn durable(&self) -> u64 {
        self.durable.0
    }

    /// Allocates the generation and the slot for the next write. If no slot is free, the file grows by one
    /// slot.
    pub(super) fn plan(&mut self) -> (u64, u64) {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots = self.slots.saturating_add(1);
            self.slots - 1
        });
        let planned = (self.newest().saturating_add(1), slot);
        self.pending.push_back(planned);
        planned
    }

    /// Records that all votes up to `generation` are durable, and frees the slots of the votes that they
    /// replace.
    pub(super) fn done(&mut self, generation: u64) {
        while let Some(&next) = self.pending.front().filter(|next| next.0 <= generation) {
            self.pending.pop_front();
            self.free.push(self.durable.1);
            self.durable = next;
        }
    }
}

/// Scans a vote file chunk by chunk, and finds its newest valid record and that record's slot.
#[derive(Debug, Default)]
pub(super) struct VoteReader {
    newest: Option<(VoteRecord, u64)>,
    copies: u32,
}

impl VoteReader {
    /// The number of bytes of the vote file to read at once.
    pub(super) const CHUNK: u64 = 64 * PAGE;

    /// Scans the chunk of the file that starts at `offset`, which must be a multiple of [`CHUNK`](Self::CHUNK).
    pub(super) fn push(&mut self, owner: &Owner, offset: u64, chunk: &[u8]) -> Result<(), OpenError> {
        for (page, bytes) in (offset / PAGE..).zip(chunk.chunks(PAGE as usize)) {
            let mut fields = match block::open(bytes, MAGIC, 0) {
                Ok(fields) => fields,
                Err(Unreadable::Version(found)) => {
                    return Err(OpenError::Version { file: FileName::Vote, found });
                }
                Err(Unreadable::Absent | Unreadable::Checksum) => continue,
            };
            OpenError::check_owner(FileName::Vote, owner, &fields.owner())?;
            let generation = fields.u64();
            let term = fields.u64();
            let vote = Some(NodeId(fields.u64())).filter(|n| n.0 != 0);
            let record = VoteRecord { state: HardState { term, vote }, generation, synced: fields.u64() };
            match &self.newest {
                Some((newest, _)) if newest.generation > generation && !planted!("vote-of-the-last-slot") => {
                }
                Some((newest, _)) if newest.generation == generation => self.copies += 1,
                _ => {
                    self.newest = Some((record, page / 2));
                    self.copies = 1;
                }
            }
        }
        Ok(())
    }

    /// Returns whether the scanned chunks hold both copies of `generation`, or any copy of a later generation.
    pub(super) fn has_whole(&self, generation: u64) -> bool {
        self.newest.is_some_and(|(it, _)| {
            it.generation > generation || (it.generation == generation && self.copies >= 2)
        })
    }

    /// Returns the newest valid record and its slot, or `VoteLost` if the file has no valid record.
    pub(super) fn finish(self, notes: &mut Vec<String>) -> Result<(VoteRecord, u64), OpenError> {
        if self.newest.is_some() && self.copies < 2 {
            notes.push("vote: one of the two copies was unreadable; both are rewritten".into());
        }
        self.newest.ok_or(OpenError::VoteLost)
    }
}

const _: () = assert!(BLOCK <= PAGE as usize);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::DiskId;

    #[test]
    fn row_16_vote_slot_is_reused_only_after_a_later_vote_is_durable() {
        let mut slots = VoteSlots::new(1, 0);
        let mut used = alloc::collections::BTreeSet::from([0]);
        for generation in 2..20 {
            let (g, slot) = slots.plan();
            assert_eq!(g, generation);
            assert!(used.insert(slot), "slot {slot} is still needed");
        }
        slots.done(18);
        let (_, slot) = slots.plan();
        assert!(slot != slots.durable.1 && !slots.pending.iter().rev().skip(1).any(|p| p.1 == slot));
        slots.done(20);
        assert_eq!(slots.durable.0, 20);
        assert_eq!(slots.free.len() as u64, slots.slots - 1);
    }

    #[test]
    fn row_16_vote_survives_the_corruption_of_one_copy() {
        let owner = Owner { cluster: 1, node: NodeId(1), disk: DiskId(3) };
        let mut file = vec![0u8; VOTE_LEN as usize];
        let put = |file: &mut Vec<u8>, generation: u64, slot| {
            let state = HardState { term: generation, vote: Some(NodeId(2)) };
            for op in (VoteRecord { state, generation, synced: 0 }).writes(&owner, FileName::Vote, slot) {
                if let DiskOp::WriteAt { offset, data, .. } = op {
                    file[offset as usize..][..128].copy_from_slice(&data[0]);
                }
            }
        };
        let read = |file: &[u8]| {
            let mut reader = VoteReader::default();
            reader.push(&owner, 0, file)?;
            reader.finish(&mut Vec::new()).map(|(r, slot)| (r.state.term, slot))
        };
        assert_eq!(read(&file), Err(OpenError::VoteLost));
        put(&mut file, 1, 0);
        put(&mut file, 2, 1);
        assert_eq!(read(&file), Ok((2, 1)));
        file[SLOT as usize + 9] ^= 1;
        assert_eq!(read(&file), Ok((2, 1)));
        file[(SLOT + PAGE) as usize + 9] ^= 1;
        assert_eq!(read(&file), Ok((1, 0)));
    }
}
