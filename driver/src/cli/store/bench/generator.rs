//! The benchmark's event loop: a single thread keeps all connections busy.
//!
//! In a closed loop, each reply triggers the next command on its connection. In an open loop, commands are due
//! at fixed times, and the connection that has been free the longest sends the next command. If no connection
//! is free, the command waits, and its latency counts from its due time. A server that stalls is therefore
//! charged for every command that it delayed (no coordinated omission).
//!
//! Each iteration first reads from all ready connections and only then sends, so that the server receives
//! commands in batches. If each command woke the server separately, its throughput would be halved.

use std::collections::VecDeque;
use std::io;
use std::net::ToSocketAddrs;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use mio::event::Event;
use mio::{Events, Poll, Token};

use super::clock::{Alarm, Clock};
use super::connection::{Connection, Lost};
use super::load::{Load, SECOND, Schedule};
use super::measurement::Measurement;
use super::{Nanos, Options, Until, fill};
use crate::cli::{Failure, NOT_DONE, NOT_KNOWN};
use crate::flags::Usage;
use crate::os::interrupt::Interrupt;

/// How long to wait for outstanding replies after the last command has been sent.
pub(super) const PATIENCE: Duration = Duration::from_secs(10);

/// The maximum poll timeout, which bounds how long the end of the run or a Ctrl-C goes unnoticed.
const TICK: Duration = Duration::from_millis(100);

/// The size of the read buffer, in bytes.
const CHUNK: usize = 64 << 10;

/// The maximum number of events that one poll returns.
const EVENTS: usize = 1024;

/// The poll token of the alarm. All other tokens are indexes of connections.
const ALARM: Token = Token(usize::MAX - 1);

/// The results of a benchmark run.
#[derive(Debug)]
pub(super) struct Outcome {
    pub(super) measurement: Measurement,
    /// The number of commands that were still awaiting a reply when the run ended.
    pub(super) unanswered: u64,
    /// The number of open-loop commands that were due but never sent.
    pub(super) behind: u64,
    /// Whether Ctrl-C ended the run early.
    pub(super) interrupted: bool,
}

/// Runs the benchmark: fills the keys, opens the connections, sends the load and waits for the last replies.
pub(super) fn run(options: &Options) -> Result<Outcome, Failure> {
    let broken = |error: io::Error| Failure::Failed { code: NOT_DONE, text: error.to_string() };
    options.addresses.iter().try_for_each(|address| check_name(address))?;
    fill::run(options)?;
    let interrupt = Interrupt::watch().map_err(broken)?;
    let mut generator = Generator::connect(options)?;
    let mut events = Events::with_capacity(EVENTS);
    let mut progress = Progress::new(options);
    while !generator.is_over() {
        let timeout = generator.prepare()?;
        match generator.poll.poll(&mut events, Some(timeout)) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            polled => polled.map_err(broken)?,
        }
        for event in &events {
            generator.take(event)?;
        }
        let now = generator.clock.now();
        if progress.is_due(now) {
            progress.show(now, &generator);
            if interrupt.wait(Duration::ZERO) {
                generator.interrupted = true;
                generator.measurement.end(now);
                break;
            }
        }
    }
    progress.bar.finish_and_clear();
    Ok(generator.finish())
}

struct Generator<'a> {
    options: &'a Options,
    clock: Clock,
    poll: Poll,
    alarm: Alarm,
    connections: Vec<Connection>,
    load: Load,
    /// The indexes of the connections that have something to send in this iteration.
    ready: Vec<usize>,
    /// The schedule and free connections of an open loop (`--rate`). `None` for a closed loop.
    open: Option<OpenLoop>,
    measurement: Measurement,
    chunk: Vec<u8>,
    in_flight: usize,
    /// The number of commands sent so far that count towards the measurement.
    begun: u64,
    /// The time at which the generator stopped sending commands, or `None` while it still sends.
    ended: Option<Nanos>,
    interrupted: bool,
}

struct OpenLoop {
    schedule: Schedule,
    /// A queue of connection indexes, with one entry for each free pipeline slot. The longest-free slot is
    /// first.
    free: VecDeque<usize>,
}

impl<'a> Generator<'a> {
    fn connect(options: &'a Options) -> Result<Self, Failure> {
        let broken = |error: io::Error| Failure::Failed { code: NOT_DONE, text: error.to_string() };
        let connector = options.credentials.connector()?;
        let poll = Poll::new().map_err(broken)?;
        let alarm = Alarm::new(poll.registry(), ALARM).map_err(broken)?;
        let mut connections = Vec::with_capacity(options.connections);
        for number in 0..options.connections {
            let place = number % options.addresses.len();
            let connection =
                Connection::open(&connector, &options.addresses[place], poll.registry(), Token(number));
            connections.push(connection.map_err(|error| Failure::Failed {
                code: NOT_DONE,
                text: format!(
                    "{} cannot be reached: {error}; is --address right, and does the server run?",
                    options.addresses[place]
                ),
            })?);
        }
        let open = options.rate.map(|rate| OpenLoop {
            schedule: Schedule::new(rate),
            free: (0..options.pipeline).flat_map(|_| 0..options.connections).collect(),
        });
        let from = options.warm_up * SECOND;
        let until = match options.until {
            Until::Seconds(seconds) => from + seconds * SECOND,
            Until::Requests(_) => Nanos::MAX,
        };
        Ok(Self {
            options,
            poll,
            alarm,
            connections,
            load: options.load(),
            ready: if open.is_none() { (0..options.connections).collect() } else { Vec::new() },
            open,
            measurement: Measurement::new(from, until),
            chunk: vec![0; CHUNK],
            in_flight: 0,
            begun: 0,
            ended: None,
            interrupted: false,
            // Start the clock only now, so that the time spent connecting is not measured.
            clock: Clock::start(),
        })
    }

