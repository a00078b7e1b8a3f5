//! A host as one pure machine. It takes calls, bytes from other hosts, results of the disks and the time.
//!
//! A step has two parts. The *actors* that have input or a due timer take turns, for about 2 ms. Then, a few times a second
//! or soon after a change, a *review* compares the members with the directory.
//!
//! | file | job |
//! | --- | --- |
//! | `mod.rs`, `action.rs` | the machine, its input and its output |
//! | `step.rs`, `review.rs` | the two parts of a step |
//! | `schedule.rs`, `wires.rs` | which actor runs next; how its links become streams |
//! | `view.rs`, `peers.rs` | the copy of the directory; the other hosts |
//! | `members.rs`, `member.rs`, `running.rs` | which members start; the life of one; its node and its doors |
//! | `duties.rs` | what the leader of a group does for its record |
//! | `clients.rs`, `lobby.rs` | the calls at this host, and the way from a client to a door |
//! | `orders.rs` | creating, deleting, restoring, draining and upgrading |
//! | `health.rs`, `warnings.rs` | readiness, metrics and the list of hosts and groups; the limit on log lines |

mod action;
mod clients;
mod duties;
mod health;
mod lobby;
mod member;
mod members;
mod orders;
mod peers;
mod review;
mod running;
mod schedule;
mod step;
mod view;
mod warnings;
mod wires;

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::net::SocketAddr;

use bytes::Bytes;

pub use self::action::{Action, End, Party, Placement, Tag};
use self::clients::Clients;
pub use self::clients::GroupRef;
pub use self::health::{GroupStatus, HostStatus, Overview};
use self::lobby::{Lobby, Service};
use self::member::Stage;
use self::members::Members;
pub use self::orders::Order;
use self::orders::Orders;
use self::peers::Peers;
use self::running::{Running, Scratch};
use self::schedule::{Actor, Owner, Schedule};
use self::view::View;
use self::warnings::Warnings;
use super::directory::planner::Planner;
use super::multiplexer::{Multiplexer, Target};
use super::names::MAX_CLUSTER_NAME;
use super::{GroupAccess, Kinds, MemberId, StreamId};
use crate::codec::vitals::DoorPort;
use crate::node::LinkId;
use crate::node::embedded::{self, Embedded};
use crate::raft::NodeId;
use crate::remote::{self, Door, Endpoint};
use crate::replica::Supervisor;
use crate::replica::erased::Erased;
use crate::time::Micros;

type Streams = Multiplexer<Owner>;

/// The least election timeout. All groups of a host take turns on one thread, so a member may have to wait for its turn.
const ELECTION_TIMEOUT: Micros = 1_000_000;

/// The settings for one start of a [`Host`].
#[derive(Debug)]
pub struct Config {
    id: NodeId,
    cluster: String,
    election_timeout: Micros,
    call_timeout: Micros,
    session_ttl: Micros,
    max_command: usize,
    descriptors: u64,
    random: u128,
}

impl Config {
    /// Raises the election timeout of a host's `node` settings to the second that its groups need.
    pub fn adapt(node: &mut crate::node::Config) {
        if node.raft.election_timeout < ELECTION_TIMEOUT {
            (node.raft.election_timeout, node.raft.heartbeat_interval) =
                (ELECTION_TIMEOUT, ELECTION_TIMEOUT / 6);
        }
    }

    /// Returns the settings of a host whose member of the directory has the settings `directory`. The members of the groups may use
    /// this many file `descriptors` together. **Draw `random` from the operating system at each start,** because it names the
    /// sessions of the host's calls.
    pub fn new(directory: &embedded::Config, descriptors: u64, random: u128) -> Self {
        Self {
            id: directory.node.raft.id,
            cluster: directory.node.name.clone(),
            election_timeout: directory.node.raft.election_timeout,
            call_timeout: directory.call_timeout,
            session_ttl: directory.node.session_ttl_ms.saturating_mul(1_000),
            max_command: directory.node.raft.max_entry_bytes,
            descriptors,
            random,
        }
    }
}

