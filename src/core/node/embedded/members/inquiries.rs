//! Brings the node's application to the nodes that its handshakes cannot serve: its seeds, whose ids it does not know,
//! and a leader of release 0.1.8, which reads no application in a handshake.

use alloc::collections::BTreeSet;
use alloc::string::String;

use super::probes::{self, Purpose, letter_in};
use super::{PAUSE, seal};
use crate::codec::card::{CARD_LEVEL, Card};
use crate::codec::letter::{Application, Content};
use crate::node::belonging::Answer;
use crate::node::embedded::Embedded;
use crate::node::embedded::dialling::PATIENCE;
use crate::raft::NodeId;
use crate::replica::StateMachine;
use crate::time::Micros;

#[derive(Debug, Default)]
pub(super) struct Inquiries {
    asks_at: Micros,
    /// The leader that a node of release 0.1.8 has named, and its address.
    old_leader: Option<(NodeId, String)>,
}

impl Inquiries {
    pub(super) const fn hurry(&mut self) {
        self.asks_at = 0;
    }
}

impl<S: StateMachine, T> Embedded<S, T> {
    /// Sends the next round of applications, if it is due. Returns the time of the round after it.
    pub(super) fn tend_inquiries(&mut self, is_leaving: bool) -> Option<Micros> {
        let (now, node) = (self.now.mono, &self.node);
        if node.belonging.enrolment.seeds.is_empty() && !is_leaving {
            return None;
        }
        if self.members.inquiries.asks_at <= now {
            let route = node.leader().and_then(|it| node.links.route_to(it));
            let has_link = node.leads() || route.is_some_and(|it| it.level >= CARD_LEVEL);
            let application = node.application().filter(|_| !has_link);
            let pause = match &application {
                Some(_) => node.belonging.applying.pause(now),
                None if node.facts().is_some() => PATIENCE,
                None => PAUSE,
            };
            self.members.inquiries.asks_at = now.saturating_add(pause);
            if let Some(application) = application {
                for contact in self.whom_to_ask() {
                    let question = seal(Content::Application(application.clone()));
                    self.probe(Purpose::Apply(application.disk, application.is_leaving), contact, question);
                }
            }
        }
        Some(self.members.inquiries.asks_at)
    }

    /// Returns the leader if the node has a link to it. Otherwise returns all nodes that may know the leader.
    fn whom_to_ask(&self) -> BTreeSet<(NodeId, String)> {
        let node = &self.node;
        let at = |id| Some((id, node.links.best_address(id)?.into()));
        if let Some(leader) = node.leader().filter(|it| node.links.link_of(*it).is_some()).and_then(at) {
            return [leader].into();
        }
        let own = node.belonging.standing.settings().own_address();
        let seeds = node.belonging.enrolment.seeds.iter().filter(|it| Some(it.as_str()) != own);
        let members = node.links.members().filter(|_| node.replica().is_some()).filter_map(at);
        let seeds = seeds.map(|it| (NodeId(0), it.clone()));
        seeds.chain(members).chain(self.members.inquiries.old_leader.clone()).collect()
    }

    /// Passes on the answer of the node at `address`, if this node still asks what it `has_asked`.
    pub(super) fn take_decision(
        &mut self,
        has_asked: impl Fn(&Application) -> bool,
        address: String,
        answer: probes::Answer,
    ) {
        if !self.node.application().is_some_and(|it| has_asked(&it)) {
            return;
        }
        let old_leader = &mut self.members.inquiries.old_leader;
        old_leader.take_if(|it| it.1 == address);
        let result = match letter_in(answer) {
            Ok(Content::Decision { decision, card: Some(card), .. }) => Ok((card, decision)),
            Ok(Content::Decision { decision, leader, members, card: None }) if !members.is_empty() => {
                *old_leader = members.into_iter().find(|it| Some(it.0) == leader).or(old_leader.take());
                Ok((Card::guessed(NodeId(0), None), decision))
            }
            Ok(_) => Err("the node there is not a member of this node's cluster".into()),
            Err(why) => Err(why),
        };
        self.node.belonging.applying.take_answer(Answer { address, result });
    }
}
