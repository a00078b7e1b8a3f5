//! The addresses of the other hosts, and which of them answer.

use alloc::collections::BTreeMap;
use alloc::string::String;

use super::Streams;
use crate::groups::directory::Directory;
use crate::groups::directory::planner::Presence;
use crate::raft::{Configuration, NodeId};
use crate::time::Micros;

/// The time for which a host must have answered before it gets moving members and leaders.
const STEADY: Micros = 3_000_000;

#[derive(Debug, Default)]
struct Peer {
    address: String,
    /// Whether the host is in the directory's cluster. A host is out of it for a moment while it is repaired.
    is_member: bool,
    up_since: Option<Micros>,
    /// The presence and the membership that [`Peers::take_changes`] has last seen.
    seen: Option<(Presence, bool)>,
}

impl Peer {
    const fn presence(&self, now: Micros) -> Presence {
        match self.up_since {
            Some(since) if now - since >= STEADY => Presence::Steady,
            Some(_) => Presence::Recent,
            None => Presence::Silent,
        }
    }
}

#[derive(Debug)]
pub(super) struct Peers {
    own: NodeId,
    all: BTreeMap<NodeId, Peer>,
}

impl Peers {
    pub(super) const fn new(own: NodeId) -> Self {
        Self { own, all: BTreeMap::new() }
    }

    /// Takes the addresses from the `membership` of the directory's cluster, and looks at the connections to them.
    pub(super) fn follow(
        &mut self,
        membership: &Configuration,
        directory: &Directory,
        streams: &mut Streams,
        now: Micros,
    ) {
        let count = self.all.len();
        self.all.retain(|id, _| membership.members.contains_key(id) || directory.hosts.contains_key(id));
        let mut has_changed = self.all.len() != count;
        for (id, member) in &membership.members {
            let peer = self.all.entry(*id).or_default();
            has_changed |= peer.address != member.peer_address;
            peer.address.clone_from(&member.peer_address);
        }
        if has_changed {
            streams.keep(self.all.iter().filter(|it| *it.0 != self.own).map(|it| it.1.address.as_str()));
        }
        for (id, peer) in &mut self.all {
            peer.is_member = membership.members.contains_key(id);
            let is_up = *id == self.own || streams.connection_to(&peer.address).is_some();
            peer.up_since = is_up.then(|| peer.up_since.unwrap_or(now));
        }
    }

    /// Returns whether the presence or the membership of any host has changed since the last call.
    pub(super) fn take_changes(&mut self, now: Micros) -> bool {
        let mut has_changed = false;
        for peer in self.all.values_mut() {
            let present = (peer.presence(now), peer.is_member);
            has_changed |= peer.seen.replace(present) != Some(present);
        }
        has_changed
    }

    pub(super) fn address_of(&self, host: NodeId) -> Option<&str> {
        self.all.get(&host).filter(|_| host != self.own).map(|it| it.address.as_str())
    }

    pub(super) fn presence(&self, host: NodeId, now: Micros) -> Presence {
        self.all.get(&host).map_or(Presence::Silent, |it| it.presence(now))
    }

    /// Returns the hosts that answer, including this one.
    pub(super) fn reachable(&self) -> impl Iterator<Item = NodeId> {
        self.all.iter().filter(|it| it.1.up_since.is_some()).map(|it| *it.0)
    }

    /// Returns the hosts in the directory's cluster.
    pub(super) fn members(&self) -> impl Iterator<Item = NodeId> {
        self.all.iter().filter(|it| it.1.is_member).map(|it| *it.0)
    }
}
