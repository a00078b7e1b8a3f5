//! Detects disks that were rolled back to an earlier state. Nodes remember and store what each
//! other's disks have promised ([`Promise`]). On each new connection they first send the peer its
//! own promise. A node whose disk breaks that promise halts. None of its votes or acknowledgements
//! counts before it has received the promise, because a connection keeps the order of frames.
//!
//! A sole voter commits by itself, so after a rollback its log can outgrow what it had promised.
//! Therefore a promise from before this process is compared with the disk as this process found it.
//! Such a node rejects a member that it has forgotten, and that member replies with the promise.
//!
//! So each node checks only itself. It compares a promise, which never expires, with its current
//! data, so messages may be arbitrarily late. Release 0.1.0 neither sends nor understands promises.
//! For such a node the other side checks the handshake ([`Node::legacy_rollback`]).

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;

use super::job::Work;
use super::links::Incarnation;
use super::{Action, Actions, Fault, Job, LinkId, Node};
use crate::codec::peer::{Facts, PeerMessage};
use crate::raft::{DiskId, Forgotten, HardState, LogId, LogIndex, NodeId, Promise, Raft, Role, Stamp, Term};
use crate::replica::StateMachine;
use crate::storage::{DiskError, FoundPromises, WritePromises};

/// The known promises of all disks.
#[derive(Debug, Default)]
pub(super) struct Promises {
    known: BTreeMap<DiskId, Promise>,
    /// The promise of this node's disk that was last sent to the peers.
    announced: Promise,
    /// The contents of the file, until the identity that they must match is known.
    found: Option<FoundPromises>,
    /// Whether the file was read and merged into `known`.
    is_open: bool,
    /// Whether `known` has changed since the last write of the file began.
    is_dirty: bool,
    /// Whether the file can be written in place.
    in_place: bool,
    /// The number of writes of the file.
    writes: u64,
    file: FileState,
    /// What the disk held when this process began: its term, vote and last index.
    at_start: (HardState, LogIndex),
    /// Whether this node could commit alone then.
    began_alone: bool,
    /// The first connection of this process to each disk, up to [`MAX_FIRST_LINKS`] of them.
    first_links: BTreeMap<DiskId, LinkId>,
    /// The disks that were members when this process accepted them.
    met_as_members: BTreeSet<DiskId>,
    /// The fault with which this node halts as soon as the broken promise is stored.
    pending_fault: Option<Fault>,
}

/// The most disks whose first connection is remembered. Further ones count as met before.
const MAX_FIRST_LINKS: usize = 1024;

/// The promise that a node stores for its own disk once a rollback is detected. No log can keep it.
const NEVER_KEPT: LogIndex = LogIndex::MAX;

/// The state of writing the file.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum FileState {
    #[default]
    Idle,
    InProgress,
    /// The last write failed. Tried again later.
    Failed,
}

impl Promises {
    /// Merges a promise into what is known of a disk.
    fn learn(&mut self, disk: DiskId, promise: &Promise) {
        self.is_dirty |= self.known.entry(disk).or_default().learn(promise);
    }

    /// Records the state of the disk at the start of this process.
    pub(super) fn begin(&mut self, raft: &Raft, own: NodeId, vote: HardState) {
        self.at_start = (vote, raft.status().last.index);
        self.began_alone = raft.configuration().voters == [own];
    }

    /// Whether this process has promised nothing to `witness`, except on the connection `link`.
    fn is_first(&self, witness: DiskId, link: Option<LinkId>) -> bool {
        self.first_links
            .get(&witness)
            .map_or(self.first_links.len() < MAX_FIRST_LINKS, |first| Some(*first) == link)
    }

    fn of(&self, disk: DiskId) -> Option<&Promise> {
        self.known.get(&disk)
    }

    /// Whether the stored promises were read.
    pub(super) fn is_open(&self) -> bool {
        self.is_open
    }

    /// Whether the file is being written.
    pub(super) fn is_writing(&self) -> bool {
        self.file == FileState::InProgress
    }

