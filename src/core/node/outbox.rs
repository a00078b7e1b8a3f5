//! Collects what the rooms of a node decide during a step: actions for the driver, events for the replica, and the
//! node's end.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::mem;

use super::files::job::Work;
use super::network::links::Links;
use super::network::packing::Packing;
use super::notices::Notices;
use super::{Action, Actions, Counters, Fault, Job, LinkId, Note};
use crate::codec::frame::Frame;
use crate::codec::letter::{Content, Letter};
use crate::codec::peer::PeerMessage;
use crate::raft::{self, NodeId};
use crate::replica::{self, Request, StateMachine, Tag};
use crate::storage::{FileName, StoreVerdict};
use crate::time::Micros;

/// The decisions of the current step. Their order is that in which the driver and the replica get them.
pub(super) struct Outbox<S: StateMachine> {
    /// The driver's list, which the node borrows for the length of a step.
    actions: Actions<S>,
    /// The events for the replica's next step. Empty between steps of the node.
    pub(super) inbox: Vec<replica::Event<S>>,
    /// Whether the replica must be given a `Wake` event in the current step.
    pub(super) replica_woken: bool,
    /// Whether the replica needs a step even without an event: it is new, or a job has returned its database.
    pub(super) is_replica_due: bool,
    pub(super) counters: Counters,
    pub(super) packing: Packing,
    pub(super) notices: Notices,
    last_tag: Tag,
    /// A fatal error. The node halts with it at the end of the step.
    fault: Option<Fault>,
    /// The proof that the disk has lost data, if that has caused the fault.
    loss: Option<String>,
    /// The verdict that the node is storing, before it halts (`guards/verdict.rs`).
    verdict: Option<FileName>,
}

impl<S: StateMachine> Outbox<S> {
    pub(super) fn new() -> Self {
        Self {
            actions: Actions::new(),
            inbox: Vec::new(),
            replica_woken: false,
            is_replica_due: false,
            counters: Counters::default(),
            packing: Packing::default(),
            notices: Notices::default(),
            last_tag: 0,
            fault: None,
            loss: None,
            verdict: None,
        }
    }

    /// Returns the outbox for a node that starts again in place, in the middle of a step.
    pub(super) fn remains(&mut self) -> Self {
        Self { actions: mem::take(&mut self.actions), counters: self.counters, ..Self::new() }
    }

    /// Exchanges the list of actions with the driver's. A step does so at its start and at its end.
    #[inline]
    pub(super) const fn swap(&mut self, actions: &mut Actions<S>) {
        mem::swap(&mut self.actions, actions);
    }

    #[inline]
    pub(super) fn push(&mut self, action: Action<S>) {
        self.actions.push(action);
    }

    /// Starts a disk job.
    pub(super) fn start(&mut self, work: Work<S>) {
        self.push(Action::Job(Job::new(work)));
    }

    pub(super) fn note(&mut self, text: String) {
        self.push(Action::Note(Note(text)));
    }

    pub(super) fn warn(&mut self, text: String) {
        self.push(Action::Warn(Note(text)));
    }

    /// Logs a warning unless the same text was logged recently. Without this check, every retry of a failing
    /// operation would repeat the warning.
    pub(super) fn warn_once(&mut self, text: String) {
        if self.notices.is_new(&text) {
            self.warn(text);
        }
    }

    /// Sends an encoded frame on `link`, whether or not its handshake is complete.
    #[inline]
    pub(super) fn send_frame(&mut self, link: LinkId, frame: Frame) {
        self.counters.frames_out += 1;
        self.push(Action::Send { link, frame });
    }

    pub(super) fn send_on(&mut self, link: LinkId, message: &PeerMessage) {
        let frame = self.packing.seal(message);
        self.send_frame(link, frame);
    }

    pub(super) fn send_letter(&mut self, link: LinkId, content: Content) {
        self.send_on(link, &PeerMessage::Letter(Box::new(Letter(content))));
    }

    /// Sends a message to the peer `to`. The message is dropped if the peer is not connected, because callers must
    /// tolerate lost messages anyway.
    pub(super) fn send(&mut self, links: &Links, to: NodeId, message: &PeerMessage) {
        if let Some(link) = links.link_of(to) {
            self.send_on(link, message);
        }
    }

    /// Sends a message to every connected peer.
    pub(super) fn broadcast(&mut self, links: &Links, message: &PeerMessage) {
        let frame = self.packing.seal(message);
        for (_, link) in links.open() {
            self.send_frame(link, frame.clone());
        }
    }

    /// Returns a new tag, which is greater than all earlier tags of this process and never 0.
    #[inline]
    pub(super) const fn tag(&mut self) -> Tag {
        self.last_tag += 1;
        self.last_tag
    }

    /// Sets the next `count` tags aside for the calls of the run that has got the last tag.
    pub(super) const fn skip_tags(&mut self, count: u64) {
        self.last_tag += count;
    }

    /// Returns the number of tags that have been used, which shows whether requests keep arriving.
    pub(super) const fn tags_used(&self) -> u64 {
        self.last_tag
    }

    /// Gives the replica a request of the node's own, and returns its tag.
    pub(super) fn submit(&mut self, request: Request, deadline: Micros) -> Tag {
        let tag = self.tag();
        self.inbox.push(replica::Event::Request { tag, client: 0, deadline, request });
        tag
    }

    /// Makes the node halt with `fault` at the end of the step.
    #[cold]
    pub(super) fn halt(&mut self, fault: Fault) {
        self.fault = Some(fault);
    }

    /// Makes the node halt with `fault`, and logs the description of the `entry` that has caused it, if any.
    #[cold]
    pub(super) fn halt_at_entry(&mut self, fault: raft::Fault, entry: Option<String>) {
        if let Some(text) = entry {
            self.warn(text);
        }
        self.halt(Fault::Raft(fault));
    }

    /// Makes the node halt with `fault`, because its disk has lost data as `finding` describes. A node that repairs
    /// itself gives up its directory instead.
    pub(super) fn lose_disk(&mut self, finding: String, fault: Fault) {
        self.note_loss(finding);
        self.halt(fault);
    }

    /// Records that the fault with which this node is about to halt proves a loss of data.
    pub(super) fn note_loss(&mut self, finding: String) {
        self.loss = Some(finding);
    }

    /// Starts to store the `verdict`, after which the node halts.
    #[cold]
    pub(super) fn condemn(&mut self, verdict: FileName) {
        if self.verdict.is_none() {
            self.verdict = Some(verdict);
            self.start(Work::StoreVerdict(StoreVerdict::new(verdict)));
        }
    }

    #[inline]
    pub(super) const fn has_fault(&self) -> bool {
        self.fault.is_some()
    }

    #[inline]
    pub(super) const fn take_fault(&mut self) -> Option<Fault> {
        self.fault.take()
    }

    #[cfg(test)]
    pub(super) const fn fault(&self) -> &Option<Fault> {
        &self.fault
    }

    pub(super) const fn take_loss(&mut self) -> Option<String> {
        self.loss.take()
    }

    #[inline]
    pub(super) const fn is_condemned(&self) -> bool {
        self.verdict.is_some()
    }

    pub(super) const fn verdict(&self) -> Option<FileName> {
        self.verdict
    }
}
