//! A leader's replication state for one peer: what the peer has, and what is in flight to it (dissertation
//! §10.2.1).
//!
//! A peer is in one of three modes. In `Probe`, the leader sends one append at a time to find where the logs
//! match. In `Replicate`, it pipelines appends within a window. In `Snapshot`, it sends a snapshot because the
//! entries that the peer needs have been compacted.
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
use super::stored_log::Reading;
use super::{Config, LogIndex, Round, SnapshotMeta};
use crate::time::Micros;

/// Round-trip times below this many microseconds are treated as equal, because their differences are noise.
const NEAR: Micros = 256;

/// The cap for a measured round-trip time, in microseconds.
pub(super) const LONGEST_TRIP: Micros = 1_000_000;

/// The leader's replication state for one peer. `next > matched` always holds.
#[derive(Debug, Clone)]
pub(super) struct Progress {
    /// The last index at which the peer's durable log is known to match the leader's log (`matchIndex`).
    pub(super) matched: LogIndex,
    /// The index of the next entry to send (`nextIndex`).
    pub(super) next: LogIndex,
    /// The replication mode: probing, pipelining appends, or sending a snapshot.
    pub(super) sending: Sending,
    /// Whether the peer is catching up on the entries after a snapshot, or on entries from the leader's disk.
    /// The leader keeps those entries meanwhile.
    pub(super) catches_up: bool,
    /// The entries that the leader has read from its disk for this peer.
    pub(super) reading: Option<Box<Reading>>,
    /// The highest commit index that was sent to the peer.
    pub(super) told: LogIndex,
    /// The time at which the leader last heard from the peer in this term.
    pub(super) contact: Micros,
    /// The send time of the first heartbeat since the peer was last heard from. Meaningful only if it is later
    /// than `contact`.
    pub(super) asked: Micros,
    /// Until this time, the peer's connection is known to be slow. The quorum check does not count the peer as
    /// silent, and nothing is sent to it again.
    pub(super) excused_until: Micros,
    /// The last round of heartbeats that the peer answered.
    pub(super) round: Round,
    /// The heartbeat round whose round-trip time is being measured, and its send time.
    pub(super) timed: Option<(Round, Micros)>,
    /// The moving average of the round-trip time, in microseconds. 0 before the first reply.
    pub(super) trip: Micros,
    /// The latest reading of the peer's wall clock, if the peer has reported any.
    pub(super) clock: Option<Report>,
    /// Whether the peer is ruled out as a successor, because it is about to stop or has had its turn. See
    /// `departure.rs`.
    pub(super) is_passed_over: bool,
}

/// The mode in which the leader replicates to a peer.
#[derive(Debug, Clone)]
pub(super) enum Sending {
    /// Send one append at a time, until a reply shows where the logs match.
    Probe {
        /// The send time of the outstanding probe, or `None` if no probe is outstanding.
        sent: Option<Micros>,
        /// Whether to send the next probe without entries. Set after a probe was lost, because it may have been
        /// too large, or the peer may be down.
        bare: bool,
    },
    /// Pipeline appends without waiting for replies, up to the limits of the window.
    Replicate(Window),
    /// Send a snapshot in chunks, because the entries that the peer needs have been compacted.
    Snapshot(Box<Transfer>),
}

/// The flow-control window for one peer: the last index and the size in bytes of each unacknowledged append.
#[derive(Debug, Clone)]
pub(super) struct Window {
    pub(super) appends: VecDeque<(LogIndex, usize)>,
    bytes: usize,
    /// The time of the last acknowledgement that showed progress, or of the first append into an empty window.
    /// Used to detect lost appends.
    pub(super) since: Micros,
}

