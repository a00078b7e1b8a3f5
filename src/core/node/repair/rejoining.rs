//! Gives up a directory that has lost data, and starts again as an empty node.
//!
//! The old files stay in a folder until an operator deletes them. They may be a copy that the operator has restored, and
//! the only copy of data that clients have deleted since. Damage does not rule that out, because a copy of a running
//! node's directory looks damaged too.
//!
//! The node starts again in place, so its driver notices nothing but closed connections. Its earlier disk work
//! and tasks may still be running at that point. The node waits for all of them before it moves a file, and
//! ignores their results.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::mem;

use crate::codec::vitals::RepairReport;
use crate::node::files::checkups::Checkups;
use crate::node::files::job::Work;
use crate::node::{Action, Actions, Fault, Garbage, Job, Member, Node, Note, Pace};
use crate::replica::StateMachine;
use crate::storage::{FileName, SetAside, home_of};
use crate::time::Micros;

/// The state of a node's own repair.
#[derive(Debug, Default)]
pub(in crate::node) struct Rejoining {
    /// The proof that the disk has lost data, from its discovery until the node gives up the directory.
    loss: Option<String>,
    /// Whether the node starts again because its database is damaged. It keeps its directory then (`database.rs`).
    pub(in crate::node) has_damaged_database: bool,
    stage: Stage,
    /// Whether the directory that is given up was intact, and only older than the peers remember.
    was_intact: bool,
    /// The folders that hold the files of earlier disks.
    folders: Vec<FileName>,
    /// The time since which this node has known that it must be replaced. `None` once it has been.
    pub(super) since: Option<Micros>,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The node works with its directory as it is.
    #[default]
    Using,
    /// The node waits for its earlier work. The value is the number of marker jobs that have not ended yet.
    Waiting(usize),
    Moving,
}

impl<S: StateMachine> Node<S> {
    /// Halts the node with `fault`, because its disk has lost data as `finding` describes. A node that repairs
    /// itself gives up its directory instead.
    pub(in crate::node) fn lose_disk(&mut self, finding: String, fault: Fault) {
        self.note_loss(finding);
        self.fault = Some(fault);
    }

    /// Records that the fault with which this node is about to halt proves a loss of data.
    pub(in crate::node) fn note_loss(&mut self, finding: String) {
        self.rejoining.loss = Some(finding).filter(|_| self.options.repairs_itself);
    }

    /// Takes note that the cluster knows this empty node's id with another disk.
    pub(in crate::node) fn begin_repair_as_empty(&mut self, out: &mut Actions<S>) {
        if self.rejoining.since.is_none() {
            self.rejoining.since = Some(self.now.mono);
            self.counters.repairs += 1;
            out.warn(
                "this directory is empty, but the cluster knows the node with data: it asks to be replaced"
                    .into(),
            );
        }
    }

    /// Takes note of the `folders` with old files that recovery has found, and of the clusters that they name.
    pub(in crate::node) fn note_folders(&mut self, folders: &[FileName]) {
        self.rejoining.folders = folders.into();
        for folder in folders {
            self.belonging.standing.remember(home_of(*folder), false);
            if let FileName::Damaged { disk, .. } = *folder {
                self.belonging.standing.remember_disk(disk);
            }
        }
    }

    /// Tells the operator what an empty node with a folder of damaged files is waiting for. Returns whether
    /// the node has such a folder.
    pub(in crate::node) fn explain_wait(&mut self, out: &mut Actions<S>) -> bool {
        let Some(folder) = self.rejoining.folders.last() else { return false };
        self.rejoining.since.get_or_insert(self.now.mono);
        out.warn(format!(
            "this node waits for a leader to replace it, and keeps its old files in {folder}; if the other \
             nodes have lost their data too, stop all nodes and {}; a node that was removed from the cluster must be \
             added again: {}",
            self.options.advice.recover("run 'quorate recover' on their directories"),
            self.options.advice.adding(self.config.raft.id)
        ));
        true
    }

    /// A node that knows of no other node has nobody to ask, and must not hide that from its supervisor.
    /// The first node of an embedded cluster never has the others in its settings, and waits for their calls.
    pub(super) fn may_have_peers(&self) -> bool {
        self.is_embedded
            || self.member.is_some()
            || self.config.founders.keys().any(|id| *id != self.config.raft.id)
    }

