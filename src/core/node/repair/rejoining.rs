//! Gives up a directory that has lost data, and starts again as an empty node.
//!
//! The old files stay in a folder until an operator deletes them. They may be a copy that the operator has restored, and
//! the only copy of data that clients have deleted since. Damage does not rule that out, because a copy of a running
//! node's directory looks damaged too.
//!
//! The node starts again in place, so its driver notices nothing but closed connections. Its earlier disk work
//! and tasks may still be running at that point. The node waits for all of them before it moves a file, and
//! ignores their results.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::mem;

use crate::codec::vitals::RepairReport;
use crate::node::context::{Context, Situation};
use crate::node::files::job::Work;
use crate::node::options::Advice;
use crate::node::outbox::Outbox;
use crate::node::{Fault, Pace};
use crate::replica::StateMachine;
use crate::storage::{FileName, SetAside};
use crate::time::Micros;

/// The state of a node's own repair.
#[derive(Debug, Default)]
pub(in crate::node) struct Rejoining {
    /// The proof of the loss, while the node applies with a trial disk id.
    pub(super) trial: Option<String>,
    /// Whether the replica has started with a used database and an empty log.
    pub(super) needs_copy: bool,
    /// Whether the node starts again because its database is damaged. It keeps its directory then (`database.rs`).
    pub(super) has_damaged_database: bool,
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

impl Rejoining {
    /// Takes note that the cluster knows this empty node's id with another disk.
    pub(in crate::node) fn begin_repair_as_empty<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        if self.since.is_none() {
            self.since = Some(cx.node.now.mono);
            cx.out.counters.repairs += 1;
            cx.out.warn(
                "this directory is empty, but the cluster knows the node with data: it asks to be replaced"
                    .into(),
            );
        }
    }

    /// Takes note of the `folders` with old files that recovery has found.
    pub(in crate::node) fn note_folders(&mut self, folders: &[FileName]) {
        self.folders = folders.into();
    }

    /// Tells the operator what an empty node with a folder of damaged files is waiting for. Returns whether
    /// the node has such a folder.
    pub(in crate::node) fn explain_wait<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) -> bool {
        let Some(folder) = self.folders.last() else { return false };
        self.since.get_or_insert(cx.node.now.mono);
        cx.out.warn(format!(
            "this node waits for a leader to replace it, and keeps its old files in {folder}; if the other \
             nodes have lost their data too, stop all nodes and {}; a node that was removed from the cluster must be \
             added again: {}",
            cx.node.options.advice.recover("run 'quorate recover' on their directories"),
            cx.node.options.advice.adding(cx.node.id())
        ));
        true
    }

    /// Ends this node's repair once it knows that its addition is committed. Called once a second.
    pub(in crate::node) fn end_rejoining<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        let Some(replica) = cx.replica().filter(|_| self.since.is_some()) else { return };
        if cx.node.leader.is_some() && cx.scene().is_member_at(replica.raft().status().commit) {
            self.since = None;
            cx.out.note("this node is a member again, with a new disk".into());
            self.name_kept_folders(cx);
        }
    }

    /// Reminds the operator of the folders with old files, unless the node is still being repaired.
    pub(in crate::node) fn name_kept_folders<S: StateMachine>(&self, cx: &mut Context<'_, S>) {
        let look = match cx.node.options.advice {
            Advice::Commands => "'quorate recover --dry-run' shows that data; ".into(),
            Advice::Subcommands(program) => format!("'{program} recover FOLDER' shows that data; "),
            Advice::Methods => String::new(),
        };
        for folder in self.folders.iter().filter(|_| self.since.is_none()) {
            cx.out.warn(format!(
                "{folder} is kept, because it may have been restored from a copy, and may hold data that this cluster \
                 lacks; {look}delete the folder if you do not need it"
            ));
        }
    }

    /// Describes this node's own repair, for its health report.
    pub(in crate::node) fn own_repair(&self, node: &Situation) -> Option<RepairReport> {
        let age_us = node.now.mono.saturating_sub(self.since?);
        let stage = match (node.leader, self.folders.last()) {
            (Some(_), _) => "it receives the data".into(),
            (None, Some(folder)) => format!("it waits for a leader, and keeps its old files in {folder}"),
            (None, None) => "it waits for a leader".into(),
        };
        Some(RepairReport { node: node.id(), stage, age_us })
    }

    /// Returns whether this node gives up its directory instead of halting with `fault`: that fault proves a loss of data, and
    /// this node repairs itself. A node that `is_ending` anyway does not.
    pub(in crate::node) fn starts_over<S: StateMachine>(
        &self,
        fault: &Fault,
        is_ending: bool,
        cx: &mut Context<'_, S>,
    ) -> bool {
        let is_loss =
            cx.node.options.repairs_itself && matches!(fault, Fault::Directory(_) | Fault::Fenced(_));
        match cx.out.take_loss().filter(|_| is_loss && cx.scene().may_have_peers()) {
            _ if is_ending => false,
            Some(finding) => {
                cx.out.warn(format!("this disk lost synced data: {finding}; this node asks to be replaced"));
                true
            }
            None => {
                self.keeps_directory(fault)
                    || (cx.node.options.repairs_itself && planted!("every-fault-starts-a-repair"))
            }
        }
    }

    fn keeps_directory(&self, fault: &Fault) -> bool {
        self.has_damaged_database && matches!(fault, Fault::State(_))
    }

    /// Returns the repair of the node that takes this node's place after `fault`, and begins to wait for the earlier work.
    /// The directory `was_intact` if it had a replica.
    pub(in crate::node) fn successor<S: StateMachine>(
        &self,
        fault: &Fault,
        was_intact: bool,
        cx: &mut Context<'_, S>,
    ) -> Self {
        let has_damaged_database = self.keeps_directory(fault);
        cx.out.counters.repairs += u64::from(!has_damaged_database);
        // The jobs of one class run in order, so all earlier jobs have ended when these markers have.
        let mut markers = Vec::from([Pace::Short, Pace::Ahead, Pace::Long, Pace::Leisure]);
        markers.extend(cx.node.has_database.then_some(Pace::State));
        for pace in &markers {
            cx.out.start(Work::Marker(*pace));
        }
        Self {
            has_damaged_database,
            stage: Stage::Waiting(markers.len()),
            was_intact,
            since: Some(cx.node.now.mono),
            ..Self::default()
        }
    }

    /// Returns whether the node ignores the result of `work`, because that is from before it gave up its directory.
    pub(in crate::node) fn ignores<S: StateMachine>(&mut self, work: &Work<S>) -> bool {
        match (&mut self.stage, work) {
            (Stage::Using, _) => return false,
            (Stage::Waiting(markers), Work::Marker(_)) => *markers = markers.saturating_sub(1),
            (Stage::Moving, Work::SetAside(_)) => self.stage = Stage::Using,
            (Stage::Waiting(_) | Stage::Moving, _) => return true,
        }
        false
    }

    /// Starts to move the files if all earlier jobs have ended. Call this when no log write and no task is running. Returns
    /// `true` if the node must keep its files instead, and read its damaged database again.
    #[cold]
    pub(in crate::node) fn move_files<S: StateMachine>(&mut self, out: &mut Outbox<S>) -> bool {
        if self.stage != Stage::Waiting(0) {
            return false;
        }
        if mem::take(&mut self.has_damaged_database) {
            self.stage = Stage::Using;
            return true;
        }
        self.stage = Stage::Moving;
        out.start(Work::SetAside(SetAside::new(self.was_intact)));
        false
    }
}
