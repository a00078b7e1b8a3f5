//! The last stage of a start: creates the replica from a recovered or newly formed directory.

use alloc::string::ToString;

use super::{Startup, State};
use crate::node::Fault;
use crate::node::context::Context;
use crate::node::files::database::home;
use crate::raft::Recovered;
use crate::replica::{Replica, StateMachine};

impl<S: StateMachine> Startup<S> {
    /// Creates the replica from the recovered state. Halts the node instead if the log has upgraded the cluster to a version
    /// that this build does not support.
    pub(in crate::node) fn create_replica(
        &mut self,
        recovered: Recovered,
        state: State<S>,
        cx: &mut Context<'_, S>,
    ) -> Option<Replica<S>> {
        self.applied_at_start = recovered.snapshot.as_ref().map_or(0, |snapshot| snapshot.id.last.index);
        let (config, now) = (cx.node.config.replica(), cx.node.now);
        let database =
            self.database.take().zip(cx.node.identity).map(|(it, identity)| (*it, home(&identity)));

        let replica = match (state, database) {
            (State::Snapshot(restored), None) => Replica::of_kind(cx.kind, config, recovered, restored, now),
            (State::Snapshot(restored), Some(database)) => {
                self.hand = Some(database.0.hand);
                Replica::with_database(config, recovered, restored, database, now)
            }
            (State::Replayed(replayed), _) => Replica::resume(config, recovered, replayed, now),
        };
        let replica = match replica {
            Ok(replica) => replica,
            Err(error) => {
                cx.out.halt(Fault::Directory(error.to_string()));
                return None;
            }
        };
        let raised = replica.raft().raised();
        if let Some(version) = raised.filter(|version| !cx.node.can_do().covers(version)) {
            cx.out.halt(Fault::Raft(crate::raft::Fault::Outdated { version: Some(version) }));
            return None;
        }
        if cx.node.has_database {
            self.applied_at_start = replica.applied().index;
        }
        Some(replica)
    }
}