    /// Whether the disk `witness` may belong to a member that this node has forgotten. A sole voter
    /// that was rolled back looks healthy to itself, so it cannot distinguish that from a removal
    /// before its start. A connection as a guest proves nothing: a node accepts any peer that may be
    /// newer, as most are while its commit index catches up after a start.
    pub(super) fn may_have_forgotten(&self, witness: DiskId) -> bool {
        planted!("sole-voter-stops-its-witnesses" => return false);
        self.began_alone && !self.met_as_members.contains(&witness)
    }

    /// Whether this node has found a broken promise, and only waits for it to be stored.
    #[inline]
    pub(super) fn is_halting(&self) -> bool {
        self.pending_fault.is_some()
    }
}

impl<S: StateMachine> Node<S> {
    /// The file was read. This may happen before or after recovery ends.
    pub(super) fn promises_read(&mut self, found: Result<FoundPromises, DiskError>, out: &mut Actions<S>) {
        // An unreadable file is written again. Peers still report the promises of this disk.
        if let Err(error) = &found {
            self.notices.warn_once(
                format!("could not read the stored acknowledged state of the members' disks: {error}"),
                out,
            );
        }
        self.promises.found = Some(found.unwrap_or_default());
        self.open_promises();
    }

    /// Merges and checks the stored promises, once the file is read and the core exists. Until then
    /// this node sends nothing to any peer.
    pub(super) fn open_promises(&mut self) {
        let (Some(identity), Some(_)) = (self.identity, &self.member) else { return };
        let Some(found) = self.promises.found.take() else { return };
        for (disk, promise) in found.open(&identity) {
            self.promises.learn(disk, &promise);
        }
        self.promises.in_place = found.is_whole();
        self.promises.is_dirty = false;
        self.promises.is_open = true;
        self.links.redial_now(self.now.mono);
        if let Some(what) = self.promises.of(identity.disk).and_then(|promise| self.broken_promise(promise)) {
            self.fault = Some(self.rollback_fault("this directory itself", what));
        }
    }

    /// Sends the first messages on a new connection: the promise of the peer's disk, and that of
    /// this node's.
    pub(super) fn exchange_promises(
        &mut self,
        peer: NodeId,
        (disk, link): (DiskId, LinkId),
        out: &mut Actions<S>,
    ) {
        if self.promises.is_first(disk, None) {
            self.promises.first_links.insert(disk, link);
        }
        if self.promises.began_alone && self.is_known_member(peer) {
            self.promises.met_as_members.insert(disk);
        }
        if let Some(&promise) = self.promises.of(disk).filter(|_| !planted!("promises-are-not-given-back")) {
            self.send(peer, &PeerMessage::Promised { disk, promise }, out);
        }
        if let (Some(member), Some(identity)) = (&self.member, self.identity) {
            let (disk, promise) = (identity.disk, member.replica.raft().promise());
            self.send(peer, &PeerMessage::Promised { disk, promise }, out);
        }
    }

    /// Answers a member's rejection with the promise of that member's disk.
    pub(super) fn return_promise(&mut self, link: LinkId, peer: NodeId, out: &mut Actions<S>) {
        let disk = self.replica().and_then(|replica| Some(replica.raft().acquaintances().get(&peer)?.disk));
        if let Some((disk, &promise)) = disk.and_then(|disk| Some((disk, self.promises.of(disk)?))) {
            self.send_on(link, &PeerMessage::Promised { disk, promise }, out);
        }
    }

    /// A peer reports the promise of a disk: its own, or this node's.
    #[cold]
    pub(super) fn promise_received(
        &mut self,
        peer: NodeId,
        link: LinkId,
        disk: DiskId,
        promise: Promise,
        out: &mut Actions<S>,
    ) {
        let Some(incarnation) = self.links.incarnation(peer) else { return };
        self.check_promise(peer, (incarnation.disk, link), disk, promise, out);
        if incarnation.disk == disk && self.is_known_member(peer) {
            self.promises.learn(disk, &promise);
        }
        // No term begins before all founders are formed, so this disk was none of theirs.
        if self.member.is_none() && promise.term > 0 {
            self.give_up_founding(out);
        }
    }

