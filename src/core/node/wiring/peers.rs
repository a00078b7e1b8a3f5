//! Dispatches the messages that arrive from other nodes, and sends this node's.

use alloc::collections::BTreeSet;
use alloc::format;

use bytes::Bytes;

use crate::codec::frame::FrameError;
use crate::codec::letter::{Claim, Content, Letter, Receipt};
use crate::codec::peer::PeerMessage;
use crate::gather::gather;
use crate::node::belonging::Belonging;
use crate::node::network::links::Stage;
use crate::node::{Action, LinkId, Node};
use crate::raft::{Message, NodeId, SnapshotProgress};
use crate::replica::{self, StateMachine};

impl<S: StateMachine> Node<S> {
    /// Asks the driver to close a connection, and forgets the connection immediately.
    #[cold]
    pub(in crate::node) fn close_link(&mut self, link: LinkId) {
        self.out.push(Action::CloseLink { link });
        self.forget_link(link);
    }

    pub(in crate::node) fn forget_link(&mut self, link: LinkId) {
        if let Some(Stage::Dialled { is_answered: false, .. }) = self.network.links.stage(link)
            && let Some(address) = self.network.links.dialled_address(link).map(alloc::string::String::from)
        {
            self.tell_belonging(|it, talks| it.miss(&address, talks));
        }
        if let Some(peer) = self.network.links.closed(link, self.situation.now.mono) {
            self.link_lost(peer, link);
            // A restarted process of this peer may be waiting for the old connection to end. Accept it now.
            self.resolve_duplicates();
        }
    }

    /// Cleans up after the established connection to `peer` was lost. Any frame that was in flight on it, in
    /// either direction, may have been lost too.
    pub(super) fn link_lost(&mut self, peer: NodeId, link: LinkId) {
        self.promises.record_match(peer, lend!(self).scene());
        self.requests.forwards_lost(link, &mut lend!(self));
        self.listeners.forget_link(link);
        self.divergence.peer_lost(peer);
        self.readers.ask_again();
        self.network.check_reach(&self.situation, self.member.is_some());
        if self.member.is_some() {
            self.out.inbox.push(replica::Event::Unreachable { peer });
        }
    }

    /// Decodes and dispatches a frame from a peer. Before the handshake is complete, any message that is not
    /// part of the handshake closes the connection.
    pub(in crate::node) fn link_frame(&mut self, link: LinkId, frame: &Bytes) {
        let Some(stage) = self.network.links.stage(link) else { return };
        self.out.counters.frames_in += 1;
        self.network.heard(link, &self.situation);
        let (message, packed) = match (PeerMessage::open(frame), stage) {
            (Ok(opened), _) => opened,
            (Err(FrameError::EntryKind(kind)), Stage::Open(peer)) => {
                return self.unknown_entry_kind(peer, kind);
            }
            (Err(error), _) => return self.malformed(link, error),
        };
        match (stage, message) {
            (Stage::Dialled { peer, .. } | Stage::Open(peer), PeerMessage::Refuse { text, severity }) => {
                self.take_refusal((link, peer), (text, severity), frame);
            }
            (Stage::Open(peer), message) => self.peer_message(peer, link, message, packed),
            (Stage::Dialled { .. }, PeerMessage::Welcome(facts)) => self.check_greeting(link, &facts, frame),
            (Stage::Rejected { peer, witness, .. }, PeerMessage::Promised { disk, promise }) => {
                self.promises.check_promise(peer, (witness, link), disk, promise, &mut lend!(self));
                self.close_link(link);
            }
            // A peer that this node has dialled may have no record, and send anything before it reads the rejection.
            (Stage::Rejected { .. }, _) => self.close_link(link),
            // An applicant has accepted this node and may send anything, but it is not a member yet.
            (Stage::Applicant { .. }, _) => {}
            (Stage::Incoming { .. }, PeerMessage::Hello(facts)) => {
                self.check_greeting(link, &facts, frame);
            }
            _ => self.malformed(link, FrameError::Malformed("a message before the handshake")),
        }
    }

