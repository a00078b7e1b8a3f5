//! Threads that the lanes of many nodes share.
//!
//! A pool has one thread at all times. It starts another whenever work would have to wait, up to its limit, so a lane that
//! hangs stops no other. The thread that was idle last gets the next work, which lets all others end after a while.

use std::collections::VecDeque;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};
use std::{fmt, io};

use crate::reclaim;
use crate::space::Reclaimer;

/// The time without work after which a thread ends.
const IDLE_TIME: Duration = Duration::from_secs(5);

type Work = Box<dyn FnOnce() + Send>;

/// The threads for all members of a host of groups.
#[derive(Debug, Clone)]
pub struct Pools {
    pub(crate) logs: Pool,
    pub(crate) short_jobs: Pool,
    /// Its limit is that of the snapshots that a host saves and loads at a time.
    pub(crate) long_jobs: Pool,
    /// The pool for databases and for slow commands.
    pub states: Pool,
    /// The pool for opening, releasing and deleting folders. Its work may wait for that of the other pools.
    pub folders: Pool,
    /// The counter by which background jobs notice that any member has work.
    pub(crate) served: Arc<AtomicU64>,
    pub(crate) reclaimer: Reclaimer,
}

impl Pools {
    /// Starts six threads. They end after the last clone of this value, and of the lanes that use it.
    pub fn start() -> io::Result<Self> {
        let served = Arc::default();
        Ok(Self {
            logs: Pool::start("log", 16)?,
            short_jobs: Pool::start("jobs", 8)?,
            long_jobs: Pool::start("snapshots", 4)?,
            states: Pool::start("state", 32)?,
            folders: Pool::start("folders", 8)?,
            reclaimer: reclaim::start(&served)?,
            served,
        })
    }
}

#[derive(Clone)]
pub struct Pool(Arc<Owner>);

/// Ends the threads when the last clone of the pool is dropped.
struct Owner(Arc<Shared>);

struct Shared {
    name: &'static str,
    max_threads: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    queue: VecDeque<Work>,
    threads: usize,
    /// The threads that wait for work, in the order in which they began to.
    idle: Vec<Thread>,
    is_closed: bool,
}

impl fmt::Debug for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Pool").field(&self.0.0.name).finish()
    }
}

impl Pool {
    pub(crate) fn start(name: &'static str, max_threads: usize) -> io::Result<Self> {
        let state = Mutex::new(State { threads: 1, ..State::default() });
        let shared = Arc::new(Shared { name, max_threads, state });
        shared.spawn()?;
        Ok(Self(Arc::new(Owner(shared))))
    }

    /// Runs `work` on a thread of the pool. It must catch its own panics.
    pub fn run(&self, work: impl FnOnce() + Send + 'static) {
        let shared = &self.0.0;
        let mut state = shared.lock();
        state.queue.push_back(Box::new(work));
        if let Some(thread) = state.idle.pop() {
            drop(state);
            thread.unpark();
        } else if state.threads < shared.max_threads {
            state.threads += 1;
            drop(state);
            // If the system refuses a thread, the work waits for one of the others.
            if shared.spawn().is_err() {
                shared.lock().threads -= 1;
            }
        }
    }

    /// Returns whether work waits because all threads are busy.
    pub(crate) fn has_backlog(&self) -> bool {
        let state = self.0.0.lock();
        !state.queue.is_empty() && state.threads >= self.0.0.max_threads && state.idle.is_empty()
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.is_closed = true;
        state.idle.drain(..).for_each(|it| it.unpark());
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn spawn(self: &Arc<Self>) -> io::Result<()> {
        let (shared, builder) = (Arc::clone(self), thread::Builder::new().name(self.name.into()));
        let serve = move || std::iter::from_fn(|| shared.next_work()).for_each(|work| work());
        builder.stack_size(crate::STACK_BYTES).spawn(serve).map(drop)
    }

    /// Waits for work. Returns `None` if the thread should end.
    fn next_work(&self) -> Option<Work> {
        let (mut state, mut idle_since) = (self.lock(), None);
        loop {
            if let Some(work) = state.queue.pop_front() {
                return Some(work);
            }
            let is_needless = idle_since.get_or_insert_with(Instant::now).elapsed() >= IDLE_TIME;
            if state.is_closed || (is_needless && state.threads > 1) {
                state.threads -= 1;
                return None;
            }
            let own = thread::current();
            state.idle.push(own.clone());
            drop(state);
            thread::park_timeout(IDLE_TIME);
            state = self.lock();
            state.idle.retain(|it| it.id() != own.id());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    #[test]
    fn work_that_hangs_stops_other_work_only_at_the_limit() {
        let (pool, (started, starts)) = (Pool::start("test", 3).unwrap(), channel());
        let hang = |number| {
            let ((release, released), started) = (channel::<()>(), started.clone());
            pool.run(move || _ = (started.send(number), released.recv()));
            release
        };
        let [first, _second, _third] =
            [1, 2, 3].map(|number| (hang(number), assert_eq!(starts.recv(), Ok(number))));
        let _fourth = hang(4);
        assert!(pool.has_backlog());
        drop(first);
        assert_eq!(starts.recv(), Ok(4));
    }
}
