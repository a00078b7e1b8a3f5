//! Checks exactly-once execution and linearizability, by comparing what the state machines have executed with
//! the replies that the callers received.
//!
//! A state machine sees a command as bytes and does not know its sender. Exactly-once execution is therefore
//! checked by counting: a command may be executed at most as often as it was called, and each reply must match
//! a separate execution.
//!
//! The log index puts all executions in a total order, so the linearizability check needs no search. A call
//! must not take effect below any index that had been acknowledged when the call began.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt::Display;

use bytes::Bytes;

use super::moves::Move;
use super::notation::{show, show_raw};
use super::observation::CAUSES;
use super::recorded::Record;
use crate::clerk::Call;
use crate::raft::{LogIndex, NodeId, Term};
use crate::replica::{Context, Key, Request, SessionId};

/// The execution of the command at one log index, as recorded on the first node that applied it.
#[derive(Debug, Clone)]
pub(super) struct Execution {
    pub(super) node: NodeId,
    pub(super) context: Context,
    pub(super) command: Bytes,
    pub(super) reply: Option<Bytes>,
}

/// What the checks know about the commands of one process.
#[derive(Debug, Default)]
pub(super) struct Position {
    /// The log index of the last command that the node's state machine has applied.
    pub(super) applied: LogIndex,
    /// The rehearsals in the open transaction of its database, and how many of them were committed in the log.
    rehearsed: Vec<Execution>,
    answered: usize,
}

/// A move that `Cluster::play` has made.
#[derive(Debug)]
pub(super) enum Played {
    Call(NodeId, Call),
    Move(Move),
}

/// Tracks how often one command was called and at which log indexes it was executed.
#[derive(Debug, Default)]
struct Tally {
    /// The number of calls of this command that have been executed or may still be. Refused calls are
    /// subtracted.
    calls: usize,
    runs: Vec<LogIndex>,
    /// The log indexes of the executions that have not yet been matched to a caller's reply.
    unclaimed: BTreeSet<LogIndex>,
}

#[derive(Debug, Default)]
pub(super) struct Checker {
    /// Whether commands, queries and replies are CBOR, which failures then decode.
    pub(super) is_typed: bool,
    pub(super) played: Vec<Played>,
    leaders: BTreeMap<Term, NodeId>,
    /// The build of the program at each node. A node without an entry has build 0.
    pub(super) builds: BTreeMap<NodeId, usize>,
    runs: BTreeMap<LogIndex, Execution>,
    /// The first reply of each build at each log index, with its node. Two builds may word a reply
    /// differently.
    replies: BTreeMap<(LogIndex, usize), (NodeId, Bytes)>,
    tallies: BTreeMap<Bytes, Tally>,
    /// The (session, sequence number) pairs of the `Request::Once` requests that the test has built itself.
    /// Each pair counts as one call, however often it is resent.
    numbers: BTreeSet<(SessionId, u64)>,
    /// For each (query, reply) pair, the applied indexes at which some node gave that reply to that query.
    answers: BTreeMap<(Bytes, Bytes), BTreeSet<LogIndex>>,
    /// The highest log index whose effect any caller has observed in a reply.
    pub(super) acknowledged: LogIndex,
}

impl Checker {
    /// Panics with `message`, followed by the moves that have been played.
    #[cold]
    #[track_caller]
    pub(super) fn fail(&self, message: impl Display) -> ! {
        let line = |played: &Played| match played {
            Played::Call(node, call) => format!("\n    at node {node}, begin {}", self.show_call(call)),
            Played::Move(it) => format!("\n    {it}"),
        };
        let moves: String = self.played.iter().map(line).collect();
        let heading =
            if moves.is_empty() { "" } else { "\nThese moves led to it. A Scenario would shrink them:" };
        panic!("{message}{heading}{moves}")
    }

    fn show(&self, bytes: &[u8]) -> String {
        if self.is_typed { show(bytes) } else { show_raw(bytes) }
    }

    pub(super) fn show_call(&self, call: &Call) -> String {
        match call {
            Call::Write(command) | Call::WriteUntilKnown(command) => {
                format!("the write {}", self.show(command))
            }
            Call::Read(query) => format!("the read {}", self.show(query)),
            Call::Other(request) => format!("the request {request:?}"),
        }
    }

    /// Returns the commands that have run, in the order of the log.
    pub(super) fn runs(&self) -> impl Iterator<Item = &Execution> {
        self.runs.values()
    }

    pub(super) fn note_leader(&mut self, node: NodeId, term: Term) {
        let first = *self.leaders.entry(term).or_insert(node);
        if first != node {
            self.fail(format!("election safety: term {term} has two leaders, the nodes {first} and {node}"));
        }
    }

    /// Records a call of `command`, which permits one more execution of it.
    pub(super) fn note_write(&mut self, command: &Bytes) {
        self.tallies.entry(command.clone()).or_default().calls += 1;
    }

    /// Records the write inside a request that the test has built itself, outside a clerk's session. A resent
    /// `Request::Once` is counted only once.
    pub(super) fn note_request(&mut self, request: &Request) {
        match request.bare() {
            // A key may expire, and its command then runs again.
            Request::Once { session, seq, command, .. }
                if Key::is_marked(*session) || self.numbers.insert((*session, *seq)) =>
            {
                self.note_write(command);
            }
            Request::Write(command) | Request::Block { command, .. } => self.note_write(command),
            _ => {}
        }
    }

