//! Lua 5.1, as scripts for Redis expect it, within limits of time and memory.
//!
//! ```text
//!  vm           compiles and runs             sandbox.lua   what scripts see, and cannot change
//!  redis        redis.call and its relatives  values        replies as Lua values, and back
//!  budget       ends a script                 strings       find, match and gsub, over `pattern`
//!  libraries.lua                              what FUNCTION LOAD sees
//!  bit, cjson, cmsgpack, structs              the other libraries of Redis
//! ```
//!
//! A hook looks at the clock, but not within a function of C. So each library function whose time is not
//! bounded by memory is replaced, or checked in the sandbox.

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
use quorate::codec::resp::write;
use quorate::replica::StopFlag;
use quorate::script::{Abort, Function, Host, Interpreter, Script};

use vm::Vm;

thread_local! {
    /// A node can move to another thread and a VM cannot. It is only a cache of compiled scripts.
    static VM: Cell<Option<Box<Vm>>> = const { Cell::new(None) };
}

pub(crate) struct Lua {
    limit: Duration,
    long: Option<(StopFlag, usize)>,
}

impl Lua {
    /// A `long` script has its flag, and the bytes that it may allocate. Others run within a step.
    pub(crate) fn new(limit: Duration, long: Option<(StopFlag, usize)>) -> Self {
        Self { limit, long }
    }
}

/// Lets `work` append a reply. A VM that has failed or is bloated is dropped, with all its garbage.
fn with_vm(
    out: &mut Vec<u8>,
    work: impl FnOnce(&mut Vm, &mut Vec<u8>) -> mlua::Result<bool>,
) -> Result<bool, Abort> {
    let start = out.len();
    let ended = VM.take().map_or_else(Vm::new, Ok).and_then(|mut vm| {
        let ended = work(&mut vm, out);
        // A long script must not cost the short ones their compiled code.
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

/// An error without its tracebacks.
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
        // A library only registers functions, so one that takes this long is in a loop.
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
