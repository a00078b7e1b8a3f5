//! The log for operators, which writes each message as one line to standard error.
//!
//! A separate thread writes the lines, so a slow or missing reader cannot stall the event loop. If too many
//! lines are queued, new lines are dropped, and the number of dropped lines is logged.

use std::fmt::Display;
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use quorate::node::Note;
use quorate::time::Millis;

use super::clock::unix_ms;
use super::json::quoted;
use crate::flags::Choice;

/// The maximum number of lines in the queue. Further lines are dropped.
const MAX_WAITING: usize = 1024;

/// How long [`Stderr::finish`] waits for the queued lines to be written.
const FINISH: Duration = Duration::from_millis(500);

/// The verbosity of the log. Audit lines are logged at every level.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum LogLevel {
    /// Logs only an operator's requests that failed, and faults that stop the node.
    Error,
    /// Logs errors, and problems that the node survives.
    Warn,
    /// Logs errors and warnings, as well as starts, elections and reloads.
    #[default]
    Info,
    /// Logs everything, including new connections and administrative commands that change nothing.
    Debug,
}

impl Choice for LogLevel {
    const WORDS: &[(&str, Self)] =
        &[("error", Self::Error), ("warn", Self::Warn), ("info", Self::Info), ("debug", Self::Debug)];
}

/// The format of the log lines on standard error.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum LogFormat {
    /// Plain text with the time, the node's id and the message.
    #[default]
    Text,
    /// A JSON object per line, with the members `time`, `level`, `node` and `message`. An audit line also has
    /// its fields in the member `audit`.
    Json,
}

impl Choice for LogFormat {
    const WORDS: &[(&str, Self)] = &[("text", Self::Text), ("json", Self::Json)];
}

/// A handle for writing log lines. All clones send their lines to the same writer thread.
#[derive(Debug, Clone)]
pub struct Stderr {
    /// The queue to the writer thread. Sending `None` stops the thread.
    lines: SyncSender<Option<Line>>,
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    dropped: AtomicU64,
    level: AtomicU8,
    is_json: AtomicBool,
}

#[derive(Debug)]
struct Line {
    /// The Unix time in milliseconds at which the line was logged.
    unix_ms: Millis,
    level: LogLevel,
    is_json: bool,
    text: String,
}

impl Shared {
    fn line(&self, level: LogLevel, text: impl Display) -> Line {
        Line {
            unix_ms: unix_ms(),
            level,
            is_json: self.is_json.load(Ordering::Relaxed),
            text: text.to_string(),
        }
    }
}

impl Line {
    /// Formats the message as a single line, with a prefix for errors and warnings.
    fn plain(&self) -> String {
        let level = match self.level {
            LogLevel::Error => "error: ",
            LogLevel::Warn => "warning: ",
            LogLevel::Info | LogLevel::Debug => "",
        };
        format!("{level}{}", self.text.replace(char::is_control, "?"))
    }
}

/// A callback that receives the log lines instead of standard error.
pub(crate) type Log = Box<dyn FnMut(&Note) + Send>;

/// The function to which the writer thread passes each line.
type Sink = Box<dyn FnMut(Line) + Send>;

/// The handle of the thread that writes the log lines.
#[derive(Debug)]
pub struct Writer(JoinHandle<()>);

impl Stderr {
    /// Starts the writer thread for `node`, with a prefix such as `node 1:`.
    pub(crate) fn of_node(node: u64) -> io::Result<(Self, Writer)> {
        let prefix = format!("node {node}:");
        Self::spawn(Box::new(move |line| {
            let (time, level) = (timestamp(line.unix_ms), Choice::word(Some(line.level)));
            let text = match line.is_json {
                true => format!(
                    r#"{{"time":"{time}","level":"{level}","node":{node},"message":{}{}}}"#,
                    quoted(&line.text),
                    audit_fields(&line.text).unwrap_or_default()
                ),
                false => format!("{time} {prefix} {}", line.plain()),
            };
            // Use a single write per line, so that the lines of several nodes do not interleave. A failure is
            // ignored, because there is nowhere to report it.
            let _ = io::stderr().write_all((text + "\n").as_bytes());
        }))
    }

    /// Starts a writer thread that passes each line to `log` instead of printing it.
    pub(crate) fn to(mut log: Log) -> io::Result<(Self, Writer)> {
        Self::spawn(Box::new(move |line| log(&Note(line.plain()))))
    }

    fn spawn(sink: Sink) -> io::Result<(Self, Writer)> {
        let (lines, waiting) = sync_channel(MAX_WAITING);
        let shared = Arc::new(Shared {
            dropped: 0.into(),
            level: (LogLevel::Info as u8).into(),
            is_json: false.into(),
        });
        let own = Arc::clone(&shared);
        let thread =
            thread::Builder::new().name("stderr".into()).spawn(move || write(&waiting, &own, sink))?;
        Ok((Self { lines, shared }, Writer(thread)))
    }

