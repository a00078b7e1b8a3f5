//! Runs the handshake on connections to other nodes, and dispatches the messages that arrive afterwards.
//!
//! The node that dialled sends `Hello`, and the other node answers with `Welcome` or `Refuse`. Each side checks
//! the other's identity in `check_greeting`. Once a peer is accepted, both sides first exchange what their
//! disks have acknowledged (`promises.rs`), and then any message may follow. `links.rs` holds the table of
//! connections, and `handshake.rs` holds the rules for accepting a peer.

use alloc::format;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::handshake::{Known, Rejection, check_peer, foreign_cluster};
use super::links::{Incarnation, Stage};
use crate::codec::announcement::Announcement;
use crate::codec::frame::{Frame, FrameError};
use crate::codec::letter::{Content, Letter, Receipt};
use crate::codec::peer::{Facts, PeerMessage, Severity};
use crate::node::{Action, Actions, LinkId, Node};
use crate::raft::{Message, NodeId, SnapshotProgress};
use crate::replica::{self, StateMachine};

impl<S: StateMachine> Node<S> {
    /// Handles a newly opened connection. If this node dialled it, sends the `Hello` that starts the handshake.
    /// Until recovery has established this node's own identity, every connection is closed at once.
    #[cold]
    pub(in crate::node) fn link_opened(
        &mut self,
        link: LinkId,
        dialled: Option<NodeId>,
        out: &mut Actions<S>,
    ) {
        let facts = self.facts();
        if facts.is_none() || !self.links.opened(link, dialled, self.now.mono) {
            // Schedule another dial, because a peer with an empty directory may never dial this node.
            if let Some(peer) = dialled.filter(|_| !planted!("early-dial-never-ends")) {
                self.links.dial_failed(peer, self.now.mono);
            }
            out.push(Action::CloseLink { link });
            return;
        }
        if let Some(facts) = facts.filter(|_| dialled.is_some()) {
            self.send_handshake(link, &PeerMessage::Hello(facts), out);
        }
    }

    /// Returns a number that identifies this process among all processes of all nodes.
    ///
    /// The number is a hash of the random seed, the node id, the disk id and the boot count. The seed should
    /// differ at each start. If a driver reuses it, the disk id or the boot count still differs.
    pub(in crate::node) fn name_process(&self) -> u64 {
        let (disk, boots) = self.identity.map_or((0, 0), |identity| (identity.disk.0, identity.boots));
        let name = [self.config.raft.id.0.into(), disk, boots.into()].map(u128::to_le_bytes);
        xxh3_64_with_seed(name.as_flattened(), self.config.raft.seed)
    }

    /// Sends a handshake message, together with this process's id, the versions that this build supports, and
    /// the newest catalog change that this node knows of.
    #[cold]
    fn send_handshake(&mut self, link: LinkId, message: &PeerMessage, out: &mut Actions<S>) {
        self.counters.frames_out += 1;
        out.push(Action::Send { link, frame: self.seal_handshake(message) });
    }

