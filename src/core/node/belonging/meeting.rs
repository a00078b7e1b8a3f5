//! Passes the cards and refusals of other nodes to the node's side, and carries out what that decides.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::choice::Choice;
use super::refusals::{Consequence, Refusal};
use super::{Belonging, Known, Rejection, Sequel, Talks, log};
use crate::codec::card::Card;
use crate::codec::peer::{Facts, Severity};
use crate::node::context::Scene;
use crate::node::guards::promises::Promises;
use crate::node::outbox::Outbox;
use crate::node::{Fault, Phase};
use crate::raft::NodeId;
use crate::replica::StateMachine;
use crate::storage::FileName;
use crate::time::Micros;

impl Belonging {
    /// Returns this node's card for the node `to`.
    pub(in crate::node) fn card<S: StateMachine>(&self, to: NodeId, scene: Scene<'_, S>) -> Card {
        let stored = scene.network.roster().configuration.members.get(&to);
        let met =
            scene.links.incarnation(to).filter(|it| stored.is_some_and(|stored| stored.disk == it.disk));
        let address = stored.map(|it| it.peer_address.as_str());
        let mut card = self.standing.card(to, address, met.map(|it| it.settings));
        card.program = scene.node.outline();
        card.leader = scene.node.leader.and_then(|leader| {
            let stored =
                scene.network.roster().configuration.members.get(&leader).map(|it| it.peer_address.as_str());
            let own = Some(card.address.as_str()).filter(|it| leader == card.node && !it.is_empty());
            Some((leader, scene.links.best_address(leader).or(own).or(stored)?.into()))
        });
        card
    }

    /// Tells the node's side of the `card` of a node that has called, or has answered at the address `dialled`. Returns whether
    /// the card counts, and must be [followed](Self::follow_card).
    pub(in crate::node) fn hear<S: StateMachine>(
        &mut self,
        card: &Card,
        dialled: Option<&str>,
        cx: &mut Talks<'_, S>,
    ) -> bool {
        // Another program says as little about this node's cluster as a closed port does.
        if let Some(text) = self.other_program(card, cx.scene()) {
            if let Some(address) = dialled {
                self.other_program = Some(text);
                self.standing.rivals.acquit(address);
                self.miss(address, cx);
            }
            return false;
        }
        let now = cx.node.now.mono;
        self.tell_standing(|standing| standing.hear(card, dialled, now), cx);
        true
    }

    /// Acts on a `card` that the node's side has heard.
    pub(in crate::node) fn follow_card<S: StateMachine>(&mut self, card: &Card, cx: &mut Talks<'_, S>) {
        self.log_rival(cx.out);
        if self.standing.is_claimed(card, &cx.network.roster().configuration) {
            cx.out.condemn(FileName::Claimed { by: card.node.0 });
        }
        self.take_hints(card, cx);
    }

    /// Judges the `facts` of a peer by the membership. `applies` says whether the peer asks for a repair.
    pub(in crate::node) fn check_peer<S: StateMachine>(
        &self,
        facts: &Facts,
        applies: bool,
        cx: &mut Talks<'_, S>,
    ) -> Result<(), Rejection> {
        self.standing.check_peer(&self.known_of(facts, cx), facts, applies)
    }

    fn known_of<S: StateMachine>(&self, facts: &Facts, cx: &mut Talks<'_, S>) -> Known {
        let raft = cx.replica().map(|it| it.raft());
        let member = match raft.filter(|it| !it.configuration().members.is_empty()) {
            Some(raft) => raft.acquaintances().get(&facts.node).map(|member| Some(member.disk)),
            // Disk ids are recorded in the first configuration. Until that exists, only the founders' node ids
            // are known.
            None => cx.node.config.founders.contains_key(&facts.node).then_some(None),
        };
        let commit = raft.map_or(0, |it| it.status().commit);
        let may_be_rolled_back = facts.cluster.is_some() && cx.promises.may_have_forgotten(facts.disk);
        let is_authoritative = raft.is_none() || (cx.scene().is_member_at(commit) && !may_be_rolled_back);
        Known { commit, has_leader: cx.node.leader.is_some(), is_authoritative, member }
    }

    /// Says why the sender of `card` must stay apart from this node, if it runs another program. Two members are never
    /// kept apart, so a wrong verdict cannot cost a cluster its majority.
    pub(in crate::node) fn other_program<S: StateMachine>(
        &self,
        card: &Card,
        scene: Scene<'_, S>,
    ) -> Option<String> {
        if scene.member.is_some() && card.cluster.is_some() {
            return None;
        }
        let (what, own) = (scene.node.outline().conflict(&card.program)?, scene.node.id());
        Some(format!(
            "node {} runs another program than node {own}, with no {what} in common, so they stay apart; check the \
             addresses of the peers",
            card.node
        ))
    }

