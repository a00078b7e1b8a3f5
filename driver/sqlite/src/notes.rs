//! What the callbacks of a connection and its transaction tell each other.

use quorate_core::Context;

use crate::words::Approved;

pub(crate) const NOT_UPGRADED: &str =
    "this SQL was not run, because it needs a cluster that has been upgraded";

#[derive(Default)]
pub(crate) struct Notes {
    /// `None` while the crate's own statements run, which are not restricted.
    pub(crate) context: Option<Context>,
    /// The reason why the current statement was refused.
    pub(crate) refusal: Option<String>,
    pub(crate) changes_schema: bool,
    pub(crate) altered_table: Option<String>,
    pub(crate) dropped_table: Option<String>,
    pub(crate) has_last_rowid: bool,
    /// See `Transaction::use_old_rules`.
    pub(crate) has_old_rules: bool,
    /// The date functions on which an index or a generated column may rely.
    pub(crate) pure_functions: Vec<&'static str>,
    /// Whether any table has `AUTOINCREMENT`.
    pub(crate) has_sequences: bool,
    pub(crate) approved: Approved,
}
