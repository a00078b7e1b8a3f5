//! The job that does a database's daily work: runs queries, applies entries in one transaction, and syncs.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use super::export::Exported;
use super::records::{self, Home};
use super::{CannotApply, Casts, Damaged, Durable, QUERY_LANES, RawReader, StateError};
use crate::raft::{Entry, EntryKind, Fault, LogIndex};
use crate::replica::apply::{Effect, Machine};
use crate::replica::envelope::is_fragment;
use crate::replica::failed_entry::Progress;
use crate::replica::panics::Panic;
use crate::replica::rehearsal::Stage;
use crate::replica::visits::PreparedVisit;
use crate::replica::{Catalog, Kind, Outcome, StateMachine, Supervisor, Tag, View};
use crate::time::Millis;

/// The total length in bytes after which a batch takes no further query, or no further entry. The replies stay
/// in memory until the batch has ended.
pub(super) const REPLY_BYTES: usize = 4 << 20;

/// The reason why a batch has failed. Its transaction was not committed, or nobody knows whether it was.
#[derive(Debug)]
pub(crate) enum Failure {
    State(StateError),
    /// An entry cannot be applied, for example because this build is too old for it.
    Entry(Fault),
}

impl From<StateError> for Failure {
    fn from(error: StateError) -> Self {
        Self::State(error)
    }
}

/// What a batch does after its commit. Each variant includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Ending {
    Nothing,
    Sync,
    /// The log is cut at the batch's last entry.
    Checkpoint,
    /// The database is exported for a follower.
    Export,
}

/// The lent state, together with the work to do on it and the results.
pub(crate) struct Batch<S> {
    pub(super) machine: Machine<S>,
    pub(super) casts: Casts<S>,
    pub(super) home: Home,
    pub(super) queries: Vec<(Tag, Bytes)>,
    /// This node's wall-clock time, for the queries.
    pub(super) wall: Millis,
    /// Whether the reply to a query may be streamed.
    pub(super) in_chunks: bool,
    pub(super) supervisor: Option<Supervisor>,
    /// The inspections and backups, which run first.
    pub(super) visits: Vec<(Kind, PreparedVisit<S>)>,
    /// The number of readers to open after the commit.
    pub(super) readers: usize,
    /// The length in bytes below which an export fits on the disk.
    pub(super) room: u64,
    pub(super) entries: Vec<Entry>,
    /// What the batch does in place of applying its entries.
    pub(super) stage: Option<Stage>,
    pub(super) ending: Ending,
    /// The index at which a view for a fingerprint is due. The entries end there at the latest.
    pub(super) sample_at: Option<LogIndex>,
    pub(super) results: Results,
}

/// The results of a batch. The lists are shorter than the batch's own if its replies were long.
#[derive(Default)]
pub(super) struct Results {
    /// The nanoseconds that each visit has taken.
    pub(super) visit_costs: Vec<(Kind, u64)>,
    pub(super) answers: Vec<Effect>,
    pub(super) effects: Vec<Effect>,
    pub(super) readers: Vec<RawReader>,
    /// The export, or its estimated length if it does not fit.
    pub(super) exported: Option<Result<Exported, u64>>,
    pub(super) sample: Option<Box<dyn View>>,
    /// The panic that has ended the batch, and the result of rolling back. No entry of the batch is applied then.
    pub(super) panic: Option<(Box<Panic>, Result<(), StateError>)>,
    /// The [`CannotApply`] for which the batch was rolled back.
    pub(super) obstacle: Option<StateError>,
    failure: Option<Failure>,
    /// Whether the database has failed in a way that no import cures.
    is_broken: bool,
}

impl<S: StateMachine> Batch<S> {
    /// Returns a batch that only applies `entries`.
    pub(super) fn of_entries(
        mut machine: Machine<S>,
        casts: Casts<S>,
        home: Home,
        entries: Vec<Entry>,
    ) -> Self {
        machine.database = Some(casts.exclusive);
        Self {
            machine,
            casts,
            home,
            queries: Vec::new(),
            wall: 0,
            in_chunks: false,
            supervisor: None,
            visits: Vec::new(),
            readers: 0,
            room: 0,
            entries,
            stage: None,
            ending: Ending::Nothing,
            sample_at: None,
            results: Results::default(),
        }
    }

