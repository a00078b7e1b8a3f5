//! Checks that programs and data of released builds keep working with `quorate-core`, `quorate-files` and
//! both drivers.
//!
//! | module | purpose |
//! | --- | --- |
//! | `old_paths` | names every released item, with its signature; `.ci/old_paths.py` writes it |
//! | `program` | what a released program relies on beyond signatures, such as futures that are `Send` |
//! | `program_on_mio` | the same for `quorate-mio`, and for the calls that were released with it |
//! | `golden` | opens the data directories and restores the backups in `tests/golden/*/tokio` |
//! | `record` | writes those files |
//! | `ledger`, `file_database` | the `Model` and the `Database` whose data is in those files |
//!
//! Nothing in the first three modules runs: they compile, or a promise to users is broken.

mod file_database;
mod golden;
mod ledger;
mod old_paths;
mod program;
mod program_on_mio;
mod record;
