//! Searches for a run of a test cluster that breaks the user's state, and shrinks that run to a few readable moves.
//!
//! | file | job |
//! | --- | --- |
//! | `mod.rs` | the public builder |
//! | `build.rs`, `subject.rs` | erase the user's types; wrap the user's state for the nodes |
//! | `referee/` | checks each change of a state |
//! | `clock.rs` | lets the state's time jump |
//! | `stopwatch.rs` | makes the state's code seem slow |
//! | `script.rs`, `chooser.rs`, `run.rs`, `run/` | the moves with their text; chooses them; makes them |
//! | `solo.rs`, `long.rs` | run a state without nodes; plan a long run of that kind |
//! | `search.rs`, `shrinker.rs`, `failure.rs` | look for a failed run; shrink it; report it |
//! | `host.rs` | catches panics, and shows progress |
//!
//! The tests are in this crate's `tests/scenarios`.

mod build;
mod chooser;
mod clock;
mod failure;
mod host;
mod long;
mod referee;
mod run;
mod script;
mod search;
mod shrinker;
mod solo;
mod stopwatch;
mod subject;

use alloc::boxed::Box;
use alloc::rc::Rc;
use alloc::string::String;
use alloc::vec::Vec;
use core::any::Any;
use core::fmt::{self, Debug};
use core::marker::PhantomData;
use core::ops::Range;

use arbitrary::{Arbitrary, Unstructured};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::build::{Build, Storage, Supply, downcast};
pub use self::failure::Failure;
use self::script::Line;
use self::search::Search;
use super::History;
use crate::replica::Context;
use crate::rng::Rng;
use crate::typed::{self, Database, OnDisk, TypedMachine};

/// A randomized test of your state on a [`Cluster`](super::Cluster) of three nodes. It needs the feature `testing`.
///
/// You give the commands and the invariants. The scenario mixes the commands with jumps of the time, lost messages,
/// partitions, crashes, snapshots, membership changes and lost disks. The time in a [`Context`] stands still between
/// two jumps, so a run can meet a deadline to the millisecond.
///
/// ```should_panic
/// use quorate_core::{Context, Model, Typed, node::testing::Scenario};
///
/// #[derive(Debug, Default, Clone, serde::Serialize, serde::Deserialize)]
/// struct Stock(i64);
///
/// impl Model for Stock {
///     type Command = i64;
///     type Query = ();
///     type Reply = ();
///     fn apply(&mut self, _: Context, change: i64) {
///         if self.0 > 0 || change > 0 {
///             self.0 += change;
///         }
///     }
///     fn query(&self, _: Context, (): ()) {}
/// }
///
/// Scenario::<Typed<Stock>>::new().commands([2, -3]).invariant(|stock, _| assert!(stock.0 >= 0)).run();
/// // invariant: node 1 breaks it after the command -3 …
/// ```
///
/// # Checks
///
/// A failure begins with the name of its check. In addition to [those of the cluster](super::Cluster#panics):
///
/// | name | what holds |
/// | --- | --- |
/// | invariant, at end | your own assertions |
/// | panic | your code does not panic |
/// | determinism | after each command, all nodes have equal states, as has a node that has just loaded a snapshot |
/// | snapshot, encoding | states, commands and replies [come back](crate::typed#which-values-work) from CBOR |
/// | deadline | `expire` acts on a deadline that is two seconds overdue, and does not set it to the current time |
/// | upgrade | [two builds](Self::upgrading_from) read each other's commands and snapshots, and have equal states |
/// | halt, liveness, setup | no node halts, and the cluster serves when the faults end |
///
/// States are equal if their answers to the [queries](Self::queries), their deadlines and their digests are. A
/// [`Model`](crate::Model) is also compared field by field. The order of a map, a set or a heap does not count, even
/// that of an `IndexMap`. The replies of one build to a command must be equal byte for byte.
///
/// # Slow code
///
/// Even seeds make a further run, whose first move is `start the stopwatch with seed N`. From that move on, the nodes
/// work [like those of the drivers](super::Cluster::like_drivers), and your code seems to take a random time of up to
/// 352 ms. A node then lends its state to tasks, while calls and faults go on. No real time passes. A state that has
/// solo runs gets one such run for every 16 seeds, but at least eight.
///
/// # Solo runs
///
/// Most bugs need no fault. So a state in memory also gets *solo* runs, which have the same checks but no nodes, and
/// whose only moves are writes and jumps of the time. Each seed makes four of them, mostly with up to 63 moves, and most
/// inputs of a [fuzzer](Self::fuzz) are solo runs. Upgrades and databases always run on a cluster.
///
/// Every eighth seed also makes a *long* solo run, of 250 to 10,000 moves. Most long runs leave out some kinds of
/// commands, so that a map can grow although one command clears it. A long run compares every reply with that of a
/// second state, but tries the queries and a snapshot only now and then. It checks the invariants after every command
/// while the state is below 4 KiB, and less often above. It ends early at a state of 1 MiB.
///
/// A search that takes over ten seconds shows its progress on the standard error.
///
/// The first run wraps the panic hook, to keep the panics within runs quiet. Shrinking needs `panic = "unwind"`.
#[must_use = "a scenario does nothing until `run`, `fuzz` or `replay` is called"]
pub struct Scenario<S> {
    search: Search,
    seeds: Range<u64>,
    state: PhantomData<fn() -> S>,
}

