//! Applies the rest of a log to the database of a stopped node, so that a new cluster can be founded from it.

use alloc::format;
use alloc::string::ToString;
use alloc::vec::Vec;
use core::fmt;

use super::batch::{Batch, Failure, whole_requests};
use super::export::Exported;
use super::import::Importer;
use super::jobs::BATCH_LEN;
use super::records::{self, Home};
use super::{Casts, Durable, StateError};
use crate::raft::{DiskId, Entry, LogId, NodeId, Stamp, Version};
use crate::replica::apply::Machine;
use crate::replica::{RestoreError, Restored, Restorer, StateKind, StateMachine, View};
use crate::time::Millis;

/// Takes the next bytes of a snapshot.
type Push<'a> = &'a mut dyn FnMut(&[u8]) -> Result<(), RestoreError>;

/// The database of a stopped node, with the position and the sessions that its records hold.
pub struct Survivor<S> {
    machine: Machine<S>,
    casts: Casts<S>,
    home: Home,
    /// The fragments of a request whose last entry has not come yet.
    unapplied: Vec<Entry>,
}

impl<S> fmt::Debug for Survivor<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Survivor").field("applied", &self.machine.applied).finish_non_exhaustive()
    }
}

impl<S: StateMachine + Durable> Survivor<S> {
    /// Reads the records of `state`, and changes nothing.
    pub fn open(state: S) -> Result<Self, StateError> {
        let stored = state.records()?;
        if stored.is_empty() {
            return Err("the database is new; check its path".into());
        }
        let (home, restored) = records::read(StateKind::<S>::of_type(), stored)
            .map_err(|error| format!("the node's records in the database cannot be read: {error}"))?;
        let mut machine = Machine::restored(Restored { state, ..restored });
        machine.sessions.track_changes();
        Ok(Self { machine, casts: Casts::new(), home, unapplied: Vec::new() })
    }

    /// Gives the new database `state` the snapshot of `cluster` whose bytes `snapshot` passes on. Without a snapshot, the
    /// position is before the log's first entry.
    pub fn import(
        state: S,
        cluster: u128,
        snapshot: Option<impl FnOnce(Push<'_>) -> Result<(), StateError>>,
    ) -> Result<Self, StateError> {
        if !state.records()?.is_empty() {
            return Err("the database has data, which a recovery would overwrite; open a new database".into());
        }
        let (casts, home) = (Casts::new(), Home { cluster, node: NodeId(0), disk: DiskId(0) });
        let mut machine = match snapshot {
            Some(read) => {
                let mut importer = Importer::new(state, casts, home);
                read(&mut |bytes| importer.push(bytes))?;
                importer.finish().map_err(|error| error.to_string())??.0
            }
            None => Machine::empty(StateKind::of_type()).with_state(state),
        };
        machine.sessions.track_changes();
        Ok(Self { machine, casts, home, unapplied: Vec::new() })
    }
}

impl<S: StateMachine> Survivor<S> {
    /// Returns the id of the database's cluster.
    pub const fn cluster(&self) -> u128 {
        self.home.cluster
    }

    /// Returns the last applied entry, with its timestamps and the cluster version.
    pub const fn position(&self) -> (LogId, Stamp, Version) {
        (self.machine.applied, self.machine.stamp, self.machine.version)
    }

    /// Returns the Unix time of an entry with `stamp`, if no correction of the clocks lies between the position and that
    /// entry.
    pub fn unix_ms(&self, stamp: Stamp) -> Millis {
        self.machine.unix.at(stamp.unix_ms)
    }

    /// Applies and commits `entries`, which directly follow those of the last call, or the position.
    pub fn apply(mut self, entries: &[Entry]) -> Result<Self, StateError> {
        self.unapplied.extend_from_slice(entries);
        while let next = whole_requests(self.unapplied.iter(), |count, _| count < BATCH_LEN)
            && !next.is_empty()
        {
            let mut batch = Batch::of_entries(self.machine, self.casts, self.home, next);
            batch.run();
            match batch.take_failure().or(batch.results.obstacle.take().map(Failure::State)) {
                Some(Failure::State(error)) => return Err(error),
                Some(Failure::Entry(fault)) => {
                    return Err(batch.refused_entry().unwrap_or_else(|| fault.to_string()).into());
                }
                None => drop(self.unapplied.drain(..batch.results.effects.len())),
            }
            self.machine = batch.machine;
        }
        Ok(self)
    }

    /// Returns the snapshot of the data and the sessions.
    pub fn view(&self) -> impl View + use<S> {
        Exported::of(&self.machine, self.casts)
    }
}
