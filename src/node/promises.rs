//! Detects disks that were restored to an earlier state. Nodes remember what each other's disks
//! have promised ([`Promise`]) and store it. They send it back first on each new connection. A node
//! whose own disk lacks something of that halts. None of its votes or acknowledgements counts
//! before it has received this information, because a connection keeps the order of frames.
//!
//! A sole voter commits by itself, so after it was set back its log can outgrow what it had promised.
//! Therefore a promise from before this process is compared with the disk as this process found it. A
//! member that such a node has forgotten is refused, and replies with the promise.
//!
//! So each node judges only itself. It compares a promise, which never expires, with its current
//! data, so messages may be arbitrarily late. Release 0.1.0 neither sends nor understands promises.
//! For such a node the other side still judges the handshake ([`Node::suspects`]).

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;

use super::job::Work;
use super::links::Speaker;
use super::{Action, Actions, Fault, Job, LinkId, Node};
use crate::codec::peer::{Facts, PeerMessage};
use crate::raft::{DiskId, Forgotten, HardState, LogId, LogIndex, NodeId, Promise, Raft, Role, Stamp, Term};
use crate::replica::StateMachine;
use crate::storage::{DiskError, FoundPromises, WritePromises};

/// What is known of all disks.
#[derive(Debug, Default)]
pub(super) struct Promises {
    known: BTreeMap<DiskId, Promise>,
    /// What peers were told last of the own disk.
    told: Promise,
    /// The file as it was read, until it is known whose it has to be.
    found: Option<FoundPromises>,
    /// It was read, and counts.
    is_open: bool,
    /// Some of it is not in the file, and not on its way there.
    is_news: bool,
    /// The file can be written in place.
    in_place: bool,
    /// How often it was written.
    writings: u64,
    file: File,
    /// What the disk held when this process began: its term, vote and last index.
    at_start: (HardState, LogIndex),
    /// Whether this node could commit alone then.
    began_alone: bool,
    /// The first connection of this process to each disk, up to [`MAX_MET`] of them.
    met: BTreeMap<DiskId, LinkId>,
}

/// The most disks whose first connection is remembered. Further ones count as met before.
const MAX_MET: usize = 1024;

/// The promise that a node stores of its own disk once it was found out. No log can keep it.
const NEVER_KEPT: LogIndex = LogIndex::MAX;

/// What goes on at the file.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum File {
    #[default]
    Idle,
    UnderWay,
    /// The last write failed. Tried again later.
    Failed,
}

impl Promises {
    /// Adds what somebody knows of a disk.
    fn learn(&mut self, disk: DiskId, promise: &Promise) {
        self.is_news |= self.known.entry(disk).or_default().learn(promise);
    }

    /// Notes what a process begins with.
    pub(super) fn begin(&mut self, raft: &Raft, own: NodeId, vote: HardState) {
        self.at_start = (vote, raft.status().last.index);
        self.began_alone = raft.configuration().voters == [own];
    }

    /// Whether this process has promised nothing to `witness`, except on the connection `link`.
    fn is_first(&self, witness: DiskId, link: Option<LinkId>) -> bool {
        self.met.get(&witness).map_or(self.met.len() < MAX_MET, |first| Some(*first) == link)
    }

    fn of(&self, disk: DiskId) -> Option<&Promise> {
        self.known.get(&disk)
    }
}

impl<S: StateMachine> Node<S> {
    /// The file is read, before or after the directory is.
    pub(super) fn promises_read(&mut self, found: Result<FoundPromises, DiskError>, out: &mut Actions<S>) {
        // A file that cannot be read is made anew: what peers say of this disk is heard all the same.
        if let Err(error) = &found {
            self.complain(format!("could not read the stored promises of the members' disks: {error}"), out);
        }
        self.promises.found = Some(found.unwrap_or_default());
        self.open_promises();
    }

    /// Takes the file for what it says, when both it and the core are there. Until then this node says nothing to anybody.
    pub(super) fn open_promises(&mut self) {
        let (Some(identity), Some(_)) = (self.identity, &self.member) else { return };
        let Some(found) = self.promises.found.take() else { return };
        for (disk, promise) in found.open(&identity) {
            self.promises.learn(disk, &promise);
        }
        self.promises.in_place = found.is_whole();
        self.promises.is_news = false;
        self.promises.is_open = true;
        self.links.hurry(self.now.mono);
        if let Some(what) = self.promises.of(identity.disk).and_then(|promise| self.forgets(promise)) {
            self.fault = Some(self.set_back("this directory itself", what));
        }
    }

