//! Tells each client of the corresponding doors of all members: after its welcome, and whenever they change.

use alloc::vec::Vec;
use core::net::SocketAddr;

use super::Door;
use super::connection::{Connection, Stage};
use crate::codec::vitals::DoorPort;
use crate::node::health::DoorDirectory;
use crate::remote::wire::{DoorList, MAX_LISTED, Notice};

pub(super) struct Siblings {
    /// Whether the door has a rule for commands, and a rule for queries.
    allows: (bool, bool),
    /// `None` unless the door has an IP address.
    port: Option<DoorPort>,
    list: Option<DoorList>,
}

impl Siblings {
    pub(super) const fn new(allows: (bool, bool)) -> Self {
        Self { allows, port: None, list: None }
    }

    /// Returns whether the list has changed.
    fn follow(&mut self, directory: &DoorDirectory) -> bool {
        let Some(port) = self.port else { return false };
        let mut members = directory.siblings(port);
        // In a large cluster, the members with a door take the places.
        members.sort_by_key(|(_, addresses)| addresses.is_empty());
        members.truncate(MAX_LISTED);
        let list = DoorList { has_tls: port.has_tls, port: port.address.port(), members };
        let is_new = !list.members.is_empty() && self.list.as_ref() != Some(&list);
        if is_new {
            self.list = Some(list);
        }
        is_new
    }
}

impl Door {
    /// Notes the `address` that the door's port is bound to, and returns what its node should publish.
    pub(crate) fn listen_at(&mut self, address: SocketAddr, has_tls: bool) -> DoorPort {
        *self.siblings.port.insert(DoorPort { address, has_tls, allows: self.siblings.allows })
    }

    /// Notes that the door is behind the `port` of a host.
    pub(crate) const fn listen_as(&mut self, port: DoorPort) {
        self.siblings.port = Some(port);
    }

    /// Takes the node's new `directory`.
    pub(crate) fn set_directory(&mut self, directory: &DoorDirectory) {
        if self.siblings.follow(directory) {
            for link in Vec::from_iter(self.connections.keys().copied()) {
                self.with_connection(link, Self::tell_siblings);
            }
        }
    }

    pub(super) fn tell_siblings(&mut self, connection: &mut Connection) {
        if connection.reads_doors
            && matches!(connection.stage, Stage::Open { .. })
            && let Some(list) = self.siblings.list.clone()
        {
            self.send(connection, Notice::Doors(list));
        }
    }
}
