//! Finds out where an applicant runs, and takes the applications that arrive in handshakes.
//!
//! Anything can connect and claim an id or an address. So the leader dials an applicant back, and believes only an
//! answer on that connection, while it is open.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::leading::{seats, wait};
use super::records::Seats;
use super::{Belonging, PAUSE, Rejection, Talks, has_seat};
use crate::codec::letter::{Application, Content, Decision};
use crate::codec::peer::Severity;
use crate::node::LinkId;
use crate::node::context::Scene;
use crate::node::network::links::Stage;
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

impl Belonging {
    /// Returns the address at which the sender of `application` is known to answer.
    pub(super) fn answered_at<'a, S: StateMachine>(
        &'a self,
        application: &'a Application,
        scene: Scene<'a, S>,
    ) -> Option<&'a str> {
        let id = application.node;
        if id == scene.node.id() {
            return match scene.links.open().next() {
                Some(_) => self.applying.called_at.as_deref(),
                // No follower can check the address.
                None => Some(&application.address),
            };
        }
        let callback = self.leading.callbacks.get(&id);
        let held = callback
            .filter(|it| it.application.disk == application.disk)
            .and_then(|it| self.proof_of(it, scene));
        let is_applicant = scene
            .links
            .incarnation(id)
            .is_some_and(|it| (it.disk, it.announcement.process) == (application.disk, application.process));
        scene.links.dialled_address(held.or(scene.links.link_of(id).filter(|_| is_applicant))?)
    }

    pub(super) fn proof_of<S: StateMachine>(
        &self,
        callback: &Callback,
        scene: Scene<'_, S>,
    ) -> Option<LinkId> {
        callback.proof.filter(|link| matches!(scene.links.stage(*link), Some(Stage::Applicant { .. })))
    }

    /// Remembers `application`, and returns its callback unless too many nodes apply.
    fn note_callback<S: StateMachine>(
        &mut self,
        application: &Application,
        scene: Scene<'_, S>,
    ) -> Option<&mut Callback> {
        let is_move = scene.network.roster().configuration.names(application.node, application.disk);
        let (until, callbacks) =
            (scene.node.now.mono.saturating_add(CALLBACK_LASTS), &mut self.leading.callbacks);
        if callbacks.len() >= MAX_CALLBACKS && !callbacks.contains_key(&application.node) {
            return None;
        }
        let (attempts, proof, address) = match callbacks.remove(&application.node) {
            Some(last) => (last.attempts, last.proof, last.address),
            None => Default::default(),
        };
        let callback =
            Callback { application: application.clone(), is_move, address, attempts, until, proof };
        self.leading.due_at.get_or_insert(scene.node.now.mono.saturating_add(PAUSE));
        Some(callbacks.entry(application.node).or_insert(callback))
    }

    /// Dials the sender of `application` at `address`, or asks a follower to dial this leader.
    pub(super) fn call_back<S: StateMachine>(
        &mut self,
        application: &Application,
        address: &str,
        cx: &mut Talks<'_, S>,
    ) -> Decision {
        let (id, last) = (application.node, self.leading.callbacks.get(&application.node));
        let held = last.and_then(|it| self.proof_of(it, cx.scene()));
        if held.is_some() && last.is_some_and(|it| it.application.disk != application.disk) {
            return wait(format!("another node with the id {id} applies too; stop one of the two"));
        }
        if let Some(link) = held {
            cx.network.close_applicant(link, cx.node.now.mono, cx.out);
        }
        let is_dialling = cx.network.links.is_dialling(id);
        let Some(callback) = self.note_callback(application, cx.scene()) else {
            return wait("too many nodes apply at once");
        };
        if !is_dialling || callback.attempts == 0 {
            let attempt = callback.attempts;
            callback.address = address.into();
            callback.attempts += 1;
            self.update_contacts(cx);
            let followers = Vec::from_iter(cx.network.links.open().map(|it| it.1));
            if id != cx.node.id() {
                cx.network.links.dial_at(id, address, cx.node.now.mono);
            } else if let Some(at) = attempt.checked_rem(followers.len()) {
                cx.out.send_letter(followers[at], Content::CallMe(address.into()));
            }
        }
        wait(format!("the leader has not reached this node at {address:?}; check that address"))
    }

    /// Returns whether a node with the id `id` and a new disk would repair a member.
    fn is_expected<S: StateMachine>(&self, id: NodeId, scene: Scene<'_, S>) -> bool {
        let is_member = scene.network.roster().configuration.members.contains_key(&id);
        id != scene.node.id() && (is_member || has_seat(id, scene))
    }

    /// Handles the `application` in the handshake on `link`. `verdict` is the result of the usual checks.
    pub(in crate::node) fn take_application<S: StateMachine>(
        &mut self,
        link: LinkId,
        application: &Application,
        verdict: Result<(), Rejection>,
        cx: &mut Talks<'_, S>,
    ) -> Intake {
        let (id, members) = (application.node, &cx.network.roster().configuration);
        if !self.is_meant_by(application, cx.node) || members.names(id, application.disk) {
            return Intake::Passed(verdict, None);
        }
        let repairs = application.terms.repairs && self.is_expected(id, cx.scene());
        let is_awaited = has_seat(id, cx.scene()) || self.leading.callbacks.contains_key(&id);
        let is_wanted = repairs || (is_awaited && !members.members.contains_key(&id));
        let leads = cx.node.leads() && application.term <= cx.node.term;
        // A follower may be the one that is behind.
        if verdict.is_ok() && !(leads && is_wanted) {
            return Intake::Passed(verdict, None);
        }
        let address = cx.network.links.dialled_address(link).filter(|_| leads && is_wanted).map(String::from);
        if let Some(address) = address
            && let Some(callback) = self.note_callback(application, cx.scene())
        {
            callback.proof = Some(link);
            callback.address = address;
            cx.network.links.hold_applicant(link);
            let answer = self.answer_application(application, cx);
            if cx.network.links.stage(link).is_some() {
                cx.out.send_letter(link, answer);
            }
            return Intake::Held;
        }
        let decision =
            if leads { Some(self.consider(application, cx)) } else { self.report_twin(application, cx) };
        // A member that is connected has not lost its disk, so its rival gets the usual refusal.
        let has_rival = cx.network.links.link_of(id).is_some() && cx.scene().is_known_member(id);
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
    pub(super) fn expected_nodes<S: StateMachine>(&self, scene: Scene<'_, S>) -> Vec<(NodeId, String)> {
        let seats = if scene.node.leads() { seats(scene) } else { Seats::default() };
        let seated = seats.iter().map(|it| (it.node, it.lost.peer_address.clone()));
        let callbacks = self.leading.callbacks.iter().filter(|it| !it.1.is_move);
        seated.chain(callbacks.map(|(id, it)| (*id, it.address.clone()))).collect()
    }

    /// Drops the callbacks that are over. An applicant that has been added is dialled again, as a member.
    pub(super) fn end_callbacks<S: StateMachine>(&mut self, cx: &mut Talks<'_, S>) {
        let now = cx.node.now.mono;
        for (id, callback) in core::mem::take(&mut self.leading.callbacks) {
            let is_added =
                !callback.is_move && cx.network.roster().configuration.names(id, callback.application.disk);
            if cx.node.leads() && now < callback.until && !is_added {
                self.leading.callbacks.insert(id, callback);
                continue;
            }
            if let Some(link) = self.proof_of(&callback, cx.scene()) {
                cx.network.close_applicant(link, cx.node.now.mono, cx.out);
            }
            if is_added && cx.network.links.link_of(id).is_none() {
                cx.network.links.dial_at(id, &callback.address, now);
            }
        }
    }
}
