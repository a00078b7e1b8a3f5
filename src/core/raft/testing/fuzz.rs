//! A fuzz harness that sends arbitrary messages, in any order, to one Raft node. The peers may misbehave in any
//! way, but the simulated embedder follows the API contract.

use alloc::boxed::Box;
use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;

use bytes::Bytes;

use crate::raft::{
    Action, Actions, CLUSTER_VERSION, Change, Config, Configuration, DiskId, Entries, Entry, EntryKind,
    Event, Fault, LogId, LogIndex, Member, MemberChange, Message, NodeId, PersistId, ProposalId, QueryId,
    Raft, ReadId, Recovered, SnapshotId, SnapshotMeta, SnapshotPoint, SnapshotProgress, Stamp, Status, Term,
    TransferId, Version,
};
use crate::time::Now;

/// The id of the node under test.
const SELF: NodeId = NodeId(1);

/// Runs one node of a three-node cluster on events that are decoded from `data`. The node gets every kind of event
/// and of message. The first byte chooses its options, such as sleep, leases and a log that is read from disk.
///
/// # Panics
/// Panics if the node panics, violates an invariant, reports a peer's error as its own or the embedder's, acts
/// after it has halted, asks for a wake-up without end, skips or repeats an entry, or does not answer each request exactly once.
pub fn fuzz_messages(data: &[u8]) {
    run(data, |_| {});
}

/// Runs the input `data`, and shows each event to `observe`.
pub(in crate::raft) fn run(data: &[u8], mut observe: impl FnMut(&Event)) {
    let mut source = Source(data);
    let mut bench = Bench::new(source.byte().unwrap_or(0));
    while !bench.halted {
        let Some(event) = bench.event(&mut source) else { return };
        observe(&event);
        bench.step(event);
    }
}

struct Bench {
    raft: Raft,
    now: Now,
    /// The initial configuration, encoded as the data of a log entry.
    configuration: Bytes,
    members: Configuration,
    unpersisted: VecDeque<PersistId>,
    unwritten: VecDeque<(SnapshotId, u64)>,
    installing: VecDeque<SnapshotMeta>,
    /// The reads of old entries that are still to be answered, each with its follower and its first index.
    unread: VecDeque<(NodeId, LogIndex)>,
    /// All applied entries, which stand for the log on disk.
    stored: Vec<Entry>,
    last_persist: PersistId,
    applied: LogIndex,
    last_request: u64,
    reads: BTreeSet<ReadId>,
    transfers: BTreeSet<TransferId>,
    /// The number of wake-ups in a row that have asked for another at once.
    spins: u8,
    halted: bool,
}

impl Bench {
    fn new(options: u8) -> Self {
        let has = |bit: u8| options >> bit & 1 == 1;
        let members = super::configuration(&[1, 2, 3], &[]);
        let recovered = Recovered::formed(DiskId(1), &members);
        // Use tiny limits, so that a few events are enough to reach them.
        let config = Config {
            max_entry_bytes: 64,
            max_append_bytes: 128,
            max_inflight_appends: 3,
            max_inflight_bytes: 256,
            max_uncommitted_bytes: 512,
            max_pending_reads: 3,
            snapshot_chunk_bytes: 16,
            trailing_bytes: 64,
            lease: has(0).then_some(100_000),
            ..Config::new(SELF, 1)
        };
        let configuration = recovered.entries.first().map(|entry| entry.data.clone()).unwrap_or_default();
        let now = Now::new(0, 1_700_000_000_000);
        let mut raft = Raft::new(config, recovered, now).expect("the settings are valid");
        raft.set_thrifty(has(1));
        raft.sleep_after(has(2).then_some(if has(3) { 0 } else { 200_000 }));
        if has(4) {
            raft.set_stored_log(1, 1);
        }
        Self {
            raft,
            now,
            configuration,
            members,
            unpersisted: VecDeque::new(),
            unwritten: VecDeque::new(),
            installing: VecDeque::new(),
            unread: VecDeque::new(),
            stored: Vec::new(),
            last_persist: 0,
            applied: 0,
            last_request: 0,
            reads: BTreeSet::new(),
            transfers: BTreeSet::new(),
            spins: 0,
            halted: false,
        }
    }

