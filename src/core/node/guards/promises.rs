//! Detects a data directory that was rolled back to an earlier state, for example by restoring it from a
//! backup.
//!
//! # The problem
//!
//! Raft assumes that a disk keeps what it has acknowledged. An operator breaks that assumption by restoring
//! one node from a backup of its files, or by reverting a virtual machine. The restored directory has valid
//! checksums and a consistent log, so the node cannot tell from its own files that anything is wrong.
//!
//! For example, a write is committed on nodes 1 and 3, while node 2 lags. Node 3 is rolled back, and node 1
//! crashes. Nodes 2 and 3 are a majority, and elect a leader that lacks the acknowledged write. A node that
//! has forgotten its vote can also vote twice in one term, so that the term has two leaders.
//!
//! The evidence must therefore be on other disks. Every node remembers the *acknowledged state* of each
//! member's disk: its latest term, its vote in that term, and the index of its last committed entry. The code
//! calls this a [`Promise`]. On a sound disk the acknowledged state only grows, so a record of it stays true
//! for ever. A disk that has less than any record says was rolled back.
//!
//! # A rollback, step by step
//!
//! Node 1 leads in term 1.
//!
//! 1. An operator stops node 3, whose log ends at index 6, copies its directory, and starts it again.
//! 2. The cluster commits entries up to index 24, and node 3 has them on its disk.
//! 3. Once a second, each node sends its acknowledged state to its peers if it has grown. Node 3 reports term
//!    1, its vote for node 1, and index 24. Nodes 1 and 2 write that to the file `promises` in their own
//!    directories.
//! 4. The operator replaces node 3's directory with the copy, and starts the node. Recovery finds an intact
//!    log that ends at index 6.
//! 5. Node 3 connects to node 1. Node 1's first message after the handshake is its record of node 3's disk:
//!    term 1, index 24.
//! 6. Node 3 compares the record with its log, and finds that entries are missing. It handles no further
//!    message, so it neither votes nor acknowledges anything. It writes the record to its own `promises`
//!    file, and halts with exit code 4.
//!
//! If the operator starts node 3 again, it finds the record in its own file, and halts before it contacts a
//! peer.
//!
//! With self-repair, node 3 does not halt. It moves its files aside, and asks to be replaced under a new disk
//! id. Only a node that started as the only voter still halts, because it may have acknowledged writes on its
//! own.
//!
//! # The rules
//!
//! Parentheses name the other files that enforce or test a rule, and the planted bugs that remove it.
//!
//! **1. On each new connection, a node first sends the peer its record of the peer's disk.** A connection
//! delivers messages in order. So the peer has checked itself before it can answer a vote request or an
//! append on that connection. (`promises-are-not-given-back`)
//!
//! **2. A node halts if its disk has less than a record says:** a log that ends before the recorded index, an
//! earlier term, or the same term without the recorded vote. Each node checks only itself, against its
//! current data, so a record may arrive arbitrarily late without causing a false alarm. (`raft/promise.rs`;
//! `rolled-back-disk-is-welcome`, `forgotten-entries-are-forgiven`, `forgotten-term-is-forgiven`,
//! `forgotten-vote-is-forgiven`)
//!
//! **3. The records are stored on disk.** Directories are often restored while the whole cluster is stopped,
//! and records in memory would be gone by then. A node also stores them when it stops. The file has two
//! halves that are overwritten in turn, so a torn write leaves the previous version. An unreadable file does
//! not prevent a start, because it is only additional evidence. (`storage/promises.rs`;
//! `promises-are-not-written`)
//!
//! **4. Only committed entries are recorded.** A new leader may rightly cut uncommitted entries from a
//! follower's log, even if the follower has acknowledged them. That follower must not look rolled back.
//! (`uncommitted-ack-is-remembered`)
//!
//! **5. Followers compare the time of an entry with the leader's, besides its index and term.** If a rollback
//! has gone undetected and a term has had two leaders, two different entries can have the same index and
//! term, and Raft would take them for the same. A follower that finds different times halts.
//! (`stamps-are-not-compared`)
//!
//! ## A node that was once the only voter
//!
//! Every restored or recovered cluster begins with one voter. If that node is later rolled back to this time,
//! it believes that it is the whole cluster. It elects itself, commits alone, and treats the real members as
//! strangers. That needs three more rules.
//!
//! **6. A node that started as the only voter compares a record with the disk as it was at the start.** Its
//! log grows without any peer, and may soon be longer than the record says, although the entries are
//! different ones. This applies to the first connection with each peer, whose record must be older than the
//! process. (`outgrown-promise-is-kept`)
//!
//! **7. A node listens to the record of a peer that it rejects,** if the peer belongs to the same cluster.
//! The members that it has forgotten are the only *witnesses* of the rollback, and reply to the rejection
//! with their records. That also holds on a connection that the node has dialled itself: a restored node dials
//! its listed peers, and may always do so before they dial it. (`node/wiring/handshake.rs`; `refused-witness-is-not-heard`)
//!
//! **8. A rejection by such a node halts no peer that it has not met as a member since its start.** A node
//! normally halts when it learns that it was removed from the cluster. Here the healthy members would halt,
//! and the rolled-back node would survive. The price is that a removed node which hears only from a sole voter
//! may keep running, without serving. (`sole-voter-stops-its-witnesses`)
//!
//! ## A wiped or copied directory
//!
//! **9. A member is a node id together with a disk id.** A new directory gets a new disk id. So a node whose
//! directory was wiped does not count as the member, whose votes and entries it lacks. It has to be added
//! again. (`node/belonging/greeting.rs`, `node/wiring/peers.rs`; `wiped-disk-is-welcome`, `stranger-counts`)
//!
//! **10. Of two running processes with the same disk id, the later one is rejected.** Both could vote in the
//! same term. When a second process connects, the peer pings the first. If the first answers, the second is a
//! copy. If not, the second is an ordinary restart, and takes over the connection.
//! (`node/guards/duplicates.rs`; `copy-replaces-its-original`)
//!
//! # What cannot be detected
//!
//! Detection needs a reachable node that knows better. Records are sent and stored once a second, outside the
//! path of a write, so a rollback by a very short time can go unnoticed. `docs/guarantees.md` lists all cases
//! in which a write can then be lost.
//!
//! A copy that knows only peers which have since left the cluster is never told that it is out of date. It
//! finds no leader, and so accepts no writes.
//!
//! # The rejected alternatives
//!
//! **Relying on what the leader knows** costs nothing, because a leader already tracks how far each
//! follower's log matches. But that knowledge is only in the memory of one process, so a restart of the
//! leader erases it.
//!
//! **Letting the peer judge the handshake** is simpler than returning a record: the handshake names the
//! node's last index, and the peer compares that with its record. But a handshake can be delayed, and the
//! peer may have learned a newer index since, so a sound node can look rolled back.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;

