//! Builds a replicated service from a few lines of code: a state type, and a table of commands that any Redis
//! client can send.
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
//! The crate `quorate-driver` runs the service: `quorate_driver::main::<Jobs>()` is a complete program. This
//! module provides snapshots, digests (checksums that detect diverged nodes), RESP encoding and the errors for
//! wrong arguments.
//!
//! # Rules
//!
//! Every node runs the same writes in the same order, and must reach the same state. A handler must therefore
//! be deterministic: it must not read a clock, generate random numbers, or depend on the iteration order of a
//! `HashMap`. The time is in [`Call::at`]. The changes of a handler that returns an error are not rolled back,
//! so validate first and change the state afterwards. A command that panics fails alone, and changes nothing.
//!
//! The server measures each handler, and runs the slow ones on another thread. Mark a handler that is only sometimes
//! slow as [`heavy`](Command::heavy).
//!
//! The app is cloned for each snapshot, and commands wait while it is cloned. For a state with more than
//! about 100,000 entries, implement [`StateMachine`](crate::replica::StateMachine) and [`Service`] instead.
//!
//! # New versions
//!
//! Nodes are upgraded one at a time, so old and new builds run in the same cluster for a while.
//!
//! * Mark a new command with [`from_level`](Command::from_level) and a feature level that no command has used
//!   before. The command is refused until all nodes run the new build and the operator has sent `UPGRADE`.
//! * Never change what an existing command does, because old logs contain it and are replayed. Give the changed
//!   command a new name.
//! * New fields of the state need `#[serde(default)]`, because older snapshots do not contain them.
//!
//! # The files
//!
//! | file | purpose |
//! | --- | --- |
//! | `answer.rs` | the return type of a handler: a value or an error |
//! | `call.rs` | gives a handler typed access to its arguments |
//! | `machine.rs` | implements `StateMachine` for an app, including snapshots |
//! | `words.rs` | encodes a command's name and arguments for the Raft log |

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

/// The state of a replicated service, together with the commands that read and change it. See [the
/// module](self) for an example.
pub trait App: Default + Clone + Serialize + DeserializeOwned + Send + 'static {
    /// The commands that clients may send to this service.
    const COMMANDS: &'static [Command<Self>];

    /// An optional timer, for a state that must change at a certain time without a client command, for example
    /// to expire a lock.
    const TIMER: Option<Timer<Self>> = None;

    /// A function that rebuilds the fields with `#[serde(skip)]` after each load. See
    /// [`Model::AFTER_LOAD`](quorate_core::typed::Model::AFTER_LOAD).
    const AFTER_LOAD: Option<fn(&mut Self)> = None;
}

/// A command of an app: its name, its number of arguments and its handler function.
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
    /// Creates a command that may change the state. The command goes through the Raft log, and `run` is called
    /// on every node.
    ///
    /// `arity` is the number of arguments, including the command's name. A negative value `-n` means at least
    /// `n` arguments.
    pub const fn write(name: &'static str, arity: i32, run: fn(&mut A, &Call<'_>) -> Answer) -> Self {
        Self { info: CommandInfo::write(name, arity, pack_write), run: Run::Write(run), is_heavy: false }
    }

    /// Creates a read-only command. `run` is called only on the node that the client is connected to, and sees
    /// every write that was acknowledged earlier.
    pub const fn read(name: &'static str, arity: i32, run: fn(&A, &Call<'_>) -> Answer) -> Self {
        Self { info: CommandInfo::read(name, arity, pack_read), run: Run::Read(run), is_heavy: false }
    }

    /// Sets the one-line description that COMMAND DOCS shows for this command.
    pub const fn with_summary(self, summary: &'static str) -> Self {
        Self { info: self.info.with_summary(summary), ..self }
    }

    /// Declares which arguments are keys. Redis Cluster clients use this to route the command.
    pub const fn with_keys(self, keys: KeyPositions) -> Self {
        Self { info: self.info.with_keys(keys), ..self }
    }

    /// Marks a command that may take more than a few milliseconds. Such a command runs on a separate thread, so
    /// that the node does not lose its leadership meanwhile. Other commands wait for it, and do not time out.
    pub const fn heavy(self) -> Self {
        Self { is_heavy: true, ..self }
    }

    /// Sets the feature level that the cluster needs for this command. Use it for a command that earlier builds
    /// do not know: see [the module](self).
    pub const fn from_level(self, level: u64) -> Self {
        Self { info: self.info.from_level(level), ..self }
    }
}

/// A pair of callbacks that let an app change its state at a scheduled time, without a client command.
#[derive(Debug)]
pub struct Timer<A> {
    next: fn(&A) -> Option<Millis>,
    expire: fn(&mut A, Millis),
}

impl<A> Timer<A> {
    /// Creates a timer. `next` returns the earliest time at which there is work to do, on the clock of
    /// [`Call::now`]. `expire` must do all work that is due at the time it is given, so that `next` afterwards
    /// returns a later time or `None`.
    pub const fn new(next: fn(&A) -> Option<Millis>, expire: fn(&mut A, Millis)) -> Self {
        Self { next, expire }
    }
}

/// The command table of the app `A`. Duplicate or reserved command names are compile-time errors.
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

    /// The highest feature level that any command of the app requires.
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
