//! Replaces the content of a database by a snapshot, while a job reads the snapshot's file.

use super::records::{self, Home};
use super::{Casts, Import, StateError};
use crate::replica::apply::Machine;
use crate::replica::{ReplicaRestorer, RestoreError, Restored, Restorer, StateKind, StateMachine};

/// A restorer that holds the database, and passes it the chunks of a snapshot.
pub(crate) struct Importer<S: StateMachine> {
    state: S,
    casts: Casts<S>,
    home: Home,
    parser: ReplicaRestorer<S>,
    /// The result of the steps so far, or `None` before the first. After an error, the rest of the file is only
    /// verified, because a damaged file would be the real cause.
    outcome: Option<Result<(), StateError>>,
}

/// A database that has imported a snapshot and has synced, with the sessions and the position of that snapshot.
pub(crate) struct Imported<S>(pub(super) Machine<S>);

impl<S> Imported<S> {
    pub(crate) fn into_database(self) -> S {
        self.0.state
    }
}

impl<S: StateMachine> Importer<S> {
    pub(super) fn new(state: S, casts: Casts<S>, home: Home) -> Self {
        Self {
            parser: ReplicaRestorer::for_state(StateKind::of(&state), true),
            state,
            casts,
            home,
            outcome: None,
        }
    }
}

impl<S: StateMachine> Restorer for Importer<S> {
    type State = Result<Imported<S>, StateError>;

    fn push(&mut self, bytes: &[u8]) -> Result<(), RestoreError> {
        let database = (self.casts.exclusive)(&mut self.state);
        let outcome = self.outcome.get_or_insert_with(|| {
            super::end_rehearsal(database);
            database.import(Import::Begin)
        });
        let mut sink = |chunk: &[u8]| {
            if outcome.is_ok() {
                *outcome = database.import(Import::Chunk(chunk));
            }
        };
        self.parser.push_to(bytes, Some(&mut sink))
    }

    fn finish(self) -> Result<Self::State, RestoreError> {
        let Self { state, casts, home, parser, outcome } = self;
        let restored = parser.finish_with(|_| Ok(state))?;
        Ok(outcome.unwrap_or(Ok(())).and_then(|()| complete(restored, casts, home)))
    }
}

/// Ends the import, and gives the database the records of the snapshot.
fn complete<S: StateMachine>(
    mut restored: Restored<S>,
    casts: Casts<S>,
    home: Home,
) -> Result<Imported<S>, StateError> {
    let database = (casts.exclusive)(&mut restored.state);
    database.import(Import::End)?;
    // An import may bypass the transactions, for example by renaming a file. The records must not become durable
    // before the data, because a start would then take the old data for the snapshot's.
    if !planted!("records-overtake-an-import") {
        database.sync()?;
    }
    let mut stored = database.records()?;
    planted!("old-records-outlive-an-import" => stored.clear());
    let mut machine = Machine::restored(restored);
    machine.sessions.track_changes();
    let records = records::all(&mut machine, home, stored);
    let database = (casts.exclusive)(&mut machine.state);
    database.begin()?;
    database.commit(&records)?;
    if !planted!("import-is-not-synced") {
        database.sync()?;
    }
    Ok(Imported(machine))
}
