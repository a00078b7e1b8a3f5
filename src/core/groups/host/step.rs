//! The first part of a host's step, in which the actors take turns.

use alloc::vec::Vec;

use super::lobby::{Reception, Visit, Wish};
use super::schedule::{Actor, Owner};
use super::{Action, End, Host, Life, Party, Tag};
use crate::groups::directory::Directory;
use crate::groups::kinds::door_of;
use crate::groups::multiplexer::Target;
use crate::groups::{MemberId, StreamId, door_name};
use crate::node::embedded;
use crate::raft::NodeId;
use crate::remote::wire::Reason;
use crate::replica::Supervisor;
use crate::time::{Micros, Now};
use crate::typed::Typed;

/// The nanoseconds and the turns after which a step ends, so that the sockets and the disks get their share.
const STEP_TIME: u64 = 2_000_000;
const STEP_TURNS: usize = 512;

impl<T: Tag, C> Host<T, C> {
    /// Handles the input since the last step, as far as that takes about 2 ms, and appends the resulting actions to `out`. Read
    /// `now` after that input.
    pub fn step_into(&mut self, now: Now, out: &mut Vec<Action<T, C>>) {
        out.append(&mut self.early);
        if self.life == Life::Ended {
            return;
        }
        self.now = self.now.max(now.mono);
        self.is_review_due |= self.streams.begin_step(self.now);
        self.schedule.begin_step(self.now);
        self.is_gathering = true;
        let (mut spent, mut turns) = (0, 0);
        loop {
            self.dispatch_streams(out);
            let Some(actor) =
                (spent < STEP_TIME && turns < STEP_TURNS).then(|| self.schedule.next()).flatten()
            else {
                break;
            };
            spent += Supervisor::time(Some(self.supervisor), || {
                self.run(actor, Now::new(self.now, now.wall), out)
            })
            .1;
            turns += 1;
        }
        if self.streams.take_changes() {
            self.follow_connections();
        }
        if self.review_at().is_some_and(|at| at <= self.now) {
            self.review(out);
        }
        self.ask_for_barrier();
        out.append(&mut self.early);
        out.extend(self.streams.end_step().map(Action::Socket));
        if self.life == Life::Ended {
            out.push(Action::Socket(crate::remote::Action::Ended));
        }
    }

    /// Returns the time at which the host needs its next step, or `None` if it has ended.
    pub fn deadline(&self) -> Option<Micros> {
        let times = [
            Some(self.streams.deadline()),
            self.schedule.deadline(),
            self.review_at(),
            self.early.first().map(|_| 0),
        ];
        crate::time::earliest(times).filter(|_| self.life != Life::Ended).map(|at| at.max(self.now))
    }

    /// Returns whether the [`deadline`](Self::deadline) is now only because further calls are expected. A driver should let the
    /// callers run before the next step.
    pub fn is_gathering(&self) -> bool {
        self.is_gathering
            && self.schedule.deadline() == Some(0)
            && !self.schedule.has_queue()
            && self.streams.deadline() > self.now
    }

    /// Gives each new stream to its member, and wakes the owners of the streams that are ready.
    fn dispatch_streams(&mut self, out: &mut Vec<Action<T, C>>) {
        for (stream, target) in self.streams.take_incoming() {
            match target {
                Target::Directory => self.hand_over(stream, None, Party::Host),
                Target::Member(number) => self.hand_over(stream, Some(number), Party::Host),
                Target::InnerDoor(number) => self.hand_over(stream, Some(number), Party::InnerDoor),
                Target::OuterDoor(number) => self.hand_over(stream, Some(number), Party::OuterDoor),
            }
        }
        while let Some(owner) = self.streams.next_ready() {
            match owner {
                Owner::Member(id, party, link) => {
                    _ = self.wake_member(id).map(|it| it.note_ready(party, link))
                }
                Owner::Client(id, link) => {
                    self.clients.note_ready(id, link);
                    self.schedule.wake(Actor::Client(id));
                }
                Owner::Visitor(stream) => self.schedule.wake(Actor::Visitor(stream)),
                Owner::Driver(stream) => out.push(Action::Ready(stream)),
            }
        }
    }

    /// Gives `stream` to this host's member of the group `number`, or of the directory, or to one of that member's doors.
    fn hand_over(&mut self, stream: StreamId, number: Option<u64>, party: Party) {
        let (cluster, max_command, supervisor) =
            (&self.config.cluster, self.config.max_command, self.supervisor);
        let (running, group, door) = match number.map(|it| self.members.of_group(it)) {
            None => (self.directory.as_mut(), None, Some(door_of::<Directory, Typed<Directory>> as _)),
            Some(Some(member)) => {
                let (group, door) = (member.group.clone(), self.kinds.get(&member.kind).map(|it| it.door));
                (member.running_mut(), Some(group), door)
            }
            Some(None) => (None, None, None),
        };
        let Some(running) = running else {
            return self.streams.close(stream, "the host runs no such member");
        };
        let make_door = || {
            let name = group.as_ref().map_or_else(|| cluster.clone(), |it| door_name(cluster, it));
            let outer = if party == Party::OuterDoor {
                Some((&self.service.as_ref()?.access, &self.kinds, group.as_deref().unwrap_or("")))
            } else {
                None
            };
            let mut door = door?(&name, max_command, outer, supervisor);
            if let Some(service) = self.service.as_ref().filter(|_| party == Party::OuterDoor) {
                service.introduce(&mut door);
            }
            Some(door)
        };
        running.accept(stream, party, make_door, &mut self.streams);
    }

