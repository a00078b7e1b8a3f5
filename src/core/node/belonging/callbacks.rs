//! Finds out where an applicant runs, and takes the applications that arrive in handshakes.
//!
//! Anything can connect and claim an id or an address. So the leader dials an applicant back, and believes only an
//! answer on that connection, while it is open.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::leading::wait;
use super::records::Seats;
use super::{PAUSE, Rejection};
use crate::codec::letter::{Application, Content, Decision};
use crate::codec::peer::Severity;
use crate::node::network::links::Stage;
use crate::node::{Actions, LinkId, Node};
use crate::raft::NodeId;
use crate::replica::StateMachine;
use crate::time::Micros;

/// The number of applicants that the leader dials at once.
const MAX_CALLBACKS: usize = 16;

/// The time for which the leader dials an applicant after its last application.
const CALLBACK_LASTS: Micros = 5_000_000;

/// An applicant that the leader dials, or has reached.
#[derive(Debug)]
pub(super) struct Callback {
    pub(super) application: Application,
    /// Whether the applicant was a member with its disk, and only moves.
    is_move: bool,
    address: String,
    attempts: usize,
    until: Micros,
    /// The connection on which the applicant has answered.
    proof: Option<LinkId>,
}

/// What becomes of a handshake with an application.
#[derive(Debug)]
pub(in crate::node) enum Intake {
    /// The leader keeps the connection as proof of the applicant's address.
    Held,
    /// The handshake goes on with this verdict. A refusal encloses the decision.
    Passed(Result<(), Rejection>, Option<Decision>),
}

impl<S: StateMachine> Node<S> {
    /// Returns the address at which the sender of `application` is known to answer.
    pub(super) fn answered_at<'a>(&'a self, application: &'a Application) -> Option<&'a str> {
        let id = application.node;
        if id == self.config.raft.id {
            return match self.links.open().next() {
                Some(_) => self.belonging.applying.called_at.as_deref(),
                // No follower can check the address.
                None => Some(&application.address),
            };
        }
        let callback = self.belonging.leading.callbacks.get(&id);
        let held =
            callback.filter(|it| it.application.disk == application.disk).and_then(|it| self.proof_of(it));
        let is_applicant = self
            .links
            .incarnation(id)
            .is_some_and(|it| (it.disk, it.announcement.process) == (application.disk, application.process));
        self.links.dialled_address(held.or(self.links.link_of(id).filter(|_| is_applicant))?)
    }

    pub(super) fn proof_of(&self, callback: &Callback) -> Option<LinkId> {
        callback.proof.filter(|link| matches!(self.links.stage(*link), Some(Stage::Applicant { .. })))
    }

    /// Remembers `application`, and returns its callback unless too many nodes apply.
    fn note_callback(&mut self, application: &Application) -> Option<&mut Callback> {
        let is_move = self.roster.configuration.names(application.node, application.disk);
        let (until, callbacks) =
            (self.now.mono.saturating_add(CALLBACK_LASTS), &mut self.belonging.leading.callbacks);
        if callbacks.len() >= MAX_CALLBACKS && !callbacks.contains_key(&application.node) {
            return None;
        }
        let (attempts, proof, address) = match callbacks.remove(&application.node) {
            Some(last) => (last.attempts, last.proof, last.address),
            None => Default::default(),
        };
        let callback =
            Callback { application: application.clone(), is_move, address, attempts, until, proof };
        self.belonging.leading.due_at.get_or_insert(self.now.mono.saturating_add(PAUSE));
        Some(callbacks.entry(application.node).or_insert(callback))
    }

    /// Dials the sender of `application` at `address`, or asks a follower to dial this leader.
    pub(super) fn call_back(
        &mut self,
        application: &Application,
        address: &str,
        out: &mut Actions<S>,
    ) -> Decision {
        let (id, last) = (application.node, self.belonging.leading.callbacks.get(&application.node));
        let held = last.and_then(|it| self.proof_of(it));
        if held.is_some() && last.is_some_and(|it| it.application.disk != application.disk) {
            return wait(format!("another node with the id {id} applies too; stop one of the two"));
        }
        if let Some(link) = held {
            self.close_link(link, out);
        }
        let is_dialling = self.links.is_dialling(id);
        let Some(callback) = self.note_callback(application) else {
            return wait("too many nodes apply at once");
        };
        if !is_dialling || callback.attempts == 0 {
            let attempt = callback.attempts;
            callback.address = address.into();
            callback.attempts += 1;
            self.update_contacts(out);
            let followers = Vec::from_iter(self.links.open().map(|it| it.1));
            if id != self.config.raft.id {
                self.links.dial_at(id, address, self.now.mono);
            } else if let Some(at) = attempt.checked_rem(followers.len()) {
                self.send_letter(followers[at], Content::CallMe(address.into()), out);
            }
        }
        wait(format!("the leader has not reached this node at {address:?}; check that address"))
    }

