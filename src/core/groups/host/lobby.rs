//! Brings each client's stream to a door of its group. That is the door of this host's member, or else the stream is relayed to
//! a host that has a member. So a client needs only one address, such as that of a load balancer.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use super::schedule::{Actor, Owner, Schedule};
use super::view::View;
use super::{GroupRef, Party, Streams};
use crate::codec::frame::Decoder;
use crate::codec::vitals::DoorPort;
use crate::groups::directory::Group;
use crate::groups::multiplexer::Target;
use crate::groups::{GroupAccess, StreamId};
use crate::node::health::DoorDirectory;
use crate::raft::NodeId;
use crate::remote::Door;
use crate::remote::pipe::Pipe;
use crate::remote::wire::{Greeting, MAX_GREETING, Notice, Reason};
use crate::replica::Supervisor;
use crate::time::Micros;

/// The time for the greeting and for finding the group. The same time is left for the last bytes of a relayed stream.
const PATIENCE: Micros = 5_000_000;

/// The time within which another stream for the same group goes to its next host.
const RETRY_TIME: Micros = 3_000_000;

/// A refusal, as the client gets it.
type Farewell = (Reason, String);

/// The host's port for remote clients.
pub(super) struct Service {
    pub(super) access: GroupAccess,
    pub(super) port: Option<DoorPort>,
    /// The ports of all hosts.
    pub(super) doors: Option<DoorDirectory>,
}

impl Service {
    /// Lets the `door` of a group tell its clients of the other hosts, all of which lead to that group.
    pub(super) fn introduce(&self, door: &mut Door) {
        if let Some((port, doors)) = self.port.zip(self.doors.as_ref()) {
            door.listen_as(port);
            door.set_directory(doors);
        }
    }
}

/// What a client asks for.
#[derive(Debug, Clone)]
pub(super) struct Wish {
    /// `None` stands for the hosts as a whole, which only an administrator can ask for.
    pub(super) group: Option<String>,
    /// The kind that a caller at this host expects, or `None` for a remote client.
    kind: Option<String>,
    pub(super) is_admin: bool,
}

impl Wish {
    pub(super) const fn party(&self) -> Party {
        if self.kind.is_some() { Party::InnerDoor } else { Party::OuterDoor }
    }
}

#[derive(Debug)]
enum Stage {
    Greeting,
    Waiting(Wish),
    /// The bytes pass to this stream and back.
    Relayed(StreamId),
}

#[derive(Debug)]
struct Visitor {
    stage: Stage,
    since: Micros,
    /// The time at which the visitor is dropped.
    until: Option<Micros>,
}

/// The result of a visitor's step.
pub(super) enum Visit<'a> {
    /// The visitor needs its next step when its streams are ready, or at this time.
    Stays(Option<Micros>),
    /// The caller must [hand the stream over](Lobby::leave), or have it [relayed](Lobby::relay).
    Arrives(Wish, Option<&'a Group>),
    Gone,
}

/// What decides on the greeting of a remote client.
pub(super) struct Reception<'a> {
    pub(super) cluster: &'a str,
    pub(super) access: Option<&'a GroupAccess>,
    pub(super) supervisor: Supervisor,
}

