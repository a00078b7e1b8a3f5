//! The types of the events in the trace of a simulation run: faults, messages, disk writes, changes of Raft
//! state, and client calls.

use std::sync::Arc;

use bytes::Bytes;
use smallvec::SmallVec;

use super::said::{EntryMark, Said, names};
use crate::raft::{LogId, LogIndex, NodeId, Role, Term};
use crate::sim::clock::Clock;
use crate::sim::cluster::{ClerkId, Crash};
use crate::sim::network::{Region, Weather};
use crate::storage::BatchId;
use crate::time::Micros;

/// An event in the trace of a simulation run.
#[derive(Debug, Clone, PartialEq)]
pub struct TraceEvent {
    /// The simulated time of the event, in microseconds.
    pub at: Micros,
    /// The node on which the event happened, or `None` for events of the network and of clients.
    pub node: Option<NodeId>,
    /// The kind of event, with its details.
    pub what: What,
}

/// The id of a message between nodes. It links the event that sends the message to each event that receives it.
pub type MessageId = u64;

/// The kind of a trace event, with its details.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum What {
    /// A node's process started or restarted.
    Start {
        /// The number of times that the node has started, including this time.
        life: u64,
    },
    /// A node's process was killed, or its machine lost power.
    Crash(Crash),
    /// A node's process was suspended. Its events are queued until it resumes.
    Pause {
        /// The simulated time at which the process resumes.
        until: Micros,
    },
    /// A suspended process resumed.
    Resume,
    /// A machine's speed changed: it was slowed down, or returned to normal.
    Slow {
        /// The time that operations now take, as a percentage of the normal time.
        percent: u64,
    },
    /// A node halted because of a fault.
    Halt {
        /// The human-readable description of the fault.
        fault: String,
    },
    /// A machine's disk was replaced by an empty one.
    Wipe,
    /// A machine's disk was replaced by an older image of itself.
    RollBack,
    /// A machine's wall clock jumped, or the rate of its clocks changed.
    SetClock {
        /// The clock settings before the change.
        before: Clock,
        /// The clock settings after the change.
        after: Clock,
    },
    /// A fault was injected that has no variant of its own, such as a flipped bit.
    Fault {
        /// The description of the fault.
        text: String,
    },
    /// A disk operation failed.
    DiskError {
        /// The description of the operation and its error.
        text: String,
    },
    /// A node queued a batch of log writes for its disk.
    Persist {
        /// The id of the batch.
        batch: BatchId,
        /// The number of bytes that the batch writes.
        bytes: usize,
    },
    /// A node received the result of a batch of log writes.
    Persisted {
        /// The id of the batch.
        batch: BatchId,
        /// The error message, if the write failed.
        error: Option<String>,
    },
    /// A node sent a message to another node.
    Send {
        /// The id of the message.
        message: MessageId,
        /// The node to which the message was sent.
        to: NodeId,
        /// Whether the network delivers or loses the message.
        fate: Fate,
        /// A summary of the message's contents.
        said: Arc<Said>,
    },
    /// A node received a message. The following [`Step`](Self::Step) event shows its effect.
    Receive {
        /// The id of the message.
        message: MessageId,
        /// The node that sent the message.
        from: NodeId,
        /// The time at which the message arrived. The node may have processed it later.
        arrived: Micros,
        /// A summary of the message's contents.
        said: Arc<Said>,
    },
    /// A node's Raft core was stepped, and either changed its state or processed messages.
    Step(Box<Step>),
    /// A node wrote a human-readable log message.
    Note {
        /// The text of the log message.
        text: String,
    },
    /// The network was partitioned or healed.
    Partition {
        /// All directed links that are now cut, as sorted `(from, to)` pairs. Empty if the network is fully
        /// healed.
        cut: Vec<(NodeId, NodeId)>,
    },
    /// The network conditions ("weather": delays, loss and duplication) changed for all or part of the network.
    Weather {
        /// The affected part of the network, or `None` for the default that applies wherever no other
        /// conditions are set.
        region: Option<Region>,
        /// The new network conditions.
        weather: Weather,
    },
    /// A client sent a request.
    Invoke {
        /// The client that sent the request.
        client: ClientName,
        /// The id that the client gave to this call.
        call: u64,
        /// The command's name and arguments, or the raw bytes of a request that was passed directly to a node.
        words: Vec<Bytes>,
    },
    /// A client's call ended, either with a result or with an unknown outcome.
    Return {
        /// The client that made the call.
        client: ClientName,
        /// The id that the client gave to this call.
        call: u64,
        /// Whether the call took effect.
        ending: Ending,
        /// The reply as text, or the reason why there is no reply.
        reply: String,
    },
}

/// The three possible outcomes of a client's call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    /// The call took effect.
    Done,
    /// The call did not take effect, and never will.
    NotDone,
    /// The call may have taken effect, or may still do so, but at most once.
    Unknown,
}

/// Identifies the client that made a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClientName {
    /// A simulated client that uses a clerk, the component that retries calls across nodes.
    Clerk(ClerkId),
    /// A client that sends requests directly, identified by its connection id.
    Connection(u64),
}

impl core::fmt::Display for ClientName {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Self::Clerk(clerk) => write!(f, "clerk-{clerk}"),
            Self::Connection(connection) => write!(f, "client-{connection}"),
        }
    }
}

/// What the simulated network does with a message between nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fate {
    /// The message arrives at the given times, of which there are two if it was duplicated. A node that is down
    /// at that time does not [receive](What::Receive) it.
    Arrives(SmallVec<[Micros; 2]>),
    /// The message is lost.
    Lost,
    /// The message is lost, and its connection breaks.
    Breaks,
    /// The message is dropped, because its connection was already closed or broken.
    Closed,
}

