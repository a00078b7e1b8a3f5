//! Chooses the options of the nodes, and does what a real driver does beyond the basic I/O contract: it asks for
//! chunks, runs long scripts, waits for a full disk, and sends health reports.

use bytes::Bytes;

use super::{Cluster, Happening};
use crate::internal::census;
use crate::node::{Event, Node, Options, RequestId};
use crate::raft::NodeId;
use crate::replica::redis::{LongScript, ScriptDone};
use crate::replica::{Outcome, Request, StateMachine};
use crate::rng::Rng;
use crate::sim::census::met;
use crate::time::Micros;

/// The time between two health reports of a server.
const PULSE: Micros = 1_000_000;

/// The free space that a disk without a limit reports.
const PLENTY: u64 = 1 << 40;

/// Runs a long script, as a driver does on a thread of its own.
pub(in crate::sim) type RunScript<S> = fn(LongScript<S>) -> Box<ScriptDone>;

/// Returns the options of a server whose operator has set the size of its log, as every simulation does.
pub(super) fn server() -> Options {
    Options::server().entry_cost(None)
}

impl<S: StateMachine> Cluster<S> {
    /// Chooses the options of all nodes by the seed. Of ten seeds, six keep the preset of the server, two take that of an
    /// embedded node, and two draw each option.
    pub(in crate::sim) fn draw_options(&mut self) {
        let mut rng = Rng::stream(self.settings.seed, 3);
        self.preset = match rng.below(10) {
            0..6 => server(),
            6..8 => Options::embedded(),
            // Without self-repair the founders do not listen first, which leaves a short run more time for its faults.
            _ => census::draw(&mut rng).self_repair(false),
        };
    }

    /// Turns self-repair off for the nodes that start from now on, so that a node which has lost data halts.
    pub fn without_self_repair(&mut self) {
        self.options.push(|it| it.self_repair(false));
    }

    /// Gives a new node its options.
    pub(super) fn set_up(&self, node: &mut Node<S>) {
        // Only the scenarios that turn this off have an operator who founds the cluster.
        let preset = self.preset.clone().may_found(true);
        let mut options = self.options.iter().fold(preset, |options, change| change(options));
        if self.entry_cost.is_some() {
            options = options.entry_cost(self.entry_cost);
        }
        node.set_options(options);
        if self.has_memory_for_one_state {
            Self::leave_memory_for_one_state(node);
        }
        if let Some(equip) = self.equip {
            equip(node);
        }
        crate::sim::census::node::note_options(node.options());
    }

    /// Collects the chunks of a reply to a request that came without a connection. Returns the whole outcome, or `None`
    /// if it has asked for the next chunk.
    pub(super) fn join_chunks(&mut self, node: NodeId, id: RequestId, outcome: Outcome) -> Option<Outcome> {
        match (outcome, self.chunks.remove(&id)) {
            (Outcome::Piece(chunk), earlier) => {
                self.chunks.entry(id).or_insert(earlier.unwrap_or_default()).extend_from_slice(&chunk);
                let event = Event::Request { id, epoch: 0, deadline: None, request: Request::NextPiece };
                self.deliver(node, self.life(node), event);
                None
            }
            (Outcome::Reply(last), Some(earlier)) => {
                Some(Outcome::Reply(Bytes::from([&earlier, &last[..]].concat())))
            }
            (outcome, _) => Some(outcome),
        }
    }

    pub(super) fn run_script(&mut self, node: NodeId, script: LongScript<S>) {
        let Some(run) = self.long_scripts else { return };
        let (at, life) = (self.now + (self.rng.below(20_000) >> self.rng.below(8)), self.life(node));
        self.queue.push(at, Happening::Outside { node, life, event: Event::ScriptDone(run(script)) });
    }

    /// Reports the free space of the disk, as a driver does after each job.
    pub(super) fn report_free_space(&mut self, node: NodeId, life: u64) {
        let free = self.machine(node).disk.free().unwrap_or(PLENTY);
        self.deliver(node, life, Event::DiskFree(free));
    }

    /// Now and then lets a write of the log find its disk full, as on a file system that copies on write. The driver
    /// then reports that, and repeats the write until there is space. Returns whether the write has to wait.
    pub(super) fn waits_for_room(&mut self, node: NodeId, life: u64) -> bool {
        let is_full = self.now < self.log_fills_until && self.rng.chance(1, 2_000);
        if is_full {
            self.tally.add(met::LOG_FULL);
            // A shortage of descriptors looks the same to a driver.
            let report = if self.now.is_multiple_of(2) { Event::DiskRoom } else { Event::Descriptors };
            self.deliver(node, life, report(false));
            let at = self.now + 1 + self.rng.below(200_000);
            self.queue.push(at, Happening::Outside { node, life, event: report(true) });
            self.queue.push(at, Happening::LogOp { node, life });
        }
        is_full
    }

    /// Steps what the event loop of a server adds by itself: its health report, and Sentinel's news of a failover.
    pub(super) fn take_pulse(&mut self, node: NodeId) {
        let (now, life) = (self.now, self.life(node));
        let Some(process) = &mut self.machine(node).process else { return };
        let mut events = Vec::new();
        if now >= process.pulse_at {
            process.pulse_at = now + PULSE;
            events.push(Event::Vitals(Box::default()));
        }
        if let Some(new) = process.node.leader()
            && let Some(old) = process.leader_seen.replace(new).filter(|old| *old != new)
        {
            let messages = process.shared.switch_master(&process.node.status(), old, new);
            events.extend(messages.into_iter().map(|it| Event::Announce(it.into())));
        }
        events.into_iter().for_each(|event| self.deliver(node, life, event));
    }
}
