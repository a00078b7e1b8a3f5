//! What a node lends to its rooms.
//!
//! A *room* is a part of a node that owns its fields, such as `Files` or `Requests`. No room can reach another. Each of its
//! methods takes the smallest of these that it needs:
//!
//! | argument | the room can |
//! | --- | --- |
//! | [`Situation`] | read the time, the settings and the node's role |
//! | [`Scene`] | also read the connections, the replica and the log |
//! | [`Outbox`] | ask the driver or the replica for something, or end the node |
//! | [`Context`] | do all that, and call the replica and the log |
//!
//! Whatever concerns another room is an argument or a result, and `wiring/` passes it on.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::lifecycle::floor::Floor;
use super::network::Network;
use super::network::links::Links;
use super::outbox::Outbox;
use super::{Config, Member, Options, Phase};
use crate::budget::MemoryBudget;
use crate::raft::{LogIndex, NodeId, Raft, Role, Term, Version};
use crate::replica::{Outline, Program, Replica, ReplicaRestorer, StateKind, StateMachine, Supervisor};
use crate::storage::{ClusterId, Identity};
use crate::time::Now;

/// Returns the [`Context`] of a node. As a macro, it borrows single fields, so a room can be borrowed beside it.
macro_rules! lend {
    ($node:expr) => {
        $crate::node::context::Context {
            kind: $node.kind,
            node: &$node.situation,
            network: &$node.network,
            links: &$node.network.links,
            floor: &$node.floor,
            member: $node.member.as_mut(),
            out: &mut $node.out,
        }
    };
}

/// Returns the [`Talks`](super::belonging::Talks) of a node, in the manner of `lend!`.
macro_rules! talks {
    ($node:expr) => {
        $crate::node::belonging::Talks {
            node: &$node.situation,
            network: &mut $node.network,
            floor: &$node.floor,
            member: $node.member.as_ref(),
            promises: &$node.promises,
            is_disk_full: $node.files.is_full(),
            is_forming: $node.startup.is_forming(),
            out: &mut $node.out,
        }
    };
}

/// The facts about a node that every room may read. Only the node changes them.
#[derive(Debug)]
pub(super) struct Situation {
    pub(super) config: Config,
    pub(super) options: Options,
    pub(super) memory_budget: MemoryBudget,
    /// Whether the node is part of an [`Embedded`](super::embedded::Embedded).
    pub(super) is_embedded: bool,
    /// Whether the node's state is on disk.
    pub(super) has_database: bool,
    /// Whether that database has a side that any thread may use.
    pub(super) has_shared_database: bool,
    pub(super) supervisor: Option<Supervisor>,
    /// The description of a user's program. The Redis store has none.
    pub(super) program: Option<Program>,
    /// The highest feature level that the state machine supports.
    pub(super) feature_level: u64,

    pub(super) now: Now,
    pub(super) phase: Phase,
    /// The node, disk and cluster ids of the data directory. `None` until recovery has read them.
    pub(super) identity: Option<Identity>,
    /// Whether this process has founded the cluster.
    pub(super) has_founded: bool,
    /// A number that identifies this process. The log entries of forwarded writes carry it, so that this node
    /// recognizes its own writes when it applies them.
    pub(super) process_number: u64,
    // The role, term and leader, as the replica last reported them.
    pub(super) role: Role,
    pub(super) term: Term,
    pub(super) leader: Option<NodeId>,
}

impl Situation {
    pub(super) fn new<S: StateMachine>(config: Config, now: Now, kind: &StateKind<S>) -> Self {
        Self {
            config,
            options: Options::default(),
            memory_budget: MemoryBudget::default(),
            is_embedded: false,
            has_database: false,
            has_shared_database: false,
            supervisor: None,
            program: kind.program,
            feature_level: (kind.level)(),
            now,
            phase: Phase::Recovering,
            identity: None,
            has_founded: false,
            process_number: 0,
            role: Role::Follower,
            term: 0,
            leader: None,
        }
    }

    /// Returns the situation of a node that starts again in place. That node keeps what its driver has set.
    pub(super) fn restarted<S: StateMachine>(&self, kind: &StateKind<S>) -> Self {
        Self {
            options: self.options.clone(),
            memory_budget: self.memory_budget,
            is_embedded: self.is_embedded,
            has_database: self.has_database,
            has_shared_database: self.has_shared_database,
            supervisor: self.supervisor,
            ..Self::new(self.config.clone(), self.now, kind)
        }
    }

    #[inline]
    pub(super) const fn id(&self) -> NodeId {
        self.config.raft.id
    }

    pub(super) fn cluster_id(&self) -> Option<ClusterId> {
        self.identity?.cluster
    }

    #[inline]
    pub(super) const fn leads(&self) -> bool {
        matches!(self.role, Role::Leader)
    }

    #[inline]
    pub(super) const fn is_running(&self) -> bool {
        matches!(self.phase, Phase::Running)
    }

    /// Returns the newest cluster version and feature level that this build supports.
    pub(super) const fn can_do(&self) -> Version {
        Version::new(self.options.cluster_version, self.feature_level)
    }

    pub(super) fn storage(&self) -> crate::storage::identity::Settings {
        crate::storage::identity::Settings { grows_slowly: self.options.is_hosted(), ..self.config.storage() }
    }