    /// Returns what this node says about itself in a handshake, or `None` if its startup has not got far enough
    /// to accept connections.
    pub(in crate::node) fn facts<S: StateMachine>(
        &self,
        promises: &Promises,
        scene: Scene<'_, S>,
    ) -> Option<Facts> {
        let identity = scene.node.identity?;
        let last = match (&scene.member, identity.cluster) {
            // Accept no connection until the stored acknowledged state has been checked, or a rollback of this
            // disk could go unnoticed.
            (Some(_), _) if !promises.is_open() => return None,
            (Some(member), _) => {
                let raft = member.replica.raft().status();
                // While a snapshot replaces the log, `persisted` is too low: it counts neither the old entries,
                // which are still on disk, nor the snapshot, which covers every acknowledged entry. Use the
                // commit index as a lower bound, so that the peer does not suspect a rollback.
                raft.persisted.max(raft.commit)
            }
            (None, None) => 0,
            (None, Some(_)) => return None,
        };
        Some(Facts {
            node: identity.node,
            disk: identity.disk,
            cluster: identity.cluster,
            boots: identity.boots,
            last,
            founders: self.founding().hash(),
            complete: self.founding().is_complete,
        })
    }

    /// Returns why the last node of another program was turned away.
    pub(in crate::node) fn turned_away(&self) -> Option<&str> {
        self.other_program.as_deref()
    }

    /// Forgets the refusals of the peers that `which` selects.
    pub(in crate::node) fn forget_refusals(&mut self, which: impl Fn(NodeId) -> bool) {
        self.standing.forget_refusals(which);
    }

    pub(in crate::node) fn leader_found(&mut self) {
        self.standing.leader_found();
    }

    fn log_rival<S: StateMachine>(&mut self, out: &mut Outbox<S>) {
        let rivals = &self.standing.rivals;
        if let Some(text) = rivals.warning() {
            out.warn_once(format!("this node {text}"));
        } else if let Some(why) = rivals.why_held().filter(|_| rivals.is_any_heard()) {
            out.warn_once(format!("this node does not serve: {why}"));
        }
    }

    /// Learns from the `card` of a member of this node's cluster where that member and the leader are.
    pub(in crate::node) fn take_hints<S: StateMachine>(&mut self, card: &Card, cx: &mut Talks<'_, S>) {
        let (now, standing) = (cx.node.now.mono, &self.standing);
        if !standing.means(card) || standing.check_card(card, false).is_err() {
            return;
        }
        if super::can_be_dialled(&card.address) {
            cx.network.links.announce(card.node, &card.address, now);
        }
        self.applying.note_card(card);
        self.update_contacts(cx);
        if let Some((leader, address)) = &card.leader
            && cx.network.links.link_of(*leader).is_none()
        {
            cx.network.links.announce(*leader, address, now);
        }
    }

    /// Reports that the peer at `address` has accepted a dial, whose TLS handshake is still to come.
    pub(in crate::node) fn reach(&mut self, address: &str, now: Micros) {
        self.standing.reach(address, now);
    }

    /// Handles a dial that has ended without an answer from `address`.
    pub(in crate::node) fn miss<S: StateMachine>(&mut self, address: &str, cx: &mut Talks<'_, S>) {
        let now = cx.node.now.mono;
        self.tell_standing(|standing| standing.miss(address, now), cx);
    }

    /// Turns a founder with an empty directory into a node that joins, because a member of a cluster has spoken to it.
    pub(in crate::node) fn give_up_founding<S: StateMachine>(&mut self, cx: &mut Talks<'_, S>) {
        if !cx.is_forming {
            self.tell_standing(super::Standing::give_up_founding, cx);
        }
    }

    /// Gives the node's side an `input`, and acts if that changes the choice of an empty node.
    fn tell_standing<S: StateMachine>(
        &mut self,
        input: impl FnOnce(&mut super::Standing),
        cx: &mut Talks<'_, S>,
    ) {
        self.standing.elapse(cx.node.now.mono);
        let before = self.standing.choice();
        input(&mut self.standing);
        self.follow_choice(before, cx);
    }

    fn follow_choice<S: StateMachine>(&mut self, before: Option<Choice>, cx: &mut Talks<'_, S>) {
        let choice = self.standing.choice();
        if choice == before {
            return;
        }
        if before.is_none() {
            cx.out.note("the cluster exists already; this node waits to be added".into());
        }
        if before.is_none() || matches!(choice, Some(Choice::Join(_))) {
            cx.network.links.redial_now(cx.node.now.mono);
        }
        if let Some(Choice::Halt(peer)) = choice {
            cx.out.halt(Fault::Directory(format!(
                "this node's data belongs to another cluster than node {peer}, and was not changed; start with the \
                 right database and directory, or stop node {peer} if it is left over from an earlier cluster"
            )));
        }
        self.applying.due_at = Some(0);
    }

