//! `quorate import --follow`: copies a running Redis or Valkey as a replica does, and repeats its writes.
//!
//! A copy begins by emptying the cluster. So it takes only an empty one, or one with the *mark* of an unfinished copy of
//! the same source. The mark is a library of functions, because a key would show in the data.

mod doubts;
mod rounds;
mod source;

use std::collections::BTreeSet;
use std::fmt::Display;
use std::fs::File;
use std::io::{self, BufReader};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use quorate::codec::resp::Value;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag;

use self::doubts::Doubts;
pub(super) use self::source::Source;
use self::source::{Feed, Position, Replication};
use super::census::Census;
use super::link::{Batch, Link};
use super::sender::{Existing, Sender};
use crate::cli::connect_flags::ConnectFlags;
use crate::cli::store::dump::{DATABASES, Dump, Entry};
use crate::cli::{Failure, NOT_DONE, complain, printable, say};
use crate::flags::Usage;
use crate::os::temporary::TemporaryDirectory;

const MARK: &str = "quorate_unfinished_import";

/// The pause between two rounds that are quicker than this.
const PAUSE: Duration = Duration::from_millis(20);

/// After a round that took less, the writers would not wait long for the last one.
const CAUGHT_UP: Duration = Duration::from_millis(200);

/// The source must take no write for so long at the end.
const QUIET: Duration = Duration::from_millis(100);

/// A session is replaced after this time without a write, long before it expires.
const SESSION_IDLE: Duration = Duration::from_secs(600);

enum Trouble {
    /// Another connection to the source may help.
    Source(io::Error),
    Final(Failure),
}

impl From<io::Error> for Trouble {
    fn from(error: io::Error) -> Self {
        Self::Source(error)
    }
}

impl From<Failure> for Trouble {
    fn from(failure: Failure) -> Self {
        Self::Final(failure)
    }
}

/// Prints at most a line a second.
struct Progress(Instant);

impl Progress {
    fn show(&mut self, line: impl Display) {
        if self.0.elapsed().as_secs() > 0 {
            self.0 = Instant::now();
            say(line);
        }
    }
}

struct Follower<'a> {
    source: &'a Source,
    sender: Sender<'a>,
    /// With `--partial`: what was left out.
    left_out: Option<BTreeSet<String>>,
    /// How far the cluster has come, and the database that the stream has selected there. The id is empty before the copy.
    position: Position,
    db: u64,
    doubts: Doubts,
    has_new_functions: bool,
    /// Whether the source has PEXPIRETIME.
    has_dates: bool,
    /// Its id and last number, and when it was used.
    session: Option<([i64; 2], Instant)>,
    writes: u64,
    progress: Progress,
    /// Since when the source fails.
    lost_at: Option<Instant>,
    /// Whether a signal has come, and whether the next one ends the process at once.
    is_ending: Arc<AtomicBool>,
    may_abort: Arc<AtomicBool>,
}

pub(super) fn run(source: &Source, target: &ConnectFlags, is_partial: bool) -> Result<(), Failure> {
    let mut it = Follower {
        source,
        sender: Sender::new(
            Link::new(target, true)?.of_redis(Some(false)),
            Existing::Replace,
            target.timeout,
        ),
        left_out: is_partial.then(BTreeSet::new),
        position: Position::default(),
        db: 0,
        doubts: Doubts::default(),
        has_new_functions: false,
        has_dates: false,
        session: None,
        writes: 0,
        progress: Progress(Instant::now()),
        lost_at: None,
        is_ending: Arc::default(),
        may_abort: Arc::new(true.into()),
    };
    for signal in [SIGINT, SIGTERM] {
        flag::register_conditional_shutdown(signal, NOT_DONE.into(), it.may_abort.clone())
            .map_err(Failure::not_done)?;
        for each in [&it.is_ending, &it.may_abort] {
            flag::register(signal, each.clone()).map_err(Failure::not_done)?;
        }
    }
    it.check_target()?;
    loop {
        let why = match it.follow() {
            Ok(()) => return Ok(()),
            Err(Trouble::Final(failure)) => return Err(failure),
            Err(Trouble::Source(error)) => printable(&format!("the source {}: {error}", source.address)),
        };
        if it.position.id.is_empty() || it.lost_at.get_or_insert_with(Instant::now).elapsed() > target.timeout
        {
            return Err(Failure::not_done(format!("{why}; the import can be repeated")));
        }
        complain(format_args!("{why}; connecting again"));
        thread::sleep(Duration::from_millis(500));
    }
}

