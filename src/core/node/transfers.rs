//! Snapshot transfers: reads chunks for followers, writes chunks from a leader, and loads the
//! received state beside the running one. The core decides what happens when. This file turns its
//! decisions into jobs and frames.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use core::mem;

use bytes::Bytes;

use super::job::Work;
use super::{Action, Actions, Fault, Job, Node, Note};
use crate::codec::peer::PeerMessage;
use crate::raft::{Message, NodeId, SnapshotId, SnapshotMeta, Term};
use crate::replica::{self, Garbage, ReplicaRestorer, Restored, StateMachine};
use crate::storage::{
    CheckSnapshot, DiskError, FileName, Identity, LoadError, LoadSnapshot, LogWriter, RaiseIdentity,
    ReadChunk, RemoveFile, WriteChunk,
};

/// One job loads this many written chunks.
const CHUNKS_PER_LOAD: u64 = 8;

/// The snapshots that this node sends and receives.
pub(super) struct Transfers<S: StateMachine> {
    /// The snapshot that each follower receives. Its file is pinned, so upkeep does not remove it.
    pub(super) sending: BTreeMap<NodeId, SnapshotId>,
    /// The snapshot whose file is being verified.
    checking: Option<SnapshotId>,
    pub(super) receiving: Option<Receiving<S>>,
    /// The number of the current reception. Jobs with another number wrote an abandoned file.
    receptions: u64,
}

/// A snapshot that is being received. Its state is loaded while the chunks arrive, so that little
/// is left to load after the last one.
pub(super) struct Receiving<S: StateMachine> {
    pub(super) snapshot: SnapshotMeta,
    /// Distinguishes its jobs from those of another reception, which wrote another file even if the
    /// snapshot was the same.
    pub(super) number: u64,
    pub(super) written: u64,
    load: Loading<S>,
}

enum Loading<S: StateMachine> {
    /// No job runs. The loader has read everything that was written when its last job started.
    Idle(Box<LoadSnapshot<ReplicaRestorer<S>>>),
    /// A job has the loader.
    Running {
        is_complete: bool,
    },
    Failed,
}

impl<S: StateMachine> Transfers<S> {
    pub(super) fn new() -> Self {
        Self { sending: BTreeMap::new(), checking: None, receiving: None, receptions: 0 }
    }

    /// Keeps the file of the snapshot that is sent to `peer`, and releases the previous one.
    fn pin(&mut self, log: &mut LogWriter, peer: NodeId, snapshot: SnapshotId) {
        if self.sending.get(&peer) == Some(&snapshot) {
            return;
        }
        log.pin(snapshot);
        if let Some(older) = self.sending.insert(peer, snapshot) {
            log.unpin(older);
        }
    }

    /// Releases the files of the transfers that `select` chooses by their peer and snapshot.
    fn unpin(&mut self, log: &mut LogWriter, select: impl Fn(NodeId, SnapshotId) -> bool) {
        self.sending.retain(|&peer, &mut snapshot| {
            let is_selected = select(peer, snapshot);
            if is_selected {
                log.unpin(snapshot);
            }
            !is_selected
        });
    }

    /// The reception in progress, if it has this number.
    fn reception(&mut self, number: u64) -> Option<&mut Receiving<S>> {
        self.receiving.as_mut().filter(|receiving| receiving.number == number)
    }

    fn begin_reception(&mut self, identity: Option<&Identity>, snapshot: SnapshotMeta, out: &mut Actions<S>) {
        self.end_reception(out);
        let Some(identity) = identity else { return };
        self.receptions += 1;
        let load = LoadSnapshot::growing(identity, snapshot.clone(), ReplicaRestorer::new());
        let load = Loading::Idle(Box::new(load));
        self.receiving = Some(Receiving { snapshot, number: self.receptions, written: 0, load });
    }

    fn end_reception(&mut self, out: &mut Actions<S>) {
        if let Some(Receiving { load: Loading::Idle(load), .. }) = self.receiving.take() {
            out.push(Action::Discard(Garbage::Leftovers(load)));
        }
    }

