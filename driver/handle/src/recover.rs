//! Founds a new cluster from the directories of nodes that are stopped or damaged.
//!
//! `quorate_files::internal::recovery` reads and writes the files. This module chooses the directories, and reports the loss.

mod until;

use std::any::TypeId;
use std::fmt;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use quorate_core::internal::Replay;
use quorate_core::internal::Survivor;
use quorate_core::node::Addresses;
use quorate_core::raft::{LogId, LogIndex, NodeId};
use quorate_core::replica::{Durable, NoRestorer, StateMachine};
use quorate_files::internal::advice;
use quorate_files::internal::log_folder;
use quorate_files::internal::recovery::{
    Destination, Founder, Input, RecoveryError, Salvage, SourceDisk, Until, found_from_database,
    other_folders, refuse_diverged, refuse_repeated, report,
};

pub use self::until::DatabaseLog;
pub(crate) use self::until::refuse_running;
use crate::random::random;

/// Founds a new cluster in the directory `into`, from the data `directories` of a cluster that has lost its majority
/// for good. The only member is the node `id`, which the others will reach at `address`.
///
/// This function is [`Recovery::read`] followed by [`Recovery::found`], which says what to do next. It blocks.
///
/// # Errors
///
/// As for those two functions. It also writes nothing and fails with `InvalidData` if the loss is
/// [`Known`](Loss::Known), so that a program cannot accept such a loss unseen.
pub fn recover<S: StateMachine>(
    directories: impl IntoIterator<Item = impl AsRef<Path>>,
    into: impl AsRef<Path>,
    id: impl Into<NodeId>,
    address: impl ToString,
) -> io::Result<RecoveryReport> {
    let recovery = Recovery::<S>::read(directories)?;
    if recovery.report.loss == Loss::Known {
        let text = format!(
            "a part of the log is missing, and nothing was written; add the directories of the other nodes, or \
             if there are none, accept the loss with Recovery::found\n\n{}",
            recovery.report
        );
        return Err(io::Error::new(ErrorKind::InvalidData, text));
    }
    recovery.found(into, id, address)
}

/// Whether a recovered state lacks acknowledged writes. In every case, it can have writes that were never acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Loss {
    /// More than a majority of the voters' logs show that no write is lost.
    None,
    /// A bare majority of the voters' logs show that no write is lost. But a disk that has zeroed the end of its log
    /// leaves no trace.
    Unlikely,
    /// The state has all that the directories show, but other nodes may have acknowledged later writes. Or the
    /// directories hold different states, of which the result can be only one.
    Possible,
    /// A part of the log is in none of the directories, or a [`History`](crate::History) has left it out. The state ends before that part.
    Known,
}

/// What a recovery has found. Print it to see each directory's damage, and what may be lost.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecoveryReport {
    /// The log index of the last entry in the recovered state.
    pub last_index: LogIndex,
    /// Whether acknowledged writes are lost.
    pub loss: Loss,
    text: String,
}

impl fmt::Display for RecoveryReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text.trim_end())
    }
}

impl RecoveryReport {
    /// `dissent` names the directories whose states differ from the result.
    fn new(salvage: &Salvage, left_out: &[Input], last_index: LogIndex, dissent: Option<String>) -> Self {
        let plan = &salvage.plan;
        let (loss, verdict) = match report::loss(plan) {
            _ if last_index < plan.reach() => (
                Loss::Known,
                format!(
                    "\nThe later entries, up to index {}, are left out. If any node has applied them, acknowledged \
                     writes are lost.",
                    plan.reach()
                ),
            ),
            Some(missing) => (Loss::Known, format!("\nAll later writes are lost: {missing}.")),
            None if dissent.is_some() && plan.is_proven => (Loss::Possible, String::new()),
            None if plan.is_confirmed() => (Loss::None, report::verdict(plan).into()),
            None if plan.is_proven => (Loss::Unlikely, report::verdict(plan).into()),
            None => (Loss::Possible, report::verdict(plan).into()),
        };
        let mut text = report::directories(salvage);
        text.extend(left_out.iter().flat_map(|it| &it.notes).map(|why| format!("left out: {why}\n\n")));
        text += &format!("The result ends with index {last_index}.\n{verdict}");
        if loss == Loss::Known {
            text += advice().choose("", "\nCallers of write_once need new sessions.");
        }
        text.extend(dissent);
        Self { last_index, loss, text }
    }

