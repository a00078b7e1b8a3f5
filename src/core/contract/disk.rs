//! Checks that a driver's disk implementation behaves as the library expects, by running the same random
//! operations on it and on a disk in memory and comparing the results.

use alloc::string::String;
use alloc::vec::Vec;
use alloc::{format, vec};

use bytes::Bytes;

use super::Violation;
use super::rule::require;
use crate::rng::Rng;
use crate::storage::testing::MemoryDisk;
use crate::storage::{DiskError, DiskOp, DiskReply, DiskResult, FileName};

/// The number of random disk operations that `check_disk` performs.
const OPERATIONS: usize = 4_000;

/// Checks your own disk implementation against a disk in memory.
///
/// `perform` must execute the given operation in a directory that is initially empty. That disk
/// executes the same operations, and all results must be equal.
///
/// This check cannot test durability across a power failure. You must ensure yourself that a
/// [`Sync`](DiskOp::Sync) reaches the storage medium.
///
/// # Panics
///
/// Panics if a result differs. The message names the operation and describes its required behaviour.
pub fn check_disk(mut perform: impl FnMut(&DiskOp) -> DiskResult) {
    if let Err(violation) = run(&mut perform) {
        panic!("{violation}");
    }
}

fn run(perform: &mut dyn FnMut(&DiskOp) -> DiskResult) -> Result<(), Violation> {
    let mut rng = Rng::new(1);
    let mut model = MemoryDisk::default();
    for n in 0..OPERATIONS {
        let op = if n == 0 { DiskOp::List } else { draw(&mut rng) };
        let expected = expect(&mut model, &op);
        let got = perform(&op);
        require!(
            is_alike(&got, &expected),
            DiskOperations,
            "operation {n}, {}, returned {}, and not {}. {}",
            brief(&op),
            told(&got),
            told(&expected),
            rule(&op)
        );
        // A faulty write can still report success, so read the whole file back and compare it.
        if let Some(file) = written(&op) {
            let read = DiskOp::ReadAt { file, offset: 0, len: u64::MAX };
            let (got, expected) = (perform(&read), expect(&mut model, &read));
            require!(
                got == expected,
                DiskOperations,
                "after operation {n}, {}, {file} has other bytes than it should: {} and not {}. {}",
                brief(&op),
                told(&got),
                told(&expected),
                rule(&op)
            );
        }
    }
    let list = DiskOp::List;
    let (got, expected) = (perform(&list), expect(&mut model, &list));
    require!(
        got == expected,
        DiskOperations,
        "the directory has other files in the end: {} and not {}",
        told(&got),
        told(&expected)
    );
    Ok(())
}

/// Performs `op` on the `model`. An empty write never makes a real file longer, so the model gets it at offset 0.
fn expect(model: &mut MemoryDisk, op: &DiskOp) -> DiskResult {
    let mut op = op.clone();
    match &mut op {
        DiskOp::WriteAt { offset, data, .. } if data.iter().all(Bytes::is_empty) => *offset = 0,
        DiskOp::Zero { offset, len: 0, .. } => *offset = 0,
        _ => {}
    }
    model.perform(op)
}

/// Generates a random disk operation. Only a few file names are used, so that operations often hit the same
/// file.
fn draw(rng: &mut Rng) -> DiskOp {
    let names = [
        FileName::Identity,
        FileName::Vote,
        FileName::Segment(1),
        FileName::Segment(2),
        FileName::Spare(3),
        FileName::Temporary(4),
        FileName::Snapshot { index: 5, term: 1 },
    ];
    let name = |rng: &mut Rng| names[rng.below(names.len() as u64) as usize];
    let file = name(rng);
    let offset = rng.below(3_000);
    match rng.below(14) {
        0 => DiskOp::List,
        1 => DiskOp::ReadAt { file, offset, len: [0, 5, 1_000, u64::MAX][rng.below(4) as usize] },
        2 | 3 => DiskOp::Create { file },
        4 => DiskOp::Recycle { from: file, to: FileName::Temporary(9) },
        5 => DiskOp::Zero { file, offset, len: rng.below(2_000) },
        6 => DiskOp::Truncate { file, len: offset },
        7 => DiskOp::Sync { file },
        8 => DiskOp::Rename { from: file, to: other(names, file, rng) },
        9 => DiskOp::Remove { file },
        10 => DiskOp::SyncDirectory,
        _ => {
            let chunk = |rng: &mut Rng| Bytes::from(vec![rng.next_u64() as u8; rng.below(900) as usize]);
            DiskOp::WriteAt { file, offset, data: (0..rng.below(80)).map(|_| chunk(rng)).collect() }
        }
    }
}

fn other(names: [FileName; 7], file: FileName, rng: &mut Rng) -> FileName {
    let others: Vec<FileName> = names.into_iter().filter(|name| *name != file).collect();
    others[rng.below(others.len() as u64) as usize]
}

fn written(op: &DiskOp) -> Option<FileName> {
    match op {
        DiskOp::WriteAt { file, .. }
        | DiskOp::Zero { file, .. }
        | DiskOp::Truncate { file, .. }
        | DiskOp::Create { file }
        | DiskOp::Rename { to: file, .. } => Some(*file),
        _ => None,
    }
}

/// Returns whether two results are equivalent for a node. All `DiskError::Io` errors count as equal, whatever
/// their file and error number.
fn is_alike(one: &DiskResult, other: &DiskResult) -> bool {
    match (one, other) {
        (Err(DiskError::Io(..)), Err(DiskError::Io(..))) => true,
        _ => one == other,
    }
}

pub(super) fn brief(op: &DiskOp) -> String {
    match op {
        DiskOp::WriteAt { file, offset, data } => {
            let bytes: usize = data.iter().map(Bytes::len).sum();
            format!("WriteAt {file} {offset}, {bytes} bytes in {} chunks", data.len())
        }
        other => format!("{other:?}"),
    }
}

fn told(result: &DiskResult) -> String {
    match result {
        Ok(DiskReply::Bytes(bytes)) if bytes.len() > 40 => {
            format!("{} bytes that begin with {:?}", bytes.len(), &bytes[..20])
        }
        other => format!("{other:?}"),
    }
}

/// Returns the required behaviour of `op` as a sentence, for the failure message.
#[deny(clippy::wildcard_enum_match_arm)]
fn rule(op: &DiskOp) -> &'static str {
    match op {
        DiskOp::List => "List all files of the storage with their lengths, in ascending order of FileName.",
        DiskOp::ReadAt { .. } => "Read as many bytes as there are, and NotFound if the file does not exist.",
        DiskOp::Create { .. } => "Create an empty file, and empty one that exists.",
        DiskOp::Recycle { .. } => "Rename the file if it exists, and create an empty one if not.",
        DiskOp::WriteAt { .. } => {
            "Write all chunks one after the other at the offset, and nothing else. A gap before them is zeros. Never \
             create the file."
        }
        DiskOp::Zero { .. } => {
            "Write zeros to exactly this range, and make the file longer if it ends before."
        }
        DiskOp::Truncate { .. } => "Shorten the file. Never make it longer.",
        DiskOp::Sync { .. } | DiskOp::SyncDirectory => {
            "Make it durable, and NotFound if the file does not exist."
        }
        DiskOp::Rename { .. } => "Replace the target, with its bytes. NotFound if the file does not exist.",
        DiskOp::Remove { .. } => "Remove the file. One that does not exist is no error.",
        DiskOp::SetAside { .. } => "Move the file into the folder, and replace nothing there.",
    }
}
