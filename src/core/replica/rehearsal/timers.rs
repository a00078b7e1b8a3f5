//! Runs a database's `expire` and `after_outage` at the leader.
//!
//! A state in memory calls these hooks at every node, before the entry that has reached their time. A database that
//! rehearses runs the user's code only at the leader. So each call of a hook is a command with an entry of its own,
//! which a job puts before the request that has reached that time. Without requests, the leader starts a job for the
//! hooks alone.
//!
//! Only a query can find the next deadline. Each job therefore ends with the database's next [`Timer`], and the leader
//! forgets that timer whenever the database changes outside a job.
//!
//! Every node tells its database of the outages that the log shows, and the database stores their sum until
//! `after_outage` has run. So a leader that crashes right after its election loses no outage. A job that follows an outage
//! begins with a tick, so that the database knows of that outage before it is asked for its timers.

use crate::time::{Micros, Millis};

/// The first byte of an *internal* command, which is none of the program's. No CBOR value begins with this byte, so no
/// client can send such a command.
pub const INTERNAL: u8 = 0xff;

/// The internal commands that call `expire` and `after_outage`. Their reply is empty, or the text of an error.
pub const EXPIRE: &[u8] = &[INTERNAL, 0];
/// See [`EXPIRE`].
pub const AFTER_OUTAGE: &[u8] = &[INTERNAL, 1];

/// The beginning of the internal command with an operator's SQL, whose reply is an `SqlReply`.
pub const SQL: &[u8] = &[INTERNAL, 2];

/// The least time between a job and a job for the timers alone: after `expire` has left something overdue, and
/// otherwise. The latter lets close deadlines share an fsync.
const PAUSE: Micros = 1_000;
const SHARING: Micros = 20_000;

/// Returns whether `command` is [internal](INTERNAL).
#[inline]
pub fn is_internal(command: &[u8]) -> bool {
    command.first() == Some(&INTERNAL)
}

/// An internal command that a database wants to run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timer {
    /// The Unix time in milliseconds from which the command is due.
    pub at: Millis,
    /// [`EXPIRE`] or [`AFTER_OUTAGE`].
    pub command: &'static [u8],
}

/// What a leader knows about the timers of its database.
#[derive(Debug, Default)]
pub(in crate::replica) struct Timers {
    is_used: bool,
    /// The monotonic time of the next job, unless no timer is set.
    wake_at: Option<Micros>,
    not_before: Micros,
}

impl Timers {
    pub(in crate::replica) fn new(is_used: bool) -> Self {
        Self { is_used, wake_at: is_used.then_some(0), ..Self::default() }
    }

    pub(super) const fn is_used(&self) -> bool {
        self.is_used
    }

    pub(super) fn wake_at(&self) -> Option<Micros> {
        self.wake_at.map(|at| at.max(self.not_before))
    }

    /// Makes the leader ask its database again, because that has changed.
    pub(in crate::replica) fn forget(&mut self) {
        self.wake_at = self.is_used.then_some(0);
    }

    /// Takes note of a rehearsal that was given up at `now`.
    pub(super) fn undo(&mut self, now: Micros) {
        self.forget();
        self.not_before = now.saturating_add(SHARING);
    }

    /// Takes the result of a job that has begun at the monotonic time `began`. The next timer was then `left`
    /// milliseconds away. `has_fired` says whether the job has run a timer.
    pub(super) fn set(&mut self, began: Micros, left: Option<Millis>, has_fired: bool) {
        self.wake_at = left.map(|ms| began.saturating_add(ms.saturating_mul(1_000)));
        if has_fired {
            self.not_before = began.saturating_add(if left == Some(0) { PAUSE } else { SHARING });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn close_deadlines_share_a_job_and_overdue_ones_do_not_wait() {
        let mut timers = Timers::new(true);
        let mut wake_at = |left, has_fired| {
            timers.set(100_000, left, has_fired);
            timers.wake_at()
        };
        assert_eq!(wake_at(Some(3), false), Some(103_000));
        assert_eq!(wake_at(Some(3), true), Some(120_000));
        assert_eq!(wake_at(Some(0), true), Some(101_000));
        assert_eq!(wake_at(None, true), None);
    }
}
