//! Commands that only the driver can perform, because they need other connections, files or randomness.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use super::action::Action;
use super::client_info::ClientType;
use super::{Connection, Continuation, Kind, Step};
use crate::codec::resp::write;
use crate::gateway::reply::{NO_DRIVER, Reply, number};
use crate::node::RequestId;

/// What [`Action::Order`] asks for, and the reply that the client expects.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Order {
    /// CLIENT KILL: step `Event::Kill` on the victims. The reply is [`Victims::reply`].
    Kill(Victims),
    /// ACL LOAD: read the file of users again. `+OK`.
    LoadUsers,
    /// ACL GENPASS: a string of so many hexadecimal digits that cannot be guessed.
    RandomDigits(usize),
    /// CONFIG SET: change these of [`Process::settings`](crate::gateway::Process::settings), all or none. `+OK`.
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

/// The connections that CLIENT KILL names: those that match all of its filters.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Victims {
    pub(in crate::gateway) id: Option<u64>,
    pub(in crate::gateway) address: Option<Bytes>,
    pub(in crate::gateway) local_address: Option<Bytes>,
    pub(in crate::gateway) user: Option<Bytes>,
    pub(in crate::gateway) kind: Option<ClientType>,
    pub(in crate::gateway) spared: Option<u64>,
    /// `CLIENT KILL address`, which has other replies.
    pub(in crate::gateway) is_old_form: bool,
}

impl Victims {
    /// Whether `connection` is one. `local_address` returns the server's end of its socket, as `host:port`.
    pub fn include(&self, connection: &Connection, local_address: impl FnOnce() -> String) -> bool {
        self.kind.is_none_or(|kind| kind == ClientType::of(connection.subscriber.is_some()))
            && self.spared != Some(connection.id)
            && self.id.is_none_or(|id| id == connection.id)
            && self.address.as_ref().is_none_or(|address| *address == connection.client.peer)
            && self.user.as_ref().is_none_or(|user| user == connection.login.name())
            && self.local_address.as_ref().is_none_or(|address| *address == local_address())
    }

    /// The reply after so many connections were killed.
    pub fn reply(&self, killed: usize) -> Vec<u8> {
        let mut out = Vec::new();
        match (self.is_old_form, killed) {
            (true, 0) => write::error(&mut out, "ERR No such client"),
            (true, _) => write::simple(&mut out, "OK"),
            (false, _) => number(&mut out, killed as u64),
        }
        out
    }
}

impl Connection {
    /// Mode the driver. No later command runs before its reply.
    pub(super) fn order(&mut self, order: Order, step: &mut Step<'_>) {
        if !step.context.process.takes_orders {
            return self.answer_now(Reply::error(NO_DRIVER));
        }
        self.send_batch(step);
        let number = self.queue.wait(Kind::Read, self.protocol, self.current, 0, 0);
        self.continuations.insert(number, Continuation::Resume);
        self.is_blocked = true;
        self.send_order(number, order, step);
    }

    pub(super) fn send_order(&self, number: u64, order: Order, step: &mut Step<'_>) {
        step.out
            .push(Action::Order { id: RequestId { connection: self.id, number }, order: Box::new(order) });
    }
}
