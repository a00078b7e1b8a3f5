//! Frees the disk space of old files in small chunks, and in the background if the disk has enough free space.
//!
//! On a file system mounted with `discard`, freeing space keeps the disk busy. In a measurement, freeing 140 MB
//! at once delayed the fsyncs of other files by 60 to 90 ms, while chunks of 4 MiB delayed them by 4 ms.
//!
//! The log keeps as many files for reuse as it needed between its last two snapshots. Other files are
//! unlinked at once, and their space is freed later. So `df` can lag behind `du` by a few GiB.

use std::fs::File;
use std::sync::mpsc::{SyncSender, TrySendError};

use super::errors::{Failed, sync};
use super::sys;

/// The number of bytes freed between two fsyncs when the space is needed immediately.
pub(super) const CHUNK: u64 = 4 << 20;

/// The number of bytes freed between two sleeps in the background. Freeing this much takes about as long as two
/// short fsyncs.
const UNHURRIED_CHUNK: u64 = 1 << 20;

/// The free disk space, in bytes, below which removed files are freed immediately instead of in the background.
pub(crate) const PLENTY: u64 = 1 << 30;

/// A handle to the background thread that gradually frees the space of unlinked files.
#[derive(Debug, Clone)]
pub(crate) struct Reclaimer {
    pub(crate) files: SyncSender<File>,
    /// The free disk space, in bytes, below which the background thread accepts no files.
    pub(crate) min_free: u64,
}

impl Reclaimer {
    /// Tries to queue `file` for the background thread. Returns the file if the caller must free it
    /// immediately: because it is small, the disk is nearly full, or the queue is full.
    fn offer(&self, file: File, len: u64) -> Option<File> {
        if len <= CHUNK || !has_free(&file, self.min_free) {
            return Some(file);
        }
        self.files.try_send(file).err().map(|(TrySendError::Full(it) | TrySendError::Disconnected(it))| it)
    }
}

/// Frees the space of an unlinked file, through `reclaimer` if possible. Does nothing if the file still has
/// another hard link, for example in a backup.
pub(super) fn free(file: File, reclaimer: Option<&Reclaimer>) {
    let Some(len) = sys::length_if_unlinked(&file) else { return };
    let left = match reclaimer {
        Some(reclaimer) => reclaimer.offer(file, len),
        None => Some(file),
    };
    if let Some(file) = left {
        // An error can be ignored, because closing the file frees the remaining space anyway.
        let _ = shorten(&file, 0);
    }
}

/// Returns whether the file system of `file` has at least `bytes` bytes free. Returns false if that cannot be
/// determined.
pub(crate) fn has_free(file: &File, bytes: u64) -> bool {
    sys::free_bytes(file).is_some_and(|free| free >= bytes)
}

/// Truncates `file` to `len` bytes in chunks, with an fsync after each chunk but the last. Does nothing if the
/// file is already shorter.
pub(super) fn shorten(file: &File, len: u64) -> Result<(), Failed> {
    shorten_by(CHUNK, file, len, sync, &mut || {})
}

/// Like `shorten`, but uses smaller chunks, and calls `rest` between them so that the caller can sleep.
pub(super) fn shorten_at_leisure(file: &File, len: u64, rest: &mut dyn FnMut()) -> Result<(), Failed> {
    shorten_by(UNHURRIED_CHUNK, file, len, sync, rest)
}

fn shorten_by(
    chunk: u64,
    file: &File,
    len: u64,
    sync: fn(&File) -> Result<(), Failed>,
    rest: &mut dyn FnMut(),
) -> Result<(), Failed> {
    let mut end = file.metadata()?.len();
    while end > len {
        end = end.saturating_sub(chunk).max(len);
        file.set_len(end)?;
        if end > len {
            // Fsync after each chunk, because a journaling file system only frees the space when its journal
            // commits.
            sync(file)?;
            rest();
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file_of(len: u64) -> File {
        let file = tempfile::tempfile().unwrap();
        file.set_len(len).unwrap();
        file
    }

    fn length(file: &File) -> u64 {
        file.metadata().unwrap().len()
    }

    #[test]
    fn background_truncation_sleeps_between_chunks_and_never_grows_the_file() {
        let file = file_of(2 * UNHURRIED_CHUNK + 7);
        let mut at_rests = Vec::new();
        for len in [5, 9] {
            shorten_at_leisure(&file, len, &mut || at_rests.push(length(&file))).unwrap();
            assert_eq!(length(&file), 5, "it never grows");
        }
        assert_eq!(at_rests, [UNHURRIED_CHUNK + 7, 7]);
    }

    #[test]
    fn chunked_truncation_stops_when_an_fsync_fails() {
        let file = file_of(25);
        let fails = |_: &File| Err(Failed::InSync(std::io::ErrorKind::Other.into()));
        assert!(matches!(shorten_by(10, &file, 0, fails, &mut || {}), Err(Failed::InSync(_))));
        assert_eq!(length(&file), 15);
    }

    /// Frees files of the given `lengths`. Returns each file's length afterwards, and the lengths of the files
    /// that were queued for the reclaimer.
    #[cfg(unix)]
    fn freed(min_free: u64, lengths: &[u64]) -> (Vec<u64>, Vec<u64>) {
        let (files, taken) = std::sync::mpsc::sync_channel(1);
        let reclaimer = Reclaimer { files, min_free };
        let left = lengths.iter().map(|&len| {
            let file = file_of(len);
            free(file.try_clone().unwrap(), Some(&reclaimer));
            length(&file)
        });
        (left.collect(), taken.try_iter().map(|file| length(&file)).collect())
    }

    #[test]
    #[cfg(unix)]
    fn large_file_is_freed_in_the_background_unless_the_queue_is_full() {
        assert_eq!(freed(0, &[CHUNK, CHUNK + 1, CHUNK + 2]), (vec![0, CHUNK + 1, 0], vec![CHUNK + 1]));
    }

    #[test]
    #[cfg(unix)]
    fn removed_file_is_freed_immediately_when_the_disk_is_nearly_full() {
        assert_eq!(freed(u64::MAX, &[CHUNK + 1]), (vec![0], vec![]));
    }
}
