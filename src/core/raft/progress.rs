//! What a leader knows of one peer, and what is in flight to it (dissertation §10.2.1).
//!
//! ```text
//!            accepted                      the log it needs is compacted
//!  Probe ────────────────► Replicate        Probe ─────────────► Snapshot
//!    ▲                         │              ▲                      │
//!    └── rejected, silent, ────┘              └── installed, or the ─┘
//!        unreachable                              log is enough after all
//! ```

use alloc::boxed::Box;
use alloc::collections::VecDeque;

use super::stamp::Report;
use super::{Config, LogIndex, Round, SnapshotMeta};
use crate::time::Micros;

/// Shorter round trips count as equal: their differences are random. Microseconds.
const NEAR: Micros = 256;

/// Longer round trips count as this.
pub(super) const LONGEST_TRIP: Micros = 1_000_000;

/// A peer as its leader sees it. `next > matched` always holds.
#[derive(Debug, Clone)]
pub(super) struct Progress {
    /// The peer's durable log agrees up to this index.
    pub(super) matched: LogIndex,
    /// The next entry to send.
    pub(super) next: LogIndex,
    /// How entries are sent.
    pub(super) sending: Sending,
    /// Whether the peer received a snapshot and does not have all later entries yet.
    pub(super) catches_up: bool,
    /// The highest commit index that was sent to the peer.
    pub(super) told: LogIndex,
    /// When the peer was last heard in this term.
    pub(super) contact: Micros,
    /// When the first round after that was sent to it. Without meaning if it is earlier.
    pub(super) asked: Micros,
    /// Until then its silence does not count, because its link is slow.
    pub(super) excused_until: Micros,
    /// The last round of heartbeats that the peer answered.
    pub(super) round: Round,
    /// A round whose round trip is being measured, and when it was sent.
    pub(super) timed: Option<(Round, Micros)>,
    /// The moving average of round trips. 0 before the first answer.
    pub(super) trip: Micros,
    /// The peer's wall clock, once it was reported.
    pub(super) clock: Option<Report>,
}

/// How entries are sent to a peer.
#[derive(Debug, Clone)]
pub(super) enum Sending {
    /// One append at a time, until an answer shows where the logs agree.
    Probe {
        /// When the current probe was sent. `None` if there is none.
        sent: Option<Micros>,
        /// Send a probe without entries: the last one was lost, perhaps because of its size, or
        /// because the peer is down.
        bare: bool,
    },
    /// Appends one after the other, without waiting for answers.
    Replicate(Window),
    /// A snapshot in chunks.
    Snapshot(Box<Transfer>),
}

/// Appends in flight to a peer: the last index and the length of each.
#[derive(Debug, Clone)]
pub(super) struct Window {
    pub(super) appends: VecDeque<(LogIndex, usize)>,
    bytes: usize,
    /// When an answer last showed progress, or when the first of these appends was sent.
    pub(super) since: Micros,
}

/// A snapshot in flight to a peer.
#[derive(Debug, Clone)]
pub(super) struct Transfer {
    /// The snapshot.
    pub(super) meta: SnapshotMeta,
    /// The peer has written all bytes below this offset.
    pub(super) written: u64,
    /// Chunks below this offset were requested.
    pub(super) asked: u64,
    /// When to ask again without an answer.
    pub(super) deadline: Micros,
    /// Whether nothing is sent before the deadline.
    pub(super) paused: bool,
    /// How many times in a row the receiver could not use the snapshot.
    pub(super) refusals: u32,
    /// How many deadlines have passed without progress.
    pub(super) idle: u32,
}

/// If a receiver cannot use a snapshot, it is sent again after 1, 2, 4 … election timeouts. This
/// limits the doubling: at most 1,024 timeouts.
const MAX_DOUBLINGS: u32 = 10;

/// After this many deadlines without progress, a newer snapshot may replace the current one.
const PATIENCE: u32 = 16;

impl Window {
    fn new(now: Micros) -> Self {
        Self { appends: VecDeque::new(), bytes: 0, since: now }
    }

    /// Whether nothing is in flight.
    pub(super) fn is_empty(&self) -> bool {
        self.appends.is_empty()
    }

