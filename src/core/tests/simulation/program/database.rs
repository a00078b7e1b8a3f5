//! The program as a `Database`. The simulated journal has its storage, its digest and its faults.
//!
//! A row has the id of its write in its lower half. A rehearsal fills the upper half with a value that no other node
//! could repeat.

use std::sync::Arc;

use quorate_core::internal::SharedDatabase;
use quorate_core::internal::sim_parts::journal::{Call, Files, Journal, Readers};
use quorate_core::replica::{Context, Durable, Export, Import, StateError, StateMachine};
use quorate_core::time::Micros;
use quorate_core::typed::{Database, OnDisk, Reader};

use super::{Command, Progress, Query, RUNNING_HOST, Reply, SETS, State, Writes, panic_as_asked, spend};

const COMMIT_COST: Micros = 200;

/// One in this many writes has long effects, of this many bytes.
const LONG_EFFECTS: (u64, usize) = (16, 5_000);

pub struct Table {
    files: Files,
    journal: Journal,
    /// Covers the commands since the start or the last import.
    progress: Progress,
    /// The digest of the last commit, if the table rehearses.
    committed: Option<u128>,
}

const fn id_of(row: u64) -> usize {
    row as u32 as usize
}

impl Table {
    pub fn open(files: &Files, rehearses: bool) -> Self {
        let journal = Journal::open(files.clone());
        let committed = rehearses.then(|| journal.digest());
        Self { files: files.clone(), journal, progress: Progress::default(), committed }
    }

    /// Adds `row`, and returns the number of rows.
    fn insert(&mut self, context: Context, row: u64) -> Result<usize, StateError> {
        let before = self.journal.ids();
        assert!(
            before.iter().all(|it| id_of(*it) != id_of(row)),
            "exactly once: write {} runs again",
            id_of(row)
        );
        self.journal.apply(context, &row.to_le_bytes(), &mut Vec::new());
        self.journal.take_error().map_or(Ok(before.len() + 1), Err)
    }

    /// Returns what a command depends on. Its replay must find the same.
    fn circumstances(&self, context: Context) -> [u8; 32] {
        let all = [context.index, context.term, context.unix_ms, self.journal.digest() as u64];
        all.map(u64::to_le_bytes).as_flattened().try_into().expect("four numbers")
    }

    fn note_commit(&mut self) {
        self.committed = self.committed.map(|_| self.journal.digest());
    }

    fn committed_rows(&self) -> Vec<u64> {
        self.files.lock().content().ids.clone()
    }
}

fn answer(files: &Files, rows: &[u64], query: Query) -> Result<Reply, StateError> {
    let reply = query.answer(rows.len(), |id| rows.iter().any(|it| id_of(*it) == id));
    files.lock().enter(Call::Query).map(|()| reply)
}

impl Database for Table {
    type Command = Command;
    type Query = Query;
    type Reply = Reply;

    fn apply(&mut self, context: Context, command: Command) -> Result<Reply, StateError> {
        assert!(self.committed.is_none(), "the command at index {} was not rehearsed", context.index);
        let (panics, id) = (command.panics(self.journal.ids().len()), self.progress.run(context, command));
        let count = self.insert(context, id as u64)?;
        if panics {
            panic_as_asked();
        }
        Ok((count, false))
    }

    fn rehearses(&self) -> bool {
        self.committed.is_some()
    }

    fn rehearse(
        &mut self,
        context: Context,
        (command, _): (Command, &[u8]),
        effects: &mut Vec<u8>,
        write_reply: &mut dyn FnMut(&Reply),
    ) -> Result<(), StateError> {
        let (rows, migration) =
            (self.journal.ids(), self.files.lock().migration.as_ref().map(|it| it.1 as usize));
        let (panics, id) = (command.panics(rows.len()), self.progress.run(context, command));
        if panics {
            panic_as_asked();
        }
        if let Some(migration) = migration {
            let has_run = rows.iter().any(|it| id_of(*it) == migration);
            assert!(has_run || id == migration, "write {id} runs before the leader's migration");
            if has_run && id == migration {
                write_reply(&(rows.len(), false));
                return Ok(());
            }
        }
        let row = id as u64 | (3 * SETS.replace(SETS.get() + 1) + RUNNING_HOST.get() as u64) << 32;
        effects.extend(row.to_le_bytes().into_iter().chain(self.circumstances(context)));
        if (id as u64).is_multiple_of(LONG_EFFECTS.0) {
            effects.resize(LONG_EFFECTS.1, 0);
        }
        write_reply(&(self.insert(context, row)?, false));
        Ok(())
    }

    fn replay(&mut self, context: Context, _: &[u8], effects: &[u8]) -> Result<(), StateError> {
        let Some((row, rest)) = effects.split_first_chunk() else { return Ok(()) };
        assert!(
            rest.starts_with(&self.circumstances(context)),
            "the effects at {context:?} were rehearsed elsewhere"
        );
        spend(1);
        self.insert(context, u64::from_le_bytes(*row)).map(drop)
    }

    fn query(&self, _: Context, query: Query) -> Result<Reply, StateError> {
        answer(&self.files, &self.committed_rows(), query)
    }

    fn reader(&self) -> Result<Option<Reader<Query, Reply>>, StateError> {
        let Some(readers) = self.files.lock().readers else { return Ok(None) };
        let (files, mut rows) = (self.files.clone(), self.committed_rows());
        Ok(Some(Box::new(move |_, query| {
            if readers == Readers::Live {
                rows.clone_from(&files.lock().content().ids);
            }
            answer(&files, &rows, query)
        })))
    }

    fn digest(&self) -> u128 {
        self.committed.unwrap_or_else(|| self.journal.digest())
    }
}

impl Durable for Table {
    fn records(&self) -> Result<Vec<(u64, Vec<u8>)>, StateError> {
        self.journal.records()
    }

    fn begin(&mut self) -> Result<(), StateError> {
        self.journal.begin()
    }

    fn commit(&mut self, records: &[(u64, Option<Vec<u8>>)]) -> Result<(), StateError> {
        spend(COMMIT_COST);
        self.journal.commit(records).map(|()| self.note_commit())
    }

    fn roll_back(&mut self) -> Result<(), StateError> {
        self.progress = Progress::default();
        self.journal.roll_back()
    }

    fn sync(&mut self) -> Result<(), StateError> {
        self.journal.sync()
    }

    fn export(&self) -> Result<Export, StateError> {
        self.journal.export()
    }

    fn import(&mut self, step: Import<'_>) -> Result<(), StateError> {
        self.progress = Progress::default();
        self.journal.import(step).map(|()| self.note_commit())
    }

    fn shared_database(&self) -> Option<Arc<dyn SharedDatabase>> {
        self.journal.shared_database()
    }
}

impl State for OnDisk<Table> {
    fn writes(&self) -> Writes {
        self.committed_rows().into_iter().map(id_of).zip(1..).collect()
    }
}
