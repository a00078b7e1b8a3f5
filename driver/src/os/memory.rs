//! Follows the memory limit of this process's cgroup, measures the process's resident memory, and signals a
//! memory shortage to the allocator's thread.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::sync::{Arc, Condvar, LazyLock, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

/// How often the kernel's charges to the cgroup are read, and after how many such readings its limit is read again.
const PERIOD: Duration = Duration::from_millis(250);
const READINGS_PER_LIMIT: u64 = 12;

/// The lines of `memory.stat` that count against the limit, that the kernel cannot reclaim, and that are no part of the
/// process's own memory. Cgroup v1 has only `shmem`, which includes files in a tmpfs.
const CHARGES: [&str; 6] = ["sock", "kernel_stack", "pagetables", "percpu", "slab_unreclaimable", "shmem"];

/// The number of consecutive readings in which a file must be missing before its limit counts as lifted. A file
/// disappears for good if the memory controller is turned off, but only briefly while its cgroup is replaced.
const ABSENCES: u8 = 3;

const CGROUPS: &str = "/proc/self/cgroup";
const ROOT: &str = "/sys/fs/cgroup";

/// The file of cgroup v1 that includes the limits of ancestors which a container cannot see.
const STAT: &str = "memory.stat";

static SHORTAGE: Condvar = Condvar::new();
static WAITERS: Mutex<()> = Mutex::new(());

/// Blocks until a node in this process runs low on memory or has defragmented its state, or until `timeout` has
/// passed. A program can call this in a background thread, and then tell its allocator to return freed memory to
/// the operating system.
pub fn await_memory_shortage(timeout: Duration) {
    drop(SHORTAGE.wait_timeout(WAITERS.lock().unwrap_or_else(PoisonError::into_inner), timeout));
}

/// Wakes the threads that wait for a shortage, so that they return freed memory to the system.
pub(crate) fn release_freed() {
    SHORTAGE.notify_all();
}

/// The current memory limit of this process's cgroup, which changes when a container is resized.
///
/// A thread reads the limit, because the kernel can take many milliseconds to produce `memory.stat`. The thread
/// ends when this value is dropped.
#[derive(Debug)]
pub(crate) struct CgroupLimit {
    /// The limit in bytes, or 0 for none, and the sum of the [`CHARGES`].
    bytes: Arc<[AtomicU64; 2]>,
    _stop: Sender<()>,
}

impl CgroupLimit {
    /// Reads the limit once on the calling thread, and then follows it in the background. If no thread can be
    /// started, the first value stays.
    pub(crate) fn follow() -> Self {
        let (bytes, (stop, stopped)) = (Arc::<[AtomicU64; 2]>::default(), mpsc::channel());
        let (shared, mut files, mut limit) = (Arc::clone(&bytes), LimitFiles::default(), None);
        let mut update = move |reading: u64| {
            let read = |path: &Path| fs::read_to_string(path);
            if reading.is_multiple_of(READINGS_PER_LIMIT) {
                limit = files.read(read);
                shared[0].store(limit.unwrap_or(0), Ordering::Relaxed);
            }
            if let Some(charged) = limit.map_or(Some(0), |_| files.charges(read)) {
                shared[1].store(charged, Ordering::Relaxed);
            }
        };
        update(0);
        _ = thread::Builder::new().name("cgroup".into()).spawn(move || {
            (1..)
                .take_while(|_| stopped.recv_timeout(PERIOD) == Err(RecvTimeoutError::Timeout))
                .for_each(update);
        });
        Self { bytes, _stop: stop }
    }

    /// Returns the limit in bytes that was last read, without a system call.
    pub(crate) fn bytes(&self) -> Option<u64> {
        Some(self.bytes[0].load(Ordering::Relaxed)).filter(|bytes| *bytes > 0)
    }

    /// Returns the bytes that the kernel charges against the limit besides the process's own, such as socket buffers.
    pub(crate) fn charged(&self) -> u64 {
        self.bytes[1].load(Ordering::Relaxed)
    }
}

/// What the cgroup's files said when each was last readable. A read can fail, for example while clients use up
/// the open files, and the node must not conclude that its limit is gone.
#[derive(Debug, Default)]
struct LimitFiles {
    /// The text of [`CGROUPS`].
    cgroups: String,
    known: BTreeMap<PathBuf, Known>,
}

