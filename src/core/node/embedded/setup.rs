//! Sends the migrations that a program has built in, and keeps its calls back until they have run.
//!
//! A migration travels as an ordinary command, so all nodes run the same text at the same place, whichever build they have.
//! Any node may have to send it, because the first node of a new build is seldom the leader.
//!
//! ```text
//!  done ── a migration is due ──► waiting ──► barrier ── it is still due ──► write
//!                                    ▲                                         │
//!                                    └─────────────────────────────────────────┘
//! ```
//!
//! The barrier shows whether the database only lags, so a restart writes nothing to the log. A follower first gives the
//! leader time to send the same migration. If a migration fails, the node goes on as a member, so that the cluster keeps its
//! majority. But it is not ready, fails its own calls with the reason, and tries again after a minute. All writes
//! wait during an attempt, so after a slow attempt that pause is longer.
//!
//! A leader runs the commands of all nodes with its own functions. So until its own migrations have run, its replica
//! refuses those commands as busy. If one of them has failed, it hands its leadership over.

use alloc::string::String;
use alloc::vec::Vec;

use super::{Action, Embedded, Stage};
use crate::clerk::{self, AttemptId, CallError};
use crate::replica::{Migrations, Outcome, Refused, Request, StateMachine};
use crate::time::Micros;

/// The time for which a follower leaves a migration to the leader.
const DEFERENCE: Micros = 500_000;

/// The pause after a request without a result, and the same after a migration that has failed.
const PAUSE: Micros = 50_000;
const LONG_PAUSE: Micros = 60_000_000;

/// The pause after a failure is at least this many times as long as the attempt.
const REST: u64 = 100;

/// The time for which a node waits for the result of its migration. A call's timeout would end before a slow migration
/// does, and the node would then send it again and again without ever learning that it fails.
const PATIENCE: Micros = 3_600_000_000;

const RUNNING: &str = "its migrations have not all run yet";

#[derive(Debug, Default)]
pub(super) struct Migrating {
    /// The feature level at which no migration is due.
    done_at: Option<u64>,
    /// The position of the migration that is due, and the progress with it.
    due: Option<(usize, Progress)>,
    failure: Option<String>,
    /// Whether this node has sent a migration, so that no other node is about to send the next.
    has_sent: bool,
}

#[derive(Debug, Clone, Copy)]
enum Progress {
    Waiting(Micros),
    Barrier(u64),
    Confirmed,
    /// The number of the request, and the time at which it began.
    Write(u64, Micros),
}

impl Migrating {
    /// Returns why the program's calls cannot run.
    pub(super) fn obstacle(&self) -> Option<&str> {
        self.failure.as_deref().or(self.due.map(|_| RUNNING))
    }

    /// Returns whether reads should wait, because the schema is about to change.
    pub(super) const fn is_running(&self) -> bool {
        self.due.is_some() && self.failure.is_none()
    }

    pub(super) const fn has_failed(&self) -> bool {
        self.failure.is_some()
    }

    /// Returns the error of the program's calls, if a migration has failed.
    pub(super) fn error(&self) -> Option<CallError> {
        self.failure.clone().map(CallError::NotMigrated)
    }

    pub(super) const fn wake_at(&self) -> Option<Micros> {
        if let Some((_, Progress::Waiting(at))) = self.due { Some(at) } else { None }
    }

    /// Returns the clerk's event for an `attempt` that must not reach the node yet. An operator's requests go on after a
    /// failure, because a backup or another build may be the way out.
    #[inline]
    pub(super) fn hold_back<T>(&self, attempt: AttemptId, request: &Request) -> Option<clerk::Event<T>> {
        let why = self.obstacle()?;
        if self.has_failed() && request.needs_state() && !matches!(request, Request::Batch(_)) {
            return Some(clerk::Event::Rejected { attempt, error: CallError::NotMigrated(why.into()) });
        }
        let waits = request.needs_state() || (self.is_running() && matches!(request, Request::Barrier));
        waits.then_some(clerk::Event::Answer { attempt, outcome: Outcome::Refused(Refused::Busy) })
    }

    /// Replaces the error of a call that was held back until its timeout.
    #[inline]
    pub(super) fn explain(&self, error: CallError) -> CallError {
        match (self.obstacle(), error) {
            (Some(why), CallError::Refused(Refused::Busy)) => CallError::NotMigrated(why.into()),
            (_, error) => error,
        }
    }

