//! The thread that frees the space of removed files in the background.
//!
//! With `discard`, a disk is busy for about a second for each GiB that is freed. After a burst of writes,
//! several GiB of old segments may go at once, and every sync of the log would wait behind them. So a file
//! loses its name at once, and its [space] in small pieces.

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::mpsc::sync_channel;
use std::thread;

use super::pacer::Pacer;
use crate::space::{self, PLENTY, Reclaimer};

/// The most files that wait, each with a descriptor. Further files are freed at once by the thread that
/// removes them.
const MAX_WAITING: usize = 64;

/// Starts the thread. It ends after the last clone of the result.
pub(super) fn start(served: &Arc<AtomicU64>) -> io::Result<Reclaimer> {
    let (files, waiting) = sync_channel(MAX_WAITING);
    let served = Arc::clone(served);
    thread::Builder::new().name("reclaim".into()).spawn(move || {
        for file in waiting {
            let mut pacer = Pacer::new(&served);
            // After an error, closing the file frees the rest.
            let _ =
                space::shorten_at_leisure(&file, 0, &mut || pacer.rest(|| !space::has_free(&file, PLENTY)));
        }
    })?;
    Ok(Reclaimer { files, min_free: PLENTY })
}