/// What a review knows, and cannot change.
struct Survey<'a> {
    now: Micros,
    host: NodeId,
    view: &'a View,
    peers: &'a Peers,
    kinds: &'a Kinds,
    /// The number of members that a group should have.
    replicas: usize,
    /// The descriptors that all members may use.
    descriptors: u64,
    /// The time by which the rounds of a member with writes are put off.
    round_delay: Micros,
}

impl Survey<'_> {
    fn descriptors_of(&self, kind: &str) -> u64 {
        self.kinds.get(kind).map_or(0, |it| it.descriptors())
    }
}

/// The part of the host that waits for the result of a command to the directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Registration,
    Plan,
    Deletions,
    Member(MemberId),
    Order(u64),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Life {
    Serving,
    Stopping,
    Ended,
}

/// The members of many groups, with their connections and the calls of their program. See [the module](super).
///
/// A driver passes on the bytes of its sockets through [`Endpoint`], and the results of its disks to each
/// [member](Self::member_mut). It then calls [`step_into`](Self::step_into), performs the actions, and steps again at the
/// [`deadline`](Self::deadline). `T` is the tag of the calls at a member, and `C` that of the calls at the host.
pub struct Host<T, C> {
    config: Config,
    kinds: Kinds,
    supervisor: Supervisor,
    service: Option<Service>,
    now: Micros,
    life: Life,

    streams: Streams,
    schedule: Schedule,
    /// The member of the directory, until it ends, and whether the driver has yet to release it.
    directory: Option<Running<T>>,
    holds_directory: bool,
    members: Members<T>,
    clients: Clients<C>,
    lobby: Lobby,

    view: View,
    peers: Peers,
    orders: Orders<C>,
    planner: Planner,
    /// Whether the directory or the hosts have changed since the last plan.
    needs_plan: bool,
    /// The commands that are on their way to the directory, by their numbers.
    commands: BTreeMap<u64, Purpose>,
    last_command: u64,
    reviewed_at: Micros,
    is_review_due: bool,
    /// Whether all actors that go on at once only wait for further calls.
    is_gathering: bool,

    warnings: Warnings,
    scratch: Scratch<T>,
    /// The actions that input has caused between two steps.
    early: Vec<Action<T, C>>,
}

impl<T, C> fmt::Debug for Host<T, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Host").field("id", &self.config.id).field("life", &self.life).finish_non_exhaustive()
    }
}

impl<T: Tag, C> Host<T, C> {
    /// Creates a host around its member of the `directory`, whose state is a `Typed<Directory>`. `folders` are those of the other
    /// members on its disk.
    ///
    /// # Errors
    ///
    /// The cluster's name is too long, or `kinds` has a flaw.
    pub fn new(
        config: Config,
        kinds: Kinds,
        directory: Embedded<Erased, T>,
        folders: impl IntoIterator<Item = MemberId>,
        supervisor: Supervisor,
    ) -> Result<Self, String> {
        kinds.check(supervisor)?;
        if config.cluster.len() > MAX_CLUSTER_NAME || config.cluster.contains('/') {
            return Err(format!(
                "the name of a cluster of hosts has at most {MAX_CLUSTER_NAME} bytes, and no `/`"
            ));
        }
        let mut schedule = Schedule::default();
        schedule.wake(Actor::Member(MemberId::DIRECTORY));
        Ok(Self {
            streams: Multiplexer::new(&config.cluster, config.election_timeout),
            peers: Peers::new(config.id),
            config,
            kinds,
            supervisor,
            service: None,
            now: 0,
            life: Life::Serving,
            schedule,
            directory: Some(Running::new(MemberId::DIRECTORY, Target::Directory, Box::new(directory))),
            holds_directory: true,
            members: Members::new(folders.into_iter().collect()),
            clients: Clients::new(),
            lobby: Lobby::default(),
            view: View::default(),
            orders: Orders::new(),
            planner: Planner::default(),
            needs_plan: true,
            commands: BTreeMap::new(),
            last_command: 0,
            reviewed_at: 0,
            is_review_due: false,
            is_gathering: false,
            warnings: Warnings::default(),
            scratch: Scratch::default(),
            early: Vec::new(),
        })
    }

