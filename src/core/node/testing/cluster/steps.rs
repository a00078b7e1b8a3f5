//! Steps the nodes of a test cluster, one at a time or all together, and checks each step.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;

use super::{Cluster, Input, Machine, PATIENCE, Process};
use crate::clerk::{Call, CallError};
use crate::codec::peer::PeerMessage;
use crate::node::Event;
use crate::node::testing::calls::CallId;
use crate::node::testing::network::Route;
use crate::node::testing::observation::save;
use crate::node::testing::{Effect, Flight, Message, Party, Recorded};
use crate::raft::{self, Entry, EntryKind, LogId, NodeId, Packed};
use crate::replica::{Refused, StateMachine, envelope};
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
    save(state).map(|bytes| *allowance -= bytes.len() as i64).err()
}

/// Methods that step one node. Each returns the node's actions, or an empty list if the node is down.
impl<S: StateMachine> Cluster<S> {
    /// Passes one event to a node, such as a [request](Event::request), [`Event::TakeSnapshot`] or
    /// [`Event::Stop`]. The resulting messages and disk writes stay queued until the test delivers or completes
    /// them.
    pub fn step(&mut self, id: NodeId, event: Event<Recorded<S>>) -> Vec<Effect> {
        if let Event::Request { request, .. } = &event {
            self.checker.note_request(request);
        }
        self.step_events(id, [event].into())
    }

    /// Delivers the message at this position of [`flights`](Self::flights), even through a partition. Earlier
    /// messages on the same connection arrive before it, and their actions are returned too.
    #[track_caller]
    pub fn deliver(&mut self, position: usize) -> Vec<Effect> {
        let flight = self.network.take(position);
        let on_stream =
            |earlier: &mut Flight| flight.stream().is_some() && earlier.stream() == flight.stream();
        let earlier: Vec<_> = self.network.flights.extract_if(..position, on_stream).collect();
        earlier.into_iter().chain([flight]).flat_map(|flight| self.arrive(flight)).collect()
    }

    /// Hands the node `to` a Raft `message` of the test's own, as if the node `from` had sent it.
    ///
    /// The message overtakes those in flight, and passes through a partition. The node `from` knows nothing of it, but gets
    /// the answer if you deliver that. The [checks](Self#panics) go on, so they panic if the message makes the cluster
    /// unsafe. [`entry`](Self::entry) makes the entries of an `Append`.
    ///
    /// # Panics
    ///
    /// If `to` has no connection to `from`, for example because one of them is down, or if the entries of an
    /// `Append` do not follow its `previous` without a gap.
    #[track_caller]
    pub fn receive(&mut self, from: NodeId, to: NodeId, message: raft::Message) -> Vec<Effect> {
        let Some(link) = self.network.link_between(to, from) else {
            panic!(
                "node {to} has no connection to node {from}: start both, and run the cluster until they connect"
            )
        };
        // A frame has only the first index, so the node would silently renumber the entries.
        if let raft::Message::Append { previous, entries, .. } = &message {
            for (entry, index) in entries.iter().zip(previous.index + 1..) {
                assert!(
                    entry.id.index == index,
                    "the entry {:?} of this append must have the index {index}",
                    entry.id
                );
            }
        }
        let frame = PeerMessage::Raft(message).seal_chunks(Packed::of);
        self.feed(to, Input::Frame(link, frame.0.concat().into()))
    }

    /// Returns a log entry at the position `id` that runs `command`, for a message of the test's own. For a typed state,
    /// encode the command with [`encode_checked`](crate::typed::encode_checked).
    ///
    /// The entry has the newest time in any running node's log, and counts as one call of the command.
    pub fn entry(&mut self, id: LogId, command: impl Into<Bytes>) -> Entry {
        let command = command.into();
        self.checker.note_write(&command);
        let logs = self.running().filter_map(|node| Some(node.replica()?.raft()));
        let stamps = logs.filter_map(|raft| raft.stamp_of(raft.last_id()));
        let stamp = stamps.max_by_key(|it| (it.unix_ms, it.cluster_ms)).unwrap_or_default();
        Entry { id, kind: EntryKind::Command, stamp, data: envelope::of_write(&command) }
    }

