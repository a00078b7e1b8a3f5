//! The lane on which slow commands, queries and clones of the state run. Its thread is not taken from a runtime's pool,
//! because the node waits for it, and the program may keep that pool busy.

use std::task::Waker;

use quorate_files::internal::{Lane, Pool};

use crate::driver::Work;

/// The lane starts with its first work, and ends after this value.
#[derive(Debug)]
pub(crate) struct Worker {
    /// The threads of a host of groups. Any other node starts a thread of its own.
    pool: Option<Pool>,
    lane: Option<Lane<Work>>,
}

impl Worker {
    pub(crate) const fn new(pool: Option<Pool>) -> Self {
        Self { pool, lane: None }
    }

    /// Runs `work`, which catches its own panics. If the system refuses a thread, runs it here, which risks no more than an
    /// election.
    pub(crate) fn run(&mut self, work: Work) {
        if self.lane.is_none() {
            let run = |work: Work, _: &mut dyn Iterator<Item = Work>| work();
            self.lane = Lane::start("quorate-worker", self.pool.as_ref(), Waker::noop().clone(), run).ok();
        }
        match &self.lane {
            Some(lane) => lane.send(work),
            None => work(),
        }
    }

    pub(crate) const fn has_started(&self) -> bool {
        self.lane.is_some()
    }

    /// Blocks until the work has ended, and has dropped the state.
    pub(crate) fn join(self) {
        if let Some(lane) = self.lane {
            lane.join();
        }
    }
}
