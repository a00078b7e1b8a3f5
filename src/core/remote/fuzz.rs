//! The body of the fuzz target `remote`: a door and a client get any bytes, at any time, with any results of the node.
//!
//! Neither may panic. The door passes on nothing that its `Access` denies or that no node could read, and holds nothing
//! once its connections are gone. Only an administrator's orders pass. The client ends each call exactly once.

use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;

use bytes::Bytes;

use super::admin::Conversation;
use super::wire::{Ask, Greeting, Question, VERSION};
use super::{Access, Action, Client, Config, Door, Endpoint, Order, OrderError};
use crate::clerk::{Call, CallError};
use crate::codec::frame::Frame;
use crate::node::LinkId;
use crate::node::embedded::Standing;
use crate::raft::{NodeId, Version};
use crate::replica::{Key, Outcome, Refused, Request, SessionError, Supervisor};
use crate::time::Micros;
use crate::typed::{self, Model, Typed};

/// A state whose door allows the even commands.
#[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
pub(super) struct Number(u8);

impl Model for Number {
    type Command = u8;
    type Query = u8;
    type Reply = ();

    fn apply(&mut self, _: crate::Context, _: u8) {}

    fn query(&self, _: crate::Context, _: u8) {}

    fn level(command: &u8) -> u64 {
        u64::from(*command >= 100)
    }
}

pub(super) const STANDING: Standing = Standing {
    cluster: Some(7),
    has_leader: true,
    version: Version { cluster: 10, machine: 0 },
    applied: 0,
    hindrance: None,
};

pub(super) fn framed(payload: &[u8]) -> Vec<u8> {
    Frame::seal([Bytes::copy_from_slice(payload)]).0.concat()
}

pub(super) fn encoded(message: impl super::wire::Message) -> Vec<u8> {
    let mut head = Vec::new();
    let rest = message.encode(&mut head);
    framed(&[&head[..], &rest].concat())
}

/// Gives `bytes` to a link as far as it takes them, and returns their number.
pub(super) fn feed(endpoint: &mut impl Endpoint, link: LinkId, bytes: &[u8]) -> usize {
    let mut taken = 0;
    while taken < bytes.len()
        && let Some(space) = endpoint.input(link)
    {
        let len = space.len().min(bytes.len() - taken);
        space[..len].copy_from_slice(&bytes[taken..taken + len]);
        endpoint.received(link, len);
        taken += len;
    }
    taken
}

pub(super) fn drain(endpoint: &mut impl Endpoint, link: LinkId) -> Vec<u8> {
    let bytes = Vec::from_iter(endpoint.output(link).flat_map(|it| it.iter().copied()));
    endpoint.written(link, bytes.len());
    bytes
}

/// The administrator's token. No move is long enough to contain it.
const ADMIN: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

struct Game {
    now: Micros,
    standing: Standing,
    door: Door,
    client: Client,
    /// The latest connection between the two, and one that only the fuzzer uses.
    links: (LinkId, LinkId),
    stranger: LinkId,
    /// Whether the fuzzer's connection has shown the administrator's token.
    is_admin: bool,
    conversation: Conversation,
    /// The connections with an order in progress.
    orders: BTreeSet<LinkId>,
    at_node: VecDeque<(u64, Call)>,
    open_calls: BTreeSet<u64>,
}

/// Plays the moves in `data`. Each has a byte for its kind, a byte for its length, and that many bytes.
pub fn play(mut data: &[u8]) {
    let access = Access::token("t").commands(|_, command: &u8| command.is_multiple_of(2)).admin_token(ADMIN);
    let config = Config { token: "t".into(), ..Config::new("", ["a", "b"]) };
    let mut game = Game {
        now: 0,
        standing: STANDING,
        door: Door::new::<Typed<Number>>("", 1 << 16, access, Supervisor::UNGUARDED),
        client: Client::new(config, 1).expect("the settings are valid"),
        links: (0, 0),
        stranger: 0,
        is_admin: false,
        conversation: Conversation::new("", ADMIN).expect("the token is short"),
        orders: BTreeSet::new(),
        at_node: VecDeque::new(),
        open_calls: BTreeSet::new(),
    };
    while let [kind, len, rest @ ..] = data {
        let (bytes, later) = rest.split_at(usize::from(*len % 64).min(rest.len()));
        game.make(*kind, bytes, later.len() as u64);
        game.step();
        data = later;
    }
    game.client.close();
    for _ in 0..70 {
        game.now += 1_000_000;
        game.make(9, &[], 0);
        game.door.closed(game.links.1, "");
        game.door.closed(game.stranger, "");
        game.step();
    }
    assert_eq!((game.open_calls.len(), game.door.memory()), (0, 0));
}

