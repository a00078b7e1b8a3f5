//! Fuzz targets that parse arbitrary bytes as an RDB file, as the payload of RESTORE, and as an AOF.

use std::io::{BufReader, Cursor, Read};

use bytes::Bytes;
use quorate::kv::{self, Call, KvStore};
use quorate::redis::resp::{self, write};
use quorate::replica::{Context, Restorer, StateMachine, View};
use quorate::time::Millis;

use super::aof::{self, Replay};
use super::rdb::{self, Dialect};
use super::{Collection, Dump, Entry, Kind, Stream, Value};

const NOW: Millis = 1_700_000_000_000;

/// The maximum factor by which decoding may expand an RDB file. LZF expands 3 bytes to at most 264 (88 times),
/// and an encoded integer grows at most 3 times as text.
const MOST_GROWTH: usize = 88 * 3;

/// The data size above which the fuzz targets skip their round-trip checks. A few input bytes can create
/// megabytes of data.
const MOST_BYTES: usize = 256 << 10;

/// An [`Entry`] that owns its bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Key {
    db: u64,
    key: Vec<u8>,
    expires_at: Option<Millis>,
    value: Owned,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Owned {
    String(Vec<u8>),
    Collection(Collection),
    Stream(Stream),
    Library(Vec<u8>),
    Other(String),
}

impl Key {
    fn of(Entry { db, key, expires_at, value }: Entry<'_>) -> Self {
        let value = match value {
            Value::String(bytes) => Owned::String(bytes.into()),
            Value::Collection(all) => {
                all.flaw.map_or_else(|| Owned::Collection(all.clone()), |it| Owned::Other(it.into()))
            }
            Value::Stream(all) => {
                all.flaw.map_or_else(|| Owned::Stream(all.clone()), |it| Owned::Other(it.into()))
            }
            Value::Library(text) => Owned::Library(text.into()),
            Value::Other(kind) => Owned::Other(kind.into()),
        };
        Self { db, key: key.into(), expires_at, value }
    }

    /// Borrows the key as an `Entry`. Returns `None` if its value is unsupported and so cannot be exported.
    fn entry(&self) -> Option<Entry<'_>> {
        let value = match &self.value {
            Owned::String(bytes) => Value::String(bytes),
            Owned::Collection(all) => Value::Collection(all),
            Owned::Stream(all) => Value::Stream(all),
            Owned::Library(text) => Value::Library(text),
            Owned::Other(_) => return None,
        };
        Some(Entry { db: self.db, key: &self.key, expires_at: self.expires_at, value })
    }
}

/// Returns the size of a key and its value in bytes. An empty element counts as one byte.
fn size(entry: Entry<'_>) -> usize {
    entry.key.len()
        + match entry.value {
            Value::String(bytes) | Value::Library(bytes) => bytes.len(),
            Value::Collection(all) => all.iter().map(|it| (it.name.len() + it.value.len()).max(1)).sum(),
            // Count only the number of entries, because stream entries may share their field names in the file.
            Value::Stream(all) => all.len(),
            Value::Other(_) => 0,
        }
}

/// A reader that returns at most a fixed number of bytes per call, as a pipe may.
struct Trickle<'a>(&'a [u8], u64);

impl Read for Trickle<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        (&mut self.0).take(self.1).read(buffer)
    }
}

