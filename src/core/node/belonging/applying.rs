//! Brings a node's application to the leader, and repeats it until nothing is left to do.
//!
//! A node that has a link to the leader sends a letter. Any other node encloses its application in each handshake, asks
//! the members to which it is connected, and dials the leader that a member's card has named.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::choice::Choice;
use super::{Lack, PAUSE};
use crate::codec::card::Card;
use crate::codec::letter::{Application, Content, Decision, Letter};
use crate::codec::peer::PeerMessage;
use crate::node::{Actions, Fault, LinkId, Node};
use crate::raft::{ChangeRefused, NodeId};
use crate::replica::{Refused, StateMachine};
use crate::storage::ClusterId;
use crate::time::Micros;

/// The time for which an application may take before its obstacle is logged, and the time between two such lines.
const FIRST_WARNING: Micros = 3_000_000;
const WARNING_INTERVAL: Micros = 30_000_000;

/// The longest time between two applications.
const LONGEST_PAUSE: Micros = 1_000_000;

#[derive(Debug, Default)]
pub(in crate::node) struct Applying {
    pub(in crate::node) due_at: Option<Micros>,
    effort: Option<Effort>,
    /// The leader that a member of the given cluster has named, and its address.
    leader: Option<(ClusterId, NodeId, String)>,
    /// The address at which a member has last reached this node.
    pub(super) called_at: Option<String>,
    /// The leader's refusal of the latest application.
    pub(in crate::node) refusal: Option<Refused>,
}

/// The progress of a series of applications.
#[derive(Debug)]
struct Effort {
    since: Micros,
    warns_at: Micros,
    obstacle: Option<String>,
}

impl Applying {
    /// Takes note of the `card` of a member of the node's cluster.
    pub(super) fn note_card(&mut self, card: &Card) {
        if let Some((cluster, (leader, address))) = card.cluster.zip(card.leader.clone()) {
            self.leader = Some((cluster, leader, address));
        }
        if let Some((_, address)) = &card.dialled {
            self.called_at = Some(address.clone());
        }
    }

    /// Begins a new series of applications.
    pub(in crate::node) fn restart(&mut self) {
        self.effort = None;
        self.refusal = None;
        self.due_at = Some(0);
    }

    /// Returns the time until the next application. It grows, because the first steps are quick and catching up is not.
    fn pause(&self, now: Micros) -> Micros {
        self.effort
            .as_ref()
            .map_or(PAUSE, |it| (now.saturating_sub(it.since) / 8).clamp(PAUSE, LONGEST_PAUSE))
    }
}

impl<S: StateMachine> Node<S> {
    /// Returns what this node asks of the leader, if anything.
    pub(in crate::node) fn application(&self) -> Option<Application> {
        self.facts().filter(|_| self.stopping.is_none())?;
        let mut application = self.belonging.standing.application(self.log().as_ref())?;
        if let Some(effort) = &self.belonging.applying.effort {
            application.terms.waited = self.now.mono.saturating_sub(effort.since);
        }
        Some(Application {
            process: self.name_process(),
            term: self.term,
            can_do: self.can_do(),
            ..application
        })
    }

    /// Returns whether this node asks to replace a lost disk.
    pub(in crate::node) fn asks_for_repair(&self) -> bool {
        self.belonging.standing.asks_for_repair(self.log().as_ref())
    }

    /// Returns what this node lacks of the place that its settings ask for.
    pub(in crate::node) fn lack(&self) -> Option<Lack> {
        self.belonging.standing.lack(self.log().as_ref())
    }

    /// Returns the stored address of this node, if its settings have another.
    pub(in crate::node) fn outdated_address(&self) -> Option<&str> {
        let log = self.log().filter(|log| self.belonging.standing.has_moved(log))?;
        Some(&log.committed.members.get(&self.config.raft.id)?.peer_address)
    }

    /// Says what a node that applies, or has no cluster to apply to, is waiting for.
    pub(in crate::node) fn obstacle(&self) -> String {
        let last = self.belonging.applying.effort.as_ref().and_then(|it| it.obstacle.clone());
        match (self.belonging.standing.choice(), last) {
            (Some(Choice::Wait(why)), Some(last)) => format!("{why}; {last}"),
            (Some(Choice::Wait(why)), None) => why,
            (_, Some(last)) => last,
            (Some(Choice::Ask), None) => "not all listed peers have answered yet".into(),
            (Some(Choice::Join(_)), None) if self.belonging.applying.leader.is_none() => {
                format!(
                    "its peers have data, but no leader; start each member that is down. If most voters have lost their \
                     data, stop all nodes, delete nothing, and {}. Only if you have given that data up, stop those peers \
                     for good, and restart this node",
                    self.options.advice.recover("run 'quorate recover'")
                )
            }
            (Some(_), None) => {
                "no leader has answered yet; if all listed peers have left or moved, list a present member"
                    .into()
            }
            (None, None) => "no leader has answered yet".into(),
        }
    }

