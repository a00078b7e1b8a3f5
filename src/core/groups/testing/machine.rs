//! The driver of one host in memory: its connections, its disks, and the checks after each step.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::{DISK_TIME, End, Hosts};
use crate::clerk::CallError;
use crate::groups::{Action, Config, Directory, Host, MemberId, Party, Placement, Tag};
use crate::node::embedded::{self, Embedded};
use crate::node::{self, Event, LinkId};
use crate::raft::NodeId;
use crate::remote::{self, Endpoint};
use crate::replica::Supervisor;
use crate::replica::erased::{Blueprint, Erased};
use crate::rng::Rng;
use crate::storage::testing::MemoryDisk;
use crate::time::{Micros, Now};
use crate::typed::Typed;

/// The time that a step takes.
const STEP_TIME: Micros = 10;

/// The Unix time of the founding, in milliseconds.
const BEGINNING: u64 = 1_800_000_000_000;

/// A panic of the user's code reaches the test.
const SUPERVISOR: Supervisor = Supervisor::UNGUARDED;

/// The disk of a host, with a folder for each member.
#[derive(Debug, Clone, Default)]
pub struct Volume(pub(super) BTreeMap<MemberId, MemoryDisk>);

impl Volume {
    pub(super) fn crash(&mut self, rng: &mut Rng) {
        self.0.values_mut().for_each(|it| it.crash(rng));
    }

    /// Returns this volume with the folder of the directory that `other` has.
    #[must_use]
    pub fn with_directory_of(mut self, other: &Self) -> Self {
        self.0.insert(MemberId::DIRECTORY, other.0.get(&MemberId::DIRECTORY).cloned().unwrap_or_default());
        self
    }

    /// Returns the number of folders, apart from the directory's.
    pub fn members(&self) -> usize {
        self.0.keys().filter(|it| **it != MemberId::DIRECTORY).count()
    }
}

/// Only the host makes calls at the members.
#[derive(Debug)]
pub(super) struct Caller(Party, u64);

impl Tag for Caller {
    fn of_host(party: Party, number: u64) -> Self {
        Self(party, number)
    }

    fn into_host(self) -> Result<(Party, u64), Self> {
        Ok((self.0, self.1))
    }
}

/// What reaches a process.
pub(super) enum Input {
    /// A connection from this end has arrived.
    Dial(End),
    Connected(LinkId),
    Bytes(LinkId, Vec<u8>),
    Closed(LinkId),
    /// The disk has finished its oldest work.
    Disk,
}

enum Work {
    Node(MemberId, embedded::Action<Erased, Caller>),
    Open(Box<Placement>),
    Release(MemberId),
    Delete(MemberId),
}

#[derive(Default)]
pub(super) struct Machine {
    pub(super) host: Option<Host<Caller, u64>>,
    /// The number of the present process.
    life: u64,
    pub(super) volume: Volume,
    work: VecDeque<Work>,
    disk_busy_until: Micros,
    pub(super) is_isolated: bool,
    /// What waits for the end of an isolation, with its sender and the process that it is meant for.
    pub(super) held: Vec<(NodeId, u64, Input)>,
    pub(super) paused_until: Micros,
    /// The bytes that the host has not read.
    unread: VecDeque<(LinkId, Vec<u8>)>,
    pub(super) steps: u64,
}

impl Machine {
    pub(super) fn deadline(&self) -> Option<Micros> {
        let deadline = self.host.as_ref()?.deadline()?;
        Some(if self.unread.is_empty() { deadline } else { 0 }.max(self.paused_until))
    }

    /// Passes the bytes that have arrived to the host. No bytes stand for the end of a connection.
    fn read(&mut self) {
        let Some(host) = &mut self.host else { return };
        let mut full = Vec::new();
        self.unread.retain_mut(|(link, bytes)| {
            while !full.contains(link)
                && let Some(space) = host.input(*link)
            {
                let len = space.len().min(bytes.len());
                space[..len].copy_from_slice(&bytes[..len]);
                host.received(*link, len);
                bytes.drain(..len);
                if bytes.is_empty() {
                    return false;
                }
            }
            full.push(*link);
            true
        });
    }
}

impl Hosts {
    fn random(&mut self) -> u128 {
        u128::from(self.rng.next_u64()) << 64 | u128::from(self.rng.next_u64())
    }

    fn time(&self) -> Now {
        Now::new(self.now, BEGINNING + self.now / 1_000)
    }

    fn config(&mut self, id: NodeId) -> embedded::Config {
        let random = self.random();
        let mut config =
            embedded::Config::new(id, self.machines.keys().map(|it| (*it, it.0)), random).named("test");
        Config::adapt(&mut config.node);
        config
    }

