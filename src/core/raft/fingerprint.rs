//! Hashes the state of a Raft node, so that the model checker can recognize states that it has already
//! explored. Two nodes with the same fingerprint respond to the same events in the same way.
//!
//! The model checker reaches equivalent states at different absolute times, with different write ids, and with
//! the node ids permuted. These values are therefore normalized. A time is hashed relative to the present, and
//! an age is capped at the timeout that it is compared with. A write is hashed by its position among the
//! pending writes. A node is hashed under the id that the caller maps it to.
//!
//! Some state is not hashed at all, which restricts the caller:
//!
//! * The settings, which do not change, and the state that only priorities and `Event::Contact` use. The caller
//!   must not use those two features.
//! * The random number generator and the election timers drawn from it. To trigger an election timeout, the
//!   caller must let 32 election timeouts pass before the `Wake`, because a candidate with a slow disk waits up
//!   to that long.
//! * The clocks of log time. The caller must keep its wall clocks at 0, and each leader's term shorter than a
//!   millisecond.
//! * Derived state: cached runs of entries, the contents of configurations, and the last `RoleChanged` and
//!   `WakeAt`.
//!
//! Every struct is destructured without `..`, so a new field causes a compile error here until it is either
//! hashed or explicitly ignored.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::hash::{Hash, Hasher};

use super::disk_health::{PATIENCE, Relief};
use super::election::LONGEST_TIMEOUTS;
use super::lease::Lease;
use super::progress::{LONGEST_TRIP, Progress, Sending, Transfer};
use super::queries::Queries;
use super::role::{Asking, Incoming, Leading, PendingReplies, State, Votes};
use super::sleep::Sleep;
use super::thrift::Thrift;
use super::transfer::Handover;
use super::writes::Write;
use super::{HardState, LogIndex, NodeId, Raft, SnapshotMeta};
use crate::time::Micros;

impl Raft {
    /// Hashes all state that determines this node's future behaviour into `hasher`. Each node id is first
    /// mapped through `names`. The hasher must be `Clone` so that unordered parts, such as peers, can be hashed
    /// separately and then sorted.
    pub fn fingerprint<H: Hasher + Clone>(&self, names: &dyn Fn(NodeId) -> NodeId, hasher: &mut H) {
        let Self {
            config,
            disk: _,
            can_do: _,
            is_thrifty: _,
            rng: _,
            now,
            hard: HardState { term, vote },
            vote_is_new,
            vote_write,
            log,
            membership,
            snapshot,
            unreadable,
            offered,
            stored,
            switch,
            writes,
            staged_bytes,
            is_full,
            // Only a replica with a database sets this, and no search has one.
            state_health: _,
            // Only a whole node sets these.
            shortage: _,
            is_retired: _,
            commit,
            applied,
            trials,
            requested,
            life,
            was_member,
            is_dismissed,
            queries,
            state,
            leader,
            replies,
            incoming,
            incoming_term,
            offsets: _,
            prolongs: _,
            marks_outages: _,
            heard: _,
            started: _,
            read_time: _,
            election_after: _,
            election_at: _,
            slow_link: _,
            sleep,
            preference: _,
            sticky_until,
            announced: _,
            armed: _,
            mode,
        } = self;
        (names(config.id), term, vote.map(names), vote_is_new).hash(hasher);
        let issued = writes.issued();
        place(*vote_write, writes.done(), issued).hash(hasher);
        (log.base(), log.stamp(log.base().index), log.last().index).hash(hasher);
        log.between(log.base().index + 1, LogIndex::MAX - 1).for_each(|entry| entry.hash(hasher));
        membership.history.iter().for_each(|(since, _)| since.hash(hasher));
        (snapshot.as_ref().map(position), unreadable).hash(hasher);
        offered.iter().for_each(|it| position(it).hash(hasher));
        switch.as_ref().map(|s| (position(&s.snapshot), s.keeps_suffix)).hash(hasher);
        (writes.submitted(), writes.persisted(), staged_bytes, commit, applied).hash(hasher);
        let patience = PATIENCE * config.election_timeout;
        for Write { id: _, last, bytes, since } in &writes.under_way {
            (last, bytes, self.age(*since, patience)).hash(hasher);
        }
        (is_full, stored).hash(hasher);
        (trials, requested).hash(hasher);
        (leader.map(names), now.mono < *sticky_until, *mode == super::Mode::Halted, was_member, is_dismissed)
            .hash(hasher);
        let Queries { waiting, last, asked_at } = queries;
        // The incarnation number affects only `ReadIndex` requests, so ignore it until the first request.
        if *last > 0 || !waiting.is_empty() {
            let age = self.age(*asked_at, config.heartbeat_interval);
            (life, waiting, last, age).hash(hasher);
        }
        let PendingReplies { vote, beat, installed, agreed, acknowledged, ack_is_due } = replies;
        let installed = installed.map(|(write, snapshot)| (place(write, writes.done(), issued), snapshot));
        (vote.map(names), beat, installed, agreed, acknowledged, ack_is_due).hash(hasher);
        if let Some(Incoming { meta, received, written, installing }) = incoming {
            (position(meta), received, written, installing, incoming_term).hash(hasher);
        }
        if let Some(Sleep {
            idle,
            busy_at,
            is_asleep,
            missing,
            order,
            calls,
            unsure_until,
            transfer,
            ordered_since,
            awake_until,
            is_removed,
        }) = sleep.as_deref()
        {
            let named = |ids: &BTreeSet<NodeId>| ids.iter().copied().map(names).collect::<BTreeSet<_>>();
            let order = order.as_ref().map(|(round, obeyed)| (round, named(obeyed)));
            (self.age(*busy_at, *idle), is_asleep, named(missing), order, calls).hash(hasher);
            (now.mono < *unsure_until, transfer.map(|(_, to)| to), is_removed).hash(hasher);
            (ordered_since.is_some(), now.mono < *awake_until).hash(hasher);
        }
        self.fingerprint_state(state, names, hasher);
    }

