//! A node in the model checker: a real Raft core, a model of its disk, and a minimal embedder that executes the
//! core's actions.
//!
//! The invariants that concern a single node are checked here after each of its steps. The most important is
//! that no message is sent before the data that it depends on is durable.

use std::collections::VecDeque;
use std::hash::{Hash, Hasher};

use bytes::Bytes;
use xxhash_rust::xxh3::Xxh3;

use super::bounds::Bounds;
use super::disk::Disk;
use crate::internal::methods::*;
use crate::raft::{
    Action, Actions, Config, Entry, EntryKind, Event, HardState, LogIndex, Message, NodeId, Raft, ReadId,
    Recovered, Role, SnapshotId, SnapshotMeta, SnapshotProgress, Stamp, Status,
};
use crate::sim::own_alarms_count;
use crate::time::{Micros, Now};

/// The election timeout. It is only a few microseconds, so that log time, which counts milliseconds, never
/// advances (see [`Raft::fingerprint`]).
const ELECTION_TIMEOUT: Micros = 4;

/// The time between two heartbeats.
const HEARTBEAT: Micros = 1;

/// A delay after which the election timer has certainly expired, whatever random timeout the core drew (see
/// [`Raft::fingerprint`]).
const SILENCE: Micros = 32 * ELECTION_TIMEOUT;

/// The delay after which a follower's last contact with its leader stops preventing it from voting for another
/// candidate.
pub(super) const LAPSE: Micros = ELECTION_TIMEOUT;

/// The delay after which a leader's next heartbeat is due.
pub(super) const BEAT: Micros = HEARTBEAT;

/// The length of a snapshot file in bytes. A snapshot fits in one chunk.
const SNAPSHOT_LEN: u64 = 1;

/// The bit of a state's hash that stands for its session. Each proposal is an attempt of the same command, and the bit is
/// set once that command or its void is applied. As a part of the hash, it travels in snapshots.
const HAS_OUTCOME: u64 = 1;

/// A message in flight between two nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Flight {
    pub(super) from: NodeId,
    pub(super) to: NodeId,
    pub(super) message: Message,
}

/// A snapshot job that the embedder has finished but not yet reported to the core.
#[derive(Debug, Clone, Hash)]
pub(super) enum Job {
    Written(SnapshotId, u64),
    Installed(SnapshotId),
}

/// A node in the model checker: a Raft core with its disk, clock and state machine.
#[derive(Debug, Clone)]
pub(super) struct Member {
    pub(super) id: NodeId,
    pub(super) raft: Raft,
    pub(super) disk: Disk,
    pub(super) jobs: VecDeque<Job>,
    config: Config,
    clock: Micros,
    may_sleep: bool,
    /// The state machine, modelled as its applied index and a hash of all entries applied so far.
    state: (LogIndex, u64),
    holds_trials: bool,
    /// The entries that wait to be applied. The first is a command on trial.
    backlog: VecDeque<Entry>,
    #[cfg(test)]
    pub(super) flaw: Option<super::tests::Flaw>,
}

/// The outputs of one step of a node, which the caller checks and applies to the cluster state.
#[derive(Debug, Default)]
pub(super) struct Effects {
    pub(super) sent: Vec<Flight>,
    pub(super) applied: Vec<Applied>,
    /// The reads that finished in this step, each with its read index, or `None` if it was aborted.
    pub(super) reads: Vec<(ReadId, Option<LogIndex>)>,
    /// The names of the notable events in this step, for the coverage counters.
    pub(super) reached: Vec<&'static str>,
    /// The first invariant that this step violated, if any.
    pub(super) broken: Option<String>,
}

/// A change to the state machine: an applied entry, or a switch to a snapshot.
#[derive(Debug)]
pub(super) enum Applied {
    Entry(Entry),
    Switch(SnapshotId),
}

impl Effects {
    fn broken(what: impl Into<String>) -> Self {
        Self { broken: Some(what.into()), ..Self::default() }
    }

    fn break_with(&mut self, what: impl Into<String>) {
        self.broken.get_or_insert_with(|| what.into());
    }
}

