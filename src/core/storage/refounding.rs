//! Disaster recovery: creates a new single-node cluster from the state of a cluster that has permanently lost
//! its majority.

use alloc::string::String;
use core::{fmt, mem};

use super::{
    ClusterId, DiskJob, DiskOp, DiskResult, Formation, Identity, OpenError, Opened, Recovery, SaveSnapshot,
    Settings,
};
use crate::raft::{
    Configuration, Entries, HardState, LogId, LogIndex, Member, Recovered, SnapshotMeta, SnapshotPoint,
    Stamp, Term,
};
use crate::replica::{Relabelled, SESSION_ID_BITS, View};
use crate::time::Millis;

/// The lowest 32 bits of the id of a cluster that goes on from another cluster's state. Every later member knows the id,
/// and so knows that history. If another id has these bits by chance, its only member merely dials its listed peers.
const SUCCESSOR: u32 = 0x5ecc_e550;

/// Makes an id for a [`Refounding`] from a `random` number. The first node of a cluster with such an id asks its
/// listed peers for other clusters before it serves.
pub const fn successor_id(random: u128) -> ClusterId {
    (random ^ random >> 96) << 32 | SUCCESSOR as u128
}

/// Returns whether `cluster` goes on from another cluster's state.
pub(crate) const fn is_successor(cluster: ClusterId) -> bool {
    cluster as u32 == SUCCESSOR
}

/// Returns whether a log with this `index` has [skipped ahead](Remains::skip_ahead). Release 0.1.9 must never run such a log,
/// because it would give other ids to its sessions.
pub(crate) const fn has_skipped(index: LogIndex) -> bool {
    index >> (SESSION_ID_BITS - 1) > 0
}

/// The state that was salvaged from the old cluster, and the addresses of the node that starts the new cluster.
#[derive(Debug)]
pub struct Remains<V> {
    /// The highest term that is known from the old cluster.
    pub term: Term,
    /// The term and index of the last entry that was applied to the state.
    pub last: LogId,
    /// The timestamps of the last applied entry.
    pub stamp: Stamp,
    /// A view of the salvaged state, which is written as the new cluster's snapshot.
    pub view: V,
    /// The address at which other nodes reach this node, as `host:port`.
    pub peer_address: String,
    /// The address at which clients reach this node, as `host:port`.
    pub client_address: String,
}

/// The latest time that a new cluster's position follows, in the year 2112. Its index then stays below 2<sup>53</sup>, so
/// that a 64-bit float holds it exactly, as in JSON and Lua.
const LATEST: Millis = (1 << 52) / 1000;

impl<V: View> Remains<V> {
    /// Moves the state to a position that the old cluster has not reached, so that indexes and terms keep growing as
    /// fencing tokens. `now` is the Unix time in milliseconds.
    ///
    /// The new index is the time in microseconds, and the new term is the time in milliseconds. A cluster gains far less
    /// than an entry per microsecond. So this position also lies beyond that of any cluster that was restored earlier. If
    /// the clock is behind the state's last entry, the time of that entry counts.
    ///
    /// If wrong clocks have left the state's Unix time five seconds or more ahead, the new cluster's time goes back to its clocks.
    pub fn skip_ahead(self, now: Millis) -> Remains<impl View> {
        let time = now.max(self.stamp.unix_ms).min(LATEST);
        let term = time.max(self.term.max(self.last.term).saturating_add(1000));
        let index = (time * 1000).max(self.last.index.saturating_add(1_000_000));
        self.relabel(LogId::new(term, index), Some(now))
    }

    /// Moves the state to the position `last`.
    pub fn skip_to(self, last: LogId) -> Remains<impl View> {
        self.relabel(last, None)
    }

    fn relabel(self, last: LogId, now: Option<Millis>) -> Remains<impl View> {
        let Self { term, stamp, view, peer_address, client_address, .. } = self;
        Remains { term, last, stamp, view: Relabelled::new(view, last, now), peer_address, client_address }
    }
}

