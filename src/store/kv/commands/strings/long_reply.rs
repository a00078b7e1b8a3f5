//! Streams long replies of GET, GETRANGE and MGET.
//!
//! Copying a very long string into a reply at once would block other commands. Such a reply instead shares the
//! strings with the store, and is sent to the client in chunks.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::ops::Range;

use crate::internal::Answer;
use crate::kv::encoding::{Done, OperationSpec, Read, Refused, Run, read, whole};
use crate::kv::reply;
use crate::kv::store::{Db, SharedString};
use crate::replica::View;

/// A read that returns strings, and whose reply can be streamed if it is long. Its `run` method must check the
/// reply limit before it copies a long string.
pub(crate) trait ReturnsStrings: Read {
    /// Returns the reply as a view that can be streamed in chunks. Must not count a keyspace hit or miss,
    /// because `run` was tried first.
    fn view(db: Db<'_>, arguments: Self::Arguments<'_>) -> Strings;
}

impl OperationSpec {
    pub(crate) const fn returning_strings<T: ReturnsStrings>() -> Self {
        Self { in_chunks: Some(in_chunks::<T>), run: Run::Read(at_once::<T>), ..Self::read::<T>() }
    }
}

/// Runs the read and appends its whole reply. Inside a pipeline (`is_joined`), a reply longer than 1 MiB is
/// refused from feature level 2 on, just as a long listing is.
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

/// The part of a streamed reply that has not been sent yet.
#[derive(Default)]
pub(crate) struct Strings {
    pub(super) head: Vec<u8>,
    /// The remaining items of the reply: a byte range of a shared string, or `None` for a null.
    rest: VecDeque<Option<(SharedString, Range<usize>)>>,
    /// Whether the `$<length>` header of the first item in `rest` has already been written.
    has_begun: bool,
    /// Strings that have been sent, but are slow to drop. The driver drops the whole view on another thread.
    sent: Vec<SharedString>,
}

impl Strings {
    /// Adds part of the string at `key` to the reply, or a null if there is no such string. `range` maps the
    /// string's length to the bytes to send.
    pub(super) fn and(mut self, db: Db<'_>, key: &[u8], range: impl Fn(usize) -> Range<usize>) -> Self {
        let string = SharedString::of(db, key);
        let len = string.as_ref().map_or(0, |it| it.text().len());
        self.rest.push_back(string.map(|it| (it, range(len))));
        self
    }
}

impl View for Strings {
    fn retained_bytes(&self) -> u64 {
        let unsent = self.rest.iter().flatten().map(|(string, _)| string);
        unsent.chain(&self.sent).map(|string| string.share() as u64).sum()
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
            let sent = self.rest.pop_front().flatten().map(|(string, _)| string);
            self.sent.extend(sent.filter(SharedString::is_slow_to_drop));
            self.has_begun = false;
        }
        is_more
    }
}
