//! Runs the scripts and pub/sub commands of the key-value store: EVAL, SCRIPT, FCALL, FUNCTION, PUBLISH and
//! PUBSUB.
//!
//! ```text
//!  gateway ─► node ─► replica ─► Engine ─► Interpreter ─► Host ─► a fork of the store
//!                        ▲          │      (the driver's Lua)           │
//!                        └─ effects ┴───────────────────────────────────┘
//! ```
//!
//! Only the leader runs a script that writes. It does so on a *fork*, a copy-on-write copy of the store, and
//! the log receives only the script's *effects*: its writes, its messages and its reply. See [`Runner`]. An
//! interpreter that hangs or crashes therefore cannot do so on every node and at every restart, and its exact
//! behavior is not part of any stored format.
//!
//! PUBLISH takes the same path, because its reply is the number of subscribers, which is not in the replicated
//! state.
//!
//! This file has the `Engine`, and the traits `Interpreter` and `Host` that connect it to a language.
//!
//! | file | job |
//! | --- | --- |
//! | `eval` | EVAL, EVALSHA and SCRIPT, and the dispatch to the other commands |
//! | `functions` | FUNCTION and FCALL |
//! | `calls` | runs the commands that a script calls, and enforces their limits |
//! | `messages` | PUBLISH, SPUBLISH and PUBSUB |
//! | `runs_on` | whether a script runs within a step of the node or on its own thread |
//! | `tests` | tests of the engine with a stub interpreter |
//!
//! The flags in a script's `#!` line are parsed in `kv/scripts/script_flags.rs`.
//! `src/core/replica/redis/scripts.rs` explains the mechanism with an example.

mod calls;
mod eval;
mod functions;
mod messages;
mod runs_on;
#[cfg(test)]
mod tests;

use alloc::vec::Vec;

use bytes::Bytes;

use crate::command::{NO_MEMORY, NO_REPLICAS};
use crate::gateway::{Caller, Commands, Settings};
pub use crate::kv::script_flags::MAX_TEXT;
use crate::kv::{self, Draft, Effects, KvStore, scripted};
use crate::redis::pubsub::Audience;
use crate::redis::resp::write;
use crate::replica::Context;
use crate::replica::redis::{Kill, Ran, Runner, StopFlag};
use calls::Calls;
pub use functions::{check_library, library_name};
use runs_on::{MOST_BYTES_IN_STEP, RunsOn};

/// The maximum total size in bytes of a script's writes, messages and reply. From feature level 2 on, the limit
/// for a script that runs on the long-script thread is twice `proto-max-bulk-len` instead.
pub const MAX_EFFECTS: usize = 15 << 20;

/// The fixed cost of running a script in nanoseconds, which is added to the time spent in the interpreter.
const LEAST_WORK: u64 = 1_000;

const KILLED: &[u8] = b"-ERR Script killed by user with SCRIPT KILL, and nothing of it was done\r\n";

/// The source text of a script or a function library, as it is passed to an interpreter.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Script<'a> {
    /// The SHA-1 of the script's text. An interpreter can use it as the key of a cache of compiled scripts.
    pub sha: &'a [u8; 20],
    /// The source text. If the first line begins with `#!`, that line is replaced by an empty line.
    pub body: &'a [u8],
}

impl<'a> Script<'a> {
    /// Creates a script. This is meant for tests that run an [`Interpreter`] without a node.
    pub const fn new(sha: &'a [u8; 20], body: &'a [u8]) -> Self {
        Self { sha, body }
    }
}

/// Returns the SHA-1 of `text` in hexadecimal, as SCRIPT LOAD does.
pub fn sha1hex(text: &[u8]) -> alloc::string::String {
    eval::hex(&kv::sha_of(text))
}

impl Script<'_> {
    /// Returns the script's SHA-1 in hexadecimal.
    pub fn name(&self) -> alloc::string::String {
        eval::hex(self.sha)
    }
}

/// A function that a library has registered.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Function {
    /// The name by which FCALL calls the function.
    pub name: Vec<u8>,
    /// The optional description that FUNCTION LIST shows.
    pub description: Option<Vec<u8>>,
    /// The function's flags as a bit mask, in which bit `i` stands for element `i` of [`FLAGS`](Self::FLAGS).
    pub flags: u8,
}

impl Function {
    /// The flags that a function may declare. Only the first two have an effect.
    pub const FLAGS: [&str; 5] = kv::script_flags::FUNCTION_FLAGS;
}

const NO_FUNCTIONS: &str = "ERR the interpreter of this server has no functions";

/// The reason why a script was aborted. An aborted script has no effect, and neither does the transaction that
/// contains it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Abort {
    /// The script exceeded its time limit.
    Time,
    /// The script exceeded its memory limit.
    Memory,
    /// The script's writes, messages and reply exceeded [`MAX_EFFECTS`].
    Size,
    /// A command that the script called, or a built-in function of the interpreter, hit a limit that Redis does
    /// not have.
    Limit,
}

/// An interpreter for a scripting language. It must limit the time and memory of scripts, because the node does
/// nothing else while a script runs.
pub trait Interpreter: Send {
    /// Starts the timer for a new request. All scripts of the request share one time limit.
    fn begin(&mut self);

    /// Returns the nanoseconds that have passed since the last call of `begin`.
    fn spent(&self) -> u64;

    /// Checks the request's time limit. The engine calls this between the commands of a transaction.
    ///
    /// # Errors
    ///
    /// Fails if the request has used up its time.
    fn check_time(&mut self) -> Result<(), Abort> {
        Ok(())
    }

