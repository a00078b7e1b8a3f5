//! The loop of a bare core: gather events, step, perform the actions.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead, Error};
use std::path::Path;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, SyncSender, channel};
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use quorate::raft::{
    Action, Config, Entries, EntryKind, Event, LogIndex, Message, NodeId, ProposalId, Raft, ReadId,
    SnapshotId, SnapshotMeta, SnapshotPoint, Term,
};
use quorate::time::{Micros, Now};
use xxhash_rust::xxh3::xxh3_64;

use crate::disk::Disk;
use crate::network::{Name, dial, listen};

/// A snapshot is saved after so many entries.
const SNAPSHOT_EVERY: LogIndex = 200;

/// What reaches the loop.
pub enum Input {
    Message(Name, Message),
    Line(String),
    End,
}

/// The replicated state: how often each word was said.
type WordCounts = BTreeMap<String, u64>;

struct Node {
    raft: Raft,
    disk: Disk,
    own: Name,
    peers: BTreeMap<NodeId, SyncSender<Message>>,
    started: Instant,
    wake: Micros,
    /// What is finished and not yet stepped.
    events: Vec<Event>,

    words: WordCounts,
    applied: LogIndex,
    /// A received snapshot, ready to replace `words`.
    loaded: Option<(SnapshotId, WordCounts)>,
    /// The position before the log, and the snapshot that each peer was sent last.
    snapshot: Option<SnapshotId>,
    sent: BTreeMap<NodeId, SnapshotId>,

    /// Names for proposals and reads.
    asked: u64,
    proposed: BTreeMap<ProposalId, String>,
    /// Words in the log that are not committed yet.
    appended: BTreeMap<LogIndex, (Term, String)>,
    /// Reads that may be answered once this index is applied.
    reads: BTreeSet<(LogIndex, ReadId)>,
}

/// Runs the node of a directory until its standard input ends. Each line is a word to say; an empty line
/// reads all words.
pub fn run(directory: &Path) -> io::Result<()> {
    let (disk, id, recovered, snapshot) = Disk::open(directory)?;
    let words = snapshot.map_or(Ok(WordCounts::new()), |bytes| load(&bytes))?;
    let mut config = Config::new(id, 1);
    // Small, so that this example meets snapshots of several pieces.
    (config.trailing_bytes, config.snapshot_chunk_bytes) = (1024, 512);
    let started = Instant::now();
    let own = (id, recovered.disk);
    let snapshot = recovered.snapshot.as_ref().map(|meta| meta.id);
    let raft = Raft::new(config, recovered, now(started)).map_err(Error::other)?;

    let (sender, inbox) = channel();
    let mut peers = BTreeMap::new();
    // The members of this example never change. Otherwise, look at them again after each step.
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
            for action in actions.drain() {
                self.perform(action)?;
            }
            self.answer_reads();
            // Wait only if nothing is finished. Then take all that has arrived, and read the clock last.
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
            self.raft.step_into(now, self.events.drain(..), &mut actions);
        }
    }

    /// Only members speak, and each only with the disk by which the others know it.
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

    /// One row of the table in the I/O contract after the other.
    fn perform(&mut self, action: Action) -> io::Result<()> {
        match action {
            Action::Persist(persist) => {
                self.disk.persist(&persist)?;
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
                // Its file goes with the next snapshot.
                self.loaded.take_if(|(id, _)| *id == snapshot);
            }
            Action::WakeAt(at) => self.wake = at,
            Action::RoleChanged(change) => eprintln!("  {}: {change:?}", self.own.0),
            Action::Halt(fault) => return Err(Error::other(fault.to_string())),
            // What is left only informs, or may be dropped.
            _ => {}
        }
        Ok(())
    }

    /// A peer that cannot be reached misses the message, and the core sends another one.
    fn send(&self, to: NodeId, message: Message) {
        if let Some(peer) = self.peers.get(&to) {
            let _ = peer.try_send(message);
        }
    }

    fn apply(&mut self, entries: &Entries) -> io::Result<()> {
        for entry in entries.iter() {
            let mut count = None;
            // Elections and changes of the membership have entries too.
            if entry.kind == EntryKind::Command {
                let said = self.words.entry(String::from_utf8_lossy(&entry.data).into_owned()).or_default();
                *said += 1;
                count = Some(*said);
            }
            self.applied = entry.id.index;
            if let Some((term, word)) = self.appended.remove(&self.applied) {
                match count.filter(|_| term == entry.id.term) {
                    Some(count) => println!("{word} {count}"),
                    // Another leader's entry took its place.
                    None => println!("not done: {word}"),
                }
            }
        }
        if self.applied >= self.snapshot.map_or(0, |id| id.last.index) + SNAPSHOT_EVERY {
            self.save()?;
        }
        Ok(())
    }

    /// Saves a snapshot. A large state is cloned cheaply here, and written by another thread.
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
            // Nobody can say whether these are in it.
            let later = self.appended.split_off(&(self.applied + 1));
            for (_, word) in std::mem::replace(&mut self.appended, later).into_values() {
                println!("not known: {word}");
            }
        }
    }

    /// The log on disk names one snapshot, and others may still be on their way to a peer.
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
