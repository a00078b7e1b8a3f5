//! Repeats the writes of one master, in rounds.
//!
//! A round reads what is [in doubt](super::doubts) between two questions for the master's offset. It repeats the stream
//! up to the second, and then repairs each key that no command between the two has named. That needs no transaction,
//! which a full server refuses, and a cluster too if it spans slots.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;

use bytes::Bytes;
use quorate::codec::resp::Value;
use quorate::kv;

use super::doubts::{Doubts, Span};
use super::repairs::Repairs;
use crate::cli::Failure;
use crate::cli::store::dump::aof::{target, without_limit};
use crate::cli::store::dump::{DATABASES, Entry};
use crate::cli::store::import::sender::Sender;
use crate::cli::store::import::server::{Batch, Done, Scan, Server, info_of, number, texts};
use crate::cli::store::import::source::MOVING;

/// About the most commands and bytes of a transaction.
const MOST: usize = 1000;
const MOST_BYTES: u64 = 512 << 10;

/// A round that is further behind repeats only so many bytes, and then other masters have their turn.
const STRIDE: u64 = 8 << 20;

pub(in super::super) enum Trouble {
    /// Another link to the master may help.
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

/// A command of the stream, with the offset of its end.
pub(in super::super) type Command = io::Result<(Vec<Bytes>, u64)>;
type Feed<'a> = &'a mut dyn FnMut() -> Command;

/// A place in the history of a master.
#[derive(Debug, Clone, Default)]
pub(in super::super) struct Position {
    pub(in super::super) id: String,
    pub(in super::super) offset: u64,
}

/// How a round has left the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in super::super) enum Round {
    Behind,
    /// Only what has changed during the round is in doubt.
    Close,
    /// It has what the master had at a moment of the round.
    Equal,
}

#[derive(Default)]
pub(in super::super) struct Mirror {
    /// How far the cluster has come. The id is empty before the copy.
    pub(in super::super) position: Position,
    /// The database that the stream has selected there.
    db: u64,
    doubts: Doubts,
    /// Commands that wait to be repeated.
    waiting: Vec<(u64, Vec<Bytes>)>,
    pub(super) has_new_functions: bool,
    pub(super) writes: u64,
    /// The bytes of the stream that the last round has left.
    pub(super) behind: u64,
}

impl Mirror {
    pub(in super::super) fn at(position: Position) -> Self {
        Self { position, ..Self::default() }
    }

    /// Writes a key of the master's dump.
    pub(super) fn copy(&mut self, entry: Entry<'_>, sender: &mut Sender<'_>) -> Done {
        self.doubts.copied(entry);
        sender.admit(entry)
    }

    /// After trouble with the link, `feed` must go on at the position.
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

    /// Repeats the stream up to `goal`.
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
                    "the source has swapped a database above 15; repeat the import",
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
                // A waiting command must not end these doubts, or move them.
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
                // Redis 6 lets a consumer claim an entry that is deleted.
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
            // A source without writers still deletes what expires.
            self.writes += u64::from(!is_among(&argv[0], &["del", "unlink", "hdel"]));
        }
        Ok(())
    }
}

/// Deletes the keys in the slots of one master.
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

/// Whether the cluster makes the same of a command, and reads or writes only the keys that its row names.
fn is_repeatable(name: &str, argv: &[Bytes]) -> bool {
    kv::CommandInfo::find(name.as_bytes()).is_some_and(|info| !info.flags.contains(&"movablekeys"))
        && name != "spop"
        && matches!(kv::parse_in(0, argv), Ok(kv::Call::Write(_)))
}

/// At least the keys that a command changes, or none if they are not known.
fn written_keys(name: &str, argv: &[Bytes], master: &mut dyn Server) -> Done<Vec<Bytes>> {
    Ok(match name {
        "eval" | "evalsha" => Vec::new(),
        // Their other keys are only read, and may be large.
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
