//! A member while it runs: its node, its two doors, and their streams.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::mem;

use super::peers::Peers;
use super::schedule::Owner;
use super::wires::Wires;
use super::{Action, End, Party, Streams, Tag};
use crate::clerk::CallError;
use crate::groups::multiplexer::Target;
use crate::groups::{MemberId, StreamId};
use crate::node::LinkId;
use crate::node::embedded::{self, Embedded, Standing};
use crate::raft::NodeId;
use crate::remote::{self, Door, Endpoint};
use crate::replica::erased::Erased;
use crate::replica::{Outcome, Supervisor};
use crate::time::{Micros, Now, earliest};

/// The parties that have a door, in the order of [`Running::doors`].
const DOORS: [Party; 2] = [Party::InnerDoor, Party::OuterDoor];

struct OpenDoor {
    door: Door,
    wires: Wires,
    /// The node's standing at the door's last step.
    seen: Standing,
}

pub(super) struct Running<T> {
    id: MemberId,
    /// What the node's links lead to at other hosts.
    target: Target,
    pub(super) machine: Box<Embedded<Erased, T>>,
    wires: Wires,
    /// Each door is made for its first client.
    doors: [Option<Box<OpenDoor>>; 2],
    /// Whether the driver has had the node since its last step, and so awaits a step.
    pub(super) is_touched: bool,
    /// The results of the host's own calls, with their numbers.
    pub(super) results: Vec<(u64, Result<Outcome, CallError>)>,
}

/// The buffers that all members use in turn.
pub(super) struct Scratch<T> {
    node: Vec<embedded::Action<Erased, T>>,
    pub(super) door: Vec<remote::Action>,
}

impl<T> Default for Scratch<T> {
    fn default() -> Self {
        Self { node: Vec::new(), door: Vec::new() }
    }
}

impl<T: Tag> Running<T> {
    pub(super) fn new(id: MemberId, target: Target, machine: Box<Embedded<Erased, T>>) -> Self {
        let (wires, doors, results) = Default::default();
        Self { id, target, machine, wires, doors, is_touched: true, results }
    }

    pub(super) fn door(&mut self, party: Party) -> Option<&mut Door> {
        self.doors.get_mut(party as usize)?.as_mut().map(|it| &mut it.door)
    }

    pub(super) fn note_ready(&mut self, party: Party, link: LinkId) {
        match self.doors.get_mut(party as usize) {
            Some(door) => door.iter_mut().for_each(|it| it.wires.note_ready(link)),
            None => self.wires.note_ready(link),
        }
    }

    /// Makes `stream` a link of the node, or of the door of `party`. `make_door` is asked if that door is missing.
    pub(super) fn accept(
        &mut self,
        stream: StreamId,
        party: Party,
        make_door: impl FnOnce() -> Option<Door>,
        streams: &mut Streams,
    ) {
        let accepted = match self.doors.get_mut(party as usize) {
            None => self.machine.accept().map(|link| (link, &mut self.wires)),
            Some(place) => {
                if place.is_none() {
                    *place = make_door().map(|door| {
                        Box::new(OpenDoor { door, wires: Wires::default(), seen: Standing::default() })
                    });
                }
                place.as_mut().and_then(|it| Some((it.door.accept()?, &mut it.wires)))
            }
        };
        let Some((link, wires)) = accepted else {
            return streams.close(stream, "the member takes no connection now");
        };
        wires.add(link, stream);
        streams.assign(stream, Owner::Member(self.id, party, link));
    }

    /// Runs whatever is due. Returns the node's end if it has come.
    pub(super) fn step<C>(
        &mut self,
        (now, supervisor): (Now, Supervisor),
        peers: &Peers,
        streams: &mut Streams,
        scratch: &mut Scratch<T>,
        out: &mut Vec<Action<T, C>>,
    ) -> Option<End> {
        self.wires.read(&mut *self.machine, streams);
        self.step_doors(now.mono, streams, &mut scratch.door, out);
        let mut end = None;
        if mem::take(&mut self.is_touched) || self.machine.deadline().is_some_and(|at| at <= now.mono) {
            self.machine.wake();
            end = supervisor.catch(&mut || self.machine.step_into(now, &mut scratch.node)).map(End::Panicked);
            out.push(Action::Stepped(self.id));
            for action in scratch.node.drain(..) {
                match action {
                    embedded::Action::Connect { link, peer, address } => {
                        self.connect(link, (peer, &address), peers, streams)
                    }
                    embedded::Action::Write { link, .. } => self.wires.note_output(link),
                    embedded::Action::Close(link) => self.wires.close(link, streams),
                    embedded::Action::Listen => {}
                    embedded::Action::Ended(result) => {
                        end = Some(result.map_or_else(End::Halted, |()| End::Stopped))
                    }
                    other => self.pass_on(other, out),
                }
            }
            self.step_doors(now.mono, streams, &mut scratch.door, out);
        }
        self.wires.write(&mut *self.machine, streams);
        end
    }