    fn event(&mut self, source: &mut Source<'_>) -> Option<Event> {
        if self.spins > 0 {
            return Some(Event::Wake);
        }
        let status = self.raft.status();
        Some(match source.byte()? % 24 {
            0..7 => {
                let from = NodeId(u64::from(source.byte()? % 5));
                Event::Receive { from, message: self.message(source, &status)? }
            }
            7 => {
                self.last_request += 1;
                let data = Bytes::copy_from_slice(source.bytes(80)?);
                match data.first() {
                    Some(first @ ..4) => Event::ProposeAll {
                        proposal: self.last_request,
                        commands: alloc::vec![data.clone(); (*first).into()],
                    },
                    _ => Event::Propose { proposal: self.last_request, data },
                }
            }
            8 => {
                self.last_request += 1;
                self.reads.insert(self.last_request);
                Event::Read { read: self.last_request }
            }
            9 | 10 => {
                let id = self.unpersisted.pop_front().unwrap_or(self.last_persist);
                Event::Persisted { id }
            }
            11 => Event::Snapshotted { snapshot: Box::new(self.own_snapshot(source, &status)?) },
            12 => match self.unwritten.pop_front() {
                Some((snapshot, written)) => Event::SnapshotChunkWritten { snapshot, written },
                None => Event::Contact { peer: NodeId(2) },
            },
            13 => match (self.installing.pop_front(), source.byte()? % 4) {
                (Some(snapshot), 0) => Event::SnapshotFailed { snapshot: snapshot.id },
                (Some(snapshot), _) => Event::SnapshotInstalled { snapshot: snapshot.id },
                (None, 0) => {
                    let snapshot =
                        self.unwritten.back().map_or(self.snapshot(source, &status)?.id, |it| it.0);
                    Event::SnapshotFailed { snapshot }
                }
                (None, peer) => Event::Unreachable { peer: NodeId(peer.into()) },
            },
            16 => {
                self.last_request += 1;
                Event::Reconfigure { proposal: self.last_request, change: self.change(source)? }
            }
            17 => {
                self.last_request += 1;
                self.transfers.insert(self.last_request);
                let to = Some(NodeId(u64::from(source.byte()? % 6))).filter(|id| id.0 < 5);
                Event::Transfer { transfer: self.last_request, to }
            }
            18 => {
                let snapshot = self.own_snapshot(source, &status)?;
                let SnapshotMeta { id, stamp, configuration, .. } = snapshot.clone();
                if source.byte()? % 2 == 0 {
                    self.raft.offer_snapshot(Some(snapshot));
                }
                Event::Checkpointed { point: Box::new(SnapshotPoint { last: id.last, stamp, configuration }) }
            }
            19 => {
                let (to, from) = self.unread.pop_front().unwrap_or((NodeId(2), 1));
                let read =
                    self.stored.iter().filter(|it| it.id.index >= from).take((source.byte()? % 4).into());
                Event::EntriesRead { to, from, entries: read.cloned().collect() }
            }
            20 => {
                self.last_request += 1;
                let version = Version::new(1 + u16::from(source.byte()?) % CLUSTER_VERSION, 0);
                Event::Raise { proposal: self.last_request, version }
            }
            21 => match (source.byte()? % 5, source.byte()?) {
                (0, _) => Event::Campaign,
                (1, room) => Event::DiskRoom(room % 4 > 0),
                (2, peer) => Event::Restarted { peer: NodeId((peer % 5).into()) },
                (3, _) => {
                    let snapshot =
                        self.unwritten.back().map_or(self.snapshot(source, &status)?.id, |it| it.0);
                    Event::SnapshotLost { snapshot }
                }
                _ => Event::SnapshotUnreadable {
                    snapshot: status.snapshot.unwrap_or(self.snapshot(source, &status)?.id),
                },
            },
            _ => {
                self.now.mono += u64::from(source.byte()?) * 5_000;
                self.now.wall += u64::from(source.byte()?);
                Event::Wake
            }
        })
    }

