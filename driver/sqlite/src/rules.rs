//! The versions of the rules for SQL, and the names and limits that several modules share.
//!
//! A refusal is a result, on which all nodes and each replay must agree. So the rules have a version, which changes at the
//! log entry that upgrades the cluster. **Never change what released rules do, nor the words of their errors.**

pub(crate) const NOT_UPGRADED: &str =
    "this SQL was not run, because it needs a cluster that has been upgraded";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rules {
    /// Those of the SQL server of release 0.1.7. See `Transaction::use_old_rules`.
    Of017,
    Of018,
    Of019,
    /// Adds the hashes of migrations, the limits on steps and on growth, and byte order marks between words. The schema
    /// is read again once for each command, and not for each statement.
    Of020,
    /// Allows recursion, counts the steps of short statements too, and gives reads their own random numbers. Under these
    /// rules, a node runs a command's function only while it leads.
    #[default]
    Current,
}

impl Rules {
    pub(crate) const fn of_cluster(version: u16) -> Self {
        match version {
            ..10 => Self::Of018,
            10 => Self::Of019,
            11 => Self::Of020,
            12.. => Self::Current,
        }
    }
}

/// The modules whose tables have the same rows on all nodes. Release 0.1.8 allowed the first two.
pub(crate) const MODULES: [&str; 6] = ["fts5", "rtree", "fts3", "fts4", "fts5vocab", "rtree_i32"];

pub(crate) const PRAGMA: &str =
    "this pragma would differ between nodes, or apply to one connection only; leave it out";

pub(crate) fn is_among(name: &str, names: &[&str]) -> bool {
    names.iter().any(|it| it.eq_ignore_ascii_case(name))
}

/// The pragmas that a command may turn on until its end.
pub(crate) const SWITCHES: [&str; 4] =
    ["defer_foreign_keys", "ignore_check_constraints", "legacy_alter_table", "recursive_triggers"];

/// The maximum length of a row, a text or a blob, in bytes.
pub(crate) const MAX_VALUE: i32 = 16 << 20;