    /// Halts if `disk` is this node's, and does not keep the promise that it gave to `witness`.
    pub(super) fn check_promise(
        &mut self,
        peer: NodeId,
        (witness, link): (DiskId, LinkId),
        disk: DiskId,
        promise: Promise,
        out: &mut Actions<S>,
    ) {
        if self.identity.is_none_or(|identity| identity.disk != disk) {
            return;
        }
        let (vote, last) = self.promises.at_start;
        let is_older = self.promises.began_alone && self.promises.is_first(witness, Some(link));
        let outgrown =
            promise.forgotten(vote, last).filter(|_| is_older && !planted!("outgrown-promise-is-kept"));
        if let Some(what) = outgrown.or_else(|| self.broken_promise(&promise)) {
            // The record also stops the next start, whichever peer connects first then.
            let record = if outgrown.is_some() { Promise::of_log(NEVER_KEPT) } else { promise };
            self.promises.learn(disk, &record);
            let fault = self.rollback_fault(&format!("node {peer}"), what);
            self.record_and_halt(fault, out);
        }
    }

    /// Records that a peer has voted for this node.
    pub(super) fn record_vote(&mut self, peer: NodeId, term: Term) {
        if let Some(incarnation) = self.links.incarnation(peer) {
            let own = self.config.raft.id;
            self.promises.learn(incarnation.disk, &Promise::of_vote(term, own));
        }
    }

    /// As a leader, records the committed part of what a follower has acknowledged. The rest may
    /// rightly be truncated from its log.
    pub(super) fn record_match(&mut self, peer: NodeId) {
        if self.role != Role::Leader {
            return;
        }
        let Some(raft) = self.member.as_ref().map(|member| member.replica.raft()) else { return };
        let (matched, commit) = (raft.matched().find(|(id, _)| *id == peer), raft.status().commit);
        if let (Some((_, matched)), Some(incarnation)) = (matched, self.links.incarnation(peer)) {
            let most = if planted!("uncommitted-ack-is-remembered") { matched } else { commit };
            self.promises.learn(incarnation.disk, &Promise::of_log(matched.min(most)));
        }
    }

    /// Sends the peers the promise of this node's disk if it has grown, and stores the promises of
    /// all disks.
    pub(super) fn publish_promises(&mut self, out: &mut Actions<S>) {
        let (Some(member), Some(identity)) = (&self.member, self.identity) else { return };
        let raft = member.replica.raft();
        let own = raft.promise();
        let members: alloc::vec::Vec<DiskId> =
            raft.acquaintances().values().map(|member| member.disk).chain([identity.disk]).collect();
        if self.promises.announced.learn(&own) {
            let promise = self.promises.announced;
            self.promises.learn(identity.disk, &promise);
            self.broadcast(&PeerMessage::Promised { disk: identity.disk, promise }, out);
        }
        self.promises.known.retain(|disk, _| members.contains(disk));
        if self.promises.file == FileState::Failed {
            self.promises.file = FileState::Idle;
        }
        self.write_promises(out);
    }

    fn write_promises(&mut self, out: &mut Actions<S>) {
        let Some(identity) = self.identity else { return };
        let promises = &mut self.promises;
        if promises.file != FileState::Idle
            || !promises.is_dirty
            || !promises.is_open
            || planted!("promises-are-not-written")
        {
            return;
        }
        (promises.file, promises.is_dirty) = (FileState::InProgress, false);
        promises.writes += 1;
        let known = promises.known.iter().map(|(disk, promise)| (*disk, *promise));
        let write = WritePromises::new(&identity, known, promises.writes, promises.in_place);
        out.push(Action::Job(Job::new(Work::WritePromises(write))));
    }

    /// The write of the file has ended.
    pub(super) fn promises_written(&mut self, written: Result<(), DiskError>, out: &mut Actions<S>) {
        self.promises.in_place = written.is_ok();
        self.promises.file = if written.is_ok() { FileState::Idle } else { FileState::Failed };
        if let Err(error) = written {
            self.promises.is_dirty = true;
            self.notices.warn_once(
                format!("could not store the acknowledged state of the members' disks: {error}"),
                out,
            );
        }
    }

