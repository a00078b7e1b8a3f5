//! Defines where an engine runs its scripts: within a step of the node, or on a separate thread. The choice
//! determines the limits of a script.

use crate::replica::redis::StopFlag;

/// The maximum estimated work, in nanoseconds, of a command that a script calls within a step. A script that
/// calls a slower command is moved to the long-script thread.
pub(super) const MOST_WORK_IN_STEP: u64 = 20_000_000;

/// The maximum size in bytes of a script request that runs within a step. A larger request is moved to the
/// long-script thread.
pub(super) const MOST_BYTES_IN_STEP: usize = 2 << 20;

#[derive(Debug)]
pub(super) enum RunsOn {
    /// Scripts run within a step of the node, and a script that takes too long is aborted.
    OnlyStep,
    /// Scripts run within a step of the node, and a script that takes too long is retried by the engine on the
    /// long-script thread.
    Step,
    /// Scripts run on a separate thread, which is meant for long scripts, until the flag stops them.
    Apart(StopFlag),
}