impl Follower<'_> {
    /// Follows over one connection.
    fn follow(&mut self) -> Result<(), Trouble> {
        let mut replication = self
            .source
            .connect()
            .and_then(|_| self.source.replicate(Some(&self.position).filter(|it| !it.id.is_empty())))?;
        let start = std::mem::take(&mut replication.start.id);
        if replication.has_dump && !self.position.id.is_empty() && self.position.id != start {
            let why = "the source has restarted, and may have less than the cluster; to copy it anyway, repeat the import";
            return Err(Failure::not_done(why).into());
        }
        let feed = if replication.has_dump { self.copy(replication)? } else { replication.listen()? };
        self.position.id = start;
        self.may_abort.store(self.is_ending.load(Relaxed), Relaxed);
        // A source may close a connection that is idle during the copy.
        let mut source = self.source.connect()?;
        self.has_dates =
            !matches!(source.ask(&["PEXPIRETIME", MARK], Instant::now() + 50 * QUIET)?, Value::Error(_));

        let (mut was_caught_up, mut written_at) = (false, Instant::now());
        loop {
            let (began, is_ending, writes) = (Instant::now(), self.is_ending.load(Relaxed), self.writes);
            let is_equal = self.round(&mut source, &feed)?;
            (self.lost_at, written_at) = (None, if self.writes == writes { written_at } else { began });
            if is_ending && is_equal && began - written_at >= QUIET {
                return Ok(self.finish()?);
            }
            let (lag, writes) = (began.elapsed(), self.writes);
            if !was_caught_up && lag < CAUGHT_UP && self.doubts_fit_a_round(&mut source)? {
                was_caught_up = true;
                say(
                    "caught up, and safe to switch: stop the writers, press Ctrl-C, and start them on the cluster after 'done'",
                );
            }
            let hint = if is_ending {
                "; the source still takes writes: stop them, or press Ctrl-C again to give up"
            } else {
                ""
            };
            self.progress.show(format_args!("following: {writes} writes, lag {} ms{hint}", lag.as_millis()));
            thread::sleep(PAUSE.saturating_sub(lag));
        }
    }

    /// Replaces all data of the cluster by the source's dump.
    fn copy(&mut self, mut replication: Replication) -> Result<Feed, Trouble> {
        // The file has no name once the directory is dropped, so nothing is left behind.
        let file = File::create_new(TemporaryDirectory::new("quorate-import")?.path().join("dump"))?;
        let mut census = Census::new(None, false, 0);
        replication.receive(&file, &mut |entry| {
            census.count(entry);
            self.progress.show(format_args!("receiving: {} keys", census.keys));
        })?;
        census.left_out().map_or(Ok(()), |kinds| self.leave_out(&kinds))?;
        (self.position, self.doubts) =
            (Position { id: String::new(), ..replication.start }, Doubts::default());
        let feed = replication.listen()?;

        self.sender.link.expect(census.bytes);
        self.check_target()?;
        self.open_session()?;
        self.replace_functions(&[b"FUNCTION", b"FLUSH"])?;
        self.sender.link.ask(0, &[b"FLUSHALL"])?;
        let mut done = Ok(());
        self.sender.sent = 0;
        Dump::Rdb(Box::new(BufReader::with_capacity(256 << 10, file))).each(&mut |entry| {
            if done.is_ok() {
                done = self.write(entry);
                self.progress.show(format_args!("copying: {} of {} keys", self.sender.sent, census.keys));
            }
        })?;
        done.and_then(|()| self.sender.finish())?;
        say(format_args!("copied {} keys", self.sender.sent));
        self.lost_at = None;
        Ok(feed)
    }

    fn write(&mut self, entry: Entry<'_>) -> Result<(), Failure> {
        self.doubts.copied(entry);
        match Census::new(None, false, 0).judge(entry) {
            Ok(entry) => entry.map_or(Ok(()), |entry| self.sender.add(entry)),
            Err(kind) => self.leave_out(&kind),
        }
    }

    fn leave_out(&mut self, kind: &str) -> Result<(), Failure> {
        let refused = || {
            Failure::not_done(format!(
                "the source has {kind}, which cannot come in: --partial leaves them out"
            ))
        };
        if self.left_out.as_mut().ok_or_else(refused)?.insert(kind.into()) {
            say(format_args!("left out: {kind}"));
        }
        Ok(())
    }

    fn text_of_mark(&self) -> String {
        format!(
            "#!lua name={MARK}\n-- from {}\nredis.register_function('{MARK}', function() end)",
            self.source.address
        )
    }

    /// Runs a command that removes all libraries, and marks the cluster in the same transaction.
    fn replace_functions(&mut self, command: &[&[u8]]) -> Result<(), Failure> {
        let mut batch = Batch::default();
        batch.add(&[b"MULTI"]);
        batch.add(command);
        batch.add(&["FUNCTION", "LOAD", "REPLACE", &self.text_of_mark()].map(str::as_bytes));
        batch.add(&[b"EXEC"]);
        let results = self.sender.link.send(0, &batch)?.pop().unwrap_or(Value::Null);
        rounds::elements(results)
            .map(drop)
            .map_err(|why| Failure::not_done(format!("the cluster refuses the functions: {why}")))
    }

    fn check_target(&mut self) -> Result<(), Failure> {
        let (own, link) = (Value::Bulk(self.text_of_mark().into()), &mut self.sender.link);
        let marks = link.ask(0, &["FUNCTION", "LIST", "LIBRARYNAME", MARK, "WITHCODE"].map(str::as_bytes))?;
        let is_marked =
            matches!(marks, Value::Array(all) if matches!(&all[..], [Value::Array(it)] if it.contains(&own)));
        if is_marked {
            return Ok(());
        }
        let refuse = |what, cure| {
            let why = format!(
                "needs an empty cluster, and this one has {what}; nothing was written. {cure} removes them"
            );
            Err(Usage::flag("follow", why).into())
        };
        for db in 0..DATABASES {
            if link.ask(db, &[b"DBSIZE"])? != Value::Integer(0) {
                return refuse("keys", "FLUSHALL");
            }
        }
        if link.ask(0, &[b"FUNCTION", b"LIST"])? != Value::Array(Vec::new()) {
            return refuse("functions", "FUNCTION FLUSH");
        }
        Ok(())
    }

    /// Closes the session of any earlier import first, so that none of its commands comes late.
    fn open_session(&mut self) -> Result<i64, Failure> {
        let open = |link: &mut Link<'_>| match link.ask(0, &[b"SESSION", b"OPEN", MARK.as_bytes()])? {
            Value::Integer(id) => Ok(id),
            _ => Err(Failure::not_done("the cluster has opened no session")),
        };
        let old = open(&mut self.sender.link)?.to_string();
        self.sender.link.ask(0, &[b"SESSION", b"CLOSE", old.as_bytes()])?;
        open(&mut self.sender.link).inspect(|id| self.session = Some(([*id, 0], Instant::now())))
    }

    /// The session, and the number for its next transaction.
    fn next_number(&mut self) -> Result<[i64; 2], Failure> {
        let next = match self.session {
            Some(([id, last], used)) if used.elapsed() < SESSION_IDLE => [id, last + 1],
            _ => [self.open_session()?, 1],
        };
        self.session = Some((next, Instant::now()));
        Ok(next)
    }

    fn finish(&mut self) -> Result<(), Failure> {
        // A retry after a failover marks again, so that there is something to delete.
        let mut batch = Batch::default();
        batch.add(&["FUNCTION", "LOAD", "REPLACE", &self.text_of_mark()].map(str::as_bytes));
        batch.add(&["FUNCTION", "DELETE", MARK].map(str::as_bytes));
        batch.add(&["SESSION", "CLOSE", &self.next_number()?[0].to_string()].map(str::as_bytes));
        self.sender.link.send(0, &batch)?;
        say(format_args!(
            "done: the cluster has every write of the source, up to its offset {}",
            self.position.offset
        ));
        Ok(())
    }
}
