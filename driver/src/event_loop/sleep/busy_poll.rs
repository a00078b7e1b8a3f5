//! Decides when the event loop busy-polls for its next event instead of sleeping.
//!
//! If a nearby client sends one read after another, going to sleep and waking up costs more than the reads
//! themselves. So after many short waits in a row, a leader busy-polls briefly before it sleeps. A node does
//! not busy-poll if it is idle, has many busy clients, or is waiting for disks or distant machines.
//!
//! Waits for the next request are tracked separately from waits during a request. With a client that writes
//! sequentially, the leader waits long for the disks but only briefly for the next write. Busy-polling for the
//! next write gains 1 to 2 % of throughput, while busy-polling for the disks gains nothing measurable.
//!
//! The loop does not yield the CPU while it polls, because on a busy machine it would not get the CPU back in
//! time. Followers never busy-poll: where nodes share CPUs, that slows a single reading client by a third.

use quorate::time::Micros;
pub(crate) use quorate_files::internal::BusyPoll;

/// What the event loop is waiting for.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Awaited {
    /// The loop is waiting for a new request, because none is in progress.
    Request,
    /// The loop is waiting for peers or the disk to complete a request in progress.
    Progress,
}

/// The busy-polling parameters for one wait of the event loop.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Polling {
    pub(crate) awaited: Awaited,
    /// The maximum time to busy-poll before sleeping. 0 disables busy-polling.
    pub(crate) limit: Micros,
}
