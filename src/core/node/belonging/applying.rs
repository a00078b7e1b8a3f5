//! Brings a node's application to the leader, and repeats it until nothing is left to do.
//!
//! A node that has a link to the leader sends a letter. Any other node encloses its application in each handshake, asks
//! the members to which it is connected, and dials the leader that a member's card has named.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::choice::Choice;
use super::{Belonging, Lack, PAUSE, Sequel, Talks, log};
use crate::codec::card::Card;
use crate::codec::letter::{Application, Content, Decision};
use crate::node::context::{Scene, Situation};
use crate::node::guards::promises::Promises;
use crate::node::{Fault, Phase};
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
    pub(super) due_at: Option<Micros>,
    effort: Option<Effort>,
    /// The leader that a member of the given cluster has named, and its address.
    leader: Option<(ClusterId, NodeId, String)>,
    /// The address at which a member has last reached this node.
    pub(super) called_at: Option<String>,
    /// The leader's refusal of the latest application.
    pub(super) refusal: Option<Refused>,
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

    /// Returns the time until the next application. It grows, because the first steps are quick and catching up is not.
    fn pause(&self, now: Micros) -> Micros {
        self.effort
            .as_ref()
            .map_or(PAUSE, |it| (now.saturating_sub(it.since) / 8).clamp(PAUSE, LONGEST_PAUSE))
    }
}

impl Belonging {
    /// Returns what this node asks of the leader, if anything.
    pub(in crate::node) fn application<S: StateMachine>(
        &self,
        promises: &Promises,
        scene: Scene<'_, S>,
    ) -> Option<Application> {
        self.facts(promises, scene).filter(|_| scene.node.phase != Phase::Stopping)?;
        let mut application = self.standing.application(log(scene).as_ref())?;
        if let Some(effort) = &self.applying.effort {
            application.terms.waited = scene.node.now.mono.saturating_sub(effort.since);
        }
        Some(Application {
            process: scene.node.name_process(),
            term: scene.node.term,
            can_do: scene.node.can_do(),
            ..application
        })
    }

    /// Begins a new series of applications.
    pub(in crate::node) fn apply_anew(&mut self) {
        self.applying.effort = None;
        self.applying.refusal = None;
        self.apply_now();
    }

    /// Sets whether this node asks the leader for its own removal.
    pub(in crate::node) const fn set_leaving(&mut self, is_leaving: bool) {
        self.standing.set_leaving(is_leaving);
    }

    #[cfg(test)]
    pub(in crate::node) const fn note_refusal(&mut self, why: Refused) {
        self.applying.refusal = Some(why);
    }

    /// Returns the leader's refusal of the latest application.
    pub(in crate::node) const fn last_refusal(&self) -> Option<Refused> {
        self.applying.refusal
    }

    /// Returns whether this node asks to replace a lost disk.
    pub(in crate::node) fn asks_for_repair<S: StateMachine>(&self, scene: Scene<'_, S>) -> bool {
        self.standing.asks_for_repair(log(scene).as_ref())
    }

    /// Returns what this node lacks of the place that its settings ask for.
    pub(in crate::node) fn lack<S: StateMachine>(&self, scene: Scene<'_, S>) -> Option<Lack> {
        self.standing.lack(log(scene).as_ref())
    }

