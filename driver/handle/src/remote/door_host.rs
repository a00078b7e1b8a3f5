//! Joins a door to its node. The door has a thread or a task of its own, so that neither the program's `Access` nor the
//! decoding of what clients send can delay the node.

use std::sync::Arc;
use std::task::Waker;
use std::{fmt, io};

use quorate_core::clerk::{Call, CallError};
use quorate_core::internal::Advice;
use quorate_core::internal::methods::*;
use quorate_core::remote::Access;
use quorate_core::remote::{Action, Door};
use quorate_core::time::Micros;
use quorate_core::typed::TypedMachine;

use super::orders::Orders;
use crate::Handle;
use crate::doors::Answer;
use crate::driver::{Driver, Guest, Machine, Sockets};
use crate::exposure::Exposure;
use crate::shared::Shared;

/// The advice for an administrator whose command line is in another program, of which the node does not know the name.
pub(crate) const OTHER_PROGRAM: Advice = Advice::Subcommands("PROGRAM");

/// A door with the channels to its node. Dropping it lets `Handle::shutdown` return.
pub struct DoorHost {
    door: Door,
    node: Arc<Shared>,
    number: u32,
    orders: Orders,
    // These three are empty between turns, and are kept for their allocations.
    answers: Vec<Answer>,
    actions: Vec<Action>,
    calls: Vec<(u64, Call)>,
}

impl fmt::Debug for DoorHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.door.fmt(f)
    }
}

impl DoorHost {
    /// `waker` is woken whenever a turn is needed. Fails if the node may not have `port`.
    pub fn new<S: TypedMachine, D: Driver>(
        handle: &Handle<S, D>,
        access: Access<S::Command, S::Query>,
        port: Exposure,
        waker: Waker,
    ) -> io::Result<Self> {
        let node = Handle::shared(handle);
        let refuse = |why| {
            // A program that ignores the result would otherwise run without its door, and without a word.
            tracing::error!("no clients are served: {why}");
            super::invalid(format!("no clients are served: {why}"))
        };
        if node.permit.check_door(port, access.takes_tokens()).map_err(refuse)? {
            node.mailbox.tell(Machine::await_founding_call);
        }
        if access.has_admin() && quorate_files::internal::advice() == Advice::Methods {
            node.mailbox.tell(|machine| machine.advise(OTHER_PROGRAM));
        }
        let mut door =
            Door::new::<S>(&node.doors.cluster, node.doors.max_command, access, quorate_files::SUPERVISOR);
        door.limit_sockets(quorate_files::internal::max_open_files() / 2);
        node.board.post(|it| it.doors += 1);
        let orders = Orders::new(handle, waker.clone());
        let (number, (answers, actions, calls)) = (node.doors.add(waker), Default::default());
        if let Exposure::Tcp { address, has_tls } = port {
            let port = door.listen_at(address, has_tls);
            node.mailbox.tell(move |machine| machine.publish_door(port));
        }
        Ok(Self { door, node, number, orders, answers, actions, calls })
    }
}

impl Guest for DoorHost {
    type Machine = Door;

    const NAME: &str = "quorate-door";
    const LACKS_TLS: &str =
        "a client uses TLS, and the port for clients does not: call with_tls on that port";

    fn machine(&mut self) -> &mut Door {
        &mut self.door
    }

    fn step(&mut self, now: Micros, sockets: &mut impl Sockets) -> bool {
        let (standing, directory) = self.node.doors.take(self.number, &mut self.answers);
        if let Some(directory) = directory {
            self.door.set_directory(&directory);
        }
        for (tag, result) in self.answers.drain(..) {
            self.door.answer(tag, result);
        }
        // A node that has removed itself ends at once, and its administrator should still get the answer.
        if standing.is_none() {
            self.orders.poll(&mut self.door);
        }
        match standing {
            Some(standing) => self.door.step_into(now, standing, &mut self.actions),
            None => self.door.stop(&mut self.actions),
        }
        for action in self.actions.drain(..) {
            match action {
                Action::Call { tag, call } => self.calls.push((tag, call)),
                Action::Order { link, order } => self.orders.begin(link, order, &mut self.door),
                Action::Close(link) => {
                    self.orders.forget(link);
                    sockets.close(link);
                }
                other => _ = super::perform(other, sockets),
            }
        }
        self.orders.poll(&mut self.door);
        if !self.calls.is_empty() {
            let refuse = |tag, why| self.door.answer(tag, Err(CallError::Refused(why)));
            self.node.mailbox.offer_all(self.number, self.calls.drain(..), refuse);
        }
        self.node.doors.report(
            self.number,
            self.door.counts(),
            standing.filter(|_| self.door.awaits_change()),
        );
        standing.is_some()
    }

    fn deadline(&self) -> Option<Micros> {
        self.door.deadline()
    }
}

impl Drop for DoorHost {
    fn drop(&mut self) {
        self.node.board.post(|it| it.doors -= 1);
    }
}
