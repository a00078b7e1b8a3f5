//! Retains the log segments and snapshots that a node has finished with, for point-in-time recovery with
//! `recover --until` or a `History`.
//!
//! Just before the node gives up such a file, the file is hard-linked into the `history` folder, so nothing is
//! copied. A retained file is only needed to recover to a time before it was given up. Nodes never read the
//! folder, and errors in it never stop a node.

use std::fs::{self, File, Metadata};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};
use std::{io, thread};

use quorate_core::storage::FileName;

use super::space::{self, PLENTY};
use super::sys::{self, Directory};

pub const FOLDER: &str = "history";

const PERIOD: Duration = Duration::from_secs(1);
const BETWEEN_WARNINGS: Duration = Duration::from_secs(3600);

#[derive(Debug, Clone, Copy, Default)]
pub struct Retention {
    pub time: Option<Duration>,
    /// The size limit of the `history` folder in bytes. With 0, the folder may use whatever the node's own
    /// files leave of 6 × `maxmemory` + 1 GiB.
    pub bytes: u64,
    pub maxmemory: u64,
}

impl Retention {
    /// Returns how many bytes of history may be kept. `own` holds the lengths of the node's own files, and
    /// `room` is the free disk space plus the current size of the history.
    fn budget(self, own: &[u64], room: u64) -> u64 {
        let allowed = match (self.bytes, self.maxmemory) {
            (0, 0) => u64::MAX,
            // The manual asks for a disk of 6 × `maxmemory` + 1.5 GiB. Use only 1 GiB of the constant part
            // here, so that half a GiB remains for growth between two checks.
            (0, data) => data.saturating_mul(6).saturating_add(1 << 30).saturating_sub(own.iter().sum()),
            (bytes, _) => bytes,
        };
        // Leave enough free space for the next snapshot, whose size is estimated by the node's longest file.
        allowed.min(room.saturating_sub(PLENTY + own.iter().max().unwrap_or(&0)))
    }
}

#[derive(Debug)]
pub struct History {
    directory: PathBuf,
    retention: Mutex<Retention>,
    /// The reason why a file could not be added to the history, kept until the pruning thread reports it.
    trouble: Mutex<Option<String>>,
    free_bytes: AtomicU64,
    has_thread: AtomicBool,
}

fn locked<T>(value: &Mutex<T>) -> MutexGuard<'_, T> {
    value.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Lists the files in `folder` that have the name of a node's file, such as segments and snapshots. Yields
/// nothing if the folder does not exist.
pub fn files(folder: &Path) -> impl Iterator<Item = (FileName, PathBuf, Metadata)> + use<> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.filter_map(|it| {
        Some((FileName::parse(it.file_name().to_str()?)?, it.path(), sys::entry_metadata(&it).ok()?))
    })
}

impl History {
    pub(super) fn new(directory: PathBuf) -> Self {
        Self {
            directory,
            retention: Mutex::default(),
            trouble: Mutex::default(),
            free_bytes: 0.into(),
            has_thread: false.into(),
        }
    }

    pub fn set(&self, retention: Retention) {
        *locked(&self.retention) = retention;
    }

    /// Returns the free disk space in bytes, as of the last periodic check. The value is cached because
    /// querying the file system could block the event loop.
    pub fn free_bytes(&self) -> u64 {
        self.free_bytes.load(Ordering::Relaxed)
    }

    /// Starts the thread that periodically removes history files that exceed the age or size limit. The thread
    /// exits when this `History` is dropped. `settings` are the caller's names for the two limits.
    pub fn start(
        self: &Arc<Self>,
        settings: [&'static str; 2],
        warn: impl Fn(String) + Send + 'static,
    ) -> io::Result<()> {
        if self.has_thread.load(Ordering::Relaxed) {
            return Ok(());
        }
        let [time, bytes] = settings;
        let (weak, mut warned) = (Arc::downgrade(self), None::<Instant>);
        let run = move || {
            while let Some(trouble) = weak.upgrade().map(|it| it.prune(SystemTime::now(), bytes)) {
                if let Some(why) = trouble.filter(|_| warned.is_none_or(|at| at.elapsed() > BETWEEN_WARNINGS))
                {
                    warned = Some(Instant::now());
                    warn(format!("the history is shorter than {time}: {why}"));
                }
                thread::sleep(PERIOD);
            }
        };
        thread::Builder::new().name("history".into()).spawn(run)?;
        self.has_thread.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Hard-links a segment or snapshot into the `history` folder, if history is enabled. Called just before
    /// the node removes or recycles the file.
    pub(super) fn keep(&self, name: FileName) {
        if locked(&self.retention).time.is_none()
            || !matches!(name, FileName::Segment(_) | FileName::Snapshot { .. })
        {
            return;
        }
        let (file, folder) = (self.directory.join(name.to_string()), self.directory.join(FOLDER));
        let link = || {
            sys::touch(&file)?;
            sys::private_directory().recursive(true).create(&folder)?;
            fs::hard_link(&file, folder.join(name.to_string()))?;
            Directory::open(&folder)?.sync()
        };
        if let Err(error) = link()
            && !matches!(error.kind(), io::ErrorKind::AlreadyExists | io::ErrorKind::NotFound)
        {
            *locked(&self.trouble) = Some(format!("{name} cannot be kept: {error}"));
        }
    }

    /// Removes the oldest history files until the rest are within the age and size limits. Returns an
    /// explanation if the history covers less time than configured.
    fn prune(&self, now: SystemTime, setting: &str) -> Option<String> {
        let free = Directory::open(&self.directory).ok()?.free_bytes()?;
        self.free_bytes.store(free, Ordering::Relaxed);
        let (retention, mut trouble) = (*locked(&self.retention), locked(&self.trouble).take());
        let mut kept: Vec<_> = files(&self.directory.join(FOLDER))
            .map(|(_, path, it)| (it.modified().unwrap_or(now), path, it.len()))
            .collect();
        kept.sort();
        let mut bytes: u64 = kept.iter().map(|(.., len)| len).sum();
        let own: Vec<_> = files(&self.directory).map(|(.., it)| it.len()).collect();
        let budget = retention.budget(&own, free.saturating_add(bytes));
        for (since, path, len) in kept {
            let age = now.duration_since(since).unwrap_or_default();
            if retention.time.is_some_and(|time| age <= time) {
                if bytes <= budget {
                    break;
                }
                let (seconds, cure) = (age.as_secs(), format!("raise {setting}, or free some space"));
                trouble = Some(format!("{} MiB hold only {seconds} s; {cure}", budget >> 20));
            }
            if let (Ok(file), Ok(())) = (File::options().write(true).open(&path), fs::remove_file(&path)) {
                space::free(file, None);
            }
            bytes -= len;
        }
        trouble
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retained_log_files_are_limited_by_settings_and_free_space() {
        let gib = |bytes: u64, maxmemory: u64, room: u64| {
            Retention { time: None, bytes: bytes << 30, maxmemory: maxmemory << 30 }
                .budget(&[1 << 30, 2 << 30], room << 30)
                >> 30
        };
        assert_eq!(
            [gib(0, 0, 100), gib(0, 2, 100), gib(50, 2, 100), gib(50, 2, 10), gib(50, 2, 1)],
            [97, 10, 50, 7, 0]
        );
    }
}
