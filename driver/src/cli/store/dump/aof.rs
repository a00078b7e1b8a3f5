//! Redis's append-only file. Its commands run on stores in memory, so that only the result is imported:
//! a FLUSHALL in it never reaches the cluster, and an import can be repeated.
//!
//! A key of another type gets a marker as its value, so that DEL, RENAME and EXPIRE find it. Its elements
//! are not followed, so one that was emptied still counts.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorate::codec::resp::split_inline;
use quorate::kv::{self, Call, CommandInfo, Group, KvStore};
use quorate::replica::{Context, StateMachine};
use quorate::time::Millis;

use super::{Entry, rdb};

/// Begins the value of a key of another type. The name of the type follows.
const MARKER: &[u8] = b"\xff\x00\x9c\x51 not a string \xe3\x07";

/// Commands of other types that create a key: the type, and the position of the key.
const CREATING: [(&str, usize, &str); 8] = [
    ("lists", 1, "lpush rpush"),
    ("lists", 2, "lmove rpoplpush"),
    ("sets", 1, "sadd sdiffstore sinterstore sunionstore"),
    ("sets", 2, "smove"),
    ("sorted sets", 1, "zadd zincrby zdiffstore zinterstore zunionstore zrangestore geoadd geosearchstore"),
    ("hashes", 1, "hset hmset hsetnx hsetex hincrby"),
    ("streams", 1, "xadd"),
    ("streams", 2, "xgroup"),
];

/// Commands that neither create a key nor change a string.
const HARMLESS: &str = "lpop rpop lpushx rpushx linsert lrem lset ltrim spop srem zrem zpopmin zpopmax \
    zremrangebylex zremrangebyrank zremrangebyscore hdel hpexpireat hpersist xack xclaim xdel xsetid xtrim \
    ping publish script";

const TAKE_AN_RDB: &str = "import an RDB instead (redis-cli --rdb FILE)";
const REPAIR: &str = "redis-check-aof --fix keeps what is whole";

/// While commands run, it is 1970: as in Redis, no key expires before all have.
const THEN: Context = Context::at(1, 0);

pub(super) fn begins(first: &[u8]) -> bool {
    first.starts_with(b"*") || first.starts_with(b"#TS:")
}

/// The manifest, if `path` is one or the directory of one.
pub(super) fn manifest_of(path: &Path) -> io::Result<Option<PathBuf>> {
    let is_manifest = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "manifest");
    if [".incr.aof", ".base.aof", ".base.rdb"].iter().any(|end| path.to_string_lossy().ends_with(end)) {
        return Err(io::Error::other("is only one part of an AOF; name its directory"));
    }
    if !path.is_dir() {
        return Ok(Some(path.into()).filter(is_manifest));
    }
    let found: Vec<_> = fs::read_dir(path)?.flatten().map(|entry| entry.path()).filter(is_manifest).collect();
    let [manifest] = found
        .try_into()
        .map_err(|_| io::Error::other("is a directory without exactly one manifest of an AOF"))?;
    Ok(Some(manifest))
}

/// The databases after all commands.
#[derive(Default)]
pub(crate) struct Replay {
    databases: BTreeMap<u64, KvStore>,
    selected: u64,
    has_markers: bool,
    in_transaction: bool,
}

impl Replay {
    pub(super) fn of_file(file: &mut dyn BufRead, now: Millis) -> io::Result<Self> {
        let mut replay = Self::default();
        replay.read(file).map(|()| replay.at(now))
    }

    /// A manifest has a line `file NAME seq N type T` for each part: the base, increments, and history.
    pub(super) fn of_manifest(manifest: &Path, now: Millis) -> io::Result<Self> {
        let (text, mut replay) =
            (crate::os::text::read(manifest).map_err(io::Error::other)?, Self::default());
        if text.trim().is_empty() {
            return Err(io::Error::other("its manifest is empty"));
        }
        for line in text.lines().filter(|line| !line.trim().is_empty() && !line.starts_with('#')) {
            let mut words = Vec::new();
            split_inline(&Bytes::copy_from_slice(line.as_bytes()), &mut words);
            let field = |name| {
                words
                    .as_chunks()
                    .0
                    .iter()
                    .find(|[key, _]| key == name)
                    .and_then(|[_, it]| str::from_utf8(it).ok())
            };
            match (field("file").filter(|name| !name.contains('/')), field("type")) {
                (Some(_), Some("h")) => {}
                (Some(name), Some("b" | "i")) => File::open(manifest.with_file_name(name))
                    .and_then(|file| replay.read(&mut BufReader::new(file)))
                    .map_err(|error| io::Error::other(format!("its part {name:?}: {error}")))?,
                _ => return Err(io::Error::other(format!("its manifest has the wrong line {line:?}"))),
            }
        }
        Ok(replay.at(now))
    }

    /// Dates stay as they are, and lifetimes begin now.
    fn at(mut self, now: Millis) -> Self {
        for store in self.databases.values_mut() {
            store.correct_unix_time(now.cast_signed());
        }
        self
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = Entry<'_>> {
        self.databases.iter().flat_map(|(&db, store)| {
            store.items().map(move |item| Entry {
                db,
                item,
                other: item.value.strip_prefix(MARKER).and_then(|it| str::from_utf8(it).ok()),
            })
        })
    }

