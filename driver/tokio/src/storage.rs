//! Where a node keeps its log and its snapshots.

use std::io;
use std::sync::{Arc, OnceLock};
use std::task::{Wake, Waker};

use quorate_core::node::{Action, Event, Node};
use quorate_core::replica::StateMachine;
use quorate_files::{Files, Lanes};
use tokio::sync::oneshot;

use crate::memory;

/// The disk of a node. Pass a [`Files`] or a [`memory::Disk`] wherever one is needed.
#[derive(Debug)]
#[non_exhaustive]
pub enum Storage {
    /// A directory.
    Files(Files),
    /// Memory, for tests.
    Memory(memory::Disk),
}

impl From<Files> for Storage {
    fn from(files: Files) -> Self {
        Self::Files(files)
    }
}

impl From<memory::Disk> for Storage {
    fn from(disk: memory::Disk) -> Self {
        Self::Memory(disk)
    }
}

/// Lets the threads of the disk wake the node's task, which does not exist yet when they start.
#[derive(Debug, Default)]
pub(crate) struct TaskWaker(pub(crate) OnceLock<Waker>);

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        // A task that has not begun finds the finished work in its first turn.
        self.0.get().inspect(|waker| waker.wake_by_ref());
    }
}

/// The disk of a running node.
#[derive(Debug)]
pub(crate) enum Disk<S: StateMachine> {
    Threads(Box<Lanes<S>>),
    /// Does its work at once and on the node's task, so that a simulation stays deterministic.
    Memory(memory::Disk),
}

impl<S: StateMachine> Disk<S> {
    pub(crate) fn start(storage: Storage, waker: &Arc<TaskWaker>) -> io::Result<Self> {
        Ok(match storage {
            Storage::Files(files) => {
                Self::Threads(Box::new(Lanes::start(&files, &Arc::clone(waker).into())?))
            }
            Storage::Memory(disk) => Self::Memory(disk),
        })
    }

    /// Takes an action that is for the disk, and returns any other.
    pub(crate) fn perform(&mut self, action: Action<S>, events: &mut Vec<Event<S>>) -> Option<Action<S>> {
        match (self, action) {
            (Self::Threads(lanes), action) => return lanes.perform(action),
            (Self::Memory(disk), Action::Log(batch)) => {
                events.push(Event::DiskDone { batch: batch.id, result: disk.lock().write_batch(&batch) });
            }
            (Self::Memory(disk), Action::Job(job)) => events.push(Event::JobDone(disk.lock().finish(job))),
            (Self::Memory(_), Action::Discard(_)) => {}
            (Self::Memory(_), other) => return Some(other),
        }
        None
    }

    pub(crate) fn collect(&mut self, node: &Node<S>, events: &mut Vec<Event<S>>) {
        if let Self::Threads(lanes) = self {
            lanes.collect(node, events);
        }
    }

    /// Waits until the directory is unlocked.
    pub(crate) async fn shut_down(self) {
        let Self::Threads(lanes) = self else { return };
        let (done, ended) = oneshot::channel::<()>();
        // A runtime waits for `spawn_blocking` when it ends, so a disk that hangs would keep the process alive.
        // If the system refuses the thread, the lanes end by themselves a moment later.
        let _ = std::thread::Builder::new().name("shutdown".into()).spawn(move || {
            lanes.join();
            drop(done);
        });
        let _ = ended.await;
    }
}
