//! Long replies of GET, GETRANGE and MGET. They share the strings, and are read in pieces.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::ops::Range;

use crate::kv::encoding::{Done, OperationSpec, Read, Refused, Run, read, whole};
use crate::kv::reply;
use crate::kv::store::{Db, SharedString};
use crate::replica::{Answer, View};

/// A read that checks the length of its reply before it copies a long string.
pub(crate) trait ReturnsStrings: Read {
    /// The same reply as a view. It counts no hit or miss.
    fn view(db: Db<'_>, arguments: Self::Arguments<'_>) -> Strings;
}

impl OperationSpec {
    pub(crate) const fn returning_strings<T: ReturnsStrings>() -> Self {
        Self { in_chunks: Some(in_chunks::<T>), ..Self::reading::<T>(Run::Read(at_once::<T>)) }
    }
}

/// With a long reply it refuses to be part of a pipeline, as a listing does.
fn at_once<T: Read>(db: Db<'_>, packed: &[u8], is_joined: bool, out: &mut Vec<u8>) -> Done {
    read::<T>(db.briefly(is_joined), packed, is_joined, out)
}

pub(crate) fn in_chunks<T: ReturnsStrings>(
    db: Db<'_>,
    packed: &[u8],
    out: &mut Vec<u8>,
) -> Result<Answer, Refused> {
    match read::<T>(db.briefly(true), packed, false, out) {
        Err(Refused::Limit(_)) if !db.command_limits().is_old => {
            Ok(Answer::Pieces(Box::new(T::view(db, whole::<T>(packed)?))))
        }
        done => done.map(|()| Answer::Appended),
    }
}

/// What was not read yet of a reply.
#[derive(Default)]
pub(crate) struct Strings {
    pub(super) head: Vec<u8>,
    /// Parts of strings, and nulls.
    rest: VecDeque<Option<(SharedString, Range<usize>)>>,
    /// Whether the length of the first one was written.
    has_begun: bool,
}

impl Strings {
    /// Adds the part of the string at `key` that `range` selects by its length.
    pub(super) fn and(mut self, db: Db<'_>, key: &[u8], range: impl Fn(usize) -> Range<usize>) -> Self {
        let string = db.peek(key).and_then(SharedString::of);
        let len = string.as_ref().map_or(0, |it| it.text().len());
        self.rest.push_back(string.map(|it| (it, range(len))));
        self
    }
}

impl View for Strings {
    fn retained_bytes(&self) -> u64 {
        self.rest.iter().flatten().map(|(string, _)| string.share() as u64).sum()
    }

    fn read(&mut self, target: usize, out: &mut Vec<u8>) -> bool {
        let (is_more, end) = (!self.rest.is_empty(), out.len().saturating_add(target.max(1)));
        out.reserve(target.min(1 << 20) + 64);
        out.append(&mut self.head);
        while let Some(first) = self.rest.front_mut().filter(|_| out.len() < end) {
            if let Some((string, range)) = first {
                if !core::mem::replace(&mut self.has_begun, true) {
                    reply::bulk_head(out, range.len());
                }
                let stop = range.start + range.len().min(end.saturating_sub(out.len()));
                string.text().chunks(range.start..stop).for_each(|chunk| out.extend_from_slice(chunk));
                range.start = stop;
                if stop < range.end {
                    break;
                }
                out.extend_from_slice(b"\r\n");
            } else {
                reply::null(out);
            }
            self.rest.pop_front();
            self.has_begun = false;
        }
        is_more
    }
}