    /// Handles a letter from `peer`. Only an embedded node takes orders from others than its own driver.
    #[cold]
    fn take_letter(&mut self, peer: NodeId, link: LinkId, Letter(content): Letter) {
        match content {
            Content::Application(application) if application.node == peer => {
                let answer = self.belonging.answer_application(&application, &mut talks!(self));
                self.out.send_letter(link, answer);
            }
            Content::Application(application) => self.belonging.take_twin(&application, &mut talks!(self)),
            Content::Decision { decision, card, .. } => {
                self.belonging.take_hints(&card, &mut talks!(self));
                if self.belonging.standing().means(&card) {
                    let sequel =
                        self.belonging.follow_decision(decision, &format!("node {peer}"), &mut talks!(self));
                    self.follow(sequel);
                }
            }
            Content::CallMe(address) if self.situation.leader == Some(peer) => {
                self.network.links.dial_at(peer, &address, self.situation.now.mono)
            }
            Content::CallMe(_) => {}
            Content::Readable { id, problem } => self.readers.take_answer(peer, id, problem),
            Content::Compare(index) => self.divergence.fingerprint_at(index, &mut lend!(self)),
            Content::Fingerprint {
                index,
                fingerprint,
                has_changed,
                is_doubted,
                was_repaired,
                is_unanswered,
            } => {
                let has_answered = !is_unanswered;
                let claim = Claim { fingerprint, has_changed, is_doubted, was_repaired, has_answered };
                self.divergence.fingerprint_claimed(peer, index, claim, &mut lend!(self));
            }
            Content::Aligned(index) => self.divergence.forget_differences(index, &mut lend!(self)),
            Content::Amended(id) => self.network.links.note_amendment(peer, id),
            Content::Order { .. } | Content::Receipt { .. } if self.situation.is_embedded => {
                self.letters.push((link, Letter(content)));
            }
            Content::Order { id, .. } => {
                let receipt = Receipt::Refused(replica::Refused::NotLeader(self.situation.id()));
                self.out.send_letter(link, Content::Receipt { id, receipt });
            }
            Content::Receipt { .. } => self.close_link(link),
        }
    }

    /// Handles a malformed frame by logging it and closing its connection. The node keeps running, and the
    /// connection may be opened again.
    #[cold]
    fn malformed(&mut self, link: LinkId, error: FrameError) {
        self.out.counters.malformed_frames += 1;
        self.out.warn(format!("connection {link}: {error}"));
        self.close_link(link);
    }

    /// Handles an append that contains an entry kind that this build does not know.
    ///
    /// The append is dropped as if it were lost, and a warning asks for a newer build. The connection stays
    /// open, because it also carries heartbeats and votes.
    #[cold]
    fn unknown_entry_kind(&mut self, peer: NodeId, kind: u32) {
        self.out.warn_once(format!(
            "node {peer} sends entries of kind {kind}, which this build does not know; start \
                 node {} with a newer build",
            self.situation.id()
        ));
        if self.member.is_some() {
            self.out.inbox.push(replica::Event::Contact { peer });
        }
    }

