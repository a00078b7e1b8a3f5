//! An independent reimplementation of exactly-once sessions, which the replay uses to decide which log entries
//! took effect.
//!
//! A modelled session stores which sequence numbers ran, but not their replies. The replay compares the reply
//! to a retry with the reply of the single execution.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::replica::{self, SessionId};
use crate::time::Millis;

/// The maximum number of sessions that expire at one log entry.
const EXPIRED_PER_ENTRY: usize = 64;

/// The idle time after which a session gives way in a full table.
const LONG_IDLE: Millis = 60_000;

/// The limits that the leaders of a run give to new sessions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SessionLimits {
    /// The maximum number of sessions that may be open at the same time.
    pub max_sessions: usize,
    /// The number of sequence numbers that a session may use, counted from its lowest unacknowledged number.
    pub window: u64,
    /// The maximum total size of the replies cached for one session, in bytes.
    pub reply_bytes: u64,
    /// The idle time after which a session expires, in milliseconds on the clock of `Stamp::cluster_ms`.
    pub ttl_ms: Millis,
}

impl From<&replica::Config> for SessionLimits {
    fn from(config: &replica::Config) -> Self {
        Self {
            max_sessions: config.max_sessions,
            window: config.session_window,
            reply_bytes: config.session_reply_bytes as u64,
            ttl_ms: config.session_ttl_ms,
        }
    }
}

#[derive(Debug)]
struct Session {
    nonce: Bytes,
    used: Millis,
    floor: u64,
    /// The sequence numbers that ran and are not acknowledged yet, each with the size of its cached reply in
    /// bytes.
    ran: BTreeMap<u64, u64>,
}

impl Session {
    fn raise(&mut self, floor: u64) {
        if floor > self.floor {
            self.floor = floor;
            self.ran = self.ran.split_off(&floor);
        }
    }
}

/// The open sessions at one position of the log.
#[derive(Debug)]
pub(super) struct Sessions {
    limits: SessionLimits,
    open: BTreeMap<SessionId, Session>,
    /// A lower bound on the time at which the next session expires, so that most entries can skip the scan.
    /// Opening or using a session never makes that time earlier.
    none_before: Millis,
}

impl Sessions {
    pub(super) fn new(limits: SessionLimits) -> Self {
        Self { limits, open: BTreeMap::new(), none_before: 0 }
    }

    /// Removes up to `EXPIRED_PER_ENTRY` sessions that have expired by `now`. Called for every log entry.
    pub(super) fn pass(&mut self, now: Millis) {
        if now <= self.none_before {
            return;
        }
        for _ in 0..EXPIRED_PER_ENTRY {
            let first = self.open.iter().map(|(&id, session)| (session.used, id)).min();
            match first {
                Some((used, id)) if used.saturating_add(self.limits.ttl_ms) < now => {
                    self.open.remove(&id);
                }
                Some((used, _)) => {
                    self.none_before = used.saturating_add(self.limits.ttl_ms);
                    return;
                }
                None => return,
            }
        }
    }

    /// Applies an `OpenSession` entry, whose session gets the id `new`. Opens no new session if a live
    /// session has the same nonce, or if the session limit is reached and no session gives way.
    pub(super) fn open(&mut self, new: SessionId, nonce: &Bytes, now: Millis, replaces_idle: bool) {
        let same = self.open.iter().find(|(_, session)| !nonce.is_empty() && session.nonce == nonce);
        if let Some(id) = same.map(|(&id, _)| id)
            && self.touch(id, now).is_some()
        {
            return;
        }
        if replaces_idle
            && self.open.len() == self.limits.max_sessions
            && let Some((used, id)) = self.open.iter().map(|(&id, session)| (session.used, id)).min()
            && used + LONG_IDLE <= now
        {
            self.open.remove(&id);
        }
        if self.open.len() < self.limits.max_sessions {
            let session = Session { nonce: nonce.clone(), used: now, floor: 0, ran: BTreeMap::new() };
            self.open.insert(new, session);
        }
    }

    /// Applies a `CloseSession` entry.
    pub(super) fn close(&mut self, id: SessionId) {
        self.open.remove(&id);
    }

    /// Returns whether the entry with the sequence number `seq` of the session `id` is executed. An entry is
    /// skipped if the session is gone, if `seq` is a duplicate or outside the window, or if the session's reply
    /// cache is full.
    pub(super) fn admits(&mut self, id: SessionId, seq: u64, ack: u64, now: Millis) -> bool {
        let SessionLimits { window, reply_bytes, .. } = self.limits;
        let Some(session) = self.touch(id, now) else { return false };
        if seq < session.floor {
            return false;
        }
        if session.ran.contains_key(&seq) {
            session.raise(ack);
            return false;
        }
        session.raise(ack.min(seq));
        seq - session.floor < window && session.ran.values().sum::<u64>() < reply_bytes
    }

    /// Records that the sequence number `seq` was executed, and that its cached reply takes `kept_bytes` bytes.
    pub(super) fn ran(&mut self, id: SessionId, seq: u64, ack: u64, kept_bytes: u64) {
        if let Some(session) = self.open.get_mut(&id) {
            session.ran.insert(seq, kept_bytes);
            session.raise(ack);
        }
    }

    fn touch(&mut self, id: SessionId, now: Millis) -> Option<&mut Session> {
        let session = self.open.get_mut(&id)?;
        if session.used.saturating_add(self.limits.ttl_ms) < now {
            self.open.remove(&id);
            return None;
        }
        let session = self.open.get_mut(&id)?;
        session.used = session.used.max(now);
        Some(session)
    }
}
