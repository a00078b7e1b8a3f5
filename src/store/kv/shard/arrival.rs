//! Receives a slot migration at the target group: the commands `SHARD OFFER`, `SHARD SCRIPTS` and
//! `SHARD PIECE`.
//!
//! The source offers the slots, copies its cached scripts, and sends the keys in batches of one or more chunks.
//! The target replies with its cursor, which tells the source what to send next, or without a cursor if nothing
//! is missing. A repeated or late chunk is therefore harmless.

use crate::kv::store::Assembled;
use crate::kv::{KvStore, level};
use crate::raft::LogIndex;
use crate::shard_table::news::{Offer, Piece, Scripts};
use crate::shard_table::{Capacity, Claim, Cursor, MALFORMED, Table};

pub(super) type Receipt = Result<Option<Cursor>, &'static str>;

const NOT_SWEPT: &str = "ERR it has yet to remove its old keys of these slots";

const KEPT: &str = "ERR it keeps older keys of these slots from a repair: see 'quorate shard drop'";

/// Decides whether this group accepts an offered migration, by comparing feature levels, users, functions and
/// free memory. Once the offer is accepted, no limit refuses the migrating keys.
pub(super) fn judge(store: &KvStore, table: &Table, offer: &Offer) -> Receipt {
    table.check_era(&offer.to)?;
    let [users, functions, _] = table.groups[&table.own].digests;
    let details = offer.details.filter(|_| store.has(level::SAFE_REPAIRS));
    // If the offer has no `details`, assume that a `volatile-` policy can evict none of the keys.
    let capacity =
        Capacity::new(store.limit, store.bytes(), details.map_or(u64::MAX, |_| store.lasting_bytes()));
    let [all, lasting] = details.map_or([0, 0], |it| it.1);
    let offered = Capacity::new(store.limit, all, lasting);
    let [other_users, other_functions] = match details {
        Some(_) => [
            "ERR it has other users: see 'quorate shard sync'",
            "ERR it has other functions: see 'quorate shard sync'",
        ],
        None => [
            "ERR it has other users: send the same ACL SETUSER to both groups",
            "ERR it has other functions: send the same FUNCTION LOAD to both groups",
        ],
    };
    let refusals = [
        (offer.level != store.level, "ERR it has another version: upgrade both groups"),
        (offer.digests[0] != users, other_users),
        (offer.digests[1] != functions, other_functions),
        (details.is_some_and(|(slots, _)| table.keeps_any_of(slots)), KEPT),
        (
            !capacity.takes(0, capacity.lasting(offer.bytes, &offered)),
            "ERR it would exceed 90 % of its maxmemory: raise that, or add a group",
        ),
    ];
    refusals.into_iter().find(|it| it.0).map_or(Ok(None), |it| Err(it.1))
}

/// Adds the cached scripts of the migration's source to this group's script cache, so that EVALSHA works here
/// too.
pub(super) fn take_scripts(store: &mut KvStore, scripts: &Scripts) -> Receipt {
    store.shard_table().ok_or(super::commands::NO_GROUP)?.check_era(&scripts.to)?;
    scripts.texts.iter().for_each(|it| store.sources.adopt(&it.1, it.0));
    Ok(None)
}

/// Handles one chunk of migrating keys (`SHARD PIECE`), and records the progress in `table`.
///
/// The chunk is accepted only if it is at the target's cursor. Otherwise the reply tells the source where to
/// continue. A chunk of a migration that has already ended is ignored, because clients may have changed the
/// keys since. The last chunk makes this group the holder of the slots.
pub(super) fn take(
    store: &mut KvStore,
    table: &mut Table,
    index: LogIndex,
    chunk: &Piece,
    bytes: &[u8],
) -> Receipt {
    let &Piece { from, of, .. } = chunk;
    table.check_era(&chunk.to)?;
    if !of.slots.is_valid()
        || chunk.last.is_some_and(|last| last < chunk.cursor.place || last > *of.slots.places().end())
    {
        return Err(MALFORMED);
    }
    if table.claims.newest(of.slots) >= of.epoch && !planted!("late-piece-begins-a-move-again") {
        return Ok(None);
    }
    let mut cursor = match table.moves.incoming.get(&from) {
        Some(&(known, cursor)) if known == of => cursor,
        _ if store.first_key_in(of.slots).is_some() && !planted!("slots-return-to-old-keys") => {
            return Err(if table.keeps_any_of(of.slots) { KEPT } else { NOT_SWEPT });
        }
        None if table.groups.contains_key(&from) => Cursor::at(*of.slots.places().start()),
        _ => return Err("ERR it does not expect this move: run 'quorate shard repair'"),
    };
    planted!("piece-ignores-the-cursor" => cursor = chunk.cursor);
    // A restarted migration sends its current batch again from the start. Discard the chunks that have arrived.
    if chunk.cursor == Cursor::at(cursor.place) {
        store.discard_chunks(from, core::mem::take(&mut cursor.chunks));
    }
    if chunk.cursor != cursor {
        return Ok(Some(cursor));
    }
    let next = advance(store, index, chunk, bytes);
    match next {
        Some(cursor) => drop(table.moves.incoming.insert(from, (of, cursor))),
        None => {
            table.moves.incoming.remove(&from);
            table.learn(of.slots, Claim(table.own, of.epoch), store.time.log_ms);
            // Update the version of this group's entry in the table, so that gossip announces the new slots to
            // all groups.
            table.groups.entry(table.own).and_modify(|row| row.index = index);
        }
    }
    Ok(next)
}

/// Stores the chunk that the cursor expects. If the chunk completes a batch, inserts the batch's keys. Returns
/// the next cursor, or `None` if the migration is complete.
fn advance(store: &mut KvStore, index: LogIndex, chunk: &Piece, bytes: &[u8]) -> Option<Cursor> {
    let Cursor { place, chunks } = chunk.cursor;
    let Some(last) = chunk.last else {
        store.keep_chunk(index, chunk.from, chunks, bytes);
        return Some(Cursor { place, chunks: chunks.saturating_add(1) });
    };
    match store.assemble(chunk.from, chunks, bytes) {
        Assembled::Keys(keys) => store.unpack(index, *keys, place..=last, chunk.time),
        Assembled::Torn if !planted!("torn-parcel-counts") => return Some(Cursor::at(place)),
        Assembled::Torn | Assembled::Evicted => {}
    }
    (last < *chunk.of.slots.places().end() && !planted!("target-serves-before-the-last-piece"))
        .then(|| Cursor::at(last + 1))
}