    fn arrive(&mut self, flight: Flight) -> Vec<Effect> {
        let (id, input) = match (flight.to, &flight.route) {
            (Party::Node(id), &Route::Link(link, _)) if !self.network.is_open(id, link) => return Vec::new(),
            (Party::Node(id), &Route::Link(link, _)) if flight.message == Message::Hangup => {
                self.network.close(id, link);
                (id, Input::Closed(link))
            }
            (Party::Node(id), Route::Link(link, frame)) => (id, Input::Frame(*link, frame.clone())),
            _ => return self.arrive_for_call(flight),
        };
        self.feed(id, input)
    }

    /// Completes the log writes and disk jobs that a node has asked for so far.
    pub fn sync(&mut self, id: NodeId) -> Vec<Effect> {
        (self.enter)(id);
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
        self.now = self.now.max(self.wake_at(id).unwrap_or(0));
        self.feed(id, Input::Wake)
    }

    pub(in crate::node::testing) fn step_events(
        &mut self,
        id: NodeId,
        events: Vec<Event<Recorded<S>>>,
    ) -> Vec<Effect> {
        self.feed(id, Input::Events(events))
    }

    pub(in crate::node::testing) fn call_within(&mut self, id: NodeId, tag: CallId, call: Call) {
        self.begin_within(id, tag, Input::Call(tag, call));
    }

    /// Gives a node the `input` that begins the call `tag`, or refuses that call if the node is down.
    pub(super) fn begin_within(&mut self, id: NodeId, tag: CallId, input: Input<S>) {
        if self.is_up(id) {
            self.feed(id, input);
        } else {
            self.end_call(tag, Err(CallError::Refused(Refused::Stopping)));
        }
    }

    fn feed(&mut self, id: NodeId, input: Input<S>) -> Vec<Effect> {
        let effects = self.step_and_check(id, input);
        self.step_notices();
        effects
    }

    pub(super) fn step_notices(&mut self) {
        while let Some((id, input)) = self.notices.pop_front() {
            self.step_and_check(id, input);
        }
    }

    fn step_and_check(&mut self, id: NodeId, input: Input<S>) -> Vec<Effect> {
        (self.enter)(id);
        let now = self.clock();
        let machine = self.machines.get_mut(&id).unwrap_or_else(|| panic!("the cluster has no node {id}"));
        let Some(process) = &mut machine.process else { return Vec::new() };
        process.take(input);
        let actions = process.step(now);
        let mut position = core::mem::take(&mut process.position);
        let (node, before) = (process.embedded.node(), position.applied);
        if node.leads() {
            self.checker.note_leader(id, node.situation.term);
        }
        if let Some(replica) = node.replica() {
            if let Err(fault) = replica.raft().check_invariants() {
                self.checker.fail(format!("Raft invariant: node {id}: {fault}"));
            }
            if replica.is_state_lent() && !replica.state().take_records().is_empty() {
                self.checker.fail(format!(
                    "state machine safety: node {id} runs a command or a query while its state is lent"
                ));
            }
            let state = process.state().unwrap_or(replica.state());
            for record in state.take_records() {
                self.checker.check(id, &mut position, record);
            }
            self.checker.check_answered(&mut position, replica.answered_ahead());
            let applied = position.applied;
            let is_changed = applied != before && node.leads() && !node.situation.has_database;
            let trial =
                self.trial_bytes.as_mut().filter(|_| is_changed).and_then(|it| try_snapshot(state, it));
            if let Some(why) = trial.or_else(|| node.files.view_error().map(String::from)) {
                self.checker.fail(format!(
                    "snapshot: node {id} cannot save its state after the command at index {applied}: {why}"
                ));
            }
        }
        process.position = position;
        self.perform(id, actions)
    }
}

/// Methods that run the whole cluster for many steps.
impl<S: StateMachine> Cluster<S> {
    /// Completes disk work and delivers messages until none is left. No timer fires, but a state on disk works
    /// off its batches.
    pub fn settle(&mut self) {
        loop {
            while self.do_some_work() {}
            let pauses = |process: &Process<S>| {
                process.embedded.node().replica().is_some_and(|it| it.pauses_between_batches())
            };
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
            if self.now >= end {
                self.checker.fail(format!("liveness: it has not happened within a minute:\n{self:?}"));
            }
            self.advance(end);
        }
    }

    /// Performs the next due timer, disk write or message delivery. If nothing is due, advances the clock to
    /// the next timer or the end of the next message delay, but not beyond `end`.
    pub(in crate::node::testing) fn advance(&mut self, end: Micros) {
        let nodes = self
            .machines
            .iter()
            .filter_map(|(&id, it)| Some((it.process.as_ref()?.wake_at()?, Party::Node(id))));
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
