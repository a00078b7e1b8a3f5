//! The side of a node that joins or leaves: finds the leader, and repeats its application until that is settled.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::probes::{Answer, Purpose, letter_in};
use super::{PAUSE, seal};
use crate::clerk::CallError;
use crate::codec::letter::{Application, Content, Decision};
use crate::codec::peer::LETTER_LEVEL;
use crate::node::Fault;
use crate::node::embedded::dialling::PATIENCE;
use crate::node::embedded::{Action, Embedded, Stage, refusal};
use crate::raft::{ChangeRefused, DiskId, MAX_MEMBERS, NodeId};
use crate::replica::{Outcome, Refused, StateMachine};
use crate::time::Micros;

/// The time for which an application may take before its obstacle is logged, and the time between two such lines.
const FIRST_WARNING: Micros = 3_000_000;
const WARNING_INTERVAL: Micros = 30_000_000;

/// The number of calls of `leave` that may wait at once.
const MAX_CALLERS: usize = 1024;

const NO_ANSWER: &str = "no member has answered yet";

/// The settings of a node that joins by itself.
#[derive(Debug)]
pub(in crate::node::embedded) struct Joining {
    pub(in crate::node::embedded) address: String,
    pub(in crate::node::embedded) seeds: Vec<String>,
}

pub(super) struct Applicant<T> {
    joining: Option<Joining>,
    /// The disk for which the leader has said that it gets nothing more.
    settled: Option<DiskId>,
    /// The calls of `leave`, which end together.
    leavers: Vec<T>,
    /// The members that the last answer has named, and the leader among them until it is asked.
    members: Vec<(NodeId, String)>,
    leader: Option<NodeId>,
    turn: usize,
    asks_at: Micros,
    effort: Option<Effort>,
}

/// The progress of a series of equal applications.
struct Effort {
    since: Micros,
    warns_at: Micros,
    obstacle: String,
    /// The error for a `leave` that times out now.
    error: CallError,
}

impl<T> Applicant<T> {
    pub(super) fn new(joining: Option<Joining>) -> Self {
        let (settled, leavers, members, leader, turn, asks_at, effort) = Default::default();
        Self { joining, settled, leavers, members, leader, turn, asks_at, effort }
    }

    pub(super) fn wake_at(&self) -> Option<Micros> {
        (self.joining.is_some() || !self.leavers.is_empty()).then_some(self.asks_at)
    }
}

impl<S: StateMachine, T> Embedded<S, T> {
    /// Starts a call that removes this node from its cluster, and ends with an [`Action::Done`] that returns `tag`. If
    /// it succeeds, the node ends as after a [`stop`](Self::stop).
    ///
    /// Other calls are refused meanwhile, and those in progress get two election timeouts to finish.
    pub fn leave(&mut self, tag: T) {
        let applicant = &mut self.members.applicant;
        match self.stage {
            Stage::Serving => {
                (self.stage, self.members.wake_at) = (Stage::Leaving, Some(0));
                (applicant.asks_at, applicant.effort) = (0, None);
            }
            Stage::Leaving if applicant.leavers.len() < MAX_CALLERS => {}
            Stage::Leaving => return self.early.push(refusal(tag, Refused::Busy)),
            Stage::Finishing(_) | Stage::Stopping | Stage::Ended => {
                return self.early.push(refusal(tag, Refused::Stopping));
            }
        }
        applicant.leavers.push(tag);
    }

    /// Returns whether this node has ended because it has left its cluster, or was removed.
    #[doc(hidden)]
    pub const fn is_removed(&self) -> bool {
        self.node.rejections.is_removed
    }

    pub(in crate::node::embedded) fn has_left(&self) -> bool {
        self.is_removed() && !self.members.applicant.leavers.is_empty()
    }

    /// Ends the calls of `leave`. They fail with `error` unless the node has been removed.
    pub(in crate::node::embedded) fn end_leaving(&mut self, error: CallError) {
        let result = if self.is_removed() { Ok(Outcome::Reconfigured(self.applied())) } else { Err(error) };
        let applicant = &mut self.members.applicant;
        self.early
            .extend(applicant.leavers.drain(..).map(|tag| Action::Done { tag, result: result.clone() }));
        applicant.effort = None;
        if self.stage == Stage::Leaving {
            self.stage = Stage::Serving;
        }
    }

