//! The `Server` trait, through which the import logic does all its network I/O and reads the time. Tests
//! implement the trait with simulated servers.

use std::fmt::Display;

use bytes::Bytes;
use quorate::redis::resp::{Value, reply_length, write};
use quorate::time::Millis;

use crate::cli::{Failure, printable};
use crate::tools::node_info::NodeInfo;

pub(super) type Done<T = ()> = Result<T, Failure>;

/// Encoded commands that are sent together as a pipeline.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) bytes: Vec<u8>,
    pub(super) commands: usize,
}

impl Batch {
    pub(super) fn append(&mut self, other: &Self) {
        self.bytes.extend_from_slice(&other.bytes);
        self.commands += other.commands;
    }

    pub(super) fn of(argv: &[&[u8]]) -> Self {
        let mut batch = Self::default();
        batch.add(argv);
        batch
    }

    /// Decodes the batch, and returns the name and arguments of each command.
    pub(super) fn words(&self) -> impl Iterator<Item = Vec<Bytes>> + use<> {
        let mut rest = Bytes::copy_from_slice(&self.bytes);
        std::iter::from_fn(move || {
            let len = reply_length(&rest).ok()??;
            Some(texts(Value::parse(&rest.split_to(len)).ok()?).collect())
        })
    }

    pub(super) fn add(&mut self, argv: &[&[u8]]) {
        write::request(&mut self.bytes, argv);
        self.commands += 1;
    }
}

/// The optional commands that a server supports. Older Redis versions lack them.
#[derive(Clone, Copy)]
pub(super) struct Abilities {
    /// Whether the server has PEXPIRETIME, which was added in Redis 7.0.
    pub(super) has_dates: bool,
    pub(super) has_field_deadlines: bool,
}

impl Abilities {
    pub(super) const ALL: Self = Self { has_dates: true, has_field_deadlines: true };

    /// Returns the tolerance for comparing expiry times, in milliseconds. Without PEXPIRETIME, an expiry time
    /// is computed from TIME and PTTL, and so is inexact.
    pub(super) fn slack(self) -> Millis {
        if self.has_dates { 0 } else { 100 }
    }

    pub(super) fn ask_deadline(self, key: &[u8], batch: &mut Batch) {
        if !self.has_dates {
            batch.add(&[b"TIME"]);
        }
        batch.add(&[if self.has_dates { b"PEXPIRETIME" } else { b"PTTL" }, key]);
    }

    /// Consumes the replies to the commands added by `ask_deadline`. Returns `None` if the key does not exist,
    /// and `Some(None)` if it has no expiry time.
    pub(super) fn deadline(self, replies: &mut impl Iterator<Item = Value>) -> Option<Option<Millis>> {
        let time = if self.has_dates { Vec::new() } else { items(replies.next()?) };
        let [seconds, micros] = [0, 1].map(|at| number(time.get(at).and_then(Value::text)).unwrap_or(0));
        let since = seconds.saturating_mul(1000).saturating_add(micros / 1000);
        match replies.next()? {
            Value::Integer(ms @ 0..) => Some(Some(since.saturating_add_signed(ms))),
            Value::Integer(-1) => Some(None),
            _ => None,
        }
    }
}

/// A server that an import talks to: the target cluster, or one master of the source. Its `Display` output
/// names it in error messages.
pub(super) trait Server: Display {
    /// Sends a batch, and retries until no reply is a [transient](is_transient) error.
    ///
    /// **Earlier attempts may also execute, at any later time.** Writes must therefore go through a
    /// [session](super::session).
    fn exchange(&mut self, db: u64, batch: &Batch) -> Done<Vec<Value>>;

    /// Like `exchange`, but sends the batch to database 0 of a specific shard group.
    fn exchange_with(&mut self, _group: usize, batch: &Batch) -> Done<Vec<Value>> {
        self.exchange(0, batch)
    }

    fn is_sharded(&self) -> bool {
        false
    }

    fn groups(&self) -> usize {
        1
    }

    fn group_of(&self, _key: &[u8]) -> usize {
        0
    }

    /// Returns the server's current Unix time, in milliseconds.
    fn now(&self) -> Millis;

    fn abilities(&self) -> Abilities {
        Abilities::ALL
    }

    /// Returns whether `key` is in one of this server's slots. `owns_all` returns whether the server has all
    /// slots.
    fn owns(&self, _key: &[u8]) -> bool {
        true
    }