    /// Handles a refusal of this node by the sender of `card`.
    #[cold]
    pub(in crate::node) fn refused<S: StateMachine>(
        &mut self,
        card: &Card,
        (text, severity): (String, Severity),
        dialled: Option<&str>,
        cx: &mut Talks<'_, S>,
    ) -> Sequel {
        self.log_refusal(card.node, &text, severity, cx);
        if cx.is_forming {
            return Sequel::None;
        }
        let connected = Vec::from_iter(cx.network.links.open().map(|it| it.0));
        let refusal = Refusal {
            card,
            severity,
            dialled,
            peers: cx.network.links.members().count(),
            connected: &connected,
            patience: cx.node.config.raft.election_timeout.saturating_mul(2),
        };
        let (now, before) = (cx.node.now.mono, self.standing.choice());
        let consequence = self.standing.refused(&refusal, log(cx.scene()).as_ref(), now);
        self.follow_choice(before, cx);
        match consequence {
            Consequence::None => {}
            Consequence::Repair => return Sequel::Repair,
            Consequence::Fenced => cx.out.halt(Fault::Fenced(text)),
            Consequence::Removed => return Sequel::Removed,
            Consequence::Superseded => {
                let (id, address) = (cx.node.id(), &card.stored);
                cx.out.halt(Fault::Fenced(format!(
                    "another machine at {address:?} has replaced node {id}, whose old data stays in this directory; leave this \
                     node off. To bring node {id} back here, stop the other machine, and start with an empty directory"
                )));
            }
            Consequence::Replaced => {
                if !cx.promises.began_alone() {
                    cx.out.note_loss(format!("node {} knows this node with a newer disk", card.node));
                }
                cx.out.halt(Fault::Fenced(text));
            }
        }
        Sequel::None
    }

    /// Logs a refusal, unless this node needs no operator to overcome it.
    fn log_refusal<S: StateMachine>(
        &mut self,
        peer: NodeId,
        text: &str,
        severity: Severity,
        cx: &mut Talks<'_, S>,
    ) {
        let (id, advice, is_empty) = (cx.node.id(), cx.node.options.advice, cx.member.is_none());
        let warning = match severity {
            // Such a node asks to be added, and logs what it waits for if that takes long.
            Severity::Stranger(_) if is_empty && self.standing.settings().wish.is_firm() => return,
            // Every member rejects a node that has not been added yet. Use the same text for all of them, so
            // that it is logged only once.
            Severity::Stranger(_) if is_empty && self.founding().is_joining() => {
                format!("this node is not a member yet; to add it: {}", advice.adding(id))
            }
            // Such a node repairs itself, or halts with advice of its own.
            Severity::Replaced(_) if !is_empty => return,
            // The peer's text advises a restore or a replacement by hand, which would only disturb the repair.
            Severity::Replaced(_) if cx.node.options.repairs_itself => {
                format!(
                    "node {peer} knows this node with another disk; self-repair needs no command for that"
                )
            }
            _ => format!("node {peer} refuses this node: {text}"),
        };
        cx.out.warn_once(warning);
    }

    /// Returns whether this node is not a member, according to its own configuration or to most of its peers.
    /// No leader will contact such a node, so its requests need not wait for a leader.
    pub(in crate::node) fn is_outsider<S: StateMachine>(&self, scene: Scene<'_, S>) -> bool {
        let Some(member) = &scene.member else {
            return scene.node.phase == Phase::Forming && self.founding().is_joining();
        };
        let known = member.replica.raft().acquaintances();
        let is_absent = !known.is_empty() && !known.contains_key(&scene.node.id());
        is_absent || self.standing.is_unknown_to_most(scene.links.members().count())
    }

    /// Halts this node with a message that explains how to add it again.
    pub(in crate::node) fn halt_as_removed<S: StateMachine>(&mut self, cx: &mut Talks<'_, S>) {
        let id = cx.node.id();
        self.is_removed = true;
        cx.out.halt(Fault::Fenced(format!(
            "node {id} was removed from the cluster; to bring it back, start it with an empty directory; if an \
             operator has removed it, also add it again"
        )));
    }

    /// Returns a sentence about this node if its settings could found a second cluster.
    pub(in crate::node) fn founding_risk<S: StateMachine>(&self, scene: Scene<'_, S>) -> Option<String> {
        self.standing.founding_risk(&scene.network.roster().configuration)
    }

    /// Logs the [risk of a second cluster](Self::founding_risk), once in the life of the process.
    pub(in crate::node) fn warn_of_settings<S: StateMachine>(&mut self, cx: &mut Talks<'_, S>) {
        if let Some(risk) = self.founding_risk(cx.scene()).filter(|_| !self.has_warned) {
            self.has_warned = true;
            cx.out.warn(format!("this node {risk}"));
        }
    }
}
