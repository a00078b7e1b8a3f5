//! Requests to stop: SIGTERM, SIGINT, or the end of standard input for a node that must end with
//! its parent. Requests to reload: SIGHUP. The end of a pause: SIGCONT.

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

/// The readable end of a pipe. Every request to stop writes a byte to it.
#[derive(Debug)]
pub struct StopSignal {
    reader: UnixStream,
    writer: StdUnixStream,
    was_resumed: Arc<AtomicBool>,
}

/// Requests a stop.
#[derive(Debug)]
pub(crate) struct Stopper(StdUnixStream);

impl Stopper {
    /// Requests a stop. A second request ends the node at once.
    pub(crate) fn stop(&self) {
        // An error is harmless: a full pipe holds requests already, and a closed one means that the node has
        // ended.
        let _ = io::Write::write(&mut &self.0, b"s");
    }
}

impl StopSignal {
    /// No signals: only a [`Stopper`] requests a stop.
    pub(crate) fn new() -> io::Result<Self> {
        let (reader, writer) = StdUnixStream::pair()?;
        reader.set_nonblocking(true)?;
        writer.set_nonblocking(true)?;
        Ok(Self { reader: UnixStream::from_std(reader), writer, was_resumed: Arc::default() })
    }

    pub(crate) fn stopper(&self) -> io::Result<Stopper> {
        self.writer.try_clone().map(Stopper)
    }

    /// Handles SIGTERM and SIGINT for the rest of the process. SIGHUP stops nothing: it means that
    /// settings should be reloaded, or that the terminal is gone.
    pub fn install() -> io::Result<Self> {
        let signal = Self::new()?;
        pipe::register(SIGTERM, signal.writer.try_clone()?)?;
        pipe::register(SIGINT, signal.writer.try_clone()?)?;
        flag::register(SIGHUP, Arc::new(AtomicBool::new(false)))?;
        flag::register(SIGCONT, Arc::clone(&signal.was_resumed))?;
        Ok(signal)
    }

    /// Whether the process was stopped and has continued since the last call.
    pub(crate) fn take_resumption(&self) -> bool {
        self.was_resumed.swap(false, Ordering::Relaxed)
    }

    /// Treats the end of standard input as a request to stop, too.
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

    /// How many requests have come since the last call.
    pub(crate) fn take(&mut self) -> usize {
        let mut bytes = [0; 16];
        let mut requests = 0;
        while let Ok(n @ 1..) = self.reader.read(&mut bytes) {
            requests += n;
        }
        requests
    }
}
