//! The parts of a node that serve only Redis clients.
//!
//! | file | purpose |
//! | --- | --- |
//! | `subscriptions.rs`, `subscriptions/` | pub/sub subscribers, and the delivery of messages |
//! | `tracking.rs` | invalidations for `CLIENT TRACKING` |

use alloc::boxed::Box;

use crate::time::{Micros, earliest};

pub(super) mod subscriptions;
#[cfg(test)]
mod tests;
pub(crate) mod tracking;

/// The clients of a node that listen for messages, or for changes of the keys that they cache.
#[derive(Debug, Default)]
pub(super) struct Listeners {
    subscriptions: subscriptions::Subscriptions,
    /// The state of `CLIENT TRACKING`. `None` while no client has tracking enabled.
    tracking: Option<Box<tracking::Tracking>>,
    /// The time at which to continue the delivery or cleanup that an earlier step left unfinished. Every step that leaves
    /// such work sets it again.
    cleanup_at: Option<Micros>,
}

impl Listeners {
    /// Returns the time at which the next step is needed.
    #[inline]
    pub(super) fn wake_at(&self, now: Micros) -> Option<Micros> {
        earliest([self.cleanup_at, self.tracking.as_ref().map(|it| it.wake_at.max(now))])
    }

    /// Takes note that such a step has come.
    pub(super) const fn woken(&mut self) {
        self.cleanup_at = None;
    }
}
