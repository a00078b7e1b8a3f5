//! Passes applications to the leader's side, and takes its steps.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::admission::{Applicant, Cluster, RIVALRY, Step};
use super::callbacks::Callback;
use super::choice::has_same_name;
use super::records::{BARS, Bars, SEATS, Seats};
use super::{Belonging, PAUSE, Talks};
use crate::codec::letter::{Application, Content, Decision};
use crate::codec::vitals::RepairReport;
use crate::node::LinkId;
use crate::node::context::{Scene, Situation};
use crate::raft::{Change, ChangeRefused, DiskId, LogIndex, MAX_MEMBERS, MemberChange, NodeId};
use crate::replica::{self, Amendment, Outcome, Refused, Request, StateMachine, Tag, last_amendment};
use crate::time::Micros;

/// What a leader keeps about applicants, beyond the records in the catalog.
#[derive(Debug, Default)]
pub(in crate::node) struct Leading {
    pub(super) due_at: Option<Micros>,
    pub(super) callbacks: BTreeMap<NodeId, Callback>,
    /// The request for the step that is in progress, and the line to log when the step has succeeded.
    step: Option<(Tag, String)>,
    /// The time since which this leader has known of a seat.
    has_seats_since: Option<Micros>,
    /// Whether an operator's membership change is waiting. No new step of a repair begins then.
    is_operator_waiting: bool,
    /// The earliest time at which to try again to change a record for an operator.
    amends_at: Micros,
    /// The nodes whose last handshake has said that they are permanent learners.
    learners: BTreeSet<NodeId>,
}

pub(super) fn wait(text: impl Into<String>) -> Decision {
    Decision::Wait(text.into())
}

fn bars<S: StateMachine>(scene: Scene<'_, S>) -> Bars {
    let read = || Bars::decode(scene.replica()?.catalog().get(BARS), scene.node.cluster_id()?);
    read().unwrap_or_default()
}

pub(super) fn seats<S: StateMachine>(scene: Scene<'_, S>) -> Seats {
    let read = || Seats::decode(scene.replica()?.catalog().get(SEATS), scene.node.cluster_id()?);
    read().unwrap_or_default()
}

/// Returns whether the cluster keeps a seat for node `id`, according to the entries that this node has applied.
pub(in crate::node) fn has_seat<S: StateMachine>(id: NodeId, scene: Scene<'_, S>) -> bool {
    seats(scene).of(id).is_some()
}

impl Belonging {
    /// Returns whether this leader knows of a seat.
    pub(in crate::node) const fn has_seats(&self) -> bool {
        self.leading.has_seats_since.is_some()
    }

