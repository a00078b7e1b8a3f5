//! Queries the operating system for this process's resource usage and limits, and for random numbers.

use std::fs;

use quorate::gateway::Process;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The number of file descriptors that are not available to clients, because listeners, peer links, files and
/// the poll need them.
const RESERVED_DESCRIPTORS: u64 = 512;

/// Updates the memory usage and CPU time in `process` from `/proc`, on systems that have it.
pub(crate) fn measure(process: &mut Process) {
    let [status, stat] =
        ["/proc/self/status", "/proc/self/stat"].map(|file| fs::read_to_string(file).unwrap_or_default());
    let number = |text: &str, nth| text.split_whitespace().nth(nth)?.parse::<u64>().ok();
    let bytes = |name| Some(number(status.split_once(name)?.1, 0)? * 1024);
    // Count the fields of `/proc/self/stat` from the last `)`, because the program name before it may contain
    // spaces and parentheses.
    let micros = |nth| {
        Some(number(stat.rsplit_once(')')?.1, nth)? * 1_000_000 / rustix::param::clock_ticks_per_second())
    };
    process.memory = bytes("VmRSS:").unwrap_or(process.memory);
    process.memory_peak = bytes("VmHWM:").unwrap_or(0).max(process.memory_peak);
    process.cpu_user_us = micros(11).unwrap_or(process.cpu_user_us);
    process.cpu_system_us = micros(12).unwrap_or(process.cpu_system_us);
}

/// Returns the machine's total memory in bytes, or 0 if it is unknown.
pub(crate) fn system_memory() -> u64 {
    let text = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    text.split_whitespace().nth(1).and_then(|kib| kib.parse::<u64>().ok()).map_or(0, |kib| kib << 10)
}

/// Returns the name and release of the operating system and the CPU architecture, as `uname` reports them.
pub(crate) fn system() -> String {
    let names = rustix::system::uname();
    [names.sysname(), names.release(), names.machine()].map(|name| name.to_string_lossy()).join(" ")
}

pub(crate) fn open_files() -> Option<usize> {
    fs::read_dir("/proc/self/fd").ok().map(Iterator::count)
}

/// Raises the soft limit of open files as far as `wanted` clients need and the hard limit allows. Returns how
/// many clients fit, at most `wanted`.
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

/// Returns 128 random bits from the operating system.
pub(crate) fn random_u128() -> std::io::Result<u128> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes)?;
    Ok(u128::from_le_bytes(bytes))
}
