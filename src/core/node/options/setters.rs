//! Gives a node its options, and changes those that may change while it runs.

use core::mem;

use super::Options;
use crate::node::Node;
use crate::replica::{Replica, StateMachine};
use crate::time::Micros;

/// The time without a request after which a group sleeps.
const SLEEP_AFTER: Micros = 500_000;

impl Options {
    /// Lets the node pass for an older build, so that its cluster stays at `cluster_version`.
    #[cfg(feature = "sim")]
    #[doc(hidden)]
    pub const fn passing_for(self, cluster_version: u16) -> Self {
        Self { cluster_version, ..self }
    }

    /// Passes on the options that the replica has too.
    pub(in crate::node) fn configure<S: StateMachine>(&self, replica: &mut Replica<S>) {
        replica.set_thrifty(self.is_thrifty);
        if self.is_hosted() {
            replica.sleep_after(Some(SLEEP_AFTER));
        }
        if self.replies_in_chunks {
            replica.reply_in_pieces();
        }
        if let Some(threshold) = self.heavy_work {
            replica.defer_heavy_work(threshold);
        }
        if let Some(cost) = self.entry_cost {
            replica.measure_log_by_restart(cost);
        }
    }
}

impl<S: StateMachine> Node<S> {
    /// Replaces all options. Call this before the first step. Once the node has read its directory, the call does
    /// nothing and returns `false`, because only some options can change then. Those have methods of their own.
    ///
    /// A node whose state is [on disk](Self::open) defers no heavy work, whatever `options` say.
    pub fn set_options(&mut self, options: Options) -> bool {
        if self.situation.identity.is_none() {
            self.situation.options =
                if self.situation.has_database { options.heavy_work(None) } else { options };
        }
        self.situation.identity.is_none()
    }

    /// Returns the options that are in effect.
    pub const fn options(&self) -> &Options {
        &self.situation.options
    }

    /// Changes [`Options::thrifty`], also while the node runs.
    pub(crate) fn set_thrifty(&mut self, is_thrifty: bool) {
        self.situation.options.is_thrifty = is_thrifty;
        if let Some(member) = &mut self.member {
            member.replica.set_thrifty(is_thrifty);
        }
    }

    /// Changes [`Options::scrub_interval`], also while the node runs.
    pub(crate) fn scrub_every(&mut self, interval: Option<Micros>) {
        if mem::replace(&mut self.situation.options.scrub_interval, interval) != interval {
            self.files.reschedule_scrubs();
        }
    }

    /// Changes [`Options::keep_segments`], also while the node runs.
    pub(crate) fn keep_segments(&mut self, keeps: bool) {
        self.situation.options.keeps_segments = keeps;
    }

    /// Changes [`Options::max_tracked_keys`], also while the node runs.
    pub(crate) fn limit_tracked_keys(&mut self, most: usize) {
        self.situation.options.max_tracked_keys = most;
    }

    /// Changes [`Options::heavy_work`] between two steps, so that a test can choose which work is heavy.
    #[cfg(any(test, feature = "sim"))]
    pub(crate) fn defer_heavy_work(&mut self, threshold: u64) {
        if self.situation.has_database {
            return;
        }
        self.situation.options.heavy_work = Some(threshold);
        if let Some(member) = &mut self.member {
            member.replica.defer_heavy_work(threshold);
        }
    }
}