    /// Dispatches a message from a peer that has completed the handshake.
    pub(in crate::node) fn peer_message(
        &mut self,
        peer: NodeId,
        link: LinkId,
        message: PeerMessage,
        packed: Bytes,
    ) {
        match message {
            PeerMessage::Raft(message) => self.receive(peer, message, packed),
            PeerMessage::Forward { requests, .. } if requests.iter().any(|it| it.request.is_write()) => {
                self.malformed(link, FrameError::Malformed("a write without the process of its sender"));
            }
            PeerMessage::Forward { term, requests } => {
                let is_current = !self.amendments.has_old_catalog(peer, self.scene());
                self.requests.forwarded((peer, link), (term, None), is_current, requests, &mut lend!(self))
            }
            PeerMessage::Submit { term, process, requests } => {
                let is_current = !self.amendments.has_old_catalog(peer, self.scene());
                self.requests.forwarded(
                    (peer, link),
                    (term, Some(process)),
                    is_current,
                    requests,
                    &mut lend!(self),
                )
            }
            PeerMessage::ForwardReply(answers) => {
                self.requests.answered((peer, link), answers, &mut lend!(self))
            }
            PeerMessage::Paused(time) => {
                if let Some(member) = self.member.as_mut().filter(|_| self.situation.leader == Some(peer)) {
                    // One report extends the deadlines by at most one request timeout.
                    member.replica.note_pause(time.min(self.situation.config.request_timeout));
                    self.watch.note_leader_work(time);
                }
            }
            PeerMessage::Letter(letter) => self.take_letter(peer, link, *letter),
            PeerMessage::CanRead { id, cluster_version, command } => {
                self.readers.answer_question(link, id, cluster_version, &command, &mut lend!(self))
            }
            PeerMessage::Seeking => {
                let answer = self.network.sighting(self.situation.now.mono, self.scene().raft());
                self.out.send_on(link, &answer);
            }
            PeerMessage::Sighting { has_leader } => {
                self.network.sighted(peer, has_leader, &self.situation, &mut self.out)
            }
            PeerMessage::Digest { index, digest } => {
                self.divergence.digest_claimed(peer, index, digest, &mut lend!(self))
            }
            PeerMessage::Replies { after, last, hash } => {
                self.divergence.replies_claimed(peer, (after, last), hash, &mut lend!(self))
            }
            PeerMessage::Formed { cluster } => {
                self.belonging.note_formed(peer, cluster);
                self.advance_formation();
                self.check_formation();
            }
            PeerMessage::Promised { disk, promise } => {
                self.promises.promise_received(peer, link, disk, promise, &mut lend!(self));
                // No term begins until all founders have stored the first configuration. A term above 0 therefore
                // proves that the cluster was formed without our still empty disk.
                if self.member.is_none() && promise.term > 0 {
                    self.tell_belonging(Belonging::give_up_founding);
                }
            }
            PeerMessage::Reads(reads) => self.member.iter_mut().for_each(|it| it.replica.note_reads(&reads)),
            PeerMessage::Subscribers(counts) => self.listeners.report(link, counts),
            PeerMessage::Ping(number) => self.out.send_on(link, &PeerMessage::Pong(number)),
            PeerMessage::Pong(number) => {
                self.watch.take_pong(peer, number, &self.situation);
                self.requests.take_receipt(link, number);
                if let Some((copy, rejection)) =
                    self.duplicates.predecessor_answered(peer, number, &self.network.links)
                {
                    self.reject(copy, peer, rejection);
                }
            }
            PeerMessage::Vitals(vitals) => self.watch.take_vitals(peer, *vitals, &mut lend!(self)),
            PeerMessage::Stamped { at, stamp } => {
                self.promises.check_stamp(peer, at, stamp, &mut lend!(self))
            }
            PeerMessage::Hello(_) | PeerMessage::Welcome(_) | PeerMessage::Refuse { .. } => {
                self.malformed(link, FrameError::Malformed("a second handshake"));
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
    fn receive(&mut self, peer: NodeId, message: Message, packed: Bytes) {
        if self.member.is_none() {
            return self.form_as_added_member(peer);
        }
        self.complete_formation();
        if message.is_reply() && !self.scene().is_known_member(peer) {
            return;
        }
        if let Message::SnapshotChunk { snapshot, .. } = &message
            && !self.has_memory_for(snapshot, peer)
        {
            return self.out.inbox.push(replica::Event::Contact { peer });
        }
        match &message {
            // There is no space for the entries, so drop the append as if it were lost. The leader will send it
            // again. Still tell the replica that the leader is alive, so that no election starts.
            Message::Append { entries, .. }
                if self.files.lacks_space_for(entries, self.is_behind(), &self.out.inbox, self.scene()) =>
            {
                return self.out.inbox.push(replica::Event::Contact { peer });
            }
            Message::Append { previous, .. }
                if previous.index == 0 && self.rejoining.refuses_first_entry(&mut lend!(self)) =>
            {
                return self.out.inbox.push(replica::Event::Contact { peer });
            }
            Message::Append { entries, .. } if !entries.is_empty() => {
                self.out.packing.remember(entries.clone(), packed);
            }
            Message::SnapshotReply { snapshot, progress: SnapshotProgress::Installed(_), .. } => {
                self.files.transferred(peer, *snapshot, &mut lend!(self));
            }
            Message::Vote { term, transfer: true, .. } => self.watch.note_handover(*term),
            Message::TimeoutNow { term } => {
                self.watch.note_handover(term.saturating_add(1));
                // The entries that have filled the leader's disk may just have filled this disk too.
                self.files.refresh_space(&mut lend!(self));
            }
            Message::AppendRejected { .. } => self.network.links.set_stamped_term(peer, None),
            &(Message::VoteReply { term, granted: true, .. } | Message::VoteGranted { term, .. }) => {
                self.promises.record_vote(peer, term, lend!(self).scene());
            }
            Message::SnapshotChunk { snapshot, offset: 0, .. } => {
                self.promises.check_stamp(peer, snapshot.id.last, snapshot.stamp, &mut lend!(self));
            }
            _ => {}
        }
        self.out.inbox.push(replica::Event::Receive { from: peer, message });
    }

    /// Returns whether this node may receive `snapshot` from its `leader`. A node that has begun to load a state cannot
    /// stop, so it drops the chunks of a snapshot that does not fit. The leader tries again with its newest snapshot.
    #[cold]
    fn has_memory_for(&mut self, snapshot: &crate::raft::SnapshotMeta, leader: NodeId) -> bool {
        let room = self.situation.memory_budget.room_for_state().filter(|_| !self.situation.has_database);
        let (Some(room), Some(member)) = (room, &mut self.member) else { return true };
        let index = snapshot.id.last.index;
        if index <= member.replica.status().commit || self.files.is_receiving(snapshot) {
            return true;
        }
        let fits = self.watch.reports().snapshot_fits(leader, snapshot.len, room);
        if let Some(fits) = fits {
            member.replica.note_snapshot(index, fits);
        }
        fits == Some(true)
    }

    /// Closes the connections that have been silent for too long, and pings the others. Runs once a second.
    pub(in crate::node) fn housekeep_silence(&mut self) {
        for (link, warning) in self.network.ping_links(&self.situation, &mut self.out) {
            self.out.warn(warning);
            self.close_link(link);
        }
    }

    /// Handles a membership change: updates the table of peers, drops the state kept for former peers, and halts if this
    /// node was removed.
    pub(in crate::node) fn configuration_changed(&mut self) {
        self.update_peers();
        for link in self.network.links_to_other_disks() {
            self.close_link(link);
        }
        let peers: BTreeSet<NodeId> = gather(self.network.links.peers());
        self.files.unpin_former_peers(&peers, &mut lend!(self));
        self.belonging.forget_refusals(|peer| !peers.contains(&peer));
        self.belonging.warn_of_settings(&mut talks!(self));
        self.belonging.review_belonging(lend!(self).scene());
        self.check_removed();
        self.readers.forget();
        self.divergence.forget_former_members(lend!(self).scene());
    }

    /// Brings the table of peers in line with the membership.
    pub(in crate::node) fn update_peers(&mut self) {
        self.network.update_peers(&self.situation, self.member.as_ref().map(|it| it.replica.raft()));
        self.close_dropped_links();
    }

    #[cold]
    pub(in crate::node) fn close_dropped_links(&mut self) {
        for link in self.network.take_dropped() {
            self.out.push(Action::CloseLink { link });
            self.requests.forwards_lost(link, &mut lend!(self));
            self.listeners.forget_link(link);
        }
    }
}
