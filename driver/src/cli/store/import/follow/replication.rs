//! The replica's side of Redis's replication protocol (PSYNC).
//!
//! This replica always acknowledges offset 0. Otherwise the master would count it as a caught-up replica for
//! WAIT, and could choose it as the target of FAILOVER.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::{Duration, Instant};

use quorate::redis::resp::write;

use super::mirror::{Command, Position};
use crate::cli::store::dump::{self, Visit};
use crate::cli::store::import::source::CONNECT;
use crate::tls::Stream;
use crate::tools::blocking_client::Connector;

/// The timeout for a silent master. A master pings every ten seconds, and Redis's own replicas use this timeout
/// too.
const SILENCE: Duration = Duration::from_secs(60);

/// The interval at which an idle reader thread checks whether its connection is still needed.
const LOOK: Duration = Duration::from_millis(10);

/// The maximum number of stream bytes that are read ahead of the replay. Any further data stays buffered at the
/// source.
const READ_AHEAD: u64 = 256 << 20;

const OTHER_WAY: &str = "without --follow, 'quorate import redis://…' copies by SCAN";

/// Reads the next non-empty line. A master sends empty lines as keepalives while it prepares its dump.
fn line(wire: &mut impl BufRead) -> io::Result<String> {
    let mut line = String::new();
    while line.trim().is_empty() {
        line.clear();
        if wire.take(1024).read_line(&mut line)? == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(line.trim().into())
}

/// A replication connection after the handshake and before the command stream begins.
pub(super) struct Replication {
    wire: BufReader<Wire>,
    pub(super) start: Position,
    pub(super) has_dump: bool,
}

impl Replication {
    /// Connects as a replica and sends PSYNC. Asks to continue from the position `from` if given, and otherwise
    /// for a full sync.
    pub(super) fn begin(connector: &Connector, address: &str, from: Option<&Position>) -> io::Result<Self> {
        let stream = connector.connect(address, || Ok(CONNECT))?;
        stream.socket.set_read_timeout(Some(LOOK))?;
        let mut wire =
            BufReader::with_capacity(64 << 10, Wire { stream, read: 0, done: None, told: Instant::now() });
        let (id, next) = from.map_or(("?", "-1".into()), |it| (&it.id, (it.offset + 1).to_string()));
        let mut reply = String::new();
        // Announce version 9.0.0, because Valkey sends the expiry times of hash fields only to a replica of its
        // own release. Redis rejects this option, and that error is ignored.
        for command in [
            &["REPLCONF", "version", "9.0.0"][..],
            &["REPLCONF", "capa", "eof", "capa", "psync2"],
            &["PSYNC", id, &next],
        ] {
            wire.get_mut().send(command)?;
            reply = line(&mut wire)?;
        }
        let (id, offset, has_dump) = match (&reply.split(' ').collect::<Vec<_>>()[..], from) {
            (&["+FULLRESYNC", id, offset], _) => (id, offset.parse().map_err(io::Error::other)?, true),
            (&["+CONTINUE", id], Some(from)) => (id, from.offset, false),
            _ => {
                return Err(io::Error::other(format!("it refuses PSYNC ({reply}); {OTHER_WAY}")));
            }
        };
        Ok(Self { wire, start: Position { id: id.into(), offset }, has_dump })
    }

    /// Receives the master's RDB dump into `file`, and calls `visit` for each entry as it arrives.
    pub(super) fn receive(&mut self, file: &File, visit: Visit<'_>) -> io::Result<()> {
        struct Tee<R, W>(R, W);
        impl<R: Read, W: Write> Read for Tee<R, W> {
            fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
                self.0.read(to).and_then(|len| self.1.write_all(&to[..len]).map(|()| len))
            }
        }

        let head = line(&mut self.wire)?;
        let mut tee = Tee(&mut self.wire, BufWriter::with_capacity(256 << 10, file));
        dump::read_rdb(&mut tee, visit)
            .and_then(|()| tee.1.flush())
            .map_err(|why| io::Error::new(why.kind(), format!("its dump: {why}")))?;
        // In a diskless transfer, the dump ends with the delimiter that its `$EOF:` header announced. Skip that
        // delimiter.
        self.wire.read_exact(&mut vec![0; head.strip_prefix("$EOF:").map_or(0, str::len)])
    }

    /// Starts a thread that reads the command stream, and returns the receiving end. The thread exits when the
    /// returned `Feed` is dropped.
    pub(super) fn listen(mut self) -> io::Result<Feed> {
        let ((sender, commands), done) = (channel(), Arc::new(AtomicU64::new(0)));
        self.wire.get_mut().done = Some(Arc::downgrade(&done));
        // The master starts sending the stream only after the first acknowledgement.
        self.wire.get_mut().send(&["REPLCONF", "ACK", "0"])?;
        thread::Builder::new()
            .name("source".into())
            .spawn(move || self.pump(&sender).map_err(|it| drop(sender.send(Err(it)))))?;
        Ok(Feed { commands, done })
    }

    fn pump(&mut self, to: &Sender<Command>) -> io::Result<()> {
        let taken = |wire: &BufReader<Wire>| wire.get_ref().read - wire.buffer().len() as u64;
        let (before, start) = (taken(&self.wire), self.start.offset);
        loop {
            let argv = dump::aof::command(&mut self.wire)?;
            let offset = start.saturating_add(taken(&self.wire) - before);
            if argv.is_empty() || to.send(Ok((argv, offset))).is_err() {
                return Err(io::Error::other("it has closed the connection"));
            }
            while offset.saturating_sub(self.wire.get_mut().acknowledge()?.max(start)) > READ_AHEAD {
                thread::sleep(LOOK);
            }
        }
    }
}

pub(super) struct Feed {
    commands: Receiver<Command>,
    /// The replication offset up to which commands have been consumed. The reader thread uses it to limit its
    /// read-ahead.
    done: Arc<AtomicU64>,
}

impl Feed {
    pub(super) fn next(&self) -> Command {
        self.commands
            .recv()
            .map_err(io::Error::other)?
            .inspect(|(_, offset)| self.done.store(*offset, Relaxed))
    }
}

/// The socket of a replication connection. It counts the bytes read, and keeps sending acknowledgements while
/// it waits for data.
struct Wire {
    stream: Stream<TcpStream>,
    read: u64,
    done: Option<Weak<AtomicU64>>,
    /// The time at which the last acknowledgement was sent.
    told: Instant,
}

impl Wire {
    fn send(&mut self, command: &[&str]) -> io::Result<()> {
        let mut bytes = Vec::new();
        write::request(&mut bytes, command);
        self.stream.write_all(&bytes)
    }

    /// Sends a keepalive acknowledgement if one is due, and returns the offset up to which commands have been
    /// consumed. Fails if the `Feed` has been dropped.
    fn acknowledge(&mut self) -> io::Result<u64> {
        let Some(done) = &self.done else { return Ok(0) };
        let done = done.upgrade().ok_or(ErrorKind::BrokenPipe)?.load(Relaxed);
        if self.told.elapsed() > 20 * LOOK {
            self.told = Instant::now();
            self.send(&["REPLCONF", "ACK", "0"])?;
        }
        Ok(done)
    }
}

impl Read for Wire {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        let began = Instant::now();
        while began.elapsed() < SILENCE {
            self.acknowledge()?;
            match self.stream.read(to) {
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
                read => return read.inspect(|len| self.read += *len as u64),
            }
        }
        Err(ErrorKind::TimedOut.into())
    }
}
