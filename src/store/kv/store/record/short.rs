//! The layout of a short record, which has a smaller header than the same record in a snapshot.
//!
//! ```text
//! short = head u64 · expiry time u64 (only if the key expires) · key · payload    (little-endian)
//! head  = version, 48 bits · key length, 12 bits · whether the key expires, 1 bit · type, 3 bits
//! ```
//!
//! A record whose version or type does not fit these bits is stored as a long record, so the layout limits
//! nothing.

use super::{HEADER, LARGE, Meta};

const HEAD: usize = 8;
const EXPIRES: u64 = 8;
const TAG_MASK: u64 = 7;

const _: () = assert!(LARGE <= 1 << 12, "the length of a short record's key has 12 bits");

/// The parts of a record that is about to be written.
#[derive(Clone, Copy)]
pub(in crate::kv::store) struct Draft<'a> {
    pub(in crate::kv::store) meta: Meta,
    /// The type byte, which says whether the value is a string, a list, and so on.
    pub(in crate::kv::store) tag: u8,
    pub(in crate::kv::store) key: &'a [u8],
    pub(in crate::kv::store) payload: &'a [u8],
}

impl Draft<'_> {
    /// Returns the length in bytes of the short layout, or `None` if the record needs the long layout.
    #[inline]
    pub(in crate::kv::store) fn short_len(&self) -> Option<usize> {
        let body = self.key.len() + self.payload.len();
        let fits = HEADER + body < LARGE && self.meta.version >> 48 == 0 && u64::from(self.tag) <= TAG_MASK;
        fits.then(|| body_start(self.meta.deadline != 0) + body)
    }

    /// Writes the short layout to `out`, which must have the length [`short_len`](Self::short_len).
    #[inline]
    pub(in crate::kv::store) fn write_short(&self, out: &mut [u8]) {
        let expires = self.meta.deadline != 0;
        let flag = if expires { EXPIRES } else { 0 };
        let head = self.meta.version << 16 | (self.key.len() as u64) << 4 | flag | u64::from(self.tag);
        out[..HEAD].copy_from_slice(&head.to_le_bytes());
        if expires {
            out[HEAD..2 * HEAD].copy_from_slice(&self.meta.deadline.to_le_bytes());
        }
        let (key, payload) = out[body_start(expires)..].split_at_mut(self.key.len());
        key.copy_from_slice(self.key);
        payload.copy_from_slice(self.payload);
    }
}

const fn body_start(expires: bool) -> usize {
    if expires { 2 * HEAD } else { HEAD }
}

/// The bytes of a short record.
#[derive(Clone, Copy)]
pub(in crate::kv::store) struct Short<'a>(pub(in crate::kv::store) &'a [u8]);

impl<'a> Short<'a> {
    #[inline]
    fn word(self, at: usize) -> u64 {
        self.0.get(at..).and_then(<[u8]>::first_chunk).map_or(0, |word| u64::from_le_bytes(*word))
    }

    #[inline]
    fn expires(self) -> bool {
        self.word(0) & EXPIRES != 0
    }

    #[inline]
    pub(super) fn tag(self) -> u8 {
        (self.word(0) & TAG_MASK) as u8
    }

    #[inline]
    pub(super) fn meta(self) -> Meta {
        Meta { version: self.word(0) >> 16, deadline: if self.expires() { self.word(HEAD) } else { 0 } }
    }

    #[inline]
    pub(super) fn key_len(self) -> usize {
        usize::from(self.word(0) as u16 >> 4)
    }

    /// Returns the key followed by the payload.
    #[inline]
    pub(super) fn body(self) -> &'a [u8] {
        self.0.get(body_start(self.expires())..).unwrap_or_default()
    }
}

/// Overwrites the version and the expiry time in the short record `bytes`. Returns false, without a change, if
/// the record would need another length or layout.
#[inline]
pub(in crate::kv::store) fn overwrite_meta(bytes: &mut [u8], meta: Meta) -> bool {
    let (head, expires) = (Short(bytes).word(0), meta.deadline != 0);
    if expires != Short(bytes).expires() || meta.version >> 48 != 0 {
        return false;
    }
    bytes[..HEAD].copy_from_slice(&(meta.version << 16 | head & 0xffff).to_le_bytes());
    if expires {
        bytes[HEAD..2 * HEAD].copy_from_slice(&meta.deadline.to_le_bytes());
    }
    true
}