#[derive(Debug, Clone, Copy)]
struct Known {
    bytes: u64,
    /// The number of readings in which the file was missing since it was last read.
    absences: u8,
}

impl LimitFiles {
    /// Returns the sum of the [`CHARGES`] of the nearest cgroup in bytes, or `None` if they cannot be read.
    fn charges(&self, read: impl Fn(&Path) -> io::Result<String>) -> Option<u64> {
        let nearest = self.known.keys().max_by_key(|path| path.components().count())?;
        let text = read(&nearest.with_file_name(STAT)).ok()?;
        let lines =
            text.lines().filter_map(|line| line.split_once(' ')).filter(|(name, _)| CHARGES.contains(name));
        Some(lines.flat_map(|(_, bytes)| bytes.parse::<u64>()).sum())
    }

    /// Reads the files through `read`, and returns the lowest limit among them in bytes.
    fn read(&mut self, read: impl Fn(&Path) -> io::Result<String>) -> Option<u64> {
        if let Some(text) = read(Path::new(CGROUPS)).ok().filter(|text| !text.is_empty()) {
            self.cgroups = text;
        }
        let (old, mut has_stat) = (std::mem::take(&mut self.known), false);
        for path in limit_files(&self.cgroups) {
            // The nearest `memory.stat` covers all ancestors, whose own statistics are costlier to produce.
            let is_stat = path.ends_with(STAT);
            if is_stat && has_stat {
                continue;
            }
            let last = old.get(&path).copied();
            let known = match read(&path).map(|text| parse_limit(&text)) {
                Ok(Some(bytes)) => Some(Known { bytes, absences: 0 }),
                Err(error) if error.kind() == ErrorKind::NotFound => last
                    .map(|it| Known { absences: it.absences + 1, ..it })
                    .filter(|it| it.absences < ABSENCES),
                Ok(None) | Err(_) => last,
            };
            has_stat |= is_stat && known.is_some();
            self.known.extend(known.map(|known| (path, known)));
        }
        // cgroup v1 reports a huge number when there is no limit.
        self.known.values().map(|it| it.bytes).filter(|bytes| (1..1 << 60).contains(bytes)).min()
    }
}

/// Lists the files that may hold a memory limit for `cgroups`, the text of [`CGROUPS`], nearest first. The list
/// covers every ancestor directory up to [`ROOT`], because a container may have its own cgroup mounted there,
/// whatever path `cgroups` names.
///
/// `memory.high` counts as a limit, because above it the kernel slows the process down until it is useless.
fn limit_files(cgroups: &str) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for (controllers, path) in cgroups.lines().filter_map(|line| line.split_once(':')?.1.split_once(":/")) {
        let names = match controllers {
            "" => ["memory.max", "memory.high"],
            _ if controllers.split(',').any(|it| it == "memory") => ["memory.limit_in_bytes", STAT],
            _ => continue,
        };
        for directory in Path::new(path).ancestors() {
            files.extend(names.map(|name| Path::new(ROOT).join(controllers).join(directory).join(name)));
        }
    }
    files
}

/// Returns the limit in bytes that the text of one of the [`limit_files`] states, or `u64::MAX` for `max`.
/// Returns `None` if the text states neither.
fn parse_limit(text: &str) -> Option<u64> {
    let inherited = text.lines().find_map(|line| line.strip_prefix("hierarchical_memory_limit "));
    match inherited.unwrap_or(text).trim() {
        "max" => Some(u64::MAX),
        number => number.parse().ok(),
    }
}

