//! Files with keys: Redis's RDB and AOF, JSON, and backups. The first bytes tell which it is.

mod aof;
mod collection;
pub(crate) mod fuzz;
pub(super) mod json;
pub(super) mod rdb;
mod stream;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{self, BufRead, BufReader, Cursor, Read, Seek};
use std::path::Path;

use quorate::kv::{KeyScanner, KeyType, StoredKey};
use quorate::time::Millis;

pub(super) use self::collection::{Collection, Element, Kind, Piece};
use self::stream::Stream;
use crate::cli::snapshot::{Contents, refused_state, verify};
use crate::os::text;

/// The databases of a cluster.
pub(super) const DATABASES: u64 = 16;

/// A key of a dump.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Entry<'a> {
    pub(super) db: u64,
    pub(super) key: &'a [u8],
    pub(super) expires_at: Option<Millis>,
    pub(super) value: Value<'a>,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Value<'a> {
    String(&'a [u8]),
    Collection(&'a Collection),
    Stream(&'a Stream),
    /// What Quorate cannot keep, in the plural.
    Other(&'a str),
}

impl<'a> Value<'a> {
    /// What builds a collection or a stream, without the fields that have expired at `now`.
    pub(super) fn pieces(self, now: Millis) -> Box<dyn Iterator<Item = Piece<'a>> + 'a> {
        match self {
            Self::Collection(all) => Box::new(all.pieces(now)),
            Self::Stream(all) => Box::new(all.pieces()),
            Self::String(_) | Self::Other(_) => Box::new(std::iter::empty()),
        }
    }

    /// Why it cannot be imported, in the plural.
    pub(super) const fn flaw(self) -> Option<&'a str> {
        match self {
            Self::String(value) if value.len() > quorate::kv::MAX_VALUE => Some("values longer than 8 MiB"),
            Self::String(_) => None,
            Self::Collection(all) => all.flaw,
            Self::Stream(all) => all.flaw,
            Self::Other(kind) => Some(kind),
        }
    }
}

pub(super) type Visit<'a> = &'a mut dyn FnMut(Entry<'_>);

/// Bytes that can be read more than once.
pub(super) trait Source: BufRead + Seek {}
impl<T: BufRead + Seek> Source for T {}

pub(super) enum Dump {
    Rdb(Box<dyn Source>),
    Backup(Box<dyn Source>),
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
        rdb::read(&mut source, &mut |_| {})?;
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

    /// Shows all keys. An error may come after some of them.
    pub(super) fn each(&mut self, visit: Visit<'_>) -> io::Result<()> {
        match self {
            Self::Rdb(source) => source.rewind().and_then(|()| rdb::read(source, visit)),
            Self::Backup(source) => {
                source.rewind().and_then(|()| scan(source, &mut |key| show(key, visit))).map(drop)
            }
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

/// Verifies a backup of the key-value store in little memory, and shows its keys.
pub(super) fn scan(file: &mut dyn Read, visit: &mut dyn FnMut(StoredKey<'_>)) -> io::Result<Contents> {
    let mut scanner = KeyScanner::new(visit);
    let meta = verify(file, |bytes| scanner.push(bytes))?;
    Ok(Contents { meta, summary: scanner.finish().map_err(refused_state)? })
}

/// Shows a key of a store as an entry.
pub(super) fn show(key: StoredKey<'_>, visit: Visit<'_>) {
    let mut show = |value: Value<'_>| {
        visit(Entry { db: key.database().into(), key: key.name(), expires_at: key.expires_at(), value })
    };
    if let Some(stream) = key.stream() {
        return show(Value::Stream(&Stream::of(stream)));
    }
    let mut all = Collection::new(match key.key_type() {
        KeyType::List => Kind::List,
        KeyType::Set => Kind::Set,
        KeyType::SortedSet => Kind::SortedSet,
        KeyType::Hash => Kind::Hash,
        _ => return show(key.string().map_or(Value::Other("keys of a newer type"), Value::String)),
    });
    for it in key.elements() {
        all.push(Element {
            name: it.name(),
            value: it.value(),
            score: it.score(),
            expires_at: it.expires_at(),
        });
    }
    show(Value::Collection(&all));
}
