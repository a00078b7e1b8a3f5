//! The replica's side of Redis's protocol of replication.
//!
//! It always acknowledges the offset 0. A master would count a replica that has caught up for WAIT, and hand over to it
//! at FAILOVER.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::{Duration, Instant};

use quorate::codec::resp::write;

use super::mirror::{Command, Position};
use crate::cli::store::dump::{self, Visit};
use crate::cli::store::import::source::CONNECT;
use crate::tls::Stream;
use crate::tools::blocking_client::Connector;

/// A master sends something every ten seconds, and its own replicas wait this long.
const SILENCE: Duration = Duration::from_secs(60);

/// How often a quiet link looks whether it is still needed.
const LOOK: Duration = Duration::from_millis(10);

/// So many bytes of the stream are read ahead. The rest waits at the source.
const READ_AHEAD: u64 = 256 << 20;

const OTHER_WAY: &str = "without --follow, 'quorate import redis://…' copies by SCAN";

/// A master sends empty lines while it prepares its dump.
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

/// A replica's connection before its stream.
pub(super) struct Replication {
    wire: BufReader<Wire>,
    pub(super) start: Position,
    pub(super) has_dump: bool,
}

impl Replication {
    /// Connects as a replica that has everything up to `from`.
    pub(super) fn begin(connector: &Connector, address: &str, from: Option<&Position>) -> io::Result<Self> {
        let stream = connector.connect(address, || Ok(CONNECT))?;
        stream.socket.set_read_timeout(Some(LOOK))?;
        let mut wire =
            BufReader::with_capacity(64 << 10, Wire { stream, read: 0, done: None, told: Instant::now() });
        let (id, next) = from.map_or(("?", "-1".into()), |it| (&it.id, (it.offset + 1).to_string()));
        let mut reply = String::new();
        // Valkey sends deadlines of fields only to a replica of its own release. Redis refuses that option.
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

    /// Copies the dump into a file, and shows its keys meanwhile.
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
        // A dump that comes straight from memory ends with the mark that has announced it.
        self.wire.read_exact(&mut vec![0; head.strip_prefix("$EOF:").map_or(0, str::len)])
    }

    /// Reads the stream on a thread, which ends with the result.
    pub(super) fn listen(mut self) -> io::Result<Feed> {
        let ((sender, commands), done) = (channel(), Arc::new(AtomicU64::new(0)));
        self.wire.get_mut().done = Some(Arc::downgrade(&done));
        // The stream begins after the first acknowledgement.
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
    /// The offset up to which the commands were taken.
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

/// Counts what it reads, and acknowledges while it waits.
struct Wire {
    stream: Stream<TcpStream>,
    read: u64,
    done: Option<Weak<AtomicU64>>,
    /// The last acknowledgement.
    told: Instant,
}

impl Wire {
    fn send(&mut self, command: &[&str]) -> io::Result<()> {
        let mut bytes = Vec::new();
        write::request(&mut bytes, command);
        self.stream.write_all(&bytes)
    }

    /// Keeps the link alive, and returns how far its commands were taken.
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
