//! Runs the scripts and messages of the key-value store: EVAL, SCRIPT, FCALL, FUNCTION, PUBLISH and PUBSUB.
//!
//! ```text
//!  gateway ─► node ─► replica ─► Engine ─► Interpreter ─► Host ─► a fork of the store
//!                        ▲          │      (the driver's Lua)           │
//!                        └─ effects ┴───────────────────────────────────┘
//! ```
//!
//! Only the leader runs a script, and the log gets its effects: see [`Runner`]. So an interpreter that
//! hangs or fails cannot do so on every node and at every restart, and its habits are no part of any format.
//! PUBLISH goes the same way, because its reply is a number that no state machine knows.

mod calls;
mod eval;
mod functions;
mod messages;
mod runs_on;
#[cfg(test)]
mod tests;

use alloc::vec::Vec;

use bytes::Bytes;

use crate::codec::resp::write;
use crate::command::{NO_MEMORY, NO_REPLICAS};
use crate::gateway::{Caller, Commands, Settings};
pub use crate::kv::script_flags::MAX_TEXT;
use crate::kv::{self, Draft, Effects, KvStore, scripted};
use crate::pubsub::Audience;
use crate::replica::{Context, Kill, Ran, Runner, StopFlag};
use calls::Calls;
pub use functions::{check_library, library_name};
use runs_on::{Apart, MOST_BYTES_IN_STEP, RunsOn};

/// The most bytes of the writes, the messages and the reply of a script together. From level 2 on, a long
/// script has twice `proto-max-bulk-len`.
pub const MAX_EFFECTS: usize = 15 << 20;

/// What any script takes besides its interpreter, in nanoseconds.
const LEAST_WORK: u64 = 1_000;

const KILLED: &[u8] = b"-ERR Script killed by user with SCRIPT KILL, and nothing of it was done\r\n";

/// A script.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Script<'a> {
    /// The SHA-1 of its text, by which an interpreter can keep what it has compiled.
    pub sha: &'a [u8; 20],
    /// Its text. A first line that begins with `#!` is empty here.
    pub body: &'a [u8],
}

impl<'a> Script<'a> {
    /// A script for a test that runs an [`Interpreter`] without a node.
    pub const fn new(sha: &'a [u8; 20], body: &'a [u8]) -> Self {
        Self { sha, body }
    }
}

/// The SHA-1 of `text` in hexadecimal digits, as SCRIPT LOAD returns it.
pub fn sha1hex(text: &[u8]) -> alloc::string::String {
    eval::hex(&kv::sha_of(text))
}

impl Script<'_> {
    /// Its SHA-1 in hexadecimal digits.
    pub fn name(&self) -> alloc::string::String {
        eval::hex(self.sha)
    }
}

/// A function that a library has registered.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Function {
    /// The name for FCALL.
    pub name: Vec<u8>,
    /// A text for FUNCTION LIST.
    pub description: Option<Vec<u8>>,
    /// A bit for each of [`FLAGS`](Self::FLAGS), the lowest for the first.
    pub flags: u8,
}

impl Function {
    /// What a function may declare. Only the first two have an effect.
    pub const FLAGS: [&str; 5] = kv::script_flags::FUNCTION_FLAGS;
}

const NO_FUNCTIONS: &str = "ERR the interpreter of this server has no functions";

/// Why a script was ended. Nothing of it is done then, and nothing of its transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Abort {
    /// It ran for too long.
    Time,
    /// It needed too much memory.
    Memory,
    /// It exceeded [`MAX_EFFECTS`].
    Size,
    /// Its writes would take a node too long to apply: see [`Engine::for_long_script`].
    Work,
    /// A command or a function of the interpreter has met a limit that Redis does not have.
    Limit,
}

/// A language for scripts. It must bound time and memory: the node does nothing else meanwhile.
pub trait Interpreter: Send {
    /// A request begins. All its scripts share one limit of time.
    fn begin(&mut self);

    /// The nanoseconds since then.
    fn spent(&self) -> u64;

    /// Checks the time between the commands of a transaction.
    ///
    /// # Errors
    ///
    /// It is over.
    fn check_time(&mut self) -> Result<(), Abort> {
        Ok(())
    }

