//! Fuzz targets: arbitrary bytes as an RDB file, and as an AOF.

use std::io::{BufReader, Cursor, Read};

use quorate::codec::resp::write;
use quorate::kv::Item;
use quorate::time::Millis;

use super::aof::{self, Replay};
use super::{Dump, Entry, rdb};

const NOW: Millis = 1_700_000_000_000;

/// LZF makes at most 264 bytes of three.
const MOST_GROWTH: usize = 88;

/// An AOF is read only once if it makes more data. A few bytes can ask for megabytes.
const MOST_BYTES: usize = 256 << 10;

/// An [`Entry`] that owns its bytes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    db: u64,
    key: Vec<u8>,
    value: Vec<u8>,
    expires_at: Option<Millis>,
    other: Option<String>,
}

impl Key {
    fn of(Entry { db, item, other }: Entry<'_>) -> Self {
        let Item { key, value, expires_at } = item;
        Self { db, key: key.into(), value: value.into(), expires_at, other: other.map(String::from) }
    }
}

/// Gives at most so many bytes for each call, as a pipe may.
struct Trickle<'a>(&'a [u8], u64);

impl Read for Trickle<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        (&mut self.0).take(self.1).read(buffer)
    }
}

/// Reads `data` as an RDB file. Without a header, it gets one of a version that has no checksum.
///
/// # Panics
/// If the reader panics, makes too many bytes, depends on how the bytes are split, accepts a file
/// that is cut short, or reads other keys from an export of those that it has read.
pub fn rdb(data: &[u8]) {
    let file = &[if rdb::begins(data) { &b""[..] } else { b"REDIS0004" }, data].concat()[..];
    let mut rest = file;
    let (keys, result) = read_rdb(&mut rest);
    let bytes: usize = keys.iter().map(|it| it.key.len() + it.value.len()).sum();
    assert!(bytes <= MOST_GROWTH * file.len(), "{bytes} bytes come from {}", file.len());
    assert_eq!(read_rdb(&mut Trickle(file, 3)), (keys.clone(), result.clone()), "pieces change the result");
    if result.is_err() {
        return;
    }
    let len = file.len() - rest.len();
    for cut in [len / 2, len - 1] {
        let (before, result) = read_rdb(&mut &file[..cut]);
        assert!(result.is_err() && keys.starts_with(&before), "a file of {len} bytes is cut at {cut}");
    }
    let strings: Vec<_> =
        keys.into_iter().filter(|it| it.other.is_none()).map(|it| Key { db: 0, ..it }).collect();
    let mut exported = export(&strings);
    assert_eq!(read_rdb(&mut &exported[..]), (strings, Ok(())), "an export has the same keys");
    *exported.last_mut().expect("a checksum") ^= 1;
    assert!(read_rdb(&mut &exported[..]).1.is_err(), "a wrong checksum is accepted");
}

/// The keys up to the end or the error.
fn read_rdb(from: &mut dyn Read) -> (Vec<Key>, Result<(), String>) {
    let mut keys = Vec::new();
    let result = rdb::read(from, &mut |entry| keys.push(Key::of(entry)));
    (keys, result.map_err(|error| error.to_string()))
}

fn export(keys: &[Key]) -> Vec<u8> {
    let mut file = Vec::new();
    let out = &mut |bytes: &[u8]| file.extend_from_slice(bytes);
    let mut writer = rdb::Writer::begin(out);
    for Key { key, value, expires_at, .. } in keys {
        writer.add(Item { key, value, expires_at: *expires_at }, out);
    }
    writer.end(out);
    file
}

/// Replays `data` as an AOF. If it does not begin like one, each line is a command with spaces between
/// its words, because mutations rarely keep the lengths of RESP right.
///
/// # Panics
/// If the replay panics, depends on how the bytes are split, accepts a command that is cut short, or
/// makes other keys from a rewritten file.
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
    // The first piece must show whether the file begins with an RDB.
    assert_eq!(replay(&file, 7).as_ref(), Some(&result), "pieces change the result");
    let Ok(keys) = result else { return };
    if rdb::begins(&file) {
        let dump = Dump::of_rdb(Box::new(Cursor::new(file.clone())), NOW);
        if let Ok(Dump::Aof(replay)) = dump {
            assert_eq!(keys_of(&replay), keys, "the keys depend on how the format is detected");
        }
    }
    // The line break ends a comment, and is damage anywhere else.
    file.extend_from_slice(if file.ends_with(b"\n") { b"" } else { b"\n" });
    file.extend_from_slice(b"*2\r\n$3\r\nDEL\r\n$1\r\nk\r");
    assert!(matches!(replay(&file, file.len()), Some(Err(_))), "a command that is cut short is accepted");
    assert_eq!(replay(&rewrite(&keys), 4096), Some(Ok(keys)), "a rewritten file has the same keys");
}

/// The keys of a file that is read in pieces of `piece` bytes, or `None` if they are too long.
fn replay(file: &[u8], piece: usize) -> Option<Result<Vec<Key>, String>> {
    match Replay::of_file(&mut BufReader::with_capacity(piece.max(1), file), NOW) {
        Ok(replay) => {
            let bytes: usize = replay.entries().map(|it| it.item.value.len()).sum();
            (bytes <= MOST_BYTES).then(|| Ok(keys_of(&replay)))
        }
        Err(error) => Some(Err(error.to_string())),
    }
}

/// Sorted, because each store draws its own order.
fn keys_of(replay: &Replay) -> Vec<Key> {
    let mut keys: Vec<_> = replay.entries().map(Key::of).collect();
    keys.sort();
    keys
}

fn rewrite(keys: &[Key]) -> Vec<u8> {
    let mut file = Vec::new();
    for Key { db, key, value, expires_at, .. } in keys {
        write::request(&mut file, &["SELECT", &db.to_string()]);
        write::request(&mut file, &[&b"SET"[..], &key[..], value]);
        if let Some(at) = expires_at {
            write::request(&mut file, &[&b"PEXPIREAT"[..], &key[..], at.to_string().as_bytes()]);
        }
    }
    file
}
