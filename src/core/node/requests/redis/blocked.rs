//! Blocking commands such as `BLPOP`, which [block](Request::Block) at the leader until they are ready.
//!
//! This file carries a blocking command through failovers, *withdraws* it when its client stops waiting, and
//! ends the commands of a peer that is gone. `replica/redis/blocked.rs` explains the mechanism, and has the
//! numbered rules.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::RangeBounds;

use bytes::Bytes;

use crate::codec::forward::Forwarded;
use crate::node::requests::Destination;
use crate::node::requests::queue::Asked;
use crate::node::{Actions, LinkId, Node, RequestId};
use crate::replica::{self, Outcome, Request, StateMachine, Tag};
use crate::time::Micros;

/// The deadline given to a blocking command once it is sent to the leader, where it may wait indefinitely.
const NEVER: Micros = Micros::MAX;

/// An index of the blocking commands that are in progress, used to cancel them.
#[derive(Debug, Default)]
pub(in crate::node::requests) struct Blocked {
    /// The blocking commands of this node's own clients, whether they are queued, wait here, or wait at a
    /// remote leader.
    own: BTreeMap<RequestId, Own>,
    /// The blocking commands that peers have forwarded to this leader. Maps the link and the peer's request id
    /// to the tag in the local replica.
    pub(in crate::node::requests) of_peers: BTreeMap<(LinkId, u64), Tag>,
    /// Whether no leader was reachable at the previous once-a-second housekeeping.
    was_cut_off: bool,
}

#[derive(Debug, Default)]
struct Own {
    /// The tag under which the command was last sent. Each retry gets a new tag.
    tag: Tag,
    is_withdrawn: bool,
}

impl Blocked {
    #[inline]
    pub(in crate::node::requests) fn is_empty(&self) -> bool {
        self.own.is_empty() && self.of_peers.is_empty()
    }

    pub(in crate::node::requests) fn add(&mut self, id: RequestId) {
        self.own.insert(id, Own::default());
    }

    #[cold]
    pub(in crate::node::requests) fn remove(&mut self, id: RequestId) {
        self.own.remove(&id);
    }
}

impl<S: StateMachine> Node<S> {
    /// Returns the number of this node's clients that are waiting in a blocking command.
    #[inline]
    pub fn blocked_clients(&self) -> usize {
        self.requests.blocked.own.len()
    }

    /// Sends a blocking command from the write queue to the leader, and marks it as in flight without a
    /// deadline. A command that was cancelled while it was queued gets an empty reply instead.
    ///
    /// The command carries the total time that its client has waited. The leader serves the longest wait first,
    /// so a command that is sent again after a failover keeps its position.
    #[inline(never)]
    pub(in crate::node::requests) fn send_blocked(
        &mut self,
        mut asked: Asked,
        to: Destination,
        forwards: &mut Vec<Forwarded>,
        out: &mut Actions<S>,
    ) {
        let (tag, now) = (self.requests.tag(), self.now.mono);
        let Some(own) = self.requests.blocked.own.get_mut(&asked.id).filter(|own| !own.is_withdrawn) else {
            return self.answer(&asked, Outcome::Reply(Bytes::new()), out);
        };
        own.tag = tag;
        if let Request::Block { waited, .. } = &mut asked.request {
            *waited = waited.saturating_add(now - core::mem::replace(&mut asked.since, now));
        }
        let (connection, budget, request) =
            (asked.id.connection, self.config.request_timeout, asked.request.clone());
        if to != Destination::Here {
            let epoch = self.requests.writes.epoch_of(&asked);
            forwards.push(Forwarded { id: tag, connection, epoch, budget, request });
            self.counters.forwarded += 1;
        } else {
            let deadline = now.saturating_add(budget);
            self.inbox.push(replica::Event::Request { tag, client: connection, deadline, request });
        }
        self.requests
            .writes
            .enter(crate::node::requests::writes::State::Open(tag), Asked { deadline: NEVER, ..asked });
    }

    /// Gives a blocking command a new deadline after the leader has refused it. The command had no deadline
    /// while it was in flight, and gets one request timeout to reach the next leader.
    #[cold]
    pub(in crate::node::requests) fn renew_deadline(&self, asked: &mut Asked) {
        if asked.deadline == NEVER && asked.request.is_block() {
            asked.deadline = self.now.mono.saturating_add(self.config.request_timeout);
        }
    }

    /// Cancels the blocking commands with the given `ids`, by asking the leader to end them.
    ///
    /// The client is not answered here, because the command may be about to run, and its reply must then win.
    /// Each command gets a deadline instead, in case the leader never answers. A command that is still queued
    /// is only marked, and is answered when it leaves the queue.
    #[cold]
    pub(in crate::node) fn withdraw(&mut self, ids: impl RangeBounds<RequestId>, out: &mut Actions<S>) {
        let mut tags = Vec::new();
        for (_, own) in self.requests.blocked.own.range_mut(ids).filter(|(_, own)| !own.is_withdrawn) {
            own.is_withdrawn = true;
            tags.push(own.tag);
        }
        let (deadline, mut forwards) =
            (self.now.mono.saturating_add(self.config.request_timeout), Vec::new());
        let Some(to) = self.requests.writes.destination() else { return };
        for tag in tags {
            let Some(asked) = self.requests.writes.get_mut(tag) else { continue };
            asked.deadline = deadline;
            self.requests.wake_by(deadline.saturating_add(self.grace()));
            match to {
                Destination::Link(_) => {
                    forwards.push(Forwarded {
                        id: tag,
                        connection: 0,
                        epoch: 0,
                        budget: 0,
                        request: Request::Unblock,
                    });
                }
                Destination::Here | Destination::Elsewhere(_) => {
                    self.inbox.push(replica::Event::Unblock { tag })
                }
            }
            planted!("timeout-does-not-await-the-leader" => self.finish(tag, Outcome::Reply(Bytes::new()), out));
        }
        if let Destination::Link(link) = to
            && self.links.peer_of(link).is_some()
        {
            self.send_forwards(link, false, forwards, out);
        }
    }

    /// Cancels all blocking commands if this node had no reachable leader at two consecutive once-a-second
    /// checks. Their clients then get an error, and can try another node.
    pub(in crate::node) fn housekeep_blocked(&mut self, out: &mut Actions<S>) {
        let is_cut_off = self.destination().is_none();
        if core::mem::replace(&mut self.requests.blocked.was_cut_off, is_cut_off) && is_cut_off {
            self.withdraw(.., out);
        }
    }

    /// Ends the blocking commands that the peer on `link` has forwarded with an id in `ids`.
    #[cold]
    pub(in crate::node::requests) fn unblock_peer(
        &mut self,
        link: LinkId,
        ids: core::ops::RangeInclusive<u64>,
    ) {
        let tags = self.requests.blocked.of_peers.range((link, *ids.start())..=(link, *ids.end()));
        self.inbox.extend(tags.map(|(_, &tag)| replica::Event::Unblock { tag }));
    }

    /// Ends the blocking commands of peers that have not answered this leader for an election timeout. Such a
    /// command could otherwise pop an element that its client never receives.
    #[inline]
    pub(in crate::node) fn unblock_silent_peers(&mut self) {
        if self.requests.blocked.of_peers.is_empty() || planted!("silent-node-is-served") {
            return;
        }
        let silent =
            self.replica().into_iter().flat_map(|replica| replica.raft().silent_peers(self.now.mono));
        let links: Vec<LinkId> = silent.filter_map(|peer| self.links.link_of(peer)).collect();
        links.into_iter().for_each(|link| self.unblock_peer(link, 0..=u64::MAX));
    }
}
