//! Commands that only the driver can perform, because they need other connections, files or randomness.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use super::command::Data;
use super::help::other_subcommand;
use super::reply::{Reply, of_error};
use super::session::number;
use super::then::Then;
use super::{Action, Connection, Kind, Step, Victims};
use crate::command::CommandError;
use crate::node::RequestId;
use crate::replica::Request;

/// What [`Action::Order`] asks for, and the reply that the client expects.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Order {
    /// CLIENT KILL: step `Event::Kill` on the victims. The reply is [`Victims::reply`].
    Kill(Victims),
    /// ACL LOAD: read the file of users again. `+OK`.
    LoadUsers,
    /// ACL GENPASS: a string of so many hexadecimal digits that nobody can guess.
    RandomDigits(usize),
    /// CONFIG SET: change these of [`Process::settings`](super::Process::settings), all or none. `+OK`.
    Configure(Vec<(&'static str, String)>),
    /// SNAPSHOT OPEN: begin a [backup](crate::node::Node::backup). A map with `id`, `index`, `term` and `digest`.
    OpenBackup,
    /// SNAPSHOT READ: a string with bytes of a backup, which is empty at its end.
    ReadBackup {
        /// The backup.
        id: u64,
        /// Where the last piece ended, or where it began if it was lost.
        offset: u64,
        /// The most bytes, at least 1.
        count: u64,
    },
    /// SNAPSHOT CLOSE: release the backup with this id. `+OK`.
    CloseBackup(u64),
}

impl Connection {
    /// Asks the driver. No later command runs before its reply. Returns an error if it takes no orders.
    pub(super) fn order(&mut self, order: Order, step: &mut Step<'_>) -> Option<Reply> {
        if !step.context.process.takes_orders {
            return Some(Reply::error("ERR the driver of this server does not support the command"));
        }
        self.send_gathered(step);
        let number = self.queue.wait(Kind::Read, self.protocol, self.current, 0, 0);
        self.then.insert(number, Then::Resume);
        self.is_blocked = true;
        self.send_order(number, order, step);
        None
    }

    pub(super) fn send_order(&self, number: u64, order: Order, step: &mut Step<'_>) {
        step.out
            .push(Action::Order { id: RequestId { connection: self.id, number }, order: Box::new(order) });
    }

    /// The reply to SNAPSHOT, or `None` if it comes later.
    pub(super) fn snapshot(
        &mut self,
        arguments: &[Bytes],
        step: &mut Step<'_>,
    ) -> Result<Option<Reply>, Reply> {
        let [_, subcommand, rest @ ..] = arguments else {
            return Err(of_error(&CommandError::Arity("snapshot")));
        };
        let order = match (&subcommand.to_ascii_lowercase()[..], rest) {
            (b"open", []) if step.context.process.takes_orders => {
                let (request, then) = (Request::Barrier, Then::OpenBackup);
                self.hold(Data { kind: Kind::Read, request, slot: 0, bytes: 0, then }, step);
                return Ok(None);
            }
            (b"open", options) if options.iter().all(|option| option.eq_ignore_ascii_case(b"stale")) => {
                Order::OpenBackup
            }
            (b"open", _) => return Err(of_error(&CommandError::Syntax)),
            (b"read", [id, offset, count]) => {
                Order::ReadBackup { id: number(id)?, offset: number(offset)?, count: number(count)?.max(1) }
            }
            (b"read", _) => return Err(of_error(&CommandError::Arity("snapshot|read"))),
            (b"close", [id]) => Order::CloseBackup(number(id)?),
            (b"close", _) => return Err(of_error(&CommandError::Arity("snapshot|close"))),
            _ => return Err(other_subcommand("SNAPSHOT", subcommand)),
        };
        Ok(self.order(order, step))
    }
}