    /// Compiles a script. If its text is wrong, appends the error in RESP3 and returns `false`.
    ///
    /// # Errors
    ///
    /// A limit was reached.
    fn compile(&mut self, script: Script<'_>, out: &mut Vec<u8>) -> Result<bool, Abort>;

    /// Runs a script, which another node may have compiled, and appends one reply in RESP3. If that is an
    /// error, what the script did before stays done.
    ///
    /// # Errors
    ///
    /// A limit was reached.
    fn run(
        &mut self,
        script: Script<'_>,
        keys: &[Bytes],
        arguments: &[Bytes],
        host: &mut dyn Host,
        out: &mut Vec<u8>,
    ) -> Result<(), Abort>;

    /// Runs the text of a library, and returns the functions that it registers, or the text of its error.
    ///
    /// # Errors
    ///
    /// A limit was reached.
    fn load(&mut self, library: Script<'_>) -> Result<Result<Vec<Function>, alloc::string::String>, Abort> {
        let _ = library;
        Ok(Err(NO_FUNCTIONS.into()))
    }

    /// Like [`run`](Self::run), for a function of a library that another node may have loaded.
    ///
    /// # Errors
    ///
    /// A limit was reached.
    fn call(
        &mut self,
        library: Script<'_>,
        function: &[u8],
        keys: &[Bytes],
        arguments: &[Bytes],
        host: &mut dyn Host,
        out: &mut Vec<u8>,
    ) -> Result<(), Abort> {
        let _ = (library, function, keys, arguments, host);
        write::error(out, NO_FUNCTIONS);
        Ok(())
    }
}

/// What a running script can do.
pub trait Host {
    /// Runs a command with the rights of the script's user, and appends its reply in RESP3.
    ///
    /// # Errors
    ///
    /// The script must end.
    fn call(&mut self, argv: &[Bytes], out: &mut Vec<u8>) -> Result<(), Abort>;

    /// Like [`call`](Self::call), for a script that reads replies as RESP2. The reply is still RESP3, but has
    /// the shape of RESP2 where no conversion could give it: pairs are flat, and a null array is `*-1`.
    ///
    /// # Errors
    ///
    /// The script must end.
    fn call_for_resp2(&mut self, argv: &[Bytes], out: &mut Vec<u8>) -> Result<(), Abort> {
        self.call(argv, out)
    }

    /// Whether the user has the rights for a command. `None` if there is no such command.
    fn may_call(&self, argv: &[Bytes]) -> Option<bool>;
}

/// The [`Runner`] of the key-value store, for [`Node::run_scripts`](crate::node::Node::run_scripts).
#[derive(Debug)]
pub struct Engine<I> {
    interpreter: I,
    caller: Caller,
    effects: Effects,
    place: RunsOn,
    needs_more_time: bool,
}

impl<I: Interpreter> Engine<I> {
    /// An engine whose scripts keep the limits that `settings` has for keys and values.
    pub fn new(interpreter: I, settings: Settings) -> Self {
        let caller = Caller::new(&Commands::KEY_VALUE, settings);
        Self {
            interpreter,
            caller,
            effects: Effects::default(),
            place: RunsOn::OnlyStep,
            needs_more_time: false,
        }
    }

    /// For a driver that performs [`Action::RunScript`](crate::node::Action::RunScript). A script that meets the
    /// interpreter's limit of time or memory, or calls a slow command, then [goes there](Runner::needs_more_time).
    #[must_use]
    pub fn deferring(self) -> Self {
        Self { place: RunsOn::Step, ..self }
    }

    /// Lets INFO in a script name the `redis-mode` of these options.
    #[must_use]
    pub fn with_options(mut self, options: &crate::gateway::Options) -> Self {
        self.caller.is_standalone = options.is_standalone();
        self
    }