    /// Gives up the directory instead of halting with `fault`, if that fault proves a loss of data and this node
    /// repairs itself. Returns whether it has done so. All requests must have been answered.
    #[cold]
    pub(in crate::node) fn start_over(&mut self, fault: &Fault, out: &mut Actions<S>) -> bool {
        let is_loss = matches!(fault, Fault::Directory(_) | Fault::Fenced(_));
        let has_damaged_database = self.rejoining.has_damaged_database && matches!(fault, Fault::State(_));
        match self.rejoining.loss.take().filter(|_| is_loss && self.may_have_peers()) {
            _ if self.postponed_stop.is_some() || self.draining.is_some() => return false,
            Some(finding) => {
                out.warn(format!("this disk lost synced data: {finding}; this node asks to be replaced"));
            }
            None if has_damaged_database => {}
            None if self.options.repairs_itself && planted!("every-fault-starts-a-repair") => {}
            None => return false,
        }
        self.dismiss_subscribers(out);
        self.dismiss_tracking(out);
        self.links.all().for_each(|link| out.push(Action::CloseLink { link }));
        let was_intact = self.member.is_some();
        let mut old = mem::replace(self, Self::blank(self.config.clone(), self.now));
        // The node keeps what its driver has set, and knows of the work that is still running.
        (self.disk, self.startup.runner) = (old.disk.remains(), old.startup.runner);
        (self.disk.copies, self.startup.database) =
            (old.disk.copies.map(|_| Box::default()), old.startup.database);
        (self.options, self.memory_budget) = (old.options, old.memory_budget);
        (self.is_embedded, self.supervisor) = (old.is_embedded, old.supervisor);
        self.checkups = old.checkups.map(|it| Checkups::of(it.database));
        (self.counters, self.background_tasks) = (old.counters, old.background_tasks);
        self.requests.for_clerk = mem::take(&mut old.requests.for_clerk);
        if let Some(Member { mut replica, .. }) = old.member.take() {
            self.startup.runner = replica.take_runner();
            self.startup.database_repair.hand = old.startup.database_repair.hand;
            if self.has_database() {
                self.keep_database(replica.into_database());
            } else {
                out.push(Action::Discard(Garbage::Leftovers(Box::new(replica.into_state()))));
            }
        }
        self.counters.repairs += u64::from(!has_damaged_database);
        // The jobs of one class run in order, so all earlier jobs have ended when these markers have.
        let mut markers = Vec::from([Pace::Short, Pace::Ahead, Pace::Long, Pace::Leisure]);
        markers.extend(self.has_database().then_some(Pace::State));
        markers.iter().for_each(|&pace| out.push(Action::Job(Job::new(Work::Marker(pace)))));
        let (stage, since) = (Stage::Waiting(markers.len()), Some(self.now.mono));
        self.rejoining = Rejoining { has_damaged_database, stage, was_intact, since, ..Rejoining::default() };
        true
    }

    /// Handles a finished job while the node gives up its directory. Returns the job if the node is not doing so.
    pub(in crate::node) fn job_done_while_leaving(
        &mut self,
        job: Job<S>,
        out: &mut Actions<S>,
    ) -> Option<Job<S>> {
        match (&mut self.rejoining.stage, &*job.work) {
            (Stage::Using, _) => return Some(job),
            (Stage::Waiting(markers), Work::Marker(_)) => *markers = markers.saturating_sub(1),
            (Stage::Moving, Work::SetAside(_)) => return Some(job),
            (_, Work::Batch(_) | Work::Import(..)) => self.take_database_back(job),
            _ => out.push(Action::Discard(Garbage::Leftovers(Box::new(job)))),
        }
        None
    }

    /// Starts to move the files once all earlier work has ended.
    #[cold]
    pub(in crate::node) fn move_files_when_quiet(&mut self, out: &mut Actions<S>) {
        if self.rejoining.stage == Stage::Waiting(0) && self.disk.is_quiet() && self.background_tasks == 0 {
            if mem::take(&mut self.rejoining.has_damaged_database) {
                self.rejoining.stage = Stage::Using;
                return self.reopen_database(out);
            }
            self.rejoining.stage = Stage::Moving;
            out.push(Action::Job(Job::new(Work::SetAside(SetAside::new(self.rejoining.was_intact)))));
        }
    }

    /// Handles the end of the move, and opens the directory, which is now empty.
    pub(in crate::node) fn files_moved(&mut self, moved: SetAside, out: &mut Actions<S>) {
        self.rejoining.stage = Stage::Using;
        match moved.take() {
            Ok(_) if self.has_database() => self.reopen_database(out),
            Ok(_) => self.open_directory(out),
            Err(error) => self.fault = Some(Fault::Disk(error)),
        }
    }

    /// Ends this node's repair once it knows that its addition is committed. Called once a second.
    pub(in crate::node) fn end_rejoining(&mut self, out: &mut Actions<S>) {
        let Some(replica) = self.replica().filter(|_| self.rejoining.since.is_some()) else { return };
        if self.leader.is_some() && self.is_member_at(replica.raft().status().commit) {
            self.rejoining.since = None;
            out.push(Action::Note(Note("this node is a member again, with a new disk".into())));
            self.name_kept_folders(out);
        }
    }

    /// Reminds the operator of the folders with old files, unless the node is still being repaired.
    pub(in crate::node) fn name_kept_folders(&self, out: &mut Actions<S>) {
        let has_command = self.options.advice == crate::node::options::Advice::Commands;
        let look = if has_command { "'quorate recover --dry-run' shows that data; " } else { "" };
        for folder in self.rejoining.folders.iter().filter(|_| self.rejoining.since.is_none()) {
            out.warn(format!(
                "{folder} is kept, because it may have been restored from a copy, and may hold data that this cluster \
                 lacks; {look}delete the folder if you do not need it"
            ));
        }
    }

    /// Describes this node's own repair, for its health report.
    pub(in crate::node) fn own_repair(&self) -> Option<RepairReport> {
        let age_us = self.now.mono.saturating_sub(self.rejoining.since?);
        let stage = match (self.leader, self.rejoining.folders.last()) {
            (Some(_), _) => "it receives the data".into(),
            (None, Some(folder)) => format!("it waits for a leader, and keeps its old files in {folder}"),
            (None, None) => "it waits for a leader".into(),
        };
        Some(RepairReport { node: self.config.raft.id, stage, age_us })
    }
}