    pub(super) const fn defers_heavy_work(&self) -> bool {
        self.options.heavy_work.is_some()
    }

    /// Returns the names by which this node's program is told from another.
    pub(super) fn outline(&self) -> Outline {
        self.program.map(|it| (it.outline)()).unwrap_or_default()
    }

    /// Returns a number that identifies this process among all processes of all nodes.
    ///
    /// The number is a hash of the random seed, the node id, the disk id and the boot count. The seed should
    /// differ at each start. If a driver reuses it, the disk id or the boot count still differs.
    pub(super) fn name_process(&self) -> u64 {
        let (disk, boots) = self.identity.map_or((0, 0), |identity| (identity.disk.0, identity.boots));
        let name = [self.config.raft.id.0.into(), disk, boots.into()].map(u128::to_le_bytes);
        xxh3_64_with_seed(name.as_flattened(), self.config.raft.seed)
    }

    /// Moves on to `phase`, unless startup is already over: a running, stopping or halted node keeps its phase.
    pub(super) fn enter(&mut self, phase: Phase) {
        if matches!(self.phase, Phase::Recovering | Phase::Forming) {
            self.phase = phase;
        }
    }
}

/// What a room may read of a node.
pub(super) struct Scene<'a, S: StateMachine> {
    pub(super) node: &'a Situation,
    pub(super) network: &'a Network,
    pub(super) links: &'a Links,
    pub(super) floor: &'a Floor,
    pub(super) member: Option<&'a Member<S>>,
}

impl<S: StateMachine> Clone for Scene<'_, S> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<S: StateMachine> Copy for Scene<'_, S> {}

impl<'a, S: StateMachine> Scene<'a, S> {
    #[inline]
    pub(super) fn replica(&self) -> Option<&'a Replica<S>> {
        self.member.map(|it| &it.replica)
    }

    pub(super) fn raft(&self) -> Option<&'a Raft> {
        self.replica().map(Replica::raft)
    }

    /// Returns the cluster version according to the applied entries.
    pub(super) fn version(&self) -> Version {
        self.replica().map_or(Version::FIRST, Replica::version)
    }

    /// Returns whether this node must not answer from its state.
    #[inline]
    pub(super) fn is_doubted(&self) -> bool {
        self.node.program.is_some() && self.replica().is_some_and(Replica::is_doubted)
    }

    /// Returns whether the replay has yet to be compared with the state from before the restart.
    #[inline]
    pub(super) fn is_unchecked(&self) -> bool {
        self.node.program.is_some() && self.replica().is_some_and(|it| it.recheck.awaited_state().is_some())
    }

    /// Returns whether `peer` is a known member, and the disk id in its handshake matches the configuration.
    pub(super) fn is_known_member(&self, peer: NodeId) -> bool {
        let Some(member) = self.member else { return false };
        if planted!("stranger-counts") {
            return true;
        }
        let raft = member.replica.raft();
        let members = &raft.configuration().members;
        let disk = match members.get(&peer) {
            Some(member) => Some(member.disk),
            // There is no configuration yet, and so no disk id to compare with.
            None if members.is_empty() => return true,
            None => raft.acquaintances().get(&peer).map(|member| member.disk),
        };
        disk.is_some() && self.links.incarnation(peer).map(|incarnation| incarnation.disk) == disk
    }

    /// Returns whether the configuration at the committed index `commit` lists this node with its current disk
    /// id.
    pub(super) fn is_member_at(&self, commit: LogIndex) -> bool {
        let Some(raft) = self.replica().map(|it| it.raft()) else { return false };
        raft.configurations(commit).next().is_some_and(|it| it.names(self.node.id(), raft.disk()))
    }

    /// A node that knows of no other node has nobody to ask, and must not hide that from its supervisor.
    /// The first node of an embedded cluster never has the others in its settings, and waits for their calls.
    pub(super) fn may_have_peers(&self) -> bool {
        self.node.is_embedded
            || self.member.is_some()
            || self.node.config.founders.keys().any(|id| *id != self.node.id())
    }
}

/// What a room may use of a node: it reads the [`Scene`], calls the replica and the log, and fills the [`Outbox`].
pub(super) struct Context<'a, S: StateMachine> {
    pub(super) kind: &'static StateKind<S>,
    pub(super) node: &'a Situation,
    pub(super) network: &'a Network,
    pub(super) links: &'a Links,
    pub(super) floor: &'a Floor,
    pub(super) member: Option<&'a mut Member<S>>,
    pub(super) out: &'a mut Outbox<S>,
}

impl<S: StateMachine> Context<'_, S> {
    /// Returns a restorer for the snapshots of this node's state.
    pub(super) fn restorer(&self) -> ReplicaRestorer<S> {
        ReplicaRestorer::for_state(self.kind, self.node.has_database)
    }

    #[inline]
    pub(super) fn replica(&self) -> Option<&Replica<S>> {
        self.member.as_ref().map(|it| &it.replica)
    }

    #[inline]
    pub(super) fn scene(&self) -> Scene<'_, S> {
        let Self { node, network, links, floor, .. } = *self;
        Scene { node, network, links, floor, member: self.member.as_deref() }
    }
}