    /// Whether this node knows what its disk has promised, as far as that is written down here.
    pub(super) fn knows_promises(&self) -> bool {
        self.promises.is_open
    }

    /// Whether they are being written down.
    pub(super) fn writes_promises(&self) -> bool {
        self.promises.file == File::UnderWay
    }

    /// The first words on a new connection: what the peer's disk has promised, and what this node's has.
    pub(super) fn exchange_promises(
        &mut self,
        peer: NodeId,
        (disk, link): (DiskId, LinkId),
        out: &mut Actions<S>,
    ) {
        if self.promises.is_first(disk, None) {
            self.promises.met.insert(disk, link);
        }
        if let Some(&promise) = self.promises.of(disk).filter(|_| !planted!("promises-are-not-given-back")) {
            self.send(peer, &PeerMessage::Promised { disk, promise }, out);
        }
        if let (Some(member), Some(identity)) = (&self.member, self.identity) {
            let (disk, promise) = (identity.disk, member.replica.raft().promise());
            self.send(peer, &PeerMessage::Promised { disk, promise }, out);
        }
    }

    /// Answers the refusal of a member with what its disk has promised.
    pub(super) fn remind(&mut self, link: LinkId, peer: NodeId, out: &mut Actions<S>) {
        let disk = self.replica().and_then(|replica| Some(replica.raft().acquaintances().get(&peer)?.disk));
        if let Some((disk, &promise)) = disk.and_then(|disk| Some((disk, self.promises.of(disk)?))) {
            self.say(link, &PeerMessage::Promised { disk, promise }, out);
        }
    }

    /// Whether the disk `witness` may be a member's that this node has forgotten. A sole voter that
    /// was set back looks healthy to itself, so it cannot tell that from a removal before its start.
    pub(super) fn may_have_forgotten(&self, witness: DiskId) -> bool {
        planted!("sole-voter-stops-its-witnesses" => return false);
        self.promises.began_alone && self.promises.is_first(witness, None)
    }

    /// A peer says what a disk has promised: its own, or this node's.
    #[cold]
    pub(super) fn promised(
        &mut self,
        peer: NodeId,
        link: LinkId,
        disk: DiskId,
        promise: Promise,
        out: &mut Actions<S>,
    ) {
        let Some(speaker) = self.links.speaker(peer) else { return };
        self.reminded(peer, (speaker.disk, link), disk, promise, out);
        if speaker.disk == disk && self.counts(peer) {
            self.promises.learn(disk, &promise);
        }
    }

    /// Halts if `disk` is this node's, and does not keep the promise that it gave to `witness`.
    pub(super) fn reminded(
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
        if let Some(what) = outgrown.or_else(|| self.forgets(&promise)) {
            // The record stops the next start too, whichever peer that meets first.
            let record = if outgrown.is_some() { Promise::of_log(NEVER_KEPT) } else { promise };
            self.promises.learn(disk, &record);
            let fault = self.set_back(&format!("node {peer}"), what);
            self.condemn(fault, out);
        }
    }

    /// A follower has given this node its vote.
    pub(super) fn promised_vote(&mut self, peer: NodeId, term: Term) {
        if let Some(speaker) = self.links.speaker(peer) {
            let own = self.config.raft.id;
            self.promises.learn(speaker.disk, &Promise::of_vote(term, own));
        }
    }

    /// A leader remembers what a follower has proved to have: the committed part of what it acknowledged. The rest may
    /// rightly be cut off its log.
    pub(super) fn remember(&mut self, peer: NodeId) {
        if self.role != Role::Leader {
            return;
        }
        let Some(raft) = self.member.as_ref().map(|member| member.replica.raft()) else { return };
        let (matched, commit) = (raft.matched().find(|(id, _)| *id == peer), raft.status().commit);
        if let (Some((_, matched)), Some(speaker)) = (matched, self.links.speaker(peer)) {
            let most = if planted!("uncommitted-ack-is-remembered") { matched } else { commit };
            self.promises.learn(speaker.disk, &Promise::of_log(matched.min(most)));
        }
    }