impl Member {
    /// Creates a founding member of a new cluster and runs its first step.
    pub(super) fn founded(id: NodeId, recovered: Recovered, bounds: &Bounds) -> Self {
        let config = Config {
            pre_vote: bounds.pre_vote,
            check_quorum: bounds.check_quorum,
            election_timeout: ELECTION_TIMEOUT,
            heartbeat_interval: HEARTBEAT,
            snapshot_chunk_bytes: SNAPSHOT_LEN,
            trailing_bytes: 0,
            commit_delay: 0,
            ..Config::new(id, 0)
        };
        let raft = core(&config, recovered.clone(), 0);
        let mut member = Self {
            id,
            raft,
            disk: Disk::founded(recovered),
            jobs: VecDeque::new(),
            config,
            clock: 0,
            may_sleep: false,
            state: (0, 0),
            holds_trials: bounds.budget.panics > 0,
            backlog: VecDeque::new(),
            #[cfg(test)]
            flaw: None,
        };
        member.step(None);
        member
    }

    /// Lets the node sleep as soon as it is idle, also after a restart.
    pub(super) fn let_sleep(&mut self) {
        self.may_sleep = true;
        self.raft.sleep_after(Some(0));
    }

    /// Lets so much time pass that the election timer fires. A sleeping follower has no timer, so it first gets the
    /// report that its leader is unreachable.
    pub(super) fn time_out(&mut self) -> Effects {
        if let Some(peer) = self.raft.status().leader.filter(|it| self.raft.is_asleep() && *it != self.id) {
            self.step([Event::Unreachable { peer }]);
        }
        self.wake_after(SILENCE)
    }

    /// Delivers a message to the node, and checks that a heartbeat reply does not confirm a round from another
    /// term.
    pub(super) fn hear(&mut self, flight: &Flight) -> Effects {
        let Flight { from, message, .. } = flight.clone();
        #[cfg(test)]
        if let Some(effects) = self.mishear(flight) {
            return effects;
        }
        let beat = matches!(
            message,
            Message::Heartbeat { .. } | Message::TimedHeartbeat { .. } | Message::Sleep { .. }
        )
        .then_some(message.term());
        let mut effects = self.step([Event::Receive { from, message }]);
        let confirms_another = |sent: &Flight| match sent.message {
            Message::HeartbeatReply { term, round: 1.., .. } => beat.is_some_and(|beat| beat != term),
            _ => false,
        };
        if effects.sent.iter().any(confirms_another) {
            let what = "answers a round of one term as if it were one of another";
            effects.break_with(format!("reads: n{} {what}", self.id));
        }
        effects
    }

    /// Advances the node's clock by `elapsed` and fires its timer.
    pub(super) fn wake_after(&mut self, elapsed: Micros) -> Effects {
        self.clock += elapsed;
        self.step([Event::Wake])
    }

    /// Advances the node's clock by `elapsed` without firing its timer.
    pub(super) fn wait(&mut self, elapsed: Micros) -> Effects {
        self.clock += elapsed;
        self.step(None)
    }

    /// Completes the oldest pending disk write and reports it to the core.
    pub(super) fn synced(&mut self) -> Effects {
        #[cfg(test)]
        if self.flaw == Some(super::tests::Flaw::DiskReportsEarly) {
            let id = self.disk.promise();
            return self.step(id.map(|id| Event::Persisted { id }));
        }
        match self.disk.complete() {
            Ok(id) => self.step(id.map(|id| Event::Persisted { id })),
            Err(what) => Effects::broken(what),
        }
    }

    /// Reports the oldest finished snapshot job to the core.
    pub(super) fn job_done(&mut self) -> Effects {
        let event = self.jobs.pop_front().map(|job| match job {
            Job::Written(snapshot, written) => Event::SnapshotChunkWritten { snapshot, written },
            Job::Installed(snapshot) => Event::SnapshotInstalled { snapshot },
        });
        self.step(event)
    }

    /// Crashes the node and restarts it from its disk. The first `surviving` pending atomic writes become
    /// durable.
    pub(super) fn restart(&mut self, surviving: usize) -> Effects {
        if let Err(what) = self.disk.crash(surviving) {
            return Effects::broken(what);
        }
        #[cfg(test)]
        if self.flaw == Some(super::tests::Flaw::VoteIsForgotten) {
            self.disk.vote.vote = None;
        }
        self.jobs.clear();
        self.backlog.clear();
        self.state = self.disk.snapshot.as_ref().map_or((0, 0), |s| (s.id.last.index, s.id.checksum));
        match Raft::new(self.config.clone(), self.disk.recover(), Now::new(self.clock, 0)) {
            Ok(raft) => self.raft = raft,
            Err(error) => {
                return Effects::broken(format!("a core does not start from its own disk: {error}"));
            }
        }
        self.raft.sleep_after(self.may_sleep.then_some(0));
        let mut effects = self.step(None);
        effects.reached.push("restart");
        effects
    }

