//! Checks that what each release has stored for a `Model` or a `Database` still opens.
//!
//! | module | purpose |
//! | --- | --- |
//! | `golden` | opens the data directories and restores the backups in `tests/golden/*/tokio` |
//! | `record` | writes those files |
//! | `ledger`, `file_database` | the `Model` and the `Database` whose data is in those files |

mod file_database;
mod golden;
mod ledger;
mod record;