    /// Runs a function of the leader's side. Returns `None` while the directory is empty.
    fn decide<R, S: StateMachine>(
        &self,
        function: impl FnOnce(Cluster<'_>) -> R,
        scene: Scene<'_, S>,
    ) -> Option<R> {
        Some(function(Cluster {
            members: scene.replica()?.raft().configuration(),
            bars: &bars(scene),
            seats: &seats(scene),
            advice: scene.node.options.advice,
        }))
    }

    /// Returns whether `application` is meant for this cluster.
    pub(super) fn is_meant_by(&self, Application { terms, .. }: &Application, node: &Situation) -> bool {
        let is_sought = terms.seeks.is_some() && terms.seeks == node.cluster_id();
        is_sought && has_same_name(self.standing.settings(), &terms.name)
    }

    /// Returns the letter that answers `application`.
    pub(in crate::node) fn answer_application<S: StateMachine>(
        &mut self,
        application: &Application,
        cx: &mut Talks<'_, S>,
    ) -> Content {
        let decision = self.consider(application, cx);
        let card = self.card(application.node, cx.scene());
        Content::Decision { decision, members: Vec::new(), card }
    }

    /// Takes the next step for `application` if this node leads, and returns the answer.
    pub(super) fn consider<S: StateMachine>(
        &mut self,
        application: &Application,
        cx: &mut Talks<'_, S>,
    ) -> Decision {
        let (id, version) = (application.node, cx.scene().version());
        if !self.is_meant_by(application, cx.node) || cx.member.is_none() {
            return wait("the node there is not a member of the cluster that this node means");
        }
        if !cx.node.leads() || cx.node.term < application.term {
            let leader = cx.node.leader.filter(|_| !cx.node.leads());
            return Decision::Refused(leader.map_or(Refused::NoLeader, Refused::NotLeader));
        }
        if !self.is_settled_leader(cx.scene()) {
            return wait("the leader waits for a change to be committed");
        }
        if !application.can_do.covers(&version) {
            return Decision::Rejected(format!(
                "the cluster is at version {version}, but this node supports only {}; start it with a newer build",
                application.can_do
            ));
        }
        let running = match cx.network.links.link_of(id).filter(|_| cx.scene().is_known_member(id)) {
            _ if id == cx.node.id() => Some(cx.node.name_process()),
            Some(_) => cx.network.links.incarnation(id).map(|it| it.announcement.process),
            None => None,
        };
        let applicant = Applicant {
            application,
            terms: &application.terms,
            answered_at: self.answered_at(application, cx.scene()),
            has_rival: running.is_some_and(|it| it != application.process),
            rival_answers: id == cx.node.id()
                || cx.replica().is_some_and(|it| it.raft().has_answered_within(id, RIVALRY / 2)),
            may_be_forgotten: cx.promises.may_have_forgotten(application.disk),
        };
        match self.decide(|cluster| cluster.next_step(&applicant), cx.scene()) {
            Some(Step::Call(address)) => self.call_back(application, &address, cx),
            Some(step) => {
                // A bar must not outlive a removal that cannot be made.
                let is_leaver =
                    application.is_leaving && cx.network.roster().configuration.names(id, application.disk);
                let removal =
                    (is_leaver && matches!(step, Step::Bars(..))).then_some(MemberChange::Remove(id));
                let checked = removal.map_or(Ok(()), |it| self.check_step(&Change::one(it), cx));
                checked.and_then(|()| self.take_step(step, cx)).unwrap_or_else(Decision::Refused)
            }
            None => Decision::Refused(Refused::NoLeader),
        }
    }

    /// Passes the `application` of a second node with the leader's id on to the leader, which takes no connection from
    /// its own id. Returns this follower's answer if the applicant is such a node.
    pub(super) fn report_twin<S: StateMachine>(
        &mut self,
        application: &Application,
        cx: &mut Talks<'_, S>,
    ) -> Option<Decision> {
        let id = application.node;
        let route = cx.network.links.route_to(id).filter(|_| cx.node.leader == Some(id))?;
        let is_elsewhere = cx.network.links.address_of(id) != Some(&application.address);
        if !is_elsewhere || planted!("twin-of-the-leader-goes-unnoticed") {
            return None;
        }
        cx.out.send_letter(route.link, Content::Application(application.clone()));
        match self
            .decide(|it| it.bars.has(id, Some(application.disk)).then(|| it.reject_twin(id)), cx.scene())?
        {
            Some(rejection) if application.cluster.is_none() => Some(rejection),
            _ => Some(wait(format!("another node runs with the id {id}; stop one of the two"))),
        }
    }

    /// Handles such an application at the leader. Nobody awaits its answer.
    pub(in crate::node) fn take_twin<S: StateMachine>(
        &mut self,
        application: &Application,
        cx: &mut Talks<'_, S>,
    ) {
        if cx.node.identity.is_some_and(|it| it.node == application.node && it.disk != application.disk) {
            self.consider(application, cx);
        }
    }

    fn check_step<S: StateMachine>(&self, change: &Change, cx: &mut Talks<'_, S>) -> Result<(), Refused> {
        let raft = cx.replica().ok_or(Refused::NoLeader)?.raft();
        // A sleeping leader does not know which peers answer. The change itself wakes it, and is checked after their replies.
        if !raft.is_asleep() {
            raft.check_change(change).map_err(Refused::Change)?;
        }
        if cx.is_disk_full { Err(Refused::DiskFull) } else { Ok(()) }
    }

    /// Submits `step` to the replica. No other step begins until that has ended.
    fn take_step<S: StateMachine>(&mut self, step: Step, cx: &mut Talks<'_, S>) -> Result<Decision, Refused> {
        let (replica, cluster) = cx.replica().zip(cx.node.cluster_id()).ok_or(Refused::NoLeader)?;
        let amend = |name, value: &[u8]| {
            let mut amendment = Amendment::default();
            amendment.set(replica.catalog(), name, value);
            amendment.into_request()
        };
        let (request, note) = match step {
            Step::Answer(decision) => return Ok(decision),
            Step::Call(_) => return Err(Refused::Busy),
            Step::Bars(bars, note) => (amend(BARS, bars.encode(cluster).as_bytes()), note),
            Step::Seats(seats, note) => (amend(SEATS, &seats.encode(cluster)), note),
            Step::Change(step) => {
                let (note, change) = (self.describe(&step, cx.scene()), Change::one(step));
                self.check_step(&change, cx)?;
                (Request::Reconfigure(change), note)
            }
        };
        let tag = cx.out.submit(request, cx.node.now.mono.saturating_add(cx.node.config.request_timeout));
        self.leading.step = Some((tag, note));
        Ok(wait("the leader changes the membership"))
    }

    fn describe<S: StateMachine>(&self, step: &MemberChange, scene: Scene<'_, S>) -> String {
        match step {
            MemberChange::AddLearner { id, member } => {
                format!(
                    "node {id} at {:?} has joined as a learner with disk {}",
                    member.peer_address, member.disk
                )
            }
            MemberChange::Promote(id) => format!("node {id} has caught up, and is a voter"),
            MemberChange::Demote(id) => format!("node {id} is a learner, as its settings say"),
            MemberChange::Remove(id) if has_seat(*id, scene) => {
                format!("node {id} was removed with its lost disk")
            }
            MemberChange::Remove(id) => format!("node {id} has left"),
            MemberChange::Readdress { id, peer_address, .. } => {
                format!("node {id} has moved to {peer_address:?}")
            }
        }
    }

    /// Handles the outcome of a step, if `tag` identifies one. Returns whether it does. A step that has failed
    /// needs no handling, because the next step follows from the log alone.
    pub(in crate::node) fn end_step<S: StateMachine>(
        &mut self,
        tag: Tag,
        outcome: &Outcome,
        cx: &mut Talks<'_, S>,
    ) -> bool {
        let leading = &mut self.leading;
        let Some((_, text)) = leading.step.take_if(|(step, _)| *step == tag) else { return false };
        let has_succeeded = matches!(outcome, Outcome::Reply(_) | Outcome::Reconfigured(_));
        if has_succeeded {
            cx.out.note(text);
        }
        leading.due_at = Some(if has_succeeded { 0 } else { cx.node.now.mono.saturating_add(PAUSE) });
        true
    }

    /// Returns whether this node leads, and knows the current membership and catalog: no change to either is under way.
    pub(in crate::node) fn is_settled_leader<S: StateMachine>(&self, scene: Scene<'_, S>) -> bool {
        let Some(replica) = scene.replica() else { return false };
        let is_current = replica.applied().term == scene.node.term && self.is_catalog_settled(scene);
        scene.node.leads()
            && scene.node.is_running()
            && !scene.floor.is_below()
            && self.leading.step.is_none()
            && replica.raft().configurations(replica.status().commit).count() == 1
            && (is_current || planted!("repair-acts-on-an-outdated-record"))
    }

    /// Returns whether every change to the catalog that is in the log has been applied.
    fn is_catalog_settled<S: StateMachine>(&self, scene: Scene<'_, S>) -> bool {
        scene.replica().is_some_and(|it| {
            last_amendment(it.raft().entries(it.applied().index + 1, LogIndex::MAX)).is_none()
        })
    }

    /// Drops the callbacks that are over. Returns the connections of guests that have a seat, which the caller must close.
    ///
    /// This node may have accepted such an applicant before it became the leader. It dials no node to which it is connected.
    pub(in crate::node) fn sort_applicants<S: StateMachine>(&mut self, cx: &mut Talks<'_, S>) -> Vec<LinkId> {
        self.end_callbacks(cx);
        let seats = if cx.node.leads() { seats(cx.scene()) } else { Seats::default() };
        let strangers = seats.iter().map(|it| it.node).filter(|id| !cx.scene().is_known_member(*id));
        strangers.filter_map(|id| cx.network.links.link_of(id)).collect()
    }

    /// Takes the next step for the seats, or for an applicant that has answered.
    pub(in crate::node) fn tend_applicants<S: StateMachine>(&mut self, cx: &mut Talks<'_, S>) {
        let (now, seats) =
            (cx.node.now.mono, if cx.node.leads() { seats(cx.scene()) } else { Seats::default() });
        let is_change = |event: &replica::Event<S>| {
            matches!(event, replica::Event::Request { request: Request::Reconfigure(_), .. })
        };
        let leading = &mut self.leading;
        let has_operator =
            core::mem::take(&mut leading.is_operator_waiting) || cx.out.inbox.iter().any(is_change);
        leading.has_seats_since = seats.iter().next().map(|_| leading.has_seats_since.unwrap_or(now));
        if leading.has_seats_since.is_none() && leading.callbacks.is_empty() {
            return;
        }
        leading.due_at = Some(now.saturating_add(PAUSE));
        let Some(raft) =
            cx.replica().map(|it| it.raft()).filter(|_| !has_operator && self.is_settled_leader(cx.scene()))
        else {
            return;
        };
        let follows = |id| {
            let has_acknowledged = raft.matched().any(|it| it.0 == id && it.1 > 0);
            id == cx.node.id() || (cx.network.links.link_of(id).is_some() && has_acknowledged)
        };
        for step in self.decide(|cluster| cluster.finish_repairs(follows), cx.scene()).unwrap_or_default() {
            if self.take_step(step, cx).is_ok() {
                return;
            }
        }
        let callbacks = self.leading.callbacks.values().filter(|it| self.proof_of(it, cx.scene()).is_some());
        for application in Vec::from_iter(callbacks.map(|it| it.application.clone())) {
            self.consider(&application, cx);
        }
    }

    /// Records whether the settings of `peer` make it a permanent learner.
    pub(in crate::node) fn note_learner<S: StateMachine>(
        &mut self,
        peer: NodeId,
        is_learner: bool,
        scene: Scene<'_, S>,
    ) {
        let learners = &mut self.leading.learners;
        let has_room = learners.len() < 2 * MAX_MEMBERS;
        learners.retain(|it| {
            *it != peer && (has_room || scene.network.roster().configuration.members.contains_key(it))
        });
        learners.extend(is_learner.then_some(peer));
    }

    /// Returns whether an operator's `change` must wait at this leader, and changes the records that it concerns.
    ///
    /// # Errors
    ///
    /// The change needs a bar, but cannot be made, or it promotes a node that would at once give its vote back.
    #[cold]
    pub(in crate::node) fn holds_back<S: StateMachine>(
        &mut self,
        change: &Change,
        cx: &mut Talks<'_, S>,
    ) -> Result<bool, Refused> {
        planted!("repair-outlives-a-removal" => return Ok(false));
        let mut learners = self.leading.learners.iter();
        if let Some(&id) = learners.find(|id| change.steps.contains(&MemberChange::Promote(**id))) {
            return Err(Refused::Change(ChangeRefused::PermanentLearner(id)));
        }
        let (mut bars, seats) = self
            .decide(|it| (it.bars_before(change), it.seats_before(change)), cx.scene())
            .ok_or(Refused::NoLeader)?;
        let is_settled = self.is_settled_leader(cx.scene());
        // The directory of groups decides which hosts have members, and may choose the same host again.
        bars.take_if(|_| cx.node.options.is_hosted());
        if bars.is_some() {
            match self.check_step(&Change { force: false, ..change.clone() }, cx) {
                // The bar could not be committed either.
                Err(Refused::Change(ChangeRefused::CouldNotCommit { .. })) if change.force => bars = None,
                Err(Refused::Change(ChangeRefused::NotCaughtUp { .. } | ChangeRefused::Unreachable(_)))
                    if change.force => {}
                // A repair has taken the node out for a moment.
                Err(Refused::Change(ChangeRefused::NotMember(id))) if has_seat(id, cx.scene()) => {}
                checked => checked?,
            }
        }
        let is_busy = self.leading.step.is_some() || !self.is_catalog_settled(cx.scene());
        let is_held = bars.is_some() || seats.is_some() || is_busy;
        let may_amend = if bars.is_some() { is_settled } else { !is_busy };
        let leading = &mut self.leading;
        leading.is_operator_waiting |= is_held;
        if is_held {
            leading.due_at.get_or_insert(cx.node.now.mono.saturating_add(PAUSE));
        }
        if let Some(step) = bars.or(seats).filter(|_| may_amend && leading.amends_at <= cx.node.now.mono) {
            // The replica may refuse the record within this step, so pause before the next attempt.
            leading.amends_at = cx.node.now.mono.saturating_add(PAUSE);
            self.take_step(step, cx)?;
        }
        Ok(is_held)
    }

    /// Describes a repair that this node leads, for its health report.
    pub(in crate::node) fn led_repair<S: StateMachine>(&self, scene: Scene<'_, S>) -> Option<RepairReport> {
        let (since, raft, seats) = (self.leading.has_seats_since?, scene.replica()?.raft(), seats(scene));
        let seat = seats.iter().find(|it| it.lost.disk != DiskId(0))?;
        let (node, callback) = (seat.node, self.leading.callbacks.get(&seat.node));
        let stage = match raft.configuration().members.get(&node) {
            _ if scene.links.link_of(node).is_none() && callback.is_none() => {
                format!(
                    "it does not answer; start it, or end the repair with {}",
                    scene.node.options.advice.removing(node)
                )
            }
            Some(member) if member.disk != seat.lost.disk => match raft.snapshot_percent(node) {
                Some(percent) => format!("it receives the data ({percent} %)"),
                None => "it catches up with the log".into(),
            },
            _ => "the leader replaces its disk in the membership".into(),
        };
        Some(RepairReport { node, stage, age_us: scene.node.now.mono.saturating_sub(since) })
    }
}
