//! Runs a step of a node: dispatches each event, steps the replica, and turns the replica's actions into
//! actions for the disk, the peers and the clients.
//!
//! A step has two parts. `handle_event` runs once for each event of the batch, and mostly just queues work.
//! `finish_batch` then runs once, and steps the replica with everything that was queued.
//!
//! Rare paths are marked `#[cold]`, so that the compiler keeps their code out of the hot path. A single request
//! on an idle node finds the CPU caches cold, and every cache line of code that it touches adds latency.

use alloc::format;
use alloc::vec::Vec;
use core::mem;

use super::files::job::Work;
use super::guards::verdict;
use super::{Action, Event, Fault, Member, Node, Phase, Vitals};
use crate::codec::peer::PeerMessage;
use crate::raft::{DiskTrouble, Message, NodeId, Role, RoleChange};
use crate::redis::pubsub::Interest;
use crate::replica::{self, LogSpace, Outcome, Refused, Replica, StateMachine};

impl<S: StateMachine> Node<S> {
    /// Handles one event of a batch. Events for the replica are only queued in its inbox, and are stepped in
    /// `finish_batch`. A node that has halted or is about to halt refuses requests and ignores almost
    /// everything else.
    pub(super) fn handle_event(&mut self, event: Event<S>) {
        if self.situation.phase == Phase::Halted || self.out.has_fault() {
            return self.handle_while_halted(event);
        }
        if self.promises.is_halting() || self.out.is_condemned() {
            return match (event, self.out.verdict()) {
                (Event::JobDone(job), Some(verdict)) => {
                    verdict::job_done_while_condemned(verdict, job, &mut self.out)
                }
                (Event::JobDone(job), None) => self.job_done(job),
                (event, _) => self.handle_while_halted(event),
            };
        }
        match event {
            Event::DiskDone { batch, result } => self.files.disk_done(batch, result, &mut lend!(self)),
            Event::JobDone(job) => self.job_done(job),
            Event::ScriptDone(done) => self.background_task_done(replica::Event::ScriptDone(done)),
            Event::TaskDone(done) => self.background_task_done(replica::Event::TaskDone(done)),
            Event::LinkOpened { link, dialled } => self.link_opened(link, dialled),
            Event::DialFailed { peer } => self.dial_failed(peer),
            Event::LinkFrame { link, frame } => self.link_frame(link, &frame),
            Event::LinkProgress { link } => {
                self.network.heard(link, &self.situation);
                if let Some(peer) = self.network.links.peer_of(link).filter(|_| self.member.is_some()) {
                    self.out.inbox.push(replica::Event::Contact { peer });
                }
            }
            Event::LinkClosed { link, error } => {
                if let Some(error) = error {
                    self.out.counters.malformed_frames += 1;
                    self.out.warn(format!("connection {link}: {error}"));
                }
                self.forget_link(link);
            }
            Event::Request { id, epoch, deadline, request } => {
                self.requests.client_request(id, epoch, deadline, request, &mut lend!(self));
            }
            Event::DiskRoom(has_room) => self.files.disk_room(has_room, &mut lend!(self)),
            Event::Descriptors(are_left) => {
                self.files.descriptors(are_left, &mut lend!(self));
                self.watch.log_ailment(self.files.ailment(self.scene()), &mut self.out);
            }
            Event::DiskFree(bytes) => self.files.disk_free(bytes, &mut lend!(self)),
            Event::ConnectionClosed { connection } => {
                self.requests.connection_closed(connection, &mut lend!(self));
                self.listeners.forget_client(connection, &mut lend!(self));
            }
            Event::Observe { connection, interest: Interest::Revoked } => self.requests.revoke(connection),
            Event::Observe { connection, interest } => {
                self.listeners.observe(connection, interest, &mut lend!(self))
            }
            Event::Announce(message) => {
                self.listeners.announce_message(*message, &mut self.out);
                self.deliver();
            }
            Event::Listen { connection, topic, listens } => {
                self.listeners.listen(connection, topic, listens, &mut self.out)
            }
            Event::TakeSnapshot if self.member.is_some() => self.out.inbox.push(replica::Event::TakeSnapshot),
            // Without a replica there is no state to save.
            Event::TakeSnapshot => {}
            Event::Vitals(own) => self.report_vitals(own),
            Event::Drain => {
                self.watch.report_stop(&mut lend!(self));
                self.shutdown.drain();
            }
            Event::Stop => {
                self.watch.report_stop(&mut lend!(self));
                self.stop();
            }
            Event::Wake => self.wake(),
        }
    }

