//! What passes between a host and its driver.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

#[cfg(doc)]
use super::Host;
use crate::clerk::CallError;
use crate::groups::kinds::Opener;
use crate::groups::{MemberId, StreamId};
use crate::node::embedded::{self, Embedded};
use crate::node::{Addresses, Fault, LinkId};
use crate::raft::{NodeId, Version};
use crate::remote;
use crate::replica::Outcome;
use crate::replica::erased::{Blueprint, Erased};

/// An output of a [step](Host::step_into). `T` is the tag of the calls at a member, and `C` that of the calls at the host.
#[derive(Debug)]
#[non_exhaustive]
pub enum Action<T, C> {
    /// A call of a [client](Host::client), or an [order](Host::order), has ended.
    Done {
        /// The tag with which the call was made.
        tag: C,
        /// The reply, or the reason why the call has failed.
        result: Result<Outcome, CallError>,
    },
    /// Work for the sockets, or a warning. After [`Ended`](remote::Action::Ended), all members are released.
    Socket(remote::Action),
    /// Open or create a member's folder, make its node, and report that as [`opened`](Host::opened).
    Open(Box<Placement>),
    /// This member has made a step. Its actions follow.
    Stepped(MemberId),
    /// An action of a member. Those for sockets, and its end, never come this way.
    Member(MemberId, embedded::Action<Erased, T>),
    /// A member has ended, and all its calls too. Wait for its disk work, drop the node, and report it as
    /// [`released`](Host::released).
    Ended(MemberId, End, Box<Embedded<Erased, T>>),
    /// Delete a member's folder if it exists, and report that as [`deleted`](Host::deleted) once it is durable.
    Delete(MemberId),
    /// Carry out an administrator's order for a member, and pass the result to its [door](Host::outer_door).
    Order(MemberId, LinkId, remote::Order),
    /// A connection to that door has ended, and so may its order.
    Disconnected(MemberId, LinkId),
    /// The stream of a [remote client](Host::admit) has output, takes input again, or has ended.
    Ready(StreamId),
}

/// The reason why a member has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum End {
    /// The host stops, or the member no longer belongs here.
    Stopped,
    /// The node has met a fault.
    Halted(Fault),
    /// The node has panicked with this message.
    Panicked(String),
}

/// The part of a host that has made a call at a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Party {
    /// The door for the calls at hosts.
    InnerDoor,
    /// The door for remote clients.
    OuterDoor,
    /// The host itself.
    Host,
}

/// The tag of a call at a member, which the driver or the host has made.
pub trait Tag: Sized {
    /// Returns the tag for a call of the host.
    fn of_host(party: Party, number: u64) -> Self;

    /// Returns the arguments of [`of_host`](Self::of_host).
    ///
    /// # Errors
    ///
    /// The tag is the driver's own, and comes back.
    fn into_host(self) -> Result<(Party, u64), Self>;
}

/// All that a driver needs in order to start a member.
pub struct Placement {
    /// The member, whose id names its folder.
    pub member: MemberId,
    /// The name of its group.
    pub group: String,
    /// The name of the group's kind.
    pub kind: String,
    /// Whether the state keeps itself on disk.
    pub is_database: bool,
    pub(super) number: u64,
    pub(super) hosts: Vec<NodeId>,
    pub(super) first_version: Version,
    pub(super) open: Opener,
}

impl fmt::Debug for Placement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Placement")
            .field("member", &self.member)
            .field("group", &self.group)
            .finish_non_exhaustive()
    }
}

impl Placement {
    /// Returns the address under which the members know the one at `host`. Only the directory has the real addresses, so a host
    /// can move without a change to its groups.
    pub fn address_of(host: NodeId) -> String {
        format!("host {host}")
    }

    /// Returns the member's first state. A database is opened in `directory`, which may block.
    ///
    /// # Errors
    ///
    /// The database cannot be opened.
    pub fn state(&self, directory: &str) -> Result<Blueprint<Erased>, String> {
        (self.open)(directory)
    }

    /// Turns the settings of the host into those of this member.
    pub fn configure(&self, config: &mut embedded::Config) {
        let addresses =
            |host: &NodeId| (*host, Addresses { peer: Self::address_of(*host), client: String::new() });
        config.node.founders = self.hosts.iter().map(addresses).collect();
        // The number keeps the members of two groups with one name apart.
        config.node.name = format!("{}#{}", self.group, self.number);
        config.node.renamed_from = None;
        config.is_learner = false;
        config.options = config.options.clone().hosted(self.first_version).self_repair(true);
    }
}
