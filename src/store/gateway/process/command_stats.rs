//! Counts the calls and the latency of each command, for the sections `commandstats` and
//! `latencystats` of INFO.
//!
//! The latency is the time from parsing a command until its reply may be written, on the driver's
//! clock. It includes waiting for a majority, for the disk and for earlier replies of the
//! connection. Commands that are answered while they are parsed take 0 µs.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::cell::{Cell, OnceCell};
use core::fmt::{self, Write};

use alloc::collections::BTreeMap;
use core::cell::RefCell;

use crate::gateway::table::{CommandId, Commands};
use crate::time::Micros;

/// The call statistics of one command since the process started. CONFIG RESETSTAT does not reset them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Totals {
    /// The number of calls that were answered, including those answered with an error.
    pub calls: u64,
    /// The sum of the latencies of all answered calls, in microseconds.
    pub micros: u64,
    /// The number of answered calls that ended with an error.
    pub failed: u64,
    /// The number of calls that were refused before they reached the state machine.
    pub rejected: u64,
    /// A cumulative latency histogram: element `i` counts the calls that took at most the `i`-th value of
    /// [`BOUNDS`](Self::BOUNDS). The bounds are accurate to 1/32.
    pub within: [u64; 12],
}

impl Totals {
    /// The upper bounds of the latency buckets in `within`, in microseconds.
    pub const BOUNDS: [Micros; 12] =
        [100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 100_000, 250_000, 1_000_000, 5_000_000];
}

/// The call statistics of all commands. Uses interior mutability, because connections have only a shared
/// reference to the `Process`.
#[derive(Debug, Clone)]
pub struct CommandStats {
    commands: &'static Commands,
    /// The statistics of each command, indexed by [`CommandId`].
    all: Vec<Stats>,
    /// The number of error replies for each error code, such as `ERR` or `WRONGTYPE`.
    errors: RefCell<BTreeMap<Vec<u8>, u64>>,
    /// The time and the total call count at the last call of `sample`. `per_second` is the call rate in the
    /// interval before that.
    sample: (Micros, u64),
    pub(in crate::gateway) per_second: u64,
}

/// The maximum number of distinct error codes that are counted, because scripts can invent codes. Further codes
/// count as `ERR`.
const MAX_CODES: usize = 128;

#[derive(Debug, Clone, Default)]
struct Stats {
    calls: Cell<u64>,
    micros: Cell<u64>,
    /// Calls that were refused before they reached the state machine.
    rejected: Cell<u64>,
    /// Calls that ended with an error.
    failed: Cell<u64>,
    /// The latency histogram, allocated at the command's first call.
    latencies: OnceCell<Histogram>,
    /// The totals accumulated before the last CONFIG RESETSTAT.
    before: Cell<Totals>,
    /// The statistics of the command's subcommands. Their calls are also counted in this entry.
    parts: Vec<Stats>,
}

impl Stats {
    #[inline]
    fn count(&self, micros: Option<Micros>, failed: bool) {
        let Some(micros) = micros else { return add(&self.rejected, 1) };
        add(&self.calls, 1);
        add(&self.micros, micros);
        add(&self.failed, u64::from(failed));
        self.latencies.get_or_init(Histogram::default).add(micros);
    }

    fn totals(&self) -> Totals {
        let Totals { calls, micros, failed, rejected, mut within } = self.before.get();
        for (count, bound) in within.iter_mut().zip(Totals::BOUNDS) {
            let buckets =
                self.latencies.get().into_iter().flat_map(|all| all.0.iter().take(bucket_of(bound) + 1));
            *count += buckets.map(Cell::get).sum::<u64>();
        }
        Totals {
            calls: calls + self.calls.get(),
            micros: micros.saturating_add(self.micros.get()),
            failed: failed + self.failed.get(),
            rejected: rejected + self.rejected.get(),
            within,
        }
    }
}

impl Default for CommandStats {
    /// Creates empty statistics for the commands of the key-value store.
    fn default() -> Self {
        Self::new(&Commands::KEY_VALUE)
    }
}

