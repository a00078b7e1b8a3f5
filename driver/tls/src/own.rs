//! What a node knows about its own certificate, and when it looks at the certificate again.

use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

/// How often the certificate files are checked for changes. Polling is needed because Kubernetes and
/// cert-manager replace the files without sending a signal.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

const DAY_MS: u64 = 86_400_000;

/// How long before a certificate expires the daily warnings begin, in milliseconds.
const NOTICE_MS: u64 = 14 * DAY_MS;

/// The result of checking one of this node's own certificates.
#[derive(Debug, Clone)]
pub struct OwnCertificate {
    /// The name of the setting that gives the certificate's file.
    pub flag: &'static str,
    /// The Unix time in milliseconds at which the first certificate of the chain expires.
    pub not_after: Option<u64>,
    /// The reason why other nodes or clients will reject the certificate, if there is one.
    pub flaw: Option<String>,
}

impl OwnCertificate {
    /// Returns the expiry time if it is so close to `now` that it deserves a warning.
    pub fn near_expiry(&self, now: u64) -> Option<u64> {
        self.not_after.filter(|at| at.saturating_sub(now) < NOTICE_MS)
    }
}

/// Starts a thread that calls `check` every two seconds, until `owner` is dropped.
pub fn watch<T: Send + Sync + 'static>(
    owner: &Arc<T>,
    mut check: impl FnMut(&T) + Send + 'static,
) -> io::Result<()> {
    let owner = Arc::downgrade(owner);
    let run = move || {
        loop {
            thread::sleep(CHECK_INTERVAL);
            let Some(owner) = owner.upgrade() else { return };
            check(&owner);
        }
    };
    thread::Builder::new().name("certificates".into()).spawn(run).map(drop)
}

/// Decides what the checks of the certificate files write to the log.
#[derive(Debug, Default)]
pub struct Renewal {
    /// The error of the latest check, and the number of consecutive checks that have had it.
    failure: Option<(String, u32)>,
    /// The Unix time in milliseconds before which no warning is repeated.
    next_warning: u64,
}

impl Renewal {
    /// Takes the `error` of a check, and returns a log line at its second occurrence in a row. A single check may fall
    /// between the replacement of a certificate and that of its key.
    pub fn checked(&mut self, error: Option<String>) -> Option<String> {
        let (before, error) = (self.failure.take(), error?);
        let count = before.filter(|it| it.0 == error).map_or(1, |it| it.1.saturating_add(1));
        let line = (count == 2).then(|| format!("not reloaded, the old certificates stay: {error}"));
        self.failure = Some((error, count));
        line
    }

    pub const fn is_failing(&self) -> bool {
        self.failure.is_some()
    }

    /// Returns `true` once a day.
    pub const fn may_warn(&mut self, now: u64) -> bool {
        let is_due = now >= self.next_warning;
        if is_due {
            self.next_warning = now + DAY_MS;
        }
        is_due
    }
}
