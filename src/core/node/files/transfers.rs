//! Snapshot transfers: reads chunks for followers, writes chunks from the leader, and loads the received state
//! while the old state keeps running. The Raft core decides what happens when, and this file turns its
//! decisions into disk jobs and frames.
//!
//! A sender *pins* the snapshot file for each follower, so that the file is not removed when a newer snapshot
//! is saved.
//!
//! A receiver calls each attempt to receive a file a *reception*, and numbers the attempts so that it can
//! ignore the results of jobs for an abandoned file. It loads the state while the chunks are still arriving, so
//! that little work is left after the last chunk. If memory cannot hold two states, it waits for the whole file
//! instead, verifies the file, and drops the old state before it loads the new one. For a state on disk, loading
//! only verifies the file, which the database imports after the switch (`database.rs`).
//!
//! Snapshots share the connection with heartbeats, so they travel in chunks of 128 KiB, at most four at a
//! time, and hardly delay a heartbeat.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::{String, ToString};
use core::mem;

use bytes::Bytes;

use super::Files;
use super::job::Work;
use crate::codec::peer::PeerMessage;
use crate::node::context::{Context, Scene};
use crate::node::outbox::Outbox;
use crate::node::{Action, Fault};
use crate::raft::{Message, NodeId, SnapshotId, SnapshotMeta, Term};
use crate::replica::{self, Garbage, ReplicaRestorer, Restored, StateMachine};
use crate::storage::{
    CheckSnapshot, Damage, DiskError, FileName, Identity, LoadError, LoadSnapshot, LogWriter, RaiseIdentity,
    ReadChunk, RemoveFile, WriteChunk,
};

/// The number of received snapshot chunks that must be on disk and not yet loaded before a job is started to
/// load them.
const CHUNKS_PER_LOAD: u64 = 8;

/// The state of the snapshot transfers that this node sends and receives.
pub(super) struct Transfers<S: StateMachine> {
    /// The snapshot that is being sent to each follower. Each file is pinned, so that the cleanup of old files
    /// does not remove it.
    pub(super) sending: BTreeMap<NodeId, SnapshotId>,
    /// The snapshot whose file a job is verifying at the moment.
    checking: Option<SnapshotId>,
    pub(super) receiving: Option<Receiving<S>>,
    /// The number of the current attempt to receive a snapshot. The result of a job with another number belongs
    /// to an abandoned file, and is ignored.
    receptions: u64,
    /// The last snapshot from a leader that could not be written or used, and why.
    failure: Option<(SnapshotId, String)>,
    /// Whether the current attempt was given up for lack of space, so that its further chunks must not be written.
    is_refused: bool,
}

/// A snapshot that is being received from the leader. Its state is loaded while the chunks arrive, so that
/// little is left to load after the last chunk.
pub(super) struct Receiving<S: StateMachine> {
    pub(super) snapshot: SnapshotMeta,
    /// The number of this attempt to receive the snapshot. It identifies the attempt's jobs, because an earlier
    /// attempt wrote a different file even if the snapshot was the same.
    pub(super) number: u64,
    pub(super) written: u64,
    load: Loading<S>,
}

enum Loading<S: StateMachine> {
    /// No load job is running, and the loader is kept here. It has read everything that was on disk when its
    /// last job started.
    Idle(Box<LoadSnapshot<ReplicaRestorer<S>>>),
    /// A running job owns the loader. `is_complete` is set if the Raft core has meanwhile asked to install the
    /// snapshot, so that the installation starts when the job ends.
    Running { is_complete: bool },
    /// The file is loaded once it is complete, because the early load has failed or there is no memory for it.
    Later,
}

impl<S: StateMachine> Transfers<S> {
    pub(super) fn new() -> Self {
        Self {
            sending: BTreeMap::new(),
            checking: None,
            receiving: None,
            receptions: 0,
            failure: None,
            is_refused: false,
        }
    }

