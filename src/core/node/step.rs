//! Runs a step of a node: dispatches each event, steps the replica, and turns the replica's actions into
//! actions for the disk, the peers and the clients.
//!
//! A step has two parts. `handle_event` runs once for each event of the batch, and mostly just queues work.
//! `finish_batch` then runs once, and steps the replica with everything that was queued.
//!
//! Rare paths are marked `#[cold]`, so that the compiler keeps their code out of the hot path. A single request
//! on an idle node finds the CPU caches cold, and every cache line of code that it touches adds latency.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::mem;

use super::files::job::Work;
use super::{Action, Actions, Event, Fault, Job, Member, Node, Note, Phase, RequestId};
use crate::codec::peer::PeerMessage;
use crate::raft::{Message, NodeId, Role, RoleChange, Version};
use crate::replica::{self, LogSpace, Outcome, Refused, Replica, StateMachine};
use crate::storage::{RaiseIdentity, SaveSnapshot};

impl<S: StateMachine> Node<S> {
    /// Handles one event of a batch. Events for the replica are only queued in its inbox, and are stepped in
    /// `finish_batch`. A node that has halted or is about to halt refuses requests and ignores almost
    /// everything else.
    pub(super) fn handle_event(&mut self, event: Event<S>, out: &mut Actions<S>) {
        if self.phase == Phase::Halted || self.fault.is_some() {
            return self.handle_while_halted(event, out);
        }
        if self.promises.is_halting() || self.verdict.is_some() {
            return match (event, self.verdict) {
                (Event::JobDone(job), Some(verdict)) => self.job_done_while_condemned(verdict, job, out),
                (Event::JobDone(job), None) => self.job_done(job, out),
                (event, _) => self.handle_while_halted(event, out),
            };
        }
        match event {
            Event::DiskDone { batch, result } => self.disk_done(batch, result),
            Event::JobDone(job) => self.job_done(job, out),
            Event::ScriptDone(done) => self.background_task_done(replica::Event::ScriptDone(done)),
            Event::TaskDone(done) => self.background_task_done(replica::Event::TaskDone(done)),
            Event::LinkOpened { link, dialled } => self.link_opened(link, dialled, out),
            Event::DialFailed { peer } => self.dial_failed(peer, out),
            Event::LinkFrame { link, frame } => self.link_frame(link, &frame, out),
            Event::LinkProgress { link } => {
                self.heard(link);
                if let Some(peer) = self.links.peer_of(link).filter(|_| self.member.is_some()) {
                    self.inbox.push(replica::Event::Contact { peer });
                }
            }
            Event::LinkClosed { link, error } => self.link_closed(link, error, out),
            Event::Request { id, epoch, deadline, request } => {
                self.client_request(id, epoch, deadline, request, out);
            }
            Event::DiskRoom(has_room) => self.disk_room(has_room),
            Event::Descriptors(are_left) => {
                self.space.lacks_descriptors = !are_left;
                self.refresh_space();
                self.log_ailment(out);
            }
            Event::DiskFree(bytes) => self.disk_free(bytes),
            Event::ConnectionClosed { connection } => {
                self.requests.forget(connection);
                let id = |number| RequestId { connection, number };
                self.drop_chunks(id(0)..=id(u64::MAX), out);
                self.withdraw(id(0)..=id(u64::MAX), out);
                self.subscriptions.forget(connection);
                self.observe(connection, crate::redis::pubsub::Interest::Untrack, out);
            }
            Event::Observe { connection, interest } => self.observe(connection, interest, out),
            Event::Announce(message) => self.announce_message(*message, out),
            Event::Listen { connection, topic, listens } => self.listen(connection, topic, listens, out),
            Event::TakeSnapshot if self.member.is_some() => self.inbox.push(replica::Event::TakeSnapshot),
            // Without a replica there is no state to save.
            Event::TakeSnapshot => {}
            Event::Vitals(own) => self.report_vitals(own, out),
            Event::Drain => {
                self.report_stop(out);
                self.draining.get_or_insert_default();
            }
            Event::Stop => {
                self.report_stop(out);
                self.stop(out);
            }
            Event::Wake => self.wake(out),
        }
    }

    #[cold]
    fn background_task_done(&mut self, event: replica::Event<S>) {
        self.background_tasks = self.background_tasks.saturating_sub(1);
        self.inbox.push(event);
    }

