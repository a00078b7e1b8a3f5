//! Decides when the client uses the addresses that doors have listed.
//!
//! A client may be unable to reach any such *learned* address, for example behind a balancer. So no attempt ever waits
//! for one. When an attempt finds no connection, or a node is stuck, the client dials all learned addresses beside its
//! usual retries. The first door that welcomes it joins the clerk's list for as long as that connection lasts, and the
//! other dials are given up.

use alloc::vec::Vec;

use super::addresses::LONG_PAUSE;
use super::{Client, Stage};
use crate::raft::NodeId;
use crate::remote::wire::DoorList;

impl<T> Client<T> {
    /// Takes the `list` of the door at the address `at`.
    pub(super) fn learn(&mut self, at: NodeId, list: &DoorList) {
        if let Some(known) = &mut self.known {
            known.learn(list, &self.addresses[&at].text);
            self.list_addresses();
        }
    }

    pub(super) fn learned(&self) -> Vec<NodeId> {
        self.addresses.iter().filter(|(_, it)| it.is_learned).map(|(at, _)| *at).collect()
    }

    /// Retires the connection to `at`, whose node is alive but does not answer.
    pub(super) fn leave(&mut self, at: NodeId) {
        self.start_over(at);
        // The node that the client has just left would otherwise often be the first to welcome it again.
        if let Some(address) = self.addresses.get_mut(&at).filter(|it| it.is_learned) {
            address.dial_at = self.now.saturating_add(LONG_PAUSE);
        }
        self.dial_learned();
    }

    /// Dials the learned addresses that are due, unless one of them is open.
    pub(super) fn dial_learned(&mut self) {
        let learned = self.learned();
        if self.stage == Stage::Ended || learned.iter().any(|at| self.addresses[at].open.is_some()) {
            return;
        }
        for at in learned {
            if self.addresses[&at].dial_at <= self.now && self.links.values().all(|it| it.address != Some(at))
            {
                self.dial(at);
            }
        }
    }
}
