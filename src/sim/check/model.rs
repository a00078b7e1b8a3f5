//! A sequential specification: the replies of a correct system, written independently of the state
//! machine that it checks.

use std::fmt::{self, Debug};

use bytes::Bytes;

use crate::replica::{Context, Request, StateMachine};
use crate::time::Millis;

/// A sequential specification: one copy of the state, one operation at a time.
///
/// Three members are required. The defaults of the others suit a small state whose replies are
/// either equal or wrong. This is the whole model of a lock service, whose operations are its
/// clients' requests:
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
    /// What a client asks.
    type Op: Clone + PartialEq + Debug;
    /// What it is answered.
    type Reply: Clone + PartialEq + Debug;

    /// Does `op` and answers it. An operation that [is a read](Self::is_read) leaves the state as it is.
    fn step(&mut self, at: Context, op: &Self::Op) -> Self::Reply;

    /// Whether the specification counts in log time, like a machine with
    /// [`StateMachine::LOG_TIME`].
    const LOG_TIME: bool = false;

    /// Unix time is log time plus `offset` from the entry at `at` on. Called only if the specification
    /// [counts in log time](Self::LOG_TIME).
    fn correct_unix_time(&mut self, at: Context, offset: i64) {
        let _ = (at, offset);
    }

    /// There is an entry at `at`, with a command or without. What is due by then is done before the command,
    /// in at most `most` pieces, as by [`StateMachine::expire`]. A specification that judges by times needs
    /// none of this.
    fn pass(&mut self, at: Context, most: usize) {
        let _ = (at, most);
    }

    /// The times after `at`, ascending and no later than `until`, at which the state changes without
    /// a command. A read may be judged by any of them.
    fn turns(&mut self, at: Context, until: Millis) -> Vec<Millis> {
        let _ = (at, until);
        Vec::new()
    }

    /// What is asked of the cluster for `op`: a write's bytes are what the log holds of it. `None` when the client's node
    /// answers it without asking anybody, as it does a command with wrong arguments.
    fn request(op: &Self::Op) -> Option<Request>;

    /// Whether `op` leaves every state as it is.
    fn is_read(op: &Self::Op) -> bool {
        !matches!(Self::request(op), Some(Request::Write(_) | Request::Once { .. }))
    }

    /// Whether `seen` is a right answer to `op` where [`step`](Self::step) answers `expected`. For operations whose answer
    /// the specification leaves open.
    fn admits(op: &Self::Op, expected: &Self::Reply, seen: &Self::Reply) -> bool {
        let _ = op;
        expected == seen
    }

    /// What `op`, answered by `reply`, is to each independent part of the state. Only the search for a linearization asks:
    /// it looks at parts of different keys by themselves. By default the state is one part.
    ///
    /// A part must say no more than the whole: if the whole has an order, its parts must have it too.
    fn parts(op: &Self::Op, reply: Option<&Self::Reply>) -> Vec<Part<Self::Op, Self::Reply>> {
        let (keys, op, reply) = (vec![Bytes::new()], op.clone(), reply.cloned());
        vec![Part { keys, op, reply, needs_log: false }]
    }

    /// Whether `op` leaves the same state behind and gets the same answer whatever the state was, on the keys of its
    /// [part](Self::parts). A hint to the search, which `false` only makes slower.
    fn overwrites(op: &Self::Op) -> bool {
        let _ = op;
        false
    }

    /// The commands of which an entry's command is made, in order. A client's node may have joined several.
    fn commands(command: &Bytes) -> Vec<Bytes> {
        vec![command.clone()]
    }

    /// Whether one of these commands is a read, which a client's node has put beside a write.
    fn is_logged_read(command: &[u8]) -> bool {
        let _ = command;
        false
    }

    /// Bytes that `reply` takes in a session's memory. Only a run that fills that memory needs it.
    fn kept_bytes(reply: &Self::Reply) -> u64 {
        let _ = reply;
        0
    }
}

/// The part of an operation that concerns one independent part of the state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part<O, R> {
    /// The keys it touches. Keys that occur together in any part are checked together, since the
    /// value of one may have become the other's. An empty list means every key, each by itself.
    pub keys: Vec<Bytes>,
    /// What is done there.
    pub op: O,
    /// The known part of the reply.
    pub reply: Option<R>,
    /// Whether only the log tells what happens to its keys, for example because a key gets a
    /// deadline. These keys and all keys connected to them are not checked.
    pub needs_log: bool,
}

/// A state machine as its own specification. This does not test the state machine, but the
/// replication: whether each command ran once, in one order, and whether each query saw the right
/// state.
#[derive(Clone, Hash)]
pub struct Itself<S>(pub S);

impl<S: StateMachine> Itself<S> {
    /// The empty state. `seed` matters only if replies depend on it.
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
