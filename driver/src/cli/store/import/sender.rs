//! Writes imported keys to the cluster so that each key appears atomically.
//!
//! A string, or a collection that fits into one chunk, is written within one transaction. A larger collection
//! is built chunk by chunk under a temporary key, the *draft*, which is renamed at the end.
//!
//! A draft is needed for a collection of more than 4,096 elements or 512 KiB, and for a stream of more than
//! about 1,000 entries and pending ids. With `--existing keep`, small collections also pass through a draft,
//! which subscribers to keyspace events can see. If the import stops, the draft expires a minute after
//! `--timeout-ms`. A stream's consumers count as last seen at the time of the import.

use std::collections::BTreeSet;
use std::mem;
use std::time::Duration;

use quorate::kv::MAX_KEY;
use quorate::redis::resp::Value as Reply;

use super::census::Census;
use super::server::{Batch, Done, Server, items, quoted};
use super::session::{Session, Write};
use crate::cli::store::dump::{Entry, Piece, Value};
use crate::cli::{Failure, say};
use crate::flags::Choice;

/// The number of commands and the number of bytes at which the pending transaction is sent.
const MOST: [usize; 2] = [4096, 2 << 20];

/// The TTL of a draft (the temporary key of a large collection) is the import's timeout plus this margin. Each
/// chunk renews the TTL, so only abandoned drafts expire.
const DRAFT_MARGIN: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Existing {
    Replace,
    Keep,
}

impl Choice for Existing {
    const WORDS: &[(&str, Self)] = &[("replace", Self::Replace), ("keep", Self::Keep)];
}

pub(super) struct Sender<'a> {
    pub(super) session: Session<'a>,
    pub(super) existing: Existing,
    /// With `--partial`, the kinds of entries that have been skipped so far. `None` without that flag, in which
    /// case an unsupported entry is an error.
    pub(super) left_out: Option<BTreeSet<String>>,
    /// The TTL of temporary keys in milliseconds, formatted for PEXPIRE.
    draft_ttl: String,
    draft_suffix: String,
    /// The writes that have not been sent yet, their total number of commands and bytes, and the number of keys
    /// that they import.
    waiting: (Vec<Write>, [usize; 2], u64),
    pub(super) sent: u64,
    pub(super) kept: u64,
}

impl<'a> Sender<'a> {
    /// Creates a sender. `nonce` must be unique to this import, because it is part of the names of temporary
    /// keys.
    pub(super) fn new(session: Session<'a>, timeout: Duration, nonce: u128) -> Self {
        Self {
            session,
            existing: Existing::Replace,
            left_out: None,
            draft_ttl: (timeout + DRAFT_MARGIN).as_millis().to_string(),
            draft_suffix: format!(":import-{nonce:032x}"),
            waiting: Default::default(),
            sent: 0,
            kept: 0,
        }
    }

    /// Returns the cluster, for reads only. Writes must go through the session.
    pub(super) fn cluster(&mut self) -> &mut dyn Server {
        self.session.cluster
    }

    /// Queues a key read from a running source. If the key has expired, deletes it from the cluster instead. An
    /// unsupported key is an error, or is deleted and skipped with `--partial`.
    pub(super) fn admit(&mut self, entry: Entry<'_>) -> Done {
        match Census::default().judge(entry) {
            Ok(Some(entry)) => self.add(entry),
            Ok(None) => self.delete(entry.db, entry.key),
            Err(kind) if matches!(entry.value, Value::Library(_)) => self.leave_out(&kind),
            Err(kind) => self.leave_out(&kind).and_then(|()| self.delete(entry.db, entry.key)),
        }
    }

