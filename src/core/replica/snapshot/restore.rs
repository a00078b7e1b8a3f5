//! Reads a replica's snapshot, in chunks of any length. The parent module describes the format.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;

use super::{FIRST, HEADER, RAISED, RAISED_HEADER, TIMED, TIMED_HEADER, WITH_CATALOG, WITH_PARTS};
use crate::raft::{CLUSTER_VERSION, LogId, Stamp, Version};
use crate::replica::durable::{Chunks, Sink};
use crate::replica::envelope::take_u64;
use crate::replica::parts::Parts;
use crate::replica::session::{KeptReply, Limits, Record, Session, Sessions, is_key};
use crate::replica::unix_time::UnixTime;
use crate::replica::{Catalog, MAX_NONCE, RestoreError, Restorer, SessionId, StateKind, StateMachine};
use crate::time::Millis;

/// Rebuilds a replica's state from the bytes that a [`ReplicaView`](super::ReplicaView) has written. The bytes may arrive in chunks
/// of any length.
pub struct ReplicaRestorer<S: StateMachine> {
    kind: &'static StateKind<S>,
    stage: Stage,
    /// The bytes received so far of a header, catalog or session that is split across chunks.
    partial: Vec<u8>,
    applied: LogId,
    stamp: Stamp,
    version: Version,
    unix: UnixTime,
    catalog: Catalog,
    /// The fragments of an unfinished long request, or `None` if the snapshot's format has no fragments.
    parts: Option<Parts>,
    sessions: Sessions,
    last_session: SessionId,
    state: S::Restorer,
    /// For a state on disk, the parser of the exported database, which takes the place of `state`.
    chunks: Option<Chunks>,
}

/// The section of the snapshot that the restorer expects next.
#[derive(Debug, Clone, Copy)]
enum Stage {
    Header,
    /// The catalog comes next. The value is the number of sessions that follow later.
    Catalog(u64),
    /// The total length of the request fragments comes next. The value is the number of sessions that follow
    /// later.
    PartsLength(u64),
    /// The request fragments are being read. The values are the number of sessions that follow, and the number
    /// of fragment bytes still to read.
    Parts(u64, usize),
    /// The sessions are being read. The value is the number of sessions still to read.
    Sessions(u64),
    State,
}

/// The complete state that was restored from a snapshot: the application's state, the sessions, the catalog and
/// the log position.
#[derive(Debug)]
pub struct Restored<S: StateMachine> {
    /// The application's state machine.
    pub state: S,
    pub(in crate::replica) sessions: Sessions,
    pub(in crate::replica) catalog: Catalog,
    pub(in crate::replica) parts: Parts,
    pub(in crate::replica) applied: LogId,
    pub(in crate::replica) stamp: Stamp,
    pub(in crate::replica) version: Version,
    pub(in crate::replica) unix: UnixTime,
    /// If `state` is only a placeholder for an exported database, the digest of that database.
    pub(in crate::replica) exported_digest: u128,
}

/// An overview of a snapshot's contents, for display to an operator.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Summary {
    /// The Unix time of the snapshot's last entry, in milliseconds.
    pub unix_ms: Millis,
    /// The cluster version at the snapshot's last entry.
    pub version: Version,
    /// The hash of the state, as [`Replica::digest`](crate::replica::Replica::digest) returned it at the snapshot's last
    /// entry.
    pub digest: u128,
    /// The number of keys in the state.
    pub keys: u64,
    /// The number of open sessions.
    pub sessions: usize,
    /// The cluster's metadata, such as users and `maxmemory`.
    pub catalog: Catalog,
}

impl<S: StateMachine> Restored<S> {
    /// Returns an overview of the restored state.
    pub(crate) fn summary(&self) -> Summary {
        Summary {
            unix_ms: self.unix.at(self.stamp.unix_ms),
            version: self.version,
            digest: self.state.digest().wrapping_add(self.catalog.digest()),
            keys: self.state.hooks().size().keys,
            sessions: self.sessions.len(),
            catalog: self.catalog.clone(),
        }
    }

    /// Returns the term and index of the last entry that the state includes. They must match those in the
    /// snapshot's id.
    pub fn applied(&self) -> LogId {
        self.applied
    }

