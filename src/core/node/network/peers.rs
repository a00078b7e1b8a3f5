//! Dispatches the messages that arrive from other nodes, and sends this node's.

use alloc::format;

use bytes::Bytes;

use super::links::Stage;
use crate::codec::frame::FrameError;
use crate::codec::letter::{Content, Letter, Receipt};
use crate::codec::peer::PeerMessage;
use crate::node::{Action, Actions, LinkId, Node};
use crate::raft::{Message, NodeId, SnapshotProgress};
use crate::replica::{self, StateMachine};

impl<S: StateMachine> Node<S> {
    /// Closes the connections of guests (connected non-members) that have stayed for a whole housekeeping
    /// interval of one second.
    ///
    /// A guest is tolerated because this node may not have received the entry that added it. A node that
    /// follows a leader would have that entry by now. The guest reconnects, and is then checked against the
    /// configuration that is committed at that time. A guest that is itself the leader stays connected.
    pub(in crate::node) fn close_lingering_guests(&mut self, out: &mut Actions<S>) {
        for (peer, link) in self.links.lingering_guests() {
            if self.leader.is_some_and(|leader| leader != peer) {
                self.close_link(link, out);
            }
        }
    }

    /// Handles a connection that the driver reports as closed, and logs the decoding error if there was any.
    #[cold]
    pub(in crate::node) fn link_closed(
        &mut self,
        link: LinkId,
        error: Option<FrameError>,
        out: &mut Actions<S>,
    ) {
        if let Some(error) = error {
            self.counters.malformed_frames += 1;
            out.warn(format!("connection {link}: {error}"));
        }
        self.forget_link(link, out);
    }

    /// Asks the driver to close a connection, and forgets the connection immediately.
    #[cold]
    pub(in crate::node) fn close_link(&mut self, link: LinkId, out: &mut Actions<S>) {
        out.push(Action::CloseLink { link });
        self.forget_link(link, out);
    }

    fn forget_link(&mut self, link: LinkId, out: &mut Actions<S>) {
        if let Some(Stage::Dialled { is_answered: false, .. }) = self.links.stage(link)
            && let Some(address) = self.links.dialled_address(link).map(alloc::string::String::from)
        {
            self.miss(&address, out);
        }
        if let Some(peer) = self.links.closed(link, self.now.mono) {
            self.link_lost(peer, link, out);
            // A restarted process of this peer may be waiting for the old connection to end. Accept it now.
            self.resolve_duplicates(out);
        }
    }

    /// Cleans up after the established connection to `peer` was lost. Any frame that was in flight on it, in
    /// either direction, may have been lost too.
    pub(super) fn link_lost(&mut self, peer: NodeId, link: LinkId, out: &mut Actions<S>) {
        self.record_match(peer);
        self.forwards_lost(link, out);
        self.divergence.peer_lost(peer);
        self.builds.readers.ask_again();
        self.check_reach();
        if self.member.is_some() {
            self.inbox.push(replica::Event::Unreachable { peer });
        }
    }

    /// Decodes and dispatches a frame from a peer. Before the handshake is complete, any message that is not
    /// part of the handshake closes the connection.
    pub(in crate::node) fn link_frame(&mut self, link: LinkId, frame: &Bytes, out: &mut Actions<S>) {
        let Some(stage) = self.links.stage(link) else { return };
        self.counters.frames_in += 1;
        self.heard(link);
        let (message, packed) = match (PeerMessage::open(frame), stage) {
            (Ok(opened), _) => opened,
            (Err(FrameError::EntryKind(kind)), Stage::Open(peer)) => {
                return self.unknown_entry_kind(peer, kind, out);
            }
            (Err(error), _) => return self.malformed(link, error, out),
        };
        match (stage, message) {
            (Stage::Dialled { peer, .. } | Stage::Open(peer), PeerMessage::Refuse { text, severity }) => {
                self.take_refusal((link, peer), (text, severity), frame, out);
            }
            (Stage::Open(peer), message) => self.peer_message(peer, link, message, packed, out),
            (Stage::Dialled { .. }, PeerMessage::Welcome(facts)) => {
                self.check_greeting(link, &facts, frame, out)
            }
            (Stage::Rejected { peer, witness, .. }, PeerMessage::Promised { disk, promise }) => {
                self.check_promise(peer, (witness, link), disk, promise, out);
                self.close_link(link, out);
            }
            // An applicant has accepted this node and may send anything, but it is not a member yet.
            (Stage::Applicant { .. }, _) => {}
            (Stage::Incoming { .. }, PeerMessage::Hello(facts)) => {
                self.check_greeting(link, &facts, frame, out);
            }
            // A node of release 0.1.9 also applies on connections of their own. Its handshakes say the same.
            (Stage::Incoming { .. }, PeerMessage::Letter(_)) => self.close_link(link, out),
            _ => self.malformed(link, FrameError::Malformed("a message before the handshake"), out),
        }
    }

