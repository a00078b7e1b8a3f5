//! The thread that frees the disk space of removed files in the background.
//!
//! With the `discard` mount option, freeing space keeps the disk busy for about one second per GiB. After a
//! burst of writes, several GiB of old segments may be removed at once, and every fsync of the log would have
//! to wait for that. A file is therefore unlinked immediately, but its [space] is freed in small chunks.

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::mpsc::sync_channel;
use std::thread;

use crate::pacer::Pacer;
use crate::space::{self, PLENTY, Reclaimer};

/// The maximum number of queued files, each of which holds a file descriptor. When the queue is full, the
/// thread that removes a file frees it immediately.
const MAX_WAITING: usize = 64;

/// Starts the reclaim thread. The thread exits once all clones of the returned `Reclaimer` are dropped and its
/// queue is empty.
pub(crate) fn start(served: &Arc<AtomicU64>) -> io::Result<Reclaimer> {
    let (files, waiting) = sync_channel(MAX_WAITING);
    let served = Arc::clone(served);
    thread::Builder::new().name("reclaim".into()).spawn(move || {
        for file in waiting {
            let mut pacer = Pacer::new(&served);
            // An error can be ignored, because closing the file frees the remaining space anyway.
            let _ =
                space::shorten_at_leisure(&file, 0, &mut || pacer.rest(|| !space::has_free(&file, PLENTY)));
        }
    })?;
    Ok(Reclaimer { files, min_free: PLENTY })
}
