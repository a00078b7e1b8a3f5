//! Runs a real redis-server process for the duration of a test.

use std::env;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

use crate::support::{poll, ports, skip};
use crate::wire::Wire;

/// A redis-server process, configured with limits like those of a Quorate node. Dropping this value kills the
/// process.
pub(crate) struct Redis {
    pub(crate) address: String,
    child: Child,
    _directory: TempDir,
}

impl Redis {
    /// Starts Redis 7.4 with the extra `flags`. If it is not installed, reports the test as skipped and returns
    /// `None`, or fails the test if `QUORATE_REQUIRE_REDIS=1` is set.
    pub(crate) fn start(flags: &[&str]) -> Option<Self> {
        Self::start_named("redis-server-7.4", flags)
    }

    /// Like [`start`](Self::start), for Redis 8.
    pub(crate) fn start_newer() -> Option<Self> {
        Self::start_named("redis-server-8", &[])
    }

    fn start_named(name: &str, flags: &[&str]) -> Option<Self> {
        let Some(executable) = find(name) else {
            let reason = format!("{name} is not in PATH; driver/tests/compare/redis_server.sh installs it");
            assert!(env::var_os("QUORATE_REQUIRE_REDIS").is_none_or(|it| it != "1"), "{reason}");
            skip(&reason);
            return None;
        };
        Some(Self::launch(&executable, flags))
    }

    /// Starts a Redis server in cluster mode, as a single node that owns all slots.
    pub(crate) fn start_cluster() -> Option<Self> {
        let bus = ports::port().to_string();
        let redis = Self::start(&["--cluster-enabled", "yes", "--cluster-port", &bus])?;
        let mut wire = Wire::connect(&redis.address).unwrap();
        wire.ask(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]).unwrap();
        let mut is_ready =
            || wire.ask(&["CLUSTER", "INFO"]).unwrap().windows(16).any(|text| text == b"cluster_state:ok");
        poll(|| is_ready().then_some(())).expect("a cluster of Redis with all slots");
        Some(redis)
    }

    fn launch(executable: &Path, flags: &[&str]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let port = ports::port();
        let child = Command::new(executable)
            .args(["--port", &port.to_string(), "--bind", "127.0.0.1", "--dir"])
            .arg(directory.path())
            .args(["--save", "", "--appendonly", "no", "--proto-max-bulk-len", "8mb"])
            // The order of `SORT … ALPHA` depends on the locale, so fix the locale.
            .env("LC_ALL", "C")
            .args(flags)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let mut redis = Self { address: format!("127.0.0.1:{port}"), child, _directory: directory };
        let answers = || {
            assert_eq!(redis.child.try_wait().unwrap(), None, "redis-server has ended");
            Wire::connect(&redis.address).ok()?.ask(&["PING"]).ok().filter(|pong| pong == b"+PONG\r\n")
        };
        poll(answers).expect("redis-server starts");
        redis
    }
}

impl Drop for Redis {
    fn drop(&mut self) {
        // Ignore errors: the process may already have exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn find(name: &str) -> Option<PathBuf> {
    let path = env::var_os("PATH")?;
    env::split_paths(&path).map(|directory| directory.join(name)).find(|file| file.exists())
}
