//! The thread on which slow commands, queries and clones of the state run. It is not taken from a runtime's pool,
//! because the node waits for it, and the program may keep that pool busy.

use std::sync::mpsc::{SendError, Sender, channel};
use std::thread::{self, JoinHandle};

use crate::driver::{STACK_BYTES, Work};

/// The thread starts with its first work, and ends after this value.
#[derive(Debug, Default)]
pub(crate) struct Worker(Option<(Sender<Work>, Option<JoinHandle<()>>)>);

impl Worker {
    /// Runs `work` on the thread. If the system refuses a thread, runs it here, which risks no more than an election.
    pub(crate) fn run(&mut self, work: Work) {
        let start = || {
            let (sender, queue) = channel::<Work>();
            let builder = thread::Builder::new().name("quorate-worker".into()).stack_size(STACK_BYTES);
            (sender, builder.spawn(|| queue.into_iter().for_each(|work| work())).ok())
        };
        if let Err(SendError(work)) = self.0.get_or_insert_with(start).0.send(work) {
            self.0 = None;
            work();
        }
    }

    pub(crate) const fn has_thread(&self) -> bool {
        self.0.is_some()
    }

    /// Blocks until the work has ended, and has dropped the state.
    pub(crate) fn join(self) {
        // The work catches its own panics.
        let _ = self.0.and_then(|(_, thread)| thread).map(JoinHandle::join);
    }
}
