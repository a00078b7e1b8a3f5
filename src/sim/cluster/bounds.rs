//! Checks that a node stays within its limits on memory, work per step, sessions and uncommitted log entries.

use super::Cluster;
use crate::internal::methods::*;
use crate::raft::{EntryKind, NodeId, Role, Status};
use crate::replica::StateMachine;

/// The number of log bytes that may be appended while a snapshot is being saved.
const WHILE_SAVING: u64 = 64 << 10;

impl<S: StateMachine> Cluster<S> {
    /// Makes nodes that start after this call [limit their logs by the time that a restart
    /// takes](crate::node::Options::entry_cost).
    pub fn measure_logs_by_restart(&mut self, entry_cost: u64) {
        self.entry_cost = Some(entry_cost);
    }

    /// Checks after a step that the node's work in that step, and all its accounted memory, are within their
    /// budgets.
    fn check_budgets(&self, node: NodeId) -> Result<(), String> {
        let Some(process) = self.machines.get(&node).and_then(|it| it.process.as_ref()) else {
            return Ok(());
        };
        for ((what, work, most), before) in process.node.gauges().work().iter().zip(&process.work_before) {
            let done = work.before_last_task(before);
            if done > *most {
                return Err(format!("bounds: a step went on with {what} after {done} ns of {most}"));
            }
        }
        // A scenario may lower the client memory limit below the size of one reply, which must still be
        // delivered. The lowered limit therefore applies only to connections that owe no reply.
        let clients = self.equip.into_iter().flat_map(|_| {
            let [all, evictable] = self.client_bytes(node);
            let limit = process.client_memory.limit();
            [
                ("clients", all, super::gateways::CLIENT_BYTES),
                ("clients that are owed nothing", evictable, limit),
            ]
        });
        match process.node.gauges().budgets().into_iter().chain(clients).find(|(_, used, most)| used > most) {
            Some((what, used, most)) => Err(format!("bounds: {what} hold {used} bytes of {most}")),
            None => Ok(()),
        }
    }

    /// Checks a node's limits after a step: its work and memory budgets, the number of sessions, and the size
    /// of a leader's own uncommitted entries.
    pub(super) fn check_bounds(&self, node: NodeId, status: &Status) -> Result<(), String> {
        let Some(machine) = self.machines.get(&node) else { return Ok(()) };
        let Some(replica) = machine.node().and_then(|node| node.replica()) else { return Ok(()) };
        self.check_budgets(node)?;
        let (sessions, _) = replica.load();
        if sessions > machine.config.max_sessions {
            return Err(format!("bounds: {sessions} sessions of {}", machine.config.max_sessions));
        }
        if status.role != Role::Leader || status.commit >= status.last.index {
            return Ok(());
        }
        let waiting = replica.raft().entries(status.commit + 1, status.last.index);
        let own = waiting.filter(|entry| entry.id.term == status.term && entry.kind == EntryKind::Command);
        let (bytes, count) =
            own.fold((0, 0), |(bytes, count), entry| (bytes + entry.packed_len(), count + 1));
        let most = machine.config.raft.max_uncommitted_bytes;
        // A single entry is allowed to exceed the limit.
        if bytes > most && count > 1 {
            return Err(format!("bounds: {bytes} bytes of {most} wait to be committed"));
        }
        Ok(())
    }

    /// Returns the maximum size in bytes of the log that a healthy node keeps in memory for long, or `None` if
    /// the node takes no snapshots.
    ///
    /// The bound is the sum of the size that triggers a snapshot, another quarter of that size in case a
    /// snapshot fails, the trailing entries kept from before a snapshot, and the entries that arrive while a
    /// snapshot is saved.
    pub fn log_bound(&self, node: NodeId) -> Option<u64> {
        let machine = self.machines.get(&node)?;
        let snapshot = machine.disk.survey()?.snapshot.map_or(0, |snapshot| snapshot.len);
        let config = &machine.config;
        let share = snapshot.saturating_mul(config.snapshot_growth_percent.into()) / 100;
        let due = config.snapshot_log_bytes?.max(share);
        Some((due + due / 4).saturating_add(config.raft.trailing_bytes as u64 + WHILE_SAVING))
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Checked, Settings};
    use super::*;
    use crate::kv::KvStore;
    use crate::replica::Request;

    fn opens_sessions(most: usize) -> Checked<()> {
        let mut cluster: Cluster<KvStore> = Cluster::new(Settings::new(1, 1));
        cluster.start_all()?;
        cluster.settle(5_000_000)?;
        // Lower the limit only for the checker. The running node keeps the limit with which it started.
        cluster.machine(NodeId(1)).config.max_sessions = most;
        for nonce in ["a", "b"] {
            let request = cluster.request(NodeId(1), Request::OpenSession { nonce: nonce.into() });
            cluster.answer(request)?;
        }
        Ok(())
    }

    #[test]
    fn bounds_check_detects_more_sessions_than_max_sessions() {
        assert_eq!(opens_sessions(2), Ok(()));
        assert_eq!(opens_sessions(1).expect_err("one too many").checker(), "bounds");
    }

    #[test]
    fn log_size_is_bounded_only_if_snapshots_are_enabled() {
        let mut settings = Settings::new(1, 1);
        settings.node.snapshot_log_bytes = Some(1 << 20);
        settings.node.raft.trailing_bytes = 5;
        let mut cluster: Cluster<KvStore> = Cluster::new(settings);
        cluster.start_all().expect("starts");
        cluster.settle(5_000_000).expect("leads");
        assert_eq!(cluster.log_bound(NodeId(1)), Some((1 << 20) + (1 << 18) + 5 + WHILE_SAVING));
        cluster.machine(NodeId(1)).config.snapshot_log_bytes = None;
        assert_eq!(cluster.log_bound(NodeId(1)), None);
    }
}
