//! A user's program, which records the order in which writes have run, and whose code takes simulated time.
//! `model.rs` keeps that record in memory, and `database.rs` on disk. `coordinator.rs` adds leases and a feed.
//! `releases.rs` has another program, in releases with different fields.

pub mod coordinator;
mod database;
mod model;
pub mod releases;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Arc;

use quorate_core::replica::{Context, StateMachine, Supervisor};
use quorate_core::time::{Micros, Millis};
use serde::{Deserialize, Serialize};

pub use self::database::Table;
pub use self::model::Ledger;

/// The program that a host starts. A build with other commands has its own types, as it would in its own executable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Build {
    Model,
    /// The model with one more command, at feature level 1.
    NextModel,
    /// The first model, but each write also charges a fee, which no reply shows.
    WrongModel,
    /// The same with a fee that is another each time, as if it came from a clock.
    RandomModel,
    Database,
    /// The database, but only the leader runs a command. What it writes depends on its host, and on chance.
    Rehearsed,
    Coordinator,
    /// The release of a shop with this number.
    Release(usize),
}

/// The position of each write that has run, counted from 1, by the write's id.
pub type Writes = BTreeMap<usize, usize>;

/// A reference to a model, as the function that answers its queries.
pub type SharedState = Arc<dyn Fn(Query) -> Reply + Send + Sync>;

/// The state of any build.
pub trait State: StateMachine {
    fn writes(&self) -> Writes;

    fn fees(&self) -> u64 {
        0
    }

    /// Returns the fees after each write that has run while [`RUNS`] was kept.
    fn fees_by_write(&self) -> BTreeMap<usize, u64> {
        BTreeMap::new()
    }

    fn share(&mut self) -> SharedState {
        panic!("only a model has readers")
    }
}

#[derive(Serialize, Deserialize)]
pub enum Command {
    Quick(usize),
    Costly(usize, Micros),
    Risky(usize, Bug),
}

/// What decides whether a command panics, after it has changed the state. `Build::NextModel` has none of these bugs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Bug {
    Command,
    State,
    Chance,
}

impl Command {
    /// Returns whether the command panics in a state that has had `count` writes.
    fn panics(&self, count: usize) -> bool {
        let has_bugs = RUNNING.get() != Build::NextModel && !IS_FIXED.get();
        match self {
            Self::Risky(_, Bug::Command) => has_bugs,
            Self::Risky(_, Bug::State) => has_bugs && count.is_multiple_of(2),
            Self::Risky(_, Bug::Chance) => has_bugs && SETS.replace(SETS.get() + 1).is_multiple_of(3),
            Self::Quick(_) | Self::Costly(..) => false,
        }
    }
}

fn panic_as_asked() -> ! {
    spend(PANIC_COST.get());
    panic::resume_unwind(Box::new(String::from(AS_ASKED)))
}

const AS_ASKED: &str = "as asked";

/// Runs `work`, and returns `None` if the program has panicked on purpose. A failed assertion reaches the test.
pub fn catch<T>(work: impl FnOnce() -> T) -> Option<T> {
    match panic::catch_unwind(AssertUnwindSafe(work)) {
        Ok(result) => Some(result),
        Err(cause) if cause.downcast_ref::<String>().is_some_and(|it| it == AS_ASKED) => None,
        Err(cause) => panic::resume_unwind(cause),
    }
}

/// The commands of `Build::NextModel`.
#[derive(Serialize, Deserialize)]
pub enum NextCommand {
    Quick(usize),
    Costly(usize, Micros),
    Risky(usize, Bug),
    Added(usize),
}

impl From<NextCommand> for Command {
    fn from(command: NextCommand) -> Self {
        match command {
            NextCommand::Quick(id) | NextCommand::Added(id) => Self::Quick(id),
            NextCommand::Costly(id, cost) => Self::Costly(id, cost),
            NextCommand::Risky(id, bug) => Self::Risky(id, bug),
        }
    }
}

#[derive(Serialize, Deserialize)]
pub enum Query {
    Find(usize),
    Count(Micros),
    Panic,
}

/// The number of writes so far, and whether `Find` has found its write.
pub type Reply = (usize, bool);

