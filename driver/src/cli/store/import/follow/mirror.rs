//! Replays the writes of one source master on the cluster, in rounds.
//!
//! A round first catches up with the master's replication stream. It then reads the keys that are [in
//! doubt](super::doubts) from the master, between two queries of the master's replication offset. Finally it
//! replays the stream up to the second offset, and repairs each key that no command between the two offsets has
//! named: the value read for such a key is still current.
//!
//! This needs no transaction on the source. A server that is out of memory would refuse a transaction, and so
//! would a Redis Cluster if it spans several slots.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;

use bytes::Bytes;
use quorate::kv;
use quorate::redis::resp::Value;

use super::doubts::{Doubts, Span};
use super::repairs::Repairs;
use crate::cli::Failure;
use crate::cli::store::dump::aof::{target, without_limit};
use crate::cli::store::dump::{DATABASES, Entry};
use crate::cli::store::import::sender::Sender;
use crate::cli::store::import::server::{Batch, Done, Scan, Server, info_of, number, texts};
use crate::cli::store::import::source::MOVING;

/// The approximate maximum number of replayed commands in one transaction. `MOST_BYTES` limits their size.
const MOST: usize = 1000;
const MOST_BYTES: u64 = 512 << 10;

/// The maximum number of stream bytes that one round replays while catching up, so that the other masters get
/// their turn.
const STRIDE: u64 = 8 << 20;

pub(in super::super) enum Trouble {
    /// The replication connection failed. Reconnecting to the master may help.
    Link(io::Error),
    Final(Failure),
}

impl From<io::Error> for Trouble {
    fn from(error: io::Error) -> Self {
        Self::Link(error)
    }
}

impl From<Failure> for Trouble {
    fn from(failure: Failure) -> Self {
        Self::Final(failure)
    }
}

/// A command from the replication stream, with the replication offset just after it.
pub(in super::super) type Command = io::Result<(Vec<Bytes>, u64)>;
type Feed<'a> = &'a mut dyn FnMut() -> Command;

/// A position in a master's replication stream: its replication id and offset.
#[derive(Debug, Clone, Default)]
pub(in super::super) struct Position {
    pub(in super::super) id: String,
    pub(in super::super) offset: u64,
}

/// How closely the cluster matches the master after a round, from worst to best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in super::super) enum Round {
    Behind,
    /// The cluster has caught up, except for doubtful keys that changed during the round.
    Close,
    /// The cluster has exactly the data that the master had at some moment during the round.
    Equal,
}

#[derive(Default)]
pub(in super::super) struct Mirror {
    /// The position up to which the stream has been replayed. The id is empty before the initial copy.
    pub(in super::super) position: Position,
    /// The database that the replication stream has selected at `position`.
    db: u64,
    doubts: Doubts,
    /// The commands that were read from the stream but not yet sent to the cluster, each with its database.
    waiting: Vec<(u64, Vec<Bytes>)>,
    pub(super) has_new_functions: bool,
    pub(super) writes: u64,
    /// The number of stream bytes that were still unreplayed after the last round.
    pub(super) behind: u64,
}

impl Mirror {
    pub(in super::super) fn at(position: Position) -> Self {
        Self { position, ..Self::default() }
    }

    /// Writes one key of the master's initial dump to the cluster, and tracks its expiry times.
    pub(super) fn copy(&mut self, entry: Entry<'_>, sender: &mut Sender<'_>) -> Done {
        self.doubts.copied(entry);
        sender.admit(entry)
    }

