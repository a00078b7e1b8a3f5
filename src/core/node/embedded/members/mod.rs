//! Lets nodes join and leave through any member, and lets any member change the cluster.
//!
//! A node that wants to join or to leave sends an *application* to a member, which names the leader. It then repeats
//! the application until the leader says that nothing is left to do. For each application, the leader takes at most one
//! step, which follows from the committed log alone:
//!
//! | the applicant wants to | and is | the leader |
//! | --- | --- | --- |
//! | join | no member | checks that it answers at its address, and adds it as a learner |
//! | join | a member at another address | checks the new address, and stores it |
//! | join | a learner | promotes it, if it has caught up |
//! | leave | not barred | *bars* its disk |
//! | leave | a barred member | removes it |
//!
//! Neither side remembers anything between two applications, so either can crash at any point. The bar keeps a node
//! that has gone from joining again at its next start. The node cannot decide that itself: its log may lack its
//! removal, or may have an addition that a later leader has cut off.
//!
//! | file | job |
//! | --- | --- |
//! | `mod.rs` | passes letters and timeouts to the other files |
//! | `applying.rs` | the side of the node that joins or leaves |
//! | `admission.rs` | the leader's side |
//! | `bars.rs` | the replicated list of the nodes that must not join |
//! | `orders.rs` | the program's own changes, transfers and upgrades, at any member |
//! | `probes.rs` | connections for one question and its answer, to nodes that are no peers |

mod admission;
mod applying;
mod bars;
mod orders;
mod probes;

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::mem;

pub(super) use self::applying::Joining;
use self::probes::Purpose;
use super::{Action, Embedded};
use crate::codec::frame::Frame;
use crate::codec::letter::{Content, Letter};
use crate::codec::peer::PeerMessage;
use crate::node::LinkId;
use crate::replica::StateMachine;
use crate::time::{Micros, earliest};

/// The time between two looks at something that is expected soon.
const PAUSE: Micros = 20_000;

pub(super) struct Members<T> {
    admits_joiners: bool,
    /// The last address at which this leader has failed to add an applicant, and the reason.
    unreached: Option<(String, String)>,
    applicant: applying::Applicant<T>,
    orders: Vec<orders::OpenOrder<T>>,
    probes: Vec<probes::Probe>,
    pub(super) wake_at: Option<Micros>,
}

impl<T> Members<T> {
    pub(super) fn new(admits_joiners: bool, joining: Option<Joining>) -> Self {
        let applicant = applying::Applicant::new(joining);
        Self {
            admits_joiners,
            wake_at: applicant.wake_at(),
            applicant,
            unreached: None,
            orders: Vec::new(),
            probes: Vec::new(),
        }
    }

    pub(super) fn has_orders(&self) -> bool {
        !self.orders.is_empty()
    }
}

fn seal(content: Content) -> Frame {
    PeerMessage::Letter(Box::new(Letter(content))).seal(|_| Default::default())
}

impl<S: StateMachine, T> Embedded<S, T> {
    /// Runs just before the node's step, so that a leader's decision reaches the log before anything else can.
    #[inline]
    pub(super) fn tend_members(&mut self, out: &mut Vec<Action<S, T>>) {
        let is_due = self.members.wake_at.is_some_and(|at| at <= self.now.mono);
        if is_due || !self.members.probes.is_empty() || !self.node.letters.is_empty() {
            self.work_for_members();
            out.append(&mut self.early);
        }
    }

    #[cold]
    fn work_for_members(&mut self) {
        for (link, Letter(content)) in mem::take(&mut self.node.letters) {
            self.read_letter(link, content);
        }
        for (purpose, address, answer) in self.ended_probes() {
            match purpose {
                Purpose::Apply(application) => self.take_decision(&application, &address, answer),
                Purpose::Verify(id) => self.take_verification(id, &address, answer),
                Purpose::Greet(id) => self.take_greeting(id, &address, answer),
            }
        }
        self.tend_orders();
        self.tend_applicant();
        let Members { applicant, orders, probes, wake_at, .. } = &mut self.members;
        let orders = orders.first().map(|_| self.now.mono.saturating_add(PAUSE));
        *wake_at = earliest([orders, applicant.wake_at(), probes.first().map(probes::Probe::deadline)]);
    }

    fn read_letter(&mut self, link: LinkId, content: Content) {
        let answer = match (self.node.links.peer_of(link), content) {
            (Some(_), Content::Order { id, term, timeout, order }) => {
                return self.take_order((link, id), term, timeout, order);
            }
            (Some(_), Content::Receipt { id, receipt }) => return self.take_receipt(id, receipt),
            (None, Content::Application(application)) => Some(self.answer_application(&application)),
            (None, Content::WhoIsThere) => self.application().map(Content::Application),
            _ => None,
        };
        answer.into_iter().for_each(|it| self.send_frame(link, seal(it)));
        self.early.extend(self.links.close(link, self.now.mono, &mut self.events));
    }

    fn send_frame(&mut self, link: LinkId, frame: Frame) {
        self.early.extend(self.links.send(link, frame, &mut self.events));
    }
}
