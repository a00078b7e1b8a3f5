//! What an administrator can ask of a node through its door.
//!
//! An administrator's connection differs from a client's. It has a [token of its own](super::Access::admin_token), and concerns
//! one node. The door serves it without a leader and before the founding, because that is when an operator is needed. It
//! carries one [`Order`] at a time, which the door passes to its driver as an [`Action::Order`](super::Action::Order).

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::known_doors::KnownDoors;
use super::pipe::Pipe;
use super::wire::{self, Answer, Ask, DoorList, Greeting, MAX_HEAD, MAX_REPLY, Notice, Question, Reason};
use crate::clerk::CallError;
use crate::node::Status;
use crate::node::embedded::Health;
use crate::raft::{LogIndex, NodeId, Role, Term};
use crate::replica::{Outcome, Refused};
use crate::{ByteString, typed};

/// An administrator's request. Unless a variant says otherwise, its reply is the CBOR of a `bool`, which is `false` if the
/// cluster was already as the order asks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Order {
    /// Reply with the CBOR of a [`Report`].
    Status,
    /// Found the cluster, unless it exists.
    Found,
    /// Add the node that the others reach at this address, without a vote.
    Add(NodeId, String),
    /// Give this learner a vote.
    Promote(NodeId),
    /// Make this voter a learner.
    Demote(NodeId),
    /// Remove this member.
    Remove(NodeId),
    /// Store this address for the member.
    Move(NodeId, String),
    /// Set how much this member is wanted as the leader. The reply is always `true`.
    Priority(NodeId, u8),
    /// Make this voter the leader, or else the most suitable voter.
    Transfer(Option<NodeId>),
    /// Raise the cluster to the version and the feature level of the node's build.
    Upgrade,
    /// Replace the state of every other member by that of this node, which must lead.
    Align,
    /// Set the state's time back to that of the voters' clocks. The reply is always `true`.
    AlignTime,
    /// Take back the command at this index, which has panicked at this leader.
    Skip(u64),
    /// Begin a backup, and reply with its first bytes.
    Backup {
        /// Whether to take what the node has, without asking a majority.
        is_stale: bool,
    },
    /// Reply with the next bytes of this connection's backup, and with none after its end.
    More,
    /// Reply with what tells the node's program from another, and with its last migration, in a form that only Quorate's command line reads.
    Outline,
    /// Run statements on the node's SQLite in one transaction, and reply with their results, in such a form too.
    Sql {
        /// The statements.
        text: String,
        /// Whether they run as a command. Otherwise they are a linearizable query.
        writes: bool,
    },
    /// An order that only a [host of groups](crate::groups) takes.
    Host(HostOrder),
}

/// An administrator's request that concerns the groups of a host. Unless a variant says otherwise, its reply is `true`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum HostOrder {
    /// Reply with the CBOR of an [`Overview`](crate::groups::Overview).
    Overview,
    /// Create a group or a set, unless it exists.
    Create {
        /// The name of the group or the set.
        name: String,
        /// The name of the kind.
        kind: String,
        /// The number of groups, for a set.
        len: Option<u32>,
    },
    /// Delete the group or the set with this name.
    Delete(String),
    /// Move all members away from this host.
    Drain(NodeId),
    /// Let this host have members again.
    Undrain(NodeId),
    /// Store the next bytes of a backup.
    Upload {
        /// A random number that names the backup.
        id: u64,
        /// The number of bytes that have come before.
        offset: u64,
        /// The bytes.
        bytes: ByteString,
    },
    /// Replace or create a group with a backup.
    Restore {
        /// The number with which the backup was uploaded.
        id: u64,
        /// The name of the group.
        name: String,
        /// The name of its kind.
        kind: String,
    },
}

/// The result of each statement of an [`Order::Sql`], or the error that has undone all of them.
pub type SqlReply = Result<Vec<SqlResult>, String>;

