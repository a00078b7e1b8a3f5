//! Additions to the public test cluster that only this crate's tests need: a trace of actions, counts of what a
//! run has covered, and a shadow core that checks that batching events does not change the result.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::super::*;
use super::text;
use crate::raft::progress::{Progress, Sending};
pub(super) use crate::raft::testing::cluster::Member;
pub(super) use crate::raft::testing::{Cluster, Flight, WALL, configuration, member};

#[derive(Debug, Default)]
pub(crate) struct Observer {
    /// The shadow core of each member, created when the member starts. `None` disables the shadow check.
    pub(super) shadows: Option<BTreeMap<NodeId, Shadow>>,
    /// The number of times that each of the [`KINDS`] of action has occurred.
    pub(super) counts: BTreeMap<&'static str, usize>,
    /// A line of text for each action, recorded while `tracing` is set.
    pub(super) trace: Vec<String>,
    pub(super) tracing: bool,
    last_read: ReadId,
    last_transfer: TransferId,
}

/// A second core that receives the same events as a member, but one at a time instead of in batches. Both cores
/// must reach the same state. The shadow numbers its disk writes, heartbeat rounds and read queries
/// differently, so the maps translate these ids.
#[derive(Debug)]
pub(super) struct Shadow {
    raft: Raft,
    writes: BTreeMap<PersistId, PersistId>,
    rounds: BTreeMap<(Term, Round), Round>,
    queries: BTreeMap<u64, u64>,
}

impl Observer {
    pub(crate) fn started(&mut self, config: &Config, recovered: Recovered, now: Now) {
        if let Some(shadows) = &mut self.shadows {
            let raft = Raft::new(config.clone(), recovered, now).unwrap();
            shadows.insert(
                config.id,
                Shadow { raft, writes: [(0, 0)].into(), rounds: [].into(), queries: [].into() },
            );
        }
    }

    pub(crate) fn stepped(&mut self, member: &Member, now: Now, events: &[Event], out: &Actions) {
        let id = member.config.id;
        if let Some(shadow) = self.shadows.as_mut().and_then(|all| all.get_mut(&id)) {
            shadow.follow(member.raft.as_ref().unwrap(), now, events, out);
        }
        if self.tracing {
            self.trace.extend(out.iter().filter_map(text::action).map(|line| format!("{id:?} {line}")));
        }
        let pending = member.writes.iter().rev().find_map(|write| write.entries.last_id());
        let end = pending.or(member.disk.entries.last().map(|entry| entry.id)).map_or(0, |id| id.index);
        let cuts = |write: &Persist| write.entries.first().is_some_and(|entry| entry.id.index <= end);
        let truncations = out.iter().filter(|it| matches!(it, Action::Persist(write) if cuts(write)));
        let saves =
            events.iter().filter(|it| matches!(it, Event::Snapshotted { .. })).map(|_| "own snapshot");
        for kind in out.iter().filter_map(kind).chain(truncations.map(|_| "truncation")).chain(saves) {
            *self.counts.entry(kind).or_default() += 1;
        }
    }
}

/// Constructors for request events with fresh ids. The caller passes the events to `step`, possibly several in
/// one batch.
impl Cluster {
    pub(super) fn proposal(&mut self, data: Bytes) -> Event {
        self.last_proposal += 1;
        Event::Propose { proposal: self.last_proposal, data }
    }

    pub(super) fn reconfigure(&mut self, change: Change) -> Event {
        self.last_proposal += 1;
        Event::Reconfigure { proposal: self.last_proposal, change }
    }

    pub(super) fn transfer(&mut self, to: Option<NodeId>) -> Event {
        self.observer.last_transfer += 1;
        Event::Transfer { transfer: self.observer.last_transfer, to }
    }

    pub(super) fn read(&mut self) -> Event {
        self.observer.last_read += 1;
        Event::Read { read: self.observer.last_read }
    }

