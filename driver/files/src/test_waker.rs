//! A waker for tests, which shows what a driver can see at the moment when it is woken.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::task::{Wake, Waker};
use std::time::Duration;

struct Calls<F>(F);

impl<F: Fn()> Wake for Calls<F> {
    fn wake(self: Arc<Self>) {
        self.0();
    }
}

/// Returns a waker that calls `look`, and the receiver of the results.
pub fn recording<T: Send + 'static>(look: impl Fn() -> T + Send + Sync + 'static) -> (Waker, Receiver<T>) {
    let (sender, seen) = channel();
    (Arc::new(Calls(move || drop(sender.send(look())))).into(), seen)
}

/// Returns a waker that calls `first`, and then pauses the waking thread. For each wake-up, the receiver gets a
/// value that resumes the thread when it is dropped.
pub fn pausing(first: impl Fn() + Send + Sync + 'static) -> (Waker, Receiver<Sender<()>>) {
    let (sender, woken) = channel();
    let pause = move || {
        first();
        let (resume, resumed) = channel();
        drop(sender.send(resume));
        let _ = resumed.recv();
    };
    (Arc::new(Calls(pause)).into(), woken)
}

/// How long a test waits for a wake-up.
pub const TIMEOUT: Duration = Duration::from_secs(20);