fn add(to: &Cell<u64>, n: u64) {
    to.set(to.get().saturating_add(n));
}

impl CommandStats {
    /// Creates empty statistics for `commands` and for the gateway's server commands.
    pub fn new(commands: &'static Commands) -> Self {
        let all = commands
            .specs()
            .map(|spec| Stats {
                parts: spec.subcommands().map(|_| Stats::default()).collect(),
                ..Stats::default()
            })
            .collect();
        Self { commands, all, errors: RefCell::default(), sample: (0, 0), per_second: 0 }
    }

    /// Updates `instantaneous_ops_per_sec`. Call it about once a second, with the monotonic clock.
    pub fn sample(&mut self, now: Micros) {
        let ((then, before), total) = (self.sample, self.total());
        self.per_second =
            total.saturating_sub(before).saturating_mul(1_000_000) / now.saturating_sub(then).max(1);
        self.sample = (now, total);
    }

    #[cold]
    pub(in crate::gateway) fn count_error(&self, reply: &[u8]) {
        let code: Vec<u8> = reply
            .iter()
            .skip(1)
            .take(32)
            .copied()
            .take_while(|it| it.is_ascii_alphanumeric() || *it == b'_')
            .collect();
        let mut errors = self.errors.borrow_mut();
        let has_room = !code.is_empty() && (errors.len() < MAX_CODES || errors.contains_key(&code));
        *errors.entry(if has_room { code } else { b"ERR".into() }).or_default() += 1;
    }

    pub(in crate::gateway) fn total_errors(&self) -> u64 {
        self.errors.borrow().values().sum()
    }

    /// Writes the lines of the `errorstats` section of INFO.
    pub(in crate::gateway) fn describe_errors(&self, to: &mut impl Write) -> fmt::Result {
        let errors = self.errors.borrow();
        errors
            .iter()
            .try_for_each(|(code, count)| write!(to, "errorstat_{}:count={count}\r\n", code.escape_ascii()))
    }

    /// Returns a cumulative latency histogram for each command that was called. Each histogram maps a power of
    /// two, in microseconds, to the number of calls that took at most that long.
    pub(in crate::gateway) fn histograms(&self) -> impl Iterator<Item = (&'static str, BTreeMap<u64, u64>)> {
        self.leaves().filter(|(_, stats)| stats.calls.get() > 0).filter_map(|(name, stats)| {
            let used =
                stats.latencies.get()?.0.iter().map(Cell::get).enumerate().filter(|(_, calls)| *calls > 0);
            let sums = used.scan(0, |sum, (bucket, calls)| {
                *sum += calls;
                Some((largest_of(bucket).next_power_of_two(), *sum))
            });
            Some((name, sums.collect()))
        })
    }

    /// Counts a call that was answered `micros` microseconds after it was parsed.
    pub(in crate::gateway) fn answered(&self, command: CommandId, micros: Micros, failed: bool) {
        if let Some(stats) = self.all.get(command.index()) {
            stats.count(Some(micros), failed);
        }
    }

    /// Counts a call of the subcommand with index `part`. `micros` is its latency, or `None` if the call was
    /// refused.
    #[cold]
    pub(in crate::gateway) fn count_part(
        &self,
        command: CommandId,
        part: u8,
        micros: Option<Micros>,
        failed: bool,
    ) {
        if let Some(stats) = self.all.get(command.index()).and_then(|it| it.parts.get(usize::from(part))) {
            stats.count(micros, failed);
        }
    }

    /// Records that a queued command failed during EXEC. The call itself was already counted when it was
    /// queued.
    pub(in crate::gateway) fn failed_in_exec(&self, name: &str, reply: &[u8]) {
        self.leaves().filter(|(it, _)| *it == name).for_each(|(_, stats)| add(&stats.failed, 1));
        self.count_error(reply);
    }

    /// Counts a call that was refused before it reached the state machine.
    pub(in crate::gateway) fn rejected(&self, command: CommandId) {
        if let Some(stats) = self.all.get(command.index()) {
            add(&stats.rejected, 1);
        }
    }

