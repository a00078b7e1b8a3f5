//! The migrations that are part of a program, and that its nodes send by themselves.
//!
//! The node decides when to send one (`node/embedded/setup.rs` of the core). This file tells it which are due.

use std::ops::Range;
use std::sync::Mutex;

use quorate_core::bytes::Bytes;
use quorate_core::internal::Setup;
use quorate_core::replica::{Outcome, Refused};
use quorate_core::typed::{decode_reply, encode_checked};

use crate::{App, Migration, lock};

/// What `#[calls]` tells the crate about the migrations of `A`.
#[derive(Debug)]
pub struct Migrations<A: App + ?Sized> {
    /// Each migration, with the name of its file.
    pub files: &'static [(&'static str, Migration)],
    /// Puts a migration into its command.
    pub to_command: fn(Migration) -> A::Command,
    /// Returns whether `to_command` has made this command.
    pub is_migration: fn(&A::Command) -> bool,
    /// Returns the text of a migration's error.
    pub explain: fn(A::Error) -> String,
}

/// The migrations of a program, and those that its database has run.
pub(crate) struct Folder {
    files: &'static [(&'static str, Migration)],
    hashes: Vec<String>,
    encode: fn(&Migration) -> Option<Bytes>,
    error_in: fn(Outcome) -> Option<String>,
    /// The number of migrations that have run, or the position of the first that has run with other SQL.
    progress: Mutex<Result<usize, usize>>,
    /// The last error of a statement that was written for another schema.
    misfit: Mutex<Option<String>>,
}

impl Folder {
    pub(crate) fn of<A: App>() -> Option<Self> {
        let files = A::MIGRATIONS?.files;
        (!files.is_empty()).then(|| Self {
            files,
            hashes: files.iter().map(|it| it.1.hash()).collect(),
            encode: |migration| encode_checked(&(A::MIGRATIONS?.to_command)(migration.clone())).ok(),
            error_in: |outcome| match decode_reply::<crate::Outcome<A>>(outcome) {
                Ok(result) => result.err().map(A::MIGRATIONS?.explain),
                Err(error) => Some(error.to_string()),
            },
            progress: Mutex::new(Ok(0)),
            misfit: Mutex::default(),
        })
    }

    pub(crate) fn note_misfit(&self, misfit: String) {
        *lock(&self.misfit) = Some(misfit);
    }

    /// Takes the numbers and the hashes of the migrations that the last commit has.
    pub(crate) fn follow(&self, stored: &[(i64, String)]) {
        let position = |number: i64| usize::try_from(number).ok()?.checked_sub(1);
        let stored = || stored.iter().filter_map(|(number, hash)| Some((position(*number)?, hash)));
        *lock(&self.progress) =
            match stored().find(|(at, hash)| self.hashes.get(*at).is_some_and(|it| it != *hash)) {
                Some((at, _)) => Err(at),
                None => Ok(stored().next_back().map_or(0, |(at, _)| at + 1)),
            };
    }
}

impl Setup for Folder {
    fn due(&self, level: u64) -> Result<Range<usize>, String> {
        let done = lock(&self.progress).map_err(|at| {
            format!(
                "migration {} has run with other SQL than the file {} has; restore the files as they were, and put the \
                 change into a new last file",
                at + 1,
                self.files[at].0
            )
        })?;
        Ok(done..done + self.files.iter().skip(done).take_while(|it| it.1.level() <= level).count())
    }

    fn take_misfit(&self) -> Option<String> {
        lock(&self.misfit).take()
    }

    fn command(&self, at: usize) -> Option<Bytes> {
        (self.encode)(&self.files.get(at)?.1)
    }

    fn failure(&self, at: usize, outcome: Outcome) -> Option<String> {
        let why = match outcome {
            Outcome::Reply(_) => (self.error_in)(outcome)?,
            Outcome::Refused(Refused::TooLarge) => {
                "it is longer than a command may be; split it, or found the cluster from a database with export_file".into()
            }
            Outcome::Unreadable(why) => String::from_utf8_lossy(&why).into(),
            _ => return None,
        };
        Some(format!("the migration {} has failed, and has changed nothing: {why}", self.files.get(at)?.0))
    }
}
