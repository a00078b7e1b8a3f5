//! Runs an episode (a generated command sequence) on both servers in lockstep and compares the replies. If they
//! differ, shrinks the episode to a short reproduction.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::{self, ErrorKind};
use std::thread;
use std::time::{Duration, Instant};

use super::collections::events::Listeners;
use super::collections::replies;
use super::commands::{CLUSTER, CONTROL, Compare, DATA, Form, MORTAL, SKEW, TRANSACTIONS};
use super::exceptions::all_exceptions;
use super::generate::{Command, Kind};
use super::wire::{Wire, elements, integer, is_error, is_null, shown, text};
use crate::support::PATIENCE;

/// The maximum number of commands that are pipelined on one connection.
const BATCH: usize = 50;

/// The addresses of the Redis server and of the Quorate nodes under comparison.
#[derive(Debug, Clone)]
pub(crate) struct Servers {
    pub(crate) redis: String,
    /// The Quorate address for each of the test's two connections.
    pub(crate) ours: [String; 2],
}

/// A command whose replies differ between Redis and Quorate in a way that is not documented as intended.
#[derive(Debug)]
pub(crate) struct Difference {
    pub(crate) command: Command,
    pub(crate) redis: Vec<u8>,
    pub(crate) ours: Vec<u8>,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Show long replies starting 100 bytes before their first difference.
        let from = self.redis.iter().zip(&self.ours).take_while(|(a, b)| a == b).count().saturating_sub(100);
        let [redis, ours] = [&self.redis, &self.ours].map(|reply| shown(&reply[from..]));
        write!(
            f,
            "{}\n    redis, from byte {from}: {redis}\n    ours,  from byte {from}: {ours}",
            self.command
        )
    }
}

/// How often one command or option succeeded and failed.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Count {
    pub(crate) done: u64,
    /// The number of successes on a RESP3 connection.
    pub(crate) resp3: u64,
    /// The number of successes with a null reply.
    pub(crate) null: u64,
    pub(crate) failed: u64,
}

/// The statistics of a run: the number of commands, the counts for each command and option, and how often each
/// intended difference occurred.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    pub(crate) commands: u64,
    pub(crate) counts: BTreeMap<String, Count>,
    pub(crate) exceptions: BTreeMap<&'static str, u64>,
}

impl Tally {
    fn count(&mut self, command: &Command, reply: &[u8], is_resp3: bool) {
        for label in &command.counts {
            let count = self.counts.entry(label.clone()).or_default();
            if is_error(reply) {
                count.failed += 1;
            } else {
                count.done += 1;
                count.resp3 += u64::from(is_resp3);
                count.null += u64::from(is_null(reply));
            }
        }
    }
}

/// A connection to Redis and a connection to Quorate, which receive the same commands.
pub(crate) struct Pair {
    pub(crate) redis: Wire,
    pub(crate) ours: Wire,
    is_resp3: bool,
    /// The commands queued since `MULTI`, or `None` outside a transaction.
    queued: Option<Vec<Command>>,
}

impl Pair {
    fn connect(servers: &Servers, which: usize) -> io::Result<Self> {
        let (redis, ours) = (Wire::connect(&servers.redis)?, Wire::connect(&servers.ours[which])?);
        Ok(Self { redis, ours, is_resp3: false, queued: None })
    }

    pub(crate) fn both(&mut self, argv: &[&[u8]]) -> io::Result<(Vec<u8>, Vec<u8>)> {
        Ok((self.redis.ask(argv)?, self.ours.ask(argv)?))
    }
}

/// Deletes all keys on both servers.
fn clear(servers: &Servers) -> io::Result<()> {
    for address in [&servers.redis, &servers.ours[0]] {
        let reply = Wire::connect(address)?.ask(&["FLUSHALL"])?;
        if reply != b"+OK\r\n" {
            return Err(invalid("FLUSHALL", &reply));
        }
    }
    Ok(())
}

/// Runs the `SCAN` in `command` until its cursor returns to 0, and returns all keys that it found.
fn scan(wire: &mut Wire, command: &[Vec<u8>]) -> io::Result<BTreeSet<Vec<u8>>> {
    let mut argv = command.to_vec();
    let mut found = BTreeSet::new();
    loop {
        let reply = wire.ask(&argv)?;
        let [cursor, keys] = elements(&reply)[..] else { return Err(invalid("SCAN", &reply)) };
        found.extend(elements(keys).iter().map(|key| key.to_vec()));
        if text(cursor) == b"0" {
            return Ok(found);
        }
        argv[1] = text(cursor).to_vec();
    }
}

