//! Runs queries beside the batches, if the database has [readers](crate::typed::Database::reader).
//!
//! A batch opens readers after its commit if queries are waiting. A reader may be frozen at that commit, so it gets
//! queries only until the replica applies another entry. A reader may also show later commits. That is linearizable,
//! because their entries are committed, so every later read waits for them too.
//!
//! The readers of a [shared database](super::SharedDatabase) are *live*: they always show the last commit. The replica
//! opens them at its start and keeps them, so a query does not wait for a batch unless it needs that batch's entries.
//!
//! Each of a few *lanes* runs one job at a time. If more queries wait than lanes are free, a job takes several. If
//! such a job turns out to be slow, the other lanes run its queries again, one by one. The first answer counts.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;

use super::batch::REPLY_BYTES;
use super::{RawReader, StateError};
use crate::raft::LogIndex;
use crate::replica::supervised::{panic_in, write_panic};
use crate::replica::{
    Action, Actions, Answer, Context, Garbage, Outcome, Replica, StateMachine, Supervisor, Tag,
};
use crate::time::Micros;

/// The number of query jobs that can run at the same time.
pub(crate) const QUERY_LANES: usize = 4;

/// The maximum number of queries in one job.
const JOB_LEN: usize = 64;

/// A job that runs queries on a reader.
pub(crate) struct Queries {
    pub(crate) lane: usize,
    since: Micros,
    /// `None` after a panic, which may have left the reader in any condition.
    reader: Option<RawReader>,
    context: Context,
    supervisor: Option<Supervisor>,
    queries: Vec<(Tag, Bytes)>,
    /// The replies to the first queries. The other queries wait for another job.
    replies: Vec<Bytes>,
    pub(crate) error: Option<StateError>,
}

impl Queries {
    /// Runs the queries. This blocks for as long as the database does.
    pub(crate) fn run(&mut self) {
        let mut total = 0;
        for (_, query) in &self.queries {
            let may_go_on = total < REPLY_BYTES && self.error.is_none();
            let Some(reader) = self.reader.as_mut().filter(|_| may_go_on) else { return };
            let mut reply = Vec::new();
            let mut run = |out: &mut Vec<u8>| {
                self.error = reader(self.context, query, out).err();
                Answer::Appended
            };
            match self.supervisor {
                Some(supervisor) => _ = supervisor.guard(write_panic, &mut reply, run),
                None => _ = run(&mut reply),
            }
            if panic_in(&reply).is_some() {
                self.reader = None;
            }
            total += reply.len();
            self.replies.push(reply.into());
        }
    }
}

/// A replica's record of a running job. The reads stay in their queue, so their deadlines hold.
struct Running {
    since: Micros,
    /// Sorted, for a binary search.
    tags: Vec<Tag>,
}

/// A replica's readers and query jobs.
#[derive(Default)]
pub(super) struct Readers {
    /// Whether the database gave a reader when it was last asked. Otherwise the batches run the queries.
    pub(super) are_offered: bool,
    pub(super) are_live: bool,
    /// The readers that no job has, each with the applied index at which it was opened.
    idle: Vec<(LogIndex, RawReader)>,
    lanes: [Option<Running>; QUERY_LANES],
    ended: Vec<Queries>,
}

impl Readers {
    /// Takes the readers that a batch has opened at `index`.
    pub(super) fn opened(&mut self, index: LogIndex, readers: Vec<RawReader>) {
        self.are_offered = !readers.is_empty();
        self.idle.extend(readers.into_iter().map(|it| (index, it)));
    }

    /// Returns the number of free lanes without a reader. A live reader is missing only after its query has panicked.
    pub(super) fn missing(&self) -> usize {
        self.free_lanes().saturating_sub(self.idle.len())
    }

    pub(super) fn free_lanes(&self) -> usize {
        self.lanes.iter().filter(|it| it.is_none()).count()
    }

    /// Returns the number of queries in the running jobs.
    pub(super) fn running(&self) -> usize {
        self.lanes.iter().flatten().map(|it| it.tags.len()).sum()
    }

    fn jobs_with(&self, tag: Tag) -> impl Iterator<Item = &Running> {
        self.lanes.iter().flatten().filter(move |it| it.tags.binary_search(&tag).is_ok())
    }
}

