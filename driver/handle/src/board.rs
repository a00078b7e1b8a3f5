//! What a node tells all its handles: its role, and its end.

use std::mem;
use std::sync::Mutex;

use quorate_core::raft::RoleChange;

use crate::{Failure, lock};

#[derive(Debug)]
pub(crate) struct Notices {
    pub(crate) role: RoleChange,
    pub(crate) end: Option<Result<(), Failure>>,
    /// Whether the port and the data directory are free again.
    pub(crate) is_released: bool,
    /// The number of ports for clients that are still open.
    pub(crate) doors: usize,
    /// Whether the node has ended because it is no member any more.
    pub(crate) is_removed: bool,
}

/// The notices, and a channel for each future that waits for their next change.
#[derive(Debug)]
pub(crate) struct Board(Mutex<(Notices, Vec<oneshot::Sender<()>>)>);

impl Board {
    pub(crate) const fn new(role: RoleChange) -> Self {
        Self(Mutex::new((
            Notices { role, end: None, is_released: false, doors: 0, is_removed: false },
            Vec::new(),
        )))
    }

    pub(crate) fn role(&self) -> RoleChange {
        lock(&self.0).0.role
    }

    pub(crate) fn post(&self, change: impl FnOnce(&mut Notices)) {
        let mut board = lock(&self.0);
        change(&mut board.0);
        let waiting = mem::take(&mut board.1);
        // Dropping a sender wakes its future, which must find the lock free.
        drop((board, waiting));
    }

    /// Waits until `find` returns a value.
    pub(crate) async fn wait_for<T>(&self, find: impl Fn(&Notices) -> Option<T>) -> T {
        loop {
            let (sender, changed) = crate::channel();
            {
                let (notices, waiting) = &mut *lock(&self.0);
                if let Some(found) = find(notices) {
                    return found;
                }
                if waiting.len() == waiting.capacity() {
                    waiting.retain(|it| !it.is_closed());
                }
                waiting.push(sender);
            }
            let _ = changed.await;
        }
    }
}
