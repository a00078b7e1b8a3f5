//! Enforces the time and memory limits of the script that is running on this thread.
//!
//! Once a limit is exceeded, every later check fails too, so a script cannot catch the error with `pcall` and
//! continue. A script runs either on the event loop, with tight limits, or as a *long script* on its own
//! thread.

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use mlua::{HookTriggers, Lua, VmState};
use quorate::replica::redis::StopFlag;
use quorate::script::Abort;
use rustix::time::{ClockId, clock_gettime};

/// The memory limit in bytes of a script that runs on the event loop. It includes garbage, but not the script's
/// arguments. This limit is also the only bound on the running time of some C functions.
const MEMORY_IN_STEP: usize = 8 << 20;

/// The CPU time is read only once a script has run for this long. Reading it is a system call, which short
/// scripts should not pay for.
const SHORT: Duration = Duration::from_micros(500);

/// The number of Lua instructions between two checks of the clock, indexed by
/// `[is long script][has a long string]`.
///
/// Once a script has a long string, a single instruction can take milliseconds, so the clock is checked more
/// often. Long scripts run on their own thread and cannot delay heartbeats, so they are checked less often.
const INSTRUCTIONS: [[u32; 2]; 2] = [[50, 3], [1000, 200]];
const LONG: usize = 512 << 10;

thread_local! {
    static HAS_LONG: Cell<bool> = const { Cell::new(false) };
    static BEGUN: Cell<Option<(Instant, Duration)>> = const { Cell::new(None) };
    static PROCESSOR: Cell<Option<Duration>> = const { Cell::new(None) };
    /// The flag that tells a long script to stop. `None` for a script on the event loop.
    static STOP: RefCell<Option<StopFlag>> = const { RefCell::new(None) };
    static VALUES: Cell<u8> = const { Cell::new(0) };
    static IS_LONG: Cell<bool> = const { Cell::new(false) };
    static MEMORY: Cell<usize> = const { Cell::new(MEMORY_IN_STEP) };
    static ABORT: Cell<Option<Abort>> = const { Cell::new(None) };
}

pub(super) fn begin(limit: Duration, long: Option<(StopFlag, usize)>) {
    let (stop, memory) = long.unzip();
    MEMORY.set(memory.unwrap_or(MEMORY_IN_STEP));
    IS_LONG.set(stop.is_some());
    STOP.set(stop);
    BEGUN.set(Some((Instant::now(), limit)));
    PROCESSOR.set(None);
    ABORT.set(None);
}

/// Runs `work` with the time limit temporarily lowered to at most `time` from now. Returns `None` if this is a
/// long script and `work` has exceeded that time.
pub(super) fn within<T>(time: Duration, work: impl FnOnce() -> T) -> Option<T> {
    let (old, end) = (BEGUN.get(), elapsed() + time);
    BEGUN.set(old.map(|(at, limit)| (at, limit.min(end))));
    let result = work();
    BEGUN.set(old);
    let is_late = IS_LONG.get() && elapsed() >= end;
    ABORT.set(ABORT.get().filter(|_| !is_late));
    (!is_late).then_some(result)
}

pub(super) fn memory() -> usize {
    MEMORY.get()
}

pub(super) fn set_hook(lua: &Lua, has_long: bool) -> mlua::Result<()> {
    HAS_LONG.set(has_long);
    let triggers = HookTriggers::new()
        .every_nth_instruction(INSTRUCTIONS[usize::from(IS_LONG.get())][usize::from(has_long)]);
    lua.set_global_hook(triggers, |_, _| check().map(|()| VmState::Continue))
}

/// Records that the script receives a string of `len` bytes. After a long string, the clock is checked more
/// often.
pub(super) fn note_string(lua: &Lua, len: usize) -> mlua::Result<()> {
    if len >= LONG { set_hook(lua, true) } else { Ok(()) }
}

/// Restores the normal frequency of clock checks before the next script, in case the last script had a long
/// string.
pub(super) fn relax(lua: &Lua) -> mlua::Result<()> {
    if HAS_LONG.get() { set_hook(lua, false) } else { Ok(()) }
}

pub(super) fn elapsed() -> Duration {
    BEGUN.get().map_or(Duration::ZERO, |(at, _)| at.elapsed())
}

pub(super) fn processor_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

/// Returns an error if the script has been aborted or has run out of time.
///
/// A script on the event loop is aborted only if it has also used the CPU for half of its time limit. Otherwise
/// a stall of the whole process would turn a short script into a long script.
pub(super) fn check() -> mlua::Result<()> {
    verdict().or_else(abort)?;
    let Some((begun, limit)) = BEGUN.get() else { return Ok(()) };
    if IS_LONG.get() {
        let is_stopped = STOP.with_borrow(|stop| stop.as_ref().is_some_and(StopFlag::is_set));
        return if is_stopped || begun.elapsed() >= limit { abort(Abort::Time) } else { Ok(()) };
    }
    match (begun.elapsed(), PROCESSOR.get()) {
        (elapsed, None) if elapsed >= SHORT => PROCESSOR.set(Some(processor_time())),
        (elapsed, Some(first)) if elapsed >= limit && processor_time() >= first + limit / 2 => {
            abort(Abort::Time)?
        }
        _ => {}
    }
    Ok(())
}

/// Like `check`, but also aborts the script if `bytes` exceeds its memory limit. Used by library functions that
/// build a result outside of Lua's heap.
pub(super) fn check_with(bytes: usize) -> mlua::Result<()> {
    if bytes > memory() { abort(Abort::Memory) } else { check() }
}

/// A cheaper `check_with` for functions that process many small values. Checks only on every 32nd call, unless
/// `bytes` is large.
pub(super) fn check_value(bytes: usize) -> mlua::Result<()> {
    if VALUES.replace(VALUES.get().wrapping_add(1)).is_multiple_of(32) || bytes > LONG {
        check_with(bytes)
    } else {
        Ok(())
    }
}

/// Runs `build`, which creates Lua values from `len` bytes of input. `build` must not use nil or NaN as a table
/// key.
///
/// While a memory limit is set, mlua wraps each operation in a protected call, which takes longer than the
/// operation itself. The limit is therefore switched off during `build` if the input is too small to reach it.
pub(super) fn building<T>(lua: &Lua, len: usize, build: impl FnOnce() -> mlua::Result<T>) -> mlua::Result<T> {
    const MOST_FOR_BYTE: usize = 128;
    let limit = lua.set_memory_limit(0)?;
    if len > limit.saturating_sub(lua.used_memory()) / MOST_FOR_BYTE {
        lua.set_memory_limit(limit)?;
    }
    let built = build();
    lua.set_memory_limit(limit).and(built)
}

/// Called before a C function that may run for too long for the event loop. Aborts a script on the event loop,
/// so that it restarts as a long script. For a long script, this is the same as [`check`].
pub(super) fn check_long() -> mlua::Result<()> {
    if IS_LONG.get() { check() } else { abort(Abort::Time) }
}

pub(super) fn abort<T>(why: Abort) -> mlua::Result<T> {
    ABORT.set(ABORT.get().or(Some(why)));
    super::fail("the script is aborted")
}

pub(super) fn verdict() -> Result<(), Abort> {
    ABORT.get().map_or(Ok(()), Err)
}