    /// Protects the file of the snapshot that is being sent to `peer` from removal, and releases the file that
    /// was pinned for that peer before.
    fn pin(&mut self, log: &mut LogWriter, peer: NodeId, snapshot: SnapshotId) {
        if self.sending.get(&peer) == Some(&snapshot) {
            return;
        }
        log.pin(snapshot);
        if let Some(older) = self.sending.insert(peer, snapshot) {
            log.unpin(older);
        }
    }

    /// Releases the pinned snapshot files for which `select`, given the peer and the snapshot, returns `true`.
    pub(super) fn unpin(&mut self, log: &mut LogWriter, select: impl Fn(NodeId, SnapshotId) -> bool) {
        self.sending.retain(|&peer, &mut snapshot| {
            let is_selected = select(peer, snapshot);
            if is_selected {
                log.unpin(snapshot);
            }
            !is_selected
        });
    }

    /// Returns the snapshot that is being received, if its attempt has the given `number`.
    fn reception(&mut self, number: u64) -> Option<&mut Receiving<S>> {
        self.receiving.as_mut().filter(|receiving| receiving.number == number)
    }

    /// Begins to receive `snapshot`. With an `early` restorer, the state is loaded while the chunks arrive.
    fn begin_reception(
        &mut self,
        identity: Option<&Identity>,
        snapshot: SnapshotMeta,
        early: Option<ReplicaRestorer<S>>,
        out: &mut Outbox<S>,
    ) {
        self.end_reception(out);
        let Some(identity) = identity else { return };
        self.receptions += 1;
        let load =
            early.map(|restorer| Box::new(LoadSnapshot::growing(identity, snapshot.clone(), restorer)));
        let load = load.map_or(Loading::Later, Loading::Idle);
        self.receiving = Some(Receiving { snapshot, number: self.receptions, written: 0, load });
    }

    fn end_reception(&mut self, out: &mut Outbox<S>) {
        if let Some(Receiving { load: Loading::Idle(load), .. }) = self.receiving.take() {
            out.push(Action::Discard(Garbage::Leftovers(load)));
        }
    }

    /// Starts a job that loads the received chunks, if at least `CHUNKS_PER_LOAD` chunks are on disk and not
    /// loaded yet.
    ///
    /// A completely written file is left to `install`, because only the Raft core decides whether the file gets
    /// its final name.
    fn load_written(&mut self, chunk_bytes: u64, out: &mut Outbox<S>) {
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
            out.start(Work::LoadWritten { reception: *number, load });
        }
    }
}

impl<S: StateMachine> Files<S> {
    /// Starts a job that reads a snapshot chunk for the follower `to`, and pins the file. Does nothing if the
    /// follower is not connected; the Raft core asks again later.
    #[cold]
    pub(in crate::node) fn read_chunk(
        &mut self,
        to: NodeId,
        term: Term,
        snapshot: Box<SnapshotMeta>,
        offset: u64,
        len: u64,
        cx: &mut Context<'_, S>,
    ) {
        if cx.links.link_of(to).is_none() {
            return;
        }
        if let Some(member) = &mut cx.member {
            self.transfers.pin(&mut member.log, to, snapshot.id);
        }
        let read = ReadChunk::new(&snapshot, offset, len);
        cx.out.start(Work::ReadChunk { to, term, snapshot, offset, read });
    }

    /// Sends a snapshot chunk that a job has read to the follower `to`.
    pub(in crate::node) fn chunk_read(
        &mut self,
        to: NodeId,
        term: Term,
        snapshot: Box<SnapshotMeta>,
        offset: u64,
        read: Result<Bytes, DiskError>,
        cx: &mut Context<'_, S>,
    ) {
        match read {
            Ok(data) => {
                let message = Message::SnapshotChunk { term, snapshot, offset, data };
                cx.out.send(cx.links, to, &PeerMessage::Raft(message));
            }
            Err(error) => self.snapshot_unreadable(snapshot.id, &error.into(), cx),
        }
    }