    pub(super) fn leave_out(&mut self, kind: &str) -> Done {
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

    pub(super) fn delete(&mut self, db: u64, key: &[u8]) -> Done {
        if super::census::can_exist(db, key) { self.write(db, Batch::of(&[b"DEL", key])) } else { Ok(()) }
    }

    pub(super) fn add(&mut self, entry: Entry<'_>) -> Done {
        let (Entry { db, key, .. }, keeps, mut batch) =
            (entry, self.existing == Existing::Keep, Batch::default());
        match entry.value {
            Value::String(value) => {
                let date = entry.expires_at.map(|at| at.to_string());
                let mut argv = vec![b"SET", key, value];
                argv.extend(date.iter().flat_map(|date| [b"PXAT", date.as_bytes()]));
                argv.extend(keeps.then_some(&b"NX"[..]));
                batch.add(&argv);
            }
            Value::Collection(_) | Value::Stream(_) => {
                let mut chunks = entry.value.chunks(self.cluster().now());
                let first = chunks.next();
                if let Some(second) = chunks.next() {
                    return self.send_large(entry, first.into_iter().chain([second]).chain(chunks));
                }
                let draft = if keeps { self.draft_of(key) } else { key.into() };
                batch.add(&[b"DEL", &draft]);
                first.inspect(|only| only.commands(&draft, &mut |argv| batch.add(argv)));
                self.add_end(&mut batch, entry, &draft);
            }
            Value::Library(text) => return self.load(text),
            Value::Other(_) => return Ok(()),
        }
        self.waiting.2 += 1;
        self.write(db, batch)
    }

    /// Queues commands that must run in the same transaction, and sends the queue once it is full. An error
    /// reply to any of them fails the import.
    pub(super) fn write(&mut self, db: u64, batch: Batch) -> Done {
        let (writes, [commands, bytes], _) = &mut self.waiting;
        (*commands, *bytes) = (*commands + batch.commands, *bytes + batch.bytes.len());
        writes.push((db, batch));
        if *commands < MOST[0] && *bytes < MOST[1] { Ok(()) } else { self.flush() }
    }

    /// Sends the queued writes, then runs `batch` in a transaction of its own and returns its replies.
    pub(super) fn run(&mut self, db: u64, batch: Batch) -> Done<Vec<Reply>> {
        self.flush()?;
        let replies = self.session.run(&[(db, batch)])?.pop().unwrap_or_default();
        self.accept(&replies).map(|()| replies)
    }

    /// Sends all queued writes and checks their replies.
    pub(super) fn flush(&mut self) -> Done {
        let (writes, _, keys) = mem::take(&mut self.waiting);
        for replies in self.session.run(&writes)? {
            self.accept(&replies)?;
            self.count_kept(&replies);
        }
        self.sent += keys;
        Ok(())
    }

    /// Finishes the import, whose result so far is `done`: sends the remaining writes if it has succeeded, and
    /// closes the session. Afterwards no delayed write of this import can run, unless the cluster was
    /// unreachable.
    pub(super) fn end(&mut self, done: Done) -> Done {
        let done = done.and_then(|()| self.flush()).and_then(|()| self.cluster().check());
        done.and(self.session.close())
    }

    /// Fails if any reply is an error, except "no such key". RENAME returns that error when a temporary key was
    /// given an expiry time that has already passed.
    fn accept(&self, replies: &[Reply]) -> Done {
        let counts = |reply: &&Reply| !matches!(reply, Reply::Error(text) if text == "ERR no such key");
        replies.iter().filter(counts).try_for_each(|reply| self.session.cluster.accept(reply))
    }

    fn count_kept(&mut self, replies: &[Reply]) {
        let is_kept = matches!(replies, [Reply::Null] | [.., Reply::Integer(0), Reply::Integer(1)]);
        self.kept += u64::from(self.existing == Existing::Keep && is_kept);
    }

    fn load(&mut self, library: &[u8]) -> Done {
        let name = quorate::script::library_name(library).map_err(Failure::not_done)?;
        if self.existing == Existing::Keep
            && !items(self.cluster().ask(0, &[b"FUNCTION", b"LIST", b"LIBRARYNAME", &name])?).is_empty()
        {
            return Ok(());
        }
        self.run(0, Batch::of(&[b"FUNCTION", b"LOAD", b"REPLACE", library])).map(drop)
    }

    fn send_large<'p>(&mut self, entry: Entry<'_>, chunks: impl Iterator<Item = Piece<'p>>) -> Done {
        let (Entry { db, key, .. }, draft) = (entry, self.draft_of(entry.key));
        if self.existing == Existing::Keep && self.cluster().ask(db, &[b"EXISTS", key])? == Reply::Integer(1)
        {
            (self.sent, self.kept) = (self.sent + 1, self.kept + 1);
            return Ok(());
        }
        for (n, chunk) in chunks.map(Some).chain([None]).enumerate() {
            let mut batch = Batch::of(&[b"PERSIST", &draft]);
            if let Some(chunk) = &chunk {
                chunk.commands(&draft, &mut |argv| batch.add(argv));
                batch.add(&[b"PEXPIRE", &draft, self.draft_ttl.as_bytes()]);
            } else {
                self.add_end(&mut batch, entry, &draft);
            }
            let replies = self.run(db, batch)?;
            if replies.first() != Some(&Reply::Integer((n > 0).into())) {
                return Err(Failure::not_done(format!(
                    "the first part of {} was evicted, deleted or has expired",
                    quoted(key)
                )));
            }
            if chunk.is_none() {
                self.count_kept(&replies);
            }
        }
        self.sent += 1;
        Ok(())
    }

    /// Adds the commands that give the finished temporary key `draft` its expiry time and its real name. With
    /// `--existing keep`, the last two replies are 0 and 1 if an existing key was kept.
    fn add_end(&self, batch: &mut Batch, Entry { key, expires_at, .. }: Entry<'_>, draft: &[u8]) {
        if let Some(at) = expires_at {
            batch.add(&[b"PEXPIREAT", draft, at.to_string().as_bytes()]);
        }
        if self.existing == Existing::Keep {
            batch.add(&[b"RENAMENX", draft, key]);
            batch.add(&[b"DEL", draft]);
        } else if draft != key {
            // Delete the old key explicitly, because RENAME fails if the temporary key has just expired.
            batch.add(&[b"DEL", key]);
            batch.add(&[b"RENAME", draft, key]);
        }
    }

    /// Returns the name of the temporary key for `key`. The name begins like `key`, so that the user's ACL key
    /// patterns cover it, and it hashes to the same shard group.
    fn draft_of(&self, key: &[u8]) -> Vec<u8> {
        let start =
            [&key[..key.len().min(MAX_KEY - self.draft_suffix.len() - 8)], self.draft_suffix.as_bytes()]
                .concat();
        let group = |key: &[u8]| self.session.cluster.group_of(key);
        let mut names = (0..1 << 20).map(|n: u32| [&start, n.to_string().as_bytes()].concat());
        if group(&start) == group(key) {
            start
        } else {
            names.find(|it| group(it) == group(key)).unwrap_or(start)
        }
    }
}
