//! The settings that say which cluster a node means, and what it wants there.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;

use xxhash_rust::xxh3::xxh3_128;

use crate::codec::letter::Wish;
use crate::gather::gather;
use crate::node::options::Advice;
use crate::node::{Addresses, Config, Options};
use crate::raft::{ConfigError, MAX_ADDRESS, MAX_MEMBERS, NodeId};

/// The longest name of a cluster, in bytes.
const MAX_NAME: usize = 255;

/// All settings that the node's side depends on.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(in crate::node) struct Settings {
    pub(in crate::node) id: NodeId,
    pub(in crate::node) founders: BTreeMap<NodeId, Addresses>,
    pub(in crate::node) name: String,
    pub(in crate::node) wish: Wish,
    pub(in crate::node) may_found: bool,
    pub(in crate::node) repairs: bool,
    pub(in crate::node) advice: Advice,
}

impl Settings {
    pub(in crate::node) fn new(config: &Config, options: &Options) -> Self {
        let wish = match (config.founders.contains_key(&config.raft.id), config.is_learner) {
            (false, _) => Wish::Nothing,
            (true, true) => Wish::Learner,
            (true, false) => Wish::Voter,
        };
        Self {
            id: config.raft.id,
            founders: config.founders.clone(),
            name: config.name.clone(),
            wish,
            may_found: options.founds_unasked(config),
            repairs: options.repairs_itself,
            advice: options.advice,
        }
    }

    /// Returns the settings of node `id` of the cluster "shop", which may found that cluster.
    #[cfg(test)]
    pub(super) fn of(id: NodeId, founders: BTreeMap<NodeId, Addresses>) -> Self {
        Self::new(
            &Config::new(id, founders, crate::raft::DiskId(0), 0).named("shop"),
            &Options::default().may_found(true),
        )
    }

    /// Returns a hash of the name and of the listed peers.
    pub(super) fn hash(&self) -> u128 {
        let mut input = Vec::new();
        for (id, addresses) in &self.founders {
            push_founder(&mut input, *id, addresses);
        }
        push_text(&mut input, &self.name);
        xxh3_128(&input)
    }

    /// Returns the address at which the others reach this node, or nothing if it is not among its peers.
    pub(super) fn announced(&self) -> &str {
        self.founders.get(&self.id).map_or("", |it| &it.peer)
    }

    /// Returns the ids and the addresses of the other peers.
    pub(super) fn listed(&self) -> impl Iterator<Item = (NodeId, &str)> {
        self.founders.iter().filter(|it| *it.0 != self.id).map(|(id, at)| (*id, at.peer.as_str()))
    }

    /// Returns whether the settings expect `node` at `address`.
    pub(super) fn lists(&self, node: NodeId, address: &str) -> bool {
        self.listed().any(|it| it == (node, address))
    }
}

/// Returns whether `address` can lead to a node. `0.0.0.0` and port 0 serve only for binding.
pub(in crate::node) fn can_be_dialled(address: &str) -> bool {
    let is_for_binding =
        address.parse::<SocketAddr>().is_ok_and(|it| it.ip().is_unspecified() || it.port() == 0);
    (1..=MAX_ADDRESS).contains(&address.len()) && !is_for_binding
}

pub(in crate::node) fn check_name(name: &str) -> Result<(), ConfigError> {
    if (1..=MAX_NAME).contains(&name.len()) && !name.contains(char::is_control) {
        return Ok(());
    }
    Err(ConfigError("the name of a cluster needs 1 to 255 bytes, and no control characters"))
}

/// Checks a list of `peers` that includes the node itself.
pub(in crate::node) fn check_peers(peers: &BTreeMap<NodeId, Addresses>) -> Result<(), ConfigError> {
    let addresses: BTreeSet<_> = gather(peers.values().map(|it| it.peer.as_str()));
    if !addresses.iter().all(|it| can_be_dialled(it)) {
        Err(ConfigError(
            "each peer needs the address at which the others reach it, with at most 255 bytes; 0.0.0.0 and port 0 serve \
             only for binding",
        ))
    } else if addresses.len() < peers.len() || peers.len() > MAX_MEMBERS {
        Err(ConfigError("a cluster has at most 128 peers, and each needs an address of its own"))
    } else {
        Ok(())
    }
}

/// Appends a founder's id and addresses to the input of a hash.
pub(super) fn push_founder(input: &mut Vec<u8>, id: NodeId, addresses: &Addresses) {
    input.extend_from_slice(&id.0.to_le_bytes());
    push_text(input, &addresses.peer);
    push_text(input, &addresses.client);
}

/// Each text has a length prefix, so that different texts cannot produce the same bytes.
fn push_text(input: &mut Vec<u8>, text: &str) {
    input.extend_from_slice(&(text.len() as u64).to_le_bytes());
    input.extend_from_slice(text.as_bytes());
}
