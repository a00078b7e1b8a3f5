//! The clients that carry the calls at this host. Each group has one, with its own session, which all callers share.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use xxhash_rust::xxh3::xxh3_128_with_seed;

use super::schedule::{Actor, Owner, Schedule};
use super::wires::Wires;
use super::{Action, Config, Streams};
use crate::clerk::CallError;
use crate::groups::directory::Directory;
use crate::groups::{Kinds, StreamId, door_name};
use crate::node::LinkId;
use crate::remote::{self, Client, Endpoint};
use crate::replica::Refused;
use crate::time::Micros;

/// The time without a write after which a client confirms its session. A group may take the session away after a minute.
const LONG_REST: Micros = 30_000_000;

/// Names a group, and the kind that its caller expects.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct GroupRef {
    /// The name of the group.
    pub name: String,
    /// The name of the kind, as [`Kinds::name_of`] gives it.
    pub kind: String,
}

struct GroupClient<C> {
    group: GroupRef,
    machine: Client<C>,
    wires: Wires,
    /// The number of the group, once that serves.
    number: Option<u64>,
    /// Whether the group has gone, so that this client only ends its calls.
    is_retired: bool,
}

pub(super) struct Clients<C> {
    all: BTreeMap<u64, GroupClient<C>>,
    /// The clients that take calls.
    by_group: BTreeMap<GroupRef, u64>,
    last_id: u64,
    actions: Vec<remote::Action<C>>,
}

fn number_of(group: &GroupRef, directory: &Directory) -> Option<u64> {
    directory
        .groups
        .get(&group.name)
        .filter(|it| it.takes_calls() && it.kind == group.kind)
        .map(|it| it.number)
}

impl<C> Clients<C> {
    pub(super) const fn new() -> Self {
        Self { all: BTreeMap::new(), by_group: BTreeMap::new(), last_id: 0, actions: Vec::new() }
    }

    /// Returns the client of `group` with its id, and creates it if it is missing.
    pub(super) fn get(
        &mut self,
        group: &GroupRef,
        config: &Config,
        kinds: &Kinds,
        directory: &Directory,
    ) -> (u64, &mut Client<C>) {
        let mut known = self.by_group.get(group).copied();
        planted!("groups-of-a-kind-share-a-client" => known = self.by_group.iter().find(|it| it.0.kind == group.kind).map(|it| *it.1));
        let id = known.unwrap_or_else(|| {
            self.last_id += 1;
            self.by_group.insert(group.clone(), self.last_id);
            self.last_id
        });
        let client = self.all.entry(id).or_insert_with(|| {
            // The lobby goes by the stream's `GroupRef`, so a name that is too long for a greeting may be left out.
            let name = Some(door_name(&config.cluster, &group.name))
                .filter(|it| it.len() <= 255)
                .unwrap_or_default();
            let mut settings = remote::Config::new(name, [format!("group {:?}", group.name)]);
            settings.call_timeout = config.call_timeout.max(1_000);
            settings.long_rest = LONG_REST.min(config.session_ttl / 2);
            settings.level_of = kinds.get(&group.kind).map_or(settings.level_of, |it| it.level_of);
            let machine = Client::new(settings, xxh3_128_with_seed(&config.random.to_le_bytes(), id));
            let (machine, number) = (machine.expect("these settings are valid"), number_of(group, directory));
            GroupClient { group: group.clone(), machine, wires: Wires::default(), number, is_retired: false }
        });
        (id, &mut client.machine)
    }

    pub(super) fn note_ready(&mut self, id: u64, link: LinkId) {
        self.all.entry(id).and_modify(|it| it.wires.note_ready(link));
    }

    /// Retires each client whose group was deleted or restored. Later calls under that name get a new client, because a session
    /// belongs to one group.
    pub(super) fn follow(&mut self, directory: &Directory, schedule: &mut Schedule) {
        for (&id, client) in self.all.iter_mut().filter(|it| !it.1.is_retired) {
            match (client.number, number_of(&client.group, directory)) {
                (earlier, now) if earlier == now => continue,
                (None, now) => {
                    client.number = now;
                    client.machine.forget_failures();
                }
                (Some(_), _) => {
                    client.is_retired = true;
                    client.machine.close();
                    self.by_group.remove(&client.group);
                }
            }
            schedule.wake(Actor::Client(id));
        }
    }

    /// Closes the clients, because the host stops. Those without calls leave their sessions to expire, and so wake no group.
    pub(super) fn close(&mut self, streams: &mut Streams, schedule: &mut Schedule) {
        self.all.retain(|&id, client| {
            let has_calls = client.machine.has_calls();
            if has_calls {
                client.machine.close();
                schedule.wake(Actor::Client(id));
            } else {
                client.wires.close_all(streams);
            }
            has_calls
        });
        self.by_group.retain(|_, id| self.all.contains_key(id));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Steps the client `id`, and passes the far end of each new stream to `visit`. Returns the client unless it has ended.
    pub(super) fn step<T>(
        &mut self,
        id: u64,
        now: Micros,
        streams: &mut Streams,
        mut visit: impl FnMut(StreamId, &GroupRef, &mut Streams),
        out: &mut Vec<Action<T, C>>,
    ) -> Option<&Client<C>> {
        let GroupClient { group, machine, wires, number, is_retired } = self.all.get_mut(&id)?;
        wires.read(machine, streams);
        machine.step_into(now, &mut self.actions);
        // Nothing is kept for a name without a group, because callers can make up any number of those.
        let mut has_ended = number.is_none() && !machine.has_calls();
        for action in self.actions.drain(..) {
            match action {
                remote::Action::Done { tag, result: Err(CallError::Refused(Refused::Stopping)) }
                    if *is_retired =>
                {
                    // The name may have passed to another group long ago, if this host has lagged. The next call finds out.
                    let why = format!("the group {:?} was deleted or restored; call again", group.name);
                    out.push(Action::Done { tag, result: Err(CallError::Unreachable(why)) });
                }
                remote::Action::Done { tag, result } => out.push(Action::Done { tag, result }),
                remote::Action::Connect { link, .. } if *is_retired => {
                    machine.closed(link, "the group has ended")
                }
                remote::Action::Connect { link, .. } => {
                    let [near, far] = streams.pair(|_| Owner::Client(id, link));
                    wires.add(link, near);
                    visit(far, group, streams);
                }
                remote::Action::Write(link) => wires.note_output(link),
                remote::Action::Close(link) => wires.close(link, streams),
                remote::Action::Ended => has_ended = true,
                remote::Action::Warn(_) | remote::Action::Call { .. } | remote::Action::Order { .. } => {}
            }
        }
        wires.write(machine, streams);
        if has_ended {
            wires.close_all(streams);
            self.by_group.retain(|_, it| *it != id);
            self.all.remove(&id);
        }
        self.all.get(&id).map(|it| &it.machine)
    }
}