    fn fail<S: StateMachine, T>(&mut self, why: String, out: &mut Vec<Action<S, T>>) {
        if self.failure.as_ref() != Some(&why) {
            out.push(Action::Warn(why.clone()));
            self.failure = Some(why);
        }
    }
}

impl<S: StateMachine, T> Embedded<S, T> {
    /// Runs before the clerk's first step, and after the node's step.
    pub(super) fn tend_setup(&mut self, out: &mut Vec<Action<S, T>>) {
        self.follow_migrations(out);
        if let Some(member) = &mut self.node.member {
            member.replica.set_migrations(match (&self.migrating.failure, self.migrating.due) {
                (Some(_), _) => Migrations::Failed,
                (None, Some(_)) => Migrations::Due,
                (None, None) => Migrations::Done,
            });
        }
    }

    fn follow_migrations(&mut self, out: &mut Vec<Action<S, T>>) {
        let Some(setup) = self.node.files.shared_database().and_then(|it| it.setup()) else { return };
        let (level, now, own) = (self.node.version().machine, self.now.mono, &mut self.migrating);
        own.done_at.take_if(|it| *it != level || self.node.member.is_none());
        if own.done_at.is_some() {
            return;
        }
        let at = match setup.due(level) {
            Ok(due) if due.is_empty() => {
                *own = Migrating { done_at: Some(level), ..Migrating::default() };
                return;
            }
            Ok(due) => due.start,
            Err(why) => {
                own.due = None;
                return own.fail(why, out);
            }
        };
        let defers = !(own.has_sent || self.node.situation.leads());
        let progress = match own.due {
            // A slow migration often costs the leader its leadership, which is no reason to run it again.
            Some((earlier, progress))
                if earlier == at && (own.has_failed() || matches!(progress, Progress::Write(..))) =>
            {
                progress
            }
            // Nothing can be sent yet, so the time of a follower has not begun.
            _ if self.node.leader().is_none() || self.stage != Stage::Serving => {
                Progress::Waiting(now + DEFERENCE)
            }
            Some((earlier, progress)) if earlier == at => progress,
            _ => {
                own.failure = None;
                Progress::Waiting(if defers { now + DEFERENCE } else { now })
            }
        };
        let deadline = now.saturating_add(self.call_timeout);
        let is_first_try = !(defers || own.has_sent || own.has_failed());
        let progress = match progress {
            Progress::Waiting(until) if until <= now || (is_first_try && self.stage == Stage::Serving) => {
                own.has_sent |= is_first_try;
                Progress::Barrier(self.ask_node(Request::Barrier, deadline))
            }
            Progress::Confirmed => {
                own.has_sent = true;
                match setup.command(at) {
                    Some(command) => Progress::Write(
                        self.ask_node(Request::Write(command), now.saturating_add(PATIENCE)),
                        now,
                    ),
                    None => Progress::Waiting(now + LONG_PAUSE),
                }
            }
            Progress::Waiting(_) | Progress::Barrier(_) | Progress::Write(..) => progress,
        };
        self.migrating.due = Some((at, progress));
    }

    /// Handles the node's `outcome` for the request `number`, or returns it if that request is not about a migration.
    pub(super) fn end_setup_request(
        &mut self,
        number: u64,
        outcome: Outcome,
        out: &mut Vec<Action<S, T>>,
    ) -> Option<Outcome> {
        let (now, setup) = (self.now.mono, self.node.files.shared_database().and_then(|it| it.setup()));
        let Some(((at, progress), setup)) = self.migrating.due.zip(setup) else { return Some(outcome) };
        let next = match (progress, outcome) {
            (Progress::Barrier(own), Outcome::Applied(_)) if own == number => Progress::Confirmed,
            (Progress::Barrier(own), _) if own == number => Progress::Waiting(now + PAUSE),
            (Progress::Write(own, began), outcome) if own == number => match setup.failure(at, outcome) {
                Some(why) => {
                    self.migrating.fail(why, out);
                    Progress::Waiting(now + LONG_PAUSE.max((now - began) * REST))
                }
                None => Progress::Waiting(now + PAUSE),
            },
            (_, outcome) => return Some(outcome),
        };
        self.migrating.due = Some((at, next));
        None
    }
}