    /// Starts a job that loads the written chunks, if there are enough for one. The end of the file
    /// is left to the installation, because only the core decides whether the file gets its final
    /// name.
    fn load_written(&mut self, chunk_bytes: u64, out: &mut Actions<S>) {
        let enough = chunk_bytes.saturating_mul(CHUNKS_PER_LOAD);
        let Some(Receiving { snapshot, number, written, load }) = &mut self.receiving else { return };
        let Loading::Idle(loader) = load else { return };
        if *written >= snapshot.len {
            return;
        }
        loader.go_on(*written);
        if loader.unread() >= enough
            && let Loading::Idle(load) = mem::replace(load, Loading::Running { is_complete: false })
        {
            out.push(Action::Job(Job::new(Work::LoadWritten { reception: *number, load })));
        }
    }
}

impl<S: StateMachine> Node<S> {
    /// Starts a job that reads a chunk for a follower. Does nothing without a connection to it: the
    /// core asks again.
    #[cold]
    pub(super) fn read_chunk(
        &mut self,
        to: NodeId,
        term: Term,
        snapshot: Box<SnapshotMeta>,
        offset: u64,
        len: u64,
        out: &mut Actions<S>,
    ) {
        if self.links.link_of(to).is_none() {
            return;
        }
        if let Some(member) = &mut self.member {
            self.transfers.pin(&mut member.log, to, snapshot.id);
        }
        let read = ReadChunk::new(&snapshot, offset, len);
        out.push(Action::Job(Job::new(Work::ReadChunk { to, term, snapshot, offset, read })));
    }

    /// Sends a chunk that was read, as a message of the core.
    pub(super) fn chunk_read(
        &mut self,
        to: NodeId,
        term: Term,
        snapshot: Box<SnapshotMeta>,
        offset: u64,
        read: Result<Bytes, DiskError>,
        out: &mut Actions<S>,
    ) {
        match read {
            Ok(data) => {
                let message = Message::SnapshotChunk { term, snapshot, offset, data };
                self.send(to, &PeerMessage::Raft(message), out);
            }
            Err(error @ DiskError::Io(_, 1..)) => self.fault = Some(Fault::Disk(error)),
            // The file is missing, or shorter than it was.
            Err(_) => self.check_snapshot(to, *snapshot, out),
        }
    }

    /// Starts a job that verifies the file of a snapshot, because `peer` could not use it or a
    /// chunk for `peer` could not be read.
    #[cold]
    pub(super) fn check_snapshot(&mut self, peer: NodeId, snapshot: SnapshotMeta, out: &mut Actions<S>) {
        let Some(identity) = &self.identity else { return };
        let id = snapshot.id;
        if self.transfers.checking.replace(id) != Some(id) {
            let check = CheckSnapshot::new(identity, snapshot);
            out.push(Action::Job(Job::new(Work::Check { refused_by: peer, snapshot: id, check })));
        }
    }

    /// The file was verified. If it is intact, the fault is the receiver's. If not, it is not sent
    /// again.
    pub(super) fn snapshot_checked(
        &mut self,
        peer: NodeId,
        snapshot: SnapshotId,
        outcome: Result<(), LoadError>,
        out: &mut Actions<S>,
    ) {
        self.transfers.checking.take_if(|checking| *checking == snapshot);
        let note = match outcome {
            Ok(()) => format!(
                "node {peer} could not use the snapshot up to {:?}, although the file here is \
                 intact; see the log of that node. The snapshot is sent again with increasing \
                 pauses",
                snapshot.last
            ),
            Err(LoadError::Disk(error @ DiskError::Io(_, 1..))) => {
                return self.fault = Some(Fault::Disk(error));
            }
            Err(error) => {
                self.inbox.push(replica::Event::SnapshotUnreadable { snapshot });
                format!("{error}; a new snapshot replaces it")
            }
        };
        // An older snapshot may rightly have been deleted.
        if self.newest_snapshot() == Some(snapshot) {
            out.warn(note);
        }
    }

    fn newest_snapshot(&self) -> Option<SnapshotId> {
        self.member.as_ref()?.replica.raft().status().snapshot
    }

