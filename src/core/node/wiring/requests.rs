//! Joins the requests of clients to the rooms that may delay or refuse them, and to the replica.

use alloc::vec::Vec;

use crate::budget;
use crate::node::Node;
use crate::node::guards::builds::readers::Stopped;
use crate::node::lifecycle::upgrade;
use crate::node::requests::write_bytes;
use crate::replica::{Outcome, Program, Refused, Request, StateMachine, Tag};

impl<S: StateMachine> Node<S> {
    /// Sends the queued requests, or leaves them queued until a leader is reachable. They are refused at once if this node's
    /// list of users may be outdated, or if waiting is pointless because this node is not a member or is the only node that
    /// cannot reach the leader.
    pub(in crate::node) fn dispatch(&mut self) {
        match self.requests.destination(self.scene()) {
            _ if self.amendments.awaits_catalog(self.scene()) => {
                self.requests.refuse_queued(Refused::NoLeader, &mut self.out)
            }
            Some(to) => {
                self.requests.dispatch_writes(to, &mut lend!(self));
                let mut held = Vec::new();
                while let Some(asked) =
                    self.requests.dispatch_reads(to, self.files.is_full(), &mut lend!(self))
                {
                    match self.judge_order(asked.request()).transpose() {
                        Some(request) => self.requests.admit(asked, request, &mut lend!(self)),
                        None => held.push(asked),
                    }
                }
                if !held.is_empty() {
                    self.requests.put_back(held);
                }
            }
            None if self.belonging.is_outsider(self.scene()) || self.network.is_stranded(&self.situation) => {
                self.requests.refuse_queued(Refused::NoLeader, &mut self.out)
            }
            None => {}
        }
        self.requests.bound_queues(&mut lend!(self));
    }

    /// Returns the request that this leader's replica gets for an operator's `request`, or `None` if that must wait.
    #[cold]
    fn judge_order(&mut self, request: &Request) -> Result<Option<Request>, Refused> {
        match request {
            Request::Raise(wanted) => {
                let version = upgrade::next_version(*wanted, self.scene()).map_err(Refused::Raise)?;
                Ok(Some(Request::Raise(version)))
            }
            Request::Reconfigure(change) if self.belonging.holds_back(change, &mut talks!(self))? => Ok(None),
            _ => Ok(Some(request.clone())),
        }
    }

    /// Passes the `outcome` of a request to the room that has submitted it. An unknown `tag` belongs to a request that was
    /// already answered or retried, and is ignored.
    #[inline(always)]
    pub(in crate::node) fn finish(&mut self, tag: Tag, outcome: Outcome) {
        if let Some(outcome) = self.requests.finish(tag, outcome, &mut lend!(self))
            && !self.shutdown.end_stop_transfer(tag)
            && !self.floor.end_proposal(tag)
        {
            self.belonging.end_step(tag, &outcome, &mut talks!(self));
        }
    }

    /// Delivers the messages that wait for subscribers, and answers the barriers between them.
    pub(in crate::node) fn deliver(&mut self) {
        while let Some((tag, index)) = self.listeners.deliver(&mut lend!(self)) {
            self.finish(tag, Outcome::Applied(index));
        }
    }

    /// Checks whether the log has space for the writes in the replica's inbox, before the replica is stepped.
    ///
    /// A leader moves the writes to the waiting list if it is behind, or if it lacks space only because the
    /// next segment is still being created. In all other cases the writes stay in the inbox, and the replica is
    /// told whether the log is full, so that it accepts or refuses them.
    pub(in crate::node) fn check_space(&mut self) {
        let Some(member) = &self.member else { return };
        let bytes = write_bytes(&self.out.inbox, &self.situation.config.raft);
        if bytes == 0 {
            return;
        }
        let may_wait = !self.files.is_blocked() && self.situation.leads();
        if may_wait && self.is_behind() {
            self.held.set_paused(true);
        }
        let has_room = self.held.len() == 0 && member.log.has_room(bytes) && !self.files.is_blocked();
        if !(may_wait && (self.held.is_paused() || (!has_room && member.log.makes_room()))) {
            return self.files.set_log_full(!has_room, &mut self.out);
        }
        self.held.hold_all(&mut self.out.inbox);
        self.bound_held_writes();
    }

    /// Returns whether this node must stop taking entries until it has caught up: too many pub/sub messages are
    /// undelivered, the log has grown too much while a snapshot is being saved, too many entries wait for the
    /// state or for memory, the defragmenter must first free memory, or this leader lacks the upgrade to the floor.
    #[inline]
    pub(in crate::node) fn is_behind(&self) -> bool {
        let is_behind = self.listeners.undelivered().bytes() > budget::MESSAGES_BEHIND
            || self.situation.memory_budget.is_paused
            || self.replica().is_some_and(|it| {
                it.is_snapshot_behind(self.situation.config.segment_bytes)
                    || it.is_state_behind()
                    || it.waits_for_memory()
            });
        (is_behind && !planted!("writers-never-wait")) || self.floor.holds_requests()
    }

    /// Refuses the unreadable writes in the replica's inbox. Holds back the first undecided write and all after it.
    pub(in crate::node) fn check_readers(&mut self, program: Program) {
        let is_split = self.divergence.is_split() && !planted!("split-cluster-takes-writes");
        let is_blocked = self.replica().is_some_and(|it| it.has_stopped_writes());
        let refusal = |request: &Request| {
            if is_split && request.needs_state() {
                Some(Refused::Split)
            } else {
                is_blocked.then_some(Refused::EntryPanics)
            }
        };
        let mut holds = false;
        for write in self.readers.screen_writes(
            program,
            refusal,
            |tag| self.requests.is_delegated(tag),
            &mut lend!(self),
        ) {
            self.held.ask_for_check();
            match write {
                Stopped::Refused(tag, outcome) => self.finish(tag, outcome),
                Stopped::Held(event) => {
                    holds = true;
                    self.held.hold(event);
                }
            }
        }
        if holds {
            self.held.set_paused(true);
            self.bound_held_writes();
        }
    }

    /// Refuses the held writes that are late or too many with `Busy`, and schedules the next check.
    pub(in crate::node) fn bound_held_writes(&mut self) {
        for tag in self.held.shed(&self.situation) {
            self.finish(tag, Outcome::Refused(Refused::Busy));
        }
        if let Some(next) = self.held.next_deadline() {
            self.requests.wake_by(next);
        }
    }

    /// Runs the timers of the requests if they are due: forwards reads that are slow here, and fails what has timed out.
    #[inline]
    pub(in crate::node) fn expire_requests(&mut self) {
        if self.requests.take_due(self.situation.now.mono) {
            self.requests.forward_slow_reads(lend!(self).scene());
            self.bound_held_writes();
            self.requests.expire_requests(&mut lend!(self));
        }
    }
}
