//! Checks each new request of a client, and queues or refuses it.

use bytes::Bytes;

use super::queue::Asked;
use super::{Requests, writes};
use crate::node::context::{Context, Scene, Situation};
use crate::node::{Phase, RequestId};
use crate::replica::{self, MAX_NONCE, Outcome, Refused, Request, StateMachine};
use crate::time::Micros;

impl Requests {
    /// Admits a new client request. Most requests are queued, and sent to the leader at the end of the batch.
    /// Invalid requests are refused, and requests that need no leader are handled directly.
    pub(in crate::node) fn client_request<S: StateMachine>(
        &mut self,
        id: RequestId,
        epoch: u32,
        deadline: Option<Micros>,
        request: Request,
        cx: &mut Context<'_, S>,
    ) {
        let since = cx.node.now.mono;
        let deadline = match deadline {
            Some(deadline) if request.is_write() => {
                self.writes.window.fix_deadline(deadline);
                deadline
            }
            Some(deadline) => deadline,
            None => since.saturating_add(cx.node.config.request_timeout),
        };
        let asked = Asked { id, epoch, deadline, since, request };
        if matches!(asked.request, Request::Unblock) {
            return self.withdraw(id..=id, cx);
        }
        if let Some(refused) = self.check_request(&asked.request, cx.scene()) {
            return self.refuse(&asked, refused, cx.out);
        }
        match asked.request {
            Request::ReadLocal(_) => self.ask_replica(asked, cx.out),
            Request::NextPiece => self.ask_for_chunk(asked, cx),
            Request::DropPieces => {
                self.drop_chunks(id..=id, cx);
                self.answer(&asked, Outcome::Reply(Bytes::new()), cx.out);
            }
            _ if !asked.request.is_write() => self.reads.queue.push(asked),
            _ if self.refusals.covers(&asked) => {
                self.refuse(&asked, Refused::AfterRefusal, cx.out);
            }
            Request::Block { .. } => {
                self.blocked.add(id);
                self.writes.enter(writes::State::Queued, asked);
            }
            _ => self.writes.enter(writes::State::Queued, asked),
        }
    }

    /// Returns the reason to refuse `request` outright, if there is any: the node is stopping or not ready, or the
    /// request is too large.
    #[inline(always)]
    pub(super) fn check_request<S: StateMachine>(
        &self,
        request: &Request,
        scene: Scene<'_, S>,
    ) -> Option<Refused> {
        let long = self.is_long(request, scene.node);
        match request {
            _ if scene.node.phase == Phase::Stopping => Some(Refused::Stopping),
            _ if scene.is_doubted() && request.needs_state() => Some(Refused::Doubted),
            Request::ReadLocal(_) => scene.floor.is_below().then_some(Refused::NoLeader),
            Request::OpenSession { nonce } if nonce.len() > MAX_NONCE => Some(Refused::TooLarge),
            Request::Part { .. } => Some(Refused::TooLarge),
            // With the origins of its calls, a run must still need less space than the longest entry.
            Request::Run(run) if run.log_bytes() > scene.node.config.raft.max_entry_bytes / 4 * 3 => {
                Some(Refused::TooLarge)
            }
            _ if long => self.check_long(request, scene.node),
            _ => None,
        }
    }

    /// Returns whether `request` is too large for a single log entry or frame.
    #[inline]
    pub(super) fn is_long(&self, request: &Request, node: &Situation) -> bool {
        replica::parts::is_long(request.payload().len(), &node.config.raft)
    }

    /// Returns the reason to refuse a request that is larger than a log entry, if there is any. Only plain
    /// commands and queries may be that large, and only if the driver defers heavy work.
    #[cold]
    fn check_long(&self, request: &Request, node: &Situation) -> Option<Refused> {
        let has_parts = request.command().is_some() || matches!(request, Request::Read(_));
        let fits = has_parts && request.payload().len() <= replica::MAX_REQUEST && node.defers_heavy_work();
        (!fits).then_some(Refused::TooLarge)
    }
}
