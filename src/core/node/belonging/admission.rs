//! The leader's side: pure functions from the committed membership and one application to at most one log entry.
//!
//! | the applicant | the leader |
//! | --- | --- |
//! | is no member | dials its address, and adds it as a learner |
//! | is a member at another address | dials the new address, and stores it |
//! | is a member with the wrong role | promotes it once it has caught up, or demotes it |
//! | has a member's id, but another disk | dials it, keeps its *seat*, and removes the lost disk |
//! | has a member's id, and runs beside that member | bars its disk, so that it never replaces the member |
//! | has a member's id at another address, and files that are not that member's | halts it |
//! | has a seat, and is no member | adds it; then promotes it if the seat has a vote, and frees the seat |
//! | wants to leave | *bars* its disk, and then removes it |
//!
//! Neither side remembers anything between two applications, so either can crash at any point. The commit of a seat
//! proves that a majority exists without the lost disk. A removal could not prove that, because it takes effect as soon
//! as it is appended.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::records::{Bars, Seat, Seats};
use crate::codec::letter::{Application, Decision, Terms, Wish};
use crate::node::options::Advice;
use crate::raft::{Change, Configuration, DiskId, Member, MemberChange, NodeId};
use crate::time::Micros;

/// The time for which an applicant must have waited, before an answer of its rival shows that both run.
pub(super) const RIVALRY: Micros = 8_000_000;

/// What a leader knows. Its log must hold no later change to the membership or to the records.
#[derive(Debug, Clone, Copy)]
pub(super) struct Cluster<'a> {
    pub(super) members: &'a Configuration,
    pub(super) bars: &'a Bars,
    pub(super) seats: &'a Seats,
    pub(super) advice: Advice,
}

/// An application, and what the leader's links say about it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Applicant<'a> {
    pub(super) application: &'a Application,
    pub(super) terms: &'a Terms,
    /// The address at which the leader has dialled, and this applicant has answered.
    pub(super) answered_at: Option<&'a str>,
    /// Whether another process is connected as the member with this id.
    pub(super) has_rival: bool,
    /// Whether that member has answered within half of [`RIVALRY`]. The link to a process that hangs can stay open.
    pub(super) rival_answers: bool,
    /// Whether the leader may have been rolled back to a time before this disk was added.
    pub(super) may_be_forgotten: bool,
}

/// What the leader does next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    Answer(Decision),
    /// Dial the applicant at this address.
    Call(String),
    Change(MemberChange),
    /// Store these records. The text is for the log.
    Bars(Bars, String),
    Seats(Seats, String),
}

fn wait(text: impl Into<String>) -> Step {
    Step::Answer(Decision::Wait(text.into()))
}

