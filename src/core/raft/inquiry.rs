//! Finds out whether an earlier leader has passed an entry that has failed its trial (`trial.rs`).
//!
//! Only a leader runs an entry before it is committed, and only after a majority has stored an entry of that leader's term.
//! The term of each leader that may have passed the failed entry therefore appears in the log, at that entry or after it. The
//! present leader asks about each of these terms in turn:
//!
//! * The process that led the term *clears* it, once it has finished its trials without committing the entry. It runs the
//!   entry again only in a later term of its own, which then appears in the log too.
//! * Any node that has committed the entry says so, and the leader then commits it too.
//!
//! Suppose that node 1 leads term 4, and stands still for a second in a command that then panics. Node 2 leads term 5 by
//! then, and the command panics there too. Node 1 clears term 4, so node 2 takes the command back.
//!
//! Nothing of this is stored. A leader that has passed an entry replies at once, and may crash before its disk knows of
//! that. So no later process of the same node can clear its term. The inquiry then stays open, until the entry passes
//! somewhere or an operator [has it taken back](Raft::take_back_entry).

use alloc::collections::VecDeque;

use super::role::State;
use super::{Action, Actions, LogIndex, Message, NodeId, Raft, Term};

/// The number of its own terms that a process remembers.
const REMEMBERED_TERMS: usize = 1024;

/// The latest terms in which this process has led and held trials, in ascending order.
#[derive(Debug, Default, Clone, Hash)]
pub(super) struct LedTerms(VecDeque<Term>);

impl LedTerms {
    pub(super) fn push(&mut self, term: Term) {
        if self.0.len() == REMEMBERED_TERMS {
            self.0.pop_front();
        }
        self.0.push_back(term);
    }

    fn contains(&self, term: Term) -> bool {
        self.0.binary_search(&term).is_ok()
    }
}

impl Raft {
    /// Returns the first term whose leader may have passed the uncommitted entry that has failed.
    pub(crate) fn unheard_term(&self) -> Option<Term> {
        planted!("inherited-entry-is-cut-unasked" => return None);
        let failure = self.trials.failure.as_ref().filter(|it| it.index > self.commit)?;
        let mut terms = self.log.between(failure.index, LogIndex::MAX - 1).map(|it| it.id.term);
        terms.find(|term| {
            *term > failure.cleared && *term != self.own_term() && !self.trials.led.contains(*term)
        })
    }

    /// Returns the term that this node leads, or 0.
    fn own_term(&self) -> Term {
        if matches!(self.state, State::Leader(_)) { self.hard.term } else { 0 }
    }

    /// Makes a leader ask all peers about that term. Runs at each heartbeat, because a message may be lost, and a peer may
    /// still be trying the entry.
    pub(super) fn inquire(&self, out: &mut Actions) {
        let (State::Leader(lead), Some(about)) = (&self.state, self.unheard_term()) else { return };
        for (to, _) in lead.peers.iter() {
            out.push(Action::Send { to, message: Message::Inquiry { term: self.hard.term, about } });
        }
    }

    #[cold]
    pub(super) fn on_inquiry(&mut self, from: NodeId, about: Term, out: &mut Actions) {
        if !self.hear_leader(from, out) {
            return;
        }
        let has_led = self.trials.led.contains(about) || planted!("any-process-clears-a-term");
        let has_finished = self.applied <= self.commit || planted!("term-is-cleared-during-a-trial");
        let cleared = if has_led && has_finished { about } else { 0 };
        self.send(
            from,
            Message::InquiryReply { term: self.hard.term, cleared, commit: self.last_passed() },
            out,
        );
    }

    #[cold]
    pub(super) fn on_inquiry_reply(&mut self, cleared: Term, commit: LogIndex, out: &mut Actions) {
        let (State::Leader(lead), Some(unheard)) = (&self.state, self.unheard_term()) else { return };
        let agreed = lead.agreed;
        let Some(failure) = &mut self.trials.failure else { return };
        if commit >= failure.index && !planted!("inquiry-ignores-a-commit") {
            self.commit_to(commit.min(agreed));
        } else if cleared == unheard {
            failure.cleared = cleared;
            self.poll_failure(out);
        }
    }
}