    pub(super) fn boot(&mut self, id: NodeId, may_found: bool) {
        let mut settings = self.config(id);
        // Short segments make the copies of a volume cheap.
        (settings.options, settings.node.segment_bytes) = (settings.options.may_found(may_found), 64 << 10);
        let config = Config::new(&settings, 1 << 20, self.random());
        let directory = Embedded::from_blueprint(
            settings,
            Blueprint::erased::<Typed<Directory>>(),
            SUPERVISOR,
            self.time(),
        );
        let kinds = self.kinds.clone();
        let machine = self.machine(id.0);
        let folders = machine.volume.0.keys().copied().filter(|it| *it != MemberId::DIRECTORY);
        let host = Host::new(config, kinds, directory.expect("the settings are valid"), folders, SUPERVISOR);
        machine.host = Some(host.unwrap_or_else(|why| panic!("{why}")));
        machine.volume.0.entry(MemberId::DIRECTORY).or_default();
        machine.paused_until = 0;
    }

    pub(super) fn end_process(&mut self, id: NodeId, loses_power: bool) {
        let Some(machine) = self.machines.get_mut(&id).filter(|it| it.host.is_some()) else { return };
        (machine.host, machine.life) = (None, machine.life + 1);
        machine.unread.clear();
        // The work that the disk has begun may be done in part.
        let (begun, mut fuel) = (core::mem::take(&mut machine.work).pop_front(), self.rng.below(8) as usize);
        if let Some(Work::Node(member, embedded::Action::Node(action))) = begun
            && let Some(disk) = machine.volume.0.get_mut(&member)
        {
            match action {
                node::Action::Log(batch) => {
                    batch.ops.iter().take(fuel).for_each(|op| _ = disk.perform(op.clone()))
                }
                node::Action::Job(mut job) => _ = disk.run(&mut job, &mut fuel),
                _ => {}
            }
        }
        if loses_power {
            machine.volume.crash(&mut self.rng);
        }
        for (_, (to, life, link)) in Vec::from_iter(self.ends.extract_if(.., |end, _| end.0 == id)) {
            self.transmit(id, (to, life), Input::Closed(link));
        }
        self.results.extend(
            self.open.extract_if(.., |_, at| *at == id).map(|it| (it.0, Err(CallError::Undetermined))),
        );
    }

    pub(super) fn deliver(&mut self, id: NodeId, life: u64, input: Input) {
        let Some(machine) = self.machines.get_mut(&id) else { return };
        let own_life = machine.life;
        match (input, machine.host.as_mut()) {
            (Input::Dial(far), host) => {
                match host.and_then(|it| it.accept().inspect(|link| it.connected(*link))) {
                    Some(link) => {
                        self.ends.extend([((id, own_life, link), far), (far, (id, own_life, link))]);
                        self.transmit(id, (far.0, far.1), Input::Connected(far.2));
                    }
                    None => self.transmit(id, (far.0, far.1), Input::Closed(far.2)),
                }
            }
            (_, None) => {}
            _ if life != own_life => {}
            (Input::Connected(link), Some(host)) => host.connected(link),
            (Input::Bytes(link, bytes), _) if self.ends.contains_key(&(id, life, link)) => {
                machine.unread.push_back((link, bytes))
            }
            (Input::Bytes(..), _) => {}
            (Input::Closed(link), _) if self.ends.contains_key(&(id, life, link)) => {
                machine.unread.push_back((link, Vec::new()))
            }
            (Input::Closed(link), Some(host)) => host.closed(link, "refused"),
            (Input::Disk, _) => self.finish_work(id),
        }
    }

    fn begin_work(&mut self, id: NodeId, work: Work) {
        let done_at = self.now + self.rng.below(DISK_TIME);
        let machine = self.machine(id.0);
        machine.work.push_back(work);
        machine.disk_busy_until = machine.disk_busy_until.max(done_at);
        let (at, life) = (machine.disk_busy_until, machine.life);
        self.schedule(at, (id, life), Input::Disk);
    }

    fn finish_work(&mut self, id: NodeId) {
        let Some(work) = self.machine(id.0).work.pop_front() else { return };
        let opened =
            if let Work::Open(placement) = &work { Some(self.open_member(id, placement)) } else { None };
        let Machine { host: Some(host), volume, .. } = self.machine(id.0) else { return };
        match work {
            Work::Node(member, action) => {
                let disk = volume.0.entry(member).or_default();
                let event = match action {
                    embedded::Action::Node(node::Action::Log(batch)) => {
                        Event::DiskDone { batch: batch.id, result: disk.write_batch(&batch) }
                    }
                    embedded::Action::Node(node::Action::Job(job)) => Event::JobDone(disk.finish(job)),
                    embedded::Action::Run(task) => Event::TaskDone(task.run()),
                    _ => return,
                };
                if let Some(node) = host.member_mut(member) {
                    node.report(event);
                }
            }
            Work::Open(placement) => {
                volume.0.entry(placement.member).or_default();
                opened.into_iter().for_each(|it| host.opened(placement.member, it));
            }
            Work::Release(member) => host.released(member),
            Work::Delete(member) => {
                volume.0.remove(&member);
                host.deleted(member, Ok(()));
            }
        }
    }

