//! Generates the benchmark's load: the choice of keys, the encoded requests, and the times at which the
//! commands of an open loop are due.

use std::ops::Range;

use quorate::redis::resp::write;
use quorate::rng::Rng;

use super::Nanos;
use super::collections::Rounds;

/// The number of nanoseconds in a second.
pub(super) const SECOND: Nanos = 1_000_000_000;

/// The number of digits in a key's number. A key is `key:` followed by these digits, which makes 16 bytes and
/// matches the names that redis-benchmark uses.
pub(super) const DIGITS: usize = 12;

/// The number of distinct keys that `DIGITS` digits can name.
pub(super) const MAX_KEYS: u64 = 10_u64.pow(DIGITS as u32);

/// How keys are chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Distribution {
    /// All keys are equally likely.
    Uniform,
    /// A few keys are chosen often and most keys rarely: the n-th key has a weight of n^-0.99, as in YCSB.
    Zipf,
    /// Keys are chosen in order, wrapping around after the last key.
    Sequential,
}

impl Distribution {
    /// Every distribution with its name on the command line.
    pub(super) const NAMES: [(&str, Self); 3] =
        [("uniform", Self::Uniform), ("zipf", Self::Zipf), ("sequential", Self::Sequential)];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Zipf => "zipf",
            Self::Sequential => "sequential",
        }
    }
}

/// Whether a command reads or writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// `GET`, or a read of a collection.
    Read,
    /// `SET`, or a write of a collection.
    Write,
}

/// Generates the sequence of benchmark commands. The same seed gives the same sequence.
#[derive(Debug)]
pub(super) struct Load {
    rng: Rng,
    keys: Keys,
    /// The percentage of commands that are reads.
    reads: u64,
    get: Request,
    set: Request,
    /// The number of replies to each write: 2 if it is followed by WAIT, otherwise 1.
    write_replies: usize,
    /// The collection commands to send instead of GET and SET, if `--command` was given.
    rounds: Option<Rounds>,
}

impl Load {
    /// Creates a load of GET and SET on `keys` keys, with `reads` percent reads and values of `value_bytes`
    /// bytes. If `wait` is set, each write is followed by a `WAIT` for that number of replicas.
    pub(super) fn new(
        seed: u64,
        reads: u64,
        keys: u64,
        distribution: Distribution,
        value_bytes: usize,
        wait: Option<u64>,
    ) -> Self {
        let mut set = Request::new("SET", "key:", 1);
        set.push(&value_of(value_bytes));
        Self {
            rng: Rng::new(seed),
            keys: Keys::new(keys, distribution),
            reads,
            get: Request::new("GET", "key:", 0),
            set: wait.into_iter().fold(set, Request::then_wait),
            write_replies: 1 + usize::from(wait.is_some()),
            rounds: None,
        }
    }

    /// Makes this load send the collection commands in `rounds` instead of GET and SET.
    pub(super) fn of_collections(self, rounds: Rounds) -> Self {
        Self { rounds: Some(rounds), ..self }
    }

    /// Returns the number of replies that a command of this kind gets.
    pub(super) fn replies(&self, kind: Kind) -> usize {
        match kind {
            Kind::Read => 1,
            Kind::Write => self.write_replies,
        }
    }

    /// Appends the next command to `out`.
    pub(super) fn append(&mut self, out: &mut Vec<u8>) -> Kind {
        if let Some(rounds) = &mut self.rounds {
            return rounds.append(&mut self.rng, |rng| self.keys.draw(rng), out);
        }
        let is_read = self.rng.chance(self.reads, 100);
        let key = self.keys.draw(&mut self.rng);
        if is_read {
            self.get.append([key], out);
            Kind::Read
        } else {
            self.set.append([key], out);
            Kind::Write
        }
    }
}

/// Returns a filler value that is `bytes` bytes long.
pub(super) fn value_of(bytes: usize) -> Vec<u8> {
    (b'a'..=b'z').cycle().take(bytes).collect()
}

/// A request template. It is encoded once, and only its numbers are overwritten in place for each send.
#[derive(Debug)]
pub(super) struct Request {
    bytes: Vec<u8>,
    /// The byte range of each number in `bytes`. The first range is the key's number.
    numbers: Vec<Range<usize>>,
}

