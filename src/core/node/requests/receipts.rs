//! Bounds the long replies that wait on the link to a follower.
//!
//! Short requests can have replies of any length, and a driver closes a link whose output outgrows its limit. That
//! may cost the leader its majority. So the leader counts these replies, and sends a ping behind them whose pong is
//! their receipt. Beyond the budget the follower answers by itself, as it would after the loss of the link.

use alloc::collections::BTreeMap;
use core::mem;

use crate::budget;
use crate::codec::peer::PeerMessage;
use crate::node::{Actions, LinkId, Node};
use crate::replica::{Outcome, Refused, StateMachine};

/// Shorter replies are not counted: the limits on open requests bound them.
pub(super) const LONG: usize = 1 << 10;

/// A receipt is asked for after so many bytes.
const INTERVAL: usize = 1 << 20;

/// Marks the number of a ping as the bytes that it follows.
const RECEIPT: u64 = 1 << 62;

/// Older followers would pass the refusal of a read on to their client.
const LEVEL: u16 = 4;

/// How a follower gets a reply that the leader withholds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fallback {
    /// It applies the entry, which names it as the origin.
    Log,
    /// It asks its own replica, and this leader again if that is still slow.
    Reread,
}

/// The bytes of long replies on each link.
pub(super) type Receipts = BTreeMap<LinkId, Unread>;

#[derive(Debug, Default)]
pub(super) struct Unread {
    /// Those without a receipt.
    bytes: usize,
    /// Those of them that no ping follows yet.
    unasked: usize,
}

impl<S: StateMachine> Node<S> {
    /// Counts a reply of `len` bytes for `link`, or returns what to send in its place.
    #[inline(never)]
    pub(super) fn withhold(&mut self, link: LinkId, len: usize, fallback: Fallback) -> Option<Outcome> {
        self.links.route_to(self.links.peer_of(link)?).filter(|route| route.level >= LEVEL)?;
        let unread = self.requests.receipts.entry(link).or_default();
        if unread.bytes < budget::UNREAD_REPLIES {
            unread.bytes += len;
            unread.unasked += len;
            return None;
        }
        Some(match fallback {
            Fallback::Log => Outcome::Undetermined,
            Fallback::Reread => Outcome::Refused(Refused::NoLeader),
        })
    }

    /// Called when all counted replies for `link` were sent.
    pub(super) fn ask_for_receipt(&mut self, link: LinkId, out: &mut Actions<S>) {
        if let Some(unread) = self.requests.receipts.get_mut(&link).filter(|it| it.unasked >= INTERVAL) {
            let ping = PeerMessage::Ping(RECEIPT | mem::take(&mut unread.unasked) as u64);
            self.send_on(link, &ping, out);
        }
    }

    /// Handles a pong, if it is a receipt.
    pub(in crate::node) fn take_receipt(&mut self, link: LinkId, number: u64) {
        if let bytes @ ..RECEIPT = number ^ RECEIPT
            && let Some(unread) = self.requests.receipts.get_mut(&link)
        {
            unread.bytes = unread.bytes.saturating_sub(bytes as usize);
        }
    }
}
