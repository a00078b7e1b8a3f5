//! The records that a database stores for its replica.
//!
//! Their bytes are those of a snapshot's head (`snapshot.rs`), cut into parts that change separately. Reading
//! them puts the head together again, so both use one parser.
//!
//! ```text
//! key 0       format u32 = 1 | cluster u128 | node u64 | disk u128 | the header of a snapshot in format 4
//! key 1       the catalog, once it has been changed
//! other keys  the session or the idempotency key with that id, which is above 1
//! ```
//!
//! Each value ends with an XXH3 checksum of 8 bytes, which is seeded with the key. Numbers are little-endian.

use alloc::vec::Vec;

use bytes::{Buf, BufMut};

use crate::checksum;
use crate::raft::{DiskId, NodeId};
use crate::replica::apply::Machine;
use crate::replica::session::Stored;
use crate::replica::snapshot::{Clocks, WITH_CATALOG, write_catalog, write_header, write_stored};
use crate::replica::unix_time::UnixTime;
use crate::replica::{Catalog, ReplicaRestorer, RestoreError, Restored, Restorer, StateKind, StateMachine};

const FORMAT: u32 = 1;
const POSITION: u64 = 0;
const CATALOG: u64 = 1;

/// A new value for the record with a key, or `None` to delete the record.
pub(super) type Change = (u64, Option<Vec<u8>>);

/// The data directory to which a database belongs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Home {
    pub(crate) cluster: u128,
    pub(crate) node: NodeId,
    pub(crate) disk: DiskId,
}

fn record(key: u64, write: impl FnOnce(&mut Vec<u8>)) -> Change {
    let mut value = Vec::new();
    write(&mut value);
    value.put_u64_le(checksum::of(&value, key));
    (key, Some(value))
}

/// Returns the position of `machine`, and the records that have changed since the last call.
pub(super) fn changed<S>(machine: &mut Machine<S>, home: Home, has_new_catalog: bool) -> Vec<Change> {
    let Machine { applied, stamp, unix, version, .. } = *machine;
    let mut records = Vec::from([record(POSITION, |out| {
        out.put_u32_le(FORMAT);
        out.put_u128_le(home.cluster);
        out.put_u64_le(home.node.0);
        out.put_u128_le(home.disk.0);
        write_header(WITH_CATALOG, applied, Clocks { stamp, unix }, version, machine.sessions.records(), out);
    })]);
    if has_new_catalog && !planted!("catalog-is-not-stored") {
        records.push(record(CATALOG, |out| write_catalog(&machine.catalog, out)));
    }
    for (id, stored) in machine.sessions.take_changes() {
        let has_replies = |it: Stored<'_>| !matches!(it, Stored::Session(_, it) if it.replies.is_empty());
        if planted!("replies-are-not-stored") && stored.is_some_and(has_replies) {
            continue;
        }
        records.push(stored.map_or((id, None), |it| record(id, |out| write_stored(it, version, out))));
    }
    records
}

/// Returns the changes after which a database with the records `old` has exactly those of `machine`. An import has usually
/// brought most of them already, and millions of keys should not be written twice.
pub(super) fn all<S>(machine: &mut Machine<S>, home: Home, mut old: Vec<(u64, Vec<u8>)>) -> Vec<Change> {
    old.sort_unstable_by_key(|(key, _)| *key);
    let mut old = old.into_iter().filter(|(key, _)| *key > CATALOG).peekable();
    let mut records = changed(machine, home, true);
    for stored in machine.sessions.stored() {
        let (id, value) = record(stored.id(), |out| write_stored(stored, machine.version, out));
        while let Some((stale, _)) = old.next_if(|(key, _)| *key < id) {
            records.push((stale, None));
        }
        if old.next_if(|(key, _)| *key == id).map(|(_, value)| value) != value {
            records.push((id, value));
        }
    }
    records.extend(old.map(|(stale, _)| (stale, None)));
    records
}

/// Parses all `records` of a database. The result has an empty placeholder as its state.
pub(super) fn read<S: StateMachine>(
    kind: &'static StateKind<S>,
    mut records: Vec<(u64, Vec<u8>)>,
) -> Result<(Home, Restored<S>), RestoreError> {
    records.sort_unstable_by_key(|(key, _)| *key);
    let mut values = Vec::with_capacity(records.len());
    for (key, value) in &records {
        let intact =
            value.split_last_chunk().filter(|(it, sum)| checksum::of(it, *key).to_le_bytes() == **sum);
        values.push((*key, intact.ok_or(RestoreError::Malformed("a record has a wrong checksum"))?.0));
    }
    let mut values = values.into_iter().peekable();
    let position = values.next_if(|(key, _)| *key == POSITION);
    let (_, mut header) = position.ok_or(RestoreError::Malformed("the record of the position is missing"))?;
    let short = |_| RestoreError::Length;
    match header.try_get_u32_le().map_err(short)? {
        FORMAT => {}
        other => return Err(RestoreError::Version(other)),
    }
    let home = Home {
        cluster: header.try_get_u128_le().map_err(short)?,
        node: NodeId(header.try_get_u64_le().map_err(short)?),
        disk: DiskId(header.try_get_u128_le().map_err(short)?),
    };
    let (mut restorer, mut catalog) = (ReplicaRestorer::of_kind(kind), Vec::new());
    write_catalog(&Catalog::default(), &mut catalog);
    restorer.push(header)?;
    restorer.push(values.next_if(|(key, _)| *key == CATALOG).map_or(&catalog, |(_, value)| value))?;
    if restorer.missing_sessions() != values.len() as u64 {
        return Err(RestoreError::Malformed("the number of sessions is wrong"));
    }
    values.try_for_each(|(_, session)| restorer.push(session))?;
    Ok((home, restorer.finish_with(|_| Ok((kind.empty)(0)))?))
}

/// Returns the mapping to Unix time that the `records` of a database of `S` hold.
pub(in crate::replica) fn unix_time_in<S: StateMachine>(records: Vec<(u64, Vec<u8>)>) -> Option<UnixTime> {
    read(StateKind::<S>::of_type(), records).ok().map(|(_, restored)| restored.unix)
}
