//! Finds the memory limit of this process's cgroup, measures the process's resident memory, and signals a
//! memory shortage to the allocator's thread.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::Duration;

static SHORTAGE: Condvar = Condvar::new();
static WAITERS: Mutex<()> = Mutex::new(());

/// Blocks until a node in this process runs low on memory, or until `timeout` has passed. A program can call
/// this in a background thread, and then tell its allocator to return freed memory to the operating system.
pub fn await_memory_shortage(timeout: Duration) {
    drop(SHORTAGE.wait_timeout(WAITERS.lock().unwrap_or_else(PoisonError::into_inner), timeout));
}

pub(crate) fn report_shortage() {
    SHORTAGE.notify_all();
}

/// Returns the lowest memory limit of this process's cgroup and its ancestors, in bytes.
pub(crate) fn cgroup_limit() -> Option<u64> {
    limit_of(&fs::read_to_string("/proc/self/cgroup").ok()?, Path::new("/sys/fs/cgroup"))
}

/// Returns the lowest memory limit for `cgroups`, the text of `/proc/self/cgroup`. Checks every ancestor
/// directory up to `root`, because a container may have its own cgroup mounted at `root`, whatever path
/// `cgroups` names.
fn limit_of(cgroups: &str, root: &Path) -> Option<u64> {
    let of_line = |line: &str| {
        let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
        let is_memory = controllers.split(',').any(|it| it == "memory");
        let file = if is_memory { "memory.limit_in_bytes" } else { "memory.max" };
        let read =
            |path| fs::read_to_string(root.join(controllers).join(path).join(file)).ok()?.trim().parse().ok();
        Path::new(path).ancestors().filter_map(read).min()
    };
    // cgroup v1 reports a huge number when there is no limit.
    cgroups.lines().filter_map(of_line).min().filter(|bytes: &u64| *bytes < 1 << 60)
}

/// Measures the process's resident memory, excluding file-backed pages that the kernel can reclaim. Each
/// measurement takes one system call.
#[derive(Debug)]
pub(crate) struct Gauge(File);

impl Gauge {
    pub(crate) fn open() -> Option<Self> {
        File::open("/proc/self/statm").ok().map(Self)
    }

    pub(crate) fn bytes(&self) -> Option<u64> {
        let mut text = [0; 128];
        let len = self.0.read_at(&mut text, 0).ok()?;
        let mut pages = str::from_utf8(&text[..len]).ok()?.split(' ').skip(1).flat_map(str::parse::<u64>);
        let (resident, of_files) = (pages.next()?, pages.next()?);
        Some(resident.saturating_sub(of_files) * rustix::param::page_size() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cgroup_limit_is_the_lowest_of_all_ancestors_in_v1_and_v2() {
        let root = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("pod/memory.max", "700\n"),
            ("pod/node/memory.max", "max\n"),
            ("memory/memory.limit_in_bytes", "9223372036854771712\n"),
            ("memory/a/memory.limit_in_bytes", "500\n"),
        ] {
            fs::create_dir_all(root.path().join(file).parent().unwrap()).unwrap();
            fs::write(root.path().join(file), text).unwrap();
        }
        let limits = ["0::/pod/node", "4:memory:/a/unseen\n1:cpu:/pod\n0::/", "4:memory:/", "", "?"];
        assert_eq!(limits.map(|it| limit_of(it, root.path())), [Some(700), Some(500), None, None, None]);
    }
}
