//! Applies a log to a state machine without a Raft core. This serves tools that read the data of a stopped
//! node, and a node that replays its log during startup.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use super::apply::Machine;
use super::envelope::Envelope;
use super::hooks::view_to_compare;
use super::snapshot::{ReplicaView, Restored};
use super::{Context, Journaled, Panic, Recheck, StateKind, StateMachine, Supervisor};
use crate::raft::{
    ConfigError, Configuration, Entries, Entry, EntryKind, Fault, LogId, LogIndex, SnapshotMeta, Stamp,
    Version,
};

/// A state machine, with its sessions and clocks, to which log entries are applied without running Raft.
///
/// A `Replay` does not know which entries are committed, and applies every entry that it is given.
#[derive(Debug)]
pub struct Replay<S: StateMachine> {
    pub(super) machine: Machine<S>,
    /// A scratch buffer for the replies of commands, which are discarded.
    replies: Vec<u8>,
    /// The results of a node that [`apply_entry`](Self::apply_entry) must repeat.
    pub(crate) recheck: Option<Box<Recheck>>,
}

/// The result of replaying committed entries on top of a snapshot at startup. `Replica::resume` continues from
/// it.
pub(crate) struct Replayed<S: StateMachine> {
    pub(crate) replay: Replay<S>,
    /// The membership configuration as of the last replayed entry.
    pub(crate) configuration: Configuration,
    /// The total encoded length of the replayed entries, in bytes.
    pub(crate) bytes: u64,
    /// The time that they have taken, in nanoseconds.
    pub(crate) nanos: u64,
    pub(crate) recheck: Recheck,
    /// The panic that has cost the replay its state. It has gone on with an empty one, and without the commands.
    pub(crate) panic: Option<Box<Panic>>,
}

impl<S: StateMachine> Replayed<S> {
    /// Applies the next entry, and compares the state with that from before the restart.
    pub(crate) fn apply(&mut self, entry: &Entry, supervisor: Option<Supervisor>) -> Result<(), Fault> {
        // Without a state, the node still needs the cluster's version and time.
        let is_needed = self.panic.is_none() || matches!(entry.kind, EntryKind::Version | EntryKind::Clock);
        if is_needed && let Err(panic) = self.replay.try_entry(entry, supervisor)? {
            drop(self.replay.machine.give_up_state());
            self.panic.get_or_insert(panic);
        }
        if self.panic.is_none() {
            self.replay.compare(entry.id.index, &mut self.recheck);
        } else {
            self.replay.machine.applied = entry.id;
            self.replay.machine.stamp = entry.stamp;
        }
        Ok(())
    }
}

impl<S: StateMachine> Replay<S> {
    /// Creates a replay that starts from a snapshot, or from the empty state if `snapshot` is `None`.
    /// `restored` is the state that was loaded from `snapshot`.
    ///
    /// # Errors
    ///
    /// Fails if `restored` does not match `snapshot`.
    pub fn new(snapshot: Option<&SnapshotMeta>, restored: Option<Restored<S>>) -> Result<Self, ConfigError> {
        Self::of_kind(StateKind::of_type(), snapshot, restored)
    }

    pub(crate) fn of_kind(
        kind: &StateKind<S>,
        snapshot: Option<&SnapshotMeta>,
        restored: Option<Restored<S>>,
    ) -> Result<Self, ConfigError> {
        Ok(Self {
            machine: Machine::recovered(kind, snapshot, restored)?,
            replies: Vec::new(),
            recheck: None,
        })
    }

    /// Applies `entries`, which must directly follow the last applied entry.
    ///
    /// # Errors
    ///
    /// Fails if there is a gap before an entry, if the cluster's first entry is invalid, or if an entry
    /// requires a newer build.
    pub fn apply(&mut self, entries: &Entries) -> Result<(), Fault> {
        entries.iter().try_for_each(|entry| self.apply_one(entry))
    }

    fn apply_one(&mut self, entry: &Entry) -> Result<(), Fault> {
        self.try_entry(entry, None).map(drop)
    }