    /// Returns the cluster version at the snapshot's last entry.
    pub fn version(&self) -> Version {
        self.version
    }
}

impl<S: StateMachine> ReplicaRestorer<S> {
    /// Creates a restorer that has not received any bytes yet.
    pub fn new() -> Self {
        Self::of_kind(StateKind::of_type())
    }

    pub(crate) fn of_kind(kind: &'static StateKind<S>) -> Self {
        Self {
            kind,
            stage: Stage::Header,
            partial: Vec::new(),
            applied: LogId::ZERO,
            stamp: Stamp::default(),
            version: Version::FIRST,
            unix: UnixTime::default(),
            catalog: Catalog::default(),
            parts: None,
            sessions: Sessions::default(),
            last_session: 0,
            state: (kind.restorer)(),
            chunks: None,
        }
    }

    /// Creates a restorer for a state in memory or on disk. For a state on disk, the restorer only checks the
    /// form of the exported database, and its result has an empty placeholder as the state.
    pub(crate) fn for_state(kind: &'static StateKind<S>, is_on_disk: bool) -> Self {
        Self { chunks: is_on_disk.then(Chunks::default), ..Self::of_kind(kind) }
    }

    /// Moves bytes from the front of `chunk` to `partial` until `partial` has `len` bytes. Returns whether it
    /// has reached that length.
    fn gather(&mut self, len: usize, chunk: &mut &[u8]) -> bool {
        let missing = len.saturating_sub(self.partial.len()).min(chunk.len());
        let (taken, rest) = chunk.split_at(missing);
        self.partial.extend_from_slice(taken);
        *chunk = rest;
        self.partial.len() >= len
    }

    /// Moves bytes from `chunk` to `partial` until `partial` holds a whole record that is prefixed with its
    /// `u32` length. Returns whether the record is complete.
    fn gather_sized(&mut self, chunk: &mut &[u8]) -> bool {
        self.gather(4, chunk)
            && Fields(&self.partial)
                .u32()
                .is_ok_and(|len| self.gather((len as usize).saturating_add(4), chunk))
    }

    /// Returns the number of sessions that the restorer still expects, once it has read the catalog.
    pub(in crate::replica) fn missing_sessions(&self) -> u64 {
        if let Stage::Sessions(left) = self.stage { left } else { 0 }
    }

    pub(crate) fn state_mut(&mut self) -> &mut S::Restorer {
        &mut self.state
    }

    /// Returns the snapshot's log time, and the milliseconds by which Unix time is ahead of it. Both are 0
    /// until the header has been read.
    pub(crate) fn time(&self) -> (Millis, i64) {
        (self.stamp.unix_ms, self.unix.offset)
    }

    /// Parses the complete header in `partial`. Fails if this build does not support the snapshot's format,
    /// cluster version or state machine feature level.
    fn header(&mut self) -> Result<(), RestoreError> {
        let mut fields = Fields(&self.partial);
        let form = fields.u32()?;
        if !matches!(form, FIRST..=WITH_PARTS) {
            return Err(RestoreError::Version(form));
        }
        self.applied = LogId::new(fields.u64()?, fields.u64()?);
        self.stamp = Stamp { unix_ms: fields.u64()?, cluster_ms: fields.u64()? };
        let sessions = fields.u64()?;
        self.parts = (form == WITH_PARTS).then(Parts::default);
        self.stage = if form >= WITH_CATALOG { Stage::Catalog(sessions) } else { stage_after(sessions) };
        if form >= RAISED {
            let cluster = fields.u32()?;
            self.version = Version::new(u16::try_from(cluster).unwrap_or(u16::MAX), fields.u64()?);
            if !Version::new(CLUSTER_VERSION, (self.kind.level)()).covers(&self.version) {
                return Err(RestoreError::Version(cluster));
            }
        }
        if form >= TIMED {
            let (offset, since, from) = (fields.u64()?.cast_signed(), fields.u64()?, fields.u64()?);
            self.unix = UnixTime { offset, since, from, is_gentle: self.version.can_align_time() };
        }
        self.state.note_version(self.version);
        self.partial.clear();
        Ok(())
    }

