//! Searches for a planted bug: runs seed after seed with the bug enabled, until a checker reports a violation.

use core::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

use super::{Bug, with};
use crate::time::Micros;

/// The result of one run in the search for a planted bug.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Outcome {
    /// The violation that a checker reported, if any, in the form `checker name: description`.
    pub violation: Option<String>,
    /// The simulated time that the run covered, in microseconds.
    pub simulated: Micros,
}

/// A named scenario, with its own faults and clients, in which planted bugs are searched for.
#[derive(Clone, Copy)]
pub struct Profile<'a> {
    /// The scenario's name, used in the command that reproduces a run.
    pub name: &'a str,
    /// Runs the scenario for a seed, until it ends or a violation occurs.
    pub run: &'a (dyn Fn(u64) -> Outcome + Sync),
}

impl fmt::Debug for Profile<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Profile").field(&self.name).finish()
    }
}

/// The run that exposed a planted bug.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Found {
    /// The name of the scenario that exposed the bug.
    pub profile: String,
    /// The seed of the run that exposed the bug.
    pub seed: u64,
    /// The violation that the checker reported.
    pub violation: String,
}

impl Found {
    /// Returns the name of the checker that reported the violation.
    pub fn checker(&self) -> &str {
        self.violation.split(':').next().unwrap_or_default()
    }
}

/// The result of the search for one planted bug.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hunt {
    /// The planted bug that was searched for.
    pub bug: &'static Bug,
    /// The run that exposed the bug, or `None` if no run did.
    pub found: Option<Found>,
    /// The number of seeds tried, including the last. Each seed was run in every scenario, until a run exposed
    /// the bug.
    pub seeds: u64,
    /// The total simulated time of all runs, in microseconds.
    pub simulated: Micros,
    /// The number of times that the buggy code was executed. If the bug was executed but not found, the
    /// simulator lacks a checker. If it was never executed, the simulator lacks a fault.
    pub reached: u64,
    /// The number of runs that ended in a panic. A panic in the code under test does not count as finding the
    /// bug.
    pub panics: u64,
    /// The number of runs that also fail with the bug disabled, and therefore do not count as finding it.
    pub unclean: u64,
}

/// Searches for `bug` by running the seeds `0..seeds` in each of `profiles` with the bug enabled.
///
/// The search stops when a checker reports a violation, or when `goes_on`, which is called before each run,
/// returns `false`. A violation counts only if the same run passes with the bug disabled.
pub fn hunt(
    bug: &'static Bug,
    profiles: &[Profile<'_>],
    seeds: u64,
    mut goes_on: impl FnMut() -> bool,
) -> Hunt {
    let mut hunt = Hunt { bug, found: None, seeds: 0, simulated: 0, reached: 0, panics: 0, unclean: 0 };
    for (seed, profile) in (0..seeds).flat_map(|seed| profiles.iter().map(move |profile| (seed, profile))) {
        if !goes_on() {
            break;
        }
        hunt.seeds = seed + 1;
        let Ok((outcome, reached)) = catch_unwind(AssertUnwindSafe(|| with(bug, || (profile.run)(seed))))
        else {
            hunt.panics += 1;
            continue;
        };
        hunt.simulated += outcome.simulated;
        hunt.reached += reached;
        if let Some(violation) = outcome.violation {
            if (profile.run)(seed).violation.is_some() {
                hunt.unclean += 1;
                continue;
            }
            hunt.found = Some(Found { profile: profile.name.into(), seed, violation });
            break;
        }
    }
    hunt
}

impl fmt::Display for Hunt {
    /// Formats the result as a table row without a newline: bug name, module, seeds tried, simulated seconds,
    /// and the checker that found the bug.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Bug { name, module, .. } = self.bug;
        let (seeds, seconds) = (self.seeds, self.simulated / 1_000_000);
        write!(f, "{name:<28} {module:<8} {seeds:>6} {seconds:>8} s  ")?;
        match &self.found {
            Some(found) => write!(f, "{}, seed {} of {}", found.checker(), found.seed, found.profile)?,
            None => write!(f, "SURVIVED, reached {} times", self.reached)?,
        }
        match self.panics {
            0 => {}
            panics => write!(f, " ({panics} panics)")?,
        }
        match self.unclean {
            0 => Ok(()),
            unclean => write!(f, " ({unclean} runs fail without it)"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::find;
    use super::*;

    fn outcome(violation: Option<&str>) -> Outcome {
        Outcome { violation: violation.map(Into::into), simulated: 2_000_000 }
    }

    #[test]
    fn bug_search_stops_at_the_first_run_that_exposes_the_bug() {
        let bug = find("vote-twice").expect("is planted");
        let calm = |_| outcome(None);
        let wild = |seed| match seed {
            1 => outcome(Some("liveness: with or without it")),
            _ => {
                outcome((seed == 3 && quorate_core::planted!("vote-twice")).then_some("election safety: two"))
            }
        };
        let profiles = [Profile { name: "calm", run: &calm }, Profile { name: "wild", run: &wild }];
        let hunted = hunt(bug, &profiles, 10, || true);
        let found = hunted.found.as_ref().expect("is found");
        assert_eq!((found.seed, &found.profile[..], found.checker()), (3, "wild", "election safety"));
        assert_eq!((hunted.seeds, hunted.simulated, hunted.reached), (4, 16_000_000, 1));
        assert_eq!(hunted.unclean, 1);
        let words: Vec<_> = hunted.to_string().split_whitespace().map(String::from).collect();
        assert_eq!(
            words.join(" "),
            "vote-twice raft 4 16 s election safety, seed 3 of wild (1 runs fail without it)"
        );
    }

    #[test]
    fn bug_search_does_not_count_a_panic_as_a_detection() {
        let bug = find("vote-twice").expect("is planted");
        let run = |seed| if seed == 0 { panic!("a debug assertion") } else { outcome(None) };
        let hunted = hunt(bug, &[Profile { name: "calm", run: &run }], 3, || true);
        assert_eq!((&hunted.found, hunted.seeds, hunted.panics), (&None, 3, 1));
        assert!(hunted.to_string().contains("SURVIVED, reached 0 times (1 panics)"), "{hunted}");
        let mut left = 2;
        let hunted = hunt(bug, &[Profile { name: "calm", run: &|_| outcome(None) }], 9, || {
            left -= 1;
            left >= 0
        });
        assert_eq!(hunted.seeds, 2);
    }
}
