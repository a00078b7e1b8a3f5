//! Replies that are a run of one collection, such as those of LRANGE and HGETALL.

use alloc::vec::Vec;
use core::ops::Range;

use crate::command::CommandError;
use crate::kv::encoding::{Operation, Read, Replied, Row};
use crate::kv::reply::{self, Protocol};
use crate::kv::store::{Collection, Db};

/// A read whose reply is a [`Listing`].
pub(crate) trait Lists: Operation {
    fn list<'d>(db: Db<'d>, arguments: Self::Arguments<'_>) -> Result<Listing<'d>, CommandError>;
}

impl<T: Lists> Read for T {
    fn run(db: Db<'_>, arguments: Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        T::list(db, arguments)?.write(out);
        Ok(())
    }
}

impl Row {
    /// The row of a read whose reply is a listing.
    pub(crate) const fn listing<T: Lists>() -> Self {
        Self::read::<T>()
    }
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
}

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

    /// Appends the whole reply.
    pub(crate) fn write(self, out: &mut Vec<u8>) {
        let len = self.ranks.len().min(self.collection.len());
        match self.form {
            Form::Names | Form::Values => reply::array(out, len),
            Form::Set => reply::set(out, len),
            Form::Map => reply::map(out, len),
            Form::Scored(protocol) => reply::pairs(out, protocol, len),
        }
        for element in self.collection.walk(self.ranks, self.is_reversed) {
            match self.form {
                Form::Names | Form::Set => reply::bulk(out, element.name),
                Form::Values => reply::bulk(out, element.value),
                Form::Map => {
                    reply::bulk(out, element.name);
                    reply::bulk(out, element.value);
                }
                Form::Scored(protocol) => {
                    reply::pair(out, protocol);
                    reply::bulk(out, element.name);
                    reply::double(out, element.score);
                }
            }
        }
    }
}
