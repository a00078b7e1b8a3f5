//! Connections between nodes: opening them, breaking them, and delaying their handshake.

use super::{Cluster, Happening, Machine};
use crate::node::{Event, LinkId};
use crate::raft::NodeId;
use crate::replica::StateMachine;
use crate::sim::network::Opened;
use crate::time::Micros;

impl<S: StateMachine> Cluster<S> {
    /// Breaks the connections between two nodes, and delays the hello (the first frame) of their next
    /// connection by `lasts` microseconds.
    pub(crate) fn hold_hello(&mut self, one: NodeId, other: NodeId, lasts: Micros) {
        self.network.hold_hello(one, other, lasts);
        self.break_links(one, other);
    }

    /// Breaks the connections between two nodes. `one` notices immediately, and `other` only after the frames
    /// that `one` has already sent.
    pub(crate) fn break_links(&mut self, one: NodeId, other: NodeId) {
        let between = |link: &LinkId| self.network.ends_of(*link).is_some_and(|(_, peer)| peer == other);
        let links: Vec<LinkId> = self.network.links_of(one).filter(between).collect();
        for link in links {
            if let Some((end, at)) = self.network.close(self.now, link) {
                self.queue.push(at, Happening::Closed { link: end });
            }
            let life = self.machine(one).lives;
            self.deliver(one, life, Event::LinkClosed { link, error: None });
        }
    }

    /// Opens a connection from the node `from` to the process that runs at the address of `to`. Reports
    /// `DialFailed` to `from` if that machine is down or unreachable.
    pub(super) fn dial(&mut self, from: NodeId, to: NodeId) {
        let life = self.machine(from).lives;
        let up = self.machines.get(&to).is_some_and(Machine::is_up);
        match up.then(|| self.network.open(self.now, from, to)).flatten() {
            Some(Opened { dialler, dialler_at, dialled, dialled_at }) => {
                self.queue.push(dialled_at, Happening::Opened { link: dialled, dialled: None });
                self.queue.push(dialler_at, Happening::Opened { link: dialler, dialled: Some(to) });
            }
            None => {
                let at = self.now + self.network.delay(from, to);
                let event = Event::DialFailed { peer: to };
                self.queue.push(at, Happening::Outside { node: from, life, event });
            }
        }
    }
}
