//! The groups of one host. A turn steps only the groups that have an event or a due timer, so idle groups cost no time.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::mem;
use std::ops::RangeInclusive;

use quorate_core::contract::Monitor;
use quorate_core::raft::{
    self, Configuration, DiskId, Member, Message, NodeId, Persist, Recovered, SnapshotId, SnapshotMeta,
};
use quorate_core::replica::{
    self, Action, Actions, Outcome, Refused, Replica, ReplicaRestorer, Request, Restorer, View,
};
use quorate_core::time::{Micros, Now};
use quorate_core::{Context, Model, Typed, typed};
use xxhash_rust::xxh3::xxh3_64;

use crate::links::Links;
use crate::log::{Log, Snapshot, Stored};
use crate::{GroupId, Result};

/// The election timeout. It is longer than the default, because a turn in which all groups wake takes a while.
pub const ELECTION_TIMEOUT: Micros = 1_000_000;

/// The time without a request after which a group sleeps.
const IDLE: Micros = 200_000;

const REQUEST_TIMEOUT: Micros = 3 * ELECTION_TIMEOUT;

/// The maximum number of groups on a host.
const MAX_GROUPS: usize = 100_000;

/// The state of a group: a sum.
#[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
struct Counter(u64);

impl Model for Counter {
    type Command = u64;
    type Query = ();
    type Reply = u64;

    fn apply(&mut self, _: Context, number: u64) -> u64 {
        self.0 = self.0.wrapping_add(number);
        self.0
    }

    fn query(&self, _: Context, (): ()) -> u64 {
        self.0
    }
}

type Event = replica::Event<Typed<Counter>>;

struct Group {
    replica: Replica<Typed<Counter>>,
    /// Checks that this host follows the I/O contract, if the environment variable `GROUPS_MONITOR` is set.
    monitor: Option<Box<Monitor>>,
    /// The time of the group's entry in the timer heap. Its entries with other times are outdated.
    wake_at: Option<Micros>,
    /// The snapshots that have been saved or received, and that the log does not have yet.
    snapshots: Vec<Snapshot>,
    /// The chunks of a snapshot that is being received.
    incoming: Vec<u8>,
    /// The client of each request in progress, by its tag.
    clients: BTreeMap<u64, u64>,
}

pub struct Host {
    pub now: Now,
    /// The lines for clients.
    pub replies: Vec<(u64, String)>,
    id: NodeId,
    members: Configuration,
    log: Log,
    groups: BTreeMap<GroupId, Box<Group>>,
    /// The events of the next turn, for each group that has any.
    inboxes: BTreeMap<GroupId, Vec<Event>>,
    timers: BinaryHeap<Reverse<(Micros, GroupId)>>,
    unreachable: BTreeSet<NodeId>,
    /// The clients whose `ok` waits for the next fsync.
    awaiting_sync: Vec<u64>,
    last_tag: u64,
    messages: u64,
}

impl Host {
    /// Starts all groups that `log` has. Each host has a member of every group.
    pub fn new(log: Log, now: Now) -> Result<Self> {
        let (id, hosts) = (log.id, log.hosts);
        let member = |id: u64| {
            (
                NodeId(id),
                Member {
                    disk: DiskId(id.into()),
                    peer_address: String::new(),
                    client_address: String::new(),
                },
            )
        };
        let members = Configuration::of_voters((1..=hosts).map(member).collect());
        let (replies, groups, inboxes, timers, unreachable, awaiting_sync) = Default::default();
        let mut host = Self {
            now,
            replies,
            id,
            members,
            log,
            groups,
            inboxes,
            timers,
            unreachable,
            awaiting_sync,
            last_tag: 0,
            messages: 0,
        };
        host.log
            .groups
            .keys()
            .copied()
            .collect::<Vec<_>>()
            .into_iter()
            .try_for_each(|group| host.start(group))?;
        Ok(host)
    }

