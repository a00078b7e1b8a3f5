//! Runs a command only at the leader, before its entry exists, so that the log carries its *effects*.
//!
//! # The problem
//!
//! If every node runs a command, its code must be deterministic, and must keep its effect in every later build. Nobody
//! can promise that of a Lua script, or of a user's function on a SQL database. So the leader *rehearses* such a
//! command, and logs its reply together with the plain writes that it has made. Followers and restarts repeat only
//! those writes.
//!
//! The effects will be appended behind entries that are not committed yet, so the rehearsal must see those entries too.
//! It therefore runs on a *fork*, which is a state that has applied the whole log, and that no reader sees. This is
//! safe because of Raft's Log Matching property (section 5.3 of [the paper](https://raft.github.io/raft.pdf)): the
//! index and the term of an entry determine all entries before it. If the effects are ever committed, they follow
//! exactly the entries that the fork had applied.
//!
//! | state | its fork | where a command runs | when its entry is committed |
//! | --- | --- | --- | --- |
//! | in memory | a copy-on-write copy | in the step, or on a thread if it is long | the real state applies the effects |
//! | on disk | the open transaction | in a job, together with other commands | the transaction commits |
//!
//! # The rules
//!
//! Parentheses name the planted bugs that remove a rule.
//!
//! **1. All writes pass through the leader's [queue](super::queue), in order.** A write that overtook a rehearsal would
//! take its index.
//!
//! **2. The fork checks sessions and keys as the real state does.** A repeated command gets its stored reply at every
//! node, so it must not run on the fork either. (`fork-repeats-a-script`)
//!
//! **3. Effects enter the log only at the index, the term and the time of their rehearsal.** Raft appends entries of
//! its own, such as membership changes. If one of them comes first, the command runs again.
//! (`script-overlooks-its-step`, `effects-enter-at-another-index`)
//!
//! **4. The fork is dropped as soon as the log may not continue it:** if an entry is refused, or the leadership ends.
//! (`fork-keeps-a-refused-script`, `fork-outlives-its-log`, `rehearsal-outlives-its-term`)
//!
//! **5. No reply leaves before its entry is committed,** even if the command has written nothing, because it may have
//! read the effects of earlier entries. (`rehearsal-answers-at-once`)
//!
//! **6. The free space of the log is checked after the rehearsal,** because a short command can have long effects.
//! Effects that exceed an entry are sent in [fragments](super::parts). (`effects-need-no-space`)
//!
//! A command may thus run several times, but only one run takes effect.
//!
//! # Files
//!
//! | file | content |
//! | --- | --- |
//! | `mod.rs` | how a machine rehearses a command, and how it applies the effects |
//! | `fork.rs` | the fork of a state in memory, on which [scripts](super::redis::scripts) run |
//! | `transaction.rs` | what a leader knows about the open transaction of its database |
//! | `job.rs` | the job that rehearses commands in that transaction |
//! | `database.rs` | the replica's side: starts those jobs, appends their entries, and answers |
//! | `timers.rs` | when those jobs call a database's `expire` and `after_outage` |
//! | `listing.rs` | finds the commands and their effects in a log, for an operator |

mod database;
pub(super) mod fork;
mod job;
pub(crate) mod listing;
pub(crate) mod timers;
mod transaction;

use alloc::vec::Vec;

pub(crate) use self::database::Migrations;
pub(super) use self::database::{Rehearsals, Stage};
use self::timers::{EXPIRE, Timer, is_internal};
use super::apply::{EXPIRED_BY_ENTRY, Effect, Machine, Numbered};
use super::envelope::{Envelope, owner_of};
use super::{Context, Journaled, StateMachine};
use crate::raft::{LogId, Stamp};
use crate::time::Millis;

/// A database whose commands run only at the leader. Its methods are called within a transaction, and keep their
/// errors for [`take_error`](super::Durable::take_error).
///
/// The transaction stays open between two jobs. Meanwhile, queries and the digest must show the last commit.
/// [`roll_back`](super::Durable::roll_back) must also work if no transaction is open.
pub trait Rehearser {
    /// Runs `command`, which this build [understands](StateMachine::understands) or which [is internal](is_internal).
    /// Appends its reply to `reply`, and what
    /// [`replay`](Self::replay) needs to `effects`. If this panics, it must first have undone the command.
    fn rehearse(&mut self, context: Context, command: &[u8], reply: &mut Vec<u8>, effects: &mut Vec<u8>);

