//! What a leader does with the requests that its peers forward.
//!
//! A request names the term in which its sender believes that the receiver leads, and is refused in any other.
//! So it cannot take effect after its sender has continued at another leader.

use alloc::vec::Vec;

use super::receipts::{Fallback, LONG};
use super::refusals::Refusals;
use super::write_len;
use crate::codec::forward::{Answered, Forwarded};
use crate::node::{Actions, LinkId, Node, Phase};
use crate::raft::{NodeId, Role, Term};
use crate::replica::{self, Origin, Outcome, Refused, Request, StateMachine, Tag};
use crate::time::Micros;

/// The longest timeout of a forwarded request, whatever the peer asks for.
const MAX_BUDGET: Micros = 3_600_000_000;

/// The most senders that are remembered. Only nodes that are no members can make them so many.
const MAX_SENDERS: usize = 256;

/// A request of a peer in this node's replica.
#[derive(Debug, Clone, Copy)]
pub(super) struct Delegated {
    /// Where the answer goes, and under which id.
    pub(super) link: LinkId,
    pub(super) id: u64,
    connection: u64,
    epoch: u32,
    /// The bytes of a write, including the overhead of its entry. 0 for a read, and for one that blocks.
    bytes: usize,
    /// The [serial number](Sender::serial) of the sender of a write. 0 for a read.
    sender: Tag,
    fallback: Option<Fallback>,
}

impl Delegated {
    pub(super) fn is_write(&self) -> bool {
        self.sender > 0
    }
}

/// The peers that have forwarded writes in the last term of this leader.
#[derive(Debug, Default)]
pub(super) struct Senders(Vec<Sender>);

#[derive(Debug)]
struct Sender {
    node: NodeId,
    term: Term,
    /// Its process, whose writes go on over a new link. Before cluster version 6, its link.
    source: u64,
    /// Distinguishes it from those that it has replaced.
    serial: Tag,
    /// The highest id of its writes.
    last: u64,
    refusals: Refusals,
}

impl Senders {
    /// Finds a sender, or adds it with the number `serial` in place of the node's earlier one.
    fn of(&mut self, node: NodeId, term: Term, source: u64, serial: Tag) -> Option<&mut Sender> {
        let is_it = |sender: &Sender| (sender.node, sender.term, sender.source) == (node, term, source);
        if !self.0.iter().any(is_it) {
            self.0.retain(|sender| sender.node != node && sender.term == term);
            self.0.drain(..self.0.len().saturating_sub(MAX_SENDERS));
            self.0.push(Sender { node, term, source, serial, last: 0, refusals: Refusals::default() });
        }
        self.0.iter_mut().find(|sender| is_it(sender))
    }

    /// Whether a write must not run: an earlier one of its connection was refused, or that is not known any more.
    pub(super) fn refuse(&self, write: &Delegated) -> bool {
        let sender = self.0.iter().find(|sender| sender.serial == write.sender);
        write.is_write()
            && sender.is_none_or(|it| it.refusals.contain(write.connection, write.epoch, write.id))
    }

    fn note_refusal(&mut self, write: &Delegated) {
        if let Some(sender) = self.0.iter_mut().find(|sender| sender.serial == write.sender) {
            sender.refusals.note(write.connection, write.epoch, write.id);
        }
    }
}

impl<S: StateMachine> Node<S> {
    /// Handles the requests that a peer has forwarded. With a `process`, the entries of writes name their origin.
    pub(in crate::node) fn forwarded(
        &mut self,
        (peer, link): (NodeId, LinkId),
        term: Term,
        process: Option<u64>,
        requests: Vec<Forwarded>,
        out: &mut Actions<S>,
    ) {
        let leads = self.role == Role::Leader
            && (self.term == term || planted!("forward-of-an-earlier-term-is-taken"));
        let refused = if self.phase == Phase::Stopping {
            Some(Refused::Stopping)
        } else if leads {
            // The peer's answers to heartbeats may wait behind many such frames.
            self.inbox.push(replica::Event::Contact { peer });
            None
        } else {
            let other = self.leader.filter(|leader| *leader != self.config.raft.id);
            Some(other.map_or(Refused::NoLeader, Refused::NotLeader))
        };
        let mut upload = None;
        for mut forwarded in requests {
            if let Request::Part { offset, len, bytes } = &forwarded.request {
                upload = self.take_part(link, forwarded.id, [*offset, *len], bytes);
                continue;
            }
            let mut is_whole = true;
            if let Some((upload, command)) =
                upload.take().and_then(|it| Some((it, forwarded.request.command_mut()?)))
            {
                (is_whole, *command) = (!upload.is_empty(), upload);
            }
            match refused {
                // A view stays readable when this node loses its leadership.
                _ if matches!(forwarded.request, Request::NextPiece | Request::DropPieces) => {
                    self.continue_for_peer(link, forwarded.id, &forwarded.request, out);
                }
                _ if forwarded.request == Request::Unblock => {
                    self.unblock_peer(link, forwarded.id..=forwarded.id)
                }
                Some(refused) => self.answer_peer(link, forwarded.id, Outcome::Refused(refused)),
                None => self.take_over((peer, link), process, forwarded, is_whole),
            }
        }
    }

