//! Rate-limits the audit log lines about denied logins and commands, because any client could otherwise flood
//! the log with them.

use std::mem;

use quorate::time::Micros;

/// The length of a rate-limiting period, in microseconds. In each period the first `MOST` denials are logged
/// individually, and one summary line counts the rest.
const PERIOD: Micros = 10_000_000;
const MOST: u64 = 100;

#[derive(Debug, Default)]
pub(super) struct Denials {
    count: u64,
    period_ends: Micros,
    /// The text of the most recent denial, which the summary line quotes.
    last: String,
}

impl Denials {
    /// Returns `line` if it should be logged, or `None` if it is a denial above the rate limit.
    pub(super) fn admit(&mut self, now: Micros, line: String) -> Option<String> {
        let Some(denial) = line.strip_prefix("audit: denied ") else { return Some(line) };
        if self.count == 0 {
            self.period_ends = now.saturating_add(PERIOD);
        }
        self.count += 1;
        denial.clone_into(&mut self.last);
        (self.count <= MOST).then_some(line)
    }

    /// Returns the summary line for the suppressed denials, if there were any and their period has ended.
    #[inline]
    pub(super) fn summary(&mut self, now: Micros) -> Option<String> {
        let more = (now >= self.period_ends).then(|| mem::take(&mut self.count).saturating_sub(MOST))?;
        (more > 0).then(|| format!("audit: denied {more} more times, last {}", self.last))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn audit_log_summarizes_a_flood_of_denied_commands() {
        let mut denials = Denials::default();
        let logged = (0..50_000).filter_map(|n| denials.admit(n, format!("audit: denied addr={n}"))).count();
        assert_eq!((logged, denials.summary(PERIOD - 1)), (100, None));
        assert!(denials.admit(PERIOD - 1, "audit: allowed".into()).is_some());
        assert_eq!(denials.summary(PERIOD).unwrap(), "audit: denied 49900 more times, last addr=49999");
        assert!(denials.admit(PERIOD, "audit: denied addr=0".into()).is_some());
        assert_eq!(denials.summary(3 * PERIOD), None);
    }
}