    /// Tells the peers what this node's disk has promised by now, if that is more than they know, and writes down what is known
    /// of all disks.
    pub(super) fn keep_promises(&mut self, out: &mut Actions<S>) {
        let (Some(member), Some(identity)) = (&self.member, self.identity) else { return };
        let raft = member.replica.raft();
        let own = raft.promise();
        let members: alloc::vec::Vec<DiskId> =
            raft.acquaintances().values().map(|member| member.disk).chain([identity.disk]).collect();
        if self.promises.told.learn(&own) {
            let promise = self.promises.told;
            self.promises.learn(identity.disk, &promise);
            self.broadcast(&PeerMessage::Promised { disk: identity.disk, promise }, out);
        }
        self.promises.known.retain(|disk, _| members.contains(disk));
        if self.promises.file == File::Failed {
            self.promises.file = File::Idle;
        }
        self.write_promises(out);
    }

    fn write_promises(&mut self, out: &mut Actions<S>) {
        let Some(identity) = self.identity else { return };
        let promises = &mut self.promises;
        if promises.file != File::Idle
            || !promises.is_news
            || !promises.is_open
            || planted!("promises-are-not-written")
        {
            return;
        }
        (promises.file, promises.is_news) = (File::UnderWay, false);
        promises.writings += 1;
        let known = promises.known.iter().map(|(disk, promise)| (*disk, *promise));
        let write = WritePromises::new(&identity, known, promises.writings, promises.in_place);
        out.push(Action::Job(Job::new(Work::WritePromises(write))));
    }

    /// The file is written, or not.
    pub(super) fn promises_written(&mut self, written: Result<(), DiskError>, out: &mut Actions<S>) {
        self.promises.in_place = written.is_ok();
        self.promises.file = if written.is_ok() { File::Idle } else { File::Failed };
        if let Err(error) = written {
            self.promises.is_news = true;
            self.complain(format!("could not store the promises of the members' disks: {error}"), out);
        }
    }

    /// This node is to halt as soon as the reason is written down. It does nothing else from now on.
    fn condemn(&mut self, fault: Fault, out: &mut Actions<S>) {
        self.condemned = Some(fault);
        self.go_down(out);
    }

    /// Halts, if the reason is written down or cannot be.
    pub(super) fn go_down(&mut self, out: &mut Actions<S>) {
        self.write_promises(out);
        if self.promises.file != File::UnderWay {
            self.fault = self.condemned.take();
        }
    }

    fn forgets(&self, promise: &Promise) -> Option<Forgotten> {
        let member = self.member.as_ref().filter(|_| !planted!("rolled-back-disk-is-welcome"))?;
        member.replica.raft().forgets(promise)
    }

    /// `storage_rows` 19: what this directory has forgotten, who says so, and what to do.
    fn set_back(&self, witness: &str, what: Forgotten) -> Fault {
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

    /// Whether a peer of release 0.1.0, which hears no evidence, says that its log is shorter than it has proved. Once is a
    /// suspicion, for a handshake may be late; that it says so again, asked later, is proof.
    pub(super) fn suspects(&self, speaker: &Speaker, facts: &Facts) -> Option<String> {
        let held = self.promises.of(speaker.disk)?.held;
        let is_silent = speaker.said.link_level == 0;
        let back = is_silent && facts.last < held;
        back.then(|| {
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

    /// Says by its clocks which entry comes before those of an append, once for each place at which the logs are to agree: the
    /// peer finds out there that a term has had two leaders.
    #[cold]
    pub(super) fn vouch(&mut self, peer: NodeId, term: Term, previous: LogId, out: &mut Actions<S>) {
        self.links.vouch(peer, Some(term));
        let raft = self.member.as_ref().map(|member| member.replica.raft());
        if let Some(stamp) = raft.and_then(|raft| raft.stamp_of(previous)) {
            self.send(peer, &PeerMessage::Stamped { at: previous, stamp }, out);
        }
    }

    /// A leader says which clocks the entry at `at` has in its log. If they are others here, two leaders have had that term, and
    /// one disk has forgotten a vote.
    #[cold]
    pub(super) fn stamped(&mut self, peer: NodeId, at: LogId, stamp: Stamp) {
        let Some(member) = self.member.as_ref().filter(|_| self.counts(peer)) else { return };
        let ours = member.replica.raft().stamp_of(at);
        if ours.is_some_and(|ours| ours != stamp) && !planted!("stamps-are-not-compared") {
            self.fault = Some(Fault::Raft(crate::raft::Fault::TermUsedTwice { leader: peer, at }));
        }
    }
}
