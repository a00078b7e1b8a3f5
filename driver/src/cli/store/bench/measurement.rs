//! Records the latency, throughput and errors of a benchmark run as the replies arrive.

use std::collections::BTreeMap;

use hdrhistogram::Histogram;

use super::Nanos;
use super::connection::Flight;
use super::load::{Kind, SECOND};

/// The upper bound of the latency histogram. Longer latencies are recorded as one hour.
const MAX_LATENCY: Nanos = 3600 * SECOND;

/// The maximum length of an error kind (the first word of an error reply). At most `MAX_ERROR_KINDS` distinct
/// kinds are counted separately.
const MAX_ERROR_KIND: usize = 32;
const MAX_ERROR_KINDS: usize = 64;

/// The maximum number of bytes kept of an error message.
const MAX_ERROR_TEXT: usize = 200;

/// The statistics of a run. The *window* is the measured period, which follows the warm-up.
///
/// Latency covers every command that started in the window (in an open loop: that was due in it), even if its
/// reply arrives later. So slow commands at the end are not omitted. Throughput covers the replies that arrived
/// in the window, regardless of when their commands were sent.
#[derive(Debug)]
pub(super) struct Measurement {
    from: Nanos,
    until: Nanos,
    pub(super) reads: Answers,
    pub(super) writes: Answers,
    pub(super) errors: Errors,
    /// The total number of replies, including errors and replies outside the window. `last_reply` is the
    /// arrival time of the latest reply.
    pub(super) replies: u64,
    pub(super) last_reply: Nanos,
    /// Whether the measurement ended early because LPOP found an empty list.
    pub(super) ran_empty: bool,
}

/// The statistics of the successful commands of one kind (reads or writes).
#[derive(Debug)]
pub(super) struct Answers {
    /// The latencies, in nanoseconds, of the commands that started in the measurement window.
    pub(super) latency: Histogram<u64>,
    /// The number of measured commands that got a null reply because the key did not exist.
    pub(super) not_found: u64,
    /// The number of replies that arrived in each second of the measurement window.
    pub(super) each_second: Vec<u64>,
}

impl Answers {
    fn new() -> Self {
        let latency = Histogram::new_with_max(MAX_LATENCY, 3).expect("the bounds are constants");
        Self { latency, not_found: 0, each_second: Vec::new() }
    }

    /// Returns the number of successful commands that started in the measurement window.
    pub(super) fn commands(&self) -> u64 {
        self.latency.len()
    }
}

/// Counts of error replies, grouped by their first word, such as `MOVED`.
#[derive(Debug, Default)]
pub(super) struct Errors(BTreeMap<String, ErrorCount>);

/// The statistics of all error replies that begin with the same word.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(super) struct ErrorCount {
    /// The number of errors for commands that started in the measurement window. `outside` counts the errors
    /// for all other commands.
    pub(super) count: u64,
    pub(super) outside: u64,
    /// The text of the first error of this kind.
    pub(super) example: String,
}

impl Errors {
    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &ErrorCount)> {
        self.0.iter().map(|(kind, count)| (kind.as_str(), count))
    }

    /// Records one error reply. `text` excludes the RESP type byte, and `counts` is true if the command started
    /// in the measurement window.
    fn count(&mut self, text: &[u8], counts: bool) {
        let text = text.get(..MAX_ERROR_TEXT).unwrap_or(text).trim_ascii_end();
        let text = String::from_utf8_lossy(text);
        let word = text.split_ascii_whitespace().next().unwrap_or_default();
        let kind = word.char_indices().nth(MAX_ERROR_KIND).map_or(word, |(end, _)| &word[..end]);
        let known = self.0.len() < MAX_ERROR_KINDS || self.0.contains_key(kind);
        let kind = if known { kind } else { "(others)" };
        if !self.0.contains_key(kind) {
            self.0.insert(
                kind.to_owned(),
                ErrorCount { example: text.clone().into_owned(), ..Default::default() },
            );
        }
        if let Some(error) = self.0.get_mut(kind) {
            *(if counts { &mut error.count } else { &mut error.outside }) += 1;
        }
    }
}

impl Measurement {
    /// Creates a measurement whose window begins at `from` (inclusive) and ends at `until` (exclusive).
    pub(super) fn new(from: Nanos, until: Nanos) -> Self {
        Self {
            from,
            until,
            reads: Answers::new(),
            writes: Answers::new(),
            errors: Errors::default(),
            replies: 0,
            last_reply: 0,
            ran_empty: false,
        }
    }

    /// Returns whether the time `since` lies in the measurement window.
    pub(super) fn counts(&self, since: Nanos) -> bool {
        (self.from..self.until).contains(&since)
    }

    /// Ends the measurement window at `now`, unless it has ended already.
    pub(super) fn end(&mut self, now: Nanos) {
        self.until = self.until.min(now.max(self.from));
    }

    /// Records that a pop found its list empty at `now`. This ends the measurement window, because further pops
    /// would not write anything.
    pub(super) fn found_empty(&mut self, now: Nanos) {
        self.last_reply = now;
        self.ran_empty |= now < self.until;
        self.end(now);
    }

