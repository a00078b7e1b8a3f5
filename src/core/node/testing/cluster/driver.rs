//! The cluster's part as the driver of each embedded node: passes input to it, and queues or performs its actions.

use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;

use super::{Cluster, Process};
use crate::clerk::Call;
use crate::codec::frame::Frame;
use crate::node::embedded::Action;
use crate::node::testing::calls::CallId;
use crate::node::testing::{Effect, Recorded};
use crate::node::{self, Event, Fault, LinkId};
use crate::raft::NodeId;
use crate::replica::StateMachine;
use crate::time::{Micros, Now};

/// The input for one step of a node. Links have the network's ids, unless the name says otherwise.
pub(super) enum Input<S: StateMachine> {
    Events(Vec<Event<Recorded<S>>>),
    Call(CallId, Call),
    Leave(CallId),
    Accepted(LinkId),
    /// An attempt to connect has ended, and has opened `link` if it has succeeded.
    Dialled {
        own: LinkId,
        link: Option<LinkId>,
    },
    Frame(LinkId, Bytes),
    Closed(LinkId),
    Wake,
}

impl<S: StateMachine> Process<S> {
    pub(super) fn take(&mut self, input: Input<S>) {
        let Self { embedded, links, .. } = self;
        match input {
            Input::Events(events) => events.into_iter().for_each(|it| embedded.report(it)),
            Input::Call(tag, call) => embedded.call(tag, call),
            Input::Leave(tag) => embedded.leave(tag),
            Input::Accepted(link) => {
                let own = embedded.accept().expect("the node listens");
                self.take(Input::Dialled { own, link: Some(link) });
            }
            Input::Dialled { own, link: Some(link) } => {
                links.insert(link, own);
                embedded.connected(own);
            }
            Input::Dialled { own, link: None } => embedded.closed(own, "it is down or cut off"),
            Input::Frame(link, frame) => {
                links.get(&link).into_iter().for_each(|own| embedded.receive(*own, &frame))
            }
            Input::Closed(link) => {
                links.remove(&link).into_iter().for_each(|own| embedded.closed(own, "reset"))
            }
            Input::Wake => embedded.wake(),
        }
    }

    /// Returns the time of the node's next timer, or of the end of a task.
    pub(super) fn wake_at(&self) -> Option<Micros> {
        self.tasks.iter().map(|(end, _)| *end).chain(self.embedded.deadline()).min()
    }

    /// Steps the node, and returns its actions other than tasks.
    ///
    /// A task runs at once, so that the checks see a node's commands in their order. The node gets its state back only
    /// after the time that the stopwatch has shown.
    pub(super) fn step(&mut self, now: Now) -> Vec<Action<Recorded<S>, CallId>> {
        for (_, done) in self.tasks.extract_if(.., |(end, _)| *end <= now.mono) {
            self.embedded.report(Event::TaskDone(done));
        }
        let mut others = Vec::new();
        for action in self.embedded.step(now) {
            if let Action::Run(task) = action {
                let done = task.run();
                self.tasks.push((now.mono + done.nanos / 1_000, done));
            } else {
                others.push(action);
            }
        }
        others
    }

    /// Returns the state in the node or in its task, or `None` if there is no state or a job has it.
    pub(super) fn state(&self) -> Option<&Recorded<S>> {
        let replica = self.embedded.node().replica()?;
        if replica.is_state_lent() { Some(self.tasks.last()?.1.state()) } else { Some(replica.state()) }
    }

    fn network_id(&self, own: LinkId) -> Option<LinkId> {
        self.links.iter().find_map(|(link, it)| (*it == own).then_some(*link))
    }

