//! Checks that programs and data of released builds keep working with `quorate-core`, `quorate-files` and
//! `quorate-tokio`.
//!
//! | module | purpose |
//! | --- | --- |
//! | `old_paths` | names every released item, with its signature; `.ci/old_paths.py` writes it |
//! | `program` | what a released program relies on beyond signatures, such as futures that are `Send` |
//! | `golden` | opens the data directories and restores the backups in `tests/golden/*/tokio` |
//! | `record` | writes those files |
//! | `ledger`, `file_database` | the `Model` and the `Database` whose data is in those files |
//!
//! Nothing in the first two modules runs: they compile, or a promise to users is broken.

mod file_database;
mod golden;
mod ledger;
mod old_paths;
mod program;
mod record;
