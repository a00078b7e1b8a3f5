//! Checks every change of every node's state, at the moment of the change.
//!
//! The first node to make a change defines its result, and every later node must agree. `copies.rs` has
//! further checks for that first node, and `upgrades.rs` those between two builds.

mod copies;
mod upgrades;

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::rc::Rc;
use alloc::string::String;
use alloc::vec::Vec;
use core::any::Any;
use core::cell::{Cell, RefCell};
use core::fmt;

use bytes::Bytes;

use self::copies::Spare;
use self::upgrades::UPGRADE_RULES;
use super::build::{Build, Saving, State};
use super::clock::Clock;
use super::failure::lost_field;
use super::host;
use super::stopwatch::Stopwatch;
use super::subject::Subject;
use crate::node::testing::notation::show;
use crate::node::testing::observation::{CAUSES, Observation, drain};
use crate::raft::{LogIndex, NodeId};
use crate::replica::timers::{AFTER_OUTAGE, EXPIRE};
use crate::replica::{Context, Fingerprint};
use crate::time::Millis;
use crate::typed;

const CAUSES_ON_DISK: &str = "Does the database read a clock, draw random numbers, depend on where a batch ends, keep \
                              something only in memory, or leave something out of its export?";

#[derive(Clone)]
pub(super) enum Cause {
    Outage(Millis),
    Expiry(usize),
    Command(Bytes),
}

#[derive(Clone)]
pub(super) struct Change {
    pub(super) context: Context,
    pub(super) cause: Cause,
}

/// Orders the changes. At one log index, they come in the order of the causes.
type Position = (LogIndex, u8);

impl Change {
    /// Returns the change that `command` makes, with the scenario's time in place of that in `context`.
    pub(super) fn of_command(context: Context, command: &[u8]) -> Self {
        let context = host::referee().clock.borrow_mut().context(context);
        let cause = match command {
            EXPIRE => Cause::Expiry(0),
            AFTER_OUTAGE => Cause::Outage(0),
            _ => Cause::Command(Bytes::copy_from_slice(command)),
        };
        Self { context, cause }
    }

    const fn position(&self) -> Position {
        let order = match self.cause {
            Cause::Outage(_) => 0,
            Cause::Expiry(_) => 1,
            Cause::Command(_) => 2,
        };
        (self.context.index, order)
    }

    fn make(&self, state: &mut dyn State) -> Vec<u8> {
        let mut reply = Vec::new();
        match &self.cause {
            Cause::Outage(gap_ms) => state.run_outage(self.context, *gap_ms),
            Cause::Expiry(most) => state.run_expiry(self.context, *most),
            Cause::Command(command) => state.run_command(self.context, command, &mut reply),
        }
        reply
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.cause {
            Cause::Outage(0) => f.write_str("the outage"),
            Cause::Outage(gap_ms) => write!(f, "the outage of {gap_ms} ms"),
            Cause::Expiry(_) => write!(f, "the expiry at {} ms", self.context.unix_ms),
            Cause::Command(command) => write!(f, "the command {}", show(command)),
        }
    }
}

/// The result of a change, as the first node had it.
struct Precedent {
    change: Change,
    /// For each build, the first node that was observed after the change.
    observed: [Option<(NodeId, Observation)>; 2],
    /// In an upgrade, the fingerprints of those nodes.
    fingerprints: [Option<Fingerprint>; 2],
}

/// The code of the user that is running, which is to blame for a panic.
pub(super) enum Doing {
    Change(NodeId, Change),
    Queries(NodeId, Change),
    /// Also has the snapshot of the state.
    Invariant(NodeId, Change, Vec<u8>),
    Read(NodeId, Vec<u8>),
    Generator,
    AtEnd,
}

/// How much is checked after a change. Each depth includes the earlier ones.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Depth {
    Replies,
    Invariants,
    /// Also the queries, and the comparisons with other nodes and with copies, which save the whole state.
    #[default]
    Copies,
}