impl Reception<'_> {
    /// Checks the token before anything else, so that a stranger cannot find out which groups exist.
    fn judge(&self, greeting: Greeting) -> Result<Wish, Farewell> {
        let Greeting { cluster: name, token, is_admin, .. } = greeting;
        let mut is_admitted = false;
        self.supervisor
            .catch(&mut || is_admitted = self.access.is_some_and(|it| it.admits(&token, is_admin)));
        let group = name.strip_prefix(self.cluster).and_then(|it| it.strip_prefix('/'));
        if !is_admitted {
            let whose = if is_admin { "an administrator's" } else { "that of a user" };
            Err((Reason::Denied, format!("the host does not know this token as {whose}")))
        } else if group.is_some() || (is_admin && (name.is_empty() || name == self.cluster)) {
            Ok(Wish { group: group.map(String::from), kind: None, is_admin })
        } else if name == self.cluster {
            Err((Reason::NoGroup, "these hosts run many groups; name one with `ClientConfig::group`".into()))
        } else {
            Err((
                Reason::OtherCluster,
                format!(
                    "the host's cluster has the name {:?}; check the name and the addresses",
                    self.cluster
                ),
            ))
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Lobby {
    visitors: BTreeMap<StreamId, Visitor>,
    /// For each group that was relayed recently, the time of that and the number of its streams in a row.
    turns: BTreeMap<u64, (Micros, usize)>,
}

impl Lobby {
    /// Takes the `stream` of a remote client, or of this host's client for `group`.
    pub(super) fn admit(
        &mut self,
        stream: StreamId,
        group: Option<&GroupRef>,
        now: Micros,
        streams: &mut Streams,
    ) {
        let wish = |it: &GroupRef| Wish {
            group: Some(it.name.clone()),
            kind: Some(it.kind.clone()),
            is_admin: false,
        };
        let stage = group.map(wish).map_or(Stage::Greeting, Stage::Waiting);
        self.visitors.insert(stream, Visitor { stage, since: now, until: Some(now + PATIENCE) });
        streams.assign(stream, Owner::Visitor(stream));
    }

    /// Lets the visitors that wait for the directory look at it again.
    pub(super) fn review(&mut self, now: Micros, schedule: &mut Schedule) {
        self.turns.retain(|_, (at, _)| now - *at < RETRY_TIME);
        let waiting = self.visitors.iter().filter(|it| matches!(it.1.stage, Stage::Waiting(_)));
        waiting.for_each(|(stream, _)| schedule.wake(Actor::Visitor(*stream)));
    }

    pub(super) fn step<'a>(
        &mut self,
        stream: StreamId,
        now: Micros,
        reception: &Reception<'_>,
        view: &'a View,
        streams: &mut Streams,
    ) -> Visit<'a> {
        let Some(visitor) = self.visitors.get_mut(&stream) else { return Visit::Gone };
        let is_late = visitor.until.is_some_and(|at| at <= now);
        let result = match visitor.stage {
            Stage::Relayed(far) => {
                let Some(why) = relay([stream, far], is_late, streams) else {
                    let has_end = streams.end_of(stream).or(streams.end_of(far)).is_some();
                    visitor.until = visitor.until.or(has_end.then_some(now + PATIENCE));
                    return Visit::Stays(visitor.until);
                };
                [stream, far].into_iter().for_each(|it| streams.close(it, &why));
                self.leave(stream);
                return Visit::Gone;
            }
            _ if streams.end_of(stream).is_some() => Err((Reason::Unavailable, String::new())),
            _ => visitor.find_group(stream, reception, view, streams),
        };
        match result {
            Ok(Some(visit)) => visit,
            Ok(None) if !is_late => Visit::Stays(visitor.until),
            Ok(None) => self.refuse(stream, (Reason::Unavailable, LATE.into()), streams),
            Err(farewell) => self.refuse(stream, farewell, streams),
        }
    }

    /// Forgets a visitor whose stream now belongs to a door.
    pub(super) fn leave(&mut self, stream: StreamId) {
        self.visitors.remove(&stream);
    }

    /// Chooses one of the `hosts` of the group `number`. The first should lead, and the others follow if a client comes again.
    pub(super) fn choose(&mut self, number: u64, hosts: &[NodeId], now: Micros) -> Option<NodeId> {
        let (at, turn) = self.turns.entry(number).and_modify(|it| it.1 += 1).or_insert((now, 0));
        *at = now;
        hosts.get(turn.checked_rem(hosts.len())?).copied()
    }

    /// Relays `stream` to `target` at the host with this `address`.
    pub(super) fn relay(&mut self, stream: StreamId, address: &str, target: Target, streams: &mut Streams) {
        if let Some(visitor) = self.visitors.get_mut(&stream) {
            visitor.stage = Stage::Relayed(streams.open(address, target, Owner::Visitor(stream)));
            visitor.until = None;
        }
    }

    pub(super) fn refuse(
        &mut self,
        stream: StreamId,
        (reason, why): Farewell,
        streams: &mut Streams,
    ) -> Visit<'static> {
        let mut pipe = Pipe::new();
        pipe.send(Notice::Farewell(reason, why));
        pipe.flush();
        streams.write(stream, pipe.output());
        streams.close(stream, "the host has refused the client");
        self.leave(stream);
        Visit::Gone
    }
}

const LATE: &str = "the group is still being created, or the host cannot tell whether it exists; are more than half of the hosts up?";

impl Visitor {
    fn find_group<'a>(
        &mut self,
        stream: StreamId,
        reception: &Reception<'_>,
        view: &'a View,
        streams: &Streams,
    ) -> Result<Option<Visit<'a>>, Farewell> {
        if matches!(self.stage, Stage::Greeting)
            && let Some(greeting) = greeting_in(streams.unread(stream))?
        {
            self.stage = Stage::Waiting(reception.judge(greeting)?);
        }
        let Stage::Waiting(wish) = &self.stage else { return Ok(None) };
        let Some(name) = &wish.group else { return Ok(Some(Visit::Arrives(wish.clone(), None))) };
        let group = view.directory.groups.get(name);
        match group.filter(|it| wish.kind.as_ref().is_none_or(|kind| *kind == it.kind)) {
            Some(group) => Ok(group.takes_calls().then(|| Visit::Arrives(wish.clone(), Some(group)))),
            // Another host may just have created the group.
            None if !view.is_confirmed_since(self.since) => Ok(None),
            None => Err((
                Reason::NoGroup,
                match group {
                    Some(group) => format!(
                        "the group {name:?} has the kind {:?}, so call it with that kind's type",
                        group.kind
                    ),
                    None => format!("there is no group {name:?}; create it at a host first"),
                },
            )),
        }
    }
}

/// Returns the greeting with which `input` begins, if all of it has arrived. The door reads it once more.
fn greeting_in<'a>(input: impl Iterator<Item = &'a Bytes>) -> Result<Option<Greeting>, Farewell> {
    let mut decoder = Decoder::with_chunk(MAX_GREETING, 256);
    let malformed =
        || (Reason::Malformed, "this is a port for clients of Quorate, and that was no greeting".into());
    for chunk in input {
        decoder.push(chunk);
        if let Some(frame) = decoder.next_frame().map_err(|_| malformed())? {
            return Greeting::decode(frame).ok_or_else(malformed).map(Some);
        }
    }
    Ok(None)
}

/// Moves bytes between two streams. Returns why the relay is over, if one has ended and has nothing left, or `is_late`.
fn relay(ends: [StreamId; 2], is_late: bool, streams: &mut Streams) -> Option<String> {
    for [from, to] in [ends, [ends[1], ends[0]]] {
        loop {
            let chunks = Vec::from_iter(streams.unread(from).take(1).cloned());
            let len @ 1.. = streams.write(to, chunks.iter()) else { break };
            streams.take(from, len);
        }
    }
    ends.into_iter()
        .find_map(|it| streams.end_of(it).filter(|_| is_late || streams.unread(it).next().is_none()))
        .map(String::from)
}