    /// Returns what a node that joins is waiting for, or `None` if this node has all that it wants.
    pub(in crate::node::embedded) fn obstacle(&self) -> Option<&str> {
        let Applicant { joining, settled, effort, .. } = &self.members.applicant;
        let must_move = self.node.version().has_bars() && self.outdated_address().is_some();
        let has_joined = self.node.replica().map(|it| it.raft()).is_some_and(|raft| {
            let (id, committed) =
                (self.node.config.raft.id, raft.configurations(raft.status().commit).next());
            committed.is_some_and(|it| {
                it.names(id, raft.disk())
                    && ((it.is_voter(id) && !must_move) || *settled == Some(raft.disk()))
            })
        });
        (joining.is_some() && !has_joined).then(|| effort.as_ref().map_or(NO_ANSWER, |it| &it.obstacle))
    }

    /// Returns the address under which the cluster knows this node, if the node's settings name another.
    pub(in crate::node::embedded) fn outdated_address(&self) -> Option<&str> {
        let raft = self.node.replica()?.raft();
        let listed = &raft
            .configurations(raft.status().commit)
            .next()?
            .members
            .get(&self.node.config.raft.id)?
            .peer_address;
        (self.members.applicant.joining.as_ref()?.address != *listed).then_some(listed)
    }

    /// Returns what this node asks for, if anything. A member that has long had no leader asks too, because it may have
    /// been removed, and all the peers that it knows may be gone.
    pub(super) fn application(&self) -> Option<Application> {
        let (node, facts) = (&self.node, self.node.facts()?);
        let (joining, is_leaving) = (self.members.applicant.joining.as_ref(), self.stage == Stage::Leaving);
        let is_outside = self.obstacle().is_some() || (joining.is_some() && node.is_cut_off());
        if !(is_leaving || (self.stage == Stage::Serving && is_outside)) {
            return None;
        }
        let as_founder = node.config.founders.get(&facts.node).map(|it| &it.peer);
        let address = joining.map(|it| &it.address).or(as_founder).cloned().unwrap_or_default();
        let (term, can_do, has_lost_data) = (node.term, node.can_do(), node.has_old_files());
        Some(Application {
            node: facts.node,
            disk: facts.disk,
            cluster: facts.cluster,
            term,
            can_do,
            process: node.process_number,
            address,
            is_leaving,
            has_lost_data,
        })
    }

    /// Sends the next application, if it is due.
    pub(super) fn tend_applicant(&mut self) {
        let now = self.now.mono;
        if self.members.applicant.wake_at().is_none_or(|at| now < at) {
            return;
        }
        let (application, patience) = (self.application(), self.finishing_time());
        let has_calls = self.has_calls();
        let applicant = &mut self.members.applicant;
        applicant.asks_at = now.saturating_add(if self.node.facts().is_some() { PATIENCE } else { PAUSE });
        let Some(application) = application else { return applicant.effort = None };
        let warns_at = now.saturating_add(FIRST_WARNING);
        let effort = applicant.effort.get_or_insert_with(|| Effort {
            since: now,
            warns_at,
            obstacle: NO_ANSWER.into(),
            error: CallError::TimedOut,
        });
        let is_leaving = application.is_leaving;
        if effort.warns_at <= now {
            effort.warns_at = now.saturating_add(WARNING_INTERVAL);
            let aim = if is_leaving { "leave" } else { "join" };
            self.early.push(Action::Warn(format!(
                "this node is still trying to {aim} its cluster: {}",
                effort.obstacle
            )));
        }
        if is_leaving && now - effort.since >= self.call_timeout {
            let error = effort.error.clone();
            return self.end_leaving(error);
        } else if is_leaving && has_calls && now - effort.since < patience {
            return applicant.asks_at = now.saturating_add(PAUSE);
        }
        effort.error = CallError::Undetermined;
        let route = self.node.leader().and_then(|it| self.node.links.route_to(it));
        if route.is_some_and(|it| it.level < LETTER_LEVEL) {
            self.follow(Decision::Refused(Refused::NotRaised), "this node");
        } else if self.node.leads() {
            let decision = self.decide(&application, false);
            self.follow(decision, "this node");
        } else if let Some(contact) = self.next_contact() {
            self.probe(Purpose::Apply(application.clone()), contact, seal(Content::Application(application)));
        } else {
            self.follow(
                Decision::Wait("it knows no other node; give it a member as its seed".into()),
                "this node",
            );
        }
    }

