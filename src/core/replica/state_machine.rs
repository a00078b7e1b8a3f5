//! The state machine that a cluster replicates: your own, or `kv`.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::any::Any;
use core::fmt;

use bytes::Bytes;

use super::{Evictor, MemoryLimit};
use crate::raft::LogIndex;
use crate::time::Millis;

/// The position of a command in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Context {
    /// The index of the entry. A version number for everything that the command writes.
    pub index: LogIndex,
    /// Log time at the entry, in milliseconds of Unix time. It never goes back.
    pub unix_ms: Millis,
    /// For a query, the clock of the asked node, but never below `unix_ms`. Use it to say how long
    /// something will last, and decide nothing by it, because the clocks of nodes differ. For a
    /// command, `unix_ms`.
    pub now_ms: Millis,
}

impl Context {
    /// The context of a command at `index`.
    pub const fn at(index: LogIndex, unix_ms: Millis) -> Self {
        Self { index, unix_ms, now_ms: unix_ms }
    }
}

/// The size of a state machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct StateSize {
    /// Keys.
    pub keys: u64,
    /// Keys with a deadline.
    pub mortal: u64,
}

/// What a state machine uses and has done, for INFO and metrics. The counters are no part of the state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Usage {
    /// The size of the data in bytes, the same on all nodes. `None` if the machine does not count it.
    pub bytes: Option<u64>,
    /// Keys that reads have found.
    pub hits: u64,
    /// Keys that reads have not found.
    pub misses: u64,
    /// Keys that were removed after their deadline.
    pub expired: u64,
    /// Keys that were removed to make room.
    pub evicted: u64,
    /// The sizes of the store's databases from 1 on. Database 0 has the rest of [`StateMachine::size`].
    #[doc(hidden)]
    pub other_databases: [StateSize; 15],
    /// The number of scripts that the store keeps.
    #[doc(hidden)]
    pub scripts: usize,
    /// The number of function libraries that the store keeps.
    #[doc(hidden)]
    pub libraries: usize,
    /// The number of functions in those libraries.
    #[doc(hidden)]
    pub functions: usize,
    /// Whether the store refuses writes that add data.
    #[doc(hidden)]
    pub is_full: bool,
}

impl Usage {
    /// Adds the counters of an `earlier` state.
    pub(super) fn after(self, earlier: &Self) -> Self {
        Self {
            bytes: self.bytes,
            other_databases: self.other_databases,
            scripts: self.scripts,
            libraries: self.libraries,
            functions: self.functions,
            is_full: self.is_full,
            hits: self.hits.saturating_add(earlier.hits),
            misses: self.misses.saturating_add(earlier.misses),
            expired: self.expired.saturating_add(earlier.expired),
            evicted: self.evicted.saturating_add(earlier.evicted),
        }
    }
}