    /// Whether one more append of `bytes` may be sent. A single append may exceed the limit of
    /// bytes.
    pub(super) fn admits(&self, bytes: usize, config: &Config) -> bool {
        self.appends.is_empty()
            || (self.appends.len() < config.max_inflight_appends
                && self.bytes.saturating_add(bytes) <= config.max_inflight_bytes)
    }

    /// An append up to `last` is sent.
    pub(super) fn push(&mut self, last: LogIndex, bytes: usize, now: Micros) {
        if self.appends.is_empty() {
            self.since = now;
        }
        self.appends.push_back((last, bytes));
        self.bytes += bytes;
    }

    fn answered(&mut self, matched: LogIndex, now: Micros) {
        while let Some((_, bytes)) = self.appends.front().copied().filter(|a| a.0 <= matched) {
            self.appends.pop_front();
            self.bytes -= bytes;
        }
        self.since = now;
    }
}

impl Progress {
    /// A peer of a new leader, which knows nothing of it (§5.3). `next` follows the leader's last
    /// entry.
    pub(super) fn new(next: LogIndex, now: Micros) -> Self {
        Self {
            matched: 0,
            next,
            sending: Sending::Probe { sent: None, bare: false },
            catches_up: false,
            told: 0,
            contact: now,
            asked: now,
            excused_until: 0,
            round: 0,
            timed: None,
            trip: 0,
            clock: None,
        }
    }

    /// The peer was restarted. Counterexample: a follower had lost an entry that it had
    /// acknowledged and that was not committed. It rejected the same probe for ever, because no
    /// probe went below the acknowledged index.
    pub(super) fn restarted(&mut self, next: LogIndex, now: Micros) {
        *self = Self { clock: self.clock, ..Self::new(next, now) };
    }

    /// `round` is sent to the peer.
    pub(super) fn ask(&mut self, round: Round, now: Micros) {
        if self.asked <= self.contact {
            self.asked = now;
        }
        self.timed = self.timed.or(Some((round, now)));
    }

    /// The peer has answered `round`.
    pub(super) fn answered(&mut self, round: Round, now: Micros) {
        self.round = self.round.max(round);
        if let Some((_, left)) = self.timed.take_if(|(timed, _)| *timed <= round) {
            let trip = now.saturating_sub(left).min(LONGEST_TRIP);
            self.trip = if self.trip == 0 { trip } else { (7 * self.trip + trip) / 8 };
        }
    }

    /// How far away the peer is, as a power of two, if it will probably answer a round within
    /// `patience`: its round trip is shorter, it owes no answer for longer than that, and it has
    /// the leader's last entry, at `last`, so it has nothing to write.
    pub(super) fn distance(&self, last: LogIndex, patience: Micros, now: Micros) -> Option<u32> {
        let is_late = self.timed.is_some_and(|(_, left)| now.saturating_sub(left) >= patience);
        (!is_late && self.matched >= last && self.trip < patience).then(|| self.trip.max(NEAR).ilog2())
    }

    /// The index after which the log is kept for this peer, while it receives a snapshot and the
    /// entries after it. `None` if the peer is not reachable.
    pub(super) fn needs_log_after(&self, now: Micros, config: &Config) -> Option<LogIndex> {
        let index = match &self.sending {
            Sending::Probe { .. } | Sending::Replicate(_) if self.catches_up => self.matched,
            Sending::Snapshot(transfer) if transfer.written > 0 => transfer.meta.id.last.index,
            // A later snapshot is as good.
            Sending::Probe { .. } | Sending::Replicate(_) | Sending::Snapshot(_) => 0,
        };
        (index > 0 && now.saturating_sub(self.contact) <= config.election_timeout).then_some(index)
    }

    /// Since when the peer owes an answer. `None` if it owes none.
    pub(super) fn silent_since(&self) -> Option<Micros> {
        Some(self.asked).filter(|asked| *asked > self.contact)
    }

