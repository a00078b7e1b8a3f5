//! The leader's side of a repair: finds out who asks to be replaced, and proposes the steps.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::plan::{RECORD, Record, Step, next_step};
use crate::codec::peer::{Facts, Severity};
use crate::codec::vitals::RepairReport;
use crate::node::network::handshake::Rejection;
use crate::node::{Action, Actions, LinkId, Node, Note};
use crate::raft::{Change, LogIndex, MemberChange, NodeId};
use crate::replica::{self, Amendment, Outcome, Request, StateMachine, Tag, last_amendment};
use crate::time::Micros;

/// The time between two looks at a repair that is waiting, in microseconds.
const PAUSE: Micros = 20_000;

/// What a leader keeps about repairs, beyond the record in the catalog.
#[derive(Debug, Default)]
pub(in crate::node) struct Repairs {
    /// The time at which to look for the next step. `None` while there is neither a record nor an applicant.
    pub(in crate::node) due_at: Option<Micros>,
    /// The request for the step that is in progress, and the line to log when the step has succeeded.
    step: Option<(Tag, String)>,
    /// The node in the record with its peer address, and the time since which this leader has known the record.
    /// The leader dials that node even while it is not a member.
    patient: Option<(NodeId, String, Micros)>,
    /// Whether an operator's membership change is waiting. No new step begins then.
    is_operator_waiting: bool,
    /// The earliest time at which to try again to delete the record for an operator.
    cancels_at: Micros,
}

impl Repairs {
    /// Returns the node that is being repaired, and the address at which to dial it.
    pub(in crate::node) fn patient(&self) -> Option<(NodeId, &str)> {
        self.patient.as_ref().map(|(node, address, _)| (*node, address.as_str()))
    }
}

impl<S: StateMachine> Node<S> {
    /// Returns the repair in progress, according to the entries that this node has applied.
    fn repair_record(&self) -> Option<Record> {
        Record::decode(self.replica()?.catalog().get(RECORD), self.identity?.cluster?)
    }

    /// Handles the handshake of a node that asks to be replaced. `is_acceptable` says whether the handshake has
    /// passed the usual checks. Returns `false` if the caller should go on as with any other handshake.
    ///
    /// Anything can connect and claim a member's id. The leader therefore believes only an answer from the
    /// member's own address, on a connection that it has dialled, and only while that connection is open.
    pub(in crate::node) fn consider_applicant(
        &mut self,
        link: LinkId,
        facts: &Facts,
        is_acceptable: bool,
        out: &mut Actions<S>,
    ) -> bool {
        let (Some(replica), node) = (self.replica(), facts.node) else { return false };
        let configuration = replica.raft().configuration();
        let is_ours = facts.cluster.is_none() || facts.cluster == self.identity.and_then(|it| it.cluster);
        let is_expected = match configuration.members.get(&node) {
            Some(member) => member.disk != facts.disk && node != self.config.raft.id,
            None => self.repair_record().is_some_and(|record| record.node == node),
        };
        // A follower may be the one that is behind, and a member that is connected has not lost its disk.
        let is_rival = self.links.link_of(node).is_some() && self.is_known_member(node);
        if !is_ours || !is_expected || !self.version().has_repair() || (is_acceptable && !self.leads()) {
            return false;
        }
        if self.leads() && self.links.hold_applicant(link, facts) {
            self.repairs.due_at = Some(0);
            return true;
        }
        if is_rival {
            return false;
        }
        if self.leads() {
            self.links.dial_now(node, self.now.mono);
        }
        let text = format!("node {node} has lost its data, and asks the leader to replace it");
        self.reject(link, Rejection { text, severity: Severity::Retry }, out);
        true
    }

    /// Makes a leader look for a repair that is in progress. Called when the role changes, and once a second.
    pub(in crate::node) fn look_for_repair(&mut self) {
        if self.repairs.patient.is_some() || (self.leads() && self.repair_record().is_some()) {
            self.repairs.due_at = Some(0);
        }
    }