    /// `peer` has installed `snapshot`. If another snapshot is being sent to it by now, that file
    /// stays: even after its last chunk was read, a lost chunk may have to be read again.
    pub(super) fn transferred(&mut self, peer: NodeId, snapshot: SnapshotId) {
        let Some(member) = &mut self.member else { return };
        self.transfers.unpin(&mut member.log, |to, sent| (to, sent) == (peer, snapshot));
    }

    /// Registers the file of `snapshot`, so that upkeep removes it later, whether or not the core
    /// uses it.
    pub(super) fn keep_track(&mut self, snapshot: SnapshotId) {
        if let Some(member) = &mut self.member {
            member.log.keep_track(snapshot);
        }
    }

    /// Releases the files that are kept for disconnected peers, because there is a newer snapshot.
    pub(super) fn unpin_absent(&mut self) {
        let Some(member) = &mut self.member else { return };
        self.transfers.unpin(&mut member.log, |peer, _| self.links.link_of(peer).is_none());
    }

    /// Releases the files that are kept for other nodes than `peers`.
    pub(super) fn unpin_former_peers(&mut self, peers: &BTreeSet<NodeId>) {
        let Some(member) = &mut self.member else { return };
        self.transfers.unpin(&mut member.log, |peer, _| !peers.contains(&peer));
    }

    /// Releases all snapshots but the newest, even if they are being sent. The disk had no space
    /// for a new snapshot, and without one the log only grows.
    pub(super) fn unpin_older(&mut self) {
        let newest = self.newest_snapshot();
        let Some(member) = &mut self.member else { return };
        let older = self.transfers.sending.values().filter(|snapshot| Some(**snapshot) != newest);
        self.inbox.extend(older.map(|&snapshot| replica::Event::SnapshotUnreadable { snapshot }));
        self.transfers.unpin(&mut member.log, |_, snapshot| Some(snapshot) != newest);
    }

    /// Releases all files, because this node has stopped leading and sends no snapshots.
    pub(super) fn unpin_all(&mut self) {
        let Some(member) = &mut self.member else { return };
        self.transfers.unpin(&mut member.log, |_, _| true);
    }

    /// Starts a job that writes a chunk from the leader. The first chunk begins a new file.
    #[cold]
    pub(super) fn write_chunk(
        &mut self,
        snapshot: SnapshotMeta,
        offset: u64,
        data: Bytes,
        out: &mut Actions<S>,
    ) {
        let id = snapshot.id;
        if offset == 0 {
            self.transfers.begin_reception(self.identity.as_ref(), snapshot, out);
        }
        let write = WriteChunk::new(id, offset, data);
        out.push(Action::Job(Job::new(Work::WriteChunk {
            snapshot: id,
            reception: self.transfers.receptions,
            write,
        })));
    }

    /// The write of a chunk has ended. Its result counts only if the file was not begun again
    /// meanwhile.
    pub(super) fn chunk_write_done(
        &mut self,
        snapshot: SnapshotId,
        reception: u64,
        outcome: Result<u64, DiskError>,
        out: &mut Actions<S>,
    ) {
        let is_current = reception == self.transfers.receptions;
        let error = match outcome {
            Ok(written) if is_current => {
                self.chunk_written(reception, written, out);
                return self.inbox.push(replica::Event::SnapshotChunkWritten { snapshot, written });
            }
            Ok(_) => return,
            Err(error) => error,
        };
        if is_current {
            self.chunk_not_written(reception, out);
            let is_lost = matches!(error, DiskError::NotSynced(_)) && !planted!("unsynced-pieces-count");
            // The leader sends this chunk again after a while. After a failed sync it sends all of
            // them, because earlier ones may be lost too.
            self.inbox.push(if is_lost {
                self.transfers.receptions += 1;
                replica::Event::SnapshotLost { snapshot }
            } else {
                replica::Event::SnapshotFailed { snapshot }
            });
        }
        self.job_failed("could not write a part of a snapshot", error, out);
    }

