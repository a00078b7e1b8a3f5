//! Handles Ctrl-C and SIGTERM for commands that must clean up.

use std::io::{self, Read};
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::low_level::pipe;

/// The readable end of a pipe into which both signals put a byte.
#[derive(Debug)]
pub(crate) struct Interrupt {
    reader: UnixStream,
    seen: AtomicBool,
}

impl Interrupt {
    /// Handles both signals until the process ends.
    pub(crate) fn watch() -> io::Result<Self> {
        let (reader, writer) = UnixStream::pair()?;
        writer.set_nonblocking(true)?;
        pipe::register(SIGINT, writer.try_clone()?)?;
        pipe::register(SIGTERM, writer)?;
        Ok(Self { reader, seen: AtomicBool::new(false) })
    }

    /// Whether a signal has arrived, now or earlier. Waits at most `timeout`.
    pub(crate) fn wait(&self, timeout: Duration) -> bool {
        if !self.seen.load(Ordering::Relaxed) {
            // A read timeout cannot be zero, so the socket becomes non-blocking instead.
            let _ = self.reader.set_nonblocking(timeout.is_zero());
            let _ = self.reader.set_read_timeout(Some(timeout).filter(|p| !p.is_zero()));
            let came = matches!((&self.reader).read(&mut [0; 16]), Ok(1..));
            self.seen.fetch_or(came, Ordering::Relaxed);
        }
        self.seen.load(Ordering::Relaxed)
    }
}
