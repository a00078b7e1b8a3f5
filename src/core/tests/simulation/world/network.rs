//! The connections between hosts. As with TCP, the bytes of a connection arrive in order. An address is looked up
//! for each new connection, so it can pass from one host to another.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::node::LinkId;
use quorate_core::time::Micros;

use super::agenda::Agenda;
use super::{Input, World};
use crate::SECOND;

/// The bytes that arrive together on a slow connection.
const SEGMENT: usize = 1_400;

/// One end of a connection.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct End {
    host: usize,
    life: u64,
    link: LinkId,
}

enum Packet {
    /// The attempt of this end reaches the host that had the address, if any.
    Connect(Option<usize>),
    /// No bytes stand for the end of the stream.
    Bytes(Bytes),
}

pub struct Network {
    /// The time that bytes take in one direction.
    pub delay: Micros,
    /// The time that the lookup of a name takes.
    pub lookup: Micros,
    /// The bytes that a connection carries in a second in each direction, or `None` for any number.
    pub bandwidth: Option<u64>,
    /// The bytes that all connections have carried.
    pub carried: usize,
    /// The number of the next attempts to connect that never end.
    pub silent_attempts: usize,
    /// For each end, the other end and the time at which the last bytes arrive there.
    links: BTreeMap<End, (End, Micros)>,
    packets: Agenda<(End, Packet)>,
}

impl Network {
    pub(super) const fn new() -> Self {
        Self {
            delay: 100,
            lookup: 0,
            bandwidth: None,
            carried: 0,
            silent_attempts: 0,
            links: BTreeMap::new(),
            packets: Agenda::new(),
        }
    }

    pub(super) fn next_at(&self) -> Option<Micros> {
        self.packets.next_at()
    }

    pub(super) fn links_of(&self, host: usize) -> Vec<LinkId> {
        self.links.keys().filter(|it| it.host == host).map(|it| it.link).collect()
    }
}

impl World {
    pub fn host_at(&self, address: &str) -> Option<usize> {
        self.hosts.iter().position(|it| it.address == address)
    }

    /// Kills the processes of two hosts, and gives each the address of the other.
    pub fn swap_addresses(&mut self, one: usize, other: usize) {
        self.kill(one);
        self.kill(other);
        let [one, other] = self.hosts.get_disjoint_mut([one, other]).expect("two hosts");
        std::mem::swap(&mut one.address, &mut other.address);
    }

    /// Puts bytes that are no frame on one link of `host`.
    pub fn garble(&mut self, host: usize) {
        if let Some(&link) = self.network.links_of(host).first() {
            self.send(host, link, Bytes::from_static(b"GET / HTTP/1.1\r\n"));
        }
    }

    pub(super) fn dial(&mut self, host: usize, link: LinkId, address: &str) {
        if self.network.silent_attempts > 0 {
            self.network.silent_attempts -= 1;
            return;
        }
        let peer = self.host_at(address);
        let at = self.arrival(host, peer.unwrap_or(host)) + self.network.lookup + self.network.delay;
        self.network.packets.push(at, (self.end(host, link), Packet::Connect(peer)));
    }

    /// Sends `bytes`, or closes the link if there are none.
    pub(super) fn send(&mut self, host: usize, link: LinkId, mut bytes: Bytes) {
        while self.network.bandwidth.is_some() && bytes.len() > SEGMENT {
            self.send(host, link, bytes.split_to(SEGMENT));
        }
        self.network.carried += bytes.len();
        let near = self.end(host, link);
        let Some(&(far, last)) = self.network.links.get(&near) else { return };
        let at = last.max(self.arrival(host, far.host) + self.rng.below(100));
        let at = at + self.network.bandwidth.map_or(0, |it| bytes.len() as u64 * SECOND / it);
        if bytes.is_empty() {
            self.network.links.remove(&near);
        } else {
            self.network.links.insert(near, (far, at));
        }
        self.network.packets.push(at, (far, Packet::Bytes(bytes)));
    }

    /// Delivers the next packet, and returns the hosts that may have new input.
    pub(super) fn deliver(&mut self) -> [Option<usize>; 2] {
        let (end, packet) = self.network.packets.pop().expect("a packet is due");
        match packet {
            _ if end.life != self.hosts[end.host].life => [None, None],
            Packet::Bytes(bytes) => {
                self.hosts[end.host].tell(Input::Bytes(end.link, bytes));
                [Some(end.host), None]
            }
            Packet::Connect(peer) => {
                self.connect(end, peer);
                [Some(end.host), peer]
            }
        }
    }

    fn connect(&mut self, near: End, peer: Option<usize>) {
        let link = peer.and_then(|it| self.hosts[it].process.as_mut()?.accept());
        let Some((peer, link)) = peer.zip(link) else {
            return self.hosts[near.host].tell(Input::Refused(near.link));
        };
        let far = self.end(peer, link);
        for (own, other) in [(near, far), (far, near)] {
            self.network.links.insert(own, (other, self.now));
            self.hosts[own.host].tell(Input::Connected(own.link));
        }
    }

    fn end(&self, host: usize, link: LinkId) -> End {
        End { host, life: self.hosts[host].life, link }
    }

    fn arrival(&self, from: usize, to: usize) -> Micros {
        let (from, to) = (&self.hosts[from], &self.hosts[to]);
        self.now.max(from.busy_until).max(from.cut_until).max(to.cut_until) + self.network.delay
    }
}
