//! One run of one command: prepares the connection, checks the result, and keeps or undoes it.

use std::cell::RefCell;
use std::panic::{self, AssertUnwindSafe};
use std::sync::atomic::Ordering::Relaxed;

use quorate_core::Context;
use rusqlite::config::DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY;

use super::{Aftermath, Writer};
use crate::effects::{Reader, Recorder};
use crate::guard::Guarded;
use crate::rules::{NOT_UPGRADED, Rules};
use crate::space::Scarcity;
use crate::transaction::{FOREIGN_KEY, LAST_ROWID, Mismatch, reset_switches};
use crate::{App, Error, Outcome, Transaction};

/// What the log has decided for one command.
#[derive(Clone, Copy)]
pub(super) struct Moment {
    pub(super) context: Context,
    pub(super) level: u64,
    pub(super) lacks_space: bool,
}

/// The way in which a command runs.
#[derive(Clone, Copy)]
pub(super) enum Way<'a> {
    Applied,
    /// Holds the encoded command.
    Rehearsed(&'a [u8]),
    /// The leader's limits have let the command pass, so none applies. Holds whether the leader had foreign keys on.
    Replayed(bool),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    Kept,
    Undone,
    /// The command has seen the `changes()` of an earlier command, or has left a savepoint for a later one. It is
    /// undone, and must run again.
    Misled,
}

pub(super) struct Attempt<T> {
    pub(super) fate: Fate,
    pub(super) outcome: T,
    pub(super) effects: Vec<u8>,
    pub(super) aftermath: Aftermath,
}

impl<A: App> Writer<A> {
    /// Runs the function of `command`. Its outcome goes to `write_reply` before it is kept, because that may panic too.
    pub(super) fn call(
        &self,
        moment: Moment,
        command: &A::Command,
        way: Way<'_>,
        wants_savepoint: bool,
        write_reply: &mut dyn FnMut(&Outcome<A>),
    ) -> rusqlite::Result<Attempt<Outcome<A>>> {
        let function = |tx: &Transaction<'_>| A::apply(tx, command.clone());
        self.attempt((moment, A::level(command)), way, wants_savepoint, function, write_reply)
    }

    /// Runs the statements in `effects`. They are known to succeed, so a savepoint would be wasted.
    pub(super) fn follow(
        &self,
        moment: Moment,
        effects: &Reader<'_>,
    ) -> rusqlite::Result<Attempt<Result<(), Mismatch>>> {
        let way = Way::Replayed(effects.has_foreign_keys);
        self.attempt((moment, 0), way, false, |tx| tx.replay(effects.clone()), &mut |_| ())
    }