    #[cold]
    fn background_task_done(&mut self, event: replica::Event<S>) {
        self.background_tasks = self.background_tasks.saturating_sub(1);
        self.out.inbox.push(event);
    }

    #[cold]
    fn start_background_task(&mut self, action: Action<S>) {
        self.background_tasks += 1;
        self.out.push(action);
    }

    /// Finishes a step after all events of the batch have been handled.
    ///
    /// The loop dispatches queued requests and steps the replica until its inbox stays empty. Several rounds
    /// can be needed, because the replica's actions may queue new events: for example, a new leader lets
    /// waiting requests be sent. The rest of the function runs once per step, and emits the batched replies to
    /// peers, the dials, the log's upkeep job and the next wake-up time.
    pub(super) fn finish_batch(&mut self) {
        if self.promises.is_halting() || self.out.is_condemned() {
            if !self.out.is_condemned() {
                self.promises.halt_once_recorded(&mut lend!(self));
            }
            if let Some(fault) = self.out.take_fault() {
                self.halt(fault);
            }
            return;
        }
        let cx = &mut lend!(self);
        self.requests.report_reads(cx);
        self.amendments.report_amendment(cx);
        self.divergence.tend_overwriting(cx);
        loop {
            if self.floor.is_due() {
                self.floor.approach(
                    &self.situation,
                    &self.network.links,
                    self.member.as_ref().map(|it| &it.replica),
                    &mut self.out,
                );
            }
            if self.requests.holds_reads() || self.floor.holds_requests() {
                self.requests.set_read_gate(&mut lend!(self));
            }
            if self.listeners.has_work() {
                self.deliver();
                self.listeners.tend_subscriptions(&mut lend!(self));
            }
            if self.held.is_paused() && !self.is_behind() && !self.readers.is_holding() {
                self.held.set_paused(false);
                self.held.retry(&mut lend!(self));
            }
            if self.requests.has_queued() {
                self.dispatch();
            }
            if self.belonging.due_at().is_some_and(|at| at <= self.situation.now.mono)
                && self.situation.phase != Phase::Halted
            {
                self.tend_belonging();
            }
            if self.network.has_dropped() {
                self.close_dropped_links();
            }
            self.advance_stop();
            if self.out.has_fault() || !self.step_replica() {
                break;
            }
        }
        if let Some(member) = &mut self.member {
            member
                .replica
                .set_writes_held(self.held.len() > 0 || self.held.is_paused() || self.divergence.is_split());
        }
        if let Some(fault) = self.out.take_fault() {
            return self.halt(fault);
        }
        if self.situation.phase == Phase::Halted {
            return;
        }
        let cx = &mut lend!(self);
        self.requests.send_replies(cx);
        self.divergence.compare_after_step(cx);
        if let Some(fault) = self.out.take_fault() {
            return self.halt(fault);
        }
        if self.out.is_condemned() {
            return;
        }
        self.network.dial(self.situation.now.mono, &mut self.out);
        if self.situation.has_database {
            self.rejoining.prefer_copies(self.belonging.has_seats(), &mut lend!(self));
            self.files.tend_database(&mut lend!(self));
        }
        self.files.tend_log(&mut lend!(self));
        if self.member.is_none()
            && self.files.is_quiet()
            && self.background_tasks == 0
            && self.rejoining.move_files(&mut self.out)
        {
            self.startup.reopen_database(&mut self.out);
            // A node that starts over has no timer yet, so a later step may never come.
            if let Some(fault) = self.out.take_fault() {
                return self.halt(fault);
            }
        }
        self.finish_stop();
        self.ask_for_wake();
    }

