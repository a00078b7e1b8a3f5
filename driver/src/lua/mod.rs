//! Runs Lua 5.1 scripts in the environment that Redis provides, with limits on time and memory.
//!
//! A Lua hook checks the clock every few instructions, but hooks do not run inside C functions. Every library
//! function whose running time is not bounded by the memory limit is therefore either reimplemented in Rust, or
//! guarded by a check in the sandbox.
//!
//! | file | purpose |
//! | --- | --- |
//! | `vm` | compiles, caches and runs scripts and function libraries |
//! | `sandbox.lua` | the read-only environment that scripts see |
//! | `libraries.lua` | the environment that a library sees during `FUNCTION LOAD` |
//! | `budget` | the time and memory limits, which abort a script |
//! | `redis` | `redis.call` and related functions |
//! | `values` | converts replies to Lua values and back |
//! | `strings`, `pattern` | interruptible `find`, `match` and `gsub`, and the pattern matcher behind them |
//! | `bit`, `cjson`, `cmsgpack`, `structs` | the other libraries that Redis offers to scripts |
//! | `fuzz` | fuzz targets for the pattern matcher, `cmsgpack` and `struct` |

mod bit;
mod budget;
mod cjson;
mod cmsgpack;
#[cfg(feature = "cli")]
pub(crate) mod fuzz;
mod pattern;
mod redis;
mod strings;
mod structs;
mod values;
mod vm;

use std::cell::Cell;
use std::time::Duration;

use bytes::Bytes;
use quorate::redis::resp::write;
use quorate::replica::redis::StopFlag;
use quorate::script::{Abort, Function, Host, Interpreter, Script};

use vm::Vm;

thread_local! {
    /// The Lua VM is thread-local, because a node can move to another thread and a VM cannot. Losing the VM is
    /// harmless: it only caches compiled scripts.
    static VM: Cell<Option<Box<Vm>>> = const { Cell::new(None) };
}

pub(crate) struct Lua {
    limit: Duration,
    long: Option<(StopFlag, usize)>,
}

impl Lua {
    /// Creates an interpreter with the time limit `limit`. For a long script, which runs on its own thread,
    /// `long` holds its stop flag and its memory limit in bytes. For scripts that run on the event loop, `long`
    /// is `None`.
    pub(crate) fn new(limit: Duration, long: Option<(StopFlag, usize)>) -> Self {
        Self { limit, long }
    }
}

/// Runs `work`, which appends a reply to `out`, with this thread's VM. Afterwards the VM is dropped with all
/// its garbage if it has failed or has grown too large.
fn with_vm(
    out: &mut Vec<u8>,
    work: impl FnOnce(&mut Vm, &mut Vec<u8>) -> mlua::Result<bool>,
) -> Result<bool, Abort> {
    let start = out.len();
    let ended = VM.take().map_or_else(Vm::new, Ok).and_then(|mut vm| {
        let ended = work(&mut vm, out);
        // Keep the VM after a timeout, so that one slow script does not discard the compiled code of all other
        // scripts.
        let is_sound = budget::verdict().map_or_else(|abort| abort == Abort::Time, |()| ended.is_ok());
        VM.set(Some(vm).filter(|vm| is_sound && !vm.is_bloated()));
        ended
    });
    budget::verdict()?;
    match ended {
        Ok(is_compiled) => Ok(is_compiled),
        Err(error) if matches!(cause(&error), mlua::Error::MemoryError(_)) => Err(Abort::Memory),
        Err(error) => {
            out.truncate(start);
            write::error(out, &format!("ERR the interpreter failed: {}", cause(&error)));
            Ok(false)
        }
    }
}

/// Returns the root cause of `error`, without the tracebacks that mlua wraps around it.
fn cause(error: &mlua::Error) -> &mlua::Error {
    match error {
        mlua::Error::CallbackError { cause: inner, .. } => cause(inner),
        other => other,
    }
}

fn fail<T>(text: impl std::fmt::Display) -> mlua::Result<T> {
    Err(mlua::Error::runtime(text))
}

impl Interpreter for Lua {
    fn begin(&mut self) {
        budget::begin(self.limit, self.long.clone());
    }

    fn spent(&self) -> u64 {
        budget::elapsed().as_nanos().try_into().unwrap_or(u64::MAX)
    }

    fn check_time(&mut self) -> Result<(), Abort> {
        budget::check().or_else(|_| budget::verdict())
    }

    fn compile(&mut self, script: Script<'_>, out: &mut Vec<u8>) -> Result<bool, Abort> {
        with_vm(out, |vm, out| Ok(vm.compiled(script, out)?.is_some()))
    }

    fn run(
        &mut self,
        script: Script<'_>,
        keys: &[Bytes],
        arguments: &[Bytes],
        host: &mut dyn Host,
        out: &mut Vec<u8>,
    ) -> Result<(), Abort> {
        with_vm(out, |vm, out| redis::serving(host, || vm.run(script, None, keys, arguments, out))).map(drop)
    }

    fn load(&mut self, library: Script<'_>) -> Result<Result<Vec<Function>, String>, Abort> {
        let mut loaded = Err("ERR the interpreter failed".into());
        let load = || with_vm(&mut Vec::new(), |vm, _| vm.load(library).map(|it| loaded = it).map(|()| true));
        // Loading a library only registers its functions, so a library that needs three seconds must be stuck
        // in a loop.
        match budget::within(Duration::from_secs(3), load) {
            Some(ended) => ended.map(|_| loaded),
            None => Ok(Err("ERR Error registering functions: FUNCTION LOAD timeout".into())),
        }
    }

    fn call(
        &mut self,
        library: Script<'_>,
        function: &[u8],
        keys: &[Bytes],
        arguments: &[Bytes],
        host: &mut dyn Host,
        out: &mut Vec<u8>,
    ) -> Result<(), Abort> {
        with_vm(out, |vm, out| redis::serving(host, || vm.run(library, Some(function), keys, arguments, out)))
            .map(drop)
    }
}
