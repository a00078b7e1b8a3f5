//! Tests of the time that a state machine sees from cluster version 3 on: either log time with an offset, or
//! Unix time that never decreases.

use bytes::{Bytes, BytesMut};

use crate::raft::{Entry, EntryKind, Fault, LogId, Stamp, Version};
use crate::replica::apply::Machine;
use crate::replica::envelope::Envelope;
use crate::replica::{
    Context, ReplicaRestorer, RestoreError, Restorer, StateKind, StateMachine, View, Whole,
};
use crate::time::Millis;

/// A state machine that replies with the time that the replica has passed to it. `LOG` selects log time
/// (`true`) or Unix time (`false`).
#[derive(Debug, Default)]
struct Watch<const LOG: bool> {
    /// The time of the last call of `expire`, which precedes each entry and each query at a new time.
    now: Millis,
    offset: i64,
}

impl<const LOG: bool> TryFrom<Vec<u8>> for Watch<LOG> {
    type Error = RestoreError;

    fn try_from(_: Vec<u8>) -> Result<Self, RestoreError> {
        Ok(Self::default())
    }
}

impl<const LOG: bool> StateMachine for Watch<LOG> {
    type View = Vec<u8>;
    type Restorer = Whole<Self>;

    const LOG_TIME: bool = LOG;

    fn empty(_: u128) -> Self {
        Self::default()
    }

    fn expire(&mut self, context: Context, _: usize) {
        self.now = context.unix_ms;
    }

    fn correct_unix_time(&mut self, offset: i64) -> bool {
        // Reject the offset -13, to simulate a correction that would bring an expired key back to life.
        if offset == -13 {
            return false;
        }
        self.offset = offset;
        true
    }

    fn apply(&mut self, context: Context, _: &[u8], out: &mut Vec<u8>) {
        assert_eq!(context.unix_ms, self.now);
        out.extend_from_slice(&self.now.to_le_bytes());
    }

    fn query(&self, context: Context, _: &[u8], out: &mut Vec<u8>) {
        assert!(!LOG || context.unix_ms == self.now);
        out.extend_from_slice(&context.unix_ms.to_le_bytes());
    }

    fn view(&self) -> Vec<u8> {
        Vec::new()
    }

    fn restorer() -> Self::Restorer {
        Whole::default()
    }

    fn digest(&self) -> u128 {
        0
    }
}

fn push<const LOG: bool>(
    machine: &mut Machine<Watch<LOG>>,
    log_ms: Millis,
    kind: EntryKind,
    data: Bytes,
) -> Result<Millis, Fault> {
    let id = LogId::new(1, machine.applied.index + 1);
    let (stamp, mut reply) = (Stamp { unix_ms: log_ms, cluster_ms: 0 }, Vec::new());
    machine.apply(&Entry { id, kind, stamp, data }, &mut reply)?;
    Ok(reply.try_into().map_or(0, Millis::from_le_bytes))
}

fn raised<const LOG: bool>() -> Machine<Watch<LOG>> {
    let mut machine = Machine::empty(StateKind::of_type());
    push(&mut machine, 1_000, EntryKind::Version, Version::new(3, 0).to_cbor().into()).unwrap();
    machine
}

fn correct<const LOG: bool>(machine: &mut Machine<Watch<LOG>>, log_ms: Millis, offset: i64) {
    let data = Bytes::copy_from_slice(&offset.to_le_bytes());
    push(machine, log_ms, EntryKind::Clock, data).unwrap();
}

fn write<const LOG: bool>(machine: &mut Machine<Watch<LOG>>, log_ms: Millis) -> Millis {
    let data = Envelope::Write(b"x").encode(&mut BytesMut::new());
    push(machine, log_ms, EntryKind::Command, data).unwrap()
}

fn read<const LOG: bool>(machine: &mut Machine<Watch<LOG>>) -> Millis {
    let mut out = Vec::new();
    machine.query(b"", 0, false, None, &mut out);
    Millis::from_le_bytes(out.try_into().unwrap())
}

