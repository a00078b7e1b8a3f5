//! Remote clients, the doors of the nodes, and the connections between them. A client has the number of a host from
//! `FIRST_CLIENT` on, so its calls are made and checked like those of the nodes.

use std::collections::{BTreeMap, VecDeque};

use bytes::{Buf, Bytes};
use quorate_core::clerk::{Call, CallError};
use quorate_core::internal::methods::*;
use quorate_core::internal::{DoorDirectory, Protection, read_reply};
use quorate_core::node::LinkId;
use quorate_core::remote::Access;
use quorate_core::remote::{Action, Client, Config, Door, Endpoint};
use quorate_core::replica::{Outcome, Request};
use quorate_core::rng::Rng;
use quorate_core::time::Micros;
use quorate_core::typed::{Typed, decode_checked, encode_checked};

use super::{Ask, World};
use crate::program::coordinator::Coordinator;
use crate::program::{Build, Command, Ledger, Query, Reply, SUPERVISOR};

pub const FIRST_CLIENT: usize = 1 << 10;

/// The first of the tags with which doors call their nodes.
pub(super) const FIRST_TAG: usize = 1 << 31;

/// The tag of a client's watch.
const WATCH: usize = usize::MAX;

/// The port of each host whose door is published.
const PORT: u16 = 7;

/// The cost of the writes that no user may make.
pub const DENIED: Micros = 666;

#[derive(Default)]
pub struct Remote {
    pub clients: Vec<Caller>,
    /// Whether each node publishes its door, and each client is given only one address.
    pub learns_doors: bool,
    /// The doors by their hosts. A door that is not published opens with the first connection to it.
    doors: BTreeMap<usize, Door>,
    /// The directory that each published door knows.
    directories: BTreeMap<usize, DoorDirectory>,
    wires: Vec<Wire>,
}

pub struct Caller {
    pub machine: Client<usize>,
    /// The time until which the network holds back all bytes from and to this client.
    pub cut_until: Micros,
    /// The last reply of its watch, with the number of writes in it.
    pub watched: Option<(Bytes, usize)>,
}

/// A connection between a client and a door.
struct Wire {
    client: usize,
    host: usize,
    /// The link at the client and at the door, while that side has it.
    links: [Option<LinkId>; 2],
    /// The bytes on their way to each of the two, with their times. No bytes stand for the end of the stream.
    queues: [VecDeque<(Micros, Bytes)>; 2],
    /// Whether a partition of the host cuts this connection too.
    shares_partitions: bool,
    /// The number of bytes after which the connection breaks.
    breaks_after: usize,
}

impl Remote {
    pub(super) fn next_at(&self) -> Micros {
        let arrivals = self.wires.iter().flat_map(|it| &it.queues).filter_map(|it| Some(it.front()?.0));
        let deadlines = self
            .clients
            .iter()
            .map(|it| it.machine.deadline())
            .chain(self.doors.values().map(Door::deadline));
        arrivals.chain(deadlines.flatten()).min().unwrap_or(Micros::MAX)
    }

    pub(super) fn answer(&mut self, host: usize, tag: usize, result: Result<Outcome, CallError>) {
        if let Some(door) = self.doors.get_mut(&host) {
            door.answer((tag - FIRST_TAG) as u64, result);
        }
    }

    /// Lets a connection break within its next bytes.
    pub fn break_soon(&mut self, rng: &mut Rng) {
        let at = rng.below(self.wires.len().max(1) as u64) as usize;
        if let Some(wire) = self.wires.get_mut(at) {
            wire.breaks_after = rng.below(300) as usize;
        }
    }
}

impl Wire {
    /// Lets `bytes` arrive at the given `side`, no earlier than `at`.
    fn send(&mut self, side: usize, at: Micros, mut bytes: Bytes) {
        let breaks = bytes.len() > self.breaks_after;
        bytes.truncate(self.breaks_after);
        self.breaks_after -= bytes.len();
        let at = self.queues[side].back().map_or(at, |last| last.0.max(at));
        self.queues[side].push_back((at, bytes));
        if breaks {
            self.queues.iter_mut().for_each(|queue| queue.push_back((at, Bytes::new())));
        }
    }
}

/// Gives the bytes in `queue` that have arrived by `now` to a link, as far as it takes them.
fn deliver(queue: &mut VecDeque<(Micros, Bytes)>, now: Micros, end: Option<(&mut impl Endpoint, LinkId)>) {
    let Some((endpoint, link)) = end else { return queue.clear() };
    while let Some((at, bytes)) = queue.front_mut().filter(|it| it.0 <= now) {
        let Some(space) = endpoint.input(link) else {
            *at = now + 1_000;
            return;
        };
        let len = space.len().min(bytes.len());
        bytes.copy_to_slice(&mut space[..len]);
        endpoint.received(link, len);
        if bytes.is_empty() {
            queue.pop_front();
        }
    }
}

