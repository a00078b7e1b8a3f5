//! A wrapper around a state machine that records slow commands for `SLOWLOG`. The library has no clock, so the
//! driver does the timing.

use std::any::Any;
use std::cell::Cell;
use std::mem;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate::defrag::{Pass, Walk};
use quorate::gateway::{SlowCommand, SlowLog};
use quorate::raft::Version;
use quorate::replica::redis::{Answer, MemoryLimit, StateSize, Usage};
use quorate::replica::{
    Context, Durable, Export, Import, RawReader, RestoreError, Restorer, SharedDatabase, StateError,
    StateMachine, View,
};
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
            slow.push(SlowCommand::of(&S::words(packed), spent));
        }
    }
}

#[deny(clippy::missing_trait_methods, reason = "a default would hide the method of the wrapped machine")]
impl<S: StateMachine> StateMachine for Timed<S> {
    type View = S::View;
    type Restorer = TimedRestorer<S>;

    const LEVEL: u64 = S::LEVEL;
    const OLDEST_LEVEL: u64 = S::OLDEST_LEVEL;
    const LOG_TIME: bool = S::LOG_TIME;
    const WRITES_EVERY_REPLY: bool = S::WRITES_EVERY_REPLY;
    const PROGRAM: Option<quorate::replica::Program> = S::PROGRAM;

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

    fn try_apply(&mut self, context: Context, command: &[u8], out: &mut Vec<u8>) -> bool {
        let start = self.start();
        self.state.try_apply(context, command, out).then(|| self.note(command, start)).is_some()
    }

    fn tolerates(&self, command: &[u8], version: quorate::raft::Version) -> bool {
        self.state.tolerates(command, version)
    }

    fn words(command: &[u8]) -> Vec<Bytes> {
        S::words(command)
    }

    fn empty(seed: u128) -> Self {
        Self::new(S::empty(seed))
    }

    fn apply(&mut self, context: Context, command: &[u8], out: &mut Vec<u8>) {
        let start = self.start();
        self.state.apply(context, command, out);
        self.note(command, start);
    }

    fn apply_in_pieces(
        &mut self,
        context: Context,
        command: &[u8],
        is_awaited: bool,
        out: &mut Vec<u8>,
    ) -> Answer {
        let start = self.start();
        let answer = self.state.apply_in_pieces(context, command, is_awaited, out);
        self.note(command, start);
        answer
    }

    fn query(&self, context: Context, query: &[u8], out: &mut Vec<u8>) {
        let start = self.start();
        self.state.query(context, query, out);
        self.note(query, start);
    }

    fn query_or_share(&self, context: Context, query: &[u8], out: &mut Vec<u8>) -> Option<Bytes> {
        let start = self.start();
        let shared = self.state.query_or_share(context, query, out);
        self.note(query, start);
        shared
    }

    fn query_in_pieces(&self, context: Context, query: &[u8], out: &mut Vec<u8>) -> Answer {
        let start = self.start();
        let answer = self.state.query_in_pieces(context, query, out);
        self.note(query, start);
        answer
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

    fn defragment(&mut self, pass: &mut Pass) -> Walk {
        self.state.defragment(pass)
    }

    fn prefetch<'a>(&self, commands: impl Iterator<Item = &'a [u8]>) {
        self.state.prefetch(commands);
    }

    fn view(&self) -> S::View {
        self.state.view()
    }

    fn view_to_compare(&self) -> Box<dyn View> {
        self.state.view_to_compare()
    }

    fn is_slow_to_compare(&self) -> bool {
        self.state.is_slow_to_compare()
    }

    fn feature_level() -> u64 {
        S::feature_level()
    }

    fn restorer() -> Self::Restorer {
        TimedRestorer(S::restorer())
    }

    fn digest(&self) -> u128 {
        self.state.digest()
    }

    fn size(&self) -> StateSize {
        self.state.size()
    }

    fn usage(&self) -> Usage {
        self.state.usage()
    }

    fn limit_memory(&mut self, limit: MemoryLimit) {
        self.state.limit_memory(limit);
    }

    fn weigh_against_headroom(
        &self,
        command: &[u8],
        is_reply_kept: bool,
        headroom: u64,
    ) -> Result<u64, Bytes> {
        self.state.weigh_against_headroom(command, is_reply_kept, headroom)
    }

