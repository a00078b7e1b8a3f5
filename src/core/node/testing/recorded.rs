//! Wraps the state machine under test, and records every command and query that it runs.
//!
//! The checks use these records instead of the log or the session table. They therefore also catch a command
//! that is applied twice because of a bug in this library.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::any::Any;
use core::cell::RefCell;
use core::ops::Deref;

use bytes::Bytes;

use crate::raft::{LogIndex, Version};
use crate::replica::timers::{Timer, is_internal};
use crate::replica::{
    Answer, Context, Durable, Export, Hooks, Import, Recipient, Rehearser, RestoreError, Restorer,
    StateError, StateKind, StateMachine,
};
use crate::time::Millis;

/// A command or query that the state machine has run, with its reply.
#[derive(Debug)]
pub(super) enum Record {
    /// An applied command. `reply` is `None` if the node did not ask for a complete reply, in which case the
    /// state machine may not have produced it.
    Command {
        context: Context,
        command: Bytes,
        reply: Option<Bytes>,
    },
    /// A command that the leader has rehearsed. It counts once its entry is committed.
    Rehearsal {
        context: Context,
        command: Bytes,
        reply: Bytes,
    },
    /// The end of the transaction that has the rehearsals so far.
    End {
        is_committed: bool,
    },
    Query {
        index: LogIndex,
        query: Bytes,
        reply: Bytes,
    },
}

/// The recording wrapper around your state machine in each node of a [`Cluster`](super::Cluster). Dereferences
/// to the wrapped state machine.
#[derive(Debug)]
pub struct Recorded<S> {
    state: S,
    records: RefCell<Vec<Record>>,
}

impl<S> Recorded<S> {
    pub(super) const fn new(state: S) -> Self {
        Self { state, records: RefCell::new(Vec::new()) }
    }

    pub(super) fn take_records(&self) -> Vec<Record> {
        self.records.take()
    }

    fn record_command(&mut self, context: Context, command: &[u8], reply: Option<&[u8]>) {
        let (command, reply) = (Bytes::copy_from_slice(command), reply.map(Bytes::copy_from_slice));
        self.records.get_mut().push(Record::Command { context, command, reply });
    }

    fn record_query(&self, context: Context, query: &[u8], reply: &[u8]) {
        let (query, reply) = (Bytes::copy_from_slice(query), Bytes::copy_from_slice(reply));
        self.records.borrow_mut().push(Record::Query { index: context.index, query, reply });
    }
}

impl<S> Deref for Recorded<S> {
    type Target = S;

    fn deref(&self) -> &S {
        &self.state
    }
}

/// Generates trait methods that delegate to the wrapped state machine.
macro_rules! forward {
    (& $($name:ident($($argument:ident: $type:ty),*) $(-> $result:ty)?;)*) => {$(
        fn $name(&self, $($argument: $type),*) $(-> $result)? { self.state.$name($($argument),*) }
    )*};
    (mut $($name:ident($($argument:ident: $type:ty),*) $(-> $result:ty)?;)*) => {$(
        fn $name(&mut self, $($argument: $type),*) $(-> $result)? { self.state.$name($($argument),*) }
    )*};

}

// `query_in_pieces` keeps its default implementation, because the nodes of a test cluster never stream replies
// in chunks.
impl<S: StateMachine> StateMachine for Recorded<S> {
    type View = S::View;
    type Restorer = RecordedRestorer<S::Restorer>;

    const LEVEL: u64 = S::LEVEL;
    const LOG_TIME: bool = S::LOG_TIME;
    const KIND: StateKind<Self> = StateKind::around::<S>(|it| StateKind::fork_of(&it.state).map(Self::new));

    fn empty(seed: u128) -> Self {
        Self::new(S::empty(seed))
    }

    fn restorer() -> Self::Restorer {
        RecordedRestorer(S::restorer())
    }

    fn apply(&mut self, context: Context, command: &[u8], out: &mut Vec<u8>) {
        let start = out.len();
        self.state.apply(context, command, out);
        self.record_command(context, command, Some(&out[start..]));
    }

    fn query(&self, context: Context, query: &[u8], out: &mut Vec<u8>) {
        let start = out.len();
        self.state.query(context, query, out);
        self.record_query(context, query, &out[start..]);
    }

