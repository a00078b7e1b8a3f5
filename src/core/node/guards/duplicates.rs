//! Detects two running processes with the same disk id, which happens when a copy of a data directory is
//! started. Only one of the two may continue, because both could vote in the same term.
//!
//! When a second process (the *newcomer*) connects with the disk id of a connected peer (its *predecessor*),
//! this node pings the predecessor. If the predecessor answers, both are running, and the newcomer is rejected
//! for good. If it does not answer, the peer has simply restarted, and the newcomer replaces it.

use alloc::collections::BTreeMap;
use alloc::format;

use crate::codec::peer::{Facts, PeerMessage, Severity};
use crate::node::belonging::Rejection;
use crate::node::network::links::{Incarnation, Links};
use crate::node::{Actions, LinkId, Node};
use crate::raft::NodeId;
use crate::replica::StateMachine;
use crate::time::Micros;

/// The time within which the connected process must answer the ping. After that it counts as dead, and the new
/// process with the same disk id replaces it.
const PING_TIMEOUT: Micros = 1_000_000;

/// New processes whose handshake is on hold until it is known whether the earlier process with the same disk id
/// is still running. Keyed by the node id that both processes claim.
#[derive(Debug, Default)]
pub(in crate::node) struct Duplicates(BTreeMap<NodeId, Newcomer>);

/// A process that has sent its handshake, and waits for the result of the ping to the earlier process with the
/// same disk id.
#[derive(Debug, Clone)]
struct Newcomer {
    link: LinkId,
    facts: Facts,
    incarnation: Incarnation,
    until: Micros,
}

impl Duplicates {
    /// Removes and returns a waiting process whose predecessor has disconnected or has not answered the ping in
    /// time.
    #[inline]
    fn pop_successor(&mut self, links: &Links, now: Micros) -> Option<Newcomer> {
        let (&peer, _) = self
            .0
            .iter()
            .find(|(peer, newcomer)| newcomer.until <= now || links.link_of(**peer).is_none())?;
        self.0.remove(&peer)
    }

    /// Returns the earliest time at which an outstanding ping times out.
    #[inline]
    pub(in crate::node) fn wake_at(&self) -> Option<Micros> {
        self.0.values().map(|newcomer| newcomer.until).min()
    }
}

impl<S: StateMachine> Node<S> {
    /// Checks whether a connecting process may be a copy of a peer that is already connected.
    ///
    /// If the connected process has the same disk id but another process id, and its build understands pings,
    /// this pings it and returns `true`. The new handshake is then on hold until the ping is answered or times
    /// out. Otherwise returns `false`, and the caller accepts the peer.
    pub(in crate::node) fn probe_predecessor(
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
        if !is_other || planted!("copy-replaces-its-original") {
            return false;
        }
        let until = self.now.mono.saturating_add(PING_TIMEOUT);
        let newcomer = Newcomer { link, facts: facts.clone(), incarnation, until };
        // Only the latest new process waits for each node id. Close the connection of an earlier candidate,
        // which will dial again.
        if let Some(other) = self.duplicates.0.insert(peer, newcomer).filter(|other| other.link != link) {
            self.close_link(other.link, out);
        }
        self.send_on(older, &PeerMessage::Ping(link), out);
        true
    }

    /// Handles a pong from `peer`. If it answers the ping for a waiting process, the original process is still
    /// running, so the waiting process runs on a copy of the directory and is rejected.
    ///
    /// `asked` is the number of the ping, which is the link id of the waiting process.
    #[cold]
    pub(in crate::node) fn predecessor_answered(&mut self, peer: NodeId, asked: u64, out: &mut Actions<S>) {
        if self.duplicates.0.get(&peer).is_none_or(|newcomer| newcomer.link != asked) {
            return;
        }
        let Some(newcomer) = self.duplicates.0.remove(&peer) else { return };
        let address = self.links.address_of(peer).unwrap_or_default();
        let text = format!(
            "a copy of this directory is running already as node {peer}, at {address}: stop one of \
             them and delete its directory"
        );
        self.reject(newcomer.link, peer, Rejection { text, severity: Severity::Proof }, out);
    }

    /// Accepts each waiting process whose predecessor has disconnected or has not answered the ping. Such a
    /// process is an ordinary restart of the peer, and not a copy.
    pub(in crate::node) fn resolve_duplicates(&mut self, out: &mut Actions<S>) {
        while let Some(Newcomer { link, facts, incarnation, .. }) =
            self.duplicates.pop_successor(&self.links, self.now.mono)
        {
            // The new process may have closed its connection while it was waiting.
            if self.links.stage(link).is_some() {
                self.accept_peer(link, &facts, incarnation, out);
            }
        }
    }
}