    #[cold]
    fn start_background_task(&mut self, action: Action<S>, out: &mut Actions<S>) {
        self.background_tasks += 1;
        out.push(action);
    }

    /// Finishes a step after all events of the batch have been handled.
    ///
    /// The loop dispatches queued requests and steps the replica until its inbox stays empty. Several rounds
    /// can be needed, because the replica's actions may queue new events: for example, a new leader lets
    /// waiting requests be sent. The rest of the function runs once per step, and emits the batched replies to
    /// peers, the dials, the log's upkeep job and the next wake-up time.
    pub(super) fn finish_batch(&mut self, out: &mut Actions<S>) {
        if self.promises.is_halting() || self.verdict.is_some() {
            if self.verdict.is_none() {
                self.halt_once_recorded(out);
            }
            if let Some(fault) = self.fault.take() {
                self.halt(fault, out);
            }
            return;
        }
        self.report_reads(out);
        self.report_amendment(out);
        self.tend_overwriting(out);
        loop {
            self.tend_floor(out);
            self.tend_read_gate();
            self.tend_subscriptions(out);
            self.release_writes();
            self.dispatch(out);
            if self.belonging.due_at().is_some_and(|at| at <= self.now.mono) && self.phase != Phase::Halted {
                self.tend_belonging(out);
            }
            self.advance_drain();
            self.advance_stop(out);
            if self.fault.is_some() || !self.step_replica(out) {
                break;
            }
        }
        if let Some(fault) = self.fault.take() {
            return self.halt(fault, out);
        }
        if self.phase == Phase::Halted {
            return;
        }
        if self.requests.long.is_in_use() {
            self.bound_views(out);
            self.read_chunks(out);
        }
        self.flush_answers(out);
        self.compare_after_step(out);
        if let Some(fault) = self.fault.take() {
            return self.halt(fault, out);
        }
        if self.verdict.is_some() {
            return;
        }
        self.dial(out);
        if self.has_database() {
            self.prefer_copies();
            self.tend_database(out);
        }
        match &mut self.member {
            // The log before the last snapshot stays until the next start, so that a new build can be verified against it.
            Some(member) if S::PROGRAM.is_some() && member.replica.has_begun_last_snapshot() => {}
            Some(member) => self.disk.start_upkeep(member, &self.config, &self.options, out),
            None => {
                self.move_files_when_quiet(out);
                // A node that starts over has no timer yet, so a later step may never come.
                if let Some(fault) = self.fault.take() {
                    return self.halt(fault, out);
                }
            }
        }
        self.finish_stop(out);
        self.ask_for_wake(out);
    }

    /// Steps the replica with the events in its inbox. Returns `false` if there was nothing to do.
    fn step_replica(&mut self, out: &mut Actions<S>) -> bool {
        let woken = mem::take(&mut self.timers.replica_woken);
        if woken && self.member.is_some() {
            self.inbox.push(replica::Event::Wake);
        }
        let is_due = mem::take(&mut self.timers.is_replica_due);
        if self.member.is_none() || (self.inbox.is_empty() && !is_due) {
            self.inbox.clear();
            return false;
        }
        self.check_space(out);
        if let Some(program) = S::PROGRAM.filter(|_| self.leads()) {
            self.check_readers(program, out);
        }
        let mut inbox = mem::take(&mut self.inbox);
        if mem::take(&mut self.space.have_waited) && !planted!("waiting-write-passes-a-refusal") {
            inbox.retain(|event| !self.refuse_after_refusal(event, out));
        }
        let bounds = |Member { replica, .. }: &Member<S>| {
            (
                replica.raft().unwritten_bytes().max(replica.raft().uncommitted_bytes()),
                replica.config().max_pending,
                replica.raft().transferring().is_some(),
            )
        };
        let (held, max_pending, is_transferring) = self.member.as_ref().map_or((0, 0, false), bounds);
        if self.requests.needs_single_steps(&inbox, &self.config.raft, max_pending, held, is_transferring) {
            self.step_singly(&mut inbox, out);
        } else {
            self.step_events(inbox.drain(..), out);
        }
        // Events that were queued while the replica's actions were performed wait for the next round of the
        // caller's loop.
        inbox.append(&mut self.inbox);
        self.inbox = inbox;
        true
    }

