//! A state of any type, so that the ready drivers compile one node for all programs.
//!
//! A node that is generic over a user's state is compiled again in the user's crate, whenever a field of that state changes.
//! A node of an [`Erased`] state is compiled once, with its driver. Each call of the state then costs one indirect jump.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::any::Any;
use core::fmt;
use core::marker::PhantomData;

use super::durable::Handed;
use super::{
    Answer, Context, Durable, Fingerprint, Hooks, Recipient, RestoreError, Restorer, StateError, StateKind,
    StateMachine, Supervisor, View,
};
use crate::raft::Version;
use crate::time::Millis;

/// A state whose type only its [`StateKind`] knows.
pub struct Erased {
    state: Box<dyn AnyState>,
    kind: &'static StateKind<Self>,
}

impl Erased {
    /// Erases the type of `state`.
    pub fn new<S: StateMachine>(state: S) -> Self {
        Self { state: Box::new(state), kind: const { &KindOf::<S>::ERASED } }
    }

    /// Returns the state within.
    ///
    /// # Panics
    ///
    /// Panics if that state is no `S`. A handle names the type with which its node was started.
    pub fn get<S: StateMachine>(&self) -> &S {
        (&*self.state as &dyn Any).downcast_ref().expect("a node keeps the type of its state")
    }

    /// Like [`get`](Self::get), for a change.
    pub fn get_mut<S: StateMachine>(&mut self) -> &mut S {
        (&mut *self.state as &mut dyn Any).downcast_mut().expect("a node keeps the type of its state")
    }
}

impl fmt::Debug for Erased {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Erased")
    }
}

struct KindOf<S>(PhantomData<S>);

impl<S: StateMachine> KindOf<S> {
    const ERASED: StateKind<Erased> = StateKind {
        empty: |seed| Erased::new(S::empty(seed)),
        restorer: || ErasedRestorer(Box::new(S::restorer())),
        ..StateKind::around::<S>(|state| StateKind::fork_of(state.get::<S>()).map(Erased::new))
    };
}

/// What a node needs in order to get its first state.
pub struct Blueprint<S: StateMachine> {
    pub(crate) kind: &'static StateKind<S>,
    /// The state, if it keeps itself on disk.
    pub(crate) database: Option<Handed<S>>,
}

impl<S: StateMachine> Blueprint<S> {
    pub(crate) const fn in_memory() -> Self {
        Self { kind: StateKind::of_type(), database: None }
    }

    pub(crate) fn on_disk(state: S) -> Self
    where
        S: Durable,
    {
        Self { kind: StateKind::of_type(), database: Some(Handed::new(state)) }
    }
}

impl Blueprint<Erased> {
    /// Returns the blueprint for an erased state of the type `S` that lives in memory.
    pub const fn erased<S: StateMachine>() -> Self {
        Self { kind: const { &KindOf::<S>::ERASED }, database: None }
    }

    /// Returns the blueprint for the erased `database`.
    pub fn erased_on_disk<S: StateMachine + Durable>(database: S) -> Self {
        Self { database: Some(Handed::erased::<S>(Erased::new(database))), ..Self::erased::<S>() }
    }

    /// Lets a driver refuse a state before its node starts, which would then halt.
    ///
    /// # Errors
    ///
    /// The state's types show that a snapshot would not give it back.
    pub fn check(&self, supervisor: Supervisor) -> Result<(), String> {
        self.kind.program.map_or(Ok(()), |it| (it.check_state)(Some(supervisor)))
    }
}

impl<S: StateMachine> fmt::Debug for Blueprint<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Blueprint").field("is_on_disk", &self.database.is_some()).finish_non_exhaustive()
    }
}

