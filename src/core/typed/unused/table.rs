//! Remembers the default of each field that this process has met.
//!
//! The table only grows, and an entry never changes. So it needs no lock, and two threads that learn the same field at once
//! only do that work twice.

use alloc::boxed::Box;
use core::sync::atomic::AtomicUsize;
use core::sync::atomic::Ordering::Relaxed;

use once_cell::race::OnceBox;

use super::FieldId;
use crate::typed::builds::{ValueHash, mix};

const BUCKETS: usize = 1 << 10;

/// The most fields that a process learns. Only a hand-written `Serialize` that passes data as names has so many.
const MAX_FIELDS: usize = 1 << 16;

struct Entry {
    key: u64,
    /// `None` if no value can be decoded without the field.
    default: Option<ValueHash>,
    next: OnceBox<Entry>,
}

static TABLE: [OnceBox<Entry>; BUCKETS] = [const { OnceBox::new() }; BUCKETS];
static LEN: AtomicUsize = AtomicUsize::new(0);

/// Returns what is known about a `field` within the type `root`.
#[inline]
pub(super) fn get(root: u64, field: FieldId) -> Option<&'static Option<ValueHash>> {
    let key = mix(root, field.0);
    let mut entry = TABLE[key as usize % BUCKETS].get()?;
    while entry.key != key {
        entry = entry.next.get()?;
    }
    Some(&entry.default)
}

pub(super) fn insert(root: u64, field: FieldId, default: Option<ValueHash>) {
    let key = mix(root, field.0);
    let new = || {
        LEN.fetch_add(1, Relaxed);
        Box::new(Entry { key, default, next: OnceBox::new() })
    };
    let mut entry = TABLE[key as usize % BUCKETS].get_or_init(new);
    while entry.key != key {
        entry = entry.next.get_or_init(new);
    }
}

pub(super) fn has_room() -> bool {
    LEN.load(Relaxed) < MAX_FIELDS
}
