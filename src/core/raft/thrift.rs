//! Thrifty replication: quick sequential writes go to a majority at once, and to the other peers in
//! batches. Moraru et al., "There Is More Consensus in Egalitarian Parliaments" (2013), use the term.
//!
//! A client that waits for each reply costs every peer a message, a wake-up and a sync for each write,
//! although only the first majority counts. So the leader notes which peers committed the last entry
//! together with its own disk, and holds the next entries back from the others. To them this is a slow
//! network, so safety does not depend on any rule here.
//!
//! A full batch leaves between two writes, because one that leaves with the next write delays it. That is
//! as soon as the leader's disk has its last entry, while the leader only waits for a peer. If that
//! commits the entry, the reply leaves first.
//!
//! All peers get all entries again, and the fastest form the next majority, as soon as
//!
//! * no entry has followed for [`Config::commit_delay`](super::Config::commit_delay): the client has
//!   finished, or one of the majority is slow;
//! * an entry is appended before the last one is committed: concurrent writes share their costs anyway;
//! * the oldest held entry has waited for half a heartbeat interval;
//! * the held entries fill an append, or another entry follows before a full batch has left;
//! * a peer serves reads, or leadership is transferred.

use super::log::Log;
use super::progress::{Progress, Sending};
use super::quorum::Few;
use super::role::State;
use super::{LogIndex, NodeId, Raft};
use crate::time::Micros;

/// A batch with more bytes is full. This is half of a default append, so entries of equal length fill a batch
/// before they outgrow one. With 64 KiB, one writer of 10 KiB is 2 % slower; with 250 KiB, one of 100 KiB 4 %.
const BATCH_BYTES: usize = 128 << 10;

/// What a leader holds back, and from whom.
#[derive(Debug, Clone, Default)]
pub(super) struct Thrift {
    /// The last entry at the end of the last step.
    pub(super) last: LogIndex,
    /// Whether `majority` and the leader's own disk have committed it.
    pub(super) is_committed: bool,
    pub(super) majority: Few,
    /// The next entry follows quickly if it is appended before this time.
    pub(super) until: Micros,
    /// The first held entry, and the time from which no other joins it.
    pub(super) held: Option<(LogIndex, Micros)>,
    /// When a full batch leaves: in a later step than the reply to its last entry, which must not wait for it.
    pub(super) leaves_at: Option<Micros>,
    /// Nothing is held before this time.
    pub(super) rests_until: Micros,
}

impl Thrift {
    /// Whether a peer gets nothing now. One that lacks earlier entries is never kept waiting.
    #[inline]
    pub(super) fn holds(&self, id: NodeId, peer: &Progress) -> bool {
        self.held.is_some_and(|(first, _)| peer.next == first)
            && matches!(peer.sending, Sending::Replicate(_))
            && !self.majority.contains(&id)
    }

    /// Whether the held entries are enough for a batch.
    fn is_full(&self, log: &Log) -> bool {
        let is_enough = |first| first <= self.last && log.bytes_between(first, self.last) > BATCH_BYTES;
        self.held.is_some_and(|(first, _)| is_enough(first))
    }

    /// When the held entries leave, unless another one joins them.
    #[inline]
    pub(super) fn wake_at(&self) -> Option<Micros> {
        self.held.map(|_| self.leaves_at.unwrap_or(self.until))
    }

    /// Releases the held entries, and holds none before `until`.
    pub(super) fn rest(&mut self, until: Micros) {
        (self.held, self.rests_until) = (None, until);
    }
}

impl Raft {
    /// Lets a leader send quick sequential writes only to the fastest majority at once. The other peers
    /// get them in batches, late by at most half a heartbeat interval plus
    /// [`Config::commit_delay`](super::Config::commit_delay). If one of that majority fails or stalls, one
    /// write takes `commit_delay` longer. Without effect if that is 0.
    ///
    /// Off by default. It may change at any time: the next step sends what was held.
    pub fn set_thrifty(&mut self, is_thrifty: bool) {
        self.is_thrifty = is_thrifty;
        if let State::Leader(lead) = &mut self.state {
            lead.thrift = Thrift::default();
        }
    }

    pub(crate) fn is_thrifty(&self) -> bool {
        self.is_thrifty
    }

    /// Notes who has just committed the entries up to `index`.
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

    /// Decides whether entries are held back in this step.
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
                // Keep `ends`: at that time all peers get an entry at once, and a faster one joins the majority.
                thrift.held = thrift.held.map(|(_, ends)| (last + 1, ends));
            }
            thrift.held = thrift.held.filter(|_| may_hold);
            return;
        }
        let (first, ends) =
            thrift.held.unwrap_or((thrift.last + 1, now.saturating_add(config.heartbeat_interval / 2)));
        // Compaction must not take what a peer has never been offered.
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
