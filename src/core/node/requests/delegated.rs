//! The leader's handling of the requests that followers forward to it, which are called *delegated* requests.
//!
//! The leader passes each request to its replica and sends the outcome back on the same link. Two checks let
//! the follower retry a write safely (`requests.rs` has all the rules):
//!
//! * A request names the term in which its sender believes the receiver to be the leader, and is refused in any
//!   other term. It therefore cannot take effect after its sender has moved on to another leader.
//! * A write is dropped if the leader has already seen a write with a higher id from the same process. It
//!   therefore cannot take effect late, from an old connection.

use alloc::vec::Vec;

use super::receipts::{Fallback, LONG};
use super::refusals::Refusals;
use super::{Requests, write_len};
use crate::codec::forward::{Answered, Forwarded};
use crate::node::context::Context;
use crate::node::{LinkId, Phase};
use crate::raft::{NodeId, Term};
use crate::replica::{self, Origin, Outcome, Refused, Request, StateMachine, Tag};
use crate::time::Micros;

/// The upper limit on the timeout that a peer may request for a forwarded request: one hour.
const MAX_BUDGET: Micros = 3_600_000_000;

/// The maximum number of forwarding nodes that a leader remembers. Only non-members could make the list grow
/// this long.
const MAX_SENDERS: usize = 256;

/// A request that a peer has forwarded and that is in this node's replica.
#[derive(Debug, Clone, Copy)]
pub(super) struct Delegated {
    /// The connection on which to send the answer. The answer carries `id`, the peer's id for the request.
    pub(super) link: LinkId,
    pub(super) id: u64,
    connection: u64,
    epoch: u32,
    /// The size of a write in bytes, including the overhead of its log entry. 0 for a read or a blocking
    /// command.
    bytes: usize,
    /// The [serial number](Sender::serial) of the record for the peer that sent this write. 0 if the request is
    /// not a write.
    sender: Tag,
    fallback: Option<Fallback>,
}

impl Delegated {
    pub(super) fn is_write(&self) -> bool {
        self.sender > 0
    }
}

/// The leader's record of each peer that has forwarded writes in its latest term as leader.
#[derive(Debug, Default)]
pub(super) struct Senders(Vec<Sender>);

#[derive(Debug)]
struct Sender {
    node: NodeId,
    term: Term,
    /// The id of the sending process, which stays the same when the peer reconnects.
    source: u64,
    /// A unique number that distinguishes this record from earlier records for the same node.
    serial: Tag,
    /// The highest request id among the writes that this sender has forwarded.
    last: u64,
    refusals: Refusals,
}

impl Senders {
    /// Returns the record for the given node, term and source process. If there is none, creates it with the
    /// number `serial`, and drops the node's earlier record and all records of other terms.
    fn of(&mut self, node: NodeId, term: Term, source: u64, serial: Tag) -> Option<&mut Sender> {
        let is_it = |sender: &Sender| (sender.node, sender.term, sender.source) == (node, term, source);
        if !self.0.iter().any(is_it) {
            self.0.retain(|sender| sender.node != node && sender.term == term);
            self.0.drain(..self.0.len().saturating_sub(MAX_SENDERS));
            self.0.push(Sender { node, term, source, serial, last: 0, refusals: Refusals::default() });
        }
        self.0.iter_mut().find(|sender| is_it(sender))
    }

    /// Returns whether a forwarded write must be refused to avoid a gap in its pipeline. That is the case if an
    /// earlier write of its connection was refused, or if the sender's record is gone so that this cannot be
    /// ruled out.
    pub(super) fn refuse(&self, write: &Delegated) -> bool {
        let sender = self.0.iter().find(|sender| sender.serial == write.sender);
        write.is_write()
            && sender.is_none_or(|it| it.refusals.contain(write.connection, write.epoch, write.id))
    }

    /// Returns whether `request` is a write that may have come from `peer`.
    pub(super) fn has_sent(&self, peer: NodeId, request: &Delegated) -> bool {
        request.is_write() && !self.0.iter().any(|it| it.serial == request.sender && it.node != peer)
    }

    fn note_refusal(&mut self, write: &Delegated) {
        if let Some(sender) = self.0.iter_mut().find(|sender| sender.serial == write.sender) {
            sender.refusals.note(write.connection, write.epoch, write.id);
        }
    }
}

impl Requests {
    #[inline]
    pub(in crate::node) fn is_delegated(&self, tag: Tag) -> bool {
        self.delegated.get(tag).is_some()
    }