/// The effect of one step of a node's Raft core. A step processes a batch of events, so it can make several
/// changes.
#[derive(Debug, Clone, PartialEq)]
pub struct Step {
    /// The changes since the previous step, with the most important change first.
    pub changes: SmallVec<[Change; 4]>,
    /// The core's state after the step.
    pub state: Arc<State>,
    /// The entries that the step appended or replaced, if the log's tail changed.
    pub log: Option<LogChange>,
}

/// A change of Raft state that a step made. The variants are named after the actions in formal specifications
/// of Raft.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Change {
    /// The Raft core was initialized from the data on disk. This is the first step after each start.
    Recover,
    /// The node became the leader.
    BecomeLeader,
    /// The node became a candidate in a new term, and voted for itself.
    Timeout,
    /// The node started a pre-vote.
    BecomePreCandidate,
    /// The leader stepped down to follower.
    StepDown,
    /// A candidate or pre-candidate returned to being a follower.
    BecomeFollower,
    /// The node replaced its log and state with a snapshot from the leader.
    InstallSnapshot,
    /// The node removed log entries that conflicted with the leader's log.
    TruncateLog,
    /// The set of voters changed.
    ChangeConfiguration,
    /// The node voted for another node.
    GrantVote,
    /// The node moved to a higher term.
    UpdateTerm,
    /// The node learned of a new leader.
    FollowLeader,
    /// The commit index advanced.
    AdvanceCommit,
    /// The log grew: by new requests on a leader, or by replicated entries on a follower.
    AppendLog,
    /// The node took a snapshot of its own state, which replaces the start of its log.
    TakeSnapshot,
    /// The index up to which the log is durable advanced.
    PersistLog,
    /// The applied index advanced.
    Apply,
}

impl Change {
    /// Returns the variant's name, as it appears in trace files.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Recover => "Recover",
            Self::BecomeLeader => "BecomeLeader",
            Self::Timeout => "Timeout",
            Self::BecomePreCandidate => "BecomePreCandidate",
            Self::StepDown => "StepDown",
            Self::BecomeFollower => "BecomeFollower",
            Self::InstallSnapshot => "InstallSnapshot",
            Self::TruncateLog => "TruncateLog",
            Self::ChangeConfiguration => "ChangeConfiguration",
            Self::GrantVote => "GrantVote",
            Self::UpdateTerm => "UpdateTerm",
            Self::FollowLeader => "FollowLeader",
            Self::AdvanceCommit => "AdvanceCommit",
            Self::AppendLog => "AppendLog",
            Self::TakeSnapshot => "TakeSnapshot",
            Self::PersistLog => "PersistLog",
            Self::Apply => "Apply",
        }
    }
}

/// The state of a node's Raft core after a step, and the digest of its state machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct State {
    /// The node's Raft role.
    pub role: Role,
    /// The node's current term.
    pub term: Term,
    /// The candidate that the node voted for in the current term, if any.
    pub vote: Option<NodeId>,
    /// The current leader, if the node knows it.
    pub leader: Option<NodeId>,
    /// The commit index.
    pub commit: LogIndex,
    /// The index of the last applied entry.
    pub applied: LogIndex,
    /// The index of the last entry that is durable on the node's disk.
    pub persisted: LogIndex,
    /// The index of the first entry in the node's log.
    pub first: LogIndex,
    /// The term and index of the last log entry.
    pub last: LogId,
    /// The term and index of the last entry that the node's snapshot covers, if it has a snapshot.
    pub snapshot: Option<LogId>,
    /// The voting members. During a joint configuration, these are the voters of the new configuration.
    pub voters: Vec<NodeId>,
    /// The voters of the old configuration during a joint configuration. Empty otherwise.
    pub outgoing: Vec<NodeId>,
    /// The hash of the state machine's contents at the applied index.
    pub digest: u128,
}

/// A change to the tail of a log: everything after index `after` was replaced by `entries`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogChange {
    /// The index of the last entry that did not change.
    pub after: LogIndex,
    /// The entries that now follow index `after`.
    pub entries: Vec<EntryMark>,
}

impl What {
    /// Returns the event's name in trace files, such as `SendAppend` or `BecomeLeader`, in the style of actions
    /// in a formal Raft specification.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Start { life: 1 } => "Start",
            Self::Start { .. } => "Restart",
            Self::Crash(Crash::Process) => "Crash",
            Self::Crash(Crash::Power) => "PowerFailure",
            Self::Pause { .. } => "Pause",
            Self::Resume => "Resume",
            Self::Slow { .. } => "Slow",
            Self::Halt { .. } => "Halt",
            Self::Wipe => "Wipe",
            Self::RollBack => "RollBack",
            Self::SetClock { .. } => "SetClock",
            Self::Fault { .. } => "Fault",
            Self::DiskError { .. } => "DiskError",
            Self::Persist { .. } => "Persist",
            Self::Persisted { .. } => "Persisted",
            Self::Send { said, .. } => names(said.kind).0,
            Self::Receive { said, .. } => names(said.kind).1,
            Self::Step(step) => step.changes.first().map_or("Step", |change| change.name()),
            Self::Note { .. } => "Note",
            Self::Partition { cut } if cut.is_empty() => "Heal",
            Self::Partition { .. } => "Partition",
            Self::Weather { .. } => "Weather",
            Self::Invoke { .. } => "Invoke",
            Self::Return { .. } => "Return",
        }
    }
}