    /// Steps the replica with the events in its inbox. Returns `false` if there was nothing to do.
    fn step_replica(&mut self) -> bool {
        let woken = mem::take(&mut self.out.replica_woken);
        if woken && self.member.is_some() {
            self.out.inbox.push(replica::Event::Wake);
        }
        let is_due = mem::take(&mut self.out.is_replica_due);
        if self.member.is_none() || (self.out.inbox.is_empty() && !is_due) {
            self.out.inbox.clear();
            return false;
        }
        self.check_space();
        if let Some(program) = self.situation.program.filter(|_| self.situation.leads()) {
            self.check_readers(program);
        }
        let mut inbox = mem::take(&mut self.out.inbox);
        if self.held.take_check() && !planted!("waiting-write-passes-a-refusal") {
            inbox.retain(|event| !self.requests.refuse_after_refusal(event, &mut lend!(self)));
        }
        let bounds = |Member { replica, .. }: &Member<S>| {
            (
                replica.raft().unwritten_bytes().max(replica.raft().uncommitted_bytes()),
                replica.config().max_pending,
                replica.raft().transferring().is_some(),
            )
        };
        let (held, max_pending, is_transferring) = self.member.as_ref().map_or((0, 0, false), bounds);
        if self.requests.needs_single_steps(
            &inbox,
            &self.situation.config.raft,
            max_pending,
            held,
            is_transferring,
        ) {
            self.step_singly(&mut inbox);
        } else {
            self.step_events(inbox.drain(..));
        }
        // Events that were queued while the replica's actions were performed wait for the next round of the
        // caller's loop.
        inbox.append(&mut self.out.inbox);
        self.out.inbox = inbox;
        true
    }

    /// Steps the events in `inbox` one at a time, so that a refused write is seen before the next write of its
    /// pipeline is submitted.
    ///
    /// Each write then gets its own log record, which takes more space than the whole batch was checked for. If
    /// the log runs out of space halfway, the remaining events stay in `inbox`.
    #[cold]
    fn step_singly(&mut self, inbox: &mut Vec<replica::Event<S>>) {
        let mut events = mem::take(inbox).into_iter().peekable();
        while let Some(event) = events.next_if(|event| !self.files.needs_space(event, self.scene())) {
            if !self.requests.refuse_after_refusal(&event, &mut lend!(self)) {
                self.step_events([event]);
            }
        }
        inbox.extend(events);
        if !inbox.is_empty() {
            self.held.ask_for_check();
        }
    }

    /// Steps the replica with `events`, and performs its actions. Around that, it delivers pub/sub messages,
    /// invalidates client caches, and checks what the newly applied entries say about this node's forwarded
    /// writes.
    fn step_events(&mut self, events: impl IntoIterator<Item = replica::Event<S>>) {
        let awaited = self.requests.awaited_origin(&self.situation);
        let Some(member) = &mut self.member else { return };
        let mut actions = self.replica_actions.take().unwrap_or_default();
        let space = LogSpace { bytes: member.log.room().unwrap_or(0), grows: member.log.makes_room() };
        member.replica.set_log_space(space);
        member.replica.await_forwarded(awaited);
        member.replica.hold_own_commands(self.floor.holds_requests());
        let switches = member.replica.switches();
        if self.listeners.is_tracking() {
            member.replica.keep_invalidated(true);
        }
        member.replica.continue_step(self.situation.now, events, &mut actions);
        if let Some(sample) = self.situation.program.and_then(|_| member.replica.take_sample()) {
            self.out.start(Work::Fingerprint(sample));
        }
        if !member.replica.ended_calls().is_empty() {
            self.requests.end_calls(member.replica.ended_calls(), &mut self.out.counters);
        }
        // Take the pub/sub messages before handling the replies, because the reply to a barrier guarantees that
        // all earlier messages have been delivered.
        if self.listeners.take_messages(&mut lend!(self)) {
            self.deliver();
        }
        let told = self.listeners.is_tracking().then(|| {
            self.listeners.invalidations(switches, |tag| self.requests.writer(tag), &mut lend!(self))
        });
        for action in actions.drain() {
            // After a fatal error, only pass on replies to requests. Nothing else may be written or sent.
            if !self.out.has_fault()
                || matches!(action, replica::Action::Reply { .. } | replica::Action::LongReply { .. })
            {
                self.perform(action);
            }
        }
        self.replica_actions = Some(actions);
        if self.situation.program.is_some() && !self.out.has_fault() {
            self.files.tend_panics(&mut lend!(self));
        }
        if let Some(told) = told {
            self.listeners.invalidate(told, &mut lend!(self));
        }
        if awaited.is_some() && !self.out.has_fault() {
            self.requests.follow_log(switches, &mut lend!(self));
        }
    }