    /// Starts a job that verifies a snapshot file, because `peer` could not use the snapshot. Does nothing if
    /// the same snapshot is already being verified.
    #[cold]
    pub(in crate::node) fn check_snapshot(
        &mut self,
        peer: NodeId,
        snapshot: SnapshotMeta,
        cx: &mut Context<'_, S>,
    ) {
        let Some(identity) = &cx.node.identity else { return };
        let id = snapshot.id;
        if self.transfers.checking.replace(id) != Some(id) {
            let check = CheckSnapshot::new(identity, snapshot);
            cx.out.start(Work::Check { refused_by: peer, snapshot: id, check });
        }
    }

    /// Handles the result of verifying a snapshot file. If the file is intact, the problem lies with the
    /// receiver `peer`, which is logged. If the file is damaged, the replica is told to stop sending it.
    pub(in crate::node) fn snapshot_checked(
        &mut self,
        peer: NodeId,
        snapshot: SnapshotId,
        outcome: Result<(), LoadError>,
        cx: &mut Context<'_, S>,
    ) {
        self.transfers.checking.take_if(|checking| *checking == snapshot);
        match outcome {
            Ok(()) if self.newest_snapshot(cx.scene()) != Some(snapshot) => {}
            Ok(()) => cx.out.warn(format!(
                "node {peer} could not use the snapshot up to {:?}, although the file here is \
                 intact; see the log of that node. The snapshot is sent again with increasing \
                 delays",
                snapshot.last
            )),
            Err(error) => self.snapshot_unreadable(snapshot, &error, cx),
        }
    }

    /// Stops sending a snapshot whose file could not be read. That is damage if a restart would need the file. An older
    /// file may have been deleted on purpose.
    fn snapshot_unreadable(&mut self, snapshot: SnapshotId, error: &LoadError, cx: &mut Context<'_, S>) {
        if self.newest_snapshot(cx.scene()) == Some(snapshot) {
            self.damage_found(&Damage::unreadable(FileName::snapshot(snapshot.last), error), cx);
        } else {
            cx.out.inbox.push(replica::Event::SnapshotUnreadable { snapshot });
        }
    }

    fn newest_snapshot(&self, scene: Scene<'_, S>) -> Option<SnapshotId> {
        scene.member.as_ref()?.replica.raft().status().snapshot
    }

    /// Releases the pinned file of `snapshot`, because `peer` has installed it.
    ///
    /// If a different snapshot is being sent to the peer by now, that file stays pinned. Even after its last
    /// chunk was read, a lost chunk may have to be read again.
    pub(in crate::node) fn transferred(
        &mut self,
        peer: NodeId,
        snapshot: SnapshotId,
        cx: &mut Context<'_, S>,
    ) {
        let Some(member) = &mut cx.member else { return };
        self.transfers.unpin(&mut member.log, |to, sent| (to, sent) == (peer, snapshot));
    }

    /// Registers the file of `snapshot` with the log writer, so that the file is removed once it is obsolete,
    /// whether or not the Raft core ever uses it.
    pub(in crate::node) fn keep_track(&mut self, snapshot: SnapshotId, cx: &mut Context<'_, S>) {
        if let Some(member) = &mut cx.member {
            member.log.keep_track(snapshot);
        }
    }

    /// Releases the snapshot files that are pinned for disconnected peers. Called after a newer snapshot was
    /// saved, which those peers can get instead.
    pub(in crate::node) fn unpin_absent(&mut self, cx: &mut Context<'_, S>) {
        let Some(member) = &mut cx.member else { return };
        self.transfers.unpin(&mut member.log, |peer, _| cx.links.link_of(peer).is_none());
    }

    /// Releases the snapshot files that are pinned for nodes that are not in `peers`.
    pub(in crate::node) fn unpin_former_peers(&mut self, peers: &BTreeSet<NodeId>, cx: &mut Context<'_, S>) {
        let Some(member) = &mut cx.member else { return };
        self.transfers.unpin(&mut member.log, |peer, _| !peers.contains(&peer));
    }