    fn without_logs(last_index: LogIndex) -> Self {
        let text = format!(
            "The result ends with index {last_index}.\n\nAcknowledged writes may be lost: the database lacks its last \
             commits after a crash, and its node may have lagged. Add the data directory of every node that still has one."
        );
        Self { last_index, loss: Loss::Possible, text }
    }
}

/// The two steps of [`recover`], between which you can look at the report. No node can start in the old directories
/// while this value exists.
///
/// ```no_run
/// # use quorate_handle::{Loss, Recovery};
/// # type State = quorate_core::replica::testing::Tape;
/// let recovery = Recovery::<State>::read(["old/1", "old/2", "old/3"])?;
/// println!("{}", recovery.report());
/// if recovery.report().loss == Loss::None {
///     recovery.found("new", 1, "10.0.0.1:7200")?;
/// }
/// # Ok::<(), std::io::Error>(())
/// ```
pub struct Recovery<S: StateMachine> {
    source: Source<S>,
    report: RecoveryReport,
    paths: Vec<PathBuf>,
    /// The lock of an emptied directory guards the folders within it.
    _left_out: Vec<Input>,
}

enum Source<S: StateMachine> {
    Rebuilt(Box<SourceDisk<S>>),
    /// A state on disk, and the logs that have the entries after it.
    Database(Box<Survivor<S>>, Option<Salvage>),
}

impl<S: StateMachine + Durable> Recovery<S> {
    /// Like [`read`](Self::read), for a state on disk. `database` is that of any stopped node, and `directories` are the
    /// data directories of all nodes that still have one. They may be none. This function blocks, and writes nothing.
    ///
    /// [`found`](Self::found) then applies the later entries of those logs **to `database`**, and copies it into the new
    /// directory. Start the new node with a new database. If the [loss](Loss) is `Known`, try another node's database,
    /// which may be newer.
    ///
    /// # Errors
    ///
    /// The database is new or damaged, or belongs to another cluster than the directories. Also as for `read`.
    pub fn read_on_disk(
        database: S,
        directories: impl IntoIterator<Item = impl AsRef<Path>>,
    ) -> io::Result<Self> {
        let unusable = |why: &dyn fmt::Display| {
            io::Error::new(ErrorKind::InvalidData, format!("nothing was written: {why}"))
        };
        let survivor = Box::new(Survivor::open(database).map_err(|error| unusable(&error))?);
        let (paths, last) =
            (Vec::from_iter(directories.into_iter().map(|it| it.as_ref().to_owned())), survivor.position().0);
        if paths.is_empty() {
            let (source, report) =
                (Source::Database(survivor, None), RecoveryReport::without_logs(last.index));
            return Ok(Self { source, report, paths, _left_out: Vec::new() });
        }
        let (salvage, left_out) = scan(&paths, Some((survivor.cluster(), last)))?;
        let report = RecoveryReport::new(&salvage, &left_out, salvage.plan.reach(), None);
        Ok(Self { source: Source::Database(survivor, Some(salvage)), report, paths, _left_out: left_out })
    }
}

impl<S: StateMachine> fmt::Debug for Recovery<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Recovery").field("report", &self.report).finish_non_exhaustive()
    }
}

