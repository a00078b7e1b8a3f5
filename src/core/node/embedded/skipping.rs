//! An operator's order to take back a command that has panicked, without the word of its first leader (`raft/inquiry.rs`).

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::{Action, Embedded, Stage, refusal};
use crate::clerk::CallError;
use crate::raft::{LogId, LogIndex};
use crate::replica::{Outcome, Refused, Remedy, StateMachine};
use crate::time::Micros;

/// An order that waits for the commit of its void.
#[derive(Debug)]
pub(super) struct Skipping<T> {
    tag: T,
    entry: LogId,
    deadline: Micros,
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
        match self.take_back(index) {
            Ok(entry) => {
                let node = &self.node.situation;
                let deadline = node.now.mono.saturating_add(node.config.request_timeout);
                self.skipping = Some(Skipping { tag, entry, deadline });
                self.node.out.warn(format!(
                    "this leader takes back the command at index {index}, as an operator has ordered"
                ));
                self.node.out.is_replica_due = true;
                self.is_stirred = true;
            }
            Err(why) => self.early.push(Action::Done { tag, result: Err(CallError::NotSkipped(why)) }),
        }
    }

    fn take_back(&mut self, index: LogIndex) -> Result<LogId, String> {
        let node = &self.node.situation;
        let replica = match (&mut self.node.member, node.leader) {
            (Some(member), _) if node.leads() => &mut member.replica,
            (_, Some(leader)) => return Err(format!("node {leader} leads; give the order there")),
            (_, None) => return Err("no leader is known; try again".into()),
        };
        let Some(blockage) = replica.blockage().filter(|it| it.id.index == index) else {
            return Err(format!("the leader does not wait at index {index}; see its health"));
        };
        let entry = blockage.id;
        match blockage.remedy {
            Remedy::Snapshot => Err(format!(
                "the entry at index {index} is committed, so a node has run it; start a build that can apply it"
            )),
            Remedy::Nothing => Err(format!(
                "the panic at index {index} is outside any command; start a build that does not panic there"
            )),
            Remedy::Void(_) if replica.raft_mut().take_back_entry() => Ok(entry),
            Remedy::Void(_) => Err("the leader is just trying the command again; try again".into()),
        }
    }

    /// Ends the call once its index is committed, or once its time is up.
    #[inline]
    pub(super) fn tend_skipping(&mut self, out: &mut Vec<Action<S, T>>) {
        let Some(Skipping { entry, deadline, .. }) = self.skipping else { return };
        let raft = self.node.replica().map(|it| it.raft()).filter(|it| it.status().commit >= entry.index);
        let result = match raft {
            Some(raft) if raft.holds(entry) => {
                Err(CallError::NotSkipped("the command has succeeded at another leader meanwhile".into()))
            }
            Some(raft) if raft.status().first_index <= entry.index => Ok(Outcome::Applied(entry.index)),
            None if self.stage == Stage::Serving && self.node.situation.now.mono < deadline => return,
            Some(_) | None => Err(CallError::Undetermined),
        };
        out.extend(self.skipping.take().map(|it| Action::Done { tag: it.tag, result }));
    }
}