    fn message(&self, source: &mut Source<'_>, status: &Status) -> Option<Message> {
        let kind = source.byte()?;
        let term = source.near(status.term)?;
        Some(match kind % 22 {
            0 => Message::PreVote { term, last: source.position(status.last.term, status.last.index)? },
            1 => Message::PreVoteReply { term, granted: source.byte()? % 2 == 0 },
            2 => {
                let last = source.position(status.last.term, status.last.index)?;
                Message::Vote { term, last, transfer: source.byte()? % 4 == 0 }
            }
            3 => Message::VoteReply {
                term,
                granted: source.byte()? % 2 == 0,
                wall: source.near(self.now.wall)?,
            },
            4 => {
                let previous = source.position(status.last.term, status.last.index)?;
                let entries = self.entries(source, previous)?;
                Message::Append { term, previous, entries, commit: source.near(status.last.index)? }
            }
            5 => Message::AppendAccepted { term, matched: source.near(status.last.index)? },
            6 => {
                let probed = source.near(status.last.index)?;
                Message::AppendRejected { term, probed, hint: source.position(status.term, probed)? }
            }
            7 => Message::Heartbeat { term, round: source.near(2)?, commit: source.near(status.last.index)? },
            8 => Message::HeartbeatReply { term, round: source.near(2)?, wall: source.near(self.now.wall)? },
            9 => {
                let snapshot = Box::new(self.snapshot(source, status)?);
                let offset = source.near(0)?;
                let data = Bytes::copy_from_slice(source.bytes(16)?);
                Message::SnapshotChunk { term, snapshot, offset, data }
            }
            10 => Message::TimeoutNow { term },
            11 => Message::ReadIndex { term, query: self.query(source)? },
            12 => {
                let query = self.query(source)?;
                Message::ReadIndexReply { term, query, index: source.near(status.last.index)? }
            }
            13 => Message::Lease { term, round: source.near(2)?, length: source.near(self.now.mono)? },
            14 => Message::LeaseGranted { term, round: source.near(2)? },
            15 => {
                let [wall, time] = [source.near(self.now.wall)?, source.near(self.now.wall)?];
                Message::VoteGranted { term, wall, time, age: source.near(self.now.mono)? }
            }
            16 => {
                let [round, commit] = [source.near(2)?, source.near(status.last.index)?];
                let [time, read] = [source.near(self.now.wall)?, source.near(self.now.wall)?];
                Message::TimedHeartbeat { term, round, commit, time, read }
            }
            17 => {
                let (query, index) = (self.query(source)?, source.near(status.last.index)?);
                Message::TimedReadIndexReply { term, query, index, time: source.near(self.now.wall)? }
            }
            18 => {
                let (round, last) = (source.near(2)?, source.position(status.last.term, status.last.index)?);
                Message::Sleep { term, round, last, time: source.near(self.now.wall)? }
            }
            19 => Message::Asleep { term, round: source.near(2)?, wall: source.near(self.now.wall)? },
            // These messages share a number, because another modulus would change the meaning of the whole corpus.
            20 if kind < 64 => Message::Takeover { term },
            20 if kind < 96 => Message::Inquiry { term, about: source.near(status.term)? },
            20 if kind < 128 => Message::InquiryReply {
                term,
                cleared: source.near(status.term)?,
                commit: source.near(status.commit)?,
            },
            20 if kind < 192 => Message::SnapshotRequest { term, index: source.near(status.commit)? },
            20 => Message::Retiring { term },
            _ => {
                let snapshot = self.snapshot(source, status)?.id;
                let progress = match source.byte()? % 3 {
                    0 => SnapshotProgress::Written(source.near(0)?),
                    1 => SnapshotProgress::Installed(source.near(status.last.index)?),
                    _ => SnapshotProgress::Corrupt,
                };
                Message::SnapshotReply { term, snapshot, progress }
            }
        })
    }

    fn query(&self, source: &mut Source<'_>) -> Option<QueryId> {
        Some(QueryId { life: u64::from(source.byte()? % 2), number: source.near(1)? })
    }