use crate::codec::peer::PeerMessage;
use crate::node::context::{Context, Scene};
use crate::node::files::job::Work;
use crate::node::outbox::Outbox;
use crate::node::{Fault, LinkId};
use crate::raft::{DiskId, Forgotten, HardState, LogId, LogIndex, NodeId, Promise, Raft, Stamp, Term};
use crate::replica::StateMachine;
use crate::storage::{DiskError, FoundPromises, WritePromises};

/// The acknowledged state (term, vote and committed entries) that this node knows of each member's disk, and
/// the state of the file that stores it.
#[derive(Debug, Default)]
pub(in crate::node) struct Promises {
    known: BTreeMap<DiskId, Promise>,
    /// The acknowledged state of this node's own disk, as it was last sent to the peers.
    announced: Promise,
    /// The raw contents of the file. They are held here until recovery has read the directory's identity, which
    /// is needed to verify them.
    found: Option<FoundPromises>,
    /// Whether the file has been read and merged into `known`.
    is_open: bool,
    /// Whether `known` has changed since the last write of the file began.
    is_dirty: bool,
    /// Whether the file exists at its full length, so that the next write can overwrite it in place.
    in_place: bool,
    /// The number of writes of the file that this process has started.
    writes: u64,
    file: FileState,
    /// The term, the vote and the last log index that the disk held when this process started.
    at_start: (HardState, LogIndex),
    /// Whether this node was the only voter when this process started, so that it could commit entries without
    /// any peer.
    began_alone: bool,
    /// The first connection that this process had to each peer, by the peer's disk id. Holds at most
    /// [`MAX_FIRST_LINKS`] entries.
    first_links: BTreeMap<DiskId, LinkId>,
    /// The disk ids of the peers that were known members when this process accepted their handshake. Only
    /// filled if this node started as the only voter.
    met_as_members: BTreeSet<DiskId>,
    /// The fault for a detected rollback. The node halts with it as soon as the evidence is stored on disk.
    pending_fault: Option<Fault>,
}

