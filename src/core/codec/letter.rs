//! The *letters* with which embedded nodes manage their cluster (`node/embedded/members/`). They are rare, so they are
//! encoded with the names of their fields and variants, which must therefore stay.

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::raft::{Change, DiskId, LogIndex, NodeId, Term, Version};
use crate::replica::{Outcome, Refused};
use crate::time::Micros;

/// A message about the management of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Letter(pub(crate) Content);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Content {
    /// A member asks the leader of `term` to carry out an order within `timeout`.
    Order { id: u64, term: Term, timeout: Micros, order: Order },
    /// The result of the order `id`.
    Receipt { id: u64, receipt: Receipt },
    /// A node asks to join or to leave. This takes the place of a `Hello`, or answers `WhoIsThere`.
    Application(Application),
    /// The answer to an application, with the members that the applicant can ask next.
    Decision { decision: Decision, leader: Option<NodeId>, members: Vec<(NodeId, String)> },
    /// The leader asks the node at an applicant's address for its application, in place of a `Hello`.
    WhoIsThere,
}

/// A call that only the leader can carry out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Order {
    Change(Change),
    /// Add the empty node that answers at `address`.
    AddLearner {
        id: NodeId,
        address: String,
    },
    Transfer(Option<NodeId>),
    Raise(Version),
}

/// The outcomes that an order can have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Receipt {
    Reconfigured(LogIndex),
    Transferred,
    Raised(Version),
    Refused(Refused),
    Undetermined,
}

impl From<Outcome> for Receipt {
    fn from(outcome: Outcome) -> Self {
        match outcome {
            Outcome::Reconfigured(index) => Self::Reconfigured(index),
            Outcome::Transferred => Self::Transferred,
            Outcome::Raised(version) => Self::Raised(version),
            Outcome::Refused(why) => Self::Refused(why),
            _ => Self::Undetermined,
        }
    }
}

/// What a node that wants to join or to leave says about itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Application {
    pub(crate) node: NodeId,
    pub(crate) disk: DiskId,
    /// `None` while the node's directory is empty.
    pub(crate) cluster: Option<u128>,
    pub(crate) process: u64,
    pub(crate) term: Term,
    pub(crate) can_do: Version,
    /// The node's address according to its settings. It may be empty if the node leaves.
    pub(crate) address: String,
    pub(crate) is_leaving: bool,
    /// Whether the directory is empty only because self-repair has moved its files aside.
    pub(crate) has_lost_data: bool,
}

/// A member's answer to an application.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Decision {
    /// Ask again. The text says what is awaited.
    Wait(String),
    /// The change that the applicant needs cannot be made at the moment.
    Refused(Refused),
    /// The applicant is a member, and gets nothing more.
    Settled,
    /// The applicant is no member, and will not become one.
    Removed,
    /// The applicant must halt with this text.
    Rejected(String),
}
