//! Passes the cards and refusals of other nodes to the node's side, and carries out what that decides.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::choice::Choice;
use super::refusals::{Consequence, Refusal};
use crate::codec::card::Card;
use crate::codec::peer::Severity;
use crate::node::{Action, Actions, Fault, Node, Note, Phase};
use crate::raft::{LogIndex, NodeId};
use crate::replica::StateMachine;
use crate::storage::FileName;

impl<S: StateMachine> Node<S> {
    /// Returns this node's card for the node `to`.
    pub(in crate::node) fn card(&self, to: NodeId) -> Card {
        let stored = self.roster.configuration.members.get(&to);
        let met = self.links.incarnation(to).filter(|it| stored.is_some_and(|stored| stored.disk == it.disk));
        let address = stored.map(|it| it.peer_address.as_str());
        let mut card = self.belonging.standing.card(to, address, met.map(|it| it.settings));
        card.program = Self::outline();
        card.leader = self.leader.and_then(|leader| {
            let stored = self.roster.configuration.members.get(&leader).map(|it| it.peer_address.as_str());
            let own = Some(card.address.as_str()).filter(|it| leader == card.node && !it.is_empty());
            Some((leader, self.links.best_address(leader).or(own).or(stored)?.into()))
        });
        card
    }

    /// Handles the `card` of a node that has called, or has answered at the address `dialled`.
    pub(in crate::node) fn meet(&mut self, card: &Card, dialled: Option<&str>, out: &mut Actions<S>) {
        // Another program says as little about this node's cluster as a closed port does.
        if let Some(text) = self.other_program(card) {
            if let Some(address) = dialled {
                self.builds.other_program = Some(text);
                self.belonging.standing.rivals.acquit(address);
                self.miss(address, out);
            }
            return;
        }
        let now = self.now.mono;
        self.tell_standing(out, |standing| standing.hear(card, dialled, now));
        self.log_rival(out);
        if self.belonging.standing.is_claimed(card, &self.roster.configuration) {
            self.condemn(FileName::Claimed { by: card.node.0 }, out);
        }
        self.take_hints(card, out);
    }

    fn log_rival(&mut self, out: &mut Actions<S>) {
        let rivals = &self.belonging.standing.rivals;
        if let Some(text) = rivals.warning() {
            self.notices.warn_once(format!("this node {text}"), out);
        } else if let Some(why) = rivals.why_held().filter(|_| rivals.is_any_heard()) {
            self.notices.warn_once(format!("this node does not serve: {why}"), out);
        }
    }

    /// Learns from the `card` of a member of this node's cluster where that member and the leader are.
    pub(in crate::node) fn take_hints(&mut self, card: &Card, out: &mut Actions<S>) {
        let (now, standing) = (self.now.mono, &self.belonging.standing);
        if !standing.means(card) || standing.check_card(card, false).is_err() {
            return;
        }
        if super::can_be_dialled(&card.address) {
            self.links.announce(card.node, &card.address, now);
        }
        self.belonging.applying.note_card(card);
        self.update_contacts(out);
        if let Some((leader, address)) = &card.leader
            && self.links.link_of(*leader).is_none()
        {
            self.links.announce(*leader, address, now);
        }
    }

    /// Reports that the peer at `address` has accepted a dial, whose TLS handshake is still to come.
    #[doc(hidden)]
    pub fn reach(&mut self, address: &str) {
        self.belonging.standing.reach(address, self.now.mono);
    }

    /// Handles a dial that has ended without an answer from `address`.
    pub(in crate::node) fn miss(&mut self, address: &str, out: &mut Actions<S>) {
        let now = self.now.mono;
        self.tell_standing(out, |standing| standing.miss(address, now));
    }

    /// Turns a founder with an empty directory into a node that joins, because a member of a cluster has spoken to it.
    pub(in crate::node) fn give_up_founding(&mut self, out: &mut Actions<S>) {
        if !self.startup.is_forming() {
            self.tell_standing(out, super::Standing::give_up_founding);
        }
    }

    /// Gives the node's side an `input`, and acts if that changes the choice of an empty node.
    fn tell_standing<R>(&mut self, out: &mut Actions<S>, input: impl FnOnce(&mut super::Standing) -> R) -> R {
        let was_held = self.belonging.standing.rivals.holds_node();
        self.belonging.standing.elapse(self.now.mono);
        let before = self.belonging.standing.choice();
        let result = input(&mut self.belonging.standing);
        if was_held {
            self.check_formation(out);
        }
        self.follow_choice(before, out);
        result
    }

    fn follow_choice(&mut self, before: Option<Choice>, out: &mut Actions<S>) {
        let choice = self.belonging.standing.choice();
        if choice == before {
            return;
        }
        if before.is_none() {
            out.push(Action::Note(Note("the cluster exists already; this node waits to be added".into())));
        }
        if before.is_none() || matches!(choice, Some(Choice::Join(_))) {
            self.links.redial_now(self.now.mono);
        }
        if let Some(Choice::Halt(peer)) = choice {
            self.fault = Some(Fault::Directory(format!(
                "this node's data belongs to another cluster than node {peer}, and was not changed; start with the \
                 right database and directory, or stop node {peer} if it is left over from an earlier cluster"
            )));
        }
        self.belonging.applying.due_at = Some(0);
    }

