//! Waits out a shortage of file descriptors.
//!
//! A node shares its descriptors with the program around it, which may use them all up, for example in a burst of
//! connections. The disk is sound then, and the operation that could not open its file can simply be repeated.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use quorate_core::storage::{DiskError, FileName};

use crate::sys;

const PAUSE: Duration = Duration::from_millis(20);

/// The number of pauses after which the node is told. A shorter shortage only delays writes.
const PATIENCE: usize = 50;

pub(crate) fn is_shortage(error: &DiskError) -> bool {
    matches!(error, DiskError::Io(_, code) if sys::NO_DESCRIPTORS.contains(code))
}

/// What the job threads of one node share.
#[derive(Debug)]
pub(crate) struct Shortage {
    /// The number of threads that have waited beyond their patience.
    waiting: AtomicUsize,
    has_given_up: AtomicBool,
    waker: std::task::Waker,
}

impl Shortage {
    /// `waker` is woken whenever [`lasts`](Self::lasts) may have changed.
    pub(crate) const fn new(waker: std::task::Waker) -> Self {
        Self { waiting: AtomicUsize::new(0), has_given_up: AtomicBool::new(false), waker }
    }

    pub(crate) fn lasts(&self) -> bool {
        self.waiting.load(Relaxed) > 0
    }

    /// Lets long waits fail as on a full disk, because the node stops.
    pub(crate) fn give_up(&self) {
        self.has_given_up.store(true, Relaxed);
    }

    /// Repeats `attempt` for as long as it finds no descriptor.
    pub(crate) fn outwait<T>(
        &self,
        mut attempt: impl FnMut() -> Result<T, DiskError>,
    ) -> Result<T, DiskError> {
        let (mut result, mut pauses) = (attempt(), 0);
        while let Err(error @ DiskError::Io(file, _)) = &result
            && is_shortage(error)
        {
            pauses += 1;
            if pauses == PATIENCE {
                self.waiting.fetch_add(1, Relaxed);
                self.waker.wake_by_ref();
            }
            if pauses >= PATIENCE && self.has_given_up.load(Relaxed) {
                result = Err(DiskError::NoSpace(file.unwrap_or(FileName::Identity)));
            } else {
                thread::sleep(PAUSE);
                result = attempt();
            }
        }
        if pauses >= PATIENCE {
            self.waiting.fetch_sub(1, Relaxed);
            self.waker.wake_by_ref();
        }
        result
    }
}

/// Ends the threads' wait for descriptors when their node is gone.
#[derive(Debug)]
pub(crate) struct Waiting(pub(crate) Arc<Shortage>);

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.give_up();
    }
}

#[test]
fn long_shortage_is_reported_and_ends_with_the_node() {
    let (shortage, mut seen) = (Shortage::new(std::task::Waker::noop().clone()), Vec::new());
    let result = shortage.outwait::<()>(|| {
        seen.push(shortage.lasts());
        if shortage.lasts() {
            shortage.give_up();
        }
        Err(DiskError::Io(Some(FileName::Vote), sys::NO_DESCRIPTORS[0]))
    });
    assert_eq!(seen.iter().position(|it| *it), Some(PATIENCE));
    assert_eq!((result, shortage.lasts()), (Err(DiskError::NoSpace(FileName::Vote)), false));
}
