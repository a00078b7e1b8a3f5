//! Decides which keys of a dump can be imported, and counts the imported, expired and unsupported keys before
//! anything is written.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate::kv::{Item, MAX_KEY};
use quorate::time::Millis;

use super::server::{Done, Server, info_of};
use crate::cli::store::dump::{DATABASES, Entry, Value};
use crate::cli::{Failure, printable};
use crate::lua::Lua;

/// Returns whether the database number and the key's length are within the cluster's limits.
pub(super) fn can_exist(db: u64, key: &[u8]) -> bool {
    db < DATABASES && key.len() <= MAX_KEY
}

/// The filter for the keys of a dump, and the counts from a first pass over it.
#[derive(Default)]
pub(super) struct Census {
    /// If set, only this database of the dump is imported, into database 0.
    only_db: Option<u64>,
    strings_only: bool,
    pub(super) now: Millis,
    pub(super) keys: u64,
    pub(super) libraries: u64,
    /// The size of the importable keys, as `maxmemory` counts it.
    pub(super) bytes: u64,
    pub(super) expired: u64,
    /// Whether the dump has collections or streams. If so, `bytes` is only a lower bound.
    pub(super) has_collections: bool,
    pub(super) has_other_databases: bool,
    /// For each kind of entry that cannot be imported, the number of such entries and the name of one example.
    left_out: BTreeMap<String, (u64, String)>,
}

impl Census {
    pub(super) fn new(db: Option<u64>, strings_only: bool, now: Millis) -> Self {
        Self { only_db: db.or(strings_only.then_some(0)), strings_only, now, ..Self::default() }
    }

    /// Decides whether to import `entry`. Returns the entry with its target database, or `None` if it has
    /// expired. If it cannot be imported, the error names its kind, such as "keys longer than 64 KiB".
    pub(super) fn judge<'a>(&self, entry: Entry<'a>) -> Result<Option<Entry<'a>>, String> {
        let Entry { db, key, expires_at, value } = entry;
        let flaw = match value {
            _ if expires_at.is_some_and(|at| at <= self.now) => return Ok(None),
            Value::Collection(all) if all.alive(self.now).next().is_none() => return Ok(None),
            Value::Library(_) if self.strings_only => Some("function libraries"),
            Value::Library(text) if value.flaw().is_none() => {
                let checked =
                    quorate::script::check_library(&mut Lua::new(Duration::from_secs(10), None), text);
                return checked
                    .map(|()| Some(entry))
                    .map_err(|why| printable(&format!("function libraries that do not load: {why}")));
            }
            Value::Library(_) => value.flaw(),
            _ if self.only_db.map_or(db >= DATABASES, |only| db != only) => {
                return Err(format!("keys in database {db}"));
            }
            Value::Other(kind) => Some(kind),
            Value::Collection(all) if self.strings_only => Some(all.kind.plural()),
            Value::Stream(_) if self.strings_only => Some("streams"),
            _ if key.len() > MAX_KEY => Some("keys longer than 64 KiB"),
            _ => value.flaw(),
        };
        let db = if self.only_db.is_some() { 0 } else { db };
        flaw.map_or(Ok(Some(Entry { db, ..entry })), |kind| Err(kind.into()))
    }

    pub(super) fn count(&mut self, entry: Entry<'_>) {
        let name = if let Value::Library(text) = entry.value { text } else { entry.key };
        let example = || String::from_utf8_lossy(name).chars().take(40).collect();
        match self.judge(entry) {
            Ok(Some(Entry { db, key, expires_at, value })) => {
                let (string, elements) = match value {
                    Value::String(string) => (string, None),
                    Value::Collection(all) => (&[][..], Some(all.counted(self.now))),
                    Value::Stream(all) => (&[][..], Some(all.counted())),
                    Value::Library(_) => return self.libraries += 1,
                    Value::Other(_) => return,
                };
                self.keys += 1;
                self.bytes += Item { key, value: string, expires_at }.counted() + elements.unwrap_or(0);
                self.has_collections |= elements.is_some();
                self.has_other_databases |= db != 0;
            }
            Ok(None) => self.expired += 1,
            Err(kind) => self.left_out.entry(kind).or_insert_with(|| (0, example())).0 += 1,
        }
    }

    /// Fails if the dump certainly does not fit into the cluster's `maxmemory`, summed over all groups.
    pub(super) fn check_room(&self, cluster: &mut dyn Server) -> Done {
        let limit = info_of(&cluster.try_ask(0, &[b"INFO", b"quorate"])?)
            .number("data_limit")
            .map(|it| it.saturating_mul(cluster.groups() as u64));
        let Some(limit) = limit.filter(|it| (1..self.bytes).contains(it)) else { return Ok(()) };
        Err(Failure::not_done(format!("the dump needs {} bytes, and maxmemory is {limit}", self.bytes)))
    }

    /// Describes the entries that cannot be imported, or returns `None` if there are none.
    pub(super) fn left_out(&self) -> Option<String> {
        let kinds =
            self.left_out.iter().map(|(kind, (count, name))| format!("{kind} ({count}, such as {name:?})"));
        kinds.reduce(|all, next| format!("{all}, {next}"))
    }
}