#[track_caller]
fn encode<T: Serialize + DeserializeOwned>(value: T) -> Bytes {
    typed::encode_checked(&value).unwrap_or_else(|error| panic!("encoding: {error}"))
}

impl<D: Database> Scenario<OnDisk<D>> {
    /// Creates a scenario for a [`Database`]. `create` returns a new, empty place for one node's database, such as a
    /// temporary directory, which is dropped when the disk is lost or the run ends. `open` is called at each start.
    /// The migrations that `#[calls]` has embedded run before the [setup](Self::setup).
    ///
    /// Databases are compared by the [queries](Self::queries), which should together show all data. Queries see only
    /// committed data, so the checks follow each commit. Most commits have a single command.
    pub fn on_disk<P: 'static>(create: impl Fn() -> P + 'static, open: impl Fn(&P) -> D + 'static) -> Self {
        const PLACE: &str = "both builds must keep their databases in the same type of place";
        let storage = Storage {
            create: Box::new(move || Box::new(create())),
            open: Box::new(move |place| Box::new(OnDisk::from(open(place.downcast_ref().expect(PLACE))))),
            durable: |state| downcast::<OnDisk<D>>(state),
            durable_mut: |state| {
                (state as &mut dyn Any).downcast_mut::<OnDisk<D>>().expect("the build's type")
            },
        };
        Self::new().with(|build| build.storage = Some(storage))
    }
}

/// Each method adds to what earlier calls have given. A method that takes commands or queries panics if one of them
/// does not [come back](crate::typed#which-values-work) from CBOR.
impl<S: TypedMachine + Debug> Scenario<S> {
    /// Creates a scenario for a state in memory, such as `Typed<YourModel>`. The state's `Debug` output lets a failure
    /// name a field that snapshots lack.
    ///
    /// # Panics
    ///
    /// If the state uses [log time](crate::replica::StateMachine::LOG_TIME).
    pub fn new() -> Self {
        assert!(!S::LOG_TIME, "a scenario cannot run a state with LOG_TIME; use Cluster::play");
        let search = Search { builds: [Rc::new(Build::of::<S>())].into(), at_end: Vec::new() };
        Self { search, seeds: 0..200, state: PhantomData }
    }

    fn with(mut self, change: impl FnOnce(&mut Build)) -> Self {
        change(self.search.builds.last_mut().and_then(Rc::get_mut).expect("no run is in progress"));
        self
    }

    /// Lets the runs choose among these commands, each any number of times.
    pub fn commands(self, commands: impl IntoIterator<Item = S::Command>) -> Self {
        let list: Vec<_> = commands.into_iter().map(encode).collect();
        self.with(|build| build.supplies.extend((!list.is_empty()).then_some(Supply::List(list))))
    }

    /// Lets the runs draw commands from a function. It gets a recent state, for example to name an existing order.
    /// As in production, that state may have changed by the time the command runs.
    pub fn generate(self, generate: impl Fn(&mut Rng, &S) -> S::Command + 'static) -> Self {
        let supply = Supply::Generator(Box::new(move |rng, state| encode(generate(rng, downcast(state)))));
        self.with(|build| build.supplies.push(supply))
    }

    /// Lets the runs make commands with the crate `arbitrary`. The values within such commands are shrunk too.
    pub fn arbitrary(self) -> Self
    where
        S::Command: for<'a> Arbitrary<'a>,
    {
        let make = |bytes: &[u8]| S::Command::arbitrary(&mut Unstructured::new(bytes)).ok().map(encode);
        self.with(|build| build.supplies.push(Supply::Arbitrary(make)))
    }

    /// Runs these commands first, in order, for example to open accounts or to create tables. The checks begin with the
    /// last of them. In an upgrade, the new build's commands run when the upgrade is finished.
    pub fn setup(self, commands: impl IntoIterator<Item = S::Command>) -> Self {
        self.with(|build| build.setup.extend(commands.into_iter().map(encode)))
    }

    /// Lets the runs read with these queries. All nodes must also give equal answers to them after every command.
    pub fn queries(self, queries: impl IntoIterator<Item = S::Query>) -> Self {
        self.with(|build| build.observer.queries.extend(queries.into_iter().map(encode)))
    }

    /// Calls `check` after every command and every expiry, on every node, with the state and the context of that
    /// change. [Long runs](Self#solo-runs) call it less often. The check fails by panicking, as `assert!` does.
    pub fn invariant(self, check: impl Fn(&S, Context) + 'static) -> Self {
        self.with(|build| {
            build.invariants.push(Box::new(move |state, context| check(downcast(state), context)))
        })
    }

