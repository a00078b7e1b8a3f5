//! Files with keys: Redis's RDB and AOF, JSON, and backups. The first bytes tell which it is.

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

use crate::cli::snapshot::Contents;
use crate::os::text;
use crate::tools::backup_file::{refused_state, verify};
pub(super) use quorate::kv::dump::{
    Collection, Element, Entry, Kind, Piece, Stream, Value, Visit, rdb, show, stream,
};

/// The databases of a cluster.
pub(super) const DATABASES: u64 = 16;

/// Bytes that can be read more than once.
pub(super) trait Source: BufRead + Seek + Send {}
impl<T: BufRead + Seek + Send> Source for T {}

pub(super) enum Dump {
    Rdb(Box<dyn Source>),
    Backup(Box<dyn Source>),
    /// The backup of a group, of which only the keys count that the group keeps from a repair.
    Kept(Box<dyn Source>),
    Json(String),
    Aof(aof::Replay),
}

impl Dump {
    /// Opens a file, an AOF's directory, or standard input for `-`. Lifetimes in it count from `now`.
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

    /// An AOF may begin with an RDB.
    fn of_rdb(mut source: Box<dyn Source>, now: Millis) -> io::Result<Self> {
        read_rdb(&mut source, &mut |_| {})?;
        let rest = all(source.by_ref().take(41))?;
        // `redis-cli --rdb -` cannot remove the mark that ends the transfer.
        if rest.is_empty() || (rest.len() == 40 && rest.iter().all(u8::is_ascii_hexdigit)) {
            return Ok(Self::Rdb(source));
        }
        if !aof::begins(&rest) {
            return Err(io::Error::other("is damaged: bytes follow its end"));
        }
        source.rewind()?;
        aof::Replay::of_file(&mut source, now).map(Self::Aof)
    }

    /// Whether this is the backup of a group with kept keys, which [`each`](Self::each) does not show.
    pub(super) fn hides_kept_keys(&mut self) -> bool {
        let Self::Backup(source) = self else { return false };
        let has_seen_a_key = std::cell::Cell::new(false);
        let mut scanner = KeyScanner::new(|_| has_seen_a_key.set(true));
        // The table stands before the keys, so the first key ends the reading. Other passes report real errors.
        let until_a_key = |bytes: &[u8]| match has_seen_a_key.get() {
            true => Err(quorate::replica::RestoreError::Malformed("the rest is not needed")),
            false => scanner.push(bytes),
        };
        _ = source.rewind().and_then(|()| verify(source, until_a_key));
        scanner.has_kept_keys()
    }

    /// Shows all keys. An error may come after some of them.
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

/// Reads an RDB file up to its checksum, and no further.
pub(super) fn read_rdb(from: &mut dyn Read, visit: Visit<'_>) -> io::Result<()> {
    let mut failure = None;
    let read = rdb::read(&mut |bytes| from.read_exact(bytes).map_err(|it| failure = Some(it)).is_ok(), visit);
    read.map_err(|why| {
        failure.filter(|it| it.kind() != io::ErrorKind::UnexpectedEof).unwrap_or(io::Error::other(why))
    })
}

/// Verifies a backup of the key-value store in little memory.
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

/// Verifies a backup, and shows its keys and libraries.
pub(super) fn scan(file: &mut dyn Read, visit: Visit<'_>) -> io::Result<()> {
    let mut scanner = KeyScanner::new(|key| show(key, visit));
    verify(file, |bytes| scanner.push(bytes))?;
    let libraries = scanner.libraries();
    scanner.finish().map_err(refused_state)?;
    libraries.iter().for_each(|text| visit(Entry::library(text)));
    Ok(())
}
