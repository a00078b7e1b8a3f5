//! A temporary directory that is removed on drop.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use super::process::random_u128;

/// A new, empty directory inside the system's temporary directory. Dropping this value removes it.
#[derive(Debug)]
pub(crate) struct TemporaryDirectory {
    path: PathBuf,
    keep: bool,
}

impl TemporaryDirectory {
    /// Creates a directory whose name begins with `prefix`.
    pub(crate) fn new(prefix: &str) -> io::Result<Self> {
        let path = std::env::temp_dir().join(format!("{prefix}-{:016x}", random_u128()? as u64));
        DirBuilder::new().mode(0o700).create(&path)?;
        Ok(Self { path, keep: false })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Prevents the removal of the directory, so that it can be inspected later.
    #[cfg(feature = "cli")]
    pub(crate) fn keep(&mut self) {
        self.keep = true;
    }
}

impl Drop for TemporaryDirectory {
    fn drop(&mut self) {
        if !self.keep {
            // Ignore errors: the system's own cleanup of temporary files removes whatever is left.
            let _ = fs::remove_dir_all(&self.path);
        }
    }
}
