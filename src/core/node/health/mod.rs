//! Decides whether a node is ready, what is wrong with its cluster, and whether it can stop. The server and the embedded
//! node show these decisions in their own forms.
//!
//! | file | job |
//! | --- | --- |
//! | `mod.rs` | what keeps this node from serving |
//! | `vitals.rs` | the reports that all members exchange once a second |
//! | `diagnosis.rs` | what follows from those reports |

mod diagnosis;
mod vitals;

use alloc::format;
use alloc::string::String;
use core::{fmt, mem};

pub use self::diagnosis::{Diagnosis, Obstacle};
pub use self::vitals::Reports;
pub(super) use self::vitals::Watch;
use super::belonging::Lack;
use super::{Action, Actions, Node, Note, Phase};
use crate::raft::DiskTrouble;
use crate::replica::StateMachine;
use crate::time::Micros;

/// A fault of a node that keeps it from working, although its heartbeats go on. Its `Display` continues a sentence that
/// begins with the node.
#[derive(Debug, Clone, Copy)]
pub(super) enum Ailment {
    /// Holds whether the node can write all its data again. It cannot with most databases.
    NoDirectory(bool),
    NoDatabase,
    Refilling,
    NoDescriptors,
    DiskHangs(Micros),
    DatabaseStalls(Micros),
    StateStalls(Micros),
}

impl Ailment {
    /// Returns the reason for a readiness probe, and the log line for the end of the ailment.
    const fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::NoDirectory(_) => ("its data directory is missing", "the data directory is back"),
            Self::NoDatabase => {
                ("the files of its database are missing", "the files of the database are back")
            }
            Self::Refilling => ("it writes its deleted files again", "the deleted files are back"),
            Self::NoDescriptors => ("its process has no file descriptor left", "files can be opened again"),
            Self::DiskHangs(_) => ("a write to its disk hangs", "the disk works again"),
            Self::DatabaseStalls(_) => ("its database has stalled", "the database works again"),
            Self::StateStalls(_) => ("its state has stalled", "the state works again"),
        }
    }
}

impl fmt::Display for Ailment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoDirectory(can_refill) => {
                let other_way = match can_refill {
                    true => "create it again, empty, and wait until the node has written its files and is ready",
                    false => "take a backup with backup_local, if no other node has the data",
                };
                write!(
                    f,
                    "stores no writes, because its data directory is missing or was replaced. Keep it running, and move \
                     the directory back; or {other_way}"
                )
            }
            Self::NoDatabase => f.write_str(
                "stores no writes, because the files of its database are missing or were replaced. Keep it running. It \
                 writes them again as soon as the folder above theirs exists, and no other database is in their place",
            ),
            Self::Refilling => f.write_str("stores no writes until it has written its deleted files again; keep it running"),
            Self::NoDescriptors => f.write_str(
                "cannot open a file, because its process has no file descriptor left; it waits, so close files or \
                 sockets, or raise the limit on open files",
            ),
            Self::DiskHangs(time) => write!(f, "has waited {} ms for a write to its log; check its disk", time / 1000),
            Self::DatabaseStalls(time) => write!(
                f,
                "has waited {} ms for its database, which has stalled; look for a slow command, query or disk, or for \
                 another program that holds a lock",
                time / 1000
            ),
            Self::StateStalls(time) => write!(
                f,
                "has waited {} ms for its state, which has stalled; look for a command, a query or a closure that is \
                 slow or blocks",
                time / 1000
            ),
        }
    }
}

impl<S: StateMachine> Node<S> {
    pub(super) fn ailment(&self) -> Option<Ailment> {
        if self.space.lacks_directory {
            return Some(Ailment::NoDirectory(!self.has_database() || self.shared_database().is_some()));
        }
        if self.space.lacks_database {
            return Some(Ailment::NoDatabase);
        }
        if self.space.is_refilling {
            return Some(Ailment::Refilling);
        }
        if self.space.lacks_descriptors {
            return Some(Ailment::NoDescriptors);
        }
        let replica = self.replica()?;
        let stalls = if self.has_database() { Ailment::DatabaseStalls } else { Ailment::StateStalls };
        replica
            .raft()
            .disk_stall()
            .map(Ailment::DiskHangs)
            .or(replica.stall().or(replica.query_stall()).map(stalls))
    }

