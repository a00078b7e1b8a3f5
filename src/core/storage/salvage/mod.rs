//! Rebuilds one log from several damaged data directories of a cluster that is down.
//!
//! Startup recovery refuses a directory as soon as one synced record is unreadable. If that happens on every
//! node, each write is usually still intact on some disk. But the directories cannot be patched from each other
//! byte by byte: every node groups entries into records in its own way, takes snapshots at its own indexes, and
//! may hold entries that a later leader has replaced. Salvage therefore works on entries, in three steps:
//!
//! 1. A [`Scan`] reads one directory, and continues behind any damage. The scan keeps no entry. It notes where
//!    the intact entries are, and what the records prove about which entry follows which.
//! 2. [`Plan::new`] joins the scans, chooses the last entry of the result, and traces that entry's log
//!    backwards. The plan says which file to read for each index, or which indexes are missing.
//! 3. The caller loads a [`Base`], and applies the entries of the plan's [`Run`]s, one segment at a time.
//!
//! Nothing here performs I/O or plans a write. The caller reads the files, and passes their bytes.
//!
//! # Which entries may be combined
//!
//! A term and an index identify an entry and the whole log before it (Log Matching, §5.3 of the Raft paper).
//! Once an entry's *term* is known, any directory may therefore supply the entry, even a directory in which it
//! was overwritten later. The terms are never guessed from the order of the intact records, because a lost
//! record may have truncated the log. Suppose that a directory has entries 5 to 7 of term 1, then an unreadable
//! record, and then entry 8 of term 2. The lost record may have replaced entries 6 and 7. These entries are
//! used only if another record proves that they precede entry 8. `ancestry.rs` lists the proofs.
//!
//! # When nothing is lost
//!
//! The result ends with the highest last entry of any directory, compared as in an election (§5.4.1). If a
//! majority of the voters have logs whose ends are readable and not higher, that log would win an election, and
//! so contains every committed entry. Otherwise the plan is not [proven](Plan::is_proven), and the operator has
//! to decide.
//!
//! | file | purpose |
//! | --- | --- |
//! | `records.rs` | finds the records of a segment, also behind damage |
//! | `ancestry.rs` | what is proven about the order of entries |
//! | `scan.rs` | reads one directory |
//! | `plan.rs` | joins the directories |

mod ancestry;
mod plan;
mod records;
mod scan;
#[cfg(test)]
mod tests;

pub use plan::{Base, Mismatch, Plan, Run};
pub use scan::{Damage, Directory, LogEnd, Scan};