impl Request {
    /// Starts a request with `command` and a numbered key. The caller must push `more` further arguments.
    pub(super) fn new(command: &str, key_prefix: &str, more: usize) -> Self {
        let mut request = Self { bytes: Vec::new(), numbers: Vec::new() };
        write::array(&mut request.bytes, 2 + more);
        request.push(command.as_bytes());
        request.push_numbered(key_prefix);
        request
    }

    pub(super) fn push(&mut self, word: &[u8]) {
        write::bulk(&mut self.bytes, word);
    }

    /// Pushes an argument that consists of `prefix` and a placeholder for a number.
    pub(super) fn push_numbered(&mut self, prefix: &str) {
        self.push(&[prefix.as_bytes(), &[b'0'; DIGITS]].concat());
        let end = self.bytes.len() - 2;
        self.numbers.push(end - DIGITS..end);
    }

    /// Pushes `word` as an argument whose first bytes are overwritten with a number for each send.
    pub(super) fn push_stamped(&mut self, word: &[u8]) {
        self.push(word);
        let start = self.bytes.len() - 2 - word.len();
        self.numbers.push(start..start + word.len().min(DIGITS));
    }

    /// Appends `WAIT replicas 0` to the request, which blocks until `replicas` replicas have acknowledged the
    /// write.
    pub(super) fn then_wait(mut self, replicas: u64) -> Self {
        write::array(&mut self.bytes, 3);
        write::bulk(&mut self.bytes, b"WAIT");
        write::bulk(&mut self.bytes, replicas.to_string().as_bytes());
        // A timeout of 0 makes WAIT block indefinitely.
        write::bulk(&mut self.bytes, b"0");
        self
    }

    pub(super) fn append(&mut self, numbers: impl IntoIterator<Item = u64>, out: &mut Vec<u8>) {
        for (digits, mut left) in self.numbers.iter().zip(numbers) {
            for digit in self.bytes[digits.clone()].iter_mut().rev() {
                *digit = b'0' + (left % 10) as u8;
                left /= 10;
            }
        }
        out.extend_from_slice(&self.bytes);
    }
}

/// A generator of key numbers, counted from 0, for each distribution.
#[derive(Debug)]
enum Keys {
    Uniform { keys: u64 },
    Zipf(Zipf),
    Sequential { keys: u64, next: u64 },
}

impl Keys {
    fn new(keys: u64, distribution: Distribution) -> Self {
        match distribution {
            Distribution::Uniform => Self::Uniform { keys },
            Distribution::Zipf => Self::Zipf(Zipf::new(keys)),
            Distribution::Sequential => Self::Sequential { keys, next: 0 },
        }
    }

    fn draw(&mut self, rng: &mut Rng) -> u64 {
        match self {
            Self::Uniform { keys } => rng.below(*keys),
            Self::Zipf(zipf) => zipf.draw(rng),
            Self::Sequential { keys, next } => {
                let key = *next;
                *next = if key + 1 < *keys { key + 1 } else { 0 };
                key
            }
        }
    }
}

/// A Zipf distribution over the numbers from 0, in which the n-th number (counted from 1) has a weight of
/// n^-[`EXPONENT`](Zipf::EXPONENT).
///
/// Sampling uses rejection-inversion (W. Hörmann, G. Derflinger: Rejection-inversion to generate variates from
/// monotone discrete distributions, 1996). The method needs no table, so a billion keys cost no more than ten.
#[derive(Debug)]
struct Zipf {
    keys: f64,
    /// `first` and `last` are the values of the weight integral at the two ends of the key range. Each sample
    /// is drawn uniformly between them and then inverted.
    first: f64,
    last: f64,
    /// The threshold for the fast path: a sample at most this far below its rounded value is accepted without
    /// the full rejection test.
    sure: f64,
}

impl Zipf {
    /// The Zipf exponent, which is the same as YCSB's.
    const EXPONENT: f64 = 0.99;

