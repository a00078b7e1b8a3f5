//! Listings: replies that contain a contiguous range of one collection, such as those of LRANGE and HGETALL.
//!
//! A collection can be too large to copy into a reply without blocking other commands. A short listing is
//! therefore written at once, while a long listing becomes a [`View`], which shares the collection's tree
//! leaves and is streamed to the client in chunks.
//!
//! Streaming is impossible when the reply is nested in another reply or has to be stored, as in a transaction,
//! a script or `ONCE`. The listing is then written at once, and fails if it exceeds the reply limit.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::ops::Range;

use super::write_entry;
use crate::command::CommandError;
use crate::internal::Answer;
use crate::kv::encoding::{
    Done, Footprint, Meter, Operation, OperationSpec, Refused, Replied, Run, admitted, fail, whole,
};
use crate::kv::limits::{CommandLimits, MAX_REPLY};
use crate::kv::reply::{self, Protocol};
use crate::kv::store::{Collection, Db, Element, Shared, StreamEntry};
use crate::replica::View;

/// The maximum size, in bytes, of a reply that is written at once instead of being streamed. A client may have
/// about a thousand replies pending, and the driver disconnects a client that has 64 MiB of unsent output, so a
/// thousand short replies must stay below that.
const SHORT: usize = 48 << 10;

/// The minimum number of bytes of RESP framing around one bulk string.
const FRAME: usize = "$0\r\n\r\n".len();

/// The maximum number of positions that one chunk visits in a hash that contains expired fields. Skipping an
/// expired field takes time but produces no output, so the chunk size alone would not limit the work.
const SPARSE_RANKS: usize = 1024;

/// The error for a listing that exceeds the reply limit, below feature level 2.
const TOO_LONG: &str = "ERR reply exceeds maximum allowed size, which is 16 MiB in a transaction, a script or ONCE: \
     send the command by itself, or read a part";

/// A read operation that replies with a range of one collection, described by a [`Listing`].
pub(crate) trait Lists: Operation {
    fn list<'d>(db: Db<'d>, arguments: Self::Arguments<'_>) -> Result<Listing<'d>, CommandError>;

    /// Estimates the memory of the reply, where it cannot be streamed.
    fn footprint(meter: &Meter<'_>, arguments: Self::Arguments<'_>) -> Footprint;
}

impl OperationSpec {
    /// Returns the operation spec of a read that replies with a `Listing`.
    pub(crate) const fn listing<T: Lists>() -> Self {
        // Cap the work estimate at 1 ms: only a short listing is written at once, and a long listing is
        // streamed later.
        Self {
            in_chunks: Some(in_chunks::<T>),
            work: |db, packed| T::work(db, packed).min(1_000_000),
            footprint: |meter, packed, _| {
                whole::<T>(packed).map_or(Footprint::default(), |it| T::footprint(meter, it))
            },
            ..Self::reading::<T>(Run::Read(at_once::<T>))
        }
    }
}

/// Runs a listing read and appends its whole reply to `out`. Inside a pipeline (`is_joined`), a reply longer
/// than `SHORT` is refused with the same error as a command that is not allowed in pipelines.
fn at_once<T: Lists>(db: Db<'_>, packed: &[u8], is_joined: bool, out: &mut Vec<u8>) -> Done {
    let start = out.len();
    match T::list(db, admitted::<T>(packed, is_joined)?) {
        Ok(listing) if is_joined => listing.write_within(SHORT, out).ok_or(Refused::Opcode(T::OPCODE)),
        listing => {
            listing.and_then(|it| it.write(db.command_limits(), out)).or_else(|error| fail(error, start, out))
        }
    }
}

fn in_chunks<T: Lists>(db: Db<'_>, packed: &[u8], out: &mut Vec<u8>) -> Result<Answer, Refused> {
    let answer =
        T::list(db, whole::<T>(packed)?).and_then(|listing| listing.answer(db.command_limits(), out));
    Ok(answer.unwrap_or_else(|error| {
        error.reply(out);
        Answer::Appended
    }))
}