    /// Compiles a script. If the script has a syntax error, appends the error to `out` in RESP3 and returns
    /// `false`.
    ///
    /// # Errors
    ///
    /// Fails if the interpreter reaches a limit, such as that of time or memory.
    fn compile(&mut self, script: Script<'_>, out: &mut Vec<u8>) -> Result<bool, Abort>;

    /// Runs a script, and appends one reply to `out` in RESP3. The script may have been compiled only on
    /// another node. If the reply is an error, the writes that the script made before the error remain in
    /// effect.
    ///
    /// # Errors
    ///
    /// Fails if the script reaches a limit, such as that of time or memory.
    fn run(
        &mut self,
        script: Script<'_>,
        keys: &[Bytes],
        arguments: &[Bytes],
        host: &mut dyn Host,
        out: &mut Vec<u8>,
    ) -> Result<(), Abort>;

    /// Runs the source text of a function library. Returns the functions that the library registers, or its
    /// error message.
    ///
    /// # Errors
    ///
    /// Fails if the library reaches a limit, such as that of time or memory.
    fn load(&mut self, library: Script<'_>) -> Result<Result<Vec<Function>, alloc::string::String>, Abort> {
        let _ = library;
        Ok(Err(NO_FUNCTIONS.into()))
    }

    /// Calls `function` of `library`, in the same way as [`run`](Self::run) runs a script. The library may have
    /// been loaded only on another node.
    ///
    /// # Errors
    ///
    /// Fails if the function reaches a limit, such as that of time or memory.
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

/// The interface through which a running script calls commands of the store.
pub trait Host {
    /// Runs a command with the permissions of the script's user, and appends its reply to `out` in RESP3.
    ///
    /// # Errors
    ///
    /// Fails if the command hits a limit. The interpreter must then abort the script.
    fn call(&mut self, argv: &[Bytes], out: &mut Vec<u8>) -> Result<(), Abort>;

    /// Like [`call`](Self::call), but for a script that reads replies as RESP2. The reply is still encoded in
    /// RESP3. It has the RESP2 shape where a conversion could not produce that shape: pairs are flattened, and
    /// a null array is `*-1`.
    ///
    /// # Errors
    ///
    /// Fails if the command hits a limit. The interpreter must then abort the script.
    fn call_for_resp2(&mut self, argv: &[Bytes], out: &mut Vec<u8>) -> Result<(), Abort> {
        self.call(argv, out)
    }

    /// Returns whether the script's user has permission to run the command in `argv`, or `None` if no such
    /// command exists.
    fn may_call(&self, argv: &[Bytes]) -> Option<bool>;
}

/// The script engine of the key-value store. Pass this [`Runner`] to
/// [`Node::run_scripts`](crate::node::Node::run_scripts).
#[derive(Debug)]
pub struct Engine<I> {
    interpreter: I,
    caller: Caller,
    effects: Effects,
    place: RunsOn,
    needs_more_time: bool,
}

impl<I: Interpreter> Engine<I> {
    /// Creates an engine whose scripts are subject to the key and value size limits in `settings`.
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

    /// Configures the engine for a driver that performs [`Action::RunScript`](crate::node::Action::RunScript),
    /// and so has a thread for long scripts. A script that hits the interpreter's time or memory limit, or
    /// calls a slow command, then [goes there](Runner::needs_more_time) and runs again instead of failing.
    #[must_use]
    pub fn deferring(self) -> Self {
        Self { place: RunsOn::Step, ..self }
    }

    /// Makes INFO, when a script calls it, report the `redis-mode` that `options` configure.
    #[must_use]
    pub fn with_options(mut self, options: &crate::gateway::Options) -> Self {
        self.caller.is_standalone = options.is_standalone();
        self
    }

    /// Configures the engine for running long scripts on their own thread, with
    /// [`LongScript::run`](crate::replica::redis::LongScript::run). In this mode, KEYS may scan any number of keys.
    #[must_use]
    pub fn for_long_script(self, stop: StopFlag) -> Self {
        Self { place: RunsOn::Apart(stop), ..self }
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
        let is_admitted = calls.draft.admits_request(&script);
        let ended = match (is_admitted && !is_long)
            .then_some(&script)
            .and_then(|it| scripted::words(it, calls.draft.level()))
        {
            None if !is_admitted => Err(Abort::Limit),
            None if is_long => Err(Abort::Time),
            _ if !calls.draft.serves(&script, out) => Ok(()),
            Some((database, argv)) => eval::command(&mut self.interpreter, &mut calls, database, &argv, out),
            None => transaction(&mut self.interpreter, &mut calls, &script, out),
        };
        let (mut limit, most_bytes) = (calls.limit, calls.most_bytes);
        let ended = if calls.draft.lacks_memory {
            limit = Some(kv::DOES_NOT_FIT);
            Err(Abort::Limit)
        } else {
            ended
        };
        calls.report.insert(out, start);
        let mut abort =
            ended.err().or((self.effects.len() + out.len() - start > most_bytes).then_some(Abort::Size));
        if abort.is_none() && self.effects.have_too_many_messages(audience) {
            (abort, limit) = (Some(Abort::Limit), Some(crate::kv::TOO_MANY_MESSAGES));
        }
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
            match limit {
                Some(kv::DOES_NOT_FIT) => write::error(out, kv::DOES_NOT_FIT),
                _ => write::error(
                    out,
                    &alloc::format!("ERR the script {what}, and nothing of it was done: {cure}"),
                ),
            }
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
        // Ignore the database and the feature level: a published message belongs to no database, and every
        // feature level supports it.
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

/// Runs a MULTI/EXEC transaction that has scripts among its commands.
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
        // Check the time after each command. Earlier scripts may have made values longer than the transaction's
        // cost estimate assumed.
        interpreter.check_time()?;
    }
    Ok(())
}
