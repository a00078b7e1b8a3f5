//! Reads keys from any Redis-compatible server with ordinary commands. Values are read in pages, so that a
//! large key does not stall the server.
//!
//! All keys of one call are read in parallel: each round trip pipelines one request for every unfinished key.

use std::mem;

use bytes::Bytes;
use quorate::kv::StreamId;
use quorate::redis::resp::Value as Reply;
use quorate::time::Millis;

use super::fingerprint::{BLOCK, Fingerprint, Type};
use super::server::{Abilities, Batch, Done, Server, field, items, texts, unlike_redis};
use crate::cli::store::dump::stream::{Consumer, Group};
use crate::cli::store::dump::{Collection, Element, Kind, Stream, Value};

/// The approximate total size, in bytes, of all pages requested in one round trip, once the element sizes are
/// known.
const ROUND: usize = 4 << 20;
/// The number of elements in a key's first page. Later pages grow up to `MOST` elements.
const FIRST: usize = 16;
const MOST: usize = 4096;
/// The memory limit for partly read keys, in bytes. Above this limit, only the first unfinished key is read
/// further.
const HELD: usize = 32 << 20;

/// A callback for each completely read key. It receives the key's index in the requested list, its fingerprint
/// and its value.
pub(super) type Take<'a> = &'a mut dyn FnMut(usize, Fingerprint, Value<'_>) -> Done;

pub(super) fn types(server: &mut dyn Server, db: u64, keys: &[Bytes]) -> Done<Vec<Option<Type>>> {
    let mut batch = Batch::default();
    keys.iter().for_each(|key| batch.add(&[b"TYPE", key]));
    let replies = server.exchange(db, &batch)?;
    replies
        .iter()
        .map(|it| server.accept(it).map(|()| Type::named(it.text().map_or(&[], |name| name))))
        .collect()
}

pub(super) fn fingerprints(
    server: &mut dyn Server,
    db: u64,
    keys: &[Bytes],
) -> Done<Vec<Option<Fingerprint>>> {
    let types = types(server, db, keys)?;
    read(server, db, keys, &types, None)
}

/// Reads `keys`, whose types are given in `types`, and returns their fingerprints. A missing key gives `None`,
/// and a key whose type has changed gives `Type::Torn`.
///
/// If `take` is given, it is called with each complete value. Otherwise each page is dropped once it has been
/// hashed, so no whole value is kept in memory.
pub(super) fn read(
    server: &mut dyn Server,
    db: u64,
    keys: &[Bytes],
    types: &[Option<Type>],
    mut take: Option<Take<'_>>,
) -> Done<Vec<Option<Fingerprint>>> {
    let (can, mut found) = (server.abilities(), vec![None; keys.len()]);
    let mut open: Vec<_> =
        types.iter().enumerate().filter_map(|(at, kind)| Some((at, Reading::new((*kind)?)))).collect();
    while !open.is_empty() {
        let is_full = take.is_some() && open.iter().map(|(_, it)| it.bytes).sum::<usize>() > HELD;
        let (width, mut batch) = (if is_full { 1 } else { open.len() }, Batch::default());
        let asked: Vec<_> = open[..width]
            .iter_mut()
            .map(|(at, it)| {
                let before = batch.commands;
                it.ask(&keys[*at], ROUND / width, can, &mut batch);
                batch.commands - before
            })
            .collect();
        let (mut replies, now) = (server.exchange(db, &batch)?.into_iter(), server.now());
        for ((at, it), count) in open.iter_mut().zip(asked) {
            let error = replies.as_slice()[..count].iter().find(|it| it.error_code().is_some()).cloned();
            let mut own = replies.by_ref().take(count);
            match error {
                Some(error) if !is_tear(&error) => server.accept(&error)?,
                Some(_) => *it = Reading { stage: Stage::Read, ..Reading::new(Type::Torn) },
                None => it.take(&mut own, can, now).ok_or_else(|| unlike_redis(server))?,
            }
            own.for_each(drop);
            if it.stage == Stage::Read {
                it.print.add(it.body.value(), true, 0);
                found[*at] = Some(it.print).filter(|it| !it.is_emptied());
                take.as_mut()
                    .zip(found[*at])
                    .map_or(Ok(()), |(take, print)| take(*at, print, it.body.value()))?;
            } else if take.is_none() {
                it.print.add(it.body.value(), false, 0);
                it.body.clear();
            }
        }
        open.retain(|(_, it)| !matches!(it.stage, Stage::Read | Stage::Missing));
    }
    Ok(found)
}

fn is_tear(error: &Reply) -> bool {
    matches!(error.error_code(), Some(b"WRONGTYPE" | b"NOGROUP"))
        || *error == Reply::Error("ERR no such key".into())
}

enum Body {
    String(Vec<u8>),
    Collection(Collection),
    Stream(Box<Stream>),
    Other,
}

impl Body {
    fn value(&self) -> Value<'_> {
        match self {
            Self::String(bytes) => Value::String(bytes),
            Self::Collection(all) => Value::Collection(all),
            Self::Stream(all) => Value::Stream(all),
            Self::Other => Value::Other("arrays or values of modules"),
        }
    }

    /// Drops the data that has already been added to the fingerprint. A stream keeps its last id and its
    /// groups, which later pages need.
    fn clear(&mut self) {
        match self {
            Self::String(bytes) => bytes.clear(),
            Self::Collection(all) => *all = Collection::new(all.kind),
            Self::Stream(all) => {
                let old = mem::take(all);
                (all.last, all.groups) = (old.last, old.groups);
                all.groups.iter_mut().for_each(|group| group.consumers.clear());
            }
            Self::Other => {}
        }
    }
}

