//! Catches Ctrl-C and SIGTERM for command-line tools that must clean up before they exit.

use std::io::{self, Read};
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::low_level::pipe;

/// Detects SIGINT and SIGTERM. Holds the read end of a pipe to which both signal handlers write a byte.
#[derive(Debug)]
pub(crate) struct Interrupt {
    reader: UnixStream,
    seen: AtomicBool,
}

impl Interrupt {
    /// Installs handlers for SIGINT and SIGTERM, which stay in place until the process exits.
    pub(crate) fn watch() -> io::Result<Self> {
        let (reader, writer) = UnixStream::pair()?;
        writer.set_nonblocking(true)?;
        pipe::register(SIGINT, writer.try_clone()?)?;
        pipe::register(SIGTERM, writer)?;
        Ok(Self { reader, seen: AtomicBool::new(false) })
    }

    /// Waits up to `timeout` for a signal. Returns whether a signal has arrived, during this call or earlier.
    pub(crate) fn wait(&self, timeout: Duration) -> bool {
        if !self.seen.load(Ordering::Relaxed) {
            // `set_read_timeout` rejects a zero timeout, so make the socket non-blocking in that case.
            let _ = self.reader.set_nonblocking(timeout.is_zero());
            let _ = self.reader.set_read_timeout(Some(timeout).filter(|p| !p.is_zero()));
            let came = matches!((&self.reader).read(&mut [0; 16]), Ok(1..));
            self.seen.fetch_or(came, Ordering::Relaxed);
        }
        self.seen.load(Ordering::Relaxed)
    }
}