    /// Sends the commands that are due, and returns the timeout for the next poll.
    fn prepare(&mut self) -> Result<Duration, Failure> {
        let now = self.clock.now();
        if self.has_sent_all(now) {
            self.ended.get_or_insert(now);
        }
        let next = self.take_due(now);
        self.send_all()?;
        let Some(due) = next else { return Ok(TICK) };
        let left = Duration::from_nanos(due.saturating_sub(self.clock.now()));
        self.alarm
            .set(left, TICK)
            .map_err(|error| Failure::Failed { code: NOT_DONE, text: error.to_string() })
    }

    /// Returns whether sending should stop: the measurement has ended, and all commands that were due in it
    /// have been sent or are overdue by `PATIENCE`.
    fn has_sent_all(&self, now: Nanos) -> bool {
        let until = self.measurement.until();
        let late = now.saturating_sub(until) > PATIENCE.as_nanos() as Nanos;
        now >= until && (late || self.open.as_ref().is_none_or(|open| open.schedule.next() >= until))
    }

    /// In an open loop, assigns the commands that are due to free connections. Returns the due time of the next
    /// command if a connection is free to send it.
    fn take_due(&mut self, now: Nanos) -> Option<Nanos> {
        let mut open = self.open.take()?;
        if now >= self.options.warm_up * SECOND {
            // Drop the backlog of the warm-up. Its latencies would reflect the length of the warm-up rather
            // than the server's speed.
            open.schedule.skip_to(self.options.warm_up * SECOND);
        }
        let mut next = None;
        while self.ended.is_none() {
            let Some(number) = open.next_free(&self.connections) else { break };
            let Some(due) = open.schedule.take(now.min(self.measurement.until() - 1)) else {
                open.free.push_front(number);
                next = Some(open.schedule.next());
                break;
            };
            if !self.connections[number].has_output() {
                self.ready.push(number);
            }
            self.send(number, due, now);
        }
        self.open = Some(open);
        next
    }

    /// Flushes the output of all ready connections. In a closed loop, first refills each connection's pipeline.
    fn send_all(&mut self) -> Result<(), Failure> {
        let mut ready = std::mem::take(&mut self.ready);
        for number in ready.drain(..) {
            if self.open.is_none() {
                self.refill(number, self.clock.now());
            }
            self.connections[number].flush().map_err(|lost| self.lost(number, &lost))?;
        }
        self.ready = ready;
        Ok(())
    }

    /// In a closed loop, queues commands on connection `number` until its pipeline is full.
    fn refill(&mut self, number: usize, now: Nanos) {
        while self.ended.is_none()
            && !self.connections[number].is_moving()
            && self.connections[number].in_flight() < self.options.pipeline
        {
            self.send(number, now, now);
        }
    }

    fn send(&mut self, number: usize, since: Nanos, now: Nanos) {
        self.connections[number].send(&mut self.load, since);
        self.in_flight += 1;
        if self.measurement.counts(since) {
            self.begun += 1;
            if self.options.until == Until::Requests(self.begun) {
                self.ended = Some(now);
            }
        }
    }

    /// Handles a poll event by writing to or reading from the connection that became ready.
    fn take(&mut self, event: &Event) -> Result<(), Failure> {
        let Token(number) = event.token();
        let Some(connection) = self.connections.get_mut(number) else { return Ok(()) };
        if event.is_writable() {
            connection.flush().map_err(|lost| self.lost(number, &lost))?;
        }
        if event.is_readable() || event.is_read_closed() {
            self.receive(number, event.is_read_closed())?;
        }
        Ok(())
    }

    fn receive(&mut self, number: usize, ends: bool) -> Result<(), Failure> {
        let (connection, measurement) = (&mut self.connections[number], &mut self.measurement);
        let before = connection.in_flight();
        let pops = self.options.pops();
        let received = connection.receive(&mut self.chunk, &self.clock, ends, |flight, now, reply| {
            if pops && matches!(reply, b"$-1\r\n" | b"_\r\n") {
                return measurement.found_empty(now);
            }
            measurement.answered(flight, now, reply);
        });
        self.in_flight -= before - connection.in_flight();
        let answered = match received {
            // Once sending has ended, it is not an error if the server closes a connection with no commands in
            // flight.
            Err(Lost::Closed) if self.ended.is_some() && connection.in_flight() == 0 => return Ok(()),
            received => received.map_err(|lost| self.lost(number, &lost))?,
        };
        let followed = self.connections[number].follow(self.poll.registry(), Token(number));
        followed.map_err(|lost| self.lost(number, &lost))?;
        match &mut self.open {
            Some(open) => open.free.extend(std::iter::repeat_n(number, answered)),
            None => self.ready.push(number),
        }
        Ok(())
    }