fn invalid(what: &str, reply: &[u8]) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, format!("{what} was answered {}", shown(reply)))
}

/// Runs an episode on empty servers and new connections. Returns the first unexpected difference in the replies
/// or keyspace events, if any.
pub(crate) fn play(
    servers: &Servers,
    commands: &[Command],
    tally: &mut Tally,
) -> io::Result<Option<Difference>> {
    clear(servers)?;
    let listeners = Listeners::of(servers, commands)?;
    let in_replies = send(servers, commands, tally)?;
    let in_events = listeners.map(|listeners| listeners.finish(servers)).transpose()?;
    Ok(in_replies.or(in_events.flatten()))
}

/// Sends `commands` to both servers in pipelined batches, and returns the first unexpected difference in their
/// replies. A batch holds consecutive commands of one connection, and ends early at a command whose check needs
/// an idle connection.
fn send(servers: &Servers, commands: &[Command], tally: &mut Tally) -> io::Result<Option<Difference>> {
    let mut pairs = [Pair::connect(servers, 0)?, Pair::connect(servers, 1)?];
    let mut rest = commands;
    while let Some(first) = rest.first() {
        // Never pipeline `AUTH` or `HELLO`: Redis 7.4 does not answer a failed login while it has other replies
        // buffered.
        let logs_in = |command: &Command| command.is("auth") || command.is("hello");
        let fits = |command: &&Command| {
            !command.is_alone() && !logs_in(command) && command.connection == first.connection
        };
        let length = rest.iter().take(BATCH).take_while(fits).count().max(1);
        let length = rest[..length].iter().position(Command::is_last).map_or(length, |last| last + 1);
        let batch;
        (batch, rest) = rest.split_at(length);
        let pair = &mut pairs[first.connection];
        let bytes: Vec<u8> = batch.iter().flat_map(Command::bytes).collect();
        pair.redis.send(&bytes)?;
        pair.ours.send(&bytes)?;
        let mut found = None;
        for command in batch {
            let redis = pair.redis.reply()?.unwrap_or_default();
            let ours = pair.ours.reply()?.unwrap_or_default();
            // Keep reading the batch's replies after a difference, so that no command is still running when the
            // next episode starts.
            if found.is_none() {
                tally.commands += 1;
                found = look(pair, command, redis, ours, tally)?;
            }
            if command.compare == Compare::Quit {
                *pair = Pair::connect(servers, command.connection)?;
            }
        }
        if found.is_some() {
            return Ok(found);
        }
    }
    Ok(None)
}

/// Compares the two replies to `command` and updates `tally`. Returns their difference, unless they match or
/// the difference is intended.
fn look(
    pair: &mut Pair,
    command: &Command,
    redis: Vec<u8>,
    ours: Vec<u8>,
    tally: &mut Tally,
) -> io::Result<Option<Difference>> {
    let difference = |redis, ours| Ok(Some(Difference { command: command.clone(), redis, ours }));
    if redis.is_empty() || ours.is_empty() {
        // An empty reply means that the server closed the connection.
        return if redis == ours { Ok(None) } else { difference(redis, ours) };
    }
    if !judge(pair, command, &redis, &ours, tally)? {
        if !is_covered(Kind::Mixed, command, &redis, &ours, tally) {
            return difference(redis, ours);
        }
        tally.count(command, &ours, pair.is_resp3);
    }
    if command.is("reset") && !is_error(&redis) {
        pair.is_resp3 = false;
    }
    if command.is("hello") && !is_error(&redis) {
        // The reply to `HELLO` is a map (`%`) only in RESP3, so it shows which protocol is in use.
        pair.is_resp3 = redis.starts_with(b"%");
    }
    if command.compare == Compare::Hello && is_error(&redis) {
        let (redis, ours) = pair.both(&[b"CLIENT", b"GETNAME"])?;
        if redis != ours && !is_covered(Kind::Mixed, command, &redis, &ours, tally) {
            return difference(redis, ours);
        }
        pair.both(&[b"CLIENT", b"SETNAME", text(&redis)])?;
    }
    Ok(None)
}

