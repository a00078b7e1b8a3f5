//! The leader's handling of membership changes (dissertation §4) and version upgrades: when they may be
//! appended, and what happens when they take effect and when they commit.
//!
//! A configuration takes effect as soon as it is appended. Removed members still take part until it is
//! committed. A removed leader continues to lead without counting itself (§4.2.2), and removed followers keep
//! receiving the log, so that they learn of their removal.

use alloc::collections::BTreeMap;

use super::change::left;
use super::progress::{Progress, Sending};
use super::quorum::majority;
use super::role::State;
use super::{
    Action, Actions, Change, ChangeRefused, Configuration, Entries, EntryKind, LogId, LogIndex, Member,
    Message, NodeId, ProposalId, Raft, Refusal, Version,
};
use crate::gather::gather;

impl Raft {
    /// Handles a membership change at the leader. Within this step, the change is either refused, or appended
    /// and put into effect.
    pub(super) fn on_reconfigure(&mut self, proposal: ProposalId, change: &Change, out: &mut Actions) {
        let State::Leader(lead) = &self.state else { return };
        let checked = match &lead.handover {
            Some(handover) => Err(Refusal::Transferring(handover.to)),
            None => self.check_change(change).map_err(Refusal::Change),
        };
        match checked {
            Ok(next) => {
                let index = self.append_configuration(next);
                out.push(Action::Proposed { proposal, index, term: self.hard.term });
            }
            Err(reason) => out.push(Action::ProposalRefused { proposal, reason }),
        }
    }

    /// Handles a request to upgrade the cluster version at the leader. Upgrades follow the same rules as
    /// membership changes (traps 15 and 16): one at a time, and only after the leader has committed an entry of
    /// its own term. A committed joint configuration is no obstacle, because a cluster below the floor could never
    /// serve otherwise.
    pub(super) fn on_raise(&mut self, proposal: ProposalId, version: Version, out: &mut Actions) {
        let State::Leader(lead) = &self.state else { return };
        let checked = match &lead.handover {
            Some(handover) => Err(Refusal::Transferring(handover.to)),
            None => self.check_alone(true).map_err(Refusal::Change),
        };
        match checked {
            Ok(()) => {
                let mut data = version.to_cbor();
                if version.has_secret() {
                    let drawn =
                        siphasher::sip128::SipHasher24::new_with_keys(self.config.seed, self.now.mono)
                            .hash(b"secret");
                    data.extend(drawn.as_bytes());
                }
                let id = self.append(EntryKind::Version, data.into());
                out.push(Action::Proposed { proposal, index: id.index, term: id.term });
            }
            Err(reason) => out.push(Action::ProposalRefused { proposal, reason }),
        }
    }

    /// Checks that a membership change or version upgrade may start now. The leader must have committed an
    /// entry of its own term, and no other change or upgrade may be in progress. `may_be_joint` allows a committed joint
    /// configuration.
    fn check_alone(&self, may_be_joint: bool) -> Result<(), ChangeRefused> {
        let State::Leader(lead) = &self.state else { return Err(ChangeRefused::TooEarly) };
        // Wait until this leader has committed an entry of its own term. Otherwise its change and an
        // uncommitted change of an earlier leader could have majorities that do not overlap (trap 15).
        let mut is_early = self.commit < lead.first;
        planted!("change-before-an-own-entry" => is_early = false);
        if is_early {
            return Err(ChangeRefused::TooEarly);
        }
        let index = self.membership.latest_index();
        let mut overlaps = index > self.commit || (self.membership.latest().is_joint() && !may_be_joint);
        planted!("changes-overlap" => overlaps = false);
        if overlaps {
            return Err(ChangeRefused::UnderWay { index });
        }
        let mut news = self.log.between(self.commit + 1, LogIndex::MAX);
        match news.find(|entry| entry.kind == EntryKind::Version) {
            Some(raise) => Err(ChangeRefused::UnderWay { index: raise.id.index }),
            None => Ok(()),
        }
    }

    /// Validates `change`, and returns the resulting configuration. Unless the change is forced, promoted
    /// learners must have caught up, and a quorum of the new configuration must be reachable.
    pub(crate) fn check_change(&self, change: &Change) -> Result<Configuration, ChangeRefused> {
        let current = self.membership.latest();
        self.check_alone(change.steps.is_empty() && !current.auto_leave)?;
        let next = change.apply(current)?;
        let check_peers = || {
            change.promoted().try_for_each(|id| self.check_caught_up(id))?;
            self.check_reachable(&next.voters)?;
            self.check_reachable(&next.outgoing)
        };
        if !change.force {
            check_peers()
                .map_err(|why| if self.is_unsure_of_peers() { ChangeRefused::TooEarly } else { why })?;
        }
        Ok(next)
    }