    /// Steps the events in `inbox` one at a time, so that a refused write is seen before the next write of its
    /// pipeline is submitted.
    ///
    /// Each write then gets its own log record, which takes more space than the whole batch was checked for. If
    /// the log runs out of space halfway, the remaining events stay in `inbox`.
    #[cold]
    fn step_singly(&mut self, inbox: &mut Vec<replica::Event<S>>, out: &mut Actions<S>) {
        let mut events = mem::take(inbox).into_iter().peekable();
        while let Some(event) = events.next_if(|event| !self.needs_space(event)) {
            if !self.refuse_after_refusal(&event, out) {
                self.step_events([event], out);
            }
        }
        inbox.extend(events);
        self.space.have_waited |= !inbox.is_empty();
    }

    /// Steps the replica with `events`, and performs its actions. Around that, it delivers pub/sub messages,
    /// invalidates client caches, and checks what the newly applied entries say about this node's forwarded
    /// writes.
    fn step_events(&mut self, events: impl IntoIterator<Item = replica::Event<S>>, out: &mut Actions<S>) {
        let awaited = self.awaited_origin();
        let Some(member) = &mut self.member else { return };
        let mut outbox = self.outbox.take().unwrap_or_default();
        let space = LogSpace { bytes: member.log.room().unwrap_or(0), grows: member.log.makes_room() };
        member.replica.set_log_space(space);
        member.replica.await_forwarded(awaited);
        member.replica.hold_own_commands(self.floor.holds_requests);
        let switches = member.replica.switches();
        if self.tracking.is_some() {
            member.replica.keep_invalidated(true);
        }
        member.replica.continue_step(self.now, events, &mut outbox);
        if let Some(sample) = S::PROGRAM.and_then(|_| member.replica.take_sample()) {
            out.push(Action::Job(Job::new(Work::Fingerprint(sample))));
        }
        self.requests.batched = member.replica.open_members();
        let ended = member.replica.ended_members();
        if !ended.is_empty() {
            self.counters.undetermined +=
                ended.iter().filter(|it| matches!(it.1, Outcome::Undetermined)).count() as u64;
            self.requests.for_clerk.append(ended);
        }
        // Take the pub/sub messages before handling the replies, because the reply to a barrier guarantees that
        // all earlier messages have been delivered.
        self.take_messages(out);
        let told = self.tracking.is_some().then(|| self.invalidations(switches));
        for action in outbox.drain() {
            // After a fatal error, only pass on replies to requests. Nothing else may be written or sent.
            if self.fault.is_none()
                || matches!(action, replica::Action::Reply { .. } | replica::Action::LongReply { .. })
            {
                self.perform(action, out);
            }
        }
        self.outbox = Some(outbox);
        if S::PROGRAM.is_some() && self.fault.is_none() {
            self.tend_panics(out);
        }
        if let Some(told) = told {
            self.invalidate(told, out);
        }
        if awaited.is_some() && self.fault.is_none() {
            self.follow_log(switches, out);
        }
    }

