//! Checks every change of every node's state, at the moment of the change.
//!
//! The first node to make a change defines its result, and every later node must agree. That first node also makes the
//! change to a *copy*, which was loaded from its snapshot just before. So each command is tried after a snapshot, and
//! the search need not place a snapshot and a restart between the right two commands.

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

use super::build::{Build, State};
use super::clock::Clock;
use super::failure::lost_field;
use super::host;
use super::subject::Subject;
use crate::node::testing::notation::show;
use crate::node::testing::observation::{CAUSES, Observation};
use crate::raft::{LogIndex, NodeId};
use crate::replica::Context;
use crate::time::Millis;
use crate::typed;

/// How long a deadline may be overdue without any effect. A state that counts in seconds acts up to a second late.
const OVERDUE: Millis = 2_000;

const CAUSES_ON_DISK: &str = "Does the database read a clock, draw random numbers, depend on where a batch ends, keep \
                              something only in memory, or leave something out of its export?";

const UPGRADE_RULES: &str = "A new build must give the old commands their old effect and reply, also in its new \
                             fields. Add a command with a higher Model::level for the new behavior.";

#[derive(Clone)]
pub(super) enum Cause {
    Expiry(usize),
    Command(Bytes),
}

#[derive(Clone)]
pub(super) struct Change {
    pub(super) context: Context,
    pub(super) cause: Cause,
}

/// Orders the changes. At one log index, an expiry (`false`) comes before the command.
type Position = (LogIndex, bool);

impl Change {
    const fn position(&self) -> Position {
        (self.context.index, matches!(self.cause, Cause::Command(_)))
    }

    fn make(&self, state: &mut dyn State) -> Vec<u8> {
        let mut reply = Vec::new();
        match &self.cause {
            Cause::Expiry(most) => state.run_expiry(self.context, *most),
            Cause::Command(command) => state.run_command(self.context, command, &mut reply),
        }
        reply
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.cause {
            Cause::Expiry(_) => write!(f, "the expiry at {} ms", self.context.unix_ms),
            Cause::Command(command) => write!(f, "the command {}", show(command)),
        }
    }
}

/// The result of a change, as the first node had it.
struct Precedent {
    change: Change,
    build: usize,
    reply: Vec<u8>,
    /// For each build, the first node that was observed after the change.
    observed: [Option<(NodeId, Observation)>; 2],
}

/// The code of the user that is running, which is to blame for a panic.
pub(super) enum Doing {
    Change(NodeId, Change),
    Queries(NodeId, Change),
    /// Also has the snapshot of the state.
    Invariant(NodeId, Change, Vec<u8>),
    Generator,
    AtEnd,
}

#[derive(Default)]
pub(super) struct Referee {
    /// The old build, if there is one, and the new build.
    pub(super) builds: Vec<Rc<Build>>,
    /// Whether a real millisecond passes before each copy changes, which exposes a clock of that resolution.
    pub(super) is_slow: bool,
    pub(super) clock: RefCell<Clock>,
    /// The build of each node. A node without an entry has the first build.
    pub(super) installed: RefCell<BTreeMap<NodeId, usize>>,
    /// Whether a node runs the old build, and may get a snapshot of the new build.
    pub(super) has_old_nodes: Cell<bool>,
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
            has_old_nodes: Cell::new(builds.len() > 1),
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

