//! Adds a learner in three steps: waits until the new node has announced its disk, checks that its address answers, and
//! changes the membership. Without the check, a wrong address would go unnoticed until the first lost connection.

use alloc::string::String;
use alloc::vec::Vec;
use core::mem;

use super::dialling::PATIENCE;
use super::{Action, Embedded, Stage, refusal};
use crate::clerk::Call;
use crate::raft::{Change, ChangeRefused, Member, MemberChange, NodeId};
use crate::replica::{Refused, Request, StateMachine};
use crate::time::Micros;

/// The number of additions that may be in progress at once.
const MAX_LEARNERS: usize = 16;

/// A call of `add_learner` that has not reached the clerk yet.
pub(super) struct Learner<T> {
    tag: T,
    id: NodeId,
    address: String,
    /// The end of the call's timeout, which the next step sets.
    deadline: Option<Micros>,
    /// The time for the next attempt to connect, once the first has begun.
    retry_at: Option<Micros>,
    is_reached: Option<bool>,
}

impl<T> Learner<T> {
    pub(super) fn note_attempt(&mut self, peer: NodeId, address: &str, has_succeeded: bool) {
        if self.retry_at.is_some() && peer == self.id && address == self.address {
            self.is_reached = self.is_reached.max(Some(has_succeeded));
        }
    }
}

impl<S: StateMachine, T> Embedded<S, T> {
    /// Starts a call that adds the node `id` as a learner, and ends with an [`Action::Done`] that returns `tag`.
    ///
    /// The call fails unless this node leads, the new node connects to it within the call timeout, and `address`
    /// answers.
    pub fn add_learner(&mut self, tag: T, id: NodeId, address: String) {
        if self.stage != Stage::Serving {
            return self.early.push(refusal(tag, Refused::Stopping));
        } else if self.learners.len() >= MAX_LEARNERS {
            return self.early.push(refusal(tag, Refused::Busy));
        }
        // An earlier process with the same id may have announced another disk.
        self.node.forget_applicant(id);
        self.learners.push(Learner { tag, id, address, deadline: None, retry_at: None, is_reached: None });
        self.is_stirred = true;
    }

    pub(super) fn tend_learners(&mut self, out: &mut Vec<Action<S, T>>) {
        for mut learner in mem::take(&mut self.learners) {
            match self.advance_learner(&mut learner, out) {
                Ok(None) => self.learners.push(learner),
                Ok(Some(change)) => self.call(learner.tag, Call::Other(Request::Reconfigure(change))),
                Err(why) => out.push(refusal(learner.tag, why)),
            }
        }
    }

    /// Returns the change that adds `learner`, or `None` if it has to wait.
    fn advance_learner(
        &mut self,
        learner: &mut Learner<T>,
        out: &mut Vec<Action<S, T>>,
    ) -> Result<Option<Change>, Refused> {
        let (now, id, roster) = (self.now.mono, learner.id, &self.node.roster);
        let deadline = *learner.deadline.get_or_insert(now.saturating_add(self.call_timeout));
        if let Some(leader) = self.node.leader().filter(|it| *it != self.node.config.raft.id) {
            return Err(Refused::NotLeader(leader));
        } else if roster.configuration.members.contains_key(&id) {
            return Err(Refused::Change(ChangeRefused::AlreadyMember(id)));
        } else if deadline <= now || learner.is_reached == Some(false) {
            return Err(Refused::Change(ChangeRefused::Unreachable(id)));
        }
        match roster.applicants.get(&id) {
            None => learner.retry_at = None,
            Some(&disk) if learner.is_reached.is_some() => {
                let member =
                    Member { disk, peer_address: learner.address.clone(), client_address: String::new() };
                return Ok(Some(Change::one(MemberChange::AddLearner { id, member })));
            }
            Some(_) if learner.retry_at.is_some_and(|at| now < at) => {}
            Some(_) => {
                learner.retry_at = Some(now.saturating_add(PATIENCE));
                out.push(self.attempt(id, learner.address.clone()));
            }
        }
        Ok(None)
    }

    pub(super) fn wake_for_learners(&self) -> Option<Micros> {
        self.learners.iter().flat_map(|it| [it.deadline, it.retry_at]).flatten().min()
    }

    pub(super) fn refuse_learners(&mut self, out: &mut Vec<Action<S, T>>) {
        out.extend(self.learners.drain(..).map(|it| refusal(it.tag, Refused::Stopping)));
    }
}