    /// Returns the nodes beyond the members that this node must dial: the leader to which it applies, and its listed
    /// peers if it has long had no leader. The membership in its log may be outdated then.
    pub(super) fn helpers(&self) -> Vec<(NodeId, String)> {
        let Some(application) = self.application() else { return Vec::new() };
        let is_lost = self.is_cut_off();
        let listed = self.config.founders.iter().filter(|_| is_lost).map(|(id, at)| (*id, at.peer.clone()));
        let meant = application.terms.seeks;
        let leader = self.belonging.applying.leader.clone().filter(|it| Some(it.0) == meant);
        listed.chain(leader.map(|(_, id, address)| (id, address))).collect()
    }

    /// Sends the next application.
    pub(super) fn tend_application(&mut self, out: &mut Actions<S>) {
        let now = self.now.mono;
        let is_waiting = matches!(self.belonging.standing.choice(), Some(Choice::Wait(_)));
        if self.application().is_none() && !is_waiting {
            self.belonging.applying.effort = None;
            return;
        }
        let warns_at = now.saturating_add(FIRST_WARNING);
        self.belonging.applying.effort.get_or_insert(Effort { since: now, warns_at, obstacle: None });
        self.belonging.applying.due_at = Some(now.saturating_add(self.belonging.applying.pause(now)));
        let application = self.application();
        self.warn_of_obstacle(application.as_ref().is_some_and(|it| it.is_leaving), out);
        let Some(application) = application else { return };
        let route = self.leader.and_then(|it| self.links.route_to(it));
        if self.leads() {
            let decision = self.consider(&application, out);
            self.follow_decision(decision, "this node");
        } else if let Some(route) = route {
            self.belonging.applying.refusal = None;
            self.send_letter(route.link, Content::Application(application), out);
        } else if self.member.is_some() {
            // A member that had no leader at the handshake may know one by now, and its answer has that address.
            for (_, link) in Vec::from_iter(self.links.open()) {
                self.send_letter(link, Content::Application(application.clone()), out);
            }
        }
    }

    fn warn_of_obstacle(&mut self, is_leaving: bool, out: &mut Actions<S>) {
        let now = self.now.mono;
        let Some(effort) = self.belonging.applying.effort.as_mut().filter(|it| it.warns_at <= now) else {
            return;
        };
        effort.warns_at = now.saturating_add(WARNING_INTERVAL);
        let aim = match self.lack() {
            _ if is_leaving => "leave",
            Some(Lack::Address) => "store its new address in",
            None if self.member.is_some() => "reach",
            Some(Lack::Membership | Lack::Role) | None => "join",
        };
        out.warn(format!("this node is still trying to {aim} its cluster: {}", self.obstacle()));
    }

    /// Acts on the `decision` of a member of this node's cluster, which `source` describes.
    pub(in crate::node) fn follow_decision(&mut self, decision: Decision, source: &str) {
        let (id, disk) = (self.config.raft.id, self.identity.map(|it| it.disk));
        // A leader's contact shows that a late answer is outdated.
        let is_in = self.leader.is_some() && disk.is_some_and(|it| self.roster.configuration.names(id, it));
        let plain = |text: String| text.replace(char::is_control, "?");
        let applying = &mut self.belonging.applying;
        let Some(effort) = &mut applying.effort else { return };
        let asked = format!("asked {source}: ");
        let obstacle = match decision {
            Decision::Removed | Decision::Rejected(_) if is_in => return,
            Decision::Removed => return self.halt_as_removed(),
            Decision::Rejected(text) => return self.fault = Some(Fault::Fenced(plain(text))),
            Decision::Settled => return self.settle(),
            // This says nothing new, except that an earlier answer of the same node is outdated.
            Decision::Refused(Refused::NotLeader(_)) => {
                return drop(effort.obstacle.take_if(|it| it.starts_with(&asked)));
            }
            Decision::Refused(why) => {
                applying.refusal = Some(why);
                explain(why)
            }
            Decision::Wait(text) => plain(text),
        };
        effort.obstacle = Some(asked + &obstacle);
    }

    /// Stops asking for another address or role. A node that has asked only because it had no leader lacks nothing yet.
    fn settle(&mut self) {
        if matches!(self.lack(), Some(Lack::Address | Lack::Role)) {
            self.belonging.standing.settle();
        }
    }

    pub(in crate::node) fn send_letter(&mut self, link: LinkId, content: Content, out: &mut Actions<S>) {
        self.send_on(link, &PeerMessage::Letter(Box::new(Letter(content))), out);
    }
}

fn explain(why: Refused) -> String {
    match why {
        Refused::Change(ChangeRefused::NotCaughtUp { matched, last, .. }) => {
            format!("this node catches up, and has the log up to index {matched} of {last}")
        }
        Refused::Change(ChangeRefused::Unreachable(_)) => {
            "this node is a learner, and the leader has not heard from it".into()
        }
        other => other.to_string(),
    }
}