    fn owns_all(&self) -> bool {
        true
    }

    /// Fails if keys may have left this server unnoticed, through eviction or slot migration.
    fn check(&mut self) -> Done {
        Ok(())
    }

    fn accept(&self, reply: &Value) -> Done {
        let Value::Error(text) = reply else { return Ok(()) };
        Err(Failure::not_done(printable(&format!("{self} answers: {}", String::from_utf8_lossy(text)))))
    }

    /// Sends one command and returns its reply, even if that is an error reply.
    fn try_ask(&mut self, db: u64, argv: &[&[u8]]) -> Done<Value> {
        Ok(self.exchange(db, &Batch::of(argv))?.pop().unwrap_or(Value::Null))
    }

    fn ask(&mut self, db: u64, argv: &[&[u8]]) -> Done<Value> {
        self.try_ask(db, argv).and_then(|reply| self.accept(&reply).map(|()| reply))
    }

    /// Returns the number of keys in each non-empty database. Database 0 is always included.
    fn databases(&mut self) -> Done<std::collections::BTreeMap<u64, u64>> {
        let info = info_of(&self.ask(0, &[b"INFO", b"keyspace"])?);
        let sizes = info.iter().filter_map(|(name, line)| {
            Some((name.strip_prefix("db")?.parse().ok()?, line.split(['=', ',']).nth(1)?.parse().ok()?))
        });
        Ok([(0, 0)].into_iter().chain(sizes).collect())
    }
}

/// Returns whether `reply` is a temporary error, after which a retry may succeed.
pub(super) fn is_transient(reply: &Value) -> bool {
    let codes =
        ["TRYAGAIN", "CLUSTERDOWN", "UNDETERMINED", "LOADING", "MOVED", "BUSY", "NOREPLICAS", "SESSIONFULL"];
    reply.error_code().is_some_and(|code| codes.iter().any(|it| it.as_bytes() == code))
}

/// A SCAN over the keys of one database. A key may be returned more than once.
pub(super) struct Scan {
    db: u64,
    cursor: Option<Bytes>,
}

impl Scan {
    pub(super) fn of(db: u64) -> Self {
        Self { db, cursor: Some("0".into()) }
    }

    pub(super) fn next(&mut self, server: &mut dyn Server) -> Done<Option<Vec<Bytes>>> {
        let Some(cursor) = self.cursor.take() else { return Ok(None) };
        let reply = server.ask(self.db, &[b"SCAN", &cursor, b"COUNT", b"1000"])?;
        let Ok([cursor, keys]) = <[_; 2]>::try_from(items(reply)) else { return Err(unlike_redis(server)) };
        self.cursor = cursor.text().filter(|it| *it != "0").cloned();
        Ok(Some(texts(keys).filter(|key| server.owns(key)).collect()))
    }
}

pub(super) fn unlike_redis(server: &dyn Server) -> Failure {
    Failure::not_done(format!("{server} does not answer as Redis does"))
}

pub(super) fn items(reply: Value) -> Vec<Value> {
    if let Value::Array(all) = reply { all } else { Vec::new() }
}

pub(super) fn texts(reply: Value) -> impl Iterator<Item = Bytes> {
    items(reply).into_iter().filter_map(|it| if let Value::Bulk(text) = it { Some(text) } else { None })
}

/// Looks up `name` in a RESP2 map, which is a flat array of keys and values.
pub(super) fn field<'a>(map: &'a Value, name: &str) -> Option<&'a Value> {
    let Value::Array(all) = map else { return None };
    all.as_chunks().0.iter().find(|[key, _]| key.text().is_some_and(|it| it == name)).map(|[_, value]| value)
}

pub(super) fn number(word: Option<&Bytes>) -> Option<u64> {
    str::from_utf8(word?).ok()?.parse().ok()
}

pub(super) fn info_of(reply: &Value) -> NodeInfo {
    NodeInfo::parse(&String::from_utf8_lossy(reply.text().map_or(&[], |text| text)))
}

/// Quotes and escapes a key name for a message, and truncates it to 200 bytes.
pub(super) fn quoted(name: &[u8]) -> String {
    let (start, more) = name.split_at(name.len().min(200));
    let text = str::from_utf8(start)
        .map_or_else(|_| format!("\"{}\"", start.escape_ascii()), |it| format!("{it:?}"));
    if more.is_empty() { text } else { text + "…" }
}
