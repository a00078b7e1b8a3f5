//! What a door reports to the metrics of its node.

use alloc::string::String;

use crate::clerk::CallError;
use crate::node::metrics::Page;
use crate::remote::wire::{Answer, Notice, Reason};
use crate::replica::{Outcome, Refused, SessionError};

/// The labels of [`DoorCounts::refusals`].
const REASONS: [&str; 6] = ["unavailable", "malformed", "other-cluster", "denied", "busy", "no-session"];

/// The figures of one door.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DoorCounts {
    pub(super) clients: u64,
    pub(super) watches: u64,
    refusals: [u64; REASONS.len()],
}

impl DoorCounts {
    /// Counts `notice` if it turns away a connection or a request.
    pub(super) const fn note(&mut self, notice: &Notice) {
        let reason = match notice {
            Notice::Farewell(reason, _) => *reason as usize,
            Notice::Answer(_, Answer::Rejected(CallError::Denied(_))) => Reason::Denied as usize,
            Notice::Answer(_, Answer::Outcome(Outcome::Refused(Refused::Busy))) => 4,
            Notice::Answer(_, Answer::Outcome(Outcome::Session(SessionError::TooMany))) => 5,
            Notice::Answer(..) | Notice::Welcome { .. } | Notice::Pulse | Notice::Doors(_) => return,
        };
        self.refusals[reason] += 1;
    }

    /// Returns the sums of all `doors` of a node, in the text format of Prometheus.
    pub fn metrics(doors: &[Self]) -> String {
        let mut page = Page::default();
        let sum = |value: &dyn Fn(&Self) -> u64| doors.iter().map(value).sum::<u64>();
        page.one("quorate_door_clients", "Remote clients that are connected.", sum(&|it| it.clients));
        page.one("quorate_door_watches", "Watches of remote clients that wait.", sum(&|it| it.watches));
        page.by(
            "quorate_door_refusals_total",
            "Connections and requests that a door has turned away, by reason: unavailable, malformed, \
             other-cluster, denied, busy or no-session.",
            "reason",
            REASONS.into_iter().enumerate().map(|(at, reason)| (reason, sum(&|it| it.refusals[at]))),
        );
        page.text
    }
}