/// The maximum number of peer disks whose first connection is remembered. Any further disk is treated as if it
/// had been connected before.
const MAX_FIRST_LINKS: usize = 1024;

/// A log index that no log can reach. After detecting a rollback, a node can store it as the acknowledged index
/// of its own disk, so that every later start fails the check too.
const NEVER_KEPT: LogIndex = LogIndex::MAX;

/// The progress of writing the file that stores the disks' acknowledged state.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum FileState {
    #[default]
    Idle,
    InProgress,
    /// The last write of the file failed. It is retried at the next once-a-second housekeeping.
    Failed,
}

impl Promises {
    /// Returns the last committed entry that `disk` is known to hold.
    #[cfg(test)]
    pub(in crate::node) fn held_by(&self, disk: DiskId) -> Option<LogIndex> {
        self.of(disk).map(|it| it.held)
    }

    /// Merges `promise` into the known acknowledged state of `disk`, and marks the file as dirty if that adds
    /// anything.
    fn learn(&mut self, disk: DiskId, promise: &Promise) {
        self.is_dirty |= self.known.entry(disk).or_default().learn(promise);
    }

    /// Records the term, the vote and the last log index with which this process starts, and whether this node
    /// is the only voter.
    pub(in crate::node) fn begin(&mut self, raft: &Raft, own: NodeId, vote: HardState) {
        self.at_start = (vote, raft.status().last.index);
        self.began_alone = raft.configuration().voters == [own];
    }

    /// Returns whether this process has had no connection to the disk `witness` other than `link`. If so, the
    /// record that the peer sends at the start of `link` dates from before this process started.
    fn is_first(&self, witness: DiskId, link: Option<LinkId>) -> bool {
        self.first_links
            .get(&witness)
            .map_or(self.first_links.len() < MAX_FIRST_LINKS, |first| Some(*first) == link)
    }

    fn of(&self, disk: DiskId) -> Option<&Promise> {
        self.known.get(&disk)
    }

    /// Returns whether this node was the only voter when this process started.
    pub(in crate::node) const fn began_alone(&self) -> bool {
        self.began_alone
    }

    /// Returns whether the file of acknowledged state has been read and merged.
    pub(in crate::node) fn is_open(&self) -> bool {
        self.is_open
    }

    /// Returns whether a write of the file of acknowledged state is in progress.
    pub(in crate::node) fn is_writing(&self) -> bool {
        self.file == FileState::InProgress
    }

    /// Returns whether the disk `witness` may belong to a member that this node has forgotten through a
    /// rollback. This node's rejection must then not halt that peer.
    ///
    /// A node that was rolled back to a time when it was the only voter looks healthy to itself. It cannot tell
    /// a forgotten member from a node that was removed before this process started. It can only be sure about
    /// peers that it has accepted as members since it started. Accepting a peer as a guest proves nothing: a
    /// node accepts any peer whose log may be newer, and that is true of most peers while its commit index
    /// catches up after a start.
    pub(in crate::node) fn may_have_forgotten(&self, witness: DiskId) -> bool {
        planted!("sole-voter-stops-its-witnesses" => return false);
        self.began_alone && !self.met_as_members.contains(&witness)
    }

    /// Returns whether this node has detected that it was rolled back, and is only waiting for the evidence to
    /// be stored before it halts.
    #[inline]
    pub(in crate::node) fn is_halting(&self) -> bool {
        self.pending_fault.is_some()
    }

    /// Handles the result of reading the file of acknowledged state. The read may finish before or after
    /// recovery.
    pub(in crate::node) fn promises_read<S: StateMachine>(
        &mut self,
        found: Result<FoundPromises, DiskError>,
        out: &mut Outbox<S>,
    ) {
        // An unreadable file is not fatal. It is written again later, and the peers still report what this disk
        // has acknowledged.
        if let Err(error) = &found {
            out.warn_once(format!(
                "could not read the stored acknowledged state of the members' disks: {error}"
            ));
        }
        self.found = Some(found.unwrap_or_default());
    }