    /// Carries out one action of the replica, usually by turning it into an action for the driver.
    fn perform(&mut self, action: replica::Action<S>) {
        match action {
            replica::Action::Persist(persist) => self.files.persist(&persist, &mut lend!(self)),
            replica::Action::Send { to, message } => self.send_to_peer(to, message),
            replica::Action::Reply { tag, outcome: Outcome::Applied(index) } => {
                if self.listeners.pass_barrier(tag, index) {
                    self.finish(tag, Outcome::Applied(index));
                }
            }
            replica::Action::Reply { tag, outcome } => self.finish(tag, outcome),
            replica::Action::LongReply { tag, view } => {
                self.requests.begin_chunks(tag, view, &mut lend!(self))
            }
            replica::Action::RunScript(script) => self.start_background_task(Action::RunScript(script)),
            replica::Action::RunTask(task) => self.start_background_task(Action::RunTask(task)),
            replica::Action::SaveSnapshot { point, view } => {
                self.files.save_snapshot(*point, *view, &mut lend!(self))
            }
            replica::Action::SendSnapshotChunk { to, term, snapshot, offset, len } => {
                self.files.read_chunk(to, term, snapshot, offset, len, &mut lend!(self));
            }
            replica::Action::ReadEntries { to, from, last, max_bytes } => {
                self.files.read_entries(to, (from, last), max_bytes, &mut lend!(self));
            }
            replica::Action::CheckSnapshot { refused_by, snapshot } => {
                self.files.check_snapshot(refused_by, *snapshot, &mut lend!(self));
            }
            replica::Action::WriteSnapshotChunk { snapshot, offset, data } => {
                self.files.write_chunk(*snapshot, offset, data, &mut lend!(self));
            }
            replica::Action::InstallSnapshot { snapshot, restorer } => {
                self.files.install(*snapshot, *restorer, &mut lend!(self))
            }
            replica::Action::DropSnapshot { snapshot } => self.files.drop_incoming(snapshot, &mut self.out),
            replica::Action::ClockCorrected(correction) => {
                if let Some(trouble) =
                    correction.describe(self.situation.options.advice == super::options::Advice::Commands)
                    // The directory of a host reports its clock once for all members.
                    && !self.options().is_hosted()
                {
                    self.out.warn(trouble);
                }
            }
            replica::Action::HandingOver { to, trouble } => {
                // Do not log the attempt if the target is full or busy. Such a node declines the transfer and is
                // asked again and again, which would flood the log.
                let declines = |it: &Vitals| {
                    it.is_disk_full
                        || it.busy_with.is_some()
                        || (it.is_unready && trouble == DiskTrouble::NotMigrated)
                };
                if !self.reports().vitals.get(&to).is_some_and(|it| declines(it)) {
                    self.out.warn(format!(
                        "{}: transferring leadership to node {to}",
                        self.files.describe_trouble(trouble, self.scene())
                    ));
                }
            }
            replica::Action::Yielding { to } => {
                self.out.note(format!("node {to} has a higher priority: transferring leadership to it"));
            }
            replica::Action::RoleChanged(change) => self.role_changed(change),
            replica::Action::ConfigurationChanged => self.configuration_changed(),
            replica::Action::Discard(garbage) => self.out.push(Action::Discard(garbage)),
            replica::Action::WakeAt(at) => self.timers.replica_at = Some(at),
            replica::Action::Halt(fault) => {
                self.out.halt_at_entry(fault, self.replica().and_then(Replica::refused_entry))
            }
        }
    }

    /// Sends a message of the Raft core, unless the peer `to` is not connected. The first append of a term goes with the
    /// timestamps of its position.
    fn send_to_peer(&mut self, to: NodeId, message: Message) {
        let Some(route) = self.network.links.route_to(to) else { return };
        if message.is_about_panic()
            && !self.network.links.incarnation(to).is_some_and(|it| it.announcement.can_do.explains_panics())
        {
            return;
        }
        if let Message::Append { term, previous, .. } = message
            && route.stamped_term != Some(term)
        {
            self.network.links.set_stamped_term(to, Some(term));
            self.promises.send_stamp(to, previous, &mut lend!(self));
        }
        self.out.send_on(route.link, &PeerMessage::Raft(message));
    }

