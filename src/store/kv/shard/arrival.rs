//! The target's part of a move: OFFER and PIECE. Both answer with the cursor, or with none once the slots have arrived.

use crate::kv::KvStore;
use crate::kv::store::Assembled;
use crate::raft::LogIndex;
use crate::shard::news::{Offer, Piece};
use crate::shard::{Claim, Cursor, MALFORMED, Table};

pub(super) type Receipt = Result<Option<Cursor>, &'static str>;

const NOT_SWEPT: &str = "ERR it has yet to remove its old keys of these slots";

/// Says whether a move may begin. Afterwards no limit refuses a piece.
pub(super) fn judge(store: &KvStore, table: &Table, offer: &Offer) -> Receipt {
    table.check_era(&offer.to)?;
    let ([users, functions, _], limit) = (table.groups[&table.own].digests, store.limit);
    let evicts_any = limit.choice.is_some_and(|it| !it.is_volatile);
    let lacks_room =
        limit.bytes > 0 && !evicts_any && store.bytes().saturating_add(offer.bytes) > limit.bytes / 10 * 9;
    let refusals = [
        (offer.level != store.level, "ERR it has another version: upgrade both groups"),
        (offer.digests[0] != users, "ERR it has other users: send the same ACL SETUSER to both groups"),
        (
            offer.digests[1] != functions,
            "ERR it has other functions: send the same FUNCTION LOAD to both groups",
        ),
        (lacks_room, "ERR it would exceed 90 % of its maxmemory: raise that, or add a group"),
    ];
    refusals.into_iter().find(|it| it.0).map_or(Ok(None), |it| Err(it.1))
}

pub(super) fn take(
    store: &mut KvStore,
    table: &mut Table,
    index: LogIndex,
    piece: &Piece,
    bytes: &[u8],
) -> Receipt {
    let &Piece { from, of, .. } = piece;
    table.check_era(&piece.to)?;
    if !of.slots.is_valid()
        || piece.last.is_some_and(|last| last < piece.cursor.place || last > *of.slots.places().end())
    {
        return Err(MALFORMED);
    }
    if table.claims.newest(of.slots) >= of.epoch && !planted!("late-piece-begins-a-move-again") {
        return Ok(None);
    }
    let mut cursor = match table.moves.incoming.get(&from) {
        Some(&(known, cursor)) if known == of => cursor,
        _ if store.first_key_in(of.slots).is_some() && !planted!("slots-return-to-old-keys") => {
            return Err(NOT_SWEPT);
        }
        None if table.groups.contains_key(&from) => Cursor::at(*of.slots.places().start()),
        _ => return Err("ERR it does not expect this move: run 'quorate shard repair'"),
    };
    planted!("piece-ignores-the-cursor" => cursor = piece.cursor);
    // A new mover begins the parcel anew.
    if piece.cursor == Cursor::at(cursor.place) {
        store.discard_pieces(from, core::mem::take(&mut cursor.pieces));
    }
    if piece.cursor != cursor {
        return Ok(Some(cursor));
    }
    let next = advance(store, index, piece, bytes);
    match next {
        Some(cursor) => drop(table.moves.incoming.insert(from, (of, cursor))),
        None => {
            table.moves.incoming.remove(&from);
            table.learn(of.slots, Claim(table.own, of.epoch), store.time.log_ms);
            // So the courier tells all groups.
            table.groups.entry(table.own).and_modify(|row| row.index = index);
        }
    }
    Ok(next)
}

/// Takes the piece at the cursor, and returns the next cursor.
fn advance(store: &mut KvStore, index: LogIndex, piece: &Piece, bytes: &[u8]) -> Option<Cursor> {
    let Cursor { place, pieces } = piece.cursor;
    let Some(last) = piece.last else {
        store.keep_piece(index, piece.from, pieces, bytes);
        return Some(Cursor { place, pieces: pieces.saturating_add(1) });
    };
    match store.assemble(piece.from, pieces, bytes) {
        Assembled::Keys(keys) => store.unpack(index, *keys, place..=last, piece.time),
        Assembled::Torn if !planted!("torn-parcel-counts") => return Some(Cursor::at(place)),
        Assembled::Torn | Assembled::Evicted => {}
    }
    (last < *piece.of.slots.places().end() && !planted!("target-serves-before-the-last-piece"))
        .then(|| Cursor::at(last + 1))
}