    fn new(keys: u64) -> Self {
        let keys = keys as f64;
        Self {
            keys,
            first: Self::integral(1.5) - 1.0,
            last: Self::integral(keys + 0.5),
            sure: 2.0 - Self::inverse(Self::integral(2.5) - Self::weight(2.0)),
        }
    }

    fn weight(x: f64) -> f64 {
        x.powf(-Self::EXPONENT)
    }

    fn integral(x: f64) -> f64 {
        let power = 1.0 - Self::EXPONENT;
        (x.powf(power) - 1.0) / power
    }

    fn inverse(integral: f64) -> f64 {
        let power = 1.0 - Self::EXPONENT;
        (1.0 + integral * power).powf(1.0 / power)
    }

    fn draw(&self, rng: &mut Rng) -> u64 {
        loop {
            // Draw a uniform float in the range 0 to 1 from 53 random bits, the precision of an `f64`.
            let unit = (rng.next_u64() >> 11) as f64 / (1_u64 << 53) as f64;
            let under = self.last + unit * (self.first - self.last);
            let x = Self::inverse(under);
            let number = x.round().clamp(1.0, self.keys);
            if number - x <= self.sure || under >= Self::integral(number + 0.5) - Self::weight(number) {
                return number as u64 - 1;
            }
        }
    }
}

/// The due times of the commands of an open loop. They are evenly spaced, regardless of how fast the server
/// replies.
#[derive(Debug)]
pub(super) struct Schedule {
    /// The number of commands per second.
    rate: u64,
    /// The number of commands taken or skipped so far.
    taken: u64,
}

impl Schedule {
    /// Creates a schedule of `rate` commands per second. The first command is due at time 0.
    pub(super) fn new(rate: u64) -> Self {
        Self { rate, taken: 0 }
    }

    /// Returns the time at which the next command is due.
    pub(super) fn next(&self) -> Nanos {
        // Split `taken` into whole seconds and a remainder to avoid overflow. The remainder is less than
        // `rate`, so its product with `SECOND` fits for rates up to one command per nanosecond.
        self.taken / self.rate * SECOND + self.taken % self.rate * SECOND / self.rate
    }

    /// If the next command is due by `now`, takes it from the schedule and returns its due time.
    pub(super) fn take(&mut self, now: Nanos) -> Option<Nanos> {
        let due = self.next();
        (due <= now).then(|| {
            self.taken += 1;
            due
        })
    }

    /// Skips the commands that were due before `now` and have not been taken.
    pub(super) fn skip_to(&mut self, now: Nanos) {
        self.taken += self.behind(now);
    }