    /// Corrupts the snapshot data that member `id` has received so far.
    pub(super) fn spoil(&mut self, id: NodeId) {
        for file in self.members.get_mut(&id).unwrap().temporary.values_mut() {
            file.iter_mut().for_each(|byte| *byte ^= 1);
        }
    }
}

/// The kinds of action that the random runs must cover. The random test fails if any kind never occurs.
pub(super) const KINDS: [&str; 25] = [
    "leader",
    "rejection",
    "chunk",
    "resumed",
    "corrupt",
    "switch, log replaced",
    "own snapshot",
    "dropped",
    "read ready",
    "read aborted",
    "reads full",
    "uncommitted full",
    "refused",
    "truncation",
    "joint",
    "simple change",
    "not caught up",
    "could not commit",
    "unreachable",
    "change under way",
    "handed over",
    "not handed over",
    "refused by transfer",
    "vote by transfer",
    "asked the leader",
];

fn kind(action: &Action) -> Option<&'static str> {
    Some(match action {
        Action::RoleChanged(change) if change.role == Role::Leader => "leader",
        Action::Send { message: Message::AppendRejected { .. }, .. } => "rejection",
        Action::Send {
            message: Message::SnapshotReply { progress: SnapshotProgress::Corrupt, .. }, ..
        } => "corrupt",
        Action::SendSnapshotChunk { offset: 0, .. } => "chunk",
        Action::SendSnapshotChunk { .. } => "resumed",
        Action::DropSnapshot { .. } => "dropped",
        Action::ReadReady { .. } => "read ready",
        Action::ReadAborted { reason: Refusal::ReadsFull, .. } => "reads full",
        Action::ReadAborted { .. } => "read aborted",
        Action::ProposalRefused { reason: Refusal::UncommittedFull, .. } => "uncommitted full",
        Action::ProposalRefused { reason: Refusal::Transferring(_), .. } => "refused by transfer",
        Action::ProposalRefused { reason: Refusal::Change(reason), .. } => match reason {
            ChangeRefused::NotCaughtUp { .. } => "not caught up",
            ChangeRefused::Unreachable(_) => "unreachable",
            ChangeRefused::CouldNotCommit { .. } => "could not commit",
            ChangeRefused::UnderWay { .. } => "change under way",
            _ => return None,
        },
        Action::ProposalRefused { .. } => "refused",
        Action::TransferEnded { outcome: Ok(()), .. } => "handed over",
        Action::TransferEnded { outcome: Err(TransferFailed::NotLeader(_)), .. } => return None,
        Action::TransferEnded { .. } => "not handed over",
        Action::Send { message: Message::Vote { transfer: true, .. }, .. } => "vote by transfer",
        Action::Send { message: Message::ReadIndex { .. }, .. } => "asked the leader",
        Action::Apply(entries) => {
            let last = entries.iter().rev().find(|entry| entry.kind == EntryKind::Configuration)?;
            match Configuration::from_cbor(&last.data) {
                Ok(configuration) if configuration.is_joint() => "joint",
                Ok(_) => "simple change",
                Err(_) => return None,
            }
        }
        Action::Persist(Persist { snapshot: Some(switch), .. }) if !switch.keeps_suffix => {
            "switch, log replaced"
        }
        _ => return None,
    })
}

impl Shadow {
    /// Translates a heartbeat round number of the main core into the shadow's numbering. Only the last round of
    /// each batch is recorded, so other rounds are computed as an offset from the latest recorded round before
    /// them.
    fn round(&self, term: Term, round: Round) -> Round {
        let known = self.rounds.range(..=(term, round)).next_back().filter(|(key, _)| key.0 == term);
        known.map_or(round, |(&(_, main), &shadow)| shadow + (round - main))
    }