    fn read(&mut self, file: &mut dyn BufRead) -> io::Result<()> {
        if rdb::begins(file.fill_buf()?) {
            let mut refused = None;
            rdb::read(file, &mut |entry| refused = self.insert(entry).err().or(refused.take()))?;
            refused.map_or(Ok(()), |why| {
                Err(io::Error::other(format!("a key cannot come in ({why}); {TAKE_AN_RDB}")))
            })?;
        }
        self.selected = 0;
        for n in 1_u64.. {
            let words =
                command(file).map_err(|why| io::Error::other(format!("{why} in command {n}; {REPAIR}")))?;
            let Some(name) = words.first() else { break };
            let name = name[..name.len().min(32)].escape_ascii().to_string().to_ascii_lowercase();
            self.run(&name, &words).map_err(|why| {
                io::Error::other(format!(
                    "command {n}, {}, cannot be replayed ({why}); {TAKE_AN_RDB}",
                    name.to_uppercase()
                ))
            })?;
        }
        if self.in_transaction {
            Err(io::Error::other(format!("is cut short within a MULTI; {REPAIR}")))
        } else {
            Ok(())
        }
    }

    fn insert(&mut self, Entry { db, item, other }: Entry<'_>) -> Result<(), String> {
        self.selected = db;
        match other {
            Some(kind) => self.mark(item.key, kind)?,
            None => drop(self.call(&[b"SET", item.key, item.value])?),
        }
        item.expires_at
            .map_or(Ok(()), |at| self.call(&[b"PEXPIREAT", item.key, at.to_string().as_bytes()]).map(drop))
    }

    fn run(&mut self, name: &str, words: &[Bytes]) -> Result<(), String> {
        let is_among = |names: &str| names.split(' ').any(|known| known == name);
        let argument = |at: usize| words.get(at).ok_or("an argument is missing");
        match (name, CommandInfo::find(name.as_bytes())) {
            ("select", _) => {
                self.selected =
                    String::from_utf8_lossy(argument(1)?).parse().map_err(|_| "it names no database")?
            }
            ("multi" | "exec", _) => self.in_transaction = name == "multi",
            ("flushall", _) => self.databases.clear(),
            ("function", _) => self.mark(b"FUNCTION \xff", "function libraries")?,
            (_, Some(info)) => {
                if self.has_markers {
                    self.unmark(info, words)?;
                }
                self.apply(words)?;
            }
            _ if is_among(HARMLESS) => {}
            _ => {
                let (kind, at, _) =
                    CREATING.iter().find(|(.., names)| is_among(names)).ok_or("Quorate does not have it")?;
                self.mark(argument(*at)?, kind)?;
            }
        }
        Ok(())
    }

    fn mark(&mut self, key: &[u8], kind: &str) -> Result<(), String> {
        self.has_markers = true;
        self.call(&[b"SET", key, &[MARKER, kind.as_bytes()].concat()]).map(drop)
    }

    /// Only commands that succeeded are in the file. So a collection where one writes was emptied or is replaced.
    fn unmark(&mut self, info: &CommandInfo, words: &[Bytes]) -> Result<(), String> {
        let spared = match (info.name, info.group) {
            ("set", _) if words.iter().skip(3).any(|option| option.eq_ignore_ascii_case(b"xx")) => {
                return Ok(());
            }
            ("copy" | "renamenx", _) => 1,
            (_, Group::String | Group::Bitmap) => 0,
            _ => return Ok(()),
        };
        for key in info.keys.among(words).skip(spared) {
            if self
                .call(&[b"GETRANGE", key, b"0", (MARKER.len() - 1).to_string().as_bytes()])?
                .trim_ascii_end()
                .ends_with(MARKER)
            {
                self.call(&[b"DEL", key])?;
            }
        }
        Ok(())
    }

    fn call(&mut self, words: &[&[u8]]) -> Result<Vec<u8>, String> {
        self.apply(&words.iter().copied().map(Bytes::copy_from_slice).collect::<Vec<_>>())
    }

    fn apply(&mut self, words: &[Bytes]) -> Result<Vec<u8>, String> {
        let store = self.databases.entry(self.selected).or_insert_with(|| {
            let mut store = KvStore::empty(crate::os::process::random_u128().unwrap_or_default());
            store.raised(KvStore::LEVEL);
            store.correct_unix_time(0);
            store
        });
        let (Call::Write(packed) | Call::Read(packed)) =
            kv::parse(words).map_err(|error| error.to_string())?;
        let mut reply = Vec::new();
        store.apply(THEN, &packed, &mut reply);
        drop(store.take_garbage());
        match reply.strip_prefix(b"-") {
            Some(error) => Err(String::from_utf8_lossy(error.trim_ascii_end()).into()),
            None => Ok(reply),
        }
    }
}

/// The next command, or no words at the end. Stricter than a server's parser, which would take damage for
/// an inline command.
fn command(file: &mut dyn BufRead) -> io::Result<Vec<Bytes>> {
    while file.fill_buf()?.starts_with(b"#") {
        file.skip_until(b'\n')?;
    }
    if file.fill_buf()?.is_empty() {
        return Ok(Vec::new());
    }
    let count = Some(length(file, '*')?).filter(|count| *count > 0).ok_or_else(|| broken(file))?;
    let word = |_| {
        let (len, mut word) = (length(file, '$')?, Vec::new());
        if file.take(u64::from(len) + 2).read_to_end(&mut word)? < len as usize + 2
            || !word.ends_with(b"\r\n")
        {
            return Err(broken(file));
        }
        word.truncate(len as usize);
        Ok(word.into())
    };
    (0..count).map(word).collect()
}

fn length(file: &mut dyn BufRead, sign: char) -> io::Result<u32> {
    let mut line = Vec::new();
    file.take(16).read_until(b'\n', &mut line)?;
    let number = || str::from_utf8(&line).ok()?.strip_prefix(sign)?.strip_suffix("\r\n")?.parse().ok();
    number().ok_or_else(|| broken(file))
}

fn broken(file: &mut dyn BufRead) -> io::Error {
    io::Error::other(if file.fill_buf().is_ok_and(<[u8]>::is_empty) { "is cut short" } else { "is damaged" })
}
