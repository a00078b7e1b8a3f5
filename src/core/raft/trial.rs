//! Lets a leader take back a command that it cannot run, although a majority has stored it.
//!
//! Raft commits an entry as soon as a majority has it, and every node must then run it. If the command panics, no node
//! gets past it. With *trials*, a command is committed only after a leader has run it:
//!
//! 1. An entry that Raft would commit is *agreed*. The leader hands it to its own state, and tells nobody. That includes the
//!    commands that it has inherited from earlier leaders.
//! 2. The entry is committed once it has [passed](Raft::pass_trials) there. Only then do the followers run it. A leader that
//!    steps down finishes the trials that it has begun.
//! 3. If it [fails](Raft::fail_entry), the leader finds out whether an earlier leader has passed it (`inquiry.rs`).
//! 4. If none has, the leader starts an election with its log as it is. Having won, it cuts its log before that entry, and
//!    appends a *void* in its place. The followers replace their entries as after any election.
//!
//! The failed entry is not in the committed log, so a void needs no rule at a follower, in a replay or in a snapshot.
//! The entries after it are cut too. Their callers send them again, and each gets a trial of its own.
//!
//! The cut is safe because nobody can have run these entries. No earlier leader has committed them, or ever will. A later
//! leader commits them only with an entry of its own term, and then a majority refuses to vote for a log that lacks that entry.
//!
//! A committed entry is never taken back, because a node has run it and may have replied. A node at which it fails gets no
//! further entry to apply, until it [tries again](Raft::retry_entry) or has a snapshot (`snapshot_requests.rs`).

use alloc::boxed::Box;
use core::mem;

use bytes::Bytes;

use super::inquiry::LedTerms;
use super::role::State;
use super::{Actions, EntryKind, LogId, LogIndex, Raft, Term, TransferFailed};

/// What a node keeps about trials beyond its leadership.
#[derive(Debug, Default, Clone, Hash)]
pub(super) struct Trials {
    pub(super) are_on: bool,
    /// Whether the embedder has reported a result since the last event.
    pub(super) has_news: bool,
    /// Whether that result was a failure.
    has_just_failed: bool,
    /// Whether the embedder's state is unlikely to finish its trials soon.
    is_state_stuck: bool,
    /// Whether the embedder runs only those entries that this node's own disk has.
    waits_for_disk: bool,
    /// The last index that the embedder has run.
    pub(super) ran: LogIndex,
    /// An index that an earlier process of this node has run. The commit index on its disk may be older.
    pub(super) ran_before: LogIndex,
    pub(super) led: LedTerms,
    pub(super) failure: Option<Box<Failure>>,
}

/// An entry that the embedder could not run. Neither it nor a later entry is handed out.
#[derive(Debug, Clone, Hash)]
pub(super) struct Failure {
    pub(super) index: LogIndex,
    /// The command to put in its place, if any can stand for it.
    pub(super) void: Option<Bytes>,
    /// The leaders up to this term have not passed the entry.
    pub(super) cleared: Term,
    /// The end of the log at the time when this node decided to cut it.
    pub(super) verdict: Option<LogId>,
}

impl Raft {
    /// Makes a leader commit a command only after the embedder has run it. [`Apply`](super::Action::Apply) then also has the
    /// entries that are [on trial](Self::is_on_trial).
    pub(crate) fn hold_trials(&mut self) {
        self.trials.are_on = true;
    }

    /// Says that the embedder runs an entry only once this node's own disk has it, as a database does.
    pub(crate) const fn try_only_stored_entries(&mut self) {
        self.trials.waits_for_disk = true;
    }

    /// Ends the trials, because the embedder runs each command before it proposes it. A step must follow.
    pub(crate) fn end_trials(&mut self) {
        if mem::take(&mut self.trials.are_on) {
            self.trials.has_news = true;
            self.commit_to(self.agreed());
        }
    }

    /// Returns the index from which entries are committed only after they have passed at this node or another.
    #[inline]
    pub(super) fn first_on_trial(&self) -> LogIndex {
        match &self.state {
            _ if !self.trials.are_on => LogIndex::MAX,
            State::Leader(lead) => lead.exempt.max(self.commit) + 1,
            State::Follower | State::PreCandidate(_) | State::Candidate(_) => self.commit + 1,
        }
    }

