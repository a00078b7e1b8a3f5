//! Two databases as replicated states on disk. The manual's page `library/database.md` explains them.
//!
//! | file | content |
//! | --- | --- |
//! | `sqlite/mod.rs` | SQLite as a state: statements, transactions, export and import |
//! | `sqlite/determinism.rs` | refuses the SQL that would make the nodes differ |
//! | `main.rs` | one node of a replicated SQLite, with an HTTP interface |
//! | `redb_store.rs` | a key-value store on redb |
#![forbid(unsafe_code)]

pub mod redb_store;
pub mod sqlite;
