//! The server that is followed: its address, and the replica's side of its protocol of replication.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use std::{env, thread};

use bytes::Bytes;
use percent_encoding::percent_decode_str;
use quorate::codec::resp::{Value, write};

use crate::address;
use crate::cli::nodes::accepted;
use crate::cli::store::dump::{self, Visit};
use crate::flags::Usage;
use crate::tls::{Stream, TlsFiles};
use crate::tools::blocking_client::{BlockingConnection, Connector};
use crate::tools::node_info::NodeInfo;

/// A master sends something every ten seconds, and its own replicas wait this long.
const SILENCE: Duration = Duration::from_secs(60);

const CONNECT: Duration = Duration::from_secs(5);

/// How often a quiet link looks whether there is something to acknowledge.
const LOOK: Duration = Duration::from_millis(10);

/// So many bytes of the stream are read ahead. The rest waits at the source.
const READ_AHEAD: u64 = 256 << 20;

/// The commands of the stream, each with the offset of its end.
type Command = io::Result<(Vec<Bytes>, u64)>;

pub(in super::super) struct Source {
    /// `host:port`. Messages show only this, because the URL may have a password.
    pub(super) address: String,
    connector: Connector,
}

/// A place in the history of a master.
#[derive(Debug, Clone, Default)]
pub(super) struct Position {
    pub(super) id: String,
    pub(super) offset: u64,
}

impl Position {
    /// Where a master stands, by its INFO.
    pub(super) fn of(info: &Value) -> io::Result<Self> {
        let info = NodeInfo::parse(&String::from_utf8_lossy(info.text().map_or(&[], |text| text)));
        match (info.text("role"), info.text("master_replid"), info.number("master_repl_offset")) {
            _ if info.text("cluster_enabled") == Some("1") => {
                Err(io::Error::other("it is part of a cluster; import a dump of each master instead"))
            }
            (Some("master"), Some(id), Some(offset)) => Ok(Self { id: id.into(), offset }),
            _ => Err(io::Error::other("it is no master; follow its master instead")),
        }
    }
}

impl Source {
    /// `redis://[[USER]:PASSWORD@]HOST[:PORT]`, or `rediss://` with `files`.
    pub(in super::super) fn parse(url: &str, files: &TlsFiles) -> Result<Self, Usage> {
        let wrong = || {
            Usage::flag("follow", "takes redis://[USER:PASSWORD@]HOST:PORT or rediss://…, without a database")
        };
        let (scheme, rest) = url.split_once("://").ok_or_else(wrong)?;
        let mut connector = match scheme {
            "redis" | "valkey" if *files == TlsFiles::default() => Connector::default(),
            "redis" | "valkey" => {
                return Err(Usage::flag("follow", "needs rediss:// to use the files for TLS"));
            }
            "rediss" | "valkeys" => Connector::tls(files, None)
                .map_err(|it| Usage(it.to_string().replace("--tls-", "--source-tls-")))?,
            _ => return Err(wrong()),
        };
        let (login, host) = rest.rsplit_once('@').unwrap_or(("", rest));
        let host = host.trim_end_matches("/0").trim_end_matches('/');
        let address =
            if host.ends_with(']') || !host.contains(':') { format!("{host}:6379") } else { host.into() };
        address::host_port("follow", &address).map_err(|_| wrong())?;

        let (user, password) = match (login.split_once(':'), env::var_os("QUORATE_SOURCE_PASSWORD")) {
            (Some((user, password)), _) => (user, percent_decode_str(password).collect()),
            (None, Some(password)) => (login, password.into_encoded_bytes()),
            // As in redis-cli.
            (None, None) => ("", percent_decode_str(login).collect()),
        };
        if !password.is_empty() {
            connector = connector.with_login(
                &percent_decode_str(if user.is_empty() { "default" } else { user }).decode_utf8_lossy(),
                password,
            );
        }
        Ok(Self { address, connector })
    }

    /// A connection for questions.
    pub(super) fn connect(&self) -> io::Result<BlockingConnection> {
        let mut connection =
            BlockingConnection::connect_with(&self.connector, &self.address, Instant::now() + CONNECT)?;
        Position::of(&accepted(connection.ask(&["INFO"], Instant::now() + CONNECT)?)?).map(|_| connection)
    }

    /// Connects as a replica that has everything up to `from`.
    pub(super) fn replicate(&self, from: Option<&Position>) -> io::Result<Replication> {
        let stream = self.connector.connect(&self.address, || Ok(CONNECT))?;
        stream.socket.set_read_timeout(Some(LOOK))?;
        let mut wire = BufReader::with_capacity(
            64 << 10,
            Wire { stream, read: 0, done: None, told: (0, Instant::now()) },
        );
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
            _ => return Err(io::Error::other(format!("it refuses PSYNC: {}", reply.escape_debug()))),
        };
        Ok(Replication { wire, start: Position { id: id.into(), offset }, has_dump })
    }
}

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
            let words = dump::aof::command(&mut self.wire)?;
            let offset = start.saturating_add(taken(&self.wire) - before);
            if words.is_empty() || to.send(Ok((words, offset))).is_err() {
                return Err(io::Error::other("it has closed the connection"));
            }
            while offset.saturating_sub(self.wire.get_ref().told.0.max(start)) > READ_AHEAD {
                thread::sleep(LOOK);
                self.wire.get_mut().acknowledge()?;
            }
        }
    }
}

pub(super) struct Feed {
    commands: Receiver<Command>,
    done: Arc<AtomicU64>,
}

impl Feed {
    pub(super) fn next(&self) -> Command {
        self.commands.recv().map_err(io::Error::other)?
    }

    /// The cluster has committed the stream up to here. The source learns that, so its WAIT counts this replica.
    pub(super) fn confirm(&self, offset: u64) {
        self.done.store(offset, Relaxed);
    }
}

/// Counts what it reads, and acknowledges while it waits.
struct Wire {
    stream: Stream<TcpStream>,
    read: u64,
    done: Option<Weak<AtomicU64>>,
    /// The last acknowledgement.
    told: (u64, Instant),
}

impl Wire {
    fn send(&mut self, command: &[&str]) -> io::Result<()> {
        let mut bytes = Vec::new();
        write::request(&mut bytes, command);
        self.stream.write_all(&bytes)
    }

    fn acknowledge(&mut self) -> io::Result<()> {
        let Some(done) = &self.done else { return Ok(()) };
        let done = done.upgrade().ok_or(ErrorKind::BrokenPipe)?.load(Relaxed);
        if done != self.told.0 || self.told.1.elapsed() > 20 * LOOK {
            self.told = (done, Instant::now());
            self.send(&["REPLCONF", "ACK", &done.to_string()])?;
        }
        Ok(())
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
