//! What the events and actions of each layer mean for the monitor.

use super::{CLOSED_LINKS, Debt, Monitor, Violation, require};
use crate::node::{self, LinkId, embedded};
use crate::raft::{self, Entries, LogIndex, Message, NodeId, SnapshotId, Term};
use crate::replica::{self, StateMachine};

/// An event of a `Raft`, a `Replica` or a `Node`. Only this crate can implement the trait.
pub trait AnyEvent: Check {}
impl<T: Check> AnyEvent for T {}

/// An action of a `Raft`, a `Replica`, a `Node` or an `Embedded`. Only this crate can implement the trait.
pub trait AnyAction: Note {}
impl<T: Note> AnyAction for T {}

pub trait Check {
    fn check(&self, monitor: &mut Monitor) -> Result<(), Violation>;
}

pub trait Note {
    fn note(&self, monitor: &mut Monitor);
}

/// Checks the events that `Raft` and `Replica` have in common.
macro_rules! check_core_event {
    ($event:expr, $monitor:ident) => {
        match $event {
            Self::Persisted { id } => $monitor.log.persisted(*id)?,
            Self::Receive { .. } => $monitor.message_arrived()?,
            Self::EntriesRead { to, from, entries } => $monitor.entries_read(*to, *from, entries)?,
            Self::SnapshotChunkWritten { snapshot, written } => $monitor.chunks_ended(*snapshot, *written),
            Self::SnapshotInstalled { snapshot, .. }
            | Self::SnapshotFailed { snapshot }
            | Self::SnapshotLost { snapshot } => $monitor.snapshot_ended(*snapshot),
            Self::Wake => $monitor.is_woken = true,
            _ => {}
        }
    };
}

/// Notes the actions that `Raft` and `Replica` have in common.
macro_rules! note_core_action {
    ($action:expr, $monitor:ident) => {
        match $action {
            Self::Persist(persist) => $monitor.log.issue(persist.id, &[], $monitor.now),
            Self::Send { message, .. } => $monitor.message_released(message),
            &Self::ReadEntries { to, from, .. } => $monitor.owe(Debt::ReadEntries { to, from }),
            Self::WriteSnapshotChunk { snapshot, offset, data } => {
                let end = offset + data.len() as u64;
                $monitor.owe(Debt::WriteSnapshotChunk { snapshot: snapshot.id, end });
            }
            Self::InstallSnapshot { snapshot, .. } => $monitor.owe(Debt::InstallSnapshot(snapshot.id)),
            Self::DropSnapshot { snapshot } => $monitor.snapshot_ended(*snapshot),
            Self::WakeAt(at) => $monitor.ask_wake(*at),
            Self::Halt(_) => $monitor.has_ended = true,
            _ => {}
        }
    };
}

impl Check for raft::Event {
    fn check(&self, monitor: &mut Monitor) -> Result<(), Violation> {
        check_core_event!(self, monitor);
        Ok(())
    }
}

impl Note for raft::Action {
    fn note(&self, monitor: &mut Monitor) {
        note_core_action!(self, monitor);
    }
}

impl<S: StateMachine> Check for replica::Event<S> {
    fn check(&self, monitor: &mut Monitor) -> Result<(), Violation> {
        match self {
            Self::TaskDone(_) => monitor.settle(Debt::RunTask)?,
            Self::SnapshotSaved { .. } | Self::SnapshotNotSaved => {
                monitor.release(|it| it == Debt::SaveSnapshot)
            }
            other => check_core_event!(other, monitor),
        }
        Ok(())
    }
}

impl<S: StateMachine> Note for replica::Action<S> {
    fn note(&self, monitor: &mut Monitor) {
        match self {
            Self::RunTask(_) => monitor.owe(Debt::RunTask),
            Self::SaveSnapshot { .. } => monitor.owe(Debt::SaveSnapshot),
            other => note_core_action!(other, monitor),
        }
    }
}

