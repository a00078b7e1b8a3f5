//! The watches of the node's own program. Equal queries share their reads through [`Topics`], as they do at a door.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;

use super::{Action, Caller, Embedded, Stage, refusal};
use crate::clerk::{self, Call, CallError};
use crate::raft::LogIndex;
use crate::replica::{Outcome, Refused, StateMachine};
use crate::time::{Micros, earliest};
use crate::watches::{self, News, Topics, Watch};

/// The time between two looks for watches whose time is over.
const TICK: Micros = 100_000;

/// The most watches that one step answers, so that a change with many watchers delays no heartbeat.
const PER_STEP: usize = 1 << 10;

pub(super) struct Watches<T> {
    topics: Topics,
    /// The calls since the last step, each with its query and the hash of its last reply.
    arrived: Vec<(T, Bytes, u128)>,
    /// The tags of the calls that wait, by their numbers.
    tags: BTreeMap<u64, T>,
    /// The last number of a call or a read.
    last_number: u64,
    tick_at: Micros,
}

impl<T> Watches<T> {
    pub(super) fn new() -> Self {
        Self { topics: Topics::new(), arrived: Vec::new(), tags: BTreeMap::new(), last_number: 0, tick_at: 0 }
    }

    fn is_idle(&self) -> bool {
        self.arrived.is_empty() && self.tags.is_empty() && self.topics.is_empty()
    }

    pub(super) fn wake_at(&self, now: Micros) -> Option<Micros> {
        if self.is_idle() {
            return None;
        } else if !self.arrived.is_empty() || self.topics.has_news() {
            return Some(now);
        }
        // Unlike a door, the node sees each entry that it applies, and need not poll for one.
        earliest([Some(self.tick_at), self.topics.wake_at(now).filter(|_| !self.topics.awaits_change(now))])
    }

    /// Takes the clerk's `result` of the read with this `number`.
    pub(super) fn end_read(
        &mut self,
        number: u64,
        result: &Result<Outcome, CallError>,
        (now, applied): (Micros, LogIndex),
    ) {
        self.topics.end_read(number, result, now, applied);
    }

    /// Refuses all watches, because the node stops. The results of the reads in progress are then ignored.
    pub(super) fn abort<S: StateMachine>(&mut self, out: &mut Vec<Action<S, T>>) {
        self.topics = Topics::new();
        let tags = mem::take(&mut self.tags).into_values().chain(self.arrived.drain(..).map(|it| it.0));
        out.extend(tags.map(|tag| refusal(tag, Refused::Stopping)));
    }

    /// Lets the new calls `wait` for a change.
    fn admit<S: StateMachine>(&mut self, now: Micros, wait: Micros, out: &mut Vec<Action<S, T>>) {
        for (tag, query, seen) in self.arrived.drain(..) {
            if self.topics.has_room() {
                self.last_number += 1;
                self.tags.insert(self.last_number, tag);
                self.topics.add(Watch { link: 0, id: self.last_number, seen, wait, load: 0 }, query, now);
            } else {
                out.push(refusal(tag, Refused::Busy));
            }
        }
    }

    /// Ends the calls whose reply has changed, or whose time is over.
    fn answer<S: StateMachine>(&mut self, now: Micros, out: &mut Vec<Action<S, T>>) {
        if self.tick_at <= now {
            self.tick_at = now.saturating_add(TICK);
            self.topics.tick(now);
        }
        for News { watch, result, .. } in core::iter::from_fn(|| self.topics.next_news()).take(PER_STEP) {
            let result = result.unwrap_or(Ok(Outcome::Reply(Bytes::new())));
            out.extend(self.tags.remove(&watch.id).map(|tag| Action::Done { tag, result }));
        }
    }

    /// Begins the reads that are due, while the clerk has this number of `calls`.
    fn read(
        &mut self,
        (now, applied): (Micros, LogIndex),
        calls: usize,
        out: &mut Vec<clerk::Event<Caller<T>>>,
    ) {
        let other_calls = calls.saturating_sub(self.topics.reads());
        self.topics.look(now, applied);
        while self.topics.may_read(other_calls) {
            self.last_number += 1;
            if let Some(query) = self.topics.begin_read(self.last_number, now, applied) {
                out.push(clerk::Event::Call {
                    tag: Caller::Watches(self.last_number),
                    call: Call::Read(query),
                });
            }
        }
    }
}

impl<S: StateMachine, T> Embedded<S, T> {
    /// Starts a linearizable read that waits until the reply to `query` differs from `last`. If that does not happen within
    /// half of the call timeout, the call ends with an empty reply. Equal queries share their reads, and a stop waits
    /// for no watch.
    pub fn watch_query(&mut self, tag: T, query: Bytes, last: &[u8]) {
        if self.stage != Stage::Serving {
            return self.early.push(refusal(tag, Refused::Stopping));
        }
        self.watches.arrived.push((tag, query, watches::hash(last)));
    }

    #[inline]
    pub(super) fn poll_watches(&mut self, out: &mut Vec<Action<S, T>>) {
        if self.watches.is_idle() {
            return;
        } else if self.stage != Stage::Serving {
            return self.watches.abort(out);
        }
        let (now, applied) = (self.now.mono, self.applied());
        self.watches.admit(now, self.call_timeout / 2, out);
        self.watches.answer(now, out);
        self.watches.read((now, applied), self.clerk.pending(), &mut self.calls);
    }
}
