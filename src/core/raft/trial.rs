//! Lets a leader take back a command that it cannot run, although a majority has stored it.
//!
//! Raft commits an entry as soon as a majority has it, and every node must then run it. If the command panics, every
//! node ends, at every start. With *trials*, the leader runs each entry of its own term first:
//!
//! 1. An entry that a majority has stored is *agreed*. The leader hands it to its own state, and tells nobody.
//! 2. The entry is committed once it has [passed](Raft::pass_trials) there. Only then do the followers run it.
//! 3. If it [fails](Raft::fail_trial), the leader starts an election with its log as it is. Having won, it cuts its log
//!    before that entry, and appends a *void* in its place. The followers replace their entries as after any election.
//!
//! The failed entry is not in the committed log, so a void needs no rule at a follower, in a replay or in a snapshot.
//! The entries after it are cut too. Their callers send them again, and each gets a trial of its own.
//!
//! The cut is safe because nobody can have run these entries. Their own leader has not committed them. A later leader
//! commits them only with an entry of its own term, and then a majority refuses to vote for a log that lacks that entry.
//!
//! A leader that steps down for another reason commits what is agreed, because its successor will. An entry of an earlier
//! term gets no trial, because its own leader may have run it and replied. A failure there cannot be taken back.

use alloc::boxed::Box;
use core::mem;

use bytes::Bytes;

use super::role::State;
use super::{Actions, LogId, LogIndex, Raft, TransferFailed};

/// What a node keeps about trials beyond its leadership.
#[derive(Debug, Default, Clone, Hash)]
pub(super) struct Trials {
    pub(super) are_on: bool,
    /// Whether the embedder has reported a result since the last event.
    pub(super) has_news: bool,
    /// Whether the embedder's state is at work, and has not stalled.
    is_state_working: bool,
    verdict: Option<Box<Verdict>>,
}

/// The replacement of an entry that has failed, until this node wins an election.
#[derive(Debug, Clone, Hash)]
struct Verdict {
    index: LogIndex,
    /// The end of the log at the time of the failure.
    last: LogId,
    void: Bytes,
}

impl Raft {
    /// Makes a leader commit an entry of its own term only after the embedder has run it. [`Apply`](super::Action::Apply)
    /// then also has the entries that are [on trial](Self::is_on_trial).
    pub(crate) fn hold_trials(&mut self) {
        self.trials.are_on = true;
        if let State::Leader(lead) = &mut self.state {
            lead.passed = lead.passed.max(self.commit);
        }
    }

    /// Ends the trials, because the embedder runs each command before it proposes it. A step must follow.
    pub(crate) fn end_trials(&mut self) {
        if mem::take(&mut self.trials.are_on) {
            self.trials.has_news = true;
            self.commit_to(self.agreed());
        }
    }

    /// Returns the index from which this leader can still take entries back.
    #[inline]
    pub(crate) fn first_on_trial(&self) -> LogIndex {
        match &self.state {
            State::Leader(lead) if self.trials.are_on => lead.passed + 1,
            _ => LogIndex::MAX,
        }
    }

    /// Returns whether the entry at `index`, which an `Apply` has handed out, can still be taken back.
    #[inline]
    pub(crate) fn is_on_trial(&self, index: LogIndex) -> bool {
        index >= self.first_on_trial()
    }

    pub(crate) const fn set_state_working(&mut self, is_working: bool) {
        self.trials.is_state_working = is_working;
    }

    /// Returns whether the result of a trial is on its way. A planned end of the leadership waits for it, because a successor
    /// could not take the command back.
    pub(crate) fn awaits_trial(&self) -> bool {
        planted!("slow-trial-is-abandoned" => return false);
        self.trials.is_state_working && self.is_on_trial(self.agreed())
    }

    /// Returns the last index that the embedder may run.
    #[inline]
    pub(crate) fn agreed(&self) -> LogIndex {
        if let State::Leader(lead) = &self.state { lead.agreed.max(self.commit) } else { self.commit }
    }

    /// Reports that the embedder has run the entries up to `index`. A step must follow.
    #[inline]
    pub(crate) fn pass_trials(&mut self, index: LogIndex) {
        if self.is_on_trial(index)
            && let State::Leader(lead) = &mut self.state
        {
            lead.passed = index;
            self.trials.has_news = true;
            self.commit_to(index);
        }
    }

    /// Reports that the entry at `index` has failed, and that those before it have passed. `void` is the command to put in
    /// its place. The embedder must forget all entries from `index` on, and a step must follow.
    ///
    /// Returns `false` if the entry cannot be taken back any more.
    pub(crate) fn fail_trial(&mut self, index: LogIndex, void: Bytes) -> bool {
        if !self.is_on_trial(index) || !self.may_campaign() {
            return false;
        }
        self.pass_trials(index - 1);
        if let State::Leader(lead) = &mut self.state {
            lead.agreed = index - 1;
        }
        self.applied = index - 1;
        self.trials.verdict = Some(Box::new(Verdict { index, last: self.log.last(), void }));
        self.trials.has_news = true;
        true
    }

    /// Returns whether an entry has failed since the last step. `Apply` actions of that step no longer count.
    #[inline]
    pub(crate) fn has_just_failed(&self) -> bool {
        self.trials.verdict.is_some() && matches!(self.state, State::Leader(_))
    }

    #[inline]
    pub(crate) fn has_trial_news(&self) -> bool {
        self.trials.has_news && !self.is_halted()
    }

    /// Emits `Apply` for the entries that have just come on trial, and returns whether there are any. An embedder that runs
    /// them before it ends the batch lets the batch's messages carry their commit.
    #[inline]
    pub(crate) fn begin_trials(&mut self, out: &mut Actions) -> bool {
        let is_due = self.applied < self.agreed() && self.is_on_trial(self.agreed()) && !self.is_halted();
        if is_due {
            self.apply(out);
        }
        is_due
    }

    /// Acts on the results that the embedder has reported.
    pub(super) fn follow_trials(&mut self, out: &mut Actions) {
        if !mem::take(&mut self.trials.has_news) || self.is_halted() {
            return;
        }
        if self.has_just_failed() {
            if let Some(successor) = self.transferring() {
                self.abort_handover(TransferFailed::TimedOut(successor), out);
            }
            self.become_follower(self.hard.term, None, out);
            // The voters may ignore their leader's lease, because this node is that leader.
            self.campaign(true);
        }
        self.follow_event(out);
    }

    /// Cuts the entry that has failed from the log of a node that has just won an election, and returns its void. Does nothing
    /// if another leader has changed the log meanwhile.
    pub(super) fn cut_failed_entry(&mut self) -> Option<Bytes> {
        let Verdict { index, last, void } = *self.trials.verdict.take()?;
        let is_unchanged =
            (self.log.last() == last && self.commit < index) || planted!("verdict-outlives-its-log");
        is_unchanged.then(|| {
            self.truncate(index);
            void
        })
    }
}
