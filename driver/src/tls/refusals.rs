//! Logs refused connections at a limited rate, because refused clients and peers keep retrying.

use quorate::time::Micros;
use quorate_tls::internal::refusals::RateLimit;

use crate::os::stderr::Stderr;

#[derive(Debug)]
pub(super) struct Refusals {
    pub(super) stderr: Stderr,
    limit: RateLimit,
}

impl Refusals {
    pub(super) fn new(stderr: Stderr) -> Self {
        Self { stderr, limit: RateLimit::default() }
    }

    pub(super) fn log(&mut self, now: Micros, line: &str) {
        if let Some(line) = self.limit.admit(now, line) {
            self.stderr.warn(line);
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_tls::internal::refusals::{MOST, PERIOD};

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
