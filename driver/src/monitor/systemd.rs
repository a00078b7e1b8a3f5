//! Sends status notifications to systemd for services with `Type=notify`; see sd_notify(3). Does nothing unless
//! `NOTIFY_SOCKET` is set.

use std::env;
use std::ffi::OsStr;
use std::io;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

use super::probe::Probe;

/// The maximum time between two notifications to systemd.
const PERIOD: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Default)]
pub(crate) struct Notifier(Option<Arc<(UnixDatagram, SocketAddr)>>);

impl Notifier {
    pub(crate) fn of_environment() -> io::Result<Self> {
        let Some(name) = env::var_os("NOTIFY_SOCKET").filter(|name| !name.is_empty()) else {
            return Ok(Self(None));
        };
        let socket = UnixDatagram::unbound()?;
        socket.set_nonblocking(true)?;
        Ok(Self(Some(Arc::new((socket, address(&name)?)))))
    }

    pub(crate) fn send(&self, state: &str) {
        if let Some((socket, address)) = self.0.as_deref() {
            // Ignore errors: the node must keep running even if systemd is not listening.
            let _ = socket.send_to_addr(state.as_bytes(), address);
        }
    }

    pub(crate) fn reloading(&self) {
        let now = Duration::try_from(clock_gettime(ClockId::Monotonic)).unwrap_or_default();
        self.send(&format!("RELOADING=1\nMONOTONIC_USEC={}", now.as_micros()));
    }

    /// Starts a thread that pings systemd's watchdog while the event loop responds, and extends the startup
    /// timeout while the node is recovering.
    pub(crate) fn watch(self, probe: Arc<Probe>) -> io::Result<()> {
        if self.0.is_none() {
            return Ok(());
        }
        let watchdog =
            env::var("WATCHDOG_USEC").ok().and_then(|us| us.parse().ok()).map(Duration::from_micros);
        let period = watchdog.map_or(PERIOD, |time| (time / 4).clamp(Duration::from_millis(10), PERIOD));
        let report = move || loop {
            let facts = probe.facts();
            if facts.as_ref().is_some_and(|facts| facts.node.phase == quorate::node::Phase::Recovering) {
                self.send("EXTEND_TIMEOUT_USEC=30000000");
            }
            if Probe::liveness(facts.as_ref()).is_ok {
                let failed = probe.readiness(facts.as_ref()).into_iter().find(|check| !check.is_ok);
                self.send(&format!(
                    "WATCHDOG=1\nSTATUS={}",
                    failed.map_or("ready".into(), |check| check.to_string())
                ));
            }
            thread::sleep(period);
        };
        thread::Builder::new().name("notify".into()).spawn(report).map(drop)
    }
}

fn address(name: &OsStr) -> io::Result<SocketAddr> {
    #[cfg(target_os = "linux")]
    if let Some(name) = name.as_encoded_bytes().strip_prefix(b"@") {
        use std::os::linux::net::SocketAddrExt;
        return SocketAddr::from_abstract_name(name);
    }
    SocketAddr::from_pathname(name)
}