    /// Returns the end time of the measurement window.
    pub(super) fn until(&self) -> Nanos {
        self.until
    }

    /// Returns the duration of the measurement window.
    pub(super) fn length(&self) -> Nanos {
        self.until - self.from
    }

    /// Records the reply to `flight`, which arrived at `now`.
    pub(super) fn answered(&mut self, flight: Flight, now: Nanos, reply: &[u8]) {
        self.replies += 1;
        self.last_reply = now;
        let counts = self.counts(flight.since);
        match reply {
            [b'-', text @ ..] => return self.errors.count(text, counts),
            // A RESP3 blob error: skip the length line that precedes the text.
            [b'!', rest @ ..] => {
                let text = rest.iter().position(|&byte| byte == b'\n').map_or(rest, |end| &rest[end + 1..]);
                return self.errors.count(text, counts);
            }
            _ => {}
        }
        let comes_in_window = self.counts(now);
        let answers = match flight.kind {
            Kind::Read => &mut self.reads,
            Kind::Write => &mut self.writes,
        };
        if counts {
            answers.latency.saturating_record(now.saturating_sub(flight.since));
            answers.not_found += u64::from(matches!(reply, b"$-1\r\n" | b"_\r\n"));
        }
        if comes_in_window {
            let second = ((now - self.from) / SECOND) as usize;
            if answers.each_second.len() <= second {
                answers.each_second.resize(second + 1, 0);
            }
            answers.each_second[second] += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn benchmark_measures_latency_of_commands_started_in_its_time_window() {
        let mut measurement = Measurement::new(10 * SECOND, 12 * SECOND);
        let mut answer = |since, now, kind, reply: &str| {
            measurement.answered(Flight { kind, since }, now, reply.as_bytes());
        };
        // This command started before the window, so it counts only towards throughput.
        answer(9 * SECOND, 10 * SECOND + 1, Kind::Read, "$1\r\na\r\n");
        answer(10 * SECOND, 11 * SECOND, Kind::Read, "$-1\r\n");
        answer(11 * SECOND, 11 * SECOND + 5, Kind::Write, "+OK\r\n");
        // This command is answered after the window, so it counts only towards latency.
        answer(11 * SECOND, 19 * SECOND, Kind::Write, "+OK\r\n");
        answer(12 * SECOND, 12 * SECOND + 1, Kind::Write, "+OK\r\n");
        let (reads, writes) = (&measurement.reads, &measurement.writes);
        assert_eq!((reads.commands(), reads.not_found, &reads.each_second), (1, 1, &vec![1, 1]));
        assert_eq!((writes.commands(), writes.not_found, &writes.each_second), (2, 0, &vec![0, 1]));
        assert!(writes.latency.max() >= 8 * SECOND);
        assert_eq!((measurement.replies, measurement.last_reply), (5, 12 * SECOND + 1));
    }

    #[test]
    fn error_replies_are_grouped_by_first_word_and_not_counted_as_commands() {
        let mut measurement = Measurement::new(5, 10);
        let mut answer = |since, reply: &str| {
            measurement.answered(Flight { kind: Kind::Write, since }, 9, reply.as_bytes());
        };
        answer(4, "-MOVED 1 a:1\r\n");
        answer(5, "-MOVED 2 b:2\r\n");
        answer(5, "-ERR\r\n");
        answer(6, "!13\r\nERR in\r\nlines\r\n");
        answer(6, &format!("-{}\r\n", "é".repeat(500)));
        let error = |count, outside, example: &str| ErrorCount { count, outside, example: example.into() };
        let found: Vec<_> = measurement.errors.iter().map(|(kind, count)| (kind, count.clone())).collect();
        assert_eq!(found[0], ("ERR", error(2, 0, "ERR")));
        assert_eq!(found[1], ("MOVED", error(1, 1, "MOVED 1 a:1")));
        assert_eq!(found[2].0, "é".repeat(MAX_ERROR_KIND));
        assert_eq!(measurement.writes.commands(), 0);
        assert!(measurement.writes.each_second.is_empty());
    }

    #[test]
    fn number_of_distinct_error_kinds_is_bounded() {
        let mut errors = Errors::default();
        (0..1000).for_each(|n| errors.count(format!("E{n}").as_bytes(), true));
        assert_eq!(errors.iter().count(), MAX_ERROR_KINDS + 1);
        assert_eq!(errors.iter().map(|(_, error)| error.count).sum::<u64>(), 1000);
    }

    #[test]
    fn benchmark_measurement_ends_at_the_earliest_requested_time() {
        let mut measurement = Measurement::new(10, u64::MAX);
        measurement.end(30);
        measurement.end(40);
        assert_eq!(measurement.length(), 20);
        // A run that is interrupted during the warm-up has an empty window.
        let mut measurement = Measurement::new(10, 20);
        measurement.end(3);
        assert_eq!(measurement.length(), 0);
    }
}
