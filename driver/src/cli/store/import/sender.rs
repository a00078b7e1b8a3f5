//! Writes the keys of a dump so that each appears whole, and a retry does no harm.
//!
//! A string is one SET, and a collection of one piece is one transaction that begins afresh. Both may run
//! twice. A larger collection grows as a *draft* under another name, and is renamed at the end. Its pieces
//! go one after the other, each exactly once by a session.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use quorate::codec::resp::Value as Reply;
use quorate::kv::MAX_KEY;

use super::census::Census;
use super::link::{Batch, Link};
use crate::cli::Failure;
use crate::cli::store::dump::{Dump, Entry, Piece, Value};
use crate::flags::Choice;
use crate::os::clock::unix_ms;
use crate::os::process::random_u128;

/// About the most commands and bytes that are sent before their replies are read.
const BATCH_COMMANDS: usize = 4096;
const BATCH_BYTES: usize = 4 << 20;

/// A draft expires if it gets no piece for the timeout and so much longer.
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
    pub(super) link: Link<'a>,
    existing: Existing,
    /// In milliseconds.
    draft_lifetime: String,
    /// What waits for each database, and how many keys that is.
    waiting: BTreeMap<u64, (Batch, u64)>,
    pub(super) sent: u64,
    pub(super) kept: u64,
}

impl<'a> Sender<'a> {
    pub(super) fn new(link: Link<'a>, existing: Existing, timeout: Duration) -> Self {
        let draft_lifetime = (timeout + DRAFT_MARGIN).as_millis().to_string();
        // Even a dump without keys finds out whether the cluster answers.
        let waiting = BTreeMap::from([(0, Default::default())]);
        Self { link, existing, draft_lifetime, waiting, sent: 0, kept: 0 }
    }

    pub(super) fn send_all(&mut self, dump: &mut Dump, census: &Census) -> Result<(), Failure> {
        let mut result = Ok(());
        let read = dump.each(&mut |entry| {
            if let (Ok(()), Ok(Some(entry))) = (&result, census.judge(entry)) {
                result = self.add(entry);
            }
        });
        result.and(read.map_err(Failure::not_done))?;
        self.finish()
    }

    /// Sends what waits.
    pub(super) fn finish(&mut self) -> Result<(), Failure> {
        mem::take(&mut self.waiting).into_iter().try_for_each(|(db, waiting)| self.flush(db, waiting))
    }

    pub(super) fn delete(&mut self, db: u64, key: &[u8]) {
        if key.len() <= MAX_KEY {
            self.waiting.entry(db).or_default().0.add(&[b"DEL", key]);
        }
    }

    pub(super) fn add(&mut self, entry: Entry<'_>) -> Result<(), Failure> {
        let (Entry { db, key, .. }, existing) = (entry, self.existing);
        let (batch, keys) = self.waiting.entry(db).or_default();
        match entry.value {
            Value::String(value) => {
                let date = entry.expires_at.map(|at| at.to_string());
                let mut words = vec![b"SET", key, value];
                words.extend(date.iter().flat_map(|date| [b"PXAT", date.as_bytes()]));
                words.extend((existing == Existing::Keep).then_some(&b"NX"[..]));
                batch.add(&words);
            }
            Value::Collection(_) | Value::Stream(_) => {
                let mut pieces = entry.value.pieces(unix_ms());
                match [pieces.next(), pieces.next()] {
                    [Some(first), Some(second)] => {
                        return self.send_large(entry, [first, second].into_iter().chain(pieces));
                    }
                    [Some(only), None] => add_small(batch, entry, &only, existing)?,
                    // Its fields have expired since the census.
                    [None, _] => {}
                }
            }
            Value::Library(text) => return self.load(text),
            Value::Other(_) => return Ok(()),
        }
        *keys += 1;
        if batch.commands < BATCH_COMMANDS && batch.bytes.len() < BATCH_BYTES {
            return Ok(());
        }
        let full = (mem::take(batch), mem::take(keys));
        self.flush(db, full)
    }

    fn load(&mut self, library: &[u8]) -> Result<(), Failure> {
        let name = quorate::script::library_name(library).map_err(Failure::not_done)?;
        if self.existing == Existing::Keep
            && self.link.ask(0, &[b"FUNCTION", b"LIST", b"LIBRARYNAME", &name])? != Reply::Array(Vec::new())
        {
            return Ok(());
        }
        self.link.ask(0, &[b"FUNCTION", b"LOAD", b"REPLACE", library]).map(drop)
    }

    fn flush(&mut self, db: u64, (batch, keys): (Batch, u64)) -> Result<(), Failure> {
        for reply in self.link.send(db, &batch)? {
            self.note(&reply)?;
        }
        self.sent += keys;
        Ok(())
    }