/// Returns the resident memory of this process in bytes, or 0 if the system does not tell. Pages of files do not count,
/// because the kernel can reclaim them.
pub(crate) fn resident() -> u64 {
    static STATM: LazyLock<Option<File>> = LazyLock::new(|| File::open("/proc/self/statm").ok());
    let read = |statm: &File| {
        let mut text = [0; 128];
        let len = statm.read_at(&mut text, 0).ok()?;
        let mut pages = str::from_utf8(&text[..len]).ok()?.split(' ').skip(1).flat_map(str::parse::<u64>);
        let (resident, of_files) = (pages.next()?, pages.next()?);
        Some(resident.saturating_sub(of_files) * rustix::param::page_size() as u64)
    };
    STATM.as_ref().and_then(read).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNLIMITED: &str = "9223372036854771712\n";

    /// Reads the limit from `files`, whose names are relative to the root. The text `!` makes a read fail.
    fn read(state: &mut LimitFiles, cgroups: &str, files: &[(&str, &str)]) -> Option<u64> {
        state.read(|path| {
            let found = files.iter().find(|(name, _)| Path::new(ROOT).join(name) == path).map(|it| it.1);
            match if path == Path::new(CGROUPS) { Some(cgroups) } else { found } {
                Some("!") => Err(io::Error::other("too many open files")),
                Some(text) => Ok(text.into()),
                None => Err(ErrorKind::NotFound.into()),
            }
        })
    }

    #[test]
    fn cgroup_limit_is_the_lowest_of_all_ancestors_in_v1_and_v2() {
        let files = [
            ("pod/memory.max", "700\n"),
            ("pod/node/memory.max", "max\n"),
            ("memory/memory.limit_in_bytes", UNLIMITED),
            ("memory/a/memory.limit_in_bytes", "500\n"),
        ];
        let limits = ["0::/pod/node", "4:memory:/a/unseen\n1:cpu:/pod\n0::/", "4:memory:/", "", "?"];
        let found = limits.map(|it| read(&mut LimitFiles::default(), it, &files));
        assert_eq!(found, [Some(700), Some(500), None, None, None]);
    }

    #[test]
    fn cgroup_limit_is_the_lower_of_memory_max_and_memory_high() {
        let found = [["max", "600"], ["700", "600"], ["500", "600"], ["500", "0"], ["max", "max"]].map(
            |[max, high]| {
                read(
                    &mut LimitFiles::default(),
                    "0::/a/b",
                    &[("a/b/memory.max", max), ("a/memory.high", high)],
                )
            },
        );
        assert_eq!(found, [Some(600), Some(600), Some(500), Some(500), None]);
    }

    #[test]
    fn cgroup_limit_includes_a_hidden_parent_in_v1() {
        let stat = "rss 5\nhierarchical_memory_limit 800\nhierarchical_memsw_limit 7\n";
        let files = [("memory/memory.limit_in_bytes", UNLIMITED), ("memory/memory.stat", stat)];
        assert_eq!(read(&mut LimitFiles::default(), "4:memory:/ecs/task/container", &files), Some(800));
    }

    #[test]
    fn socket_buffers_of_the_own_cgroup_count_but_its_caches_do_not() {
        let mut state = LimitFiles::default();
        read(&mut state, "0::/pod/node", &[("pod/memory.max", "700"), ("pod/node/memory.max", "max")]);
        let charged = state.charges(|path| {
            assert_eq!(path, Path::new(ROOT).join("pod/node/memory.stat"));
            Ok("anon 300\nfile 200\npagetables 2\nsock 40\nslab_reclaimable 9\n".into())
        });
        assert_eq!(charged, Some(42));
    }

    #[test]
    fn parser_accepts_only_a_number_or_max() {
        assert_eq!(["12\n", "max\n"].map(parse_limit), [Some(12), Some(u64::MAX)]);
        for text in ["", "-1", "1 2", "99999999999999999999", "rss 5\n", "hierarchical_memory_limit \n"] {
            assert_eq!(parse_limit(text), None, "{text}");
        }
    }

    #[test]
    fn cgroup_limit_follows_a_resize_in_both_directions() {
        let mut state = LimitFiles::default();
        let found = ["500", "900", "300", "max"].map(|it| read(&mut state, "0::/", &[("memory.max", it)]));
        assert_eq!(found, [Some(500), Some(900), Some(300), None]);
    }

    #[test]
    fn failed_read_keeps_the_known_limit_of_its_file() {
        let mut state = LimitFiles::default();
        let mut next =
            |cgroups, max, high| read(&mut state, cgroups, &[("memory.max", max), ("memory.high", high)]);
        assert_eq!(next("0::/", "500", "900"), Some(500));
        for _ in 0..300 {
            assert_eq!([next("!", "!", "!"), next("", "", "900"), next("0::/", "!", "max")], [Some(500); 3]);
        }
        assert_eq!([next("0::/", "!", "400"), next("0::/", "800", "max")], [Some(400), Some(800)]);
    }

    #[test]
    fn missing_file_lifts_its_limit_only_at_the_third_reading() {
        let (mut state, there) = (LimitFiles::default(), &[("memory.max", "500")][..]);
        let found = [there, &[], there, &[], &[], &[]].map(|files| read(&mut state, "0::/", files));
        assert_eq!(found, [Some(500), Some(500), Some(500), Some(500), Some(500), None]);
    }
}
