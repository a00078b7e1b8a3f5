//! A wrapper around a state machine that records slow commands for `SLOWLOG`. The library has no clock, so the
//! driver does the timing.

use std::any::Any;
use std::cell::Cell;
use std::mem;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use quorate::gateway::{SlowCommand, SlowLog};
use quorate::internal::Answer;
use quorate::internal::{Hooks, RawReader, Recipient, Rehearser, SharedDatabase, StateKind};
use quorate::raft::Version;
use quorate::replica::{Context, Durable, Export, Import, RestoreError, Restorer, StateError, StateMachine};
use quorate::time::Millis;

use crate::os::clock::micros;

/// Wraps the state machine `S` and measures how long its commands take.
#[derive(Debug)]
pub struct Timed<S> {
    pub(crate) state: S,
    /// The state machine's estimate of the work for the next command or query, in nanoseconds. `u64::MAX` if
    /// there is no estimate.
    expected: Cell<u64>,
    /// The duration in microseconds at or above which a command counts as slow.
    threshold: Cell<u64>,
    /// The slow commands recorded since the last `take_slow`, at most `SlowLog::MAX`. Shared with forks (copies
    /// of the state on which scripts run), which record their slow scripts here.
    slow: Arc<Mutex<Vec<SlowCommand>>>,
    /// Whether this is a fork, a copy of the state on which scripts run. A fork does not time the commands that
    /// it applies, because the original state applies and times them too.
    is_fork: bool,
}

impl<S> Timed<S> {
    pub(crate) fn new(state: S) -> Self {
        Self {
            state,
            expected: Cell::new(u64::MAX),
            threshold: Cell::new(SlowLog::THRESHOLD),
            slow: Arc::default(),
            is_fork: false,
        }
    }

    /// Sets the duration at which a command counts as slow. `None` disables recording.
    pub(crate) fn set_threshold(&self, threshold: Option<Duration>) {
        self.threshold.set(threshold.map_or(u64::MAX, micros));
    }

    /// Returns and clears the slow commands recorded since the previous call.
    pub fn take_slow(&self) -> Vec<SlowCommand> {
        self.slow.lock().map(|mut slow| mem::take(&mut *slow)).unwrap_or_default()
    }
}

impl<S: StateMachine> Timed<S> {
    /// Returns the current time if the next command is worth timing: its estimated work is at least 1 % of the
    /// threshold.
    ///
    /// Cheaper commands are not timed, because reading the clock twice would cost more than most of them do. If
    /// such a command takes 100 times its estimate, the cause is that the thread was descheduled.
    fn start(&self) -> Option<Instant> {
        (self.expected.replace(u64::MAX) >= self.threshold.get().saturating_mul(1_000 / 100))
            .then(Instant::now)
    }

    /// Records the command if the time since `start` reaches the threshold.
    fn note(&self, packed: &[u8], start: Option<Instant>) {
        if let Some(start) = start.filter(|_| !self.is_fork) {
            self.note_spent(packed, micros(start.elapsed()));
        }
    }

    /// Records the command if its duration, `spent` microseconds, reaches the threshold.
    pub(crate) fn note_spent(&self, packed: &[u8], spent: u64) {
        if spent >= self.threshold.get()
            && let Ok(mut slow) = self.slow.lock()
            && slow.len() < SlowLog::MAX
        {
            slow.push(SlowCommand::of(&(S::KIND.words)(packed), spent));
        }
    }
}

#[deny(clippy::missing_trait_methods, reason = "a default would hide the method of the wrapped machine")]
impl<S: StateMachine> StateMachine for Timed<S> {
    type View = S::View;
    type Restorer = TimedRestorer<S>;

    const LEVEL: u64 = S::LEVEL;
    const LOG_TIME: bool = S::LOG_TIME;
    const KIND: StateKind<Self> = StateKind::around::<S>(Self::fork);

    fn raised(&mut self, level: u64) {
        self.state.raised(level);
    }

    fn correct_unix_time(&mut self, offset: i64) -> bool {
        self.state.correct_unix_time(offset)
    }

    fn prolongs(command: &[u8]) -> bool {
        S::prolongs(command)
    }

    fn understands(&self, command: &[u8]) -> bool {
        self.state.understands(command)
    }

    fn empty(seed: u128) -> Self {
        Self::new(S::empty(seed))
    }

    fn apply(&mut self, context: Context, command: &[u8], out: &mut Vec<u8>) {
        let start = self.start();
        self.state.apply(context, command, out);
        self.note(command, start);
    }

    fn query(&self, context: Context, query: &[u8], out: &mut Vec<u8>) {
        let start = self.start();
        self.state.query(context, query, out);
        self.note(query, start);
    }

    fn next_deadline(&self) -> Option<Millis> {
        self.state.next_deadline()
    }