/// The next request to send for a key that is being read.
#[derive(PartialEq)]
enum Stage {
    /// Request the key's expiry time and its first page.
    FirstPage,
    Page,
    /// Request the expiry times of the hash fields in this page, which holds alternating fields and values.
    Deadlines(Vec<Bytes>),
    /// Request a stream's counters and its list of consumer groups.
    Head,
    /// Request the consumers of the stream group with this index. `Pending` then requests that group's pending
    /// entries.
    Consumers(usize),
    Pending(usize),
    Read,
    Missing,
}

struct Reading {
    print: Fingerprint,
    body: Body,
    stage: Stage,
    /// The start of the next page: an index, a scan cursor or a stream id, depending on the type.
    from: Bytes,
    /// The size of the page requested last. `elements` and `bytes` are the totals received so far.
    count: usize,
    elements: usize,
    bytes: usize,
}

impl Reading {
    fn new(kind: Type) -> Self {
        let body = match kind {
            Type::String => Body::String(Vec::new()),
            Type::Collection(kind) => Body::Collection(Collection::new(kind)),
            Type::Stream => Body::Stream(Box::default()),
            Type::Other | Type::Torn => Body::Other,
        };
        Self {
            print: Fingerprint::new(kind),
            body,
            stage: Stage::FirstPage,
            from: "0".into(),
            count: 0,
            elements: 0,
            bytes: 0,
        }
    }