/// A deterministic state machine: the same commands in the same order lead to the same state and
/// the same replies on every node. It must not read a clock or draw random numbers.
///
/// Five methods are required: [`empty`](Self::empty), [`apply`](Self::apply), [`query`](Self::query),
/// [`view`](Self::view) and [`restorer`](Self::restorer). Implement others only for these purposes:
///
/// | purpose | methods |
/// | --- | --- |
/// | find nodes that differ | `digest` |
/// | upgrades | `LEVEL`, `raised`, `understands`, `cluster_raised` |
/// | deadlines | `next_deadline`, `expire`, `LOG_TIME`, `correct_unix_time`, `prolongs` |
/// | short steps with much data | `work`, `prefetch`, `take_garbage` |
/// | long replies | `query_or_share`, `query_in_pieces`, `apply_in_pieces` |
/// | reports, and a limit of memory | `size`, `usage`, `argv`, `limit_memory`, `evictor` |
/// | scripts | `is_script`, `fork_state` |
/// | messages, and caches in clients | `keep_published`, `take_published`, `keep_invalidated`, `take_invalidated` |
/// | commands that block | `is_ready`, `awaits`, `feeds`, `keep_changes`, `take_changes` |
///
/// For a small state, a [`Model`](crate::Model) is shorter. The [test cluster](crate::node::testing) and
/// `quorate::sim::check_machine` test the rules.
///
/// ```
/// use quorate_core::replica::{Context, RestoreError, StateMachine, Whole};
///
/// /// Adds up what it is sent.
/// struct Sum(u64);
///
/// impl StateMachine for Sum {
///     type View = Vec<u8>;
///     type Restorer = Whole<Self>;
///
///     fn empty(_seed: u128) -> Self {
///         Self(0)
///     }
///     fn apply(&mut self, _: Context, command: &[u8], out: &mut Vec<u8>) {
///         match command.try_into().map(u64::from_le_bytes) {
///             Ok(number) => self.0 = self.0.wrapping_add(number),
///             Err(_) => out.extend(b"a number has 8 bytes"),
///         }
///     }
///     fn query(&self, _: Context, _: &[u8], out: &mut Vec<u8>) {
///         out.extend(self.0.to_le_bytes());
///     }
///     fn view(&self) -> Vec<u8> {
///         self.0.to_le_bytes().into()
///     }
///     fn restorer() -> Self::Restorer {
///         Whole::default()
///     }
///     fn digest(&self) -> u128 {
///         self.0.into()
///     }
/// }
///
/// impl TryFrom<Vec<u8>> for Sum {
///     type Error = RestoreError;
///     fn try_from(view: Vec<u8>) -> Result<Self, RestoreError> {
///         view.try_into().map(|bytes| Self(u64::from_le_bytes(bytes))).map_err(|_| RestoreError::Length)
///     }
/// }
/// ```
pub trait StateMachine: Sized + Send + 'static {
    /// An immutable view of the state at one index.
    type View: View;
    /// Builds a state from the chunks of a view.
    type Restorer: Restorer<State = Self>;

    /// The commands and snapshots that this build supports. Raise this number when you add a
    /// command that earlier builds do not know. Propose the new command only after
    /// [`raised`](Self::raised) was called with the new level: until then, members may run the
    /// earlier build and would do something else.
    const LEVEL: u64 = 0;

    /// Whether this machine counts in *log time*. From cluster version 3 on,
    /// [`Context::unix_ms`], [`Context::now_ms`] and [`next_deadline`](Self::next_deadline) are then
    /// log time: it began as Unix time, and grows as time passes, whatever wall clocks do. So a
    /// lifetime is as long as it was asked to be.
    /// [`correct_unix_time`](Self::correct_unix_time) tells how to get Unix time from it.
    ///
    /// A linearizable query may have a later time than the last command, even if nothing can be
    /// committed. What is over by that time must be over for the query. Before queries,
    /// [`expire`](Self::expire) is called with `most` 0: it must change nothing then but the time that
    /// the machine remembers.
    ///
    /// Otherwise these times are Unix time that never goes back.
    const LOG_TIME: bool = false;

    /// Unix time is log time plus `offset` milliseconds from now on. Called only for machines that
    /// count in [log time](Self::LOG_TIME), on every node at the same entry, and after a machine was
    /// restored from a snapshot.
    ///
    /// Return `false` to keep the offset as it was, because something was over at a date that would
    /// lie in the future again. The cluster tries again about a second later.
    fn correct_unix_time(&mut self, offset: i64) -> bool {
        let _ = offset;
        true
    }

    /// Whether `command` may let something live on past the time at which it would have ended, if it
    /// still lives when the command is applied: such as a command that removes a deadline. While such
    /// a command is not committed, queries are judged by its time at most. Only asked of machines that
    /// count in [log time](Self::LOG_TIME).
    fn prolongs(command: &[u8]) -> bool {
        let _ = command;
        true
    }

    /// All members support `level` from the next command on, so it may be used. Called on every
    /// node at the same entry of the log, with a level that never falls. A machine that is restored
    /// from a snapshot does not get this call: the level must be part of its state.
    fn raised(&mut self, level: u64) {
        let _ = level;
    }

    /// Whether this build knows `command`. Asked before each command is applied. If it returns `false`,
    /// the node halts before that command, and says that it needs a newer build. It must not skip one
    /// that other nodes run: its state would differ for ever. A last guard behind
    /// [`LEVEL`](Self::LEVEL), and free where it is not overridden.
    fn understands(&self, command: &[u8]) -> bool {
        let _ = command;
        true
    }

    /// A command or query as the words that a client would send, for people: the gateway shows slow ones.
    fn words(command: &[u8]) -> Vec<Bytes> {
        let _ = command;
        Vec::new()
    }

    /// The empty state of a new cluster. `seed` is random and the same on every node, for keyed
    /// hashes.
    fn empty(seed: u128) -> Self;

    /// Applies `command` and appends the reply to `out`. A command that makes no sense is in the
    /// log too: it must get an error as its reply, on every node the same, and must not panic.
    fn apply(&mut self, context: Context, command: &[u8], out: &mut Vec<u8>);

    /// Like [`apply`](Self::apply), which a replica calls by way of this method. Implement it if commands contain
    /// queries. The change of the state must not depend on `is_awaited`. The commands of sessions always go to `apply`,
    /// which may refuse those whose replies are too long to keep.
    ///
    /// Unless the command `is_awaited`, this node discards the reply, so the queries can be skipped. A reply that
    /// would take too long to write at once may be a [view](Answer::Pieces). Only a
    /// connection is sure to take that.
    fn apply_in_pieces(
        &mut self,
        context: Context,
        command: &[u8],
        is_awaited: bool,
        out: &mut Vec<u8>,
    ) -> Answer {
        let _ = is_awaited;
        self.apply(context, command, out);
        Answer::Appended
    }

    /// When the state has to do something without a command, in log time. `None` for never. If no
    /// client's entry comes first, the leader appends one at that time.
    fn next_deadline(&self) -> Option<Millis> {
        None
    }

    /// Does what is due at `context`, before the next command is applied. `most` limits the number
    /// of pieces, so that a step stays short. The rest follows at later entries.
    fn expire(&mut self, context: Context, most: usize) {
        let _ = (context, most);
    }

    /// Answers `query` from the current state, and appends the reply to `out`. `context` is that of
    /// the last applied entry.
    fn query(&self, context: Context, query: &[u8], out: &mut Vec<u8>);

    /// Like [`query`](Self::query), but may return the whole reply instead of appending it. Implement it
    /// if the state contains long replies as they are sent: they then reach the socket without a copy.
    fn query_or_share(&self, context: Context, query: &[u8], out: &mut Vec<u8>) -> Option<Bytes> {
        self.query(context, query, out);
        None
    }

    /// Like [`query_or_share`](Self::query_or_share), but may return a [view](Answer::Pieces) of a reply
    /// that would take too long to write at once. It is called in place of that method if the driver
    /// [takes replies in pieces](crate::node::Node::reply_in_pieces).
    ///
    /// Members pass pieces to each other. So return views only from a [level](Self::LEVEL) on whose builds
    /// all take them.
    fn query_in_pieces(&self, context: Context, query: &[u8], out: &mut Vec<u8>) -> Answer {
        self.query_or_share(context, query, out).into()
    }

    /// The estimated nanoseconds for applying `command` or answering it as a query, besides the
    /// cost of its bytes and its reply. The order of magnitude is enough. After [much
    /// work](super::Config::step_work), a step leaves the rest to the next one. Called before each
    /// command and query, and by a leader also before it proposes a command. Implement it if some
    /// commands take long: those then run
    /// [beside the steps](super::Replica::defer_heavy_work), and cost no election.
    fn work(&self, command: &[u8]) -> u64 {
        let _ = command;
        0
    }

    /// These commands or queries come next. If the state is larger than the processor's caches,
    /// look up what they need all at once, so that they do not wait for memory one after the other.
    /// Must not change anything. Optional.
    fn prefetch<'a>(&self, commands: impl Iterator<Item = &'a [u8]>) {
        let _ = commands;
    }

    /// A view of the current state, at a cost that hardly grows with the state. Another thread
    /// reads it while commands continue.
    fn view(&self) -> Self::View;

    /// An empty restorer. A view must also contain the seed that [`empty`](Self::empty) was given.
    fn restorer() -> Self::Restorer;

    /// A digest of the whole state, updated with each command. Equal states have equal digests, and
    /// nodes compare them after each step, so it must be cheap. By default 0: nodes whose states differ
    /// are then not found.
    fn digest(&self) -> u128 {
        0
    }

    /// Takes what commands left behind and what takes long to drop. It is dropped later, where it
    /// delays nothing. Called after every batch of commands. Optional.
    fn take_garbage(&mut self) -> Option<Box<dyn Any + Send>> {
        None
    }

    /// The size of the state, for people. Zero if it has no keys.
    fn size(&self) -> StateSize {
        StateSize::default()
    }

    /// The size of the data, and counters. Must be cheap. Operators can set `maxmemory` only for a machine
    /// that reports [`Usage::bytes`].
    fn usage(&self) -> Usage {
        Usage::default()
    }

    /// From the next command on, refuse commands that add data while [`Usage::bytes`] exceeds `limit`.
    /// Called on every node at the same entry, and after a machine was restored from a snapshot.
    fn limit_memory(&mut self, limit: MemoryLimit) {
        let _ = limit;
    }

    /// What chooses victims at the leader, while the limit has a policy that evicts. Optional.
    fn evictor(&mut self) -> Option<&mut dyn Evictor> {
        None
    }

    /// The cluster has [version](crate::raft::Version::cluster) `cluster` from the next command on. From
    /// version 5 on, `secret` is random and unknown to clients. Called as [`raised`](Self::raised) is.
    fn cluster_raised(&mut self, cluster: u16, secret: u128) {
        let _ = (cluster, secret);
    }

    /// Whether a command or query is for the [`Runner`](super::Runner). A machine with scripts must
    /// implement [`fork_state`](Self::fork_state).
    fn is_script(command: &[u8]) -> bool {
        let _ = command;
        false
    }

    /// A copy that behaves exactly as this state does, and publishes nothing. Its cost must not grow with
    /// the state.
    fn fork_state(&self) -> Option<Self> {
        None
    }

    /// With `Some`, somebody listens: keep messages for [`take_published`](Self::take_published). It contains
    /// the cluster's `notify-keyspace-events`. Nodes get this call at different times, so it must change
    /// neither the state nor replies.
    fn keep_published(&mut self, events: Option<&[u8]>) {
        let _ = events;
    }

    /// Takes the messages of the last entry. Called after each one while somebody listens.
    fn take_published(&mut self) -> Vec<crate::pubsub::Message> {
        Vec::new()
    }

    /// With `true`, clients of this node cache values: keep the keys that change. It must change neither the state nor
    /// replies.
    fn keep_invalidated(&mut self, keeps: bool) {
        let _ = keeps;
    }

    /// Visits the keys that the last entry has changed. `None` stands for all. The flag says that its command has
    /// written the key, and no expiry or eviction.
    fn take_invalidated(&mut self, visit: &mut dyn FnMut(Option<Bytes>, bool)) {
        let _ = visit;
    }

    /// Whether a [blocked](super::Request::Block) command or query has something to do, or would fail. `is_new`
    /// says that it has just arrived. A machine whose commands block implements [`fork_state`](Self::fork_state)
    /// and the next three functions too.
    fn is_ready(&self, command: &[u8], is_new: bool) -> bool {
        let _ = (command, is_new);
        true
    }

    /// Visits the topics whose change can make a blocked command ready, such as its keys. Each comes with the number
    /// of a line: if one command of a line is not ready, the topic must have nothing for the others.
    fn awaits(command: &[u8], visit: &mut dyn FnMut(&[u8], u64)) {
        let _ = (command, visit);
    }

    /// With `true`, commands are blocked: keep the topics that change. Only a leader gets this call, so it must
    /// change neither the state nor replies.
    fn keep_changes(&mut self, keeps: bool) {
        let _ = keeps;
    }

    /// Visits the topics that have changed since the last call. `None` stands for all.
    fn take_changes(&mut self, visit: &mut dyn FnMut(Option<&[u8]>)) {
        let _ = visit;
    }

    /// Visits the topics that a command will probably feed. Commands that wait for these share its commit, and
    /// others need a second one. Optional.
    fn feeds(command: &[u8], visit: &mut dyn FnMut(&[u8])) {
        let _ = (command, visit);
    }
}

