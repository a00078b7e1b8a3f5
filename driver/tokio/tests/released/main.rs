//! Checks that what each release has stored for a `Model` or a `Database` still opens.
//!
//! | module | purpose |
//! | --- | --- |
//! | `golden` | opens the data directories and restores the backups in `tests/golden/*/tokio` |
//! | `record` | writes those files |
//! | `coordination` | does both for what cluster version 11 has added |
//! | `ledger`, `file_database` | the `Model` and the `Database` whose data is in those files |

mod coordination;
mod file_database;
mod golden;
mod ledger;
mod record;
