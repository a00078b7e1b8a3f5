//! Checks the orders of administrators, passes them to the driver, and answers them.

use alloc::format;

use bytes::Bytes;

use super::Door;
use super::connection::{Connection, Stage};
use crate::node::LinkId;
use crate::remote::wire::{Answer, Notice};
use crate::remote::{Action, OrderError};
use crate::replica::Outcome;
use crate::typed;

impl Door {
    pub(super) fn take_order(&mut self, connection: &mut Connection, id: u64, order: &[u8]) {
        let Stage::Open { token } = &connection.stage else { return };
        let fail = |text: &str| Answer::Failed(OrderError::not_done(text));
        let refusal = if let Err(denial) = self.judge.admin(token) {
            Answer::Rejected(denial)
        } else if connection.order.is_some() {
            fail("not done: this connection has another order in progress")
        } else {
            match typed::decode_checked(order) {
                Ok(order) => {
                    connection.order = Some(id);
                    return self.actions.push(Action::Order { link: connection.link, order });
                }
                Err(why) => fail(&format!("not done: the node's build does not know this order: {why}")),
            }
        };
        self.send(connection, Notice::Answer(id, refusal));
    }

    /// Takes the result of the [`Action::Order`] of `link`. Does nothing if that connection has ended.
    pub fn finish_order(&mut self, link: LinkId, result: Result<Bytes, OrderError>) {
        self.with_connection(link, |door, connection| {
            if let (Some(id), Stage::Open { .. }) = (connection.order.take(), &connection.stage) {
                let answer = result.map_or_else(Answer::Failed, |it| Answer::Outcome(Outcome::Reply(it)));
                door.send(connection, Notice::Answer(id, answer));
            }
        });
    }
}
