//! The clerk's session, and the numbers of its writes.

use alloc::collections::VecDeque;

use bytes::Bytes;

use crate::replica::{Request, SessionId};

/// The most writes under way: the default of `node::Config::session_window`. A cluster with a smaller window
/// refuses the writes beyond it, and the clerk sends them again later.
const WINDOW: usize = 256;

/// A window that has shrunk grows by one write for every so many that succeed.
const GROWTH: usize = 8;

/// The number of a write, and the session in which it counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Number {
    session: SessionId,
    seq: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Closed,
    Opening,
    Open(SessionId),
}

#[derive(Debug)]
pub(super) struct Session {
    nonce: u128,
    /// Counts the sessions that have expired, so that the next one has another nonce.
    generation: u64,
    stage: Stage,
    /// The lowest number whose reply is awaited. Each request acknowledges all numbers below it, and the
    /// cluster then drops their replies.
    floor: u64,
    /// For each number from `floor` on: whether its reply is awaited.
    awaited: VecDeque<bool>,
    /// The most writes under way, times [`GROWTH`].
    window: usize,
}

impl Session {
    pub(super) const fn new(nonce: u128) -> Self {
        Self {
            nonce,
            generation: 0,
            stage: Stage::Closed,
            floor: 1,
            awaited: VecDeque::new(),
            window: WINDOW * GROWTH,
        }
    }

    /// The request that opens the session, unless it is open or that request is under way.
    pub(super) fn open(&mut self) -> Option<Request> {
        (self.stage == Stage::Closed).then(|| {
            self.stage = Stage::Opening;
            let nonce = [&self.nonce.to_le_bytes()[..], &self.generation.to_le_bytes()].concat();
            Request::OpenSession { nonce: nonce.into() }
        })
    }

    /// That request has ended, with a session or without.
    pub(super) fn opened(&mut self, id: Option<SessionId>) {
        self.stage = id.map_or(Stage::Closed, Stage::Open);
    }

    /// The request that closes the session, if it is open and no reply is awaited.
    pub(super) fn close(&mut self) -> Option<Request> {
        let Stage::Open(session) = self.stage else { return None };
        self.awaited.is_empty().then(|| {
            self.stage = Stage::Closed;
            Request::CloseSession { session }
        })
    }

    /// The cluster has said that the session of `number` has expired.
    pub(super) fn expired(&mut self, number: Number) {
        if self.has(number) {
            *self = Self { generation: self.generation + 1, ..Self::new(self.nonce) };
        }
    }

    /// Whether `number` belongs to the current session.
    pub(super) fn has(&self, number: Number) -> bool {
        self.stage == Stage::Open(number.session)
    }

    /// How many numbers below `number`, which must be of this session, are not acknowledged.
    pub(super) const fn unacknowledged_below(&self, number: Number) -> usize {
        (number.seq - self.floor) as usize
    }

    /// The replies to `writes` writes have filled the session. Each further write under way would be refused, and
    /// each refusal takes an entry of the log.
    pub(super) fn shrink_window(&mut self, writes: usize) {
        self.window = self.window.min(writes.max(1) * GROWTH);
    }

    /// A write has succeeded. Replies may have become shorter, so the window grows back.
    pub(super) fn grow_window(&mut self) {
        self.window = (self.window + 1).min(WINDOW * GROWTH);
    }

    /// The number for another write, if the session is open and its window is not full.
    pub(super) fn next_number(&mut self) -> Option<Number> {
        let Stage::Open(session) = self.stage else { return None };
        (self.awaited.len() < self.window / GROWTH).then(|| {
            self.awaited.push_back(true);
            Number { session, seq: self.floor + self.awaited.len() as u64 - 1 }
        })
    }

    pub(super) fn request(&self, Number { session, seq }: Number, command: Bytes) -> Request {
        Request::Once { session, seq, ack: self.floor, command }
    }

    /// The reply to `number` is no longer awaited. The number is never used again.
    pub(super) fn release(&mut self, number: Number) {
        if !self.has(number) {
            return;
        }
        self.awaited[(number.seq - self.floor) as usize] = false;
        while self.awaited.front() == Some(&false) {
            self.awaited.pop_front();
            self.floor += 1;
        }
    }
}
