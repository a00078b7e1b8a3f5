//! The second part of a host's step, which compares the host with the directory.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::schedule::Actor;
use super::{Action, End, Host, Life, Party, Purpose, Survey, Tag};
use crate::clerk::{Call, CallError};
use crate::groups::MemberId;
use crate::groups::directory::planner::{self, Presence};
use crate::groups::directory::{Command, Reply};
use crate::time::Micros;
use crate::typed;

/// The least time between two reviews, and what each group adds to it. A review of a changed directory looks at all groups.
const PAUSE: Micros = 1_000;
const PAUSE_PER_GROUP: Micros = 20;

impl<T: Tag, C> Host<T, C> {
    pub(super) fn review_at(&self) -> Option<Micros> {
        let pause = PAUSE + PAUSE_PER_GROUP * self.view.directory.groups.len() as u64;
        self.is_review_due.then_some(self.reviewed_at + pause)
    }

    /// Lets the members dial the hosts that are back.
    pub(super) fn follow_connections(&mut self) {
        self.follow_hosts();
        let reachable = Vec::from_iter(self.peers.reachable());
        for (&id, member) in &mut self.members.all {
            if let Some(running) = member.running_mut()
                && reachable.iter().filter(|host| running.machine.resume_dials(**host, self.now)).count() > 0
            {
                self.schedule.wake(Actor::Member(id));
            }
        }
        self.is_review_due = true;
    }

    fn follow_hosts(&mut self) {
        if let Some(replica) = self.directory.as_ref().and_then(|it| it.machine.node().replica()) {
            self.peers.follow(
                replica.raft().configuration(),
                &self.view.directory,
                &mut self.streams,
                self.now,
            );
        }
    }

    pub(super) fn ask_for_barrier(&mut self) {
        if let Some(running) = self.directory.as_mut().filter(|_| self.view.take_wish_for_barrier()) {
            running.machine.hasten_barrier();
            self.schedule.wake(Actor::Member(MemberId::DIRECTORY));
        }
    }

    pub(super) fn review(&mut self, out: &mut Vec<Action<T, C>>) {
        (self.reviewed_at, self.is_review_due) = (self.now, false);
        if self.life == Life::Stopping {
            self.orders.abort(out);
            if self.members.are_released() && self.clients.is_empty() && !self.holds_directory {
                self.life = Life::Ended;
            }
            return;
        }
        out.extend(self.warnings.renew(self.now).map(|it| Action::Socket(crate::remote::Action::Warn(it))));
        self.follow_directory();
        self.follow_doors();
        self.follow_hosts();
        if self.peers.take_changes(self.now) {
            self.needs_plan = true;
            self.members.all.values_mut().for_each(|it| it.needs_review = true);
        }
        let survey = Survey {
            now: self.now,
            host: self.config.id,
            view: &self.view,
            peers: &self.peers,
            kinds: &self.kinds,
            replicas: planner::replicas(&self.view.directory, self.peers.members().count()),
            descriptors: self.config.descriptors,
            round_delay: self.members.round_delay(),
        };
        let mut commands = self.members.review(&survey, &mut self.schedule, out);
        commands.extend(self.orders.review(&survey, self.config.call_timeout, out));
        commands.extend(self.registration().map(|it| (Purpose::Registration, it)));
        commands.extend(self.plan().into_iter().map(|it| (Purpose::Plan, it)));
        commands.into_iter().for_each(|(purpose, command)| self.send(purpose, &command));
        self.lobby.review(self.now, &mut self.schedule);
    }

    /// Takes the results of this host's commands, and the directory's latest state.
    fn follow_directory(&mut self) {
        let Some(running) = &mut self.directory else { return };
        let (has_changed, results) =
            (self.view.follow(&running.machine), core::mem::take(&mut running.results));
        for (number, result) in results {
            let result = result
                .and_then(typed::decode_reply::<Reply>)
                .and_then(|it| it.map_err(CallError::NotChanged));
            match self.commands.remove(&number) {
                Some(Purpose::Member(id)) => {
                    _ = self.members.all.entry(id).and_modify(|it| it.end_command(result.is_ok(), self.now))
                }
                Some(Purpose::Order(id)) => self.orders.end_command(id, result, self.now),
                Some(Purpose::Deletions) => self.members.end_report_of_deletions(),
                Some(Purpose::Plan) => self.needs_plan = true,
                Some(Purpose::Registration) | None => {}
            }
        }
        if has_changed {
            self.needs_plan = true;
            self.members.follow(&self.view.directory, self.config.id);
            self.clients.follow(&self.view.directory, &mut self.schedule);
        }
        self.members.unlisted().into_iter().for_each(|id| self.end_member(id, End::Stopped));
    }

    /// Tells the remote clients if the ports of the hosts have changed.
    fn follow_doors(&mut self) {
        let Some((service, directory)) = self.service.as_mut().zip(self.directory.as_mut()) else { return };
        let Some(doors) = directory.machine.new_door_directory(service.doors.as_ref()) else { return };
        service.doors = Some(doors);
        let members = self.members.all.iter_mut().filter_map(|(id, it)| Some((*id, it.running_mut()?)));
        for (id, running) in members.chain([(MemberId::DIRECTORY, directory)]) {
            if let Some(door) = running.door(Party::OuterDoor) {
                service.introduce(door);
                self.schedule.wake(Actor::Member(id));
            }
        }
    }

    fn awaits(&self, purpose: Purpose) -> bool {
        self.commands.values().any(|it| *it == purpose)
    }

    /// Returns the command that tells the directory what this host can run, unless the directory knows that.
    fn registration(&self) -> Option<Command> {
        let offer = self.kinds.offer(self.config.descriptors);
        let is_known = self.view.directory.hosts.get(&self.config.id).is_some_and(|it| it.offer == offer);
        (!is_known && self.view.is_confirmed() && !self.awaits(Purpose::Registration))
            .then_some(Command::Register { host: self.config.id, offer })
    }

    /// Returns the next assignments, if this host leads the directory and has seen the results of its last plan.
    fn plan(&mut self) -> Vec<Command> {
        if !self.directory.as_ref().is_some_and(|it| it.machine.node().leads()) {
            (self.planner, self.needs_plan) = (Default::default(), true);
            return Vec::new();
        }
        if !(self.needs_plan || self.planner.has_foundings())
            || !self.view.is_confirmed()
            || self.awaits(Purpose::Plan)
        {
            return Vec::new();
        }
        self.needs_plan = false;
        let hosts: BTreeMap<_, Presence> =
            self.peers.members().map(|it| (it, self.peers.presence(it, self.now))).collect();
        self.planner.plan(&self.view.directory, &hosts, self.now)
    }

    fn send(&mut self, purpose: Purpose, command: &Command) {
        self.last_command += 1;
        let (number, command) = (
            self.last_command,
            typed::encode_checked(command).expect("a command has only numbers and texts"),
        );
        if let Some(running) = self.wake_member(MemberId::DIRECTORY) {
            running.machine.call(T::of_host(Party::Host, number), Call::Write(command));
            self.commands.insert(number, purpose);
        }
    }
}
