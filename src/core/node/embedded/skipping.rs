//! An operator's order to take back a command that has panicked, without the word of its first leader (`raft/inquiry.rs`).

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::{Action, Embedded, Stage, refusal};
use crate::clerk::CallError;
use crate::raft::{LogId, LogIndex};
use crate::replica::envelope::is_void;
use crate::replica::{Outcome, Refused, Remedy, StateMachine};
use crate::time::Micros;

/// An order that waits for the end of another attempt at the command, and then for the commit of its void.
#[derive(Debug)]
pub(super) struct Skipping<T> {
    tag: T,
    entry: LogId,
    deadline: Micros,
    has_verdict: bool,
}

impl<S: StateMachine, T> Embedded<S, T> {
    /// Starts a call that takes back the uncommitted command at `index`, which has panicked at this leader, and drops the
    /// entries after it. Its [`Action::Done`] returns `tag`, and [`Outcome::Applied`] or [`CallError::NotSkipped`].
    pub fn skip_command(&mut self, tag: T, index: LogIndex) {
        if self.stage != Stage::Serving {
            return self.early.push(refusal(tag, Refused::Stopping));
        } else if self.skipping.is_some() {
            return self.early.push(refusal(tag, Refused::Busy));
        }
        let node = &self.node.situation;
        let deadline = node.now.mono.saturating_add(node.config.request_timeout);
        let raft = self.node.replica().map(|it| it.raft()).filter(|it| it.status().commit >= index);
        let result = if raft.is_some_and(|it| it.entries(index, index).any(is_void)) {
            Ok(Outcome::Applied(index))
        } else {
            match self.command_to_skip(index) {
                Ok(entry) => {
                    self.skipping = Some(Skipping { tag, entry, deadline, has_verdict: false });
                    self.is_stirred = true;
                    return;
                }
                Err(why) => Err(CallError::NotSkipped(why)),
            }
        };
        self.early.push(Action::Done { tag, result });
    }

    fn command_to_skip(&self, index: LogIndex) -> Result<LogId, String> {
        let node = &self.node.situation;
        let replica = match (self.node.replica(), node.leader) {
            (Some(replica), _) if node.leads() => replica,
            (_, Some(leader)) => return Err(format!("node {leader} leads; give the order there")),
            (_, None) => return Err("no leader is known; try again".into()),
        };
        let Some(blockage) = replica.blockage().filter(|it| it.id.index == index) else {
            return Err(format!("the leader does not wait at index {index}; see its health"));
        };
        match blockage.remedy {
            Remedy::Snapshot => Err(format!(
                "the entry at index {index} is committed, so a node has run it; start a build that can apply it"
            )),
            Remedy::Nothing => Err(format!(
                "the panic at index {index} is outside any command; start a build that does not panic there"
            )),
            Remedy::Void(_) => Ok(blockage.id),
        }
    }

    /// Passes the order on to the core, and ends the call once its index is committed or its time is up.
    #[inline]
    pub(super) fn poll_skipping(&mut self, out: &mut Vec<Action<S, T>>) {
        let Some(order) = &mut self.skipping else { return };
        if !order.has_verdict
            && let Some(member) = &mut self.node.member
            && member.replica.blockage().is_some_and(|it| it.id == order.entry)
            && member.replica.raft_mut().take_back_entry()
        {
            order.has_verdict = true;
            let index = order.entry.index;
            self.node.out.warn(format!(
                "this leader takes back the command at index {index}, as an operator has ordered"
            ));
            self.node.out.is_replica_due = true;
            self.is_stirred = true;
        }
        let Skipping { entry, deadline, has_verdict, .. } = *order;
        let raft = self.node.replica().map(|it| it.raft()).filter(|it| it.status().commit >= entry.index);
        let result = match raft {
            Some(raft) if raft.holds(entry) => {
                Err(CallError::NotSkipped("the command has succeeded at another leader meanwhile".into()))
            }
            Some(raft) if raft.status().first_index <= entry.index => Ok(Outcome::Applied(entry.index)),
            None if self.stage == Stage::Serving && self.node.situation.now.mono < deadline => return,
            None if !has_verdict => Err(CallError::NotSkipped(
                "the node is trying the command again, or no longer leads; try again".into(),
            )),
            Some(_) | None => Err(CallError::Undetermined),
        };
        out.extend(self.skipping.take().map(|it| Action::Done { tag: it.tag, result }));
    }
}
