//! Holds a read until its reply differs from the one that the client has.
//!
//! A watch follows a query and not the log. So it reveals only what that query may, resumes at any node, and costs a
//! client that lags nothing. The door reads again whenever the node has applied an entry, but pauses between two reads.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;

use super::Door;
use super::calls::{Purpose, answer_of};
use super::connection::{Connection, Stage};
use crate::clerk::{Call, CallError};
use crate::node::LinkId;
use crate::raft::LogIndex;
use crate::remote::wire::{self, Answer, Notice};
use crate::replica::{Outcome, Refused};
use crate::time::Micros;

/// The time between two looks at the waiting watches, and so the least time between two reads of a watch.
const INTERVAL: Micros = 20_000;

/// The longest time for which a watch waits.
const MAX_WAIT: Micros = 60_000_000;

pub(super) struct Watch {
    id: u64,
    query: Bytes,
    /// The hash of the client's reply.
    seen: u128,
    /// The time at which the client is told that nothing has changed.
    until: Micros,
    /// The node's applied index before the last read.
    applied: LogIndex,
    /// The beginning of the read in progress, or else the earliest time for the next.
    read_at: Micros,
}

impl Watch {
    pub(super) fn new(id: u64, query: Bytes, seen: u128, now: Micros, wait: Micros) -> Self {
        Self { id, query, seen, until: now.saturating_add(wait.min(MAX_WAIT)), applied: 0, read_at: now }
    }

    pub(super) const fn bytes(&self) -> usize {
        self.query.len() + 128
    }
}

#[derive(Default)]
pub(super) struct Watches {
    waiting: Vec<(LinkId, Watch)>,
    look_at: Micros,
}

impl Watches {
    pub(super) fn wake_at(&self) -> Option<Micros> {
        (!self.waiting.is_empty()).then_some(self.look_at)
    }
}

impl Door {
    pub(super) fn begin_watch(
        &mut self,
        connection: &mut Connection,
        watch: Watch,
        user: Result<&str, &CallError>,
    ) {
        if !self.has_room_to_watch(connection) {
            let busy = Answer::Outcome(Outcome::Refused(Refused::Busy));
            return self.send(connection, Notice::Answer(watch.id, busy));
        }
        self.totals.watches += watch.bytes();
        connection.share.watches += watch.bytes();
        self.read_for(connection, watch, user);
    }

    /// Begins a read of `watch`, if its `user` may still make it.
    pub(super) fn read_for(
        &mut self,
        connection: &mut Connection,
        watch: Watch,
        user: Result<&str, &CallError>,
    ) {
        if let Err(error) = user.map_err(Clone::clone).and_then(|user| self.judge.query(user, &watch.query)) {
            self.end_watch(connection, &watch);
            return self.send(connection, Notice::Answer(watch.id, answer_of(Err(error), &self.standing)));
        }
        let watch = Watch { applied: self.standing.applied, read_at: self.now, ..watch };
        self.call(connection, watch.id, Call::Read(watch.query.clone()), Purpose::Watch(Box::new(watch)));
    }

    /// Lets `watch` wait if the `result` of its read is no news. Otherwise ends it, and returns `false`.
    pub(super) fn keep_waiting(
        &mut self,
        connection: &mut Connection,
        mut watch: Watch,
        result: &Result<Outcome, CallError>,
    ) -> bool {
        if !matches!(result, Ok(Outcome::Reply(reply)) if wire::hash(reply) == watch.seen) {
            self.end_watch(connection, &watch);
            return false;
        }
        // A pause as long as the read leaves the node half of its time, however many watches have slow queries.
        watch.read_at = self.now.saturating_add(self.now - watch.read_at);
        planted!("watch-misses-a-change-during-its-read" => watch.applied = self.standing.applied);
        self.watches.waiting.push((connection.link, watch));
        true
    }

    const fn end_watch(&mut self, connection: &mut Connection, watch: &Watch) {
        self.totals.watches -= watch.bytes();
        connection.share.watches -= watch.bytes();
    }

    /// Queues the watches that must read again, and ends those whose time is over.
    pub(super) fn tend_watches(&mut self) {
        let (now, applied) = (self.now, self.standing.applied);
        if self.watches.wake_at().is_none_or(|at| now < at) {
            return;
        }
        self.watches.look_at = now.saturating_add(INTERVAL);
        let (mut waiting, mut connections) =
            (mem::take(&mut self.watches.waiting), mem::take(&mut self.connections));
        let is_due =
            |(_, it): &mut (LinkId, Watch)| it.until <= now || (it.applied != applied && it.read_at <= now);
        for (link, watch) in waiting.extract_if(.., is_due) {
            let Some(connection) =
                connections.get_mut(&link).filter(|it| matches!(it.stage, Stage::Open { .. }))
            else {
                self.totals.watches -= watch.bytes();
                continue;
            };
            if !mem::replace(&mut connection.is_stirred, true) {
                self.stirred.push(link);
            }
            if now < watch.until {
                connection.due.push_back(watch);
            } else {
                self.end_watch(connection, &watch);
                self.send(
                    connection,
                    Notice::Answer(watch.id, Answer::Outcome(Outcome::Reply(Bytes::new()))),
                );
            }
        }
        (self.watches.waiting, self.connections) = (waiting, connections);
    }
}