/// The result of one statement.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct SqlResult {
    /// The names of the columns, if there is any row.
    pub columns: Vec<String>,
    /// The values of each row.
    pub rows: Vec<Vec<ciborium::Value>>,
    /// The number of rows that the statement has inserted, updated or deleted.
    pub changes: u64,
}

/// The reason why an [`Order`] has failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OrderError {
    /// Whether the order may have taken effect nevertheless.
    pub may_have_run: bool,
    /// A sentence for the operator.
    pub text: String,
}

impl OrderError {
    /// Returns the error of an order that has certainly had no effect.
    pub fn not_done(text: impl Into<String>) -> Self {
        Self { may_have_run: false, text: text.into() }
    }
}

impl From<CallError> for OrderError {
    fn from(error: CallError) -> Self {
        let text = match error {
            // The usual advice is meant for a write.
            CallError::Undetermined => "it is unknown whether it was done; it is safe to repeat".into(),
            // No order forces a change.
            CallError::Refused(Refused::Change(why)) => format!("not done: {why:#}"),
            _ => format!("{error}"),
        };
        Self { may_have_run: error.may_have_run(), text }
    }
}

/// What a node says about itself and its cluster. A later release may add fields.
// The command line of release 0.2.0 refuses an unknown field, so further facts need another order for as long as that
// release must reach these nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Report {
    /// The id of the node.
    pub id: NodeId,
    /// The name of its cluster.
    pub cluster: String,
    /// The id of its cluster in hexadecimal digits, once it has one.
    pub cluster_id: Option<String>,
    /// `leader`, `follower`, `candidate` or `learner`, or else the node's [phase](crate::node::Phase::name).
    pub role: String,
    /// The leader that the node knows.
    pub leader: Option<NodeId>,
    /// The node's term.
    pub term: Term,
    /// The index of the last entry that the node has applied.
    pub applied: LogIndex,
    /// The cluster version and the feature level that the cluster has.
    pub version: (u16, u64),
    /// The highest version and level that the node's build supports.
    pub build: (u16, u64),
    /// The number of open sessions.
    pub sessions: usize,
    /// The number of commands that have panicked while this process led.
    pub panics: u64,
    /// The members, or the founders if there is no cluster yet.
    pub members: Vec<MemberReport>,
    /// See [`Health::not_ready`].
    pub not_ready: Option<String>,
    /// See [`Health::needed`].
    pub needed: Option<String>,
    /// See [`Health::warnings`].
    pub warnings: Vec<String>,
}

/// What a node knows about one member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemberReport {
    /// The member's id.
    pub id: NodeId,
    /// The address at which the other nodes reach it.
    pub address: String,
    /// Whether it has a vote.
    pub is_voter: bool,
    /// Whether the reporting node has a connection to it.
    pub is_connected: bool,
}

impl Report {
    /// Returns the report of a node whose cluster has the name `cluster`.
    pub fn new(cluster: &str, status: &Status, health: Health) -> Self {
        let (raft, configuration) = (status.raft.as_ref(), &status.roster.configuration);
        let role = match raft.filter(|_| configuration.members.contains_key(&status.id)).map(|it| it.role) {
            None => status.phase.name(),
            Some(Role::Leader) => "leader",
            Some(_) if !configuration.is_voter(status.id) => "learner",
            Some(Role::Follower) => "follower",
            Some(_) => "candidate",
        };
        let members = status.members.iter().map(|(id, addresses)| MemberReport {
            id: *id,
            address: addresses.peer.clone(),
            is_voter: configuration.is_voter(*id),
            is_connected: status.connected.contains(id),
        });
        Self {
            id: status.id,
            cluster: cluster.into(),
            cluster_id: status.cluster.map(|id| format!("{id:032x}")),
            role: role.into(),
            leader: raft.and_then(|it| it.leader),
            term: raft.map_or(0, |it| it.term),
            applied: raft.map_or(0, |it| it.applied),
            version: (status.version.cluster, status.version.machine),
            build: (status.build_version.cluster, status.build_version.machine),
            sessions: status.sessions,
            panics: status.counters.panics,
            members: members.collect(),
            not_ready: health.not_ready,
            needed: health.needed,
            warnings: health.warnings,
        }
    }
}

