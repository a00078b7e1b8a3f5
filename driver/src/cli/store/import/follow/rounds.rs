//! Repeats the source's writes in rounds.
//!
//! A round asks the source, in one transaction, for its offset and for the keys [in doubt](super::doubts). It repeats
//! the stream up to exactly that offset, and then replaces those keys. A command that the cluster cannot repeat puts its
//! keys in doubt too.

use std::time::{Duration, Instant};
use std::{io, mem};

use bytes::Bytes;
use quorate::codec::resp::Value;
use quorate::kv;

use super::doubts::number;
use super::source::{Feed, Position};
use super::{Follower, Trouble};
use crate::cli::Failure;
use crate::cli::nodes::accepted;
use crate::cli::store::dump::{DATABASES, Entry, rdb};
use crate::cli::store::import::link::Batch;
use crate::os::clock::unix_ms;
use crate::tools::blocking_client::BlockingConnection;

/// About the most commands and bytes of a transaction, and the most keys that a round copies.
const MOST: usize = 1000;
const MOST_BYTES: usize = 512 << 10;

/// About the most bytes that a round copies. The source serves nobody while it dumps them.
const MOST_COPIED: u64 = 16 << 20;

const ANSWER: Duration = Duration::from_secs(30);

/// Commands, each with its database.
type Commands = Vec<(u64, Vec<Bytes>)>;

impl Follower<'_> {
    /// Returns whether the cluster equals what the source was when the round began.
    pub(super) fn round(&mut self, source: &mut BlockingConnection, feed: &Feed) -> Result<bool, Trouble> {
        let keys = within_budget(source, self.doubts.keys().take(MOST).collect())?;
        let mut questions = Batch::default();
        questions.add(&[b"MULTI"]);
        questions.add(&[b"INFO", b"replication"]);
        questions.add(&[b"TIME"]);
        for (db, key) in &keys {
            questions.add(&[b"SELECT", db.to_string().as_bytes()]);
            questions.add(&[if self.has_dates { b"PEXPIRETIME" } else { b"PTTL" }, key]);
            questions.add(&[b"DUMP", key]);
        }
        if self.has_new_functions {
            questions.add(&[b"FUNCTION", b"DUMP"]);
        }
        questions.add(&[b"EXEC"]);
        let until = Instant::now() + ANSWER;
        source.send(&questions.bytes, until)?;
        let answers =
            elements((0..questions.commands).try_fold(Value::Null, |_, _| accepted(source.reply(until)?))?)?;
        let [info, Value::Array(time), values @ ..] = &answers[..] else {
            return Err(io::Error::other("it does not answer as Redis does").into());
        };
        let goal = Position::of(info)?;
        if goal.id != self.position.id {
            return Err(io::Error::other("it has restarted or changed its role").into());
        }
        let began = Instant::now();
        while self.position.offset < goal.offset {
            self.repeat_some(source, feed, goal.offset)?;
            if began.elapsed() > super::CAUGHT_UP {
                self.progress.show(format_args!(
                    "catching up: {} KiB behind",
                    goal.offset.saturating_sub(self.position.offset) >> 10
                ));
            }
        }

        let [seconds, micros] = [0, 1].map(|at| number(time.get(at).and_then(Value::text)).unwrap_or(0));
        let since =
            if self.has_dates { 0 } else { seconds.saturating_mul(1000).saturating_add(micros / 1000) };
        let (values, functions) = values.as_chunks();
        for ((db, key), [_, life, value]) in keys.iter().zip(values) {
            let expires_at = if let Value::Integer(ms @ 0..) = life {
                Some(since.saturating_add_signed(*ms))
            } else {
                None
            };
            self.replace(*db, key, expires_at, value.text())?;
        }
        self.sender.finish()?;
        if let [Value::Bulk(all)] = functions {
            self.replace_functions(&[b"FUNCTION", b"RESTORE", all, b"FLUSH"])?;
            self.has_new_functions = false;
        }
        feed.confirm(self.position.offset);
        Ok(self.doubts.keys().next().is_none() && !self.has_new_functions)
    }

    /// Whether the next round copies all keys that are in doubt.
    pub(super) fn doubts_fit_a_round(&self, source: &mut BlockingConnection) -> io::Result<bool> {
        let copied = within_budget(source, self.doubts.keys().take(MOST).collect())?;
        Ok(self.doubts.keys().nth(copied.len()).is_none())
    }

    fn replace(
        &mut self,
        db: u64,
        key: &[u8],
        expires_at: Option<u64>,
        dump: Option<&Bytes>,
    ) -> Result<(), Failure> {
        self.doubts.forget(db, key);
        self.sender.delete(db, key);
        let Some(dump) = dump else { return Ok(()) };
        let unreadable = |why| {
            Failure::not_done(format!(
                "the source's value of \"{}\" {why}",
                key[..key.len().min(40)].escape_ascii()
            ))
        };
        let (payload, mut done) =
            (rdb::Payload::open(dump).ok_or_else(|| unreadable("is of an unknown version".into()))?, Ok(()));
        let read = payload.value(&mut { rdb::Room::UNLIMITED }, &mut |value| {
            done = self.write(Entry { db, key, expires_at, value })
        });
        read.map_err(|why| unreadable(why.to_string())).and(done)
    }

    /// Repeats one transaction's worth of the stream, and not beyond `goal`.
    fn repeat_some(
        &mut self,
        source: &mut BlockingConnection,
        feed: &Feed,
        goal: u64,
    ) -> Result<(), Trouble> {
        let (mut commands, mut skipped, mut db, mut offset) =
            (Commands::new(), Vec::new(), self.db, self.position.offset);
        let end = goal.min(offset.saturating_add(MOST_BYTES as u64));
        while offset < end && commands.len() < MOST {
            let words;
            (words, offset) = feed.next()?;
            match &words[0].to_ascii_lowercase()[..] {
                b"select" => db = number(words.get(1)).unwrap_or(DATABASES),
                b"ping" | b"replconf" | b"multi" | b"exec" | b"publish" | b"spublish" | b"script" => {}
                b"function" => self.has_new_functions = true,
                b"flushall" => commands.push((0, words)),
                _ if db >= DATABASES => self.leave_out(&format!("keys in database {db}"))?,
                name if is_repeatable(name, &words) => commands.push((db, words)),
                name => {
                    let question: Vec<_> =
                        ["COMMAND", "GETKEYS"].map(Bytes::from).into_iter().chain(words).collect();
                    match source.ask(&question, Instant::now() + ANSWER)? {
                        Value::Array(mut keys) if !name.starts_with(b"eval") => {
                            // Those of ZUNIONSTORE and its relatives that follow the first are only read.
                            keys.truncate(if name.ends_with(b"store") { 1 } else { usize::MAX });
                            self.writes += 1;
                            skipped.push((commands.len(), db, keys))
                        }
                        _ => self.leave_out(&format!("calls of {}", name.escape_ascii()))?,
                    }
                }
            }
        }
        let (failed, now) = (self.run(&commands)?, unix_ms());
        let mut skipped = skipped.into_iter().peekable();
        for (at, command) in commands.iter().zip(failed).map(Some).chain([None]).enumerate() {
            while let Some((_, db, keys)) = skipped.next_if(|(before, ..)| *before == at) {
                keys.iter().filter_map(Value::text).for_each(|key| self.doubts.add(db, key));
            }
            if let Some(((db, words), has_failed)) = command {
                self.doubts.repeated(*db, words, has_failed, now);
            }
        }
        (self.db, self.position.offset) = (db, offset);
        // A source without writers still deletes what expires.
        let is_deletion = |name: &Bytes| {
            ["del", "unlink", "hdel"].iter().any(|it| name.eq_ignore_ascii_case(it.as_bytes()))
        };
        self.writes += commands.iter().filter(|(_, words)| !is_deletion(&words[0])).count() as u64;
        feed.confirm(offset);
        Ok(())
    }

    /// Runs the commands exactly once, and says of each whether it has failed.
    fn run(&mut self, commands: &[(u64, Vec<Bytes>)]) -> Result<Vec<bool>, Failure> {
        if commands.is_empty() {
            return Ok(Vec::new());
        }
        let (mut batch, mut places, mut selected) = (Batch::default(), Vec::new(), 0);
        batch.add(&[b"MULTI"]);
        for (db, words) in commands {
            if mem::replace(&mut selected, *db) != *db {
                batch.add(&[b"SELECT", db.to_string().as_bytes()]);
            }
            places.push(batch.commands - 1);
            batch.add(&words.iter().map(|it| &it[..]).collect::<Vec<_>>());
        }
        batch.add(&[b"SELECT", b"0"]);
        let [session, number] = self.next_number()?.map(|it| it.to_string());
        batch.add(&["ONCE", &session, &number, &number, "EXEC"].map(str::as_bytes));
        match self.sender.link.try_transaction(&batch)? {
            Some(replies) => Ok(places
                .into_iter()
                .map(|at| matches!(replies.get(at), None | Some(Value::Error(_))))
                .collect()),
            None if commands.len() == 1 => Ok(vec![true]),
            None => {
                let (first, second) = commands.split_at(commands.len() / 2);
                Ok([self.run(first)?, self.run(second)?].concat())
            }
        }
    }
}

