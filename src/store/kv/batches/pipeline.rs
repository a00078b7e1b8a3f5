//! Pipelines: consecutive short commands of one client, joined into a single command.
//!
//! Sending a command through the cluster, as a request, a log entry and a reply, costs more than running it. A
//! pipeline pays this cost only once. A pipeline gives no additional guarantee: its commands are as independent
//! as if they had been sent one by one. The reply is the concatenation of their replies.
//!
//! From feature level 1 on, a pipeline of writes may also contain [reads](reads), which `pipeline/reads.rs`
//! handles.

mod reads;

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

pub(in crate::kv) use self::reads::Asker;
use self::reads::Reads;
use crate::internal::Answer;
use crate::internal::EXPIRED_BY_ENTRY;
use crate::kv::commands::keys::expiry::Expire;
use crate::kv::commands::{lists, sorted_sets, streams};
use crate::kv::encoding::meter::{STORE, copying};
use crate::kv::encoding::prefix::Prefix;
use crate::kv::encoding::{Fields, Operation, Packer, READ_BIT, Refused, Unpacker};
use crate::kv::limits::{MAX_PIPELINE, MAX_REPLY, MAX_VALUE};
use crate::kv::scripted::is_read;
use crate::kv::store::{KvStore, Placed};
use crate::kv::{level, reply, table};
use crate::replica::Context;

/// The opcode of a pipeline of writes. `READS` is the opcode of a pipeline of reads.
pub(in crate::kv) const WRITES: u8 = 0x41;
pub(in crate::kv) const READS: u8 = WRITES | READ_BIT;

/// The number of commands whose keys are prefetched together. All of these keys are looked up in the database
/// of the first command.
const AHEAD: usize = 32;

/// The reply size in bytes at which a pipeline of reads stops, and leaves its remaining reads unanswered.
const ENOUGH: usize = 1 << 20;

/// Below feature level 2, once the replies to a pipeline's writes exceed this many bytes, its remaining pops
/// are refused.
const MOST_POPPED: usize = MAX_REPLY - MAX_VALUE;

const POPPED_TOO_MUCH: &[u8] =
    b"ERR the replies before this one are too long together, and the command was not done: send it again";

/// Returns whether an encoded command can be part of a pipeline. The command must be cheap, apart from copying
/// values. A write must also have a short reply, or pop a single element.
pub fn may_join(packed: &[u8]) -> bool {
    table::find(packed).is_some_and(|(_, operation, arguments)| (operation.admits)(arguments, true))
}

/// Like [`may_join`], but also accepts the commands that a store of the feature level `at` allows in addition.
#[inline]
pub(crate) fn may_join_at(packed: &[u8], at: u64) -> bool {
    table::find(packed).is_some_and(|(_, operation, arguments)| {
        (operation.admits)(arguments, true)
            || (at >= level::JOINED_EXPIRE && (operation.may_join_later)(arguments))
    })
}

/// Returns whether an encoded command pops one list element. Such a pop is the only write in a pipeline whose
/// reply may be long.
#[inline]
pub(crate) fn is_pop(packed: &[u8]) -> bool {
    lists::is_pop(Prefix::strip(packed).1)
}

/// Returns whether [`is_pop`] or [`hides_entries`] may apply to a command. This is a fast filter: most commands
/// need no further check.
#[inline(always)]
pub(crate) fn removes_items(packed: &[u8]) -> bool {
    let (_, command) = Prefix::strip(packed);
    lists::is_pop(command)
        || streams::adds(command)
        || streams::may_remove_newest(command, 0)
        || command.first() == Some(&Expire::OPCODE)
}

/// Returns whether the command `next` may remove stream entries that the `earlier` commands of the pipeline
/// add, or is an EXPIRE of a list or a sorted set to which they add.
///
/// If so, `next` must go into a separate log entry. Blocked readers only see the state between log entries, so
/// they would miss a stream entry that is added and removed within one. Blocked pops are also served between
/// entries, and in Redis they can empty the key before the EXPIRE, which then replies 0.
#[inline]
pub(crate) fn hides_entries(earlier: &[Bytes], next: &[u8]) -> bool {
    if let Some(key) = Expire::key_of(next) {
        let adds = |command: &[u8]| lists::adds(command) || sorted_sets::adds(command);
        return earlier.iter().any(|it| adds(Prefix::strip(it).1) && table::first_key(it) == Some(key));
    }
    let adds =
        |it: &Bytes| streams::adds(Prefix::strip(it).1) && table::first_key(it) == table::first_key(next);
    streams::may_remove_newest(Prefix::strip(next).1, earlier.len()) && earlier.iter().any(adds)
}