    /// Adds the next request for `key` to `batch`, with a page size that should return about `room` bytes.
    fn ask(&mut self, key: &[u8], room: usize, can: Abilities, batch: &mut Batch) {
        if self.stage == Stage::FirstPage {
            can.ask_deadline(key, batch);
        }
        let fitting = room / (self.bytes / self.elements.max(1) + 32);
        self.count = match self.body {
            Body::String(_) => room.max(1).next_multiple_of(BLOCK),
            _ => fitting.clamp(1, (8 * self.elements).clamp(FIRST, MOST)),
        };
        let is_by_index =
            matches!(self.print.kind, Type::String | Type::Collection(Kind::List | Kind::SortedSet));
        let end = if is_by_index { self.elements + self.count - 1 } else { self.count }.to_string();
        let (from, end) = (&self.from[..], end.as_bytes());
        match (&self.stage, &self.body) {
            (Stage::Deadlines(argv), _) => {
                let (count, names) = ((argv.len() / 2).to_string(), argv.iter().step_by(2).map(|it| &it[..]));
                batch.add(
                    &[b"HPEXPIRETIME", key, b"FIELDS", count.as_bytes()]
                        .into_iter()
                        .chain(names)
                        .collect::<Vec<_>>(),
                );
            }
            (Stage::Head, _) => {
                [b"STREAM", b"GROUPS"].into_iter().for_each(|what| batch.add(&[b"XINFO", what, key]))
            }
            (Stage::Consumers(at), Body::Stream(all)) => {
                batch.add(&[b"XINFO", b"CONSUMERS", key, &all.groups[*at].name])
            }
            (Stage::Pending(at), Body::Stream(all)) => batch.add(&[
                b"XPENDING",
                key,
                &all.groups[*at].name,
                from,
                all.last.to_string().as_bytes(),
                end,
            ]),
            (_, Body::Stream(_)) => batch.add(&[b"XRANGE", key, from, b"+", b"COUNT", end]),
            (_, Body::String(_)) => batch.add(&[b"GETRANGE", key, from, end]),
            (_, Body::Collection(all)) => match all.kind {
                Kind::List => batch.add(&[b"LRANGE", key, from, end]),
                Kind::SortedSet => batch.add(&[b"ZRANGE", key, from, end, b"WITHSCORES"]),
                Kind::Set => batch.add(&[b"SSCAN", key, from, b"COUNT", end]),
                Kind::Hash => batch.add(&[b"HSCAN", key, from, b"COUNT", end]),
            },
            (_, Body::Other) => {}
        }
    }

    /// Processes the replies to the last request and advances to the next stage. Returns `None` if a reply is
    /// malformed.
    fn take(&mut self, replies: &mut impl Iterator<Item = Reply>, can: Abilities, now: Millis) -> Option<()> {
        let stage = mem::replace(&mut self.stage, Stage::Missing);
        if stage == Stage::FirstPage {
            let Some(deadline) = can.deadline(replies) else { return Some(()) };
            self.print.expires_at = deadline;
        }
        let mut body = mem::replace(&mut self.body, Body::Other);
        self.stage = match &mut body {
            Body::String(all) => {
                let Reply::Bulk(page) = replies.next()? else { return None };
                all.extend_from_slice(&page);
                self.bytes += page.len();
                self.next_index(page.len())
            }
            Body::Collection(all) => self.take_elements(all, stage, replies.next()?, can)?,
            Body::Stream(all) => self.take_of_stream(all, &stage, replies, now)?,
            Body::Other => Stage::Read,
        };
        self.body = body;
        Some(())
    }

    fn next_index(&mut self, got: usize) -> Stage {
        if got < self.count {
            return Stage::Read;
        }
        self.elements += got;
        self.from = self.elements.to_string().into();
        Stage::Page
    }

    fn words(&mut self, page: Reply) -> Vec<Bytes> {
        texts(page).inspect(|word| self.bytes += word.len() + 16).collect()
    }

    fn take_elements(
        &mut self,
        all: &mut Collection,
        stage: Stage,
        reply: Reply,
        can: Abilities,
    ) -> Option<Stage> {
        let is_scanned = matches!(all.kind, Kind::Set | Kind::Hash);
        let (argv, deadlines) = match stage {
            Stage::Deadlines(argv) => (argv, items(reply)),
            _ if is_scanned => {
                let [cursor, page] = items(reply).try_into().ok()?;
                self.from = Bytes::copy_from_slice(cursor.text()?);
                let argv = self.words(page);
                if all.kind == Kind::Hash && can.has_field_deadlines && !argv.is_empty() {
                    return Some(Stage::Deadlines(argv));
                }
                (argv, Vec::new())
            }
            _ => (self.words(reply), Vec::new()),
        };
        let elements = argv.chunks_exact(if matches!(all.kind, Kind::List | Kind::Set) { 1 } else { 2 });
        for (at, argv) in elements.clone().enumerate() {
            let it = Element::named(&argv[0]);
            all.push(match (all.kind, deadlines.get(at)) {
                (Kind::List | Kind::Set, _) => it,
                (Kind::SortedSet, _) => Element { score: str::from_utf8(&argv[1]).ok()?.parse().ok()?, ..it },
                (Kind::Hash, Some(Reply::Integer(-2))) => continue,
                (Kind::Hash, deadline) => {
                    Element { value: &argv[1], expires_at: deadline.and_then(unsigned), ..it }
                }
            });
        }
        if !is_scanned {
            return Some(self.next_index(elements.len()));
        }
        self.elements += elements.len();
        Some(if self.from == "0" { Stage::Read } else { Stage::Page })
    }

