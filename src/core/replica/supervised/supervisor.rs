//! The two services that a driver lends for running the user's code: a stopwatch, and a way to catch a panic.

use alloc::string::String;
use alloc::vec::Vec;

use crate::replica::Answer;

/// The beginning of the reply to a query that has panicked. The panic's message follows. This is a reply and not a
/// refusal so that it passes through older builds, whose typed callers take a first byte of 0xff for an error.
const PANICKED: &[u8] = b"\xff\x00the query has panicked: ";

/// Returns the panic's message if `reply` stands for a query that has panicked.
pub(crate) fn panic_in(reply: &[u8]) -> Option<String> {
    reply.strip_prefix(PANICKED).map(|message| String::from_utf8_lossy(message).into_owned())
}

/// Runs a closure, and returns the message of its panic if it has panicked.
type Catch = fn(&mut dyn FnMut()) -> Option<String>;

/// Times the state machine's code, and catches the panics of its queries. Both need `std`, which this crate does not
/// use. `quorate_files::SUPERVISOR` is the implementation for real programs.
#[derive(Debug, Clone, Copy)]
pub struct Supervisor {
    stopwatch: fn() -> u64,
    catch: Catch,
}

impl Supervisor {
    /// Creates a supervisor that catches panics with `catch`, and to which all code seems to take no time. `catch` runs
    /// the given closure once, and returns the message of its panic, if any.
    pub const fn new(catch: Catch) -> Self {
        Self { stopwatch: || 0, catch }
    }

    /// Sets the function that reads a monotonic clock in nanoseconds. Only two readings on one thread are compared. A
    /// simulation passes its own clock, and then stays deterministic.
    #[must_use]
    pub const fn stopwatch(self, stopwatch: fn() -> u64) -> Self {
        Self { stopwatch, ..self }
    }

    /// Runs `work`, and returns its result and its duration in nanoseconds.
    #[inline]
    pub(in crate::replica) fn time<T>(supervisor: Option<Self>, work: impl FnOnce() -> T) -> (T, u64) {
        let read = || supervisor.map_or(0, |it| (it.stopwatch)());
        let (began, result) = (read(), work());
        (result, read().saturating_sub(began))
    }

    /// Runs `query`. If it panics, a reply that says so replaces whatever the query has appended to `out`.
    #[inline(never)]
    pub(in crate::replica) fn guard(
        self,
        out: &mut Vec<u8>,
        query: impl Fn(&mut Vec<u8>) -> Answer,
    ) -> Answer {
        let (start, mut answer) = (out.len(), Answer::Appended);
        if let Some(message) = (self.catch)(&mut || answer = query(out)) {
            out.truncate(start);
            out.extend(PANICKED.iter().chain(message.as_bytes()));
        }
        answer
    }
}