    /// Applies the next entry, and lets a `supervisor` catch its panic. The state is then half changed.
    pub(crate) fn try_entry(
        &mut self,
        entry: &Entry,
        supervisor: Option<Supervisor>,
    ) -> Result<Result<(), Box<Panic>>, Fault> {
        self.replies.clear();
        match self.machine.try_entry(supervisor, entry, false, &mut self.replies) {
            Ok(effect) => drop(effect?),
            Err(panic) => return Ok(Err(panic)),
        }
        // No client is waiting during a replay, so garbage can be freed right here instead of in the background.
        drop(self.machine.state.take_garbage());
        Ok(Ok(()))
    }

    /// Applies the next entry. If it `is_watched`, returns the changes that a watcher would get.
    pub fn apply_entry(&mut self, entry: &Entry, is_watched: bool) -> Result<Vec<Journaled>, Fault> {
        self.machine.journal = is_watched.then(Vec::new);
        self.apply_one(entry)?;
        if let Some(mut recheck) = self.recheck.take() {
            self.compare(entry.id.index, &mut recheck);
            self.recheck = Some(recheck);
        }
        Ok(self.machine.journal.take().unwrap_or_default())
    }

    /// Passes the state to `recheck`, if that awaits the entry at `index`, which has just been applied.
    fn compare(&self, index: LogIndex, recheck: &mut Recheck) {
        if recheck.awaited_state() == Some(index) {
            recheck.add_state(index, view_to_compare(self.state()).fingerprint().unwrap_or_default());
        }
    }

    /// Returns whether this build has repeated the results that the replay [expects](crate::node::expect_results), or
    /// `None` if there were none to repeat.
    pub fn has_repeated_results(&self) -> Option<bool> {
        let recheck = self.recheck.as_ref().filter(|it| it.has_results())?;
        Some(recheck.changed().is_none_or(|it| it.after < recheck.start()))
    }

    /// Returns the command in the next `entry`, if it has one.
    pub fn command_of(&self, entry: &Entry) -> Option<Bytes> {
        (entry.kind == EntryKind::Command).then(|| self.machine.command_of(entry)).filter(|it| !it.is_empty())
    }

    /// If `entry` stands for a command that has panicked, returns that command and the message. The command is empty if
    /// it was too long to keep.
    pub fn panic_of(entry: &Entry) -> Option<(Bytes, String)> {
        let envelope = Envelope::decode(&entry.data).filter(|_| entry.kind == EntryKind::Command)?;
        let Envelope::Void { message, request, .. } = envelope else { return None };
        let command = Envelope::decode(request)?.command()?;
        Some((Bytes::copy_from_slice(command), String::from_utf8_lossy(message).into_owned()))
    }

    /// Describes the entry that this build has refused.
    pub fn refused_entry(&self) -> Option<String> {
        self.machine.refused_entry()
    }

    pub(crate) fn interrupted_entry(&self) -> Option<LogIndex> {
        self.machine.interrupted_entry()
    }

    /// Applies the next entry, and returns its effect and reply as text. The golden-file tests hash this text.
    #[cfg(feature = "sim")]
    pub fn apply_and_describe(&mut self, entry: &Entry) -> Result<String, Fault> {
        let mut reply = Vec::new();
        let effect = self.machine.apply(entry, &mut reply)?;
        Ok(alloc::format!("{effect:?} {reply:?}"))
    }

    pub(crate) fn defragment(&mut self, pass: &mut crate::defrag::Pass) -> crate::defrag::Walk {
        self.machine.state.hooks_mut().defragment(pass)
    }

    /// Returns the term and index of the last applied entry.
    pub fn applied(&self) -> LogId {
        self.machine.applied
    }

    /// Returns the timestamps of the last applied entry.
    pub fn stamp(&self) -> Stamp {
        self.machine.stamp
    }

    /// Converts the timestamp `of` to Unix time in milliseconds. The result is valid for the last applied entry
    /// and for the entry after it.
    pub fn unix_ms(&self, of: Stamp) -> crate::time::Millis {
        self.machine.unix.at(of.unix_ms)
    }

    /// Returns the position and the Unix time of `entry`, which must be the next entry.
    pub fn context_of(&self, entry: &Entry) -> Context {
        Context { term: entry.id.term, ..Context::at(entry.id.index, self.unix_ms(entry.stamp)) }
    }

    /// Returns the cluster version as of the last applied entry.
    pub fn version(&self) -> Version {
        self.machine.version
    }

    /// Returns the application's state machine.
    pub fn state(&self) -> &S {
        &self.machine.state
    }