    fn change(&self, source: &mut Source<'_>) -> Option<Change> {
        let choice = source.byte()?;
        let mut steps = Vec::new();
        for _ in 0..choice % 4 {
            let kind = source.byte()?;
            let id = NodeId(u64::from(kind / 5 % 6));
            let address = || alloc::format!("h:{kind}");
            let disk = DiskId(u128::from(kind / 30));
            steps.push(match kind % 5 {
                0 => {
                    let member = Member { disk, peer_address: address(), client_address: address() };
                    MemberChange::AddLearner { id, member }
                }
                1 => MemberChange::Promote(id),
                2 => MemberChange::Demote(id),
                3 => MemberChange::Remove(id),
                _ => MemberChange::Readdress { id, peer_address: address(), client_address: address() },
            });
        }
        Some(Change { steps, auto_leave: choice & 4 == 0, force: choice & 8 == 0 })
    }

    fn entries(&self, source: &mut Source<'_>, previous: LogId) -> Option<Entries> {
        let mut entries = Vec::new();
        let mut term = previous.term;
        for i in 0..u64::from(source.byte()? % 5) {
            let choice = source.byte()?;
            // Occasionally increase the term. Rarely pick any nearby term, which may be lower and which no
            // correct leader would send.
            term = if choice >= 250 {
                source.near(term)?
            } else {
                term.saturating_add(u64::from(choice % 8 == 0))
            };
            let (kind, data) = match choice / 8 % 8 {
                0 => (EntryKind::NoOp, Bytes::new()),
                1 => (EntryKind::Configuration, self.configuration.clone()),
                2 => (EntryKind::Configuration, Bytes::copy_from_slice(source.bytes(32)?)),
                _ => (EntryKind::Command, Bytes::copy_from_slice(source.bytes(16)?)),
            };
            let stamp = Stamp { unix_ms: u64::from(choice), cluster_ms: i };
            let index = previous.index.saturating_add(1).saturating_add(i);
            entries.push(Entry { id: LogId::new(term, index), kind, stamp, data });
        }
        Some(entries.into())
    }

    fn snapshot(&self, source: &mut Source<'_>, status: &Status) -> Option<SnapshotMeta> {
        let last = source.position(status.term, status.commit.saturating_add(4))?;
        let choice = source.byte()?;
        let configuration = if choice % 8 == 0 { Configuration::default() } else { self.members.clone() };
        let id = SnapshotId { last, checksum: u64::from(choice % 2) };
        Some(SnapshotMeta { id, len: source.near(8)?, stamp: Stamp::default(), configuration })
    }

    /// Returns the metadata of a locally saved snapshot at a recently applied index, as the API contract
    /// requires. If that index has been compacted, uses the last applied index instead.
    fn own_snapshot(&self, source: &mut Source<'_>, status: &Status) -> Option<SnapshotMeta> {
        let back = u64::from(source.byte()? % 8);
        let point = self
            .raft
            .snapshot_point(self.applied.saturating_sub(back))
            .or_else(|| self.raft.snapshot_point(status.applied))?;
        let id = SnapshotId { last: point.last, checksum: 7 };
        Some(SnapshotMeta { id, len: 20, stamp: point.stamp, configuration: point.configuration })
    }

    fn step(&mut self, event: Event) {
        let proposal = match &event {
            Event::Propose { proposal, .. }
            | Event::ProposeAll { proposal, .. }
            | Event::Reconfigure { proposal, .. }
            | Event::Raise { proposal, .. } => Some(*proposal),
            _ => None,
        };
        let is_wake = matches!(event, Event::Wake);
        let actions = self.raft.step(self.now, event);
        let is_due = |action: &Action| matches!(action, Action::WakeAt(at) if *at <= self.now.mono);
        self.spins = if is_wake && actions.iter().any(is_due) { self.spins + 1 } else { 0 };
        assert!(self.spins < 3, "a wake-up handles all timers that are due");
        let answers = actions.iter().filter(|action| is_answer(action, proposal)).count();
        assert_eq!(answers, usize::from(proposal.is_some()), "a proposal is answered once, in its step");
        self.perform(actions);
        if let Err(fault) = self.raft.check_invariants() {
            panic!("{fault}");
        }
    }

