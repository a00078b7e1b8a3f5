//! The past of a database: lists the commands in its log, and rebuilds its state at an earlier point.
//!
//! A node's own database is of no use for that, because it has the latest state. So a new database loads a backup, or a
//! snapshot that the directories still have, and then runs the logged statements.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use quorate_core::internal::{Listed, Listing, Survivor};
use quorate_core::raft::{LogId, LogIndex};
use quorate_core::replica::{Durable, RestoreError, StateError, StateMachine};
use quorate_files::internal::advice;
use quorate_files::internal::log_folder;
use quorate_files::internal::recovery::{Input, RecoveryError, Salvage, Until, backup_file, replay_until};
use quorate_files::{Files, LockError};

use super::{Recovery, RecoveryReport, Source, scan};

/// The locked logs of the stopped nodes of a database.
#[derive(Debug)]
pub struct DatabaseLog {
    paths: Vec<PathBuf>,
    salvage: Salvage,
    left_out: Vec<Input>,
}

/// Fails if a node runs in any of `paths`. The usual advice is to stop that node, which may then drop a part of its log.
pub(crate) fn refuse_running(paths: &[PathBuf]) -> Result<(), RecoveryError> {
    let is_held =
        |path: &&PathBuf| matches!(Files::open_to_read(&log_folder(path)), Err(LockError::Held { .. }));
    paths.iter().find(is_held).map_or(Ok(()), |path| {
        let text = format!("the data directory {} is in use; copy it, and open the copy", path.display());
        Err(RecoveryError::Directory(text))
    })
}

impl DatabaseLog {
    /// Reads and locks `directories`.
    pub fn open(directories: impl IntoIterator<Item = impl AsRef<Path>>) -> io::Result<Self> {
        let paths = Vec::from_iter(directories.into_iter().map(|it| it.as_ref().to_owned()));
        refuse_running(&paths)?;
        let (salvage, left_out) = scan(&paths, None)?;
        Ok(Self { paths, salvage, left_out })
    }

    /// Returns the indexes of the log's last part that has no gap.
    pub fn range(&self) -> Option<RangeInclusive<LogIndex>> {
        let runs = self.salvage.plan.last_runs();
        Some(*runs.first()?.indexes().start()..=*runs.last()?.indexes().end())
    }

    /// Shows the commands of that part to `visit`, until that returns `false`.
    pub fn list(&self, mut listing: Listing, mut visit: impl FnMut(Listed) -> bool) -> io::Result<()> {
        for run in self.salvage.plan.last_runs() {
            if !self.salvage.entries(run)?.iter().filter_map(|it| listing.read(it)).all(&mut visit) {
                break;
            }
        }
        Ok(())
    }

    /// Returns the position and the file of the state from which to replay. Without a file, that is the empty state.
    fn base(&self, backup: Option<&Path>) -> io::Result<(LogId, Option<PathBuf>)> {
        let Salvage { plan, inputs } = &self.salvage;
        let Some(path) = backup else {
            let base = plan.bases.iter().find(|it| it.reach == plan.reach());
            let file = base.and_then(|it| it.snapshot).map(|(at, name)| inputs[at].place(name));
            return Ok((base.map(|it| it.last).unwrap_or_default(), file));
        };
        let refuse =
            |why: String| invalid(format!("nothing was written: the backup {} {why}", path.display()));
        let mut file = File::open(path).map_err(|error| refuse(format!("cannot be read: {error}")))?;
        let meta = backup_file::verify(&mut file, |_| Ok(())).map_err(|error| refuse(error.to_string()))?;
        if Some(meta.cluster) != plan.directories[0].identity.cluster {
            return Err(refuse(
                "is of another cluster; take one that was saved after the last import or restore".into(),
            ));
        }
        Ok((meta.point.last, Some(path.into())))
    }
}

fn invalid(text: String) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, text)
}

impl<S: StateMachine + Durable> Recovery<S> {
    /// Rebuilds the state of a database at the point `until`, to undo a mistake. [`found`](Self::found) then makes the first
    /// node of a new cluster from it. This function blocks, and changes only `database`, which must be new.
    ///
    /// `directories` are those of stopped nodes, or copies. `backup` is a backup of their cluster from before that point, and
    /// their logs must reach back to it, which [`Config::history`](crate::Config::history) ensures. No backup is needed
    /// while the logs reach back to the founding of an empty cluster.
    ///
    /// # Errors
    ///
    /// The backup and the logs do not lead to `until`; the error says what they have. Also as for [`read`](Self::read).
    pub fn read_until(
        database: S,
        backup: Option<&Path>,
        directories: impl IntoIterator<Item = impl AsRef<Path>>,
        until: Until,
    ) -> io::Result<Self> {
        let log = DatabaseLog::open(directories)?;
        let ((last, file), range) = (log.base(backup)?, log.range());
        if let (Until::Index(index), Some(end)) = (until, range.as_ref().map(|it| last.index.max(*it.end())))
            && index > end
        {
            return Err(invalid(format!(
                "nothing was written: the logs end at index {end}; name an earlier point, or add the directories \
                 of the other nodes"
            )));
        }
        let DatabaseLog { paths, salvage: Salvage { inputs, plan }, mut left_out } = log;
        let (cluster, mut scans) =
            (plan.directories[0].identity.cluster.unwrap_or_default(), plan.directories);
        scans.iter_mut().for_each(|it| it.start_from_database(last));
        let salvage = Salvage::new(inputs, scans, &advice().name("recover", "Recovery::read"))?;

        let load = file.map(|path| {
            move |push: &mut dyn FnMut(&[u8]) -> Result<(), RestoreError>| -> Result<(), StateError> {
                Ok(backup_file::verify(&mut File::open(path)?, push).map(drop)?)
            }
        });
        let survivor = Survivor::import(database, cluster, load)
            .map_err(|why| invalid(format!("no cluster was founded: {why}")))?;
        let Some(survivor) = replay_until(survivor, &salvage, until)?.filter(|it| it.position().0.index > 0)
        else {
            let entries =
                range.map_or("no entries".into(), |it| format!("the entries {} to {}", it.start(), it.end()));
            let state = backup
                .map_or("no backup was named".into(), |_| format!("the backup has the index {}", last.index));
            let means = advice().choose("--backup", "the argument backup");
            return Err(invalid(format!(
                "the state at that point cannot be rebuilt, and nothing was written: the logs have {entries}, and {state}; \
                 name a backup from before that point and within those entries, with {means}. If there is \
                 none, restore the last backup before that point; Config::history keeps more of the log"
            )));
        };
        let report = RecoveryReport::new(&salvage, &left_out, survivor.position().0.index, None);
        left_out.extend(salvage.inputs);
        Ok(Self { source: Source::Database(Box::new(survivor), None), report, paths, _left_out: left_out })
    }
}
