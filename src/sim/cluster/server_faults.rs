//! Faults that apply only to complete servers, in addition to the faults of all nodes: memory pressure and
//! graceful shutdown.

use super::gateways::CLIENT_BYTES;
use super::{Cluster, Crash, Happening};
use crate::budget::MemoryBudget;
use crate::gateway::{self, Options, Stop, StopFacts, StopStage};
use crate::internal::methods::*;
use crate::node::{Event, Node};
use crate::raft::NodeId;
use crate::replica::StateMachine;
use crate::time::Micros;

/// The memory limit in bytes of a server under memory pressure. At this limit, all its memory budgets have
/// their minimum sizes.
const SMALL_LIMIT: u64 = 128 << 20;

/// The bytes that such a server uses when its pressure has become critical.
const FULL: u64 = SMALL_LIMIT - SMALL_LIMIT / 4 + 1;

/// The interval in microseconds at which a server that is shutting down checks whether its next stage can
/// begin. A real driver checks in each iteration of its event loop.
const STOP_INTERVAL: Micros = 5_000;

impl<S: StateMachine> Cluster<S> {
    /// Gives the server `node` a small memory limit, and leaves `budget` bytes for its client connections.
    /// `None` ends the limit. If `is_full` is set, the node has reached critical pressure, so only small writes
    /// still fit.
    pub(in crate::sim) fn limit_memory(&mut self, node: NodeId, budget: Option<usize>, is_full: bool) {
        let Some(process) = &mut self.machine(node).process else { return };
        let mut memory_budget = MemoryBudget::default();
        memory_budget.limit = budget.map(|_| SMALL_LIMIT);
        memory_budget.measure(if is_full { FULL } else { 0 }, 0);
        process.node.set_allowance(memory_budget);
        process.shared.set_allowance(node, memory_budget);
        process.client_memory.set_limit(budget.unwrap_or(CLIENT_BYTES));
        self.keep_client_budget(node);
    }

    /// Makes the full server `node` pause its reads and writes, or go on with them, as a driver does around a defragmentation.
    pub(in crate::sim) fn pause_for_memory(&mut self, node: NodeId, is_paused: bool) {
        let Some(process) = &mut self.machine(node).process else { return };
        let mut memory_budget = MemoryBudget::default();
        (memory_budget.limit, memory_budget.is_paused) = (Some(SMALL_LIMIT), is_paused);
        memory_budget.measure(FULL, 0);
        process.node.set_allowance(memory_budget);
        let life = self.machine(node).lives;
        self.deliver(node, life, Event::Wake);
    }

    /// Leaves `node` too little memory to load any snapshot beside its state, without changing its budgets.
    pub(in crate::sim) fn leave_memory_for_one_state(node: &mut Node<S>) {
        let (mut memory_budget, limit) = (MemoryBudget::default(), 1 << 40);
        memory_budget.limit = Some(limit);
        memory_budget.measure(limit - limit / 8, 0);
        node.set_allowance(memory_budget);
    }

    /// Returns the size in bytes of the replies to writes that the server `node` has not yet delivered to its
    /// clients.
    pub(in crate::sim) fn owed_bytes(&self, node: NodeId) -> usize {
        self.machines[&node].process.as_ref().map_or(0, |it| it.client_memory.owed())
    }

    /// Changes the options of a server, as `CONFIG SET` does.
    pub(in crate::sim) fn set_options(&mut self, node: NodeId, options: Options) {
        let Some(process) = &mut self.machine(node).process else { return };
        process.shared.set_options(options);
        self.step_gateways(node, || gateway::Event::Wake);
    }

    /// Starts a graceful shutdown of `node`, as SIGTERM does. `drain` is the value of the `drain-ms` setting,
    /// in microseconds.
    pub(in crate::sim) fn drain_and_stop(&mut self, node: NodeId, drain: Micros) {
        let now = self.now;
        let machine = self.machine(node);
        let (life, local) = (machine.lives, machine.clock.read(now));
        let Some(process) = &mut machine.process else { return };
        process.stop = Some((Stop::new(local.mono, drain), false));
        self.deliver(node, life, Event::Drain);
        self.queue.push(now + STOP_INTERVAL, Happening::Stops { node, life });
    }

    /// Advances the graceful shutdown of `node`: if its next stage is due, performs the action that starts that
    /// stage.
    pub(super) fn advance_stop(&mut self, node: NodeId, life: u64) {
        let Some(machine) = self.machines.get_mut(&node) else { return };
        let now = machine.clock.read(self.now);
        let Some(process) = machine.alive(life) else { return };
        let Some((stop, is_stopped)) = &mut process.stop else { return };
        let connections = self.gateways.values().filter(|it| it.node == node).map(|it| &it.connection);
        let can_serve = process.node.gauges().can_serve();
        let facts = StopFacts {
            has_clients: connections.clone().next().is_some() && can_serve,
            is_handing_over: process.node.is_handing_over(),
            is_lingering: false,
            is_stopped: *is_stopped && connections.clone().all(|it| it.output().is_empty()),
        };
        match stop.advance(now.mono, facts, || connections.clone().any(|it| it.delays_stop(now, can_serve))) {
            None | Some(StopStage::HandingOver | StopStage::Announcing | StopStage::Lingering) => {}
            Some(StopStage::Draining) => {
                process.shared.draining = true;
                self.step_gateways(node, || gateway::Event::Wake);
            }
            Some(StopStage::Closing) => self.step_gateways(node, || gateway::Event::Kill),
            Some(StopStage::Stopping) => self.deliver(node, life, Event::Stop),
            Some(StopStage::Ended) => {
                self.gateways_of(node).into_iter().for_each(|connection| self.close_gateway(connection));
                return self.end(node, Crash::Process);
            }
        }
        self.queue.push(self.now + STOP_INTERVAL, Happening::Stops { node, life });
    }

    fn step_gateways(&mut self, node: NodeId, event: fn() -> gateway::Event) {
        self.gateways_of(node).into_iter().for_each(|connection| self.step_gateway(connection, event()));
    }
}