    /// Returns the stored address of this node, if its settings have another.
    pub(in crate::node) fn outdated_address<'a, S: StateMachine>(
        &self,
        scene: Scene<'a, S>,
    ) -> Option<&'a str> {
        let log = log(scene).filter(|log| self.standing.has_moved(log))?;
        Some(&log.committed.members.get(&scene.node.id())?.peer_address)
    }

    /// Says what a node that applies, or has no cluster to apply to, is waiting for.
    pub(in crate::node) fn obstacle(&self, node: &Situation) -> String {
        let last = self.applying.effort.as_ref().and_then(|it| it.obstacle.clone());
        match (self.standing.choice(), last) {
            (Some(Choice::Wait(why)), Some(last)) => format!("{why}; {last}"),
            (Some(Choice::Wait(why)), None) => why,
            (_, Some(last)) => last,
            (Some(Choice::Ask), None) => "not all listed peers have answered yet".into(),
            (Some(Choice::Join(_)), None) if self.applying.leader.is_none() => {
                format!(
                    "its peers have data, but no leader; start each member that is down. If most voters have lost their \
                     data, stop all nodes, delete nothing, and {}. Only if you have given that data up, stop those peers \
                     for good, and restart this node",
                    node.options.advice.recover("run 'quorate recover'")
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
    pub(super) fn helpers<S: StateMachine>(&self, cx: &mut Talks<'_, S>) -> Vec<(NodeId, String)> {
        let Some(application) = self.application(cx.promises, cx.scene()) else { return Vec::new() };
        let is_lost = cx.network.is_cut_off(cx.node);
        let listed =
            cx.node.config.founders.iter().filter(|_| is_lost).map(|(id, at)| (*id, at.peer.clone()));
        let meant = application.terms.seeks;
        let leader = self.applying.leader.clone().filter(|it| Some(it.0) == meant);
        listed.chain(leader.map(|(_, id, address)| (id, address))).collect()
    }

    /// Sends the next application.
    pub(super) fn tend_application<S: StateMachine>(&mut self, cx: &mut Talks<'_, S>) -> Sequel {
        let now = cx.node.now.mono;
        let is_waiting = matches!(self.standing.choice(), Some(Choice::Wait(_)));
        if self.application(cx.promises, cx.scene()).is_none() && !is_waiting {
            self.applying.effort = None;
            return Sequel::None;
        }
        let warns_at = now.saturating_add(FIRST_WARNING);
        self.applying.effort.get_or_insert(Effort { since: now, warns_at, obstacle: None });
        self.applying.due_at = Some(now.saturating_add(self.applying.pause(now)));
        let application = self.application(cx.promises, cx.scene());
        self.warn_of_obstacle(application.as_ref().is_some_and(|it| it.is_leaving), cx);
        let Some(application) = application else { return Sequel::None };
        let route = cx.node.leader.and_then(|it| cx.network.links.route_to(it));
        if cx.node.leads() {
            let decision = self.consider(&application, cx);
            return self.follow_decision(decision, "this node", cx);
        } else if let Some(route) = route {
            self.applying.refusal = None;
            cx.out.send_letter(route.link, Content::Application(application));
        } else if cx.member.is_some() {
            // A member that had no leader at the handshake may know one by now, and its answer has that address.
            for (_, link) in Vec::from_iter(cx.network.links.open()) {
                cx.out.send_letter(link, Content::Application(application.clone()));
            }
        }
        Sequel::None
    }

    fn warn_of_obstacle<S: StateMachine>(&mut self, is_leaving: bool, cx: &mut Talks<'_, S>) {
        let now = cx.node.now.mono;
        let Some(effort) = self.applying.effort.as_mut().filter(|it| it.warns_at <= now) else {
            return;
        };
        effort.warns_at = now.saturating_add(WARNING_INTERVAL);
        let aim = match self.lack(cx.scene()) {
            _ if is_leaving => "leave",
            Some(Lack::Address) => "store its new address in",
            None if cx.member.is_some() => "reach",
            Some(Lack::Membership | Lack::Role) | None => "join",
        };
        cx.out.warn(format!("this node is still trying to {aim} its cluster: {}", self.obstacle(cx.node)));
    }

    /// Acts on the `decision` of a member of this node's cluster, which `source` describes.
    pub(in crate::node) fn follow_decision<S: StateMachine>(
        &mut self,
        decision: Decision,
        source: &str,
        cx: &mut Talks<'_, S>,
    ) -> Sequel {
        let (id, disk) = (cx.node.id(), cx.node.identity.map(|it| it.disk));
        // A leader's contact shows that a late answer is outdated.
        let is_in = cx.node.leader.is_some()
            && disk.is_some_and(|it| cx.network.roster().configuration.names(id, it));
        let plain = |text: String| text.replace(char::is_control, "?");
        let applying = &mut self.applying;
        let Some(effort) = &mut applying.effort else { return Sequel::None };
        let asked = format!("asked {source}: ");
        let obstacle = match decision {
            Decision::Removed | Decision::Rejected(_) if is_in => return Sequel::None,
            Decision::Removed => return Sequel::Removed,
            Decision::Rejected(text) => {
                cx.out.halt(Fault::Fenced(plain(text)));
                return Sequel::None;
            }
            Decision::Settled => {
                self.settle(cx.scene());
                return Sequel::None;
            }
            // This says nothing new, except that an earlier answer of the same node is outdated.
            Decision::Refused(Refused::NotLeader(_)) => {
                effort.obstacle.take_if(|it| it.starts_with(&asked));
                return Sequel::None;
            }
            Decision::Refused(why) => {
                applying.refusal = Some(why);
                explain(why)
            }
            Decision::Wait(text) => plain(text),
        };
        effort.obstacle = Some(asked + &obstacle);
        Sequel::None
    }

    /// Stops asking for another address or role. A node that has asked only because it had no leader lacks nothing yet.
    fn settle<S: StateMachine>(&mut self, scene: Scene<'_, S>) {
        if matches!(self.lack(scene), Some(Lack::Address | Lack::Role)) {
            self.standing.settle();
        }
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