impl<V> Remains<V> {
    /// Returns the term, the snapshot metadata and the state for the new cluster. The snapshot's configuration
    /// has this node, with its new disk id, as the only voter.
    fn split(self, identity: &Identity) -> (Term, SnapshotPoint, V) {
        let Self { term, last, stamp, view, peer_address, client_address } = self;
        let member = Member { disk: identity.disk, peer_address, client_address };
        let configuration = Configuration::of_voters([(identity.node, member)].into());
        (term.max(last.term), SnapshotPoint { last, stamp, configuration }, view)
    }
}

/// The stage of a refounding, with the disk job that is running in that stage.
enum Phase<V: View> {
    /// Creating an identity file that names no cluster yet.
    Identity(Recovery, Remains<V>),
    /// Saving the salvaged state as a snapshot.
    Snapshot(SaveSnapshot<V>, Identity, Term),
    /// Writing the vote, the log, and finally the identity with the new cluster's id.
    Log(Formation),
    Done(Result<Identity, OpenError>),
}

/// A disk job that creates a single-node cluster in an empty directory. It writes the snapshot, a vote, an
/// empty log after the snapshot, and finally the identity with the cluster's id. Each file is fsynced before
/// the next is written.
///
/// After a crash midway, the directory either belongs to no cluster or is refused. Only the state comes from
/// the old cluster. The cluster and the disk get new ids, so that nodes of the old and the new cluster refuse
/// each other (disk fault 18 in `storage_rows`), and no vote or acknowledgement counts in both.
pub struct Refounding<V: View> {
    settings: Settings,
    cluster: ClusterId,
    phase: Phase<V>,
}

impl<V: View> fmt::Debug for Refounding<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Refounding").field("cluster", &self.cluster).finish_non_exhaustive()
    }
}

impl<V: View> Refounding<V> {
    /// Creates a job that founds a cluster with the id `cluster`, which must be unique: see [`successor_id`]. `settings` must contain
    /// a new disk id.
    pub fn new(settings: Settings, cluster: ClusterId, remains: Remains<V>) -> Self {
        Self { settings, cluster, phase: Phase::Identity(Recovery::new(settings), remains) }
    }

    /// Returns the identity of the new directory. Call this after the job has finished.
    pub fn take(self) -> Result<Identity, OpenError> {
        match self.phase {
            Phase::Done(outcome) => outcome,
            Phase::Identity(..) | Phase::Snapshot(..) | Phase::Log(_) => Err(OpenError::Unfinished),
        }
    }

    /// Takes the result of the finished job of `phase`, and returns the next phase.
    fn follow(&self, phase: Phase<V>) -> Result<Phase<V>, OpenError> {
        Ok(match phase {
            Phase::Identity(job, remains) => {
                // Refuse a directory that already belongs to a cluster.
                let Opened::Unformed(identity) = job.take()? else { return Err(OpenError::Unfinished) };
                let (term, point, view) = remains.split(&identity);
                let owner = Identity { cluster: Some(self.cluster), ..identity };
                Phase::Snapshot(SaveSnapshot::new(&owner, point, view), identity, term)
            }
            Phase::Snapshot(job, identity, term) => {
                if let Some(why) = job.view_error() {
                    return Err(OpenError::State(why.into()));
                }
                let recovered = after(&identity, term, job.take()?);
                Phase::Log(Formation::new(self.settings, identity, self.cluster, &recovered))
            }
            Phase::Log(job) => Phase::Done(Ok(job.take()?.0)),
            Phase::Done(outcome) => Phase::Done(outcome),
        })
    }
}

/// Returns the Raft state of an empty log that follows `snapshot`. No vote is recorded for `term`, because
/// votes cast in the old cluster do not count in the new cluster.
fn after(identity: &Identity, term: Term, snapshot: SnapshotMeta) -> Recovered {
    Recovered {
        disk: identity.disk,
        vote: HardState { term, vote: None },
        commit: snapshot.id.last.index,
        snapshot: Some(snapshot),
        entries: Entries::empty(),
        life: identity.boots,
    }
}

impl<V: View> DiskJob for Refounding<V> {
    fn next(&mut self, mut last: Option<DiskResult>) -> Option<DiskOp> {
        loop {
            let op = match &mut self.phase {
                Phase::Identity(job, _) => job.next(last.take()),
                Phase::Snapshot(job, ..) => job.next(last.take()),
                Phase::Log(job) => job.next(last.take()),
                Phase::Done(_) => return None,
            };
            if op.is_some() {
                return op;
            }
            let phase = mem::replace(&mut self.phase, Phase::Done(Err(OpenError::Unfinished)));
            self.phase = self.follow(phase).unwrap_or_else(|error| Phase::Done(Err(error)));
        }
    }
}