/// The state of a snapshot that is being sent to a peer.
#[derive(Debug, Clone)]
pub(super) struct Transfer {
    /// The metadata of the snapshot being sent.
    pub(super) meta: SnapshotMeta,
    /// The peer has written all bytes below this offset.
    pub(super) written: u64,
    /// The offset of the next chunk to send. The embedder has been asked to send all bytes before it.
    pub(super) asked: u64,
    /// The time at which to retry if the peer has reported no progress.
    pub(super) deadline: Micros,
    /// Whether sending is suspended until `deadline`, as a backoff after the peer could not use the snapshot.
    pub(super) paused: bool,
    /// How many times in a row the receiver could not use the snapshot.
    pub(super) refusals: u32,
    /// The number of retries since the peer last made progress.
    pub(super) idle: u32,
}

/// The maximum exponent of the snapshot backoff. A snapshot that the receiver cannot use is sent again after 1,
/// 2, 4 … election timeouts, up to 1,024.
const MAX_DOUBLINGS: u32 = 10;

/// The number of retries without progress after which a transfer may switch to a newer snapshot.
const PATIENCE: u32 = 16;

impl Window {
    fn new(now: Micros) -> Self {
        Self { appends: VecDeque::new(), bytes: 0, since: now }
    }

    /// Returns whether no appends are in flight.
    pub(super) fn is_empty(&self) -> bool {
        self.appends.is_empty()
    }

    /// Returns whether the window has capacity for another append of size `bytes`. An empty window accepts an
    /// append of any size.
    pub(super) fn admits(&self, bytes: usize, config: &Config) -> bool {
        self.appends.is_empty()
            || (self.appends.len() < config.max_inflight_appends
                && self.bytes.saturating_add(bytes) <= config.max_inflight_bytes)
    }

    /// Records that an append of size `bytes`, ending at index `last`, was sent.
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
    /// Creates the state for a peer whose log is unknown, starting in probe mode (§5.3). `next` should be the
    /// index after the leader's last entry.
    pub(super) fn new(next: LogIndex, now: Micros) -> Self {
        Self {
            matched: 0,
            next,
            sending: Sending::Probe { sent: None, bare: false },
            catches_up: false,
            reading: None,
            told: 0,
            contact: now,
            asked: now,
            excused_until: 0,
            round: 0,
            timed: None,
            trip: 0,
            clock: None,
            is_passed_over: false,
        }
    }

    /// Forgets everything about the peer's log, including `matched`, after the peer has restarted.
    ///
    /// The peer may have lost an uncommitted entry that it had acknowledged. Probes never go below `matched`,
    /// so without this reset the peer would reject the same probe forever.
    pub(super) fn restarted(&mut self, next: LogIndex, now: Micros) {
        *self = Self { clock: self.clock, ..Self::new(next, now) };
    }

    /// Records that the heartbeat of `round` was sent to the peer. Starts the timers for silence and for the
    /// round-trip time, unless they are already running.
    pub(super) fn ask(&mut self, round: Round, now: Micros) {
        if self.asked <= self.contact {
            self.asked = now;
        }
        self.timed = self.timed.or(Some((round, now)));
    }

    /// Records the peer's reply to the heartbeat of `round`, and updates the average round-trip time.
    pub(super) fn answered(&mut self, round: Round, now: Micros) {
        self.round = self.round.max(round);
        if let Some((_, left)) = self.timed.take_if(|(timed, _)| *timed <= round) {
            let trip = now.saturating_sub(left).min(LONGEST_TRIP);
            self.trip = if self.trip == 0 { trip } else { (7 * self.trip + trip) / 8 };
        }
    }

    /// Ranks the peer by latency, for choosing which peers confirm a read. Returns the base-2 logarithm of its
    /// round-trip time, or `None` if the peer is unlikely to reply within `patience`.
    ///
    /// A peer is unlikely to reply in time if its round trip takes that long, if a reply is already overdue, or
    /// if it still has to write entries up to the leader's `last` index.
    pub(super) fn distance(&self, last: LogIndex, patience: Micros, now: Micros) -> Option<u32> {
        let is_late = self.timed.is_some_and(|(_, left)| now.saturating_sub(left) >= patience);
        (!is_late && self.matched >= last && self.trip < patience).then(|| self.trip.max(NEAR).ilog2())
    }

