//! The `Model` trait: a sequential specification that computes the replies of a correct system. A model is
//! written independently of the state machine that it checks.

use std::fmt::{self, Debug};

use bytes::Bytes;

use crate::replica::{Context, Request, StateMachine};
use crate::time::Millis;

/// A sequential specification: a single copy of the state that executes one operation at a time.
///
/// Implement the two associated types, `step` and `request`. The defaults of the other members suit a small
/// state for which each operation has exactly one correct reply. For example, this is the complete model of a
/// lock service, whose operations are its clients' requests:
///
/// ```
/// use bytes::Bytes;
/// use quorate::replica::{Context, Request};
/// use quorate::sim::check::Model;
///
/// /// Who holds the lock. A command is a client's name. It takes the lock if it is free, and releases
/// /// it if the client holds it.
/// #[derive(Debug, Clone, Hash, Default)]
/// struct Lock(Option<Bytes>);
///
/// impl Model for Lock {
///     type Op = Request;
///     type Reply = Bytes;
///
///     fn step(&mut self, _: Context, op: &Request) -> Bytes {
///         match (op, &self.0) {
///             (Request::Write(name), None) => self.0 = Some(name.clone()),
///             (Request::Write(name), Some(holder)) if name == holder => self.0 = None,
///             _ => {}
///         }
///         self.0.clone().unwrap_or_default()
///     }
///
///     fn request(op: &Request) -> Option<Request> {
///         Some(op.clone())
///     }
/// }
/// ```
///
/// To use the state machine itself as the specification, see [`Itself`].
pub trait Model {
    /// An operation that a client requests.
    type Op: Clone + PartialEq + Debug;
    /// The reply to an operation.
    type Reply: Clone + PartialEq + Debug;

    /// Executes `op` and returns its reply. An operation that [is a read](Self::is_read) must not change the
    /// state.
    fn step(&mut self, at: Context, op: &Self::Op) -> Self::Reply;

    /// Whether the specification measures time in log time (the cluster's own clock of elapsed time), like a
    /// state machine with [`StateMachine::LOG_TIME`].
    const LOG_TIME: bool = false;

    /// Tells the model that Unix time is log time plus `offset` milliseconds, starting with the log entry at
    /// `at`. Called only if the specification [uses log time](Self::LOG_TIME).
    fn correct_unix_time(&mut self, at: Context, offset: i64) {
        let _ = (at, offset);
    }

    /// Processes at most `most` items that are due at the time in `at`, as [`StateMachine::expire`] does.
    /// Called for every log entry, before its command (if any) is executed.
    ///
    /// A specification that compares expiry times on each access, instead of removing expired items, can keep
    /// the default, which does nothing.
    fn pass(&mut self, at: Context, most: usize) {
        let _ = (at, most);
    }

    /// Returns the times after `at` and up to `until` at which the state changes without a command, for example
    /// because a key expires. The times are in ascending order. The checker accepts a read that is correct at
    /// any of these times.
    fn turns(&mut self, at: Context, until: Millis) -> Vec<Millis> {
        let _ = (at, until);
        Vec::new()
    }

    /// Returns the request that is sent to the cluster for `op`. For a write, the request has the same bytes as
    /// the log entry. Returns `None` if the client's node answers `op` locally, as it does for a command with
    /// invalid arguments.
    fn request(op: &Self::Op) -> Option<Request>;

    /// Returns whether `op` is read-only, whatever the state is.
    fn is_read(op: &Self::Op) -> bool {
        !matches!(Self::request(op), Some(Request::Write(_) | Request::Once { .. }))
    }

    /// Returns whether `seen` is an acceptable reply to `op`, given that [`step`](Self::step) returned
    /// `expected`. Override this for operations that have more than one correct reply.
    fn admits(op: &Self::Op, expected: &Self::Reply, seen: &Self::Reply) -> bool {
        let _ = op;
        expected == seen
    }

    /// Splits `op` and its `reply` into sub-operations on independent parts of the state, such as single keys.
    /// Only the linearizability search calls this, so that it can check each key separately. By default the
    /// whole state is a single part.
    ///
    /// The sub-operations must not be stricter than the whole operation: if a history is linearizable, the
    /// history of each part must be linearizable too.
    fn parts(op: &Self::Op, reply: Option<&Self::Reply>) -> Vec<Part<Self::Op, Self::Reply>> {
        let (keys, op, reply) = (vec![Bytes::new()], op.clone(), reply.cloned());
        vec![Part { keys, op, reply, needs_log: false }]
    }

