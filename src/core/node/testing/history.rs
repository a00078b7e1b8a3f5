//! Checks exactly-once execution and linearizability, by comparing what the state machines have executed with
//! the replies that the callers received.
//!
//! A state machine sees a command as bytes and does not know its sender. Exactly-once execution is therefore
//! checked by counting: a command may be executed at most as often as it was called, and each reply must match
//! a separate execution (a `Run`).
//!
//! The log index puts all executions in a total order, so the linearizability check needs no search. A call
//! must not take effect below any index that had been acknowledged when the call began.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use bytes::Bytes;

use super::recorded::Record;
use crate::raft::{LogIndex, NodeId, Term};
use crate::replica::{Request, SessionId};

/// The execution of the command at one log index, as recorded on the first node that applied it.
#[derive(Debug)]
struct Run {
    node: NodeId,
    command: Bytes,
    reply: Option<Bytes>,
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
pub(super) struct History {
    leaders: BTreeMap<Term, NodeId>,
    runs: BTreeMap<LogIndex, Run>,
    tallies: BTreeMap<Bytes, Tally>,
    /// The (session, sequence number) pairs of the `Request::Once` requests that the test has built itself.
    /// Each pair counts as one call, however often it is resent.
    numbers: BTreeSet<(SessionId, u64)>,
    /// For each (query, reply) pair, the applied indexes at which some node gave that reply to that query.
    answers: BTreeMap<(Bytes, Bytes), BTreeSet<LogIndex>>,
    /// The highest log index whose effect any caller has observed in a reply.
    pub(super) acknowledged: LogIndex,
}

impl History {
    pub(super) fn note_leader(&mut self, node: NodeId, term: Term) {
        let first = *self.leaders.entry(term).or_insert(node);
        assert_eq!(first, node, "election safety: term {term} has two leaders");
    }

    /// Records a call of `command`, which permits one more execution of it.
    pub(super) fn note_write(&mut self, command: &Bytes) {
        self.tallies.entry(command.clone()).or_default().calls += 1;
    }

    /// Records the write inside a request that the test has built itself, outside a clerk's session. A resent
    /// `Request::Once` is counted only once.
    pub(super) fn note_request(&mut self, request: &Request) {
        match request.bare() {
            Request::Once { session, seq, command, .. } if self.numbers.insert((*session, *seq)) => {
                self.note_write(command);
            }
            Request::Write(command) | Request::Block { command, .. } => self.note_write(command),
            _ => {}
        }
    }

    /// Checks one recorded command of `node` against the history, or stores the answer to a query. `applied` is
    /// the index of the last command that the node applied, and is updated.
    pub(super) fn check(&mut self, node: NodeId, applied: &mut LogIndex, record: Record) {
        match record {
            Record::Query { index, query, reply } => {
                _ = self.answers.entry((query, reply)).or_default().insert(index)
            }
            Record::Command { index, command, reply } => {
                assert!(
                    index > *applied,
                    "exactly once: node {node} applies index {index} after index {applied}"
                );
                *applied = index;
                self.check_run(index, Run { node, command, reply });
            }
        }
    }

    /// Checks the execution of a command at log index `index`. The first node to apply an index defines its
    /// command, which counts against the number of calls. Every later node must apply the same command there
    /// and give the same reply.
    fn check_run(&mut self, index: LogIndex, run: Run) {
        let Some(first) = self.runs.get_mut(&index) else {
            let tally = self.tallies.entry(run.command.clone()).or_default();
            tally.runs.push(index);
            tally.unclaimed.insert(index);
            tally.check(&run.command);
            self.runs.insert(index, run);
            return;
        };
        let (one, other) = (first.node, run.node);
        assert_eq!(
            first.command, run.command,
            "state machine safety: nodes {one} and {other} apply different commands at index {index}"
        );
        if let (Some(expected), Some(reply)) = (&first.reply, &run.reply) {
            assert_eq!(
                expected, reply,
                "determinism: node {one} and then node {other} give different replies to {:?} at index {index}. Does \
                 the state machine read a clock, depend on the order of a HashMap, or leave something out of its \
                 snapshot?",
                run.command
            );
        }
        first.reply = first.reply.take().or(run.reply);
    }

    /// Records that a call of `command` was refused, and checks that the remaining calls still account for all
    /// executions of the command.
    pub(super) fn check_refused_write(&mut self, command: &Bytes) {
        let tally = self.tallies.entry(command.clone()).or_default();
        tally.calls -= 1;
        tally.check(command);
    }

    /// Checks that the `reply` to a write matches an unclaimed execution of `command` after `floor`, the
    /// highest index that had been acknowledged when the call began.
    pub(super) fn check_write(&mut self, command: &Bytes, reply: &Bytes, floor: LogIndex) {
        let tally = self.tallies.entry(command.clone()).or_default();
        // If several executions match, claim the earliest, which leaves the most candidates for other callers.
        let fits = |index: &&LogIndex| self.runs[index].reply.as_ref() == Some(reply);
        let Some(&index) = tally.unclaimed.range(floor + 1..).find(fits) else {
            panic!(
                "linearizability: {command:?} got the reply {reply:?}, but no run after index {floor} gave that"
            );
        };
        tally.unclaimed.remove(&index);
        self.acknowledged = self.acknowledged.max(index);
    }

    /// Checks that some node gave this `reply` to `query` at or after `floor`, the highest index that had been
    /// acknowledged when the call began.
    pub(super) fn check_read(&mut self, query: &Bytes, reply: &Bytes, floor: LogIndex) {
        let indexes = self.answers.get(&(query.clone(), reply.clone()));
        let Some(&index) = indexes.and_then(|it| it.range(floor..).next()) else {
            panic!("linearizability: {query:?} got the reply {reply:?} from a state before index {floor}");
        };
        self.acknowledged = self.acknowledged.max(index);
    }
}

impl Tally {
    fn check(&self, command: &Bytes) {
        let Self { calls, runs, .. } = self;
        assert!(
            runs.len() <= *calls,
            "exactly once: {command:?} has run at the indexes {runs:?}, but the number of its calls that may run is \
             {calls}"
        );
    }
}
