//! Runs the handshake on connections to other nodes.
//!
//! The node that dialled sends `Hello`, and the other node answers with `Welcome` or `Refuse`. Each of these encloses
//! the sender's card, and each side checks the other in `check_greeting`, by the rules of `belonging/`. Once a peer is
//! accepted, both sides first exchange what their disks have acknowledged (`guards/promises.rs`), and then any message
//! may follow.

use alloc::format;
use alloc::string::String;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::links::{Incarnation, Stage};
use crate::codec::announcement::Announcement;
use crate::codec::card::{Card, Enclosure};
use crate::codec::frame::Frame;
use crate::codec::letter::Decision;
use crate::codec::peer::{Facts, MAX_TEXT, PeerMessage, Severity};
use crate::node::belonging::{Intake, Known, Rejection, can_be_dialled};
use crate::node::{Action, Actions, LinkId, Node};
use crate::raft::NodeId;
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
        if let Some((facts, peer)) = facts.zip(dialled) {
            let dialled = self.links.dialled_address(link).map(|address| (peer, String::from(address)));
            if let Some((_, address)) = &dialled {
                self.reach(address);
            }
            self.send_greeting(
                link,
                &PeerMessage::Hello(facts),
                Card { dialled, ..self.card(peer) },
                true,
                out,
            );
        }
    }

    #[cold]
    pub(in crate::node) fn dial_failed(&mut self, peer: NodeId, out: &mut Actions<S>) {
        if let Some(address) = self.links.dial_failed(peer, self.now.mono) {
            self.miss(&address, out);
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

    /// Sends a `Hello` or a `Welcome`, with this node's application if it `may_apply` there.
    fn send_greeting(
        &mut self,
        link: LinkId,
        message: &PeerMessage,
        card: Card,
        may_apply: bool,
        out: &mut Actions<S>,
    ) {
        let enclosure =
            Enclosure { card, application: self.application().filter(|_| may_apply), decision: None };
        self.counters.frames_out += 1;
        out.push(Action::Send { link, frame: self.seal_handshake(message, &enclosure) });
    }

    /// Encodes a handshake message, together with this process's id, the versions that this build supports, and
    /// the newest catalog change that this node knows of.
    pub(in crate::node) fn seal_handshake(&self, message: &PeerMessage, enclosure: &Enclosure) -> Frame {
        let (process, amendment) = (self.name_process(), self.newest_amendment());
        let announcement =
            Announcement { amendment, ..Announcement::of_this_build(process, S::feature_level()) };
        announcement.seal(message, enclosure)
    }

    /// Checks the handshake of a peer, and then accepts it, rejects it, or puts it on hold.
    ///
    /// The checks run in this order:
    ///
    /// 1. The peer must run release 0.1.9 or later.
    /// 2. It must mean this node and its cluster.
    /// 3. Its build must support the cluster version.
    /// 4. Its node id and disk id must fit the configuration. A peer that is no member may apply instead.
    /// 5. If another process with the same disk id is connected, the peer waits until it is known whether that
    ///    process still runs (`duplicates.rs`).
    #[cold]
    pub(super) fn check_greeting(&mut self, link: LinkId, facts: &Facts, frame: &[u8], out: &mut Actions<S>) {
        let Some((announcement, enclosure)) = Announcement::read(frame) else {
            return self.reject_old_release(link, facts, out);
        };
        let (peer, applies) = (facts.node, enclosure.asks_for_repair());
        let (card, application) =
            (Card { node: peer, cluster: facts.cluster, ..enclosure.card }, enclosure.application);
        self.meet_on(link, &card, out);
        if self.fault.is_some() || self.verdict.is_some() {
            return;
        }
        if let Some(Stage::Dialled { peer: wanted, .. }) = self.links.stage(link)
            && wanted != peer
        {
            let text = format!("the address of node {wanted} belongs to node {peer}");
            return self.reject(link, peer, Rejection { text, severity: Severity::Retry }, out);
        }
        if let Some(text) = self.other_program(&card) {
            return self.reject(link, peer, Rejection { text, severity: Severity::Retry }, out);
        }
        if let Err(rejection) = self.belonging.standing.check_card(&card, self.leader.is_some()) {
            return self.reject(link, peer, rejection, out);
        }
        self.note_applicant(facts);
        self.note_learner(peer, card.is_learner);
        if let Some(text) = self.is_too_old(facts, &announcement) {
            return self.reject(link, peer, Rejection { text, severity: Severity::Proof }, out);
        }
        let verdict = self.belonging.standing.check_peer(&self.known_of(facts), facts, applies);
        let intake = match application.filter(|it| (it.node, it.disk) == (peer, facts.disk)) {
            Some(application) => self.take_application(link, &application, verdict, out),
            None => Intake::Passed(verdict, None),
        };
        match intake {
            Intake::Held => {}
            Intake::Passed(Ok(()), _) => self.check_process(link, facts, announcement, out),
            Intake::Passed(Err(rejection), decision) => {
                self.send_rejection(link, peer, rejection, decision, out);
                // We may be the node that is wrong: a rolled-back disk can have forgotten that this peer was added.
                // Keep the connection open, so that the peer can reply with what our disk once acknowledged.
                let may_witness = facts.cluster.is_some() && !planted!("refused-witness-is-not-heard");
                if !(may_witness && self.links.await_witness(link, facts)) {
                    self.close_link(link, out);
                }
            }
        }
    }

    /// Refuses a node of a release before 0.1.9. The refusal must halt nobody, because the old nodes may be a majority
    /// that still serves.
    fn reject_old_release(&mut self, link: LinkId, facts: &Facts, out: &mut Actions<S>) {
        // Such a node has no name to compare, so its cluster may be that which this node has lost.
        if facts.cluster.is_some() {
            self.give_up_founding(out);
        }
        let text = format!(
            "node {} runs a release before 0.1.9, which cannot work with the build of node {}; bring all nodes to 0.1.9 \
             first, or stop all nodes and start them with the new build",
            facts.node, self.config.raft.id
        );
        self.reject(link, facts.node, Rejection { text, severity: Severity::Retry }, out);
    }

    /// Passes the `card` that has arrived on `link` to the node's side. Returns the address if it is an answer.
    fn meet_on(&mut self, link: LinkId, card: &Card, out: &mut Actions<S>) -> Option<String> {
        let dialled = self.links.dialled_address(link).map(String::from);
        self.links.mark_answered(link);
        if can_be_dialled(&card.address) {
            self.links.note_own_address(link, &card.address);
        }
        self.meet(card, dialled.as_deref(), out);
        dialled
    }

    fn known_of(&self, facts: &Facts) -> Known {
        let raft = self.replica().map(|it| it.raft());
        let member = match raft.filter(|it| !it.configuration().members.is_empty()) {
            Some(raft) => raft.acquaintances().get(&facts.node).map(|member| Some(member.disk)),
            // Disk ids are recorded in the first configuration. Until that exists, only the founders' node ids
            // are known.
            None => self.config.founders.contains_key(&facts.node).then_some(None),
        };
        let commit = raft.map_or(0, |it| it.status().commit);
        let may_be_rolled_back = facts.cluster.is_some() && self.promises.may_have_forgotten(facts.disk);
        let is_authoritative = raft.is_none() || (self.is_member_at(commit) && !may_be_rolled_back);
        Known { commit, has_leader: self.leader.is_some(), is_authoritative, member }
    }

    fn check_process(
        &mut self,
        link: LinkId,
        facts: &Facts,
        announcement: Announcement,
        out: &mut Actions<S>,
    ) {
        let incarnation = Incarnation::new(facts, announcement);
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
        let is_joining = self.founding().is_joining() && self.member.is_none();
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
        self.await_amendment(facts.cluster.and(incarnation.announcement.amendment));
        // This node may have applied a change since its own greeting.
        self.reported_amendment = crate::raft::LogId::ZERO;
        let is_unknown = self.links.incarnation(peer).is_none();
        let has_restarted = self.links.set_incarnation(peer, incarnation);
        if has_restarted && self.member.is_some() {
            self.inbox.push(replica::Event::Restarted { peer });
        }
        if (is_unknown || has_restarted) && self.is_embedded {
            self.await_orphans(peer);
        }
        self.watch.forget(peer);
        self.divergence.peer_connected(peer, is_unknown || has_restarted);
        if (is_unknown || has_restarted) && !planted!("restarted-voter-is-not-asked") {
            self.builds.readers.forget();
        }
        self.builds.readers.ask_again();
        self.belonging.standing.forget_refusals(|it| it == peer);
        self.check_reach();
        // A node that waits for its repair is accepted and rejected in turns, and would repeat each warning.
        if !self.asks_for_repair() {
            self.notices.forget_warnings();
        }
        if !self.founding().is_complete {
            self.belonging.standing.founding.learn(peer, facts.disk, facts.cluster);
            if self.member.is_none() && !self.asks_for_repair() {
                self.notices.log_missing_founders(&self.belonging.standing.founding, out);
            }
            self.advance_formation(out);
            if facts.complete && facts.cluster == cluster && cluster.is_some() {
                self.complete_formation(out);
            }
            self.check_formation(out);
        }
        if let Some(own) = self.facts().filter(|_| !has_dialled) {
            // Only the cluster that this node has chosen may learn that it applies, or another could add it.
            let is_meant =
                facts.cluster.is_none() || facts.cluster == self.belonging.standing.meant_cluster();
            self.send_greeting(link, &PeerMessage::Welcome(own), self.card(peer), is_meant, out);
        }
        self.belonging.applying.due_at = Some(0);
        self.exchange_promises(peer, (incarnation.disk, link), out);
        self.repeat_digest(peer, out);
        self.repeat_fingerprint(out);
        self.subscriptions.introduce_to(peer);
    }

    /// Refuses `peer`, and closes `link`.
    #[cold]
    pub(in crate::node) fn reject(
        &mut self,
        link: LinkId,
        peer: NodeId,
        rejection: Rejection,
        out: &mut Actions<S>,
    ) {
        self.send_rejection(link, peer, rejection, None, out);
        self.close_link(link, out);
    }

    fn send_rejection(
        &mut self,
        link: LinkId,
        peer: NodeId,
        Rejection { mut text, severity }: Rejection,
        decision: Option<Decision>,
        out: &mut Actions<S>,
    ) {
        // The text may quote two long names, and the peer takes no longer one.
        while text.len() > MAX_TEXT {
            text.pop();
        }
        let is_stranger = matches!(severity, Severity::Stranger(_));
        // A node that joins by itself is refused until it has been added, which needs no operator.
        if !(self.roster.applicants.contains_key(&peer) && is_stranger) {
            self.notices.warn_once(format!("another node was refused, and told: {text}"), out);
        }
        // Only a member of a formed cluster may make another node halt.
        let is_formed = self.identity.is_some_and(|identity| identity.cluster.is_some());
        let message =
            PeerMessage::Refuse { text, severity: if is_formed { severity } else { Severity::Retry } };
        let enclosure = Enclosure { card: self.card(peer), application: None, decision };
        self.counters.frames_out += 1;
        out.push(Action::Send { link, frame: self.seal_handshake(&message, &enclosure) });
    }

    /// Handles the `refusal` in `frame`, which answers this node's `Hello` or `Welcome` to `peer`, and closes `link`.
    #[cold]
    pub(super) fn take_refusal(
        &mut self,
        (link, peer): (LinkId, NodeId),
        refusal: (String, Severity),
        frame: &[u8],
        out: &mut Actions<S>,
    ) {
        let Some((_, Enclosure { card, decision, .. })) = Announcement::read(frame) else {
            let text =
                format!("node {peer} runs a release before 0.1.9, and refuses this node: {}", refusal.0);
            self.notices.warn_once(text, out);
            if matches!(refusal.1, Severity::Stranger(_) | Severity::Replaced(_)) {
                self.give_up_founding(out);
            }
            return self.close_link(link, out);
        };
        let mut dialled = None;
        if self.links.peer_of(link).is_none() {
            dialled = self.meet_on(link, &card, out);
            self.return_promise(link, peer, out);
        }
        self.refused(&card, refusal, dialled.as_deref(), out);
        if let Some(decision) =
            decision.filter(|_| self.fault.is_none() && self.belonging.standing.means(&card))
        {
            self.follow_decision(decision, &format!("node {}", card.node));
        }
        self.close_link(link, out);
    }
}