    /// Makes the changes that a rehearsal of `command` has made in any build. That rehearsal has given `reply`.
    fn replay(&mut self, context: Context, command: &[u8], reply: &[u8], effects: &[u8]);

    /// Returns whether [`next_timer`](Self::next_timer) may ever return a timer. Called once, outside a transaction.
    fn has_timers(&mut self) -> bool;

    /// Returns the timer that is due first, given the data in the open transaction. This changes nothing.
    fn next_timer(&mut self, context: Context) -> Option<Timer>;

    /// Adds `gap_ms` to the outages that `after_outage` has yet to get. Those have ended at the time of `context`.
    fn note_outage(&mut self, context: Context, gap_ms: Millis);
}

impl<S: StateMachine> Machine<S> {
    /// Moves to the future entry `id` as [`apply`](Self::apply) will, but calls `run` in place of the entry's command.
    ///
    /// Expiry and the check of the session happen as they will for the real entry, whose `request` has the given
    /// session fields and command. So `run` sees exactly the state to which its effects will be applied.
    pub(super) fn rehearse(
        &mut self,
        (id, stamp): (LogId, Stamp),
        request: (Option<Numbered>, &[u8]),
        out: &mut Vec<u8>,
        run: impl FnOnce(&mut S, Context, &mut Vec<u8>),
    ) -> Effect {
        self.advance(id, stamp, EXPIRED_BY_ENTRY);
        self.run_request((request.0.filter(|_| !planted!("fork-repeats-a-script")), request.1), out, run)
    }

    /// Calls `run` unless the request's session refuses it, or has its reply already.
    fn run_request(
        &mut self,
        (numbered, command): (Option<Numbered>, &[u8]),
        out: &mut Vec<u8>,
        run: impl FnOnce(&mut S, Context, &mut Vec<u8>),
    ) -> Effect {
        let Some(numbered) = numbered else {
            let context = self.context();
            run(&mut self.state, context, out);
            return Effect::Written;
        };
        self.once(numbered, command, out, run).into()
    }

    /// Applies the `effects` of a rehearsed `request`, and gives it the logged `reply`. Returns `None` if this state
    /// cannot.
    pub(super) fn replay_effects(
        &mut self,
        request: &[u8],
        reply: &[u8],
        effects: &[u8],
        out: &mut Vec<u8>,
    ) -> Option<Effect> {
        let (envelope, database) = (Envelope::decode(request)?, self.database?);
        let (numbered, command) = split_request(envelope, request)?;
        database(&mut self.state).rehearser()?;
        let start = out.len();
        let effect = self.run_request((numbered, command), out, |state, context, out| {
            if let Some(rehearser) = database(state).rehearser() {
                rehearser.replay(context, command, reply, effects);
            }
            out.extend_from_slice(reply);
        });
        if self.journal.is_some() {
            self.journal_effects(envelope, &effect, &out[start..], effects);
        }
        Some(effect)
    }

    /// Records the rehearsed command in `envelope` for the watchers. No type of theirs can show what an internal command
    /// other than an expiry has changed, so that is a gap.
    #[cold]
    fn journal_effects(&mut self, envelope: Envelope<'_>, effect: &Effect, reply: &[u8], effects: &[u8]) {
        let change = match envelope.command().filter(|it| is_internal(it)) {
            None => return self.journal_command(envelope, effect, reply),
            Some(_) if effects.is_empty() => return,
            Some(EXPIRE) => Journaled::Expiry(self.context()),
            Some(_) => Journaled::Gap(self.applied.index),
        };
        self.journal.get_or_insert_default().push(change);
    }
}

/// Returns the session fields and the command of the `envelope` that `data` encodes, or `None` if it has no command.
fn split_request<'a>(envelope: Envelope<'a>, data: &[u8]) -> Option<(Option<Numbered>, &'a [u8])> {
    let numbered = match envelope {
        Envelope::Once { session, seq, ack, .. } => {
            Some(Numbered { session, owner: owner_of(data), seq, ack })
        }
        _ => None,
    };
    Some((numbered, envelope.command()?))
}
