//! The links between nodes, and the messages on their way.
//!
//! Links behave like TCP connections, as the I/O contract demands: messages on one link keep their order.
//! A partition holds them back until it heals, or until the nodes give the silent link up.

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
    /// A node.
    Node(NodeId),
    /// The clerk that [began with](super::Cluster::via) this node.
    Clerk(NodeId),
}

/// A message on its way.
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
    /// Between two nodes, with the payload of the frame.
    Link(LinkId, Bytes),
    /// Between a clerk and a node, with the timeout of the attempt.
    Attempt(AttemptId, Micros),
}

impl Flight {
    /// The link and its direction, within which messages keep their order.
    pub(super) const fn stream(&self) -> Option<(LinkId, Party)> {
        match self.route {
            Route::Link(link, _) => Some((link, self.to)),
            Route::Attempt(..) => None,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Network {
    /// The oldest first.
    pub(super) flights: Vec<Flight>,
    /// The open ends of links, with the node at the other end. Both ends have the same id.
    ends: BTreeMap<(NodeId, LinkId), NodeId>,
    last_link: LinkId,
    /// Senders and receivers between which nothing passes.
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

    pub(super) fn push(&mut self, from: Party, to: Party, message: Message, route: Route) {
        self.flights.push(Flight { from, to, message, route, not_before: 0 });
    }

    /// Sends a frame if the sender's end is open. Returns the receiver and the message.
    pub(super) fn send(&mut self, from: NodeId, link: LinkId, frame: &Frame) -> Option<(NodeId, Message)> {
        let to = *self.ends.get(&(from, link))?;
        let payload = Bytes::from(frame.0.concat()).slice(FRAME_HEADER..);
        let message = Message::from(PeerMessage::open(&payload).expect("a node sends valid frames").0);
        self.push(Party::Node(from), Party::Node(to), message.clone(), Route::Link(link, payload));
        Some((to, message))
    }

    /// Closes one end of a link, and returns the peer if it was open. The peer learns of it after all that was sent.
    pub(super) fn close(&mut self, node: NodeId, link: LinkId) -> Option<NodeId> {
        let peer = self.ends.remove(&(node, link))?;
        self.flights.retain(|flight| flight.stream() != Some((link, Party::Node(node))));
        if self.is_open(peer, link) {
            self.push(Party::Node(node), Party::Node(peer), Message::Hangup, Route::Link(link, Bytes::new()));
        }
        Some(peer)
    }

    /// Closes all ends that a node has open.
    pub(super) fn close_all(&mut self, node: NodeId) {
        let links: Vec<_> = self.ends.keys().filter(|(owner, _)| *owner == node).map(|end| end.1).collect();
        for link in links {
            self.close(node, link);
        }
    }

    /// Ends a link at once and loses its messages. Returns the nodes that had it open.
    pub(super) fn reset(&mut self, link: LinkId) -> Vec<NodeId> {
        let owners = self.ends.keys().filter(|(_, it)| *it == link).map(|end| end.0).collect();
        self.ends.retain(|(_, it), _| *it != link);
        self.flights.retain(|flight| flight.stream().is_none_or(|(it, _)| it != link));
        owners
    }

    /// The position of the oldest message that may arrive now.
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

    /// When the next delay ends.
    pub(super) fn next_release(&self, now: Micros) -> Option<Micros> {
        self.flights.iter().map(|flight| flight.not_before).filter(|&at| at > now).min()
    }
}