    /// Returns whether the run is over: all commands have been sent and answered, or no reply has arrived for
    /// `PATIENCE`.
    fn is_over(&self) -> bool {
        let quiet_since = match (self.ended, self.options.until) {
            (Some(_), _) if self.in_flight == 0 => return true,
            (Some(ended), _) => ended.max(self.measurement.last_reply),
            // With `--requests`, a silent server would keep the run from ever reaching its count, so time out
            // here too.
            (None, Until::Requests(_)) if self.in_flight > 0 => self.measurement.last_reply,
            (None, _) => return false,
        };
        self.clock.now().saturating_sub(quiet_since) > PATIENCE.as_nanos() as Nanos
    }

    fn finish(mut self) -> Outcome {
        if let (Until::Requests(_), false) = (self.options.until, self.interrupted) {
            // With `--requests`, the measurement window ends at the last reply.
            self.measurement.end(self.measurement.last_reply);
        }
        // Count unsent commands as behind only if no connection is free. Otherwise they were just about to be
        // sent.
        let behind = match (&self.open, self.options.until) {
            (Some(open), Until::Seconds(_)) if open.free.is_empty() => {
                open.schedule.behind(self.measurement.until())
            }
            _ => 0,
        };
        let unanswered = if self.interrupted { 0 } else { self.in_flight as u64 };
        Outcome { measurement: self.measurement, unanswered, behind, interrupted: self.interrupted }
    }

    /// Builds the error for a broken connection. This ends the run, because results with fewer connections
    /// would not match the requested load.
    fn lost(&self, number: usize, lost: &Lost) -> Failure {
        let address = self.connections[number].address();
        let unanswered = self.connections[number].in_flight();
        let what = match lost {
            Lost::Closed => "closed a connection".to_owned(),
            Lost::Io(error) => format!("a connection failed: {error}"),
            Lost::Malformed(error) => format!("this is not RESP: {error}"),
            Lost::Unasked => "an unexpected reply arrived".to_owned(),
        };
        let seconds = self.clock.now() as f64 / SECOND as f64;
        let said = self
            .measurement
            .errors
            .iter()
            .map(|(_, error)| format!("; the server reported '{}'", error.example));
        Failure::Failed {
            code: if unanswered > 0 { NOT_KNOWN } else { NOT_DONE },
            text: format!(
                "{address}: {what} after {seconds:.3} s, with {unanswered} commands unanswered{}",
                said.collect::<String>()
            ),
        }
    }
}

impl OpenLoop {
    /// Takes the connection that has been free the longest, skipping connections with a pending MOVED
    /// redirection.
    fn next_free(&mut self, connections: &[Connection]) -> Option<usize> {
        for _ in 0..self.free.len() {
            let number = self.free.pop_front()?;
            if !connections[number].is_moving() {
                return Some(number);
            }
            self.free.push_back(number);
        }
        None
    }
}

fn check_name(address: &str) -> Result<(), Usage> {
    address
        .to_socket_addrs()
        .map_err(|error| Usage::flag("address", format_args!("'{address}' cannot be resolved: {error}")))?;
    Ok(())
}

/// The progress bar of a run. It is drawn only if standard error is a terminal.
struct Progress {
    bar: ProgressBar,
    next: Nanos,
    shown: Nanos,
    replies: u64,
}

impl Progress {
    fn new(options: &Options) -> Self {
        let length = match options.until {
            Until::Seconds(seconds) => (options.warm_up + seconds) * 1000,
            Until::Requests(requests) => requests,
        };
        let bar = ProgressBar::with_draw_target(Some(length), ProgressDrawTarget::stderr_with_hz(4));
        let bar = match ProgressStyle::with_template("{bar:32} {msg}") {
            Ok(style) => bar.with_style(style),
            Err(_) => bar,
        };
        Self { bar, next: 0, shown: 0, replies: 0 }
    }

    fn is_due(&self, now: Nanos) -> bool {
        now >= self.next
    }

    fn show(&mut self, now: Nanos, generator: &Generator<'_>) {
        let replies = generator.measurement.replies;
        let rate = (replies - self.replies) as f64 * SECOND as f64 / (now - self.shown).max(1) as f64;
        let (options, seconds) = (generator.options, now / SECOND);
        let doing = match (generator.ended, seconds < options.warm_up) {
            (Some(_), _) => format!("waiting for {} replies", generator.in_flight),
            (None, true) => format!("{seconds} s, warming up"),
            (None, false) => format!("{seconds} s"),
        };
        self.bar.set_message(format!("{doing}, {rate:.0} commands/s"));
        self.bar.set_position(match options.until {
            Until::Seconds(_) => now / 1_000_000,
            Until::Requests(_) => generator.begun,
        });
        (self.shown, self.replies) = (now, replies);
        self.next = now + 250_000_000;
    }
}