    /// Returns the total number of calls of all commands since the last reset.
    pub(in crate::gateway) fn total(&self) -> u64 {
        self.all.iter().fold(0, |sum, stats| sum.saturating_add(stats.calls.get()))
    }

    /// Returns three totals since the process started: the number of answered calls, the number of calls of
    /// non-blocking commands, and the total latency of those non-blocking calls in microseconds.
    pub fn sums(&self) -> [u64; 3] {
        self.commands.specs().zip(&self.all).fold([0; 3], |[all, prompt, micros], (spec, stats)| {
            let calls = stats.before.get().calls + stats.calls.get();
            match calls == 0 || spec.info().flags.contains(&"blocking") {
                true => [all + calls, prompt, micros],
                false => [all + calls, prompt + calls, micros.saturating_add(stats.totals().micros)],
            }
        })
    }

    /// Resets the counters that INFO shows, for CONFIG RESETSTAT. The totals since the process started are
    /// kept.
    pub(in crate::gateway) fn reset(&self) {
        self.errors.take();
        for stats in self.all.iter().flat_map(|it| it.parts.iter().chain([it])) {
            stats.before.set(stats.totals());
            for count in [&stats.calls, &stats.micros, &stats.rejected, &stats.failed] {
                count.set(0);
            }
            if let Some(latencies) = stats.latencies.get() {
                latencies.0.iter().for_each(|bucket| bucket.set(0));
            }
        }
    }

    /// Returns the name and totals of each command that was sent at least once.
    pub fn totals(&self) -> impl Iterator<Item = (&'static str, Totals)> {
        self.each()
            .map(|(name, stats)| (name, stats.totals()))
            .filter(|(_, totals)| *totals != Totals::default())
    }

    fn each(&self) -> impl Iterator<Item = (&'static str, &Stats)> {
        self.commands.specs().map(|spec| spec.info().name).zip(&self.all)
    }

    /// Returns the name and statistics of each command, with subcommands such as `client|list` in place of
    /// their container command.
    fn leaves(&self) -> impl Iterator<Item = (&'static str, &Stats)> {
        self.commands.specs().zip(&self.all).flat_map(|(spec, stats)| {
            let own = (!spec.is_container() || spec.takes(1)).then_some((spec.info().name, stats));
            own.into_iter().chain(spec.subcommands().map(|it| it.info().name).zip(&stats.parts))
        })
    }

    /// Writes the lines of the `commandstats` section of INFO.
    pub(in crate::gateway) fn describe_counts(&self, to: &mut impl Write) -> fmt::Result {
        for (name, stats) in self.leaves() {
            let [calls, micros] = [&stats.calls, &stats.micros].map(Cell::get);
            let [rejected, failed] = [&stats.rejected, &stats.failed].map(Cell::get);
            if calls == 0 && rejected == 0 {
                continue;
            }
            let hundredths = micros.saturating_mul(100).checked_div(calls).unwrap_or_default();
            let (whole, part) = (hundredths / 100, hundredths % 100);
            let name = name.to_ascii_lowercase();
            write!(to, "cmdstat_{name}:calls={calls},usec={micros},usec_per_call={whole}.{part:02},")?;
            write!(to, "rejected_calls={rejected},failed_calls={failed}\r\n")?;
        }
        Ok(())
    }

    /// Writes the lines of the `latencystats` section of INFO.
    pub(in crate::gateway) fn describe_latencies(
        &self,
        percentiles: &[f64],
        to: &mut impl Write,
    ) -> fmt::Result {
        for (name, stats) in self.leaves() {
            let Some(latencies) = stats.latencies.get().filter(|_| stats.calls.get() > 0) else { continue };
            let each = percentiles
                .iter()
                .map(|it| alloc::format!("p{it}={}.000", latencies.quantile((it * 1e4 + 0.5) as u64)));
            let name = name.to_ascii_lowercase();
            write!(to, "latency_percentiles_usec_{name}:{}\r\n", each.collect::<Vec<_>>().join(","))?;
        }
        Ok(())
    }
}