    pub(crate) fn configure(&self, level: LogLevel, format: LogFormat) {
        self.shared.level.store(level as u8, Ordering::Relaxed);
        self.shared.is_json.store(format == LogFormat::Json, Ordering::Relaxed);
    }

    pub(crate) fn is_json(&self) -> bool {
        self.shared.is_json.load(Ordering::Relaxed)
    }

    /// Logs a line at the level `Info`. If the queue is full, the line is dropped and counted.
    pub fn note(&self, text: impl Display) {
        self.log(LogLevel::Info, text);
    }

    pub(crate) fn error(&self, text: impl Display) {
        self.log(LogLevel::Error, text);
    }

    pub(crate) fn warn(&self, text: impl Display) {
        self.log(LogLevel::Warn, text);
    }

    pub(crate) fn log(&self, level: LogLevel, text: impl Display) {
        if level as u8 <= self.shared.level.load(Ordering::Relaxed) {
            self.send(level, text);
        }
    }

    /// Logs an audit line regardless of the log level, so that a client cannot hide its later actions by
    /// lowering the level with `CONFIG SET`.
    pub(crate) fn audit(&self, text: impl Display) {
        self.send(LogLevel::Info, text);
    }

    fn send(&self, level: LogLevel, text: impl Display) {
        if self.lines.try_send(Some(self.shared.line(level, text))).is_err() {
            self.shared.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Waits a limited time for the queued lines to be written, and stops the writer thread.
    pub fn finish(self, writer: Writer) {
        let give_up = Instant::now() + FINISH;
        while !writer.0.is_finished() && Instant::now() < give_up {
            let _ = self.lines.try_send(None);
            thread::sleep(Duration::from_millis(1));
        }
    }
}

fn write(waiting: &Receiver<Option<Line>>, shared: &Shared, mut sink: Sink) {
    loop {
        match waiting.recv_timeout(Duration::from_secs(1)) {
            Ok(Some(line)) => sink(line),
            Err(RecvTimeoutError::Timeout) => {}
            Ok(None) | Err(RecvTimeoutError::Disconnected) => return,
        }
        let lost = shared.dropped.swap(0, Ordering::Relaxed);
        if lost > 0 {
            sink(shared.line(LogLevel::Warn, format_args!("({lost} lines were dropped here)")));
        }
    }
}

/// Formats a Unix time in milliseconds as, for example, `2026-01-31T23:59:59.999Z`.
pub(crate) fn timestamp(unix_ms: u64) -> String {
    let time = i64::try_from(unix_ms).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    format!("{:.3}", time.unwrap_or(jiff::Timestamp::MAX))
}

/// Converts the verdict and the `name=value` pairs of an audit line into the JSON member `,"audit":{…}`.
/// Returns `None` if `line` does not have that form.
fn audit_fields(line: &str) -> Option<String> {
    let (verdict, mut rest) = line.strip_prefix("audit: ")?.split_once(' ')?;
    let mut fields = format!(r#","audit":{{"verdict":{}"#, quoted(verdict));
    while !rest.is_empty() {
        let (name, value) = rest.split_once('=').filter(|(name, _)| !name.contains(' '))?;
        let (text, after) = match value.strip_prefix('"') {
            Some(text) => {
                let mut is_escaped = false;
                text.split_once(|c| {
                    let ends = c == '"' && !is_escaped;
                    is_escaped = c == '\\' && !is_escaped;
                    ends
                })?
            }
            None => value.split_once(' ').unwrap_or((value, "")),
        };
        let is_number = !value.starts_with('"') && text.parse::<u64>().is_ok();
        fields += &format!(",{}:{}", quoted(name), if is_number { text.into() } else { quoted(text) });
        rest = after.trim_start();
    }
    Some(fields + "}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_are_correct_around_leap_days_and_year_ends() {
        assert_eq!(timestamp(0), "1970-01-01T00:00:00.000Z");
        assert_eq!(timestamp(951_782_399_999), "2000-02-28T23:59:59.999Z");
        assert_eq!(timestamp(951_782_400_000), "2000-02-29T00:00:00.000Z");
        assert_eq!(timestamp(1_709_251_200_000), "2024-03-01T00:00:00.000Z");
        assert_eq!(timestamp(4_107_542_400_000), "2100-03-01T00:00:00.000Z");
        assert_eq!(timestamp(1_798_761_599_001), "2026-12-31T23:59:59.001Z");
    }
}