    /// Replays a batch of `events` on the shadow one event at a time, translating the ids of writes, rounds and
    /// queries. Asserts that the shadow ends with the same notifications, term, vote, status, configuration and
    /// log as `main`, which processed the whole batch in one step and produced `out`.
    fn follow(&mut self, main: &Raft, now: Now, events: &[Event], out: &Actions) {
        let mut answers = Vec::new();
        let step = |raft: &mut Raft, event: Option<Event>, answers: &mut Vec<String>| {
            let mut out = Actions::new();
            raft.step_into(now, event, &mut out);
            answers.extend(out.iter().filter_map(answer));
        };
        if events.is_empty() {
            step(&mut self.raft, None, &mut answers);
        }
        for event in events {
            let event = match event.clone() {
                Event::Persisted { id } => Event::Persisted { id: self.writes[&id] },
                Event::Receive { from, message: Message::HeartbeatReply { term, round, wall } } => {
                    let round = self.round(term, round);
                    Event::Receive { from, message: Message::HeartbeatReply { term, round, wall } }
                }
                Event::Receive { from, message: Message::LeaseGranted { term, round } } => {
                    let round = self.round(term, round);
                    Event::Receive { from, message: Message::LeaseGranted { term, round } }
                }
                Event::Receive { from, message: Message::ReadIndexReply { term, mut query, index } } => {
                    if query.life == self.raft.life {
                        query.number = self.queries.get(&query.number).copied().unwrap_or(query.number);
                    }
                    Event::Receive { from, message: Message::ReadIndexReply { term, query, index } }
                }
                event => event,
            };
            step(&mut self.raft, Some(event), &mut answers);
        }
        self.writes.insert(main.writes.issued(), self.raft.writes.issued());
        if let (State::Leader(main_lead), State::Leader(lead)) = (&main.state, &mut self.raft.state) {
            self.rounds.insert((main.hard.term, main_lead.round), lead.round);
            // The shadow sends smaller appends, so it may begin a transfer at another moment than the main core. Only the
            // chunks of the main core travel, so the shadow must expect the replies to those.
            let transfer = |peer: &Progress| match &peer.sending {
                Sending::Snapshot(transfer) => Some(transfer.meta.id),
                Sending::Probe { .. } | Sending::Replicate(_) => None,
            };
            for (id, peer) in lead.peers.iter_mut() {
                if let Some(real) = main_lead.peers.get(id).filter(|real| transfer(real) != transfer(peer)) {
                    (peer.sending, peer.next) = (real.sending.clone(), real.next);
                }
            }
        }
        self.queries.insert(main.queries.last, self.raft.queries.last);
        let mut batch: Vec<String> = out.iter().filter_map(answer).collect();
        batch.sort();
        answers.sort();
        assert_eq!(batch, answers, "in one batch: answers to {events:?}");
        assert_eq!(main.hard, self.raft.hard, "in one batch: term and vote after {events:?}");
        assert_eq!(main.status(), self.raft.status(), "in one batch: state after {events:?}");
        assert_eq!(main.configuration(), self.raft.configuration());
        let entries = |raft: &Raft| raft.log.between(0, LogIndex::MAX - 1).cloned().collect::<Vec<_>>();
        assert_eq!(entries(main), entries(&self.raft), "in one batch: log after {events:?}");
    }
}

/// Formats `action` for comparison between a core and its shadow, if it is a notification to the core's caller.
/// Returns `None` for the other actions, such as log writes, messages and applied entries.
fn answer(action: &Action) -> Option<String> {
    match action {
        Action::Proposed { .. }
        | Action::ProposalRefused { .. }
        | Action::ReadReady { .. }
        | Action::ReadAborted { .. }
        | Action::TransferEnded { .. }
        | Action::Halt(_)
        | Action::WriteSnapshotChunk { .. }
        | Action::InstallSnapshot { .. }
        | Action::SwitchSnapshot { .. }
        | Action::DropSnapshot { .. } => Some(format!("{action:?}")),
        _ => None,
    }
}
