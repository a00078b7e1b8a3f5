//! Implements XREADGROUP, which delivers entries to a consumer and keeps them pending until it acknowledges
//! them.

use alloc::vec::Vec;

use xxhash_rust::xxh3::xxh3_64;

use super::{Portion, ReplyBudget, Request, Source};
use crate::kv::Returns;
use crate::kv::commands::collections::{write_entry, write_id};
use crate::kv::commands::streams::arguments::Rest;
use crate::kv::commands::streams::lag::Counters;
use crate::kv::commands::streams::pending::is_idle;
use crate::kv::commands::streams::shared::{delivering, new_consumer};
use crate::kv::encoding::meter::FIND;
use crate::kv::encoding::*;
use crate::kv::reply::{self, Protocol};
use crate::kv::store::{ConsumerGroup, Db, DbMut, Pending, StreamEntry, StreamId, StreamMut};
use crate::time::Millis;

/// The XREADGROUP operation. If there is nothing to deliver, it at most records that the consumer was seen.
pub(in crate::kv) struct ReadGroup;

impl Blocks for ReadGroup {
    /// An error counts as ready, so a blocked consumer is woken with that error when its stream or group is
    /// deleted.
    fn is_ready(db: Db<'_>, argv: Self::Arguments<'_>, _: bool) -> bool {
        Request::parse(argv, true).and_then(|request| request.has_reply(db)).unwrap_or(true)
    }

    /// All consumers of a group share a wait queue, because they wait for the same entries.
    fn awaits(argv: Self::Arguments<'_>, visit: Awaited<'_>) {
        if let Ok(request @ Request { reader: Some([group, _]), .. }) = Request::parse(argv, true) {
            request.streams().for_each(|(key, _)| visit(key, !xxh3_64(group)));
        }
    }
}

impl Operation for ReadGroup {
    const OPCODE: u8 = 0x64;
    const EXTENDED: Option<u8> = Some(0x6e);
    const LEVEL: u64 = 1;
    const NAME: &'static str = "XREADGROUP";
    type Arguments<'a> = Rest<'a>;

    fn keys(argv: Self::Arguments<'_>, visit: &mut dyn FnMut(&[u8])) -> Result<(), &'static str> {
        Request::parse(argv, true).into_iter().flat_map(Request::streams).for_each(|(key, _)| visit(key));
        Ok(())
    }

    fn cost<'a>(meter: &mut Meter<'a>, argv: Self::Arguments<'a>) -> u64 {
        Request::parse(argv, true).map_or(FIND, |request| request.cost(meter))
    }

    fn is_extended(argv: Self::Arguments<'_>) -> bool {
        Request::parse(argv, true).is_ok_and(|it| it.claim_ms.is_some())
    }

    fn returns(_: &[u8]) -> Returns {
        Returns::Many
    }
}

impl Write for ReadGroup {
    const PROLONGS: bool = false;

    fn run(db: &mut DbMut<'_>, argv: Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let request = Request::parse(argv, true)?.within(db.command_limits());
        // With several streams, check all of them first. Otherwise the command could modify the first stream
        // and then fail on a later stream.
        if request.streams.len() > 2 {
            request.has_reply(db.as_read())?;
        }
        let (protocol, now) = (db.protocol(), db.as_read().unix_ms());
        let [name, consumer] = request.reader.unwrap_or_default();
        let hear = |stream: &mut StreamMut<'_, '_>, group| {
            if request.is_old { stream.see(group, consumer, now) } else { stream.hear(group, consumer, now) }
        };
        let (portion, start) = (Portion::of(db.as_read()), out.len());
        request.reply(portion.most(), protocol, out, |key, arg, room, out| {
            db.edit_stream(key, |stream| match request.source(stream.view(), key, arg)? {
                Source::New(mut group, ranks) => {
                    let claimed = request
                        .claim_ms
                        .map_or(0, |idle| reclaim(stream, (group, consumer), idle, now, room, out));
                    let (counters, mut ids) = (Counters::of(stream.view(), request.is_old), Vec::new());
                    ReplyBudget { entries: room.entries - claimed, ..room }.fill(
                        stream.view().walk(ranks),
                        out,
                        |out, entry| {
                            write_delivery(out, entry, request.claim_ms.map(|_| [0; 2]));
                            counters.advance(&mut group, entry.id());
                            ids.push(entry.id());
                        },
                    );
                    if !ids.is_empty() {
                        stream.update_group(name, group);
                    }
                    if !ids.is_empty() && request.needs_ack {
                        let owner = stream.see(group, consumer, now);
                        stream.deliver(group, owner, &ids, now);
                    } else if !ids.is_empty() || !request.is_old {
                        hear(stream, group);
                    }
                    Ok(Some(claimed + ids.len()).filter(|count| *count > 0))
                }
                Source::History(group, first) => {
                    let owner = hear(stream, group);
                    Ok(Some(deliver_again(stream, (group, owner, first), now, room, protocol, out)))
                }
                Source::Entries(_) => Ok(None),
            })?
        })?;
        portion.check(out.len() - start)
    }

