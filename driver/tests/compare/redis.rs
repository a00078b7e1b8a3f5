//! Runs a real redis-server process for the duration of a test.

use std::env;
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use tempfile::TempDir;

use crate::support::PATIENCE;
use crate::wire::Wire;

/// A redis-server process, configured with limits like those of a Quorate node. Dropping this value kills the
/// process.
pub(crate) struct Redis {
    pub(crate) address: String,
    child: Child,
    _directory: TempDir,
}

impl Redis {
    /// Starts Redis 7.4 with the extra `flags`. Prints a message and returns `None` if it is not installed.
    pub(crate) fn start(flags: &[&str]) -> Option<Self> {
        Self::start_named("redis-server-7.4", flags)
    }

    /// Like [`start`](Self::start), for Redis 8.
    pub(crate) fn start_newer() -> Option<Self> {
        Self::start_named("redis-server-8", &[])
    }

    fn start_named(name: &str, flags: &[&str]) -> Option<Self> {
        let Some(executable) = find(name) else {
            println!("{name} is not installed: the comparison with it is left out");
            return None;
        };
        // Retry, because another process may take the free port before redis-server binds it.
        let redis = (0..5).find_map(|_| Self::try_start(&executable, flags));
        Some(redis.expect("redis-server starts"))
    }

    /// Starts a Redis server in cluster mode, as a single node that owns all slots.
    pub(crate) fn start_cluster() -> Option<Self> {
        let bus = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port().to_string();
        let redis = Self::start(&["--cluster-enabled", "yes", "--cluster-port", &bus])?;
        let mut wire = Wire::connect(&redis.address).unwrap();
        wire.ask(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]).unwrap();
        let until = Instant::now() + PATIENCE;
        while !wire.ask(&["CLUSTER", "INFO"]).unwrap().windows(16).any(|text| text == b"cluster_state:ok") {
            assert!(Instant::now() < until, "a cluster of Redis with all slots");
            thread::sleep(Duration::from_millis(10));
        }
        Some(redis)
    }

    fn try_start(executable: &PathBuf, flags: &[&str]) -> Option<Self> {
        let directory = tempfile::tempdir().unwrap();
        let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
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
        let until = Instant::now() + PATIENCE;
        while redis.child.try_wait().unwrap().is_none() && Instant::now() < until {
            match Wire::connect(&redis.address).and_then(|mut wire| wire.ask(&["PING"])) {
                Ok(pong) if pong == b"+PONG\r\n" => return Some(redis),
                _ => thread::sleep(Duration::from_millis(10)),
            }
        }
        None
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