    /// Releases all pinned snapshots except the newest, and aborts their transfers. Called when the disk had no
    /// space for a new snapshot, without which the log would only keep growing.
    pub(in crate::node) fn unpin_older(&mut self, cx: &mut Context<'_, S>) {
        let newest = self.newest_snapshot(cx.scene());
        let Some(member) = &mut cx.member else { return };
        let older = self.transfers.sending.values().filter(|snapshot| Some(**snapshot) != newest);
        cx.out.inbox.extend(older.map(|&snapshot| replica::Event::SnapshotUnreadable { snapshot }));
        self.transfers.unpin(&mut member.log, |_, snapshot| Some(snapshot) != newest);
    }

    /// Releases all pinned snapshot files. Called when this node loses its leadership, because only a leader
    /// sends snapshots.
    pub(in crate::node) fn unpin_all(&mut self, cx: &mut Context<'_, S>) {
        let Some(member) = &mut cx.member else { return };
        self.transfers.unpin(&mut member.log, |_, _| true);
    }

    /// Starts a job that writes a snapshot chunk from the leader to disk. A chunk at offset 0 starts a new
    /// file, and abandons any earlier attempt.
    #[cold]
    pub(in crate::node) fn write_chunk(
        &mut self,
        snapshot: SnapshotMeta,
        offset: u64,
        data: Bytes,
        cx: &mut Context<'_, S>,
    ) {
        let id = snapshot.id;
        if offset > 0 && self.transfers.is_refused {
            return;
        }
        if let Some(why) = self.reception_shortage(&snapshot, offset, cx.node) {
            return self.refuse_reception(id, why, cx.out);
        }
        if mem::take(&mut self.transfers.is_refused) {
            self.transfers.failure = None;
        }
        if offset == 0 {
            let early = self.can_hold_both(&snapshot, cx.scene()).then(|| cx.restorer());
            self.transfers.begin_reception(cx.node.identity.as_ref(), snapshot, early, cx.out);
        }
        let write = WriteChunk::new(id, offset, data);
        cx.out.start(Work::WriteChunk { snapshot: id, reception: self.transfers.receptions, write });
    }

    /// Returns whether this node has begun to write the file of `snapshot`.
    pub(in crate::node) fn is_receiving(&self, snapshot: &SnapshotMeta) -> bool {
        self.transfers.receiving.as_ref().is_some_and(|it| it.snapshot == *snapshot)
    }

    /// Removes what has arrived of a copy that does not fit. The leader starts again after a timeout.
    fn refuse_reception(&mut self, snapshot: SnapshotId, why: String, out: &mut Outbox<S>) {
        if !mem::replace(&mut self.transfers.is_refused, true) {
            out.counters.snapshots_failed += 1;
            out.warn(format!("this node cannot take the leader's snapshot, and stays behind: {why}"));
        }
        self.transfers.failure = Some((snapshot, why));
        self.transfers.receptions += 1;
        out.inbox.push(replica::Event::SnapshotLost { snapshot });
        self.drop_incoming(snapshot, out);
    }

    /// Handles the result of writing a received snapshot chunk, and reports it to the replica. The replica is
    /// not told if the file has been started again since the write began.
    pub(in crate::node) fn chunk_write_done(
        &mut self,
        snapshot: SnapshotId,
        reception: u64,
        outcome: Result<u64, DiskError>,
        cx: &mut Context<'_, S>,
    ) {
        let is_current = reception == self.transfers.receptions;
        let error = match outcome {
            Ok(written) if is_current => {
                self.chunk_written(reception, written, cx);
                return cx.out.inbox.push(replica::Event::SnapshotChunkWritten { snapshot, written });
            }
            Ok(_) => return,
            Err(error) => error,
        };
        if is_current {
            self.transfers.failure = Some((snapshot, error.to_string()));
            self.chunk_not_written(reception, cx.out);
            let is_lost = matches!(error, DiskError::NotSynced(_)) && !planted!("unsynced-pieces-count");
            // After a failed write, the leader resends this chunk after a while. After a failed fsync, earlier
            // chunks may be lost too, so abandon the file and have the leader resend all chunks.
            cx.out.inbox.push(if is_lost {
                self.transfers.receptions += 1;
                replica::Event::SnapshotLost { snapshot }
            } else {
                replica::Event::SnapshotFailed { snapshot }
            });
        }
        self.job_failed("could not write a part of a snapshot", error, cx.out);
    }

