//! Facts and limits that the operating system has for this process.

use std::fs;

use quorate::gateway::Process;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Descriptors that are kept for listeners, links, files and the poll.
const RESERVED_DESCRIPTORS: u64 = 512;

/// Reads memory and processor time, where the system reports them.
pub(crate) fn measure(process: &mut Process) {
    let [status, stat] =
        ["/proc/self/status", "/proc/self/stat"].map(|file| fs::read_to_string(file).unwrap_or_default());
    let number = |text: &str, nth| text.split_whitespace().nth(nth)?.parse::<u64>().ok();
    let bytes = |name| Some(number(status.split_once(name)?.1, 0)? * 1024);
    // The fields after the program's name, which may contain anything.
    let micros = |nth| {
        Some(number(stat.rsplit_once(')')?.1, nth)? * 1_000_000 / rustix::param::clock_ticks_per_second())
    };
    process.memory = bytes("VmRSS:").unwrap_or(process.memory);
    process.memory_peak = bytes("VmHWM:").unwrap_or(0).max(process.memory_peak);
    process.cpu_user_us = micros(11).unwrap_or(process.cpu_user_us);
    process.cpu_system_us = micros(12).unwrap_or(process.cpu_system_us);
}

/// The bytes of the machine's memory, or 0.
pub(crate) fn system_memory() -> u64 {
    let text = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    text.split_whitespace().nth(1).and_then(|kib| kib.parse::<u64>().ok()).map_or(0, |kib| kib << 10)
}

/// The operating system, its release and the processor.
pub(crate) fn system() -> String {
    let names = rustix::system::uname();
    [names.sysname(), names.release(), names.machine()].map(|name| name.to_string_lossy()).join(" ")
}

pub(crate) fn open_files() -> Option<usize> {
    fs::read_dir("/proc/self/fd").ok().map(Iterator::count)
}

/// Raises the limit of open files if needed and allowed. Returns how many of the `wanted` clients fit.
pub(crate) fn room_for_clients(wanted: usize) -> usize {
    let limit = getrlimit(Resource::Nofile);
    let needed = (wanted as u64).saturating_add(RESERVED_DESCRIPTORS);
    let target = limit.maximum.map_or(needed, |most| most.min(needed));
    let mut granted = limit.current.unwrap_or(u64::MAX);
    if granted < target && setrlimit(Resource::Nofile, Rlimit { current: Some(target), ..limit }).is_ok() {
        granted = target;
    }
    let room = granted.saturating_sub(RESERVED_DESCRIPTORS).max(16);
    usize::try_from(room).unwrap_or(usize::MAX).min(wanted)
}

/// 128 random bits of the operating system.
pub(crate) fn random_u128() -> std::io::Result<u128> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes)?;
    Ok(u128::from_le_bytes(bytes))
}