    /// Returns the index after which the leader should keep its log for this peer, while the peer receives a
    /// snapshot or catches up after it. Returns `None` in all other cases, and if the peer has been silent for
    /// an election timeout.
    pub(super) fn needs_log_after(&self, now: Micros, config: &Config) -> Option<LogIndex> {
        let index = match &self.sending {
            Sending::Probe { .. } | Sending::Replicate(_) if self.catches_up => self.matched,
            Sending::Snapshot(transfer) if transfer.written > 0 => transfer.meta.id.last.index,
            // No entries need to be kept. A peer that has not started on a snapshot can just as well get a
            // later snapshot.
            Sending::Probe { .. } | Sending::Replicate(_) | Sending::Snapshot(_) => 0,
        };
        (index > 0 && self.is_there(now, config)).then_some(index)
    }

    /// Returns the send time of the first heartbeat since the peer was last heard from, or `None` if no
    /// heartbeat has been sent since then.
    pub(super) fn silent_since(&self) -> Option<Micros> {
        Some(self.asked).filter(|asked| *asked > self.contact)
    }

    /// Handles the peer's acknowledgement of the log up to `matched`, and changes the replication mode if
    /// appropriate. `base` is the leader's last compacted index. Returns whether the match index has grown.
    pub(super) fn accepted(&mut self, matched: LogIndex, base: LogIndex, now: Micros) -> bool {
        let news = matched > self.matched;
        self.matched = self.matched.max(matched);
        match &mut self.sending {
            Sending::Replicate(window) => {
                if news {
                    window.answered(matched, now);
                } else if matched == 0 {
                    // An acknowledgement of index 0 means that the peer is still receiving a large message.
                    // Nothing was lost, so restart the retransmission timer.
                    window.since = now;
                }
                self.next = self.next.max(self.matched + 1);
            }
            // This is a late acknowledgement of an earlier append, not the reply to the probe. Keep probing.
            Sending::Probe { .. } if matched.saturating_add(1) < self.next => {}
            Sending::Probe { .. } => self.replicate(now),
            // The leader still has all entries after `matched`, so the peer can continue from the log.
            Sending::Snapshot(_) if self.matched >= base => {
                self.catches_up = true;
                self.replicate(now);
            }
            // The peer has installed this snapshot, but the entries after it have left the leader's memory.
            // Leave snapshot mode, so that `feed` reads them from the disk or sends the newest snapshot.
            Sending::Snapshot(transfer) if self.matched >= transfer.meta.id.last.index => {
                let meta = transfer.meta.clone();
                self.continue_after(&meta);
                self.probe(self.matched + 1);
            }
            Sending::Snapshot(_) => self.next = self.next.max(self.matched + 1),
        }
        news
    }

    /// Like [`accepted`](Self::accepted), for a peer that needs its snapshot whatever entries it has.
    pub(super) fn accepted_during_transfer(&mut self, matched: LogIndex) -> bool {
        self.next = self.next.max(matched + 1);
        let is_new = matched > self.matched;
        self.matched = self.matched.max(matched);
        is_new
    }

    /// Returns whether a rejection of the append after index `probed` is current, as opposed to stale (trap
    /// 12).
    ///
    /// While replicating, a rejection at or below `matched` is stale. While probing or sending a snapshot, only
    /// the reply to the latest probe counts.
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

    /// Switches to probe mode at index `next`, or at `matched + 1` if that is higher.
    pub(super) fn probe(&mut self, next: LogIndex) {
        self.next = next.max(self.matched + 1);
        self.sending = Sending::Probe { sent: None, bare: false };
        self.told = 0;
    }

    /// Handles a broken connection: treats everything in flight as lost, so that it is sent again.
    pub(super) fn unreachable(&mut self) {
        self.excused_until = 0;
        match &mut self.sending {
            Sending::Replicate(_) => self.probe(self.matched + 1),
            Sending::Probe { sent, bare } => (*sent, *bare) = (None, true),
            Sending::Snapshot(transfer) => transfer.asked = transfer.written,
        }
    }