    /// Checks that a learner is reachable, and has enough of the log that promoting it will not delay commits
    /// (dissertation §4.2.1).
    fn check_caught_up(&self, node: NodeId) -> Result<(), ChangeRefused> {
        if !self.is_in_contact(node) {
            return Err(ChangeRefused::Unreachable(node));
        }
        let matched = self.progress_of(node).map_or(0, |peer| peer.matched);
        let last = self.log.last().index;
        let bytes = self.log.bytes_between(matched + 1, last);
        if matched < self.log.base().index || bytes > self.config.max_promotion_lag_bytes {
            return Err(ChangeRefused::NotCaughtUp { node, matched, last, bytes });
        }
        Ok(())
    }

    /// Checks that a majority of `voters` is reachable, so that the change can commit (trap 20).
    fn check_reachable(&self, voters: &[NodeId]) -> Result<(), ChangeRefused> {
        let reachable = voters.iter().filter(|&&id| id == self.config.id || self.is_in_contact(id)).count();
        let needed = majority(voters);
        let mut is_hopeless = reachable < needed && !voters.is_empty();
        planted!("hopeless-change-is-made" => is_hopeless = false);
        if is_hopeless {
            return Err(ChangeRefused::CouldNotCommit { reachable, needed });
        }
        Ok(())
    }

    pub(super) fn progress_of(&self, id: NodeId) -> Option<&Progress> {
        match &self.state {
            State::Leader(lead) => lead.peers.get(id),
            State::Follower | State::PreCandidate(_) | State::Candidate(_) => None,
        }
    }

    /// Returns whether this leader has heard from the peer `id` within the last election timeout. The peer must
    /// really have replied in this term: the grace period that a new leader gives to every peer does not count.
    pub(super) fn is_in_contact(&self, id: NodeId) -> bool {
        let is_heard = |peer: &&Progress| peer.matched > 0 || peer.round > 0;
        let Some(peer) = self.progress_of(id).filter(is_heard) else { return false };
        self.now.mono.saturating_sub(peer.contact) < self.config.election_timeout
    }

    /// Appends the next configuration, which takes effect immediately.
    fn append_configuration(&mut self, next: Configuration) -> LogIndex {
        let index = self.append(EntryKind::Configuration, next.to_cbor()).index;
        self.membership.push(index, next);
        self.configuration_switched();
        index
    }

    /// Updates the leader's state after a new configuration has taken effect. Starts replicating to new
    /// members, ends the read lease, and recomputes the commit index with the new quorum (trap 18).
    fn configuration_switched(&mut self) {
        let (me, next) = (self.config.id, self.log.last().index + 1);
        // Backdate the contact time of new members by an election timeout, so that they do not count as
        // reachable before they reply.
        let contact = self.now.mono.saturating_sub(self.config.election_timeout);
        let State::Leader(lead) = &mut self.state else { return };
        for &id in self.membership.latest().members.keys().filter(|&&id| id != me) {
            lead.peers.add(id, Progress::new(next, contact));
        }
        lead.stamp = None;
        lead.beat_at = lead.beat_at.min(self.now.mono.saturating_add(self.config.heartbeat_interval));
        lead.lease.lose();
        // Only the commit index is recomputed here. Pending reads are checked against the new quorum at the end
        // of the batch.
        planted!("switch-counts-nothing-anew" => return);
        self.advance_commit();
    }

    /// Completes a membership change once the latest configuration is committed. The leader stops replicating
    /// to removed members, exits a joint configuration if `auto_leave` is set, and resigns if it is not a voter
    /// any more.
    ///
    /// Runs after each event, so that a batch produces the same log as its events would one by one.
    #[inline]
    pub(super) fn tend_membership(&mut self, out: &mut Actions) {
        let State::Leader(lead) = &mut self.state else { return };
        let index = self.membership.latest_index();
        if lead.settled == Some(index) || self.commit < index.max(lead.first) {
            return;
        }
        lead.settled = Some(index);
        self.settle_membership(out);
    }

    #[cold]
    fn settle_membership(&mut self, out: &mut Actions) {
        self.dismiss(out);
        let latest = self.membership.latest();
        if !latest.is_joint() {
            if !latest.is_voter(self.config.id) {
                self.resign(out);
            }
        } else if latest.auto_leave {
            planted!("joint-is-not-left" => return);
            // Append the final configuration. This also completes a joint change that an earlier leader started
            // (trap 17).
            let next = left(latest);
            self.append_configuration(next);
        }
    }

