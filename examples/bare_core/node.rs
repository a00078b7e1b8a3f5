//! The event loop that drives a bare Raft core: it collects events, steps the core with them, and performs the
//! resulting actions.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead, Error};
use std::path::Path;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, SyncSender, channel};
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use quorate::contract::Monitor;
use quorate::raft::{
    Action, Config, Entries, EntryKind, Event, LogIndex, Message, NodeId, ProposalId, Raft, ReadId,
    SnapshotId, SnapshotMeta, SnapshotPoint, Term,
};
use quorate::time::{Micros, Now};
use xxhash_rust::xxh3::xxh3_64;

use crate::disk::Disk;
use crate::network::{Name, dial, listen};

/// The number of applied entries after which a new snapshot is saved.
const SNAPSHOT_EVERY: LogIndex = 200;

/// An input to the event loop: a message from a peer, a line from standard input, or the end of that input.
pub enum Input {
    Message(Name, Message),
    Line(String),
    End,
}

/// The replicated state: how many times each word has been submitted.
type WordCounts = BTreeMap<String, u64>;

struct Node {
    raft: Raft,
    disk: Disk,
    /// Checks that this driver follows the I/O contract.
    monitor: Monitor,
    own: Name,
    peers: BTreeMap<NodeId, SyncSender<Message>>,
    started: Instant,
    wake: Micros,
    /// The events queued for the next step of the Raft core.
    events: Vec<Event>,

    words: WordCounts,
    applied: LogIndex,
    /// A snapshot received from the leader, already parsed, which replaces `words` once the core switches to
    /// it.
    loaded: Option<(SnapshotId, WordCounts)>,
    /// The snapshot that the log currently starts from. `sent` holds the snapshot most recently sent to each
    /// peer.
    snapshot: Option<SnapshotId>,
    sent: BTreeMap<NodeId, SnapshotId>,

    /// A counter that provides the ids of proposals and reads.
    asked: u64,
    proposed: BTreeMap<ProposalId, String>,
    /// The words that this node has appended to its log but that are not yet applied, by log index.
    appended: BTreeMap<LogIndex, (Term, String)>,
    /// The pending reads, each with the log index that must be applied before it can be answered.
    reads: BTreeSet<(LogIndex, ReadId)>,
}

/// Runs the node stored in `directory` until standard input is closed. Each input line is a word to count, and
/// an empty line reads all counts.
pub fn run(directory: &Path) -> io::Result<()> {
    let (disk, id, recovered, snapshot) = Disk::open(directory)?;
    let words = snapshot.map_or(Ok(WordCounts::new()), |bytes| load(&bytes))?;
    let mut config = Config::new(id, 1);
    // Use tiny limits, so that the demo exercises the transfer of a snapshot in several chunks.
    (config.trailing_bytes, config.snapshot_chunk_bytes) = (1024, 512);
    let started = Instant::now();
    let own = (id, recovered.disk);
    let snapshot = recovered.snapshot.as_ref().map(|meta| meta.id);
    let raft = Raft::new(config, recovered, now(started)).map_err(Error::other)?;

    let (sender, inbox) = channel();
    let mut peers = BTreeMap::new();
    // The membership never changes in this example. A driver that supports changes must check the members again
    // after each step.
    for (&peer, member) in &raft.configuration().members {
        if peer == id {
            listen(&member.peer_address, &sender)?;
        } else {
            peers.insert(peer, dial(own, member.peer_address.clone()));
        }
    }
    thread::spawn(move || read_lines(&sender));
    let node = Node {
        raft,
        disk,
        monitor: Monitor::new().watch_disk(),
        own,
        peers,
        started,
        wake: 0,
        events: Vec::new(),
        words,
        applied: snapshot.map_or(0, |id| id.last.index),
        loaded: None,
        snapshot,
        sent: BTreeMap::new(),
        asked: 0,
        proposed: BTreeMap::new(),
        appended: BTreeMap::new(),
        reads: BTreeSet::new(),
    };
    node.drop_snapshots()?;
    node.run(&inbox)
}

fn read_lines(inbox: &Sender<Input>) {
    for line in io::stdin().lock().lines().map_while(Result::ok) {
        let _ = inbox.send(Input::Line(line));
    }
    let _ = inbox.send(Input::End);
}

