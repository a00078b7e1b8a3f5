//! Describes a type of state as a value, so that one compiled node can run states of many types (`erased.rs`).
//!
//! **A node and a replica reach the functions of a type only through its `StateKind`.** `tests/imports.rs` checks that. For a state
//! that is not erased the kind is a constant, so the compiler removes the indirection.

use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;

use super::{Program, StateMachine};

/// Takes a topic and the id of a queue.
type Queues<'a> = &'a mut dyn FnMut(&[u8], u64);

/// Takes a topic.
type Topics<'a> = &'a mut dyn FnMut(&[u8]);

/// The constants and the functions of a type of state, none of which needs a state.
pub struct StateKind<S: StateMachine> {
    /// Returns [`StateMachine::LEVEL`]. Only the test kit replaces this, to run two builds as one type.
    pub level: fn() -> u64,
    /// The lowest feature level at which this state serves. A leader raises an older cluster to it, so every build that
    /// can connect must support it.
    pub oldest_level: u64,
    /// Returns the feature level from which the state wants to [hear of outages](super::Hooks::after_outage), if it does.
    pub outage_level: fn() -> Option<u64>,
    /// [`StateMachine::LOG_TIME`].
    pub log_time: bool,
    /// Whether every node writes the whole reply to every command, so that nodes can compare their replies.
    pub writes_every_reply: bool,
    /// The description of a user's program, with which a node guards it against other builds.
    pub program: Option<Program>,
    /// Applies [`StateMachine::prolongs`] to the data of an entry.
    pub prolongs: fn(&[u8]) -> bool,
    /// Returns the name and arguments of an encoded command or query, as a client would send them. Used only
    /// for display, for example in the gateway's slow log.
    pub words: fn(&[u8]) -> Vec<Bytes>,
    /// Returns whether a command or query is a script, which the [`Runner`](super::Runner) executes. A state
    /// machine with scripts also needs a [`fork`](Self::fork).
    pub is_script: fn(&[u8]) -> bool,
    /// Calls its second argument for each topic whose change can make the blocked command ready. In a key-value store,
    /// the topics are the command's keys.
    ///
    /// Each topic comes with a queue id. If the first command of a queue is not ready, the leader skips the
    /// rest of that queue. So share an id only among commands that need the same thing, such as all pops that
    /// wait for a list.
    pub awaits: fn(&[u8], Queues<'_>),
    /// Calls its second argument for each topic (key) on which the command will probably unblock a waiting command, such as
    /// the key of an `LPUSH`.
    ///
    /// This is an optional optimization. Commands that wait for these topics are committed together with
    /// the command. Without the hint they are woken only after it has been applied, and need a second commit.
    pub feeds: fn(&[u8], Topics<'_>),
    /// [`StateMachine::empty`].
    pub empty: fn(u128) -> S,
    /// [`StateMachine::restorer`].
    pub restorer: fn() -> S::Restorer,
    /// Returns an independent copy that behaves exactly like the given state, except that it publishes no Pub/Sub
    /// messages. The cost must not grow with the size of the state, so use copy-on-write. The default `None`
    /// means that forks are not supported.
    pub fork: fn(&S) -> Option<S>,
    /// For an erased state, returns the kind of the state within. The other fields then mean nothing.
    pub of_state: Option<fn(&S) -> &'static Self>,
}

impl<S: StateMachine> StateKind<S> {
    /// The kind of a state that has only the public items of [`StateMachine`].
    pub const PLAIN: Self = Self {
        level: || S::LEVEL,
        oldest_level: 0,
        outage_level: || None,
        log_time: S::LOG_TIME,
        writes_every_reply: false,
        program: None,
        prolongs: super::apply::prolongs::<S>,
        words: |_| Vec::new(),
        is_script: |_| false,
        awaits: |_, _| {},
        feeds: |_, _| {},
        empty: S::empty,
        restorer: S::restorer,
        fork: |_| None,
        of_state: None,
    };

    /// Returns the kind of a state that wraps a state of the type `I`, and is forked by `fork`.
    pub const fn around<I: StateMachine>(fork: fn(&S) -> Option<S>) -> Self {
        let StateKind {
            level,
            oldest_level,
            outage_level,
            log_time,
            writes_every_reply,
            program,
            prolongs,
            words,
            is_script,
            awaits,
            feeds,
            ..
        } = I::KIND;
        Self {
            level,
            oldest_level,
            outage_level,
            log_time,
            writes_every_reply,
            program,
            prolongs,
            words,
            is_script,
            awaits,
            feeds,
            fork,
            ..Self::PLAIN
        }
    }

    /// Returns the kind of the type `S`, which must not be erased.
    #[inline(always)]
    pub const fn of_type() -> &'static Self {
        const { &S::KIND }
    }

    /// Returns the kind of `state`.
    #[inline(always)]
    pub fn of(state: &S) -> &'static Self {
        match const { S::KIND.of_state } {
            Some(kind_of) => kind_of(state),
            None => Self::of_type(),
        }
    }

    /// Returns a fork of `state`, if its type has forks.
    pub fn fork_of(state: &S) -> Option<S> {
        (Self::of(state).fork)(state)
    }
}

impl<S: StateMachine> fmt::Debug for StateKind<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StateKind").field("level", &(self.level)()).finish_non_exhaustive()
    }
}