    /// Runs one round: replays the stream from `feed`, and then repairs the keys that are in doubt. After a
    /// `Trouble::Link` error, the next `feed` must resume at `self.position`.
    pub(in super::super) fn round(
        &mut self,
        master: &mut dyn Server,
        feed: Feed<'_>,
        sender: &mut Sender<'_>,
    ) -> Result<Round, Trouble> {
        let goal = self.offset(&master.ask(0, &[b"INFO", b"replication"])?)?;
        self.repeat(goal.min(self.position.offset.saturating_add(STRIDE)), master, feed, sender)?;
        self.behind = goal.saturating_sub(self.position.offset);
        if self.behind > 0 {
            return Ok(Round::Behind);
        }
        let mut has_read_all = true;
        for db in 0..DATABASES {
            let Some(mut repairs) = Repairs::read(master, db, &self.doubts)? else { continue };
            has_read_all &= repairs.is_all;
            let (before, after) = (self.offset(&repairs.infos[0])?, self.offset(&repairs.infos[1])?);
            let (mut named, mut names_all) = (BTreeSet::new(), false);
            let watched = &mut || {
                feed().inspect(|(argv, end)| {
                    if *end > before {
                        names_all |= is_among(&argv[0], &["flushall", "flushdb", "swapdb"]);
                        named.extend(argv[1..].iter().cloned());
                    }
                })
            };
            self.repeat(after, master, watched, sender)?;
            repairs.retain(|key| !names_all && !named.contains(key));
            repairs.write(master, &mut self.doubts, sender)?;
        }
        Ok(if self.doubts.is_empty() {
            Round::Equal
        } else if has_read_all {
            Round::Close
        } else {
            Round::Behind
        })
    }

    fn offset(&self, info: &Value) -> io::Result<u64> {
        let info = info_of(info);
        let is_same =
            info.text("role") == Some("master") && info.text("master_replid") == Some(&self.position.id);
        info.number("master_repl_offset")
            .filter(|_| is_same)
            .ok_or_else(|| io::Error::other("it has changed its role"))
    }

    /// Replays the replication stream on the cluster up to the offset `goal`.
    fn repeat(
        &mut self,
        goal: u64,
        master: &mut dyn Server,
        feed: Feed<'_>,
        sender: &mut Sender<'_>,
    ) -> Result<(), Trouble> {
        loop {
            let end = goal.min(self.position.offset.saturating_add(MOST_BYTES));
            while self.position.offset < end && self.waiting.len() < MOST {
                let argv;
                (argv, self.position.offset) = feed()?;
                self.take(argv, master, sender)?;
            }
            self.flush(master, sender)?;
            if self.position.offset >= goal {
                return Ok(());
            }
        }
    }

    /// Handles one command of the replication stream. A command that the cluster can replay is queued. For any
    /// other write, its keys are marked as in doubt, so that their values are copied from the master instead.
    fn take(&mut self, argv: Vec<Bytes>, master: &mut dyn Server, sender: &mut Sender<'_>) -> Done {
        let (name, db) = (String::from_utf8_lossy(&argv[0]).to_ascii_lowercase(), self.db);
        let (other, argv) = (target(&name, &argv).unwrap_or(db), without_limit(&name, &argv).unwrap_or(argv));
        match &*name {
            "select" => self.db = number(argv.get(1)).unwrap_or(DATABASES),
            "ping" | "replconf" | "multi" | "exec" | "publish" | "spublish" | "script" => {}
            "function" => self.has_new_functions = true,
            "restore-asking" | "cluster" | "trimslots" if !master.owns_all() => {
                return Err(Failure::not_done(MOVING));
            }
            "flushall" | "flushdb" if !master.owns_all() => {
                self.flush(master, sender)?;
                let databases =
                    if name == "flushall" { 0..DATABASES } else { db..DATABASES.min(db.saturating_add(1)) };
                clear(master, databases, sender)?;
            }
            "swapdb" if !(1..=2).all(|at| number(argv.get(at)).is_some_and(|it| it < DATABASES)) => {
                return Err(Failure::not_done(
                    "the source has swapped a database above 15; the import must begin again, and --dry-run counts \
                     what a new copy would delete",
                ));
            }
            "flushall" | "swapdb" => self.waiting.push((0, argv)),
            _ if db.max(other) < DATABASES && is_repeatable(&name, &argv) => self.waiting.push((db, argv)),
            _ => {
                if db.max(other) >= DATABASES {
                    sender.leave_out(&format!("keys in database {}", db.max(other)))?;
                }
                if db.min(other) >= DATABASES {
                    return Ok(());
                }
                // Run any queued FLUSHALL, FLUSHDB or SWAPDB first. If it ran later, it would clear the doubts
                // that are added below, or move them to another database.
                if self.waiting.iter().any(|(_, it)| is_among(&it[0], &["flushall", "flushdb", "swapdb"])) {
                    self.flush(master, sender)?;
                }
                let keys = written_keys(&name, &argv, master)?;
                if keys.is_empty() {
                    sender.leave_out(&format!("calls of {}", name.escape_debug()))?;
                }
                keys.iter().for_each(|key| self.doubts.add(db.min(other), key));
                self.writes += 1;
            }
        }
        Ok(())
    }

