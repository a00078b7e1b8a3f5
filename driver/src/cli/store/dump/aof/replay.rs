//! Replays the commands of an AOF on in-memory stores.
//!
//! A key whose type Quorate does not support is stored as a *marker*, a special string, so that DEL, RENAME and
//! EXPIRE still find it. A collection also becomes a marker if a command on it fails here, such as a union that
//! exceeds a limit. Every later command that reads a marker as a collection fails too, so a wrong result is
//! never mistaken for a correct result.
//!
//! The elements of a marked key are not tracked. So a marked key is still reported even if the real key was
//! emptied.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate::internal::Hooks;
use quorate::kv::{self, Call, CommandInfo, Group, KvStore};
use quorate::replica::{Context, StateMachine};
use quorate::time::Millis;

use crate::cli::store::dump::{self, DATABASES, Entry, Value, Visit, rdb};

/// The prefix of a marker, the string that stands in for an unsupported value. The rest of the marker names the
/// kind of value in the plural, such as "arrays".
const MARKER: &[u8] = b"\xff\x00\x9c\x51 not a string \xe3\x07";

const UNKNOWN: &str = "collections that only an RDB can bring, as their commands cannot be replayed";

/// The commands that create a Redis array, a type that Quorate does not support.
const CREATING: &str = "arset armset arinsert arring";

/// The commands that the replay skips, because they neither create a key nor change a key of a supported type.
/// PFCOUNT only updates a cached count.
const HARMLESS: &str = "xcfgset xidmprecord ardel ardelrange arseek pfcount ping publish spublish script";

/// The collection commands that cannot be replayed, because Quorate lacks them or their result is random.
/// Servers normally log SPOP as SREM, and a blocking pop as a plain pop.
const UNREPEATABLE: &str = "spop xnack";

/// The time at which commands are replayed. It corresponds to the Unix epoch so that, as in Redis, no key
/// expires until the whole file is loaded. The log time is 1 because at log time 0 a TTL cannot expire
/// immediately.
const THEN: Context = Context::at(1, 1);

type Done<T = ()> = Result<T, String>;

/// The state of all databases while an AOF is replayed, and after it.
#[derive(Default)]
pub(crate) struct Replay {
    /// The in-memory stores. Each holds 16 databases, and is keyed by the database number divided by 16.
    stores: BTreeMap<u64, KvStore>,
    /// The source code of each function library, by name.
    libraries: BTreeMap<Bytes, Vec<u8>>,
    pub(super) selected: u64,
    has_markers: bool,
    pub(super) in_transaction: bool,
}

impl Replay {
    /// Moves the stores' clocks to `now` after the replay. Absolute expiry times stay unchanged, and relative
    /// TTLs start counting at `now`.
    pub(super) fn at(mut self, now: Millis) -> Self {
        for store in self.stores.values_mut() {
            store.correct_unix_time(now.cast_signed() - 1);
            // Go back to log time 0, at which the store still lists expired keys, so that the import can count
            // them.
            store.expire(Context::at(1, 0), 0);
        }
        self
    }

    pub(crate) fn each(&self, visit: Visit<'_>) {
        self.libraries.values().for_each(|text| visit(Entry::library(text)));
        for (n, store) in &self.stores {
            for key in store.stored_keys() {
                let marked = key.string().and_then(|it| str::from_utf8(it.strip_prefix(MARKER)?).ok());
                dump::show(key, &mut |entry| {
                    let value = marked.map_or(entry.value, Value::Other);
                    visit(Entry { db: n * DATABASES + entry.db, value, ..entry });
                });
            }
        }
    }

    pub(super) fn insert(&mut self, Entry { db, key, expires_at, value }: Entry<'_>) -> Done {
        self.selected = db;
        match value {
            Value::String(value) => drop(self.call(&[b"SET", key, value])?),
            Value::Library(text) => self.load(text)?,
            Value::Other(kind) => self.mark(key, kind, false)?,
            Value::Collection(_) | Value::Stream(_) => {
                let mut is_whole = value.flaw().is_none() && self.call(&[b"DEL", key]).is_ok();
                for chunk in value.chunks(0) {
                    chunk.commands(key, &mut |argv| is_whole = is_whole && self.call(argv).is_ok());
                }
                if !is_whole {
                    self.mark(key, value.flaw().unwrap_or(UNKNOWN), false)?;
                }
            }
        }
        expires_at.map_or(Ok(()), |at| self.call(&[b"PEXPIREAT", key, at.to_string().as_bytes()]).map(drop))
    }