    /// Returns whether `op` is a blind write: its reply, and the resulting state of the keys of its
    /// [part](Self::parts), do not depend on the previous state. This is a hint that speeds up the search, so
    /// returning `false` is always correct.
    fn overwrites(op: &Self::Op) -> bool {
        let _ = op;
        false
    }

    /// Splits the command of a log entry into the client commands that it contains, in order. A client's node
    /// may have batched several commands into one entry.
    fn commands(command: &Bytes) -> Vec<Bytes> {
        vec![command.clone()]
    }

    /// Returns whether `command`, an element of the result of `commands`, is a read that the client's node
    /// batched into a log entry together with a write.
    fn is_logged_read(command: &[u8]) -> bool {
        let _ = command;
        false
    }

    /// Returns the number of bytes that `reply` takes in a session's reply cache. Only needed for runs that
    /// fill this cache.
    fn kept_bytes(reply: &Self::Reply) -> u64 {
        let _ = reply;
        0
    }
}

/// The sub-operation that an operation performs on one independent part of the state, such as one key of an
/// MSET.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part<O, R> {
    /// The keys that the sub-operation touches. Keys that occur together in any part are checked together,
    /// because a value may have moved from one key to the other. An empty list means that the sub-operation
    /// applies to every key separately.
    pub keys: Vec<Bytes>,
    /// The sub-operation on these keys.
    pub op: O,
    /// The reply to the sub-operation, if it can be derived from the reply to the whole operation.
    pub reply: Option<R>,
    /// Whether the effect on `keys` can be known only from the log, for example because a key gets an expiry
    /// time. The search then skips these keys, and all keys that are checked together with them.
    pub needs_log: bool,
}

/// Uses a state machine as its own specification. This tests the replication rather than the state machine:
/// each command must run exactly once, in a single order, and each query must see the right state.
#[derive(Clone, Hash)]
pub struct Itself<S>(pub S);

impl<S: StateMachine> Itself<S> {
    /// Creates the model with an empty state. `seed` matters only if replies depend on it.
    pub fn new(seed: u128) -> Self {
        Self(S::empty(seed))
    }
}

impl<S: Debug> Debug for Itself<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<S: StateMachine> Model for Itself<S> {
    type Op = Request;
    type Reply = Bytes;

    const LOG_TIME: bool = S::LOG_TIME;

    fn correct_unix_time(&mut self, _: Context, offset: i64) {
        self.0.correct_unix_time(offset);
    }

    fn pass(&mut self, at: Context, most: usize) {
        self.0.expire(at, most);
    }

    fn turns(&mut self, at: Context, until: Millis) -> Vec<Millis> {
        let next = self.0.next_deadline().filter(|next| (at.unix_ms + 1..=until).contains(next));
        next.into_iter().flat_map(|next| [next, until]).collect()
    }

    #[deny(clippy::wildcard_enum_match_arm)]
    fn step(&mut self, at: Context, op: &Request) -> Bytes {
        let mut out = Vec::new();
        if S::LOG_TIME {
            self.0.expire(at, 0);
        }
        match op {
            Request::Write(command) | Request::Once { command, .. } => self.0.apply(at, command, &mut out),
            Request::Read(query) | Request::ReadLocal(query) => self.0.query(at, query, &mut out),
            Request::OpenSession { .. }
            | Request::CloseSession { .. }
            | Request::Reconfigure(_)
            | Request::Transfer(_)
            | Request::Raise(_)
            | Request::Amend(_)
            | Request::Barrier
            | Request::ReadIndex
            | Request::NextPiece
            | Request::DropPieces
            | Request::Block { .. }
            | Request::Unblock
            | Request::Signed(_)
            | Request::Wrapped(_) => {}
            Request::Part { .. } | _ => unreachable!(),
        }
        out.into()
    }

    fn request(op: &Request) -> Option<Request> {
        Some(op.clone())
    }

    fn kept_bytes(reply: &Bytes) -> u64 {
        reply.len() as u64
    }
}
