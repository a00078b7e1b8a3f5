//! Runs work that would block the event loop for too long on separate threads: heavy (expensive) entries and
//! queries, and the encoding of large commands.

use std::panic::{self, AssertUnwindSafe};
use std::sync::mpsc::channel;
use std::thread;

use super::mailbox::{Mailbox, Message};

/// An entry or query counts as heavy, and runs on its own thread, if its estimated work is at least this many
/// times the work budget of one step.
pub(in crate::event_loop) const HEAVY_STEPS: u64 = 3;

/// Runs `work` on a new thread called `name`, and posts the result to `mailbox`. If the thread cannot be
/// spawned, runs `work` on the current thread instead, because the node is waiting for the result.
#[cold]
pub(in crate::event_loop) fn start(
    name: &str,
    mailbox: &Mailbox,
    work: impl FnOnce() -> Message + Send + 'static,
) {
    let (mailbox, (give, take)) = (mailbox.clone(), channel::<Box<dyn FnOnce() + Send>>());
    let run =
        move || mailbox.post(panic::catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(Message::Panic));
    _ = thread::Builder::new()
        .name(name.into())
        .stack_size(quorate_files::STACK_BYTES)
        .spawn(move || take.recv().map(|run| run()));
    give.send(Box::new(run)).unwrap_or_else(|unsent| unsent.0());
}
