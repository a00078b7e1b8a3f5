//! The events of a run. Each variant is a kind of event.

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

/// Something that happened.
#[derive(Debug, Clone, PartialEq)]
pub struct TraceEvent {
    /// Simulated time in microseconds.
    pub at: Micros,
    /// The node. `None` for events of the network and of clients.
    pub node: Option<NodeId>,
    /// What.
    pub what: What,
}

/// Identifies a frame between nodes when it is sent and each time it arrives.
pub type MessageId = u64;

/// What happened.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum What {
    /// A process started, for the first time or again.
    Start {
        /// Which one, from 1.
        life: u64,
    },
    /// A process was killed or lost power.
    Crash(Crash),
    /// A process was paused. Events for it wait.
    Pause {
        /// When it goes on.
        until: Micros,
    },
    /// A paused process goes on.
    Resume,
    /// Everything takes longer on a machine from now on, or the usual time again.
    Slow {
        /// How long, in percent of the usual time.
        percent: u64,
    },
    /// A node halted.
    Halt {
        /// Why, in the words that a person would read.
        fault: String,
    },
    /// A machine's disk was replaced by an empty one.
    Wipe,
    /// A machine's disk was replaced by an older image of itself.
    RollBack,
    /// A machine's clocks jumped or have another rate from now on.
    SetClock {
        /// How they were.
        before: Clock,
        /// How they are.
        after: Clock,
    },
    /// A fault without any other event, such as a flipped bit.
    Fault {
        /// Which one.
        text: String,
    },
    /// A disk operation failed.
    DiskError {
        /// Which one, and with which error.
        text: String,
    },
    /// A batch was added to the log queue.
    Persist {
        /// Which one.
        batch: BatchId,
        /// The bytes that it writes.
        bytes: usize,
    },
    /// The node learns the result of a batch in the log queue.
    Persisted {
        /// Which one.
        batch: BatchId,
        /// What it failed with, if it did.
        error: Option<String>,
    },
    /// A node sent a frame.
    Send {
        /// Its name.
        message: MessageId,
        /// To whom.
        to: NodeId,
        /// What becomes of it.
        fate: Fate,
        /// What it says.
        said: Arc<Said>,
    },
    /// A node received a frame. The [`Step`](Self::Step) that follows shows its effect.
    Receive {
        /// Its name.
        message: MessageId,
        /// From whom.
        from: NodeId,
        /// When it arrived; the node may look some time later.
        arrived: Micros,
        /// What it says.
        said: Arc<Said>,
    },
    /// A node's core was called, and it changed or had messages to process.
    Step(Box<Step>),
    /// A line of the node's log for people.
    Note {
        /// The line.
        text: String,
    },
    /// The network was partitioned or repaired. Contains all directions that are cut from now on.
    Partition {
        /// From whom to whom, ascending; none when all is mended.
        cut: Vec<(NodeId, NodeId)>,
    },
    /// The weather of the network or a part of it changed.
    Weather {
        /// Which part; `None` for all that has no weather of its own.
        region: Option<Region>,
        /// How it is.
        weather: Weather,
    },
    /// A client sent a request.
    Invoke {
        /// Who.
        client: ClientName,
        /// Its name for this call.
        call: u64,
        /// The words of the command, or the bytes of a request that was handed to a node.
        words: Vec<Bytes>,
    },
    /// A client learned the result of its call, or that it never will.
    Return {
        /// Who.
        client: ClientName,
        /// Its name for this call.
        call: u64,
        /// Whether it was done.
        ending: Ending,
        /// The reply, or why there is none.
        reply: String,
    },
}

/// The three possible results of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    /// It was done.
    Done,
    /// It was not done and never will be.
    NotDone,
    /// It may have been done, or may still be done, once.
    Unknown,
}

/// Who asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClientName {
    /// A clerk of the cluster.
    Clerk(ClerkId),
    /// A client without a clerk, identified by its connection.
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

/// What the network does with a frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fate {
    /// It arrives at these times, twice if it was duplicated. A node that is down then does not
    /// [receive](What::Receive) it.
    Arrives(SmallVec<[Micros; 2]>),
    /// It is lost.
    Lost,
    /// The connection breaks.
    Breaks,
    /// The connection had been closed or broken before.
    Closed,
}

/// The result of one step of a node's core. A step processes a batch of events, so it may make
/// several changes.
#[derive(Debug, Clone, PartialEq)]
pub struct Step {
    /// The differences from the state after the previous step, the most important first.
    pub changes: SmallVec<[Change; 4]>,
    /// The state after the step.
    pub state: Arc<State>,
    /// The change of the end of the log, if there is one.
    pub log: Option<LogChange>,
}

/// A change made by a step. The names are those of the actions in specifications of Raft.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Change {
    /// The core starts from the data on disk. This is the first step of a process.
    Recover,
    /// It leads.
    BecomeLeader,
    /// It campaigns in a new term and votes for itself.
    Timeout,
    /// It starts a pre-vote.
    BecomePreCandidate,
    /// It does not lead any more.
    StepDown,
    /// It stops campaigning.
    BecomeFollower,
    /// It replaced its log and state by a leader's snapshot.
    InstallSnapshot,
    /// It removed entries from its log that contradicted the leader's.
    TruncateLog,
    /// Another configuration is in use.
    ChangeConfiguration,
    /// It voted for someone else.
    GrantVote,
    /// It learned of a later term.
    UpdateTerm,
    /// It knows who leads.
    FollowLeader,
    /// The commit index rose.
    AdvanceCommit,
    /// The log grew, at a leader by new requests, at a follower by entries from the leader.
    AppendLog,
    /// A snapshot of the node's own state replaced the beginning of the log.
    TakeSnapshot,
    /// More of the log is durable.
    PersistLog,
    /// More of the log is applied.
    Apply,
}

impl Change {
    /// Its name.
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

/// The state of a core, and the digest of its state machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct State {
    /// Its role.
    pub role: Role,
    /// Its term.
    pub term: Term,
    /// Its vote in that term.
    pub vote: Option<NodeId>,
    /// The leader, if known.
    pub leader: Option<NodeId>,
    /// The commit index.
    pub commit: LogIndex,
    /// The applied index.
    pub applied: LogIndex,
    /// The last index on its disk.
    pub persisted: LogIndex,
    /// The first index in its log.
    pub first: LogIndex,
    /// The last position of the log.
    pub last: LogId,
    /// The last position covered by the snapshot.
    pub snapshot: Option<LogId>,
    /// The voters. In a joint configuration, the new ones.
    pub voters: Vec<NodeId>,
    /// In a joint configuration, the old voters.
    pub outgoing: Vec<NodeId>,
    /// The digest of the state machine at the applied index.
    pub digest: u128,
}

/// The log now ends with these entries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogChange {
    /// The index before the first of them.
    pub after: LogIndex,
    /// They.
    pub entries: Vec<EntryMark>,
}

impl What {
    /// The name of the event, as a specification of Raft would name the action.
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