    /// Records that `written` bytes of the incoming snapshot are on disk, and starts a job to load them if
    /// enough have accumulated.
    pub(in crate::node) fn chunk_written(&mut self, reception: u64, written: u64, cx: &mut Context<'_, S>) {
        let Some(receiving) = self.transfers.reception(reception) else {
            return;
        };
        receiving.written = receiving.written.max(written);
        self.transfers.load_written(cx.node.config.raft.snapshot_chunk_bytes, cx.out);
    }

    /// Stops loading an incoming snapshot early, because writing a chunk has failed. The file may have a gap
    /// even if later chunks are reported as written, so it is loaded only once it is complete.
    fn chunk_not_written(&mut self, reception: u64, out: &mut Outbox<S>) {
        if self.transfers.reception(reception).is_some() {
            self.transfers.end_reception(out);
        }
    }

    /// Handles the end of a job that loaded the received chunks so far. Installs the snapshot if the Raft core
    /// has asked for that meanwhile, and otherwise loads more chunks if enough have arrived.
    pub(in crate::node) fn written_loaded(
        &mut self,
        reception: u64,
        loaded: Box<LoadSnapshot<ReplicaRestorer<S>>>,
        cx: &mut Context<'_, S>,
    ) {
        let Some(receiving) = self.transfers.reception(reception) else {
            return cx.out.push(Action::Discard(Garbage::Leftovers(loaded)));
        };
        let is_complete = matches!(receiving.load, Loading::Running { is_complete: true });
        // A failed early load is not reported. The file is loaded again from the start once it is complete, and
        // only that result counts.
        receiving.load = if loaded.has_failed() { Loading::Later } else { Loading::Idle(loaded) };
        if is_complete {
            let snapshot = receiving.snapshot.clone();
            return self.install(snapshot, cx.restorer(), cx);
        }
        self.transfers.load_written(cx.node.config.raft.snapshot_chunk_bytes, cx.out);
    }

