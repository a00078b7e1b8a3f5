//! The expiry and removal of keys and hash fields.
//!
//! Commands ignore expired data at once, but its memory is freed only when a later log entry removes it. Every
//! node removes the same keys at the same entry, so the states stay equal.
//!
//! * `deadlines`: the encoding of expiry times, the store's clock, and the index that finds the next key to
//!   expire.
//! * `removal`: removes expired and evicted keys, and collects data that is slow to free.
//! * `tombstones`: remembers the versions of removed keys, so that WATCH detects a key that was created and
//!   deleted again.

pub(super) mod deadlines;
pub(super) mod removal;
pub(super) mod tombstones;