    fn limit_scripts(&mut self, headroom: Option<u64>) {
        self.state.limit_scripts(headroom);
    }

    fn evictor(&mut self) -> Option<&mut dyn quorate::replica::redis::Evictor> {
        self.state.evictor()
    }

    fn cluster_raised(&mut self, cluster: u16, secret: u128) {
        self.state.cluster_raised(cluster, secret);
    }

    fn is_script(command: &[u8]) -> bool {
        S::is_script(command)
    }

    fn fork_state(&self) -> Option<Self> {
        Some(Self {
            state: self.state.fork_state()?,
            expected: Cell::new(0),
            threshold: self.threshold.clone(),
            slow: Arc::clone(&self.slow),
            is_fork: true,
        })
    }

    fn is_ready(&self, command: &[u8], is_new: bool) -> bool {
        self.state.is_ready(command, is_new)
    }

    fn awaits(command: &[u8], visit: &mut dyn FnMut(&[u8], u64)) {
        S::awaits(command, visit);
    }

    fn keep_invalidated(&mut self, keeps: bool) {
        self.state.keep_invalidated(keeps);
    }

    fn take_invalidated(&mut self, visit: &mut dyn FnMut(Option<Bytes>, bool)) {
        self.state.take_invalidated(visit);
    }

    fn keep_changes(&mut self, keeps: bool) {
        self.state.keep_changes(keeps);
    }

    fn take_changes(&mut self, visit: &mut dyn FnMut(Option<&[u8]>)) {
        self.state.take_changes(visit);
    }

    fn feeds(command: &[u8], visit: &mut dyn FnMut(&[u8])) {
        S::feeds(command, visit);
    }

    fn keep_published(&mut self, events: Option<&[u8]>) {
        self.state.keep_published(events);
    }

    fn limit_published(&mut self, bytes: usize) {
        self.state.limit_published(bytes);
    }

    fn has_dropped_published(&self) -> bool {
        self.state.has_dropped_published()
    }

    fn take_published(&mut self) -> Vec<quorate::redis::pubsub::Message> {
        self.state.take_published()
    }

    fn work(&self, command: &[u8]) -> u64 {
        let work = self.state.work(command);
        self.expected.set(work);
        work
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

        fn defragment(&mut self, _: &mut Pass) -> Walk {
            Walk::Shared
        }

        fn size(&self) -> StateSize {
            StateSize { keys: 3, mortal: 2 }
        }

        fn work(&self, command: &[u8]) -> u64 {
            command.len() as u64
        }

        fn understands(&self, command: &[u8]) -> bool {
            command != b"new"
        }

        fn words(command: &[u8]) -> Vec<Bytes> {
            vec![Bytes::copy_from_slice(command)]
        }

        const LEVEL: u64 = 5;
        const LOG_TIME: bool = true;

        fn correct_unix_time(&mut self, offset: i64) -> bool {
            offset == 6
        }

        fn prolongs(command: &[u8]) -> bool {
            command == b"prolong"
        }
    }

    /// If the wrapper failed to forward a trait method that has a default, it would silently use the default.
    /// The compiler cannot catch that.
    #[test]
    fn timing_wrapper_forwards_optional_methods_to_the_state_machine() {
        let mut timed = Timed::<SleepTimer>::empty(1);
        assert_eq!((timed.next_deadline(), timed.work(b"four")), (Some(7), 4));
        assert_eq!(timed.size(), StateSize { keys: 3, mortal: 2 });
        timed.expire(Context::at(1, 0), 5);
        let garbage = timed.take_garbage().and_then(|garbage| garbage.downcast::<usize>().ok());
        assert_eq!(garbage.as_deref(), Some(&5));
        assert_eq!(timed.defragment(&mut Pass::default()), Walk::Shared);
        const { assert!(Timed::<SleepTimer>::LEVEL == 5 && Timed::<SleepTimer>::LOG_TIME) };
        assert!(timed.understands(b"old") && !timed.understands(b"new"));
        assert_eq!(Timed::<SleepTimer>::words(b"word"), [&b"word"[..]]);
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
