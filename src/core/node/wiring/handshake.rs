//! Runs the handshake on connections to other nodes.
//!
//! The node that dialled sends `Hello`, and the other node answers with `Welcome` or `Refuse`. Each of these encloses
//! the sender's card, and each side checks the other in `check_greeting`, by the rules of `belonging/`. Once a peer is
//! accepted, both sides first exchange what their disks have acknowledged (`guards/promises.rs`), and then any message
//! may follow.

use alloc::format;
use alloc::string::String;

use crate::codec::announcement::Announcement;
use crate::codec::card::{Card, Enclosure};
use crate::codec::frame::Frame;
use crate::codec::letter::Decision;
use crate::codec::peer::{Facts, MAX_TEXT, PeerMessage, Severity};
use crate::node::belonging::{Belonging, Intake, Rejection, can_be_dialled};
use crate::node::lifecycle::upgrade;
use crate::node::network::links::{Incarnation, Stage};
use crate::node::{Action, LinkId, Node};
use crate::raft::NodeId;
use crate::replica::{self, StateMachine};

impl<S: StateMachine> Node<S> {
    /// Handles a newly opened connection. If this node dialled it, sends the `Hello` that starts the handshake.
    /// Until recovery has established this node's own identity, every connection is closed at once.
    #[cold]
    pub(in crate::node) fn link_opened(&mut self, link: LinkId, dialled: Option<NodeId>) {
        let facts = self.facts();
        if facts.is_none() || !self.network.links.opened(link, dialled, self.situation.now.mono) {
            // Schedule another dial, because a peer with an empty directory may never dial this node.
            if let Some(peer) = dialled.filter(|_| !planted!("early-dial-never-ends")) {
                self.network.links.dial_failed(peer, self.situation.now.mono);
            }
            self.out.push(Action::CloseLink { link });
            return;
        }
        if let Some((facts, peer)) = facts.zip(dialled) {
            let dialled =
                self.network.links.dialled_address(link).map(|address| (peer, String::from(address)));
            if let Some((_, address)) = &dialled {
                self.belonging.reach(address, self.situation.now.mono);
            }
            self.send_greeting(
                link,
                &PeerMessage::Hello(facts),
                Card { dialled, ..self.belonging.card(peer, self.scene()) },
                true,
            );
        }
    }

    #[cold]
    pub(in crate::node) fn dial_failed(&mut self, peer: NodeId) {
        // A member that starts while a host is silent has lost no link, and would keep its group awake for that host.
        if self.options().is_hosted() && self.member.is_some() && self.network.links.link_of(peer).is_none() {
            self.out.inbox.push(replica::Event::Unreachable { peer });
        }
        if let Some(address) = self.network.links.dial_failed(peer, self.situation.now.mono) {
            self.tell_belonging(|it, talks| it.miss(&address, talks));
        }
    }

    /// Sends a `Hello` or a `Welcome`, with this node's application if it `may_apply` there.
    fn send_greeting(&mut self, link: LinkId, message: &PeerMessage, card: Card, may_apply: bool) {
        let application = self.belonging.application(&self.promises, self.scene()).filter(|_| may_apply);
        let frame = self.seal_handshake(message, &Enclosure { card, application, decision: None });
        self.out.send_frame(link, frame);
    }

    /// Encodes a handshake message, together with this process's id, the versions that this build supports, and
    /// the newest catalog change that this node knows of.
    pub(in crate::node) fn seal_handshake(&self, message: &PeerMessage, enclosure: &Enclosure) -> Frame {
        let (process, amendment) =
            (self.situation.name_process(), self.amendments.newest_amendment(self.scene()));
        let announcement = Announcement { can_do: self.situation.can_do(), process, amendment };
        announcement.seal(message, enclosure)
    }

