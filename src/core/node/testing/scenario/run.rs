//! One run of a scenario: makes the moves on a test cluster, and ends with a calm cluster of the newest build.

mod rollout;

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::rc::Rc;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use bytes::Bytes;

use super::build::{Build, State};
use super::host;
use super::referee::Referee;
use super::script::Line;
use super::stopwatch::{SUPERVISOR, Stopwatch};
use super::subject::Subject;
use crate::clerk::{Call, CallError};
use crate::node::testing::calls::CallId;
use crate::node::testing::moves::{Move, UNIT};
use crate::node::testing::notation::show;
use crate::node::testing::{Cluster, Recorded};
use crate::node::{Actions, Config, Node, Options};
use crate::raft::{Change, ConfigError, Configuration, LogIndex, MemberChange, NodeId};
use crate::replica::{Outcome, Replica, Request};
use crate::time::{Micros, Now};

/// The time for which a write waits for its reply, which is enough for one election.
const WAIT: Micros = 14 * UNIT;

/// The number of times that an operator's request is made before the run fails.
const ATTEMPTS: usize = 100;

pub(super) struct Run {
    pub(super) referee: Rc<Referee>,
    pub(super) cluster: Cluster<Subject>,
    /// The moves so far, each with the call that it has begun.
    pub(super) lines: Vec<(Line, Option<CallId>)>,
    /// Whether the moves are over.
    pub(super) is_ending: bool,
    /// The builds whose migrations have run, each with the feature level at that time.
    migrated: BTreeSet<(usize, u64)>,
    /// The end of the last move.
    moved: host::Moment,
}

fn start(
    config: Config,
    now: Now,
    out: &mut Actions<Recorded<Subject>>,
) -> Result<Node<Recorded<Subject>>, ConfigError> {
    let referee = host::referee();
    let Some(storage) = &referee.current_build().storage else { return Node::new(config, now, out) };
    // An open export of the last process could keep its database locked.
    referee.spares.borrow_mut().remove(&config.raft.id);
    let state =
        (storage.open)(&**referee.disks.borrow_mut().entry(config.raft.id).or_insert_with(&storage.create));
    Node::open(config, Recorded::new(Subject::new(state)), now, out)
}

impl Run {
    pub(super) fn new(referee: Rc<Referee>) -> Self {
        // Each start of a node reads its segments whole.
        let configure = |config: &mut Config| config.segment_bytes = 16 << 10;
        let mut cluster =
            Cluster::started_by(Box::new(start), Referee::enter, 3, Options::embedded(), configure);
        cluster.checker.is_typed = true;
        Self {
            migrated: BTreeSet::new(),
            referee,
            cluster,
            lines: Vec::new(),
            is_ending: false,
            moved: host::Moment::now(),
        }
    }

    /// Runs the migrations and the commands with which a build begins.
    pub(super) fn set_up(&mut self, build: usize) {
        self.migrate(self.cluster.ids().next().expect("a cluster has a node"));
        for command in self.referee.builds[build].setup.clone() {
            let leader = self.calm();
            let result = self.cluster.at(leader).call(Call::WriteUntilKnown(command.clone()));
            self.cluster.assert_none_has_halted();
            result.unwrap_or_else(|error| panic!("setup: the command {} fails: {error}", show(&command)));
        }
        if build == 0 {
            self.referee.checked_from.set(self.cluster.checker.acknowledged);
        }
    }

    pub(super) fn build_of(&self, node: NodeId) -> &Build {
        &self.referee.builds[self.referee.build_of(node)]
    }

    pub(super) fn is_upgraded(&self) -> bool {
        !self.referee.may_roll_back.get()
    }

    fn replicas(&self) -> impl Iterator<Item = &Replica<Recorded<Subject>>> {
        self.cluster.running().filter_map(Node::replica).filter(|it| !it.is_state_lent())
    }

    /// Returns the most advanced state, of the given build or of any.
    pub(super) fn state(&self, build: Option<usize>) -> Option<&dyn State> {
        let fits = |it: &&Replica<Recorded<Subject>>| {
            build.is_none_or(|build| build == it.state().build)
                && it.applied().index >= self.referee.checked_from.get()
        };
        self.replicas().filter(fits).max_by_key(|it| it.applied().index).map(|it| &*it.state().state)
    }

