//! Words the panics of a user's code.

use std::any::Any;
use std::panic::{self, AssertUnwindSafe};

use quorate_core::internal::methods::*;
use quorate_core::raft::LogIndex;
use quorate_core::replica::{StateMachine, Task, TaskDone};

const IN_ENTRY: &str = ", in the log entry at index ";

/// Returns a panic's `message` without what [`naming_entry`] has added.
pub fn without_entry(message: &str) -> &str {
    message.rsplit_once(IN_ENTRY).map_or(message, |(own, _)| own)
}

/// Extracts the message from the payload of a caught panic, such as a panic that `Lanes::collect` has resumed.
pub fn panic_message(cause: &(dyn Any + Send)) -> String {
    quorate_core::internal::panic_text(cause).unwrap_or("the panic has no message").into()
}

/// Runs `work` on `owner`. If that panics and `entry` then returns an index, the panic goes on with that index in its
/// message. The command is left out, because it may be secret.
#[inline]
pub fn naming_entry<O, T>(
    owner: &mut O,
    work: impl FnOnce(&mut O) -> T,
    entry: impl FnOnce(&O) -> Option<LogIndex>,
) -> T {
    panic::catch_unwind(AssertUnwindSafe(|| work(owner))).unwrap_or_else(|cause| resume(cause, entry(owner)))
}

/// Runs `task`. If it applies an entry, a panic names that entry.
pub fn run_task<S: StateMachine>(task: Task<S>) -> Box<TaskDone<S>> {
    let entry = task.entry();
    naming_entry(&mut (), |()| task.run(), |()| entry)
}

#[cold]
fn resume(cause: Box<dyn Any + Send>, entry: Option<LogIndex>) -> ! {
    let Some(index) = entry else { panic::resume_unwind(cause) };
    panic::resume_unwind(Box::new(format!(
        "{}{IN_ENTRY}{index}; a restart applies that entry again, so start a build that can apply it",
        panic_message(&*cause)
    )))
}
