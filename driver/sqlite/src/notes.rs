//! What the callbacks of a connection and its transaction tell each other.

use quorate_core::Context;

#[derive(Default)]
pub(crate) struct Notes {
    /// `None` while the crate's own statements run, which are not restricted.
    pub(crate) context: Option<Context>,
    /// The reason why the current statement was refused.
    pub(crate) refusal: Option<String>,
    pub(crate) changes_schema: bool,
    pub(crate) dropped_table: Option<String>,
    pub(crate) has_last_rowid: bool,
    pub(crate) has_used_dates: bool,
    /// The date functions on which an index or a generated column may rely.
    pub(crate) pure_functions: Vec<&'static str>,
    /// Whether any table has `AUTOINCREMENT`.
    pub(crate) has_sequences: bool,
}