    fn fingerprint_state<H: Hasher + Clone>(
        &self,
        state: &State,
        names: &dyn Fn(NodeId) -> NodeId,
        hasher: &mut H,
    ) {
        core::mem::discriminant(state).hash(hasher);
        let timeout = self.config.election_timeout;
        match state {
            State::Follower => {}
            State::PreCandidate(asking) => {
                let Asking { votes, campaign } = &**asking;
                self.fingerprint_votes(votes, names, hasher);
                campaign.iter().for_each(|votes| self.fingerprint_votes(votes, names, hasher));
            }
            State::Candidate(votes) => self.fingerprint_votes(votes, names, hasher),
            State::Leader(lead) => {
                let Leading {
                    peers,
                    round,
                    beat_at,
                    tell_at,
                    widen_at,
                    thrift,
                    clock: _,
                    stamp: _,
                    reserved: _,
                    service: _,
                    clocks_at: _,
                    wrong_since: _,
                    corrected: _,
                    corrected_at: _,
                    prolonging: _,
                    timed_round: _,
                    timed_at: _,
                    round_trip: _,
                    uncommitted,
                    reads,
                    first,
                    agreed,
                    exempt,
                    snapshot_requests,
                    settled,
                    handover,
                    lease: Lease { departed, granted, until, revoked },
                    relief: Relief { rests_until, asked },
                    // Only a whole node overwrites a follower.
                    overwrite: _,
                } = &**lead;
                let left = |at: Micros| at.saturating_sub(self.now.mono);
                (round, left(*beat_at), tell_at.map(left), uncommitted, reads.named(names), first, settled)
                    .hash(hasher);
                widen_at.map(left).hash(hasher);
                if self.trials.are_on {
                    let mut requests =
                        Vec::from_iter(snapshot_requests.0.iter().map(|it| (names(it.0), it.1)));
                    requests.sort_unstable();
                    (agreed, exempt, requests).hash(hasher);
                }
                if self.is_thrifty {
                    let Thrift { last, is_committed, majority, until, held, leaves_at, rests_until } = thrift;
                    let mut majority: Vec<_> = majority.iter().copied().map(names).collect();
                    majority.sort_unstable();
                    let held = (held.map(|(first, ends)| (first, left(ends))), leaves_at.map(left));
                    (last, is_committed, majority, left(*until), held, left(*rests_until)).hash(hasher);
                }
                // Hash the peers that a read would ask. Ties between equally near peers are broken by the real
                // node id, so two states that differ only by renaming can still choose differently.
                self.nearest().map(|few| few.into_iter().map(names).collect::<Vec<_>>()).hash(hasher);
                if let Some(Handover { to, deadline, told, was_told, takes_any, transfer }) = handover {
                    (names(*to), left(*deadline), told, was_told, takes_any, transfer).hash(hasher);
                }
                let departed: Vec<_> =
                    departed.iter().map(|(round, at)| (round, self.age(*at, timeout))).collect();
                let mut granted: Vec<_> = granted.iter().map(|(&id, round)| (names(id), round)).collect();
                granted.sort_unstable();
                (departed, granted, left(*until), revoked).hash(hasher);
                (left(*rests_until), asked.map(names)).hash(hasher);
                let view = |(id, peer): (NodeId, &Progress)| {
                    let mut hasher = hasher.clone();
                    self.fingerprint_peer(peer, &mut hasher);
                    (names(id), hasher.finish())
                };
                let mut views: Vec<_> = peers.iter().map(view).collect();
                views.sort_unstable();
                views.hash(hasher);
            }
        }
    }

