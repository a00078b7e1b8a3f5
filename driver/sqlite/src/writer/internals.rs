//! Runs the internal commands: the hooks of the app, an operator's SQL, and the conversion of the records of migrations.

use quorate_core::internal::{AFTER_OUTAGE, EXPIRE, SQL, Timer};
use quorate_core::time::Millis;
use quorate_core::typed::decode;
use quorate_core::{Context, planted};

use super::attempt::Moment;
use super::{Obstacle, Writer};
use crate::migration::Record;
use crate::script::{self, CONVERT};
use crate::{App, Error, Transaction};

impl<A: App> Writer<A> {
    /// Returns the moment of a command that may write on a disk that is short of space. Expiry frees space, and no call
    /// runs before a conversion.
    const fn moment_of_own(&self, context: Context) -> Moment {
        Moment { context, level: self.level, lacks_space: false }
    }

    pub(crate) fn note_outage(&mut self, gap_ms: Millis) {
        planted!("database-ignores-outages" => return);
        self.outage_ms = self.outage_ms.map(|it| it.saturating_add(gap_ms));
    }

    /// Returns the hook that is due first. The first `AFTER_OUTAGE` only starts the count of the outages.
    pub(crate) fn next_timer(&mut self, context: Context) -> Result<Option<Timer>, Obstacle> {
        self.timers.limit_pause(context.unix_ms);
        if A::AFTER_OUTAGE.is_some() && self.outage_ms != Some(0) {
            return Ok(Some(self.timers.after_outage()));
        }
        let deadline = self.peek(self.moment_of_own(context), A::next_deadline)?;
        Ok(self.timers.expire(context.unix_ms, deadline))
    }

    /// Runs an internal `command` at the leader, and appends its `reply` and its `effects`.
    pub(crate) fn rehearse_internal(
        &mut self,
        (context, lacks_space): (Context, bool),
        command: &[u8],
        reply: &mut Vec<u8>,
        effects: &mut Vec<u8>,
    ) -> Result<(), Obstacle> {
        let (moment, start) = (self.moment_of_own(context), reply.len());
        if let Some(sql) = command.strip_prefix(SQL).map(String::from_utf8_lossy) {
            let moment = (Moment { lacks_space, ..moment }, self.level);
            self.rehearse_function(moment, command, |tx| script::run(tx, &sql), effects, &mut |outcome| {
                reply.truncate(start);
                script::write_reply(outcome, reply);
            })?;
        } else {
            let (outage_ms, mut result) = (self.outage_ms.unwrap_or(0), Ok(false));
            let function = |tx: &Transaction<'_>| run::<A>(tx, command, outage_ms);
            self.rehearse_function((moment, 0), command, function, effects, &mut |it| result = it.clone())?;
            let trouble = match (command, &result) {
                (EXPIRE, Ok(false)) => {
                    Some("expire changes no row, although next_deadline has passed".into())
                }
                (EXPIRE, Err(error)) => Some(format!("expire has failed: {error}")),
                (AFTER_OUTAGE, Err(error)) => Some(format!("after_outage has failed: {error}")),
                _ => None,
            };
            self.timers.follow(context.unix_ms, trouble.as_deref());
            if let Err(error) = result {
                // An empty reply means success, and an error may have no text.
                reply.extend(trouble.unwrap_or_else(|| format!("{error}.")).bytes());
            }
        }
        self.follow_internal(command, &reply[start..]);
        Ok(())
    }

    /// Takes note of an internal `command` that has had this `reply`, at any node.
    pub(crate) fn follow_internal(&mut self, command: &[u8], reply: &[u8]) {
        match command {
            AFTER_OUTAGE if reply.is_empty() => self.outage_ms = Some(0),
            AFTER_OUTAGE | EXPIRE => {}
            // The records of the migrations may have changed.
            _ => self.has_changed_schema.set(true),
        }
    }
}

/// Runs a hook or a conversion, and returns whether that has changed any row.
fn run<A: App>(tx: &Transaction<'_>, command: &[u8], outage_ms: Millis) -> Result<bool, Error> {
    let before = tx.guarded.db.total_changes();
    match (command, command.strip_prefix(CONVERT)) {
        (EXPIRE, _) => A::expire(tx)?,
        (AFTER_OUTAGE, _) => {
            A::AFTER_OUTAGE.filter(|_| outage_ms > 0).map_or(Ok(()), |hook| hook(tx, outage_ms))?
        }
        (_, Some(records)) => tx.update_records(&decode::<Vec<Record>>(records)?)?,
        (_, None) => return Err("the leader's build does not know this command".into()),
    }
    Ok(tx.guarded.db.total_changes() != before)
}