#[cfg(test)]
mod tests {

    use super::super::testing::MemoryDisk;
    use super::super::tests::{pack, perform, recover, reopen, settings};
    use super::super::*;
    use super::*;
    use crate::raft::{DiskId, Entry, EntryKind, NodeId, Persist, SnapshotSwitch, Status};
    use crate::replica::testing::Tape;
    use crate::replica::{Replay, ReplicaRestorer, ReplicaView, Restored};
    use crate::rng::Rng;

    const OLD: ClusterId = 0xc1;
    const NEW: ClusterId = 0xc2;

    fn new_settings() -> Settings {
        Settings { fresh_disk: DiskId(99), ..settings() }
    }

    fn entry(term: Term, index: LogIndex) -> Entry {
        // The encoding that a replica uses for a write in its log: the tag 1, followed by a one-byte command.
        let data = vec![1, index as u8].into();
        let stamp = Stamp { unix_ms: 1000 + index, cluster_ms: 10 * index };
        Entry { id: LogId::new(term, index), kind: EntryKind::Command, stamp, data }
    }

    fn three_voters() -> Configuration {
        let member = |n: u64| Member {
            disk: DiskId(u128::from(n) + 76),
            peer_address: format!("p:{n}"),
            client_address: format!("c:{n}"),
        };
        Configuration::of_voters((1..=3).map(|n| (NodeId(n), member(n))).collect())
    }

    fn write(disk: &mut MemoryDisk, log: &mut LogWriter, persist: &Persist) {
        let batch = log.persist(persist, pack(&persist.entries));
        perform(disk, &batch);
        log.done(batch.id);
    }

    /// Returns the disk of one node of a three-node cluster. It has a snapshot at index 5, entries up to index
    /// 9, and a commit index of 7.
    fn old() -> MemoryDisk {
        let mut disk = MemoryDisk::default();
        let Ok(Opened::Unformed(identity)) = recover(&mut disk) else { panic!("it is empty") };
        let founding = Recovered::formed(identity.disk, &three_voters());
        let mut log = disk.finish(Formation::new(settings(), identity, OLD, &founding)).take().unwrap().1;
        let persist = |vote, snapshot, entries, commit| Persist { id: 1, vote, snapshot, entries, commit };
        let first: Entries = (2..=6).map(|index| entry(2, index)).collect();
        write(&mut disk, &mut log, &persist(None, None, first.clone(), 5));
        let mut replay = Replay::<Tape>::new(None, None).unwrap();
        replay.apply(&founding.entries).unwrap();
        replay.apply(&first.iter().take(4).cloned().collect()).unwrap();
        let (last, stamp) = (replay.applied(), replay.stamp());
        let owner = Identity { cluster: Some(OLD), ..identity };
        let point = SnapshotPoint { last, stamp, configuration: three_voters() };
        let snapshot = disk.finish(SaveSnapshot::new(&owner, point, replay.view())).take().unwrap();
        let switch = SnapshotSwitch { snapshot, keeps_suffix: true };
        write(&mut disk, &mut log, &persist(None, Some(Box::new(switch)), Entries::empty(), 5));
        let vote = HardState { term: 4, vote: Some(NodeId(2)) };
        let tail = (7..=9).map(|index| entry(3, index)).collect();
        write(&mut disk, &mut log, &persist(Some(vote), None, tail, 7));
        disk
    }