    /// The peer's durable log agrees up to `matched`. Returns whether that is new.
    pub(super) fn accepted(&mut self, matched: LogIndex, base: LogIndex, now: Micros) -> bool {
        let news = matched > self.matched;
        self.matched = self.matched.max(matched);
        match &mut self.sending {
            Sending::Replicate(window) => {
                if news {
                    window.answered(matched, now);
                } else if matched == 0 {
                    // The peer is still receiving, so nothing was lost.
                    window.since = now;
                }
                self.next = self.next.max(self.matched + 1);
            }
            // An acknowledgement from before the probe does not answer it.
            Sending::Probe { .. } if matched.saturating_add(1) < self.next => {}
            Sending::Probe { .. } => self.replicate(now),
            // The log has the next entries, so the peer needs no snapshot.
            Sending::Snapshot(_) if self.matched >= base => {
                self.catches_up = true;
                self.replicate(now);
            }
            // The peer has this snapshot, but the log begins later by now. The newest snapshot
            // follows.
            Sending::Snapshot(transfer) if self.matched >= transfer.meta.id.last.index => {
                self.probe(self.matched + 1);
            }
            Sending::Snapshot(_) => self.next = self.next.max(self.matched + 1),
        }
        news
    }

    /// Whether a rejection of an append after `probed` is new (trap 12). When replicating,
    /// rejections at or below `matched` are old. When probing, only the answer to the last probe
    /// counts.
    pub(super) fn minds_rejection(&self, probed: LogIndex) -> bool {
        match &self.sending {
            Sending::Replicate(_) => {
                planted!("stale-rejection-is-minded" => return true);
                probed > self.matched
            }
            Sending::Probe { sent, .. } => sent.is_some() && probed == self.next - 1,
            Sending::Snapshot(transfer) => probed == transfer.meta.id.last.index,
        }
    }

    /// Probes from `next` on, but not at or below `matched`.
    pub(super) fn probe(&mut self, next: LogIndex) {
        self.next = next.max(self.matched + 1);
        self.sending = Sending::Probe { sent: None, bare: false };
        self.told = 0;
    }

    /// The connection broke, so everything in flight is probably lost.
    pub(super) fn unreachable(&mut self) {
        self.excused_until = 0;
        match &mut self.sending {
            Sending::Replicate(_) => self.probe(self.matched + 1),
            Sending::Probe { sent, bare } => (*sent, *bare) = (None, true),
            Sending::Snapshot(transfer) => transfer.asked = transfer.written,
        }
    }

    /// The peer is alive and answers later messages. Older appends without an answer are lost.
    pub(super) fn alive(&mut self, now: Micros, config: &Config) {
        match &mut self.sending {
            Sending::Replicate(window) => {
                // The peer's disk may be slow, so silence counts as loss only after a while.
                if !window.is_empty() && now.saturating_sub(window.since) >= config.election_timeout {
                    self.probe(self.matched + 1);
                }
            }
            Sending::Probe { sent, bare } => {
                if sent.is_some_and(|at| now.saturating_sub(at) >= config.heartbeat_interval) {
                    (*sent, *bare) = (None, true);
                }
            }
            Sending::Snapshot(_) => {}
        }
    }

    /// Sends `meta` from its start.
    pub(super) fn snapshot(&mut self, meta: SnapshotMeta, now: Micros, config: &Config) {
        self.sending = Sending::Snapshot(Box::new(Transfer::new(meta, now, config)));
    }

    fn replicate(&mut self, now: Micros) {
        self.next = self.matched + 1;
        self.sending = Sending::Replicate(Window::new(now));
    }
}

impl Transfer {
    fn new(meta: SnapshotMeta, now: Micros, config: &Config) -> Self {
        let deadline = now.saturating_add(config.election_timeout);
        Self { meta, written: 0, asked: 0, deadline, paused: false, refusals: 0, idle: 0 }
    }

    /// Whether a newer snapshot may replace this one: the peer has received nothing of it, or has
    /// made no progress for long. Loading a complete snapshot may take any time.
    pub(super) fn may_give_way(&self) -> bool {
        self.written == 0 || (self.written < self.meta.len && self.idle >= PATIENCE)
    }

    /// Sends `newer` from its start instead, but not earlier than this one would have been sent.
    pub(super) fn give_way(&mut self, newer: SnapshotMeta) {
        (self.meta, self.written, self.asked, self.idle) = (newer, 0, 0, 0);
    }

