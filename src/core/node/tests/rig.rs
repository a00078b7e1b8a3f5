//! One real node, whose peers the test plays frame by frame. The test can so send what no real node of this build would
//! send, and stop between any two messages.
//!
//! The real node has the id 1. Each node `N` is at the address `nN`. Time passes only when the test says so.

use alloc::collections::{BTreeSet, VecDeque};

use bytes::{Bytes, BytesMut};

use crate::codec::announcement::Announcement;
use crate::codec::card::{Card, Enclosure, Memory};
use crate::codec::frame::Frame;
use crate::codec::letter::{Application, Content, Decision, Letter, Terms, Wish};
use crate::codec::peer::{Facts, PeerMessage, Severity};
use crate::node::{Action, Actions, Addresses, Belonging, Config, Event, Fault, Job, LinkId, Node};
use crate::raft::{CLUSTER_VERSION, Change, DiskId, MemberChange, Message, NodeId, Version};
use crate::replica::testing::Tape;
use crate::replica::{Outcome, Request};
use crate::storage::testing::MemoryDisk;
use crate::time::{Micros, Now};

/// The cluster of the played members while the real node has none.
pub(in crate::node) const CLUSTER: u128 = 7 << 32;

/// What a driver does to a node before its first step.
pub(in crate::node) type Setup = fn(&mut Node<Tape>);

pub(in crate::node) fn plain(_: &mut Node<Tape>) {}

pub(in crate::node) fn repairing(node: &mut Node<Tape>) {
    node.situation.options.repairs_itself = true;
}

pub(in crate::node) fn never_founding(node: &mut Node<Tape>) {
    node.situation.options.may_found = Some(false);
}

pub(in crate::node) fn addresses(id: u64) -> Addresses {
    Addresses { peer: format!("n{id}"), client: format!("c{id}") }
}

/// Returns the disk with which node `id` first becomes a member.
pub(in crate::node) fn disk(id: u64) -> DiskId {
    DiskId(1 << 64 | u128::from(id))
}

/// What a played node says in a handshake.
#[derive(Debug, Clone)]
pub(in crate::node) struct Peer {
    pub(in crate::node) facts: Facts,
    pub(in crate::node) announcement: Announcement,
    pub(in crate::node) card: Card,
    pub(in crate::node) application: Application,
    /// Whether the handshake encloses the application.
    pub(in crate::node) applies: bool,
}

impl Peer {
    fn seal(&self, message: &PeerMessage, decision: Option<Decision>) -> Frame {
        let application = self.applies.then(|| self.application.clone());
        let enclosure = Enclosure { card: self.card.clone(), application, decision };
        self.announcement.seal(message, &enclosure)
    }
}

pub(in crate::node) struct Rig {
    pub(in crate::node) node: Node<Tape>,
    pub(in crate::node) disk: MemoryDisk,
    /// The peers that grant each vote, and acknowledge each entry and heartbeat.
    pub(in crate::node) followers: BTreeSet<u64>,
    /// While this is `Some`, it collects the jobs, and none runs.
    pub(in crate::node) held_jobs: Option<Vec<Job<Tape>>>,
    pub(in crate::node) dials: Vec<(u64, String)>,
    pub(in crate::node) closed: Vec<LinkId>,
    pub(in crate::node) notes: Vec<String>,
    pub(in crate::node) halted: Option<Fault>,
    /// The newest cluster version that the builds of the played nodes support.
    version: u16,
    /// The payload of each frame that the node has sent, except for those of Raft.
    sent: Vec<(LinkId, Bytes)>,
    outcome: Option<Outcome>,
    wake: Micros,
    /// The last number that was given to a link or a request.
    number: u64,
}

fn payload(frame: &Frame) -> Bytes {
    Bytes::from(frame.0.concat()).slice(8..)
}

fn arrival(link: LinkId, message: &PeerMessage) -> Event<Tape> {
    let frame = message.seal(|entries| {
        let mut packed = BytesMut::new();
        entries.pack(&mut packed);
        packed.freeze()
    });
    Event::LinkFrame { link, frame: payload(&frame) }
}

/// Returns the answer of a follower that agrees to everything.
fn consent(message: &Message, wall: u64) -> Option<Message> {
    Some(match *message {
        Message::PreVote { term, .. } => Message::PreVoteReply { term, granted: true },
        Message::Vote { term, .. } => Message::VoteReply { term, granted: true, wall },
        Message::Append { term, previous, ref entries, .. } => {
            Message::AppendAccepted { term, matched: previous.index + entries.len() as u64 }
        }
        Message::Heartbeat { term, round, .. } | Message::TimedHeartbeat { term, round, .. } => {
            Message::HeartbeatReply { term, round, wall }
        }
        _ => return None,
    })
}

