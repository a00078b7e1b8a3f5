//! The options of a node, and the presets from which its drivers and tests start.
//!
//! `setters.rs` changes the options of an existing node, and `advice.rs` words the advice in its messages.

mod advice;
mod setters;
#[cfg(test)]
mod tests;

pub use advice::Advice;

use super::Config;
#[cfg(doc)]
use super::Node;
use crate::address::names_loopback;
use crate::raft::Version;
use crate::time::Micros;

const DAY: Micros = 24 * 3_600_000_000;

/// The time for which a leader gathers writes. A slow local disk must not delay writes for longer, because the
/// followers' disks may be faster.
pub(super) const GATHERING: Micros = 1_000;

/// The time that a restart takes for each entry, about a microsecond, as the number of bytes of short entries that take
/// equally long.
const ENTRY_COST: u64 = 128;

/// The estimated work from which a server runs a command on another thread, in nanoseconds: that of three steps.
const HEAVY_WORK: u64 = 6_000_000;

/// The optional behaviour of a [`Node`]. Start from a preset, and pass the result to [`Node::set_options`].
///
/// | option | [`default`](Self::default) | [`embedded`](Self::embedded) | [`server`](Self::server) |
/// | --- | --- | --- | --- |
/// | [`gathering`](Self::gathering) | off | 1 ms | 1 ms |
/// | [`scrub_interval`](Self::scrub_interval) | off | a day | a day |
/// | [`self_repair`](Self::self_repair) | off | on | on |
/// | [`keep_alive`](Self::keep_alive) | off | on | off |
/// | [`chunked_replies`](Self::chunked_replies) | off | off | on |
/// | [`heavy_work`](Self::heavy_work) | off | off | 6 ms |
/// | [`entry_cost`](Self::entry_cost) | off | off | 128 bytes |
/// | [`max_tracked_keys`](Self::max_tracked_keys) | no limit | no limit | a million |
/// | advice in messages names | commands | methods of `Handle` | commands |
///
/// In all three, a node [may found](Self::may_found) a cluster only on loopback, and the other options are off.
///
/// ```
/// use quorate_core::node::Options;
///
/// let options = Options::embedded().may_found(false).scrub_interval(None);
/// assert_ne!(options, Options::embedded());
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub struct Options {
    pub(super) is_thrifty: bool,
    pub(super) gathering: Micros,
    /// The newest cluster version that the node announces.
    pub(super) cluster_version: u16,
    pub(super) replies_in_chunks: bool,
    pub(super) heavy_work: Option<u64>,
    pub(super) entry_cost: Option<u64>,
    pub(super) closes_silent_links: bool,
    pub(super) scrub_interval: Option<Micros>,
    pub(super) repairs_itself: bool,
    /// `None` leaves it to the addresses of the founders.
    pub(super) may_found: Option<bool>,
    pub(super) keeps_segments: bool,
    pub(super) max_tracked_keys: usize,
    pub(super) prefers_snapshots: bool,
    pub(super) advice: Advice,
    /// For a member of a [group](crate::groups), the highest version with which that group may begin.
    pub(super) hosted: Option<Version>,
}

/// The options of a new node. They ask nothing of a driver beyond the I/O contract.
impl Default for Options {
    fn default() -> Self {
        Self {
            is_thrifty: false,
            gathering: 0,
            cluster_version: crate::raft::CLUSTER_VERSION,
            replies_in_chunks: false,
            heavy_work: None,
            entry_cost: None,
            closes_silent_links: false,
            scrub_interval: None,
            repairs_itself: false,
            may_found: None,
            keeps_segments: false,
            max_tracked_keys: usize::MAX,
            prefers_snapshots: false,
            advice: Advice::Commands,
            hosted: None,
        }
    }
}

impl Options {
    /// Returns the options of a node within a program, as `quorate-mio` and `quorate-tokio` run it.
    pub fn embedded() -> Self {
        let options = Self { advice: Advice::Methods, ..Self::default() };
        options.gathering(GATHERING).scrub_interval(Some(DAY)).keep_alive(true).self_repair(true)
    }

    /// Returns the options of a node of `quorate serve`. Its driver must run tasks, and ask for the chunks of replies.
    pub fn server() -> Self {
        Self::default()
            .gathering(GATHERING)
            .scrub_interval(Some(DAY))
            .self_repair(true)
            .chunked_replies(true)
            .heavy_work(Some(HEAVY_WORK))
            .entry_cost(Some(ENTRY_COST))
            .max_tracked_keys(1_000_000)
    }

    /// Sets whether a leader sends sequential writes only to a majority at once, and to the other peers in batches. See
    /// [`Replica::set_thrifty`](crate::replica::Replica::set_thrifty).
    pub const fn thrifty(self, is_thrifty: bool) -> Self {
        Self { is_thrifty, ..self }
    }

    /// Sets the time in microseconds for which a leader may hold back new writes, while its disk is still fsyncing
    /// earlier uncommitted writes. The disk could not take the new writes any sooner, and as a batch they share their
    /// messages to the followers. With 0, the leader holds nothing back.
    ///
    /// An [embedded node](crate::node::embedded) also keeps a batch of calls open for at most this long.
    pub const fn gathering(self, gathering: Micros) -> Self {
        Self { gathering, ..self }
    }