    /// Sends `newer` from its start immediately: the file of this one was damaged, and the receiver
    /// is not at fault.
    pub(super) fn start_over(&mut self, newer: SnapshotMeta, now: Micros, config: &Config) {
        *self = Self::new(newer, now, config);
    }

    /// The next chunk, as offset and length, if the window allows one.
    pub(super) fn ask(&mut self, config: &Config) -> Option<(u64, u64)> {
        let window = config.snapshot_chunk_bytes.saturating_mul(config.max_inflight_chunks as u64);
        let (offset, end) = (self.asked, self.meta.len);
        if self.paused || offset >= end || offset.saturating_sub(self.written) >= window {
            return None;
        }
        let len = config.snapshot_chunk_bytes.min(end - offset);
        self.asked = offset + len;
        Some((offset, len))
    }

    /// The peer has written all bytes below `written`. Less than before means that it starts again.
    pub(super) fn wrote(&mut self, written: u64, now: Micros, config: &Config) {
        let forgets = written < self.written;
        planted!("transfer-never-starts-over" => if forgets { return });
        if written > self.meta.len || written == self.written {
            return;
        }
        // A receiver that goes back has lost its data. It will reject chunks that are in flight.
        self.asked = if written < self.written { written } else { self.asked.max(written) };
        self.idle = if forgets { self.idle } else { 0 };
        self.written = written;
        self.deadline = now.saturating_add(config.election_timeout);
        self.paused = false;
    }

    /// The peer could not use the snapshot. Start again, later each time: this node's file may be
    /// damaged, the peer's disk may be full, or its build may never be able to read it.
    pub(super) fn refused(&mut self, now: Micros, config: &Config) {
        (self.written, self.asked, self.paused) = (0, 0, true);
        let mut doublings = self.refusals;
        planted!("refused-snapshot-is-sent-at-once" => doublings = 0);
        let pause = config.election_timeout.saturating_mul(1 << doublings);
        self.deadline = now.saturating_add(pause);
        self.refusals = (self.refusals + 1).min(MAX_DOUBLINGS);
    }

    /// The deadline passed. Send what is not written. If everything is, send the last chunk: the
    /// answer shows whether the receiver still has the others.
    pub(super) fn retry(&mut self, now: Micros, config: &Config) {
        self.paused = false;
        self.idle = (self.idle + 1).min(PATIENCE);
        self.asked = if self.written < self.meta.len {
            self.written
        } else {
            self.meta.len.saturating_sub(config.snapshot_chunk_bytes)
        };
        self.deadline = now.saturating_add(config.election_timeout);
    }
}

#[cfg(test)]
mod tests {
    use super::super::{LogId, NodeId, SnapshotId};
    use super::*;

    fn config() -> Config {
        Config {
            max_inflight_appends: 2,
            max_inflight_bytes: 100,
            snapshot_chunk_bytes: 10,
            max_inflight_chunks: 2,
            ..Config::new(NodeId(1), 1)
        }
    }

    fn replicating(matched: LogIndex) -> Progress {
        let mut peer = Progress::new(matched + 1, 0);
        peer.sending = Sending::Probe { sent: Some(0), bare: false };
        peer.accepted(matched, 0, 0);
        assert!(matches!(peer.sending, Sending::Replicate(_)));
        peer
    }

    #[test]
    fn late_or_writing_peer_has_no_distance() {
        let mut peer = replicating(10);
        assert_eq!(peer.distance(10, 100, 0), Some(8), "nothing is known against it");
        assert_eq!(peer.distance(11, 100, 0), None, "it has an entry to write");
        peer.ask(1, 1000);
        peer.ask(2, 1050);
        assert_eq!(peer.distance(10, 100, 1099), Some(8));
        assert_eq!(peer.distance(10, 100, 1100), None, "the first question counts");
        peer.answered(1, 1100);
        assert_eq!(peer.distance(10, 200, 1100), Some(8));
    }