#[derive(Default)]
pub(super) struct Referee {
    /// The old build, if there is one, and the new build.
    pub(super) builds: Vec<Rc<Build>>,
    /// Whether a real millisecond passes before each copy changes, which exposes a clock of that resolution.
    pub(super) is_slow: bool,
    pub(super) depth: Cell<Depth>,
    pub(super) clock: RefCell<Clock>,
    /// The next deadline of a database that rehearses, as its leader has last found it.
    pub(super) deadline: Cell<Option<Millis>>,
    pub(super) stopwatch: RefCell<Option<Stopwatch>>,
    /// The build of each node. A node without an entry has the first build.
    pub(super) installed: RefCell<BTreeMap<NodeId, usize>>,
    /// Whether the upgrade is unfinished, so that the old build must read all that the new build
    /// writes.
    pub(super) may_roll_back: Cell<bool>,
    pub(super) spares: RefCell<BTreeMap<NodeId, Spare>>,
    /// What holds the database of each node.
    pub(super) disks: RefCell<BTreeMap<NodeId, Box<dyn Any>>>,
    /// The log index of the setup's last command. The invariants and the queries need not work before it.
    pub(super) checked_from: Cell<LogIndex>,
    pub(super) doing: Cell<Option<Doing>>,
    /// The `Debug` output of a state and of its copy, while the copy is at work in a slow run.
    loaded: Cell<Option<[String; 2]>>,
    node: Cell<u64>,
    precedents: RefCell<BTreeMap<Position, Precedent>>,
}

impl Referee {
    pub(super) fn new(builds: Vec<Rc<Build>>, is_slow: bool) -> Self {
        Self {
            may_roll_back: Cell::new(builds.len() > 1),
            checked_from: Cell::new(LogIndex::MAX),
            builds,
            is_slow,
            ..Self::default()
        }
    }

    pub(super) fn enter(node: NodeId) {
        host::referee().node.set(node.0);
    }

    pub(super) fn build_of(&self, node: NodeId) -> usize {
        self.installed.borrow().get(&node).copied().unwrap_or(0)
    }

    /// Returns the node that is running, and the position of its build.
    pub(super) fn current(&self) -> (NodeId, usize) {
        let node = NodeId(self.node.get());
        (node, self.build_of(node))
    }

    pub(super) fn current_build(&self) -> &Build {
        &self.builds[self.current().1]
    }

    /// Returns the cluster's feature level.
    pub(super) fn level(&self) -> u64 {
        self.builds[if self.may_roll_back.get() { 0 } else { self.builds.len() - 1 }].level
    }

    /// Returns the last change up to the log index `index`.
    pub(super) fn last_change(&self, index: LogIndex) -> Option<Change> {
        self.precedents.borrow().range(..=(index, u8::MAX)).next_back().map(|(_, it)| it.change.clone())
    }

    /// Runs code of the user. If that panics, `doing` remains for the report.
    pub(super) fn blame<T>(&self, doing: Doing, run: impl FnOnce() -> T) -> T {
        self.doing.set(Some(doing));
        let result = run();
        self.doing.set(None);
        result
    }

    /// Explains what a snapshot has lost, if a copy has caused the failure.
    pub(super) fn loss(&self) -> Option<String> {
        self.loaded.take().and_then(|[original, copy]| lost_field(&original, &copy))
    }

    pub(super) fn save(&self, subject: &Subject, saving: Saving) -> Vec<u8> {
        drain(&mut *subject.state.boxed_view(saving))
            .unwrap_or_else(|why| panic!("snapshot: node {}: {why}", subject.node))
    }

    pub(super) fn load(&self, build: usize, snapshot: &[u8]) -> Box<dyn State> {
        (self.builds[build].load)(snapshot).unwrap_or_else(|why| match (self.builds.len(), build) {
            (1, _) => panic!("snapshot: a state cannot be loaded from its snapshot: {why}"),
            (_, 0) => panic!(
                "upgrade: the old build cannot load a snapshot of the new build, which a leader may send it: {why}. \
                 Give a new field #[serde(default)], and set it only in commands of a higher level (#[call(level = 1)] or \
                 Model::level)."
            ),
            _ => panic!(
                "upgrade: the new build cannot load a snapshot of the old build: {why}. Keep the names and types of \
                 all fields, and give a new field #[serde(default)]."
            ),
        })
    }