    /// Carries out one action of the replica, usually by turning it into an action for the driver.
    fn perform(&mut self, action: replica::Action<S>, out: &mut Actions<S>) {
        match action {
            replica::Action::Persist(persist) => self.persist(&persist, out),
            replica::Action::Send { to, message } => self.send(to, &PeerMessage::Raft(message), out),
            replica::Action::Reply { tag, outcome: Outcome::Applied(index) } => {
                self.pass_barrier(tag, index, out)
            }
            replica::Action::Reply { tag, outcome } => self.finish(tag, outcome, out),
            replica::Action::LongReply { tag, view } => self.begin_chunks(tag, view, out),
            replica::Action::RunScript(script) => self.start_background_task(Action::RunScript(script), out),
            replica::Action::RunTask(task) => self.start_background_task(Action::RunTask(task), out),
            replica::Action::SaveSnapshot { point, view } if self.is_doubted() => {
                self.keep_doubted(&point, *view, out)
            }
            replica::Action::SaveSnapshot { point, view } => {
                let Some(identity) = &self.identity else { return };
                // In an upgraded cluster, mark the directory before saving the snapshot. The snapshot lets the
                // upgrade entry be compacted away, and an older build must still refuse to open the directory.
                let raise = (view.version() != Version::FIRST).then(RaiseIdentity::new);
                let save = SaveSnapshot::new(identity, *point, *view);
                out.push(Action::Job(Job::new(Work::Save { raise, save })));
            }
            replica::Action::SendSnapshotChunk { to, term, snapshot, offset, len } => {
                self.read_chunk(to, term, snapshot, offset, len, out);
            }
            replica::Action::ReadEntries { to, from, last, max_bytes } => {
                self.read_entries(to, (from, last), max_bytes, out);
            }
            replica::Action::CheckSnapshot { refused_by, snapshot } => {
                self.check_snapshot(refused_by, *snapshot, out);
            }
            replica::Action::WriteSnapshotChunk { snapshot, offset, data } => {
                self.write_chunk(*snapshot, offset, data, out);
            }
            replica::Action::InstallSnapshot { snapshot, restorer } => {
                self.install(*snapshot, *restorer, out)
            }
            replica::Action::DropSnapshot { snapshot } => self.drop_incoming(snapshot, out),
            replica::Action::ClockCorrected(correction) => {
                if let Some(trouble) =
                    correction.describe(self.options.advice == super::options::Advice::Commands)
                {
                    out.warn(trouble);
                }
            }
            replica::Action::HandingOver { to, trouble } => {
                // Do not log the attempt if the target is full or busy. Such a node declines the transfer and is
                // asked again and again, which would flood the log.
                if self.reports().vitals.get(&to).is_none_or(|it| !it.is_disk_full && it.busy_with.is_none())
                {
                    out.warn(format!(
                        "{}: transferring leadership to node {to}",
                        self.describe_trouble(trouble)
                    ));
                }
            }
            replica::Action::Yielding { to } => {
                out.push(Action::Note(Note(format!(
                    "node {to} has a higher priority: transferring leadership to it"
                ))));
            }
            replica::Action::RoleChanged(change) => self.role_changed(change, out),
            replica::Action::ConfigurationChanged => {
                self.configuration_changed(out);
                self.builds.readers.forget();
                self.forget_former_members();
            }
            replica::Action::Discard(garbage) => out.push(Action::Discard(garbage)),
            replica::Action::WakeAt(at) => self.timers.replica_at = Some(at),
            replica::Action::Halt(fault) => {
                self.halt_at_entry(fault, self.replica().and_then(Replica::refused_entry), out)
            }
        }
    }

    /// Sends a message to the peer `to`. The message is dropped if the peer is not connected, because callers must
    /// tolerate lost messages anyway.
    pub(super) fn send(&mut self, to: NodeId, message: &PeerMessage, out: &mut Actions<S>) {
        let Some(route) = self.links.route_to(to) else {
            return;
        };
        if let PeerMessage::Raft(Message::Append { term, previous, .. }) = message
            && route.stamped_term != Some(*term)
        {
            self.send_stamp(to, *term, *previous, out);
        }
        self.send_on(route.link, message, out);
    }

    /// Handles a change of this node's role, term or leader. Logs the change, releases what only a leader
    /// holds, and stops waiting for answers from a former leader.
    #[cold]
    fn role_changed(&mut self, change: RoleChange, out: &mut Actions<S>) {
        let RoleChange { role, term, leader } = change;
        if role == Role::Leader && self.role != Role::Leader {
            self.counters.elections_won += 1;
            self.await_unapplied_amendment();
        }
        if role != Role::Leader && self.role == Role::Leader {
            // This node has lost its leadership. Hand the held-back writes to the replica, which refuses them,
            // because they must not run in a later term. Also run the request timers, because slow reads can
            // now be forwarded to the new leader.
            self.requests.wake_by(self.now.mono);
            self.retry_waiting_writes();
            self.unpin_all();
        }
        if (leader, role) != (self.leader, self.role) {
            let known =
                leader.map_or_else(|| "no leader known".into(), |leader| format!("leader is node {leader}"));
            out.push(Action::Note(Note(format!("{role:?} in term {term}, {known}"))));
        }
        let former = self.leader.filter(|former| Some(*former) != leader);
        (self.role, self.term, self.leader) = (role, term, leader);
        if former.is_some() {
            // If the former leader was removed from the cluster, its connection was kept only while it led.
            // Close that connection now.
            self.update_peers(out);
        }
        if let Some(leader) = leader {
            self.belonging.standing.leader_found();
            self.note_election(leader, term);
            self.subscriptions.cut_off_since = None;
            self.leader_changed(leader, term, out);
        }
        self.review_belonging();
        self.check_reach();
        self.check_removed();
    }