    /// Returns a hash of the state machine and the catalog, as [`Replica::digest`](super::Replica::digest)
    /// does.
    pub fn digest(&self) -> u128 {
        self.machine.digest()
    }

    /// Returns the number of open sessions.
    pub fn sessions(&self) -> usize {
        self.machine.sessions.len()
    }

    /// Returns an immutable view of the whole replicated state, from which a snapshot can be written.
    pub fn view(&self) -> ReplicaView<S> {
        self.machine.view()
    }
}

impl<S: StateMachine> From<Restored<S>> for Replay<S> {
    fn from(restored: Restored<S>) -> Self {
        Self { machine: Machine::restored(restored), replies: Vec::new(), recheck: None }
    }
}

#[cfg(test)]
mod tests {
    use super::super::session::Limits;
    use super::super::testing::Tape;
    use super::super::{ReplicaRestorer, Restorer, View};
    use super::*;
    use crate::raft::{Configuration, Entry, EntryKind, SnapshotId};
    use bytes::BytesMut;

    const LIMITS: Limits = Limits { window: 16, reply_bytes: 1 << 10, ttl_ms: 1000 };

    fn entries(first: u64, script: &[Envelope<'_>]) -> Entries {
        let entry = |(envelope, index): (&Envelope<'_>, u64)| Entry {
            id: LogId::new(1, index),
            kind: EntryKind::Command,
            stamp: Stamp { unix_ms: index, cluster_ms: index },
            data: envelope.encode(&mut BytesMut::new()),
        };
        script.iter().zip(first..).map(entry).collect()
    }

    fn restored(replay: &Replay<Tape>) -> Restored<Tape> {
        let (mut view, mut bytes, mut restorer) = (replay.view(), Vec::new(), ReplicaRestorer::new());
        while view.read(1 << 10, &mut bytes) {}
        restorer.push(&bytes).expect("it was written so");
        restorer.finish().expect("it is whole")
    }

    fn meta(last: LogId) -> SnapshotMeta {
        let (stamp, configuration) = (Stamp::default(), Configuration::default());
        SnapshotMeta { id: SnapshotId { last, checksum: 0 }, len: 0, stamp, configuration }
    }

    #[test]
    fn replay_rejects_a_restored_state_that_does_not_match_the_snapshot() {
        let mut replay = Replay::<Tape>::new(None, None).expect("there is no snapshot");
        replay.apply(&entries(1, &[Envelope::Write(b"x"), Envelope::Write(b"y")])).expect("no gap");
        let begin = |meta: Option<LogId>, state: bool| {
            let meta = meta.map(self::meta);
            Replay::new(meta.as_ref(), state.then(|| restored(&replay))).is_ok()
        };
        assert!(begin(Some(LogId::new(1, 2)), true));
        for last in [LogId::new(1, 1), LogId::new(1, 3), LogId::new(2, 2)] {
            assert!(!begin(Some(last), true), "{last:?}");
        }
        assert!(!begin(Some(LogId::new(1, 2)), false) && !begin(None, true));
    }

    #[test]
    fn replay_deduplicates_session_commands_before_and_after_a_snapshot() {
        let open = Envelope::OpenSession { max_sessions: 9, limits: LIMITS, base: 0, nonce: b"" };
        let once = |seq| Envelope::Once { session: 1, seq, ack: 0, command: b"x" };
        let mut replay = Replay::<Tape>::new(None, None).expect("there is no snapshot");
        replay.apply(&entries(1, &[open, once(1), once(1), Envelope::Write(b"y")])).expect("no gap");
        assert_eq!(replay.state().items(), [b"x", b"y"], "a command that came twice ran once");
        assert_eq!((replay.applied(), replay.sessions()), (LogId::new(1, 4), 1));

        let mut again =
            Replay::new(Some(&meta(replay.applied())), Some(restored(&replay))).expect("its own snapshot");
        again.apply(&entries(5, &[once(1), once(2)])).expect("no gap");
        assert_eq!(again.state().items(), [b"x", b"y", b"x"], "the retry is known after the snapshot, too");
        assert_eq!((again.applied().index, again.stamp().unix_ms), (6, 6));
        assert!(again.apply(&entries(8, &[open])).is_err(), "a gap");
    }
}
