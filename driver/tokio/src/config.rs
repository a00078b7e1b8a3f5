//! The settings of a node on tokio.

use std::time::{Duration, SystemTime};

use quorate_core::node::{self, Addresses};
use quorate_core::raft::{DiskId, NodeId};

/// A node keeps about three segments even when it is empty, so they are shorter than the server's.
const SEGMENT_BYTES: u64 = 16 << 20;

/// All callers of a node share one session, which keeps the replies to their writes in progress. When those exceed
/// this many bytes, fewer writes run at a time.
const SESSION_REPLY_BYTES: usize = 4 << 20;

/// The settings of one node.
///
/// ```
/// let mut config = quorate_tokio::Config::new(1, [(1, "a:7200"), (2, "b:7200"), (3, "c:7200")]);
/// // The machines are far apart.
/// config.node.raft.election_timeout = 1_000_000;
/// ```
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Config {
    /// Timeouts, limits and snapshots. [`spawn`](crate::spawn) replaces `fresh_disk` and `raft.seed`.
    pub node: node::Config,
    /// How long a call is retried, for example while there is no leader. 10 s by default.
    pub call_timeout: Duration,
    /// The seed of the election timeouts, for a test that must repeat. `None` draws one.
    pub seed: Option<u64>,
    /// Reads the date. Replace it in a simulation. Elapsed time always comes from tokio's clock.
    pub wall_clock: fn() -> SystemTime,
}

impl Config {
    /// The defaults for node `id`. Ids count from 1.
    ///
    /// `founders` are the first members, each with the address at which the [transport](crate::Transport) of
    /// the others reaches it. All founders need the same list, and the cluster forms once all of them run.
    /// Later starts take the same values: the membership then comes from the log.
    ///
    /// To add a node to a running cluster, give it an id that is not among the `founders`, and list the current
    /// members there. The node waits until the leader [adds it](crate::Handle::add_learner).
    pub fn new<I: Into<NodeId>, A: ToString>(id: I, founders: impl IntoIterator<Item = (I, A)>) -> Self {
        // Only the server has a port for clients.
        let addresses = |peer: A| Addresses { peer: peer.to_string(), client: String::new() };
        let founders = founders.into_iter().map(|(id, peer)| (id.into(), addresses(peer))).collect();
        let mut node = node::Config::new(id.into(), founders, DiskId(0), 0);
        (node.segment_bytes, node.session_reply_bytes) = (SEGMENT_BYTES, SESSION_REPLY_BYTES);
        Self { node, call_timeout: Duration::from_secs(10), seed: None, wall_clock: SystemTime::now }
    }
}