    /// Proposes the next step of a repair, if a step is due.
    #[cold]
    pub(in crate::node) fn tend_repair(&mut self, out: &mut Actions<S>) {
        let record = self.repair_record().filter(|_| self.leads());
        self.follow_patient(record.as_ref(), out);
        let applicants = self.current_applicants(out);
        let is_active = record.is_some() || !applicants.is_empty();
        self.repairs.due_at = is_active.then(|| self.now.mono.saturating_add(PAUSE));
        let is_change = |event: &replica::Event<S>| {
            matches!(event, replica::Event::Request { request: Request::Reconfigure(_), .. })
        };
        let has_operator =
            core::mem::take(&mut self.repairs.is_operator_waiting) || self.inbox.iter().any(is_change);
        let Some(replica) = self.replica().filter(|_| is_active && !has_operator && self.is_running()) else {
            return;
        };
        let (raft, own) = (replica.raft(), self.config.raft.id);
        let is_settled = self.is_catalog_settled() && raft.configurations(raft.status().commit).count() == 1;
        if self.repairs.step.is_some() || !(is_settled || planted!("repair-acts-on-an-outdated-record")) {
            return;
        }
        let follows = |node| {
            node == own
                || (self.links.link_of(node).is_some() && raft.matched().any(|it| it.0 == node && it.1 > 0))
        };
        if let Some(step) = next_step(record.as_ref(), raft.configuration(), &applicants, follows) {
            self.propose_step(step, record.as_ref().map(|it| it.node));
        }
    }

    /// Keeps dialling the node in `record`, whether or not it is a member at the moment.
    fn follow_patient(&mut self, record: Option<&Record>, out: &mut Actions<S>) {
        let wanted = record.map(|it| (it.node, it.lost.peer_address.as_str()));
        if self.repairs.patient() != wanted {
            self.repairs.patient = wanted.map(|(node, address)| (node, address.into(), self.now.mono));
            self.update_peers(out);
        }
        // This node may have accepted the applicant as a guest before it became the leader. It dials no node to
        // which it is connected.
        let guest = wanted.map(|(node, _)| node).filter(|node| !self.is_known_member(*node));
        if let Some(link) = guest.and_then(|node| self.links.link_of(node)) {
            self.close_link(link, out);
        }
    }

    /// Returns the nodes that ask this leader to replace them. Closes the connection of an applicant that has
    /// been added, so that it connects again as a member.
    fn current_applicants(&mut self, out: &mut Actions<S>) -> Vec<(NodeId, crate::raft::DiskId)> {
        let mut applicants = Vec::new();
        for (link, node, disk) in self.links.applicants() {
            if self.leads() && self.replica().is_some_and(|it| !it.raft().configuration().names(node, disk)) {
                applicants.push((node, disk));
            } else {
                self.close_link(link, out);
                self.links.dial_now(node, self.now.mono);
            }
        }
        applicants
    }

    /// Returns whether every change to the catalog that is in the log has been applied.
    fn is_catalog_settled(&self) -> bool {
        self.replica().is_some_and(|it| {
            last_amendment(it.raft().entries(it.applied().index + 1, LogIndex::MAX)).is_none()
        })
    }

    /// Submits `step` to the replica. `patient` is the node in the current record.
    fn propose_step(&mut self, step: Step, patient: Option<NodeId>) {
        let (Some(replica), Some(cluster)) = (self.replica(), self.identity.and_then(|it| it.cluster)) else {
            return;
        };
        let amend = |value: &[u8]| {
            let mut amendment = Amendment::default();
            amendment.set(replica.catalog(), RECORD, value);
            amendment.into_request()
        };
        let node = patient.unwrap_or(NodeId(0));
        let (request, text) = match step {
            Step::Record(record) => (
                amend(&record.encode(cluster)),
                format!("node {} has lost the disk {}: repairing it", record.node, record.lost.disk),
            ),
            Step::Change(change) => {
                let done = match &change {
                    MemberChange::AddLearner { member, .. } => {
                        format!("added as a learner with disk {}", member.disk)
                    }
                    MemberChange::Remove(_) => "removed with its lost disk".into(),
                    _ => "promoted to a voter".into(),
                };
                (Request::Reconfigure(Change::one(change)), format!("repair: node {node} was {done}"))
            }
            Step::Finish => (amend(&[]), format!("the repair of node {node} has ended")),
        };
        self.propose(request, text);
    }

