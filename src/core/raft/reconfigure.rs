//! Changes of the membership (dissertation §4): when one may be appended, and what happens when it
//! takes effect and when it is committed.
//!
//! A configuration takes effect when it is appended. Until it is committed, removed members still
//! take part: a removed leader continues to lead without its own vote (§4.2.2), and removed nodes
//! receive the log, so that they learn of their removal.

use alloc::collections::BTreeMap;

use super::change::left;
use super::progress::{Progress, Sending};
use super::quorum::majority;
use super::role::State;
use super::{
    Action, Actions, Change, ChangeRefused, Configuration, Entries, EntryKind, LogId, LogIndex, Member,
    Message, NodeId, ProposalId, Raft, Refusal, Version,
};

impl Raft {
    /// A change at a leader. It is appended and takes effect, or is refused, in this step.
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

    /// A raise of the version at a leader. It follows the rules for changes of the membership
    /// (traps 15 and 16): one at a time, and only after the leader has committed an entry of its
    /// own term.
    pub(super) fn on_raise(&mut self, proposal: ProposalId, version: Version, out: &mut Actions) {
        let State::Leader(lead) = &self.state else { return };
        let checked = match &lead.handover {
            Some(handover) => Err(Refusal::Transferring(handover.to)),
            None => self.check_alone(false).map_err(Refusal::Change),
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

    /// Checks that no other change of membership or version is in progress. A change that `leaves`
    /// a joint configuration is allowed during it.
    fn check_alone(&self, leaves: bool) -> Result<(), ChangeRefused> {
        let State::Leader(lead) = &self.state else { return Err(ChangeRefused::TooEarly) };
        // Changes of two leaders might have majorities that do not overlap, unless the later leader
        // has committed an entry after the earlier leader's change (trap 15).
        let mut is_early = self.commit < lead.first;
        planted!("change-before-an-own-entry" => is_early = false);
        if is_early {
            return Err(ChangeRefused::TooEarly);
        }
        let index = self.membership.latest_index();
        let mut overlaps = index > self.commit || (self.membership.latest().is_joint() && !leaves);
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

    /// The configuration that would result.
    fn check_change(&self, change: &Change) -> Result<Configuration, ChangeRefused> {
        let current = self.membership.latest();
        self.check_alone(change.steps.is_empty() && !current.auto_leave)?;
        let next = change.apply(current)?;
        if !change.force {
            change.promoted().try_for_each(|id| self.check_caught_up(id))?;
            self.check_reachable(&next.voters)?;
            self.check_reachable(&next.outgoing)?;
        }
        Ok(next)
    }

    /// Whether a learner is reachable and has enough of the log that its vote delays nothing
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

    /// Whether a majority of these voters is reachable (trap 20).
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

    fn progress_of(&self, id: NodeId) -> Option<&Progress> {
        match &self.state {
            State::Leader(lead) => lead.peers.get(id),
            State::Follower | State::PreCandidate(_) | State::Candidate(_) => None,
        }
    }

    /// Whether this leader has heard the peer within an election timeout, and in this term. The
    /// time that a new leader gives every peer does not count here.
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

    /// The leader's configuration changed. New members receive the log, and majorities are counted
    /// again (trap 18).
    fn configuration_switched(&mut self) {
        let (me, next) = (self.config.id, self.log.last().index + 1);
        // New members were not heard yet.
        let contact = self.now.mono.saturating_sub(self.config.election_timeout);
        let State::Leader(lead) = &mut self.state else { return };
        for &id in self.membership.latest().members.keys().filter(|&&id| id != me) {
            lead.peers.add(id, Progress::new(next, contact));
        }
        lead.stamp = None;
        lead.beat_at = lead.beat_at.min(self.now.mono.saturating_add(self.config.heartbeat_interval));
        lead.lease.lose();
        // Reads are counted again at the end of the batch.
        planted!("switch-counts-nothing-anew" => return);
        self.advance_commit();
    }

    /// Runs when the current configuration is committed: leaves a joint one, releases removed
    /// members, and lets a leader without a vote transfer its leadership. Checked after each event,
    /// so that a batch produces the same log as its events one by one.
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
            // A new leader completes what its predecessor began (trap 17).
            let next = left(latest);
            self.append_configuration(next);
        }
    }

    /// Releases removed members. The last message tells those that have the entry of their removal
    /// that it is committed.
    fn dismiss(&mut self, out: &mut Actions) {
        let (term, commit) = (self.hard.term, self.commit);
        let State::Leader(lead) = &mut self.state else { return };
        let members = &self.membership.latest().members;
        let removal = self.membership.latest_index();
        for (to, peer) in lead.peers.iter().filter(|(id, _)| !members.contains_key(id)) {
            let (index, commit) = match &peer.sending {
                Sending::Replicate(_) => (peer.next - 1, commit),
                // For example a former leader, whose log this one does not know yet.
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

    /// Whether this node may campaign. It needs a vote in the current configuration, or in an
    /// earlier one that may still apply: such a node may have the only log that can commit its own
    /// removal. It then does not count itself (dissertation §4.2.2, trap 19).
    ///
    /// A node that is installing a snapshot does not campaign, because its log is about to be
    /// replaced (trap 5). If a configuration has this node's id with another disk, this node has no
    /// vote there (trap 25). A new node may read such a configuration of its predecessor while it
    /// catches up.
    pub(super) fn may_campaign(&self) -> bool {
        let (me, disk) = (self.config.id, self.disk);
        let mut is_installing = self.incoming.as_ref().is_some_and(|incoming| incoming.installing);
        planted!("installing-node-campaigns" => is_installing = false);
        if is_installing {
            return false;
        }
        let mut since = self.commit;
        planted!("removed-node-never-campaigns" => since = LogIndex::MAX);
        // The node that took this one's place was added after the removal of this disk was
        // committed.
        let is_replaced = self.membership.latest().names_twin(me, disk);
        let has_vote = |c: &Configuration| {
            planted!("fresh-disk-inherits-a-vote" => return c.is_voter(me));
            c.is_voter(me) && c.names(me, disk)
        };
        !is_replaced && self.membership.since(since).any(has_vote)
    }

    /// Whether this node was a member in this incarnation, was removed, and has heard no leader for
    /// an election timeout.
    ///
    /// Reading the removal in the log is not enough. A node that was added again with the same disk
    /// reads the removal first, and its leader may fail before the rest arrives. So the leader that
    /// removed this node must also have sent its last message, and nothing since.
    pub fn is_removed(&self) -> bool {
        let mut is_dismissed = self.is_dismissed;
        planted!("silence-is-dismissal" => is_dismissed = true);
        self.was_member && self.leader.is_none() && is_dismissed && self.is_outside()
    }

    /// Whether this node was a member with this disk and is none now, as far as it knows.
    pub(crate) fn was_removed(&self) -> bool {
        self.was_member && self.is_outside()
    }

    /// Whether neither the committed configuration nor a later one has this node with its disk.
    pub(super) fn is_outside(&self) -> bool {
        let (me, disk) = (self.config.id, self.disk);
        self.membership.since(self.commit).all(|configuration| !configuration.names(me, disk))
    }

    /// All nodes that this node may have to communicate with, with their newest addresses: the
    /// members of the committed configuration and of all later ones. Until a removal is committed,
    /// the removed node may lead.
    pub fn acquaintances(&self) -> BTreeMap<NodeId, &Member> {
        let known = self.membership.since(self.commit).flat_map(|configuration| &configuration.members);
        known.map(|(&id, member)| (id, member)).collect()
    }
}
