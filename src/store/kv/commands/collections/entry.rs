//! Writes stream ids and stream entries to RESP replies.

use alloc::vec::Vec;

use crate::kv::number::Decimal;
use crate::kv::reply;
use crate::kv::store::{StreamEntry, StreamId};

/// Appends a stream id as a bulk string of the form `<ms>-<seq>`.
pub(crate) fn write_id(out: &mut Vec<u8>, id: StreamId) {
    let [ms, seq] = [id.ms, id.seq].map(Decimal::unsigned);
    let (mut text, dash) = ([b'-'; 41], ms.as_bytes().len());
    let end = dash + 1 + seq.as_bytes().len();
    text[..dash].copy_from_slice(ms.as_bytes());
    text[dash + 1..end].copy_from_slice(seq.as_bytes());
    reply::bulk(out, &text[..end]);
}

/// Appends a stream entry as an array of two items: the id, and a flat array of fields and values.
pub(crate) fn write_entry(out: &mut Vec<u8>, entry: StreamEntry<'_>) {
    out.extend_from_slice(b"*2\r\n");
    write_id(out, entry.id());
    reply::array(out, 2 * entry.fields().count());
    for (name, value) in entry.fields() {
        reply::bulk(out, name);
        reply::bulk(out, value);
    }
}