    /// Handles a change of this node's role, term or leader. Logs the change, releases what only a leader
    /// holds, and stops waiting for answers from a former leader.
    #[cold]
    fn role_changed(&mut self, change: RoleChange) {
        let RoleChange { role, term, leader } = change;
        if role == Role::Leader && !self.situation.leads() {
            self.out.counters.elections_won += 1;
            self.amendments.await_unapplied_amendment(lend!(self).scene());
        }
        if role != Role::Leader && self.situation.leads() {
            // This node has lost its leadership. Hand the held-back writes to the replica, which refuses them,
            // because they must not run in a later term. Also run the request timers, because slow reads can
            // now be forwarded to the new leader.
            self.requests.wake_by(self.situation.now.mono);
            self.held.retry(&mut lend!(self));
            self.files.unpin_all(&mut lend!(self));
        }
        if (leader, role) != (self.situation.leader, self.situation.role) {
            let known =
                leader.map_or_else(|| "no leader known".into(), |leader| format!("leader is node {leader}"));
            self.out.note(format!("{role:?} in term {term}, {known}"));
        }
        let former = self.situation.leader.filter(|former| Some(*former) != leader);
        (self.situation.role, self.situation.term, self.situation.leader) = (role, term, leader);
        if former.is_some() {
            // If the former leader was removed from the cluster, its connection was kept only while it led.
            // Close that connection now.
            self.update_peers();
        }
        if let Some(leader) = leader {
            self.belonging.leader_found();
            self.watch.note_election(leader, term, lend!(self).scene());
            self.listeners.leader_found();
            self.requests.leader_changed(leader, term, &mut lend!(self));
        }
        self.belonging.review_belonging(lend!(self).scene());
        self.network.check_reach(&self.situation, self.member.is_some());
        self.check_removed();
    }

    /// Halts the node: fails all pending requests and emits `Action::Halt`. The node does nothing afterwards.
    /// If the fault proves that the disk has lost data, a node that repairs itself starts over instead.
    #[cold]
    pub(super) fn halt(&mut self, fault: Fault) {
        self.situation.phase = Phase::Halted;
        self.files.interrupt_database();
        self.out.inbox.clear();
        self.requests.end_requests(true, &mut lend!(self));
        self.requests.flush_answers(&mut lend!(self));
        if !self.start_over(&fault) {
            self.out.push(Action::Halt(fault));
        }
    }

    /// Refuses a request, and counts finished work without using its result. A node that starts over waits for that work.
    #[cold]
    fn handle_while_halted(&mut self, event: Event<S>) {
        match event {
            // This carries the id of the blocked request, which the halt itself answers.
            Event::Request { request: replica::Request::Unblock, .. } => {}
            Event::Request { id, .. } => {
                self.out.push(Action::Reply { request: id, outcome: Outcome::Refused(Refused::Stopping) })
            }
            _ if planted!("halting-node-forgets-finished-work") => {}
            Event::DiskDone { batch, .. } => self.files.forget_batch(batch),
            Event::JobDone(job) => self.startup.take_database_back(job),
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
            leader.node.watch.take_vitals(
                to,
                Vitals { is_disk_full, busy_with, ..Vitals::default() },
                &mut lend!(leader.node),
            );
            let action = replica::Action::HandingOver { to, trouble: DiskTrouble::Hangs };
            assert_eq!(leader.call(|node| node.perform(action)).notes.len(), notes);
        }
    }

    #[test]
    fn each_change_of_role_or_leader_is_logged_and_each_won_election_is_counted() {
        let mut follower = Lone::follower();
        let (own, peer) = (Some(follower.node.situation.config.raft.id), Some(follower.peer));
        for (role, leader, notes, won) in [
            (Role::Follower, peer, 0, 0),
            (Role::Candidate, None, 1, 0),
            (Role::Leader, own, 1, 1),
            (Role::Leader, own, 0, 1),
            (Role::Follower, peer, 1, 1),
        ] {
            let output = follower.call(|node| node.role_changed(RoleChange { role, term: 9, leader }));
            assert_eq!(
                (output.count_notes("in term 9"), follower.node.out.counters.elections_won),
                (notes, won)
            );
        }
    }

    /// Rule 2 of `requests.rs`.
    #[test]
    fn held_write_goes_to_the_replica_when_the_leadership_ends() {
        let mut leader = Lone::leader();
        leader.node.floor.set_holding(true);
        leader.ask(1, write("a"));
        for (role, held) in [(Role::Leader, 1), (Role::Follower, 0)] {
            leader.call(|node| node.role_changed(RoleChange { role, ..node.role() }));
            assert_eq!((leader.node.held.len(), leader.node.out.inbox.len()), (held, 1 - held));
        }
    }
}
