//! Replies of the node that are not passed on as they are.

use alloc::boxed::Box;
use alloc::vec::Vec;

use bytes::Bytes;

use super::edit::Editing;
use super::listing::Listing;
use super::transaction::Assembly;
use super::{Connection, Order, Step};
use crate::replica::Outcome;

/// What to do with the reply to a request.
#[derive(Debug, Default)]
pub(super) enum Then {
    /// Pass it on unchanged.
    #[default]
    Pass,
    /// The same, and later commands wait for it.
    Resume,
    /// It contains the versions of these watched keys.
    Watch(Vec<Bytes>),
    /// It belongs to EXEC.
    Exec(Assembly),
    /// It belongs to KEYS, and may be only a part of the list.
    List(Box<Listing>),
    /// It belongs to a change of the catalog.
    Edit(Box<Editing>),
    /// It belongs to the barrier before a backup.
    OpenBackup,
    /// It belongs to a barrier of SUBSCRIBE or UNSUBSCRIBE.
    Subscribe(Box<super::subscriber::Change>),
}

impl Then {
    /// Whether no later command is parsed before the reply.
    pub(super) fn blocks(&self) -> bool {
        match self {
            Self::Resume | Self::Watch(_) | Self::Edit(_) | Self::OpenBackup | Self::Subscribe(_) => true,
            Self::Pass | Self::Exec(_) | Self::List(_) => false,
        }
    }
}

impl Connection {
    /// Continues a command that takes several requests. Returns its outcome once it is complete.
    #[cold]
    pub(super) fn go_on(&mut self, number: u64, outcome: Outcome, step: &mut Step<'_>) -> Option<Outcome> {
        let next = match (self.then.get_mut(&number), outcome) {
            (Some(Then::List(listing)), Outcome::Reply(reply)) => listing.next(reply),
            (Some(Then::Edit(editing)), outcome) => editing.next(outcome, step.context.process),
            (Some(Then::OpenBackup), Outcome::Applied(_)) => {
                self.send_order(number, Order::OpenBackup, step);
                return None;
            }
            (Some(Then::Subscribe(_)), outcome) => {
                self.continue_change(number, &outcome, step);
                return None;
            }
            (_, outcome) => Err(outcome),
        };
        next.map(|request| self.send_request(number, request, step)).err()
    }
}
