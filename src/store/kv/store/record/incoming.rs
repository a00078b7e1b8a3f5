//! Builds a long record from the chunks of a snapshot, without gathering its bytes in a buffer first.

use alloc::vec::Vec;
use core::mem;

use triomphe::Arc;

use super::long::LongRecord;
use super::pages::PageWriter;
use super::{HEADER, PAGED_FROM, Pages, Record, key_len};
use crate::kv::limits::{MAX_BULK_LEN, MAX_KEY, MAX_VALUE};

/// A record of which only the first bytes have arrived.
///
/// The record's length is untrusted. A value of up to [`MAX_VALUE`] bytes is allocated at once, and a longer
/// value grows page by page as its bytes arrive.
pub(in crate::kv::store) struct IncomingRecord {
    len: usize,
    stage: Stage,
}

enum Stage {
    /// The header or the key is incomplete.
    Head(Vec<u8>),
    Flat(LongRecord),
    /// The header with the key, and the pages of the value.
    Paged(Vec<u8>, PageWriter),
}

impl IncomingRecord {
    /// Starts a record of `len` bytes.
    pub(in crate::kv::store) const fn new(len: usize) -> Self {
        Self { len, stage: Stage::Head(Vec::new()) }
    }

    /// Adds the next bytes, which must not reach past the end of the record. Returns `None` if the length of
    /// the key or of the value is invalid.
    pub(in crate::kv::store) fn push(&mut self, mut bytes: &[u8]) -> Option<()> {
        while !bytes.is_empty() {
            match &mut self.stage {
                Stage::Flat(long) => long.append(mem::take(&mut bytes)),
                Stage::Paged(_, pages) => pages.push(mem::take(&mut bytes)),
                Stage::Head(head) => {
                    // The key's length reads as 0 until the header is complete.
                    let missing = HEADER + key_len(head) - head.len();
                    head.extend_from_slice(bytes.split_off(..missing.min(bytes.len()))?);
                    if key_len(head) > MAX_KEY {
                        return None;
                    }
                    if head.len() == HEADER + key_len(head) {
                        self.stage = match self.len.checked_sub(head.len())? {
                            len if len <= MAX_VALUE => Stage::Flat(LongRecord::new([head, &[]], &[], len)),
                            len if len <= MAX_BULK_LEN => {
                                Stage::Paged(mem::take(head), PageWriter::default())
                            }
                            _ => return None,
                        };
                    }
                }
            }
        }
        Some(())
    }

    /// Returns the record after all its bytes have been pushed, or `None` if the bytes end within the key.
    pub(in crate::kv::store) fn finish(self) -> Option<Record> {
        match self.stage {
            Stage::Head(_) => None,
            Stage::Paged(head, pages) => Some(Record::paged([&head, &[]], pages.finish())),
            Stage::Flat(long) => Some(match Pages::of_sparse(long.value()) {
                Some(pages) => Record::paged([long.head(), &[]], pages),
                None => Record::Long(Arc::new(long)),
            }),
        }
    }
}

// A record that is long enough to arrive in this way always has room for its header and its key.
const _: () = assert!(HEADER + MAX_KEY < PAGED_FROM);
