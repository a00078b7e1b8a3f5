//! Steps the nodes of a test cluster, one at a time or all together, and performs their actions.

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::mem;

use super::{Cluster, Machine, PATIENCE, Process};
use crate::node::testing::network::Route;
use crate::node::testing::{Effect, Flight, Message, Party, Recorded};
use crate::node::{Action, Actions, Event, Fault};
use crate::raft::NodeId;
use crate::replica::{StateMachine, View};
use crate::time::Micros;

/// The simulated time that one message delivery or one fsync takes, in microseconds.
const TICK: Micros = 20;

/// The bytes of trial snapshots that each step with commands earns. A state of up to this size is tried after
/// every such step, and a state of ten times this size after every tenth.
const TRIAL_BYTES: i64 = 4 << 10;

/// Serializes `state` if `allowance` permits it, and returns the error of its view.
fn try_snapshot<S: StateMachine>(state: &S, allowance: &mut i64) -> Option<String> {
    *allowance = TRIAL_BYTES.min(*allowance + TRIAL_BYTES);
    if *allowance <= 0 {
        return None;
    }
    let (mut view, mut bytes) = (state.view(), Vec::new());
    while view.read(64 << 10, &mut bytes) {}
    *allowance -= bytes.len() as i64;
    view.take_error().map(|error| error.to_string())
}

/// Methods that step one node. Each returns the node's actions, or an empty list if the node is down.
impl<S: StateMachine> Cluster<S> {
    /// Passes one event to a node, such as a [request](Event::request), [`Event::TakeSnapshot`] or
    /// [`Event::Stop`]. The resulting messages and disk writes stay queued until the test delivers or completes
    /// them.
    pub fn step(&mut self, id: NodeId, event: Event<Recorded<S>>) -> Vec<Effect> {
        if let Event::Request { request, .. } = &event {
            self.history.note_request(request);
        }
        self.step_events(id, [event].into())
    }

    /// Delivers the message at this position of [`flights`](Self::flights), even through a partition. Earlier
    /// messages on the same connection arrive before it, and their actions are returned too.
    #[track_caller]
    pub fn deliver(&mut self, position: usize) -> Vec<Effect> {
        let flight = self.network.flights.remove(position);
        let on_stream =
            |earlier: &mut Flight| flight.stream().is_some() && earlier.stream() == flight.stream();
        let earlier: Vec<_> = self.network.flights.extract_if(..position, on_stream).collect();
        earlier.into_iter().chain([flight]).flat_map(|flight| self.arrive(flight)).collect()
    }

    fn arrive(&mut self, flight: Flight) -> Vec<Effect> {
        let (id, event) = match (flight.to, &flight.route) {
            (Party::Node(id), &Route::Link(link, _)) if !self.network.is_open(id, link) => return Vec::new(),
            (Party::Node(id), &Route::Link(link, _)) if flight.message == Message::Hangup => {
                self.network.close(id, link);
                (id, Event::LinkClosed { link, error: None })
            }
            (Party::Node(id), Route::Link(link, frame)) => {
                (id, Event::LinkFrame { link: *link, frame: frame.clone() })
            }
            _ => return self.arrive_for_call(flight),
        };
        self.step_events(id, [event].into())
    }

    /// Completes the log writes and disk jobs that a node has asked for so far.
    pub fn sync(&mut self, id: NodeId) -> Vec<Effect> {
        let Machine { disk, process: Some(process), .. } = self.machine_mut(id) else { return Vec::new() };
        let written = mem::take(&mut process.batches).into_iter();
        let mut events: Vec<_> = written
            .map(|batch| Event::DiskDone { batch: batch.id, result: disk.write_batch(&batch) })
            .collect();
        events.extend(mem::take(&mut process.jobs).into_iter().map(|job| Event::JobDone(disk.finish(job))));
        self.step_events(id, events)
    }