    #[test]
    fn round_trips_are_measured_one_at_a_time_and_averaged() {
        let mut peer = replicating(10);
        peer.ask(1, 1000);
        peer.ask(2, 1900);
        peer.answered(0, 1950);
        assert_eq!(peer.trip, 0, "an answer to what left before");
        peer.answered(2, 2000);
        assert_eq!((peer.trip, peer.round, peer.timed), (1000, 2, None));
        assert_eq!(peer.distance(10, 1001, 2000), Some(9));
        assert_eq!(peer.distance(10, 1000, 2000), None, "it takes longer");
        for round in 3..40 {
            peer.ask(round, 2000);
            peer.answered(round, 6000);
        }
        assert_eq!(peer.distance(10, 5000, 2000), Some(11));
    }

    fn window(peer: &mut Progress) -> &mut Window {
        match &mut peer.sending {
            Sending::Replicate(window) => window,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn the_window_is_bounded_by_count_and_by_bytes() {
        let config = config();
        let mut peer = replicating(10);
        let window = window(&mut peer);
        assert!(window.admits(1000, &config), "a single message may be larger");
        window.push(11, 60, 5);
        assert!(window.admits(40, &config) && !window.admits(41, &config));
        window.push(12, 10, 6);
        assert!(!window.admits(1, &config));
        peer.accepted(11, 0, 7);
        assert!(super::tests::window(&mut peer).admits(90, &config));
    }

    #[test]
    fn trap_12_stale_rejections_are_ignored() {
        let mut peer = replicating(10);
        assert!(!peer.minds_rejection(10) && peer.minds_rejection(11));
        peer.probe(5);
        assert_eq!(peer.next, 11, "next stays above matched");
        assert!(!peer.minds_rejection(10), "no probe has left");
        peer.sending = Sending::Probe { sent: Some(1), bare: false };
        assert!(peer.minds_rejection(10) && !peer.minds_rejection(12));
    }

    #[test]
    fn an_acknowledgement_from_before_the_probe_does_not_end_it() {
        let mut peer = Progress::new(20, 0);
        peer.accepted(7, 0, 0);
        assert!(matches!(peer.sending, Sending::Probe { .. }));
        assert_eq!((peer.matched, peer.next), (7, 20));
    }

    #[test]
    fn silence_in_flight_becomes_a_probe() {
        let config = config();
        let mut peer = replicating(10);
        window(&mut peer).push(11, 1, 1000);
        peer.alive(1000 + config.election_timeout - 1, &config);
        assert!(matches!(peer.sending, Sending::Replicate(_)));
        peer.alive(1000 + config.election_timeout, &config);
        assert!(matches!(peer.sending, Sending::Probe { sent: None, .. }));
        assert_eq!(peer.next, 11);
    }

    fn transfer() -> Transfer {
        let id = SnapshotId { last: LogId::new(1, 50), checksum: 0 };
        let meta = SnapshotMeta { id, len: 35, stamp: Default::default(), configuration: Default::default() };
        Transfer::new(meta, 0, &config())
    }

    #[test]
    fn chunks_fill_the_window_and_end_with_the_file() {
        let (config, mut t) = (config(), transfer());
        assert_eq!([t.ask(&config), t.ask(&config), t.ask(&config)], [Some((0, 10)), Some((10, 10)), None]);
        t.wrote(10, 1, &config);
        assert_eq!([t.ask(&config), t.ask(&config)], [Some((20, 10)), None]);
        t.wrote(30, 1, &config);
        assert_eq!([t.ask(&config), t.ask(&config)], [Some((30, 5)), None]);
        t.wrote(35, 1, &config);
        assert_eq!(t.ask(&config), None);
    }

    #[test]
    fn a_transfer_resumes_where_the_receiver_is() {
        let (config, mut t) = (config(), transfer());
        t.wrote(20, 1, &config);
        assert_eq!(t.ask(&config), Some((20, 10)));
        t.wrote(5, 2, &config);
        assert_eq!(t.ask(&config), Some((5, 10)));
        t.wrote(99, 3, &config);
        assert_eq!(t.written, 5, "more than there is was not written");
        t.refused(4, &config);
        assert_eq!(t.ask(&config), None);
        t.retry(5, &config);
        assert_eq!(t.ask(&config), Some((0, 10)));
        t.wrote(35, 6, &config);
        t.retry(7, &config);
        assert_eq!(t.ask(&config), Some((25, 10)), "the last chunk asks whether the rest is there");
    }
}