impl Node {
    fn run(mut self, inbox: &Receiver<Input>) -> io::Result<()> {
        let mut actions = self.raft.start(now(self.started));
        loop {
            self.monitor.after_step(&actions);
            for action in actions.drain() {
                self.perform(action)?;
            }
            self.answer_reads();
            // Block only if no event is queued. Then drain the inbox, and read the clock last, so that the
            // step's time is no earlier than any of its events.
            let patience = match self.events.is_empty() {
                true => self.wake.saturating_sub(now(self.started).mono),
                false => 0,
            };
            match inbox.recv_timeout(Duration::from_micros(patience)) {
                Ok(first) => {
                    for input in [first].into_iter().chain(inbox.try_iter()) {
                        match input {
                            Input::Message(from, message) => self.receive(from, message),
                            Input::Line(line) => self.ask(line),
                            Input::End => return Ok(()),
                        }
                    }
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            }
            let now = now(self.started);
            if self.wake <= now.mono {
                self.events.push(Event::Wake);
            }
            self.monitor.before_step(now, &self.events).map_err(Error::other)?;
            self.raft.step_into(now, self.events.drain(..), &mut actions);
        }
    }

    /// Queues a peer's message for the next step. Drops it unless the sender is a member and its disk id
    /// matches the one in the configuration.
    fn receive(&mut self, (from, disk): Name, message: Message) {
        if self.raft.acquaintances().get(&from).is_some_and(|member| member.disk == disk) {
            self.events.push(Event::Receive { from, message });
        }
    }

    fn ask(&mut self, word: String) {
        self.asked += 1;
        if word.is_empty() {
            self.events.push(Event::Read { read: self.asked });
        } else {
            self.events.push(Event::Propose { proposal: self.asked, data: word.clone().into() });
            self.proposed.insert(self.asked, word);
        }
    }

    /// Performs one action of the Raft core. The match arms follow the table of actions in the manual's I/O
    /// contract.
    fn perform(&mut self, action: Action) -> io::Result<()> {
        match action {
            Action::Persist(persist) => {
                self.disk.persist(&persist)?;
                self.monitor.written(persist.id).map_err(Error::other)?;
                self.monitor.synced();
                if let Some(switch) = &persist.snapshot {
                    self.snapshot = Some(switch.snapshot.id);
                    self.drop_snapshots()?;
                }
                self.events.push(Event::Persisted { id: persist.id });
            }
            Action::Send { to, message } => self.send(to, message),
            Action::Apply(entries) => self.apply(&entries)?,
            Action::Proposed { proposal, index, term } => {
                if let Some(word) = self.proposed.remove(&proposal) {
                    self.appended.insert(index, (term, word));
                }
            }
            Action::ProposalRefused { proposal, reason } => {
                if let Some(word) = self.proposed.remove(&proposal) {
                    println!("not done: {word}: {reason:?}");
                }
            }
            Action::ReadReady { read, index } => _ = self.reads.insert((index, read)),
            Action::ReadAborted { reason, .. } => println!("not read: {reason:?}"),
            Action::SendSnapshotChunk { to, term, snapshot, offset, len } => {
                self.sent.insert(to, snapshot.id);
                match self.disk.read_chunk(snapshot.id, offset, len) {
                    Ok(data) => self.send(to, Message::SnapshotChunk { term, snapshot, offset, data }),
                    Err(_) => self.events.push(Event::SnapshotUnreadable { snapshot: snapshot.id }),
                }
            }
            Action::CheckSnapshot { snapshot, .. } if !self.disk.verifies(&snapshot) => {
                self.events.push(Event::SnapshotUnreadable { snapshot: snapshot.id });
            }
            Action::WriteSnapshotChunk { snapshot, offset, data } => {
                let written = offset + data.len() as u64;
                self.events.push(match self.disk.write_chunk(offset, &data) {
                    Ok(()) => Event::SnapshotChunkWritten { snapshot: snapshot.id, written },
                    Err(_) => Event::SnapshotFailed { snapshot: snapshot.id },
                });
            }
            Action::InstallSnapshot { snapshot } => {
                let loaded = self.disk.install(&snapshot).and_then(|bytes| load(&bytes));
                self.events.push(match loaded {
                    Ok(words) => {
                        self.loaded = Some((snapshot.id, words));
                        Event::SnapshotInstalled { snapshot: snapshot.id }
                    }
                    Err(_) => Event::SnapshotFailed { snapshot: snapshot.id },
                });
            }
            Action::SwitchSnapshot { snapshot } => self.switch(&snapshot),
            Action::DropSnapshot { snapshot } => {
                // Only the parsed copy is dropped here. The file is deleted when the log next switches to a
                // snapshot.
                self.loaded.take_if(|(id, _)| *id == snapshot);
            }
            Action::WakeAt(at) => self.wake = at,
            Action::RoleChanged(change) => eprintln!("  {}: {change:?}", self.own.0),
            Action::Halt(fault) => return Err(Error::other(fault.to_string())),
            // The remaining actions are informational, or are safe to ignore.
            _ => {}
        }
        Ok(())
    }

    /// Sends a message without blocking. If the peer's queue is full, the message is dropped, and Raft resends
    /// it later.
    fn send(&self, to: NodeId, message: Message) {
        if let Some(peer) = self.peers.get(&to) {
            let _ = peer.try_send(message);
        }
    }

    fn apply(&mut self, entries: &Entries) -> io::Result<()> {
        for entry in entries.iter() {
            let mut count = None;
            // Skip entries that are not commands, such as a new leader's no-op or a membership change.
            if entry.kind == EntryKind::Command {
                let said = self.words.entry(String::from_utf8_lossy(&entry.data).into_owned()).or_default();
                *said += 1;
                count = Some(*said);
            }
            self.applied = entry.id.index;
            if let Some((term, word)) = self.appended.remove(&self.applied) {
                match count.filter(|_| term == entry.id.term) {
                    Some(count) => println!("{word} {count}"),
                    // The entry at this index has a different term, so another leader has overwritten our
                    // proposal.
                    None => println!("not done: {word}"),
                }
            }
        }
        if self.applied >= self.snapshot.map_or(0, |id| id.last.index) + SNAPSHOT_EVERY {
            self.save()?;
        }
        Ok(())
    }

    /// Saves a snapshot of the state synchronously. With a large state, a driver should take a cheap clone here
    /// and write it on another thread.
    fn save(&mut self) -> io::Result<()> {
        let Some(SnapshotPoint { last, stamp, configuration }) = self.raft.snapshot_point(self.applied)
        else {
            return Ok(());
        };
        let mut bytes = Vec::new();
        ciborium::into_writer(&self.words, &mut bytes).map_err(Error::other)?;
        let id = SnapshotId { last, checksum: xxh3_64(&bytes) };
        self.disk.save_snapshot(id, &bytes)?;
        let snapshot = Box::new(SnapshotMeta { id, len: bytes.len() as u64, stamp, configuration });
        self.events.push(Event::Snapshotted { snapshot });
        Ok(())
    }

    fn switch(&mut self, snapshot: &SnapshotMeta) {
        if let Some((_, words)) = self.loaded.take_if(|(id, _)| *id == snapshot.id) {
            self.words = words;
            self.applied = snapshot.id.last.index;
            println!("installed a snapshot of {} entries", self.applied);
            // Our pending words at indexes that the snapshot covers may or may not have been committed, so
            // report their outcome as unknown.
            let later = self.appended.split_off(&(self.applied + 1));
            for (_, word) in std::mem::replace(&mut self.appended, later).into_values() {
                println!("not known: {word}");
            }
        }
    }

    /// Deletes the snapshot files that are not needed. Keeps the snapshot that the log starts from, and those
    /// that may still be in transfer to a peer.
    fn drop_snapshots(&self) -> io::Result<()> {
        let kept: Vec<_> = self.snapshot.into_iter().chain(self.sent.values().copied()).collect();
        self.disk.keep_snapshots(&kept)
    }

    fn answer_reads(&mut self) {
        while self.reads.first().is_some_and(|(index, _)| *index <= self.applied) {
            self.reads.pop_first();
            let words: Vec<_> = self.words.iter().map(|(word, count)| format!("{word} {count}")).collect();
            println!("read: {}", words.join(", "));
        }
    }
}

fn load(snapshot: &[u8]) -> io::Result<WordCounts> {
    ciborium::from_reader(snapshot).map_err(Error::other)
}

fn now(started: Instant) -> Now {
    let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Now::new(started.elapsed().as_micros() as u64, wall.as_millis() as u64)
}
