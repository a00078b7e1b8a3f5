//! Runs one simulation scenario (such as `--shards` or `--server`) with many seeds, and prints how often each
//! situation occurred in total.

use quorate::sim::Tally;

use super::workers::work;
use super::{FOUND, Failure, Options};
use crate::cli::say;
use crate::cli::store::bar;

/// The default number of seeds.
const SEEDS: u64 = 1000;

pub(super) fn run<E: std::fmt::Display + Send>(
    flag: &str,
    scenario: fn(u64) -> Result<Tally, E>,
    options: &Options,
) -> Result<(), Failure> {
    let seeds = options.seeds.unwrap_or(SEEDS);
    let (mut sum, mut failed) = (Tally::default(), 0);
    let bar = bar(seeds, "runs");
    work(
        options.jobs,
        seeds,
        |number| scenario(options.seed.wrapping_add(number)),
        |number, result| {
            match result {
                Ok(tally) => sum.merge(&tally),
                Err(broken) => {
                    failed += 1;
                    let replay = format!(
                        "quorate sim --{flag} --seed {} --seeds 1",
                        options.seed.wrapping_add(number)
                    );
                    bar.suspend(|| say(format_args!("{broken}\n  to replay: {replay}")));
                }
            }
            bar.inc(1);
            true
        },
    );
    bar.finish_and_clear();
    for (what, count) in sum.iter() {
        say(format_args!("{count:>10}  {what}"));
    }
    if failed == 0 {
        return Ok(());
    }
    Err(Failure::Failed { code: FOUND, text: format!("{failed} of {seeds} runs failed") })
}