    /// Handles a letter from `peer`. Only an embedded node takes orders from others than its own driver.
    #[cold]
    fn take_letter(&mut self, peer: NodeId, link: LinkId, Letter(content): Letter, out: &mut Actions<S>) {
        match content {
            Content::Application(application) if application.node == peer => {
                let answer = self.answer_application(&application, out);
                self.send_letter(link, answer, out);
            }
            Content::Application(application) => self.take_twin(&application, out),
            Content::Decision { decision, card, .. } => {
                self.take_hints(&card, out);
                if self.belonging.standing.means(&card) {
                    self.follow_decision(decision, &format!("node {peer}"));
                }
            }
            Content::CallMe(address) if self.leader == Some(peer) => {
                self.links.dial_at(peer, &address, self.now.mono)
            }
            Content::CallMe(_) => {}
            Content::Readable { id, problem } => self.builds.readers.take_answer(peer, id, problem),
            Content::Compare(index) => self.fingerprint_at(index, out),
            Content::Fingerprint { index, fingerprint, has_changed, is_doubted, was_repaired } => {
                let claim =
                    crate::codec::letter::Claim { fingerprint, has_changed, is_doubted, was_repaired };
                self.fingerprint_claimed(peer, index, claim, out);
            }
            Content::Aligned(index) => self.forget_differences(index, out),
            Content::Amended(id) => self.links.note_amendment(peer, id),
            Content::Order { .. } | Content::Receipt { .. } if self.is_embedded => {
                self.letters.push((link, Letter(content)));
            }
            Content::Order { id, .. } => {
                let receipt = Receipt::Refused(replica::Refused::NotLeader(self.config.raft.id));
                self.send_letter(link, Content::Receipt { id, receipt }, out);
            }
            Content::Receipt { .. } => self.close_link(link, out),
        }
    }

    /// Handles a malformed frame by logging it and closing its connection. The node keeps running, and the
    /// connection may be opened again.
    #[cold]
    fn malformed(&mut self, link: LinkId, error: FrameError, out: &mut Actions<S>) {
        self.counters.malformed_frames += 1;
        out.warn(format!("connection {link}: {error}"));
        self.close_link(link, out);
    }

    /// Handles an append that contains an entry kind that this build does not know.
    ///
    /// The append is dropped as if it were lost, and a warning asks for a newer build. The connection stays
    /// open, because it also carries heartbeats and votes.
    #[cold]
    fn unknown_entry_kind(&mut self, peer: NodeId, kind: u32, out: &mut Actions<S>) {
        self.notices.warn_once(
            format!(
                "node {peer} sends entries of kind {kind}, which this build does not know; start \
                 node {} with a newer build",
                self.config.raft.id
            ),
            out,
        );
        if self.member.is_some() {
            self.inbox.push(replica::Event::Contact { peer });
        }
    }

    /// Dispatches a message from a peer that has completed the handshake.
    fn peer_message(
        &mut self,
        peer: NodeId,
        link: LinkId,
        message: PeerMessage,
        packed: Bytes,
        out: &mut Actions<S>,
    ) {
        match message {
            PeerMessage::Raft(message) => self.receive(peer, message, packed, out),
            PeerMessage::Forward { term, requests } => {
                self.forwarded((peer, link), term, None, requests, out)
            }
            PeerMessage::Submit { term, process, requests } => {
                self.forwarded((peer, link), term, Some(process), requests, out)
            }
            PeerMessage::ForwardReply(answers) => self.answered((peer, link), answers, out),
            PeerMessage::Paused(time) => self.leader_paused(peer, time),
            PeerMessage::Letter(letter) => self.take_letter(peer, link, *letter, out),
            PeerMessage::CanRead { id, cluster_version, command } => {
                self.answer_question(link, id, cluster_version, &command, out)
            }
            PeerMessage::Seeking => self.answer_seeker(link, out),
            PeerMessage::Sighting { has_leader } => self.sighted(peer, has_leader, out),
            PeerMessage::Digest { index, digest } => self.digest_claimed(peer, index, digest, out),
            PeerMessage::Replies { after, last, hash } => {
                self.replies_claimed(peer, (after, last), hash, out)
            }
            PeerMessage::Formed { cluster } => {
                self.belonging.standing.founding.formed(peer, cluster);
                self.advance_formation(out);
                self.check_formation(out);
            }
            PeerMessage::Promised { disk, promise } => self.promise_received(peer, link, disk, promise, out),
            PeerMessage::Reads(reads) => self.member.iter_mut().for_each(|it| it.replica.note_reads(&reads)),
            PeerMessage::Subscribers(counts) => self.subscriptions.report(link, counts),
            PeerMessage::Ping(number) => self.send_on(link, &PeerMessage::Pong(number), out),
            PeerMessage::Pong(number) => {
                self.take_pong(peer, number);
                self.take_receipt(link, number);
                self.predecessor_answered(peer, number, out);
            }
            PeerMessage::Vitals(vitals) => self.take_vitals(peer, *vitals),
            PeerMessage::Stamped { at, stamp } => self.check_stamp(peer, at, stamp),
            PeerMessage::Hello(_) | PeerMessage::Welcome(_) | PeerMessage::Refuse { .. } => {
                self.malformed(link, FrameError::Malformed("a second handshake"), out);
            }
        }
    }