    /// Calls `check` at the end of each run, with the final state and the history. Use it for what no single state
    /// shows, for example that no id was handed out twice. The check fails by panicking.
    pub fn at_end(mut self, check: impl Fn(&S, &History<S::Command, S::Query, S::Reply>) + 'static) -> Self {
        self.search.at_end.push(Box::new(move |state, records, clock| {
            check(
                downcast(state),
                &records.decode::<S>(|it| clock.borrow().at(it), |it| clock.borrow_mut().context(it)),
            );
        }));
        self
    }

    /// Tests a release. Each run begins with the state of `old`, and moves single nodes to this
    /// scenario's state and back, between the other moves. It then rolls all nodes out, back and
    /// out again, and raises the feature level. Each node uses the commands, queries and invariants
    /// of its own build. The other settings of `old` are ignored.
    ///
    /// Until the level is raised, each build must read the commands and the snapshots of the other.
    /// Their states are compared as real nodes compare them, so a new field does not count while it
    /// has its default. Their deadlines must be equal too, but their replies may
    /// differ. A node with a database sends its migrations before its first call, while the old
    /// build still serves. The history for [`at_end`](Self::at_end) has the old build's replies
    /// only if the new types can read them.
    ///
    /// # Panics
    ///
    /// If only one of the two states is a database.
    pub fn upgrading_from<Old>(mut self, mut old: Scenario<Old>) -> Self {
        self.search.builds = old.search.builds.pop().into_iter().chain(self.search.builds.pop()).collect();
        let [old, new] = [0, 1].map(|it| self.search.builds[it].storage.is_some());
        assert!(old == new, "a cluster cannot be upgraded between a state in memory and a database");
        self
    }
}

impl<S> Scenario<S> {
    /// Sets the seeds of [`run`](Self::run). The default is `0..200`.
    pub fn seeds(self, seeds: Range<u64>) -> Self {
        Self { seeds, ..self }
    }

    /// Runs a cluster for each seed. One more run takes a real second, to expose a state that reads a clock of seconds.
    ///
    /// # Panics
    ///
    /// With the shrunk [`Failure`] of the first run that fails, and as [`find`](Self::find) does.
    #[track_caller]
    pub fn run(&self) {
        report(self.find());
    }

    /// Like [`run`](Self::run), but returns the failure.
    ///
    /// # Panics
    ///
    /// If the scenario has no commands, or a database has no queries.
    #[must_use]
    #[track_caller]
    pub fn find(&self) -> Option<Failure> {
        self.validate();
        self.search.seeds(self.seeds.clone())
    }

    /// Makes the run that a fuzzer's `bytes` stand for. Their meaning may change with the scenario and between
    /// releases, so keep a failure as its script.
    ///
    /// A short input is continued with random bytes that it seeds. The empty input and one in 32 of the others run on a
    /// cluster, which takes most of the time. So a fuzzer meets elections, restarts and snapshots from its first inputs.
    ///
    /// # Panics
    ///
    /// As [`run`](Self::run) does.
    #[track_caller]
    pub fn fuzz(&self, bytes: &[u8]) {
        self.validate();
        report(self.search.fuzz(bytes));
    }

    /// Makes the moves of a `script`, as a failure prints it. A move that is impossible at its moment does nothing. The
    /// run is made up to 16 times, because two hash maps can have the same order by chance.
    ///
    /// # Panics
    ///
    /// If a check fails, or if a line is not a move with a value of your types. The message then lists all moves.
    #[track_caller]
    pub fn replay(&self, script: &str) {
        let mut lines = Vec::new();
        for text in script.lines().map(str::trim).filter(|it| !it.is_empty() && !it.starts_with("//")) {
            match self.parse(text) {
                Ok(line) => lines.push(line),
                Err(why) => panic!("the script was not run, because of its line `{text}`: {why}"),
            }
        }
        report(self.search.check_script(&lines));
    }

    fn parse(&self, text: &str) -> Result<Line, String> {
        let line = Line::parse(text)?;
        let decode = |build: &Rc<Build>| match &line {
            Line::Write(_, command) | Line::Send(_, command) => (build.level_of)(command).map(drop),
            Line::Read(_, query) => (build.check_query)(query),
            _ => Ok(()),
        };
        self.search.builds.iter().map(decode).reduce(Result::or).transpose().map(|_| line)
    }

    #[track_caller]
    fn validate(&self) {
        for build in &self.search.builds {
            assert!(
                !build.supplies.is_empty(),
                "a scenario needs commands: call `commands`, `generate` or `arbitrary`"
            );
            assert!(
                build.storage.is_none() || !build.observer.queries.is_empty(),
                "databases are compared by their answers: call `queries` with queries that show all data"
            );
        }
    }
}

#[track_caller]
fn report(failure: Option<Failure>) {
    if let Some(failure) = failure {
        panic!("{failure}");
    }
}

impl<S: TypedMachine + Debug> Default for Scenario<S> {
    fn default() -> Self {
        Self::new()
    }
}

impl<S> Debug for Scenario<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scenario").field("seeds", &self.seeds).finish_non_exhaustive()
    }
}
