//! Reads the files that `quorate import` accepts: Redis's RDB and AOF, JSON, and Quorate's own backups.
//!
//! `Dump::open` detects the format from the first bytes, and `Dump::each` then visits the keys in the same way
//! for every format. The RDB codec itself is in the `quorate` crate.
//!
//! * `aof/` replays an append-only file.
//! * `json/` reads and writes the JSON format.
//! * `fuzz.rs` has the fuzz targets, and `tests.rs` the tests.

pub(super) mod aof;
pub(crate) mod fuzz;
pub(super) mod json;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{self, BufRead, BufReader, Cursor, Read, Seek};
use std::path::Path;

use quorate::kv::KeyScanner;
use quorate::time::Millis;
use quorate_files::internal::recovery::backup_file::{refused_state, verify};

use crate::cli::snapshot::Contents;
use crate::os::text;
pub(super) use quorate::kv::dump::{
    Collection, Element, Entry, Kind, Piece, Stream, Value, Visit, rdb, show, stream,
};

/// The number of databases in a cluster.
pub(super) const DATABASES: u64 = 16;

/// A seekable input. An import reads a dump several times.
pub(super) trait Source: BufRead + Seek + Send {}
impl<T: BufRead + Seek + Send> Source for T {}

pub(super) enum Dump {
    Rdb(Box<dyn Source>),
    Backup(Box<dyn Source>),
    /// The backup of a shard group, read with `--kept`. Only the keys that the group has kept, but not served,
    /// since a repair are visited.
    Kept(Box<dyn Source>),
    Json(String),
    Aof(aof::Replay),
}

impl Dump {
    /// Opens a dump file, an AOF directory, or standard input for `-`, and detects its format. Relative TTLs in
    /// an AOF count from `now`.
    pub(super) fn open(path: &Path, now: Millis) -> io::Result<Self> {
        if let Some(manifest) = aof::manifest_of(path)? {
            return aof::Replay::of_manifest(&manifest, now).map(Self::Aof);
        }
        let mut source: Box<dyn Source> = match path {
            _ if path == Path::new("-") => Box::new(Cursor::new(all(io::stdin())?)),
            _ if path.is_file() => Box::new(BufReader::with_capacity(256 << 10, File::open(path)?)),
            _ => Box::new(Cursor::new(all(File::open(path)?)?)),
        };
        match source.fill_buf()? {
            [] => Err(io::Error::other("is empty")),
            [b'Q', b'S', b'N', b'P', ..] => Ok(Self::Backup(source)),
            [0x1f, 0x8b, ..]
            | [0x28, 0xb5, ..]
            | [b'P', b'K', 3, ..]
            | [0xfd, b'7', ..]
            | [b'B', b'Z', b'h', ..] => Err(io::Error::other("is compressed; unpack it first")),
            first if aof::begins(first) => aof::Replay::of_file(&mut source, now).map(Self::Aof),
            first if rdb::begins(first) => Self::of_rdb(source, now),
            _ => Ok(Self::Json(
                text::decode(&all(source)?)
                    .map_err(|why| io::Error::other(format!("is no RDB or AOF, and as JSON, {why}")))?,
            )),
        }
    }

    /// Opens a file that begins with RDB data. It is a plain RDB file if nothing follows, and an AOF with an
    /// RDB preamble if commands follow.
    fn of_rdb(mut source: Box<dyn Source>, now: Millis) -> io::Result<Self> {
        read_rdb(&mut source, &mut |_| {})?;
        let rest = all(source.by_ref().take(41))?;
        // Tolerate a trailing 40-digit hex string. This is the end-of-transfer marker, which
        // `redis-cli --rdb -` cannot remove from a pipe.
        if rest.is_empty() || (rest.len() == 40 && rest.iter().all(u8::is_ascii_hexdigit)) {
            return Ok(Self::Rdb(source));
        }
        if !aof::begins(&rest) {
            return Err(io::Error::other("is damaged: bytes follow its end"));
        }
        source.rewind()?;
        aof::Replay::of_file(&mut source, now).map(Self::Aof)
    }

    /// Returns whether this is the backup of a shard group that has kept keys from a repair.
    /// [`each`](Self::each) skips those keys.
    pub(super) fn hides_kept_keys(&mut self) -> bool {
        let Self::Backup(source) = self else { return false };
        let has_seen_a_key = std::cell::Cell::new(false);
        let mut scanner = KeyScanner::new(|_| has_seen_a_key.set(true));
        // The shard table precedes the keys in a backup, so abort the scan at the first key. Real errors are
        // ignored here, because the other passes over the file report them.
        let until_a_key = |bytes: &[u8]| match has_seen_a_key.get() {
            true => Err(quorate::replica::RestoreError::Malformed("the rest is not needed")),
            false => scanner.push(bytes),
        };
        _ = source.rewind().and_then(|()| verify(source, until_a_key));
        scanner.has_kept_keys()
    }

    /// Calls `visit` for each key and function library. An error may be returned after some have been visited.
    pub(super) fn each(&mut self, visit: Visit<'_>) -> io::Result<()> {
        match self {
            Self::Rdb(source) => source.rewind().and_then(|()| read_rdb(source, visit)),
            Self::Backup(source) => source.rewind().and_then(|()| scan(source, visit)),
            Self::Kept(source) => source.rewind().and_then(|()| scan_kept(source, visit)),
            Self::Json(text) => json::read(text, visit),
            Self::Aof(replay) => {
                replay.each(visit);
                Ok(())
            }
        }
    }
}

fn all(mut from: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    from.read_to_end(&mut bytes).map(|_| bytes)
}

/// Reads RDB data up to and including its checksum, and calls `visit` for each entry. Any bytes after the
/// checksum stay unread.
pub(super) fn read_rdb(from: &mut dyn Read, visit: Visit<'_>) -> io::Result<()> {
    let mut failure = None;
    let read = rdb::read(&mut |bytes| from.read_exact(bytes).map_err(|it| failure = Some(it)).is_ok(), visit);
    read.map_err(|why| {
        failure.filter(|it| it.kind() != io::ErrorKind::UnexpectedEof).unwrap_or(io::Error::other(why))
    })
}

/// Verifies a backup of the key-value store by streaming through it, without loading the keys into memory.
pub(super) fn inspect(file: &mut dyn Read) -> io::Result<Contents> {
    let mut scanner = KeyScanner::new(|_| {});
    let meta = verify(file, |bytes| scanner.push(bytes))?;
    Ok(Contents { meta, summary: scanner.finish().map_err(refused_state)? })
}

fn scan_kept(file: &mut dyn Read, visit: Visit<'_>) -> io::Result<()> {
    let mut scanner = KeyScanner::new(|key| show(key, visit)).of_kept_keys();
    verify(file, |bytes| scanner.push(bytes))?;
    scanner.finish().map(drop).map_err(refused_state)
}

/// Verifies a backup, and calls `visit` for each of its keys and function libraries.
pub(super) fn scan(file: &mut dyn Read, visit: Visit<'_>) -> io::Result<()> {
    let mut scanner = KeyScanner::new(|key| show(key, visit));
    verify(file, |bytes| scanner.push(bytes))?;
    let libraries = scanner.libraries();
    scanner.finish().map_err(refused_state)?;
    libraries.iter().for_each(|text| visit(Entry::library(text)));
    Ok(())
}
