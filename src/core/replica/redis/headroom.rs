//! Keeps a write out of the log if it would not fit into the memory of the leader and of a majority of the voters.
//!
//! Each node applies each entry, and applies it again after a restart. A write that needs more memory than the
//! nodes have would therefore get them all killed, again and again. So the leader has the state machine
//! [weigh](StateMachine::weigh_against_headroom) each write against the *headroom*, which is the memory that both the
//! leader and a majority have left. A member that has less waits (`shortage.rs`).
//!
//! A write that does not fit is replaced by a command that only replies with an error. That command enters the
//! log, because it must pass the write's session: the retry of a write that has already run then gets its first
//! reply.
//!
//! Writes that fit one by one may not fit together. The leader deducts what it has promised to unapplied
//! writes, and once that is an eighth of the headroom, later writes wait until the promised writes have been
//! applied.
//!
//! A heavy read endangers only the node that runs it, so that node weighs it against its own headroom (`heavy.rs`).

use bytes::Bytes;

use crate::budget::SPARE;
use crate::raft::LogIndex;
use crate::replica::envelope::Envelope;
use crate::replica::{Actions, Replica, Request, StateMachine, Wrapped};

/// What the leader knows about memory, besides the budget of its own process.
#[derive(Debug, Default)]
pub(in crate::replica) struct Headroom {
    /// The headroom that the other voters of a majority have reported, and the size of the data at which they would
    /// have none left, both in bytes.
    of_peers: Option<(u64, u64)>,
    /// The bytes that this process has used at its last few health reports.
    recently_used: [u64; 4],
    /// The bytes that were promised to the writes at the log index `first` or later. As in `lag.rs`, the sum
    /// restarts when the first of these writes is applied.
    promised: u64,
    first: LogIndex,
}

impl<S: StateMachine> Replica<S> {
    /// Takes the headroom of the voters that this node needs for a majority, and the most data that they can hold, in
    /// bytes. `None` says that they have no memory limit.
    pub(crate) fn set_headroom_of_peers(&mut self, of_peers: Option<(u64, u64)>) {
        self.headroom.of_peers = of_peers;
    }

    /// Returns this node's headroom and the size of its data for its health report, if it has a memory limit.
    pub(crate) fn report_headroom(&mut self) -> Option<(u64, u64)> {
        self.headroom.recently_used.rotate_left(1);
        self.headroom.recently_used[3] = self.policy.memory_budget.used();
        let headroom = self.policy.memory_budget.headroom()?;
        Some((if self.lags_for_memory() { 0 } else { headroom }, self.usage().bytes.unwrap_or(0)))
    }

    /// Estimates the headroom that those voters will have once they have applied what this node has.
    ///
    /// A report may be a second old, and its member may lag. So the growth of the data since then is deducted,
    /// but only as far as this process has grown lately, because the gaps of a sparse string take no memory.
    fn headroom_of_peers(&self) -> Option<u64> {
        let (reported, most_data) = self.headroom.of_peers?;
        let lowest = self.headroom.recently_used.into_iter().min().unwrap_or(0);
        let by_process = reported.saturating_sub(self.policy.memory_budget.used().saturating_sub(lowest));
        let by_data = most_data.saturating_sub(self.machine.state.hooks().usage().bytes.unwrap_or(0));
        Some(by_data.max(by_process).min(reported))
    }

    #[inline]
    fn has_memory_limit(&self) -> bool {
        self.policy.memory_budget.limit.is_some() || self.headroom.of_peers.is_some()
    }

    /// Returns the bytes that the next write may take, or `None` if no memory limit applies.
    pub(in crate::replica) fn headroom(&self) -> Option<u64> {
        let least =
            [self.policy.memory_budget.headroom(), self.headroom_of_peers()].into_iter().flatten().min()?;
        let is_pending = self.machine.applied.index < self.headroom.first;
        Some(least.saturating_sub(if is_pending { self.headroom.promised } else { 0 }))
    }

    /// Returns whether `request` may be proposed as it is, with no later write waiting for it. Otherwise it
    /// must pass through the write queue, which calls [`fit_into_memory`](Self::fit_into_memory).
    #[inline]
    pub(in crate::replica) fn is_light_on_memory(&mut self, request: &Request) -> bool {
        !self.has_memory_limit() || self.promise_memory(request, false) == Ok(false)
    }

    /// Replaces the command of `request` by an error if it would not fit. Returns whether later writes must
    /// wait until `request` is applied.
    pub(in crate::replica) fn fit_into_memory(
        &mut self,
        request: &mut Request,
        out: &mut Actions<S>,
    ) -> bool {
        self.promise_memory(request, true).unwrap_or_else(|refusal| {
            replace_command(request, refusal);
            // If the command held the effects of a script, the fork has them.
            self.drop_fork(out);
            false
        })
    }

    /// Weighs `request`, and returns whether later writes must wait for it. If they must, promises the memory
    /// only if they `can_wait`. Fails with the command that refuses `request`.
    #[inline(never)]
    fn promise_memory(&mut self, request: &Request, can_wait: bool) -> Result<bool, Bytes> {
        let (Some(headroom), Some(command), Some((next, _))) =
            (self.headroom(), request.command_within(), self.raft.next_entry())
        else {
            return Ok(false);
        };
        let is_reply_kept = match request.bare() {
            Request::Wrapped(Wrapped(data)) => matches!(Envelope::decode(data), Some(Envelope::Once { .. })),
            bare => matches!(bare, Request::Once { .. }),
        };
        let bytes = self.machine.state.hooks().weigh_against_headroom(command, is_reply_kept, headroom)?;
        let it = &mut self.headroom;
        if self.machine.applied.index >= it.first {
            (it.first, it.promised) = (next.index, 0);
        }
        let promised = it.promised.saturating_add(bytes);
        let holds_later_writes = bytes > 0 && promised > headroom.saturating_add(SPARE) / 8;
        if can_wait || !holds_later_writes {
            it.promised = promised;
        }
        if can_wait && holds_later_writes {
            // The promise must last until this write is applied, and not only the earlier writes.
            it.first = next.index;
        }
        Ok(holds_later_writes)
    }
}

/// Replaces the command of a write, and keeps its session, its owner and its origin.
fn replace_command(request: &mut Request, new: Bytes) {
    let len = request.command_within().map_or(0, <[u8]>::len);
    match request.bare_mut() {
        Request::Write(command) | Request::Once { command, .. } => *command = new,
        Request::Wrapped(Wrapped(data)) => *data = [&data[..data.len() - len], &new[..]].concat().into(),
        _ => {}
    }
}