    /// Returns the length of the header, which depends on the format number in its first four bytes.
    fn header_len(&self) -> usize {
        match Fields(&self.partial).u32() {
            Ok(RAISED) => RAISED_HEADER,
            Ok(TIMED..=WITH_PARTS) => TIMED_HEADER,
            _ => HEADER,
        }
    }

    /// Parses the complete record of a session or a key in `partial`, and adds it.
    fn session(&mut self) -> Result<(), RestoreError> {
        let compact =
            Record::read(&self.partial).filter(|it| is_key(it.0.id) && self.version.has_compact_keys());
        let id = if let Some((key, _)) = compact {
            self.check_order(key.id, key.used_ms)?;
            self.sessions.restore_key(key);
            key.id
        } else {
            let (id, session) = read_session(self.partial.get(4..).unwrap_or_default())?;
            self.check_order(id, session.used_ms)?;
            if is_key(id) {
                self.sessions
                    .restore_key(Record::of_session(id, &session).ok_or(RestoreError::Malformed("a key"))?);
            } else if !self.sessions.insert(id, session) {
                return Err(RestoreError::Malformed("two sessions have one nonce"));
            }
            id
        };
        self.last_session = id;
        self.partial.clear();
        Ok(())
    }

    /// Checks the id and the time of a session or a key against the header and the earlier records.
    fn check_order(&self, id: SessionId, used_ms: Millis) -> Result<(), RestoreError> {
        // A successor's ids are indexes plus a number that only its cluster id tells.
        let highest = if self.version.has_unique_sessions() {
            self.applied.index.saturating_add(1 << 47)
        } else {
            self.applied.index
        };
        if id <= self.last_session || (id > highest && !(is_key(id) && self.version.has_keys())) {
            return Err(RestoreError::Malformed("a session's id is out of order"));
        }
        if used_ms > self.stamp.cluster_ms {
            return Err(RestoreError::Malformed("a session was used after the snapshot"));
        }
        Ok(())
    }
}

fn stage_after(sessions: u64) -> Stage {
    if sessions == 0 { Stage::State } else { Stage::Sessions(sessions) }
}

impl<S: StateMachine> Default for ReplicaRestorer<S> {
    fn default() -> Self {
        Self::new()
    }
}

impl<S: StateMachine> fmt::Debug for ReplicaRestorer<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReplicaRestorer")
            .field("stage", &self.stage)
            .field("applied", &self.applied)
            .finish_non_exhaustive()
    }
}

impl<S: StateMachine> ReplicaRestorer<S> {
    /// Consumes the next bytes of the snapshot. `sink` gets each complete chunk of an exported database.
    pub(in crate::replica) fn push_to(
        &mut self,
        mut chunk: &[u8],
        sink: Option<Sink<'_>>,
    ) -> Result<(), RestoreError> {
        while !chunk.is_empty() {
            match self.stage {
                Stage::Header => {
                    if self.gather(4, &mut chunk) && self.gather(self.header_len(), &mut chunk) {
                        self.header()?;
                    }
                }
                Stage::Catalog(sessions) => {
                    if self.gather_sized(&mut chunk) {
                        let catalog = self.partial.get(4..).and_then(Catalog::decode);
                        self.catalog = catalog.ok_or(RestoreError::Malformed("the catalog"))?;
                        self.partial.clear();
                        self.stage = if self.parts.is_some() {
                            Stage::PartsLength(sessions)
                        } else {
                            stage_after(sessions)
                        };
                    }
                }
                Stage::PartsLength(sessions) => {
                    if self.gather(4, &mut chunk) {
                        self.stage = Stage::Parts(sessions, Fields(&self.partial).u32()? as usize);
                        self.partial.clear();
                    }
                }
                Stage::Parts(sessions, left) => {
                    let part;
                    (part, chunk) = chunk.split_at(left.min(chunk.len()));
                    self.parts.iter_mut().for_each(|it| it.add(it.len as u64, Bytes::copy_from_slice(part)));
                    self.stage = if part.len() < left {
                        Stage::Parts(sessions, left - part.len())
                    } else {
                        stage_after(sessions)
                    };
                }
                Stage::Sessions(left) => {
                    if self.gather_sized(&mut chunk) {
                        self.session()?;
                        if left == 1 && !self.sessions.index_keys() {
                            return Err(RestoreError::Malformed("two keys have one name"));
                        }
                        self.stage = stage_after(left - 1);
                    }
                }
                Stage::State => {
                    return match &mut self.chunks {
                        Some(chunks) => chunks.push(chunk, sink),
                        None => self.state.push(chunk),
                    };
                }
            }
        }
        Ok(())
    }

