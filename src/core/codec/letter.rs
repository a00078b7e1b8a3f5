//! The *letters* with which nodes manage their cluster (`node/belonging/`, `node/embedded/members/`). They are rare, so
//! they are encoded with the names of their fields and variants, which must therefore stay.

use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Not;

use serde::{Deserialize, Serialize};

use super::card::Card;
use crate::raft::{Change, DiskId, LogIndex, NodeId, Priority, Term, Version};
use crate::replica::{Fingerprint, Outcome, Refused};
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
    /// A node asks to join, to move or to leave.
    Application(Application),
    /// The answer to an application. `members` is always empty, but release 0.2.0 reads no answer without it.
    Decision {
        decision: Decision,
        #[serde(default)]
        members: Vec<(NodeId, String)>,
        card: Card,
    },
    /// A leader asks a follower to dial it at this address, which it cannot check by itself.
    CallMe(String),
    /// The answer to the question `id` whether the sender can read a command. With a `problem`, it cannot.
    Readable { id: u64, problem: Option<String> },
    /// A leader asks for the fingerprint of the state at this index.
    Compare(LogIndex),
    /// The sender's [`Claim`] about its state at this index.
    Fingerprint {
        index: LogIndex,
        fingerprint: Fingerprint,
        has_changed: bool,
        #[serde(default, skip_serializing_if = "Not::not")]
        is_doubted: bool,
        #[serde(default, skip_serializing_if = "Not::not")]
        was_repaired: bool,
        /// The opposite of [`Claim::has_answered`], so that a node of release 0.2.0 counts as having answered.
        #[serde(default, skip_serializing_if = "Not::not")]
        is_unanswered: bool,
    },
    /// All members have taken the leader's state, so the differences up to this index are gone.
    Aligned(LogIndex),
    /// The sender judges its clients by the catalog as of this change.
    Amended(crate::raft::LogId),
}

/// What a node says about its state in a comparison.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Claim {
    pub(crate) fingerprint: Fingerprint,
    /// Whether the node's replay has given other results than before.
    pub(crate) has_changed: bool,
    /// Whether an earlier comparison has found the state wrong.
    pub(crate) is_doubted: bool,
    /// Whether a leader has replaced a wrong state of this process. A peer also claims this if it has answered.
    pub(crate) was_repaired: bool,
    /// Whether the node may have answered a write from its state since a majority last had that state.
    pub(crate) has_answered: bool,
}

impl Claim {
    pub(crate) fn agrees_with(&self, other: &Self) -> bool {
        self.fingerprint.agrees_with(&other.fingerprint)
    }

    /// Returns whether the node gives no replies from its state.
    pub(crate) const fn is_withheld(&self) -> bool {
        self.is_doubted || self.has_changed
    }

    /// Returns the letter that makes this claim for `index`.
    pub(crate) fn into_letter(self, index: LogIndex) -> Content {
        let Self { fingerprint, has_changed, is_doubted, was_repaired, has_answered } = self;
        // A leader of release 0.2.0 knows nothing of answers, but spares a node that has had its repair.
        let was_repaired = was_repaired || has_answered;
        let is_unanswered = !has_answered;
        Content::Fingerprint { index, fingerprint, has_changed, is_doubted, was_repaired, is_unanswered }
    }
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
    /// Set a member's priority. Any node can write that record, so this order is never sent.
    #[serde(skip)]
    Priority(NodeId, Priority),
    /// Set the state's time back to that of the clocks. This order is never sent either.
    #[serde(skip)]
    AlignTime,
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

/// What a node that wants to join, to move or to leave says about itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Application {
    pub(crate) node: NodeId,
    pub(crate) disk: DiskId,
    /// `None` while the node's directory is empty.
    pub(crate) cluster: Option<u128>,
    pub(crate) process: u64,
    pub(crate) term: Term,
    pub(crate) can_do: Version,
    /// The node's address according to its settings. It is empty if they have none.
    pub(crate) address: String,
    pub(crate) is_leaving: bool,
    /// Whether the directory is empty only because self-repair has moved its files aside.
    pub(crate) has_lost_data: bool,
    pub(crate) terms: Terms,
}

/// What an applicant's settings and files say.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Terms {
    /// The name of the cluster in the node's settings.
    pub(crate) name: String,
    /// The cluster that the node means. With `None`, an empty node only asks who is there.
    pub(crate) seeks: Option<u128>,
    pub(crate) wish: Wish,
    pub(crate) client_address: String,
    /// Whether the node asks to replace a lost disk of its id.
    pub(crate) repairs: bool,
    /// Whether the node knows that its disk has been a committed member.
    pub(crate) was_member: bool,
    /// The time for which the node's process has been applying.
    pub(crate) waited: Micros,
    /// The lower half of the id of each earlier disk whose files the node has. Files that were rolled back give another number.
    pub(crate) old_disks: Vec<u64>,
}

/// The place in its cluster that a node's settings ask for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Wish {
    /// An operator adds and moves this node, which is not among its own peers.
    #[default]
    Nothing,
    /// The node has no vote, and the address in its settings.
    Learner,
    /// The node has a vote, and the address in its settings.
    Voter,
}

impl Wish {
    /// Returns whether the settings take precedence over the stored membership.
    pub(crate) const fn is_firm(self) -> bool {
        matches!(self, Self::Learner | Self::Voter)
    }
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
