//! A directory that is removed when its value is dropped.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use super::process::random_u128;

/// A fresh directory below the system's directory for temporary files.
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

    /// Keeps the directory for inspection.
    #[cfg(feature = "cli")]
    pub(crate) fn keep(&mut self) {
        self.keep = true;
    }
}

impl Drop for TemporaryDirectory {
    fn drop(&mut self) {
        if !self.keep {
            // After an error, the system's own cleanup removes the rest.
            let _ = fs::remove_dir_all(&self.path);
        }
    }
}