    /// Counts a key that was kept, and finds the errors within a transaction.
    fn note(&mut self, reply: &Reply) -> Result<(), Failure> {
        let results = results(reply)?;
        let is_kept = *reply == Reply::Null || matches!(results, [.., Reply::Integer(0), Reply::Integer(1)]);
        self.kept += u64::from(self.existing == Existing::Keep && is_kept);
        Ok(())
    }

    fn send_large<'p>(
        &mut self,
        entry: Entry<'_>,
        pieces: impl Iterator<Item = Piece<'p>>,
    ) -> Result<(), Failure> {
        let Entry { db, key, .. } = entry;
        // JSON may name a key twice, and the order decides.
        let earlier = self.waiting.remove(&db).unwrap_or_default();
        self.flush(db, earlier)?;
        if self.existing == Existing::Keep && self.link.ask(db, &[b"EXISTS", key])? == Reply::Integer(1) {
            (self.sent, self.kept) = (self.sent + 1, self.kept + 1);
            return Ok(());
        }
        let draft = draft_of(key)?;
        let name = &draft[draft.len() - SUFFIX_LEN..];
        let Reply::Integer(session) = self.link.ask(db, &[b"SESSION", b"OPEN", name])? else {
            return Err(Failure::not_done("the cluster has opened no session"));
        };
        let session = session.to_string();
        for (n, piece) in (1_u64..).zip(pieces.map(Some).chain([None])) {
            let (mut batch, number) = (Batch::default(), n.to_string());
            batch.add(&[b"MULTI"]);
            batch.add(&[b"PERSIST", &draft]);
            if let Some(piece) = &piece {
                piece.commands(&draft, &mut |words| batch.add(words));
                batch.add(&[b"PEXPIRE", &draft, self.draft_lifetime.as_bytes()]);
            } else {
                add_end(&mut batch, entry, &draft, self.existing);
            }
            batch.add(&[b"ONCE", session.as_bytes(), number.as_bytes(), number.as_bytes(), b"EXEC"]);
            let reply = self.link.send(db, &batch)?.pop().unwrap_or(Reply::Null);
            if results(&reply)?.first() != Some(&Reply::Integer((n > 1).into())) {
                let key: String = String::from_utf8_lossy(key).chars().take(40).collect();
                return Err(Failure::not_done(format!(
                    "the first part of {key:?} was evicted, deleted or has expired"
                )));
            }
            if piece.is_none() {
                self.note(&reply)?;
            }
        }
        self.sent += 1;
        self.link.ask(db, &[b"SESSION", b"CLOSE", session.as_bytes()]).map(drop)
    }
}

/// Adds the transaction for a collection of one piece. To keep a key, it needs a draft too.
fn add_small(
    batch: &mut Batch,
    entry: Entry<'_>,
    piece: &Piece<'_>,
    existing: Existing,
) -> Result<(), Failure> {
    let draft = if existing == Existing::Keep { draft_of(entry.key)? } else { entry.key.into() };
    batch.add(&[b"MULTI"]);
    batch.add(&[b"DEL", &draft]);
    piece.commands(&draft, &mut |words| batch.add(words));
    add_end(batch, entry, &draft, existing);
    batch.add(&[b"EXEC"]);
    Ok(())
}

/// Adds the commands that make the key of a finished draft. If the key is kept, they answer 0 and then 1.
fn add_end(batch: &mut Batch, Entry { key, expires_at, .. }: Entry<'_>, draft: &[u8], existing: Existing) {
    if let Some(at) = expires_at {
        batch.add(&[b"PEXPIREAT", draft, at.to_string().as_bytes()]);
    }
    if existing == Existing::Keep {
        batch.add(&[b"RENAMENX", draft, key]);
        batch.add(&[b"DEL", draft]);
    } else if draft != key {
        batch.add(&[b"RENAME", draft, key]);
    }
}

const SUFFIX_LEN: usize = ":import-".len() + 32;

/// A new name. It begins like the key, so a user's patterns for keys cover it.
fn draft_of(key: &[u8]) -> Result<Vec<u8>, Failure> {
    let suffix = format!(":import-{:032x}", random_u128().map_err(Failure::not_done)?);
    Ok([&key[..key.len().min(MAX_KEY - SUFFIX_LEN)], suffix.as_bytes()].concat())
}

/// The replies within a transaction, or its first error. A draft that expires at once cannot be renamed,
/// which is no error.
fn results(reply: &Reply) -> Result<&[Reply], Failure> {
    let Reply::Array(results) = reply else { return Ok(&[]) };
    let error = results.iter().find_map(|result| match result {
        Reply::Error(text) if text != "ERR no such key" => Some(String::from_utf8_lossy(text)),
        _ => None,
    });
    error.map_or(Ok(results), |text| Err(Failure::not_done(text)))
}
