//! Keeps an old password from working at a node that lags.
//!
//! A connection stays logged in when its user gets a new password. But a node may check a login after another node has
//! acknowledged that change, and before it has applied the change itself. Such a login must not last.
//!
//! A login is *confirmed* once the node is known to have had the newest list of users after that login. Any request that
//! needs the leader proves that: a linearizable read waits for the log, and the leader takes no write from a node with old users
//! (`node/guards/catalog.rs` in the core). Until then, a follower that learns of a change checks the password again, before it
//! passes on any reply or repeats any write.
//!
//! `AUTH` does not wait for that proof, because an operator must be able to log in at a node in trouble. A follower sends a read
//! barrier beside the connection's commands instead, so that an idle connection is confirmed too.

use crate::gateway::connection::{Action, Connection, Step};
use crate::internal::methods::*;
use crate::node::RequestId;
use crate::replica::{Outcome, Request};

/// The number of the barrier that follows a login. No command has this number.
pub(in crate::gateway::connection) const BARRIER: u64 = u64::MAX;

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Barrier {
    #[default]
    None,
    /// The barrier in flight was sent after the current login.
    Fresh,
    /// The barrier in flight was sent before the current login, and proves nothing about that.
    Outdated,
}

#[derive(Debug, Default)]
pub(in crate::gateway::connection) struct Confirmation {
    is_done: bool,
    /// The number of a command whose request was sent after the login, and needs the leader.
    request: Option<u64>,
    /// A connection has at most one barrier in flight, however often it logs in.
    barrier: Barrier,
}

impl Confirmation {
    #[inline]
    pub(in crate::gateway::connection) const fn is_done(&self) -> bool {
        self.is_done
    }

    /// Starts over, for a new login.
    pub(super) fn reset(&mut self) {
        let barrier = if self.barrier == Barrier::None { Barrier::None } else { Barrier::Outdated };
        *self = Self { is_done: false, request: None, barrier };
    }

    pub(super) const fn finish(&mut self) {
        (self.is_done, self.request) = (true, None);
    }

    /// Takes note of a `request` that the command `number` sends.
    #[inline]
    pub(in crate::gateway::connection) fn sent(&mut self, number: u64, request: &Request) {
        if !self.is_done && self.request.is_none() && needs_leader(request) {
            self.request = Some(number);
        }
    }

    /// Returns whether the request with this `number` could confirm the current login, and forgets that request.
    fn ended(&mut self, number: u64) -> bool {
        match number {
            BARRIER => core::mem::take(&mut self.barrier) == Barrier::Fresh,
            _ => self.request.take_if(|it| *it == number).is_some(),
        }
    }
}

fn needs_leader(request: &Request) -> bool {
    matches!(
        request.bare(),
        Request::Write(_)
            | Request::Once { .. }
            | Request::OpenSession { .. }
            | Request::Read(_)
            | Request::Barrier
    )
}

fn has_succeeded(outcome: &Outcome) -> bool {
    match outcome {
        // A node may make an error, such as `OOM`, without the leader.
        Outcome::Reply(reply) => !reply.starts_with(b"-"),
        Outcome::Piece(_) | Outcome::Applied(_) | Outcome::SessionOpened(_) => true,
        _ => false,
    }
}

impl Connection {
    /// Sends the barrier for a login with a password, unless that is needless or hopeless.
    pub(super) fn ask_for_confirmation(&mut self, step: &mut Step<'_>) {
        let (process, confirmation) = (step.context.process, &mut self.login.confirmation);
        let is_hopeless = process.cut_off || process.may_miss_users();
        if !(confirmation.is_done
            || confirmation.barrier != Barrier::None
            || process.node.leads
            || is_hopeless)
        {
            confirmation.barrier = Barrier::Fresh;
            let id = RequestId { connection: self.id, number: BARRIER };
            step.out.push(Action::Request { id, epoch: self.refusals.epoch, request: Request::Barrier });
        }
    }

    /// Confirms the login if the `outcome` of the request `number` proves it.
    #[cold]
    pub(in crate::gateway::connection) fn confirm_login(
        &mut self,
        number: u64,
        outcome: &Outcome,
        step: &mut Step<'_>,
    ) {
        if self.login.confirmation.ended(number) {
            // The node may have applied the change in the step that has produced the outcome.
            if has_succeeded(outcome) && !self.login.is_refuted(step.context.process) {
                self.login.confirmation.finish();
            }
        } else if number == BARRIER && self.is_logged_in() {
            self.ask_for_confirmation(step);
        }
    }
}
