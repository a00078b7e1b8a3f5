//! What a core's future depends on, as input to a hash: two cores of one fingerprint answer the same events alike.
//!
//! An explorer of all interleavings meets the same situation at many times of day, under many write ids and in every
//! permutation of the nodes. So absolute time, ids of writes and names are left out: a time counts by what it still
//! decides (an age up to the limit that it is held against), a write by its place in the stream, a node by the name that
//! the caller gives it. Left out entirely are
//!
//! * the settings, which do not change, and what only priorities and `Event::Contact` use: a caller must do without them;
//! * the generator, and the deadlines drawn from it: a caller must let 32 election timeouts pass before the `Wake` that is
//!   to end one, as a candidate whose own disk is slow waits for up to so long;
//! * the clocks of log time: a caller must keep its wall clocks at 0, and a term of office shorter than a millisecond;
//! * what follows from the rest: remembered runs, contents of configurations, what was last announced and asked for.
//!
//! Every structure is taken apart without `..`, so that a new field does not compile before its place here is decided.

use alloc::vec::Vec;
use core::hash::{Hash, Hasher};

use super::disk_health::{PATIENCE, Relief};
use super::election::LONGEST_TIMEOUTS;
use super::lease::Lease;
use super::progress::{LONGEST_TRIP, Progress, Sending, Transfer};
use super::queries::Queries;
use super::role::{Asking, Incoming, Leading, PendingReplies, State, Votes};
use super::thrift::Thrift;
use super::transfer::Handover;
use super::writes::Write;
use super::{HardState, LogIndex, NodeId, Raft, SnapshotMeta};
use crate::time::Micros;

impl Raft {
    /// Feeds `hasher` all that decides how this core will answer, with every node called by the name that `names` gives
    /// it. `H` is cloned for parts that have no order.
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
            switch,
            writes,
            staged_bytes,
            is_full,
            commit,
            applied,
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
            heard: _,
            started: _,
            read_time: _,
            election_after: _,
            election_at: _,
            slow_link: _,
            preference: _,
            sticky_until,
            announced: _,
            armed: _,
            halted,
        } = self;
        (names(config.id), term, vote.map(names), vote_is_new).hash(hasher);
        let issued = writes.issued();
        place(*vote_write, writes.done(), issued).hash(hasher);
        (log.base(), log.stamp(log.base().index), log.last().index).hash(hasher);
        log.between(log.base().index + 1, LogIndex::MAX - 1).for_each(|entry| entry.hash(hasher));
        membership.history.iter().for_each(|(since, _)| since.hash(hasher));
        (snapshot.as_ref().map(position), unreadable).hash(hasher);
        switch.as_ref().map(|s| (position(&s.snapshot), s.keeps_suffix)).hash(hasher);
        (writes.submitted(), writes.persisted(), staged_bytes, commit, applied).hash(hasher);
        let patience = PATIENCE * config.election_timeout;
        for Write { id: _, last, bytes, since } in &writes.under_way {
            (last, bytes, self.age(*since, patience)).hash(hasher);
        }
        is_full.hash(hasher);
        (leader.map(names), now.mono < *sticky_until, halted, was_member, is_dismissed).hash(hasher);
        let Queries { waiting, last, asked_at } = queries;
        // Which life it is decides nothing before the first query.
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
                    clocks_at: _,
                    wrong_since: _,
                    corrected: _,
                    corrected_at: _,
                    prolonging: _,
                    timed_round: _,
                    uncommitted,
                    reads,
                    first,
                    settled,
                    handover,
                    lease: Lease { departed, granted, until, revoked },
                    relief: Relief { rests_until, asked },
                } = &**lead;
                let left = |at: Micros| at.saturating_sub(self.now.mono);
                (round, left(*beat_at), tell_at.map(left), uncommitted, reads.named(names), first, settled)
                    .hash(hasher);
                widen_at.map(left).hash(hasher);
                if self.is_thrifty {
                    let Thrift { last, is_committed, majority, until, held, leaves_at, rests_until } = thrift;
                    let mut majority: Vec<_> = majority.iter().copied().map(names).collect();
                    majority.sort_unstable();
                    let held = (held.map(|(first, ends)| (first, left(ends))), leaves_at.map(left));
                    (last, is_committed, majority, left(*until), held, left(*rests_until)).hash(hasher);
                }
                // Of equally near peers the one with the lowest number is asked, whatever it is called.
                self.nearest().map(|few| few.into_iter().map(names).collect::<Vec<_>>()).hash(hasher);
                if let Some(Handover { to, deadline, told, transfer }) = handover {
                    (names(*to), left(*deadline), told, transfer).hash(hasher);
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
        // What the own disk takes decides how long the others have.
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
            told,
            contact,
            asked: _,
            round,
            clock: _,
            timed,
            trip,
        } = peer;
        let timeout = self.config.election_timeout;
        // Compared with the timeout in both ways, at least as long and longer.
        let silent = peer.silent_since().map(|since| self.age(since, timeout));
        (matched, next, catches_up, told, self.age(*contact, timeout + 1), silent, round).hash(hasher);
        (timed.map(|(round, left)| (round, self.age(left, LONGEST_TRIP))), trip).hash(hasher);
        core::mem::discriminant(sending).hash(hasher);
        match sending {
            Sending::Probe { sent, bare } => {
                (sent.map(|at| self.age(at, self.config.heartbeat_interval)), bare).hash(hasher);
            }
            // When nothing is on its way, the next append sets the time anew.
            Sending::Replicate(window) if window.is_empty() => {}
            Sending::Replicate(window) => (&window.appends, self.age(window.since, timeout)).hash(hasher),
            Sending::Snapshot(transfer) => {
                let Transfer { meta, written, asked, deadline, paused, refusals, idle } = &**transfer;
                let left = deadline.saturating_sub(self.now.mono);
                (position(meta), written, asked, left, paused, refusals, idle).hash(hasher);
            }
        }
    }

    /// How long ago `at` was, as far as anything asks.
    fn age(&self, at: Micros, limit: Micros) -> Micros {
        self.now.mono.saturating_sub(at).min(limit)
    }
}

/// The place of a write in what is still under way; 0 when it is done.
fn place(write: u64, done: u64, issued: u64) -> u64 {
    if write <= done { 0 } else { 1 + issued.saturating_sub(write) }
}

/// What tells snapshots apart; the configuration in it follows from the entries that it covers.
fn position(meta: &SnapshotMeta) -> (super::SnapshotId, u64) {
    (meta.id, meta.len)
}