    /// Checks the handshake of a peer, and then accepts it, rejects it, or puts it on hold.
    ///
    /// The checks run in this order:
    ///
    /// 1. The peer must run release 0.2.0 or later.
    /// 2. It must mean this node and its cluster.
    /// 3. Its build must support the cluster version.
    /// 4. Its node id and disk id must fit the configuration. A peer that is no member may apply instead.
    /// 5. If another process with the same disk id is connected, the peer waits until it is known whether that
    ///    process still runs (`duplicates.rs`).
    #[cold]
    pub(super) fn check_greeting(&mut self, link: LinkId, facts: &Facts, frame: &[u8]) {
        let Some((announcement, enclosure)) = Announcement::read(frame) else {
            return self.reject_old_release(link, facts);
        };
        let (peer, applies) = (facts.node, enclosure.asks_for_repair());
        let (card, application) =
            (Card { node: peer, cluster: facts.cluster, ..enclosure.card }, enclosure.application);
        self.meet_on(link, &card);
        if self.out.has_fault() || self.out.is_condemned() {
            return;
        }
        if let Some(Stage::Dialled { peer: wanted, .. }) = self.network.links.stage(link)
            && wanted != peer
        {
            let text = format!("the address of node {wanted} belongs to node {peer}");
            return self.reject(link, peer, Rejection { text, severity: Severity::Retry });
        }
        if let Some(text) = self.belonging.other_program(&card, self.scene()) {
            return self.reject(link, peer, Rejection { text, severity: Severity::Retry });
        }
        if let Err(rejection) = self.belonging.standing().check_card(&card, self.situation.leader.is_some()) {
            return self.reject(link, peer, rejection);
        }
        if self.member.is_some() {
            self.network.note_applicant(facts);
        }
        self.belonging.note_learner(peer, card.is_learner, lend!(self).scene());
        if let Some(text) = upgrade::is_too_old(facts, &announcement, self.scene()) {
            return self.reject(link, peer, Rejection { text, severity: Severity::Proof });
        }
        let verdict = self.belonging.check_peer(facts, applies, &mut talks!(self));
        let intake = match application.filter(|it| (it.node, it.disk) == (peer, facts.disk)) {
            Some(application) => {
                self.belonging.take_application(link, &application, verdict, &mut talks!(self))
            }
            None => Intake::Passed(verdict, None),
        };
        match intake {
            Intake::Held => {}
            Intake::Passed(Ok(()), _) => {
                self.check_process(link, facts, Incarnation::new(facts, announcement))
            }
            Intake::Passed(Err(rejection), decision) => {
                self.send_rejection(link, peer, rejection, decision);
                // We may be the node that is wrong: a rolled-back disk can have forgotten that this peer was added.
                // Keep the connection open, so that the peer can reply with what our disk once acknowledged.
                // Only a sole voter needs that on its own dials too, because it serves without accepting any peer.
                let has_dialled = matches!(self.network.links.stage(link), Some(Stage::Dialled { .. }));
                let may_witness = facts.cluster.is_some()
                    && (!has_dialled || self.promises.began_alone())
                    && !planted!("refused-witness-is-not-heard");
                if !(may_witness && self.network.links.await_witness(link, facts, self.situation.now.mono)) {
                    self.close_link(link);
                }
            }
        }
    }

    /// Refuses a node of a release before 0.2.0. The refusal must halt nobody, because the old nodes may be a majority
    /// that still serves.
    fn reject_old_release(&mut self, link: LinkId, facts: &Facts) {
        // The card of such a node is not read, so its cluster may be that which this node has lost.
        if facts.cluster.is_some() {
            self.tell_belonging(Belonging::give_up_founding);
        }
        let text = format!(
            "node {} runs a release before 0.2.0, which cannot work with the build of node {}; bring all nodes to 0.2.0 \
             and upgrade the cluster first, or stop all nodes and start them with the new build",
            facts.node,
            self.situation.id()
        );
        self.reject(link, facts.node, Rejection { text, severity: Severity::Retry });
    }

