//! The settings of a node under a driver.

use std::io;
use std::time::{Duration, SystemTime};

use quorate_core::node::{self, embedded};
use quorate_core::raft::NodeId;
use quorate_files::clock::micros;

use crate::random::random;

/// The settings of one node.
///
/// ```
/// # use quorate_handle::Config;
/// let mut config = Config::new(1, [(1, "a:7200"), (2, "b:7200"), (3, "c:7200")]);
/// // The machines are far apart.
/// config.node.raft.election_timeout = 1_000_000;
/// ```
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Config {
    /// The settings of the underlying node: timeouts, limits and snapshots. Each start overwrites
    /// `fresh_disk` and `raft.seed`.
    pub node: node::Config,
    /// Whether a founder with an empty directory founds a cluster. The default is `true`. Turn this off for every start
    /// but the first, so that a node that has lost its directory cannot found a second cluster beside the first.
    /// See [`Node::never_found`](node::Node::never_found).
    pub may_found: bool,
    /// Whether this node, while it leads, adds and promotes the nodes that [ask to join](Self::joining). The default is
    /// `false`. Give all members the same value. Whoever reaches their ports can then join, so use TLS or a closed network.
    pub admits_joiners: bool,
    /// Whether a member whose directory is lost or damaged gets its data and its vote back from the others, instead of
    /// halting. The default is `false`. The node must keep its address, and the others must form a majority without it.
    /// A new founder first listens for an older cluster for 2.5 s. A database that is lost or too old is repaired
    /// too, by an import that overwrites it. The database of another node or cluster halts the node.
    pub self_repair: bool,
    /// The bytes of commands and replies that are kept for [watchers](crate::Handle::watch) that lag. The default is 64
    /// MiB. All watchers of a node share them, and each change counts about 100 bytes more.
    pub watch_bytes: usize,
    /// How long a call is retried before it fails, for example while there is no leader. The default is 10 s.
    pub call_timeout: Duration,
    /// The time within which the node reads all its files once, and [replaces](node::Node::scrub_every) any
    /// damaged file from its memory. The default is a day, and `None` means never.
    pub scrub_interval: Option<Duration>,
    /// The seed for the randomized election timeouts. Set it to make a test reproducible. With `None`, a random
    /// seed is used.
    pub seed: Option<u64>,
    /// The function that reads the wall clock, which a simulation can replace. Elapsed time always comes from
    /// the driver's clock.
    pub wall_clock: fn() -> SystemTime,
    /// The own address and the seeds of a node that joins.
    joining: Option<(String, Vec<String>)>,
}

impl Config {
    /// Returns the default settings for the node `id`. Node ids start at 1.
    ///
    /// `founders` are the cluster's initial members, each with the address at which the other nodes
    /// reach it. All founders need the same list, and the cluster forms once
    /// all of them are running. Pass the same values on later starts, although the membership is then read from
    /// the log, and turn [`may_found`](Self::may_found) off.
    ///
    /// A node whose `id` is not among the `founders` waits until it is [added](crate::Handle::add_learner).
    pub fn new<I: Into<NodeId>, A: ToString>(id: I, founders: impl IntoIterator<Item = (I, A)>) -> Self {
        let embedded::Config { node, call_timeout, .. } = embedded::Config::new(id, founders, 0);
        Self {
            node,
            may_found: true,
            admits_joiners: false,
            self_repair: false,
            watch_bytes: 64 << 20,
            joining: None,
            call_timeout: Duration::from_micros(call_timeout),
            scrub_interval: Some(Duration::from_secs(24 * 3600)),
            seed: None,
            wall_clock: SystemTime::now,
        }
    }

    /// Returns the default settings for a node that joins a running cluster, and never founds one. The other nodes reach
    /// it at `address`. `seeds` are the addresses of one or more members, and may include its own.
    ///
    /// If the members [admit it](Self::admits_joiners), the node becomes a learner, catches up and gets its vote.
    /// [`Handle::health`](crate::Handle::health) says what it waits for. Use the same settings at every start, even if the
    /// seeds have left since. The node halts if another member has its `id`.
    ///
    /// ```
    /// # use quorate_handle::Config;
    /// let mut config = Config::joining(4, "d:7200", ["a:7200"]);
    /// (config.admits_joiners, config.self_repair) = (true, true);
    /// ```
    pub fn joining(
        id: impl Into<NodeId>,
        address: impl ToString,
        seeds: impl IntoIterator<Item = impl ToString>,
    ) -> Self {
        let joining = Some((address.to_string(), seeds.into_iter().map(|it| it.to_string()).collect()));
        Self { joining, may_found: false, ..Self::new::<_, &str>(id, []) }
    }

    /// Adds the random number, which cannot be drawn earlier because one `Config` may serve several starts.
    pub(crate) fn for_one_start(self) -> io::Result<embedded::Config> {
        let mut config = embedded::Config::of_node(self.node, random()?);
        config.node.raft.seed = self.seed.unwrap_or(config.node.raft.seed);
        config.options = config
            .options
            .may_found(self.may_found)
            .self_repair(self.self_repair)
            .scrub_interval(self.scrub_interval.map(micros));
        config.call_timeout = micros(self.call_timeout);
        config.admits_joiners = self.admits_joiners;
        Ok(match self.joining {
            Some((address, seeds)) => config.joining(address, seeds),
            None => config,
        })
    }
}
