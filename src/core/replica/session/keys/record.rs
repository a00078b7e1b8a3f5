//! The bytes of one key, which are the same in memory, in a snapshot and in a database. Numbers are little-endian.
//!
//! ```text
//! length u32 of the rest | id u64 | flags u8 | used_ms u64 | seconds u32 | key u128 | command u128
//! | owner u128, if the flags have 1 | request u32, if the flags have 2 | reply
//! ```
//!
//! Cluster version 11 stores a key in the form of a session with one reply, whose nonce has the owner, the key and the command.
//! A database may have both forms. The byte of the flags tells them apart: it is 0 in the old form, and has the bit 128 in
//! the new form.

use alloc::vec::Vec;

use bytes::{Buf, BufMut};

use crate::replica::SessionId;
use crate::replica::session::{KeptReply, Limits, Session};
use crate::time::Millis;

const HAS_OWNER: u8 = 1;
const HAS_REQUEST: u8 = 2;
const IS_COMPACT: u8 = 128;

/// The length of the fields that every record has.
const FIXED: usize = 57;

/// The owner and the hash of a key. The callers within the nodes are the owner 0.
pub(super) type Name = (u128, u128);

/// A key with the reply to its first call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::replica) struct Record<'a> {
    pub(in crate::replica) id: SessionId,
    /// The cluster time of the first call.
    pub(in crate::replica) used_ms: Millis,
    pub(super) seconds: u32,
    pub(super) name: Name,
    /// The hash of the command.
    pub(super) command: u128,
    /// The hash of what identifies the request, if the caller has said that.
    pub(super) request: Option<u32>,
    pub(super) reply: &'a [u8],
}

impl<'a> Record<'a> {
    /// Returns the cluster time after which the key has expired.
    pub(super) fn due(&self) -> Millis {
        self.used_ms.saturating_add(1_000 * Millis::from(self.seconds))
    }

    /// Returns the number of bytes that [`write`](Self::write) appends.
    pub(super) const fn len(&self) -> usize {
        let (owner, request) =
            (if self.name.0 == 0 { 0 } else { 16 }, if self.request.is_none() { 0 } else { 4 });
        FIXED + owner + request + self.reply.len()
    }

    pub(in crate::replica) fn write(&self, out: &mut Vec<u8>) {
        let ((owner, key), len) = (self.name, self.len());
        let owner_flag = if owner == 0 { 0 } else { HAS_OWNER };
        let request_flag = if self.request.is_none() { 0 } else { HAS_REQUEST };
        out.reserve(len);
        out.put_u32_le((len - 4) as u32);
        out.put_u64_le(self.id);
        out.put_u8(IS_COMPACT | owner_flag | request_flag);
        out.put_u64_le(self.used_ms);
        out.put_u32_le(self.seconds);
        out.put_u128_le(key);
        out.put_u128_le(self.command);
        if owner != 0 {
            out.put_u128_le(owner);
        }
        if let Some(request) = self.request {
            out.put_u32_le(request);
        }
        out.put_slice(self.reply);
    }

    /// Parses the record at the start of `bytes`, and returns it with its length. Returns `None` if it is malformed, or has the
    /// form of a session.
    pub(in crate::replica) fn read(mut bytes: &'a [u8]) -> Option<(Self, usize)> {
        let len = bytes.try_get_u32_le().ok()? as usize;
        let mut rest = bytes.get(..len).filter(|_| len >= FIXED - 4)?;
        let (id, flags) = (rest.get_u64_le(), rest.get_u8());
        if flags & !(HAS_OWNER | HAS_REQUEST) != IS_COMPACT {
            return None;
        }
        let (used_ms, seconds) = (rest.get_u64_le(), rest.get_u32_le());
        let (key, command) = (rest.get_u128_le(), rest.get_u128_le());
        let owner = if flags & HAS_OWNER == 0 { 0 } else { rest.try_get_u128_le().ok()? };
        let request = if flags & HAS_REQUEST == 0 { None } else { Some(rest.try_get_u32_le().ok()?) };
        Some((Self { id, used_ms, seconds, name: (owner, key), command, request, reply: rest }, 4 + len))
    }

    /// Returns the session that stands for this key at cluster version 11, where no key has a `request`.
    pub(in crate::replica) fn to_session(self) -> Session {
        Session {
            limits: Limits { window: 1, reply_bytes: 0, ttl_ms: 1_000 * Millis::from(self.seconds) },
            nonce: [self.name.0, self.name.1, self.command].map(u128::to_le_bytes).as_flattened().into(),
            floor: 0,
            used_ms: self.used_ms,
            replies: [(0, KeptReply::new(self.reply))].into(),
            kept_bytes: self.reply.len() as u64,
        }
    }

    /// The inverse of [`to_session`](Self::to_session). Returns `None` if `session` stands for no key.
    pub(in crate::replica) fn of_session(id: SessionId, session: &'a Session) -> Option<Self> {
        let ([owner, key, command], []) = session.nonce.as_chunks() else { return None };
        let [owner, key, command] = [*owner, *key, *command].map(u128::from_le_bytes);
        let [(_, reply)] = &session.replies[..] else { return None };
        let seconds = u32::try_from(session.limits.ttl_ms / 1_000).ok()?;
        Some(Self {
            id,
            used_ms: session.used_ms,
            seconds,
            name: (owner, key),
            command,
            request: None,
            reply,
        })
    }
}

/// Returns the records that follow each other in `page`, each with the range of its bytes.
pub(super) fn records_in(page: &[u8]) -> impl Iterator<Item = (Record<'_>, core::ops::Range<usize>)> {
    let mut end = 0;
    core::iter::from_fn(move || {
        let (start, (record, len)) = (end, Record::read(&page[end..])?);
        end += len;
        Some((record, start..end))
    })
}
