//! Warns of a host that gets no steps. Only a step runs the timeouts of calls, so its callers would wait without a word.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;
use std::{io, thread};

/// The time between two looks. A host that runs has a step at least twice a second.
const INTERVAL: Duration = Duration::from_secs(3);

/// A thread that looks at a count of steps, until this value is dropped.
#[derive(Debug)]
pub(super) struct Watchdog {
    /// Counts the beginning and the end of each step, so it is odd within a step.
    count: Arc<AtomicU64>,
    _stop: Sender<()>,
}

impl Watchdog {
    pub(super) fn start(span: tracing::Span) -> io::Result<Self> {
        let (count, (stop, stopped)) = (Arc::new(AtomicU64::new(0)), channel());
        let watched = Arc::clone(&count);
        thread::Builder::new().name("quorate-watchdog".into()).spawn(move || {
            let mut looks = Looks::default();
            while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                if let Some(warning) = looks.note(watched.load(Relaxed)) {
                    span.in_scope(|| tracing::warn!("{warning}"));
                }
            }
        })?;
        Ok(Self { count, _stop: stop })
    }

    /// Notes that a step begins or ends.
    pub(super) fn tick(&self) {
        self.count.fetch_add(1, Relaxed);
    }
}

#[derive(Default)]
struct Looks {
    count: u64,
    /// The number of looks in a row that have found this count again.
    repeats: u32,
}

impl Looks {
    /// Returns a warning once for each standstill. One repeat proves nothing, because the process may have been stopped.
    fn note(&mut self, count: u64) -> Option<&'static str> {
        *self = Self { count, repeats: if count == self.count { self.repeats.saturating_add(1) } else { 0 } };
        (self.repeats == 2).then_some(if count.is_multiple_of(2) {
            "a host has had no step for six seconds, so its calls and its shutdown wait; run its loop, and make no \
             blocking call on that loop's thread"
        } else {
            "a step of a host has taken six seconds, so its calls wait; make sure that no stream blocks in its read, \
             write or flush"
        })
    }
}

#[test]
fn each_standstill_gets_one_warning_that_says_whether_it_is_within_a_step() {
    let mut looks = Looks::default();
    let warnings =
        [2, 2, 4, 4, 4, 4, 5, 5, 5].map(|count| looks.note(count).map(|it| it.contains("stream blocks")));
    assert_eq!(warnings, [None, None, None, None, Some(false), None, None, None, Some(true)]);
}
