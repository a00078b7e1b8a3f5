//! Decides which plain connections a node with a credential accepts, so that a cluster can get one while it serves.
//!
//! Such a node dials only with its credential. But a member without one dials too, so the two still get a link. That
//! member must prove itself with its first frame, by the id of its disk. The id is random, and only those who could read
//! the cluster's plain traffic know it. Any other caller is sent nothing.

use bytes::Bytes;

use super::Embedded;
use crate::codec::peer::PeerMessage;
use crate::node::LinkId;
use crate::replica::StateMachine;

/// The warning while plain connections are possible.
pub(super) const WARNING: &str = "this node still accepts plain connections from members; once all nodes have their credential, \
    start it without Config::formerly_insecure";

/// The reason why a plain connection is closed.
pub(super) const REFUSAL: &str = "it is plain text, and this node takes only TLS from that caller; give all nodes the same secret or authority";

impl<S: StateMachine, T> Embedded<S, T> {
    /// Like [`connected`](Self::connected), for an accepted connection whose caller has shown no credential although this
    /// node has one. The machine closes the link unless the caller is a member, and the node
    /// [accepts plain peers](super::Config::accepts_plain_peers).
    pub fn connected_in_plain(&mut self, link: LinkId) {
        if self.accepts_plain_peers && self.node.replica().is_some() {
            self.links.await_proof(link);
            self.connected(link);
        } else {
            self.closed(link, REFUSAL);
        }
    }

    /// Returns whether `frame`, the first on a plain connection, comes from a member.
    #[cold]
    pub(super) fn proves_plain_peer(&self, frame: &Bytes) -> bool {
        let Ok((PeerMessage::Hello(facts), _)) = PeerMessage::open(frame) else { return false };
        self.node.network.roster().configuration.names(facts.node, facts.disk)
    }
}
