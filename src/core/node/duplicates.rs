//! Detects two running processes with the same disk, which happens when a copy of a data directory
//! is started. Only one of them may continue, because both could vote in the same term.
//!
//! When a second process connects, this node pings the first one. If the first answers, the second
//! is rejected for good. If not, the first has ended, and the second replaces it.

use alloc::collections::BTreeMap;
use alloc::format;

use super::handshake::Rejection;
use super::links::{Incarnation, Links};
use super::{Actions, LinkId, Node};
use crate::codec::peer::{Facts, PeerMessage, Severity};
use crate::raft::NodeId;
use crate::replica::StateMachine;
use crate::time::Micros;

/// How long the first process has to answer the ping.
const PING_TIMEOUT: Micros = 1_000_000;

/// Processes that wait until it is known whether their predecessor still runs, by the node id that
/// both claim.
#[derive(Debug, Default)]
pub(super) struct Duplicates(BTreeMap<NodeId, Newcomer>);

/// A process that has sent its greeting.
#[derive(Debug, Clone)]
struct Newcomer {
    link: LinkId,
    facts: Facts,
    incarnation: Incarnation,
    until: Micros,
}

impl Duplicates {
    /// Removes a newcomer whose predecessor has disconnected, or has not answered in time.
    #[inline]
    fn pop_successor(&mut self, links: &Links, now: Micros) -> Option<Newcomer> {
        let (&peer, _) = self
            .0
            .iter()
            .find(|(peer, newcomer)| newcomer.until <= now || links.link_of(**peer).is_none())?;
        self.0.remove(&peer)
    }

    /// When the first ping times out.
    #[inline]
    pub(super) fn wake_at(&self) -> Option<Micros> {
        self.0.values().map(|newcomer| newcomer.until).min()
    }
}

impl<S: StateMachine> Node<S> {
    /// Pings the connected process if it is another one with the same disk, and understands pings.
    /// Returns whether it did. The newcomer then waits.
    pub(super) fn probe_predecessor(
        &mut self,
        link: LinkId,
        facts: &Facts,
        incarnation: Incarnation,
        out: &mut Actions<S>,
    ) -> bool {
        let peer = facts.node;
        let (Some(older), Some(before)) = (self.links.link_of(peer), self.links.incarnation(peer)) else {
            return false;
        };
        let is_other = before.disk == incarnation.disk
            && before.announcement.process != incarnation.announcement.process;
        if !is_other || before.announcement.link_level == 0 || planted!("copy-replaces-its-original") {
            return false;
        }
        let until = self.now.mono.saturating_add(PING_TIMEOUT);
        let newcomer = Newcomer { link, facts: facts.clone(), incarnation, until };
        // Only the latest newcomer waits. The others dial again.
        if let Some(other) = self.duplicates.0.insert(peer, newcomer).filter(|other| other.link != link) {
            self.close_link(other.link, out);
        }
        self.send_on(older, &PeerMessage::Ping(link), out);
        true
    }

    /// The first process has answered the ping, so the newcomer is a copy.
    #[cold]
    pub(super) fn predecessor_answered(&mut self, peer: NodeId, asked: u64, out: &mut Actions<S>) {
        if self.duplicates.0.get(&peer).is_none_or(|newcomer| newcomer.link != asked) {
            return;
        }
        let Some(newcomer) = self.duplicates.0.remove(&peer) else { return };
        let address = self.links.address_of(peer).unwrap_or_default();
        let text = format!(
            "a copy of this directory is running already as node {peer}, at {address}: stop one of \
             them and delete its directory"
        );
        self.reject(newcomer.link, Rejection { text, severity: Severity::Proof }, out);
    }

    /// Accepts each newcomer whose predecessor is gone or has not answered: it is the next
    /// incarnation.
    pub(super) fn resolve_duplicates(&mut self, out: &mut Actions<S>) {
        while let Some(Newcomer { link, facts, incarnation, .. }) =
            self.duplicates.pop_successor(&self.links, self.now.mono)
        {
            // Its connection may have closed meanwhile.
            if self.links.stage(link).is_some() {
                self.accept_peer(link, &facts, incarnation, out);
            }
        }
    }
}