fn restored<const LOG: bool>(machine: &Machine<Watch<LOG>>) -> Machine<Watch<LOG>> {
    let (mut view, mut bytes) = (machine.view(), Vec::new());
    while view.read(1, &mut bytes) {}
    let mut restorer = ReplicaRestorer::new();
    bytes.chunks(7).for_each(|chunk| restorer.push(chunk).unwrap());
    Machine::restored(restorer.finish().unwrap())
}

#[test]
fn state_machine_time_never_decreases_after_a_clock_correction() {
    let mut machine = raised::<false>();
    assert_eq!(write(&mut machine, 2_000), 2_000);
    correct(&mut machine, 2_000, 500);
    assert_eq!(write(&mut machine, 2_100), 2_600);
    correct(&mut machine, 2_100, 0);
    assert_eq!(write(&mut machine, 2_200), 2_650, "at half speed until the clocks catch up");
    machine = restored(&machine);
    assert_eq!(write(&mut machine, 2_300), 2_700);
    assert_eq!((write(&mut machine, 3_200), write(&mut machine, 3_300)), (3_200, 3_300));
    machine.see_time(9_000);
    assert_eq!(read(&mut machine), 3_300, "a query has the time of the last entry");
}

#[test]
fn state_machine_can_receive_clock_corrections_as_a_separate_offset() {
    let mut machine = raised::<true>();
    correct(&mut machine, 2_000, 500);
    assert_eq!((write(&mut machine, 2_100), machine.state.offset), (2_100, 500));
    correct(&mut machine, 2_100, -13);
    assert_eq!(machine.offset(), Some(500), "it has refused the other one");
    machine.see_time(2_150);
    assert_eq!(read(&mut machine), 2_150, "reads may be later than the last entry");
    assert_eq!((write(&mut machine, 2_120), read(&mut machine)), (2_120, 2_150), "and never go back");
    let machine = restored(&machine);
    assert_eq!((machine.state.offset, machine.state.now), (500, 2_120));
}

#[test]
fn node_halts_on_a_clock_correction_that_it_cannot_decode() {
    let mut machine = raised::<true>();
    let longer = push(&mut machine, 2_000, EntryKind::Clock, Bytes::from_static(&[0; 9]));
    assert_eq!(longer, Err(Fault::Outdated { version: None }));
}

#[test]
fn query_never_gets_a_current_time_before_that_of_the_last_entry() {
    let mut machine = Machine::<Watch<false>>::empty(StateKind::of_type());
    machine.stamp.unix_ms = 500;
    for (wall, now_ms) in [(499, 500), (501, 501)] {
        let context = machine.context_of_query(wall);
        assert_eq!((context.unix_ms, context.now_ms), (500, now_ms));
    }
}

#[test]
fn state_in_unix_time_is_never_asked_about_an_offset() {
    let mut machine = Machine::<Watch<false>>::empty(StateKind::of_type());
    machine.state.offset = 7;
    push(&mut machine, 1_000, EntryKind::Version, Version::new(3, 0).to_cbor().into()).unwrap();
    for offset in [-13, 500] {
        correct(&mut machine, 2_000, offset);
        assert_eq!((machine.offset(), machine.state.offset), (Some(offset), 7));
    }
    assert_eq!(restored(&machine).state.offset, 0);
}

#[test]
fn read_gets_a_time_after_the_last_entry_only_from_cluster_version_3_on_and_never_an_earlier_time() {
    for (mut machine, later) in [(Machine::empty(StateKind::of_type()), 2_000), (raised::<true>(), 3_000)] {
        write(&mut machine, 2_000);
        for (time, expected) in [(1_500, 2_000), (3_000, later)] {
            machine.see_time(time);
            assert_eq!(read(&mut machine), expected);
        }
        machine.state.now = 0;
        machine.context_of_query(0);
        assert_eq!(machine.state.now, 0, "the state hears of each time once");
    }
}