impl Game {
    fn make(&mut self, kind: u8, bytes: &[u8], tag: u64) {
        let (first, (near, far)) = (bytes.first().copied().unwrap_or(0), self.links);
        match kind % 17 {
            0 => _ = feed(&mut self.door, self.stranger, bytes),
            1 => _ = feed(&mut self.door, self.stranger, &framed(bytes)),
            2 => _ = feed(&mut self.client, near, bytes),
            3 => _ = feed(&mut self.client, near, &framed(bytes)),
            4 => {
                self.door.closed(self.stranger, "");
                self.stranger = self.door.accept().unwrap_or(0);
                self.is_admin = first & 5 == 4;
                if first.is_multiple_of(2) {
                    let token = if self.is_admin { ADMIN } else { "t" }.into();
                    let greeting =
                        Greeting { version: VERSION, cluster: "".into(), token, is_admin: first & 2 != 0 };
                    feed(&mut self.door, self.stranger, &encoded(greeting));
                }
            }
            5 | 6 => {
                self.open_calls.insert(tag);
                let value = typed::encode_checked(&first).expect("a number");
                match bytes.len() % 5 {
                    0 => self.client.call(tag, Call::Read(value)),
                    1 => self.client.call(tag, Call::Write(value)),
                    2 => self.client.call(tag, Call::WriteUntilKnown(value)),
                    3 => self.client.call(tag, Call::Other(Key::new(bytes).request(value))),
                    _ => self.client.watch(tag, &value, b"\x00"),
                }
            }
            7 | 8 => {
                feed(&mut self.door, far, &drain(&mut self.client, near));
                feed(&mut self.client, near, &drain(&mut self.door, far));
            }
            9 => {
                for (tag, call) in self.at_node.drain(..) {
                    self.door.answer(tag, result_of(&call, first));
                }
            }
            10 => self.now += u64::from(first) * 10_000,
            11 => self.client.closed(near, "reset"),
            12 => self.client.abandon_write(),
            14 => {
                let orders = [Order::Status, Order::Remove(NodeId(1)), Order::Backup { is_stale: true }];
                let order = orders.get(usize::from(first % 4)).and_then(|it| typed::encode_checked(it).ok());
                let ask = Ask::Order(order.unwrap_or_else(|| Bytes::copy_from_slice(bytes)));
                feed(&mut self.door, self.stranger, &encoded(Question { id: tag, ask }));
            }
            15 => {
                for link in core::mem::take(&mut self.orders) {
                    let result =
                        if first < 128 { Ok(bytes.to_vec().into()) } else { Err(OrderError::not_done("no")) };
                    self.door.finish_order(link, result);
                }
                self.conversation.receive(&drain(&mut self.door, self.stranger));
            }
            16 => _ = self.conversation.receive(&framed(bytes)),
            _ => {
                self.standing.has_leader = first & 1 == 0;
                self.standing.version.machine = u64::from(first >> 1 & 1);
                self.standing.applied += 1;
            }
        }
    }

    fn step(&mut self) {
        let mut actions = Vec::new();
        self.door.step_into(self.now, self.standing, &mut actions);
        self.client.step_into(self.now, &mut actions);
        for action in actions {
            match action {
                Action::Call { tag, call } => {
                    if let Call::Other(request) = &call
                        && let Some(command) = request.command()
                    {
                        let command: u8 = typed::decode_checked(command).expect("the node can read it");
                        assert!(
                            command.is_multiple_of(2)
                                && Number::level(&command) <= self.standing.version.machine
                        );
                    }
                    self.at_node.push_back((tag, call));
                }
                Action::Order { link, .. } => {
                    assert!(link == self.stranger && self.is_admin, "an order passes without the token");
                    assert!(self.orders.insert(link), "a connection has two orders");
                }
                Action::Done { tag, .. } => assert!(self.open_calls.remove(&tag), "a call ends twice"),
                Action::Connect { link, .. } => {
                    self.door.closed(self.links.1, "");
                    self.links = (link, self.door.accept().unwrap_or(0));
                    self.client.connected(link);
                }
                Action::Write(_) | Action::Close(_) | Action::Warn(_) | Action::Ended => {}
            }
        }
    }
}

/// Returns a result that a node could give to `call`.
pub(super) fn result_of(call: &Call, choice: u8) -> Result<Outcome, CallError> {
    match (choice % 8, call) {
        (5, _) => Err(CallError::Undetermined),
        (6, _) => Err(CallError::Refused(Refused::Busy)),
        (7, _) => Err(CallError::Session(SessionError::Expired)),
        (_, Call::Other(request)) => Ok(match request.bare() {
            Request::OpenSession { .. } => Outcome::SessionOpened(9),
            Request::CloseSession { .. } => Outcome::SessionClosed,
            Request::Barrier => Outcome::Applied(1),
            _ => Outcome::Reply([choice].to_vec().into()),
        }),
        _ => Ok(Outcome::Reply([choice].to_vec().into())),
    }
}