    /// Creates the replica of the group `id` from the log.
    fn start(&mut self, id: GroupId) -> Result<()> {
        // The seed differs between groups, so that their elections do not all begin at the same moment.
        let raft = raft::Config {
            election_timeout: ELECTION_TIMEOUT,
            heartbeat_interval: ELECTION_TIMEOUT / 5,
            trailing_bytes: 0,
            ..raft::Config::new(self.id, id ^ self.log.life << 32)
        };
        let config = replica::Config { snapshot_log_bytes: Some(16 << 10), ..replica::Config::new(raft) };
        let Stored { vote, commit, snapshot, entries } = &self.log.groups[&id];
        let (mut restorer, mut restored) = (ReplicaRestorer::new(), None);
        if let Some((_, bytes)) = snapshot {
            restorer.push(bytes)?;
            restored = Some(restorer.finish()?);
        }
        let (disk, snapshot, entries) =
            (DiskId(self.id.0.into()), snapshot.clone().map(|it| it.0), entries.clone().into());
        let recovered =
            Recovered { disk, vote: *vote, snapshot, entries, commit: *commit, life: self.log.life };
        let mut replica = Replica::new(config, recovered, restored, self.now)?;
        replica.sleep_after(Some(IDLE));
        let (snapshots, incoming, clients) = Default::default();
        let monitor = std::env::var_os("GROUPS_MONITOR").map(|_| Box::default());
        self.groups
            .insert(id, Box::new(Group { replica, monitor, wake_at: None, snapshots, incoming, clients }));
        self.inboxes.insert(id, self.unreachable.iter().map(|&peer| Event::Unreachable { peer }).collect());
        Ok(())
    }

    fn post(&mut self, group: GroupId, event: Event) {
        self.inboxes.entry(group).or_default().push(event);
    }

    pub fn deliver(&mut self, group: GroupId, from: NodeId, message: Message) {
        self.post(group, Event::Receive { from, message });
    }

    /// Tells every group that the host `peer` has become reachable or unreachable. Sleeping groups rely on this.
    pub fn tell_all(&mut self, peer: NodeId, is_reachable: bool) {
        _ = if is_reachable { self.unreachable.remove(&peer) } else { self.unreachable.insert(peer) };
        for &group in self.groups.keys() {
            let event = if is_reachable { Event::Restarted { peer } } else { Event::Unreachable { peer } };
            self.inboxes.entry(group).or_default().push(event);
        }
    }

    /// Adds `number` to the counter of the group `id`, or reads that counter if `number` is `None`.
    pub fn request(&mut self, client: u64, id: GroupId, number: Option<u64>) {
        let request = number.map_or_else(
            || typed::encode_checked(&()).map(Request::Read),
            |it| typed::encode_checked(&it).map(Request::Write),
        );
        let (Some(group), Ok(request)) = (self.groups.get_mut(&id), request) else {
            return self.replies.push((client, format!("{id} missing")));
        };
        self.last_tag += 1;
        group.clients.insert(self.last_tag, client);
        self.post(
            id,
            Event::Request { tag: self.last_tag, client, deadline: self.now.mono + REQUEST_TIMEOUT, request },
        );
    }

    /// Creates those of the groups `ids` that do not exist. Each host campaigns at once in its share of them.
    pub fn create(&mut self, client: u64, ids: RangeInclusive<GroupId>) {
        let new: Vec<_> = ids.filter(|id| !self.groups.contains_key(id)).take(MAX_GROUPS + 1).collect();
        if self.groups.len() + new.len() > MAX_GROUPS || new.iter().any(|id| self.log.removed.contains(id)) {
            return self.replies.push((
                client,
                "error: too many groups, or the id of a removed group; nothing was done".into(),
            ));
        }
        let Recovered { vote, commit, entries, .. } =
            Recovered::formed(DiskId(self.id.0.into()), &self.members);
        for id in new {
            self.log.write(id, Stored { vote, commit, snapshot: None, entries: entries.to_vec() }, true);
            self.start(id).expect("the settings and the first entry are valid");
            self.campaign_in_own(id);
        }
        self.awaiting_sync.push(client);
    }

