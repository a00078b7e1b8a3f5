//! Thrifty replication: a leader sends rapid sequential writes to the fastest majority immediately, and to the
//! other peers in batches. The term is from Moraru et al., "There Is More Consensus in Egalitarian Parliaments"
//! (2013).
//!
//! If a client waits for each reply before it writes again, each write costs every peer a message, a wake-up
//! and an fsync, although only the fastest majority is needed. So the leader notes which peers committed the
//! last entry together with its own disk, and holds the next entries back from the other peers. To those peers
//! this looks like a slow network, so safety does not depend on any rule here.
//!
//! Thrifty replication is faster only where nodes share a machine, so it is off by default.
//!
//! A full batch is sent between two writes, because sending it together with the next write would delay that
//! write. The batch goes out as soon as the leader's disk has the batch's last entry, while the leader is only
//! waiting for a peer. If the leader's disk write is what commits the entry, the reply to the client goes out
//! first.
//!
//! The leader sends all entries to all peers again, and the fastest peers form the next majority, as soon as
//! one of these happens:
//!
//! * No entry has been appended for [`Config::commit_delay`](super::Config::commit_delay). Either the client
//!   has finished, or a member of the majority is slow.
//! * An entry is appended before the previous entry is committed. Concurrent writes already share their costs.
//! * The oldest held entry has waited for half a heartbeat interval.
//! * The held entries fill an append, or another entry arrives before a full batch has been sent.
//! * A peer serves reads, or a leadership transfer starts.

use super::log::Log;
use super::progress::{Progress, Sending};
use super::quorum::Few;
use super::role::State;
use super::{LogIndex, NodeId, Raft};
use crate::time::Micros;

/// The size, in bytes, above which a batch of held entries is full and gets sent.
///
/// The value is half of the default append size, so entries of equal length fill a batch before they outgrow
/// one append. With 64 KiB, a single writer of 10 KiB values is 2 % slower. With 250 KiB, a single writer of
/// 100 KiB values is 4 % slower.
const BATCH_BYTES: usize = 128 << 10;

/// The leader's state for thrifty replication: which entries are held back, and which peers get entries
/// immediately.
#[derive(Debug, Clone, Default)]
pub(super) struct Thrift {
    /// The last log index at the end of the previous step.
    pub(super) last: LogIndex,
    /// Whether the entry at `last` was committed by the leader's own disk together with the peers in
    /// `majority`.
    pub(super) is_committed: bool,
    pub(super) majority: Few,
    /// The time until which the next entry counts as part of a rapid sequence of writes. If no entry arrives by
    /// then, the held entries are sent.
    pub(super) until: Micros,
    /// The index of the first entry that is held back, and the time after which no further entries may be held
    /// back with it.
    pub(super) held: Option<(LogIndex, Micros)>,
    /// The time at which to send a full batch. The time lies just after the step that commits the batch's last
    /// entry, so that the client's reply does not wait for the batch.
    pub(super) leaves_at: Option<Micros>,
    /// The time until which thrifty replication is suspended, so that all peers get entries immediately.
    pub(super) rests_until: Micros,
}

impl Thrift {
    /// Returns whether entries are currently held back from the peer `id`. A peer that also lacks earlier
    /// entries is never delayed.
    #[inline]
    pub(super) fn holds(&self, id: NodeId, peer: &Progress) -> bool {
        self.held.is_some_and(|(first, _)| peer.next == first)
            && matches!(peer.sending, Sending::Replicate(_))
            && !self.majority.contains(&id)
    }

    /// Returns whether the held entries exceed `BATCH_BYTES`, and should be sent.
    fn is_full(&self, log: &Log) -> bool {
        let is_enough = |first| first <= self.last && log.bytes_between(first, self.last) > BATCH_BYTES;
        self.held.is_some_and(|(first, _)| is_enough(first))
    }

    /// Returns the time at which the held entries are sent if no further entry is appended, or `None` if no
    /// entries are held.
    #[inline]
    pub(super) fn wake_at(&self) -> Option<Micros> {
        self.held.map(|_| self.leaves_at.unwrap_or(self.until))
    }