impl Query {
    fn answer(self, count: usize, has_run: impl FnOnce(usize) -> bool) -> Reply {
        match self {
            Self::Find(id) => return (count, has_run(id)),
            Self::Count(cost) => spend(cost),
            Self::Panic => panic_as_asked(),
        }
        (count, false)
    }
}

/// One run of a write at a host, and the fees that the state has had afterwards.
#[derive(Debug, Clone, Copy)]
pub struct Run {
    pub host: usize,
    pub write: usize,
    pub fees: u64,
}

/// A reply names its [`Run`] in the bits of its count from this bit on. The runs are numbered from 1.
const RUN_SHIFT: u32 = 32;

/// Returns the run that a reply names, if any.
pub fn run_of((count, _): Reply) -> Option<Run> {
    RUNS.with_borrow(|all| all.as_ref()?.get((count >> RUN_SHIFT).checked_sub(1)?).copied())
}

pub const fn without_run((count, is_found): Reply) -> Reply {
    (count % (1 << RUN_SHIFT), is_found)
}

/// The context of the last command of a state.
#[derive(Default, Clone, Copy, Serialize, Deserialize)]
struct Progress {
    index: u64,
    unix_ms: Millis,
}

impl Progress {
    /// Checks the context of the next command, spends the command's time, and returns its id.
    fn run(&mut self, context: Context, command: Command) -> usize {
        assert!(self.index < context.index, "two writes share an index: {}", context.index);
        assert!(self.unix_ms <= context.unix_ms, "time: it runs backwards at index {}", context.index);
        *self = Self { index: context.index, unix_ms: context.unix_ms };
        let (id, cost) = match command {
            Command::Quick(id) => (id, 1),
            Command::Costly(id, cost) => (id, cost),
            Command::Risky(id, _) => (id, 1),
        };
        spend(cost);
        id
    }
}

std::thread_local! {
    /// The time that the user's code has taken at all nodes together.
    static SPENT: Cell<Micros> = const { Cell::new(0) };
    pub static CLONE_COST: Cell<Micros> = const { Cell::new(0) };
    /// The time that the hook of a panic takes.
    pub static PANIC_COST: Cell<Micros> = const { Cell::new(0) };
    /// The write after which a model's `next_deadline` panics.
    pub static SPOILS_DEADLINE: Cell<Option<usize>> = const { Cell::new(None) };
    /// Whether a model's `expire` panics.
    pub static EXPIRY_PANICS: Cell<bool> = const { Cell::new(false) };
    /// Whether a model forgets its last digits 100 ms after its last write.
    pub static EXPIRES: Cell<bool> = const { Cell::new(false) };
    /// The build whose code runs. A type for each build would compile the whole node again.
    pub static RUNNING: Cell<Build> = const { Cell::new(Build::Model) };
    pub static RUNNING_HOST: Cell<usize> = const { Cell::new(0) };
    /// All runs of writes, if the replies of the model shall name them.
    pub static RUNS: RefCell<Option<Vec<Run>>> = const { RefCell::new(None) };
    /// Whether all builds have lost their bugs.
    pub static IS_FIXED: Cell<bool> = const { Cell::new(false) };
    /// The number of hash sets so far.
    static SETS: Cell<u64> = const { Cell::new(0) };
}

pub const SUPERVISOR: Supervisor = Supervisor::new(|work| catch(work).is_none().then(|| AS_ASKED.into()))
    .stopwatch(|| SPENT.get() * 1_000)
    .pulse(|| Some(SPENT.get() / 4_000));

/// Forgets the earlier worlds of this thread, so that a seed runs alone as it does within a series.
pub fn reset() {
    SPENT.set(0);
    CLONE_COST.set(0);
    PANIC_COST.set(0);
    SPOILS_DEADLINE.set(None);
    EXPIRY_PANICS.set(false);
    EXPIRES.set(false);
    IS_FIXED.set(false);
    SETS.set(0);
    RUNS.set(None);
    coordinator::ENDED.take();
}

pub fn spend(time: Micros) {
    SPENT.set(SPENT.get() + time);
}

/// Runs `work`, and returns its result and the time that the user's code has taken in it.
pub fn timed<T>(work: impl FnOnce() -> T) -> (T, Micros) {
    let (before, result) = (SPENT.get(), work());
    (result, SPENT.get() - before)
}
