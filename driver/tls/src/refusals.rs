//! Marks the errors of TLS, and limits the log lines about them, because refused clients and peers keep retrying.

use std::collections::BTreeSet;
use std::io;

/// The length of a rate-limiting period, in microseconds. Each distinct line is logged at most once per period.
pub const PERIOD: u64 = 60_000_000;

/// The maximum number of lines logged in one period.
pub const MOST: usize = 32;

/// Creates an error that marks a TLS failure, as opposed to a network failure.
pub fn refusal(text: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text.into())
}

/// Returns whether `error` is a TLS failure created by [`refusal`]. Such errors are worth logging as warnings.
pub fn is_refusal(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::InvalidData
}

#[derive(Debug, Default)]
pub struct RateLimit {
    logged: BTreeSet<String>,
    period_ends: u64,
}

impl RateLimit {
    /// Returns the text to log for `line`, if any. `now` is a monotonic time in microseconds.
    pub fn admit(&mut self, now: u64, line: &str) -> Option<String> {
        if now >= self.period_ends {
            self.logged.clear();
            self.period_ends = now.saturating_add(PERIOD);
        }
        (self.logged.len() < MOST && self.logged.insert(line.into())).then(|| {
            let rest =
                if self.logged.len() == MOST { " (no more refusals are logged in this minute)" } else { "" };
            format!("{line}{rest}")
        })
    }
}