    fn footprint(meter: &Meter<'_>, argv: Self::Arguments<'_>, usual: Footprint) -> Footprint {
        let Ok(request) = Request::parse(argv, true) else { return usual };
        // Entries that a transaction adds are delivered once, and not by each of its reads. They count as
        // added.
        let meter = &meter.without_writes();
        request.streams().fold(usual.copying(0), |sum, (key, arg)| {
            let count = request.most_entries(meter, key, arg);
            // New pending entries go to the end of their index, but others are changed wherever they are.
            let claims = request.claim_ms.is_some();
            let (inserts, is_scattered) =
                (arg == b">" && (request.needs_ack || claims), arg != b">" || claims);
            let pending = if inserts { count.saturating_mul(Footprint::INDEX_ENTRY) } else { 0 };
            let sum =
                sum.adding(pending).adding(new_consumer(meter, key, request.reader.unwrap_or_default()));
            delivering(
                if is_scattered { Footprint { copied: usual.copied, ..sum } } else { sum },
                meter,
                key,
                count,
                false,
            )
        })
    }
}

/// Appends an entry to the reply. With the CLAIM option, `history` adds the entry's idle time and the number of
/// its previous deliveries.
fn write_delivery(out: &mut Vec<u8>, entry: StreamEntry<'_>, history: Option<[u64; 2]>) {
    let start = out.len();
    write_entry(out, entry);
    if let Some(numbers) = history {
        out[start..start + 2].copy_from_slice(b"*4");
        numbers.into_iter().for_each(|it| reply::integer(out, it.cast_signed()));
    }
}

/// Implements the CLAIM option: transfers the pending entries that have been idle for at least `idle`
/// milliseconds to `consumer`, longest idle first, and appends them to the reply. Returns the number of claimed
/// entries.
fn reclaim(
    stream: &mut StreamMut<'_, '_>,
    (group, consumer): (ConsumerGroup, &[u8]),
    idle: Millis,
    now: Millis,
    room: ReplyBudget,
    out: &mut Vec<u8>,
) -> usize {
    let (view, mut claimed) = (stream.view(), Vec::new());
    let mut due: Vec<_> =
        view.all_pending(group, None).walk().filter(|it| is_idle(*it, idle.cast_signed(), now)).collect();
    due.sort_by_key(|it| it.delivered);
    room.fill(due.into_iter().filter_map(|it| Some((it, view.get(it.id)?))), out, |out, (old, entry)| {
        write_delivery(out, entry, Some([now.saturating_sub(old.delivered), old.deliveries]));
        claimed.push(old);
    });
    for &Pending { id, deliveries, .. } in &claimed {
        let owner = stream.see(group, consumer, now);
        stream.assign(group, Pending { id, owner, delivered: now, deliveries: deliveries.wrapping_add(1) });
    }
    claimed.len()
}

/// Redelivers a consumer's pending entries, starting at the ID `first`. Returns the number of entries appended
/// to the reply.
fn deliver_again(
    stream: &mut StreamMut<'_, '_>,
    (group, owner, first): (ConsumerGroup, u64, StreamId),
    now: Millis,
    room: ReplyBudget,
    protocol: Protocol,
    out: &mut Vec<u8>,
) -> usize {
    let (view, mut again) = (stream.view(), Vec::new());
    let all = view.pending_within(group, Some(owner), [first, StreamId::MAX]).walk();
    let count = room.fill(all, out, |out, old| {
        let Some(entry) = view.get(old.id) else {
            reply::array(out, 2);
            write_id(out, old.id);
            return reply::null_array(out, protocol);
        };
        write_entry(out, entry);
        again.push(Pending { delivered: now, deliveries: old.deliveries.wrapping_add(1), ..old });
    });
    again.into_iter().for_each(|pending| stream.assign(group, pending));
    count
}
