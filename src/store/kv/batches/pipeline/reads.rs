//! Answers the reads within a pipeline of writes. Each read sees the writes before it, and none of the writes
//! after it.
//!
//! Committing the entry proves that the leader is still the leader, so these reads need no heartbeat round of
//! their own. Only the node whose client waits for the reply runs them. The reads must therefore have no
//! influence on the writes, not even through the length of their replies.
//!
//! A read with a long reply cannot be retried later, because the later writes will have run by then. Such a
//! read is postponed instead, and so are all reads after it. Each keeps a copy-on-write fork of the store, and
//! is answered from that fork once the client has received the earlier replies.
//!
//! The following commands cannot share a round of replication. They wait for the earlier commands of their
//! connection, and then take a round of their own:
//!
//! * an expensive read behind a write, such as `SCAN`, `KEYS`, `SINTER` or `EVAL_RO`;
//! * a read behind a write on a `READONLY` connection;
//! * `WATCH`, and a command that blocks;
//! * a write behind reads that are already in progress;
//! * a read behind several reads that were started together.
//!
//! The client's own node has to build the replies to a pipeline of reads and writes that lists a large
//! collection, reads more than 1 MiB, or pops more than 16 MiB. While that node's disk hangs or is full, such
//! a pipeline times out: its writes get `UNDETERMINED`, and its reads `TRYAGAIN`.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;

use bytes::Bytes;

use super::{ENOUGH, is_joinable_listing};
use crate::internal::Answer;
use crate::kv::limits::MAX_REPLY;
use crate::kv::store::KvStore;
use crate::kv::{reply, table};
use crate::redis::resp::reply_length;
use crate::replica::{Context, StateMachine, View};

const TOO_LONG: &[u8] = b"ERR the replies before this one are too long together: send the read again";

/// Says whether a client of this node waits for the reply to a log entry, and in which form it accepts the
/// reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::kv) enum Asker {
    Nobody,
    /// The caller needs the whole reply at once, and cannot take it in chunks.
    Whole,
    InChunks,
}

/// The state of the reads in a pipeline of writes, while the pipeline runs.
pub(super) struct Reads {
    asker: Asker,
    /// The offset in the output buffer at which the pipeline's reply begins.
    start: usize,
    /// The total size of the replies to reads so far, in bytes.
    bytes: usize,
    postponed: VecDeque<Run>,
}

/// Consecutive postponed reads. No write lies between them, so they share one fork of the store.
struct Run {
    /// The offset in the already written replies at which the replies to these reads belong.
    offset: usize,
    /// The index in the pipeline of the first command after these reads.
    end: usize,
    fork: KvStore,
    queries: VecDeque<Bytes>,
}

impl Reads {
    #[inline]
    pub(super) fn new(asker: Asker, start: usize) -> Self {
        Self { asker, start, bytes: 0, postponed: VecDeque::new() }
    }

    /// Returns the total size of the replies to writes so far, in bytes. Unlike the size of the replies to
    /// reads, it is the same on all nodes.
    #[inline]
    pub(super) fn bytes_of_writes(&self, out: &[u8]) -> usize {
        out.len() - self.start - self.bytes
    }

    /// Answers the read `query`, or postpones it if the replies are getting too long. `number` is the index of
    /// the read in the pipeline.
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

    /// Completes the reply of the pipeline. Returns a view that streams the reply in chunks if reads were
    /// postponed or the reply is very long.
    #[inline]
    pub(super) fn finish(self, at: Context, out: &mut Vec<u8>) -> Answer {
        // A follower cannot relay a reply of more than `MAX_REPLY` bytes at once, so a longer reply is streamed
        // in chunks.
        let is_long = self.asker == Asker::InChunks && out.len() - self.start > MAX_REPLY;
        if self.postponed.is_empty() && !is_long {
            return Answer::Appended;
        }
        let written = out.split_off(self.start);
        Answer::Pieces(Box::new(Replies { at, written, taken: 0, postponed: self.postponed, listing: None }))
    }
}

/// A view that streams the replies of a pipeline in order. It interleaves the replies that are already written
/// with those of postponed reads, which it computes on demand.
struct Replies {
    at: Context,
    written: Vec<u8>,
    /// The number of bytes of `written` that have been streamed so far.
    taken: usize,
    postponed: VecDeque<Run>,
    /// The remaining chunks of the postponed read that is being answered, if its reply is long.
    listing: Option<Box<dyn View>>,
}

impl View for Replies {
    /// Counts only the first fork, because the forks of one log entry share nearly all their data.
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
            // Keep finished forks until the whole view is dropped. A fork may be the last owner of much data,
            // and dropping it here could be slow.
            let run = self.postponed.iter_mut().find(|run| !run.queries.is_empty());
            let end = run.as_ref().map_or(self.written.len(), |run| run.offset);
            if let Some(rest @ [_, ..]) = self.written.get(self.taken..end) {
                // Copy one whole reply at a time, so that a chunk always ends between two replies.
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
