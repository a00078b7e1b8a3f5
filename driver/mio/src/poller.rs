//! Waits for sockets, for other threads and for a deadline.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::task::{Wake, Waker};
use std::thread;
use std::time::Duration;

use mio::{Events, Poll, Token};
use quorate_core::time::Micros;
use quorate_handle::internal::connection::Security;

use crate::sockets::Sockets;

/// The sleep in which callers that were just answered can call again. Linux adds about 50 µs.
const NAP: Duration = Duration::from_micros(10);

/// Lets the callers run. A machine gives up on them after two steps, which would pass before any of their threads has woken
/// up. Other systems round such a short sleep up to a millisecond or more.
pub(crate) fn nap() {
    if cfg!(target_os = "linux") {
        thread::sleep(NAP);
    }
}

/// Wakes the poller from other threads. Only a poller that sleeps costs a system call.
struct Bell {
    waker: mio::Waker,
    has_rung: AtomicBool,
    is_asleep: AtomicBool,
}

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.has_rung.swap(true, SeqCst) && self.is_asleep.load(SeqCst) {
            // This fails only when the loop has ended.
            let _ = self.waker.wake();
        }
    }
}

pub(crate) struct Poller {
    poll: Poll,
    events: Events,
    bell: Arc<Bell>,
}

impl Poller {
    pub(crate) fn new() -> io::Result<Self> {
        let poll = Poll::new()?;
        let waker = mio::Waker::new(poll.registry(), Token(usize::MAX))?;
        let bell = Arc::new(Bell { waker, has_rung: false.into(), is_asleep: false.into() });
        Ok(Self { poll, events: Events::with_capacity(512), bell })
    }

    pub(crate) fn waker(&self) -> Waker {
        Arc::clone(&self.bell).into()
    }

    /// Returns sockets for which this poller waits.
    pub(crate) fn sockets(&self, security: Security, lacks_tls: &'static str) -> io::Result<Sockets> {
        Ok(Sockets::new(security, lacks_tls, self.poll.registry().try_clone()?, self.waker()))
    }

    /// Waits for at most the time that is `left`, and tells the `sockets` which of them are ready.
    ///
    /// Returns `false` after a signal. A process that was stopped gets one, and must wait again to see its sockets before
    /// its timers run.
    pub(crate) fn wait(&mut self, left: Option<Micros>, sockets: &mut Sockets) -> bool {
        self.bell.is_asleep.store(true, SeqCst);
        let timeout = if self.bell.has_rung.load(SeqCst) { Some(0) } else { left };
        match self.poll.poll(&mut self.events, timeout.map(Duration::from_micros)) {
            Err(error) if error.kind() == ErrorKind::Interrupted => return false,
            result => result.expect("the poll of the sockets works"),
        }
        self.bell.is_asleep.store(false, SeqCst);
        self.bell.has_rung.swap(false, SeqCst);
        self.events.iter().for_each(|event| sockets.note_ready(event.token()));
        true
    }
}