impl Rig {
    /// Starts the first of `founders` founders with an empty directory.
    pub(in crate::node) fn empty(founders: u64, setup: Setup) -> Self {
        let founders = (1..=founders).map(|id| (NodeId(id), addresses(id))).collect();
        let config =
            Config { segment_bytes: 64 << 10, ..Config::new(NodeId(1), founders, disk(1), 42).named("shop") };
        Self::start(config, MemoryDisk::default(), setup)
    }

    pub(in crate::node) fn start(config: Config, disk: MemoryDisk, setup: Setup) -> Self {
        let mut out = Actions::new();
        let mut node = Node::new(config, Now::new(1_000_000, 1_700_000_000_000), &mut out).unwrap();
        node.situation.options.may_found = Some(true);
        setup(&mut node);
        let mut rig = Self {
            node,
            disk,
            followers: BTreeSet::new(),
            held_jobs: None,
            dials: Vec::new(),
            closed: Vec::new(),
            notes: Vec::new(),
            halted: None,
            version: CLUSTER_VERSION,
            sent: Vec::new(),
            outcome: None,
            wake: Micros::MAX,
            number: 0,
        };
        rig.perform(out);
        if rig.node.situation.options.may_found == Some(false) {
            // Such a node stands for one that a cluster has called.
            rig.with(|node| node.tell_belonging(Belonging::give_up_founding));
            rig.step(Event::Wake);
        }
        rig
    }

    /// Returns a node that has just founded a cluster with the nodes 2 and 3, whose builds support `version`.
    pub(in crate::node) fn founded(version: u16, setup: Setup) -> Self {
        let mut rig = Self { version, ..Self::empty(3, setup) };
        for id in [2, 3] {
            rig.call(&rig.founder(id));
        }
        rig.pass_until(|node| node.member.is_some());
        let cluster = rig.cluster();
        for id in [2, 3] {
            rig.receive(id, &PeerMessage::Formed { cluster });
        }
        rig
    }

    /// Returns the leader of the voters 1 to 3, which has nothing left to commit.
    pub(in crate::node) fn leading(setup: Setup) -> Self {
        Self::founded(CLUSTER_VERSION, setup).elected()
    }

    /// Returns a follower of node 2 among the voters 1 to 3.
    pub(in crate::node) fn following(setup: Setup) -> Self {
        let mut rig = Self::leading(setup);
        rig.follow(2);
        rig
    }

    pub(in crate::node) fn elected(mut self) -> Self {
        self.followers = [2, 3].into();
        self.pass_until(Node::leads);
        self.pass(self.node.situation.config.raft.heartbeat_interval);
        self.notes.clear();
        self.dials.clear();
        self
    }

    /// Lets `leader` announce itself in a new term, and commit the node's whole log.
    pub(in crate::node) fn follow(&mut self, leader: u64) {
        self.followers.clear();
        let commit = self.node.facts().map_or(0, |it| it.last);
        let heartbeat = Message::Heartbeat { term: self.node.situation.term + 1, round: 1, commit };
        self.receive(leader, &PeerMessage::Raft(heartbeat));
        assert_eq!(self.node.situation.leader, Some(NodeId(leader)));
    }

    /// Starts a new process on the same disk. `change` may change its settings.
    pub(in crate::node) fn restart(self, change: fn(&mut Config), setup: Setup) -> Self {
        let mut config = self.node.situation.config;
        change(&mut config);
        Self::start(config, self.disk, setup)
    }

    pub(in crate::node) fn cluster(&self) -> u128 {
        self.node.situation.identity.and_then(|it| it.cluster).unwrap_or(CLUSTER)
    }

    /// Returns a member with the settings of the real node, and with an application that asks for nothing new.
    pub(in crate::node) fn member(&self, id: u64) -> Peer {
        let (node, disk, cluster) = (NodeId(id), disk(id), Some(self.cluster()));
        let Card { name, settings, program, .. } = self.node.belonging.card(node, self.node.scene());
        let can_do = Version::new(self.version, self.node.can_do().machine);
        let last = self.node.facts().map_or(0, |it| it.last);
        Peer {
            facts: Facts { node, disk, cluster, boots: 1, last, founders: settings, complete: true },
            announcement: Announcement { can_do, ..Announcement::of_this_build(id, 0) },
            card: Card {
                name: name.clone(),
                settings,
                program,
                cluster,
                address: addresses(id).peer,
                memory: Memory::Founder,
                ..Card::blank(node)
            },
            application: Application {
                node,
                disk,
                cluster,
                process: id,
                term: self.node.situation.term,
                can_do,
                address: addresses(id).peer,
                is_leaving: false,
                has_lost_data: false,
                terms: Terms { name, seeks: cluster, wish: Wish::Voter, ..Terms::default() },
            },
            applies: false,
        }
    }

