//! Checks that nodes persist state before they acknowledge it: a vote, an acknowledgement of entries or a
//! heartbeat reply must not be sent before the data behind it is durable.
//!
//! Each such frame implies a *claim* about the sender's disk. Claims are checked three times, always from
//! outside the node:
//!
//! * When the frame is sent: a node never grants two votes in a term, and never acknowledges entries that its
//!   log does not have.
//! * For a random sample of frames, also when they are sent: recovery runs on an image of the disk without any
//!   data that was not fsynced, and must find the claimed state.
//! * When the node restarts: it must recover everything that it ever acknowledged.

use std::collections::BTreeMap;

use super::ledger::{Ledger, Log};
use crate::internal::peer::PeerMessage;
use crate::raft::{DiskId, HardState, LogIndex, Message, NodeId, Recovered, SnapshotProgress, Status, Term};
use crate::sim::network::{Kind, Kinds};

/// The kinds of frames that may imply durable state on the sender. [`Promises::leaves`] decides whether a
/// particular frame does.
pub(super) const PROMISING: Kinds = Kinds::of(&[
    Kind::Vote,
    Kind::VoteReply,
    Kind::HeartbeatReply,
    Kind::AppendAccepted,
    Kind::SnapshotReply,
]);

/// The state that must be durable on a node's disk by the time that it sends a certain frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Claim {
    /// The minimum term on disk. If the disk has exactly this term, it must also have this vote, if a vote is
    /// given.
    vote: HardState,
    /// The index up to which the log must be durable, and the log's cumulative hash at that index. The hash is
    /// `None` if a snapshot covers the entry.
    log: Option<(LogIndex, Option<u64>)>,
}

/// The votes and log positions that each node has acknowledged to its peers.
#[derive(Debug, Default)]
pub(super) struct Promises {
    /// The candidate that got the vote of each disk in each term. Votes are keyed by disk, because a node with
    /// a new disk is a different voter.
    votes: BTreeMap<(Option<DiskId>, Term), NodeId>,
    made: BTreeMap<NodeId, Claim>,
}

impl Promises {
    /// Records a message that the node `from` sends, and returns the state that must then be durable on its
    /// disk, if any. Fails on a second vote in one term, or on an acknowledgement of entries that the log
    /// lacks.
    pub(super) fn leaves(
        &mut self,
        (from, disk): (NodeId, Option<DiskId>),
        to: NodeId,
        message: &PeerMessage,
        log: &Log,
        ledger: &Ledger,
    ) -> Result<Option<Claim>, String> {
        let PeerMessage::Raft(message) = message else { return Ok(None) };
        let of_term = |vote| Claim { vote: HardState { term: message.term(), vote }, log: None };
        let claim = match message {
            Message::Vote { .. } => of_term(Some(from)),
            Message::VoteReply { granted: true, .. } | Message::VoteGranted { .. } => of_term(Some(to)),
            // A reply with round 0 only tells a stale leader that its term is over. It acknowledges nothing, so
            // it may be sent before the term is durable.
            Message::HeartbeatReply { round: 1.., .. } => of_term(None),
            Message::AppendAccepted { matched, .. } => {
                Claim { log: Some((*matched, acknowledged(*matched, log, ledger)?)), ..of_term(None) }
            }
            Message::SnapshotReply { progress: SnapshotProgress::Installed(index), .. } => {
                Claim { log: Some((*index, acknowledged(*index, log, ledger)?)), ..of_term(None) }
            }
            _ => return Ok(None),
        };
        if let HardState { term, vote: Some(vote) } = claim.vote {
            let first = *self.votes.entry((disk, term)).or_insert(vote);
            if first != vote {
                return Err(format!(
                    "one vote: in term {term} the vote went to {first:?}, now it goes to {vote:?}"
                ));
            }
        }
        let made = self.made.entry(from).or_default();
        if claim.vote.term > made.vote.term
            || (claim.vote.term == made.vote.term && claim.vote.vote.is_some())
        {
            made.vote = claim.vote;
        }
        if claim.log.map(|(index, _)| index) > made.log.map(|(index, _)| index) {
            made.log = claim.log;
        }
        Ok(Some(claim))
    }

    /// Records that `node` truncated its log at the index `from`, because of a conflict with a later leader.
    /// Its earlier acknowledgements then apply only to the entries before `from`.
    pub(super) fn cut(&mut self, node: NodeId, from: LogIndex, log: &Log, ledger: &Ledger) {
        let Some(claim) = self.made.get_mut(&node) else { return };
        if claim.log.is_some_and(|(index, _)| index >= from) {
            let index = from.saturating_sub(1);
            claim.log = (index > 0).then(|| (index, log.chain(ledger, index)));
        }
    }

    /// Forgets what `node` has acknowledged, because its disk was replaced or rolled back and that state is
    /// known to be lost.
    pub(super) fn disk_changed(&mut self, node: NodeId, disk: Option<DiskId>) {
        self.made.remove(&node);
        self.votes.retain(|(voter, _), _| *voter != disk);
    }

    /// Checks that a restarted node has recovered the term, vote and log entries that it acknowledged before
    /// the restart.
    pub(super) fn started(
        &self,
        node: NodeId,
        status: &Status,
        log: &Log,
        ledger: &Ledger,
    ) -> Result<(), String> {
        let Some(claim) = self.made.get(&node) else { return Ok(()) };
        let vote = HardState { term: status.term, vote: status.vote };
        check_vote(claim.vote, vote)?;
        let Some((index, Some(chain))) = claim.log else { return Ok(()) };
        if index < status.first_index || log.chain(ledger, index) == Some(chain) {
            return Ok(());
        }
        Err(format!(
            "promise: the log was acknowledged up to {index}, and came back as {:?} with {:?} there",
            status.last,
            log.position(index)
        ))
    }
}

