//! Pipelines: consecutive short commands of a client, joined into one.
//!
//! Sending a command through the cluster, as a request, a log entry and a reply, costs more than
//! running it. A pipeline has this cost only once. It gives no additional guarantee: its commands
//! are as independent as if they were sent one by one. The reply consists of their replies, one
//! after the other.
//!
//! From level 1 on, a pipeline of writes may contain [reads](reads).

mod reads;

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

pub(super) use self::reads::Asker;
use self::reads::Reads;
use super::encoding::meter::{STORE, copying};
use super::encoding::{Fields, Packer, READ_BIT, Refused, Unpacker};
use super::limits::{MAX_PIPELINE, MAX_REPLY, MAX_VALUE};
use super::prefix::Prefix;
use super::scripted::is_read;
use super::store::{KvStore, Placed};
use super::{level, lists, reply, streams, table};
use crate::replica::{Answer, Context, EXPIRED_BY_ENTRY};

/// The opcode of a pipeline of writes, and of one of reads.
pub(super) const WRITES: u8 = 0x41;
pub(super) const READS: u8 = WRITES | READ_BIT;

/// The number of keys that are prefetched together, in the database of the first one.
const AHEAD: usize = 32;

/// Once the replies of a pipeline of reads have this many bytes, the remaining reads are left unanswered.
const ENOUGH: usize = 1 << 20;

/// Before level 2: once the replies to the writes of a pipeline have more bytes, its remaining pops are refused.
const MOST_POPPED: usize = MAX_REPLY - MAX_VALUE;

const POPPED_TOO_MUCH: &[u8] =
    b"ERR the replies before this one are too long together, and the command was not done: send it again";

/// Whether an encoded command can be part of a pipeline. It must be cheap, apart from copying
/// values, and a write must have a short reply, or be a pop of one element.
pub fn may_join(packed: &[u8]) -> bool {
    table::find(packed).is_some_and(|(_, operation, arguments)| (operation.admits)(arguments, true))
}

/// Whether an encoded command pops one element: the only write of a pipeline whose reply may be long.
#[inline]
pub(crate) fn is_pop(packed: &[u8]) -> bool {
    lists::is_pop(Prefix::strip(packed).1)
}

/// Whether [`is_pop`] or [`hides_entries`] may hold for a command. Most need only this one check.
#[inline(always)]
pub(crate) fn removes_items(packed: &[u8]) -> bool {
    let (_, command) = Prefix::strip(packed);
    lists::is_pop(command) || streams::adds(command) || streams::may_remove_newest(command, 0)
}

/// Whether `next` may remove entries that `earlier` commands add to a stream. It then begins another log entry,
/// because blocked readers see only the states between two.
#[inline]
pub(crate) fn hides_entries(earlier: &[Bytes], next: &[u8]) -> bool {
    let adds =
        |it: &Bytes| streams::adds(Prefix::strip(it).1) && table::first_key(it) == table::first_key(next);
    streams::may_remove_newest(Prefix::strip(next).1, earlier.len()) && earlier.iter().any(adds)
}

/// Joins commands into one. If the first one is a write, all must be writes, and the result is a
/// write. Otherwise all must be reads. [`may_join`] must be true for each.
///
/// The reply to writes contains one reply for each. The reply to reads may contain only the first
/// ones, at least one, if all together would be too long. [`unanswered`] returns the others.
/// A reply in [pieces](crate::replica::Answer::Pieces) is that of the first read alone.
pub fn pipeline(commands: &[Bytes], space: &mut BytesMut) -> Bytes {
    join(commands, !commands.first().is_some_and(|first| is_read(first)), space)
}

/// Joins commands into a write, which may contain reads, or into a read.
pub(crate) fn join(commands: &[Bytes], is_write: bool, space: &mut BytesMut) -> Bytes {
    let room = commands.iter().map(|packed| Packer::room(packed)).sum();
    Packer::new(space, if is_write { WRITES } else { READS }, room).all(commands).finish()
}

