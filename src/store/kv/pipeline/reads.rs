//! The reads within a pipeline of writes. Each sees the writes before it, and none behind it.
//!
//! The commit of the entry proves the leadership, so these reads need no round of their own. Only a node whose client
//! waits runs them. They must therefore have no influence on the writes, not even by the length of their replies.
//!
//! A long reply cannot be put off by asking again, because later writes have run by then. Such a read and all later
//! ones keep a fork of the store, and are answered from it when the client has taken the replies before them.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;

use bytes::Bytes;

use super::{ENOUGH, is_joinable_listing};
use crate::codec::resp::reply_length;
use crate::kv::limits::MAX_REPLY;
use crate::kv::store::KvStore;
use crate::kv::{reply, table};
use crate::replica::{Answer, Context, StateMachine, View};

const TOO_LONG: &[u8] = b"ERR the replies before this one are too long together: send the read again";

/// Who takes the reply to an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::kv) enum Asker {
    Nobody,
    /// Somebody who needs all of it at once.
    Whole,
    InChunks,
}

/// The reads of a pipeline that is running.
pub(super) struct Reads {
    asker: Asker,
    /// Where the pipeline's reply begins.
    start: usize,
    /// The bytes of replies to reads.
    bytes: usize,
    postponed: VecDeque<Run>,
}

/// Postponed reads with no write between them.
struct Run {
    /// The place of their replies among the bytes of the others.
    offset: usize,
    /// The number of the command behind them.
    end: usize,
    fork: KvStore,
    queries: VecDeque<Bytes>,
}

impl Reads {
    #[inline]
    pub(super) fn new(asker: Asker, start: usize) -> Self {
        Self { asker, start, bytes: 0, postponed: VecDeque::new() }
    }

    /// The length of the replies to writes so far, which is the same on all nodes.
    #[inline]
    pub(super) fn bytes_of_writes(&self, out: &[u8]) -> usize {
        out.len() - self.start - self.bytes
    }

    /// Answers the command `number` of the pipeline, or postpones it.
    #[inline]
    pub(super) fn answer(
        &mut self,
        store: &KvStore,
        at: Context,
        query: &[u8],
        number: usize,
        out: &mut Vec<u8>,
    ) {
        let before = out.len();
        match self.asker {
            Asker::Nobody => {}
            Asker::Whole if self.bytes > MAX_REPLY => reply::error(out, TOO_LONG),
            Asker::InChunks
                if (self.bytes >= ENOUGH || !self.postponed.is_empty()) && super::may_join(query) =>
            {
                self.postpone(store, query, number, before);
            }
            Asker::Whole | Asker::InChunks => match table::read(store, at, query, true, out) {
                Ok(()) => {}
                Err(refused) if !is_joinable_listing(store, query) => refused.reply(out),
                Err(_) if self.asker == Asker::Whole => store.query(at, query, out),
                Err(_) => self.postpone(store, query, number, before),
            },
        }
        self.bytes += out.len() - before;
    }

    #[cold]
    fn postpone(&mut self, store: &KvStore, query: &[u8], number: usize, place: usize) {
        let query = Bytes::copy_from_slice(query);
        match self.postponed.back_mut().filter(|run| run.end == number) {
            Some(run) => {
                run.queries.push_back(query);
                run.end += 1;
            }
            None => self.postponed.push_back(Run {
                offset: place - self.start,
                end: number + 1,
                fork: store.fork(),
                queries: [query].into(),
            }),
        }
    }

    /// The reply of the pipeline.
    #[inline]
    pub(super) fn finish(self, at: Context, out: &mut Vec<u8>) -> Answer {
        // A follower could not relay more.
        let is_long = self.asker == Asker::InChunks && out.len() - self.start > MAX_REPLY;
        if self.postponed.is_empty() && !is_long {
            return Answer::Appended;
        }
        let written = out.split_off(self.start);
        Answer::Pieces(Box::new(Replies { at, written, taken: 0, postponed: self.postponed, listing: None }))
    }
}

/// The replies of a pipeline, of which some are not written yet.
struct Replies {
    at: Context,
    written: Vec<u8>,
    /// How many bytes of `written` were read.
    taken: usize,
    postponed: VecDeque<Run>,
    /// The rest of the last query's reply.
    listing: Option<Box<dyn View>>,
}

impl View for Replies {
    /// The forks of one entry differ little.
    fn retained_bytes(&self) -> u64 {
        self.written.len() as u64 + self.postponed.front().map_or(0, |run| run.fork.bytes())
    }

    #[deny(clippy::wildcard_enum_match_arm)]
    fn read(&mut self, target: usize, out: &mut Vec<u8>) -> bool {
        let start = out.len();
        while out.len() - start < target.max(1) {
            if let Some(listing) = &mut self.listing {
                if !listing.read(target, out) {
                    self.listing = None;
                }
                return true;
            }
            // A fork may be the last owner of much data, so all are dropped with the view.
            let run = self.postponed.iter_mut().find(|run| !run.queries.is_empty());
            let end = run.as_ref().map_or(self.written.len(), |run| run.offset);
            if let Some(rest @ [_, ..]) = self.written.get(self.taken..end) {
                // A piece ends between two replies.
                let len = reply_length(rest).ok().flatten().unwrap_or(rest.len());
                out.extend_from_slice(&rest[..len]);
                self.taken += len;
                continue;
            }
            let Some((query, run)) = run.and_then(|run| Some((run.queries.pop_front()?, run))) else {
                return out.len() > start;
            };
            let before = out.len();
            let answer = run.fork.query_in_pieces(self.at, &query, out);
            out.truncate(if matches!(answer, Answer::Appended) { out.len() } else { before });
            match answer {
                Answer::Appended => {}
                Answer::Shared(reply) => out.extend_from_slice(&reply),
                Answer::Pieces(listing) => self.listing = Some(listing),
                _ => unreachable!("the store gives no other answer"),
            }
        }
        true
    }
}