    /// Replays one command. `name` is the command's name in lower case.
    pub(super) fn run(&mut self, name: &str, argv: &[Bytes]) -> Done {
        let is_among = |names: &str| names.split(' ').any(|known| known == name);
        match (name, CommandInfo::find(name.as_bytes())) {
            ("select", _) => self.selected = number(argument(argv, 1)?).ok_or("it names no database")?,
            ("multi" | "exec", _) => self.in_transaction = name == "multi",
            ("flushall", _) => self.stores.clear(),
            ("function", _) => self.function(argv)?,
            ("restore" | "restore-asking", _) => self.restore(argv)?,
            ("swapdb", _) => {
                let selected = std::mem::take(&mut self.selected);
                self.apply(argv)?;
                self.selected = selected;
            }
            _ if is_among(HARMLESS) => {}
            _ if is_among(UNREPEATABLE) => self.give_up(name, argv)?,
            (_, Some(info)) if is_for_collections(info) => {
                // SORT with a BY or GET pattern could read a marker as an ordinary string value, and so store a
                // wrong result without failing.
                let is_misled =
                    name == "sort" && self.has_markers && argv.iter().any(|it| it.contains(&b'*'));
                if is_misled || self.apply(without_limit(name, argv).as_deref().unwrap_or(argv)).is_err() {
                    self.give_up(name, argv)?;
                }
            }
            (_, Some(info)) => {
                let target = target(name, argv);
                if target.is_some() && self.selected >= DATABASES {
                    return Err("Quorate has 16 databases".into());
                }
                if self.has_markers {
                    self.unmark(info, argv, target)?;
                }
                self.apply(argv)?;
            }
            _ if is_among(CREATING) => self.mark(argument(argv, 1)?, "arrays", true)?,
            _ => return Err("Quorate does not have it".into()),
        }
        Ok(())
    }

    fn load(&mut self, text: &[u8]) -> Done {
        quorate::script::library_name(text).map(|name| drop(self.libraries.insert(name, text.into())))
    }

    fn function(&mut self, argv: &[Bytes]) -> Done {
        let subcommand = argument(argv, 1)?.to_ascii_lowercase();
        if subcommand == b"flush" || has_option(argv, 3, "flush") {
            self.libraries.clear();
        }
        match &subcommand[..] {
            b"load" => self.load(argument(argv, argv.len() - 1)?),
            b"delete" => argument(argv, 2).map(|name| drop(self.libraries.remove(name))),
            b"restore" => open(argument(argv, 2)?)?.libraries()?.iter().try_for_each(|text| self.load(text)),
            _ => Ok(()),
        }
    }

    /// Replays `RESTORE key ttl payload [REPLACE] [ABSTTL] …`.
    fn restore(&mut self, argv: &[Bytes]) -> Done {
        let (key, ttl, payload) = (argument(argv, 1)?, argument(argv, 2)?, argument(argv, 3)?);
        let (db, mut done) = (self.selected, Ok(()));
        open(payload)?
            .value(&mut { rdb::SizeBudget::UNLIMITED }, &mut |value| {
                done = self.insert(Entry { db, key, expires_at: None, value })
            })
            .map_err(|why| format!("its value {why}"))?;
        if ttl != "0" {
            let name = if has_option(argv, 4, "absttl") { "PEXPIREAT" } else { "PEXPIRE" };
            self.call(&[name.as_bytes(), key, ttl])?;
        }
        done
    }

    /// Replaces the keys written by an unreplayable collection command with markers.
    ///
    /// The markers get no expiry time. The real key may have been emptied and created again without a TTL, so
    /// it must not be treated as expired.
    fn give_up(&mut self, name: &str, argv: &[Bytes]) -> Done {
        let is_store =
            |word: &Bytes| word.eq_ignore_ascii_case(b"store") || word.eq_ignore_ascii_case(b"storedist");
        let keys = match CommandInfo::find(name.as_bytes()) {
            _ if name == "sort" || name.starts_with("georadius") => {
                argv.windows(2).skip(2).filter(|pair| is_store(&pair[0])).map(|pair| &pair[1]).collect()
            }
            _ if name == "xgroup" => vec![argument(argv, 2)?],
            Some(info) if !name.ends_with("store") => info.keys.among(argv).collect(),
            _ => vec![argument(argv, 1)?],
        };
        if keys.is_empty() {
            return Err("it names no key to write".into());
        }
        keys.into_iter().try_for_each(|key| self.mark(key, UNKNOWN, false))
    }

    fn mark(&mut self, key: &[u8], kind: &str, keeps_deadline: bool) -> Done {
        self.has_markers = true;
        let argv = [b"SET", key, &[MARKER, kind.as_bytes()].concat(), b"KEEPTTL"];
        self.call(&argv[..3 + usize::from(keeps_deadline)]).map(drop)
    }