    /// Does all the work. This blocks for as long as the database does.
    pub(crate) fn run(&mut self) {
        let timed = |(kind, run): (_, PreparedVisit<S>)| {
            (kind, Supervisor::time(self.supervisor, || run(&self.machine)).1)
        };
        self.results.visit_costs = self.visits.drain(..).map(timed).collect();
        self.results.failure = match self.run_queries().and_then(|()| self.change()) {
            Ok(()) => self.end().err(),
            Err(Failure::State(error)) if error.is::<CannotApply>() => {
                self.results.obstacle = Some(error);
                self.database().roll_back().err().map(Failure::State)
            }
            Err(failure) => Some(failure),
        };
        self.results.is_broken = match &self.results.failure {
            Some(Failure::State(error)) => !error.is::<Damaged>(),
            Some(Failure::Entry(_)) => true,
            None => matches!(self.results.panic, Some((_, Err(_)))),
        };
    }

    /// Returns the reason why the batch has failed. The node must then halt, without using any result.
    pub(crate) fn take_failure(&mut self) -> Option<Failure> {
        self.results.failure.take()
    }

    pub(crate) fn interrupted_entry(&self) -> Option<LogIndex> {
        self.machine.interrupted_entry()
    }

    pub(crate) fn refused_entry(&self) -> Option<String> {
        self.machine.refused_entry()
    }

    /// Drops the results, and returns the database if it can still import a copy.
    pub(crate) fn into_database(self) -> Option<S> {
        (!self.results.is_broken).then_some(self.machine.state)
    }

    fn database(&mut self) -> &mut dyn Durable {
        (self.casts.exclusive)(&mut self.machine.state)
    }

    fn run_queries(&mut self) -> Result<(), Failure> {
        if !self.queries.is_empty()
            && !planted!("queries-hold-up-writes")
            && self.database().raw_reader()?.is_some()
        {
            self.readers = QUERY_LANES;
            return Ok(());
        }
        let mut replies = Replies::default();
        while let Some((_, query)) = self.queries.get(self.results.answers.len())
            && replies.total < REPLY_BYTES
        {
            let answer =
                self.machine.query(query, self.wall, self.in_chunks, self.supervisor, &mut replies.buffer);
            self.results.answers.push(replies.detach(answer.into()));
            if let Some(error) =
                self.database().take_error().filter(|_| !planted!("failed-query-is-answered"))
            {
                return Err(error.into());
            }
        }
        Ok(())
    }

    fn change(&mut self) -> Result<(), Failure> {
        match &mut self.stage {
            None => self.apply(),
            Some(Stage::Rehearse(job)) => job.run(&mut self.machine, self.casts.exclusive, self.supervisor),
            Some(Stage::Commit(has_new_catalog)) => {
                let has_new_catalog = *has_new_catalog;
                self.commit(has_new_catalog)
            }
            Some(Stage::RollBack) => Ok(self.database().roll_back()?),
        }
    }

    fn apply(&mut self) -> Result<(), Failure> {
        if self.entries.is_empty() {
            return Ok(());
        }
        let (mut replies, catalog) = (Replies::default(), self.machine.catalog.changed());
        let shared = self.database().shared_database();
        self.database().begin()?;
        while let Some(entry) = self.entries.get(self.results.effects.len())
            && (replies.total < REPLY_BYTES || self.machine.parts.len > 0)
        {
            if let Some(shared) = &shared {
                shared.refuse_growth(!self.machine.catalog.get(Catalog::LACKS_SPACE).is_empty());
            }
            let effect = match self.machine.try_entry(self.supervisor, entry, true, &mut replies.buffer) {
                Ok(effect) => effect.map_err(Failure::Entry)?,
                Err(panic) => return self.roll_back(panic),
            };
            self.results.effects.push(replies.detach(effect));
            if let Some(error) =
                self.database().take_error().filter(|_| !planted!("failed-command-is-skipped"))
            {
                self.machine.progress = Progress::Begun;
                return Err(error.into());
            } else if self.machine.parts.len == 0 && self.database().is_batch_full() {
                break;
            }
        }
        if planted!("records-have-their-own-transaction") {
            self.database().commit(&[])?;
            self.database().begin()?;
        }
        self.commit(self.machine.catalog.changed() != catalog)
    }

