//! The errors of a `History`.

use std::ops::RangeInclusive;
use std::{fmt, io};

use quorate_core::Context;
use quorate_core::internal::show_value;
use quorate_core::raft::LogIndex;
use quorate_files::internal::recovery::{BadEntry, RecoveryError};

use crate::WatchError;

/// The reason why a [`History`](crate::History) cannot go on. No file was changed.
#[derive(Debug)]
#[non_exhaustive]
pub enum HistoryError {
    /// The directories cannot be read, or this build cannot load their snapshot.
    Files(io::Error),
    /// `apply` or `expire` has panicked.
    #[non_exhaustive]
    Panicked {
        /// The index and the time of the entry.
        context: Context,
        /// The beginning of the entry's command as text, if it has a command.
        command: Option<String>,
        /// The message of the panic.
        message: String,
    },
    /// This build cannot read an entry.
    #[non_exhaustive]
    Unreadable {
        /// The index and the time of the entry.
        context: Context,
        /// The beginning of the entry's command as text, if it has a command.
        command: Option<String>,
        /// A sentence with the index, and the field or the variant.
        message: String,
    },
    /// The command at this index was applied, but its reply does not survive serialization, for the given reason.
    Reply(LogIndex, String),
    /// This build has come to another state than a snapshot has.
    #[non_exhaustive]
    Differs {
        /// The entries since the last state that was equal.
        entries: RangeInclusive<LogIndex>,
        /// The first field that differs, with its value in this build and in the snapshot.
        difference: String,
    },
    /// No command is followed by a snapshot, or the state is no `Model` and has no digest.
    NothingCompared,
    /// The state that was asked for is not among these indexes.
    OutOfRange(RangeInclusive<LogIndex>),
}

impl HistoryError {
    pub(super) fn of_reply(index: LogIndex, error: WatchError) -> Self {
        Self::Reply(index, if let WatchError::Unreadable(why) = error { why } else { error.to_string() })
    }
}

#[doc(hidden)]
impl From<RecoveryError> for HistoryError {
    fn from(error: RecoveryError) -> Self {
        let RecoveryError::Entry(BadEntry { context, command, has_panicked, message }) = error else {
            return Self::Files(error.into());
        };
        let command = command.map(|it| show_value(&it));
        if has_panicked {
            Self::Panicked { context, command, message }
        } else {
            Self::Unreadable { context, command, message }
        }
    }
}

impl fmt::Display for HistoryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let describe = |&Context { index, unix_ms, .. }: &Context, command: &Option<String>| match command {
            None => {
                format!("it has the Unix time {unix_ms} ms, and no command; use a build that can apply it")
            }
            Some(command) => format!(
                "it has the Unix time {unix_ms} ms, and the command {command}; use a build that can apply it. Only if this \
                 command has ended all nodes, a new cluster from the state at index {} loses no write",
                index - 1
            ),
        };
        match self {
            Self::Files(error) => error.fmt(f),
            Self::Panicked { context, command, message } => {
                write!(f, "the log entry at index {} has panicked: {message}; {}", context.index, describe(context, command))
            }
            Self::Unreadable { context, command, message } => write!(f, "{message}; {}", describe(context, command)),
            Self::Reply(index, why) => write!(f, "the command at index {index} was {why}"),
            Self::Differs { entries, difference } => write!(
                f,
                "this build and the snapshot differ after the log entries {entries:?}: {difference}; old commands and \
                 the initial state must keep their effect"
            ),
            Self::NothingCompared => f.write_str(
                "nothing was compared, because no snapshot follows a command; use the directory of a node that \
                 has shut down, or set Config::history and call snapshot before you copy it. A state that is no Model also needs a digest",
            ),
            Self::OutOfRange(range) => {
                write!(f, "the directories have only the states at the indexes {} to {}; add those of other nodes if there are any. To keep \
                 earlier states, a node needs Config::history", range.start(), range.end())
            }
        }
    }
}

impl std::error::Error for HistoryError {}