impl<S: StateMachine> Recovery<S> {
    /// Rebuilds the newest state that `directories` hold together, without writing anything. This function blocks.
    ///
    /// Name the directory of every node that still has data, even if it is damaged. Each entry is read from a directory
    /// that has it intact, or from the files that self-repair has set aside there. `S` is the type that you pass to
    /// `spawn`.
    ///
    /// # Errors
    ///
    /// * A directory is in use, cannot be read, has no data, or belongs to a node whose state has diverged.
    /// * The directories are not different disks of one cluster, or no state can be rebuilt from them.
    /// * Their states differ, and none is that of most voters. [`History::trust`](crate::History::trust) then chooses.
    /// * This build gets other results from the log than the nodes got.
    /// * `S` cannot load the snapshot, does not know a command, or panics. A [`History`](crate::History) can stop before
    ///   such a command.
    /// * `S` is a state on disk, which needs [`read_on_disk`](Self::read_on_disk). The kind of this error is `Unsupported`.
    pub fn read(directories: impl IntoIterator<Item = impl AsRef<Path>>) -> io::Result<Self> {
        let directories = Directories::open::<S>(directories)?;
        let last = directories.salvage.plan.reach();
        directories.salvage.refuse_changed_results::<S>(last)?;
        let replay = directories.salvage.at(Until::Index(last))?.ok_or_else(|| directories.no_state())?;
        let replay = directories.salvage.of_majority(replay)?;
        Ok(Self::of(directories, replay))
    }

    pub(crate) fn of(Directories { paths, salvage, left_out }: Directories, replay: Replay<S>) -> Self {
        let dissent = report::dissent(&salvage, &replay);
        let report = RecoveryReport::new(&salvage, &left_out, replay.applied().index, dissent);
        Self {
            source: Source::Rebuilt(Box::new(salvage.into_source(replay))),
            report,
            paths,
            _left_out: left_out,
        }
    }

    /// Returns what is damaged, and what a new cluster would lack.
    pub fn report(&self) -> &RecoveryReport {
        &self.report
    }

    /// Founds a new cluster with the state and its sessions, whatever the [`Loss`] is. The directory `into` must be new
    /// or empty. The only member is the node `id`, which the others will reach at `address`. This function blocks, and
    /// needs memory for a second copy of the state, because it reads the result back.
    ///
    /// Then start that node, and the others with empty directories and with that node among their peers.
    /// **Never start a node in an old directory again.** It cannot join the new cluster, but enough old nodes would
    /// continue the old cluster beside it.
    ///
    /// # Errors
    ///
    /// `id` is 0, or `into` is not empty, is in use, has no parent or lies within an old directory, or the disk fails.
    /// No node starts in a half-written directory, and you can repeat the recovery into it.
    pub fn found(
        self,
        into: impl AsRef<Path>,
        id: impl Into<NodeId>,
        address: impl ToString,
    ) -> io::Result<RecoveryReport> {
        let node = id.into();
        if node.0 == 0 {
            return Err(io::Error::new(ErrorKind::InvalidInput, "the ids of nodes count from 1"));
        }
        if self.report.last_index == 0 {
            return Err(io::Error::new(
                ErrorKind::InvalidInput,
                "the history is at index 0, which has no state; seek first",
            ));
        }
        let choose = |old: &PathBuf| Destination::choose(into.as_ref(), old);
        self.paths.iter().try_for_each(|old| choose(old).map(drop))?;
        // The empty path contains nothing.
        let destination = choose(&PathBuf::new())?;
        let addresses = Addresses { peer: address.to_string(), client: String::new() };
        match self.source {
            Source::Rebuilt(source) => {
                Founder { node, ..Founder::of(&source, random) }.found(&destination, &addresses)?;
            }
            Source::Database(survivor, logs) => {
                found_from_database(*survivor, logs.as_ref(), &destination, (node, &addresses), random)?;
            }
        }
        Ok(self.report)
    }
}

/// The locked directories of stopped nodes, and the history that they hold together.
pub(crate) struct Directories {
    paths: Vec<PathBuf>,
    pub(crate) salvage: Salvage,
    left_out: Vec<Input>,
}

pub(crate) fn is_on_disk<S: StateMachine>() -> bool {
    TypeId::of::<S::Restorer>() == TypeId::of::<NoRestorer<S>>()
}

impl Directories {
    pub(crate) fn open<S: StateMachine>(
        paths: impl IntoIterator<Item = impl AsRef<Path>>,
    ) -> io::Result<Self> {
        if is_on_disk::<S>() {
            let text = "a state on disk cannot be recovered from data directories alone, and nothing was done; keep \
                        all databases and directories, and pass them to Recovery::read_on_disk; or call backup_local \
                        at a node that still starts, and pass that to restore";
            return Err(io::Error::new(ErrorKind::Unsupported, text));
        }
        let paths: Vec<_> = paths.into_iter().map(|it| it.as_ref().to_owned()).collect();
        let (salvage, left_out) = scan(&paths, None)?;
        Ok(Self { paths, salvage, left_out })
    }