    /// Describes why this leader hands over. The Raft core takes every lack of files for a full disk.
    pub(super) fn describe_trouble(&self, trouble: DiskTrouble) -> String {
        match self.ailment().filter(|_| trouble == DiskTrouble::Full && self.lacks_files()) {
            Some(ailment) => format!("this node cannot store writes, because {}", ailment.words().0),
            None => format!("{trouble}"),
        }
    }

    /// Logs the beginning and the end of an ailment.
    pub(super) fn log_ailment(&mut self, out: &mut Actions<S>) {
        let ailment = self.ailment();
        match (mem::replace(&mut self.watch.logged_ailment, ailment), ailment) {
            (old, Some(new)) if old.map(Ailment::words) != Some(new.words()) => {
                out.warn(format!("this node {new}"))
            }
            (Some(old), None) => out.push(Action::Note(Note(old.words().1.into()))),
            (None, None) | (_, Some(_)) => {}
        }
    }

    /// Returns why this node should get no requests. The caller adds whether a barrier has shown that it has caught up.
    #[doc(hidden)]
    pub fn why_not_ready(&self) -> Option<String> {
        if let Some(ailment) = self.ailment() {
            return Some(ailment.words().0.into());
        }
        if let Some(why) = self.why_doubted().or_else(|| self.why_no_full_member()) {
            return Some(why);
        }
        if let Some(why) = self.why_waiting() {
            return Some(why);
        }
        Some(String::from(match self.phase {
            Phase::Stopping | Phase::Halted => "it stops",
            Phase::Recovering => "it reads its directory",
            Phase::Forming => {
                "it waits until all founders run at their listed addresses with the same name, and no older cluster calls it"
            }
            Phase::Running if self.is_outsider() => "it is not a member, as far as it knows",
            Phase::Running if self.is_stranded() => "only other nodes reach the leader",
            Phase::Running if self.search.is_some() => {
                "it reaches no leader; are more than half of the voters up?"
            }
            Phase::Running if self.looks_full() => "its disk is full",
            Phase::Running if self.floor.is_overdue() => return Some(self.explain_floor()),
            Phase::Running if self.floor.is_below() => {
                "it has not applied the upgrade of the cluster version yet"
            }
            Phase::Running if self.replica().is_some_and(|it| it.is_state_lost()) => {
                "it loads its state again, because a command has panicked"
            }
            Phase::Running if self.is_unchecked() => {
                "it compares its state with that from before its restart"
            }
            Phase::Running if self.has_seat(self.config.raft.id) => "it waits for its vote",
            Phase::Running => return None,
        }))
    }

    fn why_no_full_member(&self) -> Option<String> {
        if !matches!(self.phase, Phase::Forming | Phase::Running) {
            return None;
        }
        let what = match (self.own_repair(), self.lack()) {
            (Some(repair), _) => {
                format!("it has lost its data, and needs a majority without it: {};", repair.stage)
            }
            (_, Some(Lack::Address)) => "it has moved:".into(),
            (_, Some(Lack::Membership | Lack::Role)) if self.belonging.standing.settings().wish.is_firm() => {
                "it joins its cluster:".into()
            }
            _ if self.member.is_none() && self.founding().is_joining() => {
                "it waits until a cluster adds it:".into()
            }
            (None, Some(Lack::Membership | Lack::Role) | None) => return None,
        };
        Some(format!("{what} {}", self.obstacle()))
    }

    /// Returns a warning if clients can open no session.
    pub(super) fn session_shortage(&self) -> Option<String> {
        let (open, _) = self.replica()?.load();
        (open >= self.config.max_sessions).then(|| {
            format!("has {open} open sessions, so no client can open another; close the unused ones, or raise the limit")
        })
    }
}