    /// Deletes those of the groups `ids` that exist.
    pub fn remove(&mut self, client: u64, ids: RangeInclusive<GroupId>) {
        for id in self.groups.keys().copied().filter(|id| ids.contains(id)).collect::<Vec<_>>() {
            let clients = self.groups.remove(&id).into_iter().flat_map(|group| group.clients.into_values());
            self.replies.extend(clients.map(|client| (client, format!("{id} unknown"))));
            self.log.remove(id);
        }
        self.awaiting_sync.push(client);
    }

    /// Takes the leadership of this host's share of the groups, for example after a restart.
    pub fn spread(&mut self, client: u64) {
        self.groups.keys().copied().collect::<Vec<_>>().into_iter().for_each(|id| self.campaign_in_own(id));
        self.awaiting_sync.push(client);
    }

    fn campaign_in_own(&mut self, id: GroupId) {
        if id % self.members.voters.len() as u64 == self.id.0 - 1 {
            self.post(id, Event::Campaign);
        }
    }

    pub fn report(&mut self, client: u64) {
        let cores = || self.groups.values().map(|group| group.replica.raft());
        let (asleep, leads) = (
            cores().filter(|it| it.is_asleep()).count(),
            cores().filter(|it| it.status().leader == Some(self.id)).count(),
        );
        let applied: u64 = cores().map(|it| it.status().applied).sum();
        let (groups, messages, Log { fsyncs, len, .. }) = (self.groups.len(), self.messages, &self.log);
        let line = format!(
            "groups {groups} asleep {asleep} leads {leads} applied {applied} messages {messages} fsyncs {fsyncs} log {len}"
        );
        self.replies.push((client, line));
    }

    /// Returns the time of the next turn.
    pub fn wake_at(&self) -> Micros {
        if self.inboxes.is_empty() {
            self.timers.peek().map_or(Micros::MAX, |Reverse((at, _))| *at)
        } else {
            0
        }
    }

    /// Steps each group that has events or a due timer, and performs its actions.
    pub fn step(&mut self, links: &mut Links) -> Result<()> {
        while let Some(&Reverse((at, id))) =
            self.timers.peek().filter(|Reverse((at, _))| *at <= self.now.mono)
        {
            self.timers.pop();
            if self.groups.get_mut(&id).is_some_and(|group| group.wake_at.take_if(|it| *it == at).is_some()) {
                self.post(id, Event::Wake);
            }
        }
        let mut actions = Actions::new();
        for (id, events) in mem::take(&mut self.inboxes) {
            let Some(group) = self.groups.get_mut(&id) else { continue };
            group.monitor.iter_mut().try_for_each(|it| it.before_step(self.now, &events))?;
            group.replica.step_into(self.now, events, &mut actions);
            group.monitor.iter_mut().for_each(|it| it.after_step(actions.iter()));
            actions.drain().try_for_each(|action| self.perform(id, action, links))?;
        }
        Ok(())
    }

    /// Makes the writes of all groups durable. This comes before the next `step`, which reports them as persisted.
    pub fn sync(&mut self) -> Result<()> {
        self.log.sync()?;
        self.replies.extend(self.awaiting_sync.drain(..).map(|client| (client, "ok".into())));
        Ok(())
    }

