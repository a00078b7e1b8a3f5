//! The settings of an embedded node.

use alloc::string::{String, ToString};

use crate::clerk;
use crate::node::{self, Addresses, Options};
use crate::raft::{ConfigError, DiskId, NodeId};
use crate::time::Micros;

/// The length of a log segment, in bytes. It is smaller than the server's, because a node keeps at least three
/// segments on disk.
const SEGMENT_BYTES: u64 = 16 << 20;

/// All callers of a node share one session, which keeps the replies to their writes in flight. These limits on that
/// session allow 80,000 writes a second at a round trip of 100 ms, and fewer if the replies are longer than 512 bytes.
const SESSION_WINDOW: u64 = 8 << 10;
const SESSION_REPLY_BYTES: usize = 4 << 20;

/// The bytes of entries at which a run of calls is full.
const RUN_BYTES: usize = 256 << 10;

/// The settings for one start of an [`Embedded`](super::Embedded) node. They cannot be cloned, because each start needs
/// another random number.
#[derive(Debug)]
#[non_exhaustive]
pub struct Config {
    /// The timeouts, the limits and the snapshots of the node.
    pub node: node::Config,
    /// The node's options, by default [`Options::embedded`]. Heavy work and chunked replies are always turned off.
    pub options: Options,
    /// How long a call is retried before it fails, in microseconds. The default is 10 s.
    pub call_timeout: Micros,
    /// The bytes that all [idempotency keys](crate::typed::calls::Keyed) may count, 2 GiB by default. A key counts 128 bytes and
    /// its reply, which is about the memory that it takes. The last quarter is for users with less than a hundredth.
    ///
    /// The leader's value holds for the whole cluster, from cluster version 12 on. A lower limit drops no key.
    pub max_key_bytes: u64,
    /// Whether this node wants no vote, and only keeps a copy of the state. Off by default.
    pub is_learner: bool,
    /// Whether members may connect without a credential. This matters only to a driver that reports such connections.
    pub accepts_plain_peers: bool,
    nonce: u128,
}

impl Config {
    /// Returns the default settings for the node `id`. `peers` are the members with the addresses at which the driver
    /// reaches them, including this node. Ids count from 1. The cluster still needs [a name](Self::named).
    ///
    /// **Draw `random` from the operating system at each start.** It names an empty disk, so with an old number a wiped
    /// node could vote twice in one term.
    pub fn new<I: Into<NodeId>, A: ToString>(
        id: I,
        peers: impl IntoIterator<Item = (I, A)>,
        random: u128,
    ) -> Self {
        // The client address stays empty, because only the Redis server has a port for clients.
        let addresses = |peer: A| Addresses { peer: peer.to_string(), client: String::new() };
        let founders = peers.into_iter().map(|(id, peer)| (id.into(), addresses(peer))).collect();
        let node = node::Config {
            segment_bytes: SEGMENT_BYTES,
            session_window: SESSION_WINDOW,
            session_reply_bytes: SESSION_REPLY_BYTES,
            ..node::Config::new(id.into(), founders, DiskId(0), 0)
        };
        Self::of_node(node, random)
    }

    /// Like [`new`](Self::new), but with the given settings of the `node`. `random` replaces their `fresh_disk` and
    /// their `raft.seed`.
    pub(crate) fn of_node(mut node: node::Config, random: u128) -> Self {
        (node.fresh_disk, node.raft.seed) = (DiskId(random), random as u64);
        let is_learner = node.is_learner;
        Self {
            node,
            options: Options::embedded(),
            call_timeout: 10_000_000,
            max_key_bytes: crate::budget::KEY_BYTES,
            is_learner,
            accepts_plain_peers: false,
            nonce: random,
        }
    }

    /// Gives the cluster its [`name`](node::Config::name), without which the node does not start. With the name and the
    /// list of peers, the node founds, joins, moves and repairs itself.
    #[must_use]
    pub fn named(self, name: impl Into<String>) -> Self {
        Self { node: self.node.named(name), ..self }
    }

    /// Checks what an embedded node needs beyond the settings of any node.
    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        let node::Config { founders, raft, .. } = &self.node;
        if raft.id.0 == 0 || founders.contains_key(&NodeId(0)) {
            return Err(ConfigError("the ids of nodes count from 1"));
        }
        if !founders.contains_key(&raft.id) {
            return Err(ConfigError("the peers must include this node's own id and address"));
        }
        Ok(())
    }

    pub(super) fn clerk(&self) -> clerk::Config {
        // One attempt gets the whole timeout. The clerk has no other node to try, and the node handles a failover
        // itself.
        let default = clerk::Config::new([self.node.raft.id], self.nonce);
        clerk::Config {
            max_bytes: default.max_bytes.saturating_add(self.node.raft.max_entry_bytes),
            call_timeout: self.call_timeout,
            attempt_timeout: self.call_timeout,
            max_window: usize::try_from(self.node.session_window).unwrap_or(usize::MAX),
            member: Some(self.node.raft.id),
            starts_slowly: true,
            // A member's session ends only by its TTL.
            long_rest: (self.node.session_ttl_ms / 2).saturating_mul(1_000),
            // A batch ends below twice this size, so that the node never takes it for a long request.
            run_bytes: RUN_BYTES.min(self.node.raft.max_entry_bytes / 4),
            ..default
        }
    }
}