    /// Makes the node halt with `fault`, and logs the description of the `entry` that has caused it, if any.
    #[cold]
    pub(super) fn halt_at_entry(
        &mut self,
        fault: crate::raft::Fault,
        entry: Option<String>,
        out: &mut Actions<S>,
    ) {
        if let Some(text) = entry {
            out.warn(text);
        }
        self.fault = Some(Fault::Raft(fault));
    }

    /// Halts the node: fails all pending requests and emits `Action::Halt`. The node does nothing afterwards.
    /// If the fault proves that the disk has lost data, a node that repairs itself starts over instead.
    #[cold]
    pub(super) fn halt(&mut self, fault: Fault, out: &mut Actions<S>) {
        self.phase = Phase::Halted;
        self.interrupt_database();
        self.inbox.clear();
        self.end_requests(true, out);
        self.flush_answers(out);
        if !self.start_over(&fault, out) {
            out.push(Action::Halt(fault));
        }
    }

    /// Refuses a request, and counts finished work without using its result. A node that starts over waits for that work.
    #[cold]
    fn handle_while_halted(&mut self, event: Event<S>, out: &mut Actions<S>) {
        match event {
            // This carries the id of the blocked request, which the halt itself answers.
            Event::Request { request: replica::Request::Unblock, .. } => {}
            Event::Request { id, .. } => {
                out.push(Action::Reply { request: id, outcome: Outcome::Refused(Refused::Stopping) })
            }
            _ if planted!("halting-node-forgets-finished-work") => {}
            Event::DiskDone { batch, .. } => _ = self.disk.complete(batch),
            Event::JobDone(job) => self.take_database_back(job),
            Event::ScriptDone(_) | Event::TaskDone(_) => {
                self.background_tasks = self.background_tasks.saturating_sub(1)
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::Vitals;
    use crate::node::tests::lone::{Lone, write};
    use crate::raft::DiskTrouble;

    #[test]
    fn transfer_to_a_node_that_will_decline_it_is_not_logged() {
        let mut leader = Lone::leader();
        leader.step(Event::Vitals(Box::default()));
        for (is_disk_full, is_busy, notes) in [(false, false, 1), (true, false, 0), (false, true, 0)] {
            let (to, busy_with) = (leader.peer, is_busy.then(|| ("SORT".into(), 1)));
            leader.node.take_vitals(to, Vitals { is_disk_full, busy_with, ..Vitals::default() });
            let action = replica::Action::HandingOver { to, trouble: DiskTrouble::Hangs };
            assert_eq!(leader.call(|node, out| node.perform(action, out)).notes.len(), notes);
        }
    }

    #[test]
    fn each_change_of_role_or_leader_is_logged_and_each_won_election_is_counted() {
        let mut follower = Lone::follower();
        let (own, peer) = (Some(follower.node.config.raft.id), Some(follower.peer));
        for (role, leader, notes, won) in [
            (Role::Follower, peer, 0, 0),
            (Role::Candidate, None, 1, 0),
            (Role::Leader, own, 1, 1),
            (Role::Leader, own, 0, 1),
            (Role::Follower, peer, 1, 1),
        ] {
            let output =
                follower.call(|node, out| node.role_changed(RoleChange { role, term: 9, leader }, out));
            assert_eq!((output.count_notes("in term 9"), follower.node.counters.elections_won), (notes, won));
        }
    }

    /// Rule 2 of `requests.rs`.
    #[test]
    fn held_write_goes_to_the_replica_when_the_leadership_ends() {
        let mut leader = Lone::leader();
        leader.node.floor.holds_requests = true;
        leader.ask(1, write("a"));
        for (role, held) in [(Role::Leader, 1), (Role::Follower, 0)] {
            leader.call(|node, out| node.role_changed(RoleChange { role, ..node.role() }, out));
            assert_eq!((leader.node.space.waiting.len(), leader.node.inbox.len()), (held, 1 - held));
        }
    }
}