    fn connect(
        &mut self,
        link: LinkId,
        (peer, address): (NodeId, &str),
        peers: &Peers,
        streams: &mut Streams,
    ) {
        let address = match self.target {
            // The directory's node finds the other hosts, so only its addresses are real.
            Target::Directory => Some(address),
            _ => peers.address_of(peer).filter(|it| streams.connection_to(it).is_some()),
        };
        match address {
            Some(address) => self
                .wires
                .add(link, streams.open(address, self.target, Owner::Member(self.id, Party::Host, link))),
            None => self.machine.suspend_dials(link, peer),
        }
    }

    /// Gives a result to the party that has made the call, and any other action to the driver.
    fn pass_on<C>(&mut self, action: embedded::Action<Erased, T>, out: &mut Vec<Action<T, C>>) {
        let embedded::Action::Done { tag, result } = action else {
            return out.push(Action::Member(self.id, action));
        };
        match tag.into_host() {
            Ok((party, number)) => match self.door(party) {
                Some(door) => door.answer(number, result),
                None => self.results.push((number, result)),
            },
            Err(tag) => out.push(Action::Member(self.id, embedded::Action::Done { tag, result })),
        }
    }

    fn step_doors<C>(
        &mut self,
        now: Micros,
        streams: &mut Streams,
        actions: &mut Vec<remote::Action>,
        out: &mut Vec<Action<T, C>>,
    ) {
        for (party, open) in DOORS.into_iter().zip(&mut self.doors) {
            let Some(OpenDoor { door, wires, seen }) = open.as_deref_mut() else { continue };
            wires.read(door, streams);
            let standing = self.machine.standing();
            if door.deadline().is_some_and(|at| at <= now) || (standing != *seen && door.awaits_change()) {
                *seen = standing;
                door.step_into(now, standing, actions);
            }
            for action in actions.drain(..) {
                match action {
                    remote::Action::Call { tag, call } => self.machine.call(T::of_host(party, tag), call),
                    remote::Action::Order { link, order } => out.push(Action::Order(self.id, link, order)),
                    remote::Action::Write(link) => wires.note_output(link),
                    remote::Action::Close(link) => {
                        wires.close(link, streams);
                        out.extend(
                            (party == Party::OuterDoor).then_some(Action::Disconnected(self.id, link)),
                        );
                    }
                    remote::Action::Warn(text) => {
                        out.push(Action::Member(self.id, embedded::Action::Warn(text)))
                    }
                    remote::Action::Done { .. } | remote::Action::Connect { .. } | remote::Action::Ended => {}
                }
            }
            wires.write(door, streams);
        }
    }

    pub(super) fn deadline(&self) -> Option<Micros> {
        let [inner, outer] = self.doors.each_ref().map(|it| it.as_ref()?.door.deadline());
        earliest([self.machine.deadline(), inner, outer])
    }

    /// Ends the node's calls and all its streams, and hands the node to the driver.
    pub(super) fn finish<C>(mut self, end: End, streams: &mut Streams, out: &mut Vec<Action<T, C>>) {
        let (mut of_node, mut of_doors) = (Vec::new(), Vec::new());
        self.machine.abort(&mut of_node);
        for action in of_node.into_iter().filter(|it| matches!(it, embedded::Action::Done { .. })) {
            self.pass_on(action, out);
        }
        for OpenDoor { door, wires, .. } in self.doors.iter_mut().flatten().map(|it| &mut **it) {
            door.stop(&mut of_doors);
            for action in of_doors.drain(..) {
                if let remote::Action::Write(link) = action {
                    wires.note_output(link);
                }
            }
            wires.write(door, streams);
            wires.close_all(streams);
        }
        self.wires.close_all(streams);
        out.push(Action::Ended(self.id, end, self.machine));
    }
}
