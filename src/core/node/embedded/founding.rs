//! The program's call that founds a cluster. It repeats [`Node::found`](crate::node::Node::found) until that has a result.

use alloc::format;
use alloc::vec::Vec;

use super::{Action, Embedded, Stage, refusal};
use crate::clerk::CallError;
use crate::node::Founded;
use crate::node::belonging::PAUSE;
use crate::replica::{Outcome, Refused, StateMachine};
use crate::time::Micros;

const MAX_CALLERS: usize = 1024;

pub(super) struct FoundingCalls<T> {
    /// The calls, each with its deadline, which the next step sets.
    calls: Vec<(T, Option<Micros>)>,
    pub(super) wake_at: Option<Micros>,
}

impl<T> FoundingCalls<T> {
    pub(super) const fn new() -> Self {
        Self { calls: Vec::new(), wake_at: None }
    }

    /// Ends all calls with `result`.
    pub(super) fn end<S: StateMachine>(
        &mut self,
        result: &Result<Outcome, CallError>,
        out: &mut Vec<Action<S, T>>,
    ) {
        out.extend(self.calls.drain(..).map(|(tag, _)| Action::Done { tag, result: result.clone() }));
    }
}

impl<S: StateMachine, T> Embedded<S, T> {
    /// Starts a call that [founds](crate::node::Node::found) the cluster, unless this node belongs to a cluster already.
    /// The call waits for the other founders until its timeout. Its [`Action::Done`] returns `tag`, and
    /// [`Outcome::Applied`] or [`CallError::NotFounded`].
    pub fn found(&mut self, tag: T) {
        if self.stage != Stage::Serving {
            self.early.push(refusal(tag, Refused::Stopping));
        } else if self.founding.calls.len() >= MAX_CALLERS {
            self.early.push(refusal(tag, Refused::Busy));
        } else {
            self.founding.calls.push((tag, None));
            self.founding.wake_at = Some(0);
        }
    }

    /// Turns [`Options::may_found`](crate::node::Options::may_found) off, because a driver has opened a port to other
    /// machines since the start.
    pub(crate) fn await_founding_call(&mut self) {
        self.node.await_founding_call();
    }

    #[inline]
    pub(super) fn tend_founding(&mut self, out: &mut Vec<Action<S, T>>) {
        if self.founding.wake_at.take_if(|at| *at <= self.now.mono).is_some() {
            self.try_to_found(out);
        }
    }

    #[cold]
    fn try_to_found(&mut self, out: &mut Vec<Action<S, T>>) {
        let now = self.now.mono;
        let late = match self.node.found() {
            Founded::Yes => return self.founding.end(&Ok(Outcome::Applied(self.applied())), out),
            Founded::Refused(why) => return self.founding.end(&Err(CallError::NotFounded(why)), out),
            Founded::NotYet(why) => CallError::NotFounded(format!("{why}; then call again")),
            Founded::Begun => CallError::Undetermined,
        };
        let deadline = now.saturating_add(self.call_timeout);
        let ended = self.founding.calls.extract_if(.., |it| *it.1.get_or_insert(deadline) <= now);
        out.extend(ended.map(|(tag, _)| Action::Done { tag, result: Err(late.clone()) }));
        self.founding.wake_at = self.founding.calls.first().map(|_| now.saturating_add(PAUSE));
    }
}
