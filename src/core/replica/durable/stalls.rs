//! Notices a database that has stalled, so that its node warns and does not stay the leader.
//!
//! A leader cannot tell a database that hangs from a command that is slow on every node. Its successor can: a node
//! declines the leadership while its own database is slow, and for a while afterwards. A database counts as slow in
//! half of the time in which it counts as stalled, so nodes of similar speed do not pass the leadership around.

use crate::raft::{PATIENCE, StateHealth};
use crate::replica::{Replica, StateMachine};
use crate::time::Micros;

/// The work of a job, as far as it decides whether another leader would help.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Requests,
    /// The program has asked for a backup or an inspection. The leader stays until the writes of other nodes stop.
    Visit,
    /// The next leader would have to export too, and the follower would never get its copy.
    Export,
    Import,
}

/// The timing of a database's jobs.
#[derive(Debug, Default)]
pub(super) struct Stalls {
    /// The running job, and its start.
    pub(super) job: Option<(Purpose, Micros)>,
    slow_until: Micros,
}

impl<S: StateMachine> Replica<S> {
    fn patience(&self) -> Micros {
        PATIENCE.saturating_mul(self.config.raft.election_timeout)
    }

    /// Returns how long the running batch has taken, if the database counts as stalled.
    pub(crate) fn database_stall(&self) -> Option<Micros> {
        let (_, since) = self.on_disk.as_ref()?.stalls.job.filter(|it| it.0 != Purpose::Import)?;
        Some(self.mono - since).filter(|time| *time >= self.patience())
    }

    /// Tells the Raft core whether the database is fit for a leader.
    pub(super) fn judge_database(&mut self) {
        let (patience, is_behind) = (self.patience(), self.is_database_behind());
        let Some(stalls) = self.on_disk.as_mut().map(|it| &mut it.stalls) else { return };
        let (purpose, since) = stalls.job.unwrap_or((Purpose::Requests, self.mono));
        let time = self.mono - since;
        let holds_up_writes = match purpose {
            Purpose::Requests | Purpose::Import => self.backlog.len() > 0,
            Purpose::Visit => is_behind,
            Purpose::Export => false,
        };
        let is_slow = time >= patience / 2;
        if is_slow && holds_up_writes && purpose == Purpose::Requests {
            stalls.slow_until = self.mono.saturating_add(patience);
        }
        self.raft.set_state_health(match () {
            () if time >= patience && holds_up_writes && !planted!("stalled-database-leads") => {
                StateHealth::Stalled
            }
            () if planted!("slow-database-takes-over") => StateHealth::Fit,
            () if is_slow || self.mono < stalls.slow_until => StateHealth::Slow,
            () => StateHealth::Fit,
        });
    }
}