    /// Returns whether messages to the peer have lately taken longer than its timeouts. What it has not acknowledged is
    /// then probably on its way. A second copy would queue behind the first, delay the next message, and so cause the
    /// next retry.
    pub(super) fn is_on_slow_link(&self, now: Micros) -> bool {
        now < self.excused_until && !planted!("retry-ignores-a-slow-link")
    }

    /// Detects lost appends when the peer answers a heartbeat. The peer is evidently reachable, so appends or
    /// probes that have gone unacknowledged for too long are treated as lost.
    pub(super) fn alive(&mut self, now: Micros, config: &Config) {
        let is_slow = self.is_on_slow_link(now);
        match &mut self.sending {
            Sending::Replicate(window) => {
                // The peer may just have a slow disk, so wait for a full election timeout before treating the
                // appends as lost.
                let is_overdue = now.saturating_sub(window.since) >= config.election_timeout;
                if is_overdue && !is_slow && !window.is_empty() {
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

    /// Switches to snapshot mode, and starts sending the snapshot `meta` from offset 0.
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

    /// Returns whether the transfer may switch to a newer snapshot, because the peer has received nothing yet
    /// or has made no progress for many retries. A fully received snapshot is never replaced, because loading
    /// it may take arbitrarily long.
    pub(super) fn may_give_way(&self) -> bool {
        self.written == 0 || (self.written < self.meta.len && self.idle >= PATIENCE)
    }

    /// Restarts the transfer with the snapshot `newer`, keeping the current retry time and backoff.
    pub(super) fn give_way(&mut self, newer: SnapshotMeta) {
        (self.meta, self.written, self.asked, self.idle) = (newer, 0, 0, 0);
    }

    /// Restarts the transfer with the snapshot `newer`, and clears the backoff. Used when the leader's own file
    /// was damaged, so that the receiver was not at fault.
    pub(super) fn start_over(&mut self, newer: SnapshotMeta, now: Micros, config: &Config) {
        *self = Self::new(newer, now, config);
    }

    /// Returns the offset and length of the next chunk to send, and marks the chunk as in flight. Returns
    /// `None` if the window is full, everything has been sent, or the transfer is backing off.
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

    /// Handles the peer's report that it has written the first `written` bytes. A lower value than before means
    /// that the peer has lost data, and the transfer resumes from that offset.
    pub(super) fn wrote(&mut self, written: u64, now: Micros, config: &Config) {
        let forgets = written < self.written;
        planted!("transfer-never-starts-over" => if forgets { return });
        if written > self.meta.len || written == self.written {
            return;
        }
        // If the receiver has gone backwards, it will reject the chunks in flight, so resend from its offset.
        self.asked = if written < self.written { written } else { self.asked.max(written) };
        self.idle = if forgets { self.idle } else { 0 };
        self.written = written;
        self.deadline = now.saturating_add(config.election_timeout);
        self.paused = false;
    }

    /// Restarts the transfer with exponential backoff, after the peer could not use the snapshot. The cause may
    /// persist: this node's file may be damaged, the peer's disk may be full, or the peer's build may be unable
    /// to read the snapshot.
    pub(super) fn refused(&mut self, now: Micros, config: &Config) {
        (self.written, self.asked, self.paused) = (0, 0, true);
        let mut doublings = self.refusals;
        planted!("refused-snapshot-is-sent-at-once" => doublings = 0);
        let pause = config.election_timeout.saturating_mul(1 << doublings);
        self.deadline = now.saturating_add(pause);
        self.refusals = (self.refusals + 1).min(MAX_DOUBLINGS);
    }

    /// Resends from the first unacknowledged byte after a timeout. If all bytes are acknowledged, resends the
    /// last chunk, whose reply shows whether the receiver still has the snapshot.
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
mod tests;