impl Cluster<'_> {
    /// Returns the next step for an applicant that means this cluster.
    pub(super) fn next_step(&self, applicant: &Applicant<'_>) -> Step {
        let &Application { node: id, disk, cluster, is_leaving, .. } = applicant.application;
        let has_left = self.bars.has(id, Some(disk)) && !planted!("node-that-has-left-is-admitted");
        match self.members.members.get(&id) {
            _ if self.members.is_joint() => wait("the leader waits for the end of a joint configuration"),
            Some(member) if member.disk == disk => self.serve_member(applicant, member),
            Some(_) if has_left && cluster.is_none() && !is_leaving => Step::Answer(self.reject_twin(id)),
            _ if has_left => Step::Answer(Decision::Removed),
            Some(lost) => self.replace(applicant, lost),
            None => self.add(applicant),
        }
    }

    fn serve_member(&self, applicant: &Applicant<'_>, member: &Member) -> Step {
        let &Application { node: id, disk, is_leaving, .. } = applicant.application;
        if let Some(step) = self.readdress(applicant, member).filter(|_| !is_leaving) {
            return step;
        }
        let (wish, is_voter) = (applicant.terms.wish, self.members.is_voter(id));
        let is_demoted = self.is_barred(id);
        if self.seats.of(id).is_some() {
            wait("the leader waits until this node has caught up")
        } else if is_leaving && self.bars.has(id, Some(disk)) {
            Step::Change(MemberChange::Remove(id))
        } else if is_leaving {
            self.bar(id, disk)
        } else if wish == Wish::Voter && !is_voter && !is_demoted {
            Step::Change(MemberChange::Promote(id))
        } else if wish == Wish::Learner && is_voter && self.members.voters.len() > 1 {
            Step::Change(MemberChange::Demote(id))
        } else {
            Step::Answer(Decision::Settled)
        }
    }

    /// Returns the next step of a member's move, or `None` if the member stays where it is (rule 6).
    fn readdress(&self, applicant: &Applicant<'_>, member: &Member) -> Option<Step> {
        let moved = placed(applicant, member.clone(), &applicant.application.address);
        if !applicant.terms.wish.is_firm() || moved.peer_address.is_empty() || moved == *member {
            None
        } else if applicant.has_rival && !planted!("copy-takes-the-address") {
            Some(wait("another process runs with a copy of this node's directory"))
        } else if applicant.has_answered_at(&moved.peer_address) {
            let (id, Member { peer_address, client_address, .. }) = (applicant.application.node, moved);
            Some(Step::Change(MemberChange::Readdress { id, peer_address, client_address }))
        } else {
            Some(Step::Call(moved.peer_address))
        }
    }

    /// Handles an applicant whose id belongs to the member `lost`, which has another disk (rule 7).
    fn replace(&self, applicant: &Applicant<'_>, lost: &Member) -> Step {
        let (&Application { node: id, disk, .. }, terms) = (applicant.application, applicant.terms);
        let address = applicant.place_of(lost);
        // An applicant that only waited would replace the member at that member's next restart.
        let is_twin = applicant.has_rival
            && applicant.rival_answers
            && address != lost.peer_address
            && terms.waited >= RIVALRY
            && !planted!("twin-waits-for-its-chance");
        let is_voter = self.members.is_voter(id);
        let (seat, needs_no_seat) = (self.seats.of(id), planted!("removal-precedes-the-record"));
        // A machine that was replaced, or whose directory was copied to a new machine, has files of its own. A member that
        // has moved with a damaged directory has the files of the lost disk. During a repair, that disk changes.
        let has_other_files = !terms.old_disks.is_empty() && !terms.old_disks.contains(&(lost.disk.0 as u64));
        let is_stale = has_other_files && address != lost.peer_address && seat.is_none();
        if !terms.repairs || terms.was_member {
            wait("the cluster knows this id with another disk, and awaits its self-repair")
        } else if is_stale && !planted!("stale-machine-repairs-itself") {
            Step::Answer(Decision::Rejected(format!(
                "node {id} belongs at {:?}, and this machine has only outdated files of it; leave this node off. To bring \
                 node {id} here, stop the other machine, move this node's data away, and start with an empty directory",
                lost.peer_address
            )))
        } else if is_twin {
            let note =
                format!("a second node with the id {id} runs at {address:?}, and will not be admitted");
            Step::Bars(self.bars.clone().with(id, Some(disk)), note)
        } else if applicant.has_rival {
            wait(format!("another node runs with the id {id}; stop one of the two"))
        } else if is_voter && self.members.voters.len() <= 2 && !needs_no_seat {
            wait(format!(
                "a repair needs two voters beside this node; if a lost node is being repaired, start it; otherwise stop \
                 all nodes and {}",
                self.advice.recover("run 'quorate recover'")
            ))
        } else if !applicant.has_answered_at(address) && !planted!("any-applicant-is-believed") {
            Step::Call(address.into())
        } else if seat.is_some_and(|it| it.lost.disk == lost.disk) || needs_no_seat {
            Step::Change(MemberChange::Remove(id))
        } else {
            let had_vote =
                is_voter || seat.is_some_and(|it| it.has_vote) || planted!("repair-promotes-a-learner");
            let seat =
                Seat { node: id, lost: lost.clone(), has_vote: had_vote && terms.wish != Wish::Learner };
            self.reserve(seat, format!("node {id} has lost the disk {}: repairing it", lost.disk))
        }
    }

    /// Halts an empty applicant that has the id of a member, and must not replace it.
    pub(super) fn reject_twin(&self, id: NodeId) -> Decision {
        Decision::Rejected(format!(
            "another node at {:?} has the id {id}, so this node has not joined; start it with an empty directory and an \
             id of its own. If the other node is gone for good, use {} at any member",
            self.members.members.get(&id).map_or("", |it| &it.peer_address),
            self.advice.removing(id)
        ))
    }

    /// Handles an applicant whose id is no member.
    fn add(&self, applicant: &Applicant<'_>) -> Step {
        let (application, terms) = (applicant.application, applicant.terms);
        let &Application { node: id, disk, is_leaving, ref address, .. } = application;
        let seat = self.seats.of(id);
        let is_gone = terms.was_member || seat.is_some_and(|it| it.lost.disk == disk);
        if is_gone && !planted!("removed-disk-is-admitted") {
            return match applicant.may_be_forgotten && !is_leaving {
                true => wait(format!("the leader does not know node {id}")),
                false => Step::Answer(Decision::Removed),
            };
        }
        if let Some(Seat { lost, .. }) = seat {
            return applicant.add_at(applicant.place_of(lost), Member { disk, ..lost.clone() });
        }
        let is_removed = self.is_barred(id);
        let blank = Member { disk, peer_address: String::new(), client_address: String::new() };
        if is_removed && application.cluster.is_some() {
            Step::Answer(Decision::Removed)
        } else if is_leaving && !is_removed && !self.bars.has(id, Some(disk)) {
            // An earlier application to join may still be on its way.
            self.bar(id, disk)
        } else if is_leaving {
            Step::Answer(Decision::Removed)
        } else if is_removed || (application.has_lost_data && self.bars.mention(id)) {
            wait(format!(
                "node {id} was removed from the cluster; to bring it back, {}, or give it a new id and an empty directory",
                self.advice.admitting(id, address)
            ))
        } else if address.is_empty() || !terms.wish.is_firm() {
            wait(format!("node {id} is not a member; to add it: {}", self.advice.adding(id)))
        } else {
            applicant.add_at(address, blank)
        }
    }

    /// Returns whether an operator has removed or demoted the node `id`.
    fn is_barred(&self, id: NodeId) -> bool {
        self.bars.has(id, None) && !planted!("removed-id-is-admitted")
    }

    fn bar(&self, id: NodeId, disk: DiskId) -> Step {
        Step::Bars(self.bars.clone().without(id).with(id, Some(disk)), format!("node {id} asks to leave"))
    }

    fn reserve(&self, seat: Seat, note: String) -> Step {
        let is_second = self.seats.iter().any(|it| it.node != seat.node);
        if self.seats.is_full() || (is_second && planted!("one-repair-at-a-time")) {
            return wait("too many nodes have died in their repairs; remove them");
        }
        Step::Seats(self.seats.clone().with(seat), note)
    }

    /// Returns the next step for each seat whose node is a member again, and `follows` this leader.
    pub(super) fn finish_repairs(&self, follows: impl Fn(NodeId) -> bool) -> Vec<Step> {
        let is_back = |it: &&Seat| self.members.members.contains_key(&it.node) && follows(it.node);
        let finish = |&Seat { node, has_vote, .. }: &Seat| {
            if has_vote && !self.members.is_voter(node) {
                return Step::Change(MemberChange::Promote(node));
            }
            // The new disk has the old disk's role, or the old disk has come back before its removal.
            self.free_seat(node)
        };
        self.seats.iter().filter(is_back).filter(|_| !self.members.is_joint()).map(finish).collect()
    }

    fn free_seat(&self, node: NodeId) -> Step {
        Step::Seats(self.seats.clone().without(node), format!("the repair of node {node} has ended"))
    }

    /// Returns the record that must precede an operator's `change`, unless the cluster has it. A removal or a demotion
    /// bars the id, because its machine may come back at any time and must not undo the change. A promotion lifts that bar.
    pub(super) fn bars_before(&self, change: &Change) -> Option<Step> {
        let (mut bars, mut notes) = (self.bars.clone(), Vec::new());
        for step in &change.steps {
            match *step {
                MemberChange::Remove(id) | MemberChange::Demote(id) if !self.bars.has(id, None) => {
                    bars = bars.with(id, None);
                    notes.push(format!("node {id} will not join or get a vote without an operator"));
                }
                MemberChange::Promote(id) if self.bars.has(id, None) && !takes_vote(change, id) => {
                    bars = bars.without(id);
                    notes.push(format!("node {id} may have a vote again"));
                }
                _ => {}
            }
        }
        (!notes.is_empty()).then(|| Step::Bars(bars, notes.join("; ")))
    }

    /// Returns the record that ends the repair of a node which an operator's `change` concerns. The repair would
    /// otherwise add a removed node again. A promotion ends no repair, because it may be refused as too early.
    pub(super) fn seats_before(&self, change: &Change) -> Option<Step> {
        let concerned = change.steps.iter().filter_map(|step| match step {
            MemberChange::AddLearner { id, .. } | MemberChange::Readdress { id, .. } => Some(*id),
            MemberChange::Demote(id) | MemberChange::Remove(id) => Some(*id),
            MemberChange::Promote(_) => None,
        });
        concerned.filter(|id| self.seats.of(*id).is_some()).map(|id| self.free_seat(id)).next()
    }
}