    /// Returns the kinds that this host can run.
    pub const fn kinds(&self) -> &Kinds {
        &self.kinds
    }

    /// Returns the client at which to make calls to `group`. Their results come as [`Action::Done`]. Returns `None` if the
    /// host stops.
    pub fn client(&mut self, group: &GroupRef) -> Option<&mut remote::Client<C>> {
        (self.life == Life::Serving).then(|| {
            let (id, client) = self.clients.get(group, &self.config, &self.kinds, &self.view.directory);
            self.schedule.wake(Actor::Client(id));
            client
        })
    }

    /// Begins an `order`, which ends with an [`Action::Done`] that returns `tag`. The order fails as
    /// [unfinished](crate::clerk::CallError::Unfinished) if it makes no progress for the call timeout.
    pub fn order(&mut self, tag: C, order: Order) {
        if let Order::Restore(_, member) = order {
            self.members.folders.insert(member);
        }
        self.orders.begin(tag, order);
        self.is_review_due = true;
    }

    fn running(&self, id: MemberId) -> Option<&Running<T>> {
        if id == MemberId::DIRECTORY { self.directory.as_ref() } else { self.members.all.get(&id)?.running() }
    }

    /// Returns the running member `id`, which then gets a turn.
    fn wake_member(&mut self, id: MemberId) -> Option<&mut Running<T>> {
        let running = if id == MemberId::DIRECTORY {
            self.directory.as_mut()
        } else {
            self.members.all.get_mut(&id)?.running_mut()
        };
        running.inspect(|_| self.schedule.wake(Actor::Member(id)))
    }

    /// Returns the node of a running member.
    pub fn member(&self, id: MemberId) -> Option<&Embedded<Erased, T>> {
        self.running(id).map(|it| &*it.machine)
    }

    /// Returns the node of a running member, for the results of its disk and for calls. It makes a step soon.
    pub fn member_mut(&mut self, id: MemberId) -> Option<&mut Embedded<Erased, T>> {
        let running = self.wake_member(id)?;
        running.is_touched = true;
        Some(&mut running.machine)
    }

    /// Returns this host's running member of `group`, if that group takes calls.
    pub fn member_of(&self, group: &GroupRef) -> Option<MemberId> {
        let record = self
            .view
            .directory
            .groups
            .get(&group.name)
            .filter(|it| it.takes_calls() && it.kind == group.kind)?;
        Some(record.seat_at(self.config.id)?.member).filter(|id| self.running(*id).is_some())
    }

    /// Takes the node that an [`Action::Open`] has asked for, or the reason why there is none.
    pub fn opened(&mut self, id: MemberId, result: Result<Embedded<Erased, T>, String>) {
        let Some(member) = self.members.all.get_mut(&id) else { return };
        self.is_review_due = true;
        match result {
            Ok(machine) => {
                member.run(Box::new(machine));
                self.members.folders.insert(id);
                self.schedule.wake(Actor::Member(id));
                if self.life != Life::Serving {
                    self.end_member(id, End::Stopped);
                }
            }
            Err(why) => {
                let text =
                    format!("cannot start the member of the group {:?}; trying again: {why}", member.group);
                self.early.push(Action::Socket(remote::Action::Warn(text)));
                member.fail(format!("it cannot start: {why}"), self.now);
            }
        }
    }

    /// Ends a member without another step, as after a panic on one of its threads. The member starts again after a pause.
    pub fn end_member(&mut self, id: MemberId, end: End) {
        self.is_review_due = true;
        self.schedule.remove(Actor::Member(id));
        if id != MemberId::DIRECTORY {
            let running = self.members.all.get_mut(&id).and_then(|it| it.end(&end, self.now));
            running.into_iter().for_each(|it| it.finish(end.clone(), &mut self.streams, &mut self.early));
        } else if let Some(running) = self.directory.take() {
            running.finish(end, &mut self.streams, &mut self.early);
            self.stop();
        }
    }

