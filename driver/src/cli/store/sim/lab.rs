//! `quorate sim --lab`: runs the simulated tests of the MIT Raft lab, each with many seeds, and prints a table
//! of the results.

use std::cmp::Reverse;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate::sim::lab::{LabReport, LabTest, catalogue, summary, summary_head};

use super::workers::work;
use super::{FOUND, Failure, Options};
use crate::cli::say;
use crate::cli::store::bar;
use crate::flags::Usage;

/// The default number of seeds for each test.
const SEEDS: u64 = 1000;

/// The header of the Markdown results table.
const MARKDOWN_HEAD: &str = "\
| part | test | servers | seeds': s | ops | RPCs | ours: s | ops | RPCs | over sockets |
| --- | --- | --: | --: | --: | --: | --: | --: | --: | --- |";

pub(super) fn run(options: &Options) -> Result<(), Failure> {
    let chosen = chosen(&options.names)?;
    let seeds = options.seeds.unwrap_or(SEEDS);
    let sums = run_all(&chosen, options, seeds);
    let line = if options.markdown { markdown } else { summary };
    say(if options.markdown { MARKDOWN_HEAD.to_owned() } else { summary_head() });
    let mut failed = Vec::new();
    for (test, sum) in chosen.into_iter().zip(sums) {
        match sum {
            Some(sum) => say(line(test, seeds, &sum)),
            None => failed.push(test.name),
        }
    }
    if failed.is_empty() {
        return Ok(());
    }
    Err(Failure::Failed { code: FOUND, text: format!("{} failed: {}", failed.len(), failed.join(", ")) })
}

fn chosen(names: &[String]) -> Result<Vec<&'static LabTest>, Usage> {
    let all = catalogue();
    if let Some(unknown) = names.iter().find(|name| all.iter().all(|test| test.name != name.as_str())) {
        return Err(Usage(format!("there is no lab test '{unknown}'")));
    }
    let is_chosen = |test: &&LabTest| names.is_empty() || names.iter().any(|name| name == test.name);
    Ok(all.iter().filter(is_chosen).collect())
}

/// Runs every test with `seeds` seeds. Returns the summed reports of each test, or `None` for a test that
/// failed.
///
/// A failure is printed immediately with the command that reproduces it, and the remaining seeds of that test
/// are skipped.
fn run_all(tests: &[&'static LabTest], options: &Options, seeds: u64) -> Vec<Option<LabReport>> {
    let mut sums = vec![LabReport::default(); tests.len()];
    let failed: Vec<AtomicBool> = tests.iter().map(|_| AtomicBool::new(false)).collect();
    let order = heaviest_first(tests);
    let job = |number: u64| (order[(number / seeds) as usize], options.seed.wrapping_add(number % seeds));
    let count = seeds * tests.len() as u64;
    let bar = bar(count, "runs");
    work(
        options.jobs,
        count,
        |number| {
            let (test, seed) = job(number);
            (!failed[test].load(Ordering::Relaxed)).then(|| tests[test].run(seed))
        },
        |number, result| {
            let (test, seed) = job(number);
            match result {
                Some(Ok(report)) => sums[test].add(&report),
                Some(Err(violation)) if !failed[test].swap(true, Ordering::Relaxed) => {
                    let name = tests[test].name;
                    let replay = format!("quorate sim --lab --seed {seed} --seeds 1 {name}");
                    bar.suspend(|| {
                        say(format_args!("{name} FAILED: {violation}\n  to replay: {replay}"));
                    });
                }
                Some(Err(_)) | None => {}
            }
            bar.inc(1);
            true
        },
    );
    bar.finish_and_clear();
    let passed = |(sum, failed): (_, AtomicBool)| (!failed.into_inner()).then_some(sum);
    sums.into_iter().zip(failed).map(passed).collect()
}

/// Returns the indexes of `tests`, sorted by descending number of operations. Running the small tests last lets
/// all threads finish at about the same time.
fn heaviest_first(tests: &[&LabTest]) -> Vec<usize> {
    let mut order: Vec<usize> = (0..tests.len()).collect();
    order.sort_by_key(|&at| Reverse(tests[at].seed_figures.map_or(0, |figures| figures.operations)));
    order
}

/// Formats the results of one test as a row of the Markdown table.
fn markdown(test: &LabTest, seeds: u64, sum: &LabReport) -> String {
    let runs = seeds.max(1);
    let known = test.seed_figures;
    let figure = |number: Option<u64>| number.map_or("–".to_owned(), |number| number.to_string());
    format!(
        "| {} | `{}` | {} | {} | {} | {} | {:.1} | {} | {} | {} |",
        test.part,
        test.name,
        test.servers,
        known.and_then(|known| known.seconds).map_or("–".to_owned(), |seconds| format!("{seconds:.1}")),
        figure(known.map(|known| known.operations).filter(|&operations| operations > 0)),
        figure(known.map(|known| known.rpcs)),
        sum.time as f64 / runs as f64 / 1e6,
        sum.operations / runs,
        sum.rpcs / runs,
        over_sockets(test).map_or("–".to_owned(), |name| format!("`{name}`")),
    )
}

/// Returns the name of the test in `driver/tests/lab/` that runs the same scenario with real processes. Only
/// the key-value tests (part 3) have such a counterpart, which is named after the lab's title.
fn over_sockets(test: &LabTest) -> Option<String> {
    if !test.part.starts_with('3') {
        return None;
    }
    // The lab reports this test under three titles, so the counterpart's name joins all three.
    if test.name.starts_with("one_partition_") {
        return Some("progress_in_majority_no_progress_in_minority_completion_after_heal_3a".into());
    }
    let (mut name, mut last) = (String::new(), ' ');
    for message in test.title.chars() {
        let begins_word = message.is_ascii_uppercase() && last.is_ascii_lowercase();
        if (begins_word || !message.is_ascii_alphanumeric()) && !name.ends_with('_') {
            name.push('_');
        }
        name.extend(message.is_ascii_alphanumeric().then(|| message.to_ascii_lowercase()));
        last = message;
    }
    Some(format!("{name}_{}", test.part.to_lowercase()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_simulated_key_value_lab_test_also_runs_on_real_processes() {
        let source = include_str!("../../../../tests/lab/main.rs");
        let named: Vec<String> = catalogue().iter().filter_map(over_sockets).collect();
        assert!(!named.is_empty());
        for name in named {
            assert!(source.contains(&format!(" {name}:")), "there is no test {name}");
        }
    }

    #[test]
    fn lab_test_with_the_most_operations_is_scheduled_first() {
        let tests = chosen(&[]).expect("all");
        let order = heaviest_first(&tests);
        assert_eq!(tests[order[0]].name, "snapshot_recover_3b");
        let mut places = order.clone();
        places.sort_unstable();
        assert_eq!(places, (0..tests.len()).collect::<Vec<_>>());
    }
}