    /// Returns the result of a call, for the comment on its line.
    pub(super) fn result(&self, call: CallId) -> Option<String> {
        match &self.cluster.callers.made[&call].end.as_ref()?.1 {
            Ok(Outcome::Reply(reply)) => Some(show(reply)),
            Ok(_) => None,
            Err(error) => Some(error.to_string()),
        }
    }

    pub(super) fn make(&mut self, line: Line) {
        self.lines.push((line.clone(), None));
        match line {
            Line::Write(node, command) => self.write(node, command, true),
            Line::Send(node, command) => self.write(node, command, false),
            Line::Read(node, query) => self.call(node, Call::Read(query), true),
            Line::Fault(it @ Move::Snapshot(_)) => {
                self.cluster.make(it);
                self.cluster.settle();
            }
            Line::Fault(it) => self.cluster.make(it),
            Line::Skip(_) | Line::Deadline | Line::BeforeDeadline => self.jump(&line),
            Line::Add(node) if node.0 == 0 || self.cluster.has(node) => {}
            Line::Add(node) => self.add(node),
            Line::Restart(node)
            | Line::Remove(node)
            | Line::LoseDisk(node)
            | Line::Upgrade(node)
            | Line::RollBack(node)
                if !self.cluster.has(node) => {}
            Line::Restart(node) => self.restart(node),
            Line::Remove(_) | Line::LoseDisk(_) if self.cluster.ids().count() < 3 => {}
            Line::Remove(node) => self.remove(node),
            Line::LoseDisk(node) => {
                self.remove(node);
                self.add(node);
            }
            Line::Upgrade(node) => self.install(node, 1),
            Line::RollBack(node) => self.install(node, 0),
            Line::FinishUpgrade => self.finish_upgrade(),
            Line::Sleep => self.moved.sleep_until_aged(1_001),
            Line::Stopwatch(seed) => {
                self.referee.stopwatch.replace(Some(Stopwatch::new(seed)));
                self.cluster.supervise(SUPERVISOR);
            }
        }
        self.cluster.assert_none_has_halted();
        self.moved = host::Moment::now();
    }

    fn write(&mut self, node: NodeId, command: Bytes, waits: bool) {
        let Some(command) = self.as_sent_by(node, command) else { return };
        // A driver's handle refuses a command for which the cluster has not been upgraded.
        let level = self.referee.level();
        let build = self.build_of(node);
        match (build.level_of)(&command) {
            Ok(needed) if needed > build.level => panic!(
                "upgrade: the command {} needs the level {needed}, so it would always be refused. Increase LEVEL, which \
                 is {}.",
                show(&command),
                build.level
            ),
            Ok(needed) if needed <= level => self.call(node, Call::Write(command), waits),
            _ => {}
        }
    }

    fn call(&mut self, node: NodeId, call: Call, waits: bool) {
        if !self.cluster.has(node) || self.cluster.is_busy() {
            return;
        }
        self.migrate(node);
        let cluster = &mut self.cluster;
        // Behind a call that is stuck, this call would only wait in vain too.
        let is_stuck = |id| cluster.callers.made[id].began + WAIT <= cluster.now;
        let end =
            cluster.now + if cluster.callers.open.keys().next().is_some_and(is_stuck) { 0 } else { WAIT };
        let id = cluster.at(node).begin_call(call);
        self.lines.last_mut().expect("a move is being made").1 = Some(id);
        if waits {
            cluster.settle();
            while cluster.callers.open.contains_key(&id) && cluster.now < end {
                cluster.advance(end);
            }
        }
    }

