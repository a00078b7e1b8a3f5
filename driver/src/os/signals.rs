//! Handles the signals of a running node.
//!
//! * SIGTERM and SIGINT request a stop. So does the end of standard input, for a node that must exit with its
//!   parent process.
//! * SIGHUP requests a reload of the settings.
//! * SIGCONT shows that the process has resumed after being suspended.

use std::io::{self, Read};
use std::os::unix::net::UnixStream as StdUnixStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use mio::net::UnixStream;
use mio::{Interest, Registry, Token};
use signal_hook::consts::{SIGCONT, SIGHUP, SIGINT, SIGTERM};
use signal_hook::flag;
use signal_hook::low_level::pipe;

/// Calls `reload` after each SIGHUP, on a thread of its own.
pub(crate) fn on_hangup(mut reload: impl FnMut() + Send + 'static) -> io::Result<()> {
    let (mut reader, writer) = StdUnixStream::pair()?;
    pipe::register(SIGHUP, writer)?;
    let wait = move || {
        while reader.read_exact(&mut [0]).is_ok() {
            reload();
        }
    };
    thread::Builder::new().name("reload".into()).spawn(wait).map(drop)
}

/// Receives requests to stop the node. Each request writes one byte to a pipe that the event loop polls.
#[derive(Debug)]
pub struct StopSignal {
    reader: UnixStream,
    writer: StdUnixStream,
    was_resumed: Arc<AtomicBool>,
}

/// A handle through which another thread can ask the node to stop.
#[derive(Debug)]
pub(crate) struct Stopper(StdUnixStream);

impl Stopper {
    /// Requests a graceful stop. A second request stops the node immediately.
    pub(crate) fn stop(&self) {
        // Errors are harmless: a full pipe already holds stop requests, and a closed pipe means that the node
        // has ended.
        let _ = io::Write::write(&mut &self.0, b"s");
    }
}

impl StopSignal {
    /// Creates a stop signal without installing signal handlers, so that only a [`Stopper`] can request a stop.
    pub(crate) fn new() -> io::Result<Self> {
        let (reader, writer) = StdUnixStream::pair()?;
        reader.set_nonblocking(true)?;
        writer.set_nonblocking(true)?;
        Ok(Self { reader: UnixStream::from_std(reader), writer, was_resumed: Arc::default() })
    }

    pub(crate) fn stopper(&self) -> io::Result<Stopper> {
        self.writer.try_clone().map(Stopper)
    }

    /// Creates a stop signal that SIGTERM and SIGINT trigger for the rest of the process's life. Also keeps
    /// SIGHUP from terminating the process, because it only means that the settings should be reloaded or that
    /// the terminal is gone.
    pub fn install() -> io::Result<Self> {
        let signal = Self::new()?;
        pipe::register(SIGTERM, signal.writer.try_clone()?)?;
        pipe::register(SIGINT, signal.writer.try_clone()?)?;
        flag::register(SIGHUP, Arc::new(AtomicBool::new(false)))?;
        flag::register(SIGCONT, Arc::clone(&signal.was_resumed))?;
        Ok(signal)
    }

    /// Returns whether the process has received SIGCONT, and so has resumed after a suspension, since the last
    /// call.
    pub(crate) fn take_resumption(&self) -> bool {
        self.was_resumed.swap(false, Ordering::Relaxed)
    }

    /// Starts a thread that requests a stop when standard input is closed.
    pub fn watch_stdin(&self) -> io::Result<()> {
        let writer = self.writer.try_clone()?;
        thread::Builder::new().name("parent".into()).spawn(move || {
            let _ = io::copy(&mut io::stdin(), &mut io::sink());
            let _ = io::Write::write(&mut &writer, b"s");
        })?;
        Ok(())
    }

    /// Registers the pipe with the poll.
    pub(crate) fn register(&mut self, registry: &Registry, token: Token) -> io::Result<()> {
        registry.register(&mut self.reader, token, Interest::READABLE)
    }

    /// Returns the number of stop requests that have arrived since the last call.
    pub(crate) fn take(&mut self) -> usize {
        let mut bytes = [0; 16];
        let mut requests = 0;
        while let Ok(n @ 1..) = self.reader.read(&mut bytes) {
            requests += n;
        }
        requests
    }
}