    /// Returns the number of commands that were due before `now` and have not been taken.
    pub(super) fn behind(&self, now: Nanos) -> u64 {
        let due = (u128::from(now) * u128::from(self.rate)).div_ceil(u128::from(SECOND));
        u64::try_from(due).unwrap_or(u64::MAX).saturating_sub(self.taken)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DRAWS: u64 = 200_000;

    /// Draws `DRAWS` keys and returns how often each key was drawn.
    fn counts(keys: u64, distribution: Distribution) -> Vec<u64> {
        let (mut rng, mut drawn) = (Rng::new(1), Keys::new(keys, distribution));
        let mut counts = vec![0; keys as usize];
        (0..DRAWS).for_each(|_| counts[drawn.draw(&mut rng) as usize] += 1);
        counts
    }

    fn near(count: u64, share: f64) -> bool {
        let expected = share * DRAWS as f64;
        // Allow a deviation of five standard deviations from the expected count.
        (count as f64 - expected).abs() <= 5.0 * expected.sqrt()
    }

    #[test]
    fn uniform_distribution_draws_all_keys_equally_often() {
        assert!(counts(100, Distribution::Uniform).iter().all(|&count| near(count, 0.01)));
    }

    #[test]
    fn zipf_key_frequencies_match_the_weights_of_their_ranks() {
        for keys in [1, 2, 3, 1000] {
            let total: f64 = (1..=keys).map(|n| Zipf::weight(n as f64)).sum();
            let counts = counts(keys, Distribution::Zipf);
            for (rank, &count) in counts.iter().enumerate() {
                let share = Zipf::weight(rank as f64 + 1.0) / total;
                assert!(near(count, share), "key {rank} of {keys}: {count}, not {}", share * DRAWS as f64);
            }
        }
    }

    #[test]
    fn zipf_stays_in_range_with_the_maximum_key_count() {
        let (zipf, mut rng) = (Zipf::new(MAX_KEYS), Rng::new(1));
        let drawn: Vec<_> = (0..1000).map(|_| zipf.draw(&mut rng)).collect();
        assert!(drawn.iter().all(|&key| key < MAX_KEYS));
        assert!(drawn.iter().any(|&key| key > MAX_KEYS / 1000));
    }

    #[test]
    fn sequential_keys_wrap_around_after_the_last_key() {
        let (mut rng, mut keys) = (Rng::new(1), Keys::new(3, Distribution::Sequential));
        let drawn: Vec<_> = (0..7).map(|_| keys.draw(&mut rng)).collect();
        assert_eq!(drawn, [0, 1, 2, 0, 1, 2, 0]);
    }

    #[test]
    fn benchmark_generates_get_and_set_in_the_configured_ratio() {
        let mut load = Load::new(1, 0, 50, Distribution::Sequential, 3, None);
        let mut out = Vec::new();
        for _ in 0..43 {
            out.clear();
            assert_eq!(load.append(&mut out), Kind::Write);
        }
        assert_eq!(out, b"*3\r\n$3\r\nSET\r\n$16\r\nkey:000000000042\r\n$3\r\nabc\r\n");
        let mut load = Load::new(1, 0, 50, Distribution::Sequential, 1, Some(2));
        out.clear();
        load.append(&mut out);
        assert!(
            out.ends_with(b"$1\r\na\r\n*3\r\n$4\r\nWAIT\r\n$1\r\n2\r\n$1\r\n0\r\n"),
            "{}",
            out.escape_ascii()
        );
        let mut load = Load::new(1, 100, MAX_KEYS, Distribution::Uniform, 3, None);
        out.clear();
        assert_eq!(load.append(&mut out), Kind::Read);
        assert!(out.starts_with(b"*2\r\n$3\r\nGET\r\n$16\r\nkey:"), "{}", out.escape_ascii());
        let mut load = Load::new(1, 30, 50, Distribution::Uniform, 3, None);
        let reads = (0..DRAWS).filter(|_| load.append(&mut Vec::new()) == Kind::Read).count();
        assert!(near(reads as u64, 0.3), "{reads}");
    }

    #[test]
    fn benchmark_schedule_does_not_drift_after_a_stall() {
        let mut schedule = Schedule::new(3);
        assert_eq!(schedule.take(0), Some(0));
        assert_eq!(schedule.take(333_333_332), None);
        assert_eq!(schedule.take(333_333_333), Some(333_333_333));
        assert_eq!(schedule.behind(SECOND), 1);
        assert_eq!(schedule.behind(SECOND + 1), 2);
        // After a stall until the 2 s mark, the overdue commands keep their original due times.
        let late: Vec<_> = std::iter::from_fn(|| schedule.take(2 * SECOND)).collect();
        assert_eq!(late, [666_666_666, SECOND, 1_333_333_333, 1_666_666_666, 2 * SECOND]);
        assert_eq!((schedule.next(), schedule.behind(2 * SECOND)), (2_333_333_333, 0));
    }

    #[test]
    fn benchmark_does_not_send_commands_that_it_has_skipped() {
        let mut schedule = Schedule::new(3);
        schedule.skip_to(2 * SECOND);
        assert_eq!(
            std::iter::from_fn(|| schedule.take(2_400_000_000)).collect::<Vec<_>>(),
            [2 * SECOND, 2_333_333_333]
        );
        schedule.skip_to(2 * SECOND);
        assert_eq!(schedule.next(), 2_666_666_666);
    }

    #[test]
    fn schedule_does_not_overflow_after_a_day_at_the_maximum_rate() {
        let day = 86_400;
        let schedule = Schedule { rate: SECOND, taken: day * SECOND + 7 };
        assert_eq!(schedule.next(), day * SECOND + 7);
        assert_eq!(schedule.behind((day + 1) * SECOND), SECOND - 7);
    }
}