    fn jump(&mut self, line: &Line) {
        let deadline = self.state(None).and_then(State::deadline).or(self.referee.deadline.get());
        if !self.referee.clock.borrow_mut().jump(line, deadline, self.cluster.now) {
            return;
        }
        // Later entries need a later timestamp.
        self.cluster.run_for(1_000);
        let is_due = deadline.is_some_and(|it| it <= self.referee.clock.borrow().now());
        if let Some(leader) = self.cluster.leader().filter(|_| is_due) {
            // The leader has no timer for that deadline yet. Any request makes it look again, and for a database
            // that rehearses any write.
            let request =
                if self.referee.deadline.get().is_some() { Request::MARKER } else { Request::Barrier };
            self.cluster.at(leader).begin_call(Call::Other(request));
            self.cluster.run_for(2_000);
        }
        self.cluster.settle();
    }

    fn restart(&mut self, node: NodeId) {
        self.cluster.crash(node);
        self.cluster.start(node);
        self.cluster.settle();
    }

    fn run_until(&mut self, is_reached: impl Fn(&Cluster<Subject>) -> bool) {
        // Slow code is a fault too. With it, a node could need more than the cluster's patience for a long log.
        let stopwatch = self.referee.stopwatch.take();
        self.cluster.run_until(|cluster| {
            cluster.assert_none_has_halted();
            is_reached(cluster)
        });
        self.referee.stopwatch.replace(stopwatch);
    }

    /// Ends all faults, and waits until all nodes follow one leader and have applied what it had committed.
    fn calm(&mut self) -> NodeId {
        self.cluster.end_faults();
        let target = self.replicas().map(|it| it.applied().index).max();
        let target = target.max(self.referee.last_change(LogIndex::MAX).map(|it| it.context.index));
        self.run_until(|cluster| {
            let leader = cluster.leader();
            let has_caught_up = |it: &Replica<_>| !it.is_state_lent() && Some(it.applied().index) >= target;
            leader.is_some()
                && cluster
                    .running()
                    .all(|it| it.leader() == leader && it.replica().is_some_and(has_caught_up))
        });
        self.cluster.leader().expect("the cluster is calm")
    }

    /// Repeats an operator's request until it has taken effect at the leader.
    fn order(&mut self, request: &Request, is_done: impl Fn(&Replica<Recorded<Subject>>) -> bool) {
        let mut result = Err(CallError::TimedOut);
        for _ in 0..ATTEMPTS {
            self.run_until(|cluster| cluster.leader().is_some());
            let leader = self.cluster.leader().expect("a node leads");
            if self.cluster.node(leader).replica().is_some_and(&is_done) {
                return;
            }
            result = self.cluster.at(leader).call(Call::Other(request.clone()));
            if result.is_err() {
                self.cluster.run_for(UNIT);
            }
        }
        panic!("liveness: without faults, {request:?} ends with {result:?}:\n{:?}", self.cluster);
    }

    fn reconfigure(&mut self, step: MemberChange, is_done: impl Fn(&Configuration) -> bool) {
        self.order(&Request::Reconfigure(Change::one(step)), |replica| {
            replica.raft().configurations(replica.applied().index).all(&is_done)
        });
    }

    fn add(&mut self, id: NodeId) {
        let leader = self.calm();
        self.assign(id, self.referee.build_of(leader));
        let member = self.cluster.add_host(id);
        self.reconfigure(MemberChange::AddLearner { id, member }, |it| it.members.contains_key(&id));
        self.calm();
        self.reconfigure(MemberChange::Promote(id), |it| it.is_voter(id));
    }

    fn remove(&mut self, id: NodeId) {
        self.calm();
        self.cluster.destroy_host(id);
        self.referee.spares.borrow_mut().remove(&id);
        self.referee.disks.borrow_mut().remove(&id);
        self.reconfigure(MemberChange::Remove(id), |it| !it.members.contains_key(&id));
    }

    /// Ends the faults, the calls and the upgrade, and checks each node once more.
    pub(super) fn end(&mut self) {
        self.is_ending = true;
        self.cluster.end_faults();
        self.run_until(|cluster| cluster.callers.open.is_empty());
        self.finish_upgrade();
        self.calm();
        // A database may have been opened or imported since its last command.
        for replica in self.replicas().filter(|_| self.referee.builds[0].storage.is_some()) {
            if let Some(change) = self.referee.last_change(replica.applied().index) {
                self.referee.check(replica.state(), &change);
            }
        }
    }
}