/// Reads `data` as an RDB file. If `data` has no RDB header, prepends the header of a version without a
/// checksum.
///
/// # Panics
/// If the reader panics, produces too many bytes, depends on how the input is split into reads, accepts a
/// truncated file, or reads different keys after they have been exported again.
pub fn rdb(data: &[u8]) {
    let file = &[if rdb::begins(data) { &b""[..] } else { b"REDIS0004" }, data].concat()[..];
    let mut rest = file;
    let (mut keys, result) = read_rdb(&mut rest);
    let bytes: usize = keys.iter().filter_map(Key::entry).map(size).sum();
    assert!(bytes <= MOST_GROWTH * file.len(), "{bytes} bytes come from {}", file.len());
    assert_eq!(read_rdb(&mut Trickle(file, 3)), (keys.clone(), result.clone()), "chunks change the result");
    if result.is_err() {
        return;
    }
    let len = file.len() - rest.len();
    for cut in [len / 2, len - 1] {
        let (before, result) = read_rdb(&mut &file[..cut]);
        assert!(result.is_err() && keys.starts_with(&before), "a file of {len} bytes is cut at {cut}");
    }
    keys.retain(|key| key.entry().is_some());
    for key in &mut keys {
        if let Owned::Stream(all) = &mut key.value {
            all.extras = Default::default();
        }
    }
    for dialect in [Dialect::Redis, Dialect::Valkey] {
        let mut exported = export(&keys, dialect);
        assert_eq!(read_rdb(&mut &exported[..]), (keys.clone(), Ok(())), "an export has the same keys");
        *exported.last_mut().expect("a checksum") ^= 1;
        assert!(read_rdb(&mut &exported[..]).1.is_err(), "a wrong checksum is accepted");
    }
}

/// Appends a valid checksum to `data`, and runs RESTORE with the result as its payload.
///
/// # Panics
/// If the store panics, changes although it rejects the payload, writes a snapshot that it cannot read, or
/// cannot restore its own DUMP of the key.
pub fn restore(data: &[u8]) {
    let run = |store: &mut KvStore, argv: &[&[u8]]| {
        let mut reply = Vec::new();
        match kv::parse(&argv.iter().copied().map(Bytes::copy_from_slice).collect::<Vec<_>>()) {
            Ok(Call::Write(it) | Call::Read(it)) => store.apply(Context::at(1, NOW), &it, &mut reply),
            Err(error) => error.reply(&mut reply),
        }
        resp::Value::parse(&reply.into()).expect("one reply")
    };
    let store = &mut KvStore::empty(1);
    store.raised(KvStore::LEVEL);
    store.correct_unix_time(0);
    run(store, &[b"SET", b"k", b"old"]);
    let (before, payload) = (store.digest(), [data, &rdb::CRC.checksum(data).to_le_bytes()].concat());
    if run(store, &[b"RESTORE", b"k", b"0", &payload, b"REPLACE"]).error_code().is_some() {
        return assert_eq!(store.digest(), before, "a refused payload changes the store");
    }
    run(store, &[b"XINFO", b"STREAM", b"k", b"FULL"]);
    if let resp::Value::Bulk(own) = run(store, &[b"DUMP", b"k"])
        && own.len() <= MOST_BYTES
    {
        run(store, &[b"RESTORE", b"copy", b"0", &own]);
        assert_eq!(run(store, &[b"DUMP", b"copy"]).text().map(Bytes::len), Some(own.len()), "a copy differs");
    }
    let (mut view, mut snapshot, mut restorer) = (store.view(), Vec::new(), KvStore::restorer());
    while view.read(1 << 20, &mut snapshot) {}
    assert_eq!(restorer.push(&snapshot).and(restorer.finish()).map(|it| it.digest()), Ok(store.digest()));
}

/// Reads an RDB file. Returns the keys read before the end or the first error, and that error.
fn read_rdb(from: &mut dyn Read) -> (Vec<Key>, Result<(), String>) {
    let mut keys = Vec::new();
    let result = super::read_rdb(from, &mut |entry| keys.push(Key::of(entry)));
    (keys, result.map_err(|error| error.to_string()))
}

fn export(keys: &[Key], dialect: Dialect) -> Vec<u8> {
    let mut file = Vec::new();
    let out = &mut |bytes: &[u8]| file.extend_from_slice(bytes);
    let mut writer = rdb::Writer::begin(Some(dialect), out);
    keys.iter().filter_map(Key::entry).for_each(|entry| writer.add(entry));
    writer.end();
    file
}

