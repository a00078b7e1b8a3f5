//! Records what changes the state, for the watchers of an embedded node.
//!
//! The log alone is not enough: a retried command has two entries and runs once, and an expiry has no entry of its own.
//! The machine therefore keeps a *journal*. If another thread applies entries, it gets the journal too, and the replica
//! collects it when the state is back. A batch that a database fails to commit is therefore never reported.

use alloc::vec::Vec;

use bytes::Bytes;

use super::apply::{Effect, Machine};
use super::envelope::Envelope;
use super::{Context, Outcome, Replica, StateMachine};
use crate::raft::LogIndex;
use crate::time::Millis;

/// One change of a node's state.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Journaled {
    /// The first bytes have run as a command, and the second are its reply.
    Command(Context, Bytes, Bytes),
    /// The state's [deadline](StateMachine::next_deadline) has come, and it has expired what was due. A command with the
    /// same index may follow.
    Expiry(Context),
    /// The state has been [told of an outage](crate::Model::AFTER_OUTAGE) of this many milliseconds.
    Outage(Context, Millis),
    /// The changes up to this index are unknown, for example because a snapshot has replaced the state.
    Gap(LogIndex),
}

impl Journaled {
    /// Returns the index of the log entry that has caused the change.
    pub const fn index(&self) -> LogIndex {
        match self {
            Self::Command(context, ..) | Self::Expiry(context) | Self::Outage(context, _) => context.index,
            Self::Gap(index) => *index,
        }
    }

    pub(crate) const fn memory(&self) -> usize {
        size_of::<Self>()
            + if let Self::Command(_, command, reply) = self { command.len() + reply.len() } else { 0 }
    }
}

/// The changes that no watcher has got yet. `None` while nobody watches.
#[derive(Debug, Default)]
pub(super) struct Journal(Option<Vec<Journaled>>);

impl Journal {
    /// Takes the records of `machine`, and tells it whether to go on. Called before a machine leaves, and after one arrives.
    pub(super) fn collect<S: StateMachine>(&mut self, machine: &mut Machine<S>) {
        match &mut self.0 {
            Some(all) => all.append(machine.journal.get_or_insert_default()),
            None => machine.journal = None,
        }
    }

    /// Records that the changes up to the last entry of `machine` are unknown, as after a snapshot.
    pub(super) fn note_gap<S: StateMachine>(&mut self, machine: &mut Machine<S>) {
        self.collect(machine);
        planted!("snapshot-is-skipped-in-silence" => return);
        if let Some(all) = &mut self.0 {
            all.push(Journaled::Gap(machine.applied.index));
        }
    }

    /// Forgets the changes of the entry at `index` and of later entries.
    pub(super) fn truncate(&mut self, index: LogIndex) {
        if let Some(all) = &mut self.0 {
            all.retain(|change| change.index() < index);
        }
    }
}

impl<S: StateMachine> Replica<S> {
    /// Starts or stops recording. A state that is lent begins when it is back.
    pub(crate) fn keep_journal(&mut self, is_on: bool) {
        self.journal = Journal(is_on.then(|| self.journal.0.take().unwrap_or_default()));
        self.journal.collect(&mut self.machine);
    }

    /// Returns the changes since the last call, if there are any.
    #[inline]
    pub(crate) fn take_journal(&mut self) -> Option<Vec<Journaled>> {
        self.journal.0.as_ref()?;
        self.journal.collect(&mut self.machine);
        self.journal.0.as_mut().filter(|it| !it.is_empty()).map(core::mem::take)
    }
}

impl<S: StateMachine> Machine<S> {
    /// Records the expiry that is about to happen, if any is due.
    #[cold]
    pub(super) fn journal_expiry(&mut self) {
        let context = self.context();
        if self.state.next_deadline().is_some_and(|at| at <= context.unix_ms) {
            self.journal.iter_mut().for_each(|it| it.push(Journaled::Expiry(context)));
        }
    }

    /// Records the command in `envelope` if it has run. `written` is what it has appended to the buffer of replies.
    #[cold]
    pub(super) fn journal_command(&mut self, envelope: Envelope<'_>, effect: &Effect, written: &[u8]) {
        let (command, reply) = match (envelope, effect) {
            (Envelope::Write(command), Effect::Outcome(Outcome::Reply(shared))) => (command, &shared[..]),
            (Envelope::Write(command), _) | (Envelope::Once { command, .. }, Effect::Written) => {
                (command, written)
            }
            (Envelope::Once { command, .. }, _) if planted!("watcher-hears-of-a-retry") => (command, written),
            _ => return,
        };
        // A slice of the entry would keep the buffer of a whole frame alive.
        let change = Journaled::Command(
            self.context(),
            Bytes::copy_from_slice(command),
            Bytes::copy_from_slice(reply),
        );
        self.journal.get_or_insert_default().push(change);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_counts_the_memory_of_its_command_and_of_its_reply() {
        let change = Journaled::Command(Context::at(1, 0), "abc".into(), "de".into());
        assert_eq!(change.memory(), Journaled::Gap(1).memory() + 5);
    }
}