    /// Makes a change to a node's state, checks it, and returns the reply.
    pub(super) fn change(&self, subject: &mut Subject, change: Change) -> Vec<u8> {
        self.check_decoding(subject, &change);
        let is_on_disk = self.builds[subject.build].storage.is_some();
        let is_checked = change.context.index >= self.checked_from.get();
        let depth = self.depth.get();
        let has_invariants =
            depth == Depth::Invariants && !self.precedents.borrow().contains_key(&change.position());
        let before = (is_checked && !is_on_disk && depth == Depth::Copies && self.is_first(subject, &change))
            .then(|| self.before_change(subject, &change));
        let reply =
            self.blame(Doing::Change(subject.node, change.clone()), || change.make(&mut *subject.state));
        if let Cause::Command(command) = &change.cause {
            check_encoding(command, &reply);
        }
        self.note_precedent(&change);
        if !is_checked {
            return reply;
        } else if is_on_disk {
            // The queries of a database see only committed data.
            subject.uncommitted = Some(change);
            return reply;
        } else if depth != Depth::Copies {
            if has_invariants {
                self.check_invariants(subject.node, subject.build, &*subject.state, &change, Vec::new());
            }
            return reply;
        }
        let found = self.check(subject, &change);
        if let Some(before) = before {
            self.check_copies(subject, before, &change, &reply, &found);
        }
        reply
    }

    fn note_precedent(&self, change: &Change) {
        self.precedents.borrow_mut().entry(change.position()).or_insert_with(|| Precedent {
            change: change.clone(),
            observed: [None, None],
            fingerprints: [None, None],
        });
    }

    /// Takes note that a database has the effects of a committed `change`. It is checked after its own commit.
    pub(super) fn note_effects(&self, subject: &mut Subject, change: Change) {
        self.note_precedent(&change);
        if change.context.index >= self.checked_from.get() {
            subject.uncommitted = Some(change);
        }
    }

    /// Returns whether no node of the subject's build has been observed after `change`.
    fn is_first(&self, subject: &Subject, change: &Change) -> bool {
        self.precedents.borrow().get(&change.position()).is_none_or(|it| it.observed[subject.build].is_none())
    }

    /// Observes a state after `change`, and checks the user's invariants.
    fn observe(
        &self,
        node: NodeId,
        build: usize,
        state: &dyn State,
        change: &Change,
        saving: Saving,
    ) -> Observation {
        let observer = &self.builds[build].observer;
        let found = self
            .blame(Doing::Queries(node, change.clone()), || state.observe(observer, change.context, saving))
            .unwrap_or_else(|why| {
                panic!("snapshot: node {node} cannot save its state after {change}: {why}")
            });
        for (query, answer) in observer.queries.iter().zip(&found.answers) {
            check_encoding(query, answer);
        }
        self.check_invariants(node, build, state, change, found.snapshot.clone());
        found
    }

    /// A failure shows the state as the `snapshot` has it, unless that is empty.
    fn check_invariants(
        &self,
        node: NodeId,
        build: usize,
        state: &dyn State,
        change: &Change,
        snapshot: Vec<u8>,
    ) {
        self.blame(Doing::Invariant(node, change.clone(), snapshot), || {
            self.builds[build].invariants.iter().for_each(|holds| holds(state, change.context))
        });
    }

    /// Checks a node's state after `change`, and compares it with that of the other nodes.
    pub(super) fn check(&self, subject: &Subject, change: &Change) -> Observation {
        let Subject { node, build, .. } = *subject;
        let saving = if self.is_first(subject, change) { Saving::Checked } else { Saving::Unchecked };
        let found = if subject.lacks_migrations(self.level()) {
            // The queries and the invariants of a build may need its schema.
            let (digest, deadline) = (subject.state.run_digest(), subject.state.deadline());
            Observation { snapshot: Vec::new(), answers: Vec::new(), digest, deadline }
        } else {
            self.observe(node, build, &*subject.state, change, saving)
        };
        self.check_schema(subject, &format_args!("a query after {change}"));
        let mut precedents = self.precedents.borrow_mut();
        let precedent = precedents.get_mut(&change.position()).expect("the change was made");
        if let Some((first, expected)) = &precedent.observed[build] {
            if let Some(difference) = self.builds[build].observer.difference(expected, &found) {
                let other =
                    if *first == node { "a later start of it".into() } else { format!("node {node}") };
                let rules = if build > 0 { UPGRADE_RULES } else { "" };
                let causes = if self.builds[build].storage.is_some() { CAUSES_ON_DISK } else { CAUSES };
                panic!(
                    "determinism: node {first} and {other} differ after {change}: {difference}. {causes}\n{rules}"
                );
            }
        } else {
            precedent.observed[build] = Some((node, found.clone()));
            self.check_builds(subject, precedent);
        }
        found
    }
}

pub(super) fn check_encoding(request: &[u8], reply: &[u8]) {
    if let [typed::FAILED, why @ ..] = reply {
        panic!("encoding: the caller of {} gets no reply: {}", show(request), String::from_utf8_lossy(why));
    }
}