    /// Reports that the files of a member that has [ended](Action::Ended) are free.
    pub fn released(&mut self, id: MemberId) {
        self.is_review_due = true;
        self.holds_directory &= id != MemberId::DIRECTORY;
        if let Some(member) = self.members.all.get_mut(&id)
            && let Stage::Releasing(until) = member.stage
        {
            member.stage = Stage::Waiting(until);
        }
    }

    /// Takes the result of an [`Action::Delete`].
    pub fn deleted(&mut self, id: MemberId, result: Result<(), String>) {
        self.is_review_due = true;
        self.early.extend(
            self.members.deleted(id, result, self.now).map(|it| Action::Socket(remote::Action::Warn(it))),
        );
    }

    /// Begins a shutdown. Each member stops as a node does, and [`remote::Action::Ended`] follows when all are released.
    pub fn stop(&mut self) {
        if self.life == Life::Serving {
            (self.life, self.is_review_due) = (Life::Stopping, true);
            self.clients.close(&mut self.streams, &mut self.schedule);
            for id in Vec::from_iter(self.members.all.keys().copied().chain([MemberId::DIRECTORY])) {
                self.member_mut(id).map(Embedded::stop);
            }
        }
    }

    /// Lets the host serve remote clients, as far as `access` allows. `port` has the address of their port, and says whether
    /// that has TLS, so that clients can learn the ports of all hosts. A later call replaces the access only for new doors.
    pub fn serve(&mut self, access: GroupAccess, port: Option<(SocketAddr, bool)>) {
        let port = port.map(|(address, has_tls)| DoorPort { address, has_tls, allows: (true, true) });
        if let Some((directory, port)) = self.member_mut(MemberId::DIRECTORY).zip(port) {
            directory.publish_door(port);
        }
        self.service = Some(Service { access, port, doors: None });
    }

    /// Returns the stream for a new connection of a remote client. [`Action::Ready`] says when to look at it again.
    pub fn admit(&mut self) -> StreamId {
        let [near, far] = self.streams.pair(Owner::Driver);
        self.lobby.admit(far, None, self.now, &mut self.streams);
        near
    }

    /// Passes the first of a remote client's `bytes` to its stream, and returns their number.
    pub fn write_to(&mut self, stream: StreamId, bytes: &Bytes) -> usize {
        self.streams.write(stream, [bytes].into_iter())
    }

    /// Returns the next bytes for a remote client. They are empty at the end of the stream.
    pub fn read_from(&mut self, stream: StreamId) -> Option<Bytes> {
        let chunk = self.streams.unread(stream).next().cloned();
        chunk
            .inspect(|it| self.streams.take(stream, it.len()))
            .or_else(|| self.streams.end_of(stream).map(|_| Bytes::new()))
    }

    /// Forgets the stream of a remote client.
    pub fn dismiss(&mut self, stream: StreamId) {
        self.streams.close(stream, "the client has closed the connection");
    }

    /// Returns the door at which a member has taken an [`Action::Order`].
    pub fn outer_door(&mut self, id: MemberId) -> Option<&mut Door> {
        self.wake_member(id)?.door(Party::OuterDoor)
    }
}

/// The connections to other hosts.
impl<T, C> Endpoint for Host<T, C> {
    fn accept(&mut self) -> Option<LinkId> {
        self.streams.accept()
    }

    fn connected(&mut self, link: LinkId) {
        self.streams.connected(link);
    }

    fn closed(&mut self, link: LinkId, why: impl fmt::Display) {
        self.streams.closed(link, why);
    }

    fn input(&mut self, link: LinkId) -> Option<&mut [u8]> {
        self.streams.input(link)
    }

    fn received(&mut self, link: LinkId, len: usize) {
        self.streams.received(link, len);
    }

    fn output(&self, link: LinkId) -> impl Iterator<Item = &Bytes> {
        self.streams.output(link)
    }

    fn written(&mut self, link: LinkId, len: usize) {
        self.streams.written(link, len);
    }
}
