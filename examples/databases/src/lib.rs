//! Two databases as replicated states on disk. The manual's page `library/database.md` explains them.
//!
//! | file | content |
//! | --- | --- |
//! | `sqlite.rs` | SQL as the commands of `quorate-sqlite` |
//! | `main.rs` | one node of a replicated SQLite, with an HTTP interface |
//! | `redb_store.rs` | a key-value store on redb, which shows how to write your own `Database` |
#![forbid(unsafe_code)]

pub mod redb_store;
pub mod sqlite;