/// Returns whether the difference between the replies is intended and documented. If so, counts the matching
/// exception in `tally`.
pub(crate) fn is_covered(
    kind: Kind,
    command: &Command,
    redis: &[u8],
    ours: &[u8],
    tally: &mut Tally,
) -> bool {
    let is_apart = |kind| kind == Kind::Bytes;
    let mut those = all_exceptions()
        .filter(|exception| exception.kind == kind || !is_apart(exception.kind) && !is_apart(kind));
    let found = those.find(|exception| (exception.covers)(command, redis, ours));
    if let Some(exception) = found {
        *tally.exceptions.entry(exception.name).or_default() += 1;
    }
    found.is_some()
}

/// Returns whether the replies match under the command's comparison rule. If they do, counts the command in
/// `tally`.
fn judge(
    pair: &mut Pair,
    command: &Command,
    redis: &[u8],
    ours: &[u8],
    tally: &mut Tally,
) -> io::Result<bool> {
    if command.is("multi") && redis == b"+OK\r\n" {
        pair.queued = Some(Vec::new());
    } else if redis == b"+QUEUED\r\n"
        && let Some(queued) = &mut pair.queued
    {
        queued.push(command.clone());
        return Ok(ours == redis);
    } else if command.is("exec") || command.is("discard") || command.is("reset") {
        let queued = pair.queued.take().unwrap_or_default();
        if let (b'*', [theirs @ .., _]) = (redis[0], &elements(redis)[..])
            && theirs.len() + 1 == queued.len()
        {
            return Ok(judge_exec(&queued, command, [redis, ours], pair.is_resp3, tally));
        }
    }
    let equal = match command.compare {
        Compare::Scan if [redis, ours].iter().all(|reply| reply.starts_with(b"*2\r\n")) => {
            scan(&mut pair.redis, &command.argv)? == scan(&mut pair.ours, &command.argv)?
        }
        Compare::RandomKey if !is_null(redis) && !is_null(ours) && !is_error(ours) => {
            let argv: [&[u8]; 3] = [b"EXISTS", text(redis), text(ours)];
            let there = pair.both(&argv)?;
            there == (b":2\r\n".to_vec(), b":2\r\n".to_vec())
        }
        Compare::Dbsize if !is_error(redis) && !is_error(ours) => same_in_the_end(pair, redis, ours)?,
        Compare::Quit if redis == b"+OK\r\n" => {
            redis == ours && pair.redis.reply()?.is_none() && pair.ours.reply()?.is_none()
        }
        Compare::Mortal if !is_error(redis) => {
            // Wait for the TTL to pass, then send a write: Quorate's state machine learns the time only from
            // log entries.
            thread::sleep(Duration::from_millis(8));
            pair.both(&[b"DEL", b"no such key"])?;
            redis == ours
        }
        Compare::Free(freedom) => replies::judge(pair, freedom, command, [redis, ours], tally)?,
        _ => equal(command, redis, ours),
    };
    if equal {
        tally.count(command, redis, pair.is_resp3);
    }
    Ok(equal)
}

fn judge_exec(
    queued: &[Command],
    exec: &Command,
    [redis, ours]: [&[u8]; 2],
    is_resp3: bool,
    tally: &mut Tally,
) -> bool {
    let (theirs, mine) = (elements(redis), elements(ours));
    if theirs.len() != mine.len() || !ours.starts_with(b"*") {
        return false;
    }
    let replies = || queued.iter().zip(theirs.iter().zip(&mine));
    let equal = replies().all(|(command, (redis, ours))| {
        equal(command, redis, ours) || is_covered(Kind::Mixed, command, redis, ours, tally)
    });
    if equal {
        tally.count(exec, redis, is_resp3);
        replies().for_each(|(command, (redis, _))| tally.count(command, redis, is_resp3));
    }
    equal
}