    /// Deletes any marker at a key that this command needs to be a string or absent. An AOF contains only
    /// commands that succeeded, so the real collection must have been emptied by then.
    fn unmark(&mut self, info: &CommandInfo, argv: &[Bytes], target: Option<u64>) -> Done {
        let spared = match (info.name, info.group) {
            // SET without NX overwrites any type and may keep its TTL, so leave the marker in place.
            ("set", _) if !has_option(argv, 3, "nx") => return Ok(()),
            ("copy" | "renamenx", _) => 1,
            ("move", _) | (_, Group::String | Group::Bitmap | Group::HyperLogLog) => 0,
            _ => return Ok(()),
        };
        let selected = self.selected;
        self.selected = target.unwrap_or(selected);
        for key in info.keys.among(argv).skip(spared) {
            let start = self.call(&[b"GETRANGE", key, b"0", (MARKER.len() - 1).to_string().as_bytes()]);
            if start.is_ok_and(|start| start.trim_ascii_end().ends_with(MARKER)) {
                self.call(&[b"DEL", key])?;
            }
        }
        self.selected = selected;
        Ok(())
    }

    fn call(&mut self, argv: &[&[u8]]) -> Done<Vec<u8>> {
        self.apply(&argv.iter().copied().map(Bytes::copy_from_slice).collect::<Vec<_>>())
    }

    fn apply(&mut self, argv: &[Bytes]) -> Done<Vec<u8>> {
        let store = self.stores.entry(self.selected / DATABASES).or_insert_with(|| {
            let mut store = KvStore::empty(crate::os::process::random_u128().unwrap_or_default());
            store.raised(KvStore::LEVEL);
            // Disable the command limits during the replay. The cluster applies its own limits when the result
            // is imported.
            let mut limit = quorate::internal::MemoryLimit::default();
            limit.command_limits[..3].fill(u64::MAX);
            store.limit_memory(limit);
            store.correct_unix_time(-1);
            store
        });
        let (Call::Write(packed) | Call::Read(packed)) =
            kv::parse_in((self.selected % DATABASES) as u8, argv).map_err(|error| error.to_string())?;
        let mut reply = Vec::new();
        store.apply(time_of(argv), &packed, &mut reply);
        drop(store.take_garbage());
        match reply.strip_prefix(b"-") {
            Some(error) => Err(String::from_utf8_lossy(error.trim_ascii_end()).into()),
            None => Ok(reply),
        }
    }
}

/// Returns the time at which to replay a command. XCLAIM does not accept a delivery time in the future, so it
/// is replayed at the time in its TIME option, when its key still existed.
fn time_of(argv: &[Bytes]) -> Context {
    let options = argv.get(5..).filter(|_| argv[0].eq_ignore_ascii_case(b"xclaim")).unwrap_or_default();
    let time = options.windows(2).rfind(|pair| pair[0].eq_ignore_ascii_case(b"time"));
    time.and_then(|pair| number(&pair[1])).map_or(THEN, |time| Context::at(1, time.min(1 << 62) + 1))
}

fn is_for_collections(info: &CommandInfo) -> bool {
    info.name == "sort"
        || matches!(
            info.group,
            Group::List | Group::Set | Group::SortedSet | Group::Hash | Group::Stream | Group::Geo
        )
}

/// Returns the destination database of a MOVE or COPY command, if the command names one.
pub(crate) fn target(name: &str, argv: &[Bytes]) -> Option<u64> {
    match name {
        "move" => number(argv.get(2)?),
        "copy" => number(&argv.windows(2).skip(3).rfind(|pair| pair[0].eq_ignore_ascii_case(b"db"))?[1]),
        _ => None,
    }
}

/// Returns the XADD or XTRIM command `argv` without its LIMIT option, or `None` if it has none.
///
/// Redis propagates an approximate trim as an exact trim but leaves LIMIT in it. Only a replica accepts that
/// combination, and it ignores the LIMIT.
pub(crate) fn without_limit(name: &str, argv: &[Bytes]) -> Option<Vec<Bytes>> {
    let mut at = matches!(name, "xadd" | "xtrim").then_some(2)?;
    loop {
        at += match &argv.get(at)?.to_ascii_lowercase()[..] {
            b"limit" => return Some([&argv[..at], argv.get(at + 2..)?].concat()),
            b"maxlen" | b"minid" if argv.get(at + 1)? == "=" => 3,
            b"nomkstream" | b"keepref" | b"delref" | b"acked" => 1,
            _ => return None,
        };
    }
}

fn open(payload: &[u8]) -> Done<rdb::Payload<'_>> {
    rdb::Payload::open(payload).ok_or_else(|| "its value is damaged: its checksum is wrong".into())
}

fn argument(argv: &[Bytes], at: usize) -> Done<&Bytes> {
    argv.get(at).ok_or_else(|| "an argument is missing".into())
}

fn has_option(argv: &[Bytes], from: usize, name: &str) -> bool {
    argv.iter().skip(from).any(|option| option.eq_ignore_ascii_case(name.as_bytes()))
}

fn number(word: &[u8]) -> Option<u64> {
    str::from_utf8(word).ok()?.parse().ok()
}
