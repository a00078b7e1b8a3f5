//! Disaster recovery after a majority of the nodes has been lost permanently. Reads data directories without
//! starting their nodes, and creates a new single-node cluster from that state.
//!
//! [`quorate_core::storage`] makes the decisions, and this module reads and writes the files. Both the command
//! `quorate recover` and the drivers' `recover` use it.
//!
//! | file | purpose |
//! | --- | --- |
//! | `source` | reads one intact directory, as its node would |
//! | `input` | scans one directory that may be damaged |
//! | `salvage` | rebuilds one state from several scans |
//! | `cursor` | applies the entries of that history one by one |
//! | `report` | says what is damaged, and what may be lost |
//! | `founding` | writes the directory of the new cluster |
//! | `database` | does the same from a state on disk |
//! | `backup_file` | verifies and loads a backup or snapshot file |
//! | `error` | the errors of all these steps |

pub mod backup_file;
mod cursor;
mod database;
mod error;
mod founding;
mod input;
pub mod report;
mod salvage;
mod source;
#[cfg(all(test, unix))]
mod tests;

pub use cursor::{BadEntry, Cursor};
pub use database::{found_from_database, replay_until};
pub use error::RecoveryError;
pub use founding::{Destination, Founder};
pub use input::{Input, other_folders, refuse_diverged, refuse_repeated};
pub use salvage::{Salvage, Until};
pub use source::SourceDisk;
