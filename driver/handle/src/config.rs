//! The settings of a node under a driver.

use std::io;
use std::time::{Duration, SystemTime};

use quorate_core::node::{self, embedded};
use quorate_core::raft::NodeId;
use quorate_files::clock::micros;

use crate::connection::Security;
use crate::random::random;
use crate::{Retention, StartError};

/// The settings of one node. Begin with [`cluster`](Self::cluster).
///
/// ```
/// # use quorate_handle::Config;
/// # use std::time::Duration;
/// let peers = [(1, "a:7200"), (2, "b:7200"), (3, "c:7200")];
/// // The machines are far apart.
/// let config = Config::cluster("shop", 1, peers).election_timeout(Duration::from_secs(1));
/// ```
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Config {
    /// The settings of the underlying node: timeouts, limits and snapshots. Each start overwrites
    /// `fresh_disk` and `raft.seed`.
    pub node: node::Config,
    /// Whether a founder with an empty directory founds a cluster. The default is `true`. Without a
    /// [name](Self::cluster), turn this off for every start but the first, so that a node that has lost its directory cannot found a second cluster beside the first.
    /// See [`Options::may_found`](node::Options::may_found).
    pub may_found: bool,
    /// Whether this node, while it leads, adds and promotes the nodes that ask to join. The default is `true` with a
    /// [name](Self::cluster), and otherwise `false`. Give all members the same value. Whoever reaches their ports can then join, so use TLS or a closed network.
    pub admits_joiners: bool,
    /// Whether a member whose directory is lost or damaged gets its data and its vote back from the others, instead of
    /// halting. The default is `true` with a [name](Self::cluster), and otherwise `false`. The others must form a
    /// majority without the node, and without a name it must keep its address. A new founder first listens for an older
    /// cluster for 2.5 s. A database that is lost or too old is repaired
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
    /// How much of its old log and its old snapshots the node keeps in the folder `history`, for a
    /// [`History`](crate::History). One node of a cluster is enough. The default is `None`. If you turn this off, delete that folder.
    pub history: Option<Retention>,
    /// The seed for the randomized election timeouts. Set it to make a test reproducible. With `None`, a random
    /// seed is used.
    pub seed: Option<u64>,
    /// The function that reads the wall clock, which a simulation can replace. Elapsed time always comes from
    /// the driver's clock.
    pub wall_clock: fn() -> SystemTime,
    /// The own address and the seeds of a node that joins.
    joining: Option<(String, Vec<String>)>,
    name: Option<String>,
    is_learner: bool,
    /// A lasting warning for the node's health.
    pub(crate) flaw: Option<String>,
    /// These two are for `start`, which opens the port.
    listen_at: Option<String>,
    security: Security,
}

impl Config {
    /// Returns the settings for the node `id` of the cluster `name`. They serve for the node's whole life.
    ///
    /// `peers` are the nodes of the cluster, including this one, each with the address at which the others reach it. Ids
    /// start at 1. The name has 1 to 255 bytes, and no other cluster that these nodes can reach may have it.
    ///
    /// | to | start |
    /// | --- | --- |
    /// | found the cluster | all peers, with the same list |
    /// | add a node | that node, with a list that also has some members |
    /// | move a node | that node, with its new address in its list |
    /// | repair a lost or damaged directory | that node, as usual |
    ///
    /// A shorter list removes nobody: see [`Handle::leave`](crate::Handle::leave). The name prevents mistakes, and is no
    /// secret. Use TLS or a closed network to keep strangers out.
    pub fn cluster<I: Into<NodeId>, A: ToString>(
        name: impl Into<String>,
        id: I,
        peers: impl IntoIterator<Item = (I, A)>,
    ) -> Self {
        Self { name: Some(name.into()), admits_joiners: true, self_repair: true, ..Self::new(id, peers) }
    }

    /// Makes this node a permanent learner. It keeps a copy of the state and takes calls, but has no vote and never leads.
    /// This needs a [name](Self::cluster) or [seeds](Self::joining). A voter that starts with this setting is demoted.
    ///
    /// A leader of release 0.1.8 may promote a node that joins through seeds. The next newer leader demotes it again.
    #[must_use]
    pub fn learner(self) -> Self {
        Self { is_learner: true, ..self }
    }

