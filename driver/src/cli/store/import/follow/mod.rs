//! `quorate import --follow`: attaches to each master of the source as a replica, copies its dump, and then
//! replays its writes on the cluster until the operator switches over.
//!
//! This file has the main loop, which runs one round for each master in turn, reconnects, and handles Ctrl-C.
//!
//! * `replication.rs` speaks Redis's replication protocol.
//! * `mirror.rs` replays the command stream of one master, in rounds.
//! * `doubts.rs` tracks the keys for which replaying may have given a different result than on the source.
//! * `repairs.rs` copies those keys from the source again.
//!
//! The source sees the import as a replica at offset 0, so `WAIT` does not count it and `FAILOVER` does not
//! choose it. The import reads up to 256 MiB of each master's writes ahead. Further writes wait at the source,
//! within its `client-output-buffer-limit`.
//!
//! | event | what the import does |
//! | --- | --- |
//! | a node of the cluster fails or stalls | goes on |
//! | the connection to the source breaks | resumes from the source's backlog, or else copies everything again |
//! | the source has restarted | stops |
//! | the source hands over with `FAILOVER` | follows the new master |
//! | a key or a field expires in the cluster before a late write to it arrives | copies that key or field again |
//! | a command cannot be repeated | copies its keys again |

mod doubts;
pub(super) mod mirror;
mod repairs;
mod replication;

use std::fmt::Display;
use std::fs::File;
use std::io::{self, BufReader};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};
use std::{env, mem, thread};

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag;

use self::mirror::{Mirror, Round, Trouble};
use self::replication::{Feed, Replication};
use super::Line;
use super::census::Census;
use super::functions::{self, UNFINISHED};
use super::sender::Sender;
use super::server::{Batch, Done, Server, info_of};
use super::source::{Master, RESTARTED, Source};
use crate::cli::store::dump::{DATABASES, Dump, Value};
use crate::cli::{Failure, NOT_DONE, complain, say};
use crate::os::temporary::TemporaryDirectory;

/// The minimum duration of a round. After a faster round, the loop sleeps for the remaining time.
const PAUSE: Duration = Duration::from_millis(20);

/// The duration below which a round counts as quick. After two quick rounds the import reports that it is safe
/// to switch over, because stopped writers would not wait long for the final round.
const QUICK: Duration = Duration::from_millis(200);

/// How long the source must have had no writes before the import can finish.
const QUIET: Duration = Duration::from_millis(100);

/// Prints progress messages, at most one per second.
struct Progress(Instant);

impl Progress {
    fn show(&mut self, line: impl Display) {
        if self.0.elapsed().as_secs() > 0 {
            self.0 = Instant::now();
            say(line);
        }
    }
}

/// The replication state for one master of the source.
#[derive(Default)]
struct Replica {
    mirror: Mirror,
    feed: Option<Feed>,
    /// The time since which the replication connection has been failing, or `None` while it works.
    lost_at: Option<Instant>,
}

struct Follower<'a> {
    source: &'a Source,
    masters: Vec<Master<'a>>,
    sender: Sender<'a>,
    line: &'a Line,
    progress: Progress,
}

pub(super) fn run<'a>(
    source: &'a Source,
    masters: Vec<Master<'a>>,
    sender: Sender<'a>,
    line: &'a Line,
) -> Done {
    let mut replicas: Vec<_> = masters.iter().map(|_| Replica::default()).collect();
    let mut it = Follower { source, masters, sender, line, progress: Progress(Instant::now()) };
    let done = it.follow(&mut replicas);
    it.sender.end(done)?;
    let offsets: Vec<_> = replicas.iter().map(|it| it.mirror.position.offset.to_string()).collect();
    let rest =
        if it.sender.left_out.is_some_and(|it| !it.is_empty()) { ", but for what was left out" } else { "" };
    line.advise(&[&source.shown]);
    say(format_args!("done: the source's writes are repeated up to its offset {}{rest}", offsets.join(", ")));
    Ok(())
}