fn take_output(endpoint: &mut impl Endpoint, link: LinkId) -> Bytes {
    let bytes = Vec::from_iter(endpoint.output(link).flat_map(|it| it.iter().copied()));
    endpoint.written(link, bytes.len());
    bytes.into()
}

impl World {
    /// Adds a client whose token is its `user`, and which tries the hosts from `first` on. Returns its number.
    pub fn add_client(&mut self, user: &str, first: usize, timeout: Micros) -> usize {
        let count = if self.remote.learns_doors { 1 } else { self.hosts.len() };
        let hosts = (first..).take(count).map(|it| &self.hosts[it % self.hosts.len()].address);
        let mut config =
            Config::new("", hosts).learning(self.remote.learns_doors.then_some(Protection::Waived));
        config.token = user.into();
        config.call_timeout = timeout;
        let machine = Client::new(config, self.rng.next_u64().into()).expect("valid settings");
        self.remote.clients.push(Caller { machine, cut_until: 0, watched: None });
        FIRST_CLIENT + self.remote.clients.len() - 1
    }

    /// Ends the latest client without a word, as when its process exits.
    pub fn kill_last_client(&mut self) {
        let client = self.remote.clients.len() - 1;
        for wire in self.remote.wires.extract_if(.., |it| it.client == client) {
            if let Some((door, link)) = self.remote.doors.get_mut(&wire.host).zip(wire.links[1]) {
                door.closed(link, "reset");
            }
        }
        self.remote.clients.pop();
    }

    pub fn client(&mut self, number: usize) -> &mut Caller {
        &mut self.remote.clients[number - FIRST_CLIENT]
    }

    /// Lets a client follow the number of writes from now on.
    pub fn watch_remotely(&mut self, number: usize) {
        let (Caller { machine, watched, .. }, query) =
            (self.client(number), encode_checked(&Query::Count(0)));
        match (watched, query.expect("a query")) {
            (Some((last, _)), query) => machine.watch(WATCH, &query, last),
            (None, query) => machine.call(WATCH, Call::Read(query)),
        }
    }

    /// Returns the address of a new host. Only a member with a `host:port` can publish a door.
    pub(super) fn first_address(&self, host: usize) -> String {
        let name = super::address(host);
        if self.remote.learns_doors { format!("{name}:{PORT}") } else { name }
    }

    /// Opens the door of a node that has just started. The door shares the address of its host with the port for peers.
    pub(super) fn publish_door(&mut self, host: usize) {
        if self.remote.learns_doors {
            let port = self.door(host).listen_at(([0; 4], PORT).into(), false);
            self.hosts[host].process.as_mut().expect("it has just started").publish_door(port);
        }
    }

    fn door(&mut self, host: usize) -> &mut Door {
        self.remote.doors.entry(host).or_insert_with(|| {
            if self.hosts[host].settings.build == Build::Coordinator {
                return Door::new::<Typed<Coordinator>>("", 16 << 20, Access::anyone(), SUPERVISOR);
            }
            let access = Access::new(|token| Some(token.into()))
                .commands(|_, command| !matches!(command, Command::Costly(_, DENIED)))
                .queries(|_, _| true);
            Door::new::<Typed<Ledger<Command, 0>>>("", 16 << 20, access, SUPERVISOR)
        })
    }

    pub(super) fn close_door(&mut self, host: usize) {
        self.remote.doors.remove(&host);
        for at in 0..self.remote.wires.len() {
            if self.remote.wires[at].host == host && self.remote.wires[at].links[1].take().is_some() {
                self.send_remotely(at, 0, Bytes::new());
            }
        }
    }

    fn send_remotely(&mut self, wire: usize, side: usize, bytes: Bytes) {
        let wire = &mut self.remote.wires[wire];
        let host_cut = if wire.shares_partitions { self.hosts[wire.host].cut_until } else { 0 };
        let begins = self.now.max(host_cut).max(self.remote.clients[wire.client].cut_until);
        wire.send(side, begins + self.network.delay + self.rng.below(100), bytes);
    }

    /// Delivers what has arrived, and steps the machines that are due.
    pub(super) fn step_remote(&mut self) {
        let (now, Remote { clients, doors, wires, .. }) = (self.now, &mut self.remote);
        for Wire { client, host, links, queues, .. } in wires.iter_mut() {
            deliver(&mut queues[0], now, Some(&mut clients[*client].machine).zip(links[0]));
            deliver(&mut queues[1], now, doors.get_mut(host).zip(links[1]));
        }
        wires.retain(|it| it.links != [None; 2]);
        (0..self.remote.clients.len()).for_each(|client| self.step_client(client));
        (0..self.hosts.len()).for_each(|host| self.step_door(host));
    }

