//! Tests of a door and a client without a node. `tests/simulation/remote.rs` runs them with whole clusters.

mod client;
mod door;
mod fairness;
mod learned;
mod limits;
mod orders;
mod watches;
mod wire;

use alloc::string::String;
use alloc::vec::Vec;
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;

use super::fuzz::{Number, STANDING, drain, encoded, feed, framed};
use super::wire::{Answer, Ask, Greeting, Notice, Question, Reason, VERSION};
use super::{Access, Action, Door, Endpoint, Order, OrderError, TICK};
use crate::clerk::{Call, CallError};
use crate::codec::frame::Decoder;
use crate::node::LinkId;
use crate::node::embedded::Standing;
use crate::replica::{Outcome, Refused, Supervisor};
use crate::rng::Rng;
use crate::time::Micros;
use crate::typed::{Typed, encode_checked};

const MAX_COMMAND: usize = 16 << 20;

/// A door whose node and clients the test plays.
struct Rig {
    door: Door,
    now: Micros,
    standing: Standing,
    at_node: Vec<(u64, Call)>,
    orders: Vec<(LinkId, Order)>,
    closed: Vec<LinkId>,
    warnings: Vec<String>,
}

fn number(value: u8) -> Bytes {
    encode_checked(&value).expect("a number")
}

fn greeting(cluster: &str, token: &str) -> Vec<u8> {
    encoded(Greeting { version: VERSION, cluster: cluster.into(), token: token.into(), is_admin: false })
}

fn write(command: Bytes) -> Ask {
    Ask::Write { session: 9, seq: 1, ack: 1, command }
}

fn reply(bytes: &'static [u8]) -> Outcome {
    Outcome::Reply(Bytes::from_static(bytes))
}

fn frames(bytes: &[u8]) -> Vec<Bytes> {
    let mut decoder = Decoder::new(usize::MAX);
    decoder.push(bytes);
    core::iter::from_fn(|| decoder.next_frame().expect("a valid frame")).collect()
}

impl Rig {
    fn new(access: Access<u8, u8>) -> Self {
        let supervisor =
            Supervisor::new(|work| catch_unwind(AssertUnwindSafe(work)).err().map(|_| String::new()));
        let door = Door::new::<Typed<Number>>("shop", MAX_COMMAND, access, supervisor);
        Self {
            door,
            now: 0,
            standing: STANDING,
            at_node: Vec::new(),
            orders: Vec::new(),
            closed: Vec::new(),
            warnings: Vec::new(),
        }
    }

    fn step(&mut self) {
        let mut actions = Vec::new();
        self.door.step_into(self.now, self.standing, &mut actions);
        for action in actions {
            match action {
                Action::Call { tag, call } => self.at_node.push((tag, call)),
                Action::Order { link, order } => self.orders.push((link, order)),
                Action::Close(link) => self.closed.push(link),
                Action::Warn(text) => self.warnings.push(text),
                Action::Write(_) => {}
                other => panic!("{other:?}"),
            }
        }
    }

    /// Steps the door until it has nothing left to do at this time.
    fn settle(&mut self) {
        while self.door.deadline() == Some(self.now) {
            self.step();
        }
    }

    fn wait(&mut self, ticks: u32) {
        for _ in 0..ticks {
            self.now += TICK;
            self.step();
        }
    }

    /// Opens a connection that sends `bytes`.
    fn dial(&mut self, bytes: &[u8]) -> LinkId {
        let link = self.door.accept().expect("there is room");
        self.send(link, bytes);
        link
    }

    fn open(&mut self, token: &str) -> LinkId {
        let link = self.dial(&greeting("shop", token));
        assert!(matches!(self.notices(link)[..], [Notice::Welcome { cluster: 7, .. }]));
        link
    }

    /// Returns the number of bytes that the door has taken.
    fn send(&mut self, link: LinkId, bytes: &[u8]) -> usize {
        let taken = feed(&mut self.door, link, bytes);
        self.step();
        taken
    }

    fn ask(&mut self, link: LinkId, ask: Ask) {
        self.send(link, &encoded(Question { id: 1, ask }));
    }

    /// Gives `outcome` to all calls at the node, and returns their number.
    fn answer(&mut self, outcome: &Outcome) -> usize {
        let count = self.at_node.drain(..).map(|(tag, _)| self.door.answer(tag, Ok(outcome.clone()))).count();
        self.step();
        count
    }

    fn notices(&mut self, link: LinkId) -> Vec<Notice> {
        frames(&drain(&mut self.door, link))
            .into_iter()
            .map(|it| Notice::decode(it).expect("a notice"))
            .collect()
    }

    #[track_caller]
    fn only_answer(&mut self, link: LinkId) -> Answer {
        match &Vec::from_iter(self.notices(link).into_iter().filter(|it| *it != Notice::Pulse))[..] {
            [Notice::Answer(1, answer)] => answer.clone(),
            other => panic!("{other:?}"),
        }
    }
}

fn play_at_random() {
    for seed in 0..300 {
        let mut rng = Rng::new(seed);
        let mut moves = Vec::new();
        for _ in 0..200 {
            // Most moves are those of a working connection, so that runs get far.
            let kind = if rng.chance(1, 4) { rng.below(17) } else { 5 + rng.below(6) };
            let len = rng.below(40);
            moves.extend([kind as u8, len as u8]);
            moves.extend((0..len).map(|_| rng.next_u64() as u8 >> rng.below(8)));
        }
        super::fuzz::play(&moves);
    }
}

#[test]
fn random_moves_break_neither_side() {
    play_at_random();
    crate::planted::assert_fails("door-takes-orders-from-anybody", play_at_random);
}
