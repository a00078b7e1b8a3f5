//! Finds the chunks of an exported database in a snapshot, without knowing the type of the database.

use alloc::vec::Vec;

use super::NoRestorer;
use crate::replica::{Context, ReplicaRestorer, RestoreError, Restorer, StateKind, StateMachine};

/// Parses a replica's snapshot, and skips everything before the export.
#[derive(Debug)]
pub(crate) struct Unpacker(ReplicaRestorer<AnyDatabase>);

impl Unpacker {
    pub(crate) fn new() -> Self {
        Self(ReplicaRestorer::for_state(StateKind::of_type(), true))
    }

    pub(crate) fn push(&mut self, bytes: &[u8], sink: &mut dyn FnMut(&[u8])) -> Result<(), RestoreError> {
        self.0.push_to(bytes, Some(sink))
    }

    pub(crate) fn finish(self) -> Result<(), RestoreError> {
        self.0.finish().map(drop)
    }
}

/// A placeholder that supports every feature level.
struct AnyDatabase;

impl StateMachine for AnyDatabase {
    type View = Vec<u8>;
    type Restorer = NoRestorer<Self>;

    const LEVEL: u64 = u64::MAX;

    fn empty(_: u128) -> Self {
        Self
    }

    fn apply(&mut self, _: Context, _: &[u8], _: &mut Vec<u8>) {}

    fn query(&self, _: Context, _: &[u8], _: &mut Vec<u8>) {}

    fn view(&self) -> Vec<u8> {
        Vec::new()
    }

    fn restorer() -> NoRestorer<Self> {
        NoRestorer::default()
    }
}
