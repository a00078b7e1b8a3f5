//! Keeps a node running while another task blocks the worker on which it last ran.
//!
//! Tokio runs a task that the node has woken next on the node's own worker. If that task blocks, for example in a long
//! read of the model, nobody polls the runtime's timers and sockets, because the idle workers sleep until they are told of
//! work. The node would miss its heartbeats. A wake-up from another thread is such work, and the worker that takes it
//! also takes over the polling.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::Waker;
use std::time::Duration;
use std::{io, thread};

use quorate_core::time::Micros;
use tokio::runtime::{Handle, RuntimeFlavor};

/// The least time between two looks of the thread.
const MIN_INTERVAL: Duration = Duration::from_millis(5);

/// Whether the node has had a turn since the thread's last look. The thread ends after this value.
pub(crate) struct Watchdog(Arc<AtomicBool>);

impl Watchdog {
    /// Wakes `node` if it has had no turn for half the time between two heartbeats. On a runtime with one thread, no
    /// worker could take over, and this does nothing.
    pub(crate) fn start(heartbeat: Micros, node: Waker) -> io::Result<Self> {
        let has_turned = Arc::new(AtomicBool::new(false));
        if Handle::current().runtime_flavor() != RuntimeFlavor::CurrentThread {
            let (seen, interval) = (Arc::downgrade(&has_turned), Duration::from_micros(heartbeat / 2));
            let watch = move || {
                while let Some(has_turned) = seen.upgrade().map(|it| it.swap(false, Relaxed)) {
                    if !has_turned {
                        node.wake_by_ref();
                    }
                    thread::sleep(interval.max(MIN_INTERVAL));
                }
            };
            thread::Builder::new().name("quorate-watchdog".into()).spawn(watch)?;
        }
        Ok(Self(has_turned))
    }

    pub(crate) fn note_turn(&self) {
        self.0.store(true, Relaxed);
    }
}