    /// Passes the `card` that has arrived on `link` to the node's side. Returns the address if it is an answer.
    fn meet_on(&mut self, link: LinkId, card: &Card) -> Option<String> {
        let dialled = self.network.links.dialled_address(link).map(String::from);
        self.network.links.mark_answered(link);
        if can_be_dialled(&card.address) {
            self.network.links.note_own_address(link, &card.address);
        }
        if self.tell_belonging(|it, talks| it.hear(card, dialled.as_deref(), talks)) {
            self.belonging.follow_card(card, &mut talks!(self));
        }
        dialled
    }

    /// Accepts the peer on `link`, unless another process with its disk id is connected. That process is pinged first.
    pub(in crate::node) fn check_process(&mut self, link: LinkId, facts: &Facts, incarnation: Incarnation) {
        let (links, now) = (&self.network.links, self.situation.now.mono);
        let Some(probe) = self.duplicates.probe_predecessor(link, facts, incarnation, links, now) else {
            return self.accept_peer(link, facts, incarnation);
        };
        if let Some(displaced) = probe.displaced {
            self.close_link(displaced);
        }
        self.out.send_on(probe.predecessor, &PeerMessage::Ping(link));
    }

    /// Completes the handshake and makes `link` the connection to `peer`.
    ///
    /// This closes any older connection to the peer, tells the replica if the peer has restarted, and advances
    /// cluster formation. It then sends `Welcome` if the peer dialled, followed by the acknowledged state of
    /// both disks, and schedules a report of this node's subscriber counts.
    #[cold]
    pub(in crate::node) fn accept_peer(&mut self, link: LinkId, facts: &Facts, incarnation: Incarnation) {
        let peer = facts.node;
        let cluster = self.situation.identity.and_then(|identity| identity.cluster);
        let is_joining = self.belonging.founding().is_joining() && self.member.is_none();
        let has_dialled = matches!(self.network.links.stage(link), Some(Stage::Dialled { .. }));
        if (self.member.is_some() || is_joining || facts.cluster.is_some())
            && !self.network.links.admit_guest(peer)
        {
            return self.close_link(link);
        }
        if let Some(older) = self.network.links.establish(link, peer) {
            self.out.push(Action::CloseLink { link: older });
            self.link_lost(peer, older);
        }
        if self.network.links.peer_of(link) != Some(peer) {
            // The link could not be assigned, because the peer is not in the table of peers. It is a founder
            // that has since been removed.
            return self.close_link(link);
        }
        self.amendments.peer_connected(facts.cluster.and(incarnation.announcement.amendment));
        let is_unknown = self.network.links.incarnation(peer).is_none();
        let has_restarted = self.network.links.set_incarnation(peer, incarnation);
        // A sleeping group must hear of each peer that is back, whether or not its process is new.
        if (has_restarted || self.options().is_hosted()) && self.member.is_some() {
            self.out.inbox.push(replica::Event::Restarted { peer });
        }
        if (is_unknown || has_restarted) && self.situation.is_embedded {
            self.requests.await_orphans(peer, &mut lend!(self));
        }
        self.watch.forget(peer);
        self.divergence.peer_connected(is_unknown || has_restarted);
        if (is_unknown || has_restarted) && !planted!("restarted-voter-is-not-asked") {
            self.readers.forget();
        }
        self.readers.ask_again();
        self.belonging.forget_refusals(|it| it == peer);
        self.network.check_reach(&self.situation, self.member.is_some());
        // A node that waits for its repair is accepted and rejected in turns, and would repeat each warning.
        if !self.belonging.asks_for_repair(self.scene()) {
            self.out.notices.forget_warnings();
        }
        if !self.belonging.founding().is_complete {
            self.belonging.meet_founder(facts);
            if self.member.is_none() && !self.belonging.asks_for_repair(self.scene()) {
                self.out.log_missing_founders(self.belonging.founding());
            }
            self.advance_formation();
            if facts.complete && facts.cluster == cluster && cluster.is_some() {
                self.complete_formation();
            }
            self.check_formation();
        }
        if let Some(own) = self.facts().filter(|_| !has_dialled) {
            // Only the cluster that this node has chosen may learn that it applies, or another could add it.
            let is_meant =
                facts.cluster.is_none() || facts.cluster == self.belonging.standing().meant_cluster();
            self.send_greeting(
                link,
                &PeerMessage::Welcome(own),
                self.belonging.card(peer, self.scene()),
                is_meant,
            );
        }
        self.belonging.apply_now();
        self.promises.exchange_promises(peer, (incarnation.disk, link), &mut lend!(self));
        self.divergence.repeat_digest(peer, &mut lend!(self));
        self.divergence.repeat_fingerprint(&mut lend!(self));
        self.listeners.introduce_to(peer);
    }

