//! Passes the internal commands and the outages to the writer.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use quorate_core::Context;
use quorate_core::internal::{Internals, Timer};
use quorate_core::replica::StateError;
use quorate_core::time::Millis;

use super::Sqlite;
use crate::writer::Writer;
use crate::{App, lock};

impl<A: App> Internals for Sqlite<A> {
    fn rehearse_internal(
        &mut self,
        context: Context,
        command: &[u8],
        reply: &mut Vec<u8>,
        effects: &mut Vec<u8>,
    ) -> Result<(), StateError> {
        let shared = Arc::clone(&self.shared);
        let moment = (context, shared.refuses_growth.load(Relaxed));
        self.try_write(Some(context.index), |writer| {
            shared.space.without_verdicts(|| writer.rehearse_internal(moment, command, reply, effects))
        })
    }

    fn follow_internal(&mut self, command: &[u8], reply: &[u8]) -> Result<(), StateError> {
        self.tell(|writer| writer.follow_internal(command, reply))
    }

    fn has_timers(&self) -> bool {
        A::HAS_DEADLINES || A::AFTER_OUTAGE.is_some()
    }

    fn next_timer(&mut self, context: Context) -> Result<Option<Timer>, StateError> {
        let (timer, warning) =
            self.try_write(None, |writer| Ok((writer.next_timer(context)?, writer.timers.warning.take())))?;
        if let Some(warning) = warning {
            lock(&self.shared.warnings).timers = Some((warning, Instant::now()));
        }
        Ok(timer)
    }

    fn note_outage(&mut self, gap_ms: Millis) -> Result<(), StateError> {
        self.tell(|writer| writer.note_outage(gap_ms))
    }
}

impl<A: App> Sqlite<A> {
    /// Like [`write`](Self::write), for `work` that cannot fail.
    pub(super) fn tell(&mut self, work: impl FnOnce(&mut Writer<A>)) -> Result<(), StateError> {
        self.write(|writer| {
            work(writer);
            Ok::<_, StateError>(())
        })
    }
}
