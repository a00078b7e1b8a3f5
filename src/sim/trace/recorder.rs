//! Stores the events of a trace. Nodes do not report what a step changed, so the recorder derives that by
//! comparing each node's state with its state after the previous step.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use smallvec::SmallVec;

use super::event::{Change, LogChange, MessageId, State, Step, TraceEvent, What};
use super::said::{EntryMark, Said};
use crate::raft::{LogIndex, NodeId, Raft, Role, Status, Term};
use crate::sim::clock::Clock;
use crate::sim::network::{Network, Region, Weather};
use crate::time::Micros;

/// Stores the most recent events of a run, up to a limit, along with the last known state of each node and of
/// the network.
#[derive(Debug)]
pub(in crate::sim) struct Recorder {
    limit: usize,
    events: VecDeque<TraceEvent>,
    forgotten: u64,
    nodes: BTreeMap<NodeId, Known>,
    cut: BTreeSet<(NodeId, NodeId)>,
    weather: Vec<(Option<Region>, Weather)>,
    conditions: BTreeMap<NodeId, Condition>,
}

/// The settings through which a scenario injects faults into a machine: its clock, a suspension, and a
/// slowdown.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(in crate::sim) struct Condition {
    pub(in crate::sim) clock: Clock,
    pub(in crate::sim) paused_until: Micros,
    pub(in crate::sim) slowness: u64,
}

/// The recorder's last known state of one node, with which the next step is compared.
#[derive(Debug, Default)]
struct Known {
    /// The Raft state after the node's last step, or `None` if it has not been stepped since it started.
    state: Option<Arc<State>>,
    /// The term of each entry in the node's log, starting at index `state.first`.
    terms: Vec<Term>,
    /// The messages that have arrived at the node but that it has not processed yet.
    inbox: Vec<Arrival>,
}

#[derive(Debug)]
struct Arrival {
    message: MessageId,
    from: NodeId,
    at: Micros,
    payload: Bytes,
}

impl Recorder {
    pub(super) fn new(limit: usize) -> Self {
        Self {
            limit,
            events: VecDeque::new(),
            forgotten: 0,
            nodes: BTreeMap::new(),
            cut: BTreeSet::new(),
            weather: [(None, Weather::FAIR)].into(),
            conditions: BTreeMap::new(),
        }
    }

    pub(super) fn events(&self) -> impl ExactSizeIterator<Item = &TraceEvent> {
        self.events.iter()
    }

    /// Returns the number of events that were dropped because of the limit.
    pub(super) fn forgotten(&self) -> u64 {
        self.forgotten
    }

    pub(super) fn take(&mut self) -> Vec<TraceEvent> {
        core::mem::take(&mut self.events).into()
    }

    pub(super) fn push(&mut self, at: Micros, node: Option<NodeId>, what: What) {
        if self.events.len() >= self.limit {
            self.events.pop_front();
            self.forgotten += 1;
        }
        self.events.push_back(TraceEvent { at, node, what });
    }

    /// Records that a message has arrived at a running node, which will process it in its next step.
    pub(in crate::sim) fn arrived(
        &mut self,
        at: Micros,
        node: NodeId,
        from: NodeId,
        message: MessageId,
        payload: Bytes,
    ) {
        let known = self.nodes.entry(node).or_default();
        known.inbox.push(Arrival { message, from, at, payload });
    }

    /// Forgets the known state and the pending messages of `node`, because its process has ended.
    pub(in crate::sim) fn process_ended(&mut self, node: NodeId) {
        self.nodes.remove(&node);
    }

    /// Records a step of `node`: a `Receive` event for each pending message, and then a `Step` event with the
    /// changes. `core` holds the Raft core, its status and the state machine's digest, or is `None` if the node
    /// has no core yet.
    pub(in crate::sim) fn stepped(&mut self, at: Micros, node: NodeId, core: Option<(&Raft, Status, u128)>) {
        let inbox = core::mem::take(&mut self.nodes.entry(node).or_default().inbox);
        let heard = !inbox.is_empty();
        for Arrival { message, from, at: arrived, payload } in inbox {
            let said = Arc::new(Said::read(&payload));
            self.push(at, Some(node), What::Receive { message, from, arrived, said });
        }
        let Some((raft, status, digest)) = core else { return };
        let known = self.nodes.entry(node).or_default();
        let state = state_of(raft, status, digest);
        if known.state.as_deref() == Some(&state) {
            if let Some(state) = known.state.clone().filter(|_| heard) {
                let step = Step { changes: SmallVec::new(), state, log: None };
                self.push(at, Some(node), What::Step(step.into()));
            }
            return;
        }
        let (log, truncated) = known.follow_log(raft, &state);
        let mut changes = changes(known.state.as_deref(), &state);
        if truncated {
            changes.push(Change::TruncateLog);
        }
        changes.sort_unstable();
        let state = Arc::new(state);
        known.state = Some(state.clone());
        self.push(at, Some(node), What::Step(Step { changes, state, log }.into()));
    }

    /// Records an event for each change to the network's partitions or conditions since the previous call.
    pub(in crate::sim) fn look_at_network(&mut self, at: Micros, network: &Network) {
        if self.cut != *network.cuts() {
            self.cut.clone_from(network.cuts());
            let cut = self.cut.iter().copied().collect();
            self.push(at, None, What::Partition { cut });
        }
        if !network.weathers().eq(self.weather.iter().copied()) {
            let before = core::mem::replace(&mut self.weather, network.weathers().collect());
            // If a region's own conditions were removed, the default conditions apply there again, so report
            // the default once more.
            let cleared = self.weather.len() < before.len();
            for (region, weather) in self.weather.clone() {
                if !before.contains(&(region, weather)) || (cleared && region.is_none()) {
                    self.push(at, None, What::Weather { region, weather });
                }
            }
        }
    }