/// Declares `AnyState` with the listed methods of [`StateMachine`], and passes each on from `Erased` to the state within.
macro_rules! erase {
    (
        shared { $(fn $shared:ident($($a:ident: $a_type:ty),*) $(-> $a_result:ty)?;)* }
        exclusive { $(fn $exclusive:ident($($b:ident: $b_type:ty),*) $(-> $b_result:ty)?;)* }
    ) => {
        trait AnyState: Any + Send {
            $(fn $shared(&self, $($a: $a_type),*) $(-> $a_result)?;)*
            $(fn $exclusive(&mut self, $($b: $b_type),*) $(-> $b_result)?;)*
            fn prefetch(&self, commands: &mut dyn Iterator<Item = &[u8]>);
            fn view(&self) -> ErasedView;
        }

        impl<S: StateMachine> AnyState for S {
            $(fn $shared(&self, $($a: $a_type),*) $(-> $a_result)? {
                StateMachine::$shared(self, $($a),*)
            })*
            $(fn $exclusive(&mut self, $($b: $b_type),*) $(-> $b_result)? {
                StateMachine::$exclusive(self, $($b),*)
            })*
            fn prefetch(&self, commands: &mut dyn Iterator<Item = &[u8]>) {
                StateMachine::prefetch(self, commands);
            }
            fn view(&self) -> ErasedView {
                ErasedView(Box::new(StateMachine::view(self)))
            }
        }

        impl StateMachine for Erased {
            type View = ErasedView;
            type Restorer = ErasedRestorer;

            const KIND: StateKind<Self> = StateKind { of_state: Some(|state| state.kind), ..StateKind::PLAIN };

            fn empty(_: u128) -> Self {
                unreachable!("only its kind can create an erased state")
            }
            fn restorer() -> ErasedRestorer {
                unreachable!("only its kind can restore an erased state")
            }
            $(#[inline]
            fn $shared(&self, $($a: $a_type),*) $(-> $a_result)? {
                AnyState::$shared(&*self.state, $($a),*)
            })*
            $(#[inline]
            fn $exclusive(&mut self, $($b: $b_type),*) $(-> $b_result)? {
                AnyState::$exclusive(&mut *self.state, $($b),*)
            })*
            fn prefetch<'a>(&self, mut commands: impl Iterator<Item = &'a [u8]>) {
                AnyState::prefetch(&*self.state, &mut commands);
            }
            fn view(&self) -> ErasedView {
                AnyState::view(&*self.state)
            }
        }
    };
}

erase! {
    shared {
        fn understands(command: &[u8]) -> bool;
        fn next_deadline() -> Option<Millis>;
        fn query(context: Context, query: &[u8], out: &mut Vec<u8>);
        fn run_query(context: Context, query: &[u8], may_stream: bool, out: &mut Vec<u8>) -> Answer;
        fn work(command: &[u8]) -> u64;
        fn digest() -> u128;
        fn hooks() -> &dyn Hooks;
    }
    exclusive {
        fn correct_unix_time(offset: i64) -> bool;
        fn raised(level: u64);
        fn apply(context: Context, command: &[u8], out: &mut Vec<u8>);
        fn run_command(context: Context, command: &[u8], recipient: Recipient, out: &mut Vec<u8>) -> Option<Answer>;
        fn expire(context: Context, most: usize);
        fn take_garbage() -> Option<Box<dyn Any + Send>>;
        fn hooks_mut() -> &mut dyn Hooks;
    }
}

/// The view of an erased state.
#[derive(Debug)]
pub struct ErasedView(Box<dyn View>);

impl View for ErasedView {
    fn read(&mut self, target: usize, out: &mut Vec<u8>) -> bool {
        self.0.read(target, out)
    }

    fn retained_bytes(&self) -> u64 {
        self.0.retained_bytes()
    }

    fn take_error(&mut self) -> Option<StateError> {
        self.0.take_error()
    }

    fn fingerprint(&self) -> Option<Fingerprint> {
        self.0.fingerprint()
    }
}

trait AnyRestorer: Send {
    fn note_version(&mut self, version: Version);
    fn push(&mut self, chunk: &[u8]) -> Result<(), RestoreError>;
    fn finish(self: Box<Self>) -> Result<Erased, RestoreError>;
}

impl<R: Restorer<State: StateMachine>> AnyRestorer for R {
    fn note_version(&mut self, version: Version) {
        Restorer::note_version(self, version);
    }

    fn push(&mut self, chunk: &[u8]) -> Result<(), RestoreError> {
        Restorer::push(self, chunk)
    }

    fn finish(self: Box<Self>) -> Result<Erased, RestoreError> {
        Restorer::finish(*self).map(Erased::new)
    }
}

/// The restorer of an erased state.
pub struct ErasedRestorer(Box<dyn AnyRestorer>);

impl fmt::Debug for ErasedRestorer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ErasedRestorer")
    }
}

impl Restorer for ErasedRestorer {
    type State = Erased;

    fn note_version(&mut self, version: Version) {
        AnyRestorer::note_version(&mut *self.0, version);
    }

    fn push(&mut self, chunk: &[u8]) -> Result<(), RestoreError> {
        AnyRestorer::push(&mut *self.0, chunk)
    }

    fn finish(self) -> Result<Erased, RestoreError> {
        AnyRestorer::finish(self.0)
    }
}
