//! What befalls a whole server besides the faults of all nodes: a shortage of memory, and a planned stop.

use super::gateways::CLIENT_BYTES;
use super::{Cluster, Crash, Happening};
use crate::budget::MemoryBudget;
use crate::gateway::{self, Options, Stop, StopFacts, StopStage};
use crate::node::Event;
use crate::raft::NodeId;
use crate::replica::StateMachine;
use crate::time::Micros;

/// The memory limit of a server that is short of memory. Its budgets then have their least sizes.
const SMALL_LIMIT: u64 = 128 << 20;

/// How often a stopping server checks its stage. A driver does so in each turn of its loop.
const STOP_INTERVAL: Micros = 5_000;

impl<S: StateMachine> Cluster<S> {
    /// Brings a server to its limit of memory, with `budget` bytes for its clients. `None` gives it ample memory.
    pub(in crate::sim) fn limit_memory(&mut self, node: NodeId, budget: Option<usize>) {
        let Some(process) = &mut self.machine(node).process else { return };
        let mut memory_budget = MemoryBudget::default();
        memory_budget.limit = budget.map(|_| SMALL_LIMIT);
        memory_budget.measure(SMALL_LIMIT, 0);
        process.node.set_allowance(memory_budget);
        process.shared.set_allowance(node, memory_budget);
        process.client_memory.set_limit(budget.unwrap_or(CLIENT_BYTES));
        self.keep_client_budget(node);
    }

    /// The bytes of replies to writes that wait for the clients of a server.
    pub(in crate::sim) fn owed_bytes(&self, node: NodeId) -> usize {
        self.machines[&node].process.as_ref().map_or(0, |it| it.client_memory.owed())
    }

    /// Changes the options of a server, as `CONFIG SET` does.
    pub(in crate::sim) fn set_options(&mut self, node: NodeId, options: Options) {
        let Some(process) = &mut self.machine(node).process else { return };
        process.shared.set_options(options);
        self.step_gateways(node, || gateway::Event::Wake);
    }

    /// Begins a planned stop, as SIGTERM does. `drain` is the setting `drain-ms`, in microseconds.
    pub(in crate::sim) fn drain_and_stop(&mut self, node: NodeId, drain: Micros) {
        let now = self.now;
        let machine = self.machine(node);
        let (life, local) = (machine.lives, machine.clock.read(now));
        let Some(process) = &mut machine.process else { return };
        process.stop = Some((Stop::new(local.mono, drain), false));
        self.deliver(node, life, Event::Drain);
        self.queue.push(now + STOP_INTERVAL, Happening::Stops { node, life });
    }

    /// Does what the next stage of a planned stop begins with, if that is due.
    pub(super) fn advance_stop(&mut self, node: NodeId, life: u64) {
        let Some(machine) = self.machines.get_mut(&node) else { return };
        let now = machine.clock.read(self.now);
        let Some(process) = machine.alive(life) else { return };
        let Some((stop, is_stopped)) = &mut process.stop else { return };
        let connections = self.gateways.values().filter(|it| it.node == node).map(|it| &it.connection);
        let can_serve = process.node.can_serve();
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