/// Whether the cluster makes the same of a command, and reads or writes only the keys that its row names.
fn is_repeatable(name: &[u8], words: &[Bytes]) -> bool {
    let is_plain = |info: &kv::CommandInfo| !info.flags.contains(&"movablekeys");
    kv::CommandInfo::find(name).is_some_and(is_plain)
        && name != b"spop"
        && words.iter().map(|it| it.len() + 8).sum::<usize>() < 2 * MOST_BYTES
        && matches!(kv::parse_in(0, words), Ok(kv::Call::Write(_)))
}

/// The first keys, up to the one that fills [`MOST_COPIED`]. A key whose size the source does not tell counts 1 MiB.
fn within_budget(
    source: &mut BlockingConnection,
    mut keys: Vec<(u64, Bytes)>,
) -> io::Result<Vec<(u64, Bytes)>> {
    let (mut questions, until) = (Batch::default(), Instant::now() + ANSWER);
    for (db, key) in &keys {
        questions.add(&[b"SELECT", db.to_string().as_bytes()]);
        questions.add(&[b"MEMORY", b"USAGE", key]);
    }
    source.send(&questions.bytes, until)?;
    let (mut room, mut fitting) = (MOST_COPIED, 0);
    for _ in &keys {
        accepted(source.reply(until)?)?;
        fitting += usize::from(room > 0);
        room = room.saturating_sub(match source.reply(until)? {
            Value::Integer(bytes) => bytes.unsigned_abs(),
            Value::Error(_) => 1 << 20,
            _ => 0,
        });
    }
    keys.truncate(fitting);
    Ok(keys)
}

/// The results of a transaction, unless one is an error.
pub(super) fn elements(reply: Value) -> io::Result<Vec<Value>> {
    let Value::Array(all) = reply else { return Err(io::ErrorKind::InvalidData.into()) };
    all.into_iter().map(accepted).collect()
}
