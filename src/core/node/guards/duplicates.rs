//! Detects two running processes with the same disk id, which happens when a copy of a data directory is
//! started. Only one of the two may continue, because both could vote in the same term.
//!
//! When a second process (the *newcomer*) connects with the disk id of a connected peer (its *predecessor*),
//! this node pings the predecessor. If the predecessor answers, both are running, and the newcomer is rejected
//! for good. If it does not answer, the peer has simply restarted, and the newcomer replaces it.

use alloc::collections::BTreeMap;
use alloc::format;

use crate::codec::peer::{Facts, Severity};
use crate::node::LinkId;
use crate::node::belonging::Rejection;
use crate::node::network::links::{Incarnation, Links};
use crate::raft::NodeId;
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

/// What a node does to find out whether a process still runs.
pub(in crate::node) struct Probe {
    /// The connection of the earlier process, which gets a ping with the id of the newcomer's connection.
    pub(in crate::node) predecessor: LinkId,
    /// The connection of an earlier newcomer, which is closed. That process will dial again.
    pub(in crate::node) displaced: Option<LinkId>,
}

impl Duplicates {
    /// Removes and returns a waiting process whose predecessor has disconnected or has not answered the ping in time. Such a
    /// process is an ordinary restart of the peer, and not a copy.
    #[inline]
    pub(in crate::node) fn pop_successor(
        &mut self,
        links: &Links,
        now: Micros,
    ) -> Option<(LinkId, Facts, Incarnation)> {
        let (&peer, _) = self
            .0
            .iter()
            .find(|(peer, newcomer)| newcomer.until <= now || links.link_of(**peer).is_none())?;
        self.0.remove(&peer).map(|it| (it.link, it.facts, it.incarnation))
    }

    /// Returns the earliest time at which an outstanding ping times out.
    #[inline]
    pub(in crate::node) fn wake_at(&self) -> Option<Micros> {
        self.0.values().map(|newcomer| newcomer.until).min()
    }

    /// Checks whether a connecting process may be a copy of a peer that is already connected.
    ///
    /// If the connected process has the same disk id but another process id, this returns a probe. The new handshake is then
    /// on hold until the ping is answered or times out. Otherwise the caller accepts the peer.
    pub(in crate::node) fn probe_predecessor(
        &mut self,
        link: LinkId,
        facts: &Facts,
        incarnation: Incarnation,
        links: &Links,
        now: Micros,
    ) -> Option<Probe> {
        let peer = facts.node;
        let (predecessor, before) = links.link_of(peer).zip(links.incarnation(peer))?;
        let is_other = before.disk == incarnation.disk
            && before.announcement.process != incarnation.announcement.process;
        if !is_other || planted!("copy-replaces-its-original") {
            return None;
        }
        let until = now.saturating_add(PING_TIMEOUT);
        let newcomer = Newcomer { link, facts: facts.clone(), incarnation, until };
        // Only the latest new process waits for each node id.
        let displaced = self.0.insert(peer, newcomer).map(|other| other.link).filter(|other| *other != link);
        Some(Probe { predecessor, displaced })
    }

    /// Handles a pong from `peer`. If it answers the ping for a waiting process, the original process is still
    /// running, so the waiting process runs on a copy of the directory. Returns its connection, and its rejection.
    ///
    /// `asked` is the number of the ping, which is the link id of the waiting process.
    #[cold]
    pub(in crate::node) fn predecessor_answered(
        &mut self,
        peer: NodeId,
        asked: u64,
        links: &Links,
    ) -> Option<(LinkId, Rejection)> {
        self.0.get(&peer).filter(|newcomer| newcomer.link == asked)?;
        self.0.remove(&peer);
        let address = links.address_of(peer).unwrap_or_default();
        let text = format!(
            "a copy of this directory is running already as node {peer}, at {address}: stop one of \
             them and delete its directory"
        );
        Some((asked, Rejection { text, severity: Severity::Proof }))
    }
}