    fn take_of_stream(
        &mut self,
        all: &mut Stream,
        stage: &Stage,
        replies: &mut impl Iterator<Item = Reply>,
        now: Millis,
    ) -> Option<Stage> {
        let (reply, mut ids) = (replies.next()?, Vec::new());
        let name = |map: &Reply| Some(field(map, "name")?.text()?.to_vec());
        let next_group = match *stage {
            Stage::Head => {
                all.last = id_of(field(&reply, "last-generated-id")?)?;
                all.max_deleted = field(&reply, "max-deleted-entry-id").and_then(id_of).unwrap_or_default();
                all.added =
                    field(&reply, "entries-added").and_then(unsigned).unwrap_or(0).max(all.len() as u64);
                for it in items(replies.next()?) {
                    let (last, read) = (
                        id_of(field(&it, "last-delivered-id")?)?,
                        field(&it, "entries-read").and_then(unsigned),
                    );
                    all.groups.push(Group { name: name(&it)?, last, read, consumers: Vec::new() });
                }
                if all.entries().any(|(id, _)| id > all.last) {
                    self.print.kind = Type::Torn;
                }
                0
            }
            Stage::Consumers(at) => {
                items(reply)
                    .iter()
                    .filter_map(name)
                    .for_each(|name| _ = consumer(&mut all.groups[at], &name));
                self.from = "0".into();
                return Some(Stage::Pending(at));
            }
            Stage::Pending(at) => {
                for row in items(reply) {
                    let [id, owner, idle, deliveries] = items(row).try_into().ok()?;
                    let pending = (
                        id_of(&id)?,
                        now.saturating_sub(unsigned(&idle).unwrap_or(0)),
                        unsigned(&deliveries)?,
                    );
                    // Redis shows an entry that XNACK has released with an empty name and a negative idle time.
                    if owner.text()?.is_empty() && matches!(idle, Reply::Integer(..0)) {
                        all.flaw = Some("streams with pending entries that have no consumer");
                    }
                    consumer(&mut all.groups[at], owner.text()?).pending.push(pending);
                    self.bytes += size_of_val(&pending);
                    ids.push(pending.0);
                }
                if self.next_id(&ids) {
                    return Some(Stage::Pending(at));
                }
                at + 1
            }
            _ => {
                for entry in items(reply) {
                    let [id, argv] = items(entry).try_into().ok()?;
                    ids.push(id_of(&id)?);
                    all.push(*ids.last()?, self.words(argv).iter().map(|it| &it[..]));
                }
                return Some(if self.next_id(&ids) { Stage::Page } else { Stage::Head });
            }
        };
        Some(if next_group < all.groups.len() { Stage::Consumers(next_group) } else { Stage::Read })
    }

    /// Moves the start of the next page past `ids`, the stream ids just received. Returns whether another page
    /// may follow.
    fn next_id(&mut self, ids: &[StreamId]) -> bool {
        self.elements += ids.len();
        let last = ids.get(self.count - 1).filter(|id| id.ms & id.seq != u64::MAX);
        last.map(|id| self.from = format!("({id}").into()).is_some()
    }
}

fn consumer<'a>(group: &'a mut Group, name: &[u8]) -> &'a mut Consumer {
    let at = group.consumers.binary_search_by(|it| it.name[..].cmp(name)).unwrap_or_else(|at| {
        group.consumers.insert(at, Consumer { name: name.into(), ..Consumer::default() });
        at
    });
    &mut group.consumers[at]
}

fn unsigned(reply: &Reply) -> Option<u64> {
    if let Reply::Integer(number) = *reply { number.try_into().ok() } else { None }
}

fn id_of(reply: &Reply) -> Option<StreamId> {
    let (ms, seq) = str::from_utf8(reply.text()?).ok()?.split_once('-')?;
    Some(StreamId { ms: ms.parse().ok()?, seq: seq.parse().ok()? })
}