    /// Returns whether the entry at `index`, which an `Apply` has handed out, is committed only if it passes.
    #[inline]
    pub(crate) fn is_on_trial(&self, index: LogIndex) -> bool {
        index >= self.first_on_trial()
    }

    /// Returns whether the entry `id` is on trial, and has outlasted the leader that appended it. It may be the reason.
    #[inline]
    pub(crate) fn is_suspect(&self, id: LogId) -> bool {
        id.term < self.hard.term && self.is_on_trial(id.index)
    }

    /// Returns the last index that a node which has just won an election may commit without a trial: the no-op that it is
    /// about to append, unless it has inherited a command.
    pub(super) fn last_exempt(&self) -> LogIndex {
        let end = self.log.last().index + 1;
        planted!("inherited-entry-gets-no-trial" => return end);
        let mut inherited = self.log.between(self.last_passed() + 1, LogIndex::MAX - 1);
        inherited.find(|it| it.kind == EntryKind::Command).map_or(end, |it| it.id.index - 1)
    }

    /// Reports that an earlier process of this node has run the entries up to `index`, so that they are never taken back.
    pub(crate) fn recall_passed(&mut self, index: LogIndex) {
        planted!("stored-results-are-no-evidence" => return);
        self.trials.ran_before = index;
    }

    /// Returns the last index of which this node knows that it has passed somewhere.
    pub(super) fn last_passed(&self) -> LogIndex {
        self.commit.max(self.trials.ran_before)
    }

    pub(crate) const fn set_state_stuck(&mut self, is_stuck: bool) {
        self.trials.is_state_stuck = is_stuck;
    }

    /// Returns whether the result of a trial is on its way. A planned end of the leadership waits for it, because a successor
    /// would run the command again, and could take it back only while this process lives.
    pub(crate) fn awaits_trial(&self) -> bool {
        planted!("slow-trial-is-abandoned" => return false);
        // A former leader at which the entry has failed stays for its successor's inquiry.
        let failed = self.trials.failure.as_ref().filter(|_| !planted!("stop-abandons-an-inquiry"));
        self.will_try(failed.map_or(self.agreed(), |it| it.index))
    }

    /// Returns whether the entry at `index` is on trial, and the embedder's state is going to get to it.
    pub(super) fn will_try(&self, index: LogIndex) -> bool {
        let is_never_stored = self.trials.waits_for_disk
            && index > self.writes.persisted()
            && (self.is_full || self.disk_stall().is_some())
            && !planted!("transfer-awaits-a-failing-disk");
        !self.trials.is_state_stuck && !is_never_stored && self.is_on_trial(index)
    }

    /// Returns the last index that is committed, or that this node has found agreed as a leader.
    #[inline]
    pub(crate) fn agreed(&self) -> LogIndex {
        let own = if let State::Leader(lead) = &self.state { lead.agreed } else { 0 };
        own.max(self.applied).max(self.commit)
    }

    /// Returns the last index that the embedder may run.
    #[inline]
    pub(super) fn runnable(&self) -> LogIndex {
        self.trials.failure.as_ref().map_or(LogIndex::MAX, |it| it.index - 1).min(self.agreed())
    }

    /// Reports that the embedder has run the entries up to `index`. A step must follow.
    #[inline]
    pub(crate) fn pass_trials(&mut self, index: LogIndex) {
        self.trials.ran = index;
        if self.is_on_trial(index) {
            self.trials.has_news = true;
            self.commit_to(index);
        }
    }

    /// Reports that the entry at `index` has failed, and that those before it have passed. `void` is the command to put in
    /// its place, if there can be one. The embedder must forget all entries from `index` on, and a step must follow.
    pub(crate) fn fail_entry(&mut self, index: LogIndex, void: Option<Bytes>) {
        self.pass_trials(index - 1);
        self.applied = index - 1;
        self.trials.failure = Some(Box::new(Failure { index, void, cleared: 0, verdict: None }));
        self.trials.has_news = true;
        self.trials.has_just_failed = true;
        self.reach_verdict();
    }

    /// Returns whether an entry has failed since the last step. `Apply` actions of that step no longer count.
    #[inline]
    pub(crate) fn has_just_failed(&self) -> bool {
        self.trials.has_just_failed
    }

