//! A *card* says who a node is and which cluster it means. Each handshake encloses one, so that no node takes an
//! address for an identity (`node/belonging/`). Cards are encoded with the names of their fields, which must stay.

use alloc::string::String;

use serde::{Deserialize, Serialize};

use super::letter::{Application, Decision};
use crate::raft::NodeId;
use crate::replica::Outline;

/// What a node says about itself, and about the receiver.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Card {
    pub(crate) node: NodeId,
    /// The name of the cluster in the sender's settings.
    pub(crate) name: String,
    /// A hash of the name and the peers in the sender's settings. Nobody uses it, but release 0.2.0 reads no card without it.
    #[serde(default)]
    pub(crate) settings: u128,
    /// The sender's address according to its settings, or nothing if they have none.
    pub(crate) address: String,
    /// `None` while the sender's directory is empty.
    pub(crate) cluster: Option<u128>,
    /// The cluster that a sender with an empty directory has chosen.
    pub(crate) seeks: Option<u128>,
    /// The leader that the sender is in contact with, and its address.
    pub(crate) leader: Option<(NodeId, String)>,
    /// The node and the address that the sender of a `Hello` has dialled.
    pub(crate) dialled: Option<(NodeId, String)>,
    /// Whether the sender's settings make it a permanent learner.
    pub(crate) is_learner: bool,
    pub(crate) memory: Memory,
    /// The address of the member with the receiver's id, or nothing if the sender knows no such member.
    pub(crate) stored: String,
    #[serde(default, skip_serializing_if = "Outline::is_unknown")]
    pub(crate) program: Outline,
}

/// What the sender of a card knows about the receiver's id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Memory {
    /// The id is no member of the sender's cluster.
    Stranger,
    /// The id is a member, of which the sender knows nothing else.
    Member,
    /// The id is a member, and the sender's settings list both nodes as founders.
    Founder,
    /// The sender's process has met this member, whose settings then had this hash.
    Met(u128),
}

#[cfg(test)]
impl Card {
    /// Returns a card that says nothing but the id of its sender, and the name "shop".
    pub(crate) fn blank(node: NodeId) -> Self {
        Self {
            node,
            name: "shop".into(),
            settings: 0,
            address: String::new(),
            cluster: None,
            seeks: None,
            leader: None,
            dialled: None,
            is_learner: false,
            memory: Memory::Member,
            stored: String::new(),
            program: Outline::default(),
        }
    }
}

/// What a handshake carries beside its message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Enclosure {
    pub(crate) card: Card,
    /// What the sender of a `Hello` or a `Welcome` asks of the leader.
    pub(crate) application: Option<Application>,
    /// A refusing leader's answer to such an application.
    pub(crate) decision: Option<Decision>,
}

impl Enclosure {
    /// Returns whether the sender asks the leader to replace its lost disk.
    pub(crate) fn asks_for_repair(&self) -> bool {
        self.application.as_ref().is_some_and(|it| it.terms.repairs)
    }
}
