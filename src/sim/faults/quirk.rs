//! Extreme but valid node settings ("quirks"), which the seed enables in some runs. They exercise code that a
//! normally configured cluster seldom runs.

use crate::rng::Rng;
use crate::sim::cluster::Settings;

/// A node setting with an extreme but valid value, used to exercise rare code paths.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Quirk {
    /// Each append message carries one entry.
    OneEntryAppends,
    /// At most one append message in flight to each peer.
    NarrowWindow,
    /// Nodes take a snapshot after every 2 KiB of log.
    EarlySnapshots,
    /// Nodes never take a snapshot.
    NoSnapshots,
    /// Log segments are only 16 KiB long, so each holds only a few records. Runs with this quirk also let the
    /// log on disk grow longer than the log in memory.
    TinySegments,
    /// Compaction keeps none of the entries that a snapshot covers.
    NoTrailing,
    /// Snapshots are sent in chunks of 512 bytes, one at a time.
    TinyChunks,
    /// Followers refuse requests instead of forwarding them.
    NoForwarding,
    /// The cluster keeps at most three sessions, which can be fewer than there are clients.
    FewSessions,
    /// Sessions expire after 500 ms, which can happen between two requests of a client.
    ShortSessions,
    /// A leader accepts at most 2 KiB of uncommitted entries.
    LittleUncommitted,
    /// Requests time out after 200 ms.
    ShortRequests,
    /// PreVote is disabled.
    NoPreVote,
    /// CheckQuorum is disabled: a leader does not step down when it loses its majority, and followers handle
    /// vote requests even while they hear from a leader.
    NoCheckQuorum,
    /// The election timeout is only 60 ms.
    HastyElections,
    /// The election timeout is 1.5 seconds.
    SlowElections,
    /// Each session keeps only 3 replies, or about 40 bytes of reply data, for answering retries.
    LittleReplySpace,
    /// Each step of a node applies and answers only one or two commands.
    LittleWork,
}

impl Quirk {
    /// All variants of `Quirk`.
    pub const ALL: [Self; 18] = [
        Self::OneEntryAppends,
        Self::NarrowWindow,
        Self::EarlySnapshots,
        Self::NoSnapshots,
        Self::TinySegments,
        Self::NoTrailing,
        Self::TinyChunks,
        Self::NoForwarding,
        Self::FewSessions,
        Self::ShortSessions,
        Self::LittleUncommitted,
        Self::ShortRequests,
        Self::NoPreVote,
        Self::NoCheckQuorum,
        Self::HastyElections,
        Self::SlowElections,
        Self::LittleReplySpace,
        Self::LittleWork,
    ];

    /// Returns the name of this quirk's coverage counter.
    pub const fn name(self) -> &'static str {
        match self {
            Self::OneEntryAppends => "quirk: one-entry appends",
            Self::NarrowWindow => "quirk: narrow window",
            Self::EarlySnapshots => "quirk: early snapshots",
            Self::NoSnapshots => "quirk: no snapshots",
            Self::TinySegments => "quirk: tiny segments",
            Self::NoTrailing => "quirk: no trailing entries",
            Self::TinyChunks => "quirk: tiny chunks",
            Self::NoForwarding => "quirk: no forwarding",
            Self::FewSessions => "quirk: few sessions",
            Self::ShortSessions => "quirk: short sessions",
            Self::LittleUncommitted => "quirk: little uncommitted",
            Self::ShortRequests => "quirk: short requests",
            Self::NoPreVote => "quirk: no pre-vote",
            Self::NoCheckQuorum => "quirk: no check-quorum",
            Self::HastyElections => "quirk: hasty elections",
            Self::SlowElections => "quirk: slow elections",
            Self::LittleReplySpace => "quirk: little space for replies",
            Self::LittleWork => "quirk: little work in a step",
        }
    }

    /// Draws a random set of quirks. Each quirk is included with a probability of 1 in `of`.
    pub(super) fn draw(rng: &mut Rng, of: u64) -> Vec<Self> {
        Self::ALL.into_iter().filter(|_| rng.chance(1, of)).collect()
    }

    /// Applies this quirk's extreme values to `settings`.
    pub fn apply(self, settings: &mut Settings) {
        let node = &mut settings.node;
        match self {
            Self::OneEntryAppends => node.raft.max_append_bytes = 1,
            Self::NarrowWindow => node.raft.max_inflight_appends = 1,
            Self::EarlySnapshots => {
                node.snapshot_log_bytes = Some(2 << 10);
                node.snapshot_growth_percent = 0;
            }
            Self::NoSnapshots => node.snapshot_log_bytes = None,
            Self::TinySegments => node.segment_bytes = 16 << 10,
            Self::NoTrailing => node.raft.trailing_bytes = 0,
            Self::TinyChunks => {
                node.raft.snapshot_chunk_bytes = 512;
                node.raft.max_inflight_chunks = 1;
            }
            Self::NoForwarding => node.forward = false,
            Self::FewSessions => node.max_sessions = 3,
            Self::ShortSessions => node.session_ttl_ms = 500,
            Self::LittleUncommitted => node.raft.max_uncommitted_bytes = 2 << 10,
            Self::ShortRequests => node.request_timeout = 200_000,
            Self::NoPreVote => node.raft.pre_vote = false,
            Self::NoCheckQuorum => node.raft.check_quorum = false,
            Self::HastyElections => {
                node.raft.election_timeout = 60_000;
                node.raft.heartbeat_interval = 15_000;
            }
            Self::LittleReplySpace => {
                node.session_window = 3;
                node.session_reply_bytes = 40;
            }
            Self::LittleWork => node.step_work = 1_500,
            Self::SlowElections => {
                node.raft.election_timeout = 1_500_000;
                node.raft.heartbeat_interval = 200_000;
            }
        }
    }
}