    /// Stops replicating to removed members. Each of them first gets a final empty append, which tells it that
    /// its removal is committed, provided that it has the removal entry. A peer that is receiving a snapshot
    /// gets no message.
    fn dismiss(&mut self, out: &mut Actions) {
        let (term, commit) = (self.hard.term, self.commit);
        let State::Leader(lead) = &mut self.state else { return };
        let members = &self.membership.latest().members;
        let removal = self.membership.latest_index();
        for (to, peer) in lead.peers.iter().filter(|(id, _)| !members.contains_key(id)) {
            let (index, commit) = match &peer.sending {
                Sending::Replicate(_) => (peer.next - 1, commit),
                // The leader does not know how much of the log this peer has, for example because the peer is
                // the former leader. Refer to the removal entry itself.
                Sending::Probe { .. } => (removal, removal),
                Sending::Snapshot(_) => continue,
            };
            let Some(at) = self.log.term(index) else { continue };
            let previous = LogId::new(at, index);
            let message = Message::Append { term, previous, entries: Entries::empty(), commit };
            out.push(Action::Send { to, message });
        }
        lead.peers.retain(|id| members.contains_key(&id));
    }

    /// Returns whether this node may start an election.
    ///
    /// The node must be a voter in the committed configuration or in a later configuration. A node whose
    /// removal is not committed yet may thus still campaign, because it may have the only log that can commit
    /// the removal. It then does not count its own vote (dissertation §4.2.2, trap 19).
    ///
    /// A node that is installing a snapshot does not campaign, because its log is about to be replaced (trap
    /// 5). A configuration that has this node's id with a different disk gives this node no vote (trap 25). A
    /// replacement node may see such a configuration, which refers to its predecessor, while it catches up.
    pub(super) fn may_campaign(&self) -> bool {
        let (me, disk) = (self.config.id, self.disk);
        let mut is_installing = self.incoming.as_ref().is_some_and(|incoming| incoming.installing);
        planted!("installing-node-campaigns" => is_installing = false);
        if is_installing {
            return false;
        }
        let mut since = self.commit;
        planted!("removed-node-never-campaigns" => since = LogIndex::MAX);
        // If the latest configuration has this id with a different disk, that member has replaced this node. A
        // replacement is added only after the removal is committed, so older configurations give this node no
        // vote.
        let is_replaced = self.membership.latest().names_twin(me, disk);
        let has_vote = |c: &Configuration| {
            planted!("fresh-disk-inherits-a-vote" => return c.is_voter(me));
            c.is_voter(me) && c.names(me, disk)
        };
        !is_replaced && self.membership.since(since).any(has_vote)
    }

    /// Returns whether this node has been removed from the cluster. The node must have been a member since it
    /// started, must be in no current configuration, and must know of no leader, as happens after an election
    /// timeout of silence.
    ///
    /// Finding the removal in the log is not enough. A node that was removed and added again with the same disk
    /// reads the removal first, and its leader may fail before the later entries arrive. The last message from
    /// a leader must therefore also have been the final append that a removed node gets.
    ///
    /// In a group that [sleeps](Self::sleep_after), a node that has missed its removal is told of it by the members.
    pub fn is_removed(&self) -> bool {
        let mut is_dismissed = self.is_dismissed;
        planted!("silence-is-dismissal" => is_dismissed = true);
        self.was_member
            && self.leader.is_none()
            && ((is_dismissed && self.is_outside()) || self.is_told_of_removal())
    }

    /// Returns whether this node was a member, but is in no current configuration according to its own log.
    /// Unlike `is_removed`, this does not wait for the leader's confirmation.
    pub(crate) fn was_removed(&self) -> bool {
        self.was_member && self.is_outside()
    }

    /// Returns whether this node, with its disk id, is absent from the committed configuration and from all
    /// later configurations.
    pub(super) fn is_outside(&self) -> bool {
        let (me, disk) = (self.config.id, self.disk);
        self.membership.since(self.commit).all(|configuration| !configuration.names(me, disk))
    }

    /// Returns all nodes that this node may have to communicate with, each with its newest addresses. These are
    /// the members of the committed configuration and of all later configurations. A node whose removal is not
    /// committed yet is included, because it may still be the leader.
    pub fn acquaintances(&self) -> BTreeMap<NodeId, &Member> {
        let known = self.membership.since(self.commit).flat_map(|configuration| &configuration.members);
        gather(known.map(|(&id, member)| (id, member)))
    }
}
