//! Moves the nodes of a run between two builds, and sends the migrations of a database.

use bytes::Bytes;

use super::Run;
use crate::clerk::Call;
use crate::node::testing::moves::Move;
use crate::node::testing::notation;
use crate::raft::{CLUSTER_VERSION, NodeId, Version};
use crate::replica::Request;

impl Run {
    /// Chooses the build with which `node` starts next.
    pub(super) fn assign(&mut self, node: NodeId, build: usize) {
        self.referee.installed.borrow_mut().insert(node, build);
        self.cluster.checker.builds.insert(node, build);
    }

    /// Kills `node` and starts it with `build`, unless it has that build or the upgrade is
    /// finished.
    pub(super) fn install(&mut self, node: NodeId, build: usize) {
        if self.is_upgraded() || self.referee.build_of(node) == build {
            return;
        }
        let builds = &self.referee.builds;
        let [old, new] = [0, 1].map(|at| builds[at].outage_level.is_some_and(|it| it <= builds[0].level));
        assert!(
            old == new || builds[0].storage.is_some(),
            "upgrade: only one of the builds calls after_outage before the upgrade, so their states would differ. Give a new \
             after_outage a level above {}, and never remove an old one.",
            builds[0].level
        );
        self.cluster.crash(node);
        self.assign(node, build);
        self.restart(node);
        // A node that may lead must have its schema, because it runs the calls of all nodes.
        if self.cluster.node(node).replica().is_some_and(|it| it.rehearses()) {
            self.migrate(node);
        }
    }

    /// Returns `command` as the build of `node` would encode it, or `None` if that build has no
    /// such command.
    ///
    /// A script's text lacks the marks by which another build may skip a field. They are removed
    /// first, so that a move has the same effect as its text.
    pub(super) fn as_sent_by(&self, node: NodeId, command: Bytes) -> Option<Bytes> {
        if self.is_upgraded() {
            return Some(command);
        }
        (self.build_of(node).encode_again)(&notation::encode(&notation::decode(&command)?))
    }

    /// Sends the migrations that the build of `node` has for the cluster's level, unless they have
    /// run.
    ///
    /// A real node sends them soon after its start, and holds its own calls back until then.
    /// Meanwhile it applies the commands of other nodes. So a run sends them at the latest moment:
    /// before the node's first call.
    pub(super) fn migrate(&mut self, node: NodeId) {
        let key = (self.referee.build_of(node), self.referee.level());
        if self.build_of(node).storage.is_none() || !self.migrated.insert(key) {
            return;
        }
        self.calm();
        let shared = self.cluster.state(node).shared_side();
        let Some(setup) = shared.as_ref().and_then(|it| it.setup()) else { return };
        let version = Version::new(CLUSTER_VERSION, key.1);
        for at in setup.due(version).unwrap_or_else(|why| panic!("setup: node {node}: {why}")) {
            let command = setup.command(at, version).expect("the migration is due");
            let result = self.cluster.at(node).call(Call::WriteUntilKnown(command));
            self.cluster.assert_none_has_halted();
            let outcome =
                result.unwrap_or_else(|error| panic!("setup: a migration of node {node} fails: {error}"));
            if let Some(why) = setup.failure(at, outcome) {
                panic!("setup: node {node}: {why}");
            }
        }
    }

    /// Rolls the new build out, back and out again, and then raises the feature level.
    pub(super) fn finish_upgrade(&mut self) {
        if self.is_upgraded() {
            return;
        }
        // The first round replays the logs as after a crash. Later rounds save a snapshot first, as
        // `shutdown` does.
        for (build, saves) in [(1, false), (0, true), (1, true)] {
            for node in self.cluster.ids() {
                if saves {
                    self.cluster.make(Move::Snapshot(node));
                    self.cluster.settle();
                }
                self.install(node, build);
                self.calm();
                self.migrate(node);
            }
        }
        self.referee.may_roll_back.set(false);
        let newest = Version::new(CLUSTER_VERSION, self.referee.level());
        self.order(&Request::Raise(newest), |it| it.version() == newest);
        self.set_up(1);
    }
}
