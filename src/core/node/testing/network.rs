//! The simulated network of a test cluster: the links (connections) between nodes, and the messages in flight.
//!
//! Links behave like TCP connections, as a node requires of its driver: messages on one link stay in order. A
//! partition holds messages back until it heals, or until the nodes close the link because it is silent.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use bytes::Bytes;

use super::Message;
use crate::clerk::AttemptId;
use crate::codec::frame::{FRAME_HEADER, Frame};
use crate::codec::peer::PeerMessage;
use crate::node::LinkId;
use crate::raft::NodeId;
use crate::time::Micros;

/// The sender or the receiver of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Party {
    /// The node with this id.
    Node(NodeId),
    /// The clerk (client) that [contacts this node first](super::Cluster::via).
    Clerk(NodeId),
}

/// A message that has been sent but not yet delivered.
#[derive(Debug, Clone)]
pub struct Flight {
    /// The sender.
    pub from: Party,
    /// The receiver.
    pub to: Party,
    /// The message.
    pub message: Message,
    pub(super) route: Route,
    pub(super) not_before: Micros,
}

#[derive(Debug, Clone)]
pub(super) enum Route {
    /// A connection between two nodes. Holds the link's id and the encoded frame.
    Link(LinkId, Bytes),
    /// An exchange between a clerk and a node. Holds the id and the timeout of the clerk's attempt.
    Attempt(AttemptId, Micros),
}

impl Flight {
    /// Returns the link and the receiver, which together identify a stream of messages that stay in order.
    /// Returns `None` for clerk messages, which may be reordered.
    pub(super) const fn stream(&self) -> Option<(LinkId, Party)> {
        match self.route {
            Route::Link(link, _) => Some((link, self.to)),
            Route::Attempt(..) => None,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Network {
    /// The messages in flight, oldest first.
    pub(super) flights: Vec<Flight>,
    /// Maps each open end of a link, as (owner, link id), to the node at the other end. Both ends of a link use
    /// the same link id.
    ends: BTreeMap<(NodeId, LinkId), NodeId>,
    last_link: LinkId,
    /// The (sender, receiver) pairs whose messages a partition holds back.
    pub(super) cut: BTreeSet<(NodeId, NodeId)>,
}

impl Network {
    /// Opens a link, unless a partition separates the nodes.
    pub(super) fn connect(&mut self, a: NodeId, b: NodeId) -> Option<LinkId> {
        if self.cut.contains(&(a, b)) || self.cut.contains(&(b, a)) {
            return None;
        }
        self.last_link += 1;
        self.ends.extend([((a, self.last_link), b), ((b, self.last_link), a)]);
        Some(self.last_link)
    }

    pub(super) fn is_open(&self, node: NodeId, link: LinkId) -> bool {
        self.ends.contains_key(&(node, link))
    }

    /// Returns the newest link to `peer` whose end at `node` is open.
    pub(super) fn link_between(&self, node: NodeId, peer: NodeId) -> Option<LinkId> {
        self.ends.iter().rev().find_map(|(&(owner, link), &to)| (owner == node && to == peer).then_some(link))
    }

    #[track_caller]
    pub(super) fn take(&mut self, position: usize) -> Flight {
        let count = self.flights.len();
        assert!(
            position < count,
            "there is no message at position {position}, because {count} are in flight"
        );
        self.flights.remove(position)
    }

    pub(super) fn push(&mut self, from: Party, to: Party, message: Message, route: Route) {
        self.flights.push(Flight { from, to, message, route, not_before: 0 });
    }

    /// Sends a frame if the sender's end is open. Returns the receiver and the message.
    pub(super) fn send(&mut self, from: NodeId, link: LinkId, frame: &Frame) -> Option<(NodeId, Message)> {
        let to = *self.ends.get(&(from, link))?;
        let bytes = Bytes::from(frame.0.concat());
        let payload = bytes.slice(FRAME_HEADER..);
        let message = Message::from(PeerMessage::open(&payload).expect("a node sends valid frames").0);
        self.push(Party::Node(from), Party::Node(to), message.clone(), Route::Link(link, bytes));
        Some((to, message))
    }

    /// Closes `node`'s end of a link. Returns the peer, or `None` if that end was already closed. The peer
    /// receives a `Hangup` after the messages that are still in flight to it.
    pub(super) fn close(&mut self, node: NodeId, link: LinkId) -> Option<NodeId> {
        let peer = self.ends.remove(&(node, link))?;
        self.flights.retain(|flight| flight.stream() != Some((link, Party::Node(node))));
        if self.is_open(peer, link) {
            self.push(Party::Node(node), Party::Node(peer), Message::Hangup, Route::Link(link, Bytes::new()));
        }
        Some(peer)
    }

    /// Closes `node`'s end of every link that it has open.
    pub(super) fn close_all(&mut self, node: NodeId) {
        let links: Vec<_> = self.ends.keys().filter(|(owner, _)| *owner == node).map(|end| end.1).collect();
        for link in links {
            self.close(node, link);
        }
    }

    /// Closes both ends of a link immediately and drops its messages, like a TCP reset. Returns the nodes whose
    /// ends were open.
    pub(super) fn reset(&mut self, link: LinkId) -> Vec<NodeId> {
        let owners = self.ends.keys().filter(|(_, it)| *it == link).map(|end| end.0).collect();
        self.ends.retain(|(_, it), _| *it != link);
        self.flights.retain(|flight| flight.stream().is_none_or(|(it, _)| it != link));
        owners
    }

    /// Returns the position of the oldest message that can be delivered at `now`. Skips messages that are
    /// delayed, queued behind a delayed message, or held back by a partition.
    pub(super) fn next(&self, now: Micros) -> Option<usize> {
        let mut delayed = BTreeSet::new();
        self.flights.iter().position(|flight| {
            if flight.not_before > now {
                delayed.extend(flight.stream());
                return false;
            }
            let is_cut = matches!((flight.from, flight.to),
                (Party::Node(from), Party::Node(to)) if self.cut.contains(&(from, to)));
            !is_cut && flight.stream().is_none_or(|stream| !delayed.contains(&stream))
        })
    }

    /// Returns the earliest time after `now` at which a delayed message becomes deliverable.
    pub(super) fn next_release(&self, now: Micros) -> Option<Micros> {
        self.flights.iter().map(|flight| flight.not_before).filter(|&at| at > now).min()
    }
}
