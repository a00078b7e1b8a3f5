//! Decides which plain connections a node with a credential accepts, so that a cluster can get one while it serves.
//!
//! Such a node dials only with its credential. But a member without one dials too, so the two still get a link. That
//! member must prove itself with its first frame, by the id of its disk. The id is random, and only those who could read
//! the cluster's plain traffic know it. Any other caller is sent nothing.

use bytes::Bytes;

use super::Embedded;
use crate::codec::announcement::Announcement;
use crate::codec::peer::PeerMessage;
use crate::node::LinkId;
use crate::raft::{OLDEST_SERVED, Version};
use crate::replica::StateMachine;

/// The members from which a node with a credential accepts [plain connections](Embedded::connected_in_plain).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum PlainPeers {
    /// No member.
    #[default]
    None,
    /// The members that run release 0.1.9, which has no secrets, until the cluster is upgraded.
    OldRelease,
    /// All members.
    All,
}

impl PlainPeers {
    /// Returns whether a build or a cluster with `version` may use plain connections.
    const fn admits(self, version: Version) -> bool {
        match self {
            Self::None => false,
            Self::OldRelease => !version.has_credentials(),
            Self::All => true,
        }
    }
}

/// The reason why a plain connection is closed.
pub(super) const REFUSAL: &str = "it is plain text, and this node takes only TLS from that caller; give all nodes the same secret or authority";

impl<S: StateMachine, T> Embedded<S, T> {
    /// Like [`connected`](Self::connected), for an accepted connection whose caller has shown no credential although this
    /// node has one. The machine closes the link unless the caller is one of the [`plain_peers`](super::Config::plain_peers).
    pub fn connected_in_plain(&mut self, link: LinkId) {
        if self.admits_plain_peers() {
            self.links.await_proof(link);
            self.connected(link);
        } else {
            self.closed(link, REFUSAL);
        }
    }

    fn admits_plain_peers(&self) -> bool {
        // After a restart, the upgrade may be in the part of the log that is not applied yet.
        let newest = |it: &crate::replica::Replica<S>| it.raft().raised().unwrap_or(self.node.version());
        self.node.replica().is_some_and(|it| self.plain_peers.admits(newest(it)))
    }

    /// Returns whether `frame`, the first on a plain connection, comes from a member that may use one.
    #[cold]
    pub(super) fn proves_plain_peer(&self, frame: &Bytes) -> bool {
        let Ok((PeerMessage::Hello(facts), _)) = PeerMessage::open(frame) else { return false };
        let is_member = self.node.network.roster().configuration.names(facts.node, facts.disk);
        is_member && Announcement::read(frame).is_some_and(|(it, _)| self.plain_peers.admits(it.can_do))
    }

    /// Returns a warning while plain connections are possible.
    pub(super) fn plain_warning(&self) -> Option<&'static str> {
        match self.plain_peers {
            PlainPeers::OldRelease if self.node.version().cluster == OLDEST_SERVED => Some(
                "this node still accepts plain connections from members of release 0.1.9; once all nodes have the new \
                 build and the secret, call Handle::upgrade",
            ),
            PlainPeers::All => Some(
                "this node still accepts plain connections from members; once all nodes have their credential, start it \
                 without Config::formerly_insecure",
            ),
            PlainPeers::None | PlainPeers::OldRelease => None,
        }
    }
}
