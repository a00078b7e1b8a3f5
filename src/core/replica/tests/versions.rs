//! Tests of version upgrades with a custom state machine: when it learns of a new feature level, and how
//! unknown entries are treated.

use bytes::{Bytes, BytesMut};

use crate::raft::{CLUSTER_VERSION, Entry, EntryKind, Fault, LogId, Stamp, Version};
use crate::replica::apply::{Effect, Machine};
use crate::replica::envelope::Envelope;
use crate::replica::{
    Context, Outcome, ReplicaRestorer, RestoreError, Restorer, StateKind, StateMachine, View, Whole,
};

/// A state machine that replies to every command with its current feature level.
#[derive(Debug, Default)]
struct Learner {
    level: u64,
}

impl TryFrom<Vec<u8>> for Learner {
    type Error = RestoreError;

    fn try_from(bytes: Vec<u8>) -> Result<Self, RestoreError> {
        bytes.first().map(|level| Self { level: (*level).into() }).ok_or(RestoreError::Length)
    }
}

impl StateMachine for Learner {
    type View = Vec<u8>;
    type Restorer = Whole<Self>;

    const LEVEL: u64 = 3;

    fn raised(&mut self, level: u64) {
        assert!(level > self.level, "it is told news only");
        self.level = level;
    }

    fn empty(_: u128) -> Self {
        Self::default()
    }

    fn apply(&mut self, _: Context, _: &[u8], out: &mut Vec<u8>) {
        out.push(b'0' + self.level as u8);
    }

    fn query(&self, _: Context, _: &[u8], _: &mut Vec<u8>) {}

    fn view(&self) -> Vec<u8> {
        vec![self.level as u8]
    }

    fn restorer() -> Self::Restorer {
        Whole::default()
    }

    fn digest(&self) -> u128 {
        self.level.into()
    }
}

fn push(machine: &mut Machine<Learner>, kind: EntryKind, data: Bytes) -> Result<(Effect, Vec<u8>), Fault> {
    let id = LogId::new(1, machine.applied.index + 1);
    let mut reply = Vec::new();
    let effect = machine.apply(&Entry { id, kind, stamp: Stamp::default(), data }, &mut reply)?;
    Ok((effect, reply))
}

fn raise(machine: &mut Machine<Learner>, version: Version) -> Result<Effect, Fault> {
    push(machine, EntryKind::Version, version.to_cbor().into()).map(|(effect, _)| effect)
}

fn write(machine: &mut Machine<Learner>) -> Vec<u8> {
    push(machine, EntryKind::Command, Envelope::Write(b"x").encode(&mut BytesMut::new())).unwrap().1
}

#[test]
fn feature_level_changes_at_the_upgrade_entry_and_survives_a_snapshot() {
    let mut machine = Machine::<Learner>::empty(StateKind::of_type());
    assert_eq!(write(&mut machine), b"0");
    let second = Version::new(2, 2);
    assert_eq!(raise(&mut machine, second), Ok(Effect::Outcome(Outcome::Raised(second))));
    assert_eq!(write(&mut machine), b"2");
    // The cluster version can be upgraded while the state machine's feature level stays the same.
    assert!(raise(&mut machine, Version::new(CLUSTER_VERSION, 2)).is_ok());

    // A machine that is restored from a snapshot keeps its version and feature level.
    let (mut view, mut bytes, mut restorer) = (machine.view(), Vec::new(), ReplicaRestorer::<Learner>::new());
    while view.read(1, &mut bytes) {}
    bytes.chunks(5).for_each(|chunk| restorer.push(chunk).unwrap());
    let mut machine = Machine::restored(restorer.finish().unwrap());
    let newest = Version::new(CLUSTER_VERSION, 2);
    assert_eq!((machine.version, write(&mut machine)), (newest, b"2".to_vec()));

    let above = Version::new(CLUSTER_VERSION, 4);
    assert_eq!(raise(&mut machine, above), Err(Fault::Outdated { version: Some(above) }));
}

#[test]
fn unknown_log_entry_is_an_error_only_after_cluster_version_1() {
    let unknown = || Bytes::from_static(b"\xeenew");
    let mut machine = Machine::<Learner>::empty(StateKind::of_type());
    assert_eq!(push(&mut machine, EntryKind::Command, unknown()), Ok((Effect::Nothing, Vec::new())));
    raise(&mut machine, Version::new(2, 0)).unwrap();
    assert_eq!(push(&mut machine, EntryKind::Command, unknown()), Err(Fault::Outdated { version: None }));
}