    fn commit(&mut self, has_new_catalog: bool) -> Result<(), Failure> {
        let records = records::changed(&mut self.machine, self.home, has_new_catalog);
        let committed = self.database().commit(&records);
        planted!("failed-commit-is-acknowledged" => return Ok(()));
        Ok(committed?)
    }

    #[cold]
    fn roll_back(&mut self, panic: Box<Panic>) -> Result<(), Failure> {
        // The failure of this node's database must not count against the command.
        self.database().take_error().map_or(Ok(()), Err)?;
        self.results.effects.clear();
        self.results.panic = Some((panic, self.database().roll_back()));
        Ok(())
    }

    fn end(&mut self) -> Result<(), Failure> {
        if self.results.panic.is_some() {
            return Ok(());
        }
        if self.ending >= Ending::Sync && !planted!("log-is-cut-before-the-state-syncs") {
            self.database().sync()?;
        }
        if self.ending == Ending::Export {
            let len = self.database().export_len().unwrap_or(0);
            self.results.exported =
                Some((len < self.room).then(|| Exported::of(&self.machine, self.casts)).ok_or(len));
        }
        if self.sample_at == Some(self.machine.applied.index) {
            self.results.sample = self.database().shared_database().and_then(|it| it.freeze());
        }
        while self.results.readers.len() < self.readers
            && let Some(reader) = self.database().raw_reader()?
        {
            self.results.readers.push(reader);
        }
        Ok(())
    }
}

/// Returns the entries of the next batch: the first of `entries` for which `fits` holds, given their number so far.
///
/// The records have no place for fragments. So a batch that has the first fragment of a request also has the entry
/// after the last.
pub(super) fn whole_requests<'a>(
    entries: impl Iterator<Item = &'a Entry>,
    fits: impl Fn(usize, &Entry) -> bool,
) -> Vec<Entry> {
    let (mut taken, mut whole) = (Vec::new(), 0);
    for entry in entries {
        if taken.len() == whole && !fits(whole, entry) {
            break;
        }
        taken.push(entry.clone());
        if entry.kind != EntryKind::Command
            || !is_fragment(&entry.data)
            || planted!("batch-ends-within-fragments")
        {
            whole = taken.len();
        }
    }
    taken.truncate(whole);
    taken
}

/// The buffer into which the state machine writes a reply, and the total length of the replies so far.
#[derive(Default)]
struct Replies {
    buffer: Vec<u8>,
    total: usize,
}

impl Replies {
    /// Returns `effect` in a form that does not refer to the buffer, and empties the buffer.
    fn detach(&mut self, effect: Effect) -> Effect {
        let effect = match effect {
            Effect::Written => Effect::Outcome(Outcome::Reply(Bytes::copy_from_slice(&self.buffer))),
            other => other,
        };
        self.total += self.buffer.len();
        self.buffer.clear();
        effect
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::{DiskId, NodeId};
    use crate::replica::StateKind;
    use crate::replica::testing::Tape;

    #[test]
    fn batch_gives_its_database_back_unless_it_has_broken_that() {
        for is_broken in [false, true] {
            let casts = Casts::<Tape> { shared: |_| unreachable!(), exclusive: |_| unreachable!() };
            let home = Home { cluster: 1, node: NodeId(1), disk: DiskId(1) };
            let mut batch = Batch::of_entries(Machine::empty(StateKind::of_type()), casts, home, Vec::new());
            batch.results.is_broken = is_broken;
            assert_eq!(batch.into_database().is_none(), is_broken);
        }
    }
}
