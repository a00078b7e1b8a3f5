//! Runs the writes and queries of the SHARD command, which change or read the group's shard table.
//!
//! The subcommands ORDER, REPORT and LEARN reply whether they have changed the table.

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::{Sharding, arrival};
use crate::kv::encoding::meter::{FIND, NEXT, STORE};
use crate::kv::store::{DbIndex, KeyHasher};
use crate::kv::{KvStore, level, reply};
use crate::raft::LogIndex;
use crate::redis::pubsub::{MAX_NAME, Scope};
use crate::shard_table::news::{self, Kind, News, Piece, REPLACED, Report};
use crate::shard_table::{AdminCommand, Change, Claim, MALFORMED, Slots, Table};
use crate::time::Millis;

pub(super) const NO_GROUP: &str =
    "ERR this cluster is no group of a sharded cluster: run 'quorate shard create' or 'add'";

/// The maximum number of keys that one log entry removes from slots that belong to other groups.
const SWEPT: usize = 4096;

/// The approximate total size of the keys that one SHARD SIZES call measures, in bytes.
const PAGE: u64 = 1 << 20;

/// What a SHARD entry does in addition to changing the shard table.
enum Effect {
    None,
    Publish(alloc::boxed::Box<News>),
    Sweep,
}

#[cold]
pub(in crate::kv) fn write(store: &mut KvStore, index: LogIndex, packed: &[u8], out: &mut Vec<u8>) {
    let done = match Kind::split(packed) {
        Some((kind @ (Kind::Offer | Kind::Piece | Kind::Scripts), body)) => receive(store, index, kind, body)
            .map(|it| reply::bulk(out, &news::encode(&it)))
            .map_err(Into::into),
        _ => judge(store, index, packed).map(|(table, effect)| {
            reply::count(out, table.is_some().into());
            table.into_iter().for_each(|it| install(store, index, it));
            match effect {
                Effect::None => {}
                Effect::Publish(news) => publish(store, &news, index),
                Effect::Sweep => {
                    store.sweep(&store.shard_table().map(|it| it.foreign()).unwrap_or_default(), SWEPT)
                }
            }
        }),
    };
    done.unwrap_or_else(|text| reply::error(out, text.as_bytes()));
}

fn receive(store: &mut KvStore, index: LogIndex, kind: Kind, mut body: &[u8]) -> arrival::Receipt {
    if kind == Kind::Scripts {
        let scripts = news::decode(body).filter(|_| store.has(level::SAFE_REPAIRS)).ok_or(MALFORMED)?;
        return arrival::take_scripts(store, &scripts);
    }
    let old = store.shard_table().ok_or(NO_GROUP)?;
    if kind == Kind::Offer {
        return arrival::judge(store, old, &news::decode(body).ok_or(MALFORMED)?);
    }
    let (mut table, chunk) = (Table::clone(old), ciborium::from_reader(&mut body).or(Err(MALFORMED))?);
    arrival::take(store, &mut table, index, &chunk, body).inspect(|_| {
        derive(store, index, &mut table);
        install(store, index, table);
    })
}

/// Recomputes the derived fields of the `new` shard table, such as the slots that are kept after a repair. This
/// overrides whatever an admin command or another group has sent for those fields.
fn derive(store: &KvStore, index: LogIndex, new: &mut Table) {
    let Some(old) = store.shard_table().filter(|_| store.has(level::SAFE_REPAIRS)) else {
        // Clear the fields that older builds do not know. Those builds skip them, and all nodes must have the
        // same table.
        new.kept.clear();
        return new.groups.values_mut().for_each(|row| row.has_plan &= store.has(level::SAFE_REPAIRS));
    };
    if old.era != new.era && !planted!("repair-deletes-what-it-takes") {
        new.kept = old.slots_to_keep(new);
        new.kept.retain(|slots| store.first_key_in(*slots).is_some());
    }
    new.trim_kept();
    if new.moves.outgoing.is_some() && old.moves.outgoing.is_none() {
        // A new migration has begun, so the target has accepted the slots. Clear the record of an earlier
        // stall, so that clients wait for these slots.
        new.moves.stall = None;
    }
    let has_plan = new.moves.remaining().next().is_some();
    if let Some(row) = new.groups.get_mut(&new.own).filter(|row| row.has_plan != has_plan) {
        (row.has_plan, row.index) = (has_plan, index);
    }
}