    fn expire(&mut self, context: Context, most: usize) {
        self.state.expire(context, most);
    }

    fn take_garbage(&mut self) -> Option<Box<dyn Any + Send>> {
        self.state.take_garbage()
    }

    fn prefetch<'a>(&self, commands: impl Iterator<Item = &'a [u8]>) {
        self.state.prefetch(commands);
    }

    fn view(&self) -> S::View {
        self.state.view()
    }

    fn restorer() -> Self::Restorer {
        TimedRestorer(S::restorer())
    }

    fn digest(&self) -> u128 {
        self.state.digest()
    }

    fn work(&self, command: &[u8]) -> u64 {
        let work = self.state.work(command);
        self.expected.set(work);
        work
    }

    fn run_command(
        &mut self,
        context: Context,
        command: &[u8],
        recipient: Recipient,
        out: &mut Vec<u8>,
    ) -> Option<Answer> {
        let start = self.start();
        self.state.run_command(context, command, recipient, out).inspect(|_| self.note(command, start))
    }

    fn run_query(&self, context: Context, query: &[u8], may_stream: bool, out: &mut Vec<u8>) -> Answer {
        let start = self.start();
        let answer = self.state.run_query(context, query, may_stream, out);
        self.note(query, start);
        answer
    }

    #[inline]
    fn hooks(&self) -> &dyn Hooks {
        self.state.hooks()
    }

    #[inline]
    fn hooks_mut(&mut self) -> &mut dyn Hooks {
        self.state.hooks_mut()
    }
}

impl<S: StateMachine> Timed<S> {
    fn fork(&self) -> Option<Self> {
        Some(Self {
            state: StateKind::fork_of(&self.state)?,
            expected: Cell::new(0),
            threshold: self.threshold.clone(),
            slow: Arc::clone(&self.slow),
            is_fork: true,
        })
    }
}

#[deny(clippy::missing_trait_methods, reason = "a default would hide the method of the wrapped machine")]
impl<S: Durable> Durable for Timed<S> {
    fn directory(&self) -> Option<&str> {
        self.state.directory()
    }

    fn records(&self) -> Result<Vec<(u64, Vec<u8>)>, StateError> {
        self.state.records()
    }

    fn begin(&mut self) -> Result<(), StateError> {
        self.state.begin()
    }

    fn commit(&mut self, records: &[(u64, Option<Vec<u8>>)]) -> Result<(), StateError> {
        self.state.commit(records)
    }

    fn roll_back(&mut self) -> Result<(), StateError> {
        self.state.roll_back()
    }

    fn sync(&mut self) -> Result<(), StateError> {
        self.state.sync()
    }

    fn export(&self) -> Result<Export, StateError> {
        self.state.export()
    }

    fn import(&mut self, step: Import<'_>) -> Result<(), StateError> {
        self.state.import(step)
    }

    fn export_len(&self) -> Option<u64> {
        self.state.export_len()
    }

    fn is_batch_full(&self) -> bool {
        self.state.is_batch_full()
    }

    fn raw_reader(&self) -> Result<Option<RawReader>, StateError> {
        self.state.raw_reader()
    }

    fn rehearser(&mut self) -> Option<&mut dyn Rehearser> {
        self.state.rehearser()
    }

    fn shared_database(&self) -> Option<Arc<dyn SharedDatabase>> {
        self.state.shared_database()
    }

    fn take_error(&mut self) -> Option<StateError> {
        self.state.take_error()
    }
}

/// Restores the inner state machine from a snapshot and wraps it in `Timed`.
#[derive(Debug)]
pub struct TimedRestorer<S: StateMachine>(S::Restorer);

impl<S: StateMachine> Restorer for TimedRestorer<S> {
    type State = Timed<S>;

    fn note_version(&mut self, version: Version) {
        self.0.note_version(version);
    }

    fn push(&mut self, chunk: &[u8]) -> Result<(), RestoreError> {
        self.0.push(chunk)
    }

