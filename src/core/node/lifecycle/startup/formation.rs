//! Makes an empty data directory part of a cluster.
//!
//! An empty directory waits until all founders have connected and one was asked to found (`advance_formation`), or until a
//! cluster has added this node (`form_as_added_member`). A job then initializes the directory (`formed`). The formation is complete
//! once every founder is known to have done the same (`check_formation`).

use alloc::format;
use alloc::vec::Vec;

use super::State;
use crate::codec::peer::PeerMessage;
use crate::node::files::job::Work;
use crate::node::{Action, Actions, Fault, Founded, Job, Node, Note, Phase};
use crate::raft::{HardState, NodeId, Recovered};
use crate::replica::StateMachine;
use crate::storage::{ClusterId, DiskError, Formation, Identity, LogWriter};

impl<S: StateMachine> Node<S> {
    /// Starts to look for peers, with an `identity` that belongs to no cluster yet.
    pub(in crate::node) fn begin_forming(&mut self, identity: Identity, out: &mut Actions<S>) {
        self.identity = Some(identity);
        self.belonging.standing.begin_empty(identity.disk, self.now.mono);
        self.enter_forming();
        if let Some(why) = self.belonging.standing.why_unfounded() {
            out.warn(format!("this node waits: {why}"));
        }
        if !self.explain_wait(out) {
            self.notices.log_missing_founders(&self.belonging.standing.founding, out);
        }
        self.review_belonging();
        self.update_peers(out);
        if !self.is_founder() {
            // The members do not know this joining node and will never dial it. Dial them at once,
            // without the delay for lower ids.
            self.links.redial_now(self.now.mono);
        }
        self.advance_formation(out);
    }

    /// Enters `Phase::Forming`. That can last for days, so a link that has died silently must be noticed there too.
    pub(super) fn enter_forming(&mut self) {
        self.enter(Phase::Forming);
        if self.options.closes_silent_links {
            self.timers.housekeep_from(self.now.mono);
        }
    }

    /// Founds a cluster of [the founders](crate::node::Config::founders), if all of them are connected and have empty
    /// directories. One call at any founder is enough, and a call at a member of a cluster changes nothing.
    ///
    /// Step the node afterwards, and repeat the call while the answer is [`NotYet`](Founded::NotYet) or
    /// [`Begun`](Founded::Begun). **Let a person decide on this call.** A program that makes it at each start founds an
    /// empty cluster whenever all volumes are missing, as [`Options::may_found`](crate::node::Options::may_found) does.
    pub fn found(&mut self) -> Founded {
        if self.is_recovering() {
            return Founded::NotYet("this node still reads its directory. Wait for that".into());
        } else if self.startup.is_forming() && self.is_founder() {
            return Founded::Begun;
        }
        self.belonging.applying.due_at = Some(0);
        let links = &self.links;
        self.belonging.standing.found(|peer| links.link_of(peer).is_some())
    }

    /// Turns [`Options::may_found`](crate::node::Options::may_found) off, also after the start.
    pub(in crate::node) fn await_founding_call(&mut self) {
        self.options.may_found = false;
        self.belonging.standing.await_founding_call();
    }

    /// Starts to write the new cluster's id and first configuration to this founder's empty directory, as soon
    /// as that was asked for, the disk ids of all founders are known, and the node has listened for an old cluster.
    pub(in crate::node) fn advance_formation(&mut self, out: &mut Actions<S>) {
        let Some(identity) = self.identity.filter(|identity| identity.cluster.is_none()) else { return };
        if self.startup.forming.is_some() || self.phase != Phase::Forming || !self.is_founder() {
            return;
        }
        if let Some((cluster, configuration)) = self.belonging.standing.may_found() {
            self.form(identity, cluster, Recovered::formed(identity.disk, &configuration), out);
        }
    }

    /// Initializes the empty directory of a joining node as a member of the cluster of `peer`, with an empty
    /// log. Called when a Raft message arrives from `peer`, which proves that this node was added with its
    /// current disk id.
    pub(in crate::node) fn form_as_added_member(&mut self, peer: NodeId, out: &mut Actions<S>) {
        let Some(identity) = self.identity.filter(|identity| identity.cluster.is_none()) else { return };
        if self.startup.forming.is_some() || self.phase != Phase::Forming || self.is_founder() {
            return;
        }
        let Some(cluster) = self.founding().cluster_of(peer) else { return };
        if !self.belonging.standing.tolerates(cluster) || self.end_trial() {
            return;
        }
        let (disk, vote) = (identity.disk, HardState::default());
        let entries = Vec::new().into();
        let empty = Recovered { disk, vote, snapshot: None, entries, commit: 0, life: identity.boots };
        self.form(identity, cluster, empty, out);
    }

    /// Starts the job that makes an empty directory part of `cluster`, with `recovered` as its initial Raft
    /// state.
    fn form(&mut self, identity: Identity, cluster: ClusterId, recovered: Recovered, out: &mut Actions<S>) {
        let verb = if self.is_founder() { "forming" } else { "joining" };
        out.push(Action::Note(Note(format!("{verb} cluster {cluster:032x}"))));
        if identity.disk.0 >> 64 == 0 {
            let text =
                "the name of this disk is not random: if the disk is lost, an empty one may be taken for it";
            out.warn(text.into());
        }
        let formation = Formation::new(self.config.storage(), identity, cluster, &recovered);
        self.startup.forming = Some(recovered);
        out.push(Action::Job(Job::new(Work::Form(formation))));
    }

    /// Handles the result of the formation job. On success the directory durably belongs to the cluster, so
    /// this starts the replica and tells the peers.
    pub(in crate::node) fn formed(
        &mut self,
        formed: Result<(Identity, LogWriter), DiskError>,
        out: &mut Actions<S>,
    ) {
        let Some(mut recovered) = self.startup.forming.take() else { return };
        let (identity, log) = match formed {
            Ok(formed) => formed,
            Err(error) => {
                self.fault = Some(Fault::Disk(error));
                return;
            }
        };
        self.startup.has_founded = self.is_founder();
        self.identity = Some(identity);
        recovered.life = identity.boots;
        if let Some(cluster) = identity.cluster {
            self.await_amendments_of(cluster);
        }
        self.start_replica(recovered, State::Snapshot(None), log, out);
        if let Some(cluster) = identity.cluster {
            self.broadcast(&PeerMessage::Formed { cluster }, out);
        }
    }

    /// Completes the formation if every founder is known to have stored this cluster's first configuration. A restored
    /// node has no other founders.
    pub(in crate::node) fn check_formation(&mut self, out: &mut Actions<S>) {
        let cluster = self.identity.and_then(|identity| identity.cluster);
        if cluster.is_some_and(|cluster| self.startup.is_restored || self.founding().all_formed(cluster)) {
            self.complete_formation(out);
        }
    }

    /// Marks the formation as complete and enters `Phase::Running`. This starts the housekeeping and the timers
    /// of the Raft core, which may campaign from here on.
    pub(in crate::node) fn complete_formation(&mut self, out: &mut Actions<S>) {
        if self.founding().is_complete || self.member.is_none() || self.belonging.standing.rivals.holds_node()
        {
            return;
        }
        self.belonging.standing.founding.is_complete = true;
        self.enter(Phase::Running);
        self.timers.replica_woken = true;
        self.timers.housekeep_from(self.now.mono);
        if let Some(cluster) = self.identity.and_then(|identity| identity.cluster) {
            out.push(Action::Note(Note(format!("a member of cluster {cluster:032x}"))));
        }
    }
}