    /// Handles a frame of requests that a peer has forwarded for `term`. The requests are refused unless this
    /// node is the leader in exactly that term.
    ///
    /// A frame with writes has the sender's `process`. The log entry of each write names that process and the write's id
    /// as its origin, so that the peer recognizes the write when it applies the entry. The requests are refused unless
    /// the peer's catalog `is_current`.
    pub(in crate::node) fn forwarded<S: StateMachine>(
        &mut self,
        (peer, link): (NodeId, LinkId),
        (term, process): (Term, Option<u64>),
        is_current: bool,
        requests: Vec<Forwarded>,
        cx: &mut Context<'_, S>,
    ) {
        let leads =
            cx.node.leads() && (cx.node.term == term || planted!("forward-of-an-earlier-term-is-taken"));
        let refused = if cx.node.phase == Phase::Stopping {
            Some(Refused::Stopping)
        } else if leads {
            // Count this frame as a sign of life from the peer, because its heartbeat replies may be queued
            // behind many such frames.
            cx.out.inbox.push(replica::Event::Contact { peer });
            None
        } else {
            let other = cx.node.leader.filter(|leader| *leader != cx.node.id());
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
                // Serve requests for reply chunks even if this node is not the leader any more. The view of the
                // reply stays valid.
                _ if matches!(forwarded.request, Request::NextPiece | Request::DropPieces) => {
                    self.continue_for_peer(link, forwarded.id, &forwarded.request, cx.out);
                }
                _ if forwarded.request == Request::Unblock => {
                    self.unblock_peer(link, forwarded.id..=forwarded.id, cx.out)
                }
                Some(refused) => self.answer_peer(link, forwarded.id, Outcome::Refused(refused)),
                None => self.take_over((peer, link), process, forwarded, is_whole && is_current, cx),
            }
        }
        self.share_window(cx.node);
    }

    /// Passes one forwarded request to this leader's replica, or refuses it. Unless the request `may_run`, it is
    /// refused with `Busy`: its separate upload is incomplete, or its sender has an outdated catalog.
    #[inline]
    fn take_over<S: StateMachine>(
        &mut self,
        (peer, link): (NodeId, LinkId),
        process: Option<u64>,
        forwarded: Forwarded,
        may_run: bool,
        cx: &mut Context<'_, S>,
    ) {
        let Forwarded { id, connection, epoch, budget, mut request } = forwarded;
        test_assert!(
            !request.is_run() || cx.node.can_do().forwards_runs(),
            "an older build cannot decode a run"
        );
        let (tag, bytes) = (cx.out.tag(), write_len(&request));
        let fallback = match request.bare() {
            Request::Read(_) => Some(Fallback::Reread),
            Request::Block { is_query: true, .. } => None,
            _ => process.map(|_| Fallback::Log),
        };
        let mut delegated = Delegated { link, id, connection, epoch, bytes, sender: 0, fallback };
        let mut refused =
            if may_run { self.check_request(&request, cx.scene()) } else { Some(Refused::Busy) };
        if (cx.scene().is_doubted() || cx.scene().is_unchecked()) && request.needs_state() {
            // The sender tries again, here or at the next leader.
            refused = Some(Refused::Transferring);
        }
        if request.is_write()
            && let Some(process) = process
            && let Some(sender) = self.senders.of(peer, cx.node.term, process, tag)
        {
            // A write from an old connection can arrive after later writes from a new connection. Drop it,
            // because the sender may have concluded that it will never run, and may have sent it again.
            if id <= sender.last && !planted!("overtaken-write-is-taken") {
                return;
            }
            (sender.last, delegated.sender) = (id.max(sender.last), sender.serial);
            refused =
                refused.or(sender.refusals.contain(connection, epoch, id).then_some(Refused::AfterRefusal));
            request = request.traced(Origin { process, tag: id });
        }
        self.delegated_bytes += bytes;
        match refused {
            Some(refused) => self.end_delegated(delegated, Outcome::Refused(refused)),
            None => {
                // Mix the sender into the client id, because connections at different nodes can have the same
                // number.
                let client = process.unwrap_or(link).rotate_right(16) ^ connection;
                let deadline = cx.node.now.mono.saturating_add(budget.min(MAX_BUDGET));
                self.delegated.insert(tag, delegated);
                if bytes == 0 && request.is_block() {
                    self.blocked.of_peers.insert((link, id), tag);
                }
                cx.out.inbox.push(replica::Event::Request { tag, client, deadline, request });
            }
        }
    }

    /// Queues the answer to a forwarded request. A refusal is recorded, so that the rest of the pipeline is
    /// refused too. A large reply is withheld if too many are already unconfirmed on the link (`receipts.rs`).
    #[inline]
    pub(super) fn end_delegated(&mut self, delegated: Delegated, outcome: Outcome) {
        self.delegated_bytes -= delegated.bytes;
        if delegated.bytes == 0 && delegated.is_write() {
            self.blocked.of_peers.remove(&(delegated.link, delegated.id));
        }
        if matches!(outcome, Outcome::Refused(_)) {
            self.senders.note_refusal(&delegated);
        }
        let outcome = self.limit_reply(&delegated, outcome);
        self.answer_peer(delegated.link, delegated.id, outcome);
    }

    /// Returns `outcome`, or what replaces it if it is a large reply that must be withheld.
    #[inline]
    pub(super) fn limit_reply(&mut self, delegated: &Delegated, outcome: Outcome) -> Outcome {
        if let (Outcome::Reply(reply), Some(fallback)) = (&outcome, delegated.fallback)
            && reply.len() >= LONG
            && let Some(instead) = self.withhold(delegated.link, reply.len(), fallback)
        {
            return instead;
        }
        outcome
    }

    /// Fails all forwarded requests that are in the replica, because the node is halting. Writes get
    /// `Undetermined`, since they may still commit, and reads are refused.
    pub(super) fn end_all_delegated(&mut self) {
        while let Some((tag, _)) = self.delegated.first()
            && let Some(delegated) = self.delegated.remove(tag)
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
        self.answers.entry(link).or_default().push(Answered { id, outcome });
    }
}