    /// Returns whether a node with the id `id` and a new disk would repair a member.
    fn is_expected(&self, id: NodeId) -> bool {
        let is_member = self.roster.configuration.members.contains_key(&id);
        id != self.config.raft.id && (is_member || self.has_seat(id))
    }

    /// Handles the `application` in the handshake on `link`. `verdict` is the result of the usual checks.
    pub(in crate::node) fn take_application(
        &mut self,
        link: LinkId,
        application: &Application,
        verdict: Result<(), Rejection>,
        out: &mut Actions<S>,
    ) -> Intake {
        let (id, members) = (application.node, &self.roster.configuration);
        if !self.is_meant_by(application) || members.names(id, application.disk) {
            return Intake::Passed(verdict, None);
        }
        let repairs = application.terms.repairs && self.is_expected(id);
        let is_awaited = self.has_seat(id) || self.belonging.leading.callbacks.contains_key(&id);
        let is_wanted = repairs || (is_awaited && !members.members.contains_key(&id));
        let leads = self.leads() && application.term <= self.term;
        // A follower may be the one that is behind.
        if verdict.is_ok() && !(leads && is_wanted) {
            return Intake::Passed(verdict, None);
        }
        let address = self.links.dialled_address(link).filter(|_| leads && is_wanted).map(String::from);
        if let Some(address) = address
            && let Some(callback) = self.note_callback(application)
        {
            callback.proof = Some(link);
            callback.address = address;
            self.links.hold_applicant(link);
            let answer = self.answer_application(application, out);
            if self.links.stage(link).is_some() {
                self.send_letter(link, answer, out);
            }
            return Intake::Held;
        }
        let decision =
            if leads { Some(self.consider(application, out)) } else { self.report_twin(application, out) };
        // A member that is connected has not lost its disk, so its rival gets the usual refusal.
        let has_rival = self.links.link_of(id).is_some() && self.is_known_member(id);
        let text = match verdict {
            _ if repairs && !has_rival => {
                format!("node {id} has lost its data, and asks the leader to replace it")
            }
            Ok(()) => format!("node {id} asks to join, and the leader will call it"),
            Err(_) => return Intake::Passed(verdict, decision),
        };
        Intake::Passed(Err(Rejection { text, severity: Severity::Retry }), decision)
    }

    /// Returns the applicants and the nodes with a seat, which this leader dials even while they are no members.
    pub(super) fn expected_nodes(&self) -> Vec<(NodeId, String)> {
        let seats = if self.leads() { self.seats() } else { Seats::default() };
        let seated = seats.iter().map(|it| (it.node, it.lost.peer_address.clone()));
        let callbacks = self.belonging.leading.callbacks.iter().filter(|it| !it.1.is_move);
        seated.chain(callbacks.map(|(id, it)| (*id, it.address.clone()))).collect()
    }

    /// Drops the callbacks that are over. An applicant that has been added is dialled again, as a member.
    pub(super) fn end_callbacks(&mut self, out: &mut Actions<S>) {
        let now = self.now.mono;
        for (id, callback) in core::mem::take(&mut self.belonging.leading.callbacks) {
            let is_added =
                !callback.is_move && self.roster.configuration.names(id, callback.application.disk);
            if self.leads() && now < callback.until && !is_added {
                self.belonging.leading.callbacks.insert(id, callback);
                continue;
            }
            if let Some(link) = self.proof_of(&callback) {
                self.close_link(link, out);
            }
            if is_added && self.links.link_of(id).is_none() {
                self.links.dial_at(id, &callback.address, now);
            }
        }
    }
}
