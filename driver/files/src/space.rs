//! Frees the space of files in pieces, and in the background if the disk has enough free space.
//!
//! A file system with `discard` keeps the disk busy when it frees space. Freeing 140 MB at once delayed the
//! syncs of other files for 60 to 90 ms, and in pieces of 4 MiB for 4 ms.

use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::sync::mpsc::{SyncSender, TrySendError};

use super::errors::{Failed, sync};

/// The bytes that are freed between two syncs when the space is needed now.
pub(super) const CHUNK: u64 = 4 << 20;

/// Bytes that are freed between two rests. That takes about as long as two short syncs.
const UNHURRIED_CHUNK: u64 = 1 << 20;

/// With less free space than this, removed files give theirs back at once. Bytes.
pub(crate) const PLENTY: u64 = 1 << 30;

/// Takes unlinked files, and frees their space later.
#[derive(Debug, Clone)]
pub(crate) struct Reclaimer {
    pub(crate) files: SyncSender<File>,
    /// It takes none while the disk has fewer free bytes.
    pub(crate) min_free: u64,
}

impl Reclaimer {
    /// Returns the file if its space is to be freed at once.
    fn offer(&self, file: File, len: u64) -> Option<File> {
        if len <= CHUNK || !has_free(&file, self.min_free) {
            return Some(file);
        }
        self.files.try_send(file).err().map(|(TrySendError::Full(it) | TrySendError::Disconnected(it))| it)
    }
}

/// Frees the space of an unlinked file, unless it has another hard link, as in a backup.
pub(super) fn free(file: File, reclaimer: Option<&Reclaimer>) {
    let Some(metadata) = file.metadata().ok().filter(|it| it.nlink() == 0) else { return };
    let left = match reclaimer {
        Some(reclaimer) => reclaimer.offer(file, metadata.len()),
        None => Some(file),
    };
    if let Some(file) = left {
        // After an error, closing the file frees the rest.
        let _ = shorten(&file, 0);
    }
}

/// Whether the file system of `file` is known to have so many free bytes.
pub(crate) fn has_free(file: &File, bytes: u64) -> bool {
    free_bytes(file).is_some_and(|free| free >= bytes)
}

/// The free bytes of the file system of `file`, if it reports them.
pub(super) fn free_bytes(file: &File) -> Option<u64> {
    rustix::fs::fstatvfs(file).ok().map(|it| it.f_bavail.saturating_mul(it.f_frsize))
}

/// Truncates a file to `len`, unless it is shorter. The last piece is not synced.
pub(super) fn shorten(file: &File, len: u64) -> Result<(), Failed> {
    shorten_by(CHUNK, file, len, sync, &mut || {})
}

/// The same in smaller pieces, with a `rest` between them.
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
            // A file system with a journal frees space only when it commits.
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
    fn a_file_is_shortened_with_a_rest_between_its_pieces() {
        let file = file_of(2 * UNHURRIED_CHUNK + 7);
        let mut at_rests = Vec::new();
        for len in [5, 9] {
            shorten_at_leisure(&file, len, &mut || at_rests.push(length(&file))).unwrap();
            assert_eq!(length(&file), 5, "it never grows");
        }
        assert_eq!(at_rests, [UNHURRIED_CHUNK + 7, 7]);
    }

    #[test]
    fn the_next_piece_waits_for_the_sync_of_the_last() {
        let file = file_of(25);
        let fails = |_: &File| Err(Failed::InSync(std::io::ErrorKind::Other.into()));
        assert!(matches!(shorten_by(10, &file, 0, fails, &mut || {}), Err(Failed::InSync(_))));
        assert_eq!(length(&file), 15);
    }

    /// The lengths of files after they were freed, and of those that the reclaimer has taken.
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
    fn a_long_file_is_left_to_the_reclaimer_while_that_has_room() {
        assert_eq!(freed(0, &[CHUNK, CHUNK + 1, CHUNK + 2]), (vec![0, CHUNK + 1, 0], vec![CHUNK + 1]));
    }

    #[test]
    fn a_nearly_full_disk_gets_its_space_at_once() {
        assert_eq!(freed(u64::MAX, &[CHUNK + 1]), (vec![0], vec![]));
    }
}