    fn fingerprint_votes<H: Hasher>(&self, votes: &Votes, names: &dyn Fn(NodeId) -> NodeId, hasher: &mut H) {
        let Votes { since, given, clocks: _, heard: _, by_transfer } = votes;
        let mut votes: Vec<_> = given.iter().map(|(&id, granted)| (names(id), granted)).collect();
        votes.sort_unstable();
        // While the candidate's own vote is being written, the elapsed time matters: it determines how long the
        // candidate will wait for the other votes.
        let limit = LONGEST_TIMEOUTS / 2 * self.config.election_timeout;
        let age = (!given.contains_key(&self.config.id)).then(|| self.age(*since, limit));
        (votes, by_transfer, age).hash(hasher);
    }

    fn fingerprint_peer<H: Hasher>(&self, peer: &Progress, hasher: &mut H) {
        let Progress {
            excused_until: _,
            matched,
            next,
            sending,
            catches_up,
            reading,
            told,
            contact,
            asked: _,
            round,
            clock: _,
            timed,
            trip,
            is_passed_over,
        } = peer;
        is_passed_over.hash(hasher);
        let timeout = self.config.election_timeout;
        // The age of `contact` is compared with the timeout by both `>=` and `>`, so cap it at `timeout + 1` to
        // keep the two cases distinct.
        let silent = peer.silent_since().map(|since| self.age(since, timeout));
        (matched, next, catches_up, told, self.age(*contact, timeout + 1), silent, round).hash(hasher);
        (timed.map(|(round, left)| (round, self.age(left, LONGEST_TRIP))), trip).hash(hasher);
        (reading, core::mem::discriminant(sending)).hash(hasher);
        match sending {
            Sending::Probe { sent, bare } => {
                (sent.map(|at| self.age(at, self.config.heartbeat_interval)), bare).hash(hasher);
            }
            // Ignore `since` for an empty window, because the next append overwrites it.
            Sending::Replicate(window) if window.is_empty() => {}
            Sending::Replicate(window) => (&window.appends, self.age(window.since, timeout)).hash(hasher),
            Sending::Snapshot(transfer) => {
                let Transfer { meta, written, asked, deadline, paused, refusals, idle } = &**transfer;
                let left = deadline.saturating_sub(self.now.mono);
                (position(meta), written, asked, left, paused, refusals, idle).hash(hasher);
            }
        }
    }

    /// Returns the time elapsed since `at`, capped at `limit`. Ages above the limit all behave the same.
    fn age(&self, at: Micros, limit: Micros) -> Micros {
        self.now.mono.saturating_sub(at).min(limit)
    }
}

/// Normalizes a write id: returns 0 if the write is durable, and otherwise its position among the pending
/// writes, counting the newest as 1.
fn place(write: u64, done: u64, issued: u64) -> u64 {
    if write <= done { 0 } else { 1 + issued.saturating_sub(write) }
}

/// Returns the fields that identify a snapshot. The configuration is omitted, because it follows from the
/// entries that the snapshot covers.
fn position(meta: &SnapshotMeta) -> (super::SnapshotId, u64) {
    (meta.id, meta.len)
}