/// Replays `data` as an AOF. If `data` does not begin like an AOF, each line is taken as a command with
/// space-separated arguments, because mutations rarely keep RESP's length prefixes valid.
///
/// # Panics
/// If the replay panics, depends on how the input is split into reads, accepts a truncated command, or produces
/// different keys from a rewritten file.
pub fn aof(data: &[u8]) {
    let mut file = Vec::new();
    if aof::begins(data) || rdb::begins(data) {
        file.extend_from_slice(data);
    } else {
        for line in data.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
            write::request(&mut file, &line.split(|byte| *byte == b' ').collect::<Vec<_>>());
        }
    }
    let Some(result) = replay(&file, file.len()) else { return };
    // Use chunks of 7 bytes, because the first chunk must be long enough to detect an RDB preamble.
    assert_eq!(replay(&file, 7).as_ref(), Some(&result), "chunks change the result");
    let Ok(mut keys) = result else { return };
    if rdb::begins(&file) {
        let dump = Dump::of_rdb(Box::new(Cursor::new(file.clone())), NOW);
        if let Ok(Dump::Aof(replay)) = dump {
            assert_eq!(keys_of(&replay), keys, "the keys depend on how the format is detected");
        }
    }
    // End the file with a newline first, so that a trailing `#` comment cannot swallow the truncated command
    // that is appended next. After anything else, the extra newline is itself an error.
    file.extend_from_slice(if file.ends_with(b"\n") { b"" } else { b"\n" });
    file.extend_from_slice(b"*2\r\n$3\r\nDEL\r\n$1\r\nk\r");
    assert!(matches!(replay(&file, file.len()), Some(Err(_))), "a command that is cut short is accepted");
    keys.retain(|key| key.entry().is_some());
    assert_eq!(replay(&rewrite(&keys), 4096), Some(Ok(keys)), "a rewritten file has the same keys");
}

/// Replays `file`, reading `chunk` bytes at a time, and returns its keys. Returns `None` if their size exceeds
/// `MOST_BYTES`.
fn replay(file: &[u8], chunk: usize) -> Option<Result<Vec<Key>, String>> {
    match Replay::of_file(&mut BufReader::with_capacity(chunk.max(1), file), NOW) {
        Ok(replay) => {
            let mut bytes = 0;
            replay.each(&mut |entry| bytes += size(entry));
            (bytes <= MOST_BYTES).then(|| Ok(keys_of(&replay)))
        }
        Err(error) => Some(Err(error.to_string())),
    }
}

/// Returns the keys of a replay in sorted order, because each store iterates in its own random order.
fn keys_of(replay: &Replay) -> Vec<Key> {
    let mut keys = Vec::new();
    replay.each(&mut |entry| keys.push(Key::of(entry)));
    for key in &mut keys {
        if let Owned::Collection(all) = &mut key.value {
            *all = sorted(all);
        } else if let Owned::Stream(all) = &mut key.value {
            // Clear each consumer's last-seen time, because no command can restore it.
            all.groups.iter_mut().flat_map(|it| &mut it.consumers).for_each(|it| it.seen_at = 0);
            all.extras = Default::default();
        }
    }
    keys.sort_by(|a, b| (a.db, &a.key).cmp(&(b.db, &b.key)));
    keys
}

/// Returns a copy of the collection with its elements sorted by name. A list keeps its order.
pub(super) fn sorted(all: &Collection) -> Collection {
    let (mut elements, mut sorted) = (all.iter().collect::<Vec<_>>(), Collection::new(all.kind));
    if all.kind != Kind::List {
        elements.sort_by_key(|element| element.name);
    }
    elements.into_iter().for_each(|element| sorted.push(element));
    sorted
}

fn rewrite(keys: &[Key]) -> Vec<u8> {
    let mut file = Vec::new();
    let add = &mut |argv: &[&[u8]]| write::request(&mut file, argv);
    for Entry { db, key, expires_at, value } in keys.iter().filter_map(Key::entry) {
        add(&[b"SELECT", db.to_string().as_bytes()]);
        match value {
            Value::String(value) => add(&[b"SET", key, value]),
            Value::Collection(_) | Value::Stream(_) => {
                value.chunks(0).for_each(|chunk| chunk.commands(key, add))
            }
            Value::Library(text) => add(&[b"FUNCTION", b"LOAD", text]),
            Value::Other(_) => {}
        }
        if let Some(at) = expires_at {
            add(&[b"PEXPIREAT", key, at.to_string().as_bytes()]);
        }
    }
    file
}