    /// Returns the leader if that is known, and otherwise each seed and each known member in turn.
    fn next_contact(&mut self) -> Option<(NodeId, String)> {
        let Applicant { joining, members, leader, turn, .. } = &mut self.members.applicant;
        let seeds = joining.iter().flat_map(|it| it.seeds.iter().filter(|seed| **seed != it.address));
        let listed = self.node.members().into_iter().map(|(id, at)| (id, at.peer));
        let mut all: Vec<_> =
            seeds.map(|it| (NodeId(0), it.clone())).chain(members.clone()).chain(listed).collect();
        all.retain(|it| it.0 != self.node.config.raft.id || Some(it.0) == *leader);
        let leader = leader.take().or(self.node.leader());
        all.iter().find(|it| Some(it.0) == leader).cloned().or_else(|| {
            *turn += 1;
            all.get((*turn - 1).checked_rem(all.len())?).cloned()
        })
    }

    /// Handles the answer of the node at `address` to the application `sent`.
    pub(super) fn take_decision(&mut self, sent: &Application, address: &str, answer: Answer) {
        if self.application().is_none_or(|it| (it.disk, it.is_leaving) != (sent.disk, sent.is_leaving)) {
            return;
        }
        // Forget the address that was just tried. If its member has moved, the old address would hide the new
        // address in this node's log. A successful answer brings a fresh list of addresses.
        if !planted!("applicant-keeps-an-outdated-address") {
            self.members.applicant.members.retain(|it| it.1 != address);
        }
        let decision = match letter_in(answer) {
            Ok(Content::Decision { decision, leader, members }) => {
                if (1..=MAX_MEMBERS).contains(&members.len()) {
                    (self.members.applicant.members, self.members.applicant.leader) = (members, leader);
                }
                decision
            }
            other => Decision::Wait(other.err().unwrap_or_default()),
        };
        self.follow(decision, &format!("{address:?}"));
    }

    fn follow(&mut self, decision: Decision, source: &str) {
        let (patience, node, now) = (self.finishing_time(), &mut self.node, self.now.mono);
        let (id, disk) = (node.config.raft.id, node.identity.map(|it| it.disk));
        // A leader's contact shows that a late answer is outdated.
        let is_in = node.leader().is_some() && disk.is_some_and(|it| node.roster.configuration.names(id, it));
        let Applicant { effort: Some(effort), asks_at, settled, .. } = &mut self.members.applicant else {
            return;
        };
        *asks_at = now.saturating_add(((now - effort.since) / 8).clamp(PAUSE, PATIENCE)).min(*asks_at);
        let plain = |text: String| text.replace(char::is_control, "?");
        if let Decision::Refused(why @ (Refused::Change(_) | Refused::DiskFull)) = decision {
            effort.error = CallError::Refused(why);
        }
        // A new leader needs a moment to hear from its followers.
        let is_final = |why| match why {
            Refused::Change(ChangeRefused::CouldNotCommit { .. }) => now - effort.since > 2 * patience,
            Refused::Change(why) => !why.is_temporary(),
            other => matches!(other, Refused::NotRaised | Refused::DiskFull),
        };
        let obstacle = match decision {
            Decision::Removed | Decision::Rejected(_) if is_in => return,
            Decision::Removed => return node.halt_as_removed(),
            Decision::Rejected(text) => return node.fault = Some(Fault::Fenced(plain(text))),
            Decision::Settled => return *settled = disk,
            Decision::Refused(Refused::NotLeader(_)) => return,
            Decision::Refused(why) if self.stage == Stage::Leaving && is_final(why) => {
                return self.end_leaving(CallError::Refused(why));
            }
            Decision::Refused(Refused::Change(ChangeRefused::NotCaughtUp { matched, last, .. })) => {
                format!("this node catches up, and has the log up to index {matched} of {last}")
            }
            Decision::Refused(Refused::Change(ChangeRefused::Unreachable(_))) => {
                "this node is a learner, and the leader has not heard from it".into()
            }
            Decision::Refused(why) => why.to_string(),
            Decision::Wait(text) => plain(text),
        };
        effort.obstacle = format!("asked {source}: {obstacle}");
    }
}