/// Where the reply to a query is.
#[derive(Debug)]
#[non_exhaustive]
pub enum Answer {
    /// It was appended to the buffer.
    Appended,
    /// These bytes are the reply.
    Shared(Bytes),
    /// The chunks of this view are the reply, as of the query. A node reads them between other work, as fast
    /// as the client takes them, so each must be quick. A chunk may be empty. For the
    /// gateway, each ends with a whole element of RESP3, with the head of an aggregate, or within a bulk string.
    Pieces(Box<dyn View>),
}

/// The result of [`StateMachine::query_or_share`].
impl From<Option<Bytes>> for Answer {
    #[inline]
    fn from(shared: Option<Bytes>) -> Self {
        shared.map_or(Self::Appended, Self::Shared)
    }
}

/// An immutable view of a state. Dropping it may be slow, and happens on the thread that read it.
pub trait View: Send + 'static {
    /// Appends the next chunk, of about `target` bytes, to `out`. Returns `false` if there was
    /// nothing more. [`Restorer::push`] gets the same bytes in chunks of any length.
    fn read(&mut self, target: usize, out: &mut Vec<u8>) -> bool;

    /// About how many bytes it keeps in memory. An upper bound will do: all that it refers to. It is better to
    /// divide bytes that it shares with the state or with other views by the number of their owners. A node gives
    /// up the oldest [long replies](Answer::Pieces) to queries when they keep more than the state has.
    fn retained_bytes(&self) -> u64 {
        0
    }
}

