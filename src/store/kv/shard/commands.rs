//! SETUP, REPORT and LEARN, which answer whether the table has changed, and the queries for the table and for a slot.

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::Sharding;
use crate::kv::encoding::meter::{FIND, NEXT};
use crate::kv::store::{DbIndex, KeyHasher};
use crate::kv::{KvStore, reply};
use crate::pubsub::{MAX_NAME, Scope};
use crate::raft::LogIndex;
use crate::shard::Table;
use crate::shard::news::{self, Kind, News, REPLACED, Report};

const MALFORMED: &str = "ERR the argument of SHARD is malformed: use the 'quorate shard' of this build";

/// The next table if that is another one, and the news that have brought it.
type Change = (Option<Table>, Option<News>);

#[cold]
pub(in crate::kv) fn write(store: &mut KvStore, index: LogIndex, packed: &[u8], out: &mut Vec<u8>) {
    let (table, news) = match judge(store, index, packed) {
        Ok(change) => change,
        Err(text) => return reply::error(out, text.as_bytes()),
    };
    reply::count(out, table.is_some().into());
    if let Some(table) = table {
        if store.sharding.is_none() {
            store.hasher = KeyHasher::new(table.seed);
            store.hasher.by_slot = true;
            // Waiters and caches of keys that are not served any more must learn that.
            store.events.change_all();
        }
        store.sharding =
            Some(Sharding::new(table, store.sharding.take().map(|it| it.heard).unwrap_or_default()));
    }
    let Some((news, sharding)) = news.zip(store.sharding.as_mut()) else { return };
    for message in news.messages.iter().filter(|it| it.1.len() <= MAX_NAME) {
        let last = Arc::make_mut(&mut sharding.heard).entry(news.from).or_default();
        if (news.row.generation, message.0) > *last {
            *last = (news.row.generation, message.0);
            store.events.publish(Scope::Channel, &message.1, &message.2);
        }
    }
}

#[cold]
pub(in crate::kv) fn read(store: &KvStore, packed: &[u8], out: &mut Vec<u8>) {
    let db = store.db(DbIndex::DEFAULT);
    match (Kind::split(packed), asked_keys(store, packed)) {
        (Some((Kind::Table, _)), _) => {
            reply::bulk_or_null(out, store.shard_table().map(|it| it.encode()).as_deref())
        }
        (_, Some((_, count, None))) => reply::count(out, count),
        (_, Some((first, count, Some(most)))) => {
            let entries = db.entries_from(first).take(count).filter(|(_, it)| db.is_live(*it));
            crate::codec::resp::write::request(
                out,
                &entries.take(most).map(|(_, it)| it.key()).collect::<Vec<_>>(),
            );
        }
        _ => match judge(store, 0, packed) {
            Ok((table, _)) => reply::count(out, table.is_some().into()),
            Err(text) => reply::error(out, text.as_bytes()),
        },
    }
}

pub(in crate::kv) fn work(store: &KvStore, packed: &[u8]) -> u64 {
    let listed = asked_keys(store, packed).and_then(|(_, count, most)| Some(most?.min(count))).unwrap_or(0);
    listed as u64 * NEXT
        + 4 * packed.len() as u64
        + 4 * FIND * store.shard_table().map_or(0, |it| it.groups.len() as u64)
}

/// The first place of a slot, the number of its keys, and how many of them are to be listed.
fn asked_keys(store: &KvStore, packed: &[u8]) -> Option<(u64, usize, Option<usize>)> {
    let (_, body) = Kind::split(packed).filter(|(kind, _)| *kind == Kind::Keys)?;
    let ((slot, most), db): ((u16, _), _) = (news::decode(body)?, store.db(DbIndex::DEFAULT));
    let first = u64::from(slot) << 50;
    Some((first, first.checked_add(1 << 50).map_or(db.len(), |end| db.rank(end)) - db.rank(first), most))
}

fn judge(store: &KvStore, index: LogIndex, packed: &[u8]) -> Result<Change, String> {
    let change = match (Kind::split(packed).ok_or(MALFORMED)?, store.shard_table()) {
        ((Kind::Setup, body), old) => {
            let new = Table::decode(body).ok_or(MALFORMED)?;
            (
                Some(match old {
                    Some(old) => repair(old, &new),
                    None => set_up(store, new),
                }?),
                None,
            )
        }
        (_, None) => {
            return Err(
                "ERR this cluster is no group of a sharded cluster: run 'quorate shard create' or 'repair'"
                    .into(),
            );
        }
        ((Kind::Report, body), Some(old)) => (report(old, index, news::decode(body).ok_or(MALFORMED)?), None),
        ((Kind::Learn, body), Some(old)) => {
            let news = news::decode(body).ok_or(MALFORMED)?;
            (learn(old, &news)?, Some(news))
        }
        ((Kind::Table | Kind::Keys, _), _) => return Err(MALFORMED.into()),
    };
    if change.0.as_ref().is_none_or(Table::is_valid) { Ok(change) } else { Err(MALFORMED.into()) }
}

fn set_up(store: &KvStore, mut table: Table) -> Result<Table, &'static str> {
    if store.is_empty() {
        return Ok(table);
    }
    if table.groups.len() > 1 {
        return Err(
            "ERR it has keys: save them by 'quorate snapshot save', send FLUSHALL, and import the backup afterwards",
        );
    }
    if store.db(DbIndex::DEFAULT).len() < store.len() {
        return Err("ERR it has keys in other databases than 0: move or delete them");
    }
    if !store.hasher.by_slot {
        return Err(
            "ERR its keys are older than cluster version 5, and not kept by slot: import its backup into new groups",
        );
    }
    table.seed = store.hasher.seed;
    Ok(table)
}

/// Takes only later rows, so an operator's late or repeated command takes nothing back.
fn repair(old: &Table, new: &Table) -> Result<Table, &'static str> {
    if (old.id, old.own) != (new.id, new.own) || old.ranges().ne(new.ranges()) {
        return Err(
            "ERR it is a group of another sharded cluster, or has another number there: use a new, empty cluster",
        );
    }
    let mut table = old.clone();
    for (id, row) in &mut table.groups {
        new.groups.get(id).filter(|it| it.generation > row.generation).inspect(|it| row.clone_from(it));
    }
    Ok(table)
}

fn report(old: &Table, index: LogIndex, Report { mut row, unreached, is_replaced }: Report) -> Option<Table> {
    let mut table = old.is_of(row.cluster).then(|| old.clone())?;
    let known = table.groups.get_mut(&old.own).filter(|it| it.term <= row.term)?;
    (row.generation, row.index) = known.version();
    row.cluster = if is_replaced { 0 } else { row.cluster };
    if row != *known || row.index == 0 {
        row.index = index;
    }
    (*known, table.unreached) = (row, unreached);
    Some(table)
}

fn learn(old: &Table, news: &News) -> Result<Option<Table>, String> {
    let known = old
        .groups
        .get(&news.from)
        .filter(|_| (news.id, news.to) == (old.id, old.own) && news.from != old.own);
    let known = known.ok_or("ERR this address belongs to another group: run 'quorate shard repair'")?;
    if news.row.generation < known.generation && news.row.cluster != known.cluster {
        return Err(format!("{REPLACED} group {} was restored elsewhere", news.from));
    }
    Ok((news.row.version() > known.version()).then(|| {
        let mut table = old.clone();
        table.groups.insert(news.from, news.row.clone());
        table
    }))
}
