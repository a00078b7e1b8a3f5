//! The storage of a node's log and snapshots: a data directory that background threads write, or an in-memory
//! disk for tests.

use std::io;
use std::sync::{Arc, OnceLock};
use std::task::{Wake, Waker};

use quorate_core::node::{Action, Event, Node};
use quorate_core::replica::StateMachine;
use quorate_files::{Files, Lanes};
use tokio::sync::oneshot;

use crate::memory;

/// The storage of a node. Functions that take `impl Into<Storage>` accept a [`Files`] or a [`memory::Disk`]
/// directly.
#[derive(Debug)]
#[non_exhaustive]
pub enum Storage {
    /// A data directory on a real disk.
    Files(Files),
    /// An in-memory disk, for tests.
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

/// A waker through which the disk threads wake the node's task. The inner waker is set later, because the
/// threads start before the task exists.
#[derive(Debug, Default)]
pub(crate) struct TaskWaker(pub(crate) OnceLock<Waker>);

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        // If the task has not started yet, no wake-up is needed: its first iteration collects any finished
        // work.
        self.0.get().inspect(|waker| waker.wake_by_ref());
    }
}

/// Performs the disk actions of a running node.
#[derive(Debug)]
pub(crate) enum Disk<S: StateMachine> {
    Threads(Box<Lanes<S>>),
    /// An in-memory disk. Operations run synchronously in the node's task, which keeps simulations
    /// deterministic.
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

    /// Performs or queues `action` if it is a disk action. Any other action is returned for the caller to
    /// handle.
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

    /// Waits until the disk threads have exited and the data directory is unlocked. Also drops `remains`, which
    /// hold the state, because closing a database may block.
    pub(crate) async fn shut_down(self, remains: impl Send + 'static) {
        let Self::Threads(lanes) = self else { return };
        let (done, ended) = oneshot::channel::<()>();
        // Join on a plain thread instead of `spawn_blocking`: a runtime waits for its blocking tasks at
        // shutdown, so a hung disk would keep the process alive. If the thread cannot be spawned, the disk
        // threads still exit on their own shortly afterwards.
        let _ = std::thread::Builder::new().name("shutdown".into()).spawn(move || {
            lanes.join();
            drop(remains);
            drop(done);
        });
        let _ = ended.await;
    }
}