    /// Returns the node that is being repaired, according to the entries that this node has applied.
    pub(in crate::node) fn repaired_node(&self) -> Option<NodeId> {
        self.repair_record().map(|it| it.node)
    }

    /// Returns whether this node leads, and knows the current membership and catalog: no change to either is under way.
    pub(in crate::node) fn is_settled_leader(&self) -> bool {
        let is_current = |it: &replica::Replica<S>| {
            it.applied().term == self.term && it.raft().configurations(it.status().commit).count() == 1
        };
        self.leads()
            && self.is_running()
            && self.repairs.step.is_none()
            && self.replica().is_some_and(is_current)
            && self.is_catalog_settled()
    }

    /// Submits a step of a repair or of an admission, and logs `text` if it succeeds. No other step begins meanwhile.
    pub(in crate::node) fn propose(&mut self, request: Request, text: String) {
        let (tag, deadline) =
            (self.requests.tag(), self.now.mono.saturating_add(self.config.request_timeout));
        self.inbox.push(replica::Event::Request { tag, client: 0, deadline, request });
        self.repairs.step = Some((tag, text));
    }

    /// Handles the outcome of a step, if `tag` identifies one. Returns whether it does. A step that has failed
    /// needs no handling, because the next step follows from the log alone.
    pub(in crate::node) fn end_repair_step(
        &mut self,
        tag: Tag,
        outcome: &Outcome,
        out: &mut Actions<S>,
    ) -> bool {
        let Some((_, text)) = self.repairs.step.take_if(|(step, _)| *step == tag) else { return false };
        let has_succeeded = matches!(outcome, Outcome::Reply(_) | Outcome::Reconfigured(_));
        if has_succeeded {
            out.push(Action::Note(Note(text)));
        }
        self.repairs.due_at = Some(if has_succeeded { 0 } else { self.now.mono.saturating_add(PAUSE) });
        true
    }

    /// Returns whether an operator's `change` must wait at this leader. If the change concerns the node that is
    /// being repaired, this ends the repair first, which would otherwise add a removed node again.
    ///
    /// A promotion ends no repair. It is the repair's own last step, and may be refused as too early.
    #[cold]
    pub(in crate::node) fn holds_back(&mut self, change: &Change) -> bool {
        if planted!("repair-outlives-a-removal") {
            return false;
        }
        let concerns = |node: NodeId| {
            change.steps.iter().any(|step| match step {
                MemberChange::AddLearner { id, .. } | MemberChange::Readdress { id, .. } => *id == node,
                MemberChange::Demote(id) | MemberChange::Remove(id) => *id == node,
                MemberChange::Promote(_) => false,
            })
        };
        let is_unsettled = self.repairs.step.is_some() || !self.is_catalog_settled();
        let patient = self.repair_record().map(|record| record.node).filter(|node| concerns(*node));
        if !is_unsettled && patient.is_some() && self.repairs.cancels_at <= self.now.mono {
            // The replica may refuse the deletion within this step, so pause before the next attempt.
            self.repairs.cancels_at = self.now.mono.saturating_add(PAUSE);
            self.propose_step(Step::Finish, patient);
        }
        self.repairs.is_operator_waiting |= is_unsettled || patient.is_some();
        is_unsettled || patient.is_some()
    }

    /// Describes the repair that this node leads, for its health report.
    pub(in crate::node) fn led_repair(&self) -> Option<RepairReport> {
        let (record, raft) = (self.repair_record()?, self.replica()?.raft());
        let (node, _, since) = self.repairs.patient.as_ref()?;
        let stage = match raft.configuration().members.get(node) {
            _ if self.links.link_of(*node).is_none()
                && self.links.applicants().iter().all(|it| it.1 != *node) =>
            {
                format!(
                    "it does not answer; start it, or end the repair with {}",
                    self.options.advice.removing()
                )
            }
            Some(member) if member.disk != record.lost.disk => match raft.snapshot_percent(*node) {
                Some(percent) => format!("it receives the data ({percent} %)"),
                None => "it catches up with the log".into(),
            },
            _ => "the leader replaces its disk in the membership".into(),
        };
        Some(RepairReport { node: *node, stage, age_us: self.now.mono.saturating_sub(*since) })
    }
}
