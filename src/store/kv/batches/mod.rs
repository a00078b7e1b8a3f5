//! Several commands that share one log entry.
//!
//! ```text
//! pipeline        short commands joined into one entry; pipeline/reads has the reads among writes
//! transaction     MULTI, EXEC and WATCH: commands that run as one entry
//! returns         how much stored data the reply to a write can contain
//! ```

pub(super) mod pipeline;
pub(super) mod returns;
pub(super) mod transaction;