fn equal(command: &Command, redis: &[u8], ours: &[u8]) -> bool {
    if redis == ours {
        return true;
    }
    match command.compare {
        Compare::Free(freedom) => replies::equal(freedom, command, redis, ours),
        Compare::Near(_) if redis[0] == b'*' && ours[0] == b'*' && !is_null(redis) => {
            let (theirs, mine) = (elements(redis), elements(ours));
            let is_near = |(redis, ours): (&&[u8], &&[u8])| equal(command, redis, ours);
            !is_null(ours) && theirs.len() == mine.len() && theirs.iter().zip(&mine).all(is_near)
        }
        Compare::Near(bound) => match (integer(redis), integer(ours)) {
            (Some(redis), Some(ours)) => {
                redis >= 0 && ours >= 0 && redis.abs_diff(ours) <= bound.unsigned_abs()
            }
            _ => false,
        },
        Compare::Time => {
            let seconds = |reply| {
                let [seconds, micros] = elements(reply)[..] else { return None };
                let micros: u64 = str::from_utf8(text(micros)).ok()?.parse().ok()?;
                (micros < 1_000_000).then(|| str::from_utf8(text(seconds)).ok()?.parse::<i64>().ok())?
            };
            let near = |(a, b): (i64, i64)| a.abs_diff(b) <= SKEW.unsigned_abs();
            seconds(redis).zip(seconds(ours)).is_some_and(near)
        }
        Compare::Set => {
            let sorted = |reply| {
                let mut all = elements(reply);
                all.sort_unstable();
                all
            };
            // The replies must have the same RESP type (the first byte) and the same elements.
            redis[0] == ours[0] && !is_error(redis) && sorted(redis) == sorted(ours)
        }
        _ => false,
    }
}

/// Polls `DBSIZE` until both servers agree, which happens once both have removed their expired keys. Returns
/// `false` on timeout.
fn same_in_the_end(pair: &mut Pair, redis: &[u8], ours: &[u8]) -> io::Result<bool> {
    let until = Instant::now() + PATIENCE / 3;
    let mut replies = (redis.to_vec(), ours.to_vec());
    while replies.0 != replies.1 {
        if Instant::now() > until {
            return Ok(false);
        }
        thread::sleep(Duration::from_millis(5));
        replies = pair.both(&[b"DBSIZE"])?;
    }
    Ok(true)
}

/// Shrinks `commands` by removing ever smaller chunks, as long as the replies to the same command still differ.
/// Returns an empty sequence if the difference cannot be reproduced.
pub(crate) fn shrink(
    servers: &Servers,
    commands: &[Command],
    found: &Difference,
) -> io::Result<Vec<Command>> {
    let differs = |commands: &[Command]| -> io::Result<bool> {
        let difference = play(servers, commands, &mut Tally::default())?;
        Ok(difference.is_some_and(|difference| difference.command.argv == found.command.argv))
    };
    if !differs(commands)? {
        return Ok(Vec::new());
    }
    // Limit the time spent on shrinking. The result need not be minimal.
    let until = Instant::now() + PATIENCE;
    let mut kept = commands.to_vec();
    let mut chunk = kept.len().div_ceil(2);
    loop {
        let mut at = 0;
        while at < kept.len() && Instant::now() < until {
            let mut fewer = kept.clone();
            fewer.drain(at..kept.len().min(at + chunk));
            if differs(&fewer)? {
                kept = fewer;
            } else {
                at += chunk;
            }
        }
        if chunk == 1 {
            return Ok(kept);
        }
        chunk = chunk.div_ceil(2);
    }
}

/// Returns the command tables from which episodes of this `kind` are generated.
fn forms(kind: Kind) -> &'static [&'static [Form]] {
    match kind {
        Kind::Mixed => &[DATA, CONTROL, MORTAL],
        Kind::Keys => &[DATA],
        Kind::Cluster => &[CLUSTER],
        Kind::Collections | Kind::Bytes => &[],
    }
}

/// Returns the labels of all commands and options that episodes of this `kind` are expected to exercise.
pub(crate) fn labels(kind: Kind) -> BTreeSet<String> {
    let transactions: &[&str] = if kind == Kind::Mixed { TRANSACTIONS } else { &[] };
    let mut labels: BTreeSet<_> = transactions.iter().map(|&label| label.to_owned()).collect();
    for form in forms(kind).iter().copied().flatten().filter(|form| !form.fails) {
        labels.insert(form.label.to_owned());
        labels.extend(form.options.iter().map(|option| format!("{} {}", form.name, option.word)));
    }
    labels
}