    /// Runs `function` as a command that needs the feature `level`. If it has no savepoint, undoing it ends the
    /// transaction.
    pub(super) fn attempt<T, E: From<Error>>(
        &self,
        (moment, level): (Moment, u64),
        way: Way<'_>,
        wants_savepoint: bool,
        function: impl FnOnce(&Transaction<'_>) -> Result<T, E>,
        write_reply: &mut dyn FnMut(&Result<T, E>),
    ) -> rusqlite::Result<Attempt<Result<T, E>>> {
        let guarded = &self.guarded;
        let has_old_changes = self.prepare_connection(moment, way)?;
        // A full-text index writes its terms at each savepoint, so all nodes must set the same savepoints.
        let has_savepoint = wants_savepoint || guarded.notes().schema.has_virtual_tables;
        let has_savepoint = has_savepoint || guarded.notes().has_savepoints;
        if has_savepoint {
            guarded.run("SAVEPOINT quorate_records")?;
        }
        let mut tx = Transaction::new(guarded, moment.context, moment.level, level);
        if let Way::Rehearsed(command) = way {
            tx.command = command;
            tx.recorder = Some(RefCell::new(Recorder::new(A::FOREIGN_KEYS)));
        }
        let outcome = self.run_within_limits(&tx, way, function);
        tx.failure.take().map_or(Ok(()), Err)?;
        let panic =
            tx.panic.take().or_else(|| panic::catch_unwind(AssertUnwindSafe(|| write_reply(&outcome))).err());

        // Only the command's own savepoint ends those that it has left open.
        let lacks_savepoint = !has_savepoint && guarded.notes().has_savepoints;
        let is_misled = lacks_savepoint || (has_old_changes && guarded.notes().has_read_changes);
        let has_failed = outcome.is_err() || panic.is_some();
        let is_kept = !guarded.db.is_autocommit() && !is_misled && (!has_failed || tx.keeps_rows.get());
        end_command(guarded, has_savepoint, is_kept)?;
        if tx.controls.has_switched.get() {
            reset_switches(guarded)?;
        }
        let has_lost_batch = guarded.db.is_autocommit();
        if (has_failed || is_misled) && (tx.has_changed_schema.get() || has_lost_batch) {
            guarded.reload_schema()?;
        }
        self.has_changed_schema.set(self.has_changed_schema.get() || tx.has_changed_schema.get());
        self.is_vacuum_due.set(self.is_vacuum_due.get() || (is_kept && tx.controls.wants_vacuum.get()));
        Ok(Attempt {
            fate: match (is_misled, is_kept) {
                (true, _) => Fate::Misled,
                (false, true) => Fate::Kept,
                (false, false) => Fate::Undone,
            },
            outcome,
            effects: tx.recorder.take().map(|it| it.into_inner().finish()).unwrap_or_default(),
            aftermath: Aftermath { misfit: tx.misfit.take(), panic },
        })
    }

    /// Runs `function` as a query that sees the open transaction.
    pub(super) fn peek<T>(
        &self,
        moment: Moment,
        function: impl FnOnce(&Transaction<'_>) -> Result<T, Error>,
    ) -> rusqlite::Result<Result<T, Error>> {
        self.prepare_connection(moment, Way::Applied)?;
        let mut tx = Transaction::new(&self.guarded, moment.context, moment.level, 0);
        tx.is_read_only = true;
        self.guarded.activity().limit(A::MAX_STEPS.max(1), true);
        let outcome = tx.call(function);
        self.guarded.activity().limit(u64::MAX, false);
        tx.failure.take().map_or(Ok(outcome), Err)
    }

    /// Runs `function` and the checks at its end, with the limits on steps and on disk space.
    fn run_within_limits<T, E: From<Error>>(
        &self,
        tx: &Transaction<'_>,
        way: Way<'_>,
        function: impl FnOnce(&Transaction<'_>) -> Result<T, E>,
    ) -> Result<T, E> {
        let (environment, is_rehearsal) = (self.guarded.db.environment(), matches!(way, Way::Rehearsed(_)));
        environment.allowance.begin(is_rehearsal);
        if self.rules() >= Rules::Of020 && !matches!(way, Way::Replayed(_)) {
            environment.activity.limit(A::MAX_STEPS.max(1), is_rehearsal);
        }
        let outcome = tx.call(function);
        environment.activity.limit(u64::MAX, false);
        let outcome = outcome.and_then(|reply| Ok(check_end(tx).map(|()| reply)?));
        environment.allowance.end();
        outcome
    }

    /// Makes the connection forget the earlier commands, which a node that has restarted would not know.
    ///
    /// Only a statement can reset `changes()`, and few programs call that function. So it is reset only after its first
    /// call. Returns whether it still has the count of an earlier command.
    fn prepare_connection(
        &self,
        Moment { context, lacks_space, .. }: Moment,
        way: Way<'_>,
    ) -> rusqlite::Result<bool> {
        let (guarded, rules) = (&self.guarded, self.rules());
        let (has_keys, is_scarce) = match way {
            Way::Applied | Way::Rehearsed(_) => (A::FOREIGN_KEYS || rules < Rules::Of019, lacks_space),
            Way::Replayed(has_keys) => (has_keys, false),
        };
        guarded.notes().rules = rules;
        guarded.notes().scarcity = is_scarce.then(Scarcity::default);
        guarded.db.environment().time.store(context.unix_ms.max(1), Relaxed);
        guarded.db.environment().has_met_full_disk.store(false, Relaxed);
        guarded.db.set_db_config(SQLITE_DBCONFIG_ENABLE_FKEY, has_keys)?;
        guarded.db.forget_last_rowid();
        if guarded.db.changes() != 0 && guarded.notes().has_read_changes {
            guarded.run("DELETE FROM quorate_records WHERE false")?;
        }
        Ok(guarded.db.changes() != 0)
    }
}

/// Keeps or undoes the command, unless SQLite has ended the whole transaction.
fn end_command(guarded: &Guarded, has_savepoint: bool, is_kept: bool) -> rusqlite::Result<()> {
    match (guarded.db.is_autocommit(), has_savepoint, is_kept) {
        (true, ..) | (false, false, true) => Ok(()),
        (false, false, false) => guarded.run("ROLLBACK TRANSACTION quorate_records"),
        (false, true, true) => guarded.run("RELEASE quorate_records"),
        (false, true, false) => {
            guarded.run("ROLLBACK TO quorate_records")?;
            guarded.run("RELEASE quorate_records")
        }
    }
}

/// Checks what must hold between two commands. Whatever could fail at the commit fails here, where that is a reply.
fn check_end(tx: &Transaction<'_>) -> Result<(), Error> {
    if tx.guarded.db.has_deferred_violations() {
        return Err(tx.reply(Error::of_foreign_key(FOREIGN_KEY)));
    }
    let schema = tx.guarded.notes().schema;
    if schema.has_deferred_keys || tx.has_changed_schema.get() {
        // A command that cures an orphan leaves SQLite's count of violations below zero, which would fail the commit.
        // Compiling this pragma resets the count. Running it would also discard all prepared statements.
        tx.own(|it| it.db.prepare("PRAGMA defer_foreign_keys = OFF").map(drop))?;
    }
    // An ignored insert advances the sequence without any row.
    let is_used_up = "SELECT 1 FROM sqlite_sequence WHERE seq = ?";
    if schema.has_sequences && tx.own(|it| it.db.prepare_cached(is_used_up)?.exists([i64::MAX]))? {
        return Err(Error::refused(LAST_ROWID));
    }
    let drops = tx.drops.borrow();
    if !drops.is_empty()
        && let Some((child, parent)) = tx.own(|it| drops.finish(&it.db))?
    {
        return Err(tx.reply(Error::of_foreign_key(format!(
            "after DROP TABLE, rows of {child} refer to missing rows of {parent}, so nothing was changed; to rebuild a \
             table, create the new table, copy all rows, drop the old table and rename the new one, in one command"
        ))));
    }
    tx.end_controls()?;
    if tx.is_schema_stale.get() {
        tx.own(Guarded::reload_schema)?;
    } else if schema.has_virtual_tables {
        tx.own(Guarded::flush)?;
    }
    let notes = tx.guarded.notes();
    if notes.rules == Rules::Of017 && tx.has_changed_schema.get() && notes.dates.are_stored() {
        Err(Error::refused(NOT_UPGRADED))
    } else {
        Ok(())
    }
}