    fn prefetch<'a>(&self, commands: impl Iterator<Item = &'a [u8]>) {
        self.state.prefetch(commands);
    }

    forward! { &
        understands(command: &[u8]) -> bool;
        next_deadline() -> Option<Millis>;
        work(command: &[u8]) -> u64;
        view() -> S::View;
        digest() -> u128;
    }

    forward! { mut
        correct_unix_time(offset: i64) -> bool;
        raised(level: u64);
        expire(context: Context, most: usize);
        take_garbage() -> Option<Box<dyn Any + Send>>;
    }

    fn prolongs(command: &[u8]) -> bool {
        S::prolongs(command)
    }

    fn run_command(
        &mut self,
        context: Context,
        command: &[u8],
        recipient: Recipient,
        out: &mut Vec<u8>,
    ) -> Option<Answer> {
        let start = out.len();
        let answer = self.state.run_command(context, command, recipient, out)?;
        let is_whole = recipient != Recipient::Nobody && matches!(answer, Answer::Appended);
        self.record_command(context, command, is_whole.then(|| &out[start..]));
        Some(answer)
    }

    fn run_query(&self, context: Context, query: &[u8], _: bool, out: &mut Vec<u8>) -> Answer {
        // The checker needs the whole reply.
        let start = out.len();
        let answer = self.state.run_query(context, query, false, out);
        let shared = if let Answer::Shared(reply) = &answer { Some(&reply[..]) } else { None };
        self.record_query(context, query, shared.unwrap_or(&out[start..]));
        answer
    }

    #[inline]
    fn hooks(&self) -> &dyn Hooks {
        self.state.hooks()
    }

    #[inline]
    fn hooks_mut(&mut self) -> &mut dyn Hooks {
        self.state.hooks_mut()
    }
}

// `raw_reader` keeps its default, because the checks need the exact index at which each query has run.
impl<S: Durable> Durable for Recorded<S> {
    forward! { &
        records() -> Result<Vec<(u64, Vec<u8>)>, StateError>;
        export() -> Result<Export, StateError>;
        export_len() -> Option<u64>;
        is_batch_full() -> bool;
    }

    forward! { mut
        begin() -> Result<(), StateError>;
        sync() -> Result<(), StateError>;
        import(step: Import<'_>) -> Result<(), StateError>;
        take_error() -> Option<StateError>;
    }

    fn commit(&mut self, records: &[(u64, Option<Vec<u8>>)]) -> Result<(), StateError> {
        self.state.commit(records).map(|()| self.records.get_mut().push(Record::End { is_committed: true }))
    }

    fn roll_back(&mut self) -> Result<(), StateError> {
        // The commands of an open transaction will run again.
        let records = self.records.get_mut();
        let kept = records.iter().rposition(|it| !matches!(it, Record::Command { .. }));
        records.truncate(kept.map_or(0, |at| at + 1));
        records.push(Record::End { is_committed: false });
        self.state.roll_back()
    }

    fn rehearser(&mut self) -> Option<&mut dyn Rehearser> {
        self.state.rehearser().is_some().then_some(self)
    }
}

impl<S: Durable> Rehearser for Recorded<S> {
    fn rehearse(&mut self, context: Context, command: &[u8], reply: &mut Vec<u8>, effects: &mut Vec<u8>) {
        let (Some(rehearser), start) = (self.state.rehearser(), reply.len()) else { return };
        rehearser.rehearse(context, command, reply, effects);
        // The checks match commands with calls, and an internal command has none.
        if !is_internal(command) {
            let [command, reply] = [command, &reply[start..]].map(Bytes::copy_from_slice);
            self.records.get_mut().push(Record::Rehearsal { context, command, reply });
        }
    }

    fn replay(&mut self, context: Context, command: &[u8], reply: &[u8], effects: &[u8]) {
        let Some(rehearser) = self.state.rehearser() else { return };
        rehearser.replay(context, command, reply, effects);
        if !is_internal(command) {
            self.record_command(context, command, Some(reply));
        }
    }

    fn has_timers(&mut self) -> bool {
        self.state.rehearser().is_some_and(Rehearser::has_timers)
    }

    fn next_timer(&mut self, context: Context) -> Option<Timer> {
        self.state.rehearser()?.next_timer(context)
    }

    fn note_outage(&mut self, context: Context, gap_ms: Millis) {
        if let Some(rehearser) = self.state.rehearser() {
            rehearser.note_outage(context, gap_ms);
        }
    }
}

/// The restorer of a [`Recorded`] state machine.
#[derive(Debug)]
pub struct RecordedRestorer<R>(R);

impl<R: Restorer> Restorer for RecordedRestorer<R> {
    type State = Recorded<R::State>;

    fn note_version(&mut self, version: Version) {
        self.0.note_version(version);
    }

    fn push(&mut self, chunk: &[u8]) -> Result<(), RestoreError> {
        self.0.push(chunk)
    }

    fn finish(self) -> Result<Self::State, RestoreError> {
        self.0.finish().map(Recorded::new)
    }
}