    /// Releases the held entries, and suspends thrifty replication until `until`.
    pub(super) fn rest(&mut self, until: Micros) {
        (self.held, self.rests_until) = (None, until);
    }
}

impl Raft {
    /// Turns thrifty replication on or off. When it is on, a leader sends rapid sequential writes immediately
    /// only to the fastest majority.
    ///
    /// The other peers get those entries in batches, delayed by at most half a heartbeat interval plus
    /// [`Config::commit_delay`](super::Config::commit_delay). If a member of the fastest majority fails or
    /// stalls, one write takes `commit_delay` longer. The setting has no effect if `commit_delay` is 0.
    ///
    /// Off by default. The setting may be changed at any time, and the next step sends any entries that were
    /// held back.
    pub fn set_thrifty(&mut self, is_thrifty: bool) {
        self.is_thrifty = is_thrifty;
        if let State::Leader(lead) = &mut self.state {
            lead.thrift = Thrift::default();
        }
    }

    pub(crate) fn is_thrifty(&self) -> bool {
        self.is_thrifty
    }

    /// Records which peers have just committed the entries up to `index`. These peers form the fastest
    /// majority, and get the next entry immediately. Applies only if `index` is the newest entry and is durable
    /// on the leader.
    #[inline(never)]
    pub(super) fn note_majority(&mut self, index: LogIndex) {
        let State::Leader(lead) = &mut self.state else { return };
        if index == lead.thrift.last && self.writes.persisted() >= index {
            lead.thrift.is_committed = true;
            lead.thrift.majority.clear();
            for (id, _) in lead.peers.iter().filter(|(_, peer)| peer.matched >= index) {
                lead.thrift.majority.push(id);
            }
            if lead.thrift.is_full(&self.log) {
                lead.thrift.leaves_at = Some(self.now.mono.saturating_add(1));
            }
        }
    }

    /// Decides whether to hold entries back from the peers outside the fastest majority. Runs at the end of
    /// each batch, before `replicate`.
    ///
    /// If this step appended nothing, the only question is whether to release the held entries, because their
    /// batch is full or the writes have stopped. If it appended entries, they are held only if the writes look
    /// sequential: the previous entry is committed, and was appended less than `commit_delay` ago. The held
    /// entries must also stay within their limits for age and size. Setting `held` to `None` makes `replicate`
    /// send everything.
    #[inline(never)]
    pub(super) fn plan_thrift(&mut self) {
        let State::Leader(lead) = &mut self.state else { return };
        let (thrift, config) = (&mut lead.thrift, &self.config);
        let (now, last) = (self.now.mono, self.log.last().index);
        let may_hold = (thrift.rests_until..thrift.until).contains(&now) && lead.handover.is_none();
        if last == thrift.last {
            let awaits_peer = !thrift.is_committed && self.writes.persisted() >= last;
            let is_due = thrift.leaves_at.take_if(|at| *at <= now).is_some();
            if is_due || (awaits_peer && thrift.is_full(&self.log)) {
                // Release the batch, but keep the time limit `ends`. When it expires, all peers get an entry at
                // the same time, which lets a faster peer join the majority.
                thrift.held = thrift.held.map(|(_, ends)| (last + 1, ends));
            }
            thrift.held = thrift.held.filter(|_| may_hold);
            return;
        }
        let (first, ends) =
            thrift.held.unwrap_or((thrift.last + 1, now.saturating_add(config.heartbeat_interval / 2)));
        // Hold back no more than fits into one append, and no more than `trailing_bytes`. Otherwise compaction
        // could remove entries that a peer has never been sent.
        let most = config.max_append_bytes.min(config.trailing_bytes);
        let is_full = thrift.leaves_at.take().is_some();
        let holds = may_hold
            && !is_full
            && thrift.is_committed
            && thrift.majority.len() < lead.peers.len()
            && now < ends
            && self.log.bytes_between(first, last) <= most;
        thrift.held = holds.then_some((first, ends));
        (thrift.last, thrift.is_committed) = (last, false);
        thrift.until = now.saturating_add(config.commit_delay);
    }
}