    fn finish(self) -> Result<Timed<S>, RestoreError> {
        self.0.finish().map(Timed::new)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate::internal::defrag::{Pass, Walk};
    use quorate::replica::redis::StateSize;

    use super::*;
    use quorate::kv::{Call, parse};
    use quorate::replica::Whole;
    use std::thread;

    /// A test state machine whose every command sleeps long enough to be slow. The field sums the limits passed
    /// to `expire`.
    #[derive(Debug)]
    struct SleepTimer(usize);

    impl TryFrom<Vec<u8>> for SleepTimer {
        type Error = RestoreError;

        fn try_from(_: Vec<u8>) -> Result<Self, RestoreError> {
            Ok(Self(0))
        }
    }

    impl StateMachine for SleepTimer {
        type View = Vec<u8>;
        type Restorer = Whole<Self>;
        const KIND: StateKind<Self> = StateKind { words: Self::words, ..StateKind::PLAIN };

        fn empty(_: u128) -> Self {
            Self(0)
        }

        fn apply(&mut self, context: Context, command: &[u8], out: &mut Vec<u8>) {
            self.query(context, command, out);
        }

        fn query(&self, _: Context, _: &[u8], out: &mut Vec<u8>) {
            thread::sleep(Duration::from_micros(SlowLog::THRESHOLD));
            out.extend_from_slice(b"+OK\r\n");
        }

        fn view(&self) -> Vec<u8> {
            Vec::new()
        }

        fn restorer() -> Self::Restorer {
            Whole::default()
        }

        fn digest(&self) -> u128 {
            0
        }

        fn next_deadline(&self) -> Option<Millis> {
            Some(7)
        }

        fn expire(&mut self, _: Context, most: usize) {
            self.0 += most;
        }

        fn take_garbage(&mut self) -> Option<Box<dyn Any + Send>> {
            Some(Box::new(mem::take(&mut self.0)))
        }

        fn work(&self, command: &[u8]) -> u64 {
            command.len() as u64
        }

        fn understands(&self, command: &[u8]) -> bool {
            command != b"new"
        }

        const LEVEL: u64 = 5;
        const LOG_TIME: bool = true;

        fn correct_unix_time(&mut self, offset: i64) -> bool {
            offset == 6
        }

        fn prolongs(command: &[u8]) -> bool {
            command == b"prolong"
        }

        #[inline]
        fn hooks(&self) -> &dyn Hooks {
            self
        }

        #[inline]
        fn hooks_mut(&mut self) -> &mut dyn Hooks {
            self
        }
    }

    impl SleepTimer {
        fn words(command: &[u8]) -> Vec<Bytes> {
            vec![Bytes::copy_from_slice(command)]
        }
    }

    impl Hooks for SleepTimer {
        fn defragment(&mut self, _: &mut Pass) -> Walk {
            Walk::Shared
        }

        fn size(&self) -> StateSize {
            StateSize { keys: 3, mortal: 2 }
        }
    }

    /// If the wrapper failed to forward a trait method that has a default, it would silently use the default.
    /// The compiler cannot catch that.
    #[test]
    fn timing_wrapper_forwards_optional_methods_to_the_state_machine() {
        let mut timed = Timed::<SleepTimer>::empty(1);
        assert_eq!((timed.next_deadline(), timed.work(b"four")), (Some(7), 4));
        assert_eq!(timed.hooks().size(), StateSize { keys: 3, mortal: 2 });
        timed.expire(Context::at(1, 0), 5);
        let garbage = timed.take_garbage().and_then(|garbage| garbage.downcast::<usize>().ok());
        assert_eq!(garbage.as_deref(), Some(&5));
        assert_eq!(timed.hooks_mut().defragment(&mut Pass::default()), Walk::Shared);
        const { assert!(Timed::<SleepTimer>::LEVEL == 5 && Timed::<SleepTimer>::LOG_TIME) };
        assert!(timed.understands(b"old") && !timed.understands(b"new"));
        assert_eq!((Timed::<SleepTimer>::KIND.words)(b"word"), [&b"word"[..]]);
        assert!(timed.correct_unix_time(6) && !timed.correct_unix_time(7));
        assert!(Timed::<SleepTimer>::prolongs(b"prolong") && !Timed::<SleepTimer>::prolongs(b"x"));
    }

    #[test]
    fn execution_time_is_not_measured_for_cheap_commands() {
        let mut timed = Timed::<SleepTimer>::empty(1);
        let mut out = Vec::new();
        let mut run = |timed: &mut Timed<SleepTimer>| {
            timed.apply(Context::at(1, 0), b"x", &mut out);
            timed.take_slow().len()
        };
        timed.work(b"little");
        assert_eq!(run(&mut timed), 0);
        timed.work(&[0; 100_000]);
        assert_eq!(run(&mut timed), 1);
        assert_eq!(run(&mut timed), 1, "what was asked was about another one");
    }

    #[test]
    fn slow_writes_and_slow_reads_are_each_recorded_once() {
        let restored = Timed::<SleepTimer>::restorer().finish().expect("it takes all");
        for mut timed in [Timed::<SleepTimer>::empty(1), restored] {
            let packed = parse(&["get", "key"].map(|word| word.as_bytes().to_vec().into()));
            let Ok(Call::Read(packed)) = packed else { panic!("{packed:?}") };
            let mut out = Vec::new();
            timed.apply(Context::at(1, 0), &packed, &mut out);
            timed.query(Context::at(1, 0), &packed, &mut out);
            assert_eq!(out, b"+OK\r\n+OK\r\n");
            assert_eq!(timed.take_slow().len(), 2);
            assert!(timed.take_slow().is_empty());
        }
    }
}