    /// Sets whether a read may return its reply in chunks ([`Outcome::Piece`](crate::replica::Outcome::Piece)), so
    /// that even a very large reply does not stall a step. All members need the same value.
    ///
    /// The gateway's `Connection` requests the remaining chunks automatically. The node keeps a frozen view of
    /// the data until the last chunk is read or [`ConnectionClosed`](crate::node::Event::ConnectionClosed) arrives. If
    /// a chunk arrives for a connection that is already closed, step that event again so that the view is freed.
    ///
    /// Any other caller sends [`Request::NextPiece`](crate::replica::Request::NextPiece) under the id of the read,
    /// until the outcome is a `Reply`. A `Connection` can get chunks even without this option, for reads that it has
    /// put into one log entry with writes.
    pub const fn chunked_replies(self, replies_in_chunks: bool) -> Self {
        Self { replies_in_chunks, ..self }
    }

    /// Sets the estimated work in nanoseconds from which a command leaves the event loop, as
    /// [`RunTask`](crate::node::Action::RunTask). This also allows commands that are larger than a log entry, which
    /// are replicated in fragments. Either all members have a threshold, or none. See
    /// [`Replica::defer_heavy_work`](crate::replica::Replica::defer_heavy_work).
    pub const fn heavy_work(self, heavy_work: Option<u64>) -> Self {
        Self { heavy_work, ..self }
    }

    /// Lets the log on disk grow beyond [its size](crate::node::Config::snapshot_log_bytes), as long as replaying it at
    /// a restart takes no longer. The [replica](crate::replica::Replica::measure_log_by_restart) explains
    /// `entry_cost`, which is in bytes.
    pub const fn entry_cost(self, entry_cost: Option<u64>) -> Self {
        Self { entry_cost, ..self }
    }

    /// Sets whether the node pings its peers once a second, and closes a connection on which nothing has arrived for
    /// 5 s or ten election timeouts, whichever is longer. Turn this on if the transport may not notice a dead
    /// connection.
    pub const fn keep_alive(self, closes_silent_links: bool) -> Self {
        Self { closes_silent_links, ..self }
    }

    /// Sets the time in microseconds within which the node reads all its files once, and replaces any damaged file
    /// from its memory. `None` turns regular scrubs off.
    ///
    /// A scrub runs as a series of jobs, for which the driver should [bypass the page
    /// cache](crate::node::Job::reads_past_cache).
    pub const fn scrub_interval(self, scrub_interval: Option<Micros>) -> Self {
        Self { scrub_interval, ..self }
    }

    /// Sets whether the node asks to be replaced, instead of halting, if its data directory is damaged, rolled back or
    /// empty.
    ///
    /// The node moves its files into a [folder](crate::storage::FileName::Damaged), and starts again with a new disk
    /// id. The leader then removes the member, adds it again, and promotes it if it was a voter. The folder stays
    /// until an operator deletes it. This needs a majority without the node.
    ///
    /// The driver must support [`DiskOp::SetAside`](crate::storage::DiskOp::SetAside), as `quorate-files` does.
    /// The ids of log batches start at 1 again after a repair.
    ///
    /// A node whose state is [on disk](Node::open) also does this if its database is lost or too old. Once a majority
    /// has taken the node back, an import overwrites the database. The database of another node or cluster halts it.
    pub const fn self_repair(self, repairs_itself: bool) -> Self {
        Self { repairs_itself, ..self }
    }

    /// Sets whether one of [the founders](crate::node::Config::founders) [founds](Node::found) a cluster unasked, if all of
    /// them have empty directories. Otherwise it waits for that call, or until a cluster adds or repairs it.
    ///
    /// By default, a founder does that only if the addresses of all founders are on loopback. **Turn this on only in a
    /// simulation.** On real machines, nodes that start without their volumes would serve an empty cluster. Turn it off if
    /// other machines can reach a node on loopback, for example through a port for clients.
    pub const fn may_found(self, may_found: bool) -> Self {
        Self { may_found: Some(may_found), ..self }
    }

    /// Returns whether a node with these options and this `config` founds a cluster unasked.
    pub(super) fn founds_unasked(&self, config: &Config) -> bool {
        let is_on_loopback = || config.founders.values().all(|it| names_loopback(&it.peer));
        self.may_found.unwrap_or_else(is_on_loopback)
    }

    /// Sets whether old log segments are deleted instead of being reused. Their contents are then never
    /// overwritten, so a driver can archive them as hard links.
    pub const fn keep_segments(self, keeps_segments: bool) -> Self {
        Self { keeps_segments, ..self }
    }

    /// Sets the number of keys that the node tracks for the caches of Redis clients. Beyond the limit, keys are
    /// invalidated even though they have not changed.
    pub const fn max_tracked_keys(self, max_tracked_keys: usize) -> Self {
        Self { max_tracked_keys, ..self }
    }

    /// Makes the node a member of a [group](crate::groups), which sleeps while it is idle. Its host notices silent peers, and
    /// decides on the founding. A new group begins with the version `first` at most, which the builds of all hosts support.
    ///
    /// The member does not gather calls, because its host's clients have done so. A second wait cost a tenth more time.
    pub(crate) const fn hosted(self, first: Version) -> Self {
        Self { hosted: Some(first), ..self }.keep_alive(false).may_found(false).gathering(0)
    }

    #[inline]
    pub(crate) const fn is_hosted(&self) -> bool {
        self.hosted.is_some()
    }

    /// Makes the node send snapshots even in place of a shorter log, so that small tests install some.
    pub(crate) const fn prefer_snapshots(self, prefers_snapshots: bool) -> Self {
        Self { prefers_snapshots, ..self }
    }
}
