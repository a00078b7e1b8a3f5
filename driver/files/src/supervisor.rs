//! The stopwatch and the handling of panics with which an embedded node runs the user's code.

use std::panic::{self, AssertUnwindSafe};
use std::sync::LazyLock;
use std::time::Instant;

use quorate_core::replica::Supervisor;

/// The [`Supervisor`] for a real program. With `panic = "abort"`, a query that panics still ends the process.
pub const SUPERVISOR: Supervisor = Supervisor::new(catch).stopwatch(nanos).pulse(crate::sys::pulse);

/// A query has only a shared reference to the state, so a panic leaves nothing half changed.
fn catch(query: &mut dyn FnMut()) -> Option<String> {
    panic::catch_unwind(AssertUnwindSafe(query)).err().map(|cause| crate::panics::panic_message(&*cause))
}

fn nanos() -> u64 {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    ORIGIN.elapsed().as_nanos() as u64
}