    /// Halts as soon as the reason is stored. The node does nothing else from here on.
    fn record_and_halt(&mut self, fault: Fault, out: &mut Actions<S>) {
        self.promises.pending_fault = Some(fault);
        self.halt_once_recorded(out);
    }

    /// Halts if the reason is stored, or cannot be stored.
    pub(super) fn halt_once_recorded(&mut self, out: &mut Actions<S>) {
        self.write_promises(out);
        if self.promises.file != FileState::InProgress {
            self.fault = self.promises.pending_fault.take();
        }
    }

    fn broken_promise(&self, promise: &Promise) -> Option<Forgotten> {
        let member = self.member.as_ref().filter(|_| !planted!("rolled-back-disk-is-welcome"))?;
        member.replica.raft().forgets(promise)
    }

    /// The fault of a rolled-back directory: what it has forgotten, who reports that, and what to
    /// do (`storage_rows` 19).
    fn rollback_fault(&self, witness: &str, what: Forgotten) -> Fault {
        let what = match what {
            Forgotten::Entries { held: NEVER_KEPT, .. } => "has broken a promise to another member".into(),
            Forgotten::Entries { held, last } => {
                format!("had the log up to index {held}, which now ends at {last}")
            }
            Forgotten::Term { promised, now } => format!("had reached term {promised}, but is now at {now}"),
            Forgotten::Vote { term } => {
                format!("had voted in term {term}, but now has another vote or none")
            }
        };
        let own = self.config.raft.id;
        Fault::Fenced(format!(
            "{witness} has a record that this disk {what}: the directory was restored to an \
             earlier state; remove node {own} and add it again with an empty directory; to restore \
             a whole cluster: quorate recover on the newest directory"
        ))
    }

    /// The text that rejects a peer of release 0.1.0 whose handshake names a shorter log than it
    /// has acknowledged. Such a peer cannot check promises itself. The first time is only a
    /// suspicion, because a handshake may be late. The same answer on a connection that was dialled
    /// later is proof.
    pub(super) fn legacy_rollback(&self, incarnation: &Incarnation, facts: &Facts) -> Option<String> {
        let held = self.promises.of(incarnation.disk)?.held;
        let is_legacy = incarnation.announcement.link_level == 0;
        let is_shorter = is_legacy && facts.last < held;
        is_shorter.then(|| {
            format!(
                "the directory of node {id} was restored to an earlier state: its last index is \
                 {}, but node {} has a record of {held}; remove node {id} and add it again with an \
                 empty directory",
                facts.last,
                self.config.raft.id,
                id = facts.node,
            )
        })
    }

    /// Sends the stamp of the entry before an append, once for each position at which the logs are
    /// expected to match. The peer compares it to detect that a term has had two leaders.
    #[cold]
    pub(super) fn send_stamp(&mut self, peer: NodeId, term: Term, previous: LogId, out: &mut Actions<S>) {
        self.links.set_stamped_term(peer, Some(term));
        let raft = self.member.as_ref().map(|member| member.replica.raft());
        if let Some(stamp) = raft.and_then(|raft| raft.stamp_of(previous)) {
            self.send(peer, &PeerMessage::Stamped { at: previous, stamp }, out);
        }
    }

    /// Compares the leader's stamp of the entry at `at` with the local one. If they differ, that
    /// term has had two leaders, and some disk has forgotten a vote.
    #[cold]
    pub(super) fn check_stamp(&mut self, peer: NodeId, at: LogId, stamp: Stamp) {
        let Some(member) = self.member.as_ref().filter(|_| self.is_known_member(peer)) else { return };
        let ours = member.replica.raft().stamp_of(at);
        if ours.is_some_and(|ours| ours != stamp) && !planted!("stamps-are-not-compared") {
            self.fault = Some(Fault::Raft(crate::raft::Fault::TermUsedTwice { leader: peer, at }));
        }
    }
}