/// Which parts of each element a reply contains, and which RESP type holds them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    /// An array of the element names: list items, members or hash fields.
    Names,
    /// A RESP3 set of the members.
    Set,
    /// An array of the values of a hash.
    Values,
    /// A RESP3 map from hash fields to their values.
    Map,
    /// Pairs of member and score, in the layout of the given protocol version.
    Scored(Protocol),
    /// Pairs of hash field and value, in the layout of the given protocol version.
    Fields(Protocol),
    /// An array of stream entries, each with its id and fields.
    Entries,
}

impl Form {
    /// Returns the total length of the strings that this form writes for `element`, without RESP framing or
    /// scores.
    #[inline(always)]
    const fn bytes(self, element: Element<'_>) -> usize {
        match self {
            Self::Names | Self::Set | Self::Scored(_) => element.name.len(),
            Self::Values => element.value.len(),
            Self::Map | Self::Fields(_) | Self::Entries => element.name.len() + element.value.len(),
        }
    }

    pub(crate) fn write_head(self, len: usize, out: &mut Vec<u8>) {
        match self {
            Self::Names | Self::Values | Self::Entries => reply::array(out, len),
            Self::Set => reply::set(out, len),
            Self::Map => reply::map(out, len),
            Self::Scored(protocol) | Self::Fields(protocol) => reply::pairs(out, protocol, len),
        }
    }

    /// Appends a complete reply: the header, followed by all `elements`.
    pub(crate) fn write_all(self, elements: &[Element<'_>], out: &mut Vec<u8>) {
        self.write_head(elements.len(), out);
        elements.iter().for_each(|element| self.write(*element, out));
    }

    fn write_field(element: Element<'_>, out: &mut Vec<u8>) {
        reply::bulk(out, element.name);
        reply::bulk(out, element.value);
    }

    #[inline(always)]
    pub(crate) fn write(self, element: Element<'_>, out: &mut Vec<u8>) {
        match self {
            Self::Names | Self::Set => reply::bulk(out, element.name),
            Self::Values => reply::bulk(out, element.value),
            Self::Entries => write_entry(out, StreamEntry::of(element)),
            Self::Map => Self::write_field(element, out),
            Self::Fields(protocol) => {
                reply::pair(out, protocol);
                Self::write_field(element, out);
            }
            Self::Scored(protocol) => {
                reply::pair(out, protocol);
                reply::bulk(out, element.name);
                reply::double(out, element.score);
            }
        }
    }
}

/// A reply that has not been written yet: a range of positions (ranks) in a collection, with the format and
/// direction in which to write them.
pub(crate) struct Listing<'a> {
    collection: Collection<'a>,
    form: Form,
    ranks: Range<usize>,
    is_reversed: bool,
}

impl<'a> Listing<'a> {
    /// Creates a listing of all elements of `collection`, in their stored order.
    pub(crate) fn new(collection: Collection<'a>, form: Form) -> Self {
        Self { collection, form, ranks: 0..collection.slots(), is_reversed: false }
    }

    /// Restricts the listing to the positions `ranks`, counted from the front. Do not use this for hashes,
    /// where expired fields still occupy positions.
    pub(crate) fn ranks(self, ranks: Range<usize>) -> Self {
        Self { ranks: ranks.start..ranks.end.min(self.ranks.end), ..self }
    }

    pub(crate) fn reversed(self, is_reversed: bool) -> Self {
        Self { is_reversed, ..self }
    }

    /// Appends the whole reply to `out`. Fails without appending anything if the reply would exceed the reply
    /// limit.
    pub(crate) fn write(&self, command_limits: CommandLimits, out: &mut Vec<u8>) -> Replied {
        let (most, too_long) =
            (command_limits.reply(), CommandError::Limit(command_limits.too_long(TOO_LONG)));
        // Add up the element lengths first, which is much faster than writing a reply that turns out to be too
        // long.
        let least = self.ranks.len().saturating_mul(FRAME);
        let add = |sum: usize, element| Some(sum + self.form.bytes(element)).filter(|sum| *sum <= most);
        if least > most || self.collection.walk(self.ranks.clone(), false).try_fold(least, add).is_none() {
            return Err(too_long);
        }
        self.write_within(most, out).ok_or(too_long)
    }