    /// For [`LongScript::run`](crate::replica::LongScript::run). KEYS then reads any number of keys.
    ///
    /// A node that applies the writes of a script in one step has `most_work` nanoseconds for that. Each counts
    /// as the time that it took by `clock`, which shows nanoseconds, and at most as its estimated work. Pass `u64::MAX`
    /// if all nodes [defer heavy work](crate::node::Node::defer_heavy_work).
    #[must_use]
    pub fn for_long_script(self, stop: StopFlag, most_work: u64, clock: fn() -> u64) -> Self {
        Self { place: RunsOn::Apart(Apart { stop, most_work, clock }), ..self }
    }
}

impl<I: Interpreter> Runner<KvStore> for Engine<I> {
    fn run(
        &mut self,
        fork: &mut KvStore,
        context: Context,
        audience: &Audience,
        script: &Bytes,
        out: &mut Vec<u8>,
    ) -> Ran {
        let ((rules, script), start) = (scripted::unrestrict(script), out.len());
        self.caller.assume(rules);
        self.interpreter.begin();
        let draft = Draft::new(fork, context, &mut self.effects);
        let mut calls = Calls::new(draft, &self.caller, &self.place, audience, context);
        calls.is_logged = !scripted::is_read(&script);
        if calls.is_logged && !planted!("script-evicts-at-its-first-write") {
            calls.draft.make_room();
        }
        let is_long = matches!(self.place, RunsOn::Step) && script.len() > MOST_BYTES_IN_STEP;
        let ended = match Some(&script)
            .filter(|_| !is_long)
            .and_then(|it| scripted::words(it, calls.draft.level()))
        {
            None if is_long => Err(Abort::Time),
            _ if !calls.draft.serves(&script, out) => Ok(()),
            Some((database, argv)) => eval::command(&mut self.interpreter, &mut calls, database, &argv, out),
            None => transaction(&mut self.interpreter, &mut calls, &script, out),
        };
        let (limit, most_bytes) = (calls.limit, calls.most_bytes);
        calls.report.insert(out, start);
        let abort =
            ended.err().or((self.effects.len() + out.len() - start > most_bytes).then_some(Abort::Size));
        self.needs_more_time =
            matches!((&self.place, abort), (RunsOn::Step, Some(Abort::Time | Abort::Memory | Abort::Size)));
        if let Some(abort) = abort {
            let what = match abort {
                Abort::Time => "takes too long (script-timeout-ms)",
                Abort::Memory => "needs too much memory (command-max-growth)",
                Abort::Size if most_bytes > MAX_EFFECTS => {
                    "writes and returns too much (twice proto-max-bulk-len)"
                }
                Abort::Size => "writes and returns too much for one entry of the log (15 MiB)",
                Abort::Work => "writes more than a node can apply within its election timeout",
                Abort::Limit => match limit {
                    Some(error) => &alloc::format!(
                        "meets a limit ({})",
                        error.trim_start_matches("ERR ").trim_end_matches(", and nothing was done")
                    ),
                    None => {
                        "decodes more than 200 nested tables or 1000 values at once, or passes more than 7600"
                    }
                },
            };
            let cure = match limit {
                Some(Draft::NOT_LOCAL) => "pass its keys and shard channels in KEYS, with one hash tag",
                _ => "divide its work",
            };
            self.effects.clear();
            out.truncate(start);
            write::error(out, &alloc::format!("ERR the script {what}, and nothing of it was done: {cure}"));
        }
        Ran {
            effects: self.effects.finish(&out[start..]),
            is_aborted: abort.is_some(),
            work: LEAST_WORK.saturating_add(self.interpreter.spent()),
        }
    }

    fn run_stateless(&mut self, audience: &Audience, script: &Bytes) -> Option<Ran> {
        if script.len() > MAX_EFFECTS {
            return None;
        }
        // A message belongs to no database, and its effect exists at every level.
        let ((_, argv), mut reply) =
            (scripted::words(&scripted::unrestrict(script).1, u64::MAX)?, Vec::new());
        let matching = messages::publish(&argv, audience, &mut self.effects, &mut reply)?;
        Some(Ran { effects: self.effects.finish(&reply), is_aborted: false, work: LEAST_WORK + matching })
    }

    fn needs_more_time(&self) -> bool {
        self.needs_more_time
    }

    fn kill(&self, query: &Bytes) -> Option<Kill> {
        let (_, argv) = scripted::words(&scripted::unrestrict(query).1, u64::MAX)?;
        let [name, subcommand] = &argv[..] else { return None };
        let is_kill = (name.eq_ignore_ascii_case(b"script") || name.eq_ignore_ascii_case(b"function"))
            && subcommand.eq_ignore_ascii_case(b"kill");
        (is_kill && matches!(self.place, RunsOn::Step)).then(|| Kill {
            reply: Bytes::from_static(b"+OK\r\n"),
            error: Bytes::from_static(KILLED),
            effects: Effects::default().finish(KILLED),
        })
    }
}

/// EXEC with scripts among its commands.
fn transaction(
    interpreter: &mut dyn Interpreter,
    calls: &mut Calls<'_>,
    packed: &Bytes,
    out: &mut Vec<u8>,
) -> Result<(), Abort> {
    let start = out.len();
    let Some(commands) = calls.draft.open_transaction(packed, out) else { return Ok(()) };
    write::array(out, commands.len());
    for command in commands {
        match scripted::words(&command, calls.draft.level()) {
            Some((database, argv)) => eval::command(interpreter, calls, database, &argv, out)?,
            None => calls.perform(scripted::call_of(command), None, out)?,
        }
        if calls.limit.is_some() {
            return Err(Abort::Limit);
        }
        if calls.draft.effects.len() + out.len() - start > calls.most_bytes {
            return Err(Abort::Size);
        }
        // Scripts may have made values longer than the cost of the transaction has foreseen.
        interpreter.check_time()?;
    }
    Ok(())
}