    /// Records an event for each change to a machine's clock, speed or suspension since the previous call.
    pub(in crate::sim) fn look_at_machine(&mut self, at: Micros, node: NodeId, mut now: Condition) {
        if now.paused_until <= at {
            now.paused_until = 0;
        }
        let before = self.conditions.insert(node, now);
        if before == Some(now) {
            return;
        }
        let before = before.unwrap_or(Condition { clock: now.clock, paused_until: 0, slowness: 100 });
        if now.clock != before.clock {
            self.push(at, Some(node), What::SetClock { before: before.clock, after: now.clock });
        }
        if now.slowness != before.slowness {
            self.push(at, Some(node), What::Slow { percent: now.slowness });
        }
        match now.paused_until {
            until if until == before.paused_until => {}
            0 => self.push(at, Some(node), What::Resume),
            until => self.push(at, Some(node), What::Pause { until }),
        }
    }
}

impl Known {
    /// Updates `terms` to match the core's log. Returns the change to the log's tail, if any, and whether
    /// entries were truncated.
    fn follow_log(&mut self, raft: &Raft, state: &State) -> (Option<LogChange>, bool) {
        let (first, last) = (state.first, state.last.index);
        let (known_first, known_last) = match &self.state {
            Some(before) => (before.first, before.last.index),
            None => (first, first.saturating_sub(1)),
        };
        let end = known_last.min(last);
        let term = |index: LogIndex| raft.entries(index, index).next().map(|entry| entry.id.term);
        let known = |index: LogIndex| self.terms.get((index - known_first) as usize).copied();
        // Search backwards for the last entry whose term is unchanged. By Raft's Log Matching property, all
        // earlier entries are unchanged too.
        let agreed = (first.max(known_first)..=end).rev().find(|&index| known(index) == term(index));
        let after = agreed.unwrap_or(first.max(known_first).saturating_sub(1)).max(first.saturating_sub(1));
        let truncated = after < end;
        let entries: Vec<EntryMark> = raft.entries(after + 1, last).map(EntryMark::of).collect();
        let gone = (first.saturating_sub(known_first) as usize).min(self.terms.len());
        self.terms.drain(..gone);
        self.terms.truncate((after + 1 - first) as usize);
        self.terms.extend(entries.iter().map(|mark| mark.term));
        let changed = truncated || !entries.is_empty() || known_last > last;
        (changed.then_some(LogChange { after, entries }), truncated || known_last > last)
    }
}

fn state_of(raft: &Raft, status: Status, digest: u128) -> State {
    let configuration = raft.configuration();
    State {
        role: status.role,
        term: status.term,
        vote: status.vote,
        leader: status.leader,
        commit: status.commit,
        applied: status.applied,
        persisted: status.persisted,
        first: status.first_index,
        last: status.last,
        snapshot: status.snapshot.map(|snapshot| snapshot.last),
        voters: configuration.voters.clone(),
        outgoing: configuration.outgoing.clone(),
        digest,
    }
}

/// Returns the changes between two states of a node. Log truncation is not included, because only `follow_log`
/// can detect it.
fn changes(before: Option<&State>, now: &State) -> SmallVec<[Change; 4]> {
    let Some(before) = before else { return SmallVec::from_slice(&[Change::Recover]) };
    let new_term = now.term > before.term;
    let role = match (before.role, now.role) {
        (Role::Leader, Role::Leader) if !new_term => None,
        (_, Role::Leader) => Some(Change::BecomeLeader),
        (Role::Candidate, Role::Candidate) if !new_term => None,
        (_, Role::Candidate) => Some(Change::Timeout),
        (Role::PreCandidate, Role::PreCandidate) => None,
        (_, Role::PreCandidate) => Some(Change::BecomePreCandidate),
        (Role::Leader, Role::Follower) => Some(Change::StepDown),
        (Role::Candidate | Role::PreCandidate, Role::Follower) => Some(Change::BecomeFollower),
        _ => None,
    };
    let voted = now.vote.is_some() && (new_term || now.vote != before.vote);
    let snapshot = now.snapshot != before.snapshot;
    let installed = snapshot && now.snapshot.is_some_and(|last| last.index > before.applied);
    let configuration = (&now.voters, &now.outgoing) != (&before.voters, &before.outgoing);
    let all = [
        (new_term, Change::UpdateTerm),
        (voted && now.role == Role::Follower, Change::GrantVote),
        (
            now.role == Role::Follower && now.leader.is_some() && now.leader != before.leader,
            Change::FollowLeader,
        ),
        (installed, Change::InstallSnapshot),
        (snapshot && !installed, Change::TakeSnapshot),
        (configuration, Change::ChangeConfiguration),
        (now.commit > before.commit, Change::AdvanceCommit),
        (now.last > before.last && !installed, Change::AppendLog),
        (now.persisted > before.persisted, Change::PersistLog),
        (now.applied > before.applied, Change::Apply),
    ];
    let rest = all.into_iter().filter_map(|(is_so, change)| is_so.then_some(change));
    role.into_iter().chain(rest).collect()
}
