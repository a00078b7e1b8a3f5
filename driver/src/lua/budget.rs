//! The limits of the running script. Once one is met, every check fails, so `pcall` cannot go on.

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use mlua::{HookTriggers, Lua, VmState};
use quorate::replica::StopFlag;
use quorate::script::Abort;
use rustix::time::{ClockId, clock_gettime};

/// The bytes that a script may allocate, garbage included, besides its arguments, within a step.
/// Some functions of C are bounded by nothing else.
const MEMORY_IN_STEP: usize = 8 << 20;

/// Reading the processor's time is a system call, which short scripts are spared.
const SHORT: Duration = Duration::from_micros(500);

/// The clock is read after so many instructions, and after the lower number once a script has a long string:
/// one instruction can then take milliseconds.
/// The second pair is for long scripts, which delay no heartbeat.
const INSTRUCTIONS: [[u32; 2]; 2] = [[50, 3], [1000, 200]];
const LONG: usize = 512 << 10;

thread_local! {
    static HAS_LONG: Cell<bool> = const { Cell::new(false) };
    static BEGUN: Cell<Option<(Instant, Duration)>> = const { Cell::new(None) };
    static PROCESSOR: Cell<Option<Duration>> = const { Cell::new(None) };
    /// That of a long script.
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

/// Runs `work` of a long script for at most `time`. `None` if it needs more.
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

/// The script gets a string of `len` bytes.
pub(super) fn note_string(lua: &Lua, len: usize) -> mlua::Result<()> {
    if len >= LONG { set_hook(lua, true) } else { Ok(()) }
}

/// The next script begins without long strings.
pub(super) fn relax(lua: &Lua) -> mlua::Result<()> {
    if HAS_LONG.get() { set_hook(lua, false) } else { Ok(()) }
}

pub(super) fn elapsed() -> Duration {
    BEGUN.get().map_or(Duration::ZERO, |(at, _)| at.elapsed())
}

pub(super) fn processor_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

/// Fails if the time is over. Within a step, a script must have had a processor for half of it: a pause of the
/// process does not make it a long one.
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

/// The same, for a library function that builds `bytes` outside of Lua's memory.
pub(super) fn check_with(bytes: usize) -> mlua::Result<()> {
    if bytes > memory() { abort(Abort::Memory) } else { check() }
}

/// The same for each of many small values. It reads the clock only now and then.
pub(super) fn check_value(bytes: usize) -> mlua::Result<()> {
    if VALUES.replace(VALUES.get().wrapping_add(1)).is_multiple_of(32) || bytes > LONG {
        check_with(bytes)
    } else {
        Ok(())
    }
}

/// Lets `build` make values of `len` bytes of input. It must not use nil or NaN as a key.
///
/// Under a limit of memory, mlua wraps each operation in a protected call, which takes longer than the operation. So the
/// limit is off if the input cannot reach it.
pub(super) fn building<T>(lua: &Lua, len: usize, build: impl FnOnce() -> mlua::Result<T>) -> mlua::Result<T> {
    const MOST_FOR_BYTE: usize = 128;
    let limit = lua.set_memory_limit(0)?;
    if len > limit.saturating_sub(lua.used_memory()) / MOST_FOR_BYTE {
        lua.set_memory_limit(limit)?;
    }
    let built = build();
    lua.set_memory_limit(limit).and(built)
}

/// Like [`check`], before a function of C that may take longer than a step has.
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
