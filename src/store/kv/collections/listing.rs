//! Replies that are a run of one collection, such as those of LRANGE and HGETALL.
//!
//! A short one is written at once. A long one becomes a [`View`], which shares the collection's leaves and
//! is read in pieces. Where a reply is part of another one or is stored, it has to be written at once, and
//! a ceiling limits it.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::ops::Range;

use super::write_entry;
use crate::command::CommandError;
use crate::kv::encoding::{Done, Operation, OperationSpec, Refused, Replied, Run, admitted, fail, whole};
use crate::kv::limits::{CommandLimits, MAX_REPLY};
use crate::kv::reply::{self, Protocol};
use crate::kv::store::{Collection, Db, Element, Shared, StreamEntry};
use crate::replica::{Answer, View};

/// A reply of up to this many bytes is short. A client may have a thousand pending, and the driver closes
/// one for which 64 MiB wait.
const SHORT: usize = 48 << 10;

/// The bytes around the shortest string of a reply.
const FRAME: usize = "$0\r\n\r\n".len();

/// The most ranks in a piece of a hash with expired fields. These take time and give no bytes.
const SPARSE_RANKS: usize = 1024;

/// The error before level 2.
const TOO_LONG: &str = "ERR reply exceeds maximum allowed size, which is 16 MiB in a transaction, a script or ONCE: \
     send the command by itself, or read a part";

/// A read whose reply is a [`Listing`].
pub(crate) trait Lists: Operation {
    fn list<'d>(db: Db<'d>, arguments: Self::Arguments<'_>) -> Result<Listing<'d>, CommandError>;
}

impl OperationSpec {
    /// The row of a read whose reply is a listing.
    pub(crate) const fn listing<T: Lists>() -> Self {
        // A step writes only a short one.
        Self {
            in_chunks: Some(in_chunks::<T>),
            work: |db, packed| T::work(db, packed).min(1_000_000),
            ..Self::reading::<T>(Run::Read(at_once::<T>))
        }
    }
}

/// A long listing refuses to be part of a pipeline, as a command that may not be joined does.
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

/// What a reply shows of each element.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    /// An array of the names.
    Names,
    /// A set of the names.
    Set,
    /// An array of the values.
    Values,
    /// A map of names to values.
    Map,
    /// Pairs of name and score.
    Scored(Protocol),
    /// Pairs of name and value.
    Fields(Protocol),
    /// An array of the entries of a stream.
    Entries,
}

impl Form {
    /// The bytes of the strings that it shows of an element.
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

    /// Appends a whole reply.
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

/// Some ranks of a collection, and how to show them.
pub(crate) struct Listing<'a> {
    collection: Collection<'a>,
    form: Form,
    ranks: Range<usize>,
    is_reversed: bool,
}

impl<'a> Listing<'a> {
    /// Of all elements, in order.
    pub(crate) fn new(collection: Collection<'a>, form: Form) -> Self {
        Self { collection, form, ranks: 0..collection.slots(), is_reversed: false }
    }

    /// Only of these ranks, which count from the front. Not for hashes, whose ranks include expired fields.
    pub(crate) fn ranks(self, ranks: Range<usize>) -> Self {
        Self { ranks: ranks.start..ranks.end.min(self.ranks.end), ..self }
    }

    pub(crate) fn reversed(self, is_reversed: bool) -> Self {
        Self { is_reversed, ..self }
    }

    /// Appends the whole reply, or nothing if it is too long.
    pub(crate) fn write(&self, command_limits: CommandLimits, out: &mut Vec<u8>) -> Replied {
        let (most, too_long) =
            (command_limits.reply(), CommandError::Limit(command_limits.too_long(TOO_LONG)));
        // Adding up lengths is much quicker than writing in vain.
        let least = self.ranks.len().saturating_mul(FRAME);
        let add = |sum: usize, element| Some(sum + self.form.bytes(element)).filter(|sum| *sum <= most);
        if least > most || self.collection.walk(self.ranks.clone(), false).try_fold(least, add).is_none() {
            return Err(too_long);
        }
        self.write_within(most, out).ok_or(too_long)
    }

    /// Appends the reply if it is short. Otherwise returns a view of it.
    fn answer(self, command_limits: CommandLimits, out: &mut Vec<u8>) -> Result<Answer, CommandError> {
        // A piece has whole elements, and a step could not copy such long ones. Their read is a heavy one.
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

    /// Appends the whole reply, or nothing if it is longer than about `most` bytes.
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

/// What was not read yet of a long listing.
struct Rest {
    head: Vec<u8>,
    shared: Shared,
    form: Form,
    ranks: Range<usize>,
    is_reversed: bool,
}

impl Rest {
    /// Appends the elements of `ranks` until `out` has `end` bytes. Returns their number.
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

    /// Removes and returns the next `count` ranks.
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
        // A walk skips expired fields, and does not say how many.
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