impl fmt::Debug for dyn View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("View")
    }
}

/// Builds a state from chunks of any length.
pub trait Restorer: Send + 'static {
    /// The state that is built.
    type State;

    /// Adds the next bytes. They come from a verified file. Check them nevertheless.
    fn push(&mut self, chunk: &[u8]) -> Result<(), RestoreError>;

    /// The state, after all bytes were added.
    fn finish(self) -> Result<Self::State, RestoreError>;
}

/// A view of a state that is small enough to be written at once.
impl View for Vec<u8> {
    fn read(&mut self, target: usize, out: &mut Vec<u8>) -> bool {
        let rest = self.split_off(target.max(1).min(self.len()));
        let is_more = !self.is_empty();
        out.append(self);
        *self = rest;
        is_more
    }
}

/// The restorer for a view that is a `Vec<u8>`: builds the state from all bytes at once.
#[derive(Debug)]
pub struct Whole<S> {
    bytes: Vec<u8>,
    state: core::marker::PhantomData<fn() -> S>,
}

impl<S> Default for Whole<S> {
    fn default() -> Self {
        Self { bytes: Vec::new(), state: core::marker::PhantomData }
    }
}

/// A state that can be built from the bytes of its view. Every type with
/// `TryFrom<Vec<u8>, Error = RestoreError>` is one.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be restored from the bytes of its view",
    label = "needs `impl TryFrom<Vec<u8>> for {Self}`",
    note = "write `impl TryFrom<Vec<u8>> for {Self} {{ type Error = quorate::replica::RestoreError; … }}`",
    note = "it gets the bytes that `view` returned"
)]
pub trait FromView: Sized + 'static {
    /// Builds the state.
    ///
    /// # Errors
    ///
    /// No view of this state has such bytes.
    fn from_view(bytes: Vec<u8>) -> Result<Self, RestoreError>;
}

