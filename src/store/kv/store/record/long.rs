//! The layout of a long record, which contains a ready-made RESP reply to a GET of its key.
//!
//! ```text
//! header · key · padding "$" length CRLF · value · CRLF
//!                ╰──────── GAP ────────╯
//! ```
//!
//! With this layout, a GET neither copies the value nor allocates a buffer for it. Allocating and freeing
//! replies of megabytes would make the allocator return its pages to the system and fault them in again, which
//! more than halves the throughput. Snapshots and the digest include neither the gap nor the final CRLF.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;
use triomphe::Arc;

use crate::internal::defrag::Pass;
use crate::kv::number::Decimal;
use crate::kv::store::collection::Large;

const CRLF: &[u8] = b"\r\n";

/// The number of bytes reserved before the value for the `$<length>` line of a bulk string of any length.
const GAP: usize = 1 + 20 + CRLF.len();

#[derive(Clone, Default)]
pub(in crate::kv::store) struct LongRecord {
    bytes: Vec<u8>,
    /// The combined length of the header and the key, in bytes.
    head: usize,
    /// The offset in `bytes` at which the RESP reply begins.
    reply: usize,
    /// The cached digest of the whole record, or 0 if it has to be computed. The cache avoids hashing a long
    /// value again when it is overwritten.
    pub(super) digest: u128,
    /// The tree of a large collection.
    pub(super) large: Option<Box<Large>>,
    /// The pages of a very long string. If they exist, `bytes` does not contain the value.
    pub(super) pages: Option<Box<super::Pages>>,
}

impl LongRecord {
    /// Creates a record with spare capacity for `spare` more bytes. `parts` together are the header and the key.
    pub(super) fn new(parts: [&[u8]; 2], value: &[u8], spare: usize) -> Self {
        let head = parts[0].len() + parts[1].len();
        let mut bytes = Vec::with_capacity(head + GAP + value.len() + CRLF.len() + spare);
        parts.iter().for_each(|part| bytes.extend_from_slice(part));
        bytes.extend_from_slice(&[0; GAP]);
        bytes.extend_from_slice(CRLF);
        let mut record = Self { bytes, head, reply: 0, digest: 0, large: None, pages: None };
        record.append(value);
        record
    }

    /// Returns the header followed by the key.
    pub(super) fn head(&self) -> &[u8] {
        self.bytes.get(..self.head).unwrap_or_default()
    }

    pub(super) fn value(&self) -> &[u8] {
        self.bytes.get(self.head + GAP..self.bytes.len() - CRLF.len()).unwrap_or_default()
    }

    /// Returns mutable slices of the header with the key, and of the value. Clears the cached digest.
    pub(super) fn parts_mut(&mut self) -> (&mut [u8], &mut [u8]) {
        self.digest = 0;
        let len = self.value().len();
        let (head, rest) = self.bytes.split_at_mut_checked(self.head).unwrap_or_default();
        (head, rest.get_mut(GAP..GAP + len).unwrap_or_default())
    }

    /// Appends `tail` to the value, and updates the length in the embedded reply.
    pub(super) fn append(&mut self, tail: &[u8]) {
        self.digest = 0;
        let len = self.bytes.len() + tail.len();
        if self.bytes.capacity() < len {
            // Grow by a quarter instead of doubling. This wastes less memory, and the amortized cost per byte
            // is still constant.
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

    /// Shows the record's two allocations to `pass`, and moves those that it selects. A shared record stays.
    pub(super) fn defragment(this: &mut Arc<Self>, pass: &mut Pass) {
        let Some(record) = Arc::get_mut(this) else { return };
        // Keep the spare capacity, which is for APPEND.
        let capacity = record.bytes.capacity();
        pass.offer_vec(&mut record.bytes, capacity);
        let block = |it: &Arc<Self>| (it.heap_ptr().addr(), size_of::<(usize, Self)>());
        pass.offer(this, block, |it| Arc::new(mem::take(Arc::make_mut(it))));
    }

    /// Returns the value as a RESP bulk string without copying it. The result shares the record, so a later
    /// write changes a copy of the record instead.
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