    /// More of a snapshot is written.
    pub(super) fn chunk_written(&mut self, reception: u64, written: u64, out: &mut Actions<S>) {
        let Some(receiving) = self.transfers.reception(reception) else {
            return;
        };
        receiving.written = receiving.written.max(written);
        self.transfers.load_written(self.config.raft.snapshot_chunk_bytes, out);
    }

    /// Stops loading after a failed write. The file may have a gap although later chunks are
    /// reported as written, so it is loaded only when it is complete.
    fn chunk_not_written(&mut self, reception: u64, out: &mut Actions<S>) {
        if self.transfers.reception(reception).is_some() {
            self.transfers.end_reception(out);
        }
    }

    /// A job has loaded the written chunks.
    pub(super) fn written_loaded(
        &mut self,
        reception: u64,
        loaded: Box<LoadSnapshot<ReplicaRestorer<S>>>,
        out: &mut Actions<S>,
    ) {
        let Some(receiving) = self.transfers.reception(reception) else {
            return out.push(Action::Discard(Garbage::Leftovers(loaded)));
        };
        let is_complete = matches!(receiving.load, Loading::Running { is_complete: true });
        // After a failure the file is loaded again when it is complete, and that result counts.
        receiving.load = if loaded.has_failed() { Loading::Failed } else { Loading::Idle(loaded) };
        if is_complete {
            let snapshot = receiving.snapshot.clone();
            return self.install(snapshot, ReplicaRestorer::new(), out);
        }
        self.transfers.load_written(self.config.raft.snapshot_chunk_bytes, out);
    }

    /// All chunks are written. Starts a job that loads the rest.
    #[cold]
    pub(super) fn install(
        &mut self,
        snapshot: SnapshotMeta,
        restorer: ReplicaRestorer<S>,
        out: &mut Actions<S>,
    ) {
        let Some(identity) = &self.identity else { return };
        let id = snapshot.id;
        let begun = self.transfers.receiving.as_mut().filter(|receiving| receiving.snapshot == snapshot);
        if let Some(Receiving { load: Loading::Running { is_complete }, .. }) = begun {
            *is_complete = true;
            return;
        }
        let load = match self.transfers.receiving.take_if(|receiving| receiving.snapshot == snapshot) {
            Some(Receiving { load: Loading::Idle(mut load), .. }) => {
                load.go_on(snapshot.len);
                *load
            }
            _ => {
                let file = FileName::Incoming { index: id.last.index, term: id.last.term };
                LoadSnapshot::new(identity, snapshot, file, restorer)
            }
        };
        out.push(Action::Job(Job::new(Work::Install { snapshot: id, load, raise: RaiseIdentity::new() })));
    }

    /// The state of a leader's snapshot is loaded, or its bytes did not verify.
    pub(super) fn installed(
        &mut self,
        snapshot: SnapshotId,
        loaded: Result<Restored<S>, LoadError>,
        out: &mut Actions<S>,
    ) {
        match loaded {
            Ok(restored) => {
                self.counters.snapshots_installed += 1;
                self.keep_track(snapshot);
                out.push(Action::Note(Note(format!("installed a snapshot up to {:?}", snapshot.last))));
                let restored = Box::new(restored);
                self.inbox.push(replica::Event::SnapshotInstalled { snapshot, restored });
            }
            Err(LoadError::Disk(error @ DiskError::Io(..))) => self.fault = Some(Fault::Disk(error)),
            Err(error) => {
                self.counters.snapshots_failed += 1;
                out.warn(format!("could not use a snapshot from the leader: {error}"));
                self.inbox.push(replica::Event::SnapshotFailed { snapshot });
            }
        }
    }

    /// A received snapshot is not needed any more.
    #[cold]
    pub(super) fn drop_incoming(&mut self, snapshot: SnapshotId, out: &mut Actions<S>) {
        if self.transfers.receiving.as_ref().is_some_and(|receiving| receiving.snapshot.id == snapshot) {
            self.transfers.end_reception(out);
        }
        let file = FileName::Incoming { index: snapshot.last.index, term: snapshot.last.term };
        out.push(Action::Job(Job::new(Work::Remove { file, remove: RemoveFile::new(file) })));
    }
}