fn install(store: &mut KvStore, index: LogIndex, new: Table) {
    let Some(Sharding { table: old, heard, .. }) = store.sharding.take() else {
        store.hasher = KeyHasher::new(new.seed);
        store.hasher.by_slot = true;
        store.events.change_all();
        return store.sharding = Some(Sharding::new(new, Arc::default()));
    };
    if old.era != new.era {
        old.moves.incoming.iter().for_each(|(from, (_, cursor))| store.discard_chunks(*from, cursor.chunks));
    }
    // This group may stop serving some keys. Report all keys as changed, so that blocked commands wake up and
    // client-side caches are invalidated.
    let is_release = new.moves.outgoing.is_some() && old.moves.outgoing.is_none();
    if old.era != new.era || (is_release && !planted!("release-wakes-no-waiter")) {
        store.events.change_all();
    }
    for (slots, epoch) in new.held().filter(|_| !planted!("watch-overlooks-another-group")) {
        old.claims
            .within(slots)
            .filter(|(_, it)| it.1 < epoch)
            .for_each(|(it, _)| store.note_arrival(index, it));
    }
    store.sharding = Some(Sharding::new(new, heard));
}

fn publish(store: &mut KvStore, news: &News, index: LogIndex) {
    if news.has_gap {
        store.outbox.gap = index;
    }
    let Some(sharding) = &mut store.sharding else { return };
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
        (Some((Kind::Sizes, body)), _) if body == news::LASTING.as_bytes() => {
            let bytes = if store.has(level::SAFE_REPAIRS) { store.lasting_bytes() } else { store.bytes() };
            reply::integer(out, bytes.cast_signed());
        }
        (Some((Kind::Sizes, body)), _) => {
            let (sizes, next) = store.sizes(news::decode(body).unwrap_or(0)..=u64::MAX, PAGE);
            reply::array(out, 1 + 2 * sizes.len());
            reply::bulk(out, format!("{}", next.unwrap_or(0)).as_bytes());
            sizes
                .into_iter()
                .flat_map(|(slot, bytes)| [slot.into(), bytes])
                .for_each(|it| reply::integer(out, it.cast_signed()));
        }
        (_, Some((_, count, None))) => reply::count(out, count),
        (_, Some((first, count, Some(most)))) => {
            let entries = db.entries_from(first).take(count).filter(|(_, it)| db.is_live(*it));
            crate::redis::resp::write::request(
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
    let keys = match Kind::split(packed) {
        Some((Kind::Piece, body))
            if ciborium::from_reader(body)
                .is_ok_and(|it: Piece| it.last.is_some() && it.cursor.chunks > 0) =>
        {
            2 * store.bytes_of_chunks()
        }
        Some((Kind::Order | Kind::Sizes, _)) => SWEPT as u64 * STORE / 4,
        _ => 0,
    };
    keys + listed as u64 * NEXT
        + 4 * packed.len() as u64
        + 4 * FIND * store.shard_table().map_or(0, |it| it.groups.len() as u64)
}

/// Decodes a SHARD query for the keys of one slot. Returns the tree position at which the slot begins, the
/// number of keys in the slot, and the maximum number of keys to list (`None` to only count them).
fn asked_keys(store: &KvStore, packed: &[u8]) -> Option<(u64, usize, Option<usize>)> {
    let (_, body) = Kind::split(packed).filter(|(kind, _)| *kind == Kind::Keys)?;
    let ((slot, most), db): ((u16, _), _) = (news::decode(body)?, store.db(DbIndex::DEFAULT));
    let (first, last) = Slots(slot, slot).places().into_inner();
    Some((first, last.checked_add(1).map_or(db.len(), |end| db.rank(end)) - db.rank(first), most))
}

/// Computes the result of a SHARD write without changing the store. Returns the new shard table, or `None` if
/// the table stays the same, together with the write's side effect.
fn judge(store: &KvStore, index: LogIndex, packed: &[u8]) -> Result<(Option<Table>, Effect), String> {
    let (old, now) = (store.shard_table().map(Arc::as_ref), store.time.log_ms);
    let (new, effect) = match Kind::split(packed).ok_or(MALFORMED)? {
        (Kind::Order, body) => {
            let is_known = |it: &AdminCommand| it.1 != Change::DropKept || store.has(level::SAFE_REPAIRS);
            let order = news::decode(body).filter(is_known).ok_or(MALFORMED)?;
            let new = match (old.cloned(), &order.1) {
                (_, Change::Setup(it)) if it.moves.are_open() => return Err(MALFORMED.into()),
                (Some(mut table), _) => table.obey(&order, now).map(|()| table)?,
                (None, Change::Setup(it)) => set_up(store, Table::clone(it))?,
                (None, _) => return Err(NO_GROUP.into()),
            };
            (Some(new), if matches!(order.1, Change::Sweep(..)) { Effect::Sweep } else { Effect::None })
        }
        (Kind::Report, body) => {
            (report(old.ok_or(NO_GROUP)?, index, news::decode(body).ok_or(MALFORMED)?), Effect::None)
        }
        (Kind::Learn, body) => {
            let news = news::decode(body).ok_or(MALFORMED)?;
            (learn(old.ok_or(NO_GROUP)?, &news, now)?, Effect::Publish(news.into()))
        }
        (Kind::Offer | Kind::Piece | Kind::Scripts | Kind::Table | Kind::Keys | Kind::Sizes, _) => {
            return Err(MALFORMED.into());
        }
    };
    let Some(mut new) = new.filter(|it| Some(it) != old) else { return Ok((None, effect)) };
    if !new.is_valid() {
        return Err(MALFORMED.into());
    }
    derive(store, index, &mut new);
    Ok((Some(new).filter(|it| Some(it) != old), effect))
}

fn set_up(store: &KvStore, mut table: Table) -> Result<Table, &'static str> {
    if store.is_empty() {
        return Ok(table);
    }
    if table.groups.len() > 1 {
        return Err(
            "ERR it has keys: only the first group may, so name it alone to 'quorate shard create', and add empty ones",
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

fn report(
    old: &Table,
    index: LogIndex,
    Report { mut row, mut unreached, stall, is_replaced }: Report,
) -> Option<Table> {
    let mut table = old.is_of(row.cluster).then(|| old.clone())?;
    let known = table.groups.get_mut(&old.own).filter(|it| it.term <= row.term)?;
    ((row.generation, row.index), row.has_plan) = (known.version(), known.has_plan);
    row.cluster = if is_replaced { 0 } else { row.cluster };
    if row != *known || row.index == 0 {
        row.index = index;
    }
    unreached.retain(|id, _| old.groups.contains_key(id));
    (*known, table.unreached, table.moves.stall) = (row, unreached, stall);
    Some(table)
}

fn learn(old: &Table, news: &News, now: Millis) -> Result<Option<Table>, String> {
    old.check_receiver(&news.to)?;
    let known = old.groups.get(&news.from).filter(|_| news.from != old.own);
    if known.is_some_and(|it| news.row.generation < it.generation && news.row.cluster != it.cluster)
        || (news.to.era < old.era && old.has_forgotten(news.from))
    {
        return Err(format!("{REPLACED} group {} was restored elsewhere, or given up", news.from));
    }
    let known = known.ok_or("ERR it does not know this group: run 'quorate shard repair'")?;
    let mut new = None;
    if news.row.version() > known.version() {
        new.get_or_insert_with(|| old.clone()).groups.insert(news.from, news.row.clone());
    }
    for &(slots, epoch) in news.slots.iter().filter(|_| old.check_era(&news.to).is_ok()) {
        let claim = Claim(news.from, epoch);
        if old.claims.within(slots).any(|(_, it)| it != claim) {
            new.get_or_insert_with(|| old.clone()).learn(slots, claim, now);
        }
    }
    Ok(new)
}