    /// Moves the clock to the node's [next timer](Self::wake_at), and wakes only that node.
    pub fn wake(&mut self, id: NodeId) -> Vec<Effect> {
        let due = self.machine_mut(id).process.as_mut().and_then(|process| process.wake_at.take());
        self.now = self.now.max(due.unwrap_or(0));
        self.step_events(id, [Event::Wake].into())
    }

    pub(in crate::node::testing) fn step_events(
        &mut self,
        id: NodeId,
        events: Vec<Event<Recorded<S>>>,
    ) -> Vec<Effect> {
        let effects = self.step_and_check(id, events);
        self.step_notices();
        effects
    }

    pub(super) fn step_notices(&mut self) {
        while let Some((id, event)) = self.notices.pop_front() {
            self.step_and_check(id, [event].into());
        }
    }

    fn step_and_check(&mut self, id: NodeId, events: Vec<Event<Recorded<S>>>) -> Vec<Effect> {
        let (now, mut actions) = (self.clock(), Actions::new());
        let machine = self.machines.get_mut(&id).unwrap_or_else(|| panic!("the cluster has no node {id}"));
        let Some(Process { node, applied, .. }) = &mut machine.process else { return Vec::new() };
        node.step_into(now, events, &mut actions);
        if node.leads() {
            self.history.note_leader(id, node.term);
        }
        if let Some(replica) = node.replica() {
            if let Err(fault) = replica.raft().check_invariants() {
                panic!("Raft invariant: node {id}: {fault}");
            }
            let before = *applied;
            for record in replica.state().take_records() {
                self.history.check(id, applied, record);
            }
            let is_changed = *applied != before && node.leads() && !node.has_database();
            let trial = self
                .trial_bytes
                .as_mut()
                .filter(|_| is_changed)
                .and_then(|it| try_snapshot(replica.state(), it));
            if let Some(why) = trial.or_else(|| node.disk.view_error.clone()) {
                panic!(
                    "snapshot: node {id} cannot save its state after the command at index {applied}: {why}"
                );
            }
        }
        self.perform(id, actions)
    }

    pub(super) fn perform(&mut self, id: NodeId, actions: Actions<Recorded<S>>) -> Vec<Effect> {
        actions.into_iter().filter_map(|action| self.perform_one(id, action)).collect()
    }

    fn perform_one(&mut self, id: NodeId, action: Action<Recorded<S>>) -> Option<Effect> {
        let machine = self.machines.get_mut(&id)?;
        let process = machine.process.as_mut()?;
        match action {
            Action::Log(batch) => {
                process.batches.push(batch);
                Some(Effect::WriteLog)
            }
            Action::Job(job) => {
                let name = job.name();
                process.jobs.push(job);
                Some(Effect::RunJob(name))
            }
            Action::Dial { peer, .. } => {
                self.dial(id, peer);
                Some(Effect::Dial(peer))
            }
            Action::Send { link, frame } => {
                self.network.send(id, link, &frame).map(|(to, message)| Effect::Send(to, message))
            }
            Action::CloseLink { link } => {
                let peer = self.network.close(id, link)?;
                self.notices.push_back((id, Event::LinkClosed { link, error: None }));
                Some(Effect::Close(peer))
            }
            Action::Reply { request, outcome } => {
                if !self.callers.send_answer(id, request, &outcome, &mut self.network) {
                    machine.outcomes.insert(request, outcome.clone());
                }
                Some(Effect::Reply(request, outcome))
            }
            Action::WakeAt(at) => {
                process.wake_at = Some(at);
                None
            }
            Action::Note(note) | Action::Warn(note) => {
                machine.notes.push(note.0);
                None
            }
            Action::Stopped => {
                self.end_process(id);
                Some(Effect::Stopped)
            }
            Action::Halt(fault) => {
                assert!(fault.exit_code() != Fault::BROKEN, "Raft invariant: node {id}: {fault}");
                machine.fault = Some(fault.clone());
                self.end_process(id);
                Some(Effect::Halt(fault))
            }
            // The nodes of a test cluster have no scripts, tasks or subscribers, so the remaining actions need
            // no handling.
            Action::Discard(_)
            | Action::RunScript(_)
            | Action::RunTask(_)
            | Action::Deliver { .. }
            | Action::Dismiss { .. }
            | Action::Invalidate { .. } => None,
        }
    }