/// Returns the cumulative hash of `log` at the acknowledged `index`. Fails if the log ends before `index`.
fn acknowledged(index: LogIndex, log: &Log, ledger: &Ledger) -> Result<Option<u64>, String> {
    if index > log.last.index {
        return Err(format!("promise: {index} is acknowledged, and the log ends with {:?}", log.last));
    }
    Ok(log.chain(ledger, index))
}

/// Checks that the term and vote `found` on a disk preserve the acknowledged state `promised`: the term is
/// later, or it is equal and any acknowledged vote is kept.
fn check_vote(promised: HardState, found: HardState) -> Result<(), String> {
    let is_kept = found.term > promised.term
        || (found.term == promised.term && (promised.vote.is_none() || promised.vote == found.vote));
    if is_kept {
        Ok(())
    } else {
        Err(format!("promise: {promised:?} was promised, and the disk says {found:?}"))
    }
}

impl Claim {
    /// Checks that the claimed term, vote and log entries are in `disk`, the state that recovery finds if all
    /// data that was not fsynced is lost.
    pub(super) fn is_held_by(&self, disk: &Recovered, ledger: &Ledger) -> Result<(), String> {
        check_vote(self.vote, disk.vote)?;
        let Some((index, Some(chain))) = self.log else { return Ok(()) };
        if ledger.holds(disk, index, chain) {
            return Ok(());
        }
        let last = disk.entries.last_id();
        let snapshot = disk.snapshot.as_ref().map_or(0, |snapshot| snapshot.id.last.index);
        Err(format!(
            "persistence: the log is acknowledged up to {index}, and synced up to {last:?} after snapshot {snapshot}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::{Entries, LogId, SnapshotId};

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);
    const C: NodeId = NodeId(3);

    fn grants(term: Term) -> PeerMessage {
        PeerMessage::Raft(Message::VoteReply { term, granted: true, wall: 0 })
    }

    #[test]
    fn checker_detects_a_second_vote_in_the_same_term() {
        let (mut promises, log, ledger) = (Promises::default(), Log::default(), Ledger::default());
        let mut leaves = |to, term| promises.leaves((A, Some(DiskId(1))), to, &grants(term), &log, &ledger);
        assert!(leaves(B, 1).is_ok() && leaves(B, 1).is_ok() && leaves(C, 2).is_ok());
        assert!(leaves(B, 2).is_err_and(|text| text.starts_with("one vote")));
    }

    #[test]
    fn checker_requires_a_durable_term_before_a_heartbeat_reply() {
        let (mut promises, log, ledger) = (Promises::default(), Log::default(), Ledger::default());
        let mut leaves = |round| {
            let message = PeerMessage::Raft(Message::HeartbeatReply { term: 3, round, wall: 0 });
            promises
                .leaves((A, Some(DiskId(1))), B, &message, &log, &ledger)
                .map(|claim| claim.map(|claim| claim.vote.term))
        };
        assert_eq!((leaves(0), leaves(1)), (Ok(None), Ok(Some(3))));
    }

    #[test]
    fn checker_knows_which_raft_messages_require_durable_state() {
        let (mut promises, log, ledger) = (Promises::default(), Log::default(), Ledger::default());
        let (term, last, entries) = (1, LogId::ZERO, Entries::empty());
        let snapshot = SnapshotId { last, checksum: 0 };
        let messages = [
            (Message::PreVote { term, last }, false),
            (Message::PreVoteReply { term, granted: true }, false),
            (Message::Vote { term, last, transfer: false }, true),
            (Message::VoteReply { term, granted: true, wall: 0 }, true),
            (Message::Append { term, previous: last, entries, commit: 0 }, false),
            (Message::AppendAccepted { term, matched: 0 }, true),
            (Message::AppendRejected { term, probed: 1, hint: last }, false),
            (Message::Heartbeat { term, round: 1, commit: 0 }, false),
            (Message::HeartbeatReply { term, round: 1, wall: 0 }, true),
            (Message::SnapshotReply { term, snapshot, progress: SnapshotProgress::Installed(0) }, true),
        ];
        for (from, (message, promising)) in (10..).map(NodeId).zip(messages) {
            let message = PeerMessage::Raft(message);
            let wire = message.seal(|_| bytes::Bytes::new()).0.concat();
            let kind = Kind::of(&wire[crate::codec::frame::FRAME_HEADER..]);
            let claim = promises
                .leaves((from, Some(DiskId(from.0.into()))), A, &message, &log, &ledger)
                .expect("a sound promise");
            assert_eq!((claim.is_some(), PROMISING.contains(kind)), (promising, promising), "{message:?}");
        }
    }

    #[test]
    fn checker_detects_an_acknowledgement_of_entries_missing_from_the_log() {
        let (mut promises, log, ledger) = (Promises::default(), Log::default(), Ledger::default());
        let message = PeerMessage::Raft(Message::AppendAccepted { term: 1, matched: 1 });
        let error =
            promises.leaves((A, Some(DiskId(1))), B, &message, &log, &ledger).expect_err("the log is empty");
        assert!(error.starts_with("promise"), "{error}");
    }

    #[test]
    fn vote_check_accepts_only_the_same_vote_or_a_later_term() {
        let promised = HardState { term: 3, vote: Some(B) };
        let kept = |term, vote| check_vote(promised, HardState { term, vote }).is_ok();
        assert!(kept(3, Some(B)) && kept(4, None));
        assert!(!kept(3, None) && !kept(3, Some(C)) && !kept(2, Some(B)));
    }
}
