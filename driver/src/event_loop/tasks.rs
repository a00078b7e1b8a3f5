//! Runs what is too long for a step on threads of its own: heavy entries and queries, and the encoding of long commands.

use std::panic::{self, AssertUnwindSafe};
use std::sync::mpsc::channel;
use std::thread;

use super::mailbox::{Mailbox, Message};

/// An entry or a query is heavy from the work of so many steps on.
pub(super) const HEAVY_STEPS: u64 = 3;

/// That of a main thread.
const STACK_BYTES: usize = 8 << 20;

/// Posts the result of `work`. The node waits for it, so this thread does the work if the system refuses another.
#[cold]
pub(super) fn start(name: &str, mailbox: &Mailbox, work: impl FnOnce() -> Message + Send + 'static) {
    let (mailbox, (give, take)) = (mailbox.clone(), channel::<Box<dyn FnOnce() + Send>>());
    let run =
        move || mailbox.post(panic::catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(Message::Panic));
    _ = thread::Builder::new()
        .name(name.into())
        .stack_size(STACK_BYTES)
        .spawn(move || take.recv().map(|run| run()));
    give.send(Box::new(run)).unwrap_or_else(|unsent| unsent.0());
}