    /// Refuses `peer`, and closes `link`.
    #[cold]
    pub(in crate::node) fn reject(&mut self, link: LinkId, peer: NodeId, rejection: Rejection) {
        self.send_rejection(link, peer, rejection, None);
        self.close_link(link);
    }

    fn send_rejection(
        &mut self,
        link: LinkId,
        peer: NodeId,
        Rejection { mut text, severity }: Rejection,
        decision: Option<Decision>,
    ) {
        // The text may quote two long names, and the peer takes no longer one.
        while text.len() > MAX_TEXT {
            text.pop();
        }
        let is_stranger = matches!(severity, Severity::Stranger(_));
        // A node that joins by itself is refused until it has been added, which needs no operator. The members of
        // groups join and are repaired all the time, and their hosts report those that are stuck.
        let is_joining = self.network.roster().applicants.contains_key(&peer) && is_stranger;
        if !is_joining && !self.options().is_hosted() {
            self.out.warn_once(format!("another node was refused, and told: {text}"));
        }
        // Only a member of a formed cluster may make another node halt.
        let is_formed = self.situation.identity.is_some_and(|identity| identity.cluster.is_some());
        let message =
            PeerMessage::Refuse { text, severity: if is_formed { severity } else { Severity::Retry } };
        let enclosure =
            Enclosure { card: self.belonging.card(peer, self.scene()), application: None, decision };
        let frame = self.seal_handshake(&message, &enclosure);
        self.out.send_frame(link, frame);
    }

    /// Handles the `refusal` in `frame`, which answers this node's `Hello` or `Welcome` to `peer`, and closes `link`.
    #[cold]
    pub(super) fn take_refusal(
        &mut self,
        (link, peer): (LinkId, NodeId),
        refusal: (String, Severity),
        frame: &[u8],
    ) {
        let Some((_, Enclosure { card, decision, .. })) = Announcement::read(frame) else {
            let text =
                format!("node {peer} runs a release before 0.2.0, and refuses this node: {}", refusal.0);
            self.out.warn_once(text);
            if matches!(refusal.1, Severity::Stranger(_) | Severity::Replaced(_)) {
                self.tell_belonging(Belonging::give_up_founding);
            }
            return self.close_link(link);
        };
        let mut dialled = None;
        if self.network.links.peer_of(link).is_none() {
            dialled = self.meet_on(link, &card);
            self.promises.return_promise(link, peer, &mut lend!(self));
        }
        let sequel = self.belonging.refused(&card, refusal, dialled.as_deref(), &mut talks!(self));
        self.follow(sequel);
        if let Some(decision) =
            decision.filter(|_| !self.out.has_fault() && self.belonging.standing().means(&card))
        {
            let sequel =
                self.belonging.follow_decision(decision, &format!("node {}", card.node), &mut talks!(self));
            self.follow(sequel);
        }
        self.close_link(link);
    }

    /// Accepts each waiting process whose predecessor has disconnected or has not answered the ping.
    pub(in crate::node) fn resolve_duplicates(&mut self) {
        while let Some((link, facts, incarnation)) =
            self.duplicates.pop_successor(&self.network.links, self.situation.now.mono)
        {
            // The new process may have closed its connection while it was waiting.
            if self.network.links.stage(link).is_some() {
                self.accept_peer(link, &facts, incarnation);
            }
        }
    }

    /// Returns what this node says about itself in a handshake, or `None` if it accepts no connections yet.
    pub(in crate::node) fn facts(&self) -> Option<Facts> {
        self.belonging.facts(&self.promises, self.scene())
    }
}