    /// Checks one recorded command of `node` against the history, or stores the answer to a query.
    pub(super) fn check(&mut self, node: NodeId, position: &mut Position, record: Record) {
        match record {
            Record::Query { index, query, reply } => {
                _ = self.answers.entry((query, reply)).or_default().insert(index)
            }
            Record::Command { context, command, reply } => {
                self.check_applied(position, Execution { node, context, command, reply });
            }
            Record::Rehearsal { context, command, reply } => {
                position.rehearsed.push(Execution { node, context, command, reply: Some(reply) });
            }
            Record::End { is_committed } => {
                position.answered = 0;
                for run in core::mem::take(&mut position.rehearsed).into_iter().filter(|_| is_committed) {
                    self.check_applied(position, run);
                }
            }
        }
    }

    /// Checks the rehearsals up to `index`, whose callers a leader may answer before its database has committed them.
    pub(super) fn check_answered(&mut self, position: &mut Position, index: LogIndex) {
        while let Some(run) = position.rehearsed.get(position.answered).filter(|it| it.context.index <= index)
        {
            self.check_run(run.context.index, run.clone());
            position.answered += 1;
        }
    }

    fn check_applied(&mut self, Position { applied, .. }: &mut Position, run: Execution) {
        let (node, index) = (run.node, run.context.index);
        if index <= *applied {
            self.fail(format!("exactly once: node {node} applies index {index} after index {applied}"));
        }
        *applied = index;
        self.check_run(index, run);
    }

    /// Checks the execution of a command at log index `index`. The first node to apply an index defines its
    /// command, which counts against the number of calls. Every later node must apply the same command there
    /// and give the same reply as the other nodes of its build.
    fn check_run(&mut self, index: LogIndex, run: Execution) {
        let build = self.builds.get(&run.node).copied().unwrap_or(0);
        if let Some(reply) = &run.reply {
            self.replies.entry((index, build)).or_insert_with(|| (run.node, reply.clone()));
        }
        let Some(first) = self.runs.get_mut(&index) else {
            let tally = self.tallies.entry(run.command.clone()).or_default();
            tally.runs.push(index);
            tally.unclaimed.insert(index);
            self.check_tally(&run.command);
            self.runs.insert(index, run);
            return;
        };
        first.reply = first.reply.take().or_else(|| run.reply.clone());
        let first = &self.runs[&index];
        let (one, other) = (first.node, run.node);
        if first.command != run.command {
            let [first, second] = [first, &run].map(|it| self.show(&it.command));
            self.fail(format!(
                "state machine safety: nodes {one} and {other} apply different commands at index {index}: {first} and \
                 {second}"
            ));
        }
        if let Some((one, expected)) = self.replies.get(&(index, build))
            && let Some(reply) = run.reply.as_ref().filter(|it| *it != expected)
        {
            let [command, expected, reply] = [&run.command, expected, reply].map(|it| self.show(it));
            self.fail(format!(
                "determinism: node {one} and then node {other} give different replies to {command} at index {index}: \
                 {expected} and {reply}. {CAUSES}"
            ));
        }
    }

    /// Records that a call of `command` was refused, and checks that the remaining calls still account for all
    /// executions of the command.
    pub(super) fn check_refused_write(&mut self, command: &Bytes) {
        let tally = self.tallies.entry(command.clone()).or_default();
        tally.calls -= 1;
        self.check_tally(command);
    }

    /// Checks that the `reply` to a write matches an unclaimed execution of `command` after `floor`, the
    /// highest index that had been acknowledged when the call began.
    pub(super) fn check_write(&mut self, command: &Bytes, reply: &Bytes, floor: LogIndex) {
        let tally = self.tallies.entry(command.clone()).or_default();
        // If several executions match, claim the earliest, which leaves the most candidates for other callers.
        let fits = |&&index: &&LogIndex| {
            self.replies.range((index, 0)..=(index, usize::MAX)).any(|(_, (_, given))| given == reply)
        };
        let Some(&index) = tally.unclaimed.range(floor + 1..).find(fits) else {
            let [command, reply] = [command, reply].map(|it| self.show(it));
            self.fail(format!(
                "linearizability: {command} got the reply {reply}, but no run after index {floor} gave that"
            ));
        };
        tally.unclaimed.remove(&index);
        self.acknowledged = self.acknowledged.max(index);
    }

    /// Checks that some node gave this `reply` to `query` at or after `floor`, the highest index that had been
    /// acknowledged when the call began.
    pub(super) fn check_read(&mut self, query: &Bytes, reply: &Bytes, floor: LogIndex) {
        let indexes = self.answers.get(&(query.clone(), reply.clone()));
        let Some(&index) = indexes.and_then(|it| it.range(floor..).next()) else {
            let [query, reply] = [query, reply].map(|it| self.show(it));
            self.fail(format!(
                "linearizability: {query} got the reply {reply} from a state before index {floor}"
            ));
        };
        self.acknowledged = self.acknowledged.max(index);
    }

    fn check_tally(&self, command: &Bytes) {
        let Tally { calls, runs, .. } = &self.tallies[command];
        if runs.len() > *calls {
            self.fail(format!(
                "exactly once: {} has run at the indexes {runs:?}, but the number of its calls that may run is {calls}",
                self.show(command)
            ));
        }
    }
}
