//! Closes peer connections on which nothing arrives any more, so that they are dialled again.
//!
//! A connection can die without being closed, for example when a proxy loses its state or the peer's machine
//! loses power. TCP notices that only after minutes, and other transports may never notice. Raft's heartbeats
//! do not help either, because two followers send each other no heartbeats. The node therefore pings each peer
//! once a second, and counts the seconds in which nothing has arrived.
//!
//! The count is in rounds of the node's once-a-second housekeeping, not in clock time. A process that was
//! suspended for a minute thus counts only one round, and keeps its connections.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::Network;
use crate::codec::peer::PeerMessage;
use crate::node::LinkId;
use crate::node::context::Situation;
use crate::node::outbox::Outbox;
use crate::replica::StateMachine;

/// The number that keep-alive pings carry. The pong needs no handling, because its arrival alone shows that the
/// connection is alive.
const ALIVE: u64 = 1 << 61;

/// The minimum number of seconds for which a connection must be silent before it is closed.
const MIN_SILENT_SECONDS: u64 = 5;

/// The minimum number of election timeouts for which a connection must be silent before it is closed. The Raft
/// core tolerates the same delay while a large message arrives.
const MIN_SILENT_TIMEOUTS: u64 = 10;

/// For each peer connection, the number of once-a-second rounds in which nothing has arrived. Any input removes
/// the connection's entry.
#[derive(Debug, Default)]
pub(super) struct Silence(BTreeMap<LinkId, u64>);

impl Network {
    #[inline]
    pub(in crate::node) fn heard(&mut self, link: LinkId, node: &Situation) {
        if node.options.closes_silent_links {
            self.silence.0.remove(&link);
        }
    }

    /// Runs once a second, and pings the peers. Returns the connections that have been silent for too long, each with its
    /// warning. The caller must close them.
    pub(in crate::node) fn ping_links<S: StateMachine>(
        &mut self,
        node: &Situation,
        out: &mut Outbox<S>,
    ) -> Vec<(LinkId, String)> {
        if !node.options.closes_silent_links {
            return Vec::new();
        }
        let rounds = &mut self.silence.0;
        let links: Vec<_> = self.links.open().collect();
        *rounds = links.iter().map(|(_, link)| (*link, rounds.get(link).map_or(0, |it| it + 1))).collect();
        let patience = MIN_SILENT_SECONDS
            .max(node.config.raft.election_timeout.saturating_mul(MIN_SILENT_TIMEOUTS) / 1_000_000);
        let (dead, alive): (Vec<_>, Vec<_>) =
            links.into_iter().partition(|(_, link)| rounds[link] >= patience);
        for (_, link) in alive {
            out.send_on(link, &PeerMessage::Ping(ALIVE));
        }
        let warning =
            |peer| format!("nothing has arrived from node {peer} for {patience} s: connecting again");
        dead.into_iter().map(|(peer, link)| (link, warning(peer))).collect()
    }
}