    fn open_member(&mut self, id: NodeId, placement: &Placement) -> Result<Embedded<Erased, Caller>, String> {
        assert!(
            !placement.is_database,
            "hosts in memory run only models, and the group {:?} is a database",
            placement.group
        );
        let mut config = self.config(id);
        placement.configure(&mut config);
        self.names.insert(placement.member, config.node.name.clone());
        Embedded::from_blueprint(config, placement.state("")?, SUPERVISOR, self.time())
            .map_err(|it| format!("{it}"))
    }

    pub(super) fn step(&mut self, id: NodeId) {
        let (now, mut actions) = (self.time(), Vec::new());
        let machine = self.machine(id.0);
        machine.paused_until = now.mono + STEP_TIME;
        machine.read();
        machine.host.iter_mut().for_each(|it| it.step_into(now, &mut actions));
        for action in actions {
            match action {
                Action::Done { tag, result } => {
                    self.open.remove(&tag).expect("a call ends once");
                    self.results.insert(tag, result);
                }
                Action::Socket(action) => self.use_network(id, action),
                Action::Open(placement) => self.begin_work(id, Work::Open(placement)),
                Action::Stepped(member) => self.check_founding(id, member),
                Action::Member(member, embedded::Action::Note(text) | embedded::Action::Warn(text)) => {
                    self.note_member(id, member, &text)
                }
                Action::Member(member, action) => self.begin_work(id, Work::Node(member, action)),
                Action::Ended(member, end, _) => {
                    self.note_member(id, member, &format!("has ended: {end:?}"));
                    self.begin_work(id, Work::Release(member));
                }
                Action::Delete(member) => {
                    let is_recorded =
                        self.machines[&id].host.as_ref().is_some_and(|it| it.records_deletion(member));
                    assert!(is_recorded, "host {id} deletes the folder {member} without a record");
                    self.begin_work(id, Work::Delete(member));
                }
                Action::Order(..) | Action::Disconnected(..) | Action::Ready(_) => {}
            }
        }
    }

    fn note_member(&mut self, id: NodeId, member: MemberId, text: &str) {
        let name = self.names.get(&member).map_or("the directory".into(), String::clone);
        self.note(format_args!("host {id}, {name}: {text}"));
    }

    fn check_founding(&mut self, id: NodeId, member: MemberId) {
        let (Some(name), Some(machine)) = (self.names.get(&member), self.machines.get_mut(&id)) else {
            return;
        };
        machine.steps += 1;
        if let Some(cluster) = machine.host.as_ref().and_then(|it| it.member(member)?.standing().cluster) {
            assert_eq!(
                *self.founded.entry(name.clone()).or_insert(cluster),
                cluster,
                "the group {name} is founded twice"
            );
        }
    }

    fn use_network(&mut self, id: NodeId, action: remote::Action) {
        let life = self.machines[&id].life;
        match action {
            remote::Action::Connect { link, address } => {
                let to = NodeId(address.parse().expect("an address is the id of a host"));
                self.transmit(id, (to, 0), Input::Dial((id, life, link)));
            }
            remote::Action::Write(link) => {
                let Some(host) = &mut self.machine(id.0).host else { return };
                let mut bytes = Vec::new();
                host.output(link).for_each(|it| bytes.extend_from_slice(it));
                host.written(link, bytes.len());
                if let Some(&(to, life, link)) =
                    self.ends.get(&(id, life, link)).filter(|_| !bytes.is_empty())
                {
                    self.transmit(id, (to, life), Input::Bytes(link, bytes));
                }
            }
            remote::Action::Close(link) => {
                self.machine(id.0).unread.retain(|it| it.0 != link);
                if let Some((to, life, link)) = self.ends.remove(&(id, life, link)) {
                    self.transmit(id, (to, life), Input::Closed(link));
                }
            }
            remote::Action::Warn(text) => self.note(format_args!("host {id}: {text}")),
            remote::Action::Ended => self.end_process(id, false),
            remote::Action::Done { .. } | remote::Action::Call { .. } | remote::Action::Order { .. } => {}
        }
    }
}
