//! Flow control for the large replies that a leader sends to a follower.
//!
//! A small request can have a reply of any size, and a driver closes a peer connection whose output buffer
//! exceeds its limit. That could cost the leader its majority. The leader therefore counts the bytes of large
//! replies on each link, and sends a ping after them. The pong is the *receipt*, which confirms that the
//! follower has read those bytes.
//!
//! While the unconfirmed bytes exceed the budget, the leader withholds further large replies. The follower then
//! computes each reply itself, as it would after losing the connection.

use alloc::collections::BTreeMap;
use core::mem;

use super::Requests;
use crate::budget;
use crate::codec::peer::PeerMessage;
use crate::node::LinkId;
use crate::node::outbox::Outbox;
use crate::replica::{Outcome, Refused, StateMachine};

/// The size in bytes from which a reply is subject to flow control. Smaller replies are already bounded by the
/// limits on requests in flight.
pub(super) const LONG: usize = 1 << 10;

/// The number of bytes of large replies after which the leader sends a ping to confirm their receipt.
const INTERVAL: usize = 1 << 20;

/// The flag bit of a ping that asks a follower to confirm the receipt of replies. The other bits hold the
/// number of reply bytes that the pong confirms.
const RECEIPT: u64 = 1 << 62;

/// The way in which a follower obtains a reply that the leader has withheld.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fallback {
    /// For a write: the follower computes the reply when it applies the log entry, which names it as the
    /// origin.
    Log,
    /// For a read: the follower retries on its own replica, and asks the leader again if that is still too
    /// slow.
    Reread,
}

/// The unconfirmed bytes of large replies on each link to a follower.
pub(super) type Receipts = BTreeMap<LinkId, Unread>;

#[derive(Debug, Default)]
pub(super) struct Unread {
    /// The bytes of large replies whose receipt the follower has not confirmed yet.
    bytes: usize,
    /// The part of `bytes` for which no confirming ping has been sent yet.
    unasked: usize,
}

impl Requests {
    /// Applies flow control to a large reply of `len` bytes on `link`. Within the budget, counts the reply and
    /// returns `None`, and the caller sends it. Beyond the budget, returns the outcome to send instead, which
    /// makes the follower use its `fallback`.
    #[inline(never)]
    pub(super) fn withhold(&mut self, link: LinkId, len: usize, fallback: Fallback) -> Option<Outcome> {
        let unread = self.receipts.entry(link).or_default();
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

    /// Sends a ping on `link` if at least `INTERVAL` bytes of large replies were sent since the last such ping.
    /// Call this after all counted replies have been sent, so that the pong confirms them.
    pub(super) fn ask_for_receipt<S: StateMachine>(&mut self, link: LinkId, out: &mut Outbox<S>) {
        if let Some(unread) = self.receipts.get_mut(&link).filter(|it| it.unasked >= INTERVAL) {
            let ping = PeerMessage::Ping(RECEIPT | mem::take(&mut unread.unasked) as u64);
            out.send_on(link, &ping);
        }
    }

    /// Subtracts the bytes that a pong confirms from the unconfirmed replies on `link`. Pongs without the
    /// `RECEIPT` flag are ignored.
    pub(in crate::node) fn take_receipt(&mut self, link: LinkId, number: u64) {
        if let bytes @ ..RECEIPT = number ^ RECEIPT
            && let Some(unread) = self.receipts.get_mut(&link)
        {
            unread.bytes = unread.bytes.saturating_sub(bytes as usize);
        }
    }
}