impl<S: StateMachine> Replica<S> {
    /// Returns the queries that may be answered at `applied` and need a job.
    pub(super) fn waiting_queries(&self, applied: LogIndex) -> impl Iterator<Item = (Tag, Bytes)> {
        let is_held_up = |job: &Running| {
            job.tags.len() > 1
                && self.mono - job.since > self.config.raft.heartbeat_interval
                && !planted!("quick-queries-wait-for-a-slow-one")
        };
        let waits = move |tag| self.on_disk.iter().all(|it| it.readers.jobs_with(tag).all(is_held_up));
        self.pending.tagged_queries(applied).filter(move |(tag, _)| waits(*tag))
    }

    /// Returns the next job, if a query waits, a lane is free, and a reader is up to date.
    pub(crate) fn next_queries(&mut self) -> Option<Queries> {
        let (readers, applied) = (&self.on_disk.as_ref()?.readers, self.machine.applied.index);
        let is_current = |opened_at| match readers.are_live {
            true => !self.is_database_outdated(),
            false => opened_at == applied,
        };
        let reader =
            readers.idle.iter().position(|it| is_current(it.0) || planted!("outdated-reader-answers"))?;
        let (lane, free) = (readers.lanes.iter().position(Option::is_none)?, readers.free_lanes());
        let mut queries: Vec<_> = self.waiting_queries(applied).take(free * JOB_LEN).collect();
        queries.truncate(queries.len().div_ceil(free));
        if let Some(repeated) = queries.iter().position(|(tag, _)| readers.jobs_with(*tag).next().is_some()) {
            queries.truncate(repeated.max(1));
        }
        if queries.is_empty() {
            return None;
        }
        let mut tags: Vec<Tag> = queries.iter().map(|(tag, _)| *tag).collect();
        tags.sort_unstable();
        let (since, supervisor, context) =
            (self.mono, self.supervisor(), self.machine.context_of_query(self.wall));
        let readers = &mut self.on_disk.as_mut()?.readers;
        readers.lanes[lane] = Some(Running { since, tags });
        let reader = Some(readers.idle.swap_remove(reader).1);
        Some(Queries { lane, since, reader, context, supervisor, queries, replies: Vec::new(), error: None })
    }

    /// Returns for how long no lane has been free, if that counts as a stall. No query is answered meanwhile.
    pub(crate) fn query_stall(&self) -> Option<Micros> {
        let mut lanes = self.on_disk.as_ref()?.readers.lanes.iter();
        let latest = lanes.try_fold(0, |latest, lane| Some(lane.as_ref()?.since.max(latest)))?;
        Some(self.mono - latest).filter(|time| *time >= self.patience())
    }

    /// Gives up the readers that have got no job. An open reader may keep the database from reusing its space.
    pub(crate) fn take_idle_readers(&mut self) -> Option<Garbage<S>> {
        let Readers { idle, are_live, .. } = &mut self.on_disk.as_mut()?.readers;
        (!idle.is_empty() && !*are_live).then(|| Garbage::Leftovers(Box::new(mem::take(idle))))
    }

    /// Takes a job that has succeeded. The next step answers its requests.
    pub(crate) fn queries_done(&mut self, job: Queries) {
        if let Some(on_disk) = &mut self.on_disk {
            on_disk.readers.ended.push(job);
        }
    }

    /// Answers the reads of the jobs that have ended.
    pub(super) fn conclude_queries(&mut self, out: &mut Actions<S>) {
        let Some(readers) = self.on_disk.as_mut().map(|it| &mut it.readers) else { return };
        for job in readers.ended.drain(..) {
            // A slow job can outlive its replica, if the node repairs itself meanwhile.
            if readers.lanes[job.lane].take_if(|it| it.since == job.since).is_none() {
                out.push(Action::Discard(Garbage::Leftovers(Box::new(job))));
                continue;
            }
            self.read_until = self.mono;
            readers.idle.extend(job.reader.map(|it| (job.context.index, it)));
            for ((tag, _), reply) in job.queries.into_iter().zip(job.replies) {
                if self.pending.take_ready(tag) {
                    self.replies.ended(tag, Outcome::Reply(reply));
                }
            }
        }
    }
}
