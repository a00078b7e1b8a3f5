//! How a command gets from a client's words to bytes in the log, and back.

pub(super) mod float;
pub(super) mod lifetime;
pub(super) mod meter;
pub(super) mod operation;
pub(super) mod packing;
pub(super) mod parser;
pub(super) mod words;