    /// Proposes a client command to the core.
    pub(super) fn propose(&mut self) -> Effects {
        self.step([Event::Propose { proposal: 1, data: Bytes::from_static(b"x") }])
    }

    pub(super) fn has_trial(&self) -> bool {
        !self.backlog.is_empty()
    }

    /// Runs the command on trial. A retry does not run, and so cannot panic.
    pub(super) fn try_command(&mut self, panics: bool) -> Effects {
        let (entry, mut tried) = (self.backlog.pop_front().expect("a trial"), Effects::default());
        if panics && self.state.1 & HAS_OUTCOME == 0 {
            self.raft.fail_entry(entry.id.index, Some(Bytes::from_static(b"void")));
            self.backlog.clear();
            tried.reached.push("command panics");
        } else {
            self.apply(&entry, &mut tried);
            self.apply_backlog(&mut tried);
        }
        let mut effects = self.step(None);
        effects.applied.splice(..0, tried.applied);
        effects.reached.extend(tried.reached);
        Effects { broken: tried.broken.or(effects.broken), ..effects }
    }

    /// Requests a linearizable read from the core.
    pub(super) fn read(&mut self, read: ReadId) -> Effects {
        self.step([Event::Read { read }])
    }

    /// Takes a snapshot of the applied state and reports it to the core.
    pub(super) fn save(&mut self) -> Effects {
        let (index, checksum) = self.state;
        let event = self.raft.snapshot_point(index).map(|point| {
            let id = SnapshotId { last: point.last, checksum };
            let (stamp, configuration) = (point.stamp, point.configuration);
            let snapshot = SnapshotMeta { id, len: SNAPSHOT_LEN, stamp, configuration };
            Event::Snapshotted { snapshot: Box::new(snapshot) }
        });
        let mut effects = self.step(event);
        effects.reached.push("snapshot saved");
        effects
    }

    /// Returns whether the node has applied entries that its latest snapshot does not cover.
    pub(super) fn can_save(&self) -> bool {
        self.state.0 > self.raft.status().snapshot.map_or(0, |id| id.last.index)
    }

    /// Hashes all state that affects this node's future behaviour into `hasher`, mapping node ids through
    /// `names`.
    pub(super) fn fingerprint(&self, names: &dyn Fn(NodeId) -> NodeId, hasher: &mut Xxh3) {
        self.raft.fingerprint(names, hasher);
        self.disk.fingerprint(names, hasher);
        (&self.jobs, self.state, &self.backlog).hash(hasher);
    }

    pub(super) fn step(&mut self, events: impl IntoIterator<Item = Event>) -> Effects {
        let (before, was_asleep) = (self.raft.status(), self.raft.is_asleep());
        if self.holds_trials {
            self.raft.hold_trials();
        }
        let (mut effects, events) = (Effects::default(), Vec::from_iter(events));
        let is_inquiry_reply =
            matches!(events[..], [Event::Receive { message: Message::InquiryReply { .. }, .. }]);
        self.step_core(events, &mut effects);
        let after = self.raft.status();
        if self.holds_trials && before.role == Role::Leader {
            self.judge_trials(&before, &after, is_inquiry_reply, &mut effects);
        }
        self.judge(&before, &after, &mut effects);
        note(&before, &after, &mut effects);
        match (was_asleep, self.raft.is_asleep(), before.role) {
            (false, true, Role::Leader) => effects.reached.push("leader sleeps"),
            (true, false, _) => effects.reached.push("member wakes"),
            _ => {}
        }
        effects
    }