    pub(crate) fn no_state(&self) -> RecoveryError {
        no_state(&report::directories(&self.salvage))
    }
}

/// Scans `paths` and the folders that their nodes have set aside. Also returns those that were left out, each with the
/// reason as its note. `database` is the cluster and the position of the state on disk from which the history starts.
fn scan(paths: &[PathBuf], database: Option<(u128, LogId)>) -> Result<(Salvage, Vec<Input>), RecoveryError> {
    if paths.is_empty() {
        return Err(RecoveryError::Directory("name at least one data directory to recover from".into()));
    }
    let paths = &Vec::from_iter(paths.iter().map(|it| log_folder(it)));
    refuse_repeated(paths)?;
    paths.iter().try_for_each(|path| refuse_diverged(path))?;
    // Take all locks before the slow scans, so that a running node is reported at once.
    let mut all = paths.iter().map(|path| Input::open(path)).collect::<Result<Vec<_>, _>>()?;
    for folder in paths.iter().flat_map(|path| other_folders(path, paths)) {
        let mut input = Input::open(&folder)?;
        // The only note says that the folder has no lock, but its directory is locked.
        input.notes.clear();
        all.push(input);
    }
    let (mut inputs, mut scans, mut left_out) = (Vec::new(), Vec::new(), Vec::new());
    let mut clusters = Vec::<(PathBuf, _)>::new();
    for mut input in all {
        let diverged =
            |_| RecoveryError::Empty(format!("the state in {} has diverged", input.path.display()));
        // Only self-repair excuses a directory without data. Any other may be a volume that is not mounted.
        let is_excused = !paths.contains(&input.path) || !other_folders(&input.path, &[]).is_empty();
        // Only a folder's own directory is known to be newer than the folder. Any other directory may be the older one.
        let is_parent = |path| !paths.contains(&input.path) && input.path.ancestors().nth(2) == Some(path);
        let owner = clusters.iter().find(|it| is_parent(&it.0)).map(|it| it.1);
        match refuse_diverged(&input.path).map_err(diverged).and_then(|()| input.scan()) {
            // A node keeps the folders of the cluster that it was in before an earlier recovery.
            Ok(scan) if owner.is_some_and(|it| it != scan.identity.cluster) => {
                input.notes = vec![format!("{} belongs to another cluster", input.path.display())];
                left_out.push(input);
            }
            Ok(scan) => {
                clusters.push((input.path.clone(), scan.identity.cluster));
                scans.push(scan);
                inputs.push(input);
            }
            Err(RecoveryError::Empty(why)) if is_excused => {
                input.notes = vec![why];
                left_out.push(input);
            }
            Err(RecoveryError::Empty(why)) => {
                let advice = "nothing was written; check the path, or leave this directory out";
                return Err(RecoveryError::Directory(format!("{why}; {advice}")));
            }
            Err(error) => return Err(error),
        }
    }
    if inputs.is_empty() {
        return Err(no_state(&left_out.into_iter().flat_map(|it| it.notes).collect::<Vec<_>>().join("\n")));
    }
    if let Some((cluster, last)) = database {
        if let Some((path, _)) = clusters.iter().find(|it| it.1 != Some(cluster)) {
            return Err(RecoveryError::Directory(format!(
                "the database belongs to another cluster than {}, and nothing was written; check both paths",
                path.display()
            )));
        }
        scans.iter_mut().for_each(|it| it.start_from_database(last));
    }
    Ok((Salvage::new(inputs, scans, &advice().name("recover", "Recovery::read"))?, left_out))
}

fn no_state(found: &str) -> RecoveryError {
    RecoveryError::Empty(format!(
        "no state can be rebuilt, and nothing was written; keep all directories, and add those of the other nodes, \
         or restore a backup\n\n{}",
        found.trim_end()
    ))
}