    /// Returns the last change up to the log index `index`.
    pub(super) fn last_change(&self, index: LogIndex) -> Option<Change> {
        self.precedents.borrow().range(..=(index, true)).next_back().map(|(_, it)| it.change.clone())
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

    pub(super) fn save(&self, subject: &Subject) -> Vec<u8> {
        subject.state.save().unwrap_or_else(|why| panic!("snapshot: node {}: {why}", subject.node))
    }

    pub(super) fn load(&self, build: usize, snapshot: &[u8]) -> Box<dyn State> {
        (self.builds[build].load)(snapshot).unwrap_or_else(|why| match (self.builds.len(), build) {
            (1, _) => panic!("snapshot: a state cannot be loaded from its snapshot: {why}"),
            (_, 0) => panic!(
                "upgrade: the old build cannot load a snapshot of the new build, which a leader may send it: {why}. \
                 Give a new field #[serde(default, skip_serializing_if = \"…\")], and set it only in commands of a \
                 higher Model::level."
            ),
            _ => panic!(
                "upgrade: the new build cannot load a snapshot of the old build: {why}. Keep the names and types of \
                 all fields, and give a new field #[serde(default, skip_serializing_if = \"…\")]."
            ),
        })
    }

    /// Makes a change to a node's state, checks it, and returns the reply.
    pub(super) fn change(&self, subject: &mut Subject, change: Change) -> Vec<u8> {
        self.check_decoding(subject, &change);
        let is_on_disk = self.builds[subject.build].storage.is_some();
        let is_known = |it: &Precedent| it.observed[subject.build].is_some();
        let is_first = !is_on_disk && !self.precedents.borrow().get(&change.position()).is_some_and(is_known);
        let copy = subject.copy.take();
        let copy = is_first.then(|| copy.unwrap_or_else(|| self.load(subject.build, &self.save(subject))));
        let loaded = copy.as_ref().and_then(|copy| self.describe(subject, &**copy));

        let reply =
            self.blame(Doing::Change(subject.node, change.clone()), || change.make(&mut *subject.state));
        self.check_reply(subject, &change, &reply);
        if change.context.index < self.checked_from.get() {
            return reply;
        } else if is_on_disk {
            // The queries of a database see only committed data.
            subject.uncommitted = Some(change);
            return reply;
        }
        let found = self.check(subject, &change);
        if let Some(copy) = copy {
            self.loaded.set(loaded);
            self.check_copy(subject, copy, &change, &reply, &found);
            subject.copy = Some(self.check_snapshot(subject, &change, &found));
            self.loaded.set(None);
            self.check_deadline(subject, &change, &found);
        }
        reply
    }

    fn describe(&self, subject: &Subject, copy: &dyn State) -> Option<[String; 2]> {
        self.is_slow.then(|| [&*subject.state, copy].map(|it| format!("{it:#?}")))
    }

    fn check_decoding(&self, subject: &Subject, change: &Change) {
        let (Cause::Command(command), 2) = (&change.cause, self.builds.len()) else { return };
        match ((self.builds[subject.build].level_of)(command), subject.build) {
            (Ok(_), _) => {}
            (Err(why), 0) => panic!(
                "upgrade: the old build cannot decode {change}: {why}. Keep the names of old commands. For a new \
                 command or field, increase Model::LEVEL and return it from Model::level."
            ),
            (Err(why), _) => panic!(
                "upgrade: the new build cannot decode {change} in its log: {why}. Never rename or remove a variant or \
                 a field of a command; #[serde(rename = \"…\")] keeps the old name."
            ),
        }
    }

    /// Compares the replies of two builds. The cluster compares those of one build.
    fn check_reply(&self, subject: &Subject, change: &Change, reply: &[u8]) {
        if let Cause::Command(command) = &change.cause {
            check_encoding(command, reply);
        }
        let mut precedents = self.precedents.borrow_mut();
        let first = precedents.entry(change.position()).or_insert_with(|| Precedent {
            change: change.clone(),
            build: subject.build,
            reply: reply.into(),
            observed: [None, None],
        });
        // A database that has failed gives no reply, and its node halts with the reason.
        if first.build != subject.build && first.reply != reply && !reply.is_empty() {
            let [old, new] =
                if first.build == 0 { [&first.reply, reply] } else { [reply, &first.reply] }.map(show);
            panic!("upgrade: the old and the new build reply {old} and {new} to {change}. {UPGRADE_RULES}");
        }
    }

    /// Observes a state after `change`, and checks the user's invariants.
    fn observe(&self, node: NodeId, build: usize, state: &dyn State, change: &Change) -> Observation {
        let Build { observer, invariants, .. } = &*self.builds[build];
        let found = self
            .blame(Doing::Queries(node, change.clone()), || state.observe(observer, change.context))
            .unwrap_or_else(|why| {
                panic!("snapshot: node {node} cannot save its state after {change}: {why}")
            });
        for (query, answer) in observer.queries.iter().zip(&found.answers) {
            check_encoding(query, answer);
        }
        let doing = Doing::Invariant(node, change.clone(), found.snapshot.clone());
        self.blame(doing, || invariants.iter().for_each(|holds| holds(state, change.context)));
        found
    }

    /// Checks a node's state after `change`, and compares it with that of the other nodes.
    pub(super) fn check(&self, subject: &Subject, change: &Change) -> Observation {
        let Subject { node, build, .. } = *subject;
        let found = self.observe(node, build, &*subject.state, change);
        let mut precedents = self.precedents.borrow_mut();
        let observed = &mut precedents.get_mut(&change.position()).expect("the change was made").observed;
        if let Some((first, expected)) = &observed[build] {
            if let Some(difference) = self.builds[build].observer.difference(expected, &found) {
                let other =
                    if *first == node { "a later start of it".into() } else { format!("node {node}") };
                let causes = if self.builds[build].storage.is_some() { CAUSES_ON_DISK } else { CAUSES };
                panic!("determinism: node {first} and {other} differ after {change}: {difference}. {causes}");
            }
        } else {
            observed[build] = Some((node, found.clone()));
            self.check_builds(subject, change, observed);
        }
        found
    }

    /// Checks that each build can go on from the snapshot of the other.
    fn check_builds(
        &self,
        subject: &Subject,
        change: &Change,
        observed: &[Option<(NodeId, Observation)>; 2],
    ) {
        let [_, build] = &self.builds[..] else { return };
        let [old, new] = observed.each_ref().map(|it| it.as_ref().map(|it| &it.1));
        if let Some((old, new)) = old.zip(new).filter(|(old, new)| old.digest != 0 && new.digest != 0) {
            assert!(
                old.digest == new.digest,
                "upgrade: the old and the new build have different digests after {change}, so a node would halt. \
                 {UPGRADE_RULES} To change how the digest is computed, first upgrade to a build that returns 0."
            );
        }
        if build.storage.is_some() {
            return;
        }
        let loaded = old.map(|old| self.observe(subject.node, 1, &*self.load(1, &old.snapshot), change));
        if let Some(difference) =
            loaded.zip(new).and_then(|(loaded, new)| build.observer.difference(&loaded, new))
        {
            panic!(
                "upgrade: a node that loads the old build's snapshot and a node that applies the log with the new \
                 build differ after {change}: {difference}. {UPGRADE_RULES}"
            );
        }
        if let Some(new) = new.filter(|_| self.has_old_nodes.get()) {
            self.load(0, &new.snapshot);
        }
    }

    /// Makes `change` to a `copy` of the state before it, and expects the node's `reply` and result.
    fn check_copy(
        &self,
        subject: &Subject,
        mut copy: Box<dyn State>,
        change: &Change,
        reply: &[u8],
        found: &Observation,
    ) {
        let Subject { node, build, .. } = *subject;
        if self.is_slow {
            host::sleep(1);
        }
        let other = self.blame(Doing::Change(node, change.clone()), || change.make(&mut *copy));
        let replies = || (other != reply).then(|| format!("they reply {} and {}", show(reply), show(&other)));
        let states =
            self.builds[build].observer.difference(found, &self.observe(node, build, &*copy, change));
        if let Some(difference) = states.or_else(replies) {
            panic!(
                "determinism: node {node} and a node that has just loaded its snapshot differ after {change}: \
                 {difference}. {CAUSES}"
            );
        }
    }

    /// Loads the snapshot in `found`, and returns the copy if it equals the state.
    fn check_snapshot(&self, subject: &Subject, change: &Change, found: &Observation) -> Box<dyn State> {
        let Subject { node, build, .. } = *subject;
        let copy = self.load(build, &found.snapshot);
        self.loaded.set(self.describe(subject, &*copy));
        if let Some(difference) =
            self.builds[build].observer.difference(found, &self.observe(node, build, &*copy, change))
        {
            panic!(
                "determinism: after {change}, the state of node {node} differs before and after a snapshot: \
                 {difference}. {CAUSES}"
            );
        }
        copy
    }

    fn check_deadline(&self, subject: &Subject, change: &Change, found: &Observation) {
        let (Cause::Expiry(_), Some(deadline)) = (&change.cause, found.deadline) else { return };
        let precedents = self.precedents.borrow();
        let before = precedents.range(..change.position()).next_back();
        let before = before.and_then(|(_, it)| it.observed[subject.build].as_ref());
        assert!(
            deadline.saturating_add(OVERDUE) > change.context.unix_ms
                || before.is_none_or(|(_, it)| it.snapshot != found.snapshot),
            "deadline: next_deadline() is {deadline}, but {change} changes nothing, so the leader would write empty \
             entries forever. Let expire() remove what is due. Both times are Unix milliseconds."
        );
    }
}

fn check_encoding(request: &[u8], reply: &[u8]) {
    if let [typed::FAILED, why @ ..] = reply {
        panic!("encoding: the caller of {} gets no reply: {}", show(request), String::from_utf8_lossy(why));
    }
}