#[diagnostic::do_not_recommend]
impl<S: TryFrom<Vec<u8>, Error = RestoreError> + 'static> FromView for S {
    fn from_view(bytes: Vec<u8>) -> Result<Self, RestoreError> {
        bytes.try_into()
    }
}

impl<S: FromView> Restorer for Whole<S> {
    type State = S;

    fn push(&mut self, chunk: &[u8]) -> Result<(), RestoreError> {
        self.bytes.extend_from_slice(chunk);
        Ok(())
    }

    fn finish(self) -> Result<S, RestoreError> {
        S::from_view(self.bytes)
    }
}

/// Why a snapshot cannot be restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum RestoreError {
    /// There are too few or too many bytes.
    Length,
    /// This build does not know the version.
    Version(u32),
    /// No view of this state machine writes such bytes.
    Malformed(&'static str),
}

impl fmt::Display for RestoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Length => f.write_str("the snapshot has the wrong length"),
            Self::Version(v) => write!(f, "the snapshot has version {v}, which this build does not know"),
            Self::Malformed(what) => write!(f, "the snapshot is malformed: {what}"),
        }
    }
}

impl core::error::Error for RestoreError {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_state_comes_back_from_pieces_of_any_length() {
        #[derive(Debug, PartialEq)]
        struct Three([u8; 3]);
        impl TryFrom<Vec<u8>> for Three {
            type Error = RestoreError;
            fn try_from(bytes: Vec<u8>) -> Result<Self, RestoreError> {
                bytes.try_into().map(Self).map_err(|_| RestoreError::Length)
            }
        }
        for target in [0, 1, 2, 3, 100] {
            let (mut view, mut restorer) = (vec![1, 2, 3], Whole::<Three>::default());
            let mut piece = Vec::new();
            while view.read(target, &mut piece) {
                restorer.push(&piece).expect("takes all");
                piece.clear();
            }
            assert!(piece.is_empty());
            assert_eq!(restorer.finish(), Ok(Three([1, 2, 3])));
        }
        assert_eq!(Whole::<Three>::default().finish(), Err(RestoreError::Length));
    }
}