    /// Starts the job that finishes loading a snapshot whose chunks are all on disk.
    ///
    /// The job continues with the loader that has read the earlier chunks, or reads the whole file if there is
    /// no such loader. If a load job is still running, the installation is deferred until that job ends.
    #[cold]
    pub(in crate::node) fn install(
        &mut self,
        snapshot: SnapshotMeta,
        restorer: ReplicaRestorer<S>,
        cx: &mut Context<'_, S>,
    ) {
        let Some(identity) = &cx.node.identity else { return };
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
            _ if !self.can_hold_both(&snapshot, cx.scene()) => {
                let check = CheckSnapshot::received(identity, snapshot.clone());
                return cx.out.start(Work::Verify { snapshot, check });
            }
            _ => {
                let file = FileName::Incoming { index: id.last.index, term: id.last.term };
                LoadSnapshot::new(identity, snapshot, file, restorer)
            }
        };
        cx.out.start(Work::Install { snapshot: id, old: None, load, raise: RaiseIdentity::new() });
    }

    /// Returns whether memory can hold the state in `snapshot` beside this node's own state.
    fn can_hold_both(&self, snapshot: &SnapshotMeta, scene: Scene<'_, S>) -> bool {
        scene.node.memory_budget.has_room_for_snapshot(snapshot.len)
            || scene.node.has_database
            || scene.replica().is_none_or(|replica| replica.applied().index == 0)
            || planted!("two-states-share-a-small-memory")
    }

    /// Handles the result of verifying a received snapshot for which memory is short. If the file is intact,
    /// drops the old state and starts to load the new one.
    pub(in crate::node) fn verified(
        &mut self,
        snapshot: SnapshotMeta,
        outcome: Result<(), LoadError>,
        cx: &mut Context<'_, S>,
    ) {
        let id = snapshot.id;
        if let Err(error) = outcome {
            return self.installed(id, Err(error), cx);
        }
        self.keep_track(id, cx);
        let (Some(member), Some(identity)) = (&mut cx.member, &cx.node.identity) else { return };
        let old = member.replica.drop_state(&snapshot);
        if old.is_some() {
            let text =
                "memory cannot hold two states: this node drops its data, and loads the leader's snapshot";
            cx.out.note(text.into());
        }
        let load = LoadSnapshot::new(identity, snapshot, FileName::snapshot(id.last), cx.restorer());
        cx.out.start(Work::Install { snapshot: id, old, load, raise: RaiseIdentity::new() });
    }

    /// Returns why this node could not save its last snapshot, or could not take a snapshot from the leader that
    /// it still needs.
    pub(in crate::node) fn snapshot_trouble(&self, scene: Scene<'_, S>) -> Option<String> {
        let replica = scene.replica()?;
        let failure =
            self.transfers.failure.as_ref().filter(|(it, _)| it.last.index > replica.applied().index);
        let receiving = failure.map(|(_, why)| format!("cannot take the leader's snapshot: {why}"));
        let saving =
            self.disk.view_error.clone().or_else(|| self.disk.save_error.as_ref().map(ToString::to_string));
        let saving = saving.filter(|_| replica.saves().last_failed);
        receiving
            .or_else(|| self.copy_shortage(scene))
            .or_else(|| saving.map(|error| format!("cannot save a snapshot: {error}")))
    }

    /// Handles the result of loading a snapshot from the leader. Passes the loaded state to the replica, or
    /// reports that the snapshot is unusable. A failed fsync or rename halts the node.
    ///
    /// A node that has dropped its state halts after any error. Its directory still holds the old state, from
    /// which the next start goes on.
    pub(in crate::node) fn installed(
        &mut self,
        snapshot: SnapshotId,
        loaded: Result<Restored<S>, LoadError>,
        cx: &mut Context<'_, S>,
    ) {
        let awaits_it = cx.replica().is_some_and(|replica| replica.awaits_state_of(snapshot));
        match loaded {
            Ok(restored) if awaits_it && restored.applied() != snapshot.last => {
                cx.out.halt(Fault::Raft(crate::raft::Fault::Invariant(
                    "a snapshot has another position than its file says",
                )));
            }
            Ok(restored) => {
                cx.out.counters.snapshots_installed += 1;
                self.keep_track(snapshot, cx);
                cx.out.note(format!("installed a snapshot up to {:?}", snapshot.last));
                let restored = Box::new(restored);
                cx.out.inbox.push(replica::Event::SnapshotInstalled { snapshot, restored });
            }
            Err(LoadError::Disk(error @ DiskError::Io(..))) => cx.out.halt(Fault::Disk(error)),
            Err(error) if awaits_it => {
                cx.out.halt(Fault::Directory(format!(
                    "could not load the leader's snapshot after dropping the old data from memory: {error}; \
                     the directory still has the old data, so start this node again"
                )));
            }
            Err(error) => {
                self.transfers.failure = Some((snapshot, error.to_string()));
                cx.out.counters.snapshots_failed += 1;
                cx.out.warn(format!("could not use a snapshot from the leader: {error}"));
                cx.out.inbox.push(replica::Event::SnapshotFailed { snapshot });
            }
        }
    }

    /// Discards a received snapshot that is not needed any more: drops its partly loaded state and removes its
    /// file.
    #[cold]
    pub(in crate::node) fn drop_incoming(&mut self, snapshot: SnapshotId, out: &mut Outbox<S>) {
        if self.transfers.receiving.as_ref().is_some_and(|receiving| receiving.snapshot.id == snapshot) {
            self.transfers.end_reception(out);
        }
        let file = FileName::Incoming { index: snapshot.last.index, term: snapshot.last.term };
        out.start(Work::Remove { file, remove: RemoveFile::new(file) });
    }
}
