//! A cluster of three complete nodes in one thread. Disk operations and messages complete immediately, and only
//! the nodes' own steps are measured.

use std::collections::BTreeMap;
use std::mem;

use bytes::Bytes;
use quorate::codec::frame::Decoder;
use quorate::kv::{self, Call, KvStore};
use quorate::node::{Action, Actions, Addresses, Config, Event, Node, RequestId};
use quorate::raft::{DiskId, NodeId};
use quorate::replica::{Outcome, Request};
use quorate::rng::Rng;
use quorate::sim::Disk;
use quorate::storage::DiskJob;
use quorate::time::{Micros, Now};

use crate::Meter;

struct Machine {
    node: Node<KvStore>,
    disk: Disk,
    events: Vec<Event<KvStore>>,
    actions: Actions<KvStore>,
    wake: Micros,
}

/// The nodes 1 to 3. The id of a link between two nodes is the sum of their node ids, so it is the same at both
/// ends.
pub struct Nodes {
    machines: Vec<Machine>,
    now: Micros,
    asked: u64,
    answered: u64,
}

impl Nodes {
    /// Returns a cluster that has elected a leader and upgraded to the newest cluster version.
    pub fn new() -> Self {
        let at = |id| (NodeId(id), Addresses { peer: format!("n{id}:1"), client: format!("n{id}:2") });
        let founders: BTreeMap<_, _> = (1..=3).map(at).collect();
        let machine = |id: u64| {
            let config = Config::new(NodeId(id), founders.clone(), DiskId(id.into()), id).named("bench");
            let (config, mut actions) = (Config { segment_bytes: 8 << 20, ..config }, Actions::new());
            let mut node = Node::new(config, Now::new(0, 0), &mut actions).expect("the defaults work");
            node.set_options(quorate::node::Options::default().may_found(true));
            Machine { node, disk: Disk::new(), events: Vec::new(), actions, wake: Micros::MAX }
        };
        let mut nodes = Self { machines: (1..=3).map(machine).collect(), now: 0, asked: 0, answered: 0 };
        while nodes.now < 2_000_000 {
            nodes.now += 1_000;
            nodes.settle(&mut Meter { warm: false, units: 0 });
        }
        nodes
    }

    /// Sends the command `words` from `clients` connections at once, and runs the cluster until all are
    /// answered. The clients are connected to the leader if `at_leader` is set, and otherwise to a follower.
    pub fn serve(&mut self, meter: &mut Meter, at_leader: bool, clients: u64, words: &[&'static [u8]]) {
        let words: Vec<_> = words.iter().copied().map(Bytes::from_static).collect();
        let machine = self.machines.iter_mut().find(|it| it.node.leads() == at_leader).expect("one leads");
        for connection in 0..clients {
            let request = match kv::parse(&words).expect("a command") {
                Call::Write(command) => Request::Write(command),
                Call::Read(query) => Request::Read(query),
            };
            self.asked += 1;
            let id = RequestId { connection, number: self.asked };
            machine.events.push(Event::Request { id, epoch: 0, deadline: None, request });
        }
        self.now += 100;
        meter.run(clients, || ());
        self.settle(meter);
        assert_eq!(self.answered, self.asked);
    }

    /// Steps the nodes and performs their actions until no node has a pending event.
    fn settle(&mut self, meter: &mut Meter) {
        let now = Now::new(self.now, 1_700_000_000_000 + self.now / 1_000);
        loop {
            (0..3).for_each(|at| self.perform(at));
            let mut is_idle = true;
            for Machine { node, events, actions, wake, .. } in &mut self.machines {
                if *wake <= now.mono {
                    *wake = Micros::MAX;
                    events.push(Event::Wake);
                }
                if !events.is_empty() {
                    is_idle = false;
                    meter.run(0, || node.step_into(now, events.drain(..), actions));
                }
            }
            if is_idle {
                return;
            }
        }
    }

    fn perform(&mut self, at: usize) {
        let (own, mut actions) = (at as u64 + 1, mem::take(&mut self.machines[at].actions));
        for action in actions.drain() {
            let Machine { disk, events, wake, .. } = &mut self.machines[at];
            let mut perform = |op: &_| disk.perform(op, &mut Rng::new(0));
            match action {
                Action::Log(batch) => {
                    let result = batch.ops.iter().try_for_each(|op| perform(op).map(drop));
                    events.push(Event::DiskDone { batch: batch.id, result });
                }
                Action::Job(mut job) => {
                    let mut last = None;
                    while let Some(op) = job.next(last) {
                        last = Some(perform(&op));
                    }
                    events.push(Event::JobDone(job));
                }
                // Fail all dials in the first 10 ms, because a node closes connections until it has read its
                // disk. After that, only the node with the higher id connects, so each pair gets one link.
                Action::Dial { peer, .. } if self.now < 10_000 || peer.0 > own => {
                    events.push(Event::DialFailed { peer })
                }
                Action::Dial { peer, .. } => {
                    let link = own + peer.0;
                    events.push(Event::LinkOpened { link, dialled: Some(peer) });
                    self.machines[peer.0 as usize - 1].events.push(Event::LinkOpened { link, dialled: None });
                }
                Action::Send { link, frame } => {
                    let (mut decoder, bytes) = (Decoder::new(1 << 20), frame.0.concat());
                    decoder.space(bytes.len())[..bytes.len()].copy_from_slice(&bytes);
                    decoder.advance(bytes.len());
                    let frame = decoder.next_frame().ok().flatten().expect("a whole frame");
                    self.machines[(link - own) as usize - 1].events.push(Event::LinkFrame { link, frame });
                }
                Action::Reply { outcome, .. } => {
                    self.answered += u64::from(matches!(outcome, Outcome::Reply(_)))
                }
                Action::WakeAt(time) => *wake = time,
                _ => {}
            }
        }
        self.machines[at].actions = actions;
    }
}
