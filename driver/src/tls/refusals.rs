//! Logs refused connections at a limited rate, because refused clients and peers keep retrying.

use std::collections::BTreeSet;

use quorate::time::Micros;

use crate::os::stderr::Stderr;

/// The length of a rate-limiting period, in microseconds. Each distinct line is logged at most once per period.
const PERIOD: Micros = 60_000_000;

/// The maximum number of lines logged in one period.
const MOST: usize = 32;

#[derive(Debug)]
pub(super) struct Refusals {
    pub(super) stderr: Stderr,
    logged: BTreeSet<String>,
    period_ends: Micros,
}

impl Refusals {
    pub(super) fn new(stderr: Stderr) -> Self {
        Self { stderr, logged: BTreeSet::new(), period_ends: 0 }
    }

    pub(super) fn log(&mut self, now: Micros, line: &str) {
        if now >= self.period_ends {
            self.logged.clear();
            self.period_ends = now.saturating_add(PERIOD);
        }
        if self.logged.len() < MOST && self.logged.insert(line.into()) {
            let rest =
                if self.logged.len() == MOST { " (no more refusals are logged in this minute)" } else { "" };
            self.stderr.warn(format_args!("{line}{rest}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_messages_about_refused_tls_connections_are_rate_limited() {
        let (to, lines) = std::sync::mpsc::channel();
        let (stderr, _) = Stderr::to(Box::new(move |note| to.send(note.0.clone()).unwrap())).unwrap();
        let mut refusals = Refusals::new(stderr);
        (0..200).for_each(|n| refusals.log(n, &format!("line\n{}", n / 2)));
        refusals.log(PERIOD, "line\n0");
        drop(refusals);
        let lines: Vec<_> = lines.iter().collect();
        assert_eq!(
            (lines.len(), &*lines[1], &*lines[MOST]),
            (MOST + 1, "warning: line?1", "warning: line?0")
        );
    }
}
