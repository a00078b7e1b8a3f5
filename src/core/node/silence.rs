//! Closes links on which nothing arrives any more, so that they are dialled again.
//!
//! A stream can die without ending: a proxy has lost its state, or the peer's machine has lost its power. TCP
//! notices that only after minutes, and other transports may never. Raft's heartbeats cannot tell either,
//! because two followers have nothing to say to each other. So the node pings each peer once a second, and
//! counts the seconds in which nothing has arrived.
//!
//! The seconds are rounds of the node's housekeeping, and not time. A process that was paused for a minute thus
//! counts one round, and keeps its links.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::vec::Vec;

use super::{Actions, LinkId, Node};
use crate::codec::peer::PeerMessage;
use crate::replica::StateMachine;

/// The number of these pings. The answer has no meaning besides its arrival.
const ALIVE: u64 = 1 << 61;

/// A link is never closed before it has been silent for this long.
const MIN_SILENT_SECONDS: u64 = 5;

/// Nor is it closed before this many election timeouts, which Raft tolerates while a long message arrives.
const MIN_SILENT_TIMEOUTS: u64 = 10;

/// The rounds since something has arrived, for each link that was silent in the last round.
#[derive(Debug, Default)]
pub(super) struct Silence(BTreeMap<LinkId, u64>);

impl<S: StateMachine> Node<S> {
    /// Makes the node ping its peers once a second, and close a link on which nothing has arrived for 5 s or for
    /// ten election timeouts, whichever is longer. Call this if the transport may not notice a dead connection.
    pub fn close_silent_links(&mut self) {
        self.silence.get_or_insert_default();
    }

    #[inline]
    pub(super) fn heard(&mut self, link: LinkId) {
        if let Some(silence) = &mut self.silence {
            silence.0.remove(&link);
        }
    }

    pub(super) fn housekeep_silence(&mut self, out: &mut Actions<S>) {
        let Some(Silence(rounds)) = &mut self.silence else { return };
        let links: Vec<_> = self.links.open_at(1).collect();
        *rounds = links.iter().map(|(_, link)| (*link, rounds.get(link).map_or(0, |it| it + 1))).collect();
        let patience = MIN_SILENT_SECONDS
            .max(self.config.raft.election_timeout.saturating_mul(MIN_SILENT_TIMEOUTS) / 1_000_000);
        let (dead, alive): (Vec<_>, Vec<_>) =
            links.into_iter().partition(|(_, link)| rounds[link] >= patience);
        for (_, link) in alive {
            self.send_on(link, &PeerMessage::Ping(ALIVE), out);
        }
        for (peer, link) in dead {
            out.warn(format!("nothing has arrived from node {peer} for {patience} s: connecting again"));
            self.close_link(link, out);
        }
    }
}
