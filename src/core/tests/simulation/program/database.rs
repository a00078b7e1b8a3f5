//! The program as a `Database`. The simulated journal has its storage, its digest and its faults.

use std::sync::Arc;

use quorate_core::internal::SharedDatabase;
use quorate_core::internal::sim_parts::journal::{Call, Files, Journal, Readers};
use quorate_core::replica::{Context, Durable, Export, Import, StateError, StateMachine};
use quorate_core::time::Micros;
use quorate_core::typed::{Database, OnDisk, Reader};

use super::{Command, Progress, Query, Reply, State, Writes, panic_as_asked, spend};

const COMMIT_COST: Micros = 200;

pub struct Table {
    files: Files,
    journal: Journal,
    /// Covers the commands since the start or the last import.
    progress: Progress,
}

impl Table {
    pub fn open(files: &Files) -> Self {
        Self { files: files.clone(), journal: Journal::open(files.clone()), progress: Progress::default() }
    }
}

fn answer(files: &Files, ids: &[u64], query: Query) -> Result<Reply, StateError> {
    let reply = query.answer(ids.len(), |id| ids.contains(&(id as u64)));
    files.lock().enter(Call::Query).map(|()| reply)
}

impl Database for Table {
    type Command = Command;
    type Query = Query;
    type Reply = Reply;

    fn apply(&mut self, context: Context, command: Command) -> Result<Reply, StateError> {
        let before = self.journal.ids();
        let (panics, id) = (command.panics(before.len()), self.progress.run(context, command) as u64);
        assert!(!before.contains(&id), "exactly once: write {id} runs again");
        self.journal.apply(context, &id.to_le_bytes(), &mut Vec::new());
        self.journal.take_error().map_or(Ok(()), Err)?;
        if panics {
            panic_as_asked();
        }
        Ok((before.len() + 1, false))
    }

    fn query(&self, _: Context, query: Query) -> Result<Reply, StateError> {
        answer(&self.files, &self.journal.ids(), query)
    }

    fn reader(&self) -> Result<Option<Reader<Query, Reply>>, StateError> {
        let Some(readers) = self.files.lock().readers else { return Ok(None) };
        let (files, mut ids) = (self.files.clone(), self.journal.ids());
        Ok(Some(Box::new(move |_, query| {
            if readers == Readers::Live {
                ids.clone_from(&files.lock().content().ids);
            }
            answer(&files, &ids, query)
        })))
    }

    fn digest(&self) -> u128 {
        self.journal.digest()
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
        self.journal.commit(records)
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
        self.journal.import(step)
    }

    fn shared_database(&self) -> Option<Arc<dyn SharedDatabase>> {
        self.journal.shared_database()
    }
}

impl State for OnDisk<Table> {
    fn writes(&self) -> Writes {
        self.journal.ids().into_iter().map(|id| id as usize).zip(1..).collect()
    }
}