/// The administrator's side of one connection. It turns orders into bytes, and bytes into results.
pub struct Conversation {
    pipe: Pipe,
    is_welcome: bool,
    doors: Option<DoorList>,
}

impl core::fmt::Debug for Conversation {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Conversation").finish_non_exhaustive()
    }
}

impl Conversation {
    /// Begins with the greeting, whose result is an empty reply. An empty `cluster` stands for any name.
    ///
    /// # Errors
    ///
    /// The name has more than 255 bytes, or the token more than 8 KiB.
    pub fn new(cluster: &str, token: &str) -> Result<Self, OrderError> {
        if cluster.len() > 255 || token.len() > wire::MAX_TOKEN {
            return Err(OrderError::not_done(
                "a cluster's name has at most 255 bytes, and a token at most 8,192",
            ));
        }
        let mut pipe = Pipe::new();
        pipe.send(Greeting {
            version: wire::VERSION,
            cluster: cluster.into(),
            token: token.into(),
            is_admin: true,
        });
        Ok(Self { pipe, is_welcome: false, doors: None })
    }

    /// Appends `order` to the output. Wait for the result of each order before you give the next.
    pub fn give(&mut self, order: &Order) {
        let order = typed::encode_checked(order).expect("an order has only numbers and texts");
        self.pipe.send(Question { id: 0, ask: Ask::Order(order) });
    }

    /// Adds the doors of the members to `known`, if this door, which was `dialled` at that address, has listed them. It
    /// does so before its first reply.
    pub fn tell_doors(&self, dialled: &str, known: &mut KnownDoors) {
        if let Some(list) = &self.doors {
            known.learn(list, dialled);
        }
    }

    /// Returns the bytes to send.
    pub fn take_output(&mut self) -> Vec<u8> {
        self.pipe.flush();
        let bytes = Vec::from_iter(self.pipe.output().flatten().copied());
        self.pipe.written(bytes.len());
        bytes
    }

    /// Takes `bytes` from the door, and returns the result of the greeting or of the last order once that is complete.
    pub fn receive(&mut self, bytes: &[u8]) -> Option<Result<Bytes, OrderError>> {
        self.pipe.decoder.push(bytes);
        let notice = loop {
            match self.pipe.decoder.next_frame().transpose()?.ok().and_then(Notice::decode) {
                Some(Notice::Pulse) => {}
                Some(Notice::Doors(list)) if self.is_welcome => self.doors = Some(list),
                other => break other,
            }
        };
        Some(match (notice, self.is_welcome) {
            (Some(Notice::Welcome { .. }), false) => {
                self.is_welcome = true;
                self.pipe.decoder.set_limit(MAX_REPLY + MAX_HEAD);
                Ok(Bytes::new())
            }
            (Some(Notice::Answer(_, Answer::Outcome(Outcome::Reply(reply)))), true) => Ok(reply),
            (Some(Notice::Answer(_, Answer::Failed(error))), true) => Err(error),
            (Some(Notice::Answer(_, Answer::Rejected(error))), true) => Err(error.into()),
            (Some(Notice::Farewell(Reason::Malformed, _)), true) => {
                Err(OrderError::not_done("the node's build takes no orders; deploy a build with Quorate 0.2"))
            }
            (Some(Notice::Farewell(_, text)), may_have_run) => Err(OrderError { may_have_run, text }),
            (_, true) => Err(OrderError { may_have_run: true, text: "its answer is malformed".into() }),
            (_, false) => Err(OrderError::not_done(wire::NO_DOOR)),
        })
    }
}