    /// Returns whether this node has decided to take back the entry that has failed, and only lacks the votes.
    pub(crate) fn has_verdict(&self) -> bool {
        self.trials.failure.as_ref().is_some_and(|it| it.verdict.is_some())
    }

    /// Hands out the entry that has failed once more, unless that would be in vain or would undo other work. A step must follow.
    pub(crate) fn retry_entry(&mut self) {
        let (commit, leads) = (self.commit, matches!(self.state, State::Leader(_)));
        let may_retry = |it: &mut Box<Failure>| it.index <= commit || (leads && it.verdict.is_none());
        if !self.is_receiving_snapshot() && self.trials.failure.take_if(may_retry).is_some() {
            self.request_snapshot(None);
        }
    }

    /// Returns whether entries are withheld from the embedder, because one has failed.
    pub(crate) const fn withholds_entries(&self) -> bool {
        self.trials.failure.is_some()
    }

    #[inline]
    pub(crate) fn has_trial_news(&self) -> bool {
        self.trials.has_news && !self.is_halted()
    }

    /// Emits `Apply` for the entries that have just come on trial, and returns whether there are any. An embedder that runs
    /// them before it ends the batch lets the batch's messages carry their commit.
    #[inline]
    pub(crate) fn begin_trials(&mut self, out: &mut Actions) -> bool {
        let last = self.runnable();
        let is_due = self.applied < last && self.is_on_trial(last) && !self.is_halted();
        if is_due {
            self.apply(out);
        }
        is_due
    }

    /// Acts on the results that the embedder has reported.
    pub(super) fn follow_trials(&mut self, out: &mut Actions) {
        self.trials.has_just_failed = false;
        if !mem::take(&mut self.trials.has_news) || self.is_halted() {
            return;
        }
        if self.trials.failure.is_some() {
            self.poll_failure(out);
        }
        self.follow_event(out);
    }

    /// Lets a leader go on with its inquiry, or begin the election after which it cuts the entry that has failed.
    #[cold]
    pub(super) fn poll_failure(&mut self, out: &mut Actions) {
        self.reach_verdict();
        if !self.has_verdict() {
            return self.inquire(out);
        }
        if matches!(self.state, State::Leader(_)) {
            if let Some(successor) = self.transferring() {
                self.abort_handover(TransferFailed::TimedOut(successor), out);
            }
            self.become_follower(self.hard.term, None, out);
            // The voters may ignore their leader's lease, because this node is that leader.
            self.campaign(true);
        }
    }

    /// Decides to take back the entry that has failed, if this node leads and knows that no leader has passed it.
    fn reach_verdict(&mut self) {
        if self.unheard_term().is_none() {
            self.take_back_entry();
        }
    }

    /// Decides to take back the entry that has failed, whether or not an earlier leader has passed it. Returns `false`
    /// unless this node leads, and that entry is an uncommitted command. A step must follow.
    pub(crate) fn take_back_entry(&mut self) -> bool {
        let is_possible = matches!(self.state, State::Leader(_)) && self.may_campaign();
        let (commit, last) = (self.commit, self.log.last());
        let failure = self.trials.failure.as_mut();
        let Some(failure) = failure.filter(|it| is_possible && it.index > commit && it.void.is_some()) else {
            return false;
        };
        self.trials.has_news |= failure.verdict.replace(last).is_none();
        true
    }

    /// Cuts the entry that has failed from the log of a node that has just won an election, and returns its void. Does nothing
    /// if another leader has changed the log meanwhile.
    pub(super) fn cut_failed_entry(&mut self) -> Option<Bytes> {
        let failure = self.trials.failure.as_mut()?;
        let (index, last, void) = (failure.index, failure.verdict.take()?, failure.void.clone()?);
        let is_unchanged =
            (self.log.last() == last && self.commit < index) || planted!("verdict-outlives-its-log");
        is_unchanged.then(|| {
            self.truncate(index);
            void
        })
    }

    /// Forgets a failure at the index `from` or later, so that the entries from there on are handed out again.
    pub(crate) fn forget_failure(&mut self, from: LogIndex) {
        self.trials.failure.take_if(|it| from <= it.index);
    }
}