    /// Sets the time without a leader after which this node campaigns, and the interval of heartbeats to a sixth of that.
    /// The default is 300 ms. Give all nodes the same value, at least ten times the round trip between them.
    #[must_use]
    pub fn election_timeout(mut self, timeout: Duration) -> Self {
        self.node.raft.election_timeout = micros(timeout);
        self.node.raft.heartbeat_interval = micros(timeout) / 6;
        self
    }

    /// Makes `start` use mutual TLS for all connections between nodes. Needs the feature `tls`.
    #[cfg(feature = "tls")]
    #[must_use]
    pub fn tls(self, tls: crate::Tls) -> Self {
        Self { security: Security::Peers(tls), ..self }
    }

    /// Makes `start` listen at `address`, such as `0.0.0.0:7200`. By default it listens at the node's own address among the
    /// peers, which fails if that belongs to a proxy or to the host of a container.
    #[must_use]
    pub fn listen_at(self, address: impl ToString) -> Self {
        Self { listen_at: Some(address.to_string()), ..self }
    }

    /// Returns the default settings for the node `id` of a cluster without a name. Prefer [`cluster`](Self::cluster), which
    /// also tells two clusters apart when an address changes hands. Node ids start at 1.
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
            name: None,
            is_learner: false,
            flaw: None,
            listen_at: None,
            security: Security::Plain,
            call_timeout: Duration::from_micros(call_timeout),
            scrub_interval: Some(Duration::from_secs(24 * 3600)),
            history: None,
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

    /// Lets the transport `check` the node's own address. A named node does not start with a flaw. Any other node only
    /// warns, because the address in its settings need not be the one that the members dial.
    #[doc(hidden)]
    pub fn check_address(self, check: impl FnOnce(&str) -> io::Result<()>) -> Result<Self, StartError> {
        let Some(flaw) = self.own_address().and_then(|it| check(it).err()) else { return Ok(self) };
        if self.name.is_some() {
            return Err(StartError::Config(flaw.to_string()));
        }
        let flaw = format!("node {} cannot be dialled at its own address: {flaw}", self.node.raft.id);
        tracing::warn!("{flaw}");
        Ok(Self { flaw: Some(flaw), ..self })
    }

    fn own_address(&self) -> Option<&String> {
        let as_founder = self.node.founders.get(&self.node.raft.id).map(|it| &it.peer);
        self.joining.as_ref().map(|it| &it.0).or(as_founder)
    }

    pub(crate) fn name(&self) -> &str {
        self.name.as_deref().unwrap_or_default()
    }

    /// Takes out the address and the security of the port that `start` opens.
    #[doc(hidden)]
    pub fn take_port(&mut self) -> Result<(String, Security), StartError> {
        let id = self.node.raft.id;
        let missing = || {
            StartError::Config(format!("the list of peers lacks node {id} itself; add it with its address"))
        };
        let address = self.listen_at.take().or_else(|| self.own_address().cloned()).ok_or_else(missing)?;
        Ok((address, std::mem::take(&mut self.security)))
    }

    /// Fails for settings that `spawn` would ignore, which for TLS would leave the node open to anybody.
    pub(crate) fn refuse_port_settings(&self) -> Result<(), StartError> {
        if self.listen_at.is_none() && matches!(self.security, Security::Plain) {
            return Ok(());
        }
        let why = "`tls` and `listen_at` are settings for `start`; with `spawn`, use `Tcp::bind` and `with_tls` instead";
        Err(StartError::Config(why.into()))
    }

    /// Adds the random number, which cannot be drawn earlier because one `Config` may serve several starts.
    pub(crate) fn for_one_start(self) -> io::Result<embedded::Config> {
        let mut config = embedded::Config::of_node(self.node, random()?);
        if let Some(name) = self.name {
            config = config.named(name);
        }
        config.is_learner = self.is_learner;
        config.node.raft.seed = self.seed.unwrap_or(config.node.raft.seed);
        config.options = config
            .options
            .may_found(self.may_found)
            .self_repair(self.self_repair)
            .keep_segments(self.history.is_some())
            .scrub_interval(self.scrub_interval.map(micros));
        config.call_timeout = micros(self.call_timeout);
        config.admits_joiners = self.admits_joiners;
        Ok(match self.joining {
            Some((address, seeds)) => config.joining(address, seeds),
            None => config,
        })
    }
}