    /// Inspects a directory and returns its content. Asserts that the inspection has modified no file.
    fn look(disk: &mut MemoryDisk) -> Result<(Identity, Recovered, Option<Restored<Tape>>), OpenError> {
        let before: Vec<_> = disk.names().collect();
        let before: Vec<_> = before.into_iter().map(|file| (file, disk.bytes(file))).collect();
        let opened = disk.finish(Recovery::inspecting()).take();
        let opened = opened.map(|opened| {
            let Opened::Formed { identity, recovered, .. } = opened else { panic!("it is a refusal") };
            let restored = recovered.snapshot.clone().map(|meta| {
                let from = FileName::snapshot(meta.id.last);
                let load = LoadSnapshot::new(&identity, meta, from, ReplicaRestorer::new());
                disk.finish(load).take().unwrap()
            });
            (identity, recovered, restored)
        });
        let after: Vec<_> = disk.names().collect();
        let after: Vec<_> = after.into_iter().map(|file| (file, disk.bytes(file))).collect();
        assert_eq!(before, after, "a look changes nothing");
        opened
    }

    /// Returns the state after applying all entries on `disk`, including the uncommitted entries.
    fn everything(disk: &mut MemoryDisk) -> Replay<Tape> {
        let (_, recovered, restored) = look(disk).unwrap();
        let mut replay = Replay::new(recovered.snapshot.as_ref(), restored).unwrap();
        replay.apply(&recovered.entries).unwrap();
        replay
    }

    fn job(replay: &Replay<Tape>) -> Refounding<ReplicaView<Tape>> {
        let remains = Remains {
            term: 4,
            last: replay.applied(),
            stamp: replay.stamp(),
            view: replay.view(),
            peer_address: "new:1".into(),
            client_address: "new:2".into(),
        };
        Refounding::new(new_settings(), NEW, remains)
    }

    #[test]
    fn identity_of_a_log_that_has_skipped_ahead_has_a_version_that_release_0_1_9_refuses() {
        let replay = everything(&mut old());
        let Refounding { phase: Phase::Identity(_, remains), .. } = job(&replay) else { unreachable!() };
        let mut disk = MemoryDisk::default();
        disk.finish(Refounding::new(new_settings(), NEW, remains.skip_ahead(1_800_000_000_000)))
            .take()
            .unwrap();
        let stored = identity::Stored::read(&disk.bytes(FileName::Identity).into(), &mut Vec::new()).unwrap();
        assert_eq!((stored.version, look(&mut disk).unwrap().0.cluster), (3, Some(NEW)));
    }

    #[test]
    fn cluster_rebuilt_from_one_node_has_all_its_data_and_one_voter() {
        let replay = everything(&mut old());
        assert_eq!(replay.applied(), LogId::new(3, 9));
        // The state includes every write after the cluster's initial entry, even the uncommitted writes 8
        // and 9.
        let items: Vec<_> = (2..=9).map(|index| vec![index]).collect();
        assert_eq!(replay.state().items(), items);

        let mut disk = MemoryDisk::default();
        let founded = disk.finish(job(&replay)).take().unwrap();
        disk.lose_unsynced();
        let (identity, recovered, restored) = look(&mut disk).unwrap();
        assert_eq!((founded.cluster, founded.disk, founded.node), (Some(NEW), DiskId(99), NodeId(1)));
        assert_eq!(Identity { boots: founded.boots, ..identity }, founded);
        let snapshot = recovered.snapshot.as_ref().unwrap();
        assert_eq!((snapshot.id.last, snapshot.stamp), (replay.applied(), replay.stamp()));
        let member =
            Member { disk: DiskId(99), peer_address: "new:1".into(), client_address: "new:2".into() };
        assert_eq!(snapshot.configuration, Configuration::of_voters([(NodeId(1), member)].into()));
        assert_eq!((recovered.entries.len(), recovered.commit), (0, 9));
        assert_eq!(recovered.vote, HardState { term: 4, vote: None });
        let restored = Replay::new(Some(snapshot), restored).unwrap();
        assert_eq!(restored.state(), replay.state());
        assert_eq!(restored.state().seed(), replay.state().seed(), "keys keep their order");

        // The new cluster can append entries after the snapshot.
        let mut member = match disk.finish(Recovery::new(new_settings())).take() {
            Ok(Opened::Formed { repair_log, recovered, .. }) => {
                (disk.finish(repair_log).take().unwrap(), recovered)
            }
            other => panic!("{other:?}"),
        };
        let entries: Entries = [entry(5, 10)].into_iter().collect();
        let vote = Some(HardState { term: 5, vote: Some(NodeId(1)) });
        let persist = Persist { id: 1, vote, snapshot: None, entries: entries.clone(), commit: 9 };
        write(&mut disk, &mut member.0, &persist);
        let (_, recovered, _) = look(&mut disk).unwrap();
        assert_eq!((recovered.entries, recovered.vote.term), (entries, 5));
        assert_eq!(recovered.snapshot, member.1.snapshot);
    }

