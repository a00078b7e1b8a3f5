//! Decides which hook of an app is due, and slows down a hook that fails or gets nowhere.
//!
//! The core says when the leader asks, and why the hooks are commands (`replica/rehearsal/timers.rs`).

use quorate_core::internal::{AFTER_OUTAGE, EXPIRE, Timer};
use quorate_core::time::Millis;

use crate::Error;

/// The pause after a hook's trouble begins at a millisecond, and doubles up to this.
const LONGEST_PAUSE: Millis = 1_000;

/// What a leader knows about the last runs of the hooks.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    pause: Millis,
    not_before: Millis,
    /// A sentence for the node's health, until the database takes it.
    pub(crate) warning: Option<String>,
}

impl Timers {
    /// Keeps a pause short if an operator has set the time back to `now`.
    pub(crate) fn limit_pause(&mut self, now: Millis) {
        self.not_before = self.not_before.min(now.saturating_add(self.pause));
    }

    /// Returns the timer of a database that has yet to report an outage.
    pub(crate) const fn after_outage(&self) -> Timer {
        Timer { at: self.not_before, command: AFTER_OUTAGE }
    }

    /// Returns the timer for the result of `next_deadline` at the time `now`.
    pub(crate) fn expire(&mut self, now: Millis, deadline: Result<Option<Millis>, Error>) -> Option<Timer> {
        let at = match deadline {
            Ok(deadline) => deadline?.max(self.not_before),
            // The leader asks again at that time, and runs nothing unless it then gets a deadline.
            Err(error) => {
                self.warn(&format!("next_deadline has failed: {error}"));
                now.saturating_add(LONGEST_PAUSE)
            }
        };
        Some(Timer { at, command: EXPIRE })
    }

    /// Takes note of a hook that has run at the time `now`, and of its `trouble`.
    pub(crate) fn follow(&mut self, now: Millis, trouble: Option<&str>) {
        self.pause = trouble.map_or(0, |_| (2 * self.pause).clamp(1, LONGEST_PAUSE));
        self.not_before = trouble.map_or(0, |_| now.saturating_add(self.pause));
        if let Some(trouble) = trouble.filter(|_| self.pause == LONGEST_PAUSE) {
            self.warn(trouble);
        }
    }

    fn warn(&mut self, trouble: &str) {
        self.warning = Some(format!(
            "lets nothing expire, because {trouble}; correct the rows, or deploy a corrected build"
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trouble_lengthens_the_pause_up_to_a_warning_and_a_success_ends_it() {
        let mut timers = Timers::default();
        let mut next = |trouble| {
            timers.follow(100, trouble);
            (timers.expire(100, Ok(Some(50))).unwrap().at, timers.warning.take().is_some())
        };
        let found = [(); 11].map(|()| next(Some("expire has failed")));
        assert_eq!([found[0], found[9], found[10]], [(101, false), (612, false), (1_100, true)]);
        assert_eq!(next(None), (50, false));
    }

    #[test]
    fn pause_does_not_grow_when_the_time_is_set_back() {
        let mut timers = Timers::default();
        timers.follow(9_000_000, Some("after_outage has failed"));
        timers.limit_pause(100);
        assert_eq!(timers.after_outage().at, 101);
    }
}
