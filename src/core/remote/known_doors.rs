//! Decides which doors of other members a client or an administrator may use, besides the addresses that it was given.
//!
//! A door sends a list to all its clients alike, and does not know how each has reached it. The receiver must therefore
//! judge:
//!
//! * An address beyond loopback needs TLS, or the user's word that the network is trusted. Only a client without a
//!   token that already crosses the network in plain text needs neither. A client that has dialled loopback may have a
//!   tunnel there.
//! * A loopback address means the door's machine. The client takes that for its own machine only if it has dialled the
//!   door's very port on loopback. Behind a tunnel or a proxy, the token could reach any local program that has the
//!   listed port.
//! * A door that differs from the client in its use of TLS is behind something that ends TLS, and so are the other doors.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use super::wire::DoorList;
use crate::address::{self, names_loopback};
use crate::raft::{MAX_ADDRESS, NodeId};

/// What keeps a client's bytes from others, on any TCP connection that it makes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protection {
    /// Each connection has TLS, with a certificate for the host that was dialled.
    Tls,
    /// The user trusts the network.
    Waived,
    /// The bytes are plain text.
    Nothing,
}

/// The addresses that doors have listed.
#[derive(Debug)]
pub struct KnownDoors {
    protection: Protection,
    members: BTreeMap<NodeId, Vec<String>>,
}

impl KnownDoors {
    /// Begins without any address.
    pub const fn new(protection: Protection) -> Self {
        Self { protection, members: BTreeMap::new() }
    }

    /// Takes the `list` of the door that was `dialled` at this address.
    pub(super) fn learn(&mut self, list: &DoorList, dialled: &str) {
        if list.has_tls != (self.protection == Protection::Tls) {
            return;
        }
        let is_beside_door = names_loopback(dialled) && port_of(dialled) == Some(list.port);
        let may_leave = self.protection != Protection::Nothing || !names_loopback(dialled);
        let is_usable = |it: &&String| {
            port_of(it).is_some() && if names_loopback(it) { is_beside_door } else { may_leave }
        };
        let mut former = core::mem::take(&mut self.members);
        for (id, listed) in &list.members {
            let mut addresses = Vec::from_iter(listed.iter().filter(is_usable).cloned());
            // A node that has just started has not heard from all members.
            if addresses.is_empty() {
                addresses = former.remove(id).unwrap_or_default();
            }
            self.members.insert(*id, addresses);
        }
    }

    /// Returns the addresses that may be dialled, each with its member. A client can get a token after it has learned them.
    pub fn addresses(&self, has_token: bool) -> impl Iterator<Item = (NodeId, &str)> {
        let may_leave = self.protection != Protection::Nothing || !has_token;
        let all = self.members.iter().flat_map(|(id, all)| all.iter().map(|it| (*id, it.as_str())));
        all.filter(move |(_, address)| may_leave || names_loopback(address))
    }
}

/// Returns the port of `address`, if that is one `host:port` that is fit for a log.
fn port_of(address: &str) -> Option<u16> {
    let (host, port) = address::split(address)?;
    let is_plain = |it: char| it.is_ascii_alphanumeric() || ".-_:".contains(it);
    let is_host = (1..=MAX_ADDRESS).contains(&host.len()) && host.chars().all(is_plain);
    port.parse().ok().filter(|port| is_host && *port > 0)
}