    /// Checks a step of a leader. A command that passes its trial is committed between two steps, so a step may commit a
    /// command only at the word of a peer.
    fn judge_trials(&self, before: &Status, after: &Status, is_inquiry_reply: bool, effects: &mut Effects) {
        let mut committed = self.raft.entries(before.commit + 1, after.commit);
        let has_command = committed.any(|it| it.kind == EntryKind::Command && it.data != "void");
        match (is_inquiry_reply, after.role) {
            (true, Role::Candidate) => effects.reached.push("inquiry clears a command"),
            (true, Role::Leader) if has_command => effects.reached.push("inquiry finds a commit"),
            (false, Role::Leader) if has_command => {
                effects.break_with(format!("trials: n{} commits a command that no node has run", self.id));
            }
            _ => {}
        }
    }

    fn step_core(&mut self, events: impl IntoIterator<Item = Event>, effects: &mut Effects) {
        let mut out = Actions::new();
        self.raft.step_into(Now::new(self.clock, 0), events, &mut out);
        for action in out {
            self.perform(action, effects);
        }
        self.apply_backlog(effects);
    }

    /// Applies the waiting entries up to the next command on trial.
    fn apply_backlog(&mut self, effects: &mut Effects) {
        let is_free = |it: &&Entry| it.kind != EntryKind::Command || !self.raft.is_on_trial(it.id.index);
        let count = self.backlog.iter().take_while(is_free).count();
        let free = Vec::from_iter(self.backlog.drain(..count));
        free.iter().for_each(|entry| self.apply(entry, effects));
        self.raft.pass_trials(self.state.0);
    }

    #[deny(clippy::wildcard_enum_match_arm)]
    fn perform(&mut self, action: Action, effects: &mut Effects) {
        match action {
            Action::Persist(persist) => self.disk.ask(persist),
            Action::Send { to, message } => self.send(to, message, effects),
            Action::SendSnapshotChunk { to, term, snapshot, offset, len } => {
                let data = Bytes::from(vec![0; usize::try_from(len).unwrap_or(0)]);
                self.send(to, Message::SnapshotChunk { term, snapshot, offset, data }, effects);
            }
            Action::Apply(entries) => {
                self.backlog.extend(entries.iter().cloned());
                self.apply_backlog(effects);
            }
            Action::WriteSnapshotChunk { snapshot, offset, data } => {
                self.jobs.push_back(Job::Written(snapshot.id, offset + data.len() as u64));
            }
            Action::InstallSnapshot { snapshot } => self.jobs.push_back(Job::Installed(snapshot.id)),
            Action::SwitchSnapshot { snapshot } => {
                let SnapshotId { last, checksum } = snapshot.id;
                if last.index <= self.state.0 {
                    effects.break_with(format!(
                        "monotony: n{} switches back to a snapshot of {last:?}",
                        self.id
                    ));
                }
                self.state = (last.index, checksum);
                self.backlog.clear();
                effects.applied.push(Applied::Switch(snapshot.id));
                effects.reached.push("snapshot installed");
                if self.raft.status().last.index > last.index {
                    effects.reached.push("snapshot below the end of the log");
                }
            }
            Action::ReadReady { read, index } => {
                effects.reads.push((read, Some(index)));
                effects.reached.push("read served");
            }
            Action::ReadAborted { read, .. } => effects.reads.push((read, None)),
            Action::Halt(fault) if own_alarms_count() => {
                effects.break_with(format!("n{} halts: {fault}", self.id));
            }
            Action::Halt(_) => {}
            Action::DropSnapshot { .. }
            | Action::Proposed { .. }
            | Action::ProposalRefused { .. }
            | Action::TransferEnded { .. }
            | Action::Discard(_)
            | Action::HandingOver { .. }
            | Action::Yielding { .. }
            | Action::ClockCorrected(_)
            | Action::CheckSnapshot { .. }
            | Action::RoleChanged(_)
            | Action::WakeAt(_) => {}
            Action::ReadEntries { .. } => unreachable!("the search offers no stored log"),
            _ => unreachable!(),
        }
    }

    fn apply(&mut self, entry: &Entry, effects: &mut Effects) {
        if entry.id.index != self.state.0 + 1 {
            effects.break_with(format!("n{} applies {:?} after index {}", self.id, entry.id, self.state.0));
        }
        if entry.stamp != Stamp::default() {
            effects.break_with("log time moves: this exploration is longer than its clocks allow");
        }
        let mut hasher = Xxh3::new();
        (self.state.1, entry).hash(&mut hasher);
        let (is_command, had_outcome) = (entry.kind == EntryKind::Command, self.state.1 & HAS_OUTCOME);
        self.state = (entry.id.index, hasher.finish() & !HAS_OUTCOME | had_outcome | u64::from(is_command));
        if entry.data == "void" {
            effects.reached.push("void applied");
        }
        effects.applied.push(Applied::Entry(entry.clone()));
    }