    /// Merges the stored acknowledged state, and halts if this node's own disk holds less than the file records
    /// for it.
    ///
    /// Does nothing until the file has been read and the replica exists. A member accepts no connection before
    /// this check. Returns whether the check has run, so that the peers can be dialled.
    pub(in crate::node) fn open_promises<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) -> bool {
        let (Some(identity), Some(_)) = (cx.node.identity, &cx.member) else { return false };
        let Some(found) = self.found.take() else { return false };
        for (disk, promise) in found.open(&identity) {
            self.learn(disk, &promise);
        }
        self.in_place = found.is_whole();
        self.is_dirty = false;
        self.is_open = true;

        if let Some(what) =
            self.of(identity.disk).and_then(|promise| self.broken_promise(promise, cx.scene()))
        {
            let fault = self.rollback_fault("this directory itself", what, cx);
            cx.out.halt(fault);
        }
        true
    }

    /// Sends the first messages on a new connection: what this node knows that the peer's disk has
    /// acknowledged, and what this node's own disk has acknowledged. The first message lets the peer detect its
    /// own rollback.
    pub(in crate::node) fn exchange_promises<S: StateMachine>(
        &mut self,
        peer: NodeId,
        (disk, link): (DiskId, LinkId),
        cx: &mut Context<'_, S>,
    ) {
        if self.is_first(disk, None) {
            self.first_links.insert(disk, link);
        }
        if self.began_alone && cx.scene().is_known_member(peer) {
            self.met_as_members.insert(disk);
        }
        if let Some(&promise) = self.of(disk).filter(|_| !planted!("promises-are-not-given-back")) {
            cx.out.send(cx.links, peer, &PeerMessage::Promised { disk, promise });
        }
        if let (Some(member), Some(identity)) = (&cx.member, cx.node.identity) {
            let (disk, promise) = (identity.disk, member.replica.raft().promise());
            cx.out.send(cx.links, peer, &PeerMessage::Promised { disk, promise });
        }
    }

    /// Replies to a member that has rejected this node with what that member's disk has acknowledged. The
    /// member may have forgotten this node because it was rolled back, and this record lets it find that out.
    pub(in crate::node) fn return_promise<S: StateMachine>(
        &mut self,
        link: LinkId,
        peer: NodeId,
        cx: &mut Context<'_, S>,
    ) {
        let disk = cx.replica().and_then(|replica| Some(replica.raft().acquaintances().get(&peer)?.disk));
        if let Some((disk, &promise)) = disk.and_then(|disk| Some((disk, self.of(disk)?))) {
            cx.out.send_on(link, &PeerMessage::Promised { disk, promise });
        }
    }

    /// Handles a peer's report of what `disk` has acknowledged. If `disk` is this node's, checks it for a
    /// rollback. If `disk` is the peer's own and the peer is a member, remembers the report.
    #[cold]
    pub(in crate::node) fn promise_received<S: StateMachine>(
        &mut self,
        peer: NodeId,
        link: LinkId,
        disk: DiskId,
        promise: Promise,
        cx: &mut Context<'_, S>,
    ) {
        let Some(incarnation) = cx.links.incarnation(peer) else { return };
        self.check_promise(peer, (incarnation.disk, link), disk, promise, cx);
        if incarnation.disk == disk && cx.scene().is_known_member(peer) {
            self.learn(disk, &promise);
        }
    }

    /// Halts this node if `disk` is its own disk, and holds less than the peer says it has acknowledged.
    /// `witness` is the peer's disk id.
    ///
    /// Normally `promise` is compared with the current term, vote and log. A node that started as the only
    /// voter needs a second check. For example, it acknowledged index 100, was rolled back to index 80, and has
    /// since committed up to 120 by itself: the current log hides the loss. So on the first connection to
    /// `witness`, the record is also compared with the disk as it was at startup.
    pub(in crate::node) fn check_promise<S: StateMachine>(
        &mut self,
        peer: NodeId,
        (witness, link): (DiskId, LinkId),
        disk: DiskId,
        promise: Promise,
        cx: &mut Context<'_, S>,
    ) {
        if cx.node.identity.is_none_or(|identity| identity.disk != disk) {
            return;
        }
        let (vote, last) = self.at_start;
        let is_older = self.began_alone && self.is_first(witness, Some(link));
        let outgrown =
            promise.forgotten(vote, last).filter(|_| is_older && !planted!("outgrown-promise-is-kept"));
        if let Some(what) = outgrown.or_else(|| self.broken_promise(&promise, cx.scene())) {
            // Store the evidence, so that the next start halts too, whichever peer connects first. If the log
            // has grown past the acknowledged index, the peer's record would pass that check, so store an
            // unreachable index instead.
            let record = if outgrown.is_some() { Promise::of_log(NEVER_KEPT) } else { promise };
            self.learn(disk, &record);
            let fault = self.rollback_fault(&format!("node {peer}"), what, cx);
            self.record_and_halt(fault, cx);
        }
    }

    /// Records, as acknowledged state of the peer's disk, that `peer` has voted for this node in `term`.
    pub(in crate::node) fn record_vote<S: StateMachine>(
        &mut self,
        peer: NodeId,
        term: Term,
        scene: Scene<'_, S>,
    ) {
        if let Some(incarnation) = scene.links.incarnation(peer) {
            let own = scene.node.id();
            self.learn(incarnation.disk, &Promise::of_vote(term, own));
        }
    }

    /// On a leader, records up to which index `peer` has acknowledged the log. Only committed entries count,
    /// because a later leader may legitimately truncate the rest from the follower's log.
    pub(in crate::node) fn record_match<S: StateMachine>(&mut self, peer: NodeId, scene: Scene<'_, S>) {
        if !scene.node.leads() {
            return;
        }
        let Some(raft) = scene.member.as_ref().map(|member| member.replica.raft()) else { return };
        let (matched, commit) = (raft.matched().find(|(id, _)| *id == peer), raft.status().commit);
        if let (Some((_, matched)), Some(incarnation)) = (matched, scene.links.incarnation(peer)) {
            let most = if planted!("uncommitted-ack-is-remembered") { matched } else { commit };
            self.learn(incarnation.disk, &Promise::of_log(matched.min(most)));
        }
    }

    /// Broadcasts the acknowledged state of this node's disk if it has advanced, drops the records of former
    /// members, and writes the file if it is dirty. Called once a second and at shutdown.
    pub(in crate::node) fn publish_promises<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        let (Some(member), Some(identity)) = (&cx.member, cx.node.identity) else { return };
        let raft = member.replica.raft();
        let own = raft.promise();
        let members: alloc::vec::Vec<DiskId> =
            raft.acquaintances().values().map(|member| member.disk).chain([identity.disk]).collect();
        if self.announced.learn(&own) {
            let promise = self.announced;
            self.learn(identity.disk, &promise);
            cx.out.broadcast(cx.links, &PeerMessage::Promised { disk: identity.disk, promise });
        }
        self.known.retain(|disk, _| members.contains(disk));
        if self.file == FileState::Failed {
            self.file = FileState::Idle;
        }
        self.write_promises(cx);
    }

    /// Starts a job that writes the known acknowledged state to the file, if that state has changed and the
    /// file is ready for a write.
    fn write_promises<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        let Some(identity) = cx.node.identity else { return };

        if self.file != FileState::Idle
            || !self.is_dirty
            || !self.is_open
            || planted!("promises-are-not-written")
        {
            return;
        }
        (self.file, self.is_dirty) = (FileState::InProgress, false);
        self.writes += 1;
        let known = self.known.iter().map(|(disk, promise)| (*disk, *promise));
        let write = WritePromises::new(&identity, known, self.writes, self.in_place);
        cx.out.start(Work::WritePromises(write));
    }

    /// Handles the result of writing the file of acknowledged state. A failed write is logged and retried
    /// later.
    pub(in crate::node) fn promises_written<S: StateMachine>(
        &mut self,
        written: Result<(), DiskError>,
        out: &mut Outbox<S>,
    ) {
        self.in_place = written.is_ok();
        self.file = if written.is_ok() { FileState::Idle } else { FileState::Failed };
        if let Err(error) = written {
            self.is_dirty = true;
            out.warn_once(format!("could not store the acknowledged state of the members' disks: {error}"));
        }
    }

    /// Starts to store the evidence of a rollback, and halts with `fault` once it is stored. Until then the
    /// node ignores all events except finished jobs, and refuses all requests.
    fn record_and_halt<S: StateMachine>(&mut self, fault: Fault, cx: &mut Context<'_, S>) {
        self.pending_fault = Some(fault);
        self.halt_once_recorded(cx);
    }

    /// Completes a pending halt after a rollback, once the evidence has been written or the write has failed.
    pub(in crate::node) fn halt_once_recorded<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        self.write_promises(cx);
        if let Some(fault) = self.pending_fault.take_if(|_| self.file != FileState::InProgress) {
            cx.out.halt(fault);
        }
    }

    /// Returns which part of the acknowledged state `promise` this node has forgotten, or `None` if it still
    /// has all of it.
    fn broken_promise<S: StateMachine>(&self, promise: &Promise, scene: Scene<'_, S>) -> Option<Forgotten> {
        let member = scene.member.as_ref().filter(|_| !planted!("rolled-back-disk-is-welcome"))?;
        member.replica.raft().forgets(promise)
    }

    /// Builds the fault for a rolled-back directory. Its message says what the disk has forgotten, which node
    /// reports that, and what the operator should do (disk fault test `storage_rows` 19).
    ///
    /// A node that started as the only voter is not repaired. It may have acknowledged writes on its own since
    /// the rollback, and only an operator can decide which history counts.
    fn rollback_fault<S: StateMachine>(
        &mut self,
        witness: &str,
        what: Forgotten,
        cx: &mut Context<'_, S>,
    ) -> Fault {
        let what = match what {
            Forgotten::Entries { held: NEVER_KEPT, .. } => {
                "has lost what it had acknowledged to another member".into()
            }
            Forgotten::Entries { held, last } => {
                format!("had the log up to index {held}, which now ends at {last}")
            }
            Forgotten::Term { promised, now } => format!("had reached term {promised}, but is now at {now}"),
            Forgotten::Vote { term } => {
                format!("had voted in term {term}, but now has another vote or none")
            }
        };
        let own = cx.node.id();
        let finding = format!(
            "{witness} has a record that this disk {what}: the directory was restored to an earlier state"
        );
        if !self.began_alone {
            cx.out.note_loss(finding.clone());
        }
        Fault::Fenced(format!(
            "{finding}; remove node {own} and add it again with an empty directory; to restore \
             a whole cluster: {}",
            cx.node.options.advice.recover("quorate recover on the newest directory")
        ))
    }

    /// Sends `peer` the timestamps of the entry at `previous`, which precedes the next append. This happens
    /// once for each position at which the two logs are expected to match.
    ///
    /// The peer compares the timestamps with those of its own entry, to detect that a term has had two leaders.
    #[cold]
    pub(in crate::node) fn send_stamp<S: StateMachine>(
        &mut self,
        peer: NodeId,
        previous: LogId,
        cx: &mut Context<'_, S>,
    ) {
        let raft = cx.member.as_ref().map(|member| member.replica.raft());
        if let Some(stamp) = raft.and_then(|raft| raft.stamp_of(previous)) {
            cx.out.send(cx.links, peer, &PeerMessage::Stamped { at: previous, stamp });
        }
    }

    /// Compares the leader's timestamps for the entry at `at` with those of the local entry, and halts if they
    /// differ.
    ///
    /// Two different entries with the same term and index mean that the term has had two leaders. That can only
    /// happen if some disk has forgotten its vote.
    #[cold]
    pub(in crate::node) fn check_stamp<S: StateMachine>(
        &mut self,
        peer: NodeId,
        at: LogId,
        stamp: Stamp,
        cx: &mut Context<'_, S>,
    ) {
        let Some(member) = cx.member.as_ref().filter(|_| cx.scene().is_known_member(peer)) else { return };
        let ours = member.replica.raft().stamp_of(at);
        if ours.is_some_and(|ours| ours != stamp) && !planted!("stamps-are-not-compared") {
            cx.out.halt(Fault::Raft(crate::raft::Fault::TermUsedTwice { leader: peer, at }));
        }
    }
}
