//! Applies a log without a core, for a node that does not run, or not yet.

use alloc::vec::Vec;

use super::StateMachine;
use super::apply::Machine;
use super::snapshot::{ReplicaView, Restored};
use crate::raft::{ConfigError, Configuration, Entries, Fault, LogId, SnapshotMeta, Stamp, Version};

/// A state machine with sessions and clocks that follows a log.
///
/// It does not know what is committed, and applies everything that it is given.
#[derive(Debug)]
pub struct Replay<S: StateMachine> {
    pub(super) machine: Machine<S>,
    /// Replies, which are discarded.
    replies: Vec<u8>,
}

/// A state that has applied committed entries behind its snapshot.
pub(crate) struct Replayed<S: StateMachine> {
    pub(crate) replay: Replay<S>,
    /// As of the last of them.
    pub(crate) configuration: Configuration,
    /// Their packed bytes.
    pub(crate) bytes: u64,
}

impl<S: StateMachine> Replay<S> {
    /// Starts from the state before the log. `restored` is the state of `snapshot`, if there is
    /// one.
    ///
    /// # Errors
    ///
    /// `restored` is not the state of `snapshot`.
    pub fn new(snapshot: Option<&SnapshotMeta>, restored: Option<Restored<S>>) -> Result<Self, ConfigError> {
        Ok(Self { machine: Machine::recovered(snapshot, restored)?, replies: Vec::new() })
    }

    /// Applies the next entries.
    ///
    /// # Errors
    ///
    /// They do not follow the applied ones, or the founding entry is not valid.
    pub fn apply(&mut self, entries: &Entries) -> Result<(), Fault> {
        for entry in entries.iter() {
            self.machine.apply(entry, &mut self.replies)?;
            self.replies.clear();
            // A replay delays no client, so the garbage is dropped at once.
            drop(self.machine.state.take_garbage());
        }
        Ok(())
    }

    /// Applies the next entry, and returns its effect and its reply as golden files hash them.
    #[cfg(feature = "sim")]
    #[doc(hidden)]
    pub fn apply_and_describe(&mut self, entry: &crate::raft::Entry) -> Result<alloc::string::String, Fault> {
        let mut reply = Vec::new();
        let effect = self.machine.apply(entry, &mut reply)?;
        Ok(alloc::format!("{effect:?} {reply:?}"))
    }

    /// The last applied entry.
    pub fn applied(&self) -> LogId {
        self.machine.applied
    }

    /// The clocks of that entry.
    pub fn stamp(&self) -> Stamp {
        self.machine.stamp
    }

    /// The Unix time of the last applied entry or of the next one, in milliseconds.
    pub fn unix_ms(&self, of: Stamp) -> crate::time::Millis {
        self.machine.unix.at(of.unix_ms)
    }

    /// The version of the cluster at that entry.
    pub fn version(&self) -> Version {
        self.machine.version
    }

    /// The state machine.
    pub fn state(&self) -> &S {
        &self.machine.state
    }

    /// See [`Replica::digest`](super::Replica::digest).
    pub fn digest(&self) -> u128 {
        self.machine.digest()
    }

    /// The number of sessions.
    pub fn sessions(&self) -> usize {
        self.machine.sessions.len()
    }

    /// A view of everything, as a snapshot contains it.
    pub fn view(&self) -> ReplicaView<S> {
        self.machine.view()
    }
}

impl<S: StateMachine> From<Restored<S>> for Replay<S> {
    fn from(restored: Restored<S>) -> Self {
        Self { machine: Machine::restored(restored), replies: Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::super::envelope::Envelope;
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
    fn a_state_that_is_not_its_snapshots_is_refused() {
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
    fn a_replayed_log_is_the_state_of_a_replica_and_its_sessions_go_on() {
        let open = Envelope::OpenSession { max_sessions: 9, limits: LIMITS, nonce: b"" };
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