    fn step_client(&mut self, client: usize) {
        let (machine, mut actions) = (&mut self.remote.clients[client].machine, Vec::new());
        if machine.deadline().is_some_and(|at| at <= self.now) {
            machine.step_into(self.now, &mut actions);
        }
        for action in actions {
            let find = |link| {
                self.remote.wires.iter().position(|it| it.client == client && it.links[0] == Some(link))
            };
            match action {
                Action::Done { tag: WATCH, result } => self.take_watched(FIRST_CLIENT + client, result),
                Action::Done { tag, result } => self.end_call(FIRST_CLIENT + client, tag, result, false),
                Action::Connect { link, address } => self.connect_client(client, link, &address),
                Action::Write(link) => {
                    let (wire, bytes) =
                        (find(link), take_output(&mut self.remote.clients[client].machine, link));
                    self.forward(wire, 1, bytes);
                }
                Action::Close(link) => self.close_end(find(link), 0),
                Action::Ended => {}
                other => panic!("a client asks for {other:?}"),
            }
        }
    }

    fn step_door(&mut self, host: usize) {
        if self.remote.learns_doors
            && let Some(node) = &self.hosts[host].process
            && let Some(directory) = node.new_door_directory(self.remote.directories.get(&host))
        {
            self.door(host).set_directory(&directory);
            self.remote.directories.insert(host, directory);
        }
        let Some(door) =
            self.remote.doors.get_mut(&host).filter(|it| it.deadline().is_some_and(|at| at <= self.now))
        else {
            return;
        };
        let (node, mut actions) = (self.hosts[host].process.as_ref().expect("a door has a node"), Vec::new());
        door.step_into(self.now, node.standing(), &mut actions);
        assert!(door.memory() < 1 << 20, "memory: the door of host {host} holds {} bytes", door.memory());
        for action in actions {
            let find =
                |link| self.remote.wires.iter().position(|it| it.host == host && it.links[1] == Some(link));
            match action {
                Action::Call { tag, call } => {
                    // A leader of this build would refuse such a command too, but one of release 0.1.8 would halt.
                    if let Call::Other(request) = &call
                        && let Request::Once { command, .. } = request.bare()
                        && self.hosts[host].settings.build != Build::Coordinator
                    {
                        assert!(
                            decode_checked::<Command>(command).is_ok(),
                            "a door passes an unknown command"
                        );
                    }
                    let node = self.hosts[host].process.as_mut().expect("a door has a node");
                    node.ask(FIRST_TAG + tag as usize, Ask::Call(call));
                }
                Action::Write(link) => {
                    let wire = find(link);
                    let bytes =
                        take_output(self.remote.doors.get_mut(&host).expect("it has just stepped"), link);
                    self.forward(wire, 0, bytes);
                }
                Action::Close(link) => self.close_end(find(link), 1),
                Action::Warn(text) => self.log(host, text),
                other => panic!("a door asks for {other:?}"),
            }
        }
    }

    fn forward(&mut self, wire: Option<usize>, side: usize, bytes: Bytes) {
        if let Some(wire) = wire.filter(|_| !bytes.is_empty()) {
            self.send_remotely(wire, side, bytes);
        }
    }

    fn close_end(&mut self, wire: Option<usize>, side: usize) {
        if let Some(wire) = wire {
            self.remote.wires[wire].links[side] = None;
            self.send_remotely(wire, 1 - side, Bytes::new());
        }
    }

    fn connect_client(&mut self, client: usize, link: LinkId, address: &str) {
        let Some(host) = self.host_at(address).filter(|it| self.hosts[*it].process.is_some()) else {
            return self.remote.clients[client].machine.closed(link, "refused");
        };
        let door = self.door(host);
        let (links, shares_partitions) = ([Some(link), door.accept()], self.rng.chance(1, 2));
        let queues = Default::default();
        self.remote.wires.push(Wire {
            client,
            host,
            links,
            queues,
            shares_partitions,
            breaks_after: usize::MAX,
        });
        self.remote.clients[client].machine.connected(link);
    }

    fn take_watched(&mut self, number: usize, result: Result<Outcome, CallError>) {
        match result {
            Ok(Outcome::Reply(reply)) if !reply.is_empty() => {
                let (count, _): Reply = read_reply(&reply).expect("a reply");
                let last = self.client(number).watched.replace((reply, count));
                assert!(
                    last.is_none_or(|it| it.1 < count),
                    "watch: it repeats a value, or goes back to {count}"
                );
            }
            Err(CallError::OtherCluster(_)) => return,
            Ok(_) | Err(_) => {}
        }
        self.watch_remotely(number);
    }
}