/// A pipeline of reads without the first `answered` ones, or `None` if none are left.
pub fn unanswered(pipeline: &[u8], answered: usize) -> Option<Bytes> {
    let (&op, commands) = pipeline.split_first()?;
    let mut from = Unpacker::new(commands);
    for _ in 0..answered {
        from.field()?;
    }
    let rest = Some(from.rest()).filter(|rest| !rest.is_empty())?;
    Some(Packer::new(&mut BytesMut::new(), op, rest.len()).raw(rest).finish())
}

/// The commands of a pipeline of writes; `None` for any other command.
#[doc(hidden)]
pub fn pipelined(packed: &[u8]) -> Option<Vec<Bytes>> {
    let commands = unpack(packed.strip_prefix(&[WRITES])?)?;
    Some(commands.map(Bytes::copy_from_slice).collect())
}

/// The commands of a pipeline, without its opcode.
pub(super) fn unpack(packed: &[u8]) -> Option<Fields<'_>> {
    let commands = Unpacker::new(packed).all_bytes()?;
    (1..=MAX_PIPELINE).contains(&commands.len()).then_some(commands)
}

/// Runs a pipeline of writes, and answers its reads as far as `asker` needs that.
#[inline(never)]
pub(super) fn run(
    store: &mut KvStore,
    at: Context,
    packed: &[u8],
    asker: Asker,
    out: &mut Vec<u8>,
) -> Answer {
    let Some(commands) = unpack(packed) else {
        Refused::Arguments(WRITES).reply(out);
        return Answer::Appended;
    };
    let (mut ahead, mut places) = (commands, [Placed::default(); AHEAD]);
    let mut reads = Reads::new(asker, out.len());
    for (n, packed) in commands.enumerate() {
        if n % AHEAD == 0 {
            let key =
                |packed| table::first_key(packed).filter(|_| asker != Asker::Nobody || !is_read(packed));
            Prefix::strip(packed).0.db(store).prefetch_into(&mut places, ahead.by_ref().map(key));
        }
        if is_read(packed) && store.has(level::LOGGED_READS) {
            reads.answer(store, at, packed, n, out);
            continue;
        }
        store.placed = places[n % AHEAD];
        // As before each entry, so that expired keys do not pile up when commands are joined.
        store.remove_expired(EXPIRED_BY_ENTRY);
        if reads.bytes_of_writes(out) > MOST_POPPED && store.command_limits.is_old && is_pop(packed) {
            reply::error(out, POPPED_TOO_MUCH);
        } else if store.has_room_for(packed, out) {
            table::write(store, at, packed, true, out).unwrap_or_else(|refused| refused.reply(out));
        }
    }
    store.placed = Placed::default();
    reads.finish(at, out)
}

/// Answers a pipeline of reads, or its first ones. A long listing ends the answer. If that is the first read,
/// it is returned, and the caller answers it alone.
#[inline(never)]
pub(super) fn answer<'a>(
    store: &KvStore,
    at: Context,
    packed: &'a [u8],
    out: &mut Vec<u8>,
) -> Result<Option<&'a [u8]>, Refused> {
    let commands = unpack(packed).ok_or(Refused::Arguments(READS))?;
    let (mut ahead, start) = (commands, out.len());
    for (n, packed) in commands.enumerate() {
        if out.len().saturating_sub(start) >= ENOUGH {
            break;
        }
        if n % AHEAD == 0 {
            Prefix::strip(packed)
                .0
                .db(store)
                .prefetch(ahead.by_ref().take(AHEAD).filter_map(table::first_key));
        }
        match table::read(store, at, packed, true, out) {
            Ok(()) => {}
            Err(_) if is_joinable_listing(store, packed) => return Ok((n == 0).then_some(packed)),
            Err(refused) => refused.reply(out),
        }
    }
    Ok(None)
}

/// Such a read refuses to run in a pipeline only if its reply is long.
#[cold]
fn is_joinable_listing(store: &KvStore, packed: &[u8]) -> bool {
    table::find_at(packed, store.level).is_some_and(|(_, row, _)| row.in_chunks.is_some()) && may_join(packed)
}

/// About how many nanoseconds a pipeline of writes takes.
pub(super) fn work_of_writes(packed: &[u8]) -> u64 {
    unpack(packed).map_or(0, |commands| commands.len() as u64 * STORE + copying(packed.len()))
}
