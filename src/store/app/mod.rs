//! A replicated service in a few lines: a state, and a table of commands that every Redis client can
//! send.
//!
//! ```
//! use quorate_store::app::{Answer, App, Call, Command};
//! use std::collections::{BTreeMap, VecDeque};
//!
//! #[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
//! struct Jobs(BTreeMap<String, VecDeque<String>>);
//!
//! impl App for Jobs {
//!     const COMMANDS: &'static [Command<Self>] = &[
//!         Command::write("PUSH", 3, Self::push),
//!         Command::write("TAKE", 2, Self::take),
//!     ];
//! }
//!
//! impl Jobs {
//!     fn push(&mut self, call: &Call<'_>) -> Answer {
//!         let queue = self.0.entry(call.text(1)?.into()).or_default();
//!         queue.push_back(call.text(2)?.into());
//!         Ok(queue.len().into())
//!     }
//!     fn take(&mut self, call: &Call<'_>) -> Answer {
//!         Ok(self.0.get_mut(call.text(1)?).and_then(VecDeque::pop_front).into())
//!     }
//! }
//! ```
//!
//! The crate `quorate-driver` serves it: `quorate_driver::main::<Jobs>()` is a whole program. Snapshots,
//! digests, RESP and the errors for wrong arguments come by themselves.
//!
//! # Rules
//!
//! Every node runs the same writes in the same order, and must come to the same state. So a handler
//! reads no clock, draws no random numbers, and does not depend on the order of a `HashMap`. The time is
//! in [`Call::at`]. A handler that fails has undone nothing: check first, then change. Mark a slow
//! one as [`heavy`](Command::heavy).
//!
//! An app is cloned for each snapshot, which stops the node for as long. With more than some 100,000
//! entries, write a [`StateMachine`](crate::replica::StateMachine) instead, and a
//! [`Service`] for it.
//!
//! # New versions
//!
//! Nodes are upgraded one by one, and older ones stay in the cluster meanwhile.
//!
//! * A new command is marked [`from_level`](Command::from_level) with a number that no command had. It is
//!   refused until all nodes run the new build and the operator has sent `UPGRADE`.
//! * A command must go on doing what it did: it is in old logs. A changed one gets another name.
//! * New fields of the state need `#[serde(default)]`, because older snapshots do not have them.

mod answer;
mod call;
mod machine;
mod words;

pub use answer::{Answer, Refusal};
pub use call::Call;
pub use machine::{AppRestorer, AppState, AppView};
pub use words::{Words, pack_read, pack_write, packed};

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::command::is_same;
use crate::command::{CommandInfo, KeyPositions};
use crate::gateway::{Commands, Service, is_reserved};
use crate::time::Millis;

/// A state with commands. See [the module](self).
pub trait App: Default + Clone + Serialize + DeserializeOwned + Send + 'static {
    /// What clients may send.
    const COMMANDS: &'static [Command<Self>];

    /// For a state that has something to do at a certain time without a command.
    const TIMER: Option<Timer<Self>> = None;
}

/// A command of an app.
#[derive(Debug)]
pub struct Command<A> {
    info: CommandInfo,
    run: Run<A>,
    is_heavy: bool,
}

#[derive(Debug)]
enum Run<A> {
    Write(fn(&mut A, &Call<'_>) -> Answer),
    Read(fn(&A, &Call<'_>) -> Answer),
}

impl<A> Command<A> {
    /// A command that may change the state. It runs on every node.
    ///
    /// `arity` is the number of its arguments, which includes its name; if negative, the minimum.
    pub const fn write(name: &'static str, arity: i32, run: fn(&mut A, &Call<'_>) -> Answer) -> Self {
        Self { info: CommandInfo::write(name, arity, pack_write), run: Run::Write(run), is_heavy: false }
    }

    /// A command that changes nothing. The node that the client is connected to answers it, after
    /// everything that was acknowledged before.
    pub const fn read(name: &'static str, arity: i32, run: fn(&A, &Call<'_>) -> Answer) -> Self {
        Self { info: CommandInfo::read(name, arity, pack_read), run: Run::Read(run), is_heavy: false }
    }

    /// Describes the command in one line, for COMMAND DOCS.
    pub const fn with_summary(self, summary: &'static str) -> Self {
        Self { info: self.info.with_summary(summary), ..self }
    }

    /// Says which arguments are keys, for clients of a Redis Cluster.
    pub const fn with_keys(self, keys: KeyPositions) -> Self {
        Self { info: self.info.with_keys(keys), ..self }
    }

    /// Marks a command that may take more than a few milliseconds. It runs on a thread of its own, so that its node
    /// keeps the leadership. Other commands wait, and do not time out.
    pub const fn heavy(self) -> Self {
        Self { is_heavy: true, ..self }
    }

    /// Marks a command that earlier builds do not know: see [the module](self).
    pub const fn from_level(self, level: u64) -> Self {
        Self { info: self.info.from_level(level), ..self }
    }
}

/// What a state does by itself when its time has come.
#[derive(Debug)]
pub struct Timer<A> {
    next: fn(&A) -> Option<Millis>,
    expire: fn(&mut A, Millis),
}

impl<A> Timer<A> {
    /// `next` says when there is something to do, on the clock of [`Call::now`]. `expire` does all that is
    /// due at the given time. Afterwards `next` must be later.
    pub const fn new(next: fn(&A) -> Option<Millis>, expire: fn(&mut A, Millis)) -> Self {
        Self { next, expire }
    }
}

/// The table of an app, checked by the compiler.
struct Table<A>(core::marker::PhantomData<A>);

impl<A: App> Table<A> {
    const COMMANDS: Commands = {
        let mut at = 0;
        while at < A::COMMANDS.len() {
            let name = A::COMMANDS[at].info.name;
            assert!(!is_reserved(name), "every server has a command of this name");
            let mut other = 0;
            while other < at {
                assert!(!is_same(name, A::COMMANDS[other].info.name), "two commands have the same name");
                other += 1;
            }
            at += 1;
        }
        Commands::each(A::COMMANDS.len(), |at| A::COMMANDS.get(at).map(|command| &command.info))
    };

    /// The highest level of a command.
    const LEVEL: u64 = {
        let (mut at, mut level) = (0, 0);
        while at < A::COMMANDS.len() {
            if A::COMMANDS[at].info.level > level {
                level = A::COMMANDS[at].info.level;
            }
            at += 1;
        }
        level
    };
}

impl<A: App> Service for A {
    type Machine = AppState<A>;

    fn commands() -> &'static Commands {
        &Table::<A>::COMMANDS
    }
}
