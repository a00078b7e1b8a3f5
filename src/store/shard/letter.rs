//! A request to another group, and what its sender keeps of failures.

use alloc::string::String;
use alloc::vec::Vec;

use super::news::Kind;
use super::table::MAX_TEXT;
use super::{Group, GroupId};
use crate::command::Call;
use crate::time::Micros;

/// Failures count as lasting after this time. An election is far shorter.
const PATIENCE: Micros = 3_000_000;

/// The pause after a failure, and after a lasting one.
const PAUSE: (Micros, Micros) = (50_000, 1_000_000);

pub(super) const UNLIKE: &str = "it does not answer as Quorate does";

/// A request to another group. Its sender needs one answer, after a timeout at the latest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Letter {
    /// The group.
    pub to: GroupId,
    /// The client address of one of its nodes.
    pub address: String,
    pub(super) kind: Kind,
    pub(super) body: Vec<u8>,
    pub(super) writes: bool,
}

impl Letter {
    /// The command for that address.
    pub fn words(&self) -> Vec<&[u8]> {
        let name = match self.kind {
            Kind::Offer => "OFFER",
            Kind::Piece => "PIECE",
            _ => "LEARN",
        };
        [&b"SHARD"[..], name.as_bytes(), &self.body, b"CHECK"][..4 - usize::from(self.writes)].to_vec()
    }

    /// The same as a command of the store.
    pub fn call(&self) -> Call {
        self.kind.call(&self.body, self.writes)
    }
}

/// The failures since the last success.
#[derive(Debug, Default)]
pub(super) struct Failures {
    count: usize,
    since: Micros,
    /// Their cause, once they last. The text stays, because each change of it would be an entry.
    pub(super) lasting: Option<String>,
}

impl Failures {
    /// Each failure tries another member.
    pub(super) fn address_in(&self, group: &Group) -> String {
        group.addresses().nth(self.count % group.members.len()).unwrap_or_default().into()
    }

    /// Returns the time of the next try.
    pub(super) fn add(&mut self, now: Micros, why: &str) -> Micros {
        (self.since, self.count) = (if self.count == 0 { now } else { self.since }, self.count + 1);
        // What the group itself answers says more than the silence of one member.
        if now >= self.since + PATIENCE && (self.lasting.is_none() || why.starts_with("ERR ")) {
            let text = why.trim_start_matches("ERR ").chars().filter(|it| matches!(it, ' '..='~'));
            self.lasting = Some(text.take(MAX_TEXT).collect());
        }
        now + if self.lasting.is_some() { PAUSE.1 } else { PAUSE.0 }
    }

    pub(super) fn end(&mut self) {
        *self = Self::default();
    }
}