impl<S: StateMachine> Check for node::Event<S> {
    fn check(&self, monitor: &mut Monitor) -> Result<(), Violation> {
        match self {
            // The node halts, so the fate of all other work does not matter.
            Self::DiskDone { result: Err(_), .. } => monitor.has_ended = true,
            Self::DiskDone { batch, .. } => monitor.log.batch_done(*batch)?,
            Self::JobDone(job) => {
                require!(job.has_ended(), ReportOnce, "{job:?} was reported before its next() returned None");
                monitor.settle(Debt::Job(job.name()))?;
                monitor.jobs.done(job.name(), job.reports())?;
                if !monitor.has_jobs() {
                    monitor.jobs.clear();
                }
            }
            Self::TaskDone(_) => monitor.settle(Debt::RunTask)?,
            Self::DialFailed { peer } => monitor.settle(Debt::Dial(*peer))?,
            Self::LinkOpened { link, dialled } => {
                let is_new = !monitor.closed_links.contains(link) && monitor.open_links.insert(*link);
                require!(is_new, LinkOrder, "link {link} was opened a second time");
                dialled.map_or(Ok(()), |peer| monitor.settle(Debt::Dial(peer)))?;
            }
            Self::LinkFrame { link, .. } | Self::LinkProgress { link } => {
                require!(
                    monitor.open_links.contains(link),
                    LinkOrder,
                    "link {link} has input, but is not open"
                );
                monitor.message_arrived()?;
            }
            Self::LinkClosed { link, .. } => monitor.link_closed(*link)?,
            Self::Wake => monitor.is_woken = true,
            _ => {}
        }
        Ok(())
    }
}

impl<S: StateMachine> Note for node::Action<S> {
    fn note(&self, monitor: &mut Monitor) {
        match self {
            Self::Log(batch) => monitor.log.issue(batch.id, &batch.ops, monitor.now),
            Self::Job(job) => monitor.owe(Debt::Job(job.name())),
            Self::RunTask(_) => monitor.owe(Debt::RunTask),
            Self::Dial { peer, .. } => monitor.owe(Debt::Dial(*peer)),
            Self::CloseLink { link } if monitor.open_links.contains(link) => {
                monitor.owe(Debt::CloseLink(*link))
            }
            Self::WakeAt(at) => monitor.ask_wake(*at),
            Self::Stopped | Self::Halt(_) => monitor.has_ended = true,
            _ => {}
        }
    }
}

impl<S: StateMachine, T> Note for embedded::Action<S, T> {
    fn note(&self, monitor: &mut Monitor) {
        match self {
            Self::Node(action) => action.note(monitor),
            Self::Run(_) => monitor.owe(Debt::RunTask),
            Self::Ended(_) => monitor.has_ended = true,
            _ => {}
        }
    }
}

/// Returns whether `event` is a result from the driver of an embedded node, which makes its links' events itself.
pub(super) const fn is_result<S: StateMachine>(event: &node::Event<S>) -> bool {
    matches!(event, node::Event::DiskDone { .. } | node::Event::JobDone(_) | node::Event::TaskDone(_))
}

/// Returns the position that `message` acknowledges and the term in which it votes, or zeros.
pub(super) const fn promises(message: &Message) -> ((Term, LogIndex), Term) {
    match *message {
        Message::AppendAccepted { term, matched } => ((term, matched), 0),
        Message::Vote { term, .. }
        | Message::VoteGranted { term, .. }
        | Message::VoteReply { term, granted: true, .. } => ((0, 0), term),
        _ => ((0, 0), 0),
    }
}

impl Monitor {
    fn message_arrived(&self) -> Result<(), Violation> {
        require!(!self.is_woken, WakeLast, "a peer's message follows `Wake` in one batch");
        Ok(())
    }

    fn message_released(&mut self, message: &Message) {
        let (acknowledged, voted) = promises(message);
        (self.acknowledged, self.voted) = (self.acknowledged.max(acknowledged), self.voted.max(voted));
    }

    fn entries_read(&mut self, to: NodeId, from: LogIndex, entries: &Entries) -> Result<(), Violation> {
        for (entry, index) in entries.iter().zip(from..=LogIndex::MAX) {
            require!(
                entry.id.index == index,
                KeepEntries,
                "`EntriesRead` has {entry:?} in place of index {index}"
            );
        }
        self.release(|it| it == Debt::ReadEntries { to, from });
        Ok(())
    }

    fn chunks_ended(&mut self, id: SnapshotId, up_to: u64) {
        self.release(
            |it| matches!(it, Debt::WriteSnapshotChunk { snapshot, end } if snapshot == id && end <= up_to),
        );
    }

    fn snapshot_ended(&mut self, id: SnapshotId) {
        self.chunks_ended(id, u64::MAX);
        self.release(|it| it == Debt::InstallSnapshot(id));
    }

    fn link_closed(&mut self, link: LinkId) -> Result<(), Violation> {
        require!(!self.closed_links.contains(&link), ReportOnce, "the end of link {link} was reported twice");
        // The node ignores the end of a link that has never opened, as after a failed TLS handshake.
        self.closed_links.extend(self.open_links.take(&link));
        if self.closed_links.len() > CLOSED_LINKS {
            self.closed_links.pop_first();
        }
        self.release(|it| it == Debt::CloseLink(link));
        Ok(())
    }
}
