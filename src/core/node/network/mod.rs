//! The connections between nodes: whom to dial, and whether a leader can be reached.
//!
//! | file | purpose |
//! | --- | --- |
//! | `links.rs` | the table of connections |
//! | `links/dials.rs` | when to dial a peer, and at which address |
//! | `roster.rs` | keeps the table of peers in line with the membership |
//! | `silence.rs` | closes dead connections |
//! | `reach.rs` | finds out whether a node without a leader can expect to get a leader |
//! | `packing.rs` | caches encoded entries for the disk and for peers |
//! | `tests.rs` | tests with one node, whose peers they play |

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use self::links::Links;
use super::outbox::Outbox;
use super::{Action, Config, LinkId, Roster};
use crate::gather::gather;
use crate::raft::NodeId;
use crate::replica::StateMachine;
use crate::rng::Rng;
use crate::time::Micros;

pub(super) mod links;
pub(super) mod packing;

mod reach;
mod roster;
mod silence;
#[cfg(test)]
mod tests;

/// What a node knows of the way to its peers.
#[derive(Debug)]
pub(super) struct Network {
    pub(super) links: Links,
    roster: Arc<Roster>,
    /// The nodes that this node dials although they are no members, with their addresses.
    contacts: BTreeMap<NodeId, String>,
    /// The connections of former peers, which the node has yet to close.
    dropped: Vec<LinkId>,
    /// The state of the search for a leader. `Some` while this member knows no leader, or has no connection to it.
    search: Option<reach::Search>,
    silence: silence::Silence,
}

impl Network {
    pub(super) fn new(config: &Config) -> Self {
        let own = config.raft.id;
        // Derive a separate random stream for dial jitter, because the Raft core draws from the same seed.
        let rng = Rng::stream(config.raft.seed, own.0.rotate_left(32));
        let configured = gather(config.founders.iter().map(|(id, at)| (*id, at.peer.clone())));
        Self {
            links: Links::new(own, configured, rng),
            roster: Arc::default(),
            contacts: BTreeMap::new(),
            dropped: Vec::new(),
            search: None,
            silence: silence::Silence::default(),
        }
    }

    /// Emits `Action::Dial` for every peer whose dial time has come.
    pub(super) fn dial<S: StateMachine>(&mut self, now: Micros, out: &mut Outbox<S>) {
        for (peer, address) in self.links.due(now) {
            out.push(Action::Dial { peer, address });
        }
    }

    /// Closes a connection to an applicant. No other room knows of such a connection.
    pub(super) fn close_applicant<S: StateMachine>(
        &mut self,
        link: LinkId,
        now: Micros,
        out: &mut Outbox<S>,
    ) {
        out.push(Action::CloseLink { link });
        self.links.closed(link, now);
    }

    /// Returns the connections of guests (connected non-members) that have stayed for a whole housekeeping interval of
    /// one second, and are to be closed.
    ///
    /// A guest is tolerated because this node may not have received the entry that added it. A node that
    /// follows a `leader` would have that entry by now. The guest reconnects, and is then checked against the
    /// configuration that is committed at that time. A guest that is itself the leader stays connected.
    pub(super) fn lingering_guests(&mut self, leader: Option<NodeId>) -> Vec<LinkId> {
        let guests = self.links.lingering_guests().into_iter();
        guests.filter(|(peer, _)| leader.is_some_and(|it| it != *peer)).map(|(_, link)| link).collect()
    }
}