    fn perform(&mut self, id: GroupId, action: Action<Typed<Counter>>, links: &mut Links) -> Result<()> {
        let group = self.groups.get_mut(&id).ok_or("a removed group has acted")?;
        let event = match action {
            Action::Send { to, message } => {
                self.messages += 1;
                links.send(to, id, &message);
                return Ok(());
            }
            Action::Persist(Persist { id: write, vote, snapshot, entries, commit }) => {
                let mut change = Stored {
                    vote: vote.unwrap_or(self.log.groups[&id].vote),
                    commit,
                    snapshot: None,
                    entries: entries.to_vec(),
                };
                if let Some(switch) = &snapshot {
                    let found = group.snapshots.iter().find(|(meta, _)| meta.id == switch.snapshot.id);
                    change.snapshot = Some(found.ok_or("a snapshot is missing")?.clone());
                    group.snapshots.retain(|(meta, _)| meta.id.last > switch.snapshot.id.last);
                }
                self.log.write(id, change, snapshot.is_none_or(|it| it.keeps_suffix));
                Event::Persisted { id: write }
            }
            Action::WakeAt(at) => {
                // A later time needs no entry, because the replica asks again when it is woken too early.
                if group.wake_at.is_none_or(|earlier| at < earlier) {
                    group.wake_at = Some(at);
                    self.timers.push(Reverse((at, id)));
                }
                return Ok(());
            }
            Action::Reply { tag, outcome } => {
                let line = match outcome {
                    Outcome::Reply(reply) => format!("{id} ok {}", typed::decode::<u64>(&reply)?),
                    Outcome::Refused(Refused::NotLeader(leader)) => format!("{id} leader {leader}"),
                    Outcome::Refused(_) => format!("{id} refused"),
                    _ => format!("{id} unknown"),
                };
                self.replies.extend(group.clients.remove(&tag).map(|client| (client, line)));
                return Ok(());
            }
            Action::SaveSnapshot { point, mut view } => {
                let mut bytes = Vec::new();
                while view.read(4 << 10, &mut bytes) {}
                if let Some(error) = view.take_error() {
                    eprintln!("group {id} keeps its log: {error}");
                    self.post(id, Event::SnapshotNotSaved);
                    return Ok(());
                }
                let id = SnapshotId { last: point.last, checksum: xxh3_64(&bytes) };
                let meta = SnapshotMeta {
                    id,
                    len: bytes.len() as u64,
                    stamp: point.stamp,
                    configuration: point.configuration,
                };
                group.snapshots.push((meta.clone(), bytes.into()));
                Event::SnapshotSaved { snapshot: meta.into() }
            }
            Action::SendSnapshotChunk { to, term, snapshot, offset, len } => {
                let Some((_, bytes)) =
                    self.log.groups[&id].snapshot.as_ref().filter(|(meta, _)| meta.id == snapshot.id)
                else {
                    self.post(id, Event::SnapshotUnreadable { snapshot: snapshot.id });
                    return Ok(());
                };
                let data = bytes[offset as usize..][..len as usize].to_vec().into();
                return self.perform(
                    id,
                    Action::Send { to, message: Message::SnapshotChunk { term, snapshot, offset, data } },
                    links,
                );
            }
            Action::WriteSnapshotChunk { snapshot, offset, data } => {
                group.incoming.truncate(offset as usize);
                group.incoming.extend_from_slice(&data);
                Event::SnapshotChunkWritten { snapshot: snapshot.id, written: group.incoming.len() as u64 }
            }
            Action::InstallSnapshot { snapshot, mut restorer } => {
                let (bytes, id) = (mem::take(&mut group.incoming), snapshot.id);
                let restored = restorer.push(&bytes).and_then(|()| restorer.finish());
                match restored.ok().filter(|_| xxh3_64(&bytes) == id.checksum) {
                    Some(restored) => {
                        group.snapshots.push((*snapshot, bytes.into()));
                        Event::SnapshotInstalled { snapshot: id, restored: restored.into() }
                    }
                    None => Event::SnapshotFailed { snapshot: id },
                }
            }
            Action::Halt(fault) => return Err(format!("group {id} has halted: {fault}").into()),
            _ => return Ok(()),
        };
        self.post(id, event);
        Ok(())
    }
}
