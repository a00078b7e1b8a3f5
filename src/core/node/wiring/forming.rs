//! Joins the start of an empty directory to the node's place in a cluster.
//!
//! An empty directory waits until all founders have connected and one was asked to found (`advance_formation`), or until a
//! cluster has added this node (`form_as_added_member`). A job then initializes the directory (`formed`). The formation is
//! complete once every founder is known to have done the same (`check_formation`).

use alloc::format;
use alloc::vec::Vec;

use crate::codec::peer::PeerMessage;
use crate::node::belonging::{Belonging, Founded, Sequel, Talks};
use crate::node::lifecycle::startup::State;
use crate::node::{Fault, Node, Phase};
use crate::raft::{HardState, NodeId, Recovered};
use crate::replica::StateMachine;
use crate::storage::{DiskError, Identity, LogWriter};

impl<S: StateMachine> Node<S> {
    /// Starts to look for peers, with an `identity` that belongs to no cluster yet.
    pub(in crate::node) fn begin_forming(&mut self, identity: Identity) {
        self.situation.identity = Some(identity);
        self.belonging.begin_empty(identity.disk, &mut talks!(self));
        self.enter_forming();
        if !self.rejoining.explain_wait(&mut lend!(self)) {
            self.out.log_missing_founders(self.belonging.founding());
        }
        self.belonging.review_belonging(lend!(self).scene());
        self.update_peers();
        if !self.belonging.is_founder() {
            // The members do not know this joining node and will never dial it. Dial them at once,
            // without the delay for lower ids.
            self.network.links.redial_now(self.situation.now.mono);
        }
        self.advance_formation();
    }

    /// Enters `Phase::Forming`. That can last for days, so a link that has died silently must be noticed there too.
    pub(super) fn enter_forming(&mut self) {
        self.situation.enter(Phase::Forming);
        if self.situation.options.closes_silent_links {
            self.timers.housekeep_from(self.situation.now.mono);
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
        } else if self.startup.is_forming() && self.belonging.is_founder() {
            return Founded::Begun;
        }
        self.belonging.ask_to_found(&self.network.links)
    }

    /// Turns [`Options::may_found`](crate::node::Options::may_found) off, also after the start.
    pub(in crate::node) fn await_founding_call(&mut self) {
        self.situation.options.may_found = Some(false);
        self.belonging.await_founding_call();
    }

    /// Starts to write the new cluster's id and first configuration to this founder's empty directory, as soon
    /// as that was asked for, the disk ids of all founders are known, and the node has listened for an old cluster.
    pub(in crate::node) fn advance_formation(&mut self) {
        let Some(identity) = self.situation.identity.filter(|identity| identity.cluster.is_none()) else {
            return;
        };
        if self.startup.is_forming() || self.situation.phase != Phase::Forming || !self.belonging.is_founder()
        {
            return;
        }
        if let Some((cluster, configuration)) = self.belonging.standing().may_found() {
            self.startup.form(
                identity,
                cluster,
                Recovered::formed(identity.disk, &configuration),
                true,
                &mut lend!(self),
            );
        }
    }

    /// Initializes the empty directory of a joining node as a member of the cluster of `peer`, with an empty
    /// log. Called when a Raft message arrives from `peer`, which proves that this node was added with its
    /// current disk id.
    pub(in crate::node) fn form_as_added_member(&mut self, peer: NodeId) {
        let Some(identity) = self.situation.identity.filter(|identity| identity.cluster.is_none()) else {
            return;
        };
        if self.startup.is_forming() || self.situation.phase != Phase::Forming || self.belonging.is_founder()
        {
            return;
        }
        let Some(cluster) = self.belonging.founding().cluster_of(peer) else { return };
        if !self.belonging.standing().tolerates(cluster) || self.rejoining.end_trial(&mut self.out) {
            return;
        }
        let (disk, vote) = (identity.disk, HardState::default());
        let entries = Vec::new().into();
        let empty = Recovered { disk, vote, snapshot: None, entries, commit: 0, life: identity.boots };
        self.startup.form(identity, cluster, empty, false, &mut lend!(self));
    }

