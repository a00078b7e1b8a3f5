//! The last stage of a start: creates the replica from a recovered or newly formed directory, and connects it to the
//! other parts of the node.

use alloc::string::ToString;

use super::State;
use crate::node::files::database::home;
use crate::node::{Actions, Fault, Member, Node};
use crate::raft::{Configuration, EntryKind, Recovered};
use crate::replica::{Range, Replica, StateMachine};
use crate::storage::{Identity, LogWriter, is_successor};

impl<S: StateMachine> Node<S> {
    /// Creates the replica from the recovered state, and starts to connect to the peers. Halts instead if the
    /// log has upgraded the cluster to a version that this build does not support.
    ///
    /// The replica's timers run only once every founder is known to have stored the first configuration. Until
    /// then the Raft core answers messages but does not campaign (trap 25).
    pub(super) fn start_replica(
        &mut self,
        recovered: Recovered,
        state: State<S>,
        log: LogWriter,
        out: &mut Actions<S>,
    ) {
        let last = recovered.entries.last_id().map_or(recovered.commit, |last| last.index);
        // A founder's directory starts with term 0 and exactly one entry. Anything else shows that formation
        // was completed earlier, or that this node joined an existing cluster.
        let is_past_formation =
            recovered.vote.term > 0 || recovered.snapshot.is_some() || last != 1 || !self.is_founder();
        if self.is_new_cluster(&recovered, last) {
            self.floor.note_new_cluster();
        }
        self.await_amendment(crate::replica::last_amendment(recovered.entries.iter()));
        self.begin_membership(&recovered);
        let vote = recovered.vote;
        self.term = vote.term;
        self.startup.applied_at_start =
            recovered.snapshot.as_ref().map_or(0, |snapshot| snapshot.id.last.index);
        let (config, now) = (self.config.replica(), self.now);
        let database =
            self.startup.database.take().zip(self.identity).map(|(it, identity)| (*it, home(&identity)));
        let has_replayed = matches!(state, State::Replayed(_));
        let replica = match (state, database) {
            (State::Snapshot(restored), None) => Replica::new(config, recovered, restored, now),
            (State::Snapshot(restored), Some(database)) => {
                self.startup.database_repair.note_start(&database.0, &recovered);
                Replica::with_database(config, recovered, restored, database, now)
            }
            (State::Replayed(replayed), _) => Replica::resume(config, recovered, replayed, now),
        };
        let mut replica = match replica {
            Ok(replica) => replica,
            Err(error) => {
                self.fault = Some(Fault::Directory(error.to_string()));
                return;
            }
        };
        let raised = replica.raft().raised();
        if let Some(version) = raised.filter(|version| !self.can_do().covers(version)) {
            self.fault = Some(Fault::Raft(crate::raft::Fault::Outdated { version: Some(version) }));
            return;
        }
        if self.has_database() {
            self.startup.applied_at_start = replica.applied().index;
            self.remove_spare_snapshot(out);
        }
        if !has_replayed {
            replica.set_recheck(self.begin_recheck(Range { after: replica.applied().index, last }));
        }
        self.options.configure(&mut replica);
        if self.is_embedded {
            replica.hold_reads_behind_doubts();
        }
        if let Some(supervisor) = self.supervisor {
            replica.supervise(supervisor);
        }
        replica.set_differing(self.divergence.trust.doubted_at().is_some());
        replica.session_base =
            self.identity.and_then(|it| it.cluster).map_or(0, crate::storage::session_base);
        replica.raft_mut().campaign_if_alone();
        if let Some(runner) = self.startup.runner.take() {
            replica.run_scripts(runner);
        }
        replica.set_allowance(self.memory_budget);
        replica.choose_reply_hashing(replica.digest());
        self.promises.begin(replica.raft(), self.config.raft.id, vote);
        self.disk.offer_stored_log(self.member.insert(Member { replica, log }), &self.config, &self.options);
        self.scrubs.read_at = self.now.mono;
        self.process_number = self.name_process();
        self.check_reach();
        self.open_promises();
        self.timers.is_replica_due = true;
        self.enter_forming();
        if self.stopping.is_some() {
            self.inbox.push(crate::replica::Event::Stop);
        }
        self.update_peers(out);
        self.warn_of_settings(out);
        self.review_belonging();
        self.name_kept_folders(out);
        self.links.redial_now(self.now.mono);
        if is_past_formation {
            self.complete_formation(out);
        }
        self.check_formation(out);
    }

    /// Tells the node's side that the directory belongs to a cluster. A founder is on probation if `recovered` is the
    /// log of a new cluster that has no command yet. A restored or recovered cluster starts from a snapshot,
    /// and its only member has not served until it has voted for itself.
    fn begin_membership(&mut self, recovered: &Recovered) {
        let Some(Identity { node, disk, cluster: Some(cluster), .. }) = self.identity else { return };
        self.belonging.standing.begin_formed(disk, cluster);
        let is_alone =
            recovered.snapshot.as_ref().is_some_and(|it| it.configuration.members.keys().eq([&node]));
        self.startup.is_restored = is_successor(cluster)
            && is_alone
            && recovered.vote.vote.is_none()
            && recovered.entries.is_empty();
        if self.startup.is_restored {
            self.belonging.standing.begin_restored(self.now.mono);
        }
        let count = |kind| recovered.entries.iter().filter(|entry| entry.kind == kind).count();
        if let Some(first) = recovered.entries.iter().next().filter(|it| it.id.index == 1)
            && recovered.snapshot.is_none()
            && (count(EntryKind::Configuration), count(EntryKind::Command)) == (1, 0)
            && let Ok(Configuration { members, .. }) = Configuration::from_cbor(&first.data)
            && members.contains_key(&node)
        {
            let members = members.into_keys().collect();
            self.belonging.standing.begin_probation(members, self.startup.has_founded, self.now.mono);
        }
    }
}