    #[test]
    fn only_node_of_a_rebuilt_cluster_becomes_leader() {
        use crate::raft::{Action, Config, Event, Raft, Role};
        use crate::time::Now;
        let mut disk = MemoryDisk::default();
        disk.finish(job(&everything(&mut old()))).take().unwrap();
        let (_, recovered, _) = look(&mut disk).unwrap();
        let mut now = Now::new(0, 0);
        let mut raft = Raft::new(Config::new(NodeId(1), 1), recovered, now).unwrap();
        let mut events = Vec::new();
        for _ in 0..100 {
            for action in raft.step(now, events.pop().unwrap_or(Event::Wake)) {
                match action {
                    Action::Persist(write) => events.push(Event::Persisted { id: write.id }),
                    Action::WakeAt(time) => now.mono = now.mono.max(time),
                    _ => {}
                }
            }
        }
        let Status { role, term, commit, last, .. } = raft.status();
        assert_eq!((role, term, commit, last), (Role::Leader, 5, 10, LogId::new(5, 10)));
    }

    #[test]
    fn crash_during_a_cluster_rebuild_leaves_no_partial_state() {
        let replay = everything(&mut old());
        let mut whole = 0;
        for seed in 0..20 {
            let rng = &mut Rng::stream(seed, 9);
            for stop in 0.. {
                let mut disk = MemoryDisk::default();
                let mut fuel = stop;
                let finished = disk.run(&mut job(&replay), &mut fuel);
                disk.crash(rng);
                match disk.finish(Recovery::new(new_settings())).take() {
                    Ok(Opened::Formed { .. }) => {
                        let found = everything(&mut disk);
                        assert_eq!(found.applied(), replay.applied());
                        assert_eq!(found.state(), replay.state(), "seed {seed}, {stop}");
                        whole += usize::from(!finished);
                    }
                    Ok(Opened::Unformed(_)) | Err(OpenError::IdentityLost) => {
                        assert!(!finished, "seed {seed}: it was done, and is lost");
                    }
                    Err(error) => panic!("seed {seed}, {stop}: {error}"),
                }
                if finished {
                    break;
                }
            }
        }
        assert!(whole > 0, "the identity is synced before the job knows");
    }

    #[test]
    fn inspecting_a_directory_never_modifies_it() {
        let mut empty = MemoryDisk::default();
        assert!(matches!(look(&mut empty), Err(OpenError::Unformed)));
        let mut unformed = MemoryDisk::default();
        recover(&mut unformed).unwrap();
        assert!(matches!(look(&mut unformed), Err(OpenError::Unformed)));
        let mut torn = old();
        let (_, whole, _) = look(&mut torn).unwrap();
        let at = torn.bytes(FileName::Segment(1)).iter().rposition(|byte| *byte != 0).unwrap();
        torn.spoil(FileName::Segment(1), |bytes| bytes[at] ^= 1);
        let (identity, recovered, _) = look(&mut torn).unwrap();
        assert_eq!(identity.node, NodeId(1), "of whatever node");
        assert!(recovered.entries.len() < whole.entries.len(), "a torn tail is left out, and left alone");
        assert!(reopen(&mut torn).notes[0].contains("cut at offset"));
    }

    #[test]
    fn cluster_rebuild_fails_on_a_disk_error_or_an_occupied_directory() {
        let replay = everything(&mut old());
        for (full, fail_syncs) in [(true, false), (false, true)] {
            let mut disk = MemoryDisk::default();
            (disk.full, disk.fail_syncs) = (full, fail_syncs);
            let refused = disk.finish(job(&replay)).take();
            assert!(matches!(refused, Err(OpenError::Disk(_))), "{refused:?}");
        }
        let mut used = old();
        let before = used.bytes(FileName::Identity);
        assert!(used.finish(job(&replay)).take().is_err());
        assert_eq!(used.bytes(FileName::Identity), before);
    }
}
