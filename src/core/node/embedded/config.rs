//! The settings of an embedded node.

use alloc::string::{String, ToString};
use alloc::vec::Vec;

use crate::clerk;
use crate::codec::letter::Wish;
use crate::node::belonging::{Enrolment, can_be_dialled, check_name, check_peers};
use crate::node::{self, Addresses, Options};
use crate::raft::{ConfigError, DiskId, NodeId};
use crate::time::Micros;

/// The length of a log segment, in bytes. It is smaller than the server's, because even an empty node keeps about three
/// segments on disk.
const SEGMENT_BYTES: u64 = 16 << 20;

/// All callers of a node share one session, which keeps the replies to their writes in flight. These limits on that
/// session allow 80,000 writes a second at a round trip of 100 ms, and fewer if the replies are longer than 512 bytes.
const SESSION_WINDOW: u64 = 8 << 10;
const SESSION_REPLY_BYTES: usize = 4 << 20;

/// The bytes of entries at which a batch of calls is full.
const BATCH_BYTES: usize = 256 << 10;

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
    /// Whether this node, while it leads, adds and promotes the nodes that ask for it. The default is on for a
    /// [named](Self::named) cluster, and off otherwise.
    pub admits_joiners: bool,
    /// Whether this node wants no vote, and only keeps a copy of the state. Off by default. This needs a name or seeds.
    pub is_learner: bool,
    name: Option<String>,
    /// The own address and the seeds of a node that joins.
    joining: Option<(String, Vec<String>)>,
    nonce: u128,
}

impl Config {
    /// Returns the default settings for the node `id`. `founders` are the cluster's first members, with the addresses
    /// at which the driver reaches them. Ids count from 1.
    ///
    /// **Draw `random` from the operating system at each start.** It names an empty disk, so with an old number a wiped
    /// node could vote twice in one term. A leader of release 0.1.8 would also answer new writes with old replies.
    pub fn new<I: Into<NodeId>, A: ToString>(
        id: I,
        founders: impl IntoIterator<Item = (I, A)>,
        random: u128,
    ) -> Self {
        // The client address stays empty, because only the Redis server has a port for clients.
        let addresses = |peer: A| Addresses { peer: peer.to_string(), client: String::new() };
        let founders = founders.into_iter().map(|(id, peer)| (id.into(), addresses(peer))).collect();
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
    pub fn of_node(mut node: node::Config, random: u128) -> Self {
        (node.fresh_disk, node.raft.seed) = (DiskId(random), random as u64);
        Self {
            node,
            options: Options::embedded(),
            call_timeout: 10_000_000,
            admits_joiners: false,
            is_learner: false,
            name: None,
            joining: None,
            nonce: random,
        }
    }

    /// Makes the node join an existing cluster as a voter, in place of founding a cluster. The others reach it at
    /// `address`, and `seeds` are the addresses of any members.
    #[must_use]
    pub fn joining(mut self, address: String, seeds: Vec<String>) -> Self {
        self.node.founders.clear();
        Self { joining: Some((address, seeds)), ..self }
    }

    /// Gives the cluster a `name` of 1 to 255 bytes, which all its nodes share and no other cluster has. The founders are
    /// then a list of peers that includes this node. With that list, the node founds, joins, moves and repairs itself.
    ///
    /// This turns on `admits_joiners` and the option [`self_repair`](Options::self_repair).
    #[must_use]
    pub fn named(self, name: impl Into<String>) -> Self {
        Self {
            name: Some(name.into()),
            admits_joiners: true,
            options: self.options.self_repair(true),
            ..self
        }
    }

    pub(super) fn enrolment(&self) -> Enrolment {
        let wish = if self.is_learner {
            Wish::Learner
        } else if self.name.is_some() || self.joining.is_some() {
            Wish::Voter
        } else if self.node.founders.contains_key(&self.node.raft.id) {
            Wish::Modest
        } else {
            Wish::Nothing
        };
        let (address, seeds) = self.joining.clone().unzip();
        let (name, admits) = (self.name.clone(), self.admits_joiners);
        Enrolment { name, wish, address, seeds: seeds.unwrap_or_default(), admits }
    }

    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        let node::Config { founders, raft, .. } = &self.node;
        self.name.as_deref().map_or(Ok(()), check_name)?;
        match &self.joining {
            Some((_, seeds)) if seeds.is_empty() || !founders.is_empty() => {
                return Err(ConfigError(
                    "a node that joins needs the address of a member as its seed, and no founders",
                ));
            }
            Some((address, _)) if !can_be_dialled(address) => {
                return Err(ConfigError(
                    "a node that joins needs the address at which the others reach it, with at most 255 bytes; 0.0.0.0 and \
                     port 0 serve only for binding",
                ));
            }
            None if self.name.is_some() => check_peers(raft.id, founders)?,
            None if self.is_learner => {
                return Err(ConfigError("a learner needs the name of its cluster, or seeds"));
            }
            Some(_) | None => {}
        }
        if (founders.is_empty() && self.joining.is_none())
            || raft.id.0 == 0
            || founders.contains_key(&NodeId(0))
        {
            return Err(ConfigError("a cluster needs founders, and the ids of nodes count from 1"));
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
            // A batch ends below twice this size, so that the node never takes it for a long request.
            batch_bytes: BATCH_BYTES.min(self.node.raft.max_entry_bytes / 4),
            ..default
        }
    }
}
