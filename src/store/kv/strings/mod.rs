//! Commands for strings, one file a family.

pub(super) mod assign;
pub(super) mod bitfield;
pub(super) mod bitop;
pub(super) mod bits;
pub(super) mod counters;
pub(super) mod get;
pub(super) mod increx;
pub(super) mod lcs;
mod long_reply;
pub(super) mod multi_key;
pub(super) mod ranges;
