//! Requests that [block](Request::Block) at the leader.
//!
//! Such a request is an open write without a deadline, so the rules of `writes.rs` carry it through a failover: it
//! runs at most once, and its own node finds the reply in the log. Three more rules hold, and each is a planted bug:
//!
//! 1. Its node *withdraws* it when the client stops waiting, but lets the leader end it. Its entry may be under way.
//! 2. A leader ends those of a closed link. It has one link to a peer at a time, so none runs behind a marker.
//! 3. A leader ends those of a silent node, whose clients would not get what they take.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::RangeBounds;

use bytes::Bytes;

use super::Destination;
use super::queue::Asked;
use crate::codec::forward::Forwarded;
use crate::node::{Actions, LinkId, Node, RequestId};
use crate::replica::{self, Outcome, Request, StateMachine, Tag};
use crate::time::Micros;

/// The deadline of an open request that is blocked, or will be soon.
const NEVER: Micros = Micros::MAX;

#[derive(Debug, Default)]
pub(super) struct Blocked {
    /// Those of this node's clients, wherever they are.
    own: BTreeMap<RequestId, Own>,
    /// Those of peers in this node's replica, by their link and their id there.
    pub(super) of_peers: BTreeMap<(LinkId, u64), Tag>,
    /// Whether the last housekeeping has found no leader.
    was_cut_off: bool,
}

#[derive(Debug, Default)]
struct Own {
    /// The tag of its last sending.
    tag: Tag,
    is_withdrawn: bool,
}

impl Blocked {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.own.is_empty() && self.of_peers.is_empty()
    }

    pub(super) fn add(&mut self, id: RequestId) {
        self.own.insert(id, Own::default());
    }

    #[cold]
    pub(super) fn remove(&mut self, id: RequestId) {
        self.own.remove(&id);
    }
}

impl<S: StateMachine> Node<S> {
    /// The number of this node's clients that wait in a blocking command.
    #[inline]
    pub fn blocked_clients(&self) -> usize {
        self.requests.blocked.own.len()
    }

    /// Sends a request that has left the queue, unless it was withdrawn there.
    #[inline(never)]
    pub(super) fn send_blocked(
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
        self.requests.writes.enter(super::writes::State::Open(tag), Asked { deadline: NEVER, ..asked });
    }

    /// Gives a blocked request that was refused the time to find the next leader.
    #[cold]
    pub(super) fn renew_deadline(&self, asked: &mut Asked) {
        if asked.deadline == NEVER && asked.request.is_block() {
            asked.deadline = self.now.mono.saturating_add(self.config.request_timeout);
        }
    }

    /// Asks the leader to end these requests, if they are still blocked.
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

    /// Withdraws all requests of a node that has had no leader for a second or two. Its clients then get an error,
    /// and can try another node.
    pub(in crate::node) fn housekeep_blocked(&mut self, out: &mut Actions<S>) {
        let is_cut_off = self.destination().is_none();
        if core::mem::replace(&mut self.requests.blocked.was_cut_off, is_cut_off) && is_cut_off {
            self.withdraw(.., out);
        }
    }

    /// Ends the blocked requests of a peer that have these ids on a link.
    #[cold]
    pub(super) fn unblock_peer(&mut self, link: LinkId, ids: core::ops::RangeInclusive<u64>) {
        let tags = self.requests.blocked.of_peers.range((link, *ids.start())..=(link, *ids.end()));
        self.inbox.extend(tags.map(|(_, &tag)| replica::Event::Unblock { tag }));
    }

    /// Ends the blocked requests of the peers that do not answer this leader.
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
