//! One version of the user's program, with its types erased.
//!
//! A node is generic over its state, and takes long to compile. Behind a trait object, all scenarios share one
//! compiled node, and one cluster can run two versions of the state.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::any::Any;
use core::fmt::Debug;

use bytes::Bytes;

use crate::node::testing::observation::{self, Observation, Observer, drain};
use crate::replica::hooks::view_to_compare;
use crate::replica::{Context, Durable, Fingerprint, Recipient, StateMachine, View};
use crate::rng::Rng;
use crate::time::Millis;
use crate::typed::{self, TypedMachine};

/// The methods of `StateMachine` that a typed state can implement.
pub(super) trait State: Any + Send + Debug {
    fn run_command(&mut self, context: Context, command: &[u8], out: &mut Vec<u8>);
    fn run_expiry(&mut self, context: Context, most: usize);
    fn run_outage(&mut self, context: Context, gap_ms: Millis);
    fn run_query(&self, context: Context, query: &[u8], out: &mut Vec<u8>);
    fn raise(&mut self, level: u64);
    fn raise_cluster(&mut self, cluster: u16, secret: u128);
    fn deadline(&self) -> Option<Millis>;
    fn run_digest(&self) -> u128;
    fn boxed_view(&self, saving: Saving) -> Box<dyn View>;
    fn fingerprint(&self) -> Option<Fingerprint>;
    fn observe(&self, observer: &Observer, context: Context, saving: Saving) -> Result<Observation, String>;
}

/// Whether a snapshot is read back when it is saved. Reading takes several times as long as writing.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Saving {
    Checked,
    /// For a state that should be equal to another, whose snapshot has been checked.
    Unchecked,
}

impl<S: TypedMachine + Debug> State for S {
    fn run_command(&mut self, context: Context, command: &[u8], out: &mut Vec<u8>) {
        assert!(
            StateMachine::run_command(self, context, command, Recipient::Session, out).is_some(),
            "this build does not understand the command"
        );
    }

    fn run_expiry(&mut self, context: Context, most: usize) {
        self.expire(context, most);
    }

    fn run_query(&self, context: Context, query: &[u8], out: &mut Vec<u8>) {
        self.query(context, query, out);
    }

    fn run_outage(&mut self, context: Context, gap_ms: Millis) {
        self.hooks_mut().after_outage(context, gap_ms);
    }

    fn raise(&mut self, level: u64) {
        self.raised(level);
    }

    fn raise_cluster(&mut self, cluster: u16, secret: u128) {
        self.hooks_mut().cluster_raised(cluster, secret);
    }

    fn deadline(&self) -> Option<Millis> {
        self.next_deadline()
    }

    fn run_digest(&self) -> u128 {
        self.digest()
    }

    fn boxed_view(&self, saving: Saving) -> Box<dyn View> {
        self.view_in_test(saving == Saving::Checked)
    }

    fn fingerprint(&self) -> Option<Fingerprint> {
        view_to_compare(self).fingerprint()
    }

    fn observe(&self, observer: &Observer, context: Context, saving: Saving) -> Result<Observation, String> {
        Ok(observer.observe_saved(self, drain(&mut *self.boxed_view(saving))?, context))
    }
}

pub(super) fn downcast<S: 'static>(state: &dyn State) -> &S {
    (state as &dyn Any).downcast_ref().expect("a state has the type of its build")
}

pub(super) type Invariant = Box<dyn Fn(&dyn State, Context)>;
pub(super) type Generator = Box<dyn Fn(&mut Rng, &dyn State) -> Bytes>;
type Open = Box<dyn Fn(&dyn Any) -> Box<dyn State>>;
type Load = fn(&[u8]) -> Result<Box<dyn State>, String>;

/// A source of commands.
pub(super) enum Supply {
    List(Vec<Bytes>),
    Generator(Generator),
    /// Returns the command that random bytes stand for, if any.
    Arbitrary(fn(&[u8]) -> Option<Bytes>),
}

/// What a state on disk needs in addition.
pub(super) struct Storage {
    pub(super) create: Box<dyn Fn() -> Box<dyn Any>>,
    pub(super) open: Open,
    pub(super) durable: fn(&dyn State) -> &dyn Durable,
    pub(super) durable_mut: fn(&mut dyn State) -> &mut dyn Durable,
}

pub(super) struct Build {
    pub(super) level: u64,
    pub(super) outage_level: Option<u64>,
    pub(super) empty: fn(u128) -> Box<dyn State>,
    pub(super) load: Load,
    /// Returns the feature level of a command, or why this build cannot decode it.
    pub(super) level_of: fn(&[u8]) -> Result<u64, String>,
    /// Encodes a command again, as a handle of this build would.
    pub(super) encode_again: fn(&[u8]) -> Option<Bytes>,
    pub(super) check_query: fn(&[u8]) -> Result<(), String>,
    pub(super) observer: Observer,
    pub(super) storage: Option<Storage>,
    pub(super) setup: Vec<Bytes>,
    pub(super) supplies: Vec<Supply>,
    pub(super) invariants: Vec<Invariant>,
}

impl Build {
    pub(super) fn of<S: TypedMachine + Debug>() -> Self {
        Self {
            level: S::LEVEL,
            outage_level: (S::KIND.outage_level)(),
            empty: |seed| Box::new(S::empty(seed)),
            load: |snapshot| Ok(Box::new(observation::load::<S>(snapshot)?)),
            level_of: |command| typed::decode_checked(command).map(|it| S::level(&it)),
            encode_again: |command| {
                typed::encode_checked(&typed::decode_checked::<S::Command>(command).ok()?).ok()
            },
            check_query: |query| typed::decode_checked::<S::Query>(query).map(drop),
            observer: Observer::typed::<S>(),
            storage: None,
            setup: Vec::new(),
            supplies: Vec::new(),
            invariants: Vec::new(),
        }
    }
}