    /// Returns another founder with an empty directory.
    pub(in crate::node) fn founder(&self, id: u64) -> Peer {
        let mut peer = self.member(id);
        peer.facts = Facts { cluster: None, last: 0, complete: false, ..peer.facts };
        peer.card.cluster = None;
        peer.application.cluster = None;
        peer
    }

    /// Returns a node with a new and empty disk, which asks for a vote or for its repair.
    pub(in crate::node) fn applicant(&self, id: u64) -> Peer {
        let mut peer = Peer { applies: true, ..self.founder(id) };
        peer.facts.disk = disk(100 + id);
        peer.application.disk = peer.facts.disk;
        peer.application.process = 100 + id;
        peer.announcement.process = 100 + id;
        peer.application.terms.repairs = true;
        peer
    }

    /// Opens a link, which the node has `dialled` or accepted.
    pub(in crate::node) fn open(&mut self, dialled: Option<u64>) -> LinkId {
        self.number += 1;
        self.step(Event::LinkOpened { link: self.number, dialled: dialled.map(NodeId) });
        assert!(!self.closed.contains(&self.number), "the node has not dialled, or takes no calls");
        self.number
    }

    /// Lets `peer` call the node.
    pub(in crate::node) fn call(&mut self, peer: &Peer) -> LinkId {
        let link = self.open(None);
        self.greet(link, peer, &PeerMessage::Hello(peer.facts.clone()), None);
        link
    }

    /// Lets `peer` accept the node's dial.
    pub(in crate::node) fn welcome(&mut self, peer: &Peer) -> LinkId {
        let link = self.open(Some(peer.facts.node.0));
        self.greet(link, peer, &PeerMessage::Welcome(peer.facts.clone()), None);
        link
    }

    /// Lets `peer` refuse the node with the text "no", on their open link or else in answer to a dial.
    pub(in crate::node) fn refuse(
        &mut self,
        peer: &Peer,
        severity: Severity,
        decision: Option<Decision>,
    ) -> LinkId {
        let id = peer.facts.node;
        let link = self.node.network.links.link_of(id).unwrap_or_else(|| self.open(Some(id.0)));
        self.greet(link, peer, &PeerMessage::Refuse { text: "no".into(), severity }, decision);
        link
    }

    pub(in crate::node) fn greet(
        &mut self,
        link: LinkId,
        peer: &Peer,
        message: &PeerMessage,
        decision: Option<Decision>,
    ) {
        self.step(Event::LinkFrame { link, frame: payload(&peer.seal(message, decision)) });
    }

    pub(in crate::node) fn link(&self, peer: u64) -> LinkId {
        self.node.network.links.link_of(NodeId(peer)).expect("the peer is connected")
    }

    pub(in crate::node) fn hang_up(&mut self, peer: u64) {
        self.step(Event::LinkClosed { link: self.link(peer), error: None });
    }

    pub(in crate::node) fn receive_on(&mut self, link: LinkId, message: &PeerMessage) {
        self.step(arrival(link, message));
    }

    pub(in crate::node) fn receive(&mut self, peer: u64, message: &PeerMessage) {
        self.receive_on(self.link(peer), message);
    }

    pub(in crate::node) fn receive_letter(&mut self, link: LinkId, content: Content) {
        self.receive_on(link, &PeerMessage::Letter(Box::new(Letter(content))));
    }

    /// Submits `request`, and returns its outcome if it ends at once.
    pub(in crate::node) fn ask(&mut self, request: Request) -> Option<Outcome> {
        self.number += 1;
        self.outcome = None;
        self.step(Event::request(self.number, request));
        self.outcome.take()
    }

    /// Asks for a change as an operator does, and waits for a moment if the leader holds it back.
    pub(in crate::node) fn change(&mut self, step: MemberChange) -> Outcome {
        self.ask(Request::Reconfigure(Change::one(step))).unwrap_or_else(|| {
            self.pass(100_000);
            self.outcome.take().expect("the change has ended")
        })
    }

    /// Returns the messages that the node has sent on `link` since the last call, except for those of Raft.
    pub(in crate::node) fn take_sent(&mut self, link: LinkId) -> Vec<PeerMessage> {
        let frames = self.sent.extract_if(.., |it| it.0 == link);
        frames.map(|it| PeerMessage::open(&it.1).unwrap().0).collect()
    }

