//! Tests of the default methods of the traits that users implement. Programs rely on what these return.

use bytes::Bytes;

use crate::raft::Version;
use crate::redis::pubsub::Audience;
use crate::replica::apply::Machine;
use crate::replica::redis::Ran;
use crate::replica::{Context, NoRestorer, Runner, StateError, StateKind, StateMachine, View};

/// A state machine and a runner with only the required methods. As a view, it fails at once.
struct Bare;

impl StateMachine for Bare {
    type View = Self;
    type Restorer = NoRestorer<Self>;

    fn empty(_: u128) -> Self {
        Self
    }

    fn apply(&mut self, _: Context, _: &[u8], _: &mut Vec<u8>) {}

    fn query(&self, _: Context, _: &[u8], _: &mut Vec<u8>) {}

    fn view(&self) -> Self {
        Self
    }

    fn restorer() -> NoRestorer<Self> {
        NoRestorer::default()
    }
}

impl View for Bare {
    fn read(&mut self, _: usize, _: &mut Vec<u8>) -> bool {
        false
    }

    fn take_error(&mut self) -> Option<StateError> {
        Some("it has failed".into())
    }
}

impl Runner<Self> for Bare {
    fn run(&mut self, _: &mut Self, _: Context, _: &Audience, _: &Bytes, _: &mut Vec<u8>) -> Ran {
        unreachable!()
    }
}

#[test]
fn state_by_default_knows_every_command_and_accepts_every_offset() {
    assert!(Bare.understands(b"a") && !Bare.hooks().tolerates(b"a", Version::FIRST));
    assert!(Bare.correct_unix_time(-1) && Bare::prolongs(b"a"));
}

#[test]
fn state_by_default_has_no_timers_forks_scripts_or_waiters() {
    assert!(
        Bare.next_deadline().is_none()
            && StateKind::fork_of(&Bare).is_none()
            && Bare.hooks_mut().evictor().is_none()
    );
    assert!(
        !(Bare::KIND.is_script)(b"a")
            && Bare.hooks().is_ready(b"a", true)
            && !Bare.hooks().has_dropped_published()
    );
    assert_eq!(Bare.view().fingerprint(), None);
}

#[test]
fn runner_by_default_finishes_every_script_on_the_state_within_its_step() {
    let script = Bytes::new();
    assert!(!Bare.needs_more_time());
    assert_eq!((Bare.kill(&script), Bare.run_stateless(&Audience::default(), &script)), (None, None));
}

#[test]
fn view_of_a_replica_reports_the_error_of_the_view_of_its_state() {
    assert_eq!(
        Machine::<Bare>::empty(StateKind::of_type()).view().take_error().unwrap().to_string(),
        "it has failed"
    );
}
