//! Prints each test's duration and traffic in the style of the MIT lab, and lets measured tests take turns.

use std::io::{self, Write};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use crate::network::Sent;
use crate::pace::Pace;
use crate::service::Service;

/// A permit to run a test. With `QUORATE_LAB=full` the tests are measured, so only one runs at a time.
/// Otherwise they run side by side.
pub(crate) struct Turn {
    _held: Option<MutexGuard<'static, ()>>,
}

impl Turn {
    pub(crate) fn wait() -> Self {
        static MEASURING: Mutex<()> = Mutex::new(());
        Self { _held: Pace::is_full().then(|| MEASURING.lock().unwrap_or_else(PoisonError::into_inner)) }
    }
}

/// The time and counters at the start of a test, from which the test's statistics are computed.
pub(crate) struct Report {
    title: String,
    began: Instant,
    sent: Sent,
    operations: usize,
}

impl Report {
    pub(crate) fn begin(title: &str, service: &Service) -> Self {
        Self {
            title: title.to_owned(),
            began: Instant::now(),
            sent: service.network.sent(),
            operations: service.book.operations(),
        }
    }

    /// Prints that the test passed, with its duration and its numbers of servers, RPCs, messages, bytes and
    /// client operations.
    pub(crate) fn passed(self, service: &Service) {
        let Self { title, began, sent, operations } = self;
        let (seconds, now) = (began.elapsed().as_secs_f64(), service.network.sent());
        let (calls, messages) = (now.calls - sent.calls, now.messages - sent.messages);
        let bytes = now.bytes - sent.bytes;
        let operations = service.book.operations() - operations;
        let servers = service.ids().len();
        say(&format!(
            "Test: {title} ... passed: {seconds:.1} s, {servers} servers, {calls} calls, {messages} messages, {bytes} bytes, \
             {operations} ops"
        ));
    }
}

/// Prints `line`. With `QUORATE_LAB=full`, writes directly to standard error, so that the test harness does not
/// capture the line.
pub(crate) fn say(line: &str) {
    if Pace::is_full() {
        let _ = writeln!(io::stderr().lock(), "{line}");
    } else {
        println!("{line}");
    }
}