    /// Passes a peer's request to this leader's replica, or refuses it.
    #[inline]
    fn take_over(
        &mut self,
        (peer, link): (NodeId, LinkId),
        process: Option<u64>,
        forwarded: Forwarded,
        is_whole: bool,
    ) {
        let Forwarded { id, connection, epoch, budget, mut request } = forwarded;
        let (tag, bytes) = (self.requests.tag(), write_len(&request));
        let fallback = match request.bare() {
            Request::Read(_) => Some(Fallback::Reread),
            Request::Block { is_query: true, .. } => None,
            _ => process.map(|_| Fallback::Log),
        };
        let mut delegated = Delegated { link, id, connection, epoch, bytes, sender: 0, fallback };
        let mut refused = if is_whole { self.check_request(&request) } else { Some(Refused::Busy) };
        if request.is_write()
            && let Some(sender) = self.requests.senders.of(peer, self.term, process.unwrap_or(link), tag)
        {
            // An older link can still deliver when a newer one has overtaken it.
            if process.is_some() && id <= sender.last && !planted!("overtaken-write-is-taken") {
                return;
            }
            (sender.last, delegated.sender) = (id.max(sender.last), sender.serial);
            refused =
                refused.or(sender.refusals.contain(connection, epoch, id).then_some(Refused::AfterRefusal));
            if let Some(process) = process {
                refused = refused.or((!self.version().has_origins()).then_some(Refused::NotRaised));
                request = request.traced(Origin { process, tag: id });
            }
        }
        self.requests.delegated_bytes += bytes;
        match refused {
            // The sender has applied the raise, and this leader will soon.
            Some(Refused::NotRaised) => self.end_delegated(delegated, Outcome::Refused(Refused::Busy)),
            Some(refused) => self.end_delegated(delegated, Outcome::Refused(refused)),
            None => {
                // Connections at different nodes may happen to share a number.
                let client = process.unwrap_or(link).rotate_right(16) ^ connection;
                let deadline = self.now.mono.saturating_add(budget.min(MAX_BUDGET));
                self.requests.delegated.insert(tag, delegated);
                if bytes == 0 && request.is_block() {
                    self.requests.blocked.of_peers.insert((link, id), tag);
                }
                self.inbox.push(replica::Event::Request { tag, client, deadline, request });
            }
        }
    }

    #[inline]
    pub(super) fn end_delegated(&mut self, delegated: Delegated, mut outcome: Outcome) {
        self.requests.delegated_bytes -= delegated.bytes;
        if delegated.bytes == 0 && delegated.is_write() {
            self.requests.blocked.of_peers.remove(&(delegated.link, delegated.id));
        }
        if matches!(outcome, Outcome::Refused(_)) {
            self.requests.senders.note_refusal(&delegated);
        }
        if let (Outcome::Reply(reply), Some(fallback)) = (&outcome, delegated.fallback)
            && reply.len() >= LONG
            && let Some(instead) = self.withhold(delegated.link, reply.len(), fallback)
        {
            outcome = instead;
        }
        self.answer_peer(delegated.link, delegated.id, outcome);
    }

    /// Ends the requests of peers, because the replica cannot answer them any more.
    pub(super) fn end_all_delegated(&mut self) {
        while let Some((tag, _)) = self.requests.delegated.first()
            && let Some(delegated) = self.requests.delegated.remove(tag)
        {
            let outcome = if delegated.is_write() {
                Outcome::Undetermined
            } else {
                Outcome::Refused(Refused::Stopping)
            };
            self.end_delegated(delegated, outcome);
        }
    }

    #[inline]
    pub(super) fn answer_peer(&mut self, link: LinkId, id: u64, outcome: Outcome) {
        self.requests.answers.entry(link).or_default().push(Answered { id, outcome });
    }
}
