//! Runs all writes of an import exactly once and in order, as numbered transactions of a client session
//! (`ONCE`).
//!
//! A stalled node may forward an abandoned attempt at any later time. The cluster then rejects that attempt,
//! because its sequence number has been used or its session is closed.

use quorate::redis::resp::Value;
use quorate::shard::keys_of;
use quorate::time::Millis;

use super::groups::ONE_DATABASE;
use super::server::{Batch, Done, Server, unlike_redis};

/// The idle time, in milliseconds, after which the session is replaced by a new session. This is long before
/// the cluster would expire it.
const IDLE: Millis = 600_000;

/// A database number, and commands that must run in the same transaction in that database.
pub(super) type Write = (u64, Batch);

pub(super) struct Session<'a> {
    pub(super) cluster: &'a mut dyn Server,
    name: String,
    /// The open session in each shard group: its id, its last sequence number, and the time of its last use.
    open: Vec<Option<(i64, u64, Millis)>>,
}

impl<'a> Session<'a> {
    pub(super) fn new(cluster: &'a mut dyn Server, name: &str) -> Self {
        Self { open: vec![None; cluster.groups()], cluster, name: name.into() }
    }

    /// Opens a fresh session in `group`.
    ///
    /// The session is opened twice. The first `SESSION OPEN` may return an earlier session of the same name.
    /// Closing that session ensures that no delayed write of a killed import can still run.
    pub(super) fn open_in(&mut self, group: usize) -> Done {
        for _ in 0..2 {
            self.close_in(group)?;
            let Value::Integer(id) = self.ask(group, "OPEN", &self.name.clone())? else {
                return Err(unlike_redis(self.cluster));
            };
            self.open[group] = Some((id, 0, self.cluster.now()));
        }
        Ok(())
    }

    pub(super) fn close(&mut self) -> Done {
        (0..self.open.len()).try_for_each(|group| self.close_in(group))
    }

    fn close_in(&mut self, group: usize) -> Done {
        self.open[group].take().map_or(Ok(()), |(id, ..)| self.ask(group, "CLOSE", &id.to_string()).map(drop))
    }

    fn ask(&mut self, group: usize, verb: &str, name: &str) -> Done<Value> {
        let reply = self
            .cluster
            .exchange_with(group, &Batch::of(&["SESSION", verb, name].map(str::as_bytes)))?
            .pop()
            .unwrap_or(Value::Null);
        self.cluster.accept(&reply).map(|()| reply)
    }

    /// Runs `writes`, each in the shard group that holds its keys. A write without keys runs in all groups.
    /// Returns for each write the replies to its commands, or the single error with which the cluster rejected
    /// it.
    pub(super) fn run(&mut self, writes: &[Write]) -> Done<Vec<Vec<Value>>> {
        let (mut replies, mut shares) = (vec![Vec::new(); writes.len()], vec![Vec::new(); self.open.len()]);
        for (at, (db, write)) in writes.iter().enumerate() {
            let mut groups = Vec::new();
            if self.cluster.is_sharded() {
                write
                    .words()
                    .for_each(|argv| groups.extend(keys_of(&argv).map(|key| self.cluster.group_of(key))));
                groups.dedup();
            }
            match groups[..] {
                _ if *db > 0 && self.cluster.is_sharded() => {
                    return Err(crate::cli::Failure::not_done(ONE_DATABASE));
                }
                [] => shares.iter_mut().for_each(|it| it.push(at)),
                [group] => shares[group].push(at),
                _ => replies[at]
                    .push(Value::Error("ERR a write of the source has keys of several groups".into())),
            }
        }
        for (group, places) in shares.into_iter().enumerate() {
            let share: Vec<_> = places.iter().map(|at| &writes[*at]).collect();
            for (at, new) in places.into_iter().zip(self.run_in(group, &share)?) {
                if replies[at].iter().all(|it| it.error_code().is_none()) {
                    replies[at] = new;
                }
            }
        }
        Ok(replies)
    }

    fn run_in(&mut self, group: usize, writes: &[&Write]) -> Done<Vec<Vec<Value>>> {
        if writes.is_empty() {
            return Ok(Vec::new());
        }
        let (mut batch, mut selected) = (Batch::of(&[b"MULTI"]), 0);
        let mut selects = Vec::new();
        for (db, write) in writes.iter().copied().chain([&Write::default()]) {
            selects.push(usize::from(selected != *db));
            if std::mem::replace(&mut selected, *db) != *db {
                batch.add(&[b"SELECT", db.to_string().as_bytes()]);
            }
            batch.append(write);
        }
        let [id, number] = self.next_number(group)?;
        batch.add(&["ONCE", &id, &number, &number, "EXEC"].map(str::as_bytes));
        let mut replies = self.cluster.exchange_with(group, &batch)?;
        if let Some(Value::Array(results)) = replies.last_mut() {
            let mut results = results.drain(..);
            let each = writes
                .iter()
                .zip(selects)
                .map(|((_, it), skip)| results.by_ref().skip(skip).take(it.commands).collect());
            return Ok(each.collect());
        }
        let Some(error) = replies.into_iter().find(|it| it.error_code().is_some()) else {
            return Err(unlike_redis(self.cluster));
        };
        // Only ERR and EXECABORT can mean that the transaction exceeds a limit. In that case, retry each half
        // separately. Any other error is fatal.
        if !matches!(error.error_code(), Some(b"ERR" | b"EXECABORT")) {
            self.cluster.accept(&error)?;
        }
        match writes.split_at(writes.len() / 2) {
            ([], _) => Ok(vec![vec![error]]),
            (first, second) => Ok([self.run_in(group, first)?, self.run_in(group, second)?].concat()),
        }
    }

    fn next_number(&mut self, group: usize) -> Done<[String; 2]> {
        let now = self.cluster.now();
        if self.open[group].is_none_or(|(.., used)| now.saturating_sub(used) > IDLE) {
            self.open_in(group)?;
        }
        let (id, number, used) = self.open[group].get_or_insert_default();
        (*number, *used) = (*number + 1, now);
        Ok([id.to_string(), number.to_string()])
    }
}
