//! Compares what the state machines have done with what the callers were told.
//!
//! A state machine sees commands as bytes, and not who has sent them. So exactly-once is checked by counting:
//! a command may run as often as it was called, and each reply must belong to a run of its own.
//!
//! The log index orders all runs, so linearizability needs no search. A call must take effect at an index
//! that is not below any index that had been acknowledged when the call began.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use bytes::Bytes;

use super::recorded::Record;
use crate::raft::{LogIndex, NodeId, Term};
use crate::replica::{Request, SessionId};

/// What the first node has done at one index of the log.
#[derive(Debug)]
struct Run {
    node: NodeId,
    command: Bytes,
    reply: Option<Bytes>,
}

/// The calls and runs of one command.
#[derive(Debug, Default)]
struct Tally {
    /// Calls that have run or may still run.
    calls: usize,
    runs: Vec<LogIndex>,
    /// The runs whose reply no caller has got.
    unclaimed: BTreeSet<LogIndex>,
}

#[derive(Debug, Default)]
pub(super) struct History {
    leaders: BTreeMap<Term, NodeId>,
    runs: BTreeMap<LogIndex, Run>,
    tallies: BTreeMap<Bytes, Tally>,
    /// The numbers of sessions that the test keeps itself. Each counts as one call, however often it is sent.
    numbers: BTreeSet<(SessionId, u64)>,
    /// For each query and reply: the applied indexes at which a node has answered so.
    answers: BTreeMap<(Bytes, Bytes), BTreeSet<LogIndex>>,
    /// The highest index whose effect a caller has seen.
    pub(super) acknowledged: LogIndex,
}

impl History {
    pub(super) fn note_leader(&mut self, node: NodeId, term: Term) {
        let first = *self.leaders.entry(term).or_insert(node);
        assert_eq!(first, node, "election safety: term {term} has two leaders");
    }

    /// A caller wants `command` to run once.
    pub(super) fn note_write(&mut self, command: &Bytes) {
        self.tallies.entry(command.clone()).or_default().calls += 1;
    }

    /// The same for a request that the test has made without the clerk's session.
    pub(super) fn note_request(&mut self, request: &Request) {
        match request.bare() {
            Request::Once { session, seq, command, .. } if self.numbers.insert((*session, *seq)) => {
                self.note_write(command);
            }
            Request::Write(command) | Request::Block { command, .. } => self.note_write(command),
            _ => {}
        }
    }

    /// Checks what the state machine of `node` has done. `applied` is the index of its last command.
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

    /// A caller was told that `command` has not run, and never will.
    pub(super) fn check_refused_write(&mut self, command: &Bytes) {
        let tally = self.tallies.entry(command.clone()).or_default();
        tally.calls -= 1;
        tally.check(command);
    }

    /// A caller has got `reply`. `floor` had been acknowledged when its call began.
    pub(super) fn check_write(&mut self, command: &Bytes, reply: &Bytes, floor: LogIndex) {
        let tally = self.tallies.entry(command.clone()).or_default();
        // If several runs fit, the earliest leaves the most choice to the other callers.
        let fits = |index: &&LogIndex| self.runs[index].reply.as_ref() == Some(reply);
        let Some(&index) = tally.unclaimed.range(floor + 1..).find(fits) else {
            panic!(
                "linearizability: {command:?} got the reply {reply:?}, but no run after index {floor} gave that"
            );
        };
        tally.unclaimed.remove(&index);
        self.acknowledged = self.acknowledged.max(index);
    }

    /// The same for a query.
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
