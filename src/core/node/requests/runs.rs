//! Carries the outcome of each call in a [run](crate::replica::run) to its clerk, which is at this node or at a follower.
//!
//! A follower forwards a run as one write, under the rules of [the parent module](super). The tags that follow the run's own
//! belong to its calls. The leader answers each call under that tag, and names it as the origin of the call's entry. So the
//! follower gets each outcome from the leader or from its own log, whichever comes first, and the run ends with its last call.
//!
//! If the log shows that the remaining calls can no longer run, the run is refused. The node sends it again only if none of its
//! calls has ended. Otherwise the clerk repeats the rest singly.

use alloc::collections::VecDeque;
use alloc::vec;
use alloc::vec::Vec;

use bytes::Bytes;

use super::Requests;
use crate::node::Counters;
use crate::node::context::Context;
use crate::replica::run::{EndedCall, Run};
use crate::replica::{Outcome, StateMachine, Tag};

#[derive(Debug)]
struct ForwardedRun {
    tag: Tag,
    /// The id that the clerk has given the first call.
    first_id: u64,
    has_ended: Vec<bool>,
    left: usize,
}

/// The runs that this node has forwarded and that are in flight, in the order of their tags.
#[derive(Debug, Default)]
pub(super) struct ForwardedRuns(VecDeque<ForwardedRun>);

impl ForwardedRuns {
    pub(super) fn add(&mut self, tag: Tag, run: &Run) {
        let (first_id, left) = (run.first(), run.len());
        self.0.push_back(ForwardedRun { tag, first_id, has_ended: vec![false; left], left });
    }

    pub(super) fn remove(&mut self, tag: Tag) {
        if let Ok(at) = self.0.binary_search_by_key(&tag, |it| it.tag) {
            self.0.remove(at);
        }
    }

    /// Returns the tags of the runs of which some call has ended. Such a run must not be sent again, because a call that was
    /// refused could then run.
    pub(super) fn begun(&self) -> Vec<Tag> {
        self.0.iter().filter(|it| it.left < it.has_ended.len()).map(|it| it.tag).collect()
    }

    /// Returns the number of calls in flight beyond the first of each run.
    pub(super) fn further_calls(&self) -> usize {
        self.0.iter().map(|it| it.left.saturating_sub(1)).sum()
    }

    /// Returns the position of the run that has the call `tag`, and that of the call within it.
    #[inline]
    fn find(&self, tag: Tag) -> Option<(usize, usize)> {
        let at = self.0.partition_point(|it| it.tag < tag).checked_sub(1)?;
        let call = usize::try_from(tag - self.0[at].tag - 1).ok()?;
        (call < self.0[at].has_ended.len()).then_some((at, call))
    }

    #[inline]
    pub(super) fn has_call(&self, tag: Tag) -> bool {
        !self.0.is_empty() && self.find(tag).is_some()
    }
}

impl Requests {
    /// Returns the number of forwarded calls that `in_progress` leaves out, because it counts each run as one request.
    pub(in crate::node) fn further_calls(&self) -> usize {
        self.writes.runs.further_calls()
    }

    /// Passes on the outcomes of the calls that have `ended` in this node's replica.
    #[inline(never)]
    pub(in crate::node) fn end_calls(&mut self, ended: &mut Vec<EndedCall>, counters: &mut Counters) {
        for EndedCall { run, id, outcome } in ended.drain(..) {
            if let Some(delegated) = self.delegated.get(run).copied() {
                let outcome = self.limit_reply(&delegated, outcome);
                self.answer_peer(delegated.link, id, outcome);
            } else {
                self.tell_clerk(id, outcome, counters);
            }
        }
    }

    /// Ends the call `tag` in a run that this node has forwarded, unless it has ended before.
    #[inline(never)]
    pub(super) fn end_forwarded_call<S: StateMachine>(
        &mut self,
        tag: Tag,
        outcome: Outcome,
        cx: &mut Context<'_, S>,
    ) {
        let Some((at, call)) = self.writes.runs.find(tag) else { return };
        let run = &mut self.writes.runs.0[at];
        if core::mem::replace(&mut run.has_ended[call], true) {
            return;
        }
        run.left -= 1;
        let (id, ended_run) = (run.first_id + call as u64, (run.left == 0).then_some(run.tag));
        self.tell_clerk(id, outcome, &mut cx.out.counters);
        if let Some(tag) = ended_run
            && let Some(write) = self.writes.close(tag)
        {
            self.end_write(tag, write, Outcome::Reply(Bytes::new()), cx);
        }
    }

    #[inline]
    fn tell_clerk(&mut self, id: u64, outcome: Outcome, counters: &mut Counters) {
        counters.undetermined += u64::from(matches!(outcome, Outcome::Undetermined));
        self.for_clerk.push((id, outcome));
    }
}