    fn flush(&mut self, master: &dyn Server, sender: &mut Sender<'_>) -> Done {
        let write = |(db, argv): &(u64, Vec<Bytes>)| {
            (*db, Batch::of(&argv.iter().map(|it| &it[..]).collect::<Vec<_>>()))
        };
        let from = sender.cluster().now();
        let replies = sender.session.run(&self.waiting.iter().map(write).collect::<Vec<_>>())?;
        let span = Span { from, to: sender.cluster().now() };
        for ((db, argv), reply) in self.waiting.drain(..).zip(replies) {
            let has_failed = match &reply[..] {
                // Treat an empty XCLAIM result as a failure if the source is Redis 6, which unlike the cluster
                // lets a consumer claim a deleted entry.
                [Value::Array(claimed)] => {
                    claimed.is_empty() && !master.abilities().has_dates && is_among(&argv[0], &["xclaim"])
                }
                [] | [Value::Error(_)] => true,
                _ => false,
            };
            if is_among(&argv[0], &["flushall", "flushdb", "swapdb"]) {
                reply.iter().try_for_each(|it| sender.cluster().accept(it))?;
            }
            self.doubts.repeated(db, &argv, has_failed, span);
            // Do not count deletions as writes: a source whose writers have stopped still replicates the
            // deletion of expired keys and fields.
            self.writes += u64::from(!is_among(&argv[0], &["del", "unlink", "hdel"]));
        }
        Ok(())
    }
}

/// Deletes all keys of the cluster in `databases` that belong to the slots of `master`.
pub(super) fn clear(master: &dyn Server, databases: Range<u64>, sender: &mut Sender<'_>) -> Done {
    for db in databases {
        let mut scan = Scan::of(db);
        while let Some(keys) = scan.next(sender.cluster())? {
            keys.iter().filter(|key| master.owns(key)).try_for_each(|key| sender.delete(db, key))?;
        }
    }
    sender.flush()
}

fn is_among(word: &[u8], names: &[&str]) -> bool {
    names.iter().any(|it| word.eq_ignore_ascii_case(it.as_bytes()))
}

/// Returns whether the cluster can replay this command: it gives the same result as on the source, and touches
/// only the keys that its command spec declares.
fn is_repeatable(name: &str, argv: &[Bytes]) -> bool {
    kv::CommandInfo::find(name.as_bytes()).is_some_and(|info| !info.flags.contains(&"movablekeys"))
        && name != "spop"
        && matches!(kv::parse_in(0, argv), Ok(kv::Call::Write(_)))
}

/// Returns a superset of the keys that a command writes, or an empty list if they are unknown.
fn written_keys(name: &str, argv: &[Bytes], master: &mut dyn Server) -> Done<Vec<Bytes>> {
    Ok(match name {
        "eval" | "evalsha" => Vec::new(),
        // Return only the destination. The other keys of these commands are only read, and may be expensive to
        // copy.
        "zunionstore" | "zinterstore" | "zdiffstore" => argv.get(1).into_iter().cloned().collect(),
        "sort" | "georadius" | "georadiusbymember" => argv
            .windows(2)
            .filter(|pair| is_among(&pair[0], &["store", "storedist"]))
            .map(|pair| pair[1].clone())
            .collect(),
        _ => {
            let question = [b"COMMAND", &b"GETKEYS"[..]].into_iter().chain(argv.iter().map(|it| &it[..]));
            texts(master.try_ask(0, &question.collect::<Vec<_>>())?).collect()
        }
    })
}
