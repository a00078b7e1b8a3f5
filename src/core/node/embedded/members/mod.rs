//! Lets a program change its cluster through any member. The decisions are those of `node/belonging/`.
//!
//! | file | job |
//! | --- | --- |
//! | `mod.rs` | passes letters and timeouts to the other files |
//! | `orders.rs` | the program's own changes, transfers and upgrades |
//! | `upgrades.rs` | waits until all members have applied the upgrade of a database |
//! | `leaving.rs` | the calls of `leave` |
//! | `probes.rs` | asks a node that the program adds for its disk |

mod leaving;
mod orders;
mod probes;
mod upgrades;

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::mem;

use super::{Action, Embedded, Stage};
use crate::codec::frame::Frame;
use crate::codec::letter::{Content, Letter};
use crate::codec::peer::PeerMessage;
use crate::node::LinkId;
use crate::node::belonging::PAUSE;
use crate::replica::StateMachine;
use crate::time::{Micros, earliest};

pub(super) struct Members<T> {
    leaving: leaving::Leaving<T>,
    orders: Vec<orders::OpenOrder<T>>,
    upgrades: Vec<upgrades::OpenUpgrade<T>>,
    probes: Vec<probes::Probe>,
    pub(super) wake_at: Option<Micros>,
}

impl<T> Members<T> {
    pub(super) fn new() -> Self {
        Self {
            leaving: leaving::Leaving::new(),
            orders: Vec::new(),
            upgrades: Vec::new(),
            probes: Vec::new(),
            wake_at: None,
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
    /// Runs just before the node's step.
    #[inline]
    pub(super) fn tend_members(&mut self, out: &mut Vec<Action<S, T>>) {
        let is_due = self.members.wake_at.is_some_and(|at| at <= self.now.mono);
        if is_due
            || self.stage == Stage::Leaving
            || !self.members.probes.is_empty()
            || !self.node.letters.is_empty()
        {
            self.work_for_members();
            out.append(&mut self.early);
        }
    }

    #[cold]
    fn work_for_members(&mut self) {
        for (link, Letter(content)) in mem::take(&mut self.node.letters) {
            match content {
                Content::Order { id, term, timeout, order } => {
                    self.take_order((link, id), term, timeout, order)
                }
                Content::Receipt { id, receipt } => self.take_receipt(id, receipt),
                // The node reads these itself.
                Content::Application(_)
                | Content::Decision { .. }
                | Content::CallMe(_)
                | Content::Readable { .. }
                | Content::Compare(_)
                | Content::Fingerprint { .. }
                | Content::Aligned(_)
                | Content::Amended(_) => {}
            }
        }
        for (id, address, answer) in self.ended_probes() {
            self.take_greeting(id, &address, answer);
        }
        self.tend_orders();
        self.end_upgrades(self.now.mono);
        let leaving = self.tend_leaving();
        let Members { orders, upgrades, probes, wake_at, .. } = &mut self.members;
        let orders = (orders.len() + upgrades.len() > 0).then(|| self.now.mono.saturating_add(PAUSE));
        *wake_at = earliest([orders, leaving, probes.first().map(probes::Probe::deadline)]);
    }

    fn send_frame(&mut self, link: LinkId, frame: Frame) {
        self.early.extend(self.links.send(link, frame, &mut self.events));
    }
}
