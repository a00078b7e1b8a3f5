//! Says at which entry a state has stopped. A fault has no field for that, and a panic passes no value at all. So the
//! machine notes how far it has come, and whoever holds it afterwards can ask.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;

use super::apply::Machine;
use super::envelope::Envelope;
use super::{Replica, StateKind, StateMachine};
use crate::raft::{LogIndex, Version};

/// How far a machine has come with the entry at its position.
#[derive(Debug)]
pub(super) enum Progress {
    Finished,
    Begun,
    /// The expiry before the entry has ended, and its command runs.
    Running,
    /// This build cannot read the entry, for the given reason.
    Refused(Box<str>),
}

impl Progress {
    #[cold]
    pub(super) fn refused<S: StateMachine>(
        kind: &StateKind<S>,
        envelope: Option<Envelope<'_>>,
        version: Version,
    ) -> Self {
        let why = match (envelope, kind.program) {
            (Some(Envelope::Write(command) | Envelope::Once { command, .. }), Some(it)) => {
                (it.check)(command, version).err()
            }
            _ => None,
        };
        Self::Refused(why.as_deref().unwrap_or("a newer build has written it").into())
    }
}

impl<S> Machine<S> {
    /// Returns the index of the entry that a panic or an error of the database has interrupted.
    pub(super) fn interrupted_entry(&self) -> Option<LogIndex> {
        matches!(self.progress, Progress::Begun | Progress::Running).then_some(self.applied.index)
    }

    /// Describes the entry that this build has refused.
    pub(super) fn refused_entry(&self) -> Option<String> {
        let Progress::Refused(why) = &self.progress else { return None };
        Some(format!("this build cannot read the log entry at index {}: {why}", self.applied.index))
    }
}

impl<S: StateMachine> Replica<S> {
    /// Returns the index of the entry that was being applied when a step panicked.
    pub(crate) fn interrupted_entry(&self) -> Option<LogIndex> {
        self.machine.interrupted_entry()
    }

    pub(crate) fn refused_entry(&self) -> Option<String> {
        self.machine.refused_entry()
    }
}