    fn dial(&mut self, from: NodeId, peer: NodeId) {
        // As with the real drivers, a node accepts connections only after it has recovered from its disk.
        let process = self.machines.get(&peer).and_then(|machine| machine.process.as_ref());
        let listens = process.is_some_and(|it| !it.node.is_recovering());
        match listens.then(|| self.network.connect(from, peer)).flatten() {
            Some(link) => self.notices.extend([
                (peer, Event::LinkOpened { link, dialled: None }),
                (from, Event::LinkOpened { link, dialled: Some(peer) }),
            ]),
            None => self.notices.push_back((from, Event::DialFailed { peer })),
        }
    }
}

/// Methods that run the whole cluster for many steps.
impl<S: StateMachine> Cluster<S> {
    /// Completes disk work and delivers messages until none is left. No timer fires, but a state on disk works
    /// off its batches.
    pub fn settle(&mut self) {
        loop {
            while self.do_some_work() {}
            let pauses =
                |process: &Process<S>| process.node.replica().is_some_and(|it| it.pauses_between_batches());
            let Some((&id, _)) = self.machines.iter().find(|(_, it)| it.process.as_ref().is_some_and(pauses))
            else {
                return;
            };
            self.step_events(id, Vec::new());
        }
    }

    /// Runs the cluster for `time` simulated microseconds, firing timers as they become due.
    pub fn run_for(&mut self, time: Micros) {
        let end = self.now.saturating_add(time);
        while self.now < end {
            self.advance(end);
        }
    }

    /// Runs the cluster until `is_reached` returns true. The predicate is evaluated before every step.
    ///
    /// # Panics
    ///
    /// If the predicate is still false after a simulated minute. The panic message includes the last log lines
    /// of each node.
    #[track_caller]
    pub fn run_until(&mut self, mut is_reached: impl FnMut(&Self) -> bool) {
        let end = self.now.saturating_add(PATIENCE);
        while !is_reached(self) {
            assert!(self.now < end, "it has not happened within a minute:\n{self:?}");
            self.advance(end);
        }
    }

    /// Performs the next due timer, disk write or message delivery. If nothing is due, advances the clock to
    /// the next timer or the end of the next message delay, but not beyond `end`.
    pub(in crate::node::testing) fn advance(&mut self, end: Micros) {
        let nodes = self
            .machines
            .iter()
            .filter_map(|(&id, it)| Some((it.process.as_ref()?.wake_at?, Party::Node(id))));
        let timer = nodes.chain(self.callers.timers()).min();
        match timer {
            Some((at, party)) if at <= self.now => {
                match party {
                    Party::Node(id) => _ = self.wake(id),
                    Party::Clerk(id) => self.wake_clerk(id),
                }
                // Always advance the clock. Otherwise a state machine whose next deadline stays in the past
                // would be woken forever at the same instant.
                self.now += 1;
                self.do_some_work();
            }
            _ if self.do_some_work() => {}
            _ => {
                let next = timer.map(|(at, _)| at).into_iter().chain(self.network.next_release(self.now));
                self.now = next.fold(end, Micros::min).max(self.now);
            }
        }
    }

    /// Completes the pending work of one disk, or else delivers one message. Returns `false` if there was
    /// nothing to do.
    fn do_some_work(&mut self) -> bool {
        let has_work = |process: &Process<S>| !process.batches.is_empty() || !process.jobs.is_empty();
        let is_busy =
            |machine: &Machine<S>| !machine.is_stalled && machine.process.as_ref().is_some_and(has_work);
        if let Some((&id, _)) = self.machines.iter().find(|(_, machine)| is_busy(machine)) {
            self.now += TICK;
            self.sync(id);
        } else if let Some(position) = self.network.next(self.now) {
            self.now += TICK;
            self.deliver(position);
        } else {
            return false;
        }
        true
    }
}