    fn perform(&mut self, actions: Actions) {
        for action in actions {
            assert!(!self.halted, "nothing follows a halt: {action:?}");
            match action {
                Action::Persist(persist) => {
                    assert!(persist.id > self.last_persist, "ids grow");
                    self.last_persist = persist.id;
                    self.unpersisted.push_back(persist.id);
                }
                Action::Send { to, .. } | Action::SendSnapshotChunk { to, .. } => {
                    assert_ne!(to, SELF, "a core does not talk to itself");
                }
                Action::Apply(entries) => {
                    for entry in entries.iter() {
                        assert_eq!(entry.id.index, self.applied + 1, "no gap and no repetition");
                        self.applied = entry.id.index;
                        self.stored.push(entry.clone());
                    }
                }
                Action::ReadReady { read, .. } | Action::ReadAborted { read, .. } => {
                    assert!(self.reads.remove(&read), "a read is answered once");
                }
                Action::WriteSnapshotChunk { snapshot, offset, data } => {
                    self.unwritten.push_back((snapshot.id, offset + data.len() as u64));
                }
                Action::InstallSnapshot { snapshot } => self.installing.push_back(*snapshot),
                Action::SwitchSnapshot { snapshot } => {
                    assert!(snapshot.id.last.index > self.applied, "the state does not go back");
                    self.applied = snapshot.id.last.index;
                }
                Action::DropSnapshot { snapshot } => {
                    self.unwritten.retain(|(id, _)| *id != snapshot);
                    self.installing.retain(|meta| meta.id != snapshot);
                }
                Action::Discard(_) | Action::CheckSnapshot { .. } => {}
                Action::ReadEntries { to, from, .. } => self.unread.push_back((to, from)),
                Action::Halt(fault) => {
                    assert!(!matches!(fault, Fault::Contract(_) | Fault::Invariant(_)), "{fault}");
                    self.halted = true;
                }
                Action::TransferEnded { transfer, .. } => {
                    assert!(self.transfers.remove(&transfer), "a transfer ends once");
                }
                Action::Proposed { .. }
                | Action::ProposalRefused { .. }
                | Action::HandingOver { .. }
                | Action::Yielding { .. }
                | Action::ClockCorrected(_)
                | Action::RoleChanged(_)
                | Action::WakeAt(_) => {}
            }
        }
    }
}

fn is_answer(action: &Action, to: Option<ProposalId>) -> bool {
    match action {
        Action::Proposed { proposal, .. } | Action::ProposalRefused { proposal, .. } => Some(*proposal) == to,
        _ => false,
    }
}

/// Fuzz input, from which choices are read byte by byte. The methods return `None` when the input runs out,
/// which ends the run.
pub struct Source<'a>(pub &'a [u8]);

impl<'a> Source<'a> {
    /// Reads one byte.
    pub fn byte(&mut self) -> Option<u8> {
        let (&first, rest) = self.0.split_first()?;
        self.0 = rest;
        Some(first)
    }

    /// Reads eight bytes, in little-endian order.
    pub fn word(&mut self) -> Option<u64> {
        let (head, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(u64::from_le_bytes(*head))
    }

    /// Reads a length byte, and then a slice of that length, limited to `most` bytes.
    pub fn bytes(&mut self, most: usize) -> Option<&'a [u8]> {
        let len = usize::from(self.byte()?).min(most).min(self.0.len());
        let (head, rest) = self.0.split_at(len);
        self.0 = rest;
        Some(head)
    }

    /// Returns a number within 4 of `center`, or occasionally an arbitrary number.
    fn near(&mut self, center: u64) -> Option<u64> {
        match self.byte()? {
            255 => self.word(),
            byte => Some(center.saturating_add(u64::from(byte % 9)).saturating_sub(4)),
        }
    }

    /// Returns a log position whose term and index are usually close to `term` and `index`.
    fn position(&mut self, term: Term, index: LogIndex) -> Option<LogId> {
        Some(LogId::new(self.near(term)?, self.near(index)?))
    }
}