    /// Sends a message, and records a violation if the vote, term or entries that the message depends on are
    /// not durable yet.
    fn send(&mut self, to: NodeId, message: Message, effects: &mut Effects) {
        let remembers = |term, vote| self.disk.remembers(HardState { term, vote });
        let broken = match &message {
            Message::Vote { term, .. } if !remembers(*term, Some(self.id)) => {
                Some("asks for votes before its own is on its disk".to_string())
            }
            Message::VoteReply { term, granted: true, .. } | Message::VoteGranted { term, .. }
                if !remembers(*term, Some(to)) =>
            {
                Some(format!("grants n{to} a vote that is not on its disk"))
            }
            Message::AppendAccepted { matched: index, .. }
            | Message::SnapshotReply { progress: SnapshotProgress::Installed(index), .. }
                if !self.has_on_disk(*index) =>
            {
                Some(format!("acknowledges index {index}, which is not on its disk"))
            }
            Message::AppendAccepted { term, .. }
            | Message::SnapshotReply { term, progress: SnapshotProgress::Installed(_), .. }
            | Message::HeartbeatReply { term, round: 1.., .. }
            | Message::Asleep { term, .. }
                if self.disk.vote.term < *term && self.raft.status().leader == Some(to) =>
            {
                Some(format!("answers the leader of term {term}, which is not on its disk"))
            }
            _ => None,
        };
        if let Some(what) = broken {
            effects.break_with(format!("persistence: n{} {what}", self.id));
        }
        let kind = match &message {
            Message::AppendRejected { .. } => Some("append rejected"),
            Message::SnapshotChunk { .. } => Some("snapshot sent"),
            _ => None,
        };
        effects.reached.extend(kind);
        effects.sent.push(Flight { from: self.id, to, message });
    }

    /// Returns whether the core's log is durable on disk up to `index`.
    fn has_on_disk(&self, index: LogIndex) -> bool {
        self.disk.last().index >= index && self.raft.entries(1, index).all(|entry| self.disk.holds(entry))
    }

    /// Checks the single-node invariants that must hold after every step, given the core's status before and
    /// after it.
    fn judge(&self, before: &Status, after: &Status, effects: &mut Effects) {
        let (id, term) = (self.id, after.term);
        let fell = [
            ("term", before.term > term),
            ("commit index", before.commit > after.commit),
            ("applied index", before.applied > after.applied),
        ];
        if let Some((what, _)) = fell.into_iter().find(|(_, fell)| *fell) {
            effects.break_with(format!("monotony: n{id}'s {what} falls"));
        }
        if before.term == term && before.vote.is_some() && before.vote != after.vote {
            effects.break_with(format!("election safety: n{id} votes twice in term {term}"));
        }
        if after.role == Role::Leader && !self.disk.remembers(HardState { term, vote: Some(id) }) {
            effects.break_with(format!("persistence: n{id} leads without its own vote on its disk"));
        }
        // Run the core's self-check last. Only the first violation is reported, and an externally visible
        // violation should take precedence.
        if let Err(fault) = self.raft.check_invariants()
            && own_alarms_count()
        {
            effects.break_with(format!("n{id}: {fault}"));
        }
    }
}

fn core(config: &Config, recovered: Recovered, clock: Micros) -> Raft {
    Raft::new(config.clone(), recovered, Now::new(clock, 0)).expect("a founded member starts")
}

/// Records the notable events of a step, such as role changes and commits, for the coverage counters.
fn note(before: &Status, after: &Status, effects: &mut Effects) {
    let became = |role| before.role != role && after.role == role;
    let happened = [
        ("pre-candidate", became(Role::PreCandidate)),
        ("candidate", became(Role::Candidate)),
        ("leader", became(Role::Leader)),
        ("leader steps down", before.role == Role::Leader && after.role != Role::Leader),
        ("commit", before.commit < after.commit),
        ("truncation", before.persisted > after.persisted || before.last.index > after.last.index),
    ];
    effects.reached.extend(happened.into_iter().filter(|(_, did)| *did).map(|(what, _)| what));
}