    /// Handles the result of the formation job. On success the directory durably belongs to the cluster, so
    /// this starts the replica and tells the peers.
    pub(in crate::node) fn formed(&mut self, formed: Result<(Identity, LogWriter), DiskError>) {
        let Some(mut recovered) = self.startup.take_formed() else { return };
        let (identity, log) = match formed {
            Ok(formed) => formed,
            Err(error) => {
                self.out.halt(Fault::Disk(error));
                return;
            }
        };
        self.situation.has_founded = self.belonging.is_founder();
        self.situation.identity = Some(identity);
        recovered.life = identity.boots;
        if let Some(cluster) = identity.cluster {
            self.amendments.await_amendments_of(cluster, self.belonging.founding(), lend!(self).scene());
        }
        self.start_replica(recovered, State::Snapshot(None), log);
        if let Some(cluster) = identity.cluster {
            self.out.broadcast(&self.network.links, &PeerMessage::Formed { cluster });
        }
    }

    /// Completes the formation if every founder is known to have stored this cluster's first configuration. A restored
    /// node has no other founders.
    pub(in crate::node) fn check_formation(&mut self) {
        let cluster = self.situation.identity.and_then(|identity| identity.cluster);
        if cluster.is_some_and(|cluster| self.belonging.have_all_formed(cluster)) {
            self.complete_formation();
        }
    }

    /// Marks the formation as complete and enters `Phase::Running`. This starts the housekeeping and the timers
    /// of the Raft core, which may campaign from here on.
    pub(in crate::node) fn complete_formation(&mut self) {
        if self.member.is_none() || !self.belonging.complete() {
            return;
        }
        self.situation.enter(Phase::Running);
        self.out.replica_woken = true;
        self.timers.housekeep_from(self.situation.now.mono);
        if let Some(cluster) = self.situation.identity.and_then(|identity| identity.cluster) {
            self.out.note(format!("a member of cluster {cluster:032x}"));
        }
    }

    /// Gives `belonging/` an `input` that may release a restored node, which has waited for another cluster to fall silent.
    pub(in crate::node) fn tell_belonging<R>(
        &mut self,
        input: impl FnOnce(&mut Belonging, &mut Talks<'_, S>) -> R,
    ) -> R {
        let was_held = self.belonging.is_held();
        let result = input(&mut self.belonging, &mut talks!(self));
        if was_held {
            self.check_formation();
        }
        result
    }

    /// Does the work of `belonging/` that is due.
    #[cold]
    pub(in crate::node) fn tend_belonging(&mut self) {
        let now = self.situation.now.mono;
        self.belonging.elapse(now);
        self.network.links.is_seeking = self.member.is_none() && !self.belonging.is_founder();
        self.advance_formation();
        self.check_formation();
        if self.belonging.take_leading_turn(now) {
            self.tend_applicants();
        }
        let sequel = self.belonging.tend_own_side(&mut talks!(self));
        self.follow(sequel);
    }

    /// Lets the leader's side take its next step.
    pub(in crate::node) fn tend_applicants(&mut self) {
        for link in self.belonging.sort_applicants(&mut talks!(self)) {
            self.close_link(link);
        }
        self.belonging.tend_applicants(&mut talks!(self));
    }

    /// Reports that the peer at `address` has accepted a dial, whose TLS handshake is still to come.
    pub(crate) fn reach(&mut self, address: &str) {
        self.belonging.reach(address, self.situation.now.mono);
    }

    pub(in crate::node) fn follow(&mut self, sequel: Sequel) {
        match sequel {
            Sequel::None => {}
            Sequel::Repair => self.rejoining.begin_repair_as_empty(&mut lend!(self)),
            Sequel::Removed if self.shutdown.defer_halt_for_successor(&mut lend!(self)) => {}
            Sequel::Removed => self.belonging.halt_as_removed(&mut talks!(self)),
        }
    }

    /// Halts this node if the Raft core reports that its removal is final. The members would neither send to it nor listen
    /// to it.
    pub(in crate::node) fn check_removed(&mut self) {
        if self.replica().is_some_and(|it| it.raft().is_removed()) {
            self.follow(Sequel::Removed);
        }
    }
}