impl Applicant<'_> {
    fn has_answered_at(&self, address: &str) -> bool {
        self.answered_at == Some(address)
    }

    /// Returns the address at which this applicant takes the place of `lost`.
    fn place_of<'a>(&'a self, lost: &'a Member) -> &'a str {
        let own = &self.application.address;
        if self.terms.wish.is_firm() && !own.is_empty() { own } else { &lost.peer_address }
    }

    /// Adds the applicant as `member` at `address`, once it has answered there. Otherwise the cluster could get a
    /// member that it cannot reach.
    fn add_at(&self, address: &str, member: Member) -> Step {
        if !self.has_answered_at(address) && !planted!("joiner-is-added-at-any-address") {
            return Step::Call(address.into());
        }
        Step::Change(MemberChange::AddLearner {
            id: self.application.node,
            member: placed(self, member, address),
        })
    }
}

fn takes_vote(change: &Change, id: NodeId) -> bool {
    [MemberChange::Remove(id), MemberChange::Demote(id)].iter().any(|it| change.steps.contains(it))
}

/// Returns `member` at `address`, and with the applicant's address for clients if it has one.
fn placed(applicant: &Applicant<'_>, mut member: Member, address: &str) -> Member {
    member.peer_address = address.into();
    if !applicant.terms.client_address.is_empty() {
        member.client_address.clone_from(&applicant.terms.client_address);
    }
    member
}

#[cfg(test)]
mod tests;