    /// Handles a Raft message from `peer`, and queues it for the replica. `packed` is the encoding of the
    /// entries, if the message is an append.
    ///
    /// A Raft core sends messages only after all founders have stored the first configuration, so any such
    /// message proves that formation is complete. To a joining node, it proves that the node has been added.
    /// Replies such as votes and acknowledgements are dropped unless the sender is a member with the expected
    /// disk id.
    fn receive(&mut self, peer: NodeId, message: Message, packed: Bytes, out: &mut Actions<S>) {
        if self.member.is_none() {
            return self.form_as_added_member(peer, out);
        }
        self.complete_formation(out);
        if message.is_reply() && !self.is_known_member(peer) {
            return;
        }
        match &message {
            // There is no space for the entries, so drop the append as if it were lost. The leader will send it
            // again. Still tell the replica that the leader is alive, so that no election starts.
            Message::Append { entries, .. } if self.lacks_space_for(entries) => {
                return self.inbox.push(replica::Event::Contact { peer });
            }
            Message::Append { previous, .. } if previous.index == 0 && self.refuses_first_entry(out) => {
                return self.inbox.push(replica::Event::Contact { peer });
            }
            Message::Append { entries, .. } if !entries.is_empty() => {
                self.packing.remember(entries.clone(), packed);
            }
            Message::SnapshotReply { snapshot, progress: SnapshotProgress::Installed(_), .. } => {
                self.transferred(peer, *snapshot);
            }
            Message::Vote { term, transfer: true, .. } => self.watch.handed_over_in = *term,
            Message::TimeoutNow { term } => {
                self.watch.handed_over_in = term.saturating_add(1);
                // The entries that have filled the leader's disk may just have filled this disk too.
                self.refresh_space();
            }
            Message::AppendRejected { .. } => self.links.set_stamped_term(peer, None),
            &(Message::VoteReply { term, granted: true, .. } | Message::VoteGranted { term, .. }) => {
                self.record_vote(peer, term);
            }
            Message::SnapshotChunk { snapshot, offset: 0, .. } => {
                self.check_stamp(peer, snapshot.id.last, snapshot.stamp);
            }
            _ => {}
        }
        self.inbox.push(replica::Event::Receive { from: peer, message });
    }

    /// Returns whether `peer` is a known member, and the disk id in its handshake matches the configuration.
    pub(in crate::node) fn is_known_member(&self, peer: NodeId) -> bool {
        let Some(member) = &self.member else { return false };
        if planted!("stranger-counts") {
            return true;
        }
        let raft = member.replica.raft();
        let members = &raft.configuration().members;
        let disk = match members.get(&peer) {
            Some(member) => Some(member.disk),
            // There is no configuration yet, and so no disk id to compare with.
            None if members.is_empty() => return true,
            None => raft.acquaintances().get(&peer).map(|member| member.disk),
        };
        disk.is_some() && self.links.incarnation(peer).map(|incarnation| incarnation.disk) == disk
    }

    /// Sends a message on `link`, whether or not its handshake is complete.
    pub(in crate::node) fn send_on(&mut self, link: LinkId, message: &PeerMessage, out: &mut Actions<S>) {
        let frame = self.packing.seal(message);
        self.counters.frames_out += 1;
        out.push(Action::Send { link, frame });
    }

    /// Sends a message to every connected peer.
    pub(in crate::node) fn broadcast(&mut self, message: &PeerMessage, out: &mut Actions<S>) {
        let frame = self.packing.seal(message);
        for (_, link) in self.links.open() {
            self.counters.frames_out += 1;
            out.push(Action::Send { link, frame: frame.clone() });
        }
    }

    /// Emits `Action::Dial` for every peer whose dial time has come.
    pub(in crate::node) fn dial(&mut self, out: &mut Actions<S>) {
        for (peer, address) in self.links.due(self.now.mono) {
            out.push(Action::Dial { peer, address });
        }
    }
}