/// Joins `commands` into one pipeline. If the first command is a write, all must be writes, and the result is a
/// write. Otherwise all must be reads. [`may_join`] must be true for each command.
///
/// The reply to a pipeline of writes contains one reply for each command. If the replies to a pipeline of reads
/// would be too long together, only the first reads are answered, but always at least one. [`unanswered`]
/// returns the remaining reads. A reply that is streamed in [chunks](crate::internal::Answer::Pieces) answers
/// only the first read.
pub fn pipeline(commands: &[Bytes], space: &mut BytesMut) -> Bytes {
    join(commands, !commands.first().is_some_and(|first| is_read(first)), space)
}

/// Encodes `commands` as a pipeline of writes if `is_write` is set, and as a pipeline of reads otherwise. A
/// pipeline of writes may contain reads.
pub(crate) fn join(commands: &[Bytes], is_write: bool, space: &mut BytesMut) -> Bytes {
    let room = commands.iter().map(|packed| Packer::room(packed)).sum();
    Packer::new(space, if is_write { WRITES } else { READS }, room).all(commands).finish()
}

/// Returns the pipeline of reads that remains after its first `answered` reads, or `None` if no read remains.
pub fn unanswered(pipeline: &[u8], answered: usize) -> Option<Bytes> {
    let (&op, commands) = pipeline.split_first()?;
    let mut from = Unpacker::new(commands);
    for _ in 0..answered {
        from.field()?;
    }
    let rest = Some(from.rest()).filter(|rest| !rest.is_empty())?;
    Some(Packer::new(&mut BytesMut::new(), op, rest.len()).raw(rest).finish())
}

/// Splits a pipeline of writes into its encoded commands. Returns `None` if `packed` is any other command.
#[doc(hidden)]
pub fn pipelined(packed: &[u8]) -> Option<Vec<Bytes>> {
    let commands = unpack(packed.strip_prefix(&[WRITES])?)?;
    Some(commands.map(Bytes::copy_from_slice).collect())
}

/// Decodes the commands of a pipeline from the bytes after its opcode. Returns `None` if the bytes are
/// malformed, or contain no commands or too many.
pub(in crate::kv) fn unpack(packed: &[u8]) -> Option<Fields<'_>> {
    let commands = Unpacker::new(packed).all_bytes()?;
    (1..=MAX_PIPELINE).contains(&commands.len()).then_some(commands)
}

/// Runs a pipeline of writes. The reads among them are answered only if `asker` says that a client waits for
/// the reply.
#[inline(never)]
pub(in crate::kv) fn run(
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
            let key = |packed| {
                let key = table::first_key(packed).or_else(|| Expire::key_of(packed));
                key.filter(|_| asker != Asker::Nobody || !is_read(packed))
            };
            Prefix::strip(packed).0.db(store).prefetch_into(&mut places, ahead.by_ref().map(key));
        }
        if is_read(packed) && store.has(level::LOGGED_READS) {
            reads.answer(store, at, packed, n, out);
            continue;
        }
        store.placed = places[n % AHEAD];
        // Remove a few expired keys before each command, as the replica does before each log entry. Otherwise
        // expired keys would pile up when many commands share one entry.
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

/// Answers the reads of a pipeline in order, and stops early if the replies become too long.
///
/// A read with a long reply, such as a large LRANGE, also ends the answer. If it is the first read, it is
/// returned, and the caller answers it on its own.
#[inline(never)]
pub(in crate::kv) fn answer<'a>(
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

/// Returns whether `packed` is a read that may be in a pipeline and can stream its reply in chunks. Such a read
/// fails inside a pipeline only if its reply is too long.
#[cold]
fn is_joinable_listing(store: &KvStore, packed: &[u8]) -> bool {
    table::find_at(packed, store.level).is_some_and(|(_, row, _)| row.in_chunks.is_some()) && may_join(packed)
}

/// Estimates the time to run a pipeline of writes, in nanoseconds.
pub(in crate::kv) fn work_of_writes(packed: &[u8]) -> u64 {
    unpack(packed).map_or(0, |commands| commands.len() as u64 * STORE + copying(packed.len()))
}
