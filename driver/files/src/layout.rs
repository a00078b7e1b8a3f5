//! Finds the log in a node's directory, so that every function takes that same directory.
//!
//! A node with a database keeps its log in a folder beside that database. But a restore cannot know the kind of its state,
//! and writes the log into the directory itself. So the log is wherever its files are.

use std::path::{Path, PathBuf};

use crate::directory_lock::UNFINISHED;
use crate::history;

/// The folder in which a new node with a database keeps its log.
pub const LOG_FOLDER: &str = "log";

/// The folder of the database.
pub const DATABASE_FOLDER: &str = "database";

/// The folder in which a host of groups keeps its member of the directory.
pub const DIRECTORY_FOLDER: &str = "directory";

/// The folder in which such a host keeps a folder for each of its other members.
pub const GROUPS_FOLDER: &str = "groups";

/// Returns whether `folder` has any file of a node's log, or an unfinished restore.
pub fn has_log(folder: &Path) -> bool {
    history::files(folder).next().is_some() || folder.join(UNFINISHED).exists()
}

/// Returns the folder `log` of a node's `directory` if the log is there, and otherwise that directory.
pub fn log_folder(directory: &Path) -> PathBuf {
    Some(directory.join(LOG_FOLDER)).filter(|it| has_log(it)).unwrap_or_else(|| directory.into())
}