    /// Returns everything that the snapshot has before the application's state, together with `state`.
    pub(in crate::replica) fn finish_with(
        self,
        state: impl FnOnce(S::Restorer) -> Result<S, RestoreError>,
    ) -> Result<Restored<S>, RestoreError> {
        let Stage::State = self.stage else { return Err(RestoreError::Length) };
        Ok(Restored {
            exported_digest: self.chunks.map(Chunks::finish).transpose()?.unwrap_or(0),
            state: state(self.state)?,
            sessions: self.sessions,
            catalog: self.catalog,
            parts: self.parts.unwrap_or_default(),
            applied: self.applied,
            stamp: self.stamp,
            version: self.version,
            unix: self.unix,
        })
    }
}

impl<S: StateMachine> Restorer for ReplicaRestorer<S> {
    type State = Restored<S>;

    fn push(&mut self, chunk: &[u8]) -> Result<(), RestoreError> {
        self.push_to(chunk, None)
    }

    fn finish(self) -> Result<Restored<S>, RestoreError> {
        match self.chunks {
            Some(_) => {
                let empty = self.kind.empty;
                self.finish_with(|_| Ok(empty(0)))
            }
            None => self.finish_with(Restorer::finish),
        }
    }
}

pub(super) fn read_session(record: &[u8]) -> Result<(SessionId, Session), RestoreError> {
    let mut fields = Fields(record);
    let (id, floor, used_ms) = (fields.u64()?, fields.u64()?, fields.u64()?);
    let limits = Limits { window: fields.u64()?, reply_bytes: fields.u64()?, ttl_ms: fields.u64()? };
    let nonce_len = usize::from(fields.u8()?);
    if nonce_len > MAX_NONCE {
        return Err(RestoreError::Malformed("a session's nonce is too long"));
    }
    let nonce = Arc::from(fields.bytes(nonce_len)?);
    let count = fields.u32()?;
    let mut session = Session { limits, nonce, floor, used_ms, replies: Vec::new(), kept_bytes: 0 };
    for _ in 0..count {
        let seq = fields.u64()?;
        let len = fields.u32()? as usize;
        let reply = fields.bytes(len)?;
        let ascends = session.replies.last().is_none_or(|&(last, _)| seq > last);
        if !ascends || seq < floor || seq - floor >= limits.window {
            return Err(RestoreError::Malformed("a session's replies are out of order"));
        }
        session.kept_bytes = session.kept_bytes.saturating_add(len as u64);
        session.replies.push((seq, KeptReply::new(reply)));
    }
    if !fields.0.is_empty() {
        return Err(RestoreError::Malformed("a session is longer than its fields"));
    }
    Ok((id, session))
}

/// A cursor that reads little-endian fields from the front of a record, and returns an error if the record is
/// too short.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn bytes(&mut self, len: usize) -> Result<&'a [u8], RestoreError> {
        let (head, rest) =
            self.0.split_at_checked(len).ok_or(RestoreError::Malformed("a record ends within a field"))?;
        self.0 = rest;
        Ok(head)
    }

    fn u8(&mut self) -> Result<u8, RestoreError> {
        Ok(self.bytes(1)?.first().copied().unwrap_or_default())
    }

    fn u32(&mut self) -> Result<u32, RestoreError> {
        let mut bytes = [0; 4];
        bytes.copy_from_slice(self.bytes(4)?);
        Ok(u32::from_le_bytes(bytes))
    }

    fn u64(&mut self) -> Result<u64, RestoreError> {
        let (value, rest) =
            take_u64(self.0).ok_or(RestoreError::Malformed("a record ends within a field"))?;
        self.0 = rest;
        Ok(value)
    }
}
