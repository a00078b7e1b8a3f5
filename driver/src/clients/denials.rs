//! Limits the audit lines of refused logins and commands, which anybody can cause.

use std::mem;

use quorate::time::Micros;

/// In this time, so many denials get a line of their own. One more line counts the others.
const PERIOD: Micros = 10_000_000;
const MOST: u64 = 100;

#[derive(Debug, Default)]
pub(super) struct Denials {
    count: u64,
    period_ends: Micros,
    /// The last line that was left out.
    last: String,
}

impl Denials {
    /// Returns an audit line unless it is left out.
    pub(super) fn admit(&mut self, now: Micros, line: String) -> Option<String> {
        let Some(denial) = line.strip_prefix("audit: denied ") else { return Some(line) };
        if self.count == 0 {
            self.period_ends = now.saturating_add(PERIOD);
        }
        self.count += 1;
        denial.clone_into(&mut self.last);
        (self.count <= MOST).then_some(line)
    }

    /// The line for those that were left out, once their period has ended.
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
    fn a_flood_is_counted_in_one_line_and_hides_no_allowed_command() {
        let mut denials = Denials::default();
        let logged = (0..50_000).filter_map(|n| denials.admit(n, format!("audit: denied addr={n}"))).count();
        assert_eq!((logged, denials.summary(PERIOD - 1)), (100, None));
        assert!(denials.admit(PERIOD - 1, "audit: allowed".into()).is_some());
        assert_eq!(denials.summary(PERIOD).unwrap(), "audit: denied 49900 more times, last addr=49999");
        assert!(denials.admit(PERIOD, "audit: denied addr=0".into()).is_some());
        assert_eq!(denials.summary(3 * PERIOD), None);
    }
}