    /// Handles a refusal of this node by the sender of `card`.
    #[cold]
    pub(in crate::node) fn refused(
        &mut self,
        card: &Card,
        (text, severity): (String, Severity),
        dialled: Option<&str>,
        out: &mut Actions<S>,
    ) {
        self.log_refusal(card.node, &text, severity, out);
        if self.startup.is_forming() {
            return;
        }
        let connected = Vec::from_iter(self.links.open().map(|it| it.0));
        let refusal = Refusal {
            card,
            severity,
            dialled,
            peers: self.links.members().count(),
            connected: &connected,
            patience: self.config.raft.election_timeout.saturating_mul(2),
        };
        let (now, before) = (self.now.mono, self.belonging.standing.choice());
        let consequence = self.with_log(|standing, log| standing.refused(&refusal, log, now));
        self.follow_choice(before, out);
        match consequence {
            Consequence::None => {}
            Consequence::Repair => self.begin_repair_as_empty(out),
            Consequence::Fenced => self.fault = Some(Fault::Fenced(text)),
            Consequence::Removed => self.halt_as_removed(),
            Consequence::Superseded => {
                let (id, address) = (self.config.raft.id, &card.stored);
                self.fault = Some(Fault::Fenced(format!(
                    "another machine at {address:?} has replaced node {id}, whose old data stays in this directory; leave this \
                     node off. To bring node {id} back here, stop the other machine, and start with an empty directory"
                )));
            }
            Consequence::Replaced => {
                if !self.promises.began_alone {
                    self.note_loss(format!("node {} knows this node with a newer disk", card.node));
                }
                self.fault = Some(Fault::Fenced(text));
            }
        }
    }

    /// Logs a refusal, unless this node needs no operator to overcome it.
    fn log_refusal(&mut self, peer: NodeId, text: &str, severity: Severity, out: &mut Actions<S>) {
        let (id, advice, is_empty) = (self.config.raft.id, self.options.advice, self.member.is_none());
        let warning = match severity {
            // Such a node asks to be added, and logs what it waits for if that takes long.
            Severity::Stranger(_) if is_empty && self.belonging.standing.settings().wish.is_firm() => return,
            // Every member rejects a node that has not been added yet. Use the same text for all of them, so
            // that it is logged only once.
            Severity::Stranger(_) if is_empty && self.founding().is_joining() => {
                format!("this node is not a member yet; to add it: {}", advice.adding(id))
            }
            // Such a node repairs itself, or halts with advice of its own.
            Severity::Replaced(_) if !is_empty => return,
            // The peer's text advises a restore or a replacement by hand, which would only disturb the repair.
            Severity::Replaced(_) if self.options.repairs_itself => {
                format!(
                    "node {peer} knows this node with another disk; self-repair needs no command for that"
                )
            }
            _ => format!("node {peer} refuses this node: {text}"),
        };
        self.notices.warn_once(warning, out);
    }

    /// Returns whether the configuration at the committed index `commit` lists this node with its current disk
    /// id.
    pub(in crate::node) fn is_member_at(&self, commit: LogIndex) -> bool {
        let Some(raft) = self.replica().map(|it| it.raft()) else { return false };
        raft.configurations(commit).next().is_some_and(|it| it.names(self.config.raft.id, raft.disk()))
    }

    /// Returns whether this node is not a member, according to its own configuration or to most of its peers.
    /// No leader will contact such a node, so its requests need not wait for a leader.
    pub(in crate::node) fn is_outsider(&self) -> bool {
        let Some(member) = &self.member else {
            return self.phase == Phase::Forming && self.founding().is_joining();
        };
        let known = member.replica.raft().acquaintances();
        let is_absent = !known.is_empty() && !known.contains_key(&self.config.raft.id);
        is_absent || self.belonging.standing.is_unknown_to_most(self.links.members().count())
    }

    /// Halts this node if the Raft core reports that its removal is final. The members would neither send to it
    /// nor listen to it.
    pub(in crate::node) fn check_removed(&mut self) {
        if self.replica().is_some_and(|it| it.raft().is_removed()) {
            self.halt_as_removed();
        }
    }

    /// Halts this node with a message that explains how to add it again.
    pub(in crate::node) fn halt_as_removed(&mut self) {
        if self.defer_halt_for_successor() {
            return;
        }
        let id = self.config.raft.id;
        self.belonging.is_removed = true;
        self.fault = Some(Fault::Fenced(format!(
            "node {id} was removed from the cluster; to bring it back, start it with an empty directory; if an \
             operator has removed it, also add it again"
        )));
    }

    /// Returns a sentence about this node if its settings could found a second cluster.
    pub(in crate::node) fn founding_risk(&self) -> Option<String> {
        self.belonging.standing.founding_risk(&self.roster.configuration)
    }

    /// Logs the [risk of a second cluster](Self::founding_risk), once in the life of the process.
    pub(in crate::node) fn warn_of_settings(&mut self, out: &mut Actions<S>) {
        if let Some(risk) = self.founding_risk().filter(|_| !self.belonging.has_warned) {
            self.belonging.has_warned = true;
            out.warn(format!("this node {risk}"));
        }
    }
}
