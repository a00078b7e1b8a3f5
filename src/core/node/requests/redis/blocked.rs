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
use crate::node::context::{Context, Situation};
use crate::node::outbox::Outbox;
use crate::node::requests::queue::Asked;
use crate::node::requests::{Destination, Requests};
use crate::node::{LinkId, RequestId};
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

impl Requests {
    /// Returns the number of this node's clients that are waiting in a blocking command.
    #[inline]
    pub(in crate::node) fn blocked_clients(&self) -> usize {
        self.blocked.own.len()
    }

    /// Sends a blocking command from the write queue to the leader, and marks it as in flight without a
    /// deadline. A command that was cancelled while it was queued gets an empty reply instead.
    ///
    /// The command carries the total time that its client has waited. The leader serves the longest wait first,
    /// so a command that is sent again after a failover keeps its position.
    #[inline(never)]
    pub(in crate::node::requests) fn send_blocked<S: StateMachine>(
        &mut self,
        mut asked: Asked,
        to: Destination,
        forwards: &mut Vec<Forwarded>,
        cx: &mut Context<'_, S>,
    ) {
        let (tag, now) = (cx.out.tag(), cx.node.now.mono);
        let Some(own) = self.blocked.own.get_mut(&asked.id).filter(|own| !own.is_withdrawn) else {
            return self.answer(&asked, Outcome::Reply(Bytes::new()), cx.out);
        };
        own.tag = tag;
        if let Request::Block { waited, .. } = &mut asked.request {
            *waited = waited.saturating_add(now - core::mem::replace(&mut asked.since, now));
        }
        let (connection, budget, request) =
            (asked.id.connection, cx.node.config.request_timeout, asked.request.clone());
        if to != Destination::Here {
            let epoch = self.writes.epoch_of(&asked);
            forwards.push(Forwarded { id: tag, connection, epoch, budget, request });
            cx.out.counters.forwarded += 1;
        } else {
            let deadline = now.saturating_add(budget);
            cx.out.inbox.push(replica::Event::Request { tag, client: connection, deadline, request });
        }
        self.writes
            .enter(crate::node::requests::writes::State::Open(tag), Asked { deadline: NEVER, ..asked });
    }

    /// Gives a blocking command a new deadline after the leader has refused it. The command had no deadline
    /// while it was in flight, and gets one request timeout to reach the next leader.
    #[cold]
    pub(in crate::node::requests) fn renew_deadline(&self, asked: &mut Asked, node: &Situation) {
        if asked.deadline == NEVER && asked.request.is_block() {
            asked.deadline = node.now.mono.saturating_add(node.config.request_timeout);
        }
    }

    /// Cancels the blocking commands with the given `ids`, by asking the leader to end them.
    ///
    /// The client is not answered here, because the command may be about to run, and its reply must then win.
    /// Each command gets a deadline instead, in case the leader never answers. A command that is still queued
    /// is only marked, and is answered when it leaves the queue.
    #[cold]
    pub(in crate::node) fn withdraw<S: StateMachine>(
        &mut self,
        ids: impl RangeBounds<RequestId>,
        cx: &mut Context<'_, S>,
    ) {
        let mut tags = Vec::new();
        for (_, own) in self.blocked.own.range_mut(ids).filter(|(_, own)| !own.is_withdrawn) {
            own.is_withdrawn = true;
            tags.push(own.tag);
        }
        let (deadline, mut forwards) =
            (cx.node.now.mono.saturating_add(cx.node.config.request_timeout), Vec::new());
        let Some(to) = self.writes.destination() else { return };
        for tag in tags {
            let Some(asked) = self.writes.get_mut(tag) else { continue };
            asked.deadline = deadline;
            self.wake_by(deadline.saturating_add(self.grace(cx.node)));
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
                    cx.out.inbox.push(replica::Event::Unblock { tag })
                }
            }
            planted!("timeout-does-not-await-the-leader" => _ = self.finish(tag, Outcome::Reply(Bytes::new()), cx));
        }
        if let Destination::Link(link) = to
            && cx.links.peer_of(link).is_some()
        {
            self.send_forwards(link, false, forwards, cx);
        }
    }

    /// Cancels all blocking commands if this node had no reachable leader at two consecutive once-a-second
    /// checks. Their clients then get an error, and can try another node.
    pub(in crate::node) fn housekeep_blocked<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        let is_cut_off = self.destination(cx.scene()).is_none();
        if core::mem::replace(&mut self.blocked.was_cut_off, is_cut_off) && is_cut_off {
            self.withdraw(.., cx);
        }
    }

    /// Ends the blocking commands that the peer on `link` has forwarded with an id in `ids`.
    #[cold]
    pub(in crate::node::requests) fn unblock_peer<S: StateMachine>(
        &mut self,
        link: LinkId,
        ids: core::ops::RangeInclusive<u64>,
        out: &mut Outbox<S>,
    ) {
        let tags = self.blocked.of_peers.range((link, *ids.start())..=(link, *ids.end()));
        out.inbox.extend(tags.map(|(_, &tag)| replica::Event::Unblock { tag }));
    }

    /// Ends the blocking commands of peers that have not answered this leader for an election timeout. Such a
    /// command could otherwise pop an element that its client never receives.
    #[inline]
    pub(in crate::node) fn unblock_silent_peers<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        if self.blocked.of_peers.is_empty() || planted!("silent-node-is-served") {
            return;
        }
        let silent =
            cx.replica().into_iter().flat_map(|replica| replica.raft().silent_peers(cx.node.now.mono));
        let links: Vec<LinkId> = silent.filter_map(|peer| cx.links.link_of(peer)).collect();
        links.into_iter().for_each(|link| self.unblock_peer(link, 0..=u64::MAX, cx.out));
    }
}
