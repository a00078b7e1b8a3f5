//! The settings that say which cluster a node means, and what it wants there.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;

use xxhash_rust::xxh3::xxh3_128;

use crate::codec::letter::Wish;
use crate::gather::gather;
use crate::node::Addresses;
use crate::node::options::Advice;
use crate::raft::{ConfigError, MAX_ADDRESS, MAX_MEMBERS, NodeId};

/// The longest name of a cluster, in bytes.
const MAX_NAME: usize = 255;

/// The settings that neither a node's `Config` nor its `Options` have.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(in crate::node) struct Enrolment {
    pub(in crate::node) name: Option<String>,
    pub(in crate::node) wish: Wish,
    /// The address of a node that is not among its founders.
    pub(in crate::node) address: Option<String>,
    /// Addresses of members whose ids the node does not know.
    pub(in crate::node) seeds: Vec<String>,
    /// Whether the node, while it leads, adds and promotes the nodes that ask for it.
    pub(in crate::node) admits: bool,
}

/// All settings that the node's side depends on.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(in crate::node) struct Settings {
    pub(in crate::node) id: NodeId,
    pub(in crate::node) founders: BTreeMap<NodeId, Addresses>,
    pub(in crate::node) enrolment: Enrolment,
    pub(in crate::node) may_found: bool,
    pub(in crate::node) repairs: bool,
    pub(in crate::node) advice: Advice,
}

impl Settings {
    pub(in crate::node) fn new(id: NodeId, founders: BTreeMap<NodeId, Addresses>) -> Self {
        let enrolment = Enrolment::default();
        Self { id, founders, enrolment, may_found: true, repairs: false, advice: Advice::Commands }
    }

    pub(super) fn name(&self) -> Option<&str> {
        self.enrolment.name.as_deref()
    }

    /// Returns a hash of the name and of the listed peers. Without a name and seeds, it is that of all releases.
    pub(super) fn hash(&self) -> u128 {
        self.hash_with(self.enrolment.name.as_ref())
    }

    /// Returns the hash that these settings would have with `name`.
    pub(super) fn hash_with(&self, name: Option<&String>) -> u128 {
        let mut input = Vec::new();
        for (id, addresses) in &self.founders {
            push_founder(&mut input, *id, addresses);
        }
        for text in name.into_iter().chain(&self.enrolment.seeds) {
            push_text(&mut input, text);
        }
        xxh3_128(&input)
    }

    /// Returns the address at which the settings say that the others reach this node.
    pub(in crate::node) fn own_address(&self) -> Option<&str> {
        let as_founder = self.founders.get(&self.id).map(|it| &it.peer);
        self.enrolment.address.as_ref().or(as_founder).map(String::as_str)
    }

    /// Returns the node's own address, or nothing if it has none that another node could dial.
    pub(super) fn announced(&self) -> &str {
        self.own_address().filter(|it| can_be_dialled(it)).unwrap_or_default()
    }

    /// Returns the addresses of the listed peers, each with its id unless it is a seed.
    pub(super) fn listed(&self) -> impl Iterator<Item = (Option<NodeId>, &str)> {
        let founders = self.founders.iter().filter(|it| *it.0 != self.id);
        let seeds = self.enrolment.seeds.iter().filter(|it| Some(it.as_str()) != self.own_address());
        founders.map(|(id, at)| (Some(*id), at.peer.as_str())).chain(seeds.map(|it| (None, it.as_str())))
    }

    /// Returns whether the settings expect `node` at `address`.
    pub(super) fn lists(&self, node: NodeId, address: &str) -> bool {
        self.listed().any(|(id, at)| at == address && id.is_none_or(|id| id == node))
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

/// Checks the list of `peers` of node `id` in a named cluster.
pub(in crate::node) fn check_peers(
    id: NodeId,
    peers: &BTreeMap<NodeId, Addresses>,
) -> Result<(), ConfigError> {
    let addresses: BTreeSet<_> = gather(peers.values().map(|it| it.peer.as_str()));
    if !peers.contains_key(&id) {
        Err(ConfigError("the peers of a named cluster must include this node's own id and address"))
    } else if !addresses.iter().all(|it| can_be_dialled(it)) {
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
