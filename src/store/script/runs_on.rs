//! Where an engine runs its scripts, which decides about their limits.

use crate::replica::StopFlag;

/// A script that calls a command with more estimated work is a long one. Nanoseconds.
pub(super) const MOST_WORK_IN_STEP: u64 = 20_000_000;

/// So is a request of more bytes.
pub(super) const MOST_BYTES_IN_STEP: usize = 2 << 20;

#[derive(Debug)]
pub(super) enum RunsOn {
    /// In a step, and a long one is aborted.
    OnlyStep,
    /// In a step, and a long one is left to another engine.
    Step,
    /// On a thread of its own.
    Apart(Apart),
}

/// The arguments of [`Engine::for_long_script`](super::Engine::for_long_script).
#[derive(Debug)]
pub(super) struct Apart {
    pub(super) stop: StopFlag,
    pub(super) most_work: u64,
    pub(super) clock: fn() -> u64,
}
