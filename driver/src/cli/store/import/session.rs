//! Runs all writes of an import exactly once, and in order.
//!
//! A node that stands still may forward an abandoned attempt at any later time. The session refuses it then, because
//! its number is used, or the session is closed.

use quorate::codec::resp::Value;
use quorate::time::Millis;

use super::server::{Batch, Done, Server, unlike_redis};

/// A session is replaced after this time without a write, long before it expires.
const IDLE: Millis = 600_000;

/// Commands that stay in one transaction, with their database.
pub(super) type Write = (u64, Batch);

pub(super) struct Session<'a> {
    pub(super) cluster: &'a mut dyn Server,
    name: String,
    /// Its id, its last number, and the time of that.
    open: Option<(i64, u64, Millis)>,
}

impl<'a> Session<'a> {
    pub(super) fn new(cluster: &'a mut dyn Server, name: &str) -> Self {
        Self { cluster, name: name.into(), open: None }
    }

    /// Also closes an earlier session of this name, so that no write of a killed import comes late.
    pub(super) fn open(&mut self) -> Done {
        for _ in 0..2 {
            self.close()?;
            let Value::Integer(id) = self.cluster.ask(0, &[b"SESSION", b"OPEN", self.name.as_bytes()])?
            else {
                return Err(unlike_redis(self.cluster));
            };
            self.open = Some((id, 0, self.cluster.now()));
        }
        Ok(())
    }

    pub(super) fn close(&mut self) -> Done {
        let Some((id, ..)) = self.open.take() else { return Ok(()) };
        self.cluster.ask(0, &[b"SESSION", b"CLOSE", id.to_string().as_bytes()]).map(drop)
    }

    /// Returns the replies to the commands of each write, or the one error with which the cluster refuses it.
    pub(super) fn run(&mut self, writes: &[Write]) -> Done<Vec<Vec<Value>>> {
        if writes.is_empty() {
            return Ok(Vec::new());
        }
        let (mut batch, mut selected) = (Batch::of(&[b"MULTI"]), 0);
        let mut selects = Vec::new();
        for (db, write) in writes.iter().chain([&Write::default()]) {
            selects.push(usize::from(selected != *db));
            if std::mem::replace(&mut selected, *db) != *db {
                batch.add(&[b"SELECT", db.to_string().as_bytes()]);
            }
            batch.append(write);
        }
        let [id, number] = self.next_number()?;
        batch.add(&["ONCE", &id, &number, &number, "EXEC"].map(str::as_bytes));
        let mut replies = self.cluster.exchange(0, &batch)?;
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
        // Only these say that the transaction is beyond a limit, which its halves may not be.
        if !matches!(error.error_code(), Some(b"ERR" | b"EXECABORT")) {
            self.cluster.accept(&error)?;
        }
        match writes.split_at(writes.len() / 2) {
            ([], _) => Ok(vec![vec![error]]),
            (first, second) => Ok([self.run(first)?, self.run(second)?].concat()),
        }
    }

    fn next_number(&mut self) -> Done<[String; 2]> {
        let now = self.cluster.now();
        if self.open.is_none_or(|(.., used)| now.saturating_sub(used) > IDLE) {
            self.open()?;
        }
        let (id, number, used) = self.open.get_or_insert_default();
        (*number, *used) = (*number + 1, now);
        Ok([id.to_string(), number.to_string()])
    }
}
