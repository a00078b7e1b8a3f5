//! The checks at the end of a run: verifies that invalid disks were rejected, compares the clients' replies
//! with the committed log, and collects the counters.

use super::Run;
use crate::internal::joined_request_of;
use crate::internal::methods::*;
use crate::replica::Request;
use crate::sim::census::met;
use crate::sim::check::{Committed, Model, SessionLimits, replay_timed};
use crate::sim::cluster::Checked;
use crate::sim::tally::Tally;
use crate::sim::workload::Workload;

impl<W: Workload> Run<'_, W> {
    /// Checks that every node whose disk lost data has halted with the error that its fault requires, waiting a
    /// limited time for that to happen.
    pub(super) fn judge_refusals(&mut self) -> Checked<()> {
        let bound = self.cluster.now() + self.nemesis.disks().patience();
        while self.cluster.now() < bound {
            if self.nemesis.disks().judge(&self.cluster).is_ok() {
                break;
            }
            let next = self.cluster.now() + 50_000;
            self.go_on_until(next, |_| false)?;
        }
        self.nemesis
            .disks()
            .judge(&self.cluster)
            .map_err(|(node, what)| self.cluster.violation(node, what))?;
        for what in self.nemesis.disks().refused() {
            self.cluster.count(what);
        }
        Ok(())
    }

    /// Checks all client replies in two ways: by replaying the committed log on the model, and with the
    /// workload's own check.
    pub(super) fn judge_history(&mut self) -> Checked<()> {
        let mut parts = Vec::new();
        let log: Vec<Committed> = (1..)
            .zip(self.cluster.committed())
            .map(|(index, entry)| Committed {
                index,
                stamp: entry.stamp,
                applied: Some(entry.at),
                request: entry.command.as_ref().and_then(|data| joined_request_of(data, &mut parts)),
            })
            .collect();
        for entry in &log {
            if let Some(Request::Write(command)) = &entry.request
                && W::Model::commands(command).len() > 1
            {
                self.cluster.count(met::JOINED);
            }
        }
        self.workload.complete(&mut self.history, &log);
        let limits = SessionLimits::from(&self.plan.settings().node.replica());
        let replayed =
            replay_timed(self.workload.model(), limits, &log, &self.cluster.times(), &self.history);
        let replayed = replayed.map_err(|contradiction| self.nobody(&format!("{contradiction}")))?;
        self.cluster.count(met::REPLAYED);
        let judged = self.workload.judge(&self.history, &replayed).map_err(|what| self.nobody(&what))?;
        if let Some(what) = judged {
            self.cluster.count(what);
        }
        Ok(())
    }

    /// Adds the counters of the network, the disks and the run itself to `tally`.
    pub(super) fn count_world(&self, tally: &mut Tally) {
        let (network, disks) = (self.cluster.network.counts(), self.cluster.disk_counts());
        for (what, count) in network.faults().chain(disks.each()) {
            tally.add_many(what, count);
        }
        tally.add_many(met::LOST_NAMES, disks.lost_names);
        tally.add_many(met::DIGESTS, self.cluster.states_compared());
        tally.add_many("operations asked", self.history.operations().len() as u64);
        tally.add_many("operations answered", self.answered);
        tally.add_many("entries committed", self.cluster.committed().len() as u64);
    }
}