    /// Appends the reply to `out` if it is short. Otherwise returns a view that streams the reply in chunks.
    fn answer(self, command_limits: CommandLimits, out: &mut Vec<u8>) -> Result<Answer, CommandError> {
        // A chunk always contains whole elements, so streaming cannot split up the copying of a very long
        // element. Such a collection is written at once if the reply limit allows it, and its read counts as a
        // heavy command.
        let are_long = || self.collection.long_element() > 0;
        if self.write_within(SHORT, out).is_some() || (are_long() && self.write(command_limits, out).is_ok())
        {
            return Ok(Answer::Appended);
        }
        let Some(shared) = self.collection.to_owned() else {
            return self.write(command_limits, out).map(|()| Answer::Appended);
        };
        let mut head = Vec::new();
        self.write_head(&mut head);
        let Self { form, ranks, is_reversed, .. } = self;
        Ok(Answer::Pieces(Box::new(Rest { head, shared, form, ranks, is_reversed })))
    }

    /// Appends the whole reply to `out`. Returns `None` and appends nothing if the reply would be longer than
    /// about `most` bytes.
    fn write_within(&self, most: usize, out: &mut Vec<u8>) -> Option<()> {
        if self.ranks.len() > most / FRAME {
            return None;
        }
        let (start, form) = (out.len(), self.form);
        self.write_head(out);
        for element in self.collection.walk(self.ranks.clone(), self.is_reversed) {
            if out.len() + form.bytes(element) > start + most {
                out.truncate(start);
                return None;
            }
            form.write(element, out);
        }
        Some(())
    }

    fn write_head(&self, out: &mut Vec<u8>) {
        self.form.write_head(self.ranks.len().min(self.collection.len()), out);
    }
}

/// The part of a long listing that has not been streamed to the client yet.
struct Rest {
    head: Vec<u8>,
    shared: Shared,
    form: Form,
    ranks: Range<usize>,
    is_reversed: bool,
}

impl Rest {
    /// Appends the elements at `ranks` until `out` is at least `end` bytes long. Returns the number of elements
    /// written.
    fn write(&self, ranks: Range<usize>, end: usize, out: &mut Vec<u8>) -> usize {
        let mut count = 0;
        for element in self.shared.collection().walk(ranks, self.is_reversed) {
            self.form.write(element, out);
            count += 1;
            if out.len() >= end {
                break;
            }
        }
        count
    }

    /// Removes the next `count` positions from the remaining range and returns them. A reversed listing takes
    /// them from the back.
    fn take(&mut self, count: usize) -> Range<usize> {
        let (Range { start, end }, count) = (self.ranks.clone(), count.min(self.ranks.len()));
        let taken;
        (taken, self.ranks) = match self.is_reversed {
            false => (start..start + count, start + count..end),
            true => (end - count..end, start..end - count),
        };
        taken
    }
}

impl View for Rest {
    fn retained_bytes(&self) -> u64 {
        self.shared.share() as u64
    }

    fn read(&mut self, target: usize, out: &mut Vec<u8>) -> bool {
        if self.ranks.is_empty() {
            return false;
        }
        let (end, collection) = (out.len().saturating_add(target), self.shared.collection());
        out.reserve(target.min(MAX_REPLY) + 1024);
        out.append(&mut self.head);
        if collection.len() == collection.slots() {
            let count = self.write(self.ranks.clone(), end, out);
            self.take(count);
            return true;
        }
        // The hash contains expired fields. `walk` skips them without reporting how many it skipped, so advance
        // one position at a time to know where the next chunk must start.
        for _ in 0..SPARSE_RANKS.min(self.ranks.len()) {
            let rank = self.take(1);
            self.write(rank, end, out);
            if out.len() >= end {
                break;
            }
        }
        true
    }
}