    pub(in crate::node) fn seal_handshake(&self, message: &PeerMessage) -> Frame {
        let (process, amendment) = (self.name_process(), self.newest_amendment());
        let announcement =
            Announcement { amendment, ..Announcement::of_this_build(process, S::feature_level()) };
        announcement.seal_applying(message, self.applies())
    }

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
        if let Some(peer) = self.links.closed(link, self.now.mono) {
            self.link_lost(peer, link, out);
            // A restarted process of this peer may be waiting for the old connection to end. Accept it now.
            self.resolve_duplicates(out);
        }
    }

    /// Cleans up after the established connection to `peer` was lost. Any frame that was in flight on it, in
    /// either direction, may have been lost too.
    fn link_lost(&mut self, peer: NodeId, link: LinkId, out: &mut Actions<S>) {
        self.record_match(peer);
        self.forwards_lost(link, out);
        self.divergence.peer_lost(peer);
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
            (Stage::Open(peer), message) => self.peer_message(peer, link, message, packed, out),
            (Stage::Dialled { peer, .. }, PeerMessage::Welcome(facts)) => {
                if facts.node == peer {
                    self.check_greeting(link, &facts, frame, out);
                } else {
                    let text = format!("the address of node {peer} belongs to node {}", facts.node);
                    self.reject(link, Rejection { text, severity: Severity::Retry }, out);
                }
            }
            // We dialled the peer's address from the membership, our settings name a different address, and the
            // answer rejects our identity. Probably the peer has moved and another cluster uses its old
            // address, as when two shards swap machines. Treat this as a failed dial, so that the next dial
            // uses the address from the settings. A rejection from that address does count against this node.
            (
                Stage::Dialled { peer, is_disputed: true, .. },
                PeerMessage::Refuse { text, severity: Severity::Identity },
            ) => {
                let warning = format!(
                    "trying the address of node {peer} in the settings, because its stored one answers: {text}"
                );
                self.notices.warn_once(warning, out);
                self.close_link(link, out);
            }
            (Stage::Dialled { peer, .. }, PeerMessage::Refuse { text, severity }) => {
                let link_level = Announcement::read(frame).link_level;
                let is_legacy = link_level == 0;
                if severity == Severity::Retry {
                    self.claim_member(link, link_level, out);
                }
                if !is_legacy {
                    self.return_promise(link, peer, out);
                }
                self.rejected(peer, text, severity, is_legacy, out);
                self.close_link(link, out);
            }
            (Stage::Rejected { peer, witness, .. }, PeerMessage::Promised { disk, promise }) => {
                self.check_promise(peer, (witness, link), disk, promise, out);
                self.close_link(link, out);
            }
            (Stage::Rejected { peer, .. }, PeerMessage::Claim { node, cluster }) => {
                self.claimed(peer, node, cluster, out);
            }
            // An applicant has accepted this node and may send anything, but it is not a member yet.
            (Stage::Applicant { .. }, _) => {}
            (Stage::Incoming { .. }, PeerMessage::Hello(facts)) => {
                self.check_greeting(link, &facts, frame, out);
            }
            (Stage::Incoming { .. }, PeerMessage::Letter(letter)) => self.take_letter(link, *letter, out),
            _ => self.malformed(link, FrameError::Malformed("a message before the handshake"), out),
        }
    }

    /// Keeps a letter for the embedded node. A node without that layer takes orders only from its own driver.
    #[cold]
    fn take_letter(&mut self, link: LinkId, letter: Letter, out: &mut Actions<S>) {
        match letter.0 {
            _ if self.embedding.is_some() => self.letters.push((link, letter)),
            Content::Order { id, .. } => {
                let receipt = Receipt::Refused(replica::Refused::NotLeader(self.config.raft.id));
                self.send_on(
                    link,
                    &PeerMessage::Letter(Letter(Content::Receipt { id, receipt }).into()),
                    out,
                );
            }
            _ => self.close_link(link, out),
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

    /// Checks the handshake of a peer, and then accepts it, rejects it, or puts it on hold.
    ///
    /// The checks run in this order:
    ///
    /// 1. The peer's build must support the cluster version.
    /// 2. Its cluster id, node id and disk id must fit the configuration (`handshake.rs`). A peer that has lost
    ///    its disk may ask to be replaced instead (`repair/`).
    /// 3. A peer of release 0.1.0 must not report a shorter log than it has acknowledged (`promises.rs`).
    /// 4. If another process with the same disk id is connected, the peer waits until it is known whether that
    ///    process still runs (`duplicates.rs`).
    #[cold]
    fn check_greeting(&mut self, link: LinkId, facts: &Facts, frame: &[u8], out: &mut Actions<S>) {
        let (peer, announcement, applies) =
            (facts.node, Announcement::read(frame), Announcement::applies(frame));
        if self.halt_in_other_cluster(peer, facts.cluster) {
            return;
        }
        let cluster = self.identity.and_then(|identity| identity.cluster);
        let member = match &self.member {
            Some(member) if !member.replica.raft().configuration().members.is_empty() => {
                member.replica.raft().acquaintances().get(&peer).map(|member| Some(member.disk))
            }
            // Disk ids are recorded in the first configuration. Until that exists, only the founders' node ids
            // are known.
            _ => self.config.founders.contains_key(&peer).then_some(None),
        };
        self.note_applicant(facts);
        let founders = self.founding.hash();
        let commit = self.member.as_ref().map_or(0, |member| member.replica.raft().status().commit);
        let is_same_cluster = cluster.is_some() && facts.cluster == cluster;
        let may_be_rolled_back = is_same_cluster && self.promises.may_have_forgotten(facts.disk);
        let is_authoritative = self.member.is_none() || (self.is_member_at(commit) && !may_be_rolled_back);
        let is_joining = self.founding.is_joining() && self.member.is_none();
        let (own, has_leader) = (self.config.raft.id, self.leader.is_some());
        let known = Known {
            advice: self.options.advice,
            own,
            cluster,
            is_joining,
            founders,
            commit,
            has_leader,
            is_authoritative,
            member,
        };
        // Anything can connect to us, for example a leftover machine of an earlier cluster at these addresses.
        // A peer of another cluster is therefore evidence against this node only if we dialled the member's
        // known address ourselves, and our settings name no other address for it.
        let has_dialled = matches!(self.links.stage(link), Some(Stage::Dialled { is_disputed: false, .. }));
        if let Some(text) = self.is_too_old(facts, &announcement) {
            return self.reject(link, Rejection { text, severity: Severity::Proof }, out);
        }
        let checked = check_peer(&known, facts, applies);
        if applies && self.consider_applicant(link, facts, checked.is_ok(), out) {
            return;
        }
        if let Err(rejection) = checked {
            // We may be the node that is wrong: a rolled-back disk can have forgotten that this peer was added.
            // Keep the connection open, so that the peer can reply with what our disk once acknowledged.
            if is_same_cluster
                && !planted!("refused-witness-is-not-heard")
                && self.links.await_witness(link, facts)
            {
                return self.send_rejection(link, rejection, out);
            }
            if self.await_claim(link, facts, announcement.link_level, out) {
                return self.send_rejection(link, Rejection { severity: Severity::Retry, ..rejection }, out);
            }
            self.reject(link, rejection, out);
            if let Some(text) =
                foreign_cluster(known.own, cluster, facts).filter(|_| has_dialled && member.is_some())
            {
                self.rejected(peer, text, Severity::Identity, false, out);
            }
            return;
        }
        let incarnation = Incarnation::new(facts, announcement);
        if let Some(text) = self.legacy_rollback(&incarnation, facts) {
            let is_proved = self.links.suspect(peer, link, self.now.mono);
            let severity = if is_proved { Severity::Proof } else { Severity::Retry };
            return self.reject(link, Rejection { text, severity }, out);
        }
        if !self.probe_predecessor(link, facts, incarnation, out) {
            self.accept_peer(link, facts, incarnation, out);
        }
    }

    /// Completes the handshake and makes `link` the connection to `peer`.
    ///
    /// This closes any older connection to the peer, tells the replica if the peer has restarted, and advances
    /// cluster formation. It then sends `Welcome` if the peer dialled, followed by the acknowledged state of
    /// both disks, and schedules a report of this node's subscriber counts.
    #[cold]
    pub(in crate::node) fn accept_peer(
        &mut self,
        link: LinkId,
        facts: &Facts,
        incarnation: Incarnation,
        out: &mut Actions<S>,
    ) {
        let peer = facts.node;
        let cluster = self.identity.and_then(|identity| identity.cluster);
        let is_joining = self.founding.is_joining() && self.member.is_none();
        let has_dialled = matches!(self.links.stage(link), Some(Stage::Dialled { .. }));
        if (self.member.is_some() || is_joining || facts.cluster.is_some()) && !self.links.admit_guest(peer) {
            return self.close_link(link, out);
        }
        if let Some(older) = self.links.establish(link, peer) {
            out.push(Action::CloseLink { link: older });
            self.link_lost(peer, older, out);
        }
        if self.links.peer_of(link) != Some(peer) {
            // The link could not be assigned, because the peer is not in the table of peers. It is a founder
            // that has since been removed.
            return self.close_link(link, out);
        }
        // Trust the announced catalog change only if the peer belongs to a cluster. An empty node of release
        // 0.1.4 repeats positions that it has heard from any cluster.
        self.await_amendment(facts.cluster.and(incarnation.announcement.amendment));
        let is_unknown = self.links.incarnation(peer).is_none();
        let has_restarted = self.links.set_incarnation(peer, incarnation);
        if has_restarted && self.member.is_some() {
            self.inbox.push(replica::Event::Restarted { peer });
        }
        self.divergence.peer_connected(peer, is_unknown || has_restarted);
        self.rejections.accepted_by(peer);
        self.check_reach();
        // A node that waits for its repair is accepted and rejected in turns, and would repeat each warning.
        if !self.applies() {
            self.notices.forget_warnings();
        }
        if !self.founding.is_complete {
            self.founding.learn(peer, facts.disk, facts.cluster);
            if self.member.is_none() && !self.applies() {
                self.notices.log_missing_founders(&self.founding, out);
            }
            self.advance_formation(out);
            if facts.complete && facts.cluster == cluster && cluster.is_some() {
                self.complete_formation(out);
            }
            self.check_formation(out);
        }
        if let Some(facts) = self.facts().filter(|_| !has_dialled) {
            self.send_handshake(link, &PeerMessage::Welcome(facts), out);
        }
        self.exchange_promises(peer, (incarnation.disk, link), out);
        self.repeat_digest(peer, out);
        self.subscriptions.introduce_to(peer);
    }

    #[cold]
    pub(in crate::node) fn reject(&mut self, link: LinkId, rejection: Rejection, out: &mut Actions<S>) {
        self.send_rejection(link, rejection, out);
        self.close_link(link, out);
    }

    fn send_rejection(&mut self, link: LinkId, rejection: Rejection, out: &mut Actions<S>) {
        let Rejection { text, severity } = rejection;
        self.notices.warn_once(format!("another node was refused, and told: {text}"), out);
        // Only a member of a formed cluster may make another node halt. Otherwise downgrade the rejection to a
        // retry.
        let formed = self.identity.is_some_and(|identity| identity.cluster.is_some());
        let severity = if formed { severity } else { Severity::Retry };
        self.send_handshake(link, &PeerMessage::Refuse { text, severity }, out);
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
            PeerMessage::Letter(letter) => self.take_letter(link, *letter, out),
            PeerMessage::Seeking => self.answer_seeker(link, out),
            PeerMessage::Sighting { has_leader } => self.sighted(peer, has_leader, out),
            PeerMessage::Digest { index, digest } => self.digest_claimed(peer, index, digest, out),
            PeerMessage::Replies { after, last, hash } => {
                self.replies_claimed(peer, (after, last), hash, out)
            }
            PeerMessage::Formed { cluster } => {
                self.founding.formed(peer, cluster);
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
            PeerMessage::Refuse { text, severity } => {
                let is_legacy = self.links.route_to(peer).is_none_or(|route| route.level == 0);
                self.rejected(peer, text, severity, is_legacy, out);
                self.close_link(link, out);
            }
            PeerMessage::Hello(_) | PeerMessage::Welcome(_) | PeerMessage::Claim { .. } => {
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

    /// Sends a message to every connected peer whose build supports that kind of message.
    pub(in crate::node) fn broadcast(&mut self, message: &PeerMessage, out: &mut Actions<S>) {
        let frame = self.packing.seal(message);
        for (_, link) in self.links.open_at(message.level()) {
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
