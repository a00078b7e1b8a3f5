//! The thread that gives the space of removed files back, at leisure.
//!
//! A file system that tells its disk what is free (`discard`) keeps the disk busy for that, about a second
//! for each GiB. After a burst of writes, several GiB of old segments may go at once, and every sync of
//! the log would wait behind them. So a file loses its name at once, and its space in small pieces.

use std::fs::File;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread;

use super::pacer::Pacer;
use crate::disk::is_nearly_full;

/// Bytes that are freed between two rests. That takes about as long as two short syncs.
pub(super) const PIECE: u64 = 1 << 20;

/// The most files that wait. Each holds a descriptor. Whoever removes another one frees it at once.
const MAX_WAITING: usize = 64;

/// Starts the thread, which takes files without a name. It ends after its last sender.
pub(super) fn start(served: &Arc<AtomicU64>) -> io::Result<SyncSender<File>> {
    let (sender, files) = sync_channel(MAX_WAITING);
    let served = Arc::clone(served);
    thread::Builder::new().name("reclaim".into()).spawn(move || {
        for file in files {
            let mut pacer = Pacer::new(&served);
            // After an error, closing the file frees the rest.
            let _ = empty(&file, || pacer.rest(|| is_nearly_full(&file)));
        }
    })?;
    Ok(sender)
}

/// Each piece is synced, because a file system with a journal frees space only when it commits.
fn empty(file: &File, mut rest: impl FnMut()) -> io::Result<()> {
    for len in shrinking(file.metadata()?.len(), 0) {
        file.set_len(len)?;
        file.sync_data()?;
        rest();
    }
    Ok(())
}

/// The lengths that a file has on its way down, without `from` and with `to`.
pub(super) fn shrinking(from: u64, to: u64) -> impl Iterator<Item = u64> {
    (0..from.saturating_sub(to).div_ceil(PIECE)).rev().map(move |pieces| to + pieces * PIECE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_emptied_with_a_rest_after_each_piece() {
        let file = tempfile::tempfile().unwrap();
        file.set_len(2 * PIECE + 7).unwrap();
        let mut lengths = Vec::new();
        empty(&file, || lengths.push(file.metadata().unwrap().len())).unwrap();
        assert_eq!(lengths, [2 * PIECE, PIECE, 0]);
    }
}
