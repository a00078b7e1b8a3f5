//! Tells a member that has missed its own removal, so that it stops waking its former group.
//!
//! Such a node asks for votes, or calls its leader, without end. Any member that follows a leader answers with its
//! last committed position, at which the node is no member. That proves the removal unless the node's own log goes
//! further, because it may have been added again there. The node then sleeps, and its host may delete it.

use crate::raft::role::State;
use crate::raft::{Actions, Event, LogId, Message, NodeId, Raft};

impl Raft {
    /// Sends or handles the news of a removal, if `event` calls for that. Returns whether the event should be handled
    /// as usual too.
    pub(in crate::raft) fn dismiss_outsider(&mut self, event: &Event, out: &mut Actions) -> bool {
        let &Event::Receive { from, ref message } = event else { return true };
        match *message {
            Message::AppendRejected { term: 0, hint, .. } => {
                self.on_news_of_removal(hint);
                false
            }
            Message::PreVote { last, .. } | Message::Vote { last, .. } => {
                !self.tell_of_removal(from, last, out)
            }
            // A call does not say how far the caller's log goes, so the caller may be a new member.
            Message::HeartbeatReply { round: 0, .. } => {
                self.tell_of_removal(from, LogId::ZERO, out);
                true
            }
            _ => true,
        }
    }

    /// Tells `node`, whose log ends at `last`, if it has been removed. Returns whether it has.
    fn tell_of_removal(&self, node: NodeId, last: LogId, out: &mut Actions) -> bool {
        let Some(hint) = self.log.term(self.commit).map(|term| LogId::new(term, self.commit)) else {
            return false;
        };
        let is_removed = self.leader.is_some()
            && ![self.config.id, NodeId(0)].contains(&node)
            && last <= hint
            && self.membership.since(self.commit).all(|it| !it.members.contains_key(&node));
        if is_removed {
            self.send(node, Message::AppendRejected { term: 0, probed: 0, hint }, out);
        }
        is_removed
    }

    /// Handles the news that this node is no member at the `committed` position.
    fn on_news_of_removal(&mut self, committed: LogId) {
        if let Some(sleep) = &mut self.sleep
            && self.leader.is_none()
            && self.was_member
            && self.log.last() <= committed
        {
            (sleep.is_removed, sleep.is_asleep, sleep.calls) = (true, true, false);
            self.state = State::Follower;
        }
    }

    pub(in crate::raft) fn is_told_of_removal(&self) -> bool {
        self.sleep.as_ref().is_some_and(|it| it.is_removed)
    }
}