    pub(in crate::node) fn take_letters(&mut self, link: LinkId) -> Vec<Content> {
        let content = |message| if let PeerMessage::Letter(it) = message { Some(it.0) } else { None };
        // A node reports each change of its catalog, whatever a test is about.
        let letters = self.take_sent(link).into_iter().filter_map(content);
        letters.filter(|it| !matches!(it, Content::Amended(_))).collect()
    }

    /// Returns the node's last handshake on `link`.
    pub(in crate::node) fn handshake(&self, link: LinkId) -> Option<(PeerMessage, Enclosure)> {
        let mut frames = self.sent.iter().rev().filter(|it| it.0 == link);
        frames.find_map(|(_, frame)| Some((PeerMessage::open(frame).ok()?.0, Announcement::read(frame)?.1)))
    }

    /// Returns the severity and the text with which the node has refused the peer on `link`.
    pub(in crate::node) fn refusal(&self, link: LinkId) -> Option<(Severity, String)> {
        let PeerMessage::Refuse { text, severity } = self.handshake(link)?.0 else { return None };
        Some((severity, text))
    }

    /// Returns the number of log lines that contain `text`.
    pub(in crate::node) fn count_notes(&self, text: &str) -> usize {
        self.notes.iter().filter(|it| it.contains(text)).count()
    }

    /// Moves the clock without waking the node.
    pub(in crate::node) fn skip(&mut self, time: Micros) {
        let Now { mono, wall, .. } = self.node.situation.now;
        self.node.situation.now = Now::new(mono + time, wall + time / 1_000);
    }

    /// Lets `time` pass, and wakes the node whenever it has asked for that.
    pub(in crate::node) fn pass(&mut self, time: Micros) {
        let end = self.node.situation.now.mono + time;
        while self.node.situation.now.mono < end {
            self.skip(self.wake.min(end).saturating_sub(self.node.situation.now.mono));
            self.wake = Micros::MAX;
            self.step(Event::Wake);
        }
    }

    #[track_caller]
    pub(in crate::node) fn pass_until(&mut self, is_done: fn(&Node<Tape>) -> bool) {
        let end = self.node.situation.now.mono + 10_000_000;
        while !is_done(&self.node) {
            assert!(self.node.situation.now.mono < end, "{:?} {:#?}", self.halted, self.notes);
            self.pass(100_000);
        }
    }

    /// Steps the node with `event`, and then with all that its disk and its followers answer.
    pub(in crate::node) fn step(&mut self, event: Event<Tape>) {
        let out = self.node.step(self.node.situation.now, event);
        self.perform(out);
    }

    /// Calls a method of the node between two steps. What that queues for the replica waits for the next step.
    pub(in crate::node) fn with<R>(&mut self, method: impl FnOnce(&mut Node<Tape>) -> R) -> R {
        let result = method(&mut self.node);
        let out = self.node.take_actions();
        self.perform(out);
        result
    }

    fn perform(&mut self, mut out: Actions<Tape>) {
        let mut events = VecDeque::new();
        loop {
            for action in out {
                events.extend(self.perform_one(action));
            }
            let Some(event) = events.pop_front() else { return };
            out = self.node.step(self.node.situation.now, event);
        }
    }

    fn perform_one(&mut self, action: Action<Tape>) -> Option<Event<Tape>> {
        match action {
            Action::Log(batch) => {
                return Some(Event::DiskDone { batch: batch.id, result: self.disk.write_batch(&batch) });
            }
            Action::Job(job) => match &mut self.held_jobs {
                Some(jobs) => jobs.push(job),
                None => return Some(Event::JobDone(self.disk.finish(job))),
            },
            Action::Send { link, frame } => {
                let frame = payload(&frame);
                if let (PeerMessage::Raft(message), _) = PeerMessage::open(&frame).unwrap() {
                    self.node.network.links.peer_of(link).filter(|it| self.followers.contains(&it.0))?;
                    return Some(arrival(
                        link,
                        &PeerMessage::Raft(consent(&message, self.node.situation.now.wall)?),
                    ));
                }
                self.sent.push((link, frame));
            }
            Action::Dial { peer, address } => self.dials.push((peer.0, address)),
            Action::CloseLink { link } => self.closed.push(link),
            Action::Reply { outcome, .. } => self.outcome = Some(outcome),
            Action::WakeAt(at) => self.wake = at,
            Action::Note(note) | Action::Warn(note) => self.notes.push(note.0),
            Action::Halt(fault) => self.halted = Some(fault),
            _ => {}
        }
        None
    }
}

#[track_caller]
pub(in crate::node) fn assert_says(value: &impl core::fmt::Debug, expected: &str) {
    let text = format!("{value:?}");
    assert!(text.contains(expected), "{text} lacks {expected:?}");
}