impl Follower<'_> {
    fn follow(&mut self, replicas: &mut [Replica]) -> Done {
        // The first signal asks for a clean finish. A signal during the initial copy, or a second signal, exits
        // the process immediately.
        let [is_ending, may_abort] = [false, true].map(|it| Arc::new(AtomicBool::new(it)));
        for signal in [SIGINT, SIGTERM] {
            flag::register_conditional_shutdown(signal, NOT_DONE.into(), may_abort.clone())
                .map_err(Failure::not_done)?;
            for each in [&is_ending, &may_abort] {
                flag::register(signal, each.clone()).map_err(Failure::not_done)?;
            }
        }
        let (mut is_safe, mut quick_rounds, mut quick_at) = (false, 0_u64, Instant::now());
        let (mut writes, mut written_at) = (0, Instant::now());
        loop {
            let (began, ends, mut worst) = (Instant::now(), is_ending.load(Relaxed), Round::Equal);
            for (at, replica) in replicas.iter_mut().enumerate() {
                worst = worst.min(self.round(at, replica)?);
                if mem::take(&mut replica.mirror.has_new_functions) {
                    self.copy_functions()?;
                }
            }
            may_abort.store(is_ending.load(Relaxed), Relaxed);
            if mem::replace(&mut writes, replicas.iter().map(|it| it.mirror.writes).sum::<u64>()) != writes {
                written_at = began;
            }
            if ends && worst == Round::Equal && began - written_at >= QUIET {
                break;
            }
            // Require two quick rounds in a row, because the first may have left doubtful keys that are slow to
            // repair.
            if worst > Round::Behind && began.elapsed() < QUICK {
                quick_rounds += 1
            } else {
                quick_rounds = 0
            }
            if quick_rounds > 1 {
                quick_at = began;
                if !mem::replace(&mut is_safe, true) {
                    self.sender.cluster().check()?;
                    say(
                        "caught up, and safe to switch: stop the writers, press Ctrl-C, and start them on the cluster after 'done'",
                    );
                }
            } else if quick_at.elapsed() > 10 * QUICK && mem::take(&mut is_safe) {
                say("behind again: a switch would keep the writers waiting");
            }
            let hint = if ends {
                "; the source still takes writes: stop them, or press Ctrl-C again to give up"
            } else {
                ""
            };
            self.progress.show(match replicas.iter().map(|it| it.mirror.behind).sum::<u64>() {
                0 => format!("following: {writes} writes, lag {} ms{hint}", began.elapsed().as_millis()),
                bytes => format!("catching up: {} KiB behind", bytes >> 10),
            });
            thread::sleep(PAUSE.saturating_sub(began.elapsed()));
        }
        self.masters.iter_mut().try_for_each(Server::check)?;
        self.sender.cluster().check()?;
        self.sender.run(0, Batch::of(&[b"FUNCTION", b"DELETE", UNFINISHED.as_bytes()])).map(drop)
    }

    /// Runs one round for the master at index `at`, and reconnects first if necessary.
    fn round(&mut self, at: usize, replica: &mut Replica) -> Done<Round> {
        let round =
            replica.feed.take().map_or_else(|| self.connect(at, &mut replica.mirror), Ok).and_then(|feed| {
                let round =
                    replica.mirror.round(&mut self.masters[at], &mut || feed.next(), &mut self.sender)?;
                (replica.feed, replica.lost_at) = (Some(feed), None);
                Ok(round)
            });
        let why = match round {
            Ok(round) => return Ok(round),
            Err(Trouble::Final(failure)) => return Err(failure),
            Err(Trouble::Link(error)) => self.masters[at].blame(&error),
        };
        if replica.mirror.position.id.is_empty()
            || replica.lost_at.get_or_insert_with(Instant::now).elapsed() > self.line.target.timeout
        {
            return Err(Failure::not_done(why));
        }
        complain(format_args!("{why}; connecting again"));
        thread::sleep(Duration::from_millis(500));
        Ok(Round::Behind)
    }

    fn connect(&mut self, at: usize, mirror: &mut Mirror) -> Result<Feed, Trouble> {
        let (master, from) = (&mut self.masters[at], Some(&mirror.position).filter(|it| !it.id.is_empty()));
        master.check()?;
        let info = info_of(&master.ask(0, &[b"INFO", b"replication"])?);
        if let Some((host, port)) = info.text("master_host").zip(info.text("master_port")) {
            let address = quorate::internal::address::join(host, port);
            let error = io::Error::other(format!("it is no master; follow its master {address} instead"));
            from.ok_or(error)?;
            *master = self.source.master(address)?;
            return Err(io::Error::other("it has taken over as the master").into());
        }
        if from.is_none() && info.text("min_slaves_good_slaves").is_some() {
            complain(format_args!(
                "warning: {master} counts this import for min-replicas-to-write, though it cannot take over"
            ));
        }
        let replication = Replication::begin(&self.source.connector, &master.address, from)?;
        let id = &replication.start.id;
        if !replication.has_dump {
            // If the replication id has changed, copy the functions again. That also rewrites the import's
            // mark, which must list the new id.
            mirror.has_new_functions |= mem::replace(&mut mirror.position.id, id.clone()) != *id;
            return Ok(replication.listen()?);
        }
        if from.is_some_and(|it| it.id != *id && info.text("master_replid2") != Some(&it.id)) {
            return Err(Failure::not_done(RESTARTED).into());
        }
        self.copy(at, mirror, replication)
    }

    /// Performs a full sync: receives the dump of the master at index `at`, and replaces that master's keys in
    /// the cluster with it.
    fn copy(
        &mut self,
        at: usize,
        mirror: &mut Mirror,
        mut replication: Replication,
    ) -> Result<Feed, Trouble> {
        let no_space = |error: io::Error| {
            Failure::not_done(format!(
                "the dump cannot be kept in {}: {error}; set TMPDIR",
                env::temp_dir().display()
            ))
        };
        // Dropping the temporary directory unlinks the open file, so nothing is left behind if the process is
        // killed.
        let file = TemporaryDirectory::new("quorate-import")
            .and_then(|it| File::create_new(it.path().join("dump")))
            .map_err(no_space)?;
        let mut census = Census::default();
        let received = replication.receive(&file, &mut |entry| {
            census.count(entry);
            self.progress.show(format_args!("receiving: {} keys", census.keys));
        });
        match received {
            Err(error) if error.kind() == io::ErrorKind::StorageFull => return Err(no_space(error).into()),
            other => other?,
        }
        census.left_out().map_or(Ok(()), |kinds| self.sender.leave_out(&kinds))?;
        census.check_room(self.sender.cluster())?;
        let (position, feed) = (replication.start.clone(), replication.listen()?);
        let is_first = mem::replace(mirror, Mirror::at(position)).position.id.is_empty();
        if is_first && at == 0 && !self.line.has("overwrite") {
            // Check again that the cluster has no foreign data, because receiving the dump may have taken a
            // long time.
            self.source.mark(UNFINISHED, &mut self.masters)?.claim(self.sender.cluster())?;
        }
        self.copy_functions()?;
        let master = &self.masters[at];
        if master.owns_all() || (is_first && at == 0) {
            self.sender.run(0, Batch::of(&[b"FLUSHALL"]))?;
        } else if !is_first {
            mirror::clear(master, 0..DATABASES, &mut self.sender)?;
        }
        let mut done = Ok(());
        self.sender.sent = 0;
        let read = Dump::Rdb(Box::new(BufReader::with_capacity(256 << 10, file))).each(&mut |entry| {
            if done.is_ok() && master.owns(entry.key) && !matches!(entry.value, Value::Library(_)) {
                done = mirror.copy(entry, &mut self.sender);
                self.progress.show(format_args!("copying: {} of {} keys", self.sender.sent, census.keys));
            }
        });
        done.and(read.map_err(no_space)).and_then(|()| self.sender.flush())?;
        say(format_args!("copied {} keys", self.sender.sent));
        Ok(feed)
    }

    fn copy_functions(&mut self) -> Done {
        self.source
            .mark(UNFINISHED, &mut self.masters)?
            .set(&functions::of_all(&mut self.masters)?, &mut self.sender)
    }
}