/// The resolution of the histogram. Each value below `FINE` has its own bucket, and each higher power-of-two
/// range is divided into `FINE` buckets.
const FINE: usize = 1 << FINE_BITS;
const FINE_BITS: u32 = 5;

/// The number of bits of the largest value that the histogram distinguishes. Larger values share the last
/// bucket; 2^36 microseconds are 19 hours.
const MAX_BITS: u32 = 36;

const BUCKETS: usize = FINE * (MAX_BITS - FINE_BITS + 1) as usize;

/// A histogram with a relative error of at most 1/32.
#[derive(Debug, Clone)]
struct Histogram(Box<[Cell<u64>]>);

impl Default for Histogram {
    fn default() -> Self {
        Self(alloc::vec![Cell::new(0); BUCKETS].into())
    }
}

impl Histogram {
    fn add(&self, value: u64) {
        if let Some(bucket) = self.0.get(bucket_of(value)) {
            add(bucket, 1);
        }
    }

    /// Returns the quantile given by `share` in millionths (990,000 for p99), rounded up to the largest value
    /// of its bucket.
    fn quantile(&self, share: u64) -> u64 {
        let total = self.0.iter().fold(0u64, |sum, bucket| sum.saturating_add(bucket.get()));
        let rank = (u128::from(total) * u128::from(share)).div_ceil(1_000_000).max(1);
        let mut below = 0;
        let at = self.0.iter().position(|bucket| {
            below += u128::from(bucket.get());
            below >= rank
        });
        at.map_or(0, largest_of)
    }
}

fn bucket_of(value: u64) -> usize {
    let value = value.min((1 << MAX_BITS) - 1);
    let shift = (u64::BITS - value.leading_zeros()).saturating_sub(FINE_BITS + 1);
    shift as usize * FINE + (value >> shift) as usize
}

/// Returns the largest value that falls into `bucket`.
fn largest_of(bucket: usize) -> u64 {
    let shift = (bucket / FINE).saturating_sub(1);
    let leading = (bucket - shift * FINE) as u64;
    ((leading + 1) << shift) - 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn histogram_buckets_cover_all_values_with_a_small_relative_error() {
        assert_eq!(bucket_of(u64::MAX), BUCKETS - 1);
        let mut next = 0;
        for bucket in 0..BUCKETS {
            let largest = largest_of(bucket);
            assert_eq!((bucket_of(next), bucket_of(largest)), (bucket, bucket));
            assert!(largest - next <= next / FINE as u64, "{next} to {largest}");
            next = largest + 1;
        }
        assert_eq!(next, 1 << MAX_BITS);
    }

    #[test]
    fn commandstats_and_latencystats_list_only_commands_that_were_called() {
        let stats = CommandStats::default();
        let [get, ping] =
            [&b"GET"[..], b"ping"].map(|name| Commands::KEY_VALUE.id_of(name).expect("a command"));
        assert_eq!(Commands::KEY_VALUE.id_of(b"nonsense"), None);
        (1..=100).for_each(|n| stats.answered(get, n * 10, n == 7));
        stats.rejected(get);
        stats.rejected(ping);
        let mut text = String::new();
        stats.describe_counts(&mut text).expect("a string takes all");
        assert_eq!(
            text,
            "cmdstat_get:calls=100,usec=50500,usec_per_call=505.00,rejected_calls=1,failed_calls=1\r\n\
             cmdstat_ping:calls=0,usec=0,usec_per_call=0.00,rejected_calls=1,failed_calls=0\r\n"
        );
        let mut text = String::new();
        stats.describe_latencies(&[50.0, 99.0, 99.9], &mut text).expect("a string takes all");
        assert_eq!(text, "latency_percentiles_usec_get:p50=503.000,p99=991.000,p99.9=1007.000\r\n");
        stats.reset();
        let mut text = String::new();
        stats.describe_counts(&mut text).expect("a string takes all");
        stats.describe_latencies(&[50.0, 99.0, 99.9], &mut text).expect("a string takes all");
        assert_eq!(text, "");
    }
}