    fn run(&mut self, actor: Actor, now: Now, out: &mut Vec<Action<T, C>>) {
        let next = match actor {
            Actor::Member(id) => self.run_member(id, now, out),
            Actor::Client(id) => {
                let visit = |stream, group: &_, streams: &mut _| {
                    self.lobby.admit(stream, Some(group), now.mono, streams)
                };
                self.clients
                    .step(id, now.mono, &mut self.streams, visit, out)
                    .map(|it| (it.deadline(), it.is_gathering()))
            }
            Actor::Visitor(stream) => self.run_visitor(stream).map(|deadline| (deadline, false)),
        };
        let Some((deadline, is_gathering)) = next else {
            self.is_review_due |= self.life == Life::Stopping;
            return self.schedule.remove(actor);
        };
        self.is_gathering &= is_gathering || deadline.is_none_or(|at| at > now.mono);
        self.schedule.arm(actor, deadline, now.mono);
    }

    /// Returns the member's deadline and whether it gathers writes, or `None` if it no longer runs.
    fn run_member(
        &mut self,
        id: MemberId,
        now: Now,
        out: &mut Vec<Action<T, C>>,
    ) -> Option<(Option<Micros>, bool)> {
        let (running, is_joining) = match self.members.all.get_mut(&id) {
            Some(member) => {
                member.needs_review = true;
                self.is_review_due |= member.is_awaited();
                let is_joining = member.is_joining();
                (member.running_mut()?, is_joining)
            }
            None => (self.directory.as_mut().filter(|_| id == MemberId::DIRECTORY)?, false),
        };
        let first = out.len();
        let end =
            running.step((now, self.supervisor), &self.peers, &mut self.streams, &mut self.scratch, out);
        for action in out[first..].iter_mut().filter(|_| id != MemberId::DIRECTORY) {
            // A node with an empty directory warns and advises until it has joined, which here needs no operator.
            if let Action::Member(_, embedded::Action::Warn(text)) = action
                && (is_joining || !self.warnings.admit())
            {
                *action = Action::Member(id, embedded::Action::Note(core::mem::take(text)));
            }
        }
        self.is_review_due |= !running.results.is_empty()
            || (id == MemberId::DIRECTORY && self.view.is_behind(&running.machine));
        let (next, is_alone) =
            ((running.deadline(), running.machine.is_gathering_writes()), running.machine.is_only_voter());
        let is_suspect =
            is_alone && self.members.all.get_mut(&id).is_some_and(|it| it.may_be_old_founder(&self.view));
        let Some(end) = end.or(is_suspect.then_some(End::Stopped)) else { return Some(next) };
        self.end_member(id, end);
        None
    }

    /// Returns the visitor's deadline, or `None` if it has left the lobby.
    fn run_visitor(&mut self, stream: StreamId) -> Option<Option<Micros>> {
        let reception = Reception {
            cluster: &self.config.cluster,
            access: self.service.as_ref().map(|it| &it.access),
            supervisor: self.supervisor,
        };
        match self.lobby.step(stream, self.now, &reception, &self.view, &mut self.streams) {
            Visit::Stays(deadline) => Some(deadline),
            Visit::Gone => None,
            Visit::Arrives(wish, Some(group)) => {
                let (number, hosts) = (group.number, Vec::from_iter(group.all_seats().map(|it| it.host)));
                self.route(stream, &wish, number, hosts).then_some(None)
            }
            Visit::Arrives(wish, None) => {
                self.lobby.leave(stream);
                self.hand_over(stream, None, wish.party());
                None
            }
        }
    }

    /// Brings `stream` to a door of the group `number`, which has members at `hosts`. Returns whether the stream is relayed.
    fn route(&mut self, stream: StreamId, wish: &Wish, number: u64, mut hosts: Vec<NodeId>) -> bool {
        let standing =
            self.members.of_group(number).and_then(|it| it.running()).map(|it| it.machine.standing());
        let serves = standing.is_some_and(|it| wish.is_admin || (it.has_leader && it.hindrance.is_none()));
        hosts.retain(|it| {
            !serves && self.peers.address_of(*it).is_some_and(|it| self.streams.connection_to(it).is_some())
        });
        let chosen = (!hosts.is_empty()).then(|| self.lobby.choose(number, &hosts, self.now)).flatten();
        if let Some(address) = chosen.and_then(|it| self.peers.address_of(it)) {
            let target = if wish.party() == Party::InnerDoor {
                Target::InnerDoor(number)
            } else {
                Target::OuterDoor(number)
            };
            self.lobby.relay(stream, address, target, &mut self.streams);
            return true;
        } else if standing.is_some() {
            // If no other host can be reached, this member's door says what it lacks.
            self.lobby.leave(stream);
            self.hand_over(stream, Some(number), wish.party());
        } else {
            self.lobby.refuse(
                stream,
                (Reason::Unavailable, "no host with a member of the group answers".into()),
                &mut self.streams,
            );
        }
        false
    }
}
