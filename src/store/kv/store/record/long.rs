//! A long record, which contains the reply to a GET of its key.
//!
//! ```text
//! header · key · padding "$" length CRLF · value · CRLF
//!                ╰──────── GAP ────────╯
//! ```
//!
//! So a GET neither copies nor allocates the value. Replies that are allocated and freed by the megabyte
//! make the allocator return its pages to the system and fault them in again, which more than halves the
//! rate. Snapshots and the digest contain neither the gap nor the last two bytes.

use alloc::boxed::Box;
use alloc::vec::Vec;

use bytes::Bytes;
use triomphe::Arc;

use crate::kv::number::Decimal;
use crate::kv::store::collection::Large;

const CRLF: &[u8] = b"\r\n";

/// Room for the first line of a bulk string of any length.
const GAP: usize = 1 + 20 + CRLF.len();

#[derive(Clone)]
pub(in crate::kv::store) struct LongRecord {
    bytes: Vec<u8>,
    /// The length of header and key.
    head: usize,
    /// Where the reply begins.
    reply: usize,
    /// Its whole digest, or 0 if that has to be computed. It saves reading a value that is overwritten.
    pub(super) digest: u128,
    /// A third variant of `Record` would cost every key 8 bytes. Here it fills padding.
    pub(super) large: Option<Box<Large>>,
    /// The value of a string that is not among the `bytes`.
    pub(super) pages: Option<Box<super::Pages>>,
}

impl LongRecord {
    /// A record with room for `spare` more bytes. `head` is header and key.
    pub(super) fn new(head: &[u8], value: &[u8], spare: usize) -> Self {
        let mut bytes = Vec::with_capacity(head.len() + GAP + value.len() + CRLF.len() + spare);
        bytes.extend_from_slice(head);
        bytes.extend_from_slice(&[0; GAP]);
        bytes.extend_from_slice(CRLF);
        let mut record = Self { bytes, head: head.len(), reply: 0, digest: 0, large: None, pages: None };
        record.append(value);
        record
    }

    /// Header and key.
    pub(super) fn head(&self) -> &[u8] {
        self.bytes.get(..self.head).unwrap_or_default()
    }

    pub(super) fn value(&self) -> &[u8] {
        self.bytes.get(self.head + GAP..self.bytes.len() - CRLF.len()).unwrap_or_default()
    }

    /// Head and value, to be changed.
    pub(super) fn parts_mut(&mut self) -> (&mut [u8], &mut [u8]) {
        self.digest = 0;
        let len = self.value().len();
        let (head, rest) = self.bytes.split_at_mut_checked(self.head).unwrap_or_default();
        (head, rest.get_mut(GAP..GAP + len).unwrap_or_default())
    }

    /// Adds `tail` to the value.
    pub(super) fn append(&mut self, tail: &[u8]) {
        self.digest = 0;
        let len = self.bytes.len() + tail.len();
        if self.bytes.capacity() < len {
            // A quarter more bounds the waste, and doubling is not needed for a constant cost per byte.
            self.bytes.reserve_exact(tail.len() + len / 4);
        }
        self.bytes.truncate(self.bytes.len() - CRLF.len());
        self.bytes.extend_from_slice(tail);
        self.bytes.extend_from_slice(CRLF);

        self.reply = self.head + GAP;
        for part in [CRLF, Decimal::unsigned(self.value().len() as u64).as_bytes(), b"$"] {
            self.reply -= part.len();
            if let Some(place) = self.bytes.get_mut(self.reply..self.reply + part.len()) {
                place.copy_from_slice(part);
            }
        }
    }

    /// The value as a bulk string. It shares the record, so a write meanwhile changes a copy.
    pub(super) fn reply(this: &Arc<Self>) -> Bytes {
        Bytes::from_owner(Reply(Arc::clone(this)))
    }
}

struct Reply(Arc<LongRecord>);

impl AsRef<[u8]> for Reply {
    fn as_ref(&self) -> &[u8] {
        self.0.bytes.get(self.0.reply..).unwrap_or_default()
    }
}
