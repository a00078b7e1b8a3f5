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
//! The exception is a migration with a feature level. It first runs at the upgrade, when all nodes have its build and none
//! can go back, so refusing all calls would take the cluster down. But such a build has worked without that migration. So
//! the node stays ready, warns, and fails only the commands of that level. An older command can then correct the rows.
//!
//! A leader runs the commands of all nodes with its own functions. So until its own migrations have run, its replica
//! refuses those commands as busy. If one of them has failed, it hands its leadership over.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::{Action, Embedded, Stage};
use crate::clerk::{self, AttemptId, CallError};
use crate::raft::Version;
use crate::replica::timers::is_internal;
use crate::replica::{Migrations, Outcome, Refused, Request, Setup, StateMachine};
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
    /// The version at which no migration is due.
    done_at: Option<Version>,
    /// The position of the migration that is due, and the progress with it.
    due: Option<(usize, Progress)>,
    /// Why a migration has failed, and the lowest feature level of the calls that fail with it.
    failure: Option<(String, u64)>,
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
    /// Returns why none of the program's calls can run.
    pub(super) fn obstacle(&self) -> Option<&str> {
        match &self.failure {
            Some((why, level)) => (*level == 0).then_some(why),
            None => self.due.map(|_| RUNNING),
        }
    }

    /// Returns whether reads should wait, because the schema is about to change.
    pub(super) const fn is_running(&self) -> bool {
        self.due.is_some() && self.failure.is_none()
    }

    /// Returns whether a failure keeps all calls from running.
    pub(super) const fn has_failed(&self) -> bool {
        matches!(self.failure, Some((_, 0)))
    }

    /// Returns whether a failure keeps any call from running.
    pub(super) const fn refuses_any(&self) -> bool {
        self.failure.is_some()
    }

    /// Returns whether no call is held back, so that calls may reach the node in batches.
    pub(super) const fn is_done(&self) -> bool {
        self.due.is_none() && self.failure.is_none()
    }

    /// Returns the error of all calls, if a migration has failed.
    pub(super) fn error(&self) -> Option<CallError> {
        self.obstacle().filter(|_| self.has_failed()).map(|why| CallError::NotMigrated(why.into()))
    }

    /// Returns the warning of a node that serves although a migration has failed.
    pub(super) fn warning(&self) -> Option<String> {
        let (why, level) = self.failure.as_ref().filter(|_| !self.has_failed())?;
        Some(format!(
            "{why}; the commands from level {level} on fail until it has run. Correct the rows, which the next attempt will \
             find in about a minute or at a restart, or deploy a build with a corrected file"
        ))
    }

    pub(super) const fn wake_at(&self) -> Option<Micros> {
        if let Some((_, Progress::Waiting(at))) = self.due { Some(at) } else { None }
    }

    /// Returns the clerk's event for an `attempt` that must not reach the node yet. An operator's requests go on after a
    /// failure, because a backup or another build may be the way out.
    #[inline]
    pub(super) fn hold_back<'a, T>(
        &self,
        attempt: AttemptId,
        request: &Request,
        setup: impl FnOnce() -> Option<&'a dyn Setup>,
    ) -> Option<clerk::Event<T>> {
        if self.is_done() || request.command_within().is_some_and(is_internal) {
            return None;
        }
        let waits = match &self.failure {
            None => request.needs_state() || matches!(request, Request::Barrier),
            // The clerk then sends the calls one by one.
            Some(_) if matches!(request, Request::Run(_)) => true,
            Some((why, level)) => {
                let needed = request.command_within().and_then(|it| Some(setup()?.level_of(it)));
                let error = CallError::NotMigrated(why.clone());
                let fails = request.needs_state() && needed.unwrap_or(0) >= *level;
                return fails.then_some(clerk::Event::Rejected { attempt, error });
            }
        };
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

    fn fail<S: StateMachine, T>(&mut self, why: String, level: u64, out: &mut Vec<Action<S, T>>) {
        let is_new = self.failure.as_ref().is_none_or(|it| it.0 != why);
        self.failure = Some((why.clone(), level));
        if is_new {
            out.push(Action::Warn(self.warning().unwrap_or(why)));
        }
    }
}

impl<S: StateMachine, T> Embedded<S, T> {
    /// Runs before the clerk's first step, and after the node's step.
    pub(super) fn tend_setup(&mut self, out: &mut Vec<Action<S, T>>) {
        self.follow_migrations(out);
        if let Some(member) = &mut self.node.member {
            member.replica.set_migrations(match (self.migrating.has_failed(), self.migrating.is_running()) {
                (true, _) => Migrations::Failed,
                (false, true) => Migrations::Due,
                (false, false) => Migrations::Done,
            });
        }
    }

    fn follow_migrations(&mut self, out: &mut Vec<Action<S, T>>) {
        let Some(setup) = self.node.files.shared_database().and_then(|it| it.setup()) else { return };
        let (version, now, own) = (self.node.version(), self.now.mono, &mut self.migrating);
        own.done_at.take_if(|it| *it != version || self.node.member.is_none());
        if own.done_at.is_some() {
            return;
        }
        let at = match setup.due(version).map(|due| due.first().copied()) {
            Ok(Some(at)) => at,
            Ok(None) => {
                // A node that has not caught up yet may have other migrations due when it has.
                *own =
                    Migrating { done_at: self.local.confirmed_at().map(|_| version), ..Migrating::default() };
                return;
            }
            Err(why) => {
                own.due = None;
                return own.fail(why, 0, out);
            }
        };
        let defers = !(own.has_sent || self.node.situation.leads());
        let progress = match own.due {
            // A slow migration often costs the leader its leadership, which is no reason to run it again.
            Some((earlier, progress))
                if earlier == at && (own.refuses_any() || matches!(progress, Progress::Write(..))) =>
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
        let is_first_try = !(defers || own.has_sent || own.refuses_any());
        let progress = match progress {
            Progress::Waiting(until) if until <= now || (is_first_try && self.stage == Stage::Serving) => {
                own.has_sent |= is_first_try;
                Progress::Barrier(self.ask_node(Request::Barrier, deadline))
            }
            Progress::Confirmed => {
                own.has_sent = true;
                match setup.command(at, version) {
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
                    self.migrating.fail(why, setup.level(at), out);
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