    /// Takes the next frame, which has `len` bytes, out of a link's output.
    fn take_frame(&mut self, own: LinkId, len: usize) -> Option<Frame> {
        let mut left = Some(len);
        let fits = |chunk: &&Bytes| {
            left = left.and_then(|it| it.checked_sub(chunk.len()));
            left.is_some()
        };
        let frame = Frame(self.embedded.output(own).take_while(fits).cloned().collect());
        self.embedded.written(own, len);
        (frame.wire_len() == len).then_some(frame)
    }
}

impl<S: StateMachine> Cluster<S> {
    pub(super) fn perform(&mut self, id: NodeId, actions: Vec<Action<Recorded<S>, CallId>>) -> Vec<Effect> {
        let mut effects: Vec<_> = actions.into_iter().filter_map(|it| self.perform_one(id, it)).collect();
        let Some(Process { embedded, .. }) = &mut self.machine_mut(id).process else { return effects };
        // A link closes as soon as its last frame is written, which a test sees as a part of the same step.
        let (closes, has_input) = (mem::take(&mut embedded.early), embedded.has_input());
        effects.extend(closes.into_iter().filter_map(|it| self.perform_one(id, it)));
        self.notices.extend(has_input.then(|| (id, Input::Events(Vec::new()))));
        effects
    }

    fn perform_one(&mut self, id: NodeId, action: Action<Recorded<S>, CallId>) -> Option<Effect> {
        let machine = self.machines.get_mut(&id)?;
        match action {
            Action::Done { tag, result } => self.end_call(tag, result),
            Action::Node(node::Action::Log(batch)) => {
                machine.process.as_mut()?.batches.push(batch);
                return Some(Effect::WriteLog);
            }
            Action::Node(node::Action::Job(job)) => {
                let name = job.name();
                machine.process.as_mut()?.jobs.push(job);
                return Some(Effect::RunJob(name));
            }
            Action::Node(node::Action::Reply { request, outcome }) => {
                if !self.callers.send_answer(id, request, &outcome, &mut self.network) {
                    machine.outcomes.insert(request, outcome.clone());
                }
                return Some(Effect::Reply(request, outcome));
            }
            Action::Connect { link, peer, .. } => {
                self.dial(id, link, peer);
                return Some(Effect::Dial(peer));
            }
            Action::Write { link: own, len } => {
                let process = machine.process.as_mut()?;
                let (frame, link) = (process.take_frame(own, len)?, process.network_id(own)?);
                return self.network.send(id, link, &frame).map(|(to, message)| Effect::Send(to, message));
            }
            Action::Close(own) => {
                let process = machine.process.as_mut()?;
                let link = process.network_id(own)?;
                process.links.remove(&link);
                return self.network.close(id, link).map(Effect::Close);
            }
            Action::Note(text) | Action::Warn(text) => machine.notes.push(text),
            Action::Ended(end) => {
                if let Some(fault) = end.as_ref().err().filter(|it| it.exit_code() == Fault::BROKEN) {
                    self.checker.fail(format_args!("Raft invariant: node {id}: {fault}"));
                }
                machine.has_left |= machine.may_leave && machine.process.as_ref()?.embedded.is_removed();
                machine.fault = end.clone().err();
                self.end_process(id);
                return Some(end.map_or_else(Effect::Halt, |()| Effect::Stopped));
            }
            // `Process::step` has taken the tasks, and the nodes of a test cluster have no subscribers.
            Action::Node(_) | Action::Run(_) | Action::Changed(_) | Action::Listen => {}
        }
        None
    }

    fn dial(&mut self, from: NodeId, own: LinkId, peer: NodeId) {
        let process = self.machines.get(&peer).and_then(|machine| machine.process.as_ref());
        // An applicant may dial itself as a former leader, but a link of this network needs two nodes.
        let listens = from != peer && process.is_some_and(|it| !it.embedded.node().is_recovering());
        let link = listens.then(|| self.network.connect(from, peer)).flatten();
        self.notices.extend(link.map(|link| (peer, Input::Accepted(link))));
        self.notices.push_back((from, Input::Dialled { own, link }));
    }
}
